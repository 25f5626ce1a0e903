# SPDX-License-Identifier: MIT
"""Flows through the queueing disciplines netem and fq."""
import contextlib

import pytest

from .. import lane as lanes
from ..lane import SETTLED, both

# Delays, losses, duplicates and reordering. Each direction crosses two such devices.
BAD_PATH = "netem limit 10000 delay 10ms 3ms loss 0.5% duplicate 0.5% reorder 25%"
SIZE, RATE = 1 << 20, 400000
FAMILIES = ["v4n0", "v6"]  # names of lanes


@contextlib.contextmanager
def sent_through(net, text):
    try:
        with net.qdisc(text):
            yield
    except ValueError as lacking:
        pytest.skip(str(lacking))


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
@pytest.mark.parametrize("family", FAMILIES)
def test_data_arrives_over_a_path_that_delays_loses_duplicates_and_reorders(lane_of, family):
    lane = lane_of(family)
    server, client = both(SIZE, SIZE, **SETTLED)
    with lane.net.small_packets(), sent_through(lane.net, BAD_PATH):
        exchange = lane.run(server, client, count=8, deadline_ms=60000)
        counters = lane.net.qdisc_counters()
    # netem cannot spare SYNs, and the path nat may leave a repeated one to the daemon.
    exchange.assert_identical(*["stalled"] * (lane.carrier == lanes.NAT))
    assert any(f["carrier"] == lane.carrier for f in exchange.log), exchange.log
    assert all(at["drops"] for at in counters), counters


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
@pytest.mark.parametrize("pace", [0, RATE])
@pytest.mark.parametrize("family", FAMILIES)
def test_fq_does_not_delay_or_drop_forwarded_packets(lane_of, family, pace):
    """
    fq sends each packet at the departure time written on it, and drops packets whose time is beyond
    its horizon. A forwarded packet must not keep the departure time that another host gave it.
    """
    lane = lane_of(family)
    server, client = both(SIZE, SIZE, pace=pace, **SETTLED)
    with sent_through(lane.net, "fq"):
        exchange = lane.run(server, client, count=4, deadline_ms=60000)
        counters = lane.net.qdisc_counters()
    exchange.assert_identical()
    # tc omits horizon_drops when it is 0.
    assert all(at["kind"] == "fq" and at["packets"] and not at.get("horizon_drops")
               for at in counters), counters
    if pace:
        assert exchange.client_report["duration_ms"] > 0.8 * SIZE / pace * 1000
        assert counters[0]["throttled"] and counters[-1]["throttled"], counters
