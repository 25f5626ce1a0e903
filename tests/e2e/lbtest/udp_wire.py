# SPDX-License-Identifier: MIT
"""UDP packets made by hand, for what no socket would send; and senders that never pause."""
import contextlib
import itertools
import socket
import struct
import threading

from .grafting import sysctls
from .net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB
from .process import PATIENCE, run, wait_until
from .udp import FAMILY, WAIT, family_of, unique

CROWD = {4: "10.82.0.0/15", 6: "fd82::/32"}
FAR, FAR_ADDR = "far", {4: "10.81.2.2", 6: "fd81:2::2"}
_IP_PKTINFO, _FRAGMENT_HEADER = 8, 44
_idents = itertools.count(1)


def _packed(addr):
    return socket.inet_pton(FAMILY[family_of(addr)], addr)


class Wire:
    """Sends packets from <source> to <to>, both (address, port), out of the namespace <side>."""

    def __init__(self, site, side, source, to):
        self.source, self.to, self.family = source, to, family_of(to[0])
        self._addresses = _packed(source[0]) + _packed(to[0])
        self._socket = site.enter(site.net.call(side, socket.socket, FAMILY[self.family],
                                                socket.SOCK_RAW, socket.IPPROTO_RAW))

    def header(self, data, checksum):
        return struct.pack("!4H", self.source[1], self.to[1], 8 + len(data), checksum)

    def datagram(self, data, checksum=None):
        """<data> behind a UDP header, by default with the right checksum."""
        if checksum is None:
            checksum = checksum_of(self.source, self.to, data) or 0xffff
        return self.header(data, checksum) + data

    def _send(self, body, protocol=socket.IPPROTO_UDP, ident=0, place=0):
        if self.family == 4:  # the kernel fills in the header's length and checksum
            head = struct.pack("!BBHHHBBH", 0x45, 0, 0, ident, place, 64, protocol, 0)
        else:
            head = struct.pack("!IHBB", 6 << 28, len(body), protocol, 64)
        self._socket.sendto(head + self._addresses + body, (self.to[0], 0))

    def send(self, data, checksum=None):
        self._send(self.datagram(data, checksum))

    def send_fragments(self, data, size, order):
        """Cuts the datagram into pieces of <size> bytes, and sends those with these numbers."""
        whole, ident = self.datagram(data), next(_idents)
        for at in (number * size for number in order):
            piece, more = whole[at:at + size], at + size < len(whole)
            if self.family == 4:
                self._send(piece, ident=ident, place=more << 13 | at // 8)
            else:
                head = struct.pack("!BxHI", socket.IPPROTO_UDP, at | more, ident)
                self._send(head + piece, _FRAGMENT_HEADER)


def checksum_of(source, to, data):
    """The checksum of RFC 768, before 0 is replaced with 0xffff."""
    length = 8 + len(data)
    words = (_packed(source[0]) + _packed(to[0]) +
             struct.pack("!5H", socket.IPPROTO_UDP, length, source[1], to[1], length) +
             data + b"\0" * (len(data) % 2))
    return -int.from_bytes(words, "big") % 0xffff


def summing_to_zero(source, to):
    """A payload whose checksum comes out as 0 between these two (address, port)."""
    data = unique(16)
    return data + struct.pack("!H", checksum_of(source, to, data + b"\0\0"))


class Tap:
    """Sees the UDP headers that arrive in a namespace."""

    def __init__(self, site, side, family):
        self._socket = site.enter(site.net.call(side, socket.socket, FAMILY[family],
                                                socket.SOCK_RAW, socket.IPPROTO_UDP))
        self._socket.settimeout(WAIT * PATIENCE)

    def checksum_of(self, data):
        """Waits for the datagram with this payload, and returns its checksum field."""
        while True:
            packet = self._socket.recv(65536)
            if packet.endswith(data):
                return struct.unpack("!H", packet[-len(data) - 2:-len(data)])[0]


@contextlib.contextmanager
def crowd(net):
    """The client's host has all addresses of CROWD while the context lasts."""
    with contextlib.ExitStack() as stack:
        for family, prefix in CROWD.items():
            for side, route in ((CLIENT, f"local {prefix} dev lo"),
                                (LB, f"{prefix} via {CLIENT_ADDR[family]}")):
                net.ip(side, f"route add {route}")
                stack.callback(net.ip, side, f"route del {route}")
        yield


def member(number, family=4):
    """An address of CROWD. Those of IPv6 are in different /64 networks."""
    high, low = divmod(number + 1, 1 << 16)
    return f"10.{82 + high}.{low >> 8}.{low & 255}" if family == 4 else f"fd82:0:{high}:{low:x}::1"


@contextlib.contextmanager
def far_host(net, side, mtu):
    """Makes <side> the router of a host FAR with FAR_ADDR, behind a link with this <mtu>."""
    router = CLIENT_ADDR if side == CLIENT else BACKEND_ADDR
    with contextlib.ExitStack() as stack:
        net.names[FAR] = name = net.names[side] + "far"
        stack.callback(net.names.pop, FAR)
        run("ip", "netns", "add", name)
        stack.callback(run, "ip", "netns", "del", name)
        net.ip(side, f"link add far mtu {mtu} type veth peer name eth0 mtu {mtu} netns {name}")
        stack.callback(net.ip, side, "link del far")
        stack.enter_context(sysctls(net, [(side, "net.ipv4.ip_forward", 1),
                                          (side, "net.ipv6.conf.all.forwarding", 1)]))
        net.ip(side, "link set far up")
        net.ip(FAR, "link set eth0 up")
        for family, gateway, rest in (4, "10.81.2.1", "24"), (6, "fd81:2::1", "64 nodad"):
            net.ip(side, f"addr add dev far {gateway}/{rest}")
            net.ip(FAR, f"addr add dev eth0 {FAR_ADDR[family]}/{rest}")
            net.ip(FAR, f"route add default via {gateway}")
            net.ip(LB, f"route add {FAR_ADDR[family]} via {router[family]}")
            stack.callback(net.ip, LB, f"-{family} route flush cache")
            stack.callback(net.ip, LB, f"route del {FAR_ADDR[family]}")
        yield


def every_icmp_error(net, side):
    """A context in which <side> does not limit its ICMP errors to a few in a second."""
    return sysctls(net, [(side, "net.ipv4.icmp_ratemask", 0),
                         (side, "net.ipv6.icmp.ratemask", 0)])


def send_as(client, addr, data):
    """Sends <data> by <client>'s socket, with <addr> as its source."""
    if family_of(addr) == 4:
        source = socket.IPPROTO_IP, _IP_PKTINFO, bytes(4) + _packed(addr) + bytes(4)
    else:
        source = socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, _packed(addr) + bytes(4)
    client.socket.sendmsg([data], [source], 0, client.to)


class Stream:
    """<client> sends a datagram every two milliseconds, until close()."""

    def __init__(self, client):
        self.client, self.sent = client, []
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._send, daemon=True)
        self._thread.start()
        client.site.enter(contextlib.closing(self))

    def _send(self):
        while not self._over.wait(0.002):
            self.sent.append(self.client.send())

    def close(self):
        self._over.set()
        self._thread.join()

    def wait_at(self, server):
        """Waits until <server> gets 20 more datagrams."""
        count = len(server.seen) + 20
        wait_until(lambda: len(server.seen) >= count, WAIT, f"backend {server.number} is served")

    def finish(self):
        """Ends the stream. Returns each datagram's backend, once all have arrived exactly once."""
        self.close()
        sent, seen = set(self.sent), self.client.site.seen

        def lost():
            return sent - {s.data for s in seen}
        wait_until(lambda: not lost(), WAIT, lambda: f"{len(lost())} of {len(sent)} arrive")
        arrived = [s for s in seen if s.data in sent]
        assert len(arrived) == len(sent), "some have arrived twice"
        backends = {s.data: s.backend for s in arrived}
        return [backends[data] for data in self.sent]
