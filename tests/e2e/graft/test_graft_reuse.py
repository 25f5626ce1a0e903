# SPDX-License-Identifier: MIT
"""
A new connection from the same address and port works at once, whatever became of the old one.
LB_CHURN short connections (default 2000) go through 64 client ports.
"""
import os
import time

import pytest

from lbtest import graft, lane as lanes
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until

LISTEN, BACK = 6940, 7940
PORT = 31000  # below the kernel's range, where other tests leave ports in TIME_WAIT
# How many short connections the churn test opens, all kinds together.
CHURN = int(os.environ.get("LB_CHURN") or 2000)
SLICE = 50000


def at(family, port, addr):
    return f"[{addr[family]}]:{port}" if family == 6 else f"{addr[family]}:{port}"


@pytest.fixture(params=[4, 6])
def site(request, daemon):
    """A graft.Site for flows, with a daemon that has only eight local ports for grafts."""
    family = request.param
    d = daemon({"graft": {"max_flows": 16, "port_min": 20000, "port_max": 20007},
                "rules": [rule("r", at(family, LISTEN, LB_ADDR), [at(family, BACK, BACKEND_ADDR)],
                               acceleration="graft")]}).start()
    lanes.skip_without(lanes.GRAFT, d)
    with graft.Site(d, (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], BACK)) as s:
        yield s


def graft_again(to, seconds=0.8):
    """
    Opens a connection from the same client port as before. It has to work at once, without a second
    SYN.
    """
    def tries():
        return [graft.kernel_count(to.net, side, "TCPSynRetrans") for side in (CLIENT, LB)]
    before, begin = tries(), time.monotonic()
    flow = to.open(PORT)
    flow.ping(10000)
    # If it took long without a second SYN, the machine was busy.
    assert time.monotonic() < begin + seconds * PATIENCE or tries() == before
    return flow


def assert_done(to, flow, reason, skip):
    line = to.daemon.wait_flows(skip + 1)[skip]
    assert line["reason"] == reason, line
    assert (int(line["up"]), int(line["down"])) == (flow.up, flow.down), line


def test_a_port_is_reused_at_once_after_the_server_closed_first(site):
    for i in range(5):
        flow = graft_again(site)
        wait_until(lambda: site.daemon.metric("l4lb_promotions_total", carrier="graft") == i + 1, 5,
                   "it is grafted, though its predecessor lingers")
        flow.server.shutdown(1)
        assert flow.client.recv(1) == b""
        flow.client.close()
        assert flow.server.recv(1) == b""
        flow.server.close()
        assert_done(site, flow, "done", i)
    graft.wait_empty(site.daemon)
    site.daemon.stop()


def test_a_port_is_reused_at_once_after_a_reset(site):
    for i in range(5):
        flow = graft_again(site)
        wait_until(lambda: site.daemon.metric("l4lb_promotions_total", carrier="graft") == i + 1, 5,
                   "it is grafted, though its predecessor lingers")
        graft.reset(flow.client)
        graft.wait_reset(flow.server, 1)
    assert {f["reason"] for f in site.daemon.wait_flows(5)} == {"reset_by_client"}
    graft.wait_empty(site.daemon)
    site.daemon.stop()


def test_a_host_that_crashed_and_came_back_gets_a_new_connection(site):
    flow = site.graft(PORT)
    bystander = site.graft()
    flow.ping(1000)
    graft.vanish(flow.client)
    # The daemon does not know that the client is gone: the new SYN finds the old graft's entry.
    assert site.daemon.grafted() == 2
    again = graft_again(site, 4)
    graft.wait_reset(flow.server, 1)
    bystander.ping(1000)
    assert_done(site, flow, "reset_by_client", 0)
    again.close()
    bystander.close()
    found = site.daemon.wait_flows(3)
    assert sorted(f["reason"] for f in found) == ["done", "done", "reset_by_client"], found
    graft.wait_empty(site.daemon)
    site.daemon.stop()


def test_a_crashed_backend_is_detected_by_the_next_byte(site):
    flow = site.graft(PORT)
    graft.vanish(flow.server)
    flow.client.sendall(b"x")
    graft.wait_reset(flow.client, 1)
    assert site.daemon.wait_flows(1)[0]["reason"] == "reset_by_backend"
    graft_again(site).close()
    graft.wait_empty(site.daemon)
    site.daemon.stop()


# --- churn ----------------------------------------------------------------------------------------


@pytest.fixture
def few_client_ports(net):
    def set_range(text):
        run(*net.inside(CLIENT), "sysctl", "-qw", f"net.ipv4.ip_local_port_range={text}")
    set_range("42000 42063")
    yield
    set_range("32768 60999")


# (server's options, client's options). Clients that close last, or reset, have no TIME_WAIT, so
# that a few client ports are enough.
SERVER_FIRST = ({"send": 300, "recv": 200}, {"send": 200, "recv": 300, "order": "recv"})
CLIENT_RESETS = ({"send": 300, "expect": "any"},
                 {"send": 200, "recv": 300, "end": "rst", "expect": "any", "patient": 1})
LONGER = ({"send": 300, "recv": 200, "pause_every": 100, "pause_ms": 3},
          {"send": 200, "recv": 300, "order": "recv"})


def churn(lane, server, client, count):
    """Opens <count> connections of a kind. Prints their rate, returns how many were grafted."""
    limit = {"deadline_ms": 120000}
    with lane.open({**server, **limit}, {**client, **limit, "parallel": 16}, count) as exchange:
        # The client's report comes before the log: a connection that was reset early has no line.
        report = exchange.client.result()
        assert report["exit"] == 0, report
        exchange.finish()
    exchange.assert_peers_content()
    ends = {f["reason"] for f in exchange.log}
    if client is CLIENT_RESETS[1]:
        assert ends <= {"done", "reset_by_client"}, ends
    else:
        assert ends == {"done"}, ends
        assert sum(int(f["up"]) for f in exchange.log) == 200 * count
        assert sum(int(f["down"]) for f in exchange.log) == 300 * count
    carried = sum(f["carrier"] == "graft" for f in exchange.log)
    print(f"{count} connections, {carried} grafted: {count * 1000 / report['duration_ms']:.0f}/s",
          flush=True)
    return carried


def test_churn_through_few_client_ports_leaves_nothing_behind(net, folder, daemon,
                                                              few_client_ports):
    d = daemon({"rules": [rule("r", at(4, LISTEN, LB_ADDR), [at(4, BACK, BACKEND_ADDR)],
                               acceleration="graft")]}).start()
    lanes.skip_without(lanes.GRAFT, d)
    lane = lanes.Lane(d, folder, "r", (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK), lanes.GRAFT)
    grafted, total = 0, 0
    for share, (server, client) in ((0.5, SERVER_FIRST), (0.25, LONGER), (0.25, CLIENT_RESETS)):
        left = int(CHURN * share)
        while left:
            count = min(left, SLICE)
            left -= count
            total += count
            grafted += churn(lane, server, client, count)
    print(f"{grafted} of {total} were grafted")
    # Without enough grafts, this test would check nothing.
    assert grafted > total / 20
    graft.wait_empty(d)
    assert d.metric("l4lb_active_connections") == 0
    assert not net.tcp_flows(LB, "sport", "=", f":{LISTEN}")
    d.check_idle()
    d.stop()
