# SPDX-License-Identifier: MIT
"""
Situations in which load balancers are known to go wrong with UDP, each on every path. This file has
those about flows, ports and backends; test_udp_situations_packets.py has those about packets. The
situations are numbered from 1 to 23 over both files.
"""
import os
import signal
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest.backends import Backend
from lbtest.grafting import LB_BACK_ADDR, endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.scenarios import scenarios_of, udp_flows
from lbtest.scenarios.udp_flows import CHECK, DNS, FAMILIES, HOUR, PORT, Checked, ports
from lbtest.udp import BACK, LISTEN, RELAY, WAIT, counter, open_socket, silent, unique
from lbtest.udp_wire import Stream, crowd, every_icmp_error, member, send_as

globals().update(scenarios_of(udp_flows))
pytestmark = pytest.mark.whole


def address(udp, side, device, addr):
    """Gives an interface one more address for the time of the test."""
    # The kernel does not choose a deprecated IPv6 address as a source.
    text = f"{addr}/64 dev {device}" if ":" in addr else f"{addr}/24 dev {device}"
    udp.net.ip(side, f"addr add {text}" + (" nodad preferred_lft 0" if ":" in addr else ""))
    udp.at_end(udp.net.ip, side, f"addr del {text}")
    return addr


# --- 1 to 3: backends come and go under a stream --------------------------------------------------


def test_2_without_a_backend_nothing_is_sent_and_later_the_stream_resumes(udp):
    only = Checked(udp, 0)
    udp.start(udp.rule(health_check=CHECK))
    client = udp.client()
    client.tell()
    udp.check_path(client, echoed=False)
    only.go_down()
    udp.check_refused(client, "no_backend")
    stream = Stream(client)
    only.come_back()
    stream.wait_at(only.server)
    stream.close()
    client.tell()
    udp.check_path(client, echoed=False)


@FAMILIES
def test_2_a_removed_rule_sends_nothing_and_its_stream_resumes_when_it_is_back(udp, family):
    old, new = udp.serve(2, family)
    other = udp.rule("other", listen=1, back=(1,), family=family)
    udp.start(udp.rule(family=family), other)
    client = udp.client(family)
    client.ask()
    udp.check_path(client)
    udp.reload(other)
    assert udp.line_of(client)["reason"] == "drained"
    count = len(old.seen)
    udp.check_closed(client)
    udp.reload(udp.rule(back=(1,), family=family), other)
    assert client.ask().backend == new.number
    udp.check_path(client)
    assert len(old.seen) == count


def test_3_a_drain_moves_a_stream_at_its_deadline_and_loses_no_datagram(udp):
    first, second = udp.serve(2, answer=silent)
    d = udp.start(udp.rule(back=(0, 1), balance="first", backend_connection_limit=10))
    client = udp.client()
    stream = Stream(client)
    stream.wait_at(first)
    d.ctl("drain", "u", udp.backend(0), "--deadline", "never")
    assert udp.client().tell().backend == 1
    stream.wait_at(first)
    begin = time.monotonic()
    d.ctl("drain", "u", udp.backend(0), "--deadline", "500ms")
    stream.wait_at(second)
    assert time.monotonic() - begin >= 0.5
    backends = stream.finish()
    assert backends == sorted(backends) and udp.line_of(client)["reason"] == "drained"
    udp.check_path(client, echoed=False)


# --- 4, 5: few senders, several addresses ---------------------------------------------------------


@FAMILIES
def test_4_each_datagram_of_one_sender_is_balanced_with_one_port_for_each_backend(udp, family):
    udp.serve(2, family)
    udp.start(udp.rule(back=({"addr": udp.backend(0, family), "weight": 2}, 1), family=family,
                       udp={"per_datagram": True}))
    client = udp.client(family)
    seen = [client.ask() for _ in range(60)]
    assert Counter(s.backend for s in seen) == {0: 40, 1: 20}
    assert len({(s.backend, s.peer) for s in seen}) == 2
    udp.check_path(client, RELAY)


@pytest.mark.parametrize("family", [4, 6])
def test_5_the_answer_comes_from_the_address_that_was_asked(udp, family):
    second = address(udp, LB, "lb0", {4: "10.81.0.11", 6: "fd81::11"}[family])
    udp.serve(1, family)
    udp.start(udp.rule(listen=endpoint({4: "0.0.0.0", 6: "::"}[family], LISTEN), family=family))
    # Clients of NTP and IKE send from the port that they send to.
    client, peers = udp.client(family, port=LISTEN), set()
    for addr in [LB_ADDR[family], second] * 2:
        client.to = addr, LISTEN
        peers.add(client.ask().peer)
        udp.check_path(client)
    assert len(peers) == 2


def test_5_a_client_with_a_link_local_address_is_answered(udp):
    own, other = address(udp, LB, "lb0", "fe80::11"), address(udp, CLIENT, "eth0", "fe80::12")
    udp.serve(1, 6)
    udp.start(udp.rule(listen=f"[::]:{LISTEN}", family=6))
    for to in own, LB_ADDR[6]:
        client = udp.client(6, to=to)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        for data in unique(), unique(), unique(3000):
            send_as(client, other, data)
            assert client.receive() == data
    assert len({s.peer for s in udp.seen}) == 2


# --- 12, 13: silence, and answers that come late --------------------------------------------------


@pytest.mark.parametrize("talker", ["backend", pytest.param("client", marks=pytest.mark.long)])
def test_12_either_direction_keeps_a_flow(udp, talker):
    idle = PATIENCE
    udp.serve(2, answer=silent)
    udp.start(udp.rule(back=(0, 1), timeouts={"idle_ms": idle * 1000}))
    client = udp.client()
    first = client.tell()
    server = udp.servers[first.backend]
    for _ in range(15):
        time.sleep(idle / 10)
        if talker == "client":
            client.tell()
        else:
            server.socket.sendto(b"news", first.peer)
            assert client.receive() == b"news"
    assert client.tell()[:2] == first[:2] and not udp.daemon.flows()
    udp.check_path(client, echoed=False)
    assert udp.line_of(client)["reason"] == "idle"


def test_12_by_default_a_flow_outlasts_ten_seconds_of_silence(udp):
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1)))
    client = udp.client()
    first = client.ask()
    time.sleep(11)
    udp.servers[first.backend].socket.sendto(b"news", first.peer)
    assert client.receive() == b"news" and client.ask()[:2] == first[:2]
    udp.check_path(client)


@FAMILIES
@pytest.mark.parametrize("answers", ["any", 1])
def test_13_all_of_many_answers_to_one_datagram_arrive(udp, family, answers):
    many = [unique() for _ in range(100)]
    udp.serve(1, family, answer=lambda _: many)
    udp.start(udp.rule(family=family, udp={"answers": answers, "rest_ms": HOUR}))
    client = udp.client(family)
    client.send()
    assert sorted(client.receive() for _ in many) == sorted(many)


def test_13_a_port_changes_hands_when_it_has_rested(udp):
    udp.serve()
    udp.start(udp.rule(udp={**DNS, "rest_ms": 400}), udp=ports(1))
    first, second = udp.client(), udp.client()
    begin = time.monotonic()
    peer = first.ask().peer
    wait_until(lambda: second.send() and second.has_mail(0.02), WAIT, "the next client is served")
    assert time.monotonic() - begin >= 0.4
    assert udp.seen[1].peer == peer and not first.has_mail()


def test_13_answers_that_wait_for_a_stalled_daemon_reach_their_own_client(udp):
    """They came in time, but the rest is over when the daemon reads them."""
    rest = 2 * PATIENCE
    server, = udp.serve()
    d = udp.start(udp.rule(udp={**DNS, "rest_ms": rest * 1000}), udp=ports(1))
    first, second = udp.client(), udp.client()
    peer = first.ask().peer
    udp.wait_ends("done", 1)
    d.process.signal(signal.SIGSTOP)
    late = [unique() for _ in range(200)]
    for data in late:
        server.socket.sendto(data, peer)
    asked = [second.send() for _ in range(200)]
    time.sleep(rest)
    d.process.signal(signal.SIGCONT)
    assert sorted(first.receive() for _ in late) == sorted(late)
    while second.has_mail():
        assert second.receive() in asked


# --- 14, 15: the daemon changes, and flows begin at once ------------------------------------------


@pytest.mark.parametrize("change", ["a_reload", "an_upgrade", "a_kill"])
def test_14_flows_keep_backend_and_port_through(udp, change):
    udp.serve(3)
    d = udp.start(udp.rule(back=(0, 1, 2)))
    clients = [udp.client() for _ in range(6)]
    before = [c.ask()[:2] for c in clients]
    if change == "a_reload":
        udp.reload(udp.rule(back=(2, 1, 0), balance="least_connections"))
    elif change == "an_upgrade":
        udp.upgrade()
    else:
        # The first answer may arrive before the daemon has given the flow to the kernel.
        for client in clients:
            udp.check_path(client)
        d.crash()
        if udp.path != RELAY:
            assert [c.ask()[:2] for c in clients] == before
        d.start()
    assert [c.ask()[:2] for c in reversed(clients)] == before[::-1]
    assert udp.client().ask()[:2] not in before
    udp.check_path(clients[0])


@pytest.mark.parametrize("answers", ["any", 1])
def test_15_two_first_datagrams_from_two_processors_make_one_flow(udp, answers):
    udp.serve(2, answer=silent)
    udp.start(udp.rule(back=(0, 1), udp={"answers": answers}))
    cpus, both = sorted(os.sched_getaffinity(0)), threading.Barrier(2)

    def send(client, cpu):
        os.sched_setaffinity(0, [cpu])
        both.wait()
        return client.send()
    with ThreadPoolExecutor(2) as pool:
        for client in [udp.client() for _ in range(50)]:
            asked = list(pool.map(send, [client] * 2, (cpus[0], cpus[-1])))
            one, other = map(udp.wait_seen, asked)
            assert one[:2] == other[:2]
            for data in asked:
                udp.servers[one.backend].socket.sendto(data, one.peer)
            assert {client.receive(), client.receive()} == set(asked)
    udp.wait_metric("l4lb_connections_total", 50)
    udp.wait_ends("done", 50 if answers == 1 else 0)


# --- 16, 17: ports and the table ------------------------------------------------------------------


@pytest.mark.parametrize("reason,room", [("no_port", ports(8)), ("full", {"max_flows": 8})],
                         ids=["ports", "table"])
def test_16_new_flows_are_refused_and_living_ones_stay_with_full(udp, reason, room):
    udp.serve()
    udp.start(udp.rule(), udp=room)
    clients = [udp.client() for _ in range(8)]
    before = [c.ask() and c.ask().peer for c in clients]
    for late in [udp.client() for _ in range(3)]:
        udp.check_refused(late, reason)
        assert udp.line_of(late)["reason"] == reason
    assert [c.ask().peer for c in clients] == before and len(set(before)) == 8
    udp.check_path(clients[0])


def test_16_ports_are_drawn_at_random(udp):
    """Ports in order would help to forge DNS answers (RFC 5452)."""
    udp.serve()
    udp.start(udp.rule())
    drawn = [udp.client().ask().peer[1] for _ in range(100)]
    assert len({b - a for a, b in zip(drawn, drawn[1:])}) > 90
    assert 30 < sum(b > a for a, b in zip(drawn, drawn[1:])) < 70
    assert max(drawn) - min(drawn) > 15000


def test_a_new_client_gets_no_port_that_another_has_just_left(udp):
    udp.serve()
    udp.start(udp.rule(udp={"answers": 1, "rest_ms": 10}), udp=ports(400))
    old = {udp.client().ask().peer for _ in range(80)}
    udp.wait_ends("done", 80)
    time.sleep(0.05)  # the rest
    assert not old & {udp.client().ask().peer for _ in range(50)}


@FAMILIES
def test_17_the_port_of_another_program_is_not_used(udp, family):
    server, = udp.serve(1, family)
    own = LB_BACK_ADDR[family]
    others = [udp.enter(open_socket(udp.net, LB, addr, PORT + i))
              for i, addr in enumerate((own, {4: "0.0.0.0", 6: "::"}[family], "::"))]
    udp.start(udp.rule(family=family), udp=ports(4))
    client = udp.client(family)
    assert client.ask().peer == client.ask().peer == (own, PORT + 3)
    udp.check_refused(udp.client(family), "no_port")
    for i, other in enumerate(others):
        other.settimeout(WAIT * PATIENCE)
        server.socket.sendto(b"private", (own, PORT + i))
        assert other.recv(100) == b"private"
    udp.check_path(client)
    with pytest.raises(OSError, match="in use"):
        open_socket(udp.net, LB, own, PORT + 3)


# --- 18, 19: closed ports, and TCP ----------------------------------------------------------------


@pytest.mark.parametrize("family", [4, 6])
def test_18_a_closed_port_causes_another_try_and_counts_against_the_backend(udp, family):
    udp.enter(every_icmp_error(udp.net, BACKEND))
    udp.server(1, family)
    d = udp.start(udp.rule(back=(0, 1), family=family, balance="first", backend_connection_limit=9,
                           passive_health={"enabled": True, "failures": 2, "eject_ms": HOUR}))
    for up in 1, 0, 0, 0:
        client = udp.client(family)
        assert client.ask().backend == 1
        udp.wait_metric("l4lb_backend_health_status", up, backend=udp.backend(0, family))
    assert len(udp.seen) == 4
    assert d.metric("l4lb_backend_connect_failures_total", backend=udp.backend(0, family)) == 2
    udp.check_path(client)


def test_18_with_per_datagram_each_refused_datagram_goes_to_another_backend(udp):
    udp.enter(every_icmp_error(udp.net, BACKEND))
    udp.server(1)
    udp.start(udp.rule(back=(0, 1), udp={"per_datagram": True}))
    client = udp.client()
    assert len({client.ask().peer for _ in range(20)}) == 1 and len(udp.seen) == 20


def test_18_a_client_that_has_closed_its_port_does_not_count_against_the_backend(udp):
    udp.enter(every_icmp_error(udp.net, CLIENT))
    server, = udp.serve()
    d = udp.start(udp.rule())
    gone, other = udp.client(), udp.client()
    peer = gone.ask().peer
    other.ask()
    gone.socket.close()
    for _ in range(5):
        server.socket.sendto(b"news", peer)
        other.ask()
    assert not d.metric("l4lb_backend_connect_failures_total") and not d.flows()


def test_19_tcp_and_udp_on_the_same_addresses_and_ports_do_not_disturb_each_other(udp):
    def echo_stream(conn, _):
        conn.settimeout(None)
        while data := conn.recv(100):
            conn.sendall(data)
    udp.serve()
    udp.at_end(Backend(udp.net, BACK, echo_stream).close)
    tcp = udp.rule("t", protocol="tcp")
    d = udp.start(udp.rule(), tcp)
    with udp.net.connect(LB_ADDR[4], LISTEN, WAIT * PATIENCE) as conn:
        client = udp.client(port=conn.getsockname()[1])
        peer = client.ask().peer
        for _ in range(20):
            conn.sendall(b"t")
            assert client.ask().peer == peer and conn.recv(100) == b"t"
    assert d.wait_flows(1, "t")[0]["up"] == "20"
    assert client.ask().peer == peer
    udp.check_path(client)
    with udp.net.connect(LB_ADDR[4], LISTEN, WAIT * PATIENCE) as conn:
        udp.reload(tcp)
        conn.sendall(b"t")
        assert conn.recv(100) == b"t"


# --- 20 to 23: who the client and the backend are -------------------------------------------------


@FAMILIES
def test_20_source_hash_selects_one_backend_for_all_ports_and_rules_of_a_client(udp, family):
    udp.enter(crowd(udp.net))
    udp.serve(3, family)
    udp.start(*(udp.rule(f"u{i}", listen=i, back=back, family=family, balance="source_hash")
                for i, back in enumerate([(0, 1, 2), (2, 0, 1)])))
    selected = [{udp.client(family, listen, member(number, family)).ask().backend
                 for listen in (0, 0, 1, 1)} for number in range(24)]
    assert all(len(s) == 1 for s in selected) and len(set.union(*selected)) > 1


@FAMILIES
def test_21_a_client_that_changes_its_port_goes_on_with_source_hash(udp, family):
    udp.serve(3, family)
    udp.start(udp.rule(back=(0, 1, 2), family=family, balance="source_hash"))
    old = udp.client(family)
    first = old.ask()
    for _ in range(6):
        new = udp.client(family)
        seen = new.ask()
        assert seen.backend == first.backend and seen.peer != first.peer
    udp.check_path(new)
    # QUIC goes on using the old path until the new one is validated (RFC 9000, 9.3).
    udp.servers[first.backend].socket.sendto(b"old path", first.peer)
    assert old.receive() == b"old path" and not new.has_mail()


@FAMILIES
def test_22_an_answer_from_another_port_or_address_reaches_no_client(udp, family):
    second = address(udp, BACKEND, "eth0", {4: "10.81.1.12", 6: "fd81:1::12"}[family])
    udp.serve(2, family)
    udp.start(udp.rule(back=(0, 1), family=family))
    clients = [udp.client(family), udp.client(family)]
    first = clients[0].ask()
    clients[1].ask()
    for addr, port in (BACKEND_ADDR[family], 0), (second, BACK + first.backend):
        with open_socket(udp.net, BACKEND, addr, port) as stranger:
            stranger.sendto(b"strange", first.peer)
    udp.wait_metric("l4lb_udp_dropped_total", 2, reason="no_flow")
    for client in clients:
        udp.check_path(client)
        assert not client.has_mail()


@FAMILIES
@pytest.mark.parametrize("whose", ["ours", "the_clients"])
def test_23_the_address_that_a_backend_sees_is(udp, family, whose):
    if family == 6:
        udp.net.ip(BACKEND, f"route add fd81::/64 via {LB_BACK_ADDR[6]}")
        udp.at_end(udp.net.ip, BACKEND, "route del fd81::/64")
    udp.serve(1, family)
    udp.start(udp.rule(family=family, **({} if whose == "ours" else {"source": "client"})))
    client = udp.client(family)
    assert client.ask().peer[0] == (LB_BACK_ADDR if whose == "ours" else CLIENT_ADDR)[family]
    udp.check_path(client)
