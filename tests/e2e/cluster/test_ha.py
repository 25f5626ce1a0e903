# SPDX-License-Identifier: MIT
"""
Several load balancers share one service address: what samples/ha and docs/ha.md promise. Two nodes
use keepalived and three use BIRD. The tests show which node serves when one fails, how long none
does, and which connections are cut.
"""
import contextlib
import re
import shutil
import signal
import time

import pytest

from lbtest import clients
from lbtest.backends import Backend
from lbtest.daemon import rule
from lbtest.ha import BACKENDS, SAMPLES, VIP, Outside, Site, Steady, names_itself, open_one, patient
from lbtest.net import BACKEND, CLIENT
from lbtest.process import ROOT, run, wait_until


@pytest.fixture
def needs():
    """needs(program, package) skips the test when <program> is not installed."""
    def check(program, package):
        if not shutil.which(program):
            pytest.skip(f"{program} is missing (package {package})")
    return check


def test_the_documentation_links_to_what_is_tested():
    linked = re.findall(r"\]\(\.\./samples/ha/(\S+?)\)", (ROOT / "docs/ha.md").read_text())
    assert set(linked) == {path.name for path in SAMPLES.iterdir()}


def test_nodes_agree_on_backends_listed_in_any_order(net, folder, daemon):
    addrs = [f"10.81.1.{i}" for i in range(11, 16)]
    sources = [f"10.81.0.{i}" for i in range(100, 140)]
    with contextlib.ExitStack() as stack:
        for side, held in ((BACKEND, addrs), (CLIENT, sources)):
            for addr in held:
                stack.enter_context(clients.address(net, side, addr))
        for addr in addrs:
            stack.callback(Backend(net, 7690, names_itself, addr).close)
        listen = [f"10.81.0.1:{6690 + i}" for i in range(2)]
        for at, order in zip(listen, (addrs, [addrs[i] for i in (3, 0, 4, 2, 1)])):
            d = daemon({"rules": [rule("r" + at[-1], at, [f"{a}:7690" for a in order],
                                       balance="source_hash", acceleration="relay")]})
            stack.enter_context(d)

        def ask(source, at):
            s, backend = net.call(CLIENT, open_one, ("10.81.0.1", int(at.split(":")[1])), source, 5)
            s.close()
            return backend
        found = [[ask(source, at) for source in sources] for at in listen]
        assert found[0] == found[1]
        assert set(found[0]) == set(addrs), "one backend got none of the forty clients"


# --- VRRP ---------------------------------------------------------------------------------------


def vrrp_takeover_s(priority):
    """Seconds until a backup with <priority> takes over from a master that it no longer hears."""
    advert = int(re.search(r"advert_int (\d+)", (SAMPLES / "keepalived.conf").read_text()).group(1))
    return 3 * advert + (256 - priority) / 256 * advert


def failover_s():
    """Seconds until a master whose check script fails steps down and the backup takes over."""
    text = (SAMPLES / "keepalived.conf").read_text()
    interval, fall = (int(re.search(rf"{k} (\d+)", text).group(1)) for k in ("interval", "fall"))
    # The script's own run time, and at most one advertisement interval until the backup reacts.
    return interval * (fall + 1) + 1


@pytest.fixture
def vrrp(ready_to_test, folder, needs):
    needs("keepalived", "keepalived")
    site = Site(2, 1, folder)
    try:
        for d in site.daemons:
            d.start()
        site.keepers = []
        for i in range(2):
            site.keepers.append(site.keepalived(i))
            wait_until(lambda: site.masters() == [0], 15, site.keepers[0].stdout, every=0.1)
        yield site
    finally:
        site.close()


def assert_address_moves(site, master, bound, act):
    """Calls act(); <master> gets the address in time. Returns the seconds without service."""
    with Steady(site.nodes[2], (VIP["vrrp"], 80)) as steady:
        steady.served()
        since = time.monotonic()
        act()
        wait_until(lambda: site.masters()[-1:] == [master], 15,
                   lambda: f"{master} has the address: {site.masters()}", every=0.2)
        steady.served()
        gap, failed = steady.gap(since)
    print(f"{gap:.2f} s without service, {failed} clients; the bound is {bound:.2f} s")
    assert gap <= bound + patient(1), (gap, bound)
    return gap


def test_vrrp_backup_serves_new_clients_within_the_bound(vrrp):
    client, to = vrrp.nodes[2], (VIP["vrrp"], 80)
    held, first = client.call(None, open_one, to, None, 5)
    # The master's cable is pulled.
    assert_address_moves(vrrp, 1, vrrp_takeover_s(100), lambda: vrrp.cable(0, "down"))
    # The new master does not know the old flows, but its hash picks the same backend for a client.
    with held:
        held.settimeout(patient(5))
        held.sendall(b"?")
        with pytest.raises(ConnectionResetError):
            held.recv(1)
    again, backend = client.call(None, open_one, to, None, 5)
    again.close()
    assert backend == first
    # A node that returns does not take the address back.
    with Steady(client, to) as steady:
        vrrp.cable(0, "up")
        time.sleep(patient(vrrp_takeover_s(100)))
        steady.served()
        assert steady.gap() == (0, 0)
    wait_until(lambda: vrrp.masters() == [1], 15, "lb-2 keeps the address")
    # Only the load balancer is killed; its host goes on.
    vrrp.daemons[1].crash()
    with Steady(client, to) as steady:
        wait_until(lambda: vrrp.masters() == [0], 15, "lb-1 has the address", every=0.2)
        steady.served()
        down, _ = steady.gap()
    print(f"{down:.2f} s from the kill until clients are served; the bound is {failover_s()} s")
    assert down <= failover_s() + patient(1)


def test_vrrp_address_leaves_a_node_that_reaches_no_backend(vrrp):
    for backend in BACKENDS:
        vrrp.nodes[0].ip(None, f"route add unreachable {backend}")
    with Steady(vrrp.nodes[2], (VIP["vrrp"], 80)) as steady:
        wait_until(lambda: vrrp.daemons[0].lbctl("ready", "web").returncode, 30, "checks notice",
                   every=0.2)
        since = time.monotonic()
        wait_until(lambda: vrrp.masters() == [1], 15, "lb-2 has the address", every=0.2)
        print(f"the address moved {time.monotonic() - since:.2f} s after the last check failed")
        steady.served()
    assert not vrrp.daemons[0].lbctl("ready").returncode


def test_vrrp_planned_switch_is_short(vrrp):
    """When keepalived stops first, it tells the backup, and clients hardly notice the switch."""
    assert_address_moves(vrrp, 1, 1, lambda: vrrp.stop(vrrp.keepers[0]))
    vrrp.daemons[0].stop()
    vrrp.daemons[0].start()
    vrrp.keepers[0] = vrrp.keepalived(0)
    wait_until(lambda: "Entering BACKUP STATE" in
               vrrp.keepers[0].stdout + vrrp.keepers[0].stderr, 15, "it is back")
    assert vrrp.masters() == [1]


# --- BGP ----------------------------------------------------------------------------------------

ROUTER = 3


@pytest.fixture
def bgp(ready_to_test, folder, needs):
    needs("bird", "bird2")
    site = Site(3, 1, folder)
    router = site.nodes[ROUTER]
    site.outside = Outside(router)
    try:
        run(*router.inside(None), "sysctl", "-qw", "net.ipv4.ip_forward=1",
            "net.ipv4.fib_multipath_hash_policy=1")
        site.bird(ROUTER, "bird-router.conf")
        site.announcers = []
        for i, d in enumerate(site.daemons):
            site.nodes[i].ip(None, f"addr add {VIP['bgp']}/32 dev lo")
            site.nodes[i].ip(None, f"route add default via {router.addr}")
            d.start()
            site.bird(i, "bird-lb.conf")
            site.announcers.append(site.announce(i))
        wait_route(site, [0, 1, 2])
        yield site
    finally:
        site.close()
        site.outside.close()


def wait_route(site, want, seconds=20):
    wait_until(lambda: site.route(ROUTER) == want, seconds,
               lambda: f"ways to {want}: {site.route(ROUTER)}", every=0.2)


def chosen(site, times=6):
    """{client: its backend}; each client gets the same backend from whichever node it reaches."""
    found = {}
    for source in Outside.SOURCES:
        for _ in range(times):
            s, backend = site.outside.call(None, open_one, (VIP["bgp"], 80), source, 5)
            s.close()
            assert found.setdefault(source, backend) == backend
    return found


class Held:
    """Long-lived connections, and which node each of them goes through."""

    def __init__(self, site, count):
        self.flows = {}
        for i in range(count):
            source = Outside.SOURCES[i % len(Outside.SOURCES)]
            s, _ = site.outside.call(None, open_one, (VIP["bgp"], 80), source, 5)
            self.flows["%s:%d" % s.getsockname()] = s
        self.node = {f["client"]: i for i, d in enumerate(site.daemons) for f in d.live_flows()}
        assert self.flows.keys() <= self.node.keys()

    def cut(self):
        """{node: (flows it had, how many of them were cut)}; the other flows still carry bytes."""
        result = {}
        for name, s in list(self.flows.items()):
            had, gone = result.get(self.node[name], (0, 0))
            try:
                s.settimeout(patient(5))
                s.sendall(b"?")
                alive = s.recv(1) == b"?"
            except ConnectionResetError:
                alive = False
            if not alive:
                self.flows.pop(name).close()
            result[self.node[name]] = (had + 1, gone + (not alive))
        return result

    def close(self):
        for s in self.flows.values():
            s.close()


def test_bgp_nodes_share_clients_and_pick_the_same_backends(bgp):
    chosen(bgp, times=24)
    # Every node has served an eighth. A flow's log line appears shortly after the flow ends.
    wait_until(lambda: all(len(d.flows()) >= 24 for d in bgp.daemons), 5,
               lambda: f"each has had some: {[len(d.flows()) for d in bgp.daemons]}")


def test_bgp_clients_are_served_when_a_node_is_withdrawn(bgp):
    before, held = chosen(bgp), Held(bgp, 120)
    with Steady(bgp.outside, (VIP["bgp"], 80), Outside.SOURCES) as steady:
        steady.served()
        bgp.stop(bgp.announcers[0])
        wait_route(bgp, [1, 2])
        steady.served()
        _, failed = steady.gap()
    # At most a handshake in progress may be cut.
    assert failed <= 2, [t for t in steady.tries if not t[2]]
    cut = held.cut()
    print(f"flows, and those that are cut, by node: {cut}")
    assert cut[0][0] == cut[0][1] > 0
    # The router's hash also sends some flows of other nodes elsewhere, but never all of them.
    for node in (1, 2):
        assert cut[node][1] < cut[node][0], cut
    assert chosen(bgp) == before
    # The node keeps flows whose clients now reach other nodes. A second signal ends it at once.
    node = bgp.daemons[0]
    node.process.signal(signal.SIGTERM)
    wait_until(lambda: node.count_log("draining: "), 5, "it drains")
    node.process.signal(signal.SIGTERM)
    node.wait_stopped()
    held.close()


def test_bgp_clients_are_served_when_a_node_returns(bgp):
    bgp.stop(bgp.announcers[2])
    wait_route(bgp, [0, 1])
    before, held = chosen(bgp), Held(bgp, 120)
    with Steady(bgp.outside, (VIP["bgp"], 80), Outside.SOURCES) as steady:
        steady.served()
        bgp.announce(2)
        wait_route(bgp, [0, 1, 2])
        steady.served()
        assert steady.gap()[1] <= 2, steady.tries
    cut = held.cut()
    print(f"flows, and those that are cut, by node: {cut}")
    assert sum(gone for _, gone in cut.values()) > 0, "flows that move to the new node are cut"
    assert chosen(bgp) == before
    held.close()


@pytest.mark.alone(reason="measures how soon a script and BFD withdraw a route")
def test_bgp_clients_avoid_a_dead_node_within_seconds(bgp):
    before = chosen(bgp)
    with Steady(bgp.outside, (VIP["bgp"], 80), Outside.SOURCES) as steady:
        steady.served()
        since = time.monotonic()
        bgp.daemons[1].crash()
        wait_route(bgp, [0, 2])
        steady.served(60)
        gap, failed = steady.gap(since)
        print(f"killed: some clients were not served for {gap:.2f} s ({failed})")
        # One second until the next probe, one more for its answer.
        assert gap <= 2 + patient(1)
        since = time.monotonic()
        bgp.cable(2, "down")
        wait_route(bgp, [0])
        steady.served(60)
        gap, failed = steady.gap(since)
        print(f"cable: some clients were not served for {gap:.2f} s ({failed})")
        assert gap <= 0.6 + patient(1)
    assert chosen(bgp) == before
