# SPDX-License-Identifier: MIT
"""
Settings of an SNI route: they hold for its flows on every forwarding path, across reloads, upgrades
and kills, and leave the other flows of the rule alone.
"""
import signal
import socket
import time

import pytest

from lbtest import hello, lane as lanes, takeover, tls
from lbtest.backends import Backend, read_request, wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.reloading import reload, wait_carried
from lbtest.talk import Talk, assert_receives
from lbtest.tls_rule import ca  # a fixture

LISTEN = 6976
AT = (LB_ADDR[4], LISTEN)
DEFAULT, OWN = 7976, 7977
NAME, OTHER = "a.b.example.org", "example.net"
HELLO = {name: hello.records(hello.message(name)) for name in (NAME, OTHER)}
SOON = 1000 * PATIENCE


def addr(port):
    return f"{BACKEND_ADDR[4]}:{port}"


def config(own, carrier="relay", **keys):
    """A rule with <keys>, whose route for NAME has the keys <own>."""
    route = {"name": "own", "names": ["**.example.org"], "backends": [addr(OWN)], **own}
    return {"workers": 1, "graft": {"max_flows": 64}, "rules": [
        rule("r", f"{LB_ADDR[4]}:{LISTEN}", [addr(DEFAULT)], acceleration=carrier, sni=[route],
             **keys)]}


@pytest.fixture
def start(daemon):
    def make(own, carrier="relay", **keys):
        d = daemon(config(own, carrier, **keys)).start()
        lanes.skip_without(carrier, d)
        return d
    return make


def talk(net, name):
    return Talk(net, AT, (BACKEND_ADDR[4], OWN if name == NAME else DEFAULT), says=HELLO[name])


def use(t, name):
    assert_receives(t.server, HELLO[name])
    for _ in range(20):
        t.exchange(300)


def say(net, name):
    s = net.connect(*AT)
    s.sendall(HELLO[name])
    return s


def last_flow(d, count):
    return d.wait_flows(count, rule="r/own", seconds=8)[-1]


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
@pytest.mark.parametrize("sends", [NAME, OTHER])
def test_only_the_backends_that_ask_for_it_get_a_proxy_header(net, start, carrier, sends):
    d = start({"proxy_protocol": "v1" if sends == NAME else "off"}, carrier,
              proxy_protocol="off" if sends == NAME else "v1")
    for name in HELLO:
        with talk(net, name) as t:
            if name == sends:
                port = t.client.getsockname()[1]
                assert_receives(t.server, f"PROXY TCP4 {CLIENT_ADDR[4]} {LB_ADDR[4]} {port} "
                                          f"{LISTEN}\r\n".encode())
            use(t, name)
            t.finish()
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
@pytest.mark.parametrize("since", ["start", "reload", "upgrade"])
def test_the_idle_time_of_a_route_ends_only_its_flows(net, start, carrier, since):
    short = {"timeouts": {"idle_ms": 3 * SOON}}
    d = start(short if since == "start" else {}, carrier)
    with talk(net, OTHER) as other, talk(net, NAME) as own:
        use(other, OTHER)
        use(own, NAME)
        wait_carried(d, carrier, 2)
        if since == "reload":
            reload(d, config(short, carrier))
            assert f"sni[own].timeouts.idle_ms: 600000 -> {3 * SOON}" in d.log
        elif since == "upgrade":
            old, d = d, takeover.take_over(d, config(short, carrier))
            takeover.wait_ended(old)
        flow = last_flow(d, 1)
        assert (flow["reason"], flow["carrier"]) == ("idle", carrier), flow
        other.exchange(300)
        other.finish()
    d.stop()


def test_a_graft_keeps_the_lifetime_of_its_route_after_a_kill(net, start):
    d = start({"timeouts": {"max_lifetime_ms": 4 * SOON}}, lanes.GRAFT)
    with talk(net, NAME) as t:
        use(t, NAME)
        wait_carried(d, lanes.GRAFT, 1)
        d.crash()
        d.start()
        assert last_flow(d, 1)["reason"] == "max_lifetime"
    d.stop()


@pytest.mark.parametrize("longer", [NAME, OTHER])
def test_a_stop_gives_each_flow_the_grace_period_of_its_route(net, start, longer):
    ms = {name: 60000 if name == longer else 100 for name in HELLO}
    d = start({"timeouts": {"drain_ms": ms[NAME]}}, timeouts={"drain_ms": ms[OTHER]})
    with talk(net, OTHER) as other, talk(net, NAME) as own:
        use(other, OTHER)
        use(own, NAME)
        d.process.signal(signal.SIGTERM)
        flow, = d.wait_flows(1)
        assert (flow["rule"], flow["reason"]) == ("r" if longer == NAME else "r/own", "drained")
        time.sleep(0.3)
        stays = own if longer == NAME else other
        stays.exchange(300)
        stays.finish()
    d.wait_stopped()


@pytest.mark.parametrize("probed", [NAME, OTHER])
def test_both_connections_of_a_flow_have_the_keepalive_of_its_route(net, start, probed):
    ms = {name: 60000 if name == probed else 0 for name in HELLO}
    d = start({"timeouts": {"keepalive_ms": ms[NAME]}}, timeouts={"keepalive_ms": ms[OTHER]})

    def timers():
        return run(*net.inside(LB), "ss", "-Htno", "state", "established").stdout.count("keepalive")

    for name in HELLO:
        with talk(net, name) as t:
            use(t, name)
            time.sleep(0.1)
            wait_until(lambda n=name: timers() == 2 * (n == probed), 5, f"timers of {name}")
            t.finish()
    d.stop()


def test_a_route_has_its_own_retries_and_queue(net, start):
    d = start({"retries": 0, "backend_connection_limit": 1,
               "queue": {"max": 1, "timeout_ms": SOON}}, retries=5)
    with say(net, NAME):
        flow = last_flow(d, 1)
    assert (flow["reason"], flow["tries"]) == ("connect_failed", "1"), flow
    with talk(net, NAME) as t, say(net, NAME):
        assert last_flow(d, 2)["reason"] == "queue_timeout"
        use(t, NAME)
        t.finish()
    d.stop()


def test_a_source_of_a_route_is_checked_and_used(net, start):
    d = start({})
    reload(d, config({"source": "10.81.1.77"}), good=False)
    assert "rule r/own: source 10.81.1.77 is no address of this host" in d.log
    reload(d, config({"source": "client"}))
    for name in HELLO:
        with talk(net, name) as t:
            use(t, name)
            assert (t.server.getpeername()[0] == CLIENT_ADDR[4]) == (name == NAME)
            t.finish()
    d.stop()


def test_a_route_has_its_own_check_and_a_reload_reads_its_files(net, start, ca, folder):
    def wants_sesame(conn, stop):
        status = b"200" if b"X-Key: sesame" in read_request(conn) else b"403"
        conn.sendall(b"HTTP/1.1 " + status + b" X\r\n\r\n")

    password = folder / "password"
    password.write_text("wrong\n")
    check = {"protocol": "http", "headers": ["X-Key: {password}"], "password_file": str(password),
             "tls_settings": {"ca": str(ca.cert), "name": NAME}}
    shared = {"interval_ms": 50, "timeout_ms": 3000, "rise": 1, "fall": 1}
    servers = [Backend(net, OWN, tls.serving(ca.issue(NAME), wants_sesame)),
               Backend(net, DEFAULT, lambda conn, stop: None)]
    try:
        d = start({"health_check": check}, health_check=shared)
        wait_status(d, 0, 5, rule="r/own")
        password.write_text("sesame\n")
        reload(d)
        wait_status(d, 1, 5, rule="r/own")
        assert "sni[own].health_check.password_file: the password has changed" in d.log
        assert d.metric("l4lb_backend_health_status", rule="r") == 1
        for key, value in ("password_file", "/absent"), ("tls_settings", {"ca": "/absent"}):
            reload(d, config({"health_check": {**check, key: value}}), good=False)
            assert f"rules[0].sni[0].health_check.{key}" in d.log
        for server in servers:
            server.close()
        wait_status(d, 0, 5)
        reload(d, config({"health_check": {"enabled": False}}, health_check=shared))
        wait_status(d, 1, 5, rule="r/own")
        assert d.metric("l4lb_backend_health_status", rule="r") == 0
        d.stop()
    finally:
        for server in servers:
            server.close()


def test_a_reload_reports_and_takes_back_each_key_of_a_route(net, start):
    changes = {
        "balance": "random_two", "sticky": {"ttl_ms": 5000}, "resolve": {"family": "ipv4"},
        "timeouts": {"connect_ms": 900}, "retries": "each", "redispatch": False,
        "queue": {"max": 5}, "backend_connection_limit": 5, "source": "10.81.1.1",
        "proxy_protocol": "v2", "health_check": {"fall": 99}, "passive_health": {"failures": 9},
        "backups": "first", "on_down": "reset", "on_up": "reset_backups"}
    d = start({})
    with talk(net, NAME) as t:
        use(t, NAME)
        for key, value in changes.items():
            for own in {key: value}, {}:
                before = len(d.log)
                reload(d, config(own))
                assert f"rule r: sni[own].{key}" in d.log[before:]
                t.exchange(300)
        t.finish()
    d.stop()


# --- no default, and clients without TLS ----------------------------------------------------------


def without_default(**keys):
    whole = config({}, **keys)
    del whole["rules"][0]["backends"]
    return whole


def test_a_rule_without_backends_refuses_unknown_names_at_once_and_is_not_down(net, daemon):
    d = daemon(without_default(passive_health={"failures": 9}, sticky={"enabled": True})).start()
    with say(net, OTHER) as s, pytest.raises(ConnectionResetError):
        s.recv(1)
    flow, = d.wait_flows(1)
    assert (flow["reason"], flow["sni"], flow["tries"]) == ("unknown_name", OTHER, "0"), flow
    assert d.metric("l4lb_ends_total", rule="r", reason="unknown_name") == 1
    assert d.lbctl("ready", "r").returncode == 0
    row, = d.ctl("status")["rules"]
    assert (row["backends_eligible"], row["backends"]) == (1, 1), row
    assert [dict(labels)["rule"] for name, labels in d.metrics()
            if name == "l4lb_backend_health_status"] == ["r/own"]
    reload(d, config({}))
    with talk(net, OTHER) as t:
        use(t, OTHER)
        reload(d, without_default())
        t.exchange(300)
        t.finish()
    old, d = d, takeover.take_over(d)
    takeover.wait_ended(old)
    with talk(net, NAME) as t:
        use(t, NAME)
        t.finish()
    assert d.metric("l4lb_ends_total", rule="r", reason="unknown_name") == 1
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_forward_takes_a_client_without_tls_for_one_without_a_name(net, start, carrier):
    d = start({}, carrier)
    for names, port in (["**.example.org"], DEFAULT), (["*"], OWN):
        reload(d, config({"names": names}, carrier, without_tls="forward",
                         timeouts={"handshake_ms": SOON}))
        for text in b"S", *tls.NO_HELLO.values():
            with Talk(net, AT, (BACKEND_ADDR[4], port), says=text) as t:
                assert_receives(t.server, text)
                t.exchange()
                t.finish()
    with net.connect(*AT) as silent, pytest.raises(ConnectionResetError):
        silent.recv(1)
    wait_until(lambda: d.metric("l4lb_ends_total", reason="handshake_timeout") == 1, 5, "timeout")
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_forward_silent_lets_the_server_speak_first(net, start, carrier):
    d = start({}, carrier, without_tls="forward_silent", timeouts={"handshake_ms": SOON})
    for text in b"", HELLO[NAME][:100]:
        begin = time.monotonic()
        with Talk(net, AT, (BACKEND_ADDR[4], DEFAULT), says=text) as t:
            assert time.monotonic() - begin > 0.9 * SOON / 1000
            t.server.sendall(b"220 ready\r\n")
            assert_receives(t.client, b"220 ready\r\n")
            assert_receives(t.server, text)
            t.exchange(1)
            t.exchange()
            t.finish()
    with talk(net, NAME) as t:
        use(t, NAME)
        t.finish()
    greeter = Backend(net, DEFAULT, lambda conn, stop: conn.sendall(conn.recv(1) + b"bye"))
    with net.connect(*AT) as s:
        s.shutdown(socket.SHUT_WR)
        assert s.recv(9) == b"bye"
    greeter.close()
    d.stop()
