# SPDX-License-Identifier: MIT
"""One direction of a flow ends, and all data of both directions arrives."""
import pytest

from ..lane import SETTLED

SIZES = [0, 1, 1 << 20]


@pytest.mark.parametrize("up", SIZES)
@pytest.mark.parametrize("down", SIZES)
def test_an_answer_comes_after_the_client_closed_its_half(lane, up, down):
    # The server says nothing before it has seen the client's FIN.
    lane.run({"order": "recv", "send": down, "recv": up},
             {"send": up, "recv": down, **SETTLED}).assert_identical()


@pytest.mark.parametrize("up", SIZES)
@pytest.mark.parametrize("down", SIZES)
def test_a_client_can_still_send_after_the_server_closed_its_half(lane, up, down):
    lane.run({"send": down, "recv": up, **SETTLED},
             {"order": "recv", "send": up, "recv": down}).assert_identical()


@pytest.mark.parametrize("up", SIZES)
@pytest.mark.parametrize("down", SIZES)
def test_a_client_that_half_closes_before_the_backend_connects_gets_its_answer(lane, up, down):
    lane.run({"order": "recv", "send": down, "recv": up},
             {"order": "send", "send": up, "recv": down}
             ).assert_identical("short", "not_established", "backlog")


def test_a_slow_answer_arrives_long_after_the_client_closed_its_half(lane):
    lane.run({"order": "recv", "send": 2000, "recv": 1 << 20, "chunk": 100, "pause_every": 100,
              "pause_ms": 30},
             {"send": 1 << 20, "recv": 2000, **SETTLED}).assert_identical()


@pytest.mark.parametrize("size", [1, 4096, 1 << 20, 8 << 20])
@pytest.mark.parametrize("timing", [{}, SETTLED], ids=["early", "settled"])
def test_what_a_client_sent_before_it_closed_arrives(lane, size, timing):
    exchange = lane.run({"recv": size, "order": "recv"},
                        {"send": size, "order": "send", "end": "close", **timing})
    exchange.assert_identical(*(() if timing else ("short", "not_established", "backlog")))


@pytest.mark.parametrize("size", [1, 4096, 1 << 20, 8 << 20])
def test_what_a_server_sent_before_it_closed_arrives(lane, size):
    exchange = lane.run({"send": size, "order": "send", "end": "close", **SETTLED},
                        {"recv": size, "order": "recv"})
    exchange.assert_identical()


@pytest.mark.parametrize("size", [1 << 20, 4 << 20])
def test_what_was_sent_before_the_close_reaches_a_slow_reader(lane, size):
    slow = {"stall_every": 1 << 17, "stall_ms": 20, "rcvbuf": 16384, "order": "recv"}
    exchange = lane.run({"recv": size, **slow},
                        {"send": size, "order": "send", "end": "close", **SETTLED})
    exchange.assert_identical()


@pytest.mark.parametrize("size", [1 << 20, 4 << 20])
def test_data_before_the_last_fin_reaches_a_slow_reader(lane, size):
    """The last data is still in transit when both directions have ended; it must not be dropped."""
    slow = {"stall_every": 1 << 17, "stall_ms": 20, "rcvbuf": 16384}
    exchange = lane.run({"recv": size, **slow}, {"send": size, "order": "recv", **SETTLED})
    exchange.assert_identical()


def test_a_connection_without_a_byte_ends_cleanly(lane):
    lane.run({}, SETTLED).assert_identical()
