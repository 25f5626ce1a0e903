# SPDX-License-Identifier: MIT
"""
A peer answers and then resets its connection, like a server that closes before it has read the
whole request. The other peer must get all data that our kernel had received, and then the reset. A
FIN would say that the answer is complete.
"""
import random
import socket
import threading
import time

import pytest

from lbtest import graft, lane as lanes
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.resets import send_and_reset, unacknowledged
from lbtest.settling import wait_asleep

LISTEN, BACK = 6995, 7995
TEXT = random.Random(1).randbytes(16 << 20)
# A small message, data for a few reads, and more data than all buffers on the path hold.
SIZES = [1000, 300000, len(TEXT)]


@pytest.fixture
def open_on(daemon):
    """open_on(carrier) returns a daemon and a flow that is on this forwarding path."""
    made = []

    def make(carrier):
        d = daemon({"rules": [rule("r", endpoint(LB_ADDR[4], LISTEN),
                                   [endpoint(BACKEND_ADDR[4], BACK)],
                                   acceleration=carrier)]}).start()
        lanes.skip_without(carrier, d)
        made.append(graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK)))
        flow = made[-1].graft() if carrier == lanes.GRAFT else made[-1].open()
        flow.ping(1000)
        if carrier == lanes.SOCKMAP:
            wait_until(lambda: d.promoted() == 1, 5, "the flow is promoted")
        return d, flow
    yield make
    for site in made:
        site.close()


def read_to_the_end(sock):
    """All data before the end of the stream, and whether a FIN or a reset ended it."""
    heard = bytearray()
    sock.settimeout(20 * PATIENCE)
    try:
        while True:
            got = sock.recv(1 << 20)
            if not got:
                return heard, "fin"
            heard += got
    except ConnectionResetError:
        return heard, "rst"


def assert_heard(heard, how, taken):
    assert heard == TEXT[:len(heard)]
    assert (len(heard) >= taken, how) == (True, "rst"), f"{len(heard)} of {taken} bytes, {how}"


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("carrier", lanes.CARRIERS)
@pytest.mark.parametrize("who,reason", [("server", "reset_by_backend"),
                                        ("client", "reset_by_client")])
def test_data_that_a_peer_sent_before_its_reset_arrives(open_on, carrier, who, reason, size):
    d, flow = open_on(carrier)
    speaker, listener = ((flow.server, flow.client) if who == "server" else
                         (flow.client, flow.server))
    taken = send_and_reset(speaker, TEXT[:size])
    assert_heard(*read_to_the_end(listener), taken)
    listener.close()
    assert d.wait_flows(1)[0]["reason"] == reason


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_a_client_that_keeps_sending_gets_the_answer_before_the_reset(open_on, carrier, size):
    d, flow = open_on(carrier)

    errors = []

    def upload():
        try:
            while True:
                flow.client.send(TEXT)
        except OSError as e:
            errors.append(type(e))
    sender = threading.Thread(target=upload, daemon=True)
    sender.start()
    wait_until(lambda: d.metric("l4lb_traffic_bytes_total") > 100000, 10, "the upload has begun")
    taken = send_and_reset(flow.server, TEXT[:size])
    heard, how = read_to_the_end(flow.client)
    sender.join()
    # Only one of the two threads that use the socket sees the reset.
    assert_heard(heard, "rst" if ConnectionResetError in errors else how, taken)
    assert d.wait_flows(1)[0]["reason"] == "reset_by_backend"


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_a_client_that_only_sends_soon_learns_of_the_reset(open_on, carrier):
    """A silent one is waited for 30 seconds."""
    _, flow = open_on(carrier)
    send_and_reset(flow.server, TEXT)
    with pytest.raises(ConnectionError):
        for _ in range(150):
            flow.client.sendall(b"SET key value\r\n")
            time.sleep(0.1)


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_a_reset_after_a_fin_loses_no_data(open_on, carrier):
    _, flow = open_on(carrier)
    flow.server.sendall(TEXT[:100000])
    flow.server.shutdown(socket.SHUT_WR)
    wait_until(lambda: not unacknowledged(flow.server), 5, "all has been acknowledged")
    graft.reset(flow.server)
    heard, _ = read_to_the_end(flow.client)
    assert heard == TEXT[:100000]


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_a_flow_ends_at_once_when_both_ends_have_reset_it(open_on, carrier):
    d, flow = open_on(carrier)
    send_and_reset(flow.server, TEXT)
    wait_asleep(d.pid)  # it has seen the first reset
    graft.reset(flow.client)
    assert d.wait_flows(1)[0]["reason"] == "reset_by_backend"
