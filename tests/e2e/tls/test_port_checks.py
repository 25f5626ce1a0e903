# SPDX-License-Identifier: MIT
"""
Port checks: monitors and load balancers in front connect and close without sending a byte. Where a
rule waits for TLS or a PROXY header, this is no failure.
"""
import socket
import struct

import pytest

from lbtest import tls
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.tls_rule import AT, BACK, LISTEN, ca, echo, pair, ping, serve  # fixtures, too

HEADER = b"PROXY TCP4 192.0.2.7 192.0.2.8 5 443\r\n"
RULES = {
    "tls": {"tls": True},
    "sni": {"sni": [{"names": ["shop.example"], "backends": [f"{BACKEND_ADDR[4]}:{BACK}"]}]},
    "proxy": {"accept_proxy_protocol": [CLIENT_ADDR[4]]},
    "both": {"accept_proxy_protocol": [CLIENT_ADDR[4]], "tls": True},
}


@pytest.fixture
def start(daemon, pair):
    def make():
        own = {"enabled": True, **pair.config()}
        return daemon({"workers": 1, "rules": [
            rule(name, f"{LB_ADDR[4]}:{LISTEN + i}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                 **{**keys, **({"tls": own} if "tls" in keys else {})})
            for i, (name, keys) in enumerate(RULES.items())]}).start()
    return make


def closes(c):
    c.close()


def resets(c):
    c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    c.close()


def half_closes(c):
    c.shutdown(socket.SHUT_WR)
    c.settimeout(5 * PATIENCE)
    while c.recv(100):  # an alert of TLS
        pass
    c.close()


def connect(net, number, says=b""):
    c = net.connect(AT[0], LISTEN + number)
    c.sendall(says)
    return c


def test_port_checks_are_counted_but_are_no_failures(net, start, echo, ca):
    d = start()
    ways = [closes, resets, half_closes]
    for i, name in enumerate(RULES):
        for way in ways:
            way(connect(net, i))
    # A check that came through a proxy in front.
    for way in ways:
        way(connect(net, 3, HEADER))
    for name in RULES:
        want = len(ways) * (2 if name == "both" else 1)
        wait_until(lambda n=name, w=want: d.metric("l4lb_ends_total", rule=n, reason="port_check")
                   == w, 5, lambda n=name: f"{n}: {d.metrics()}")
    assert d.metric("l4lb_tls_handshakes_total", side="client", result="failed") == 0
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        ping(c)
    assert [f["rule"] for f in d.wait_flows(1)] == ["tls"]
    assert echo.connections == 1
    d.check_idle()
    d.stop()


@pytest.mark.parametrize("way", [closes, resets])
def test_a_client_that_has_sent_a_byte_has_failed(net, start, echo, way):
    d = start()
    for i, said in enumerate([b"\x16", b"\x16", b"P", HEADER + b"\x16"]):
        c = connect(net, i, said)
        wait_until(lambda n=i: d.metric("l4lb_connections_total") > n, 5, "it is accepted")
        assert not d.lbctl("alive").returncode  # the worker has seen the bytes
        way(c)
    reasons = {f["rule"]: f["reason"] for f in d.wait_flows(len(RULES))}
    if way is closes:
        assert reasons == {"tls": "tls_failed", "sni": "tls_failed", "proxy": "proxy_header",
                           "both": "tls_failed"}
    else:
        assert set(reasons.values()) == {"reset_by_client"}, reasons
    assert d.metric("l4lb_ends_total", reason="port_check") == 0
    d.stop()
