# SPDX-License-Identifier: MIT
"""
The path `nat` goes from one daemon to the next. Afterwards it is open, whether the upgrade has
succeeded or failed, and meanwhile clients are served by the listeners. A start that fails cuts no
flow.
"""
import contextlib
import itertools
import signal
import socket
import struct
import threading
import time

import pytest

from lbtest import lane as lanes, takeover
from lbtest.daemon import NO_LEASE, START_SECONDS
from lbtest.faults import slow_start
from lbtest.nat import BACK, LISTEN, TO, addr, ask, echo, echoes, names, nat_rule, talk
from lbtest.nat import by_clients, serve, start, successor  # fixtures
from lbtest.net import CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.routing import added
from lbtest.settling import wait_asleep

PORTS = {"port_min": 20000, "port_max": 20999}


def config(*rules, **graft):
    return {"graft": {"max_flows": 4096, **NO_LEASE, **PORTS, **graft}, "rules": list(rules)}


def assert_path_is_open(net, d):
    logged = len(d.flows())
    assert names(ask(net, 20)) == ["0"] * 20
    assert [f["carrier"] for f in d.wait_flows(20, skip=logged)] == ["nat"] * 20


def test_the_end_of_the_old_daemon_leaves_the_path_open(net, start, serve, successor):
    """A connection of a rule that the new daemon lacks keeps the old one alive."""
    serve()
    old = start(nat_rule([addr()]), nat_rule([addr()], "other", LISTEN + 1, acceleration="relay",
                                             timeouts={"drain_ms": 60000}))
    with talk(net, (LB_ADDR[4], LISTEN + 1)):
        new = successor(old, config(nat_rule([addr()]))).start()
        assert_path_is_open(net, new)
    takeover.wait_ended(old)
    assert_path_is_open(net, new)


@pytest.mark.parametrize("other", [
    config(nat_rule([addr()], acceleration="graft")),
    config(nat_rule([addr()]), port_min=24000, port_max=24999),
], ids=["without_the_path", "with_other_ports"])
def test_a_failed_upgrade_leaves_the_path_as_it_was(net, start, serve, successor, other):
    """The new daemon fails when it has the tables already: another program has its address."""
    ports = []

    def notes_the_port(conn, _):
        ports.append(conn.getpeername()[1])
        conn.recv(1)
        conn.sendall(b"%d" % conn.getsockname()[1])
        conn.recv(1)
    serve(kind=notes_the_port)
    d = start(nat_rule([addr()]), **PORTS)
    more = nat_rule([addr()], "more", LISTEN + 1, acceleration="relay")
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 1)):
        new = successor(d, {**other, "rules": [*other["rules"], more]})
        assert new.spawn().process.wait(60) == 3, new.log
    wait_until(lambda: d.count_log("this one serves on"), 10, "the old daemon knows")
    assert_path_is_open(net, d)
    assert PORTS["port_min"] <= min(ports) and max(ports) <= PORTS["port_max"], ports


@pytest.mark.parametrize("hangs", [False, True], ids=["goes_on", "hangs"])
def test_a_reload_during_an_upgrade_cuts_no_flow_and_keeps_the_path(net, start, serve, successor,
                                                                    hangs):
    """
    The new daemon learns only at its commit that it has lost. Until then it uses the tables, so it
    is killed if it takes longer than five seconds. That may also happen on a slow machine.
    """
    serve(kind=echoes)
    d = start(nat_rule([addr()]))
    with talk(net) as client:
        with slow_start(successor(d)) as new:
            wait_until(lambda: "sockmap" in new.log, 60, "the old daemon stands still")
            new.process.signal(signal.SIGSTOP)
        d.process.signal(signal.SIGHUP)
        if not hangs:
            time.sleep(0.2)
            new.process.signal(signal.SIGCONT)
        code = new.process.wait(60)
        wait_until(lambda: d.count_log("is in force"), 10, "the reload is done")
        assert code == (-signal.SIGKILL if hangs or d.count_log("is killed") else 3), new.log
        new.forget()
        echo(client, 1000)
        assert_path_is_open(net, d)


def test_a_start_that_fails_at_its_last_step_cuts_no_flow(net, start, serve):
    """The workers run already when the admin socket cannot be opened."""
    serve(kind=echoes)
    d = start(nat_rule([addr()]))
    good = d.config.read_text()
    with talk(net) as client:
        d.crash()
        d.configure({**config(nat_rule([addr()])),
                     "admin": {"socket": "/dev/null/admin.sock", "metrics": "off"}})
        assert d.spawn().process.wait(60) == 3 and "/dev/null" in d.log, d.log
        echo(client, 1000)
        d.config.write_text(good)
        d.start()
        echo(client, 1000)
    assert d.wait_flows(1)[0]["up"] == "2001"


@contextlib.contextmanager
def clients_of_few_ports(net, seconds=5):
    """Yields a list that grows by the outcome of each connection. Each port comes back often."""
    outcomes, over = [], threading.Event()

    def connect(port):
        with socket.socket() as s:
            s.settimeout(seconds * PATIENCE)
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            s.bind(("", port))
            s.connect(TO)
            s.sendall(b"?")
            return "served" if s.recv(100) else "closed"

    def run():
        for port in itertools.cycle(range(15000, 15400)):
            try:
                outcomes.append(connect(port))
            except OSError as error:
                outcomes.append(type(error).__name__)
            if over.wait(0.002):
                return
    thread = threading.Thread(target=net.call, args=(CLIENT, run))
    thread.start()
    try:
        yield outcomes
    finally:
        over.set()
        thread.join()


def wait_more(outcomes, count=400):
    so_far = len(outcomes)
    wait_until(lambda: len(outcomes) >= so_far + count, 30, f"{count} more connections")


def test_clients_that_reuse_their_ports_are_served_during_an_upgrade(net, start, serve, successor):
    """While the path is closed, the entries of their last connections are still in the tables."""
    serve()
    old = start(nat_rule([addr()]))
    with clients_of_few_ports(net) as outcomes:
        wait_more(outcomes)
        new = successor(old).start()
        wait_more(outcomes)
    assert set(outcomes) == {"served"}
    assert {f["why"] for f in new.wait_flows(len(outcomes))} == {"none", "changing"}


def test_clients_that_reuse_their_ports_are_served_during_a_restart(net, start, serve):
    """Without a daemon they are refused. None is connected and then reset."""
    serve()
    d = start(nat_rule([addr()]))
    with clients_of_few_ports(net) as outcomes:
        wait_more(outcomes)
    d.crash()
    d.spawn()
    wait_until(lambda: "graft is in service" in d.log, 60, "it has the tables")
    with clients_of_few_ports(net, START_SECONDS) as outcomes:
        d.wait_ready()
        wait_more(outcomes)
    assert "served" in outcomes and set(outcomes) <= {"served", "ConnectionRefusedError"}


def test_a_handshake_that_outlasts_an_upgrade_is_logged_as_such(net, start, serve, successor):
    """The old daemon's program has seen the SYN, and the new daemon accepts the connection."""
    serve()
    old = start(nat_rule([addr()]))
    with slow_start(successor(old)) as new:
        wait_until(lambda: "sockmap" in new.log, 60, "the path is closed")
        new.process.signal(signal.SIGSTOP)
    with net.nft(LB, f"chain c {{ type filter hook input priority 0; tcp dport {LISTEN} "
                     "tcp flags ack drop; }"):
        client = net.connect(*TO)
        new.process.signal(signal.SIGCONT)
        new.wait_ready()
    with client:
        client.sendall(b"?")
        assert client.recv(100)
    assert new.wait_flows(1)[0]["why"] == "changing"


@pytest.mark.parametrize("fails", [False, True], ids=["succeeds", "fails"])
def test_a_client_outlives_a_backend_that_stops_during_an_upgrade(net, start, serve, successor,
                                                                  fails):
    """
    The backend resets the client's first packet while the workers of the new daemon run, but have
    no listeners yet. The daemon that serves afterwards finds the client another backend.
    """
    stopping = serve(0)
    serve(1)
    old = start(nat_rule([addr(0), addr(1)], balance="first"))
    with net.nft(CLIENT, "chain c { type filter hook output priority 0; tcp flags == ack drop; }"):
        client = net.connect(*TO, seconds=10 * PATIENCE)
        with slow_start(successor(old)) as new:
            wait_until(lambda: "sockmap" in new.log, 60, "the path is closed")
            old.process.signal(signal.SIGSTOP)
        takeover.wait_last_step(new)
        stopping.close()
    with client:
        client.sendall(b"?")
        wait_asleep(new.pid)
        if fails:
            new.crash()
        old.process.signal(signal.SIGCONT)
        assert client.recv(100) == b"%d" % (BACK + 1)
    assert [(f["backend"], f["reason"]) for f in old.wait_flows(1)] == [(addr(1), "done")]


def test_a_connection_that_the_old_daemon_hands_over_has_a_reason(net, start, serve, successor):
    """It is not on the path that its rule asks for."""
    serve()
    old = start(nat_rule([addr()], acceleration="relay"))
    with talk(net):
        # A failed graft would give the flow another reason.
        new = successor(old, config(nat_rule([addr()]), after_ms=60000)).start()
        takeover.wait_ended(old)
    assert new.wait_flows(1)[0]["why"] == "changing"


@pytest.mark.parametrize("second", ["hands over", "is killed"])
@pytest.mark.usefixtures("by_clients")
def test_a_third_daemon_leaves_the_first_one_its_pairs(net, daemon, serve, successor, second):
    """A flow whose data cannot be delivered stays half grafted, and so with its daemon."""
    serve(0, echoes)
    the_rule = nat_rule([addr()], acceleration="auto", timeouts={"drain_ms": 60000})
    hole = "chain c { type filter hook input priority 0; ip length > 500 drop; }"
    # The first connection earns the lease, so the daemon accepts it, and grafts it later.
    first = daemon(config(the_rule, after_ms=1000, lease_ms=1000)).start()
    lanes.skip_without(lanes.GRAFT, first)
    with contextlib.ExitStack() as stack:
        # No graft begins once our socket has counted the data as lost.
        stack.enter_context(added(net, (LB, "route", f"{CLIENT_ADDR[4]} dev lb0 rto_min 3s")))
        with net.nft(CLIENT, hole):
            client = stack.enter_context(net.connect(*TO))
            client.sendall(b"x" * 1000)
            wait_until(lambda: [f for f in first.ctl("flows")["flows"] if f["carrier"] == "graft"],
                       10, "the flow is being grafted")
            d = successor(first, config(the_rule)).start()
            if second == "is killed":
                d.crash()
                d.command.remove("--takeover")
                d.start()
            else:
                successor(d, config(the_rule)).start()
                takeover.wait_ended(d)
            assert first.process.alive()
        client.settimeout(60 * PATIENCE)
        assert client.recv(1000) == b"x" * 1000
        echo(client, 1000)
