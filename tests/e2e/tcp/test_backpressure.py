# SPDX-License-Identifier: MIT
"""
Backpressure: a reader that does not read stalls its sender, and costs a bounded memory. Connections
continue when TCP is short of memory, and the kernel counts the memory of each socket correctly.

As nothing is read, the bytes that the sender got rid of are exactly the bytes stored, whatever else
the machine does. MemAvailable, which other processes change too, gets three tries. Some tests
change net.ipv4.tcp_mem for seconds; a guard process restores it in any case.
"""
import os

import pytest

from lbtest import machine
from lbtest.process import wait_until

FLOWS = 4
LIMIT = 16 << 20  # per flow
TRIES = 3         # other processes use the same memory

# Both peers have small socket buffers, so that most of the stored bytes are in the load balancer.
FAST = {"send": 1 << 30, "hold": 1, "quiet_ms": 1500, "expect": "any", "go": 1, "sndbuf": 65536}
NEVER = {"rx": "never", "expect": "any", "end": "keep", "rcvbuf": 65536}


def growth(lane, server, client):
    """(the exchange, {kind of memory: growth in bytes}), measured when no more bytes move."""
    before = machine.memory()
    rss = machine.process_rss(lane.daemon.pid)
    with lane.open(server, client, count=FLOWS) as exchange:
        exchange.wait_holding()
        after = machine.memory()
        grown = {kind: after[kind] - before[kind] for kind in before}
        grown["process"] = machine.process_rss(lane.daemon.pid) - rss
        assert lane.daemon.process.alive()
        exchange.release()
        exchange.finish()
    return exchange, grown


@pytest.mark.parametrize("direction", ["up", "down"])
def test_a_reader_that_never_reads_stalls_the_sender_within_bounded_memory(lane, direction):
    server, client = (NEVER, FAST) if direction == "up" else (FAST, NEVER)
    for _ in range(TRIES):
        exchange, grown = growth(lane, server, client)
        sender = exchange.client_report if direction == "up" else exchange.server_report
        # This count is exact, whatever else the machine does: no byte was read, so all bytes that
        # were sent are stored.
        assert sender["sends"] == {"timeout": FLOWS}, sender
        assert sender["sent"] < LIMIT * FLOWS, f"{sender['sent'] / FLOWS} bytes per flow"
        if grown["used"] < LIMIT * FLOWS:
            break
    assert grown["used"] < LIMIT * FLOWS, grown
    assert grown["process"] < LIMIT * FLOWS, grown
    # The kernel keeps no socket of the flows.
    wait_until(lambda: not lane.net.tcp_flows("lb", "dport", "=", f":{lane.backend[1]}"), 5,
               "the flows are gone")


def test_a_flow_that_stalled_goes_on_when_its_reader_does(lane):
    size = 24 << 20
    options = {"send": size, "recv": size, "patient": 1, "go": 1}
    # The reader pauses after every eighth of the stream, so that the buffers fill each time.
    lane.run({**options, "stall_every": size // 8, "stall_ms": 250}, options,
             count=2).assert_identical()


def test_a_stalled_flow_does_not_hold_up_another(lane_of):
    stalled, other = lane_of("v4n0"), lane_of("v4n1")
    with stalled.open(NEVER, FAST, count=8) as jam:
        jam.wait_holding()
        options = {"send": 4 << 20, "recv": 4 << 20, "patient": 1, "go": 1, "deadline_ms": 10000}
        other.run(options, options, count=8).assert_identical()
        jam.release()
        jam.finish()


def test_flows_go_on_when_all_of_tcp_is_short_of_memory(lane):
    """
    TCP has a few per cent of the memory that the flows' buffers would use. The load balancer's own
    unread bytes must not use it up, or it could not send them on.
    """
    size = 6 << 20
    options = {"send": size, "recv": size, "go": 1, "hold": 1, "deadline_ms": 20000}
    if not os.access(machine.TCP_MEM, os.W_OK):
        pytest.skip("net.ipv4.tcp_mem cannot be changed here")
    with machine.tcp_memory(10000, 15000, 30000):
        with lane.open(options, options, count=100) as exchange:
            exchange.wait_holding()
            if lane.has_sockets:
                # A wrong count stays wrong; a right one may need some last acknowledgements. The
                # kernel warns too, but only of the first wrong count since it was booted.
                wait_until(lambda: not lane.miscounted(), 3, lane.miscounted)
            exchange.release()
            exchange.finish().assert_identical()
