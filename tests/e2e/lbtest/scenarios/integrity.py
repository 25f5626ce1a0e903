# SPDX-License-Identifier: MIT
"""Every byte arrives once and in order, however the peers send and read."""
import pytest

from .. import lane as lanes
from ..grafting import sysctls
from ..lane import SETTLED, both
from ..net import CLIENT

SIZES = [1, *(base + d for base in (4096, 16384, 65536, 1 << 20) for d in (-1, 0, 1))]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("direction", ["up", "down", "both"])
def test_every_size_arrives_whole(lane, direction, size):
    up, down = (size if direction != "down" else 0), (size if direction != "up" else 0)
    server, client = both(up, down, **SETTLED)
    lane.run(server, client).assert_identical()


@pytest.mark.parametrize("size", SIZES)
def test_bytes_sent_before_the_backend_is_connected_arrive_whole(lane, size):
    # The client sends at once: the flow is promoted in the middle of the data, or ends before that.
    server, client = both(size, size, patient=1)
    lane.run(server, client).assert_identical("short", "not_established", "backlog")


@pytest.mark.parametrize("chunk", [1, 7, 1448, 4096, 1 << 20])
def test_data_arrives_whole_for_every_chunk_size(lane, chunk):
    size = min(1 << 20, chunk * 2000)
    server, client = both(size, size, chunk=chunk, **SETTLED)
    lane.run(server, client).assert_identical()


def test_one_byte_ping_pong_is_answered_byte_by_byte(lane):
    server, client = both(2000, 2000, order="pingpong", chunk=1)
    lane.run(server, {**client, "go": 1}).assert_identical()


@pytest.mark.parametrize("message", [100, 5000, 70000])
def test_ping_pong_of_messages(lane, message):
    server, client = both(message * 200, message * 200, order="pingpong", chunk=message)
    lane.run(server, {**client, "go": 1}).assert_identical()


@pytest.mark.parametrize("tx", ["send", "sendfile", "splice"])
@pytest.mark.parametrize("rx", ["recv", "splice", "peek", "lowat"])
def test_peers_may_use_any_way_to_send_and_receive(lane, tx, rx):
    server, client = both(1 << 20, 1 << 20, tx=tx, rx=rx, chunk=30000, **SETTLED)
    lane.run(server, client).assert_identical()


@pytest.mark.parametrize("rx", ["recv", "splice"])
@pytest.mark.parametrize("slow", ["server", "client", "both"])
def test_a_stalling_reader_gets_everything(lane, slow, rx):
    size = 4 << 20
    server, client = both(size, size, **SETTLED)
    stall = {"stall_every": 1 << 18, "stall_ms": 40, "rcvbuf": 65536, "rx": rx}
    lane.run({**server, **(stall if slow != "client" else {})},
             {**client, **(stall if slow != "server" else {})}).assert_identical()


def test_a_slow_reader_with_a_tiny_buffer_gets_everything(lane):
    # The sender was once offered a far larger window than the reader keeps open now, and relay
    # always holds some data. Such a flow may stay in relay until its end.
    timing = {"patient": 1} if lane.carrier == lanes.GRAFT else SETTLED
    server, client = both(300000, 300000, stall_every=3000, stall_ms=2, rcvbuf=4096, **timing)
    lane.run(server, client).assert_identical("backlog", "short")


def test_a_trickling_sender_gets_through(lane):
    server, client = both(4000, 4000, pause_every=40, pause_ms=3, chunk=40, **SETTLED)
    lane.run(server, client).assert_identical()


def test_a_multipath_client_is_served(lane):
    server, client = both(1 << 20, 1 << 20, **SETTLED)
    with sysctls(lane.daemon.net, [(CLIENT, "net.mptcp.enabled", 1)]):
        # The server closes first. A half-closed client may read ENOTCONN instead of the end, also
        # without a proxy: mptcp_worker() can close the subflow before it has noted the FIN.
        lane.run({**server, "patient": 1},
                 {**client, "mptcp": 1, "end": "keep"}).assert_identical()


def test_one_percent_loss_loses_nothing(lane):
    server, client = both(2 << 20, 2 << 20, **SETTLED)
    with lane.net.loss(1, syns=lane.carrier != lanes.NAT):
        lane.run(server, client, count=8, deadline_ms=40000).assert_identical()


@pytest.mark.parametrize("timing", [{}, SETTLED], ids=["early", "settled"])
def test_data_of_parallel_flows_is_never_mixed(lane, carrier, timing):
    size = (4 if carrier in lanes.CARRIERS else 1) << 20  # TLS runs through several daemons
    server, client = both(size, size, **{"patient": 1, **timing})
    # Without SETTLED a flow may never pause before its end, and then stays in relay.
    whys = () if timing else ("short", "not_established", "backlog")
    lane.run(server, client, count=40, deadline_ms=120000).assert_identical(*whys)
