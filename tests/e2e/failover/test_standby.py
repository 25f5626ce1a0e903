# SPDX-License-Identifier: MIT
"""`backups: first`: one backup serves at a time, so that a database never has two writers."""
import contextlib
import socket

import pytest

from lbtest import graft, takeover
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule, without_leases
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import reload

LISTEN, BACK, AGENT = 7480, 8480, 8490
PATHS = pytest.mark.parametrize("path", ["relay", "nat"])


def addr(number):
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


def config(path, order=(0, 1, 2), **keys):
    """The first backend of <order> is the regular one. Checks ask an agent beside each server."""
    backends = [{"addr": addr(n), "backup": n != order[0], "check": {"port": AGENT + n}}
                for n in order]
    check = {"interval_ms": 100, "timeout_ms": 5000, "rise": 1, "fall": 1}
    keys = {"acceleration": path, "backups": "first", "health_check": check, "on_down": "reset",
            "timeouts": {"connect_ms": 20000}, **keys}
    return without_leases({"graft": {"max_flows": 64}, "workers": 2,
                           "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", backends, **keys)]})


def echoes_after_its_number(conn, stop):
    conn.sendall(b"%d" % (conn.getsockname()[1] - BACK))
    while data := conn.recv(100):
        conn.sendall(data)


class Site:
    """Three servers with their agents, and the clients of a test."""

    def __init__(self, net, stack):
        self.net, self.stack = net, stack
        self.servers = [self.listen(BACK + n, echoes_after_its_number) for n in range(3)]
        self.agents = [self.agent(n) for n in range(3)]

    def listen(self, port, serve):
        return self.stack.enter_context(contextlib.closing(Backend(self.net, port, serve)))

    def agent(self, number):
        return self.listen(AGENT + number, lambda conn, stop: None)

    def fail(self, d, number):
        self.agents[number].close()
        wait_status(d, 0, 10, backend=addr(number))

    def connect(self):
        client = self.stack.enter_context(self.net.connect(LB_ADDR[4], LISTEN))
        client.settimeout(30)
        return client

    def hold(self, number):
        """Returns a new client, which server <number> must have got."""
        client = self.connect()
        assert int(client.recv(1)) == number
        return client


@pytest.fixture
def site(net):
    with contextlib.ExitStack() as stack:
        yield Site(net, stack)


def assert_lives(client):
    client.sendall(b"x")
    assert client.recv(1) == b"x"


@PATHS
def test_a_backup_that_returns_relieves_the_later_one(daemon, site, path):
    with daemon(config(path)) as d:
        site.fail(d, 0)
        site.fail(d, 1)
        clients = [site.hold(2) for _ in range(4)]
        site.agent(1)
        for client in clients:
            graft.wait_reset(client, 10)
        # A later backup that returns changes nothing.
        client = site.hold(1)
        d.ctl("disable", "r", addr(2))
        d.ctl("enable", "r", addr(2))
        assert_lives(client)
        d.ctl("disable", "r", addr(1))
        later = site.hold(2)
        d.ctl("enable", "r", addr(1))
        graft.wait_reset(later, 10)
        assert_lives(client)
        client.close()


@PATHS
def test_a_full_backend_passes_no_client_on(daemon, site, path):
    with daemon(config(path, backend_connection_limit=1)) as d:
        for number in (0, 1):
            client = site.hold(number)
            with pytest.raises(ConnectionError):
                site.connect().recv(1)
            site.fail(d, number)
            graft.wait_reset(client, 10)
    assert site.servers[2].connections == 0


@PATHS
def test_clients_of_a_backup_that_refuses_wait_for_the_checks(daemon, site, path):
    with daemon(config(path, retries=0)) as d:
        site.fail(d, 0)
        site.servers[1].close()
        client = site.connect()
        wait_until(lambda: d.metric("l4lb_backend_connect_failures_total") >= 1, 10, "a refusal")
        assert site.servers[2].connections == 0
        site.fail(d, 1)
        assert client.recv(1) == b"2"
        client.close()


@PATHS
def test_a_reload_resets_a_backup_only_when_another_one_serves(daemon, site, path):
    with daemon(config(path)) as d:
        site.fail(d, 0)
        client = site.hold(1)
        reload(d, config(path, retries=5))
        assert_lives(client)
        for order in (0, 2, 1), (0, 1), (2, 0, 1), (1, 2):
            reload(d, config(path, order))
            graft.wait_reset(client, 10)
            client = site.hold(order[1] if order[0] == 0 else order[0])
        client.close()


@PATHS
def test_an_upgrade_resets_a_backup_only_when_another_one_serves(daemon, site, path):
    first = daemon(config(path)).start()
    site.fail(first, 0)
    client = site.hold(1)
    second = takeover.take_over(first)
    site.stack.callback(second.kill)
    takeover.wait_ended(first)
    assert_lives(client)
    third = takeover.take_over(second, config(path, (0, 2, 1)))
    site.stack.callback(third.kill)
    graft.wait_reset(client, 10)
    site.hold(2).close()
    takeover.wait_ended(second)
    third.stop()


RARE_CHECKS = {"interval_ms": 600000, "timeout_ms": 10000, "rise": 3, "fall": 3,
               "initial": "unknown"}


def wait_checks(d, count):
    wait_until(lambda: all(b["checks"] == count for b in d.ctl("backends")["backends"]), 10,
               f"{count} checks of each backend")


@PATHS
@pytest.mark.parametrize("trouble", ["fails once", "passes once", "is disabled"])
def test_the_first_check_after_an_upgrade_does_not_decide_alone(daemon, site, path, trouble):
    if trouble == "passes once":
        site.agents[0].close()
    first = daemon(config(path, health_check=RARE_CHECKS)).start()
    wait_checks(first, 1)
    if trouble == "fails once":
        site.agents[0].close()
    elif trouble == "passes once":
        site.agent(0)
    else:
        first.ctl("disable", "r", addr(0))
    writer = 0 if trouble == "fails once" else 1
    clients = [site.hold(writer) for _ in range(3)]
    second = takeover.take_over(first)
    site.stack.callback(second.kill)
    takeover.wait_ended(first)
    wait_checks(second, 2)
    for client in [*clients, site.hold(writer)]:
        assert_lives(client)
        client.close()
    second.stop()


@PATHS
@pytest.mark.parametrize("number", [0, 1], ids=["down", "relieved"])
def test_a_client_that_still_connects_does_not_escape_the_reset(net, daemon, site, path, number):
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {BACK + number} drop; }}"
    with daemon(config(path)) as d:
        if number:
            site.fail(d, 0)
        with net.nft(BACKEND, hole):
            client = site.stack.enter_context(net.call(CLIENT, socket.socket))
            client.setblocking(False)
            client.connect_ex((LB_ADDR[4], LISTEN))
            wait_until(lambda: d.metric("l4lb_backend_active_connections") == 1, 10, "it connects")
            if number:
                site.agent(0)
                wait_status(d, 1, 10, backend=addr(0))
            else:
                site.fail(d, 0)
        client.settimeout(30)
        # On a slow host, the daemon takes the client over from `nat` and gives it the other server.
        with contextlib.suppress(ConnectionError):
            if int(client.recv(1)) == number:
                graft.wait_reset(client, 10)
        client.close()
