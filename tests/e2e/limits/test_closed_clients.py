# SPDX-License-Identifier: MIT
"""Which clients still reach a server after they have closed their side while they waited."""
import contextlib
import socket
import ssl

import pytest
import yaml

from lbtest import tls
from lbtest.backends import Backend
from lbtest.compared import IMPORTER
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.tls_rule import ca, pair  # fixtures

AT, BACK = (LB_ADDR[4], 6992), 7992
REACH = {"never": [b"", b"request"], "without_data": [b"request"], "always": []}


def config(**keys):
    return {"acceleration": "relay", "workers": 1,
            "rules": [rule("r", f"{AT[0]}:{AT[1]}", [f"{BACKEND_ADDR[4]}:{BACK}"], **keys)]}


@contextlib.contextmanager
def listening(net):
    """Yields a list of all that each client has sent."""
    heard = []

    def hear(conn, stop):
        conn.sendall(b"+")
        heard.append(b"".join(iter(lambda: conn.recv(100), b"")))
    server = Backend(net, BACK, hear)
    try:
        yield heard
    finally:
        server.close()


def finish(client, data):
    client.sendall(data)
    if isinstance(client, ssl.SSLSocket):
        client.settimeout(0)
        with contextlib.suppress(ssl.SSLError):
            client.unwrap()
    socket.socket.shutdown(client, socket.SHUT_WR)


@pytest.mark.parametrize("drop", REACH)
@pytest.mark.parametrize("limit, has_tls", [
    ("backend_connection_limit", False), ("backend_connection_limit", True),
    ("max_connections", False)])
def test_closed_clients_leave_the_queue(net, daemon, ca, pair, drop, limit, has_tls):
    def connect():
        return tls.connect(net, AT, tls.client_context(ca.cert)) if has_tls else net.connect(*AT)
    keys = {limit: 1, "queue": {"max": 3, "timeout_ms": 0, "drop_closed": drop},
            **({"tls": pair.config()} if has_tls else {})}
    with listening(net) as heard, daemon(config(**keys)) as d, contextlib.ExitStack() as stack:
        busy = stack.enter_context(connect())
        assert busy.recv(1) == b"+"
        empty, asking, patient = (stack.enter_context(connect()) for _ in range(3))
        wait_until(lambda: d.metric("l4lb_queue_length") == 3, 5, "all wait")
        finish(empty, b"")
        finish(asking, b"request")
        wait_until(lambda: d.metric("l4lb_queue_length") == 1 + len(REACH[drop]), 5, "they left")
        finish(busy, b"busy")
        assert patient.recv(1) == b"+"
        finish(patient, b"patient")
        reasons = [flow["reason"] for flow in d.wait_flows(4)]
        assert reasons.count("reset_by_client") == 2 - len(REACH[drop])
        assert sorted(heard) == sorted([b"busy", b"patient", *REACH[drop]])


def test_a_closed_client_is_not_retried(net, daemon):
    with daemon(config(retries=100, queue={"drop_closed": "always"})) as d:
        with net.connect(*AT) as client:
            finish(client, b"request")
            flow, = d.wait_flows(1)
        assert flow["reason"] == "reset_by_client" and "closed" in flow["detail"]


@pytest.mark.parametrize("option, drop", [("", "without_data"), ("option abortonclose", "always")])
def test_an_import_drops_the_clients_that_haproxy_drops(folder, option, drop):
    (folder / "haproxy.cfg").write_text(
        f"listen r\n bind :80\n timeout queue 5s\n {option}\n server a 10.0.0.1:80 maxconn 1\n")
    imported = yaml.safe_load(run(IMPORTER, folder / "haproxy.cfg").stdout)
    assert imported["rules"][0]["queue"]["drop_closed"] == drop
