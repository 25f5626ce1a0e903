# SPDX-License-Identifier: MIT
"""
Health checks connect as the rule's connections do: with its PROXY header, over TLS, with a server's
name. The servers are real ones that refuse anything else. Among them are nginx, PgBouncer and a
Galera node. `send` and `expect` may have any bytes.
"""
import contextlib
import shutil
import socket

import pytest

from lbtest import backends, databases, tls
from lbtest.backends import Backend, wait_status
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.reloading import reload

LISTEN, BACK = 7010, 8010
CHECK = {"enabled": True, "interval_ms": 50, "timeout_ms": 5000, "rise": 1, "fall": 1,
         "initial": "unknown"}
HTTP = {**CHECK, "protocol": "http"}
HEADER, SEALED, BOTH, NAMED = BACK, BACK + 1, BACK + 2, BACK + 3
NGINX = """
daemon off; master_process off; worker_processes 1; pid {folder}/nginx.pid;
error_log {folder}/error.log info; events {{ worker_connections 256; }}
http {{
  access_log {folder}/access.log; client_body_temp_path {folder}; proxy_temp_path {folder};
  fastcgi_temp_path {folder}; uwsgi_temp_path {folder}; scgi_temp_path {folder};
  ssl_certificate {cert}; ssl_certificate_key {key};
  server {{
    listen 8010 proxy_protocol; listen [::]:8010 proxy_protocol;
    listen 8011 ssl; listen 8012 ssl proxy_protocol;
    location / {{ return 200 "well\\n"; }}
  }}
  server {{ listen 8013 ssl default_server; ssl_reject_handshake on; }}
  server {{ listen 8013 ssl; server_name shop.example; location / {{ return 200 "well\\n"; }} }}
}}
"""


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture
def nginx(net, folder, ca):
    """Each port insists on something: a PROXY header, TLS, both, or TLS with a name."""
    if not shutil.which("nginx"):
        pytest.skip("nginx is not installed")
    pair = ca.issue("app.example")
    own = folder / "nginx"
    own.mkdir()
    (folder / "nginx.conf").write_text(NGINX.format(folder=own, cert=pair.cert, key=pair.key))
    process = net.start(BACKEND, "nginx", ["nginx", "-c", str(folder / "nginx.conf")], folder)
    process.errors = own / "error.log"
    wait_until((own / "nginx.pid").exists, 20, "nginx listens")
    yield process
    process.kill()


def at(port, addr=BACKEND_ADDR[4]):
    return f"[{addr}]:{port}" if ":" in addr else f"{addr}:{port}"


def one(backend, check, **keys):
    return {"acceleration": "relay",
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [backend], health_check=check, **keys)]}


def checks_pass(d, count=5):
    """Waits for some checks. None may have failed."""
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= count, 20,
               lambda: f"{count} checks\n{d.log[-2000:]}")
    assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log
    wait_status(d, 1, 5)


# --- PROXY headers and TLS ------------------------------------------------------------------------

@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("version", ["v1", "v2"])
def test_a_server_that_insists_on_the_rules_proxy_header_is_up(daemon, nginx, version, family):
    d = daemon(one(at(HEADER, BACKEND_ADDR[family]), HTTP, proxy_protocol=version)).start()
    checks_pass(d)
    assert "broken header" not in nginx.errors.read_text()
    d.stop()


def test_a_server_that_insists_on_tls_like_the_rule_is_up(daemon, nginx, ca):
    sealed = {"enabled": True, "ca": str(ca.cert), "name": "app.example"}
    d = daemon(one(at(SEALED), HTTP, backend_tls=sealed)).start()
    checks_pass(d)
    d.stop()
    d = daemon(one(at(BOTH), HTTP, backend_tls=sealed, proxy_protocol="v1")).start()
    checks_pass(d)
    d.stop()
    # The check verifies the certificate, as flows do.
    d = daemon(one(at(SEALED), HTTP, backend_tls={**sealed, "name": "other.example"})).start()
    wait_until(lambda: "is down: TLS: hostname mismatch" in d.log, 10, lambda: d.log)
    d.stop()


@pytest.mark.parametrize("keys, check", [
    ({"sni": [{"names": ["*.example", "shop.example"], "backends": [at(NAMED)]}]}, {}),
    ({"backends": [{"addr": at(NAMED), "tls_name": "shop.example"}]}, {"tls": True}),
    ({"backends": [at(NAMED)]}, {"tls": True, "host": "shop.example:443"}),
], ids=["route", "tls_name", "host"])
def test_a_check_names_the_server_where_tls_is_passed_through(daemon, nginx, keys, check):
    config = one(at(SEALED), {**HTTP, **check})
    config["rules"][0].update(keys)
    d = daemon(config).start()
    count = 2 if "sni" in keys else 1
    wait_status(d, count, 10)
    assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log
    d.stop()


def test_a_reload_changes_how_checks_connect(daemon, nginx, ca):
    sealed = {"enabled": True, "ca": str(ca.cert), "name": "app.example"}
    d = daemon(one(at(BOTH), HTTP, backend_tls=sealed)).start()
    wait_until(lambda: "is down" in d.log, 10, lambda: d.log)
    both = one(at(BOTH), HTTP, backend_tls=sealed, proxy_protocol="v2")
    reload(d, both)
    wait_status(d, 1, 10)
    # Explicit keys win.
    reload(d, one(at(BOTH), {**HTTP, "send_proxy": False}, backend_tls=sealed, proxy_protocol="v2"))
    wait_status(d, 0, 10)
    reload(d, both)
    wait_status(d, 1, 10)
    reload(d, one(at(BOTH), {**HTTP, "tls": False}, backend_tls=sealed, proxy_protocol="v2"))
    wait_status(d, 0, 10)
    d.stop()


def test_another_port_is_checked_without_tls_and_header(net, daemon, ca):
    agent = Backend(net, BACK, backends.good)
    d = daemon(one(at(BACK + 1), {**HTTP, "port": BACK}, proxy_protocol="v1",
                   backend_tls={"enabled": True, "ca": str(ca.cert)})).start()
    checks_pass(d)
    d.stop()
    agent.close()


# --- bytes, and how a connection ends -------------------------------------------------------------

@pytest.mark.parametrize("sealed", [False, True], ids=["clear", "tls"])
def test_a_good_http_check_ends_with_fin(net, daemon, ca, sealed):
    ends = []

    def answer(conn, stop):
        backends.read_request(conn)
        conn.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        stop.wait(0.05)
        conn.sendall(b"y" * 20000)
        (conn.unwrap() if sealed else conn).shutdown(socket.SHUT_WR)
        try:
            ends.append(conn.recv(1))
        except OSError as error:
            ends.append(error)
    b = Backend(net, BACK, tls.serving(ca.issue("app.example"), answer) if sealed else answer)
    keys = {"backend_tls": {"enabled": True, "ca": str(ca.cert), "name": "app.example"}}
    d = daemon(one(at(BACK), HTTP, **(keys if sealed else {}))).start()
    wait_until(lambda: len(ends) >= 5, 10, lambda: f"{ends}\n{d.log}")
    assert set(ends) == {b""}, ends
    d.stop()
    b.close()


def test_a_check_sends_and_expects_any_bytes_and_a_reload_changes_them(net, daemon):
    heard = []

    def answer(conn, stop):
        heard.append(conn.recv(100))
        conn.sendall(heard[-1][::-1])
    b = Backend(net, BACK, answer)
    d = daemon(one(at(BACK), {**CHECK, "send_hex": "30 84 00 ff", "expect_hex": "ff00"})).start()
    checks_pass(d)
    assert set(heard) == {b"\x30\x84\0\xff"}
    reload(d, one(at(BACK), {**CHECK, "send_hex": "31", "expect_hex": "32"}))
    wait_status(d, 0, 10)
    told = 'is down: the answer is another one than `expect`: "*" ('
    wait_until(lambda: told in d.log, 5, lambda: d.log)
    text = d.config.read_text()
    assert text.count('"31"') == 1
    d.config.write_text(text.replace("send_hex", "send").replace("expect_hex", "expect")
                        .replace('"31"', r'"\x00\x84é"').replace('"32"', r'"\xa9\xc3\x84\0"'))
    reload(d)
    wait_status(d, 1, 10)
    assert heard[-1] == b"\0\x84\xc3\xa9"
    d.stop()
    b.close()


@pytest.mark.parametrize("check, answer, cause", [
    ({"send": "PING\r\n", "expect": "+PONG"}, b"-NOAUTH Authentication required.\r\n",
     r'the answer is another one than `expect`: "-NOAUTH Authentication required.\r\n"'),
    ({"protocol": "http"}, b"SSH-2.0-\"x\"\r\n",
     r'the answer is not HTTP/1: "SSH-2.0-\"x\"\r\n"'),
    ({"protocol": "mysql"}, b"HTTP/1.1 400 Bad\r\n",
     r'''the answer is not MySQL's: "HTTP/1.1 400 Bad\r\n"'''),
    ({"expect": "220 ready", "timeout_ms": 1500}, b"220 ", 'no answer in 1500 ms, only "220 "'),
], ids=["expect", "http", "mysql", "incomplete"])
def test_the_log_has_what_the_server_answered(net, daemon, check, answer, cause):
    def serve(conn, stop):
        conn.sendall(answer)
        stop.wait(5)
    b = Backend(net, BACK, serve)
    d = daemon(one(at(BACK), {**CHECK, **check})).start()
    wait_until(lambda: f"is down: {cause} (1 in a row)" in d.log, 10, lambda: d.log)
    d.stop()
    b.close()


# --- databases ------------------------------------------------------------------------------------

@pytest.fixture
def spawn(net, folder):
    return lambda name, *command: net.start(BACKEND, name, command, folder)


@pytest.fixture
def postgres(net, spawn):
    with databases.postgres(spawn, listen_addresses="*", port=BACK + 1) as server:
        for sql in ("create role app login", "create database app owner app"):
            run(*net.inside(BACKEND), "psql", "-h", "127.0.0.1", "-p", BACK + 1, "-U", "tester",
                "postgres", "-c", sql)
        yield server


@pytest.mark.parametrize("auth", ["trust", "md5"])
def test_pgbouncer_that_serves_is_up(daemon, spawn, postgres, auth):
    kinds = [{}, {"user": "app"}, {"user": "app", "database": "none"}]
    with databases.pgbouncer(spawn, BACK, BACK + 1, auth_type=auth):
        d = daemon({"rules": [rule(f"r{i}", f"{LB_ADDR[4]}:{LISTEN + i}", [at(BACK)],
                                   acceleration="relay",
                                   health_check={**CHECK, "protocol": "pgsql", **kind})
                              for i, kind in enumerate(kinds)]}).start()
        wait_status(d, len(kinds), 20)
        assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log
        d.stop()


def test_pgbouncer_without_capacity_or_server_is_down(net, daemon, spawn, postgres):
    check = {**CHECK, "protocol": "pgsql", "user": "app", "query": "SELECT 1"}
    with databases.pgbouncer(spawn, BACK, BACK + 1, max_client_conn=2):
        d = daemon(one(at(BACK), check)).start()
        checks_pass(d)
        with contextlib.ExitStack() as held:
            for _ in range(3):
                held.enter_context(net.call(BACKEND, socket.create_connection, ("127.0.0.1", BACK)))
            wait_status(d, 0, 20)
        assert "no more connections allowed" in d.log, d.log
        wait_status(d, 1, 20)
        postgres.kill()
        wait_status(d, 0, 20)
        d.stop()


def test_a_query_can_tell_a_postgresql_that_does_not_do_its_job(daemon, postgres):
    check = {**CHECK, "protocol": "pgsql", "user": "tester", "database": "postgres"}
    d = daemon(one(at(BACK + 1), {**check, "query": "SELECT 1 FROM pg_class"})).start()
    checks_pass(d)
    # A reload changes query and database.
    reload(d, one(at(BACK + 1), {**check, "query": "SELECT 1/0"}))
    wait_status(d, 0, 10)
    told = "is down: error 22012: division by zero (1 in a row)"
    wait_until(lambda: told in d.log, 5, lambda: d.log)
    reload(d, one(at(BACK + 1), {**check, "query": "SELECT 1/(current_database()='app')::int",
                                 "database": "app"}))
    wait_status(d, 1, 10)
    d.stop()


def test_a_galera_node_that_refuses_queries_is_down(net, daemon, spawn):
    provider = databases.galera()
    port = BACK + 1
    with databases.mariadb(
            spawn, f"--port={BACK}", "--bind-address=*", "--wsrep-on=ON", "--binlog-format=ROW",
            f"--wsrep-provider={provider}", "--wsrep-cluster-address=gcomm://",
            f"--wsrep-node-address=127.0.0.1:{port}", "--wsrep-provider-options="
            f"gmcast.listen_addr=tcp://127.0.0.1:{port};gcache.size=1M",
            sql=["CREATE USER layer4_lb@'%'"], clients=["10.81.1.1"]):
        def set_global(text):
            run(*net.inside(BACKEND), "mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", BACK,
                "-u", "tester", "-e", f"set global {text}")
        d = daemon(one(at(BACK), {**CHECK, "protocol": "mysql"})).start()
        checks_pass(d)
        # The node then answers as after the loss of its cluster.
        set_global("wsrep_reject_queries=ALL")
        wait_status(d, 0, 20)
        told = "is down: error 1047: WSREP has not yet prepared node for application use"
        wait_until(lambda: told in d.log, 5, lambda: d.log)
        # `SELECT 1` still works there. A reload changes the query.
        reload(d, one(at(BACK), {**CHECK, "protocol": "mysql", "query": "SELECT 1"}))
        wait_status(d, 1, 20)
        d.stop()
