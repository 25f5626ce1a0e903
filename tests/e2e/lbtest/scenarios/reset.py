# SPDX-License-Identifier: MIT
"""One end of a flow resets it or stops, and the other end never sees a clean end too early."""
import signal
import time

import pytest

from .. import lane as lanes
from ..lane import SETTLED
from ..net import LB
from ..process import wait_until


def assert_mirrored(exchange, reason):
    exchange.assert_peers_content()
    exchange.assert_ends(reason)
    exchange.assert_carried()


@pytest.mark.parametrize("sent", [0, 1, 70000, 1 << 20])
def test_a_clients_reset_reaches_the_server(lane, sent):
    exchange = lane.run({"expect": "rst"},
                        {"send": sent, "order": "send", "end": "rst", "end_delay_ms": 20,
                         "expect": "any", **SETTLED})
    assert_mirrored(exchange, "reset_by_client")


@pytest.mark.parametrize("sent", [0, 1, 70000, 1 << 20])
def test_a_servers_reset_reaches_the_client(lane, sent):
    exchange = lane.run({"send": sent, "order": "send", "end": "rst", "end_delay_ms": 20,
                         "expect": "any", **SETTLED},
                        {"expect": "rst", "end": "keep"})
    assert_mirrored(exchange, "reset_by_backend")


@pytest.mark.parametrize("after", [1, 100000, 3000000])
def test_a_clients_reset_in_the_middle_of_a_download_reaches_the_server(lane, after):
    exchange = lane.run({"send": 64 << 20, "expect": "rst", **SETTLED},
                        {"rst_after": after, "expect": "any", "end": "keep"})
    assert_mirrored(exchange, "reset_by_client")


@pytest.mark.parametrize("after", [1, 100000, 3000000])
def test_a_servers_reset_in_the_middle_of_an_upload_reaches_the_client(lane, after):
    exchange = lane.run({"rst_after": after, "expect": "any", "end": "keep"},
                        {"send": 64 << 20, "expect": "rst", **SETTLED})
    assert_mirrored(exchange, "reset_by_backend")


@pytest.mark.parametrize("after", [100000, 3000000])
def test_a_reset_while_both_sides_stream_reaches_the_other_side(lane, after):
    exchange = lane.run({"send": 64 << 20, "expect": "rst", **SETTLED},
                        {"send": 64 << 20, "rst_after": after, "expect": "any", **SETTLED})
    assert_mirrored(exchange, "reset_by_client")


def test_a_reset_after_the_clients_fin_reaches_the_client(lane):
    exchange = lane.run({"order": "recv", "send": 1000, "end": "rst", "end_delay_ms": 20,
                         "expect": "any"},
                        {"send": 1000, "end_delay_ms": 10, "expect": "rst", **SETTLED})
    assert_mirrored(exchange, "reset_by_backend")


def test_killing_a_backend_in_mid_stream_never_looks_like_a_clean_end(lane, carrier):
    # With TLS each flow needs up to three handshakes, all of them perhaps on one busy processor.
    flows = 500 if carrier in lanes.CARRIERS else 50
    trickle = {"send": 1 << 30, "pause_every": 8192, "pause_ms": 50, **SETTLED}
    with lane.open({**trickle, "expect": "any"}, {**trickle, "expect": "rst"},
                   count=flows) as exchange:
        begin = lane.daemon.metric("l4lb_traffic_bytes_total")
        wait_until(lambda: lane.daemon.metric("l4lb_traffic_bytes_total") > begin + (flows << 16),
                   60, "traffic flows", every=0.05)
        exchange.server.process.kill()
        report = exchange.client.result()
        exchange.log = lane.daemon.wait_flows(flows, lane.name, exchange.skip)
    # The kernel answers all further data for a dead process with a reset.
    assert report["ends"] == {"rst": flows}, report
    exchange.assert_ends("reset_by_backend")
    exchange.assert_carried()


@pytest.mark.parametrize("carrier", [lanes.GRAFT], indirect=True)
def test_a_grafted_flow_has_no_socket_that_could_be_destroyed(lane):
    options = {"send": 1000, "recv": 1000, "pause_every": 100, "pause_ms": 100, **SETTLED}
    with lane.open(options, options, count=20) as exchange:
        for match in (["sport", "=", f":{lane.listen[1]}"], ["dport", "=", f":{lane.backend[1]}"]):
            assert not lane.net.tcp_flows(LB, *match)
            lane.net.tcp_flows(LB, "-K", *match)
        exchange.finish()
    exchange.assert_identical()


def test_a_backend_that_is_suspended_and_resumed_loses_nothing(lane):
    size = 32 << 20
    # The data is paced so that it takes at least 1.6 s and cannot end before the stop.
    options = {"send": size, "recv": size, "pause_every": 1 << 20, "pause_ms": 50, **SETTLED}
    with lane.open(options, options, count=4) as exchange:
        before = lane.daemon.metric("l4lb_traffic_bytes_total")
        wait_until(lambda: lane.daemon.metric("l4lb_traffic_bytes_total") > before + (4 << 20),
                   10, "traffic flows", every=0.01)
        exchange.server.process.signal(signal.SIGSTOP)
        time.sleep(1)
        assert exchange.client.process.alive()
        exchange.server.process.signal(signal.SIGCONT)
        exchange.finish()
    exchange.assert_identical()
