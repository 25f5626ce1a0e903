# SPDX-License-Identifier: MIT
"""UDP in situations that have troubled the users of other load balancers."""
import pytest

from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.udp import BACK, LISTEN, STAYS, WAIT, silent, unique
from lbtest.udp_wire import Stream, Wire, crowd, member

ANY = {4: "0.0.0.0", 6: "::"}
INNER = {4: "10.81.1.1", 6: "fd81:1::1"}  # the load balancer's address towards the backends


def add(udp, side, what, text):
    """Adds a route or an address until the end of the test."""
    udp.net.ip(side, f"{what} add {text}")
    udp.at_end(udp.net.ip, side, f"{what} del {text}")


def chain(udp, backends, family=4):
    """Rules on all addresses, one for each of <backends>."""
    return [udp.rule(f"u{n}", endpoint(ANY[family], LISTEN + n), [backend])
            for n, backend in enumerate(backends)]


@pytest.mark.parametrize("source", [INNER[6], "::"])
def test_no_answer_goes_to_a_listener_of_the_daemon(udp, source):
    udp.serve(1, 6)
    udp.start(*chain(udp, [udp.backend(0, 6)], 6))
    client = udp.client(6)
    Wire(udp, CLIENT, (source, LISTEN), client.to).send(b"again")
    udp.wait_metric("l4lb_udp_dropped_total", 1, reason="address")
    assert [client.ask()] == udp.seen


@pytest.mark.parametrize("family, rules", [(4, 1), (6, 2)])
def test_a_datagram_passes_a_circle_of_rules_once(udp, family, rules):
    backends = [endpoint(INNER[family], LISTEN + (n + 1) % rules) for n in range(rules)]
    d = udp.start(*chain(udp, backends, family))
    udp.client(family).send()
    udp.wait_metric("l4lb_udp_dropped_total", 1, reason="address")
    assert len(d.live_flows()) == rules


def test_a_rule_may_be_the_backend_of_another(udp):
    udp.serve(1)
    udp.start(*chain(udp, [endpoint(INNER[4], LISTEN + 1), udp.backend(0)]))
    client = udp.client()
    assert client.ask().peer == client.ask().peer


@pytest.mark.parametrize("family, prefix, addr", [(4, "10.90.0.0/24", "10.90.0.5"),
                                                  (6, "fd90::/64", "fd90::5")])
def test_an_address_of_a_local_prefix_answers(udp, family, prefix, addr):
    udp.serve(1, family)
    add(udp, LB, "route", f"local {prefix} dev lo")
    add(udp, CLIENT, "route", f"{prefix} via {LB_ADDR[family]}")
    udp.start(*chain(udp, [udp.backend(0, family)], family))
    client = udp.client(family, to=addr)
    client.ask()
    client.ask(unique(3000))
    udp.check_path(client)


@pytest.mark.parametrize("has_answered", [False, True])
def test_clients_that_keep_asking_eject_a_silent_backend(udp, has_answered):
    first, second = udp.serve(2)
    udp.enter(crowd(udp.net))
    udp.start(udp.rule(back=(0, 1), balance="first", backend_connection_limit=99,
                       udp={"answers": 2}, timeouts={"idle_ms": 500},
                       passive_health={"failures": 2}))
    clients = [udp.client(addr=member(number)) for number in range(2)]
    if has_answered:
        assert [client.ask().backend for client in clients] == [0, 0]
    first.answer = silent
    for stream in [Stream(client) for client in clients]:
        stream.wait_at(second)


def test_only_a_flow_without_answers_follows_the_new_source_of_its_route(udp):
    udp.server(0)
    collector = udp.server(1, answer=silent)
    udp.start(udp.rule(), udp.rule("one_way", listen=1, back=(1,)))
    talker, stream = Stream(udp.client()), Stream(udp.client(listen=1))
    stream.wait_at(collector)
    talker.wait_at(udp.servers[0])
    add(udp, LB, "addr", "10.81.1.7/24 dev lb1")
    add(udp, LB, "route", f"{BACKEND_ADDR[4]} dev lb1 src 10.81.1.7")
    wait_until(lambda: collector.seen[-1].peer[0] == "10.81.1.7", STAYS + 2 * WAIT,
               "the stream has moved")
    stream.finish()
    talker.finish()
    assert len({seen.peer for seen in udp.servers[0].seen}) == 1


def test_answers_that_wait_for_vanished_clients_block_no_other(udp):
    server = udp.server()
    udp.start(udp.rule())
    udp.at_end(udp.net.ip, LB, "neigh flush dev lb0 nud incomplete nud failed")
    client = udp.client()
    for host in range(200, 250):
        data = unique()
        Wire(udp, CLIENT, (f"10.81.0.{host}", 5000), client.to).send(data)
        peer = udp.wait_seen(data).peer
        for _ in range(110):
            server.socket.sendto(bytes(1400), peer)
        client.ask()


def test_a_policy_rule_for_udp_decides_the_source(udp):
    udp.serve()
    add(udp, LB, "addr", "10.81.1.7/24 dev lb1")
    add(udp, LB, "route", f"{BACKEND_ADDR[4]} dev lb1 src 10.81.1.7 table 77")
    add(udp, LB, "rule", f"ipproto udp dport {BACK} table 77")
    udp.start(udp.rule())
    assert udp.client().ask().peer[0] == "10.81.1.7"


def test_a_link_local_backend_is_reached_from_its_own_link(udp):
    for side, text in ((LB, "fe80::a/64 dev lb0"), (LB, "fe80::b/64 dev lb1"),
                       (BACKEND, "fe80::c/64 dev eth0")):
        udp.net.ip(side, f"addr add {text} nodad")
        udp.at_end(udp.net.ip, side, f"addr del {text}")
    udp.server(0, 6, addr="::")
    udp.start(udp.rule(family=6, back=[f"[fe80::c%lb1]:{BACK}"]))
    client = udp.client(6)
    assert client.ask().peer == client.ask().peer
