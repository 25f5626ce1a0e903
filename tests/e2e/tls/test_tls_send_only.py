# SPDX-License-Identifier: MIT
"""
Peers that send their data and close without reading the answer: all their data arrives. Common
programs for uploads behave like this.
"""
import contextlib
import json
import socket
import ssl
import struct
import threading

import pytest

from lbtest import tls
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.reloading import reload
from lbtest.tls_rule import AT, BACK, LISTEN, ca, pair, ping, serve, start  # fixtures, too

STREAM = struct.pack(f">{3 << 18}I", *range(3 << 18))  # 3 MiB
ABORTS = struct.pack("ii", 1, 0)


@pytest.fixture
def stream(folder):
    path = folder / "stream"
    path.write_bytes(STREAM)
    return path


class Sink:
    """A backend that keeps what each connection sent, and how the connection ended."""

    def __init__(self, pause=0.0):
        self.found, self.pause = [], pause

    def __call__(self, conn, stop):
        heard = bytearray()
        try:
            while True:
                got = conn.recv(1 << 16)
                if not got:
                    break
                heard += got
                stop.wait(self.pause)
            self.found.append((bytes(heard), "end"))
        except (ConnectionResetError, ssl.SSLEOFError):
            self.found.append((bytes(heard), "cut"))

    def wait(self, count):
        wait_until(lambda: len(self.found) >= count, 20, f"{count} ends")
        return self.found


def assert_whole(sink, d, count, end="end", reason="done"):
    found = sink.wait(count)
    assert [(len(heard), how) for heard, how in found] == [(len(STREAM), end)] * count
    assert all(heard == STREAM for heard, _ in found)
    flows = d.wait_flows(count)
    assert {(f["reason"], f["up"]) for f in flows} == {(reason, str(len(STREAM)))}, flows


AT_TEXT = f"{AT[0]}:{AT[1]}"
PROGRAMS = {
    "ncat": ["ncat", "--ssl", "--send-only", AT[0], str(AT[1])],
    "s_client": ["openssl", "s_client", "-connect", AT_TEXT, "-quiet", "-no_ign_eof"],
    "s_client of TLS 1.2": ["openssl", "s_client", "-connect", AT_TEXT, "-quiet", "-no_ign_eof",
                            "-tls1_2"],
}


def send(net, program, path):
    run(*net.inside(CLIENT), "sh", "-c", 'exec "$@" < "$0"', path, *PROGRAMS[program])


@pytest.mark.parametrize("pause", [0, 0.002], ids=["", "slow backend"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_all_that_a_program_sends_arrives(net, start, serve, stream, program, pause):
    """ncat sends no close_notify."""
    sink, count = Sink(pause), 5
    serve(sink)
    d = start()
    for _ in range(count):
        send(net, program, stream)
    assert_whole(sink, d, count, *(["cut", "tls_truncated"] if program == "ncat" else []))
    d.check_idle()
    d.stop()


def test_all_arrives_when_it_is_encrypted_again(net, start, serve, ca, pair, stream):
    sink = Sink()
    serve(tls.serving(pair, sink))
    d = start(backend_tls={"enabled": True, "ca": str(ca.cert), "name": "app.example"})
    send(net, "s_client", stream)
    assert_whole(sink, d, 1)
    d.stop()


def test_a_reload_decides_how_new_streams_without_close_notify_end(net, start, serve, stream):
    sink = Sink()
    serve(sink)
    d = start()
    send(net, "ncat", stream)
    sink.wait(1)
    config = json.loads(d.config.read_text())
    config["rules"][0]["missing_close_notify"] = "fin"
    reload(d, config)
    send(net, "ncat", stream)
    assert [(heard == STREAM, end) for heard, end in sink.wait(2)] == [(True, "cut"), (True, "end")]
    d.stop()


@pytest.mark.parametrize("key,end", [("reset", "cut"), ("fin", "end")])
def test_missing_close_notify_says_how_a_stream_without_one_ends(net, start, serve, ca, key, end):
    sink = Sink()
    serve(sink)
    d = start(missing_close_notify=key)
    for _ in range(3):
        c = tls.connect(net, AT, tls.client_context(ca.cert))
        c.sendall(STREAM)
        c.close()  # without unwrap()
    assert_whole(sink, d, 3, end, "tls_truncated")
    d.check_idle()
    d.stop()


@pytest.mark.parametrize("key,end", [("reset", "cut"), ("fin", "end")])
def test_missing_close_notify_applies_to_backends_too(net, daemon, serve, ca, pair, key, end):
    def answer(conn, stop):
        conn.recv(1)
        conn.sendall(STREAM)
        conn.close()
    serve(tls.serving(pair, answer))
    d = daemon({"workers": 1, "acceleration": "relay", "rules": [rule(
        "r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"], missing_close_notify=key,
        backend_tls={"enabled": True, "ca": str(ca.cert), "name": "app.example"})]}).start()
    sink = Sink()
    with net.connect(*AT) as c:
        c.sendall(b"x")
        sink(c, threading.Event())
    assert [(heard == STREAM, how) for heard, how in sink.found] == [(True, end)]
    flow, = d.wait_flows(1)
    assert (flow["reason"], flow["down"]) == ("tls_truncated", str(len(STREAM))), flow
    d.check_idle()
    d.stop()


def test_an_incomplete_tls_record_always_counts_as_cut(net, start, serve, ca):
    sink = Sink()
    serve(sink)
    d = start(missing_close_notify="fin")
    c = tls.connect(net, AT, tls.client_context(ca.cert))
    c.sendall(STREAM)
    with socket.socket(fileno=c.detach()) as raw:
        raw.sendall(b"\x17\x03\x03\x01\x00half")
    assert_whole(sink, d, 1, "cut", "tls_truncated")
    d.stop()


def test_data_of_a_client_that_left_the_queue_after_sending_arrives(net, start, serve, ca):
    """The client resets its connection right after its close_notify."""
    sink, first = Sink(), threading.Event()

    def one_after_the_other(conn, stop):
        if first.is_set():
            sink(conn, stop)
            return
        first.set()
        tls.echo(conn, stop)
    serve(one_after_the_other)
    d = start(backend_connection_limit=1, queue={"max": 5, "timeout_ms": 20000})
    with tls.connect(net, AT, tls.client_context(ca.cert)) as busy:
        ping(busy)
        c = tls.connect(net, AT, tls.client_context(ca.cert))
        c.sendall(STREAM[:10000])
        with contextlib.suppress(ssl.SSLError):
            c.settimeout(0)
            c.unwrap()
        c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, ABORTS)
        wait_until(lambda: d.metric("l4lb_active_connections") == 2, 5, "both are there")
        c.close()
        busy.settimeout(5)
        ping(busy)
        busy.unwrap()
    (heard, end), = sink.wait(1)
    assert (len(heard), end) == (10000, "end")
    assert {f["reason"] for f in d.wait_flows(2)} == {"done"}
    d.stop()


# --- answers --------------------------------------------------------------------------------------


# Unsent data of a closing server is discarded by its kernel, so the answer must be small.
BODY = STREAM[:10000]


def http(status, body, reads=0):
    """A server that answers after it has read <reads> bytes of a request, and then closes."""
    def answer(conn, stop):
        left = reads
        while b"\r\n\r\n" not in (head := conn.recv(4096)):
            assert head
        left -= len(head.split(b"\r\n\r\n", 1)[1])
        while left > 0:
            left -= len(conn.recv(1 << 16))
        conn.sendall(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n"
                     "Connection: close\r\n\r\n".encode() + body)
    return answer


SIDES = {"termination": ["tls"], "origination": ["backend_tls"],
         "re-encryption": ["tls", "backend_tls"]}


@pytest.fixture
def web(daemon, serve, ca, pair):
    """web(sides, answer) starts a server, and a daemon that has TLS on these sides."""
    def make(sides, answer):
        blocks = {"tls": {"enabled": True, **pair.config()},
                  "backend_tls": {"enabled": True, "ca": str(ca.cert), "name": "app.example"}}
        serve(tls.serving(pair, answer) if "backend_tls" in SIDES[sides] else answer)
        return daemon({"workers": 1, "acceleration": "relay", "rules": [rule(
            "r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
            **{side: blocks[side] for side in SIDES[sides]})]}).start()
    return make


@pytest.mark.parametrize("sides", SIDES)
def test_an_early_answer_arrives_although_the_upload_is_reset(net, web, ca, sides):
    """The client reads after its send has failed. curl sometimes gives up at that error."""
    d = web(sides, http("413 Too Large", BODY))
    got = b""
    with (tls.connect(net, AT, tls.client_context(ca.cert)) if "tls" in SIDES[sides]
          else net.connect(*AT)) as c:
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            c.sendall(b"PUT / HTTP/1.1\r\n\r\n")
            for _ in range(100):
                c.sendall(STREAM)
        while not got.endswith(BODY):
            more = c.recv(1 << 16)
            assert more, got[:100]
            got += more
    assert got.startswith(b"HTTP/1.1 413 ")
    d.check_idle()
    d.stop()


@pytest.mark.parametrize("sides", SIDES)
def test_an_upload_gets_its_answer(net, web, ca, stream, folder, sides):
    d = web(sides, http("200 OK", BODY, len(STREAM)))
    scheme, got = "https" if "tls" in SIDES[sides] else "http", folder / "answer"
    done = run(*net.inside(CLIENT), "curl", "-sS", "--http1.1", "--cacert", ca.cert, "--resolve",
               f"app.example:{AT[1]}:{AT[0]}", "-H", "Expect:", "-T", stream, "-o", got, "-w",
               "%{http_code}", f"{scheme}://app.example:{AT[1]}/", check=False)
    assert done.stdout == "200", (done.stdout, done.stderr)
    assert got.read_bytes() == BODY
    d.check_idle()
    d.stop()
