# SPDX-License-Identifier: MIT
"""Flows that the load balancer ends: each reason has its own word in the log and the metrics."""
import time
from pathlib import Path

import pytest

from lbtest import graft, lane as lanes, machine, peer
from lbtest.daemon import rule
from lbtest.net import BACKEND, CLIENT
from lbtest.process import run

LISTEN, BACK = ("10.81.0.1", 6500), ("10.81.1.2", 7500)
AT = "%s:%d" % LISTEN
TO = "%s:%d" % BACK
CLOSED = "10.81.1.2:7599"  # nobody listens there


def start(daemon, backends, carrier="relay", **keys):
    return daemon({"rules": [rule("r", AT, backends, acceleration=carrier, **keys)]})


def one_client(net, folder, **options):
    c = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], **options)
    return c.result()


def assert_ended(d, reason, flows=1):
    found = d.wait_flows(flows)
    assert {f["reason"] for f in found} == {reason}, found
    assert d.metric("l4lb_ends_total", reason=reason) == flows
    assert d.metric("l4lb_active_connections") == 0
    return found


def test_refused_by_all_backends_ends_as_connect_failed(net, folder, daemon):
    with start(daemon, [CLOSED, "10.81.1.2:7598"]) as d:
        report = one_client(net, folder, send=1000, expect="rst")
        assert report["ends"] == {"rst": 1}, report
        # `retries` is 2: both backends without a pause, and after one the first backend again.
        assert assert_ended(d, "connect_failed")[0]["tries"] == "3"


def test_silent_backends_end_as_connect_timeout(net, folder, daemon):
    hole = "chain c { type filter hook input priority 0; tcp dport 7500 drop; }"
    with net.nft(BACKEND, hole), start(daemon, [TO], timeouts={"connect_ms": 200}) as d:
        begin = time.monotonic()
        report = one_client(net, folder, send=1000, expect="rst")
        assert report["ends"] == {"rst": 1}, report
        assert time.monotonic() - begin < 20, "the kernel gives up after two minutes"
        assert_ended(d, "connect_timeout")


def test_no_pause_follows_a_try_that_has_timed_out(net, folder, daemon):
    hole = "chain c { type filter hook input priority 0; tcp dport 7500 drop; }"
    tries, ms = 10, 500
    with net.nft(BACKEND, hole), start(daemon, [TO], retries=tries - 1,
                                       timeouts={"connect_ms": ms}) as d:
        one_client(net, folder, send=1000, expect="rst")
        line, = assert_ended(d, "connect_timeout")
        assert line["tries"] == str(tries)
        # Each pause would last `connect_ms` too.
        assert tries - 1 < float(line["duration_ms"]) / ms < 2 * tries - 1


def test_without_an_eligible_backend_flows_end_as_no_backend(net, folder, daemon):
    with start(daemon, [{"addr": TO, "drain": True}]) as d:
        report = one_client(net, folder, send=1000, expect="rst")
        assert report["ends"] == {"rst": 1}, report
        assert assert_ended(d, "no_backend")[0]["tries"] == "0"


@pytest.fixture
def exchange_on(daemon, folder, carrier):
    """exchange_on(timeouts) starts a daemon with one rule, and flows on the carrier."""
    def make(count=1, server=None, client=None, **timeouts):
        d = start(daemon, [TO], carrier, timeouts=timeouts).start()
        lanes.skip_without(carrier, d)
        lane = lanes.Lane(d, folder, "r", LISTEN, BACK, carrier)
        return d, lane.open(server, client, count)
    return make


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
def test_a_flow_without_bytes_ends_as_idle(exchange_on):
    options = {"send": 1000, "recv": 1000, "end": "keep", "hold": 1, "expect": "any", "go": 1}
    d, exchange = exchange_on(server=options, client=options, idle_ms=2000)
    with exchange:
        exchange.wait_holding()
        d.wait_flows(1, "r", seconds=10)
        exchange.release()
        exchange.finish()
        exchange.assert_carried()
        assert float(exchange.log[0]["duration_ms"]) >= 2000, exchange.log
        assert_ended(d, "idle")
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
def test_bytes_in_one_direction_keep_a_flow_from_being_idle(exchange_on):
    # 4 s of a byte every 200 ms.
    options = {"recv": 20, "go": 1}
    d, exchange = exchange_on(server=options, client={"send": 20, "chunk": 1, "pause_every": 1,
                                                      "pause_ms": 200, "go": 1}, idle_ms=1500)
    with exchange:
        exchange.finish()
        exchange.assert_identical()
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS, indirect=True)
def test_a_flow_older_than_its_lifetime_is_reset(exchange_on):
    stream = {"send": 1 << 30, "pause_every": 10000, "pause_ms": 10, "expect": "rst", "go": 1}
    d, exchange = exchange_on(server=stream, client=stream, max_lifetime_ms=2000)
    with exchange:
        exchange.finish()
        exchange.assert_peers_content()
        exchange.assert_carried()
        assert 1950 <= float(exchange.log[0]["duration_ms"]) <= 4000, exchange.log
        assert_ended(d, "max_lifetime")
    d.stop()


def free_numbers(pid, count):
    """The lowest descriptor numbers that are free, or in use for a moment only."""
    used = set(range(4096))
    for _ in range(20):
        used &= {int(p.name) for p in Path(f"/proc/{pid}/fd").iterdir()}
        time.sleep(0.01)
    return [n for n in range(len(used) + count) if n not in used][:count]


def test_a_flow_for_which_no_descriptor_is_left_ends_as_full(net, folder, daemon):
    with start(daemon, [TO]) as d:
        # One descriptor is left below the limit: enough for accept(), but not for the connect.
        limit = free_numbers(d.pid, 2)[1]
        run("prlimit", f"--pid={d.pid}", f"--nofile={limit}:{limit}")
        report = one_client(net, folder, send=1000, expect="rst")
        assert report["ends"] == {"rst": 1}, report
        assert_ended(d, "full")


def test_descriptors_come_back_after_every_kind_of_failure(net, folder, daemon):
    backends = [CLOSED, "10.81.1.2:7598"]
    with start(daemon, backends) as d:
        report = one_client(net, folder, send=1000, count=300, parallel=50, expect="rst")
        assert report["ends"] == {"rst": 300}, report
        assert_ended(d, "connect_failed", 300)
        d.check_idle()
        assert machine.process_fds(d.pid)["other"] <= d.fds["other"]


@pytest.mark.parametrize("side, reason", [(CLIENT, "reset_by_client"),
                                          (BACKEND, "reset_by_backend")])
@pytest.mark.parametrize("timeouts", [{"keepalive_ms": 1000}, {"user_timeout_ms": 700}])
def test_tcp_timeouts_end_a_connection_to_a_vanished_peer(request, net, daemon, side, reason,
                                                          timeouts):
    deaf = "chain c { type filter hook input priority 0; meta l4proto tcp drop; }"
    with start(daemon, [TO], timeouts=timeouts) as d:
        site = graft.Site(d, LISTEN, BACK)
        request.addfinalizer(site.close)
        flow = site.open()
        flow.ping()
        with net.nft(side, deaf):
            if "user_timeout_ms" in timeouts:
                # TCP_USER_TIMEOUT counts from unacknowledged bytes, so the other end sends one.
                (flow.server if side == CLIENT else flow.client).sendall(b"x")
            found = d.wait_flows(1, seconds=25)
        assert (found[0]["reason"], found[0]["error"]) == (reason, "ETIMEDOUT"), found
