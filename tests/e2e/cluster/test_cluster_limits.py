# SPDX-License-Identifier: MIT
"""
Rate limits for a whole cluster: the nodes together admit what one limit allows, wherever clients
connect, also during a network partition and while daemons change.
"""
import json
import os
import re
import signal
import time

import pytest

from lbtest import lane as lanes, takeover
from lbtest.crowd import Crowd, Insistent, best_share, excess
from lbtest.daemon import PROGRAM, rule
from lbtest.nodes import OUTSIDE, Nodes
from lbtest.process import BUILD, PATIENCE, wait_until
from lbtest.versions import releases, with_version

NODES = 5
LISTEN, BACK = 7350, 8350
# Connections per second that a busy machine can open. On an idle one: LB_CLUSTER_RATE=1000.
RATE = int(os.environ.get("LB_CLUSTER_RATE", "150"))
# Clients and nodes may wait for a CPU. The buckets keep the tokens of that time.
BURST = RATE * 2 // 3
SECONDS = 10
SOURCES = [f"10.82.0.{110 + i}" for i in range(40)]
PATHS = ["nat", pytest.param("relay", marks=pytest.mark.long)]
LIMITS = {
    "client": ({"requests_per_second": RATE, "burst": BURST}, [OUTSIDE]),
    "rule": ({"requests_per_second": RATE, "rule_requests_per_second": RATE, "rule_burst": BURST},
             SOURCES),
}


class Cluster:
    """Nodes with one rule each, one backend for all of them, and clients."""

    def __init__(self, folder, path, count=NODES):
        self.nodes, self.folder, self.path, self.count = Nodes(count), folder, path, count
        self.daemons, self.crowd, self.old = [], None, ()
        for s in SOURCES:
            self.nodes.outside.ip(None, f"addr add {s}/24 dev br0")
        self.backend = self.nodes.outside.start(
            None, "backend", [BUILD / "lb-demo-backend", "--echo", f"{OUTSIDE}:{BACK}"], folder)
        self.targets = [(n.addr, LISTEN) for n in self.nodes.nodes]

    def rules(self, i, **limit):
        return [rule("r", f"{self.targets[i][0]}:{LISTEN}", [f"{OUTSIDE}:{BACK}"],
                     acceleration="auto" if i in self.old else self.path,
                     rate_limit={"enabled": True, "cluster": True, **limit})]

    def start(self, limit, old=(), release=None, least=None):
        """The nodes with the numbers in <old> run <release>. <least> is `cluster.nodes`."""
        self.old, key = old, self.folder / "cluster.key"
        key.write_text("33" * 32)
        key.chmod(0o600)
        self.daemons = [self.nodes.daemon(i, self.folder, self.rules(i, **limit),
                                          key_file=str(key), nodes=least or self.count)
                        for i in range(self.count)]
        for i, d in enumerate(self.daemons):
            with_version(d, release if i in old else PROGRAM).start()
        lanes.skip_without(self.path, next(d for i, d in enumerate(self.daemons) if i not in old))
        self.wait_all_alive()

    def wait_all_alive(self):
        wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == self.count
                               for d in self.daemons), 20 * PATIENCE, "all nodes are alive", 0.2)

    def reload(self, d, i, **limit):
        config = json.loads(d.config.read_text())
        d.configure({**config, "rules": self.rules(i, **limit)})
        assert d.ctl("reload")["ok"]

    def connect(self, sources, *rates):
        """Starts clients that open connections at these rates, one for each node."""
        self.crowd = Crowd(self.nodes.outside, self.targets, sources)
        self.crowd.set_rates(*rates)
        return self.crowd

    def allowed(self):
        """How far the limit may be exceeded, as the nodes report it: the smallest value."""
        def rows():
            return [r for d in self.daemons for r in d.ctl("cluster")["limits"]
                    if r.get("rule") == "r"]
        # A node lists no limit while its clients wait for a CPU, and its leases have ended.
        return min(r["burst"] + r["overshoot"] for r in wait_until(rows, 10, "a limit is listed"))

    def on_nat(self, node):
        """How many connections the kernel of a node has begun."""
        return self.daemons[node].metric("l4lb_nat_connections_total", what="established")

    def assert_path(self, served):
        """Clients that ask for more than the limit also get some tokens from the daemon."""
        on_nat = sum(self.on_nat(i) for i in range(self.count))
        print(f"{on_nat:.0f} of {served} on nat")
        assert on_nat > served / 2 if self.path == "nat" else not on_nat

    def borrowed(self, node):
        return sum(r["borrowed"] for r in self.daemons[node].ctl("cluster")["limits"])

    def close(self):
        if self.crowd:
            self.crowd.stop()
        for d in self.daemons:
            d.kill()
        self.backend.kill()
        self.nodes.close()


@pytest.fixture(params=PATHS)
def cluster(ready_to_test, folder, request):
    f = Cluster(folder, request.param)
    yield f
    f.close()


@pytest.fixture
def three(ready_to_test, folder):
    f = Cluster(folder, "nat", 3)
    yield f
    f.close()


def within(crowd, begin, end, rate=RATE, burst=BURST):
    """
    Fails unless the clients got the limit within 5 %. A burst may come on top, or be left in the
    buckets when the machine was busy at the end.
    """
    served, wanted = crowd.between(begin, end), rate * (end - begin)
    print(f"{len(served)} of {wanted:.0f} in {end - begin:.1f} s")
    assert wanted * 0.95 - burst <= len(served) <= wanted * 1.05 + burst
    assert best_share(served, rate, (end - begin) / 2) >= 0.95


@pytest.mark.parametrize("of", ["client", pytest.param("rule", marks=pytest.mark.long)])
def test_clients_get_the_whole_limit_at_all_nodes_and_at_one(cluster, of):
    limit, sources = LIMITS[of]
    cluster.start(limit)
    crowd = cluster.connect(sources, *[RATE * 2 / NODES] * NODES)
    begin = time.monotonic()
    time.sleep(SECONDS)
    moved = time.monotonic()
    crowd.set_rates(0, 0, 0, RATE * 2, 0)
    time.sleep(SECONDS)
    end = time.monotonic()
    allowed = cluster.allowed()
    table = cluster.daemons[3].lbctl("cluster").stdout
    crowd.stop()
    cluster.assert_path(len(crowd.served))
    within(crowd, begin, moved)
    within(crowd, moved, end)
    excess = crowd.excess(RATE)
    print(f"at most {excess:.1f} beyond the rate in any time, {allowed:.1f} allowed")
    assert excess <= allowed
    # `lbctl cluster` shows that the node has leased most of its quota from others.
    found = re.search(
        r"^r +(\S+) +rate +(\S+) +(\d+) +(\d+) +(\d+) +(\d+) +(\d+) +([\d.]+)$", table, re.M)
    assert found and found[1] == (OUTSIDE if of == "client" else "-"), table
    assert float(found[4]) > RATE * 0.8 and float(found[7]) > RATE * 0.6, table


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("more", [
    {}, pytest.param({"burst": 8}, marks=[pytest.mark.long, pytest.mark.alone])])
def test_a_client_of_one_node_gets_its_limit(ready_to_test, folder, more, path):
    """The kernel refuses most of the client's SYNs. It opens eight at a time and retries."""
    rate, nodes = 80, 4
    cluster = Cluster(folder, path, nodes)
    try:
        cluster.start({"connections_per_second": rate, **more})
        client = Insistent(cluster.targets[1], 8)
        served, refused = cluster.nodes.outside.call(None, lambda: client.run(12))
        cluster.assert_path(len(served))
    finally:
        cluster.close()
    # In the first seconds, the node leases quota, and the client uses up its burst.
    steady = [c for c in served if c[0] > served[0][0] + 3]
    share, most = best_share(steady, rate, 4), excess(served, rate)
    print(f"{share:.0%} of the limit, {most:.1f} beyond it in any time; "
          f"{len(served)} served, {refused} refused")
    assert share >= 0.95
    # The burst, and the overshoot of nodes that know each other (docs/cluster.md).
    assert most <= more.get("burst", rate) + nodes + 1


def test_a_partition_stays_within_the_reported_overshoot(cluster):
    def shares():
        return [sum(r["share"] for r in d.ctl("cluster")["limits"]) for d in cluster.daemons]
    limit, sources = LIMITS["client"]
    cluster.start(limit)
    crowd = cluster.connect(sources, 0, 0, 0, RATE, RATE)
    time.sleep(3)
    cluster.nodes.silence(3, 4)
    crowd.set_rates(*[RATE] * NODES)
    time.sleep(2)  # until all leases have ended
    begin = time.monotonic()
    time.sleep(6)
    apart, allowed = time.monotonic(), cluster.allowed()
    # All nodes need more than their own quota, so none leases any to another. But a node rightly
    # does so for a moment when its clients have waited for a CPU during a whole tick.
    wait_until(lambda: all(abs(s - RATE / NODES) < RATE / 1000 for s in shares()), 10, shares, 0.2)
    cluster.nodes.silence()
    wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == NODES for d in cluster.daemons),
               60 * PATIENCE, "all nodes are alive again", 0.2)
    crowd.set_rates(0, 0, 0, 0, RATE * 2)
    time.sleep(4)
    healed = time.monotonic()
    time.sleep(5)
    end = time.monotonic()
    allowed = min(allowed, cluster.allowed())
    crowd.stop()
    cluster.assert_path(len(crowd.served))
    within(crowd, begin, apart)
    within(crowd, healed, end)
    excess = crowd.excess(RATE)
    print(f"at most {excess:.1f} beyond the rate in any time, {allowed:.1f} allowed")
    assert excess <= allowed


def test_the_limit_holds_through_a_reload_and_an_upgrade(cluster):
    limit, sources = LIMITS["client"]
    cluster.start(limit)
    crowd = cluster.connect(sources, RATE, RATE, 0, 0, 0)
    time.sleep(3)
    # The limit is halved on one node after the other. Then a daemon is upgraded under load.
    for i, d in enumerate(cluster.daemons):
        cluster.reload(d, i, requests_per_second=RATE // 2, burst=BURST)
    time.sleep(2)
    begin = time.monotonic()
    time.sleep(5)
    changed = time.monotonic()
    old = cluster.daemons[0]
    cluster.daemons[0] = takeover.take_over(old)
    takeover.wait_ended(old)
    time.sleep(2)
    taken = time.monotonic()
    time.sleep(5)
    end = time.monotonic()
    wait_until(lambda: sum(r["lent"] for r in cluster.daemons[2].ctl("cluster")["limits"]) >
               RATE / 2 / NODES * 0.9, 10, "a node without clients lends its quota", 0.1)
    # Without `cluster`, each node has the whole limit for itself. A large burst makes up for
    # clients that a busy machine delays.
    for i, d in enumerate(cluster.daemons):
        cluster.reload(d, i, requests_per_second=RATE // 2, burst=RATE // 2, cluster=False)
    alone = time.monotonic()
    time.sleep(5)
    last = time.monotonic()
    crowd.stop()
    cluster.assert_path(len(crowd.served))
    within(crowd, begin, changed, RATE // 2)
    within(crowd, changed, taken, RATE // 2)
    within(crowd, taken, end, RATE // 2)
    within(crowd, alone, last, burst=RATE)


def borrow(cluster, rate):
    """Clients of the first node, which owns a third of RATE, connect at <rate>."""
    crowd = cluster.connect([OUTSIDE], rate, 0, 0)
    wait_until(lambda: cluster.borrowed(0) >= min(rate, RATE * 0.95) - RATE / 3, 10 * PATIENCE,
               "the first node has borrowed what it lacks", 0.1)
    return crowd


def wait_served(crowd, count):
    """Waits for <count> more connections. Returns how many it has seen."""
    before = len(crowd.served)
    wait_until(lambda: len(crowd.served) >= before + count, 20 * PATIENCE, "clients are served")
    return len(crowd.served) - before


def assert_within(crowd, allowed):
    crowd.stop()
    excess = crowd.excess(RATE)
    print(f"at most {excess:.1f} beyond the rate in any time, {allowed:.1f} allowed")
    assert excess <= allowed


@pytest.mark.alone(reason="the kernel has tokens only while the daemons renew leases on time")
def test_the_kernel_spends_borrowed_quota(three):
    three.start(LIMITS["client"][0])
    crowd = borrow(three, RATE * 0.7)
    wait_served(crowd, RATE)
    before = three.on_nat(0)
    served = wait_served(crowd, 2 * RATE)
    on_nat = three.on_nat(0) - before
    row, = three.daemons[0].ctl("cluster")["limits"]
    print(f"{on_nat:.0f} of {served} on nat; {row}")
    assert on_nat >= 0.9 * served
    assert row["client"] == OUTSIDE and row["demand"] > RATE / 3, row


def test_the_limit_holds_while_a_borrower_hangs_and_after_it_is_killed(three):
    three.start(LIMITS["client"][0])
    crowd = borrow(three, 2 * RATE)
    allowed, first = three.allowed(), three.daemons[0]
    first.process.signal(signal.SIGSTOP)
    crowd.set_rates(RATE, RATE, RATE)
    wait_until(lambda: not any(r["lent"] for d in three.daemons[1:]
                               for r in d.ctl("cluster")["limits"]), 10 * PATIENCE,
               "the leases have ended", 0.1)
    wait_served(crowd, 2 * RATE)
    # The kernel's buckets outlive the daemon, so the next one has no burst to give.
    first.crash()
    first.start()
    three.wait_all_alive()
    wait_served(crowd, RATE)
    assert_within(crowd, allowed)
    assert three.on_nat(0) > RATE / 3


def test_the_kernel_follows_when_a_node_leaves_and_returns(three):
    three.start(LIMITS["client"][0], least=2)
    crowd = borrow(three, 2 * RATE)
    allowed, first, last = three.allowed(), three.daemons[0], three.daemons[2]
    for change, nodes in (last.stop, 2), (last.start, 3):
        change()
        wait_until(lambda nodes=nodes: first.metric("l4lb_cluster_share_nodes") == nodes and
                   three.borrowed(0) >= RATE * 0.95 - RATE / nodes, 20 * PATIENCE,
                   f"the first of {nodes} nodes has the whole limit", 0.1)
        before = three.on_nat(0)
        served = wait_served(crowd, RATE)
        assert three.on_nat(0) - before > served / 2
    assert_within(crowd, allowed)


@releases()
def test_old_builds_share_a_rate_with_the_kernel(three, release):
    """Quota moves in both directions between the versions. Then an old node is upgraded."""
    three.start(LIMITS["client"][0], old=(1, 2), release=release)
    crowd = borrow(three, 2 * RATE)
    allowed, old = three.allowed(), three.daemons[1]
    wait_served(crowd, RATE)
    assert three.on_nat(0) > len(crowd.served) / 2
    crowd.set_rates(RATE / 10, 2 * RATE, 0)
    wait_until(lambda: three.borrowed(1) > RATE / 2, 10 * PATIENCE, "an old node has borrowed")
    wait_served(crowd, RATE)
    three.daemons[1] = takeover.take_over(old)
    takeover.wait_ended(old)
    wait_until(lambda: three.borrowed(1) > RATE / 2 and three.on_nat(1) > RATE, 20 * PATIENCE,
               "the kernel of the upgraded node spends borrowed quota")
    assert_within(crowd, allowed)


@pytest.mark.parametrize("key, more", [
    ("rate_limit", {"enabled": True, "requests_per_second": 10}), ("connection_limits", {})])
def test_a_shared_limit_needs_a_cluster(daemon, key, more):
    alone = rule("r", f"127.0.0.1:{LISTEN}", [f"127.0.0.1:{BACK}"], acceleration="relay",
                 client_connection_limit=5)
    shared = {**alone, key: {**more, "cluster": True}}
    together = {"enabled": True, "bind_addr": "127.0.0.1:7946", "insecure": True, "name": "a"}
    d = daemon({"rules": [shared]}).spawn()
    assert d.process.wait(10) != 0
    assert f"{key}.cluster: true, and this node is in no cluster" in d.log
    d.forget()
    with daemon({"rules": [alone]}) as d:
        d.configure({"rules": [shared], "cluster": together})
        assert d.lbctl("reload").returncode
        assert d.count_log(f"rule r: {key}.cluster: this node has been in no cluster since") == 1
