# SPDX-License-Identifier: MIT
"""`client_connection_limit` on the path `nat`: exact, whatever happens to flows and daemons."""
import contextlib
import socket
import struct
import threading

import pytest

from lbtest import bpf, shipped, takeover
from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import SYN, endpoint, forge
from lbtest.nat import BACK, CLIENTS, LISTEN, TO, addr, ask, counted, echoes, names, nat_rule
from lbtest.nat import many_clients, serve, start, successor  # pylint: disable=unused-import
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.versions import releases, with_version


def limited(limit, **keys):
    return nat_rule([addr()], client_connection_limit=limit, **keys)


def config(*rules):
    return {"graft": {"max_flows": 4096, **NO_LEASE}, "rules": list(rules)}


def reload(d, *rules):
    d.configure(config(*rules))
    assert d.lbctl("reload").returncode == 0, d.log


def connect(source="", to=TO):
    """A connection that its backend has answered; None: it was reset."""
    s = socket.socket(socket.AF_INET6 if ":" in to[0] else socket.AF_INET)
    try:
        s.settimeout(5 * PATIENCE)
        s.bind((source, 0))
        s.connect(to)
        s.sendall(b"?")
        assert s.recv(100).isdigit()
        return s
    except ConnectionResetError:
        s.close()
        return None


def abort(s):
    s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    s.close()


class Held:
    """Open connections of one client."""

    def __init__(self, net):
        self.net, self.all = net, []

    def fill(self, most=20, source=""):
        """Connects until the client is refused. Returns how many more connections it has got."""
        before = len(self.all)
        while len(self.all) < before + most and (s := self.net.call(CLIENT, connect, source)):
            self.all.append(s)
        return len(self.all) - before

    def end(self, count):
        """Ends the oldest connections, and waits for the backend's FIN."""
        for _ in range(count):
            with self.all.pop(0) as s:
                s.shutdown(socket.SHUT_WR)
                assert not s.recv(1)


@pytest.fixture
def held(net, serve):
    serve(kind=echoes)
    h = Held(net)
    yield h
    for s in h.all:
        s.close()


def tables(d):
    return [key[1] for key, o in bpf.held(d.pid).items() if o["name"] == "lb_conns_table"]


def wait_no_client(d):
    table, = tables(d)
    wait_until(lambda: not bpf.count_entries(table), 5, "the table of clients is empty")


def wait_in_flow_table(d, count):
    wait_until(lambda: d.grafted() == count, 5, f"the flow table has {count} flows")


def test_a_client_that_comes_back_at_once_is_not_refused(net, start, serve):
    serve(kind=echoes)
    d = start(limited(1))

    def one_after_the_other():
        for i in range(600):
            s = connect()
            assert s, f"connection {i} was refused"
            if i % 2:
                s.shutdown(socket.SHUT_WR)
                s.recv(1)
                s.close()
            else:
                abort(s)
    net.call(CLIENT, one_after_the_other)
    assert counted(d, "begun") > 550
    wait_no_client(d)


def test_many_clients_have_a_connection_each(net, start, serve, many_clients):
    serve(kind=echoes)
    d = start(limited(1))
    with contextlib.ExitStack() as stack:
        for source in CLIENTS:
            stack.enter_context(net.call(CLIENT, connect, source))
        assert counted(d, "begun") == len(CLIENTS)
        assert not any(net.call(CLIENT, connect, source) for source in CLIENTS)
        assert counted(d, "client_limit") == len(CLIENTS)
        assert d.metric("l4lb_refusals_total", reason="client_limit") == len(CLIENTS)
    wait_no_client(d)


def test_both_ways_in_know_the_same_ipv6_client(net, start, serve):
    serve(kind=echoes, host=BACKEND_ADDR[6])
    to = (LB_ADDR[6], LISTEN)
    d = start(rule("r", endpoint(*to), [endpoint(BACKEND_ADDR[6], BACK)], acceleration="nat",
                   client_connection_limit=2))
    with net.call(CLIENT, connect, "", to), net.call(CLIENT, connect, "", to):
        assert counted(d, "begun") >= 1  # the first one may wait for a neighbour
        assert not net.call(CLIENT, connect, "", to)
        wait_in_flow_table(d, 2)
        assert not net.call(CLIENT, connect, "", to)
    wait_no_client(d)


def test_simultaneous_connections_get_exactly_the_limit(net, start, serve):
    """Those beyond the handshakes that the kernel allows race with them, through the listener."""
    serve(kind=echoes)
    d = start(limited(5))
    rounds, threads = 30, 12
    for _ in range(rounds):
        got, together = [], threading.Barrier(threads)

        def one():
            together.wait()
            got.append(connect())
        crowd = [threading.Thread(target=net.call, args=(CLIENT, one)) for _ in range(threads)]
        for t in crowd:
            t.start()
        for t in crowd:
            t.join()
        served = [s for s in got if s]
        assert (len(got), len(served)) == (threads, 5)
        for s in served:
            abort(s)
        wait_no_client(d)
    refused = rounds * (threads - 5)
    wait_until(lambda: d.metric("l4lb_refusals_total", reason="client_limit") == refused, 5,
               "all refusals are counted")
    assert counted(d, "begun") >= rounds


def test_forged_syns_do_not_lock_out_the_real_client(net, start, held):
    d = start(limited(3))
    victim = "10.81.0.99"  # its host has no such address yet, so nobody resets the handshakes
    for port in range(1000, 1050):
        forge(net, CLIENT, (victim, port), TO, SYN, 1)
    wait_until(lambda: counted(d, "client_limit") == 47, 5, "the listener has the other SYNs")
    assert counted(d, "begun") == 3
    net.ip(CLIENT, f"route add local {victim} dev lo")
    try:
        assert held.fill(source=victim) == 3
    finally:
        net.ip(CLIENT, f"route del local {victim} dev lo")


@pytest.mark.parametrize("how", ["closed", "reset", "idle", "killed", "drained"])
def test_a_flow_in_the_flow_table_gives_its_slot_back(start, held, how):
    d = start(limited(2, timeouts={"idle_ms": 2500} if how == "idle" else {}))
    assert held.fill() == 2
    wait_in_flow_table(d, 2)
    assert how == "idle" or held.fill() == 0
    if how == "closed":
        held.end(2)
    elif how == "reset":
        for s in held.all:
            abort(s)
    elif how == "killed":
        for f in d.live_flows():
            d.ctl("kill", f["id"])
    elif how == "drained":
        d.ctl("drain", "r", addr(), "--deadline", "1ms")
    wait_no_client(d)
    if how == "drained":
        d.ctl("undrain", "r", addr())
    assert held.fill() == 2


def test_a_connection_that_fails_gives_its_slot_back(net, start, serve):
    """The kernel passes on the last refusal, or hands the client to the daemon for the backup."""
    serve(2)
    other = (LB_ADDR[4], LISTEN + 1)
    keys = {"client_connection_limit": 1, "retries": 1}
    d = start(nat_rule([addr(0), addr(1)], **keys),
              nat_rule([addr(0), {"addr": addr(2), "backup": True}], "other", LISTEN + 1, **keys))
    assert names(ask(net, 2)) == ["ConnectionRefusedError"] * 2
    assert names(ask(net, to=other)) == ["2"]
    assert counted(d, "retry") == 1 and not counted(d, "client_limit")
    wait_no_client(d)


def wait_done(d, count):
    wait_until(lambda: sum(f["reason"] == "done" for f in d.flows()) == count, 5,
               lambda: f"{count} flows have ended: {d.flows()}")


def test_reloads_set_lower_raise_and_remove_the_limit(start, held):
    d = start(limited(0))
    assert held.fill(2) == 2 and not tables(d)
    reload(d, limited(4))
    assert held.fill() == 2
    reload(d, limited(2))
    held.end(2)
    wait_done(d, 2)
    assert held.fill() == 0
    reload(d, limited(5))
    assert held.fill() == 3
    reload(d, limited(0))
    assert held.fill(2) == 2
    held.end(3)
    wait_done(d, 5)
    reload(d, limited(6))
    assert held.fill() == 2
    assert counted(d, "begun") == 11
    # The rule leaves the path while the kernel still has its youngest flows.
    reload(d, limited(7, acceleration="relay"))
    assert held.fill() == 1
    reload(d, limited(8))
    assert held.fill() == 1
    held.end(8)
    wait_no_client(d)


def test_the_services_user_gets_the_limit_by_a_reload(daemon, folder, held):
    d = daemon(config(limited(0)), wrap=shipped.AS_USER)
    shipped.let_in(d, folder)
    with d:
        assert held.fill(1) == 1
        reload(d, limited(3))
        assert held.fill() == 2
        assert counted(d, "begun") == 3
        held.end(3)


def assert_goes_on(d, held):
    """The client has three connections at a limit of four."""
    begun = counted(d, "begun")
    assert held.fill() == 1
    held.end(4)
    wait_no_client(d)
    assert held.fill() == 4
    assert counted(d, "begun") == begun + 5


def old_and_young(d, held):
    assert held.fill(2) == 2
    wait_in_flow_table(d, 2)
    assert held.fill(1) == 1


def test_an_upgrade_keeps_the_counts(start, held, successor):
    d = start(limited(4))
    old_and_young(d, held)
    new = successor(d).start()
    takeover.wait_ended(d)
    assert_goes_on(new, held)


@releases()
def test_the_flows_of_an_old_build_count(daemon, held, successor, release):
    d = daemon({"rules": [limited(4, acceleration="auto")]})
    with_version(d, release).start()
    assert held.fill(3) == 3
    new = successor(d, config(limited(4))).start()
    takeover.wait_ended(d)
    assert_goes_on(new, held)


def test_a_failed_upgrade_keeps_the_counts(net, start, held, successor):
    """The new daemon fails when it has the tables already: another program has its address."""
    d = start(limited(4))
    old_and_young(d, held)
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 1)):
        new = successor(d, config(limited(4), nat_rule([addr()], "more", LISTEN + 1)))
        assert new.spawn().process.wait(60) == 3, new.log
    wait_until(lambda: d.count_log("this one serves on"), 10, "the old daemon knows")
    assert_goes_on(d, held)


def test_a_daemon_counts_the_flows_of_a_killed_one(start, held):
    d = start(limited(4))
    old_and_young(d, held)
    assert held.fill() == 1
    d.crash()
    held.end(1)
    assert_goes_on(d.start(), held)


def test_the_daemon_serves_clients_exactly_while_the_table_is_full(net, start, serve, many_clients):
    serve(kind=echoes)
    d = start(limited(1), max_flows=16)
    with contextlib.ExitStack() as stack:
        for source in CLIENTS[:40]:
            stack.enter_context(net.call(CLIENT, connect, source))
        assert bpf.count_entries(tables(d)[0]) == 16
        assert not any(net.call(CLIENT, connect, source) for source in CLIENTS[:40])
    wait_no_client(d)
    begun = counted(d, "begun")
    wait_until(lambda: names(ask(net)) == ["0"] and counted(d, "begun") > begun, 10,
               "the kernel begins connections again")
