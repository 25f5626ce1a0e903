# SPDX-License-Identifier: MIT
"""
What checks say and look for, against real Redis, Sentinel and nginx. No output shows a secret.
tests/unit/backend/check/ has the answers that real servers do not give on demand.
"""
import base64
import contextlib
import re
import shutil
import socket
import ssl

import pytest

from lbtest.backends import Backend, wait_status
from lbtest.certs import Authority
from lbtest.daemon import PROGRAM, rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import ROOT, run, wait_until
from lbtest.reloading import reload

LISTEN, BACK = 7040, 8040
HOST = BACKEND_ADDR[4]
CHECK = {"interval_ms": 100, "timeout_ms": 5000, "rise": 1, "fall": 1, "initial": "unknown"}
REDIS = {"protocol": "redis"}
PRIMARY, REPLICA = {**REDIS, "role": "primary"}, {**REDIS, "role": "replica"}
SECRET, UP = "Zq8-sesame", None


def needs(program):
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")


@pytest.fixture
def serve(net, folder):
    """Starts a program on the backends' host, and waits until it listens."""
    with contextlib.ExitStack() as stack:
        def start(port, *command):
            needs(command[0])
            stack.callback(net.start(BACKEND, f"server-{port}", command, folder).kill)
            wait_until(lambda: run(*net.inside(BACKEND), "ss", "-Hltn", f"sport = {port}").stdout,
                       20, f"{command[0]} listens", every=0.1)
        yield start


@pytest.fixture
def redis(net, folder, serve):
    """Starts Redis with these lines of configuration. Returns a function that sends commands."""
    def start(port, *lines, options=()):
        file = folder / f"{port}.conf"
        file.write_text("\n".join([f"port {port}", f"dir {folder}", "protected-mode no", *lines]))
        serve(port, "redis-server", str(file), *options)
        return lambda *words: run(*net.inside(BACKEND), "redis-cli", "-p", port, *words).stdout
    return start


def config(*checks):
    """One rule for each (port, check)."""
    return {"workers": 1, "rules": [
        rule(f"r{i}", f"{LB_ADDR[4]}:{LISTEN + i}", [f"{HOST}:{port}"], acceleration="relay",
             health_check={**CHECK, **check}) for i, (port, check, *_) in enumerate(checks)]}


def wait_verdict(d, number, cause):
    if cause is UP:
        wait_status(d, 1, 20, rule=f"r{number}")
        return
    line = rf"rule r{number}: backend \S+ is down: .*{re.escape(cause)}"
    wait_until(lambda: re.search(line, d.log), 20, lambda: f"{line}\n{d.log}")


def assert_verdicts(daemon, *rows):
    """Each row is (port, check, UP or a part of the cause)."""
    with daemon(config(*rows)) as d:
        for number, (_, _, cause) in enumerate(rows):
            wait_verdict(d, number, cause)
        assert SECRET not in d.log


# --- Redis ----------------------------------------------------------------------------------------

def test_redis_with_passwords_users_and_roles(daemon, redis):
    users = [f"requirepass {SECRET}", f"user watch on >{SECRET}2 +ping +info",
             f"user role on >{SECRET}2 +role", f"user blind on >{SECRET}2 +ping"]
    redis(BACK, *users, "repl-diskless-sync-delay 0")
    redis(BACK + 1, *users, f"replicaof 127.0.0.1 {BACK}", f"masterauth {SECRET}")
    login = {"password": SECRET}
    watch, role, blind = ({"user": u, "password": SECRET + "2"} for u in ("watch", "role", "blind"))
    dialogue = {**login, "timeout_ms": 3000, "steps": [
        {"send": "AUTH {password}\r\n"}, {"expect": "+OK"}, {"send": "PING\r\n", "expect": "+PONG"},
        {"send": "info replication\r\n", "expect_contains": "role:master"},
        {"send": "QUIT\r\n", "expect_contains": "+OK"}]}
    assert_verdicts(
        daemon, (BACK, REDIS, UP), (BACK, {**REDIS, "password": "wrong"}, UP),
        (BACK, PRIMARY, "the role cannot be seen: the server wants a password"),
        (BACK, {**PRIMARY, "password": "wrong"}, "user or password is refused"),
        (BACK, {**PRIMARY, **blind}, "the role cannot be seen with INFO or ROLE"),
        (BACK, dialogue, UP), (BACK + 1, dialogue, "step 4: `expect_contains` is not found"),
        *(row for who in (login, watch, role) for row in (
            (BACK, {**PRIMARY, **who}, UP), (BACK, {**REPLICA, **who}, "role is primary"),
            (BACK + 1, {**REPLICA, **who}, UP), (BACK + 1, {**PRIMARY, **who}, "role is replica"))))


def test_redis_in_other_states(daemon, redis):
    lost = f"replicaof 127.0.0.1 {BACK + 9}"
    redis(BACK, lost)
    redis(BACK + 1, lost, "replica-serve-stale-data no")
    redis(BACK + 2, "protected-mode yes")
    redis(BACK + 3, *(f'rename-command {name} ""' for name in ("PING", "INFO", "AUTH")))
    redis(BACK + 4, options=["--sentinel"])
    assert_verdicts(
        daemon, (BACK, REDIS, UP), (BACK, REPLICA, "the replica has no link to its primary"),
        (BACK, {**REDIS, "password": SECRET}, UP), (BACK + 1, REDIS, "-MASTERDOWN"),
        (BACK + 2, REDIS, "-DENIED"), (BACK + 3, {**PRIMARY, "password": SECRET}, UP),
        (BACK + 4, REDIS, UP), (BACK + 4, PRIMARY, "role is sentinel"))


def test_a_redis_that_refuses_the_password_passes_only_if_no_other_does(daemon, redis):
    asks = [redis(BACK + i, f"requirepass {SECRET}") for i in range(2)]
    c = config((BACK, {**REDIS, "password": SECRET}))
    c["rules"][0]["backends"].append(f"{HOST}:{BACK + 1}")
    with daemon(c) as d:
        wait_status(d, 2, 20)
        asks[0]("-a", SECRET, "config", "set", "requirepass", "new")
        wait_verdict(d, 0, "user or password is refused")
        asks[1]("-a", SECRET, "config", "set", "requirepass", "new")
        wait_until(lambda: d.count_log("no other backend does better: user or password") == 2, 20,
                   lambda: d.log)
        wait_status(d, 2, 20)


def test_a_fault_of_all_backends_takes_none_down_between_two_checks(daemon, redis):
    asks = [redis(BACK + i, f"requirepass {SECRET}") for i in range(2)]
    c = config((BACK, {**REDIS, "password": SECRET}))
    c["rules"][0]["backends"].append({"addr": f"{HOST}:{BACK + 1}", "check": {"interval_ms": "1h"}})
    with daemon(c) as d:
        wait_status(d, 2, 20)
        for ask in reversed(asks):
            ask("-a", SECRET, "config", "set", "requirepass", "new")
        wait_until(lambda: d.count_log("no other backend does better") == 2, 20, lambda: d.log)
        assert not d.count_log("is down"), d.log


def test_a_redis_primary_with_too_few_replicas_gets_no_writers(daemon, redis):
    ask = redis(BACK, "repl-diskless-sync-delay 0", "min-replicas-to-write 1")
    redis(BACK + 1, f"replicaof 127.0.0.1 {BACK}")
    with daemon(config((BACK, PRIMARY))) as d:
        wait_status(d, 1, 30)
        ask("config", "set", "min-replicas-to-write", 2)
        wait_verdict(d, 0, "-NOREPLICAS")
    assert "rdb_changes_since_last_save:0" in ask("info", "persistence")


@pytest.mark.parametrize(("command", "cause"), [
    ("config set maxmemory 1", "-OOM"), ("client pause 600000 write", "lets writes wait")],
    ids=["oom", "pause"])
def test_a_redis_primary_that_is_full_or_paused_serves_only_as_the_last(daemon, redis, command,
                                                                        cause):
    first, second = redis(BACK), redis(BACK + 1)
    c = config((BACK, {**PRIMARY, "timeout_ms": 1500}))
    c["rules"][0]["backends"].append(f"{HOST}:{BACK + 1}")
    with daemon(c) as d:
        wait_status(d, 2, 20)
        first(*command.split())
        wait_verdict(d, 0, cause)
        second("shutdown", "nosave")
        wait_until(lambda: d.count_log(f"no other backend does better: .*{cause}"), 20, "a warning")
        wait_status(d, 1, 20, backend=f"{HOST}:{BACK}")


def test_a_redis_user_who_may_not_write_tries_it_once(daemon, redis):
    ask = redis(BACK, f"user watch on >{SECRET} +ping +info")
    with daemon(config((BACK, {**PRIMARY, "user": "watch", "password": SECRET}))) as d:
        wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 5, 20, "five checks")
        wait_status(d, 1, 5)
        assert d.count_log("it cannot try a write: its user needs") == 1
    assert "errorstat_NOPERM:count=1\n" in ask("info", "errorstats")


def test_redis_that_is_busy_full_or_loading(net, daemon, redis):
    def send(port, text):
        conn = net.call(BACKEND, lambda: socket.create_connection((HOST, port), 10))
        conn.sendall(text)
        return conn
    ask = redis(BACK, "busy-reply-threshold 1")
    redis(BACK + 1, "maxclients 1")
    redis(BACK + 2, "enable-debug-command yes", "key-load-delay 20000", "rdbcompression no",
          "loading-process-events-interval-bytes 1024")
    with send(BACK + 1, b""), send(BACK + 2, b"DEBUG POPULATE 3000 k 1100\r\nDEBUG RELOAD\r\n"):
        assert_verdicts(daemon, (BACK + 1, REDIS, "max number of clients"),
                        (BACK + 2, PRIMARY, "-LOADING"))
    with daemon(config((BACK, PRIMARY))) as d:
        wait_verdict(d, 0, UP)
        with send(BACK, b'EVAL "while true do end" 0\r\n'):
            wait_verdict(d, 0, "-BUSY")
            ask("SCRIPT", "KILL")
        wait_verdict(d, 0, UP)
        assert "cmdstat_quit" in ask("INFO", "commandstats")


def test_a_reload_reads_the_password_file_also_for_routes(daemon, redis, folder):
    redis(BACK, f"requirepass {SECRET}")
    file = folder / "password"
    file.write_text("wrong\n")
    # Only a changed check runs again within this interval.
    both = config((BACK, {**PRIMARY, "password_file": str(file), "interval_ms": "1h"}))
    both["rules"][0]["sni"] = [{"names": ["a.example"], "backends": [f"{HOST}:{BACK}"]}]
    with daemon(both) as d:
        wait_until(lambda: d.count_log("user or password is refused") == 2, 20, lambda: d.log)
        file.write_text(SECRET + "\r\n")
        reload(d)
        wait_status(d, 2, 20)
        assert "health_check.password_file: the password has changed" in d.log
        file.write_text("")
        reload(d, good=False)
        assert SECRET not in d.log


# --- HTTP -----------------------------------------------------------------------------------------

NGINX = """
daemon off; master_process off; pid {folder}/nginx.pid; error_log stderr; events {{}}
http {{
  access_log off; client_body_temp_path {folder}; proxy_temp_path {folder};
  fastcgi_temp_path {folder}; uwsgi_temp_path {folder}; scgi_temp_path {folder};
  server {{
    listen {port}; listen {sealed} ssl; ssl_certificate {cert}; ssl_certificate_key {key};
    root {folder};
    location /chunked {{ alias {folder}/page; ssi on; ssi_types *; }}
    location /closed {{ alias {folder}/page; ssi on; ssi_types *; chunked_transfer_encoding off; }}
    location /login {{ alias {folder}/page; auth_basic a; auth_basic_user_file {folder}/users; }}
    location /echo {{ return 200 "$request_method $host $http_x_key $content_length"; }}
  }}
}}
"""


def test_requests_and_bodies_with_nginx(daemon, serve, folder):
    pair = Authority(folder).issue("app.example")
    (folder / "page").write_text("x" * 200000 + '{"status": "UP"}')
    (folder / "users").write_text(f"watch:{{PLAIN}}{SECRET}\n")
    (folder / "nginx.conf").write_text(
        NGINX.format(folder=folder, port=BACK, sealed=BACK + 1, cert=pair.cert, key=pair.key))
    serve(BACK, "nginx", "-c", str(folder / "nginx.conf"))
    good = {"expect_pattern": r'"status":\s*"UP"', "expect_lacks": "DOWN"}
    rows = [(port, {"path": path, "tls": port != BACK, **keys}, cause)
            for port in (BACK, BACK + 1) for path in ("/page", "/chunked", "/closed")
            for keys, cause in ((good, UP), ({"expect_lacks": "UP"}, "text of `expect_lacks`"))]
    rows += [(BACK, {"path": "/login", "user": "watch", "password": SECRET, "method": "HEAD"}, UP),
             (BACK, {"path": "/login", "user": "watch", "password": "wrong"}, "status 401"),
             (BACK, {"path": "/echo", "method": "POST", "password": SECRET, "body": "{}",
                     "headers": ["Host: a.example", "X-Key: {password}"],
                     "expect_contains": f"POST a.example {SECRET} 2"}, UP)]
    assert_verdicts(daemon, *((port, {"protocol": "http", **keys}, c) for port, keys, c in rows))


# --- tcp ------------------------------------------------------------------------------------------

def test_a_server_that_speaks_first_and_stays(net, daemon):
    heard = set()

    def smtp(conn, stop):
        conn.sendall(b"220 mail ready\r\n")
        for line in conn.makefile("rb"):
            heard.add(line)
            conn.sendall(b"250-mail\r\n250 SIZE\r\n" if line.startswith(b"EHLO") else b"221\r\n")

    def steps(code, word):
        return {"steps": [{"expect": "220"}, {"send": "EHLO lb\r\n", "expect": code},
                          {"send": f"QUIT {word}\r\n"}]}
    with contextlib.closing(Backend(net, BACK, smtp)):
        assert_verdicts(daemon, (BACK, steps("250", "good"), UP),
                        (BACK, steps("251", "bad"), "step 2: the answer is another one"),
                        (BACK, {"expect_lacks": "busy", "timeout_ms": 300}, UP))
        wait_until(lambda: {b"QUIT good\r\n", b"QUIT bad\r\n"} <= heard, 10, lambda: str(heard))


def test_a_long_answer_over_tls_is_read_to_its_end(net, daemon, folder):
    """The last record is half read when the check yields, and nothing more wakes it."""
    pair = Authority(folder).issue("app.example")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)

    def answer(conn, stop):
        with context.wrap_socket(conn, server_side=True) as sealed:
            sealed.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
            for record in [b"x"] * 7 + [b"x" * 5000 + b"up"]:
                sealed.sendall(record)
            sealed.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
            sealed.recv(1)
    check = {"tls": True, "expect_contains": "up", "timeout_ms": "1h", "interval_ms": "1h"}
    with contextlib.closing(Backend(net, BACK, answer)):
        assert_verdicts(daemon, (BACK, check, UP))


def test_the_manuals_agent_stands_in_for_a_script(daemon, serve, folder):
    needs("socat")
    command = re.search(r"^socat .*", (ROOT / "docs/health.md").read_text(), re.M)[0]
    flag = folder / "well"
    serve(9200, "sh", "-c", "exec " + command.replace("/usr/local/bin/check", f"ls {flag}"))
    with daemon(config((BACK, {"port": 9200, "expect": "up"}))) as d:
        wait_verdict(d, 0, '"down')
        flag.touch()
        wait_verdict(d, 0, UP)


def test_no_output_shows_a_secret(net, daemon):
    def echo(conn, stop):
        got = conn.recv(4096)
        if got.startswith(b"GET"):
            conn.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + got[-40:])
        else:
            conn.sendall(b"-" + got[-40:] + b"\r\n")

    def checks(secret):
        http = {"protocol": "http", "expect_contains": "well"}
        return {**config(*((BACK, check) for check in (
            {"send": "AUTH {password}", "expect": "+", "password": secret},
            {"steps": [{"send_hex": secret.encode().hex(), "expect": "+"}]},
            {"steps": [{"send": "AUTH {password}", "expect": "+"}], "password": secret},
            {"steps": [{"send": secret, "expect": "+"}]}, {**REDIS, "password": secret},
            {**http, "headers": [f"X-Key: {secret}"]}, {**http, "body": secret},
            {**http, "user": "me", "password": secret}))), "log": {"level": "debug"}}
    with contextlib.closing(Backend(net, BACK, echo)), daemon(checks(SECRET)) as d:
        for number in range(8):
            wait_verdict(d, number, '"')
        assert d.count_log(r"is down: .*\*\*\*") >= 7, d.log
        d.configure(checks(SECRET + "2"))
        done = [d.lbctl(*how, word) for word in ("reload", "status", "backends")
                for how in ((), ("--json",))]
        done += [run(PROGRAM, "--config", d.config, how) for how in ("--check", "--print-config")]
        assert "health_check.password" in done[0].stdout
        shown = d.log + str(d.metrics()) + "".join(one.stdout + one.stderr for one in done)
    basic = base64.b64encode(f"me:{SECRET}".encode()).decode()
    for form in ("sesame", SECRET.encode().hex(" "), SECRET.encode().hex(), basic[4:12]):
        assert form not in shown
