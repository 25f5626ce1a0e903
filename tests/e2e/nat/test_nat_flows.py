# SPDX-License-Identifier: MIT
"""
What the daemon does with flows that the kernel began: commands and timeouts reach them at every
age, and each is counted and logged once.
"""
import signal

import pytest

from lbtest import graft
from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import endpoint, mtu
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import wait_until
from lbtest.settling import wait_followed

LISTEN, BACK = 6940, 7940
OWN_PORT = 31170  # of a client; below the kernel's range


@pytest.fixture
def site(daemon):
    """site(rule keys) starts a daemon whose rule is on the path, and returns a graft.Site."""
    made = []

    def make(family=4, **keys):
        to, back = (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], BACK)
        d = daemon({"graft": NO_LEASE, "rules": [rule("r", endpoint(*to), [endpoint(*back)],
                                                      acceleration="nat", **keys)]}).start()
        made.append(graft.Site(d, to, back))
        return made[-1]
    yield make
    for s in made:
        s.close()


def assert_logged(d, flow, reason, skip=0):
    line = d.wait_flows(1, skip=skip)[0]
    assert (line["carrier"], line["reason"]) == ("nat", reason), line
    assert (int(line["up"]), int(line["down"])) == (flow.up, flow.down), line


def test_a_young_flow_is_listed_and_killed(site):
    to = site()
    flow = to.open()
    flow.ping(300)
    assert [f["carrier"] for f in to.daemon.live_flows()] == ["nat"]
    to.daemon.ctl("kill", "--rule", "r")
    graft.wait_reset(flow.client, 2)
    graft.wait_reset(flow.server, 2)
    assert_logged(to.daemon, flow, "killed")


def test_a_flow_goes_on_when_the_flow_table_takes_it_over(site):
    to = site()
    flow = to.open()
    flow.ping(300)
    wait_until(to.daemon.grafted, 5, "the flow table has the flow")
    flow.ping(500)
    flow.close()
    assert_logged(to.daemon, flow, "done")


def test_an_idle_flow_is_closed(site):
    to = site(timeouts={"idle_ms": 2000})
    flow = to.open()
    flow.ping(300)
    assert flow.client.recv(1) == flow.server.recv(1) == b""
    assert_logged(to.daemon, flow, "idle")


@pytest.mark.parametrize("family", [4, 6])
def test_a_port_is_reused_at_once_after_a_flow_that_has_returned_to_sockets(site, net, family):
    """The old flow's entry is still there, and must leave the new connection alone."""
    to = site(family)
    d = to.daemon
    flow = to.open(OWN_PORT)
    flow.ping(20000)
    # An entry stays until both peers have answered the new sockets.
    with net.nft(CLIENT, "chain c { type filter hook input priority 0; meta l4proto tcp drop; }"):
        with mtu(net, [BACKEND], 1300):
            wait_until(lambda: d.metric("l4lb_returns_total", cause="mtu"), 10, "it has returned")
        wait_followed(d.pid)
        d.process.signal(signal.SIGSTOP)
    graft.reset(flow.client)
    flow = to.open(OWN_PORT)
    d.process.signal(signal.SIGCONT)
    flow.ping(20000)
    flow.close()
    ends = {(line["carrier"], line["reason"]) for line in d.wait_flows(2)}
    assert ends == {("relay", "reset_by_client"), ("nat", "done")}


def test_flows_of_every_age_go_on_after_a_kill(site):
    to = site()
    old = to.open()
    wait_until(to.daemon.grafted, 5, "the flow table has the flow")
    young = to.open()
    young.ping(10)
    to.daemon.crash()
    with pytest.raises(ConnectionRefusedError):
        to.open()  # no flow begins without a daemon
    for flow in (old, young):
        flow.ping(100)
    wait_followed(to.daemon.start().pid)
    for i, flow in enumerate((to.open(), young, old)):
        flow.ping(100)
        flow.close()
        assert_logged(to.daemon, flow, "done", skip=i)
