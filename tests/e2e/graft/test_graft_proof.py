# SPDX-License-Identifier: MIT
"""
Before it grafts a flow, the daemon compares the flow's packets at the interface with what its
socket receives. They differ when the host's own firewall changes sequence numbers (SYNPROXY), or
when NAT uses the same port for another connection. Such a flow is not grafted, works, and the log
says why.
"""
import contextlib
import socket

import pytest

from lbtest import graft, lane as lanes
from lbtest.daemon import rule
from lbtest.grafting import LB_BACK_ADDR, LISTEN, PORT, endpoint, sysctls
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from lbtest.process import PATIENCE, wait_until

# SYNPROXY answers clients itself, and so shifts the sequence numbers of the connection behind it.
SYNPROXY = f"""
    chain early {{ type filter hook prerouting priority raw;
        tcp dport {LISTEN} tcp flags syn notrack; }}
    chain late {{ type filter hook input priority 0;
        tcp dport {LISTEN} ct state invalid,untracked synproxy mss 1460 wscale 7 timestamp sack-perm
        ct state invalid drop; }}"""

# Forwarded connections get the load balancer's address and one of these ports.
PORTS = range(20000, 20004)
MASQUERADE = """
    chain out { type nat hook postrouting priority srcnat;
        iifname lb0 oifname lb1 masquerade; }"""
FORWARDING = [(LB, "net.ipv4.ip_forward", 1), (LB, "net.ipv6.conf.all.forwarding", 1)]


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A separate network: entries of conntrack outlive a test, and the path `nat` heeds them."""
    own = Net("proof")
    yield own
    own.close()


def open_site(daemon, family, **graft_keys):
    d = daemon({"graft": {"max_flows": 64, **graft_keys},
                "rules": [rule("r", endpoint(LB_ADDR[family], LISTEN),
                               [endpoint(BACKEND_ADDR[family], PORT)], acceleration="graft")],
                }).start()
    lanes.skip_without(lanes.GRAFT, d)
    return graft.Site(d, (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], PORT))


@contextlib.contextmanager
def way_past(net, family):
    """Clients have a direct route to the backend, through the load balancer's host."""
    way = f"{BACKEND_ADDR[family]} via {LB_ADDR[family]}"
    net.ip(CLIENT, f"-{family} route add {way}")
    try:
        yield
    finally:
        net.ip(CLIENT, f"-{family} route del {way}")


def open_past(site, port):
    """A client's direct connection to the backend, from <port>, which the host only forwards."""
    def connect():
        return socket.create_connection(site.listener.getsockname()[:2], 5 * PATIENCE, ("", port))
    client = site.net.call(CLIENT, connect)
    site.flows.append(graft.Flow(client, site.listener.accept()[0]))
    return site.flows[-1]


def assert_left_alone(site, flows, others=()):
    """The daemon decides not to graft <flows>. They and <others> work before and afterwards."""
    def refused():
        for flow in (*flows, *others):
            flow.ping(1000)
        return [f["why"] for f in site.daemon.live_flows()] == ["altered"] * len(flows)
    wait_until(refused, 10, lambda: f"no flow may be grafted: {site.daemon.live_flows()}")
    for flow in (*flows, *others):
        flow.ping(100000)
    assert not site.daemon.metric("l4lb_promotions_total", carrier="graft")


@contextlib.contextmanager
def firewall(net, rules):
    """The load balancer's host has these rules. Skips the test where the kernel lacks support."""
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(net.nft(LB, rules))
        except AssertionError as error:
            pytest.skip(f"this kernel does not take the rules: {error}")
        yield


@pytest.mark.parametrize("family", [4, 6])
def test_flows_behind_a_synproxy_are_not_grafted(daemon, net, family):
    strict = [(LB, "net.netfilter.nf_conntrack_tcp_loose", 0)]
    with firewall(net, SYNPROXY), sysctls(net, strict), open_site(daemon, family) as site:
        assert_left_alone(site, [site.open() for _ in range(4)])


@pytest.mark.parametrize("family", [4, 6])
def test_flows_are_not_grafted_on_ports_that_masquerading_uses(daemon, net, family):
    with way_past(net, family), firewall(net, MASQUERADE), sysctls(net, FORWARDING), \
         open_site(daemon, family, port_min=PORTS[0], port_max=PORTS[-1]) as site:
        others = [open_past(site, port) for port in PORTS]
        assert {o.server.getpeername()[:2] for o in others} == \
            {(LB_BACK_ADDR[family], port) for port in PORTS}
        assert_left_alone(site, [site.open() for _ in PORTS], others)
