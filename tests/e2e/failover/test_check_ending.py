# SPDX-License-Identifier: MIT
"""A check that a server sees ends without a reset, and its ending holds up nothing."""
import contextlib
import queue
import socket
import ssl
import threading
import time

import pytest

from lbtest import backends, machine
from lbtest.backends import Backend, wait_status
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import reload

LISTEN, BACK = 7050, 8050
ONCE = {"protocol": "http", "interval_ms": "1h", "timeout_ms": "1min", "initial": "unknown"}
WAIT = 10 * PATIENCE


def one(check):
    return {"acceleration": "relay",
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                           health_check=check)]}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca")).issue("app.example")


@pytest.fixture(params=["plain", "tls"])
def server(request, net, pair):
    """The test itself is the server: accept() returns the connection of a check."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    arrived = queue.Queue()

    def hand_over(conn, stop):
        if b.tls:
            conn = context.wrap_socket(conn, server_side=True, suppress_ragged_eofs=False)
        with conn:
            arrived.put(conn)
            stop.wait()
    b = Backend(net, BACK, hand_over)
    b.tls = request.param == "tls"
    b.accept = lambda: arrived.get(timeout=WAIT)
    yield b
    b.close()


def until_end(conn):
    """What the check still sends. Raises for a reset, and over TLS without close_notify."""
    return b"".join(iter(lambda: conn.recv(4096), b""))


def is_still_heard(conn):
    """Whether the daemon takes more data. A closed socket would answer the first piece with RST."""
    for _ in range(3):
        conn.sendall(bytes(20000))
        time.sleep(0.02)
    return not conn.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)


@pytest.mark.parametrize("status", [200, 503])
def test_the_verdict_comes_before_the_rest_of_the_answer(daemon, server, status):
    with daemon(one({**ONCE, "tls": server.tls})) as d:
        conn = server.accept()
        backends.read_request(conn)
        conn.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 60000\r\n\r\n" % status)
        wait_until(lambda: d.count_log("is up" if status == 200 else "is down: status 503"), 10,
                   "the verdict")
        assert until_end(conn) == b""
        assert is_still_heard(conn)


@pytest.mark.parametrize("cause", ["timeout", "reload", "removal", "stop"])
def test_a_check_that_is_given_up_says_goodbye_and_hears_the_late_answer(daemon, server, cause):
    check = {**ONCE, "protocol": "redis", "tls": server.tls}
    if cause == "timeout":
        check["timeout_ms"] = 1001
    d = daemon(one(check)).start()
    conn = server.accept()
    assert b"PING" in conn.recv(4096)
    stop = threading.Thread(target=d.stop)
    if cause == "stop":
        stop.start()
    elif cause != "timeout":
        reload(d, one({**check, "port": 1} if cause == "reload" else {"enabled": False}))
    assert b"QUIT" in until_end(conn)
    assert is_still_heard(conn)
    conn.close()
    if cause == "stop":
        stop.join()
    else:
        d.stop()
    d.check_gone()


def test_a_check_that_only_connects_is_not_seen(net, daemon):
    with contextlib.closing(Backend(net, BACK, backends.resets)) as b, \
            daemon(one({"interval_ms": 10, "timeout_ms": 5000})) as d:
        wait_until(lambda: d.metric("l4lb_backend_health_checks_total") > 50, 20, "50 checks")
        # The kernel sends the last ACK by itself if the daemon is kept waiting for 200 ms.
        assert b.connections < 5
        assert d.metric("l4lb_backend_health_check_failures_total") == 0


def test_a_backend_that_never_closes_holds_few_descriptors(net, daemon):
    b = Backend(net, BACK, lambda conn, stop: stop.wait())
    with daemon(one({"enabled": False})) as d:
        before = machine.process_fds(d.pid)["other"]
        reload(d, one({"interval_ms": 10, "timeout_ms": 5000, "send": "hello"}))
        wait_until(lambda: b.connections > 50, 20, "50 checks")
        wait_until(lambda: machine.process_fds(d.pid)["other"] <= before + 5, 3, "five descriptors")
        wait_status(d, 1, 1)
    b.close()


def test_silent_backends_hold_up_no_check_of_another_rule(net, daemon):
    config = one({"interval_ms": 10, "timeout_ms": 5000})
    config["rules"].insert(0, rule(
        "many", f"{LB_ADDR[4]}:{LISTEN + 1}",
        [f"{BACKEND_ADDR[4]}:{20000 + i}" for i in range(700)],
        health_check={"timeout_ms": "10min"}))
    deaf = "chain c { type filter hook input priority 0; tcp dport 20000-20699 drop; }"
    with contextlib.closing(Backend(net, BACK, backends.resets)) as b, net.nft(BACKEND, deaf), \
            daemon(config) as d:
        wait_until(lambda: machine.process_fds(d.pid)["other"] > 500, 20, "checks wait", 0.1)
        b.close()
        wait_status(d, 0, 20, rule="r")
