# SPDX-License-Identifier: MIT
"""
A handshake on `nat` belongs to its rule, even if a new daemon gives that rule's number to another
one before the handshake is complete.
"""
import contextlib
import socket

import pytest

from lbtest import takeover
from lbtest.daemon import NO_LEASE
from lbtest.nat import BACK, LISTEN, TO, addr, nat_rule
from lbtest.nat import serve, start, successor  # fixtures
from lbtest.net import BACKEND, CLIENT, CLIENT_ADDR
from lbtest.process import wait_until

NO_SYN = BACKEND, f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
NO_SYN_ACK = CLIENT, f"chain c {{ type filter hook input priority 0; tcp sport {LISTEN} drop; }}"
ONE_SYN = CLIENT, (f"chain c {{ type filter hook output priority 0; tcp dport {LISTEN} "
                   "tcp flags syn limit rate over 1/hour burst 1 packets drop; }")
# The client waits at the first backend, and may then try the second.
OURS = nat_rule([addr(0), addr(1)], "ours", timeouts={"connect_ms": 60000})
# With so short a timeout, the kernel gives a repeated SYN to the daemon, as a client of this rule.
OTHER = nat_rule([addr(2)], "other", LISTEN + 1, timeouts={"connect_ms": 500})


def config(*rules):
    return {"graft": {"max_flows": 4096, **NO_LEASE}, "rules": list(rules)}


@contextlib.contextmanager
def waiting(net, d, client, loss):
    """The handshake of <client> stands still while this context lasts."""
    with net.nft(*loss), contextlib.ExitStack() as stack:
        if loss is NO_SYN:  # the kernel would give the third SYN to the daemon
            stack.enter_context(net.nft(*ONE_SYN))
        client.setblocking(False)
        client.connect_ex(TO)
        wait_until(lambda: d.metric("l4lb_nat_connections_total", what="begun"), 5,
                   "the kernel has begun the flow")
        yield


def answer(client):
    """The number of the backend that serves <client>, or "reset"."""
    client.settimeout(30)
    try:
        client.sendall(b"?")
        return int(client.recv(100)) - BACK
    except (ConnectionResetError, ConnectionRefusedError):
        return "reset"


@pytest.fixture
def client(net):
    with net.call(CLIENT, socket.socket) as made:
        yield made


@pytest.fixture(params=["upgrade", "crash"])
def replace(request, successor):
    """replace(old, rules..) returns the daemon that follows <old>."""
    def upgrade(old, *rules):
        new = successor(old, config(*rules)).start()
        takeover.wait_ended(old)
        return new

    def crash(old, *rules):
        old.crash()
        old.configure(config(*rules))
        return old.start()
    return upgrade if request.param == "upgrade" else crash


def test_a_retry_under_a_new_daemon_stays_in_its_rule(net, start, serve, replace, client):
    serve(1)
    serve(2)
    old = start(OURS, OTHER)
    with waiting(net, old, client, NO_SYN):
        replace(old, OTHER, OURS)
    assert answer(client) == 1


def test_a_retry_of_a_rule_that_is_gone_reaches_no_other(net, start, serve, replace, client):
    serve(2)
    old = start(OURS, OTHER)
    with waiting(net, old, client, NO_SYN):
        replace(old, OTHER)
    assert answer(client) == "reset"


@pytest.mark.parametrize("banned_in,expected", [("ours", "reset"), ("other", 0)])
def test_a_ban_under_a_new_daemon_holds_for_its_rule(net, start, serve, replace, client,
                                                     banned_in, expected):
    serve(0)
    old = start(OURS, OTHER)
    with waiting(net, old, client, NO_SYN_ACK):
        replace(old, OTHER, OURS).ctl("ban", CLIENT_ADDR[4], "--rule", banned_in)
    assert answer(client) == expected
