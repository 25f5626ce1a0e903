# SPDX-License-Identifier: MIT
"""
health_check.share: two nodes check for all, and each node verifies failures that it sees. A node
without a working network, or with a wrong result, convinces no other.
"""
import contextlib
import re
import socket
import time

import pytest

from lbtest.backends import Backend
from lbtest.clients import says_y
from lbtest.daemon import Daemon, rule
from lbtest.net import Net
from lbtest.nodes import PORT, Nodes
from lbtest.process import wait_until

COUNT, INTERVAL_S = 3, 0.5
BACK = "10.82.0.4:7990"
SOON = 20


class Site:
    """A cluster of three load balancers, and a fourth node with their backend."""

    def __init__(self, folder, share=True, back=BACK, **check):
        key = folder / "cluster.key"
        key.write_text("33" * 32 + "\n")
        key.chmod(0o600)
        self.nodes = Nodes(COUNT + 1)
        self.backend = None
        self.daemons = [Daemon(node, folder, {
            "cluster": {"enabled": True, "name": f"node-{i}", "bind_addr": f"{node.addr}:{PORT}",
                        "peers": [f"{n.addr}:{PORT}" for n in self.nodes.nodes[:COUNT]],
                        "key_file": str(key)},
            "rules": [rule("r", f"{node.addr}:6990", [back], acceleration="relay", retries=0,
                           timeouts={"connect_ms": 500},
                           health_check={"enabled": True, "interval_ms": int(INTERVAL_S * 1000),
                                         "timeout_ms": 1000, "share": share, **check})],
            "workers": 1}) for i, node in enumerate(self.nodes.nodes[:COUNT])]

    def start(self):
        self.open_backend()
        for d in self.daemons:
            d.start()
        wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == COUNT
                               for d in self.daemons), 20, "they are a cluster", every=0.1)
        return self

    def open_backend(self):
        self.backend = Backend(self.nodes.nodes[COUNT], 7990, says_y, "10.82.0.4")

    def close_backend(self):
        self.backend.close()
        self.backend = None

    def row(self, number):
        return self.daemons[number].ctl("backends")["backends"][0]

    def rows(self):
        return [self.row(i) for i in range(COUNT)]

    def wait(self, what, condition, seconds=SOON):
        def told():
            return f"{what}: {[(r['state'], r['checked_by'], r['checks']) for r in self.rows()]}"
        return wait_until(lambda: condition(rows := self.rows()) and rows, seconds, told, 0.25)

    def settled(self):
        """(the nodes that check, the node that does not), as soon as exactly two check."""
        seen = self.wait("two ask", lambda rows: [r["checked_by"] for r in rows].count("own") == 2)
        by = [r["checked_by"] for r in seen]
        return [i for i in range(COUNT) if by[i] == "own"], \
            next(i for i in range(COUNT) if by[i] != "own")

    @contextlib.contextmanager
    def blind(self, number):
        """Drops this node's packets to the backend."""
        # Net.nft() takes a whole chain; the nft() of a cluster node takes one command only.
        with Net.nft(self.nodes.nodes[number], None, "chain c { type filter hook output priority 0;"
                     " tcp dport 7990 drop; }"):
            yield

    def connect(self, number):
        """What a client of this node receives."""
        def client():
            with socket.create_connection((self.nodes.nodes[number].addr, 6990), 5) as s:
                try:
                    return s.recv(1)
                except ConnectionResetError:
                    return b""
        return self.nodes.nodes[number].call(None, client)

    def close(self):
        for d in self.daemons:
            d.kill()
        if self.backend:
            self.backend.close()
        self.nodes.close()


@pytest.fixture
def site(ready_to_test, folder):
    made = []

    def make(**options):
        made.append(Site(folder, **options))
        return made[-1].start()
    yield make
    for s in made:
        s.close()


def count_checks(site, nodes, count=5):
    """How many checks each node makes until all of <nodes> have made <count>."""
    before = [r["checks"] for r in site.rows()]
    site.wait("they check", lambda rows: all(rows[i]["checks"] >= before[i] + count for i in nodes),
              4 * count * INTERVAL_S)
    return [r["checks"] - b for r, b in zip(site.rows(), before)]


def test_a_node_that_relies_on_others_shows_the_present_cause(site):
    s = site()
    _, other = s.settled()
    s.close_backend()
    s.wait("all know", lambda rows: all("refused" in (r["cause"] or "") for r in rows))
    s.settled()
    with s.blind(0), s.blind(1), s.blind(2):
        s.wait("another cause", lambda rows: not any("refused" in r["cause"] for r in rows))
        assert s.settled()[1] == other
        assert len({r["cause"] for r in s.rows()}) == 1


@pytest.mark.parametrize("keys", [{"back": "127.0.0.1:7990"}, {"address": "127.0.0.1"}], ids=str)
def test_each_node_checks_its_own_loopback_address(site, keys):
    s = site(**keys)
    with contextlib.ExitStack() as stack:
        for node in s.nodes.nodes[:COUNT]:
            stack.callback(Backend(node, 7990, says_y, "127.0.0.1").close)
        s.wait("all are up", lambda rows: all(r["state"] == "up" for r in rows))
        count_checks(s, range(COUNT), 8)
        assert [r["checked_by"] for r in s.rows()] == ["own"] * COUNT


def test_two_nodes_check_for_three(site):
    s = site()
    askers, other = s.settled()
    assert s.row(other)["checked_by"] in [f"node-{i}" for i in askers]
    table = s.daemons[other].lbctl("backends").stdout
    assert re.search(r"^r +10\.82\.0\.4:7990 +up .*  node-\d  ", table, re.M), table
    assert count_checks(s, askers)[other] == 0
    # When one of the two stops, the third node takes its place.
    gone = s.daemons[askers[0]]
    gone.stop()
    left = [askers[1], other]
    wait_until(lambda: all(s.row(i)["checked_by"] == "own" for i in left), SOON, "both ask", 0.2)
    gone.start()
    s.settled()


def test_every_node_checks_without_share(site):
    s = site(share=False)
    count_checks(s, range(COUNT))
    assert all(r["checked_by"] == "own" for r in s.rows())


def test_a_dead_backend_is_down_on_every_node(site):
    s = site()
    _, other = s.settled()
    s.close_backend()
    s.wait("all have seen it", lambda rows: all(r["state"] == "down" for r in rows))
    # The third node has verified the failure with checks of its own.
    assert s.row(other)["check_failures"] >= 3
    assert "in a row" in s.daemons[other].log
    # Afterwards it stops checking again.
    s.settled()
    s.open_backend()
    s.wait("it is up again", lambda rows: all(r["state"] == "up" for r in rows))
    s.settled()
    assert all(s.connect(i) == b"y" for i in range(COUNT))


def test_a_node_checks_for_itself_when_its_own_connections_fail(site):
    s = site()
    askers, other = s.settled()
    with s.blind(other):
        # No client has connected, so the node relies on the results of the others.
        time.sleep(5 * INTERVAL_S)
        assert s.row(other)["state"] == "up"
        assert s.connect(other) == b""
        s.wait("it asks", lambda rows: rows[other]["state"] == "down")
        time.sleep(5 * INTERVAL_S)
        rows = s.rows()
        assert rows[other]["state"] == "down" and rows[other]["checked_by"] == "own"
        assert all(rows[i]["state"] == "up" for i in askers)
    s.wait("it sees again", lambda rows: rows[other]["state"] == "up")
    assert s.settled()[1] == other


def test_a_wrong_result_of_one_node_does_not_affect_the_others(site):
    s = site()
    askers, other = s.settled()
    with s.blind(askers[0]):
        s.wait("it is wrong", lambda rows: rows[askers[0]]["state"] == "down")
        s.wait("the other one asks by itself", lambda rows: rows[other]["checked_by"] == "own")
        count_checks(s, [other])
        rows = s.rows()
        assert rows[other]["state"] == rows[askers[1]]["state"] == "up"
        assert "is down" not in s.daemons[other].log + s.daemons[askers[1]].log
    s.wait("all see it", lambda rows: all(r["state"] == "up" for r in rows))
    assert s.settled()[1] == other


def test_results_about_a_backend_that_is_down_last_for_its_own_interval(site):
    s = site(interval_ms=300, timeout_ms=600, down_interval_ms=3000)
    asking, quiet = s.settled()
    s.close_backend()
    s.wait("one node relies on the others", lambda rows: rows[quiet]["checked_by"] != "own" and
           all(r["state"] == "down" for r in rows), 20)
    before = [r["checks"] for r in s.rows()]
    s.wait("three more checks", lambda rows: rows[asking[0]]["checks"] >= before[asking[0]] + 3, 20)
    assert s.row(quiet)["checks"] == before[quiet]
