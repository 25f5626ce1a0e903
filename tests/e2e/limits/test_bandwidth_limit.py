# SPDX-License-Identifier: MIT
"""
bandwidth_limit: bytes per second of a client or a backend, in each direction, on relay and sockmap.
Connections get fair shares, and no byte is lost, changed or reordered. `make limits` measures more.
"""
import contextlib
import os
import signal
import time

import pytest

from lbtest import lane as lanes, tls, traffic
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, SAN, wait_until
from lbtest.stopwatch import Stopwatch
from lbtest.traffic import DOWN, UP

LISTEN, BACK = 6970, 7970
CARRIERS = ("relay", "sockmap")  # auto is one of them, sooner or later
MB = 1000000
WORD = {UP: "upload_per_sec", DOWN: "download_per_sec"}
# The tolerance: bytes in the kernel's buffers before a reader, and in one event-loop iteration.
OFF = 0.05
BURST = 0.05  # a full bucket holds the bytes of so many seconds
# With busy CPUs a flow on sockmap may run 2 MiB ahead (docs/limits.md).
measures = pytest.mark.alone(reason="measures a bandwidth")
mainly_sockmap = pytest.mark.parametrize(
    "carrier", [pytest.param("relay", marks=pytest.mark.long), "sockmap"])


def endpoint(addr, port):
    return f"[{addr}]:{port}" if ":" in addr else f"{addr}:{port}"


def assert_rate(got, rate, watch, lost=OFF):
    """<got> bytes have arrived at <rate>. What a stalled machine has missed is not made up for."""
    told = got, rate, watch.seconds, watch.stalled
    assert watch.stalled < watch.seconds / 2, told
    assert got <= rate * watch.seconds * (1 + OFF), told
    assert got >= rate * (watch.seconds - watch.stalled) * (1 - lost), told


def assert_fair(got, least, rate, watch):
    """
    No flow has got less than the part <least> of another's bytes. The burst after each stall of
    the machine is left out: it goes to the flows of the worker that runs first.
    """
    above = sum(max(0, count - min(got) / least) for count in got)
    assert min(got) > 0 and above <= watch.stalls * BURST * rate, f"{watch.stalls}, {sorted(got)}"


def assert_bulk_rate(t, direction, rate, **more):
    with Stopwatch() as watch:
        got = t.bulk(direction, 3, **more)
    assert_rate(sum(got), rate, watch)


class Limited:
    """A daemon whose only rule has a bandwidth limit."""

    def __init__(self, make, carrier, limit, family=4, backends=1, workers=2, **keys):
        self.family = family
        self.daemon = make({"workers": workers, "rules": [
            rule("r", endpoint(LB_ADDR[family], LISTEN),
                 [endpoint(BACKEND_ADDR[family], BACK + i) for i in range(backends)],
                 acceleration=carrier, bandwidth_limit={"enabled": True, **limit},
                 **keys)]}).start()
        if carrier != "auto":
            lanes.skip_without(carrier, self.daemon)
        self.carrier = carrier

    def traffic(self, count, sources=(None,)):
        return traffic.Traffic(self.daemon.net, (LB_ADDR[self.family], LISTEN),
                               (BACKEND_ADDR[self.family], BACK), count, sources)

    def settle(self, count):
        """Waits until all flows are on their carrier: before the first byte."""
        if self.carrier == "sockmap":
            wait_until(lambda: self.daemon.promoted() == count, 5, "all flows are on sockmap")

    def waits(self, direction):
        return self.daemon.metric("l4lb_bandwidth_limit_waits_total", direction=direction)

    def lane(self, folder):
        carrier = {"auto": lanes.GRAFT}.get(self.carrier, self.carrier)
        return lanes.Lane(self.daemon, folder, "r", (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK),
                          carrier)


@pytest.fixture
def limited(daemon):
    made = []

    def make(*args, **keys):
        made.append(Limited(daemon, *args, **keys))
        return made[-1]
    yield make
    for m in made:
        if m.daemon.process.alive():
            m.daemon.check_idle()
            m.daemon.stop()


@pytest.fixture(params=CARRIERS)
def carrier(request):
    return request.param


@pytest.mark.parametrize("carrier", [*CARRIERS, pytest.param("auto", marks=pytest.mark.long)])
@pytest.mark.parametrize("side,direction,kind,count,rate", [
    ("client", UP, "bulk", 1, 1 * MB),
    ("client", DOWN, "bulk", 10, 10 * MB),
    ("client", UP, "messages", 200, 50000),
    ("backend", UP, "bulk", 200, 2 * MB),
    ("backend", DOWN, "messages", 10, 50000),
])
@measures
def test_a_limit_holds_within_five_percent_with_fair_shares(limited, carrier, side, direction, kind,
                                                            count, rate):
    site, seconds = limited(carrier, {side: {WORD[direction]: rate}}), 4
    # A hypervisor may stop one processor for a while. What the flows of a worker there cannot use
    # rightly goes to the others, so both workers get the same processor.
    for thread in os.listdir(f"/proc/{site.daemon.pid}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread), {max(os.sched_getaffinity(0))})
    with site.traffic(count) as t:
        site.settle(count)

        def send(part):
            before = [f.got[direction] for f in t.flows]
            if kind == "bulk":
                t.bulk(direction, part)
            else:
                t.messages(40, part)
            return [f.got[direction] - b for f, b in zip(t.flows, before)]
        # The total counts from the first byte. The shares leave out the first part, in which the
        # first connections use up the burst.
        with Stopwatch() as watch:
            first = send(0.5)
            with Stopwatch() as later:
                shares = send(seconds - 0.5)
        assert_rate(sum(first + shares), rate, watch)
        # The speed of a flow of messages also depends on how soon its answers come. On a busy
        # machine that differs, and other flows use the rest.
        assert_fair(shares, 0.8 if kind == "bulk" else 0.4, rate, later)
        # The metrics count waits in the limited direction only.
        assert site.waits(direction) > 0
        assert site.waits({UP: DOWN, DOWN: UP}[direction]) == 0


@measures
def test_waiting_connections_share_the_burst_after_a_pause_of_the_daemon(limited, carrier):
    """A CPU quota or a hypervisor makes such pauses."""
    rate, count = 10 * MB, 10
    site = limited(carrier, {"client": {"download_per_sec": rate}}, workers=1)
    leads = []
    with site.traffic(count) as t:
        site.settle(count)
        t.bulk(DOWN, 0.5)

        def pause():
            site.daemon.process.signal(signal.SIGSTOP)
            t.bulk(DOWN, 0.12)
            with Stopwatch() as watch:
                site.daemon.process.signal(signal.SIGCONT)
                got = t.bulk(DOWN, 0.15)
            if not watch.stalls:
                assert min(got) > 0 and sum(got) >= rate * 0.1, got
                leads.append(max(got) - min(got))
            return len(leads) == 8
        wait_until(pause, 30, "eight pauses are measured while the machine does not stall")
    # The burst is five turns of 0.01 s. A flow whose sockets had events when the pause began gets
    # a turn for each of them, so not every lead is below two turns.
    assert sum(lead < 0.02 * rate for lead in leads) >= 3, leads


@measures
@mainly_sockmap
def test_the_other_direction_is_not_limited(limited, carrier):
    site = limited(carrier, {"client": {"upload_per_sec": 100000}})
    with site.traffic(2) as t:
        site.settle(2)
        assert sum(t.bulk(UP, 1)) < 200000
        got, end = 0, time.monotonic() + 1
        while got <= 20 * MB and (left := end - time.monotonic()) > 0:
            got += sum(t.bulk(DOWN, min(0.1, left)))
        assert got > 20 * MB


@measures
@mainly_sockmap
def test_an_ipv6_client_is_limited_too(limited, carrier):
    site = limited(carrier, {"client": {"download_per_sec": MB}}, family=6)
    with site.traffic(5) as t:
        site.settle(5)
        assert_bulk_rate(t, DOWN, MB)


@pytest.fixture
def second_client(net):
    addr = "10.81.0.77"
    net.ip(CLIENT, f"addr add {addr}/24 dev eth0")
    yield addr
    net.ip(CLIENT, f"addr del {addr}/24 dev eth0")


@measures
@mainly_sockmap
def test_each_client_has_its_own_limit_and_all_share_the_backends(second_client, limited,
                                                                  carrier):
    # The second address goes last: the daemon still sends to the clients that have it.
    sources = (CLIENT_ADDR[4], second_client)
    site = limited(carrier, {"client": {"upload_per_sec": MB, "download_per_sec": 3 * MB},
                             "backend": {"download_per_sec": 2 * MB}})
    with site.traffic(8, sources) as t:
        site.settle(8)
        with Stopwatch() as watch:
            got = t.bulk(UP, 3)
        for i in range(2):
            assert_rate(sum(got[i::2]), MB, watch)
        assert_bulk_rate(t, DOWN, 2 * MB)
        assert site.daemon.metric("l4lb_bandwidth_limit_clients") == 2


@pytest.mark.alone(reason="a worker that stalls right after it has read the clock may wait once")
def test_small_requests_below_the_limit_never_wait(limited, carrier):
    site = limited(carrier, {"client": {"upload_per_sec": 10 * MB, "download_per_sec": 10 * MB},
                             "backend": {"upload_per_sec": 10 * MB}})
    with site.traffic(64) as t:
        site.settle(64)
        t.messages(40, 1)
        wait_until(lambda: t.messages(40, 0.2) and sum(len(f.waited) for f in t.flows) > 2000, 30,
                   "2000 requests are answered")
        assert site.waits(UP) == site.waits(DOWN) == 0


@measures
@mainly_sockmap
def test_idle_connections_take_no_share_of_the_limit(limited, carrier):
    site = limited(carrier, {"client": {"upload_per_sec": MB}})
    with site.traffic(100) as t:
        site.settle(100)
        t.messages(40, 0.2)
        # On sockmap, a stream that begins while an answer is in flight may exceed the limit for a
        # moment (limits.md).
        time.sleep(0.2)
        assert_bulk_rate(t, UP, MB, busy=3)


def test_connections_that_wait_for_their_limit_take_no_cpu(limited, carrier):
    site = limited(carrier, {"client": {"upload_per_sec": 2000}})
    with site.traffic(200) as t:
        site.settle(200)
        t.bulk(UP, 1)
        site.daemon.check_quiet(2, 0.05 * (4 if SAN else 1))


def test_a_limited_sender_finds_its_window_closed(limited, carrier):
    """Bytes that the limit does not allow yet stay with the sender, not in the load balancer."""
    site = limited(carrier, {"client": {"upload_per_sec": 100000}})
    with site.traffic(1) as t:
        site.settle(1)
        t.bulk(UP, 2)
        found = site.daemon.net.tcp_flows(LB, "sport", "=", f":{LISTEN}")
        # Unread bytes: a window of 64 KiB, and what fits behind its last bytes.
        assert 0 < int(found[0][0]) <= 140000, found


@measures
@mainly_sockmap
def test_reconnecting_does_not_raise_the_limit(limited, carrier):
    site, seconds = limited(carrier, {"client": {"upload_per_sec": 100000}}), 3
    with Stopwatch() as watch:
        end, got = time.monotonic() + seconds, 0
        while (left := end - time.monotonic()) > 0:
            with site.traffic(1) as t:
                got += sum(t.bulk(UP, min(0.2, left)))
    # Bytes that the daemon holds when a flow is cut were counted, but do not arrive.
    assert_rate(got, 100000, watch, lost=0.3)


def test_a_rule_with_a_bandwidth_limit_is_not_grafted(limited, folder):
    site = limited("graft", {"client": {"upload_per_sec": 50 * MB}})
    lane = lanes.Lane(site.daemon, folder, "r", (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK),
                      lanes.GRAFT)
    exchange = lane.run({"recv": 4 << 20}, {"send": 4 << 20, "patient": 1})
    exchange.assert_identical("limited")
    assert {(f["carrier"] == "graft", f["why"]) for f in exchange.log} == {(False, "limited")}


def test_buckets_are_freed_with_the_last_connection(limited, carrier):
    site = limited(carrier, {"client": {"upload_per_sec": MB}, "backend": {"upload_per_sec": MB}})
    d = site.daemon
    with site.traffic(20) as t:
        t.messages(40, 0.2)
        assert d.metric("l4lb_buckets") == 4
        assert d.metric("l4lb_bandwidth_limit_clients") == 1
        assert d.metric("l4lb_buckets_max") > 1000
    d.wait_flows(20)
    # A bucket is freed after its last flow, as soon as it has no debt.
    wait_until(lambda: d.metric("l4lb_buckets") == 0, 10, "buckets are free again")


@measures
def test_limits_hold_without_bpf_rights(daemon):
    config = {"workers": 2, "rules": [
        rule("r", endpoint(LB_ADDR[4], LISTEN), [endpoint(BACKEND_ADDR[4], BACK)],
             bandwidth_limit={"enabled": True, "backend": {"download_per_sec": MB}})]}
    d = daemon(config, wrap=("setpriv", "--bounding-set=-all", "--inh-caps=-all")).start()
    assert d.refusal("sockmap") == "no_cap"
    with traffic.Traffic(d.net, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK), 10) as t:
        assert_bulk_rate(t, DOWN, MB)
    d.stop()


@measures
def test_limits_hold_for_tls(net, daemon, tmp_path):
    """The limit counts the decrypted bytes."""
    data = bytes(range(251)) * 10000
    ca = Authority(tmp_path)

    def send(conn, _):
        conn.recv(1)
        conn.sendall(data)
        conn.recv(1)
    backend = Backend(net, BACK, send)
    try:
        d = daemon({"workers": 2, "rules": [
            rule("r", endpoint(LB_ADDR[4], LISTEN), [endpoint(BACKEND_ADDR[4], BACK)],
                 tls={"enabled": True, **ca.issue("app.example").config()},
                 bandwidth_limit={"enabled": True, "client": {"download_per_sec": MB}})]}).start()
        with tls.connect(net, (LB_ADDR[4], LISTEN), tls.client_context(ca.cert)) as c:
            got = bytearray()
            with Stopwatch() as watch:
                c.sendall(b"!")
                while len(got) < len(data):
                    got += c.recv(65536)
        assert got == data
        # The burst arrives at once.
        assert_rate(len(data) - BURST * MB, MB, watch)
        flow, = d.wait_flows(1)
        assert flow["why"] == "tls" and int(flow["down"]) == len(data), flow
        d.stop()
    finally:
        backend.close()


# --- no byte is lost or changed -------------------------------------------------------------------

BOTH_WAYS = {"client": {"upload_per_sec": 4 * MB, "download_per_sec": 3 * MB},
             "backend": {"upload_per_sec": 3 * MB, "download_per_sec": 4 * MB}}


def go(site):
    return {} if site.carrier == "auto" else {"go": 1}


@pytest.mark.parametrize("up,down", [(1, 1), (70000, 0), (0, 70000), (2000000, 2000000)])
def test_streams_both_ways_arrive_whole(limited, carrier, folder, up, down):
    site = limited(carrier, BOTH_WAYS)
    site.lane(folder).run({"send": down, "recv": up, **go(site)},
                          {"send": up, "recv": down, "patient": 1, **go(site)}, count=4
                          ).assert_identical("limited")


def test_many_flows_of_messages_and_a_slow_reader_stay_whole(limited, carrier, folder):
    site = limited(carrier, BOTH_WAYS)
    lane = site.lane(folder)
    lane.run({"send": 20000, "recv": 20000, "order": "pingpong", "chunk": 500, **go(site)},
             {"send": 20000, "recv": 20000, "order": "pingpong", "chunk": 500, **go(site)},
             count=50, deadline_ms=40000).assert_identical("limited")
    slow = {"stall_every": 1 << 16, "stall_ms": 30, "rcvbuf": 16384}
    lane.run({"send": 1 << 20, "recv": 1 << 20, **slow, **go(site)},
             {"send": 1 << 20, "recv": 1 << 20, "patient": 1, **go(site)},
             count=4).assert_identical("limited")


def test_limited_streams_survive_packet_loss(limited, carrier, folder):
    site = limited(carrier, BOTH_WAYS, timeouts={"connect_ms": 15000})
    with site.daemon.net.loss(1):
        site.lane(folder).run({"send": 500000, "recv": 500000, **go(site)},
                              {"send": 500000, "recv": 500000, "patient": 1, **go(site)}, count=4,
                              deadline_ms=40000).assert_identical("limited")


def test_what_was_sent_before_a_close_arrives_through_a_limit(limited, carrier, folder):
    site = limited(carrier, BOTH_WAYS)
    size = 1 << 20
    site.lane(folder).run({"recv": size, "order": "recv"},
                          {"send": size, "order": "send", "end": "close", **go(site)}, count=4
                          ).assert_identical("limited")
    # Each direction can also end by itself.
    site.lane(folder).run({"order": "recv", "send": size, "recv": size},
                          {"send": size, "recv": size, **go(site)}).assert_identical("limited")


@pytest.mark.parametrize("who", ["client", "server"])
def test_a_reset_reaches_the_other_end_of_a_flow_that_waits(limited, carrier, folder, who):
    site = limited(carrier, {"client": {"upload_per_sec": 200000, "download_per_sec": 200000}})
    streams = {"send": 64 << 20, "expect": "rst", **go(site)}
    resets = {"rst_after": 100000, "expect": "any", "end": "keep"}
    server, client = (streams, resets) if who == "client" else (resets, streams)
    exchange = site.lane(folder).run(server, client)
    exchange.assert_peers_content()
    exchange.assert_ends("reset_by_client" if who == "client" else "reset_by_backend")
    assert int(exchange.log[0]["duration_ms"]) < 5000 * PATIENCE


def test_many_connections_at_their_limit_all_finish(limited, carrier, folder):
    """All flows wait for the limit most of the time. Each of them gets its last bytes and ends."""
    site = limited(carrier, {"backend": {"upload_per_sec": 2 * MB, "download_per_sec": 2 * MB}})
    site.lane(folder).run({"send": 20000, "recv": 20000},
                          {"send": 20000, "recv": 20000, "patient": 1}, count=200,
                          deadline_ms=40000).assert_identical("limited", "not_established", "short")
