# SPDX-License-Identifier: MIT
"""
Peers that close without close_notify, as many programs do: all their data arrives, and then the
stream ends as cut.
"""
import contextlib
import random
import socket
import ssl
import struct
import threading
import time

import pytest

from lbtest import tls
from lbtest.daemon import rule
from lbtest.grafting import sysctls
from lbtest.net import BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.resets import send_and_reset, unacknowledged
from lbtest.tls_rule import AT, BACK, LISTEN, ca, pair, serve  # fixtures, too

# More than the buffers on the path hold, so that the reader lags when the writer has closed.
STREAM = random.Random(1).randbytes(8 << 20)


@pytest.fixture
def start(daemon, ca, pair):
    def make(*sides, **keys):
        blocks = {"tls": {"enabled": True, "session_tickets": False, **pair.config()},
                  "backend_tls": {"enabled": True, "ca": str(ca.cert), "name": "app.example"}}
        return daemon({"workers": 1, "acceleration": "relay", "rules": [rule(
            "r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
            **{side: blocks[side] for side in sides}, **keys)]}).start()
    return make


def read_to_the_end(sock, pause=lambda: None):
    """(bytes, how it ended)"""
    heard = bytearray()
    try:
        while True:
            got = sock.recv(1 << 16)
            if not got:
                return bytes(heard), "end"
            heard += got
            pause()
    except (ConnectionResetError, ssl.SSLEOFError):
        return bytes(heard), "cut"


@pytest.mark.parametrize("sides", [("backend_tls",), ("tls", "backend_tls")],
                         ids=["origination", "re-encryption"])
def test_all_that_a_backend_sent_before_it_just_closed_arrives(net, start, serve, ca, pair, sides):
    def answer(conn, stop):
        conn.recv(1)
        conn.sendall(STREAM)
        conn.close()
    serve(tls.serving(pair, answer))
    d = start(*sides)
    with contextlib.ExitStack() as stack:
        c = stack.enter_context(tls.connect(net, AT, tls.client_context(ca.cert))
                                if "tls" in sides else net.connect(*AT))
        c.sendall(b"x")
        heard, end = read_to_the_end(c)
    assert (len(heard), end) == (len(STREAM), "cut")
    assert heard == STREAM
    flow, = d.wait_flows(1)
    assert (flow["reason"], flow["down"]) == ("tls_truncated", str(len(STREAM))), flow
    d.check_idle()
    d.stop()


@pytest.mark.parametrize("sides", [("tls",), ("tls", "backend_tls")],
                         ids=["termination", "re-encryption"])
def test_all_that_a_client_sent_before_it_just_closed_arrives(net, start, serve, ca, pair, sides):
    found = []

    def keep(conn, stop):
        found.append(read_to_the_end(conn))
    serve(tls.serving(pair, keep) if "backend_tls" in sides else keep)
    d = start(*sides)
    c = tls.connect(net, AT, tls.client_context(ca.cert))
    c.sendall(STREAM)
    c.close()
    wait_until(lambda: found, 20, "the end")
    (heard, end), = found
    assert (len(heard), end) == (len(STREAM), "cut")
    assert heard == STREAM
    assert d.wait_flows(1)[0]["reason"] == "tls_truncated"
    d.check_idle()
    d.stop()


def test_a_flow_ends_when_its_client_closes_before_the_end_of_the_answer(net, start, serve, pair):
    def answer(conn, stop):
        conn.recv(1)
        conn.sendall(STREAM)
        conn.close()
    serve(tls.serving(pair, answer))
    d = start("backend_tls")
    with net.connect(*AT) as c:
        c.sendall(b"x")
        c.recv(1)
    flow, = d.wait_flows(1)
    assert flow["reason"] in ("reset_by_client", "tls_truncated"), flow
    d.check_idle()
    d.stop()


@pytest.mark.parametrize("size", [300000, len(STREAM)], ids=["all is read", "some waits"])
def test_a_client_that_only_sends_soon_learns_of_the_reset(net, start, serve, ca, size):
    def answer(conn, stop):
        conn.recv(1)
        send_and_reset(conn, STREAM[:size])
    serve(answer)
    d = start("tls")
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            for _ in range(150):
                c.sendall(b"SET key value\r\n")
                time.sleep(0.1)
    assert d.wait_flows(1)[0]["reason"] == "reset_by_backend"
    d.check_idle()
    d.stop()


def test_a_client_that_pauses_gets_all_that_came_before_the_reset(net, start, serve, ca):
    acknowledged = []

    def answer(conn, stop):
        conn.recv(1)
        acknowledged.append(send_and_reset(conn, STREAM))
    serve(answer)
    d = start("tls")
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        c.sendall(b"x")
        wait_until(lambda: acknowledged, 20, "the reset")
        time.sleep(3)  # longer than a client gets that goes on sending
        heard, end = read_to_the_end(c)
    assert end == "cut" and len(heard) >= acknowledged[0] and STREAM.startswith(heard)
    d.stop()


def test_a_client_that_only_sends_gets_a_whole_stream_that_a_reset_follows(net, start, serve, pair):
    size = 400000  # more than the client's leg holds, and less than both legs do

    def answer(conn, stop):
        conn.sendall(STREAM[:size])
        conn.setblocking(False)
        with contextlib.suppress(ssl.SSLError):
            conn.unwrap()  # sends close_notify
        wait_until(lambda: not unacknowledged(conn), 5, "all has arrived")
        conn.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        conn.close()
        closed.set()
    closed = threading.Event()
    serve(tls.serving(pair, answer))
    with sysctls(net, [(LB, "net.ipv4.tcp_wmem", "4096 16384 65536"),
                       (LB, "net.ipv4.tcp_rmem", "4096 1048576 1048576")]):
        d = start("backend_tls")
        with net.connect(*AT) as c:
            assert closed.wait(10)
            for _ in range(35):
                c.sendall(b"still here")
                time.sleep(0.1)
            assert read_to_the_end(c)[0] == STREAM[:size]
    d.stop()
