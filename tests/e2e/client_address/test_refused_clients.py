# SPDX-License-Identifier: MIT
"""
With `source: client`, the firewalls of the backends can ban single clients. Passive health ejects
no backend for that, but still ejects one that refuses everybody.
"""
import contextlib
import socket

import pytest

from lbtest import clients
from lbtest.backends import Backend, wait_status
from lbtest.daemon import ACCEPTED
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.source_client import LISTEN, PORT, connect, kept_rule, seen_as, tell
from lbtest.source_client import net  # fixture
from lbtest.udp_wire import every_icmp_error

PASSIVE = {"failures": 3, "window_ms": 60000, "eject_ms": 60000}
BACKENDS = [endpoint(BACKEND_ADDR[4], PORT + i) for i in range(2)]
BANNED = [f"10.81.0.{100 + i}" for i in range(4)]
FAILURES = "l4lb_backend_connect_failures_total"


@contextlib.contextmanager
def ban(net, how):
    with contextlib.ExitStack() as stack:
        for addr in BANNED:
            stack.enter_context(clients.address(net, CLIENT, addr))
        stack.enter_context(every_icmp_error(net, BACKEND))
        stack.enter_context(net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                                             f"ip saddr {{ {', '.join(BANNED)} }} {how}; }}"))
        yield


def is_served(net, source=None):
    with contextlib.suppress(ConnectionError), connect(net, source=source) as c:
        return seen_as(c) is not None
    return False


@pytest.mark.parametrize("how", ["reject", "meta l4proto tcp reject with tcp reset"],
                         ids=["icmp", "reset"])
@pytest.mark.parametrize("path", ["relay", "nat"])
def test_banned_clients_eject_nothing_and_a_closed_port_does(net, daemon, path, how):
    keys = {"acceleration": "nat"} if path == "nat" else {**ACCEPTED, "acceleration": path}
    with contextlib.closing(Backend(net, PORT, tell)) as first, \
            contextlib.closing(Backend(net, PORT + 1, tell)), ban(net, how), \
            daemon({"rules": [kept_rule(backends=BACKENDS, passive_health=PASSIVE, retries=1,
                                        **keys)]}) as d:
        for source in BANNED * 3:
            assert is_served(net) and not is_served(net, source)
        wait_until(lambda: d.metric(FAILURES) >= 24, 10, "the failures are counted")
        assert all(is_served(net) for _ in range(4))
        assert not d.count_log("is ejected"), d.log

        first.close()
        wait_until(lambda: is_served(net) and d.count_log("is ejected"), 10, lambda: d.log, 0.05)
        wait_status(d, 0, 5, backend=BACKENDS[0])
        wait_status(d, 1, 5, backend=BACKENDS[1])


def test_a_banned_udp_client_ejects_nothing(net, daemon):
    def tell_from(source):
        with net.call(CLIENT, socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as c:
            c.bind((source, 0))
            c.sendto(b"hello", (LB_ADDR[4], LISTEN))

    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(net.call(BACKEND, socket.socket, socket.AF_INET,
                                                socket.SOCK_DGRAM)) for _ in BACKENDS]
        for i, server in enumerate(servers):
            server.bind((BACKEND_ADDR[4], PORT + i))
            server.settimeout(10)
        stack.enter_context(ban(net, "reject"))
        d = stack.enter_context(daemon({"rules": [kept_rule(
            backends=BACKENDS, protocol="udp", passive_health=PASSIVE, acceleration="relay")]}))
        wait_until(lambda: tell_from(BANNED[0]) or d.metric(FAILURES) >= 20, 20, "failures", 0.05)
        for _ in range(4):
            tell_from(CLIENT_ADDR[4])
        assert [server.recv(9) for server in servers] == [b"hello"] * 2
        assert not d.count_log("is ejected"), d.log


def test_a_banned_client_does_not_move_all_clients_to_another_backend(net, daemon):
    rule = kept_rule(backends=BACKENDS, health_check={"interval_ms": 100}, acceleration="relay",
                     sticky={"ttl_ms": "1h", "ipv4_prefix": 0, "ipv6_prefix": 0},
                     timeouts={"connect_ms": 1000})
    with contextlib.closing(Backend(net, PORT, tell)) as first, \
            contextlib.closing(Backend(net, PORT + 1, tell)) as second, \
            ban(net, f"tcp dport {PORT} reject with tcp reset"), daemon({"rules": [rule]}) as d:
        assert is_served(net) and not is_served(net, BANNED[0]) and is_served(net)
        assert {f["backend"] for f in d.wait_flows(3) if f["reason"] == "done"} == {BACKENDS[0]}
        first.close()
        wait_until(lambda: is_served(net) and second.connections, 20, "checks move the clients")
