# SPDX-License-Identifier: MIT
"""
Flows survive an upgrade and a kill of the daemon on every kind of host in lbtest/hosts.py. No flow
hangs, none gets wrong bytes, and `auto` and `nat` serve no flow worse than `relay`.
"""
import collections
import contextlib
import itertools
import os
import select
import signal

import pytest

from lbtest import peer
from lbtest.daemon import LOSSY, rule
from lbtest.hosts import HOSTS, forget_connections
from lbtest.lane import CARRIERS, NAT
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, Net
from lbtest.process import PATIENCE, SAN, wait_until

LISTEN, PORT = 6950, 7950
FLOWS = 20 if SAN else 150  # at a time; neighbours open as many connections
# Both ends send for eight seconds, longer than a busy machine needs to choose all their paths.
STREAM = {"send": 50000, "recv": 50000, "chunk": 1000, "pause_every": 1000,
          "pause_ms": 160 * PATIENCE, "patient": 1, "quiet_ms": 15000 * PATIENCE,
          "deadline_ms": 60000}
SHORT = {"send": 40000, "recv": 40000, "patient": 1, "quiet_ms": 15000 * PATIENCE,
         "deadline_ms": 20000}
_seeds = itertools.count(1 << 20)


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A network of its own: the daemons that other tests share have reserved ports in theirs."""
    own = Net("hosts")
    yield own
    own.close()


class Crowd:
    """Flows through the load balancer, and a neighbour's own connections to the same backend."""

    def __init__(self, net, folder, place, neighbours=None, **options):
        """<neighbours>: "first" connects them now, "later" when connect_neighbours() is called."""
        self.net, self.folder, self.place, self.options = net, folder, place, options
        self.peers = []
        both = 2 if neighbours and place.neighbour else 1
        self.add(peer.server, BACKEND, host=BACKEND_ADDR[4], port=PORT, count=FLOWS * both)
        if neighbours == "first":
            self.connect_neighbours()
        self.add(peer.client, CLIENT, host=place.listen, port=LISTEN, **{"from": place.source})

    def add(self, make, side, **options):
        options = {"count": FLOWS, **self.options, **options}
        self.peers.append(make(self.net, self.folder, side, seed=next(_seeds) << 32, **options))

    def connect_neighbours(self):
        side = self.place.neighbour
        if side:
            self.add(peer.client, side, host=self.place.backend, port=PORT, expect="fin")
            wait_until(lambda: len(self.net.tcp_flows(side, f"dport = :{PORT}")) > FLOWS / 2,
                       10, "most neighbours are connected", every=0.1)

    def is_moving(self):
        return all(p.process.alive() for p in self.peers)

    def reports(self):
        return [p.result() for p in self.peers]

    def assert_identical(self):
        """Every byte of every connection has arrived, and all connections ended cleanly."""
        server, *clients = reports = self.reports()
        assert all(r["exit"] == 0 for r in reports), reports
        pairs = sum(int(r["pairs"], 16) for r in clients) % (1 << 64)
        assert pairs == int(server["pairs"], 16), reports

    def assert_no_hang(self, whole):
        """
        No flow hangs that could have learned of its end, none got wrong bytes, and at least <whole>
        flows got all bytes.
        """
        reports = self.reports()
        assert all(r["exit"] == 0 for r in reports), reports
        words = {word for r in reports for kind in ("ends", "sends") for word in r[kind]}
        silent = {"timeout"} if self.place.drops_unknown and whole < FLOWS else set()
        assert words <= {"fin", "rst", "done"} | silent, reports
        # The neighbours connect later here, so the second peer is the load balancer's clients.
        assert reports[1]["received"] >= whole * STREAM["send"], (whole, reports)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for p in self.peers:
            p.stop()


def kill(pid):
    """Kills a daemon that `lbctl upgrade` started: it is no child of ours to wait for."""
    with contextlib.suppress(ProcessLookupError):
        # Readable when all threads have ended. Only then is the lock of the instance free.
        with os.fdopen(os.pidfd_open(pid), "rb") as process:
            os.kill(pid, signal.SIGKILL)
            poll = select.poll()
            poll.register(process, select.POLLIN)
            assert poll.poll(5000 * PATIENCE), "the daemon is gone"


def paths(d):
    """How many flows are on each forwarding path, and why."""
    return collections.Counter((f["carrier"], f["why"]) for f in d.live_flows())


def wait_settled(d, crowd):
    """
    Waits until each flow has its final forwarding path, which it leaves only for a reason. A graft
    that still reports round-trip times has not given up its sockets yet.
    """
    def settled():
        if any(f["carrier"] == "graft" and f["rtt_client_us"] is not None for f in d.live_flows()):
            return None
        found = paths(d)
        undecided = [path for path in found
                     if path[0] not in (*CARRIERS, NAT) or path[1] == "short"]
        return found if sum(found.values()) == FLOWS and not undecided else None
    found = wait_until(settled, 20, lambda: f"all flows have found their path: {paths(d)}", 0.1)
    assert crowd.is_moving(), "streams ended too early: nothing would be tested"
    return found


@pytest.mark.parametrize("acceleration", ["relay", "auto", "nat"])
@pytest.mark.parametrize("host", HOSTS)
def test_flows_survive_an_upgrade_and_a_kill(daemon, net, folder, host, acceleration):
    with HOSTS[host](net) as place, contextlib.ExitStack() as stack:
        def crowd(**options):
            return stack.enter_context(Crowd(net, folder, place, **options))
        r = rule("r", f"{place.listen}:{LISTEN}", [f"{place.backend}:{PORT}"],
                 acceleration=acceleration, timeouts=LOSSY)
        first, last = place.ports
        d = daemon({"graft": {"port_min": first, "port_max": last, "after_ms": 100}, "rules": [r]})
        stack.callback(d.kill)  # before the host becomes a plain one again
        d.start()
        flows = crowd(neighbours="first", **STREAM)
        wait_settled(d, flows)
        place.later()
        successor = d.ctl("upgrade")["pid"]
        stack.callback(kill, successor)
        flows.assert_identical()

        net.call(LB, forget_connections)  # as after idle minutes: conntrack has no entries
        flows = crowd(neighbours="later", **STREAM, expect="any")
        found = wait_settled(d, flows)
        grafted = found["graft", "none"] + found[NAT, "none"]
        flows.connect_neighbours()
        kill(successor)
        d.start()
        flows.assert_no_hang(grafted)
        crowd(**SHORT).assert_identical()
        d.stop()
