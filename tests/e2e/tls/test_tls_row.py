# SPDX-License-Identifier: MIT
"""
More TLS handshakes than a worker can make: clients are served in the order of their arrival,
those that have left cost no signature, and a slow worker does not count as a failure of its
backends.
"""
import contextlib
import json
import signal
import ssl
import time

import pytest

from lbtest import tls
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import BUILD, PATIENCE, run, wait_until
from lbtest.tls_rule import AT, BACK, LISTEN, ca, echo, pair, ping, serve  # fixtures, too


@pytest.fixture
def start(daemon, ca):
    """One worker with an RSA key, which makes handshakes expensive."""
    def make(**keys):
        own = ca.issue("app.example", kind="rsa")
        return daemon({"workers": 1, "acceleration": "relay", "rules": [rule(
            "r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
            tls={"enabled": True, **own.config()}, **keys)]}).start()
    return make


def crowd(count, answers):
    return ["prlimit", f"--nofile={count + 100}", str(BUILD / "tests/e2e/tls_crowd"), AT[0],
            str(LISTEN), str(count), str(answers)]


def test_handshakes_are_served_in_the_order_of_arrival(net, start):
    count = 300
    d = start(timeouts={"handshake_ms": 600000})
    found = json.loads(run(*net.inside(CLIENT), *crowd(count, 6 * count), seconds=400).stdout)
    print(found)
    assert found["lost"] == 0
    # Clients do not send their hellos exactly in the order of accept, so some of them are
    # overtaken.
    assert found["overtaken"] < 3 * count, found
    d.stop()


def hello():
    out = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.client_context(verify=False).wrap_bio(
            ssl.MemoryBIO(), out, server_hostname="app.example").do_handshake()
    return out.read()


@pytest.mark.parametrize(("keys", "header"), [
    ({}, b""),
    ({"sni": [{"names": ["app.example"], "backends": [f"{BACKEND_ADDR[4]}:{BACK}"]}]}, b""),
    ({"accept_proxy_protocol": [CLIENT_ADDR[4]]}, b"PROXY TCP4 192.0.2.7 192.0.2.8 5 443\r\n"),
], ids=["plain", "routes", "proxy"])
def test_a_busy_worker_does_not_sign_for_clients_that_have_left(net, start, echo, keys, header):
    count, first = 300, header + hello()
    d = start(timeouts={"handshake_ms": 600000}, **keys)
    d.process.signal(signal.SIGSTOP)
    clients = [net.connect(*AT) for _ in range(count)]
    for c in clients:
        c.sendall(first)
    patient = clients[::3]
    for c in set(clients) - set(patient):
        c.close()
    d.process.signal(signal.SIGCONT)
    for c in patient:
        c.settimeout(20 * PATIENCE)
        assert c.recv(1) == b"\x16", "no ServerHello"
    left = d.wait_flows(count - len(patient))
    assert {f["reason"] for f in left} <= {"tls_failed", "reset_by_client"}
    # The first clients find the worker idle, and get their answer.
    assert d.access_log.read_text().count("busy worker") > 0.9 * len(left)
    assert d.metric("l4lb_tls_handshakes_total", side="client", result="failed") == len(left)
    for c in patient:
        c.close()
    d.stop()


def test_a_busy_worker_does_not_mark_its_backends_as_failed(net, start, serve, ca, pair, folder):
    """Clients wait longer for their handshake than the timeout for connecting to a backend."""
    limit = 1.0 * PATIENCE
    serve(tls.serving(pair, tls.echo))
    d = start(timeouts={"connect_ms": int(1000 * limit), "handshake_ms": 600000},
              backend_tls={"enabled": True, "ca": str(ca.cert), "name": "app.example"})
    context = tls.client_context(ca.cert)
    crowds, long_waits = [], 0
    while long_waits < 2:
        # Add clients until the worker is busy for long enough; how many that takes depends on the
        # machine.
        if not long_waits:
            assert len(crowds) < 40, "20000 clients do not keep the worker busy for long enough"
            crowds.append(net.start(CLIENT, f"crowd{len(crowds)}", crowd(500, 0), folder))
            wait_until(lambda: d.metric("l4lb_connections_total") > 500 * len(crowds), 60,
                       "a crowd")
        begin = time.monotonic()
        with tls.connect(net, AT, context, seconds=60) as c:
            ping(c)
        long_waits += time.monotonic() - begin > 1.5 * limit
    for load in crowds:
        load.kill()
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="failed") == 0
    assert d.metric("l4lb_backend_connect_failures_total") == 0
    d.stop()
