# SPDX-License-Identifier: MIT
"""Clients that wait in a queue during an upgrade: none is lost, and none exceeds a limit."""
import contextlib
import os
import signal
import threading
import time

import pytest

from lbtest import lane as lanes, tls
from lbtest.daemon import NO_LEASE, PROGRAM
from lbtest.nat import serve, successor  # pylint: disable=unused-import
from lbtest.nat import LISTEN, TO, addr, nat_rule
from lbtest.net import LB
from lbtest.process import wait_until
from lbtest.takeover import wait_ended
from lbtest.tls_rule import ca, expect, pair, ping  # ca and pair are fixtures
from lbtest.versions import releases, with_version

QUEUE = {"max": 100, "timeout_ms": 60000}
OTHER = (TO[0], LISTEN + 1)
LIMITS = {"backend": {"backend_connection_limit": 2}, "rule": {"max_connections": 2},
          "shared": {"shared_limits": [{"name": "db", "max_connections": 2}]},
          "both": {"backend_connection_limit": 2, "max_connections": 5}}


class Echo:
    """A backend that echoes, and counts its connections at a time."""

    def __init__(self):
        self.lock, self.now, self.most = threading.Lock(), 0, 0

    def __call__(self, conn, stop):
        with self.lock:
            self.now += 1
            self.most = max(self.most, self.now)
        try:
            tls.echo(conn, stop)
        finally:
            with self.lock:
                self.now -= 1


@pytest.fixture
def backend(serve):
    kind = Echo()
    serve(0, kind)
    return kind


def limited(limit, *name_and_port, **keys):
    return nat_rule([addr()], *name_and_port, **{
        "acceleration": "relay", "queue": QUEUE, "timeouts": {"drain_ms": 60000}, **LIMITS[limit],
        **keys})


def config(*rules):
    """Clients of two workers can overtake each other on their way from one queue to the next."""
    workers = 1 if LIMITS["both"].items() <= rules[0].items() else 2
    return {"workers": workers, "graft": {"max_flows": 4096, **NO_LEASE}, "rules": list(rules)}


def queued(d):
    return sum(r["queued"] for r in d.ctl("status")["rules"])


@pytest.fixture
def clients(net):
    with contextlib.ExitStack() as stack:
        class Clients:
            keep = stack.enter_context

            def served(self, count, header=b""):
                made = [self.keep(net.connect(*TO)) for _ in range(count)]
                for c in made:
                    c.sendall(header)
                    ping(c)
                return made

            def waiting(self, d, count, header=b""):
                made = []
                for _ in range(count):
                    before = queued(d)
                    made.append(self.keep(net.connect(*TO)))
                    made[-1].sendall(header + b"ping")
                    wait_until(lambda n=before: queued(d) == n + 1, 5, "the client waits")
                return made
        yield Clients()


def serve_in_order(served, waiting):
    """Each client that closes lets exactly the next one in."""
    for c in waiting:
        served.pop(0).close()
        expect(c, b"ping")
        served.append(c)
    for c in served:
        c.close()


def follow(successor, old, *changed):
    new = successor(old, *changed).start()
    wait_ended(old)
    return new


@pytest.mark.whole
@pytest.mark.parametrize("path, limit", [
    *(("relay", limit) for limit in LIMITS), ("sockmap", "backend"), ("graft", "both"),
    ("nat", "backend"), ("nat", "rule")])
def test_clients_wait_on_in_their_order(daemon, successor, backend, clients, path, limit):
    d = daemon(config(limited(limit, acceleration=path))).start()
    lanes.skip_without(path, d)
    served = clients.served(2)
    if path == "graft":
        wait_until(lambda: d.grafted() == 2, 10, "both are grafted")
    waiting = clients.waiting(d, 20)
    for _ in range(2 if path == "relay" else 1):
        d = follow(successor, d)
        assert (backend.most, queued(d)) == (2, 20)
    serve_in_order(served, waiting)
    assert [f["reason"] for f in d.wait_flows(22)] == ["done"] * 22
    assert backend.most == 2 and d.metric("l4lb_connections_total") == 22
    d.stop()


@pytest.mark.parametrize("limit", ["backend", "rule"])
def test_a_client_keeps_its_header_and_its_timeout(daemon, successor, backend, clients, limit):
    """The new queue is too short for both clients, and would let them wait for a minute."""
    def rules(**queue):
        return config(limited(limit, accept_proxy_protocol=["0.0.0.0/0"], queue={**QUEUE, **queue}))
    header = b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n"
    old = daemon(rules()).start()
    served = clients.served(2, header)
    patient = clients.waiting(old, 1, header)
    old.configure(rules(timeout_ms=2000))
    old.ctl("reload")
    begin = time.monotonic()
    clients.waiting(old, 1, header)
    new = follow(successor, old, rules(max=1))
    late, = new.wait_flows(1, seconds=10)
    assert late["reason"] == "queue_timeout" and time.monotonic() - begin > 1.9
    serve_in_order(served, patient)
    assert [f["client"] for f in new.wait_flows(4)] == ["192.0.2.7:4711"] * 4
    assert backend.most == 2
    new.stop()


def test_the_client_of_a_route_gets_that_route_again(daemon, successor, backend, clients):
    route = {"name": "p", "first_bytes": ["ping"], "backends": [addr()], "queue": QUEUE,
             **LIMITS["backend"]}
    old = daemon(config(nat_rule([addr(1)], acceleration="relay", routes=[route]))).start()
    served = clients.served(2)
    waiting = clients.waiting(old, 3)
    new = follow(successor, old)
    serve_in_order(served, waiting)
    assert backend.most == 2
    new.stop()


def test_clients_of_a_removed_rule_wait_in_the_old_daemon(daemon, successor, backend, clients):
    other = limited("rule", "other", OTHER[1])
    old = daemon(config(limited("both"), other)).start()
    served = clients.served(2)
    waiting = clients.waiting(old, 6)
    new = successor(old, config(other)).start()
    wait_until(lambda: new.ctl("status")["predecessor"]["flows"] == 8, 5, "the old one drains")
    serve_in_order(served, waiting)
    wait_ended(old)
    assert backend.most == 2
    new.stop()


def test_clients_stay_behind_tls_connections_and_get_only_their_slots(
        net, daemon, successor, backend, clients, ca, pair):
    old = daemon(config(limited("shared"), limited(
        "shared", "tls", OTHER[1], tls={"enabled": True, **pair.config()}))).start()
    plain = clients.served(1)
    encrypted = clients.keep(tls.connect(net, OTHER, tls.client_context(ca.cert)))
    ping(encrypted)
    first, *others = clients.waiting(old, 4)
    new = successor(old).start()
    wait_until(lambda: new.live_flows(), 5, "the plain connection has moved")
    ping(encrypted)
    encrypted.unwrap().close()
    expect(first, b"ping")
    wait_ended(old)
    assert (backend.most, queued(new)) == (2, 3)
    serve_in_order([*plain, first], others)
    assert backend.most == 2
    new.stop()


def test_a_client_after_its_handshake_waits_in_the_old_daemon(
        net, daemon, successor, backend, clients, ca, pair):
    old = daemon(config(limited("backend", tls={"enabled": True, **pair.config()}))).start()
    made = []
    for _ in range(4):
        made.append(clients.keep(tls.connect(net, TO, tls.client_context(ca.cert))))
        made[-1].sendall(b"ping")
        if len(made) <= 2:
            expect(made[-1], b"ping")
        wait_until(lambda: queued(old) == len(made[2:]), 5, "the last two wait")
    new = successor(old).start()
    wait_until(lambda: new.ctl("status")["predecessor"]["flows"] == 4, 5, "the old one drains")
    for served, waiting in zip(made, made[2:]):
        served.unwrap().close()
        expect(waiting, b"ping")
    for c in made[2:]:
        c.unwrap().close()
    wait_ended(old)
    assert backend.most == 2
    new.stop()


@pytest.mark.parametrize("path, ends", [
    ("relay", {"queue": {**QUEUE, "timeout_ms": 8000}}),
    ("relay", {"timeouts": {"drain_ms": 3000}}), ("nat", {"timeouts": {"drain_ms": 3000}})],
    ids=["timeout", "drain", "drain-nat"])
def test_a_client_behind_a_lasting_tls_connection_moves_in_time(
        net, daemon, successor, backend, clients, ca, pair, path, ends):
    """The old daemon never learns that the plain connection has ended."""
    old = daemon(config(limited("shared", acceleration=path, **ends), limited(
        "shared", "tls", OTHER[1], tls={"enabled": True, **pair.config()}))).start()
    lanes.skip_without(path, old)
    plain, = clients.served(1)
    encrypted = clients.keep(tls.connect(net, OTHER, tls.client_context(ca.cert)))
    ping(encrypted)
    waiting, = clients.waiting(old, 1)
    new = successor(old).start()
    wait_until(new.live_flows, 5, "the plain connection has moved")
    plain.close()
    waiting.settimeout(20)
    expect(waiting, b"ping")
    encrypted.unwrap().close()
    wait_ended(old)
    waiting.close()
    new.stop()


def test_a_client_that_cannot_move_gets_a_moved_slot_in_time(
        net, daemon, successor, backend, clients):
    removed = limited("shared", "removed", OTHER[1], timeouts={"drain_ms": 6000})
    old = daemon(config(limited("shared"), removed)).start()
    served = clients.served(2)
    waiting = clients.keep(net.connect(*OTHER))
    waiting.sendall(b"ping")
    wait_until(lambda: queued(old), 5, "the client waits")
    new = successor(old, config(limited("shared"))).start()
    wait_until(lambda: len(new.live_flows()) == 2, 5, "both connections have moved")
    serve_in_order(served, [])
    waiting.settimeout(20)
    expect(waiting, b"ping")
    waiting.close()
    wait_ended(old)
    new.stop()


@pytest.mark.parametrize("limit", ["backend", "rule"])
def test_without_a_queue_moved_connections_refuse_no_client(
        net, daemon, successor, backend, clients, limit):
    """The last client sends its header to the old daemon when the others have moved and ended."""
    header = b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n"
    old = daemon(config(limited(limit, accept_proxy_protocol=["0.0.0.0/0"], queue={"max": 0},
                                timeouts={"handshake_ms": 60000}))).start()
    served = clients.served(2, header)
    late = clients.keep(net.connect(*TO))
    wait_until(lambda: len(old.live_flows()) == 3, 5, "the last client is accepted")
    new = successor(old).start()
    wait_until(lambda: new.ctl("status")["predecessor"]["flows"] == 1, 5, "two have moved")
    serve_in_order(served, [])
    late.sendall(header)
    ping(late)
    late.close()
    wait_ended(old)
    new.stop()


@pytest.mark.parametrize("reason", ["acl_denied", "tls_failed"])
def test_a_client_that_moves_meets_the_new_checks(
        daemon, successor, backend, clients, pair, reason):
    """Connections on `nat` go to the new daemon even if their rule speaks TLS there."""
    check = {"acl_denied": {"deny_list": ["0.0.0.0/0"]},
             "tls_failed": {"tls": {"enabled": True, **pair.config()}}}[reason]
    old = daemon(config(limited("rule", acceleration="nat"))).start()
    lanes.skip_without("nat", old)
    served = clients.served(2)
    waiting, = clients.waiting(old, 1)
    waiting.sendall(b"ping")
    new = follow(successor, old, config(limited("rule", acceleration="auto", **check)))
    serve_in_order(served, [])
    assert sorted(f["reason"] for f in new.wait_flows(3)) == sorted([reason, "done", "done"])
    new.stop()


def test_clients_wait_on_through_a_restart(net, folder, daemon, backend, clients):
    """As the unit does it: the clients go to the stand-in, and from there to the next daemon."""
    d = daemon(config(limited("both"))).start()
    served = clients.served(2)
    waiting = clients.waiting(d, 20)
    (folder / "restart").mkdir()
    stop = net.start(LB, "exec-stop", [
        "setsid", "env", f"MAINPID={d.pid}", f"RUNTIME_DIRECTORY={folder}", PROGRAM, "--exec-stop"],
        folder)
    try:
        assert stop.wait(60) == 0 and "no stand-in" not in stop.stderr, stop.stderr
        d.wait_stopped(cut=0)
        d.start()
        wait_until(lambda: "stopped after" in stop.stderr, 30, lambda: stop.stderr)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(stop.pid, signal.SIGKILL)
    assert queued(d) == 20
    serve_in_order(served, waiting)
    assert backend.most == 2
    d.stop()


def test_clients_wait_on_after_a_failed_takeover(daemon, successor, backend, clients):
    d = daemon(config(limited("both"))).start()
    served = clients.served(2)
    waiting = clients.waiting(d, 6)
    unbound = limited("rule", "other", OTHER[1]) | {"listen": "192.0.2.1:80"}
    assert successor(d, config(limited("both"), unbound)).spawn().process.wait(10)
    wait_until(lambda: d.count_log("has failed"), 5, "the old one knows")
    serve_in_order(served, waiting)
    assert backend.most == 2
    d.stop()


@releases("queues")
def test_clients_wait_on_through_a_release_and_back(daemon, successor, backend, clients, release):
    d = daemon(config(limited("backend"))).start()
    served = clients.served(2)
    waiting = clients.waiting(d, 3)
    for program in release, PROGRAM:
        old, d = d, with_version(successor(d), program).start()
        wait_ended(old)
        assert (backend.most, queued(d)) == (2, 3)
    serve_in_order(served, waiting)
    assert [f["reason"] for f in d.wait_flows(5)] == ["done"] * 5
    d.stop()


@releases(without="queues")
@pytest.mark.parametrize("first_old", [True, False], ids=["old first", "new first"])
@pytest.mark.usefixtures("backend")
def test_with_an_older_version_all_are_served(daemon, successor, clients, release, first_old):
    d = daemon({"rules": [limited("backend")]})
    with_version(d, release if first_old else PROGRAM).start()
    served = clients.served(2)
    waiting = clients.waiting(d, 3)
    new = with_version(successor(d), PROGRAM if first_old else release).start()
    wait_ended(d)
    for c in waiting:
        expect(c, b"ping")
    for c in served + waiting:
        c.close()
    assert [f["reason"] for f in new.wait_flows(5)] == ["done"] * 5
