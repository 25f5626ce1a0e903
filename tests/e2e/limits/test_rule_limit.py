# SPDX-License-Identifier: MIT
"""`max_connections` of a rule holds over workers, addresses, routes, paths, reloads and daemons."""
import contextlib
import socket
import ssl
import time
from collections import Counter

import pytest

from lbtest import graft, lane as lanes
from lbtest.certs import Authority
from lbtest.crowded import Counted, storm
from lbtest.daemon import NO_LEASE
from lbtest.grafting import SYN, endpoint, forge
from lbtest.nat import serve  # pylint: disable=unused-import
from lbtest.nat import BACK, LISTEN, TO, addr, ask, assert_on_nat, names, nat_rule, talk
from lbtest.net import CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.takeover import successor, wait_ended

PATHS = pytest.mark.parametrize("path", ["relay", "nat"])
QUEUE = {"max": 1000, "timeout_ms": 60000}
DRAIN = {"drain_ms": 60000}


def config(*rules):
    return {"graft": {"max_flows": 4096, **NO_LEASE}, "rules": list(rules)}


@pytest.fixture
def start(daemon):
    def begin(rule):
        d = daemon(config(rule)).start()
        lanes.skip_without(rule["acceleration"], d)
        return d
    return begin


@pytest.fixture
def held():
    with contextlib.ExitStack() as stack:
        yield stack


def hold(net, held, count, to=TO):
    return [held.enter_context(talk(net, to)) for _ in range(count)]


def assert_full(net, to=TO):
    assert names(ask(net, to=to)) == ["ConnectionResetError"]


def queue_up(net, d, held):
    before = d.metric("l4lb_queue_length")
    client = held.enter_context(net.connect(*TO))
    client.sendall(b"?")
    wait_until(lambda: d.metric("l4lb_queue_length") == before + 1, 5, "the client waits")
    return client


def reload(d, rule):
    d.configure(config(rule))
    d.ctl("reload")


@PATHS
def test_a_storm_never_exceeds_the_limit_and_retries_count_once(net, start, serve, path):
    kind = Counted(0.002)
    serve(0, kind)
    serve(2, kind)
    d = start(nat_rule([addr(0), addr(1), addr(2)], max_connections=9, queue=QUEUE,
                       acceleration=path))
    for _ in range(3):
        assert storm(net, TO, 200, 30) == (200, 0)
    assert kind.most <= 9
    carriers = Counter(f["carrier"] for f in d.wait_flows(600))
    assert bool(carriers["nat"]) == (path == "nat")
    # No slot was lost, and none was given back twice.
    reload(d, nat_rule([addr(3)], max_connections=9, acceleration=path))
    serve(3)
    with contextlib.ExitStack() as stack:
        hold(net, stack, 9)
        assert_full(net)
    d.stop()


def test_addresses_and_families_share_the_limit_and_views_show_it(net, start, serve, held):
    serve(0)
    serve(1)
    six = (LB_ADDR[6], LISTEN)
    rule = nat_rule([addr(0), addr(1)], max_connections=3)
    d = start({**rule, "listen": [endpoint(*TO), endpoint(*six)]})
    hold(net, held, 2)
    hold(net, held, 1, six)
    assert_full(net)
    assert_full(net, six)
    assert [f["reason"] for f in d.wait_flows(2)] == ["rule_limit"] * 2
    assert d.metric("l4lb_nat_connections_total", what="established") == 2
    assert d.metric("l4lb_ends_total", reason="rule_limit") == 2
    assert d.metric("l4lb_max_connections", rule="r") == 3
    assert d.ctl("status")["rules"][0]["unserved"] == 2
    assert " 3 (max 3) " in d.lbctl("status").stdout
    held.close()
    d.stop()


def test_successive_connections_stay_on_nat_with_a_limit_of_one(net, start, serve):
    serve(0)
    serve(1)
    d = start(nat_rule([addr(0), addr(1)], max_connections=1))
    for count in range(1, 11):
        with talk(net):
            pass
        assert_on_nat(d, count)
    d.stop()


@pytest.mark.parametrize("path", ["graft", "nat"])
def test_every_kind_of_end_lets_a_waiting_client_in(net, start, serve, held, path):
    serve()
    d = start(nat_rule([addr()], max_connections=1, queue=QUEUE, acceleration=path))
    for number, end in enumerate([socket.socket.close, graft.reset,
                                  lambda s: d.ctl("kill", "--client", endpoint(*s.getsockname()))]):
        first, = hold(net, held, 1)
        gone, waiting = queue_up(net, d, held), queue_up(net, d, held)
        graft.reset(gone)
        gone.close()
        wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "one has left the queue")
        end(first)
        first.close()
        assert waiting.recv(100).isdigit()
        waiting.close()
        d.wait_flows(3 * number + 3)
    d.stop()


def test_the_queue_has_a_length_and_a_timeout(net, start, serve, held):
    serve()
    rule = nat_rule([addr()], max_connections=1, queue={"max": 1, "timeout_ms": 60000})
    d = start(rule)
    hold(net, held, 1)
    queue_up(net, d, held)
    assert_full(net)
    reload(d, {**rule, "queue": {"max": 2, "timeout_ms": 50}})
    assert_full(net)
    assert [f["reason"] for f in d.wait_flows(2)] == ["queue_full", "queue_timeout"]
    held.close()
    d.stop()


def test_forged_syns_leave_most_of_the_limit_to_real_clients(net, start, serve, held):
    for i in range(4):
        serve(i)
    d = start(nat_rule([addr(i) for i in range(4)], max_connections=16))
    for port in range(1000, 1100):
        forge(net, CLIENT, ("10.81.0.99", port), TO, SYN, 1)
    assert d.metric("l4lb_nat_connections_total", what="begun") == 2
    hold(net, held, 14)
    held.close()
    d.kill()


@PATHS
def test_a_reload_adds_lowers_raises_and_removes_the_limit(net, start, serve, held, path):
    serve(0)
    serve(1)
    d = start(nat_rule([addr(0)], acceleration=path))

    def limit(count, **keys):
        reload(d, nat_rule([addr(1)], acceleration=path, max_connections=count, **keys))
    clients = hold(net, held, 3)
    limit(4)  # the flows of a removed backend count, too
    hold(net, held, 1)
    assert_full(net)
    limit(3)
    clients.pop().close()
    d.wait_flows(2)
    assert_full(net)
    limit(3, queue=QUEUE)
    first, second = queue_up(net, d, held), queue_up(net, d, held)
    limit(4, queue=QUEUE)
    assert first.recv(100).isdigit() and d.metric("l4lb_queue_length") == 1
    limit(0)
    assert second.recv(100).isdigit()
    hold(net, held, 3)
    held.close()
    d.stop()


@pytest.mark.parametrize("path, how", [("relay", "upgrade"), ("graft", "upgrade"),
                                       ("nat", "upgrade"), ("nat", "kill")])
def test_the_flows_of_an_earlier_daemon_count(net, start, serve, held, path, how):
    serve()
    rule = nat_rule([addr()], max_connections=3, acceleration=path, timeouts=DRAIN)
    old = start(rule)
    clients = hold(net, held, 2)
    if path == "graft":
        wait_until(lambda: old.grafted() == 2, 10, "both are grafted")
    # The rule gets another index in the kernel's tables.
    rules = [nat_rule([addr()], "other", LISTEN + 1, acceleration=path), rule]
    d = successor(old, config(*rules)) if how == "upgrade" else old
    if how == "kill":
        d.crash()
        d.configure(config(*rules))
    with d:
        if how == "upgrade":
            wait_ended(old, 20)
        hold(net, held, 1)
        assert_full(net)
        clients.pop().close()
        d.wait_flows(2)
        hold(net, held, 1)
        assert_full(net)
        held.close()


def client_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def test_routes_share_the_limit(net, start, serve, held):
    def hello(name):
        out = ssl.MemoryBIO()
        with pytest.raises(ssl.SSLWantReadError):
            client_context().wrap_bio(ssl.MemoryBIO(), out, server_hostname=name).do_handshake()
        client = held.enter_context(net.connect(*TO))
        client.sendall(out.read())
        return client

    def stays(conn, stop):
        conn.sendall(b"%d" % conn.getsockname()[1])
        while conn.recv(4096) and not stop.is_set():
            pass
    for i in range(3):
        serve(i, stays)
    d = start(nat_rule([addr(0)], acceleration="relay", max_connections=2, queue=QUEUE,
                       sni=[{"names": [f"{i}.example"], "backends": [addr(i)]} for i in (1, 2)]))
    first, second = hello("0.example"), hello("1.example")
    assert [int(s.recv(100)) for s in (first, second)] == [BACK, BACK + 1]
    waiting = hello("2.example")
    wait_until(lambda: d.metric("l4lb_queue_length", rule="r") == 1, 5, "the third client waits")
    second.close()
    assert int(waiting.recv(100)) == BACK + 2
    held.close()
    d.stop()


def test_a_tls_handshake_holds_a_slot_and_its_time_begins_after_the_wait(net, start, serve, held,
                                                                         tmp_path):
    serve()
    own = Authority(tmp_path).issue("a.example")
    rule = nat_rule([addr()], acceleration="relay", max_connections=1, queue=QUEUE,
                    tls={"cert": str(own.cert), "key": str(own.key)},
                    timeouts={"handshake_ms": 60000})
    d = start(rule)
    silent = held.enter_context(net.connect(*TO))
    wait_until(lambda: d.metric("l4lb_active_connections") == 1, 5, "it is accepted")
    waiting = held.enter_context(net.connect(*TO))
    wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "the second client waits")
    reload(d, {**rule, "timeouts": {"handshake_ms": int(2000 * PATIENCE)}})
    time.sleep(2 * PATIENCE)  # what is tested
    silent.close()
    wait_until(lambda: d.metric("l4lb_queue_length") == 0, 5, "it has the slot")
    with client_context().wrap_socket(waiting) as secured:
        secured.sendall(b"?")
        assert int(secured.recv(100)) == BACK
    d.stop()
