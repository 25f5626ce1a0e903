# SPDX-License-Identifier: MIT
"""
On the path `nat` the kernel sends the PROXY header. It arrives exactly once and first, whichever
peer speaks first, however the backend listens, and whichever packet is lost. There and on `graft`,
a client cannot put its own bytes in that place.
"""
import contextlib
import itertools
import os
import select
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest import takeover, urgent
from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import ACK, FIN, RST, SYN, bad_checksums, endpoint, forge, offloads, sysctls
from lbtest.headers import HEADERS
from lbtest.nat import BACK, LISTEN, assert_on_nat
from lbtest.nat import start, successor  # fixtures
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.source_client import net  # fixture
from lbtest.versions import releases, with_version

WAIT = 10 * PATIENCE
REQUEST, GREETING = os.urandom(30000), b"220 hello\r\n"
COOKIES = [(BACKEND, "net.ipv4.tcp_syncookies", 2)]
FAMILY = {4: socket.AF_INET, 6: socket.AF_INET6}
TCP_REPAIR, TCP_REPAIR_QUEUE, TCP_QUEUE_SEQ, TCP_REPAIR_WINDOW = 19, 20, 21, 29
TCP_RECV_QUEUE, TCP_SEND_QUEUE = 1, 2


def header_rule(version="v2", family=4, number=0, **keys):
    return rule(f"r{number}", endpoint(LB_ADDR[family], LISTEN + number),
                [endpoint(BACKEND_ADDR[family], BACK + number)],
                **{"acceleration": "nat", "proxy_protocol": version, **keys})


def receive(sock, count):
    """<count> bytes, fewer only at the end of the stream."""
    got = b""
    while len(got) < count and (more := sock.recv(count - len(got))):
        got += more
    return got


class Ends(contextlib.ExitStack):
    """The client and the backend of one connection to rule <number>."""

    def __init__(self, net, version="v2", family=4, number=0, options=(), sides=(CLIENT, BACKEND),
                 hosts=None):
        super().__init__()
        front, back = hosts or (LB_ADDR[family], BACKEND_ADDR[family])
        self.version, self.to, self.server = version, (front, LISTEN + number), None
        self.client, self.listener = (
            self.enter_context(net.call(side, socket.socket, FAMILY[family])) for side in sides)
        for option in (socket.SOL_SOCKET, socket.SO_REUSEADDR, 1), *options:
            self.listener.setsockopt(*option)
        self.listener.bind((back, BACK + number))
        self.listener.listen()
        self.listener.settimeout(WAIT)

    def connect(self, bare_ack=True):
        """Sends the SYN. Without <bare_ack> the client's data completes the handshake."""
        self.client.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, bare_ack)
        self.client.setblocking(False)
        self.client.connect_ex(self.to)
        self.client.settimeout(WAIT)
        return self

    def connected(self):
        assert select.select([], [self.client], [], WAIT)[1], "the client is not connected"
        return self.client

    def accept(self, says=b""):
        """Accepts the connection, sends <says>, and reads the header."""
        host, port = self.client.getsockname()[:2]
        want = HEADERS[self.version](host, self.to[0], port, self.to[1]) if self.version else b""
        self.server = self.enter_context(self.listener.accept()[0])
        self.server.settimeout(WAIT)
        if says:
            self.server.sendall(says)
        assert receive(self.server, len(want)) == want
        return self.server

    def talk(self, first="client"):
        """The whole connection. Returns what its line in the access log must say."""
        client, request = self.connected(), b"" if first == "FIN" else REQUEST
        if first not in ("server", "eager server"):
            client.sendall(request)
            client.shutdown(socket.SHUT_WR)
        if first == "eager server":
            self.accept(GREETING)
        else:
            self.accept().sendall(GREETING)
        assert receive(client, len(GREETING)) == GREETING
        if first in ("server", "eager server"):
            client.sendall(request)
            client.shutdown(socket.SHUT_WR)
        assert receive(self.server, len(request) + 1) == request
        self.server.close()
        assert client.recv(1) == b""
        return {"carrier": "nat", "reason": "done", "up": str(len(request)),
                "down": str(len(GREETING))}


def assert_logged(d, want, number=0):
    flow, = d.wait_flows(1, f"r{number}")
    assert {key: flow[key] for key in want} == want, flow


def chain(hook, rules):
    return f"chain {hook} {{ type filter hook {hook} priority 0; {'; '.join(rules)}; }}\n"


def dropped(net, side):
    """The counters of the rules that net.nft() has added."""
    words = run(*net.inside(side), "nft", "list", "table", "inet", "l4e").stdout.split()
    return [int(count) for word, count in itertools.pairwise(words) if word == "packets"]


# --- who speaks first, how the backend listens, which packet is lost ------------------------------

FIRST = ("client", "client without a bare ACK", "FIN", "server", "eager server")
# Where packets are dropped, and which of the connection's packets there. Number 0 has a SYN.
LOST = {
    "nothing": None,
    "the client's ACK": ((CLIENT, "output"), "1"),
    "the header": ((BACKEND, "input"), "1"),
    "the header and the next packet": ((BACKEND, "input"), "1-2"),
    "the packet behind the header": ((BACKEND, "input"), "2"),
    "the header's ACK": ((BACKEND, "output"), "1"),
    "the SYN-ACK": ((BACKEND, "output"), "0"),  # last: SYNs that follow would go to the listener
}
MATCH = {(CLIENT, "output"): ("dport", LISTEN), (BACKEND, "input"): ("dport", BACK),
         (BACKEND, "output"): ("sport", BACK)}
LISTENS = {
    "plain": ([], []),
    "defer_accept": ([], [(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 5)]),
    "cookies": (COOKIES, []),
}


def losses(cases, side):
    """The chains that drop the packets of <cases> in namespace <side>."""
    rules = {place: [] for place in MATCH if place[0] == side}
    for number, (lost, _) in enumerate(cases):
        place, which = LOST[lost] or (None, None)
        if place in rules:
            field, port = MATCH[place]
            rules[place].append(f"tcp {field} {port + number} numgen inc mod 100000 {which} "
                                "counter drop")
    return "".join(chain(hook, found) for (_, hook), found in rules.items())


@pytest.mark.parametrize("listens", LISTENS)
@pytest.mark.parametrize("version, family", [("v2", 4), ("v1", 6)])
def test_the_header_arrives_once_and_first(net, start, version, family, listens):
    """Each case has a rule of its own, so that all wait for their timeouts at the same time."""
    cases = list(itertools.product(LOST, FIRST))
    settings, options = LISTENS[listens]
    d = start(*(header_rule(version, family, number) for number in range(len(cases))))
    with contextlib.ExitStack() as stack:
        stack.enter_context(sysctls(net, settings))
        for side in CLIENT, BACKEND:
            stack.enter_context(net.nft(side, losses(cases, side)))
        ends = [stack.enter_context(Ends(net, version, family, number, options))
                for number in range(len(cases))]
        with ThreadPoolExecutor(len(cases)) as pool:
            talks = [pool.submit(e.connect(first not in ("client without a bare ACK", "FIN")).talk,
                                 first) for e, (_, first) in zip(ends, cases)]
        assert not {case: t.exception() for case, t in zip(cases, talks) if t.exception()}
        counts = dropped(net, CLIENT) + dropped(net, BACKEND)
        assert len(counts) == len(cases) - len(FIRST) and all(counts), counts
    for number, ((lost, _), t) in enumerate(zip(cases, talks)):
        want = t.result()
        if lost == "the SYN-ACK":
            del want["carrier"]  # the client's second SYN may go to the listener
        assert_logged(d, want, number)
    d.stop()


# --- addresses, sizes and checksums ---------------------------------------------------------------


def test_a_wildcard_listener_names_the_address_that_was_called(net, start):
    """Client and backend may also be on this host."""
    places = [(version, *place) for version in HEADERS for place in (
        (4, "0.0.0.0", None), (6, "::", None),
        (4, "0.0.0.0", ("127.0.0.1", "127.0.0.1")), (6, "::", ("::1", "::1")))]
    d = start(*(rule(f"r{number}", endpoint(wildcard, LISTEN + number),
                     [endpoint(hosts[1] if hosts else BACKEND_ADDR[family], BACK + number)],
                     acceleration="nat", proxy_protocol=version)
                for number, (version, family, wildcard, hosts) in enumerate(places)))
    for number, (version, family, _, hosts) in enumerate(places):
        with Ends(net, version, family, number, sides=(LB, LB) if hosts else (CLIENT, BACKEND),
                  hosts=hosts) as e:
            assert_logged(d, e.connect(bare_ack=False).talk(), number)
    d.stop()


@pytest.mark.parametrize("offload", ["on", "off"])
def test_a_large_first_packet_follows_the_header(net, start, offload):
    """With offloads it is one packet of many segments, whose checksum is not yet computed."""
    cases = list(itertools.product(HEADERS, FAMILY))
    d = start(*(header_rule(*case, number) for number, case in enumerate(cases)))
    before = bad_checksums(net)
    with offloads(net, "off", "tx", "rx") if offload == "off" else contextlib.nullcontext():
        for number, case in enumerate(cases):
            with Ends(net, *case, number) as e:
                assert_logged(d, e.connect(bare_ack=False).talk(), number)
    assert bad_checksums(net) == before
    d.stop()


@pytest.mark.parametrize("change, longest", [
    ("tcp option maxseg size set 48", 48 - 12), ("tcp window set 10", 10), ("tcp window set 0", 1),
], ids=["mss", "window", "closed_window"])
def test_the_header_keeps_to_the_limits_in_the_syn_ack(net, start, change, longest):
    first_too_long = f"numgen inc mod 100000 1 ip6 length > {32 + longest} counter"
    rules = (chain("output", [f"tcp sport {BACK} tcp flags & syn != 0 {change}"]) +
             chain("input", [f"tcp dport {BACK} {first_too_long}"]))
    d = start(header_rule("v1", 6))
    with net.nft(BACKEND, rules), Ends(net, "v1", 6) as e:
        assert_logged(d, e.connect().talk())
        assert dropped(net, BACKEND) == [0]
    d.stop()


def test_the_first_byte_may_be_urgent(net, start):
    d = start(header_rule("v1"))
    with Ends(net, "v1", options=[(socket.SOL_SOCKET, socket.SO_OOBINLINE, 1)]) as e:
        urgent.send(e.connect(bare_ack=False).connected(), b"!rest", [0])
        assert urgent.receive(e.accept(), 5) == (b"!rest", [0])
    assert_on_nat(d, 1, up="5")
    d.stop()


def test_the_header_costs_the_peers_no_packet_of_ours(net, start):
    """The client's ACK becomes the header, and the header's ACK ends here."""
    d = start(header_rule())
    with net.nft(BACKEND, chain("input", [f"tcp dport {BACK} counter"])), \
            net.nft(CLIENT, chain("input", [f"tcp sport {LISTEN} counter"])), Ends(net) as e:
        e.connect().accept()
        assert (dropped(net, BACKEND), dropped(net, CLIENT)) == ([2], [1])
    assert_on_nat(d, 1, up="0", down="0", first_byte_ms="-")
    assert d.metric("l4lb_traffic_bytes_total") == 0
    d.stop()


def test_the_next_backend_gets_the_header(net, start):
    refuses, accepts = (endpoint(BACKEND_ADDR[4], BACK + number) for number in (1, 0))
    d = start({**header_rule("v1", balance="first", backend_connection_limit=100),
               "backends": [refuses, accepts]})
    with Ends(net, "v1") as e:
        assert_logged(d, {**e.connect().talk(), "tries": "2"})
    d.stop()


def test_the_header_goes_together_with_the_clients_address_and_limit(net, start):
    """Every other header is lost. A connection through the daemon earns the backend its lease."""
    cases = [("v1", 4), ("v2", 6)]
    d = start(*(header_rule(*case, number, source="client", client_connection_limit=2)
                for number, case in enumerate(cases)))
    with net.nft(BACKEND, chain("input", ["tcp flags & psh != 0 numgen inc mod 2 0 counter drop"])):
        for number, (version, family) in enumerate(cases):
            for count in range(1, 11):
                with Ends(net, version, family, number) as e:
                    assert e.connect().accept().getpeername()[0] == CLIENT_ADDR[family]
                flow = d.wait_flows(count, f"r{number}")[-1]
                if flow["carrier"] == "nat":
                    break
            assert (flow["carrier"], flow["up"]) == ("nat", "0"), flow
        assert dropped(net, BACKEND)[0] >= len(cases)
    d.stop()


# --- while the header is pending ------------------------------------------------------------------


@contextlib.contextmanager
def headers_are_lost(net):
    """Ends when a header has been lost. A backend that sends SYN cookies then repeats nothing."""
    lost = chain("input", [f"tcp dport {BACK} tcp flags & (syn | rst) == 0 counter drop"])
    with net.nft(BACKEND, lost):
        yield
        wait_until(lambda: dropped(net, BACKEND)[0], 5, "a header is lost")


def backend_sockets(net):
    return net.tcp_flows(BACKEND, "state", "syn-recv", f"sport = {BACK}")


@pytest.fixture
def cookies(net):
    with sysctls(net, COOKIES):
        yield


@pytest.mark.parametrize("event", ["upgrade", "kill", "reload"])
def test_a_pending_header_outlives_its_daemon_and_its_rule(net, start, cookies, event):
    """The flow keeps the version that it began with. Later flows have the new one."""
    after = {"graft": {"max_flows": 4096, **NO_LEASE}, "rules": [header_rule("v1")]}
    d = start(header_rule("v2"))
    with contextlib.ExitStack() as stack:
        with Ends(net) as e:
            with headers_are_lost(net):
                e.connect().connected()
                if event == "upgrade":
                    old, d = d, takeover.take_over(d, after)
                    stack.callback(d.kill)
                    takeover.wait_ended(old)
                elif event == "kill":
                    d.crash()
                    d.configure(after)
                    d.start()
                else:
                    d.configure(after)
                    d.ctl("reload")
            assert_logged(d, e.talk("server"))
        with Ends(net, "v1") as e:
            e.connect().talk()
        assert_on_nat(d, 2)
        d.stop()


def test_a_reload_switches_the_header_off_and_on(net, start):
    d = start(header_rule("v2"))
    for version in None, "v1":
        d.configure({"graft": {"max_flows": 4096, **NO_LEASE},
                     "rules": [header_rule(version or "off")]})
        d.ctl("reload")
        with Ends(net, version) as e:
            e.connect().talk()
    assert_on_nat(d, 2)
    d.stop()


@pytest.mark.parametrize("timeouts, reason", [
    ({"idle_ms": 1000}, "idle"), ({"user_timeout_ms": 1000}, "reset_by_backend"),
], ids=["idle", "user_timeout"])
def test_a_flow_whose_header_never_arrives_ends_in_time(net, start, timeouts, reason):
    d = start(header_rule(timeouts=timeouts))
    with Ends(net) as e, headers_are_lost(net):
        with pytest.raises(ConnectionResetError):
            e.connect().connected().recv(1)
        wait_until(lambda: not backend_sockets(net), 5, "a reset arrives")
    assert_on_nat(d, 1, reason=reason, up="0")
    d.stop()


@pytest.mark.parametrize("lost", [False, True], ids=["behind_the_header", "without_the_header"])
def test_the_clients_reset_reaches_the_backend(net, start, lost):
    d = start(header_rule())
    with Ends(net) as e:
        with headers_are_lost(net) if lost else contextlib.nullcontext():
            e.connect().connected()
        e.client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if not lost:
            e.accept()
        e.client.close()
        wait_until(lambda: not backend_sockets(net), 5, "a reset arrives")
    assert_on_nat(d, 1, reason="reset_by_client", up="0")
    d.stop()


@pytest.mark.parametrize("says", [b"", b"?"], ids=["silent", "with_data"])
def test_a_backend_that_is_gone_resets_the_client(net, start, cookies, says):
    d = start(header_rule())
    with Ends(net) as e:
        with headers_are_lost(net):
            e.connect().connected().sendall(says)
            e.listener.close()
        with pytest.raises(ConnectionResetError):
            e.client.recv(1)
    # The daemon tries the backend itself, unless the client has already repeated its byte or the
    # flow is a second old.
    flow, = d.wait_flows(1)
    assert (flow["carrier"], flow["reason"]) in (("-", "connect_failed"),
                                                 ("nat", "reset_by_backend")), flow
    d.stop()


# --- a client that writes a header of its own -----------------------------------------------------


class ByHand(contextlib.ExitStack):
    """A client without a socket, which has its SYN-ACK. Numbers count from each first byte."""
    ports = itertools.count(20000)

    def __init__(self, net):
        super().__init__()
        self.net, self.own, self.to = net, (CLIENT_ADDR[4], next(self.ports)), (LB_ADDR[4], LISTEN)
        self.header = HEADERS["v2"](self.own[0], self.to[0], self.own[1], self.to[1])
        self.false_header = HEADERS["v2"]("192.0.2.1", self.to[0], self.own[1], self.to[1])
        self.first, self.wire = 0, None

    def __enter__(self):
        unheard = chain("input", [f"tcp dport {self.own[1]} drop"])  # or the stack would reset it
        self.enter_context(self.net.nft(CLIENT, unheard))
        self.wire = self.enter_context(self.net.call(
            CLIENT, socket.socket, socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x800)))
        self.wire.settimeout(WAIT)
        self.send(SYN, -1, 0)
        self.first = self.receive(SYN) + 1
        return self

    def send(self, flags, seq, ack, payload=b""):
        forge(self.net, CLIENT, self.own, self.to, flags, 1000 + seq, self.first + ack, payload)

    def receive(self, flag):
        """Waits for a segment with <flag>, and returns its sequence number."""
        while True:
            packet = self.wire.recv(100)
            _, port, seq, _, _, flags = struct.unpack("!HHIIBB", packet[20:34])
            if packet[9] == socket.IPPROTO_TCP and port == self.own[1] and flags & flag:
                return seq


def first_bytes(listener, count):
    with listener.accept()[0] as server:
        server.settimeout(WAIT)
        return receive(server, count)


@pytest.mark.parametrize("place", ["in_front_of_its_stream", "with_a_shifted_cookie"])
def test_a_client_cannot_replace_a_lost_header(net, start, place):
    """A client can also cause the loss, by a timestamp that the backend refuses."""
    start(header_rule())
    lost = chain("input", [f"tcp dport {BACK} numgen inc mod 100000 1 counter drop"])
    shifted = place == "with_a_shifted_cookie"
    with sysctls(net, COOKIES if shifted else []), net.nft(BACKEND, lost), Ends(net) as e, \
            ByHand(net) as client:
        size = len(client.header)
        client.send(ACK, 0, 0)
        client.send(ACK, *((0, size) if shifted else (-size, 0)), client.false_header)
        wait_until(lambda: client.send(ACK, 0, 0) or select.select([e.listener], [], [], 0)[0],
                   5, "the backend has a connection")
        assert first_bytes(e.listener, size) == client.header
        assert dropped(net, BACKEND) == [1]


@pytest.mark.parametrize("end", ["reset", "close"])
def test_a_client_cannot_use_its_cookie_again_without_a_header(net, start, cookies, end):
    start(header_rule())
    with Ends(net) as e, ByHand(net) as client:
        size = len(client.header)
        client.send(ACK, 0, 0)
        with e.listener.accept()[0] as server:
            server.settimeout(WAIT)
            assert receive(server, size) == client.header
            server.sendall(bytes(100))
            client.receive(ACK)
            client.send(RST if end == "reset" else FIN | ACK, 0, 100)
            with contextlib.suppress(ConnectionResetError):
                assert server.recv(1) == b""
        if end == "close":
            client.receive(FIN)
            client.send(ACK, 1, 101)
        wait_until(lambda: not net.tcp_flows(BACKEND, "state", "last-ack", f"sport = {BACK}"), 5,
                   "the backend has no socket")
        for seq, ack in (-size, 0), (0, size), (1, size - 1):
            client.send(ACK, seq, ack, client.false_header)
        e.connect().accept()  # the next connection in the queue is an honest one


def on_path(d, e, path):
    """Connects <e>, and waits until the daemon has no socket of it. Returns the header's length."""
    e.connect().connected()
    e.accept()
    host, port = e.client.getsockname()[:2]
    wait_until(lambda: any((f["client"], f["carrier"], f["rtt_client_us"]) ==
                           (endpoint(host, port), path, None) for f in d.ctl("flows")["flows"]),
               5, f"the flow is on {path}")
    return len(HEADERS[e.version](host, e.to[0], port, e.to[1]))


def tcp_count(net, side, name):
    return int(run(*net.inside(side), "nstat", "-asz", name).stdout.split()[2])


def next_numbers(sock):
    """The sequence number and the acknowledgement that <sock> would send. It goes silent."""
    sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
    numbers = []
    for queue in TCP_SEND_QUEUE, TCP_RECV_QUEUE:
        sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR_QUEUE, queue)
        numbers.append(sock.getsockopt(socket.IPPROTO_TCP, TCP_QUEUE_SEQ) % 2**32)
    return numbers


def assert_cookie_is_of_no_use(net, e, size, shift=0):
    """
    The backend loses its socket without a packet. Then the client sends the numbers of our header,
    both moved by <shift>. It does so from a socket, which has to be reset.
    """
    e.server.sendall(bytes(shift))
    receive(e.client, shift)
    own, family, (seq, ack) = e.client.getsockname(), e.client.family, next_numbers(e.client)
    next_numbers(e.server)
    e.server.close()
    e.client.close()
    with net.call(CLIENT, socket.socket, family) as again:
        again.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        for queue, number in (TCP_SEND_QUEUE, seq - size + shift), (TCP_RECV_QUEUE, ack):
            again.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR_QUEUE, queue)
            again.setsockopt(socket.IPPROTO_TCP, TCP_QUEUE_SEQ, struct.pack("I", number % 2**32))
        again.bind(own)
        again.connect(e.to)
        again.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR_WINDOW,
                         struct.pack("5I", ack, 1000, 1000, 1000, ack))
        again.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, -1)
        again.sendall(b"PROXY")
        assert select.select([again, e.listener], [], [], WAIT)[0] == [again]
        with pytest.raises(ConnectionResetError):
            again.recv(1)


@pytest.mark.parametrize("path", ["nat", "graft"])
def test_a_backend_that_has_lost_its_socket_gets_no_second_connection(net, start, cookies, path):
    cases = [("v1", 4), ("v2", 6)]
    d = start(*(header_rule(*case, number, acceleration=path) for number, case in enumerate(cases)),
              header_rule(number=9))
    for (number, case), shifted in itertools.product(enumerate(cases), (False, True)):
        with Ends(net, *case, number) as e:
            size = on_path(d, e, path)
            assert_cookie_is_of_no_use(net, e, size, size * shifted)


@releases("nat_header")
@pytest.mark.parametrize("path", ["nat", "graft"])
def test_old_builds_flows_get_the_guard(net, daemon, successor, cookies, path, release):
    config = {"graft": NO_LEASE, "rules": [header_rule("v1", acceleration=path)]}
    old = with_version(daemon(config), release).start()
    with Ends(net, "v1") as e:
        size = on_path(old, e, path)
        successor(old).start()
        takeover.wait_ended(old)
        assert_cookie_is_of_no_use(net, e, size)


@pytest.mark.parametrize("path, offload", [("nat", "on"), ("graft", "off")])
def test_equally_long_streams_wait_for_no_timer(net, start, path, offload):
    """Each request acknowledges the whole answer before it, though none may fit the cookie."""
    cases = [(4, None), (6, None), (4, ("127.0.0.1", "127.0.0.1"))]
    d = start(*(rule(f"r{number}",
                     endpoint(hosts[0] if hosts else LB_ADDR[family], LISTEN + number),
                     [endpoint(hosts[1] if hosts else BACKEND_ADDR[family], BACK + number)],
                     acceleration=path, proxy_protocol="v2")
                for number, (family, hosts) in enumerate(cases)), header_rule(number=9))
    before = bad_checksums(net)
    with offloads(net, "off", "tx", "rx") if offload == "off" else contextlib.nullcontext():
        for number, (family, hosts) in enumerate(cases):
            sides = (LB, LB) if hosts else (CLIENT, BACKEND)
            with Ends(net, "v2", family, number, sides=sides, hosts=hosts) as e:
                size = on_path(d, e, path)
                e.server.sendall(bytes(size))
                receive(e.client, size)
                repeated = tcp_count(net, sides[1], "TcpRetransSegs")
                for size in [100] * 40 + [1, 2, 3, len(REQUEST), 7]:
                    e.client.sendall(REQUEST[:size])
                    e.server.sendall(receive(e.server, size))
                    assert receive(e.client, size) == REQUEST[:size]
                assert tcp_count(net, sides[1], "TcpRetransSegs") - repeated < 5
            assert_logged(d, {"reason": "done"}, number)
    assert bad_checksums(net) == before
    d.stop()


def test_a_client_does_not_see_its_backends_cookie(net, start, cookies):
    start(header_rule())
    with Ends(net) as e, ByHand(net) as client:
        client.send(ACK, 0, 0)
        with e.listener.accept()[0] as server:
            assert next_numbers(server)[0] != client.first
