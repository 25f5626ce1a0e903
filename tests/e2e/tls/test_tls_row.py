# SPDX-License-Identifier: MIT
"""
More TLS handshakes than a worker can make: clients are served in the order of their arrival, and a
slow worker does not count as a failure of its backends.
"""
import json
import time

import pytest

from lbtest import tls
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import BUILD, PATIENCE, run, wait_until
from lbtest.tls_rule import AT, BACK, LISTEN, ca, pair, ping, serve  # fixtures, too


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
