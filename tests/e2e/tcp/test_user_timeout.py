# SPDX-License-Identifier: MIT
"""
timeouts.user_timeout_ms on every forwarding path: a peer that acknowledges nothing has failed, but
one that only pauses stays connected. A reload, an upgrade or systemd leaves no timeout in force
that is no longer in the configuration.
"""
import contextlib
import ctypes
import os
import socket
import time

from lbtest.activation import hand_in
from lbtest.download import BYTES, paths
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.reloading import LISTEN as RULE, config, echo, one, reload
from lbtest.takeover import take_over, wait_ended
from lbtest.tls_rule import ca, pair  # pylint: disable=unused-import

LISTEN, BACK = (LB_ADDR[4], 6640), (BACKEND_ADDR[4], 7640)
TIMEOUT_MS = 3000
TIMEOUTS = {"idle_ms": 0, "user_timeout_ms": TIMEOUT_MS}


@contextlib.contextmanager
def clients_that_pause(net, daemon, pair, size):
    """A paused client on each path; its backend has more data for it than fits on the way."""
    with paths(net, daemon, LISTEN, BACK, pair, timeouts=TIMEOUTS) as used, \
            contextlib.ExitStack() as stack:
        flows = {p: stack.enter_context(p.downloads(1))[0] for p in used}
        for f in flows.values():
            f.begin(size)
            f.read(len(BYTES))
        yield used[0].daemon, flows


def test_a_client_that_pauses_for_longer_than_the_timeout_lives(net, daemon, pair):
    size = 512 * len(BYTES)
    with clients_that_pause(net, daemon, pair, size) as (d, flows):
        time.sleep(4 * TIMEOUT_MS / 1000)  # what is tested
        assert not d.flows(), d.flows()
        for p, f in flows.items():
            try:
                f.read(size - len(BYTES))
                f.ask()
            except OSError as error:
                raise AssertionError(f"{p.name}: {error}: {d.flows()}") from error


def test_a_paused_client_whose_host_disappears_is_disconnected(net, daemon, pair):
    deaf = "chain c { type filter hook prerouting priority -300; drop; }"
    with clients_that_pause(net, daemon, pair, 512 * len(BYTES)) as (d, flows):
        time.sleep(TIMEOUT_MS / 1000)  # by then all receive windows are closed
        with net.nft(CLIENT, deaf):
            lines = d.wait_flows(len(flows), seconds=30)
        assert {(f["rule"], f["reason"], f["error"]) for f in lines} == {
            (p.name, "reset_by_client", "ETIMEDOUT") for p in flows}, lines


# --- socket options that accepted connections inherit ---------------------------------------------

PIDFD_GETFD = 438  # on every architecture


def sockets_of(d):
    """Copies of the daemon's sockets, one at a time."""
    libc = ctypes.CDLL(None, use_errno=True)
    process = os.pidfd_open(d.pid)
    try:
        for fd in os.listdir(f"/proc/{d.pid}/fd"):
            with contextlib.suppress(FileNotFoundError):
                if not os.readlink(f"/proc/{d.pid}/fd/{fd}").startswith("socket:"):
                    continue
            copy = libc.syscall(PIDFD_GETFD, process, int(fd), 0)
            if copy >= 0:
                with socket.socket(fileno=copy) as s:
                    yield s
    finally:
        os.close(process)


def timeouts(s):
    return (s.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE),
            s.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT))


def inherited(d):
    """(keepalive, user timeout) of the rule's listeners, which accepted connections inherit."""
    found = {timeouts(s) for s in sockets_of(d) if s.family == socket.AF_INET and
             s.getsockname() == (LB_ADDR[4], RULE) and
             s.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)}
    assert len(found) == 1, found
    return found.pop()


ON = {"acceleration": "relay", "timeouts": {"keepalive_ms": 60000, "user_timeout_ms": 5000}}
OFF = {"acceleration": "relay"}


def test_a_reload_switches_tcp_timeouts_on_and_off(daemon, echo):
    with daemon(config(one(**ON))) as d:
        assert inherited(d) == (1, 5000)
        reload(d, config(one(**OFF)))
        assert inherited(d) == (0, 0)
        reload(d, config(one(**ON)))
        assert inherited(d) == (1, 5000)


def test_an_upgrade_switches_tcp_timeouts_off(net, daemon, echo):
    old = daemon(config(one(**ON))).start()
    with net.connect(LB_ADDR[4], RULE) as client:
        assert client.recv(2) and inherited(old) == (1, 5000)
        new = take_over(old, config(one(**OFF)))
        wait_ended(old)
        # The same holds for a flow that was taken over.
        assert {timeouts(s) for s in sockets_of(new) if s.family == socket.AF_INET and
                s.type == socket.SOCK_STREAM} == {(0, 0)}
        assert inherited(new) == (0, 0)
    new.stop()


def test_tcp_timeouts_set_by_systemd_are_replaced_by_the_configuration(daemon, echo):
    handed = hand_in(f"r=timeouts,{LB_ADDR[4]},{RULE}")
    with daemon({**config(one(**OFF)), "workers": 1}, wrap=handed) as d:
        assert inherited(d) == (0, 0)
