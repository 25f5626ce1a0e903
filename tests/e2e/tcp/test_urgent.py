# SPDX-License-Identifier: MIT
"""
Urgent data (MSG_OOB): the urgent byte arrives as urgent data and at its place in the stream, on
every forwarding path, and no other data is lost. That includes early bytes, stalled receivers and
takeovers.
"""
import contextlib
import random
import socket
import threading

import pytest

from lbtest import graft, hello, lane as lanes, tls, urgent
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.takeover import take_over, wait_ended

LISTEN, BACK = 6990, 7990
# Enough data that splice(2) moves the stream, as relay and kTLS do for bulk data.
BEFORE = random.Random(1).randbytes(24 << 20)


@pytest.fixture
def site(daemon):
    made = []

    def make(carrier, family=4, **keys):
        d = daemon({**keys, "rules": [rule("r", endpoint(LB_ADDR[family], LISTEN),
                                           [endpoint(BACKEND_ADDR[family], BACK)],
                                           acceleration=carrier)]}).start()
        lanes.skip_without(lanes.GRAFT if carrier == "auto" else carrier, d)
        made.append(graft.Site(d, (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], BACK)))
        urgent.inline(made[-1].listener)
        return made[-1]
    yield make
    for s in made:
        s.close()


def settle(to, carrier):
    """Opens a flow and waits until it is on its final forwarding path."""
    flow = to.graft() if carrier == lanes.GRAFT else to.open()
    urgent.inline(flow.client)
    flow.ping(1000)
    if carrier == lanes.SOCKMAP:
        wait_until(lambda: to.daemon.promoted() == 1, 5, "the flow is promoted")
    return flow


def both_ways(flow):
    return (flow.client, flow.server), (flow.server, flow.client)


def speak(flow):
    """
    In each direction: an urgent byte at the end of a segment, alone, repeated, and before data.
    """
    for source, sink in both_ways(flow):
        for text, mark in ((b"abcd!ef", 4), (b"!gh", 0), (b"!", 0), (b"?", 0), (b"i!", 1)):
            urgent.send(source, text, [mark])
            assert urgent.receive(sink, len(text)) == (text, [mark])
    flow.ping(100000)


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_an_urgent_byte_arrives_as_urgent_data(site, carrier, family):
    flow = settle(site(carrier, family), carrier)
    speak(flow)
    flow.close()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_an_urgent_byte_right_before_the_end_arrives(site, carrier):
    flow = settle(site(carrier), carrier)
    for source, sink in both_ways(flow):
        urgent.send(source, b"bye!", [3])
        source.shutdown(socket.SHUT_WR)
        assert urgent.receive(sink, 10) == (b"bye!", [3])


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_urgent_bytes_in_a_row_all_arrive_and_the_last_one_is_urgent(site, carrier):
    flow = settle(site(carrier), carrier)
    for source, sink in both_ways(flow):
        for _ in range(50):
            urgent.send(source, b"0123456789", range(10))
            text, marks = urgent.receive(sink, 10)
            assert (text, marks[-1]) == (b"0123456789", 9), (text, marks)


def test_a_flow_that_has_had_an_urgent_byte_is_grafted(site):
    to = site("auto", graft={"after_bytes": 100000})
    flow = to.open()
    urgent.inline(flow.client)
    speak(flow)
    wait_until(lambda: to.daemon.grafted() == 1, 5, "the flow is grafted")
    speak(flow)
    flow.close()


# --- urgent data at the very beginning ------------------------------------------------------------

HEADER = b"PROXY TCP4 192.0.2.77 198.51.100.5 55555 443\r\n"
HELLO = hello.records(hello.message("a.example"))
EARLY = {
    "at once": ({}, b"", b""),
    "behind a PROXY header": ({"accept_proxy_protocol": [CLIENT_ADDR[4]]}, HEADER, b""),
    "with a PROXY header of ours": (
        {"accept_proxy_protocol": [CLIENT_ADDR[4]], "proxy_protocol": "v1"}, HEADER, HEADER),
    "behind a ClientHello": (
        {"sni": [{"names": ["a.example"], "backends": [endpoint(BACKEND_ADDR[4], BACK)]}]},
        HELLO, HELLO),
}


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
@pytest.mark.parametrize("how", EARLY)
def test_the_very_first_byte_may_be_urgent(net, daemon, carrier, how):
    keys, says, hears = EARLY[how]
    d = daemon({"rules": [rule("r", endpoint(LB_ADDR[4], LISTEN), [endpoint(BACKEND_ADDR[4], BACK)],
                               acceleration=carrier, **keys)]}).start()
    lanes.skip_without(carrier, d)
    with graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK)) as to:
        urgent.inline(to.listener)
        for _ in range(20):
            client = net.call(CLIENT, lambda: socket.create_connection(to.listen, 5))
            urgent.send(client, says + b"!rest", [len(says)])
            server, _ = to.listener.accept()
            with client, server:
                want = hears + b"!rest"
                assert urgent.receive(server, len(want)) == (want, [len(hears)])
    d.stop()


# --- slow receivers and upgrades ------------------------------------------------------------------

PART = BEFORE[:20 << 20]  # more than the sockets on the path hold


def check_places(found, marks):
    """
    The last urgent byte is where it was. A reader may also find others on the way: while the urgent
    byte is more than 64 KiB ahead, Linux sends the largest pointer that fits (tcp_transmit_skb).
    """
    assert found[-1] == marks[-1], found[-5:]
    others = set(found) - set(marks)
    assert len(others) < 10, others


def start_sending(sock, text, marks):
    sock.settimeout(60 * PATIENCE)
    thread = threading.Thread(target=urgent.send, args=(sock, text, marks), daemon=True)
    thread.start()
    return thread


def wait_stalled(d):
    """Waits until no data moves any more."""
    seen = []

    def same():
        seen.append(d.metric("l4lb_traffic_bytes_total"))
        return seen[-1] > 0 and len(seen) > 5 and len(set(seen[-5:])) == 1
    wait_until(same, 20, "the flow is stalled", every=0.05)


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_an_urgent_byte_keeps_its_place_when_the_receiver_stalls(site, carrier):
    to = site(carrier)
    flow = settle(to, carrier)
    for source, sink in both_ways(flow):
        # One urgent byte falls where all buffers are full, the other one comes later.
        marks = [4 << 20, len(PART) - 1000]
        sender = start_sending(source, PART, marks)
        wait_stalled(to.daemon)
        text, found = urgent.receive(sink, len(PART))
        sender.join()
        assert text == PART
        check_places(found, marks)
    flow.close()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_urgent_bytes_keep_their_places_in_two_streams_at_once(site, carrier):
    flow = settle(site(carrier), carrier)
    chance = random.Random(7)
    ways = [(source, sink, sorted(chance.sample(range(len(PART)), 300)))
            for source, sink in both_ways(flow)]
    senders = [start_sending(source, PART, marks) for source, _, marks in ways]
    found = {}

    def hear(sink, most):
        found[sink] = urgent.receive(sink, len(PART), most)
    readers = [threading.Thread(target=hear, args=(sink, most), daemon=True)
               for (_, sink, _), most in zip(ways, (1 << 20, 30000))]
    for thread in readers:
        thread.start()
    for thread in readers + senders:
        thread.join()
    for _, sink, marks in ways:
        text, places = found[sink]
        assert text == PART
        check_places(places, marks)
    flow.close()


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_a_flow_that_has_had_an_urgent_byte_survives_an_upgrade(site, carrier):
    to = site(carrier)
    flow = settle(to, carrier)
    speak(flow)
    new = take_over(to.daemon)
    wait_ended(to.daemon)
    speak(flow)
    flow.close()
    assert new.wait_flows(1)[-1]["reason"] == "done"
    new.stop()


def test_an_urgent_byte_that_is_still_unread_survives_an_upgrade(site):
    to = site(lanes.RELAY)
    flow = settle(to, lanes.RELAY)
    marks = [len(PART) - 1000]
    sender = start_sending(flow.client, PART, marks)
    wait_stalled(to.daemon)
    new = take_over(to.daemon)
    wait_ended(to.daemon)
    assert urgent.receive(flow.server, len(PART)) == (PART, marks)
    sender.join()
    flow.close()
    assert new.wait_flows(1)[-1]["reason"] == "done"
    new.stop()


# --- in a bulk stream -----------------------------------------------------------------------------


class Heard:
    """A backend that keeps the data it received."""

    def __init__(self):
        self.data, self.ended = bytearray(), threading.Event()

    def __call__(self, conn, stop):
        while True:
            got = conn.recv(1 << 20)
            if not got:
                break
            self.data += got
        self.ended.set()


@pytest.mark.parametrize("ends", [True, False], ids=["then the end", "then silence"])
@pytest.mark.parametrize("version,sealed", [(4, False), (6, False), (4, True)],
                         ids=["IPv4", "IPv6", "to_tls"])
def test_data_after_urgent_data_arrives(net, daemon, tmp_path, version, sealed, ends):
    heard, keys = Heard(), {}
    kind = heard
    if sealed:
        ca = Authority(tmp_path)
        kind = tls.serving(ca.issue("app.example"), heard)
        keys["backend_tls"] = {"enabled": True, "ca": str(ca.cert), "name": "app.example"}
    config = {"workers": 1, "rules": [rule(
        "r", endpoint(LB_ADDR[version], LISTEN), [endpoint(BACKEND_ADDR[version], BACK)],
        acceleration="relay", **keys)]}
    with contextlib.closing(Backend(net, BACK, kind, addr=BACKEND_ADDR[version])), \
            daemon(config) as d:
        with net.connect(LB_ADDR[version], LISTEN, seconds=20) as c:
            c.sendall(BEFORE)
            c.send(b"!", socket.MSG_OOB)
            c.sendall(bytes(30000))
            if ends:
                c.shutdown(socket.SHUT_WR)
                assert heard.ended.wait(20)
            size = len(BEFORE) + 30000 + sealed
            wait_until(lambda: len(heard.data) >= size, 20,
                       lambda: f"{len(heard.data)} of {size} bytes")
        # TLS has no urgent data, so the byte arrives as normal data. A plain reader does not see
        # it.
        assert heard.data == BEFORE + (b"!" if sealed else b"") + bytes(30000)
        assert d.wait_flows(1)[0]["reason"] == "done"
