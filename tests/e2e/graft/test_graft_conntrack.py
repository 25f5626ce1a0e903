# SPDX-License-Identifier: MIT
"""
Grafts on a host with connection tracking (nf_conntrack). They work behind a stateful firewall, NAT
does not use their ports for others, and no entries stay in the table after their end.
"""
import contextlib
import re
import socket

import pytest

from lbtest import graft, lane as lanes
from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import LISTEN, LOCAL, PORT, conntrack_lines, endpoint, local_sides, sysctls
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from lbtest.process import PATIENCE, run, wait_until
from lbtest.settling import wait_followed

# A stateful firewall: it accepts only packets that belong to a connection, or open one.
STATEFUL = "\n".join(f"""
    chain {hook} {{
        type filter hook {hook} priority 0; policy drop;
        ct state established accept
        ct state new tcp flags & (syn | ack) == syn accept
        meta l4proto ipv6-icmp accept
    }}""" for hook in ("input", "output"))


# Masquerades direct connections from clients to backends, as a host does for its containers.
MASQUERADE = """
    chain postrouting {
        type nat hook postrouting priority srcnat; policy accept;
        iifname lb0 oifname lb1 masquerade
    }"""
FORWARDING = [(LB, "net.ipv4.ip_forward", 1), (LB, "net.ipv6.conf.all.forwarding", 1)]


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A network of its own: conntrack's entries outlive a test, and would change later ones."""
    own = Net("tracked")
    yield own
    own.close()


@contextlib.contextmanager
def forwarding(net):
    """The client's host reaches the backend, IPv4 by its default route."""
    with sysctls(net, FORWARDING):
        net.ip(CLIENT, f"-6 route add {BACKEND_ADDR[6]} via {LB_ADDR[6]}")
        try:
            yield
        finally:
            net.ip(CLIENT, f"-6 route del {BACKEND_ADDR[6]}")


@contextlib.contextmanager
def rules(net, text):
    """The load balancer's host has these nftables rules, which make it track connections."""
    with net.nft(LB, text):
        conntrack_lines(net)  # skips the test where the kernel lists none
        yield


@pytest.fixture
def firewall(net):
    with rules(net, STATEFUL):
        yield


def tracked(net, ports=(LISTEN, PORT)):
    """Entries of nf_conntrack for established connections to <ports>."""
    return [line for line in conntrack_lines(net)
            if re.search(rf"dport=({'|'.join(map(str, ports))}) ", line) and "ESTABLISHED" in line]


@pytest.mark.parametrize("family", [4, 6])
def test_a_graft_keeps_its_conntrack_entries_until_it_ends(grafting, net, firewall, family):
    g = grafting(family)
    with g.talk() as talk:
        for port, end in (LISTEN, talk.client.getsockname()), (PORT, talk.server.getpeername()):
            entry, = tracked(net, [port])
            assert f"sport={end[1]} " in entry and "[ASSURED]" in entry
        talk.exchange(100000)
        g.end(talk)
    wait_until(lambda: not tracked(net), 5, lambda: "\n".join(tracked(net)))


def connect_as_container(net, family, port):
    """
    Connects from this port of the client's host directly to the backend, through NAT. Returns the
    source port that the backend sees.
    """
    def listen():
        return socket.create_server((BACKEND_ADDR[family], PORT),
                                    family=socket.AF_INET6 if family == 6 else socket.AF_INET)

    def connect():
        return socket.create_connection((BACKEND_ADDR[family], PORT), 3 * PATIENCE,
                                        (CLIENT_ADDR[family], port))
    with net.call(BACKEND, listen) as listener, net.call(CLIENT, connect), \
            listener.accept()[0] as server:
        return server.getpeername()[1]


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("when", ["from the start", "later"])
def test_nat_never_uses_the_port_of_a_graft(grafting, net, family, when):
    with contextlib.ExitStack() as stack:
        stack.enter_context(forwarding(net))
        if when == "from the start":
            stack.enter_context(rules(net, MASQUERADE))
        g = grafting(family)
        with g.talk() as talk:
            port = talk.server.getpeername()[1]
            if when == "later":
                stack.enter_context(rules(net, MASQUERADE))
                connect_as_container(net, family, 1)  # from now on the table has entries
                wait_until(lambda: tracked(net, [PORT]), 5, "the graft has an entry")
            assert connect_as_container(net, family, port) != port
            talk.exchange(100000)
            g.end(talk)


def test_ports_on_nat_have_entries_only_where_the_host_may_masquerade(daemon, net, firewall):
    def entries():
        return "\n".join(conntrack_lines(net)).count(f"dport={back} ")

    def add(chain):
        run(*net.inside(LB), "nft", "-f", "-", stdin=f"table inet l4e {{\n{chain}\n}}\n")
        wait_followed(d.pid)

    def on_nat():
        """A flow on the path nat that the daemon has taken over."""
        flow = site.open()
        wait_until(lambda: any(f"sport={flow.client.getsockname()[1]} " in entry
                               for entry in tracked(net, [front])), 5, "the flow is taken over")
        return flow
    front, back = LISTEN + 20, PORT + 20
    d = daemon({"graft": NO_LEASE,
                "rules": [rule("r", endpoint(LB_ADDR[4], front), [endpoint(BACKEND_ADDR[4], back)],
                               acceleration="nat")]})
    with forwarding(net), graft.Site(d, (LB_ADDR[4], front), (BACKEND_ADDR[4], back)) as site:
        lanes.skip_without(lanes.NAT, d.start())
        on_nat().close()
        add("chain harmless {\n}")  # ends the claims from before the daemon's first look
        on_nat().close()
        graft.wait_empty(d)
        before = entries()
        flows = [site.open() for _ in range(100)] + [on_nat()]
        assert entries() <= before
        assert {f["carrier"] for f in d.live_flows()} == {"nat"}
        add(MASQUERADE)
        wait_until(lambda: len(tracked(net, [back])) == len(flows), 5, "all ports are held")
        for flow in flows:
            flow.close()
        wait_until(lambda: not tracked(net, [front, back]), 5, "no entry stays")


def test_the_conntrack_entries_of_a_graft_survive_a_kill(grafting, net, firewall):
    g = grafting()
    with g.talk() as talk:
        g.daemon.crash()
        assert len(tracked(net)) == 2
        talk.exchange(1000)
        talk.finish()
    assert len(tracked(net)) == 2
    g.daemon.start()
    wait_until(lambda: not tracked(net), 5, lambda: "\n".join(tracked(net)))


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("which", LOCAL)
def test_flows_with_local_peers_are_grafted_behind_a_firewall(grafting, net, firewall, which,
                                                              family):
    listen, backend, sides = local_sides(which, family)
    g = grafting(listen=listen, backend=backend)
    with g.talk(**sides) as talk:
        talk.exchange(3 << 20)
        g.end(talk)
    wait_until(lambda: not tracked(net), 5, lambda: "\n".join(tracked(net)))


@pytest.fixture
def far_ahead(daemon, net, firewall, family):
    """A grafted flow whose sequence numbers are beyond every window that conntrack has seen."""
    d = daemon({"rules": [rule("r", endpoint(LB_ADDR[family], LISTEN),
                               [endpoint(BACKEND_ADDR[family], PORT)], acceleration="graft",
                               timeouts={"idle_ms": 4000})]}).start()
    with graft.Site(d, (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], PORT)) as site:
        flow = site.graft()
        for _ in range(100):
            flow.ping(30000)
        yield d, flow


@pytest.mark.parametrize("family", [4, 6])
def test_a_graft_that_is_killed_resets_both_ends_through_a_firewall(net, far_ahead):
    d, flow = far_ahead
    d.ctl("kill", "--rule", "r")
    graft.wait_reset(flow.client, 2)
    graft.wait_reset(flow.server, 2)
    assert not tracked(net)


@pytest.mark.parametrize("family", [4, 6])
def test_a_graft_that_is_idle_closes_both_ends_through_a_firewall(far_ahead):
    d, flow = far_ahead
    for end in flow.client, flow.server:
        end.settimeout(20)
        assert not end.recv(1)
    assert d.wait_flows(1)[0]["reason"] == "idle"
