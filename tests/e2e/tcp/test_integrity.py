# SPDX-License-Identifier: MIT
"""
Every byte arrives once and in order, for all sizes, directions, families and ways to send. That
includes early bytes, slow and stalling readers, packet loss and many connections.
"""
import pytest

from lbtest import lane as lanes
from lbtest.lane import SETTLED, both
from lbtest.net import BACKEND
from lbtest.scenarios import integrity, scenarios_of

globals().update(scenarios_of(integrity))


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
@pytest.mark.parametrize("size", [1, 65536, 1 << 20])
def test_early_bytes_wait_for_a_slow_backend(lane, size):
    """The backend's first SYN is lost, so it connects a second late, after the client has sent."""
    # A SYN has 60 bytes: only the first one fits into the quota.
    drop_first = ("chain c { type filter hook input priority 0; "
                  "tcp flags & (syn|ack) == syn quota 100 bytes drop; }")
    server, client = both(size, 1000)
    with lane.net.nft(BACKEND, drop_first):
        exchange = lane.run(server, {**client, "patient": 1})
    exchange.assert_identical("short", "not_established", "backlog")
    assert float(exchange.log[0]["connect_ms"]) >= 900, exchange.log


@pytest.mark.parametrize("family", ["v6", "v4to6", "v6to4"])
@pytest.mark.parametrize("timing", [{}, SETTLED], ids=["early", "settled"])
def test_ipv4_and_ipv6_can_be_mixed(lane_of, family, timing):
    server, client = both(1 << 20, 1 << 20, **{"patient": 1, **timing})
    lane_of(family).run(server, client).assert_identical(
        *(() if timing else ("short", "not_established", "backlog")))


@pytest.mark.parametrize("count, size", [
    (20, 1 << 20), pytest.param(200, 20 << 20, marks=[pytest.mark.long, pytest.mark.alone])])
def test_many_flows_stream_both_ways(lane, carrier, count, size):
    """
    The large case brings all of TCP under memory pressure; even then nothing may be lost or cut.
    The kernel resends what it dropped after timeouts that double, so a flow may pause for a minute.
    TLS, which runs in relay through two or three rules in a row, carries a fifth of the size.
    """
    size //= 1 if carrier in lanes.CARRIERS else 5
    server, client = both(size, size, quiet_ms=240000, **SETTLED)
    lane.run(server, client, count=count, deadline_ms=240000).assert_identical()
