# SPDX-License-Identifier: MIT
"""Sizes, fragments and checksums of datagrams. The numbers are those of test_udp_situations.py."""
import contextlib
import struct

import pytest

from ..grafting import endpoint
from ..net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from ..process import wait_until
from ..udp import BACK, LISTEN, RELAY, WAIT, Client, Server, echo, open_socket, silent, unique
from ..udp_wire import FAR, FAR_ADDR, Tap, Wire, every_icmp_error, far_host, summing_to_zero

LARGEST = {4: 65507, 6: 65527}
UNFRAGMENTED = {4: 1472, 6: 1452}


class Way:
    """One direction of an open flow. <leaving> are the addresses behind the load balancer."""

    def __init__(self, wire, sock, to_side, leaving, receive):
        self.wire, self.socket, self.to_side = wire, sock, to_side
        self.leaving, self.receive = leaving, receive

    def check_nothing_came(self):
        data = unique()
        self.wire.send(data)
        assert self.receive() == data


class Flow:
    """An open flow to a silent backend, with both of its <ways>."""

    def __init__(self, udp, family):
        self.udp = udp
        server, = udp.serve(1, family)
        udp.start(udp.rule(family=family))
        self.client = client = udp.client(family)
        self.peer = client.ask().peer
        udp.check_path(client)
        server.answer = silent
        self.before = list(udp.seen)  # each was echoed
        self._taken = len(self.before)
        front, back = (CLIENT_ADDR[family], client.port), (BACKEND_ADDR[family], BACK)
        self.ways = [Way(Wire(udp, CLIENT, front, client.to), client.socket, BACKEND,
                         (self.peer, back), self._at_backend),
                     Way(Wire(udp, BACKEND, back, self.peer), server.socket, CLIENT,
                         (client.to, front), client.receive)]

    def _at_backend(self):
        wait_until(lambda: len(self.udp.seen) > self._taken, WAIT, "the backend gets a datagram",
                   every=0.001)
        seen = self.udp.seen[self._taken]
        self._taken += 1
        assert seen.peer == self.peer
        return seen.data

    @contextlib.contextmanager
    def on_its_path(self):
        """On a path of the kernel, no datagram of this context may pass a socket."""
        before = self.udp.through_sockets()
        yield
        assert (self.udp.through_sockets() > before) == (self.udp.path == RELAY)

    def check_path(self):
        """Nothing has taken the flow off its path."""
        self.udp.servers[0].answer = echo
        assert self.client.ask().peer == self.peer
        self.udp.check_path(self.client)


def test_6_datagrams_of_every_size_arrive_whole_and_from_one_port(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    edge = UNFRAGMENTED[family]
    for first in 1, LARGEST[family]:
        client = udp.client(family)
        sizes = first, edge, edge + 1, 4000, 20, 32768, LARGEST[family], 21
        assert len({client.ask(unique(size)).peer for size in sizes}) == 1
        udp.check_path(client)


@pytest.mark.parametrize("side", [BACKEND, CLIENT])
def test_8_after_a_routers_too_big_datagrams_are_fragmented_towards_the(udp, family, side):
    udp.enter(far_host(udp.net, side, 1300))
    udp.enter(every_icmp_error(udp.net, side))
    places = {CLIENT: (CLIENT, CLIENT_ADDR[family]), BACKEND: (BACKEND, BACKEND_ADDR[family]),
              side: (FAR, FAR_ADDR[family])}
    back = open_socket(udp.net, *places[BACKEND], BACK)
    udp.at_end(Server(back, 0, udp.seen, echo).close)
    udp.start(udp.rule(family=family, back=[endpoint(places[BACKEND][1], BACK)]))
    client = Client(udp, udp.enter(open_socket(udp.net, *places[CLIENT])),
                    (LB_ADDR[family], LISTEN))
    peer = client.ask().peer
    udp.check_path(client)
    # The router drops the first one, and tells its sender.
    wait_until(lambda: client.send(unique(1400)) and client.has_mail(0.2), WAIT, "one arrives")
    last = client.send()
    while client.receive() != last:
        pass
    assert {client.ask(unique(1400)).peer for _ in range(5)} == {peer}


def test_9_a_sum_that_comes_out_as_0_is_sent_as_ffff(udp, family):
    flow = Flow(udp, family)
    for way in flow.ways:
        tap, data = Tap(udp, way.to_side, family), summing_to_zero(*way.leaving)
        with flow.on_its_path():
            way.wire.send(data)
            assert tap.checksum_of(data) == 0xffff and way.receive() == data
            data = summing_to_zero(way.wire.source, way.wire.to)
            way.wire.send(data)
            assert way.receive() == data
    flow.check_path()


def test_9_a_datagram_without_a_checksum_passes_in_ipv4_only(udp, family):
    """It leaves with 0 or with the right sum: its receiver takes no other."""
    flow = Flow(udp, family)
    for way in flow.ways:
        data = unique()
        with flow.on_its_path():
            way.wire.send(data, checksum=0)
            if family == 4:
                assert way.receive() == data
            else:
                udp.damaged.append(data)
            way.check_nothing_came()
    flow.check_path()


def test_9_a_damaged_datagram_does_not_get_a_right_checksum(udp, family):
    flow = Flow(udp, family)
    for way in flow.ways:
        for size in 20, 1000:
            data = unique(size)
            right, = struct.unpack_from("!H", way.wire.datagram(data), 6)
            udp.damaged.append(b"?" + data[1:])
            way.wire.send(udp.damaged[-1], checksum=right)
        way.check_nothing_came()
    flow.check_path()
