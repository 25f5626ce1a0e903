# SPDX-License-Identifier: MIT
"""Connection limits for a whole cluster: never exceeded, whichever nodes clients connect to."""
import contextlib
import json
import socket
import threading
import time

import pytest

from lbtest import lane as lanes, takeover
from lbtest.backends import Backend
from lbtest.daemon import PROGRAM, rule
from lbtest.nodes import OUTSIDE, Nodes
from lbtest.process import PATIENCE, wait_until
from lbtest.versions import releases, with_version

NODES = 3
LISTEN, BACK = 7370, 8370
LIMIT = 9
MOVES = 10  # seconds for quota to move: nodes count a refused client for 3 s, and then lease again


class Echo(Backend):
    """A backend that sends a byte, echoes, and records the most connections at a time."""

    def __init__(self, net, port):
        self.now, self.most, self.lock = 0, 0, threading.Lock()
        super().__init__(net, port, self.one, addr=OUTSIDE)

    def one(self, conn, stop):
        with self.lock:
            self.now += 1
            self.most = max(self.most, self.now)
        try:
            conn.settimeout(None)
            conn.sendall(b"!")
            while got := conn.recv(65536):
                conn.sendall(got)
        finally:
            # Counted before the socket closes, so that the daemon cannot open the next connection
            # while this one still counts.
            with self.lock:
                self.now -= 1


class Cluster:
    """NODES daemons with one rule each, and clients whose connections stay open."""

    def __init__(self, folder):
        self.nodes, self.folder = Nodes(NODES), folder
        self.daemons, self.held = [], [[] for _ in range(NODES)]
        self.echoes = [Echo(self.nodes.outside, BACK + i) for i in range(2)]

    def start(self, carrier, backends=1, old=(), release=None, **keys):
        """The nodes with the numbers in <old> run <release>."""
        key = self.folder / "cluster.key"
        key.write_text("44" * 32)
        key.chmod(0o600)
        for i, n in enumerate(self.nodes.nodes):
            r = rule("r", f"{n.addr}:{LISTEN}", [f"{OUTSIDE}:{BACK + b}" for b in range(backends)],
                     acceleration="auto" if i in old else carrier,
                     connection_limits={"cluster": True}, **keys)
            d = self.nodes.daemon(i, self.folder, [r], key_file=str(key), nodes=NODES)
            self.daemons.append(with_version(d, release if i in old else PROGRAM).start())
        lanes.skip_without(carrier, self.daemons[0])
        self.wait_all_alive()

    def reload(self, node, **keys):
        d = self.daemons[node]
        config = json.loads(d.config.read_text())
        config["rules"][0].update(keys)
        d.configure(config)
        assert d.ctl("reload")["ok"]

    def wait_all_alive(self):
        wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == NODES
                               for d in self.daemons), 20 * PATIENCE, "all nodes are alive", 0.2)

    def open(self, node, seconds=5.0):
        """Opens a connection at a node. None: it was refused."""
        def connect():
            with contextlib.suppress(ConnectionError):
                s = socket.create_connection((self.nodes.nodes[node].addr, LISTEN),
                                             seconds * PATIENCE)
                s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if s.recv(1) == b"!":
                    return s
                s.close()
            return None
        s = self.nodes.outside.call(None, connect)
        if s:
            self.held[node].append(s)
        return s

    def fill(self, node, count, seconds=MOVES):
        """Tries at a node until <count> more connections are open."""
        end, got = time.monotonic() + seconds * PATIENCE, 0
        while got < count:
            assert time.monotonic() < end, f"{got} of {count}: {self.tables()}"
            got += self.open(node) is not None
            time.sleep(0.02)

    def exchange_all(self, carrier):
        """Exchanges bytes on all open connections, and waits until all are on the carrier."""
        for s in self.all():
            s.sendall(b"x" * 1000)
            got = 0
            while got < 1000:
                more = s.recv(1000)
                assert more, "a connection was cut"
                got += len(more)
        wait_until(lambda: sum(len(d.live_flows("--carrier", carrier)) for d in self.daemons) ==
                   len(self.all()), 5 * PATIENCE, lambda: f"all are on {carrier}", 0.1)

    def begun_on_nat(self):
        return sum(d.metric("l4lb_nat_connections_total", what="established")
                   for d in self.daemons)

    def fill_with_kernel(self, node):
        """
        Opens LIMIT connections at a node, of which its kernel begins more than the node's own
        quota. The daemon may spend new quota before the kernel has it; such a client comes again.
        """
        self.fill(node, LIMIT)
        end = time.monotonic() + MOVES * PATIENCE
        while self.begun_on_nat() <= LIMIT // NODES:
            assert time.monotonic() < end, f"the kernel spends no leased quota: {self.tables()}"
            self.close_connections(node, 1)
            wait_until(lambda: self.echoes[0].now < LIMIT, 5 * PATIENCE, "the connection has ended")
            time.sleep(0.2)
            self.fill(node, 1)

    def assert_began(self, carrier, count):
        """On `nat`, the kernels have begun at least <count> connections."""
        on_nat = self.begun_on_nat()
        print(f"{on_nat:.0f} on nat")
        assert on_nat >= count if carrier == "nat" else not on_nat

    def wait_lent(self, node, count):
        """Waits until the nodes other than <node> have leased out <count> connections."""
        others = [d for d in self.daemons if d is not self.daemons[node]]
        wait_until(lambda: sum(r["lent"] for d in others for r in d.ctl("cluster")["limits"]) ==
                   count, MOVES * PATIENCE, self.tables, 0.1)

    def all(self):
        return [s for held in self.held for s in held]

    def close_connections(self, node, count):
        for _ in range(count):
            self.held[node].pop().close()

    def tables(self):
        return "\n".join(d.lbctl("cluster").stdout for d in self.daemons)

    def row(self, node):
        return next(r for r in self.daemons[node].ctl("cluster")["limits"]
                    if r.get("of") == "connections")

    def close(self):
        for s in self.all():
            s.close()
        for d in self.daemons:
            d.kill()
        for e in self.echoes:
            e.close()
        self.nodes.close()


@pytest.fixture
def cluster(ready_to_test, folder):
    f = Cluster(folder)
    yield f
    f.close()


def assert_full(f, tries=3):
    """No node admits a further connection."""
    for _ in range(tries):
        for node in range(NODES):
            assert f.open(node) is None, f"a connection too many at node {node}: {f.tables()}"
        time.sleep(0.15)


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_client_may_use_its_whole_limit_at_any_node(cluster, carrier):
    cluster.start(carrier, client_connection_limit=LIMIT)
    cluster.fill(0, LIMIT)
    cluster.exchange_all(carrier)
    # The other nodes have not met the client, but know that they lend connections.
    lent, = cluster.daemons[1].ctl("cluster")["limits"]
    assert (lent["of"], lent["used"], "client" in lent) == ("connections", 0, False), lent
    assert_full(cluster)
    row = cluster.row(0)
    assert (row["client"], row["limit"], row["used"]) == (OUTSIDE, LIMIT, LIMIT), row
    assert row["share"] >= LIMIT and row["overshoot"] == 0, row
    # Places that become free at one node can be used at the others; other connections stay.
    cluster.close_connections(0, 5)
    cluster.fill(2, 3)
    cluster.fill(1, 2)
    cluster.exchange_all(carrier)
    assert_full(cluster)
    assert cluster.echoes[0].most == LIMIT, cluster.echoes[0].most


def test_a_unix_socket_has_its_own_checks_and_its_whole_limit_at_each_node(cluster):
    def states():
        rows = [d.ctl("backends")["backends"][0] for d in cluster.daemons]
        return [(r["state"], r["checked_by"]) for r in rows]

    def greet(server, stack):
        with contextlib.suppress(OSError):
            while True:
                conn = stack.enter_context(server.accept()[0])
                with contextlib.suppress(OSError):  # a check has closed already
                    conn.sendall(b"!")
    cluster.start("relay")
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes.nodes[1:]:
            server = stack.enter_context(node.call(None, socket.socket, socket.AF_UNIX))
            server.bind("\0app")  # each network namespace has its own abstract names
            server.listen()
            thread = threading.Thread(target=greet, args=(server, stack.enter_context(
                contextlib.ExitStack())))
            thread.start()
            stack.callback(thread.join)
            stack.callback(server.shutdown, socket.SHUT_RDWR)
        for node in range(NODES):
            cluster.reload(node, backends=[{"addr": "unix:@app", "max_connections": LIMIT}],
                           health_check={"interval_ms": 200, "timeout_ms": 5000 * PATIENCE,
                                         "rise": 1, "fall": 1, "share": True})
        expected = [("down", "own"), ("up", "own"), ("up", "own")]
        wait_until(lambda: states() == expected, 5, states, 0.1)
        for node in 1, 2:
            assert all(cluster.open(node) for _ in range(LIMIT)), cluster.tables()
        assert_full(cluster)
        assert states() == expected
        assert not any(d.ctl("cluster")["limits"] for d in cluster.daemons), cluster.tables()


def test_the_kernels_spend_the_share_of_a_client(cluster):
    cluster.start("nat", client_connection_limit=LIMIT)
    cluster.fill_with_kernel(0)
    assert_full(cluster)
    row = cluster.row(0)
    assert (row["client"], row["used"], row["overshoot"]) == (OUTSIDE, LIMIT, 0), row
    explained, = cluster.daemons[0].ctl("explain", OUTSIDE)["rules"]
    limit = explained["checks"][-1]
    # The node's share shrinks again, because clients have asked at the other nodes.
    assert (explained["reason"], limit["used"], limit["shared"]) == ("client_limit", LIMIT, True)
    cluster.close_connections(0, 5)
    cluster.fill(2, 3)
    cluster.fill(1, 2)
    assert_full(cluster)
    assert cluster.echoes[0].most == LIMIT, cluster.echoes[0].most


@pytest.mark.parametrize("carrier", [*lanes.CARRIERS, "nat"])
def test_a_backend_limit_holds_under_a_storm_of_clients(cluster, carrier):
    """100 clients, most of them at the first node. All wait in the queue and are served."""
    cluster.start(carrier, backends=2, backend_connection_limit=LIMIT,
                  queue={"max": 100, "timeout_ms": 60000}, timeouts={"connect_ms": 2000})
    served, lock = [0] * NODES, threading.Lock()

    def client(i):
        node = 0 if i < 40 else i % NODES
        with socket.create_connection((cluster.nodes.nodes[node].addr, LISTEN), 60) as s:
            assert s.recv(1) == b"!"
            wait_until(lambda: all(e.most >= LIMIT for e in cluster.echoes), 30,
                       "both backends have been full", 0.1)
            for _ in range(3):
                s.sendall(b"x" * 5000)
                got = 0
                while got < 5000:
                    got += len(s.recv(5000))
                time.sleep(0.02)
            with lock:
                served[node] += 1

    def storm():
        threads = [threading.Thread(target=client, args=(i,)) for i in range(100)]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
    cluster.nodes.outside.call(None, storm)
    assert sum(served) == 100, served
    most = [e.most for e in cluster.echoes]
    print(f"served {served}, at most {most}")
    assert most == [LIMIT, LIMIT], most
    # Clients that have waited are the daemon's. Those that come one by one are the kernel's.
    cluster.fill(0, LIMIT)
    cluster.assert_began(carrier, 2)


@pytest.mark.parametrize("carrier", ["relay", "nat"])
def test_nodes_share_the_limit_of_a_whole_rule(cluster, carrier):
    cluster.start(carrier, backends=2, max_connections=LIMIT)
    cluster.fill(0, LIMIT)
    assert not any(cluster.open(node) for node in range(NODES))
    cluster.close_connections(0, 2)
    cluster.fill(1, 2)
    assert not any(cluster.open(node) for node in range(NODES))
    cluster.assert_began(carrier, 3)


@pytest.mark.parametrize("key", ["backend_connection_limit", "client_connection_limit",
                                 pytest.param("max_connections", marks=pytest.mark.long)])
def test_connections_of_the_kernel_count_through_an_upgrade_and_a_crash(cluster, key):
    cluster.start("nat", **{key: LIMIT})
    cluster.fill_with_kernel(0)
    assert_full(cluster)
    wait_until(lambda: not cluster.daemons[0].live_flows("--carrier", "relay"), 5 * PATIENCE,
               "the daemon's connections are grafted")
    old = cluster.daemons[0]
    cluster.daemons[0] = takeover.take_over(old)
    takeover.wait_ended(old)
    cluster.daemons[1].crash()
    cluster.daemons[1].start()
    cluster.wait_all_alive()
    cluster.wait_lent(0, LIMIT - LIMIT // NODES)
    assert_full(cluster)
    cluster.close_connections(0, 4)
    cluster.fill(1, 4)
    assert_full(cluster)
    assert cluster.echoes[0].most == LIMIT


def test_reloads_change_a_shared_limit_while_the_kernel_has_connections(cluster):
    cluster.start("nat", backend_connection_limit=LIMIT)
    for node in range(NODES):
        cluster.reload(node, connection_limits={"cluster": False})
    cluster.fill(0, LIMIT)
    cluster.fill(1, 1)
    cluster.assert_began("nat", LIMIT // 2)
    cluster.close_connections(1, 1)
    for node in range(NODES):
        cluster.reload(node, connection_limits={"cluster": True})
    cluster.wait_lent(0, LIMIT - LIMIT // NODES)
    assert_full(cluster)
    for node in range(NODES):
        cluster.reload(node, backend_connection_limit=LIMIT + 3)
    cluster.fill(0, 3)
    assert_full(cluster)


@releases()
def test_old_builds_share_connections_with_the_kernel(cluster, release):
    cluster.start("nat", old=(1, 2), release=release, backend_connection_limit=LIMIT)
    cluster.fill(0, LIMIT)
    assert cluster.daemons[0].metric("l4lb_nat_connections_total", what="established") >= 4
    assert_full(cluster)
    cluster.close_connections(0, LIMIT - 1)
    cluster.fill(1, LIMIT - 1)
    assert_full(cluster)
    assert cluster.echoes[0].most == LIMIT


def test_lbctl_cluster_shows_the_limit_of_a_backend(cluster):
    cluster.start("relay", backend_connection_limit=LIMIT)
    cluster.fill(1, LIMIT)
    assert_full(cluster)
    table = cluster.daemons[1].lbctl("cluster").stdout
    assert f"r     {OUTSIDE}:{BACK}  connections" in table, table
    row = cluster.row(1)
    assert (row["backend"], row["used"]) == (f"{OUTSIDE}:{BACK}", LIMIT), row
    assert sum(cluster.row(i)["lent"] for i in (0, 2)) == row["borrowed"] >= 6, cluster.tables()


def test_the_limit_holds_through_an_upgrade_and_a_crash(cluster):
    """One node uses quota that it has leased from the others, while daemons are replaced."""
    cluster.start("graft", client_connection_limit=LIMIT)
    cluster.fill(0, LIMIT)
    cluster.exchange_all("graft")
    old = cluster.daemons[0]
    cluster.daemons[0] = takeover.take_over(old)
    takeover.wait_ended(old)
    cluster.wait_all_alive()
    cluster.exchange_all("graft")
    cluster.wait_lent(0, LIMIT - LIMIT // NODES)
    assert_full(cluster)
    # A node that has leased out its quota crashes. After its start, it does not know of the lease.
    cluster.daemons[1].crash()
    cluster.daemons[1].start()
    cluster.wait_all_alive()
    cluster.wait_lent(0, LIMIT - LIMIT // NODES)
    assert_full(cluster)
    cluster.close_connections(0, 4)
    cluster.fill(1, 4)
    assert_full(cluster)
    assert cluster.echoes[0].most == LIMIT, cluster.echoes[0].most


@pytest.mark.parametrize("carrier, key", [("relay", "client_connection_limit"), pytest.param(
    "nat", "backend_connection_limit", marks=pytest.mark.long)])
def test_the_limit_holds_during_a_network_partition(cluster, carrier, key):
    cluster.start(carrier, **{key: LIMIT})
    cluster.fill(0, 5)
    cluster.nodes.silence(2)
    wait_until(lambda: cluster.daemons[2].ctl("cluster")["cluster"]["dead"] == 2, 30 * PATIENCE,
               "the isolated node sees the others as dead", 0.2)
    for _ in range(3):
        for node in range(NODES):
            while cluster.open(node):
                pass
        time.sleep(0.3)
    assert 5 < len(cluster.all()) <= LIMIT, cluster.tables()
    cluster.nodes.silence()
    wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == NODES for d in cluster.daemons),
               60 * PATIENCE, "all nodes are alive again", 0.2)
    cluster.fill(1, LIMIT - len(cluster.all()))
    assert_full(cluster)
    cluster.assert_began(carrier, 3)
    assert cluster.echoes[0].most == LIMIT
