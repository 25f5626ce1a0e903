# SPDX-License-Identifier: MIT
"""
Connection limits of backends and clients are never exceeded; the queue for full backends.
LB_SUCCESSIVE and LB_QUEUED say how many connections follow each other, and how many wait.
"""
import contextlib
import os
import socket

import pytest

from lbtest import clients, graft, lane as lanes
from lbtest.backends import Backend
from lbtest.crowded import Counted, storm
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until

LISTEN, BACK = 6990, 7990
TO = (LB_ADDR[4], LISTEN)
# How many connections follow each other, and how many queue, while the limit is 1.
SUCCESSIVE = int(os.environ.get("LB_SUCCESSIVE") or 150)
QUEUED = int(os.environ.get("LB_QUEUED") or 2000)


def config(limit, backends_count=1, **keys):
    return {"workers": 2,
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}",
                           [f"{BACKEND_ADDR[4]}:{BACK + i}" for i in range(backends_count)],
                           backend_connection_limit=limit, **keys)]}


@pytest.fixture
def serve(net):
    made = []

    def make(kind, port=BACK):
        made.append(Backend(net, port, kind))
        return made[-1]
    yield make
    for b in made:
        b.close()


@pytest.fixture
def site_of():
    """site_of(daemon) opens flows through <daemon>."""
    made = []

    def make(d):
        made.append(graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK)))
        return made[-1]
    yield make
    for s in made:
        s.close()


@pytest.mark.parametrize("balance", ["weighted_round_robin", "least_connections", "random_two",
                                     "source_hash", "first"])
@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_five_hundred_clients_never_exceed_a_limit_of_ten(net, daemon, serve, balance, carrier):
    """The next client is served as soon as a flow ends; with 1 s of delay time would run out."""
    kind = Counted(1)

    def holds_until_full(conn, stop):
        if kind.most >= 10:
            kind.hold_s = 0.1 if carrier == lanes.GRAFT else 0.01  # a graft takes several steps
        kind(conn, stop)
    serve(holds_until_full)
    d = daemon(config(10, queue={"max": 1000, "timeout_ms": 40000}, balance=balance,
                      acceleration=carrier)).start()
    lanes.skip_without(carrier, d)
    assert storm(net, TO, 500, 40) == (500, 0)
    assert kind.total == 500 and kind.most == 10
    ended = d.wait_flows(500)
    assert {f["reason"] for f in ended} == {"done"}
    assert [f["carrier"] for f in ended].count(carrier) > 250, f"few used {carrier}"
    assert d.metric("l4lb_queue_length") == 0
    d.check_idle()
    d.stop()


def one_after_another(site, count, pings, client_first):
    """Each connection begins only after both ends of the one before have closed."""
    def connections():
        for _ in range(count):
            client = socket.create_connection(site.listen, 5 * PATIENCE)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server, _ = site.listener.accept()
            server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for _ in range(pings):
                client.sendall(b"x" * 100)
                assert len(server.recv(100, socket.MSG_WAITALL)) == 100
                server.sendall(b"y" * 100)
                assert len(client.recv(100, socket.MSG_WAITALL)) == 100
            first, last = (client, server) if client_first else (server, client)
            first.close()
            assert last.recv(1) == b""
            last.close()
    site.net.call(CLIENT, connections)


@pytest.mark.parametrize("client_first", [True, False], ids=["client_first", "server_first"])
@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_successive_connections_fit_into_a_limit_of_one(net, daemon, site_of, carrier,
                                                        client_first):
    """No connection is refused without a queue, whichever worker accepts the next one."""
    d = daemon({"graft": {"max_flows": 4096}, **config(1, acceleration=carrier)}).start()
    lanes.skip_without(carrier, d)
    one_after_another(site_of(d), SUCCESSIVE, 70, client_first)
    ended = d.wait_flows(SUCCESSIVE)
    assert {f["reason"] for f in ended} == {"done"}
    assert [f["carrier"] for f in ended].count(carrier) > SUCCESSIVE // 2, f"few used {carrier}"
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_thousands_queue_for_one_connection_and_none_is_refused(net, daemon, serve, carrier):
    kind = Counted(0)
    serve(kind)
    d = daemon(config(1, queue={"max": 1000, "timeout_ms": 60000}, acceleration=carrier)).start()
    lanes.skip_without(carrier, d)
    for _ in range(QUEUED // 500):
        assert storm(net, TO, 500, 60) == (500, 0)
    assert kind.most == 1
    assert {f["reason"] for f in d.wait_flows(QUEUED // 500 * 500)} == {"done"}
    d.stop()


def test_without_a_queue_clients_beyond_the_limit_are_refused(net, daemon, serve):
    kind = Counted(3)
    serve(kind)
    d = daemon(config(3)).start()
    assert storm(net, TO, 50, 10) == (3, 47)
    assert kind.most == 3
    reasons = [f["reason"] for f in d.wait_flows(50)]
    assert (reasons.count("done"), reasons.count("backend_limit")) == (3, 47)
    d.stop()


def test_the_lower_of_the_rules_and_the_backends_limit_applies(net, daemon, serve):
    kinds = [Counted(3), Counted(3)]
    for i, k in enumerate(kinds):
        serve(k, BACK + i)
    c = config(3, backends_count=2)
    c["rules"][0]["backends"][1] = {"addr": f"{BACKEND_ADDR[4]}:{BACK + 1}", "max_connections": 1}
    d = daemon(c).start()
    assert storm(net, TO, 20, 10) == (4, 16)
    assert [k.most for k in kinds] == [3, 1]
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_client_that_queues_too_long_is_refused_on_time(net, daemon, site_of, carrier):
    d = daemon({"graft": {"max_flows": 64},
                **config(1, queue={"max": 2, "timeout_ms": 3000}, acceleration=carrier)}).start()
    lanes.skip_without(carrier, d)
    site = site_of(d)
    flow, = site.open_busy(1)
    if carrier == lanes.GRAFT:
        wait_until(lambda: d.grafted() == 1, 3, "it is grafted")
    first, second = (net.connect(LB_ADDR[4], LISTEN) for _ in range(2))
    wait_until(lambda: d.metric("l4lb_queue_length") == 2, 2, "both wait")
    assert net.call(CLIENT, is_refused)
    assert is_over(first) and is_over(second)
    flow.ping()
    waited = {f["reason"]: float(f["duration_ms"]) for f in d.wait_flows(3)}
    assert waited.keys() == {"queue_full", "queue_timeout"}
    assert 3000 <= waited["queue_timeout"] <= 4000
    flow.close()
    # The backend accepts a new connection at once.
    wait_until(lambda: d.metric("l4lb_backend_active_connections") == 0, 2, "the backend is free")
    again = site.open()
    again.ping()
    again.close()
    d.stop()


def is_over(sock):
    with sock:
        try:
            return sock.recv(1) == b""
        except ConnectionResetError:
            return True


def test_a_client_that_gives_up_frees_its_place_in_the_queue(net, daemon, site_of):
    d = daemon(config(1, queue={"max": 1, "timeout_ms": 10000}, acceleration="relay")).start()
    site = site_of(d)
    flow = site.open()
    for _ in range(20):
        s = net.connect(LB_ADDR[4], LISTEN)
        wait_until(lambda: d.metric("l4lb_queue_length") == 1, 2, "it waits")
        graft.reset(s)
        wait_until(lambda: d.metric("l4lb_queue_length") == 0, 2, "it has gone")
    patient = net.connect(LB_ADDR[4], LISTEN)
    wait_until(lambda: d.metric("l4lb_queue_length") == 1, 2, "it waits")
    flow.close()
    server, _ = site.listener.accept()
    patient.sendall(b"hello")
    assert server.recv(5) == b"hello"
    patient.close()
    server.close()
    reasons = [f["reason"] for f in d.wait_flows(22)]
    assert (reasons.count("reset_by_client"), reasons.count("done")) == (20, 2)
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_client_never_exceeds_its_connection_limit(net, daemon, site_of, carrier):
    c = config(0, client_connection_limit=3, acceleration=carrier)
    d = daemon({"graft": {"max_flows": 64}, **c}).start()
    lanes.skip_without(carrier, d)
    site = site_of(d)
    flows = site.open_busy(3)
    if carrier == lanes.GRAFT:
        wait_until(lambda: d.grafted() == 3, 3, "all are grafted")
    for _ in range(5):
        assert net.call(CLIENT, is_refused)
    assert {f["reason"] for f in d.wait_flows(5)} == {"client_limit"}
    assert d.metric("l4lb_backend_connections_total") == 3
    flows.pop().close()
    d.wait_flows(6)
    flows.append(site.open())
    assert net.call(CLIENT, is_refused)
    for f in flows:
        f.ping()
        f.close()
    d.stop()


def test_all_addresses_of_an_ipv6_64_count_as_one_client(net, daemon, serve):
    def stays(conn, stop):
        conn.sendall(b"y")
        conn.recv(1)
    serve(stays)
    with contextlib.ExitStack() as stack:
        def connect(source):
            to = (LB_ADDR[6], LISTEN)
            try:
                return stack.enter_context(
                    socket.create_connection(to, 5, (source, 0))).recv(1)
            except ConnectionResetError:
                return None
        c = config(0, client_connection_limit=2)
        c["rules"][0]["listen"] = f"[{LB_ADDR[6]}]:{LISTEN}"
        d = daemon(c).start()
        sources = [stack.enter_context(clients.address(net, CLIENT, f"fd81::{i}:0:0:98"))
                   for i in range(1, 7)]
        assert [net.call(CLIENT, connect, s) for s in sources] == [b"y"] * 2 + [None] * 4
        assert {f["reason"] for f in d.wait_flows(4)} == {"client_limit"}
        d.stop()


def is_refused():
    try:
        return is_over(socket.create_connection((LB_ADDR[4], LISTEN), 5))
    except ConnectionResetError:
        return True
