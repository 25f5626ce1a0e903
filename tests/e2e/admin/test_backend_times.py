# SPDX-License-Identifier: MIT
"""
A slow backend looks slow in the views, on every path: its times, its peak and its total. A backend
sleeps for SLOW_MS, so its times have a lower bound; the fast one only has to be faster.
"""
import contextlib
import re
import shlex
import socket
import statistics
import time
from pathlib import Path

import pytest

from lbtest import lane as lanes, reloading, takeover
from lbtest.daemon import LBCTL, NO_LEASE
from lbtest.nat import serve, start  # pylint: disable=unused-import
from lbtest.nat import BACK, LISTEN, TO, addr, ask, echoes, nat_rule, talk
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT
from lbtest.process import run, wait_until

SLOW_MS = 400
# The kernel stamps packets with a clock that ticks every 10 ms at worst.
LEAST_MS = SLOW_MS - 20
TIMES = ("connect_us", "first_byte_us", "duration_ms", "check_us")
PATHS = [*lanes.CARRIERS, lanes.NAT]
NAMED = [{"addr": addr(0), "name": "slow"}, {"addr": addr(1), "name": "fast"}]
CHECK = {"send": "?", "expect": "8", "interval_ms": 200, "timeout_ms": 5000}
GRAFT = {"max_flows": 4096, "after_ms": 10, **NO_LEASE}


def is_slow(conn, stop):
    while conn.recv(100):
        stop.wait(SLOW_MS / 1000)
        conn.sendall(b"%d" % conn.getsockname()[1])


def rows(d):
    return d.ctl("backends")["backends"]


def wait_measured(d, ended, *keys):
    """
    Waits until <ended> flows are counted, and every backend has these times and no flow. Returns
    the rows. A flow in the kernel leaves `flows` before it is counted, but is logged afterwards.
    """
    def measured():
        found = rows(d)
        return all(not b["flows"] and None not in map(b.get, keys) for b in found) and found
    d.wait_flows(ended, seconds=15)
    return wait_until(measured, 15, lambda: rows(d), 0.05)


def figures(row):
    return {key: row[key] for key in (*TIMES, "peak", "connections")}


def on_terminal(d, *words):
    command = shlex.join([str(LBCTL), "--instance", d.instance, *words])
    return run("script", "-qec", command, "/dev/null").stdout


@pytest.fixture
def begin(daemon, serve):
    """begin(path) starts the slow backend, the fast one, and a daemon with few metrics."""
    def make(path, detail="totals", backends=None, others=(), **keys):
        serve(0, is_slow)
        serve(1, echoes)
        d = daemon({})
        d.configure({"graft": GRAFT,
                     "rules": [nat_rule(backends or NAMED, acceleration=path, **keys), *others],
                     "admin": {"metrics": "%s:%d" % d.metrics_addr, "metrics_detail": detail}})
        lanes.skip_without(path, d.start())
        return d
    return make


@pytest.mark.parametrize("path", PATHS)
def test_a_slow_backend_differs_from_a_fast_one(net, begin, path):
    d = begin(path, backends=[{**NAMED[0], "weight": 2}, NAMED[1]], health_check=CHECK)
    with contextlib.ExitStack() as stack:
        clients = []
        # They come one by one, or two workers could give them their backends in another order.
        for _ in range(3):
            clients.append(stack.enter_context(net.connect(*TO)))
            wait_until(lambda: [f["carrier"] for f in d.live_flows()] == [path] * len(clients), 10,
                       d.live_flows)
        assert all(f["rtt_backend_us"] > 0 for f in d.live_flows())
        if path in (lanes.GRAFT, lanes.NAT):
            # A new graft keeps its sockets for a moment, and they know both round trips.
            wait_until(lambda: len(re.findall(r" -/[\d.]+[um]?s ", d.lbctl("flows").stdout)) == 3,
                       10, d.live_flows)
        # The last client has the fast backend. Its flow ends before the others ask, so a pause that
        # lengthens it lengthens theirs too.
        for ended, client in enumerate(reversed(clients), 1):
            client.sendall(b"?")
            assert client.recv(100).isdigit()
            client.close()
            d.wait_flows(ended)
    slow, fast = wait_measured(d, 3, *TIMES)
    assert [(b["peak"], b["connections"]) for b in (slow, fast)] == [(2, 2), (1, 1)]
    assert slow["duration_ms"] >= fast["duration_ms"] + LEAST_MS
    assert slow["first_byte_us"] >= fast["first_byte_us"] + LEAST_MS * 1000
    assert fast["check_us"] < slow["check_us"] >= SLOW_MS * 1000
    # The means are those of the access log, which has the same flows in tenths of milliseconds.
    logged = [f for f in d.wait_flows(3) if f["backend"] == addr(0)]
    assert {f["carrier"] for f in logged} == {path}
    for key, field, scale in (("connect_us", "connect_ms", 1000), ("duration_ms", "duration_ms", 1),
                              ("first_byte_us", "first_byte_ms", 1000)):
        mean = sum(float(f[field]) for f in logged) * scale / 2
        assert slow[key] == pytest.approx(mean, abs=1 + scale / 10)
    assert not d.metrics("l4lb_backend_peak")
    d.stop()


@pytest.mark.parametrize("path", [lanes.RELAY, lanes.NAT])
def test_a_full_accept_queue_shows_in_the_connect_time(net, start, path):
    def overflows():
        names, values = Path("/proc/thread-self/net/netstat").read_text().splitlines()[:2]
        return dict(zip(names.split(), values.split()))["ListenOverflows"]
    d = start(nat_rule([addr()], acceleration=path, timeouts={"connect_ms": 10000}))
    at, before = (BACKEND_ADDR[4], BACK), net.call(BACKEND, overflows)
    with net.call(BACKEND, lambda: socket.create_server(at, backlog=0)) as server, \
            net.call(BACKEND, lambda: socket.create_connection(at)), \
            net.call(CLIENT, socket.socket) as client:
        client.setblocking(False)
        client.connect_ex(TO)
        wait_until(lambda: net.call(BACKEND, overflows) != before, 5, "the SYN is dropped")
        server.settimeout(15)
        for _ in range(2):
            server.accept()[0].close()
    row, = wait_measured(d, 1, "duration_ms")
    # The SYN is repeated after a second.
    assert row["connect_us"] >= 900000, (row, d.flows())
    d.stop()


def test_a_peak_on_nat_is_seen_while_no_view_is_open(net, begin):
    d = begin(lanes.NAT, others=[nat_rule([addr(1)], "other", LISTEN + 1)])
    with contextlib.ExitStack() as stack:
        for client in [stack.enter_context(net.connect(*TO)) for _ in range(10)]:
            client.sendall(b"?")
        # Each look of the daemon samples the peaks, and then logs the flows that have ended. The
        # look that logs the first of these two may have taken its sample too early.
        for ended in (1, 2):
            ask(net, to=(TO[0], LISTEN + 1))
            d.wait_flows(ended, "other")
    slow, fast, _ = wait_measured(d, 12, "duration_ms")
    assert [(b["peak"], b["connections"]) for b in (slow, fast)] == [(5, 5)] * 2
    d.stop()


def test_a_slow_udp_backend_differs_from_a_fast_one(udp):
    def late(seen):
        time.sleep(SLOW_MS / 1000)
        return [seen.data]
    udp.server(0, answer=late)
    udp.server(1)
    d = udp.start(udp.rule(back=(0, 1), timeouts={"idle_ms": 1500}))
    for _ in range(4):
        udp.client().ask()
    slow, fast = wait_measured(d, 4, "first_byte_us", "duration_ms")
    assert fast["first_byte_us"] < slow["first_byte_us"] >= LEAST_MS * 1000
    assert fast["duration_ms"] < slow["duration_ms"] >= LEAST_MS
    assert [(b["connections"], b["connect_us"]) for b in (slow, fast)] == [(2, None)] * 2
    assert {slow["peak"], fast["peak"]} <= {1, 2}


def test_the_times_follow_a_backend_that_recovers(net, serve, start):
    backend = serve(0, is_slow)
    d = start(nat_rule([addr()], acceleration="relay"))
    ask(net)
    before, = wait_measured(d, 1, "duration_ms")
    assert before["duration_ms"] >= SLOW_MS
    backend.serve = echoes

    def has_forgotten():
        """A mean since the start would still contain a share of the slow connection."""
        ended = len(d.flows())
        ask(net)
        row, = wait_measured(d, ended + 1, "duration_ms")
        later = [float(f["first_byte_ms"]) * 1000 for f in d.wait_flows(row["connections"])[1:]]
        means = [statistics.mean(later[first:]) for first in range(len(later))]
        return any(abs(row["first_byte_us"] - mean) <= 101 for mean in means
                   if mean < before["first_byte_us"] / 2)
    wait_until(has_forgotten, 20, lambda: rows(d), 1)
    d.stop()


def test_all_views_agree_and_go_on_after_a_reload_and_an_upgrade(net, begin):
    d = begin(lanes.RELAY, "all")
    assert figures(rows(d)[0]) == {**dict.fromkeys(TIMES), "peak": 0, "connections": 0}
    with talk(net), talk(net), talk(net):
        pass
    before = [figures(b) for b in wait_measured(d, 3, "duration_ms")]
    assert [b["peak"] for b in before] == [2, 1]
    assert [figures(b) for b in d.ctl("top")["backends"]] == before
    text = d.lbctl("backends").stdout
    assert re.search(r" UP +DOWN +DRAIN +PEAK +CONNECT +FIRST-BYTE +DURATION ", text), text
    assert re.search(r"slow +up .* - +2 +\S+s +\S+s +\S+s ", text), text
    assert re.search(r"BYTES UP +BYTES DOWN", on_terminal(d, "backends"))

    def check(daemon):
        assert [figures(b) for b in rows(daemon)] == before
        assert daemon.metric("l4lb_backend_peak_connections", backend=addr(0)) == 2
        assert daemon.metric("l4lb_backend_flows_total", backend=addr(0)) == 2
        assert daemon.metric("l4lb_backend_flow_seconds_total", backend=addr(0)) / 2 == \
            pytest.approx(before[0]["duration_ms"] / 1000, abs=0.001)
    check(d)
    reloading.reload(d, {"graft": GRAFT, "rules": [
        nat_rule([{**b, "weight": 2} for b in NAMED], acceleration="relay")]})
    check(d)
    with takeover.upgraded(d):
        check(d)


def test_a_drain_that_is_done_reads_drained(net, serve, start):
    serve(0, echoes)
    d = start(nat_rule([addr()], acceleration="relay"))

    def told():
        found = [rows(d)[0], d.ctl("top")["backends"][0], d.ctl("status")["trouble"][0]]
        return {(b["state"], b["condition"], b["state_text"], b["drained"]) for b in found}
    with talk(net):
        d.ctl("drain", "r", addr())
        assert told() == {("draining", "draining", "draining", False)}
    wait_until(lambda: told() == {("draining", "draining", "drained", True)}, 10, told)
    for command in ("backends", "status"):
        assert re.search(f"{addr()} +drained ", on_terminal(d, command))
        assert re.search(f"{addr()} +draining .* drained,unchecked ", d.lbctl(command).stdout)
    d.stop()


def test_status_ends_with_the_changes_that_are_in_force(start):
    d = start(nat_rule([addr(0), addr(1)], acceleration="relay"))

    def last_line():
        return d.lbctl("status").stdout.splitlines()[-1]
    assert "lbctl" not in last_line()
    d.ctl("ban", "192.0.2.1")
    assert last_line() == "1 ban made with lbctl is in force: see `lbctl bans`"
    assert d.metric("l4lb_bans") == 1
    d.ctl("disable", "r", addr(0))
    d.ctl("weight", "r", addr(1), "3")
    assert last_line() == "2 changes and 1 ban made with lbctl are in force: see `lbctl changes`"
    d.stop()


def test_a_rule_without_backends_is_in_every_view(start):
    d = start(nat_rule([], "empty", acceleration="relay"))
    assert re.search(r"^empty +\S+ +0/0 ", d.lbctl("status").stdout, re.M)
    top = d.lbctl("top", "--once", "--every", "500ms")
    assert re.search(r"^empty +\S+ +0/0 ", top.stdout, re.M), top
    listed = d.lbctl("backends")
    assert (listed.returncode, len(listed.stdout.splitlines()), rows(d)) == (0, 1, [])
    d.stop()
