# SPDX-License-Identifier: MIT
"""
Flows in the kernel with many workers. Each worker keeps a shard of them, and together they count,
cut, hand over and log every flow exactly once.
"""
import signal
from collections import Counter

import pytest

from lbtest import graft, lane as lanes, takeover
from lbtest.daemon import NO_LEASE
from lbtest.nat import BACK, TO, addr, nat_rule, successor  # fixtures too
from lbtest.net import BACKEND_ADDR
from lbtest.process import wait_until

WORKERS = 8
FLOWS = WORKERS * 256  # a run of entries for each


def config(workers, **keys):
    return {"workers": workers, "graft": {**NO_LEASE, "max_flows": 4096},
            "rules": [nat_rule([addr()], **keys)]}


@pytest.fixture
def site(daemon):
    """A daemon with FLOWS open flows, which are as many as its rule may have."""
    d = daemon(config(WORKERS, max_connections=FLOWS)).start()
    lanes.skip_without(lanes.NAT, d)
    with graft.Site(d, TO, (BACKEND_ADDR[4], BACK)) as s:
        for _ in range(FLOWS):
            s.open().ping()
        yield s


def assert_spread(d, workers):
    """Each flow is listed once, and no worker has more than its share and a run."""
    flows = d.live_flows()
    assert len({f["client"] for f in flows}) == len(flows) == FLOWS
    kept = Counter(f["worker"] for f in flows)
    assert len(kept) == workers and max(kept.values()) <= FLOWS // workers + 256, kept


def assert_all_end(d, site, reason):
    lines = d.wait_flows(FLOWS, seconds=20)
    assert {(f["reason"], int(f["up"]), int(f["down"])) for f in lines} == {
        (reason, site.flows[0].up, site.flows[0].down)}
    assert len({f["client"] for f in lines}) == FLOWS
    graft.wait_empty(d)
    assert d.ctl("status")["flows"] == 0


def close_all(d, site):
    for flow in site.flows:
        flow.ping()
        flow.close()
    assert_all_end(d, site, "done")


def test_flows_spread_over_the_workers_and_end_once(site):
    assert_spread(site.daemon, WORKERS)
    close_all(site.daemon, site)


def test_a_cut_reaches_the_flows_of_all_workers(site):
    site.daemon.ctl("kill", "--rule", "r")
    for flow in site.flows:
        graft.wait_reset(flow.client, 2)
    assert_all_end(site.daemon, site, "killed")


def test_a_client_at_the_limit_gets_the_slot_of_a_flow_that_has_just_ended(site):
    """So many ends make the workers poll for them, but a client must not be refused for that."""
    assert_spread(site.daemon, WORKERS)
    for flow in site.flows[::2] + site.flows[1::2]:
        flow.close()
        site.open().ping()
    assert {f["reason"] for f in site.daemon.wait_flows(FLOWS, seconds=20)} == {"done"}


def test_flows_go_on_under_a_daemon_with_fewer_workers(site, successor):
    new = successor(site.daemon, config(3)).start()
    takeover.wait_ended(site.daemon)
    assert_spread(new, 3)
    close_all(new, site)
    new.stop()


def test_flows_go_on_after_a_kill(site):
    site.daemon.crash()
    assert_spread(site.daemon.start(), WORKERS)
    close_all(site.daemon, site)


def test_all_workers_take_their_flows_back_after_a_failed_takeover(site):
    d = site.daemon
    with takeover.Peer(d) as peer:
        peer.hello()
        assert peer.take_offer()[-1] == takeover.OFFERED
        peer.send(takeover.READY)
        assert peer.recv()[0] == takeover.FROZEN
        assert not d.live_flows()
    wait_until(lambda: len(d.live_flows()) == FLOWS, 15, "the flows are back")
    assert_spread(d, WORKERS)
    close_all(d, site)


def test_a_stop_cuts_and_logs_the_flows_of_all_workers(daemon):
    d = daemon(config(WORKERS, timeouts={"drain_ms": 1})).start()
    lanes.skip_without(lanes.NAT, d)
    with graft.Site(d, TO, (BACKEND_ADDR[4], BACK)) as site:
        for _ in range(FLOWS):
            site.open()
        d.process.signal(signal.SIGTERM)
        # The first flows may be idle by now, and are closed instead.
        told = d.wait_stopped(20)
        assert f"of {FLOWS} flows 0 ended by themselves" in told and "cut (nat " in told, told
        assert Counter(f["reason"] for f in d.flows()) == {"drained": FLOWS}
