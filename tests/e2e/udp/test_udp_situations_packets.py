# SPDX-License-Identifier: MIT
"""
The situations 6 to 11 (see test_udp_situations.py): fragments, checksums, empty datagrams, and many
datagrams in one packet. Each is tried in both directions, on every path and with both families.
"""
import contextlib
import itertools
import signal
import socket
import struct
import sys

import pytest

from lbtest.grafting import endpoint, mtu, offloads
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB
from lbtest.process import PATIENCE
from lbtest.scenarios import scenarios_of, udp_packets
from lbtest.scenarios.udp_packets import LARGEST, UNFRAGMENTED, Flow
from lbtest.settling import wait_followed
from lbtest.udp import BACK, LISTEN, RELAY, WAIT, open_socket, unique

globals().update(scenarios_of(udp_packets))

pytestmark = [pytest.mark.whole, pytest.mark.parametrize("family", [4, 6])]
UDP_SEGMENT = 103


def test_6_a_datagram_that_lacks_a_fragment_does_not_arrive_at_all(udp, family):
    flow = Flow(udp, family)
    for way in flow.ways:
        for order in (0, 1), (0, 2), (1, 2):
            way.wire.send_fragments(unique(3000), 1200, order)
        way.check_nothing_came()
    flow.check_path()


def test_6_a_datagram_that_is_too_large_for_ipv4_is_dropped_and_not_cut(udp, family):
    """The client has <family>, and the backend the other one."""
    server, = udp.serve(1, 10 - family)
    udp.start(udp.rule(family=family, back=(udp.backend(0, 10 - family),)))
    client = udp.client(family)
    peer = client.ask(unique(LARGEST[4])).peer
    if family == 6:
        client.send(unique(LARGEST[4] + 1))
    else:
        server.socket.sendto(unique(LARGEST[4] + 1), peer)
    udp.wait_metric("l4lb_udp_dropped_total", 1, reason="unsent")
    assert client.ask().peer == peer and len(udp.seen) == 2


def test_7_fragments_arrive_in_any_order_and_with_a_tiny_last_one(udp, family):
    flow = Flow(udp, family)
    for way in flow.ways:
        for last, order in itertools.product((1, 2, 3), itertools.permutations(range(3))):
            data = unique(2 * 1200 - 8 + last)
            way.wire.send_fragments(data, 1200, order)
            assert way.receive() == data
    flow.check_path()


def test_7_a_later_fragment_that_looks_like_a_datagram_of_the_flow_is_none(udp, family):
    flow = Flow(udp, family)
    for way in flow.ways:
        for order in (0, 1), (1, 0):
            data = unique(1200 - 8) + way.wire.datagram(b"payload, and no datagram")
            way.wire.send_fragments(data, 1200, order)
            assert way.receive() == data
        way.check_nothing_came()


@pytest.mark.parametrize("side", [BACKEND, CLIENT])
def test_8_a_datagram_is_fragmented_for_a_smaller_mtu_towards_the(udp, family, side):
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    peer = client.ask().peer
    edge = UNFRAGMENTED[family] - 200
    with mtu(udp.net, [side], 1300):
        wait_followed(udp.daemon.pid)  # until then, the program goes by the old MTU
        for size in edge, edge + 1, UNFRAGMENTED[family], 5000:
            assert client.ask(unique(size)).peer == peer
        udp.check_path(client)


def test_10_an_empty_datagram_begins_a_flow_and_passes_both_ways(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    assert len({client.ask(data).peer for data in (b"", b"", b"x", b"")}) == 1
    udp.check_path(client)
    before = udp.through_sockets()
    client.ask(b"")
    assert udp.through_sockets() - before == (2 if udp.path == RELAY else 0)


GRO = {"segment": (), "gro": ("gro", "rx-udp-gro-forwarding"), "gro_list": ("gro", "rx-gro-list")}


@pytest.mark.parametrize("how", ["segment", pytest.param("gro", marks=pytest.mark.long),
                                 "gro_list"])
def test_11_datagrams_in_one_packet_keep_their_borders_and_are_counted(udp, family, how):
    # The senders may use UDP_SEGMENT. The load balancer's devices still compute each checksum.
    udp.enter(offloads(udp.net, "on", "tx", sides=(CLIENT, BACKEND)))
    if GRO[how]:
        udp.enter(offloads(udp.net, "off", "tx-udp-segmentation", sides=(CLIENT, BACKEND)))
        udp.enter(offloads(udp.net, "on", *GRO[how], sides=(LB,)))
    flow = Flow(udp, family)
    bursts = [[unique(size) for _ in range(count)] + [unique(last)]
              for size, count, last in ((1200, 40, 1200), (1200, 9, 17), (33, 20, 1))]
    for way, burst in itertools.product(flow.ways, bursts):
        # The program leaves to the sockets what may be a list of packets.
        with contextlib.nullcontext() if GRO[how] else flow.on_its_path():
            way.socket.sendmsg(burst, [(socket.IPPROTO_UDP, UDP_SEGMENT,
                                        struct.pack("H", len(burst[0])))], 0, way.wire.to)
            assert [way.receive() for _ in burst] == burst
    udp.daemon.ctl("kill", "--rule", "u")
    line, sent = udp.line_of(flow.client), sum(bursts, [s.data for s in flow.before])
    assert int(line["up"]) == int(line["down"]) == len(b"".join(sent))
    assert int(line["datagrams_up"]) == int(line["datagrams_down"]) == len(sent)


def test_a_datagram_with_its_last_hop_used_up_arrives(udp, family):
    """It has reached the address that it was sent to."""
    flow = Flow(udp, family)
    option = {4: (socket.IPPROTO_IP, socket.IP_TTL),
              6: (socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS)}[family]
    for way in flow.ways:
        way.socket.setsockopt(*option, 1)
        way.socket.sendto(b"near", way.wire.to)
        assert way.receive() == b"near"


def test_traffic_class_and_ecn_pass_both_ways(udp, family):
    """QUIC needs the ECN bits (RFC 9000, 13.4)."""
    level, name, ask = {
        4: (socket.IPPROTO_IP, socket.IP_TOS, socket.IP_RECVTOS),
        6: (socket.IPPROTO_IPV6, socket.IPV6_TCLASS, socket.IPV6_RECVTCLASS),
    }[family]
    back = udp.enter(open_socket(udp.net, BACKEND, BACKEND_ADDR[family], BACK))
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    for sock in back, client.socket:
        sock.setsockopt(level, ask, 1)
        sock.settimeout(WAIT * PATIENCE)
    for tos in 0xba, 0x01, 0x03, 0:
        to = client.to
        for sender, receiver in (client.socket, back), (back, client.socket):
            sender.setsockopt(level, name, tos)
            sender.sendto(b"marked", to)
            _, control, _, to = receiver.recvmsg(100, 100)
            assert int.from_bytes(control[0][2], sys.byteorder) == tos


def test_a_datagram_to_all_hosts_begins_no_flow(udp, family):
    """Each load balancer on the link would answer it."""
    udp.serve(1, family)
    udp.start(udp.rule(listen=endpoint({4: "0.0.0.0", 6: "::"}[family], LISTEN), family=family))
    client = udp.client(family)
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
    client.socket.sendto(b"all", ({4: "10.81.0.255", 6: "ff02::1"}[family], LISTEN))
    udp.wait_metric("l4lb_udp_dropped_total", 1, reason="address")
    assert [client.ask()] == udp.seen


@pytest.mark.parametrize("udp_path", [RELAY])
def test_answers_that_wait_together_keep_their_borders_and_order(udp, family):
    server, = udp.serve(1, family)
    d = udp.start(udp.rule(family=family))
    client = udp.client(family)
    peer = client.ask().peer
    sizes = [100] * 70 + [60, 100, 0, 0, 1232, 1232, 1233, 1233, 30, 30]
    answers = [unique(size) if size else b"" for size in sizes]
    d.process.signal(signal.SIGSTOP)
    try:
        for answer in answers:
            server.socket.sendto(answer, peer)
    finally:
        d.process.signal(signal.SIGCONT)
    assert [client.receive() for _ in answers] == answers
    udp.wait_metric("l4lb_udp_datagrams_total", 1 + len(answers), direction="down")
