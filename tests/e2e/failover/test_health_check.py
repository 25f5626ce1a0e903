# SPDX-License-Identifier: MIT
"""health_check: which backends are down and why, who serves then, and what checks cost."""
import re
import socket
import time

import pytest

from lbtest import backends, graft, lane as lanes, machine
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule
from lbtest.faults import Faults
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import SAN, wait_until

LISTEN, BACK = 6940, 7940
CHECKS = 100  # checks of each kind after which nothing may have leaked
INTERVAL = 200  # ms
CHECK = {"enabled": True, "interval_ms": INTERVAL, "timeout_ms": 150, "rise": 2, "fall": 3}
HASTY = {**CHECK, "protocol": "http", "path": "/health"}
PATIENT = {**CHECK, "timeout_ms": 3000}
HTTP = {**HASTY, "timeout_ms": 3000}

# kind: (check, behaviour of the backend, cause in the log)
# Behaviour None: nothing listens on the port. Cause None: the backend is healthy.
# The backends are threads of this process and may wait for a processor, so the checks that expect
# an answer allow plenty of time.
KINDS = {
    "tcp": (PATIENT, backends.silent, None),
    "refuses": (PATIENT, None, r"connect: Connection refused"),
    "http": (HTTP, backends.good, None),
    "http10": (HTTP, backends.http(b"HTTP/1.0 200 OK\r\n\r\nwell"), None),
    "redirects": (HTTP, backends.http(b"HTTP/1.1 302 Found\r\n\r\n"), None),
    "interim": (HTTP, backends.http(b"HTTP/1.1 103 E\r\nLink: x\r\n\r\n"
                                    b"HTTP/1.1 200 OK\r\n\r\n"), None),
    "bytewise": (HTTP, backends.bytewise, None),
    "huge": (HTTP, backends.huge, None),
    "ailing": (HTTP, backends.http(b"HTTP/1.1 503 No\r\n\r\n"), r"status 503"),
    "silent": (HASTY, backends.silent, r"no (answer|connection) in 150 ms"),
    "closes": (HTTP, backends.closes, r"closed without an answer|connection lost: .*"),
    "breaks": (HTTP, backends.http(b"HTTP/1.1 2"),
               r'closed in the middle of the answer: "HTTP/1.1 2"'),
    "resets": (HTTP, backends.resets, r"connection lost: Connection reset by peer|"
                                      r"connect: Connection reset by peer"),
    "garbage": (HTTP, backends.garbage, r'the answer is not HTTP/1: "(\\x[0-9a-f]{2})+\.\."'),
    "endless": (HTTP, backends.endless_headers, r"no status in 16 KiB"),
    "teapot": ({**HTTP, "expect_status": [200, "400-418"]},
               backends.http(b"HTTP/1.1 418 I\r\n\r\n"), None),
    "picky": ({**HTTP, "expect_status": [204]}, backends.good, r"status 200"),
    "banner": ({**PATIENT, "expect": "SSH-2.0-"}, lambda c, stop: c.sendall(b"SSH-2.0-x\r\n"),
               None),
    "other": ({**PATIENT, "send": "PING\r\n", "expect": "+PONG"},
              lambda c, stop: c.sendall(b"-ERR\r\n"),
              r'the answer is another one than `expect`: "-ERR\\r\\n"'),
}


@pytest.fixture
def serve(net):
    """serve(port, kind) opens a backend; all are closed after the test."""
    made = []

    def make(port, kind):
        made.append(Backend(net, port, kind))
        return made[-1]
    yield make
    for b in made:
        b.close()


def addr(number=0):
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


def one_rule(check, count=1, **keys):
    return {"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [addr(i) for i in range(count)],
                           health_check=check, **keys)]}


def rules_of(kinds):
    return {"acceleration": "relay",
            "rules": [rule(kind, f"{LB_ADDR[4]}:{LISTEN + i}", [addr(i)],
                           health_check=KINDS[kind][0]) for i, kind in enumerate(kinds)]}


def downs(daemon, name="r"):
    return re.findall(rf"rule {name}: backend \S+ is down: (.*?) \((\d+) in a row\)", daemon.log)


def test_a_failed_check_is_logged_once_with_its_cause(daemon, serve):
    for i, (_, kind, _) in enumerate(KINDS.values()):
        if kind:
            serve(BACK + i, kind)
    d = daemon(rules_of(KINDS)).start()
    for name, (_, _, cause) in KINDS.items():
        wait_status(d, 0 if cause else 1, 5, rule=name)
    # Further checks change nothing, and no message is repeated.
    for name in KINDS:
        wait_until(lambda: d.metric("l4lb_backend_health_checks_total", rule=name) > 3, 10, name)
    for name, (_, _, cause) in KINDS.items():
        found = downs(d, name)
        if cause:
            assert len(found) == 1 and re.fullmatch(cause, found[0][0]), (name, found)
            assert found[0][1] == "1"  # the first answer decides
        else:
            assert not found, (name, found)
            assert d.metric("l4lb_backend_health_check_failures_total", rule=name) == 0
    d.stop()
    d.check_gone()


def test_a_backend_goes_down_and_up_after_the_configured_number_of_checks(daemon, serve):
    b = serve(BACK, backends.good)
    d = daemon(one_rule(HTTP, acceleration="relay")).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 1, 3, "a first check")
    for _ in range(2):
        b.serve = backends.http(b"HTTP/1.1 500 No\r\n\r\n")
        wait_status(d, 0, 5)
        b.serve = backends.good
        wait_status(d, 1, 5)
    d.stop()
    assert downs(d) == [("status 500", "3")] * 2
    assert d.count_log(r"is up again after \d+\.\d s; 1 of 1 take flows") == 2


def test_one_failure_less_than_fall_changes_nothing(daemon, serve):
    answers = iter([backends.good] + 50 * [backends.resets, backends.resets, backends.good])
    serve(BACK, lambda conn, stop: next(answers)(conn, stop))
    d = daemon(one_rule({**HTTP, "interval_ms": 50}, acceleration="relay")).start()
    wait_until(lambda: d.metric("l4lb_backend_health_check_failures_total") >= 8, 5, "failures")
    assert not downs(d)
    d.stop()


def test_a_backend_of_unknown_health_gets_no_flow_before_its_first_good_check(net, daemon, serve):
    b = serve(BACK, backends.silent)
    d = daemon(one_rule({**HTTP, "initial": "unknown", "timeout_ms": 1500, "interval_ms": 100}))
    d.start()
    assert net.call(CLIENT, is_turned_away)
    b.serve = backends.good
    wait_status(d, 1, 5)
    assert d.wait_flows(1)[0]["reason"] == "no_backend"
    d.stop()


def is_turned_away():
    try:
        with socket.create_connection((LB_ADDR[4], LISTEN), 5) as sock:
            return sock.recv(1) == b""
    except ConnectionResetError:
        return True


def speak(sock, stop):
    """Answers a health check's GET with 200, and tells any other client the backend's port."""
    got = sock.recv(4096)
    if got.startswith(b"GET /health"):
        sock.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    elif got:
        sock.sendall(str(sock.getsockname()[1]).encode())


def ask(net, count):
    """{backend's port: how many of <count> clients it got}."""
    got = {}

    def clients():
        for _ in range(count):
            with socket.create_connection((LB_ADDR[4], LISTEN), 5) as c:
                c.sendall(b"who?")
                who = c.recv(100).decode()
                got[who] = got.get(who, 0) + 1
    net.call(CLIENT, clients)
    return got


def test_healthy_backends_share_the_flows_exactly(net, daemon, serve):
    b = [serve(BACK + i, speak) for i in range(4)]
    d = daemon(one_rule(HTTP, count=4, acceleration="relay")).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 4, 3, "first checks")
    assert ask(net, 40) == {str(BACK + i): 10 for i in range(4)}
    b[1].close()
    wait_status(d, 0, 3, backend=addr(1))
    failures = d.metric("l4lb_backend_connect_failures_total")
    assert ask(net, 30) == {str(BACK + i): 10 for i in (0, 2, 3)}
    assert d.metric("l4lb_backend_connect_failures_total") == failures
    serve(BACK + 1, speak)
    wait_status(d, 1, 3, backend=addr(1))
    assert ask(net, 40) == {str(BACK + i): 10 for i in range(4)}
    d.stop()


def test_clients_do_not_notice_a_backend_that_dies_between_two_checks(net, daemon, serve):
    b = [serve(BACK + i, speak) for i in range(2)]
    d = daemon(one_rule({**HTTP, "interval_ms": 60000}, count=2, acceleration="relay")).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 3, "first checks")
    b[0].close()
    assert ask(net, 20) == {str(BACK + 1): 20}
    d.stop()


def test_clients_are_refused_at_once_when_all_backends_are_down(net, daemon):
    d = daemon(one_rule({**CHECK, "interval_ms": 100})).start()
    wait_status(d, 0, 3)

    assert net.call(CLIENT, lambda: all(is_turned_away() for _ in range(200)))
    assert {f["reason"] for f in d.wait_flows(200)} == {"no_backend"}
    d.check_quiet()
    d.stop()


def test_a_backup_serves_only_while_all_other_backends_are_down(net, daemon, serve):
    b = [serve(BACK + i, speak) for i in range(2)]
    config = one_rule(HTTP, acceleration="relay")
    config["rules"][0]["backends"].append({"addr": addr(1), "backup": True})
    d = daemon(config).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 3, "first checks")
    assert ask(net, 10) == {str(BACK): 10}
    b[0].close()
    wait_status(d, 0, 3, backend=addr(0))
    assert ask(net, 10) == {str(BACK + 1): 10}
    serve(BACK, speak)
    wait_status(d, 1, 3, backend=addr(0))
    assert ask(net, 10) == {str(BACK): 10}
    d.stop()


def test_slow_start_raises_the_share_of_a_recovered_backend_gradually(net, daemon, serve):
    b = [serve(BACK + i, speak) for i in range(2)]
    d = daemon(one_rule({**HTTP, "slow_start_ms": 6000}, count=2, acceleration="relay")).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 3, "first checks")
    assert ask(net, 20) == {str(BACK): 10, str(BACK + 1): 10}
    b[1].close()
    wait_status(d, 1, 3)
    before = time.monotonic()
    serve(BACK + 1, speak)
    wait_status(d, 2, 3)
    after = time.monotonic()

    def share(seconds):
        """How many of 34 clients the backend is due, so long after its recovery."""
        weight = min(max(seconds / 6, 0), 1)
        return 34 * weight / (1 + weight)
    while (begin := time.monotonic()) < after + 7:
        got = ask(net, 34).get(str(BACK + 1), 0)
        # The weight rises in steps, and each step begins the round anew.
        assert share(begin - after - 1) - 4 <= got <= share(time.monotonic() - before) + 4
        time.sleep(0.5)
    assert ask(net, 40) == {str(BACK): 20, str(BACK + 1): 20}
    d.stop()


@pytest.mark.parametrize("on_down", ["keep", "reset"])
@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_flows_of_a_failed_backend_are_kept_or_reset(request, daemon, serve, carrier, on_down):
    # The check uses another port, so the backend that carries the flows stays alive.
    health = serve(BACK + 1, backends.good)
    d = daemon({"graft": {"max_flows": 64},
                **one_rule({**HTTP, "port": BACK + 1}, acceleration=carrier, on_down=on_down)})
    d.start()
    lanes.skip_without(carrier, d)
    site = graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK))
    request.addfinalizer(site.close)
    flows = site.open_busy(3)
    if carrier == lanes.GRAFT:
        wait_until(lambda: d.grafted() == 3, 3, "all are grafted")
    health.serve = backends.resets
    wait_status(d, 0, 3)
    if on_down == "reset":
        for f in flows:
            graft.wait_reset(f.client, 2)
            graft.wait_reset(f.server, 2)
        ended = d.wait_flows(3)
        assert {(f["reason"], f["carrier"]) for f in ended} == {("backend_down", carrier)}
        assert all(int(f["up"]) == int(f["down"]) == 7000 for f in ended)
    else:
        for f in flows:
            f.ping(100)
            f.close()
        assert {f["reason"] for f in d.wait_flows(3)} == {"done"}
    d.stop()
    d.check_gone()


def test_disabled_checks_do_not_contact_the_backend(daemon, serve):
    b = serve(BACK, backends.good)
    d = daemon(one_rule({**CHECK, "enabled": False, "send": "x"}, acceleration="relay")).start()
    time.sleep(3 * INTERVAL / 1000)
    assert b.connections == 0
    assert d.metric("l4lb_backend_health_status") == 1
    d.stop()


def test_a_check_may_begin_with_a_proxy_header(daemon, serve):
    heard = []

    def keep(conn, stop):
        heard.append((conn.getpeername(), backends.read_request(conn)))
        conn.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    serve(BACK, keep)
    d = daemon(one_rule({**HTTP, "send_proxy": True, "host": "app.example"})).start()
    wait_until(lambda: heard, 3, "a check")
    (host, port), request = heard[0]
    assert request.startswith(
        f"PROXY TCP4 {host} {BACKEND_ADDR[4]} {port} {BACK}\r\n"
        "GET /health HTTP/1.1\r\nHost: app.example\r\n".encode()), request
    d.stop()


def test_an_ipv6_backend_is_checked_and_an_ipv6_client_counted(net, daemon):
    def keep(conn, stop):
        speak(conn, stop)
        conn.recv(1)
    b = Backend(net, BACK, keep, addr=BACKEND_ADDR[6])
    d = daemon({"rules": [rule("r", f"[{LB_ADDR[6]}]:{LISTEN}", [f"[{BACKEND_ADDR[6]}]:{BACK}"],
                               health_check=HTTP, client_connection_limit=1)]}).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 3, "checks")
    assert d.metric("l4lb_backend_health_status") == 1
    with net.connect(LB_ADDR[6], LISTEN) as c:
        c.sendall(b"who?")
        assert c.recv(100) == str(BACK).encode()
        with pytest.raises(ConnectionResetError), net.connect(LB_ADDR[6], LISTEN) as second:
            second.recv(1)
    b.close()
    wait_status(d, 0, 3)
    d.stop()


def test_forty_rules_with_every_other_backend_down(daemon, serve):
    for i in range(0, 40, 2):
        serve(BACK + i, backends.silent)
    d = daemon({"rules": [rule(f"r{i}", f"{LB_ADDR[4]}:{LISTEN + i}", [addr(i)],
                               health_check=PATIENT, acceleration="relay")
                          for i in range(40)]}).start()
    want = {f"r{i}": 1 - i % 2 for i in range(40)}

    def states():
        return {dict(labels)["rule"]: value for (name, labels), value in d.metrics().items()
                if name == "l4lb_backend_health_status"}
    wait_until(lambda: states() == want, 3, lambda: f"{want}, not {states()}", 0.1)
    time.sleep(2 * INTERVAL / 1000)
    assert d.count_log("is down") == 20 and d.count_log("is up") == 0
    d.stop()


def test_checks_leak_no_descriptors_and_no_memory(daemon, serve, folder):
    for i, (_, kind, _) in enumerate(KINDS.values()):
        if kind:
            serve(BACK + i, kind)
    config = rules_of(KINDS)
    for r in config["rules"]:
        r["health_check"] = {**r["health_check"], "interval_ms": 10, "timeout_ms": 20}
    faults = Faults(folder)
    d = daemon(config, wrap=faults.wrap).start()

    def wait_checks(count):
        """Waits until each kind of check has run <count> more times."""
        def checks():
            return {dict(labels)["rule"]: value for (name, labels), value in d.metrics().items()
                    if name == "l4lb_backend_health_checks_total"}
        begin = checks()
        wait_until(lambda: all(n >= begin[kind] + count for kind, n in checks().items()), 60,
                   lambda: f"{count} checks of each kind: {begin} before, {checks()} now",
                   every=0.1)

    def others():
        return machine.process_fds(d.pid)["other"]
    wait_checks(4 * len(KINDS))  # until the silent backend has taken all room for hang-ups
    fds, blocks = others(), faults.blocks
    wait_checks(CHECKS)
    # A leak of one descriptor or heap block per check, of a single kind, would exceed this.
    wait_until(lambda: others() < fds + CHECKS / 2, 3,
               lambda: f"{fds} descriptors before, {others()} now")
    if not SAN:  # AddressSanitizer has a heap of its own
        assert blocks > 100  # the counting works
        wait_until(lambda: faults.blocks < blocks + CHECKS / 2, 3,
                   lambda: f"{blocks} blocks of the heap before, {faults.blocks} now")
    d.stop()
    d.check_gone()
