# SPDX-License-Identifier: MIT
"""
Backpressure: a reader that does not read stalls its sender, and costs a bounded memory. Connections
continue when TCP is short of memory, and the kernel counts the memory of each socket correctly.

As nothing is read, the bytes that the sender got rid of are exactly the bytes stored, whatever else
the machine does. Some tests change net.ipv4.tcp_mem for seconds; a guard process restores it in any
case.
"""
import os

import pytest

from lbtest import lane as lanes, machine
from lbtest.process import wait_until
from lbtest.scenarios import scenarios_of, stalls
from lbtest.scenarios.stalls import FAST, NEVER

globals().update(scenarios_of(stalls))

FLOWS = 4
LIMIT = 16 << 20  # per flow


def growth(lane, server, client):
    """(the exchange, {kind of memory: growth in bytes}), measured when no more bytes move."""
    before = machine.lasting_memory()
    rss = machine.process_rss(lane.daemon.pid)
    with lane.open(server, client, count=FLOWS) as exchange:
        exchange.wait_holding()
        after = machine.lasting_memory()
        grown = {kind: after[kind] - before[kind] for kind in before}
        grown["process"] = machine.process_rss(lane.daemon.pid) - rss
        assert lane.daemon.process.alive()
        exchange.release()
        exchange.finish()
    return exchange, grown


@pytest.mark.parametrize("direction", ["up", "down"])
@pytest.mark.alone  # measures the host's memory
def test_a_reader_that_never_reads_stalls_the_sender_within_bounded_memory(lane, direction):
    server, client = (NEVER, FAST) if direction == "up" else (FAST, NEVER)
    exchange, grown = growth(lane, server, client)
    sender = exchange.client_report if direction == "up" else exchange.server_report
    # This count is exact, whatever else the machine does: no byte was read, so all bytes that
    # were sent are stored.
    assert sender["sends"] == {"timeout": FLOWS}, sender
    assert sender["sent"] < LIMIT * FLOWS, f"{sender['sent'] / FLOWS} bytes per flow"
    assert grown["used"] < LIMIT * FLOWS, grown
    assert grown["process"] < LIMIT * FLOWS, grown
    # The kernel keeps no socket of the flows.
    wait_until(lambda: not lane.net.tcp_flows("lb", "dport", "=", f":{lane.backend[1]}"), 5,
               "the flows are gone")


def stream_with_little_memory(lane, low, exact):
    """
    TCP gets a few per cent of the memory that the flows' buffers would use. <low> is tcp_mem[0].
    With <exact>, the kernel must count the memory of each socket correctly.
    """
    size = (6 if lane.carrier == lanes.SOCKMAP else 2) << 20
    options = {"send": size, "recv": size, "go": 1, "hold": 1, "deadline_ms": 20000}
    if not os.access(machine.TCP_MEM, os.W_OK):
        pytest.skip("net.ipv4.tcp_mem cannot be changed here")
    with machine.tcp_memory(low, 15000, 30000):
        with lane.open(options, options, count=100) as exchange:
            exchange.wait_holding()
            if exact:
                # A wrong count stays wrong; a right one may need some last acknowledgements.
                wait_until(lambda: not lane.miscounted(), 5, lane.miscounted)
            exchange.release()
            exchange.finish().assert_identical()


@pytest.mark.alone  # changes the host's tcp_mem
def test_flows_go_on_when_all_of_tcp_is_short_of_memory(lane):
    """
    The load balancer's own unread bytes must not use the memory up, or it could not send them on.
    On sockmap, a shortage this sudden finds both queues of a flow full if the kernel's worker lags.
    """
    stream_with_little_memory(lane, 10000, exact=lane.has_sockets and lane.carrier != lanes.SOCKMAP)


@pytest.mark.parametrize("carrier", [lanes.SOCKMAP])
@pytest.mark.alone  # changes the host's tcp_mem
def test_sockmap_miscounts_no_memory_if_it_runs_low_before_the_queues_fill(lane):
    stream_with_little_memory(lane, 0, exact=True)
