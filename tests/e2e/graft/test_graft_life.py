# SPDX-License-Identifier: MIT
"""
How grafts begin and end: when a flow is grafted, every way in which a graft ends, stops of the
daemon and `--unload`. After each end, the table entries and the local port are free again. Each
reset has the one sequence number that its receiver accepts without a challenge ACK.
"""
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest import bpf, graft, lane as lanes, machine
from lbtest.daemon import ACCEPTED, ACCEPTED_WHY, rule
from lbtest.graft_rule import BACK, LISTEN, rules, site
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import SAN, wait_until

LINGER = 1  # seconds for which the entry of an ended graft stays


@pytest.fixture(params=[4, 6])
def family(request):
    return request.param


def lane(d, folder, carrier=lanes.GRAFT):
    return lanes.Lane(d, folder, "r", (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK), carrier)


def assert_ended(d, flow, reason, carrier="graft", skip=0):
    """The next line of the access log is this flow's, with the exact byte counts."""
    line = d.wait_flows(1, skip=skip)[0]
    assert (line["reason"], line["carrier"]) == (reason, carrier), line
    assert (int(line["up"]), int(line["down"])) == (flow.up, flow.down), line
    return line


# --- idle and old ---------------------------------------------------------------------------------


def assert_both_reset_at_once(net, flow, d, reason, cause=lambda: None):
    """
    After cause(), each end gets exactly one RST. It has the sequence number that the receiver
    accepts without a challenge ACK.
    """
    ends = ((CLIENT, flow.client, LISTEN), (BACKEND, flow.server, flow.server.getpeername()[1]))
    challenges = [graft.kernel_count(net, side, "TCPChallengeACK") for side, _, _ in ends]
    counters = [graft.counting_resets(net, side, port, graft.next_expected(sock))
                for side, sock, port in ends]
    with counters[0] as at_client, counters[1] as at_backend:
        cause()
        d.wait_flows(1, seconds=20)
        for _, sock, _ in ends:
            graft.wait_reset(sock, 1)
        assert (at_client(), at_backend()) == ((1, 1), (1, 1))
    assert challenges == [graft.kernel_count(net, side, "TCPChallengeACK") for side, _, _ in ends]
    assert_ended(d, flow, reason)


def test_a_graft_past_its_lifetime_gets_one_valid_reset_at_each_end(net, site, family):
    to = site(family, timeouts={"max_lifetime_ms": 4000})
    flow = to.graft()
    flow.send(3000)
    flow.send(5000, down=True)
    assert_both_reset_at_once(net, flow, to.daemon, "max_lifetime")
    graft.wait_empty(to.daemon)
    to.daemon.stop()


def test_an_idle_graft_closes_cleanly_and_loses_no_byte(site, family):
    to = site(family, timeouts={"idle_ms": 4000})
    flow = to.graft()
    flow.send(3000)
    flow.server.sendall(b"x" * 5000)
    line = to.daemon.wait_flows(1, seconds=20)[0]
    assert (line["reason"], int(line["down"])) == ("idle", flow.down + 5000), line
    # The client's program reads only now.
    flow.take(5000, down=True)
    for end in (flow.client, flow.server):
        assert end.recv(1) == b""
    graft.wait_empty(to.daemon)
    to.daemon.stop()


def test_bytes_either_way_keep_a_graft_from_being_idle(site, family):
    to = site(family, timeouts={"idle_ms": 3000})
    flow = to.graft()
    for i in range(8):
        flow.send(down=i >= 4)
        time.sleep(0.9)  # what is tested
    assert to.daemon.grafted() == 1 and not to.daemon.flows()
    flow.close()
    assert_ended(to.daemon, flow, "done")
    to.daemon.stop()


def test_traffic_does_not_keep_a_graft_beyond_its_lifetime(site):
    to = site(timeouts={"max_lifetime_ms": 3000})
    flow = to.graft()
    begin = time.monotonic()
    with pytest.raises(ConnectionError):
        while time.monotonic() < begin + 6:
            flow.ping()
            time.sleep(0.01)
    assert to.daemon.wait_flows(1)[0]["reason"] == "max_lifetime"

    graft.wait_empty(to.daemon)
    to.daemon.stop()


# --- resets and closes ----------------------------------------------------------------------------

ONE_PORT = {"graft": {"max_flows": 16, "port_min": 20000, "port_max": 20000}}


def assert_free_again(to):
    """No table entry is left, and a new graft can use the only local port."""
    graft.wait_empty(to.daemon)
    wait_until(lambda: not graft.stages(to.daemon), 5, "all entries are free")
    skip = len(to.daemon.flows())
    flow = to.graft()
    assert flow.server.getpeername()[1] == 20000
    flow.close()
    assert_ended(to.daemon, flow, "done", skip=skip)
    to.daemon.stop()


@pytest.mark.parametrize("by", ["client", "backend"])
def test_a_reset_reaches_the_other_end_at_once(site, family, by):
    to = site(family, config=ONE_PORT)
    flow = to.graft()
    flow.send(100000)
    first, other = (flow.client, flow.server) if by == "client" else (flow.server, flow.client)
    graft.reset(first)
    graft.wait_reset(other, 1)
    assert_ended(to.daemon, flow, f"reset_by_{by}")
    assert_free_again(to)


@pytest.mark.parametrize("by", ["client", "backend"])
def test_the_log_says_which_end_reset_a_graft_with_data_in_flight(site, by):
    to = site(config=ONE_PORT)
    flow = to.graft()
    first, other = (flow.client, flow.server) if by == "client" else (flow.server, flow.client)
    # Neither end reads, so that bytes are in flight in both directions at the reset.
    assert graft.stall(first) and graft.stall(other)
    graft.reset(first)
    graft.wait_reset(other, 2)
    line = to.daemon.wait_flows(1)[0]
    assert (line["reason"], line["carrier"]) == (f"reset_by_{by}", "graft"), line
    assert_free_again(to)


@pytest.mark.parametrize("first", ["client", "backend", "both"])
def test_a_half_closed_graft_stays_open_and_carries_data(site, family, first):
    to = site(family, config=ONE_PORT)
    flow = to.graft()
    closed, other = (flow.client, flow.server) if first != "backend" else (flow.server, flow.client)
    closed.shutdown(1)
    if first == "both":
        other.shutdown(1)
        assert closed.recv(1) == b""
    else:
        assert other.recv(1) == b""
        end = time.monotonic() + 2 * LINGER
        while time.monotonic() < end:
            flow.send(1000, down=first == "client")
            time.sleep(0.1)  # what is tested
        assert to.daemon.grafted() == 1 and not to.daemon.flows()
        other.shutdown(1)
    for sock in (closed, other):
        assert sock.recv(1) == b""
        sock.close()
    assert_ended(to.daemon, flow, "done")
    assert_free_again(to)


# --- capacity, and when a flow is grafted ---------------------------------------------------------


def test_flows_beyond_max_flows_use_another_path(folder, site):
    to = site(config={"graft": {"max_flows": 8}})
    to.close()
    options = {"send": 100000, "recv": 100000, "hold": 1}
    for _ in range(2):  # the second time shows that entries are free again
        graft.wait_empty(to.daemon)
        with lane(to.daemon, folder).open(options, options, 12) as exchange:
            exchange.wait_holding()
            wait_until(lambda: to.daemon.grafted() == 8, 5, "eight are grafted")
            exchange.release()
            exchange.finish().assert_identical("map_full")
        ways = sorted((f["carrier"] == "graft", f["why"]) for f in exchange.log)
        assert ways == [(False, "map_full")] * 4 + [(True, "none")] * 8, ways
    to.daemon.stop()


def auto(site, **keys):
    return site(config={"graft": {"max_flows": 16, **keys}}, **ACCEPTED)


def test_auto_grafts_a_flow_after_the_configured_bytes(site):
    to = auto(site, after_bytes=100000, after_ms=60000)
    flow = to.open()
    flow.send(50000)
    flow.send(49999, down=True)
    time.sleep(0.5)  # nothing is to happen
    assert not to.daemon.grafted() and not graft.keys(to.daemon)
    flow.send(1)
    wait_until(to.daemon.grafted, 5, "the flow is grafted")
    flow.close()
    assert_ended(to.daemon, flow, "done")
    to.daemon.stop()


def test_auto_grafts_a_flow_after_the_configured_time(site):
    to = auto(site, after_bytes=1 << 40, after_ms=1500)
    begin, flow = time.monotonic(), to.open()
    while not to.daemon.grafted():
        flow.ping()
        assert time.monotonic() < begin + 6
        time.sleep(0.02)
    assert time.monotonic() >= begin + 1.5
    flow.close()
    assert_ended(to.daemon, flow, "done")
    to.daemon.stop()


def test_auto_grafts_a_silent_flow_after_the_configured_time(site):
    to = auto(site, after_bytes=1 << 40, after_ms=500)
    flow = to.open()
    wait_until(to.daemon.grafted, 5, "the silent flow is grafted")
    flow.ping()
    flow.close()
    assert_ended(to.daemon, flow, "done")
    to.daemon.stop()


def test_auto_leaves_a_short_flow_alone(site):
    to = auto(site, after_ms=60000)
    flow = to.open()
    flow.ping(1000)
    flow.close()
    line = assert_ended(to.daemon, flow, "done", carrier="relay")
    assert line["why"] == ACCEPTED_WHY, line
    assert to.daemon.metric("l4lb_promotions_total", carrier="graft") == 0
    to.daemon.stop()


@pytest.mark.parametrize("carrier", [lanes.RELAY, lanes.SOCKMAP])
def test_relay_and_sockmap_rules_are_never_grafted(folder, daemon, carrier):
    graft_too = rule("other", "10.81.0.1:6929", ["10.81.1.2:7929"], acceleration="graft")
    d = daemon({"graft": {"max_flows": 16, "after_bytes": 0, "after_ms": 0},
                "rules": [*rules(acceleration=carrier), graft_too]}).start()
    lanes.skip_without(lanes.GRAFT, d)
    options = {"send": 1 << 20, "recv": 1 << 20}
    exchange = lane(d, folder, carrier).run(options, options, 8)
    exchange.assert_peers_content()
    assert "graft" not in {f["carrier"] for f in exchange.log}
    assert d.metric("l4lb_promotions_total", carrier="graft") == 0
    assert d.metric("l4lb_graft_packets_total", what="forwarded") == 0
    d.stop()


# --- buffers --------------------------------------------------------------------------------------


def test_a_graft_stores_no_data_for_a_slow_reader(net, site):
    to = site()
    flow = to.graft()
    rss = machine.process_rss(to.daemon.pid)
    sent = graft.stall(flow.client) + graft.stall(flow.server)
    assert sent > 100000
    # A sanitizer's allocator keeps freed memory on purpose.
    assert SAN or machine.process_rss(to.daemon.pid) <= rss + (256 << 10)
    # The daemon has no sockets for the flow, so there are no buffers either.
    ports = (f":{LISTEN}", f":{BACK}")
    assert not [f for f in net.tcp_flows(LB) if f[2].endswith(ports) or f[3].endswith(ports)]
    to.daemon.stop()


def test_a_flow_is_not_grafted_while_the_backend_has_a_closed_window(net, site, family):
    """
    The backend reads nothing before the client has read its whole answer. Until then its window is
    closed, and bytes for it wait in the daemon's socket: they could not reach it if the flow were
    grafted now.
    """
    to = site(family, {"graft": {"max_flows": 16, "after_bytes": 1 << 40, "after_ms": 4000}},
              **ACCEPTED)
    to.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    flow, sent, size = to.open(), 0, 4 << 20

    def kept():
        return int(net.tcp_flows(LB, f"dport = :{BACK}")[0][1])
    while kept() < 4096:
        flow.client.sendall(b"x" * 1024)
        sent += 1024
        time.sleep(0.01)
    wait_until(lambda: graft.stages(to.daemon) == {graft.PASS: 1}, 10, "the daemon tries to graft")
    time.sleep(0.5)  # nothing is to happen
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(flow.server.sendall, b"y" * size)
        flow.take(size, down=True)
        writer.result()
    assert graft.stages(to.daemon) == {graft.PASS: 1}
    flow.take(sent)
    wait_until(to.daemon.grafted, 10, "the flow is grafted")
    flow.ping()
    flow.close()
    assert_ended(to.daemon, flow, "done")
    to.daemon.stop()


# --- stops and --unload ---------------------------------------------------------------------------


def in_kernel(net, d):
    """(filters, BPF objects, pins) that a daemon has in the kernel now."""
    return graft.filters(net), bpf.existing(d.held), d.pins()


def test_a_stop_lets_grafts_finish_and_leaves_nothing(net, site):
    before = graft.filters(net)
    to = site(timeouts={"drain_ms": 20000})
    d, flow = to.daemon, to.graft()
    assert graft.filters(net) != before
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: "draining" in d.log, 5, "the daemon drains")
    flow.ping(1000)
    assert d.process.alive()
    flow.close()
    assert d.process.wait(5) == 0
    d.forget()
    assert_ended(d, flow, "done")
    d.check_gone()
    assert graft.filters(net) == before


@pytest.mark.parametrize("how", ["deadline", "second signal"])
def test_a_drain_that_ends_early_resets_both_ends_at_once(net, site, family, how):
    before = graft.filters(net)
    to = site(family, timeouts={"drain_ms": 700 if how == "deadline" else 60000})
    d, flow = to.daemon, to.graft()
    flow.ping(2000)
    begin = time.monotonic()

    def end():
        d.process.signal(signal.SIGTERM)
        if how == "second signal":
            wait_until(lambda: "draining" in d.log, 5, "the daemon drains")
            d.process.signal(signal.SIGTERM)
    assert_both_reset_at_once(net, flow, d, "drained", end)
    assert how == "second signal" or time.monotonic() > begin + 0.6
    assert d.wait_stopped(cut=1).endswith("(graft 1)")
    d.check_gone()
    assert graft.filters(net) == before


def test_a_second_signal_loses_no_log_line_of_a_flow_reset_before(site):
    to = site(timeouts={"drain_ms": 60000})
    d, flow, other = to.daemon, to.graft(), to.graft()
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: "draining" in d.log, 5, "the daemon drains")
    graft.reset(flow.client)
    graft.wait_reset(flow.server, 1)
    d.process.signal(signal.SIGTERM)
    d.wait_stopped(cut=1)
    graft.wait_reset(other.client, 1)
    assert {f["reason"] for f in d.wait_flows(2)} == {"reset_by_client", "drained"}
    d.check_gone()


def test_unload_after_a_kill_removes_everything(net, site):
    before = graft.filters(net)
    to = site()
    d, flow = to.daemon, to.graft()
    d.crash()
    flow.ping()
    found, objects, pins = in_kernel(net, d)
    assert found != before and objects and pins
    assert d.unload() == 0
    wait_until(lambda: in_kernel(net, d) == (before, set(), []), 5, lambda: in_kernel(net, d))
    # `--unload` breaks the flows. Each end is reset when it sends next; a delayed acknowledgement
    # may have caused that already.
    for end in (flow.client, flow.server):
        try:
            end.sendall(b"x")
            graft.wait_reset(end, 3)
        except ConnectionError:
            pass
    assert d.unload() == 0


def test_unload_refuses_while_a_daemon_runs(net, site):
    to = site()
    d, flow = to.daemon, to.graft()
    before = in_kernel(net, d)
    assert d.unload() == 3
    assert in_kernel(net, d) == before
    flow.ping()
    flow.close()
    assert_ended(d, flow, "done")
    d.stop()
