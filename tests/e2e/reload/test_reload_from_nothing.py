# SPDX-License-Identifier: MIT
"""
A daemon starts with one rule on loopback, and a program adds all others by reloads, before their
addresses exist. These rules must take the same forwarding paths as after a start.
"""
import contextlib
import socket

import pytest

from lbtest import udp
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB
from lbtest.process import wait_until
from lbtest.shipped import AS_USER, let_in
from lbtest.source_client import (  # net and tellers are fixtures
    OWN_ADDR, PORT, SECOND_CLIENT, net, seen_as, tellers)

FIRST = rule("first", "127.0.0.1:9092", ["127.0.0.1:9091"])
LATE = {4: "10.81.9.1", 6: "fd81:9::1"}
KINDS = {
    "plain": {},
    "source": {"source": ["client", *OWN_ADDR.values()]},
    "list": {"allow_list": list(CLIENT_ADDR.values())},
    "rate": {"rate_limit": {"enabled": True, "connections_per_second": 1000, "burst": 1000}},
    "sticky": {"sticky": {"ttl_ms": 60000}},
    "proxy": {"proxy_protocol": "v2"},
}
CASES = [(protocol, family, kind) for protocol in ("tcp", "udp") for family in LATE
         for kind in KINDS]


def address_of(case):
    return LATE[case[1]], 600 + CASES.index(case)


def rule_of(case):
    protocol, family, kind = case
    return rule("%s%d-%s" % case, endpoint(*address_of(case)),
                [endpoint(BACKEND_ADDR[family], PORT)], protocol=protocol, nonlocal_bind=True,
                **KINDS[kind])


def talk_tcp(net, case, stack):
    """Returns the client's socket, the address that the backend saw, and what it got."""
    client = stack.enter_context(net.connect(*address_of(case)))
    client.sendall(b"hello")
    seen, got = seen_as(client)[0], b""
    while not got.endswith(b"hello"):
        assert (more := client.recv(100))
        got += more
    return client, seen, got


def talk_udp(net, case, stack):
    client = stack.enter_context(udp.open_socket(net, CLIENT, CLIENT_ADDR[case[1]]))
    with udp.open_socket(net, BACKEND, BACKEND_ADDR[case[1]], PORT) as server:
        for each in client, server:
            each.settimeout(5)
        for _ in range(10):
            client.sendto(b"hello", address_of(case))
            got, peer = server.recvfrom(100)
            server.sendto(b"fine", peer)
            assert client.recv(100) == b"fine"
    return client, peer[0], got


def wait_path(net, d, case, stack):
    protocol, family, kind = case
    wanted = "nat" if protocol == "tcp" else "relay" if kind == "proxy" else "graft"
    paths = []

    def attempt():
        client, seen, got = (talk_tcp if protocol == "tcp" else talk_udp)(net, case, stack)
        assert seen == (CLIENT_ADDR if kind == "source" else OWN_ADDR)[family], case
        assert (b"QUIT" in got) == (kind == "proxy"), case
        paths.extend(flow["carrier"] for flow in d.live_flows("--rule", rule_of(case)["name"])
                     if flow["client"] == endpoint(*client.getsockname()[:2]))
        return wanted in paths
    wait_until(attempt, 10, lambda: f"{case} is on {wanted}: {paths}", every=0.05)


@pytest.mark.whole
@pytest.mark.parametrize("by, wrap", [("start", ()), ("reload", ()), ("reload", AS_USER)],
                         ids=["start", "reload", "reload-without-root"])
def test_late_rules_take_the_paths_that_they_take_after_a_start(net, folder, daemon, tellers, by,
                                                                wrap):
    rules = [FIRST, *map(rule_of, CASES)]
    d = daemon({"rules": rules if by == "start" else [FIRST]}, wrap=wrap)
    if wrap:
        let_in(d, folder)
    # The addresses outlast the daemon. Without them, its last sockets could not finish closing.
    addresses = contextlib.ExitStack()
    with addresses, d, contextlib.ExitStack() as stack:
        # The first UDP rule is one that the kernel cannot forward.
        if by == "reload":
            for step in [FIRST, rules[-1]], rules:
                d.configure({"rules": step})
                d.ctl("reload")
        for addr in LATE.values():
            net.ip(LB, f"addr add {addr} dev lo scope host")
            addresses.callback(net.ip, LB, f"addr del {addr} dev lo")
        for case in CASES:
            wait_path(net, d, case, stack)
        # The kernel drops the SYN of a denied client. The daemon would accept it first.
        for family, addr in SECOND_CLIENT.items():
            with pytest.raises(TimeoutError):
                net.call(CLIENT, socket.create_connection, address_of(("tcp", family, "list")), 0.2,
                         (addr, 0))
