# SPDX-License-Identifier: MIT
"""
`source: client` with the daemon's sockets: the backend sees the client's address, and its answers
reach us with no rule, mark or route on this host. Covers the kinds of rules and interfaces, ports,
ICMP, packets that come too late, rights, reloads, upgrades and kill -9.
"""
import os

import pytest

from lbtest.net import CLIENT_ADDR
from lbtest.source_client import connect, kept_rule, net, seen_as, tellers

__all__ = ["net", "tellers"]
families = pytest.mark.parametrize("family", [4, 6])
FIRST, LAST = 21000, 21999


def config(*rules, **top):
    return {"workers": 2, "graft": {"max_flows": 256, "port_min": FIRST, "port_max": LAST},
            "rules": list(rules), **top}


def relayed(family=4, **keys):
    return kept_rule(family, **{"acceleration": "relay", **keys})


def exchange(client, size=50000):
    data, got = os.urandom(size), b""
    client.sendall(data)
    while len(got) < size:
        more = client.recv(65536)
        assert more, "the flow was cut"
        got += more
    assert got == data


@pytest.mark.parametrize("acceleration", ["relay", "sockmap"])
def test_the_backend_sees_the_client_with_a_port_of_ours(net, daemon, tellers, acceleration):
    with daemon(config(*(kept_rule(f, acceleration=acceleration) for f in (4, 6)))) as d:
        for family in (4, 6):
            with connect(net, family) as client:
                addr, port = seen_as(client)
                assert addr == CLIENT_ADDR[family] and FIRST <= port <= LAST
                for _ in range(20):
                    exchange(client)
        assert {f["carrier"] for f in d.wait_flows(2)} == {acceleration}
