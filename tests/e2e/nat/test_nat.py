# SPDX-License-Identifier: MIT
"""
The forwarding path nat: the kernel forwards connections from the client's first packet on. These
tests check that balancing, limits, failover, timeouts and the log work there as in the daemon.
"""
from __future__ import annotations

import contextlib
import signal
import socket
import threading
import time
from collections import Counter

import pytest

from lbtest import backends, graft
from lbtest.backends import wait_status
from lbtest.crowded import Counted, storm
from lbtest.grafting import SYN, endpoint, forge
from lbtest.nat import many_clients, serve, start  # pylint: disable=unused-import
from lbtest.nat import (BACK, CLIENTS, LISTEN, TO, Busy, addr, ask, assert_on_nat, echo,
                        echoes, names, nat_rule, says_its_port, talk)
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.settling import wait_asleep

PASSIVE = {"enabled": True, "failures": 3, "window_ms": 5000, "eject_ms": 60000,
           "max_ejected_percent": 50}


# --- balancing ------------------------------------------------------------------------------------


def test_a_thousand_connections_are_shared_exactly_by_weight(net, start, serve):
    for i in range(3):
        serve(i)
    d = start(nat_rule([{"addr": addr(i), "weight": w} for i, w in enumerate((5, 3, 2))]))
    assert Counter(names(ask(net, 1000))) == {"0": 500, "1": 300, "2": 200}
    assert_on_nat(d, 1000, tries="1")
    for i, share in enumerate((500, 300, 200)):
        assert d.metric("l4lb_backend_connections_total", backend=addr(i)) == share
    assert d.metric("l4lb_nat_connections_total", what="established") == 1000
    d.stop()


@pytest.mark.usefixtures("many_clients")
def test_source_hash_selects_the_same_backend_on_every_path(net, start, serve):
    for i in range(3):
        serve(i)
    places = [{"addr": addr(i), "weight": i + 1} for i in range(3)]
    d = start(nat_rule(places, balance="source_hash"),
              nat_rule(places, "relay", LISTEN + 1, balance="source_hash", acceleration="relay"))
    kernel = names(ask(net, 2 * len(CLIENTS), CLIENTS))
    relay = names(ask(net, len(CLIENTS), CLIENTS, (TO[0], LISTEN + 1)))
    assert kernel == relay * 2 and set(relay) == {"0", "1", "2"}
    assert {f["carrier"] for f in d.wait_flows(2 * len(CLIENTS), "r")} == {"nat"}
    # A backend that is out of service moves its own clients only.
    d.ctl("disable", "r", addr(0))
    d.ctl("disable", "relay", addr(0))
    moved = names(ask(net, len(CLIENTS), CLIENTS))
    assert moved == names(ask(net, len(CLIENTS), CLIENTS, (TO[0], LISTEN + 1)))
    assert all(m == b for m, b in zip(moved, relay) if b != "0") and "0" not in moved
    d.stop()


@pytest.mark.parametrize("out, back", [("drain", "undrain"), ("disable", "enable")])
def test_a_backend_gets_no_connection_once_the_command_has_returned(net, start, serve, out, back):
    serve(0)
    serve(1)
    d = start(nat_rule([addr(0), addr(1)]))
    with Busy(net) as busy:
        for _ in range(10):
            d.ctl(out, "r", addr(0))
            begin = time.monotonic()
            busy.wait_more()
            assert set(busy.since(begin)) == {"1"}
            d.ctl(back, "r", addr(0))
            begin = time.monotonic()
            busy.wait_more()
            assert set(busy.since(begin)) == {"0", "1"}
    assert_on_nat(d, len(busy.answers))
    d.stop()


def test_a_backend_that_is_down_gets_no_connection(net, start, serve):
    healthy = threading.Event()

    def kind(conn: socket.socket, stop: threading.Event) -> None:
        if conn.recv(1, socket.MSG_PEEK) == b"?":
            says_its_port(conn, stop)
            return
        backends.read_request(conn)
        conn.sendall(b"HTTP/1.1 %d x\r\n\r\n" % (200 if healthy.is_set() else 503))
    healthy.set()
    serve(0, kind)
    serve(1, kind)
    check = {"enabled": True, "interval_ms": 50, "timeout_ms": 5000, "protocol": "http", "rise": 1,
             "fall": 1}
    d = start(nat_rule([addr(0), addr(1)], health_check=check))
    wait_status(d, 2, 5)
    wait_asleep(d.pid)
    assert names(ask(net, 20)).count("0") == 10
    d.wait_flows(20)
    healthy.clear()
    wait_status(d, 0, 5)
    wait_asleep(d.pid)
    # The listener accepts these clients, and the log says why nobody serves them.
    assert set(names(ask(net, 4))) == {"ConnectionResetError"}
    assert [f["reason"] for f in d.wait_flows(24)[20:]] == ["no_backend"] * 4
    healthy.set()
    wait_status(d, 2, 5)
    wait_asleep(d.pid)
    assert names(ask(net, 20)).count("0") == 10
    d.stop()


def test_backups_serve_while_no_other_backend_is_in_service(net, start, serve):
    for i in range(3):
        serve(i)
    d = start(nat_rule([addr(0), addr(1), {"addr": addr(2), "backup": True}]))
    assert set(names(ask(net, 20))) == {"0", "1"}
    d.ctl("disable", "r", addr(0))
    assert set(names(ask(net, 20))) == {"1"}
    d.ctl("disable", "r", addr(1))
    assert set(names(ask(net, 20))) == {"2"}
    d.ctl("enable", "r", addr(0))
    assert set(names(ask(net, 20))) == {"0"}
    assert_on_nat(d, 80)
    d.stop()


def test_an_ejected_backend_gets_no_connection(net, start, serve):
    serve(0)
    d = start(nat_rule([addr(0), addr(1)], passive_health=PASSIVE))
    assert set(names(ask(net, 20))) == {"0"}
    wait_status(d, 0, 5, backend=addr(1))
    wait_asleep(d.pid)
    serve(1)
    assert set(names(ask(net, 40))) == {"0"}
    assert_on_nat(d, 60)
    d.stop()


# --- limits ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("limit", [1, 5])
@pytest.mark.alone  # only the time tells a wakeup from the daemon's next poll
def test_a_full_backend_is_never_exceeded_and_the_queue_is_served_quickly(net, start, serve, limit):
    kind = Counted(0.002)
    serve(0, kind)
    d = start(nat_rule([{"addr": addr(), "max_connections": limit}],
                       queue={"max": 1000, "timeout_ms": 20000}))
    begin = time.monotonic()
    for _ in range(3):
        assert storm(net, TO, 200, 20) == (200, 0)
    took = time.monotonic() - begin
    assert kind.total == 600 and kind.most <= limit
    print(f"limit {limit}: {took:.2f} s, {Counter(f['carrier'] for f in d.wait_flows(600))}")
    assert took < 10 * PATIENCE
    d.stop()


@pytest.mark.parametrize("age", [0.1, 2.0], ids=["new", "old"])
@pytest.mark.parametrize("end", ["close", "reset"])
@pytest.mark.alone  # only the time tells a wakeup from the daemon's next poll
def test_a_waiting_client_gets_the_place_of_a_connection_that_ends(net, start, serve, end, age):
    """The connections end in the kernel, which then has to wake the daemon up."""
    serve()
    d = start(nat_rule([{"addr": addr(), "max_connections": 1}],
                       queue={"max": 10, "timeout_ms": 20000}))
    delays = []
    for _ in range(3):
        with talk(net) as first, net.connect(*TO) as waiting:
            waiting.sendall(b"?")
            wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "the client waits")
            time.sleep(age)  # what is tested
            begin = time.monotonic()
            if end == "reset":
                graft.reset(first)
            first.close()
            assert waiting.recv(100) == b"%d" % BACK
            delays.append(time.monotonic() - begin)
        wait_until(lambda: d.metric("l4lb_backend_active_connections") == 0, 5, "all have ended")
        if len(delays) == 2 and max(delays) < 0.1 * PATIENCE:
            break  # the median of three is decided
    print(f"{end} after {age} s: served after", *(f"{x * 1000:.1f}" for x in delays), "ms")
    assert sorted(delays)[1] < 0.1 * PATIENCE
    d.stop()


@pytest.mark.parametrize("limit", [1, 5])
def test_without_a_queue_clients_beyond_the_limit_are_refused(net, start, serve, limit):
    kind = Counted(3)
    serve(0, kind)
    d = start(nat_rule([{"addr": addr(), "max_connections": limit}]))
    assert storm(net, TO, 100, 10) == (limit, 100 - limit)
    assert kind.most == limit
    reasons = Counter(f["reason"] for f in d.wait_flows(100))
    assert reasons == {"done": limit, "backend_limit": 100 - limit}
    d.stop()


@pytest.mark.parametrize("refusing", [0, 1], ids=["alone", "beside a backend that refuses"])
def test_forged_syns_leave_most_of_a_limit_to_real_clients(net, start, serve, refusing):
    serve(0)
    d = start(nat_rule([{"addr": addr(), "max_connections": 16}, *[addr(1)] * refusing]))
    for port in range(1000, 1100):
        forge(net, CLIENT, ("10.81.0.99", port), TO, SYN, 1)
    assert d.metric("l4lb_nat_connections_total", what="established") == 2
    with contextlib.ExitStack() as stack:
        for _ in range(14):
            stack.enter_context(talk(net))
    d.kill()


def test_successive_connections_fit_into_a_limit_of_one(net, start, serve):
    """The place is free again as soon as both ends have closed, without the daemon's help."""
    serve(0)
    d = start(nat_rule([{"addr": addr(), "max_connections": 1}]))

    def clients() -> None:
        for _ in range(300):
            with socket.create_connection(TO, 5) as s:
                s.sendall(b"?")
                assert s.recv(100) == b"%d" % BACK
                s.shutdown(socket.SHUT_WR)
                assert s.recv(1) == b""
            time.sleep(0.001)  # until the backend has the last acknowledgement
    net.call(CLIENT, clients)
    assert_on_nat(d, 300)
    d.stop()


# --- failover -------------------------------------------------------------------------------------


def repeated_syns(net) -> int:
    return graft.kernel_count(net, CLIENT, "TCPSynRetrans")


@pytest.mark.parametrize("ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_clients_do_not_notice_a_backend_that_refuses(net, start, serve, ipv6):
    """The second backend gets what the first one refuses. No client has to repeat its SYN."""
    host = BACKEND_ADDR[6 if ipv6 else 4]
    to = (LB_ADDR[6 if ipv6 else 4], LISTEN)
    both = [endpoint(host, BACK + i) for i in range(2)]
    first = serve(0, host=host)
    serve(1, host=host)
    d = start({**nat_rule(both), "listen": endpoint(*to)})
    sources = ["::" if ipv6 else ""]
    ask(net, 200, sources, to)
    d.wait_flows(200)
    before = repeated_syns(net)
    first.close()
    after = ask(net, 200, sources, to)
    assert set(names(after)) == {"1"}
    assert repeated_syns(net) == before
    lines = assert_on_nat(d, 400)
    assert {f["tries"] for f in lines[:200]} == {"1"}
    assert {f["tries"] for f in lines[200:]} == {"2"}
    assert {f["backend"] for f in lines[200:]} == {both[1]}
    assert d.metric("l4lb_nat_connections_total", what="refused") == 200
    wait_until(lambda: d.metric("l4lb_backend_connect_failures_total", backend=both[0]) == 200, 5,
               "the refusals are counted")
    d.stop()


def test_a_client_is_refused_at_once_when_every_backend_refuses(net, start):
    d = start(nat_rule([addr(0), addr(1), addr(2)]))
    before = repeated_syns(net)
    answers = ask(net, 20)
    assert set(names(answers)) == {"ConnectionRefusedError"}
    assert repeated_syns(net) == before
    lines = d.wait_flows(20)
    assert {(f["reason"], f["tries"]) for f in lines} == {("connect_failed", "3")}
    d.stop()


def test_a_client_of_a_silent_backend_gets_the_next_one_after_the_timeout(net, start, serve):
    serve(0)
    serve(1)
    d = start(nat_rule([addr(0), addr(1)], timeouts={"connect_ms": 3000}))
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
    with net.nft(BACKEND, hole):
        began = time.monotonic()
        answers = ask(net)
    assert names(answers) == ["1"] and time.monotonic() - began >= 3
    line, = d.wait_flows(1)
    assert (line["tries"], line["failed"]) == ("2", f"{addr(0)}:timeout")
    assert d.metric("l4lb_backend_connect_failures_total") == 1
    d.stop()


def closes_first(conn: socket.socket, _: threading.Event) -> None:
    """
    The backend closes before the client, so its side stays in TIME_WAIT: its FIN is in the same
    packet as its answer.
    """
    conn.recv(100)
    conn.sendall(b"%d" % conn.getsockname()[1], socket.MSG_MORE)


@pytest.mark.parametrize("others", [0, 1])
def test_old_connections_of_a_backend_that_has_gone_delay_nobody_for_long(net, start, serve,
                                                                          others):
    """
    A port in TIME_WAIT without a listener answers a SYN with an ACK, not with a reset. Another
    backend then serves the client at once. Without one, the client is refused, or reset if the
    daemon has had to find that out.
    """
    gone = serve(0, closes_first)
    # Four ports for the kernel's program, so each client gets a port that was used before.
    d = start(nat_rule([addr(i) for i in range(1 + others)], retries=others), port_min=20000,
              port_max=20005)
    if others:
        d.ctl("disable", "r", addr(1))
        serve(1)
    assert set(names(ask(net, 9))) == {"0"}
    gone.close()
    if others:
        d.ctl("enable", "r", addr(1))
    before = repeated_syns(net)
    # Those that have ended at the other backend give their ports back, too.
    answers = ask(net, 6 if others else 3)
    assert set(names(answers)) <= ({"1"} if others else {"ConnectionRefusedError",
                                                         "ConnectionResetError"})
    assert d.metric("l4lb_nat_connections_total", what="stale") > 0
    assert repeated_syns(net) == before
    d.stop()


def test_only_requests_under_way_fail_when_a_backend_dies(net, start, serve, folder):
    """A killed process resets its connections; everybody else gets the other backend."""
    script = ("import socket, sys\n"
              "s = socket.create_server((sys.argv[1], int(sys.argv[2])), backlog=1024)\n"
              "while True:\n"
              "    c, _ = s.accept()\n"
              "    c.recv(100)\n"
              "    c.sendall(sys.argv[2].encode())\n"
              "    c.close()\n")
    serve(1)
    d = start(nat_rule([addr(0), addr(1)]))
    dies = net.start(BACKEND, "dies", ["/usr/bin/python3", "-c", script, BACKEND_ADDR[4],
                                       str(BACK)], folder)
    try:
        wait_until(lambda: "0" in names(ask(net, 2)), 5, "the first backend listens")
        with Busy(net, 8) as busy:
            busy.wait_more(400)
            dies.kill()
            begin = time.monotonic()
            busy.wait_more(400)
    finally:
        dies.kill()
    assert set(busy.since(begin)) == {"1"}
    failed = [a for a in busy.answers if not a.who.isdigit()]
    assert len(failed) <= 8, failed
    d.stop()


# --- connections that last ------------------------------------------------------------------------


def test_bytes_and_open_connections_are_counted_at_every_age(net, start, serve):
    """Up to a second old, a connection is in the kernel alone. Then the daemon takes it over."""
    serve(0, echoes)
    d = start(nat_rule([addr()]))

    def counted() -> tuple[float, ...]:
        """Open connections of the rule and of the backend, and bytes in each direction."""
        return (d.metric("l4lb_active_connections"), d.metric("l4lb_backend_active_connections"),
                d.metric("l4lb_traffic_bytes_total", direction="up"),
                d.metric("l4lb_traffic_bytes_total", direction="down"))

    def passed_ms() -> float:
        return (time.monotonic() - begin) * 1000 + 10  # and a tick of the kernel

    begin = time.monotonic()
    with talk(net) as s:
        assert counted()[:2] == (1, 1)
        for seconds in (0.2, 2.8):
            time.sleep(seconds)  # what is tested
            echo(s, 1000)
        flow, = d.live_flows()
        assert (flow["carrier"], flow["backend"]) == ("nat", addr()), flow
        wait_until(lambda: counted() == (1, 1, 2001, 2004), 5, lambda: f"all counts: {counted()}")
    line, = assert_on_nat(d, 1, up="2001", down="2004", tries="1")
    assert 2990 <= float(line["duration_ms"]) < passed_ms()
    wait_until(lambda: counted() == (0, 0, 2001, 2004), 5, lambda: f"all counts: {counted()}")
    begin = time.monotonic()
    with talk(net):
        answered_ms = passed_ms()
        time.sleep(0.2)  # what is tested
    line, = d.wait_flows(1, skip=1)
    assert (line["carrier"], line["up"], line["down"]) == ("nat", "1", "4")
    # The clock of the last packet has the resolution of the kernel's ticks.
    assert 190 <= float(line["duration_ms"]) < passed_ms()
    assert 0 <= float(line["connect_ms"]) < answered_ms
    assert 0 <= float(line["first_byte_ms"]) < answered_ms
    wait_until(lambda: counted() == (0, 0, 2002, 2008), 5, lambda: f"all counts: {counted()}")
    assert d.metric("l4lb_backend_connections_total") == d.metric("l4lb_connections_total") == 2
    d.stop()


@pytest.mark.parametrize("age", [0.0, 2.5], ids=["new", "old"])
@pytest.mark.parametrize("by", ["client", "backend"])
def test_the_log_says_which_end_has_reset_a_connection(net, start, serve, by, age):
    def kind(conn: socket.socket, stop: threading.Event) -> None:
        says_its_port(conn, stop)
        backends.resets(conn, stop)
    serve(0, kind)
    d = start(nat_rule([addr()]))
    with talk(net) as s:
        time.sleep(age)  # what is tested
        if by == "client":
            graft.reset(s)
        else:
            s.sendall(b"x")
            graft.wait_reset(s, 2)
    assert_on_nat(d, 1, reason=f"reset_by_{by}", up="1" if by == "client" else "2", down="4")
    d.stop()


def test_old_connections_are_listed_killed_and_end_by_their_timeouts(net, start, serve):
    serve(0, echoes)
    d = start(nat_rule([addr()]),
              nat_rule([addr()], "idle", LISTEN + 1, timeouts={"idle_ms": 2000}),
              nat_rule([addr()], "brief", LISTEN + 2, timeouts={"max_lifetime_ms": 2000}))
    with talk(net) as s, talk(net, (TO[0], LISTEN + 1)) as idle, \
            talk(net, (TO[0], LISTEN + 2)) as brief:
        wait_until(lambda: len(d.live_flows()) == 3, 5, lambda: f"three flows: {d.live_flows()}")
        flow, = d.live_flows("--rule", "r")
        assert flow["client"].startswith("10.81.0.2:") and flow["carrier"] == "nat"
        d.ctl("kill", str(flow["id"]))
        graft.wait_reset(s, 1)
        graft.wait_reset(brief, 5)
        idle.settimeout(5 * PATIENCE)
        assert idle.recv(1) == b""
    ends = {f["rule"]: (f["carrier"], f["reason"]) for f in d.wait_flows(3)}
    assert ends == {"r": ("nat", "killed"), "idle": ("nat", "idle"),
                    "brief": ("nat", "max_lifetime")}
    d.stop()


def test_a_stop_waits_for_a_connection_that_has_just_begun(net, start, serve):
    serve(0, echoes)
    d = start(nat_rule([addr()], timeouts={"drain_ms": 20000}))
    with talk(net) as s:
        d.process.signal(signal.SIGTERM)
        wait_until(lambda: "draining: 1 flow" in d.log, 5, "the daemon drains")
        time.sleep(0.5)  # what is tested
        echo(s, 1000)
    assert d.process.wait(5) == 0
    d.forget()
    assert_on_nat(d, 1, up="1001", down="1004")
    d.check_gone()
