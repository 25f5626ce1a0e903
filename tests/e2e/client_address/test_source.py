# SPDX-License-Identifier: MIT
"""
Local ports of connections to backends: ports in TIME_WAIT are reused, and each address in `source`
has a range of its own. When no port is left, the log blames this host and not the backend.
Addresses may come with a reload, or be added to the host later.
"""
import contextlib
import resource
import socket

import pytest

from lbtest import graft, lane as lanes
from lbtest.backends import Backend
from lbtest.daemon import rule
from lbtest.grafting import endpoint, sysctls
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from lbtest.process import wait_until

LISTEN, PORT = 6960, 7960
RANGE, FLOATING = "net.ipv4.ip_local_port_range", "net.ipv4.ip_nonlocal_bind"
FIRST, SECOND, LATER = "10.81.1.1", "10.81.1.3", "10.81.1.4"
LOG = "no local port is left from "


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A network of its own, because these tests leave few free ports."""
    own = Net("source")
    own.ip(LB, f"addr add {SECOND}/24 dev lb1")
    yield own
    own.close()


@pytest.fixture
def ports(net):
    """ports(FIRST, LAST) sets the kernel's range of local ports on the load balancer's host."""
    with contextlib.ExitStack() as stack:
        yield lambda first, last: stack.enter_context(
            sysctls(net, [(LB, RANGE, f"{first} {last}")]))


def config(acceleration="relay", backends=1, **keys):
    return {"graft": {"max_flows": 4096, "port_min": 20000, "port_max": 20999},
            "rules": [rule("r", endpoint(LB_ADDR[4], LISTEN),
                           [endpoint(BACKEND_ADDR[4], PORT + i) for i in range(backends)],
                           acceleration=acceleration, **keys)]}


def site_of(d, port=PORT):
    return graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], port))


def backend(net, kind, port=PORT):
    return contextlib.closing(Backend(net, port, kind))


def echo(conn, stop):
    """Sends the address of its peer, then waits for the end of the connection."""
    conn.recv(1)
    conn.sendall(conn.getpeername()[0].encode())
    conn.recv(1)


def ask(net, count=1):
    """The client address that the backend saw, for <count> flows in a row; None: refused."""
    def clients():
        seen = []
        for _ in range(count):
            with socket.create_connection((LB_ADDR[4], LISTEN), 5) as s:
                try:
                    s.sendall(b"x")
                    seen.append(s.recv(100).decode() or None)
                except OSError:
                    seen.append(None)
        return seen
    return net.call(CLIENT, clients)


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_each_source_address_has_the_full_range_of_ports(daemon, net, ports, carrier):
    ports(40000, 40999)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 20000), hard))
    try:
        with daemon(config(carrier, source=[FIRST, SECOND])) as d:
            lanes.skip_without(carrier, d)
            with site_of(d) as site:
                flows = [site.open() for _ in range(1800)]
                for flow in flows:
                    flow.ping()
                if carrier != lanes.RELAY:
                    wait_until(lambda: d.promoted() == 1800 if carrier == lanes.SOCKMAP
                               else d.grafted() == 1800, 20,
                               lambda: f"all are on {carrier}: {d.promoted()}, {d.grafted()}")
                for flow in flows:
                    flow.ping()
                peers = [flow.server.getpeername() for flow in flows]
            assert len(set(peers)) == 1800
            hosts = [host for host, _ in peers]
            assert 800 < hosts.count(FIRST) < 1000
            assert hosts.count(FIRST) + hosts.count(SECOND) == 1800
            assert not d.count_log(LOG)
            d.wait_flows(1800, seconds=20)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_ports_in_time_wait_are_reused_and_other_programs_still_get_ports(daemon, net, ports):
    """The client closes first, so each flow leaves a port in TIME_WAIT for a minute."""
    ports(41000, 41049)
    with backend(net, echo), backend(net, echo, PORT + 1), daemon(config()) as d:
        assert ask(net, 300) == [FIRST] * 300
        # Another program of this host can still connect to another server.
        net.call(LB, lambda: socket.create_connection((BACKEND_ADDR[4], PORT + 1), 5).close())
        assert {f["reason"] for f in d.wait_flows(300)} == {"done"}
        assert d.metric("l4lb_backend_no_port_total") == 0


def test_without_free_ports_another_backend_serves_and_none_is_marked_down(daemon, net, ports):
    ports(42000, 42019)
    passive = {"enabled": True, "failures": 1, "window_ms": 60000, "eject_ms": 60000}
    with daemon(config(backends=2, passive_health=passive)) as d, site_of(d) as site, \
            backend(net, echo, PORT + 1):
        # The first backend holds its connections open; the other one ends them.
        d.ctl("disable", "r", endpoint(BACKEND_ADDR[4], PORT + 1))
        flows = [site.open() for _ in range(20)]
        assert ask(net) == [None]
        refused, = d.wait_flows(1)
        assert refused["reason"] == "no_port"
        d.ctl("enable", "r", endpoint(BACKEND_ADDR[4], PORT + 1))
        assert ask(net, 10) == [FIRST] * 10
        full = endpoint(BACKEND_ADDR[4], PORT)
        assert d.metric("l4lb_backend_no_port_total", backend=full) >= 1
        assert d.metric("l4lb_backend_connect_failures_total") == 0
        assert d.metric("l4lb_backend_health_status", backend=full) == 1
        assert d.count_log(rf" warn .*{LOG}this host to backend {full}: .* all 20 ports ") == 1
        for flow in flows:
            flow.ping()


def test_a_backend_may_have_its_own_source_address_and_a_reload_changes_it(daemon, net):
    c = config(source=FIRST, health_check={"interval_ms": 100, "send": "!"})
    c["rules"][0]["backends"] = [{"addr": endpoint(BACKEND_ADDR[4], PORT), "source": SECOND}]
    checks = []

    def noting(conn, stop):
        if conn.recv(1) == b"!":
            checks.append(conn.getpeername()[0])
            return
        conn.sendall(conn.getpeername()[0].encode())
    with backend(net, noting), daemon(c) as d:
        wait_until(lambda: checks, 5, "the backend is checked")
        assert set(checks) == {SECOND}
        assert set(ask(net, 4)) == {SECOND}
        c["rules"][0]["backends"] = [endpoint(BACKEND_ADDR[4], PORT)]
        d.configure(c)
        d.ctl("reload")
        assert set(ask(net, 4)) == {FIRST}
        c["rules"][0]["source"] = [FIRST, SECOND]
        d.configure(c)
        d.ctl("reload")
        assert sorted(ask(net, 4)) == [FIRST] * 2 + [SECOND] * 2
        c["rules"][0]["source"] = LATER
        d.configure(c)
        d.ctl("reload", code=1)
        assert d.count_log(f" error .*source {LATER} is no address of this host; .*{FLOATING}=1")
        assert set(ask(net, 4)) == {FIRST, SECOND}


@pytest.mark.parametrize("path", ["relay", "auto"])
def test_a_source_address_that_appears_later_is_used_from_then_on(daemon, net, path):
    with sysctls(net, [(LB, FLOATING, "1")]), backend(net, echo), \
            daemon(config(path, source=[LATER])) as d:
        assert d.count_log(f" warn .*source {LATER} is no address of this host yet") == 1
        assert ask(net, 2) == [FIRST] * 2
        net.ip(LB, f"addr add {LATER}/24 dev lb1")
        try:
            wait_until(lambda: ask(net) == [LATER], 5, "the address is used")
        finally:
            net.ip(LB, f"addr del {LATER}/24 dev lb1")
        wait_until(lambda: ask(net) == [FIRST], 5, "another one is used")
        assert "no_port" not in {f["reason"] for f in d.flows()}
