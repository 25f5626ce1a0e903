# SPDX-License-Identifier: MIT
"""TLS with invalid or hostile input, streams that are cut, and the cost of connections."""
import collections
import contextlib
import re
import resource
import socket
import ssl
import statistics
import struct
import time

import pytest

from lbtest import machine, tls
from lbtest.daemon import rule
from lbtest.faults import Faults
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import BUILD, PATIENCE, SAN, run, wait_until
from lbtest.tls_rule import (  # fixtures, too
    AT, BACK, LISTEN, Recorder, ca, echo, pair, ping, serve, start)


# --- invalid clients ------------------------------------------------------------------------------

HELLO = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(60)
GARBAGE = {
    **tls.NO_HELLO,
    "data before the handshake": b"\x17\x03\x03\x00\x05hello",
}


def ends(sock, seconds):
    """Waits until the load balancer closes. Before that it may send only an alert."""
    said = b""
    sock.settimeout(seconds * PATIENCE)
    with sock, contextlib.suppress(ConnectionResetError):
        while True:
            got = sock.recv(4096)
            if not got:
                break
            said += got
    assert not said or said[0] == 0x15, said


@pytest.mark.parametrize("what", GARBAGE)
def test_a_client_without_valid_tls_is_closed_at_once_and_reaches_no_backend(net, start, echo,
                                                                             what):
    d = start()
    s = net.connect(*AT)
    s.sendall(GARBAGE[what])
    ends(s, 5)
    flow, = d.wait_flows(1)
    assert flow["reason"] == "tls_failed" and "detail" in flow and flow["up"] == "0", flow
    assert echo.connections == 0
    d.stop()


def test_a_hello_that_stops_in_the_middle_is_closed_on_time(net, start, echo):
    d = start(timeouts={"handshake_ms": 1500})
    socks = [net.connect(*AT) for _ in range(20)]
    for s, said in zip(socks, [b"", HELLO[:1], HELLO[:5], HELLO] * 5):
        s.sendall(said)
    for s in socks:
        ends(s, 5)
    flows = d.wait_flows(20)
    assert {f["reason"] for f in flows} == {"handshake_timeout"}
    assert all(1500 <= int(f["duration_ms"]) < 2500 * PATIENCE for f in flows), flows
    assert echo.connections == 0
    d.stop()


@pytest.mark.alone  # a flood whose CPU times are compared
def test_ten_thousand_bad_handshakes_leak_nothing(net, folder, daemon, pair, start, echo):
    """Every seventh client falls silent within its ClientHello, up to 100 of them at once."""
    faults = Faults(folder)  # no failure is requested; this counts heap blocks
    d = start(wrap=faults.wrap, timeouts={"handshake_ms": 300})
    texts = list(GARBAGE.values()) + [HELLO]
    silent = collections.deque()

    def storm(port, count):
        for i in range(count):
            s = socket.create_connection((LB_ADDR[4], port), 5 * PATIENCE)
            s.sendall(texts[i % len(texts)])
            if texts[i % len(texts)] is HELLO:
                silent.append(s)
            else:
                ends(s, 5)
            while len(silent) > (100 if i + 1 < count else 0):
                ends(silent.popleft(), 5)

    def cost(of, port, count):
        cpu = machine.process_cpu(of.pid)
        net.call(CLIENT, storm, port, count)
        return (machine.process_cpu(of.pid) - cpu) / count

    def settled():
        wait_until(lambda: d.metric("l4lb_active_connections") == 0, 5, "all are over")
        return faults.blocks
    cost(d, LISTEN, 4000)
    blocks = settled()
    cost(d, LISTEN, 4000)
    # The machine's speed changes, so the last handshakes take turns with a new daemon's first ones.
    (folder / "new").mkdir()
    new = daemon({"workers": 2, "acceleration": "relay", "rules": [rule(
        "r", f"{LB_ADDR[4]}:{LISTEN + 1}", [f"{BACKEND_ADDR[4]}:{BACK}"],
        tls={"enabled": True, **pair.config()}, timeouts={"handshake_ms": 300})]},
        wrap=Faults(folder / "new").wrap).start()
    turns = [(cost(new, LISTEN + 1, 400), cost(d, LISTEN, 400)) for _ in range(5)]
    new.stop()
    first, last = map(statistics.mean, zip(*turns))
    print(f"us of CPU each: {first * 1e6:.0f} at first, {last * 1e6:.0f} at last")
    assert last < 0.001 * PATIENCE, turns
    assert last < 1.5 * first, turns
    grown = settled() - blocks
    assert echo.connections == 0
    reasons = collections.Counter(f["reason"] for f in d.wait_flows(10000))
    assert set(reasons) == {"tls_failed", "handshake_timeout"}, reasons
    assert reasons["handshake_timeout"] == 2 * 571 + 5 * 57, reasons
    if not SAN:
        # A leak of one block per thousand handshakes would be six blocks.
        assert blocks > 100 and grown < 6, f"{blocks} blocks of the heap, {grown} more now"
    d.check_idle()
    d.stop()


FLOODS = {
    "keyupdate": "too many control messages",
    "keyupdate_requested": "too many control messages",
    # OpenSSL answers each of these messages, and would never leave its read call.
    "hello": "too many control messages",
    # OpenSSL itself limits the number of these.
    "empty": "record too small",
    "warning": "too many warn alerts",
}


@pytest.mark.parametrize("flood", FLOODS)
def test_a_flood_of_tls_messages_without_payload_is_stopped(net, start, echo, flood):
    d = start()
    cpu = machine.process_cpu(d.pid)
    done = run(*net.inside(CLIENT), BUILD / "tests/e2e/tls_flood", AT[0], LISTEN, flood, 1000000,
               check=False, seconds=30)
    assert done.returncode == 0, done.stderr
    sent = int(re.search(r"(\d+) sent", done.stdout).group(1))
    assert sent < 1000000, "the flood was not stopped"
    assert machine.process_cpu(d.pid) - cpu < 0.5 * PATIENCE
    flow, = d.wait_flows(1)
    assert flow["reason"] in ("tls_failed", "reset_by_client"), flow
    assert f'detail="{FLOODS[flood]}"' in d.access_log.read_text(), d.access_log.read_text()
    d.stop()


def test_a_few_key_updates_are_accepted(net, start, echo):
    d = start()
    done = run(*net.inside(CLIENT), BUILD / "tests/e2e/tls_flood", AT[0], LISTEN, "keyupdate_data",
               200)
    assert "200 sent" in done.stdout and "200 echoed" in done.stdout, done.stdout
    assert d.wait_flows(1)[0]["reason"] == "done"
    d.stop()


# --- the end of a stream ------------------------------------------------------------------------


def test_a_cut_stream_never_looks_complete(net, start, serve, ca):
    kept = Recorder()
    serve(kept)
    d = start()
    c = tls.connect(net, AT, tls.client_context(ca.cert))
    c.sendall(b"half of it")
    wait_until(lambda: kept.heard == b"half of it", 5, "the first half")
    # A FIN without close_notify, as any attacker on the path can send it.
    raw = socket.socket(fileno=c.detach())
    raw.shutdown(socket.SHUT_WR)
    wait_until(lambda: kept.end, 5, "an end")
    assert kept.end == "rst"
    assert d.wait_flows(1)[0]["reason"] == "tls_truncated"
    raw.close()
    d.stop()


def test_a_backends_reset_never_looks_like_a_clean_end(net, start, serve, ca):
    def resets(conn, stop):
        conn.sendall(b"half")
        conn.recv(1)
        conn.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    serve(resets)
    d = start()
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        assert c.recv(100) == b"half"
        c.sendall(b"x")
        with pytest.raises((ConnectionResetError, ssl.SSLEOFError)):
            assert c.recv(100) != b"", "the stream ended as if complete"
    assert d.wait_flows(1)[0]["reason"] == "reset_by_backend"
    d.stop()


def test_an_idle_flow_ends_with_close_notify(net, start, echo, ca):
    d = start(timeouts={"idle_ms": 1500})
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        ping(c)
        assert c.recv(1) == b"", "close_notify, not just a FIN"
    assert d.wait_flows(1)[0]["reason"] == "idle"
    d.stop()


# --- cost ---------------------------------------------------------------------------------------


@pytest.mark.skipif(SAN, reason="its allocator keeps memory")
@pytest.mark.parametrize("sealed_twice", [False, True], ids=["termination", "re-encryption"])
@pytest.mark.parametrize("count", [400, pytest.param(2000, marks=pytest.mark.long)])
def test_an_idle_tls_flow_takes_little_memory(net, daemon, ca, pair, folder, sealed_twice, count):
    """Idle flows that have each exchanged some data. Re-encrypted flows count twice."""
    listen = f"{LB_ADDR[4]}:{LISTEN}"
    sealed = {"enabled": True, **pair.config()}
    back = f"{BACKEND_ADDR[4]}:{BACK}"
    ends_tls = rule("r", listen, [back], tls=sealed)
    # Another daemon terminates the re-encrypted connections; its memory is not measured.
    if sealed_twice:
        back = f"{LB_ADDR[4]}:{LISTEN + 1}"
        daemon({"workers": 1, "rules": [rule("behind", back, ends_tls["backends"],
                                             tls=sealed, acceleration="relay")]}).start()
        ends_tls = rule("r", listen, [back], tls=sealed, backend_tls={
            "enabled": True, "ca": str(ca.cert), "name": "app.example", "groups": "P-256"})
    backend = net.start(BACKEND, "echo", [
        "prlimit", "--nofile=10000", BUILD / "lb-demo-backend", "--echo",
        f"{BACKEND_ADDR[4]}:{BACK}"], folder)
    wait_until(lambda: "ready" in backend.stderr, 5, "the backend is ready")
    d = daemon({"workers": 2, "acceleration": "relay", "rules": [ends_tls]}).start()
    context = tls.cheap(tls.client_context(ca.cert))

    def some(count):
        made = []
        for _ in range(count):
            made.append(context.wrap_socket(socket.create_connection(AT, 5),
                                            server_hostname="app.example"))
            ping(made[-1])
        return made
    with more_descriptors(2 * count):
        warm = net.call(CLIENT, some, 100)
        before = machine.process_rss(d.pid)
        socks = net.call(CLIENT, some, count)
        each = (machine.process_rss(d.pid) - before) / count
        print(f"{each / 1024:.1f} KiB per idle flow")
        for c in warm + socks:
            c.close()
    assert each <= (2 if sealed_twice else 1) * 40 * 1024, each
    backend.kill()
    d.stop()


@contextlib.contextmanager
def more_descriptors(count):
    was = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(count, was[0]), was[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, was)


@pytest.mark.alone  # it measures latency under a flood
def test_established_flows_are_served_while_many_shake_hands(net, start, echo, ca, folder):
    rsa = ca.issue("app.example", kind="rsa")
    d = start(rsa.config())
    c = tls.connect(net, AT, tls.client_context(ca.cert))
    c.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    ping(c)
    loads = [net.start(CLIENT, f"load{i}", [
        "openssl", "s_time", "-connect", f"{AT[0]}:{LISTEN}", "-new", "-time", "4", "-tls1_2"],
        folder) for i in range(2)]
    took = []
    end = time.monotonic() + 3
    while time.monotonic() < end:
        begin = time.monotonic()
        ping(c)
        took.append(time.monotonic() - begin)
        time.sleep(0.002)
    for load in loads:
        load.kill()
    took.sort()
    rate = d.metric("l4lb_tls_handshakes_total", result="full") / 3
    print(f"{rate:.0f} handshakes/s; ping median {took[len(took) // 2] * 1e3:.1f} ms, "
          f"99 % {took[len(took) * 99 // 100] * 1e3:.1f} ms")
    assert rate > 50 / PATIENCE
    assert took[len(took) * 99 // 100] < 0.2 * PATIENCE
    c.close()
    d.stop()
