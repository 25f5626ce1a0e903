# SPDX-License-Identifier: MIT
"""When clients move to another server, the old connections end before a new one is served."""
import contextlib
import select
import threading

import pytest

from lbtest import graft
from lbtest.backends import Backend
from lbtest.daemon import rule, without_leases
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import reload

LISTEN, BACK, AGENT = 7580, 8580, 8590
OLD_CLIENTS = 150
PATHS = pytest.mark.parametrize("path", ["relay", "nat"])
FIRST = {"backups": "first"}
TOGETHER = {"sticky": {"ipv4_prefix": 0, "ipv6_prefix": 0}, "balance": "first"}


def addr(number):
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


def config(path, keys, order=(0, 1)):
    backends = [{"addr": addr(n), "backup": "backups" in keys and n != order[0],
                 "check": {"port": AGENT + n}} for n in order]
    check = {"interval_ms": 100, "timeout_ms": 5000, "rise": 1, "fall": 1}
    return without_leases({"graft": {"max_flows": 1024}, "workers": 2, "rules": [
        rule("r", f"{LB_ADDR[4]}:{LISTEN}", backends, acceleration=path, health_check=check,
             on_down="reset", **keys)]})


def tells_its_number(conn, stop):
    conn.sendall(b"%d" % (conn.getsockname()[1] - BACK))
    while conn.recv(100):
        pass


class Site:
    """Two servers with agents for the checks, and the clients of a test."""

    def __init__(self, net, stack):
        self.net, self.stack = net, stack
        for n in range(2):
            self.listen(BACK + n, tells_its_number)
        self.agents = [self.agent(n) for n in range(2)]

    def listen(self, port, serve):
        return self.stack.enter_context(contextlib.closing(Backend(self.net, port, serve)))

    def agent(self, number):
        return self.listen(AGENT + number, lambda conn, stop: None)

    def hold(self, number):
        client = self.stack.enter_context(self.net.connect(LB_ADDR[4], LISTEN))
        client.settimeout(30)
        assert int(client.recv(1)) == number
        return client

    def ask(self):
        """Returns the number of the server that a new client gets, or None."""
        with contextlib.suppress(ConnectionError), self.net.connect(LB_ADDR[4], LISTEN) as client:
            client.settimeout(30)
            return int(client.recv(1))
        return None

    def refusing(self, number):
        match = f"tcp dport {BACK + number} tcp flags syn"
        return self.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                                     f"{match} reject with tcp reset; }}")

    def assert_moves(self, old, new, change):
        """No client of server <old> is left when the first one reaches <new>."""
        clients = [self.hold(old) for _ in range(OLD_CLIENTS)]
        ended = select.poll()
        for client in clients:
            ended.register(client, select.POLLERR)
        changing = threading.Thread(target=change)
        changing.start()
        assert any(self.ask() == new for _ in range(20000))
        count = len(ended.poll(0))
        changing.join()
        assert count == OLD_CLIENTS
        for client in clients:
            client.close()


@pytest.fixture
def site(net):
    with contextlib.ExitStack() as stack:
        yield Site(net, stack)


@PATHS
def test_a_standby_takes_over_and_gives_back(daemon, site, path):
    with daemon(config(path, FIRST)) as d:
        site.assert_moves(0, 1, site.agents[0].close)
        site.assert_moves(1, 0, lambda: site.agent(0))
        site.assert_moves(0, 1, lambda: d.ctl("drain", "r", addr(0), "--deadline", "0"))
        site.assert_moves(1, 0, lambda: d.ctl("undrain", "r", addr(0)))
        d.ctl("disable", "r", addr(0))
        site.assert_moves(1, 0, lambda: d.ctl("enable", "r", addr(0)))
        site.assert_moves(0, 1, lambda: reload(d, config(path, FIRST, (1, 0))))


@PATHS
def test_sticky_clients_move_together(daemon, site, path):
    with daemon(config(path, TOGETHER)) as d:
        site.assert_moves(0, 1, lambda: d.ctl("drain", "r", addr(0), "--deadline", "100ms"))
        d.ctl("undrain", "r", addr(0))
        site.assert_moves(1, 0, site.agents[1].close)


@PATHS
def test_a_failed_connect_does_not_part_sticky_clients(daemon, site, path):
    with daemon(config(path, {**TOGETHER, "retries": "each"})):
        client = site.hold(0)
        with site.refusing(0):
            assert site.ask() is None
        assert site.ask() == 0
        client.close()
        with site.refusing(0):
            assert any(site.ask() == 1 for _ in range(20000))


def test_a_retry_does_not_go_to_a_server_that_the_other_clients_have_left(daemon, site):
    keys = {**TOGETHER, "redispatch": False, "retries": 100, "timeouts": {"connect_ms": 500}}
    with daemon(config("relay", keys)) as d:
        site.hold(0).close()
        d.ctl("disable", "r", addr(0))
        with site.refusing(1):
            late = site.stack.enter_context(site.net.connect(LB_ADDR[4], LISTEN))
            wait_until(lambda: d.metric("l4lb_backend_connect_failures_total", backend=addr(1)), 5,
                       "its first attempt fails")
            d.ctl("enable", "r", addr(0))
            wait_until(lambda: d.ctl("sticky")["clients"][0]["backend"] == addr(0), 5,
                       "no attempt is under way")
            writer = site.hold(0)
        with pytest.raises(ConnectionResetError):
            late.recv(1)
        writer.close()


@PATHS
@pytest.mark.parametrize("keys", [FIRST, TOGETHER], ids=["first", "sticky"])
def test_an_ejected_writer_loses_its_connections(daemon, site, path, keys):
    with daemon(config(path, {**keys, "passive_health": {"failures": 1}})):
        client = site.hold(0)
        with site.refusing(0):
            assert site.ask() == 1
        graft.wait_reset(client, 10)
