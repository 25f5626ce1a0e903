# SPDX-License-Identifier: MIT
"""
An imported health check passes the servers that HAProxy's passes, and fails the others. Both
programs check the same servers side by side, and the first result of each must be the expected one.
A case is (passes, lines of the proxy, the server's port and options).
"""
import contextlib
import re
import shutil
import ssl

import pytest
import yaml

from lbtest import databases
from lbtest.backends import Backend, read_request
from lbtest.certs import Authority
from lbtest.compared import IMPORTER, WAIT
from lbtest.dns import SERVER, Dnsmasq
from lbtest.net import BACKEND, BACKEND_ADDR, LB
from lbtest.process import run, wait_until

HOST = BACKEND_ADDR[4]
DEFAULTS = """
defaults
    mode tcp
    option log-health-checks
    timeout connect 20s
    timeout check 20s
    timeout client 1m
    timeout server 1m
    default-server inter 1h
"""
# HAProxy spreads the first checks over `inter`.
GLOBAL = "global\n    max-spread-checks 100ms\n"


@pytest.fixture
def spawn(net, folder):
    with contextlib.ExitStack() as stack:
        def start(name, *command, where=BACKEND):
            process = net.start(where, name, command, folder)
            stack.callback(process.kill)
            return process
        yield start


@pytest.fixture
def compare(spawn, daemon, folder):
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")

    def results(process, pattern, count):
        def first():
            return dict(reversed(re.findall(pattern, process.stderr)))
        wait_until(lambda: len(first()) == count, WAIT, lambda: f"all results\n{process.stderr}")
        return [first()[str(i)] in ("succeeded", "up") for i in range(count)]

    def both(cases):
        file = folder / "checks.cfg"
        file.write_text(GLOBAL + DEFAULTS + "".join(
            f"listen c{i}\n bind :{7100 + i}\n {lines}\n server s {HOST}:{server} check\n"
            for i, (_, lines, server) in enumerate(cases)).replace("; ", "\n "))
        config = yaml.safe_load(run(IMPORTER, "--no-defaults", file).stdout)
        for rule in config["rules"]:
            rule["health_check"]["initial"] = "unknown"  # so the log has the first success too
        ours = daemon({**config, "acceleration": "relay"}).start().process
        theirs = spawn("haproxy", "haproxy", "-db", "-f", file, where=LB)
        for process, pattern in (theirs, r"server c(\d+)/s (succeeded|failed)"), \
                                (ours, r"rule c(\d+)\S*: backend .* is (up|down)"):
            got = results(process, pattern, len(cases))
            assert not [case for case, passes in zip(cases, got) if passes != case[0]], \
                process.stderr
    return both


@pytest.fixture
def serve(net):
    """serve(kind) starts a backend, and returns its port."""
    started = []

    def start(kind):
        started.append(Backend(net, 8100 + len(started), kind))
        return 8099 + len(started)
    yield start
    for backend in started:
        backend.close()


def says(*answers, first=b""):
    """A server that sends <first>, answers each message with the next of <answers>, and closes."""
    def talk(conn, stop):
        conn.sendall(first)
        for answer in answers:
            conn.recv(4096)
            conn.sendall(answer)
    return talk


def wants(*request):
    """A web server that passes a request with just these lines, in any order and case."""
    def talk(conn, stop):
        got = sorted(read_request(conn).decode().lower().split("\r\n")[:-2])
        status = 200 if got == sorted(line.lower() for line in request) else 400
        conn.sendall(b"HTTP/1.0 %d X\r\n\r\n" % status)
    return talk


def page(status, body=b""):
    return says(b"HTTP/1.0 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))


def test_http_checks_ask_and_judge_the_same(compare, serve):
    http, expect = "option httpchk", "option httpchk; http-check expect"
    compare([
        (True, http, serve(wants("OPTIONS / HTTP/1.0"))),
        (True, f"{http} GET /a HTTP/1.1", serve(wants("GET /a HTTP/1.1", "Connection: close"))),
        (True, rf"{http} HEAD /a HTTP/1.0\r\nHost:\ h",
         serve(wants("HEAD /a HTTP/1.0", "Host: h"))),
        (True, rf"{http} GET /a HTTP/1.0\r\nHost:\ h; http-check send uri /b hdr X y",
         serve(wants("GET /b HTTP/1.0", "X: y"))),
        (True, http, serve(page(399))),
        (False, http, serve(page(404))),
        (False, f"{expect} status 200,204", serve(page(201))),
        (True, f"{expect} ! rstatus ^5", serve(page(404))),
        (True, f"{expect} string up", serve(page(503, b"is up"))),
        (True, f"{expect} ! string down", serve(page(200, b"is up"))),
        (False, f"{expect} ! string down", serve(page(200))),
        (True, f"{expect} ! rstring d.wn", serve(page(200, b"is\nup"))),
        (False, f"{expect} ! rstring d.wn", serve(page(200, b"is\ndown"))),
        (False, f"{expect} ! rstring d.wn", serve(page(200))),
        (True, f"{expect} rstring 'up$'", serve(page(200, b"up\n"))),
        (False, f"{expect} rstring 'up$'", serve(page(200, b"up\r\n"))),
    ])


def test_built_in_dialogues_judge_the_same(compare, serve):
    def ldap(result):
        return serve(says(bytes.fromhex(result)))

    def smtp(*answers, first=b"220 x\r\n"):
        return serve(says(*answers, first=first))
    compare([
        (True, "option smtpchk", smtp(b"250 x\r\n", b"221 x\r\n")),
        (True, "option smtpchk EHLO a", smtp(b"250-x\r\n250 y\r\n", b"221 x\r\n")),
        (False, "option smtpchk", smtp(b"250 x\r\n", b"221 x\r\n", first=b"220-x\r\n220 y\r\n")),
        (False, "option smtpchk", smtp(b"550 x\r\n")),
        (False, "option smtpchk", smtp(b"250 x\r\n", b"421 x\r\n")),
        (True, "option ldap-check", ldap("300c02010161070a010004000400")),
        (True, "option ldap-check", ldap("308400000010 020101 618400000007 0a0100 04000400")),
        (False, "option ldap-check", ldap("300f020101610a0a0130 0400 04030a0100")),
        (True, "option redis-check", serve(says(b"+PONG\r\n"))),
        (False, "option redis-check", serve(says(b"-NOAUTH Authentication required.\r\n"))),
        (False, "option mysql-check", serve(says(first=b"SSH-2.0-x\r\n"))),
        (False, "option mysql-check", serve(says(first=b"\x04\0\0\0\xff\x10\x04x"))),
        (False, "option ssl-hello-chk", serve(page(400))),
        (True, "option tcp-check; tcp-check expect rstring a.\\\\nb", serve(says(first=b"a\r\nb"))),
    ])


def test_each_server_is_checked_over_its_own_transport(compare, serve, folder):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    own = Authority(folder, "checks").issue("a.example")
    context.load_cert_chain(own.cert, own.key)
    context.sni_callback = lambda _, name, __: None if name else ssl.ALERT_DESCRIPTION_ACCESS_DENIED

    def header(conn, stop):
        got = b""
        while b"?" not in got and (more := conn.recv(999)):
            got += more
        conn.sendall(b"yes" if got.startswith(b"PROXY ") else b"no")
    tls = serve(lambda conn, stop: context.wrap_socket(conn, server_side=True).recv(1))
    proxied, plain = serve(header), serve(says(first=b"hello, stranger"))
    asks = "option tcp-check; {}tcp-check send ?; tcp-check expect string yes"
    compare([
        (True, "option ssl-hello-chk", tls),
        (False, "", f"{tls} check-ssl verify none"),
        (True, "", f"{tls} check-ssl verify none check-sni a.example"),
        (False, "", f"{plain} ssl verify none"),
        (True, "", f"{plain} ssl verify none no-check-ssl"),
        (True, "", f"{plain} ssl verify none port {plain}"),
        (True, asks.format(""), f"{proxied} send-proxy"),
        (False, asks.format(""), f"{proxied} send-proxy port {proxied}"),
        (False, asks.format("tcp-check connect; "), f"{proxied} send-proxy"),
        (True, asks.format(f"tcp-check connect default port {proxied}; "), "1 send-proxy"),
    ])


def test_postgresql_is_judged_by_its_first_answer(compare, spawn):
    hba = ("host all refused all reject\nhost all asked all scram-sha-256\n"
           "host all tester,unknown all trust\n")
    with databases.postgres(spawn, hba, listen_addresses=HOST, port=5432):
        compare([(passes, f"option pgsql-check user {user}", 5432) for passes, user in (
            (True, "tester"), (True, "asked"), (True, "unknown"), (False, "refused"),
            (False, "unlisted"))])


def test_mariadb_must_let_the_user_in_without_a_password(compare, spawn):
    accounts = "create user secret@'%' identified by 'x'", "create user locked@'%' account lock"
    with databases.mariadb(spawn, "--port=3306", sql=accounts):
        compare([(passes, f"option mysql-check {user}", 3306) for passes, user in (
            (True, ""), (True, "user tester"), (True, "user tester pre-41"),
            (False, "user secret"), (False, "user locked"), (False, "user unknown"))])


def test_keepaliveds_dns_check_asks_over_udp_in_a_service_for_tcp(net, daemon, folder):
    file = folder / "keepalived.conf"
    file.write_text("".join(
        f"virtual_server 127.0.0.2 {port} {{\n protocol TCP\n alpha\n real_server {SERVER} 53 {{\n"
        f" DNS_CHECK {{\n type A\n name {name}\n }}\n }}\n}}\n"
        for port, name in ((7001, "known.test"), (7002, "unknown.test"))))
    config = yaml.safe_load(run(IMPORTER, "--no-defaults", file).stdout)
    for rule in config["rules"]:
        del rule["source"]
    with contextlib.closing(Dnsmasq(net, folder)) as server:
        server.set(known=["192.0.2.1"])
        with net.nft(LB, "chain c { type filter hook output priority 0; tcp dport 53 drop; }"), \
                daemon({**config, "acceleration": "relay"}) as d:
            wait_until(lambda: d.count_log(r"7001\S*: backend .* is up") and
                       d.count_log(r"7002\S*: .* down: `expect_pattern`"), WAIT, "both results")
