# SPDX-License-Identifier: MIT
"""Health checks by datagram, passive health and retries of UDP rules."""
import contextlib
import shutil
import signal
import socket
import struct

import pytest

from lbtest.backends import Backend
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT
from lbtest.process import wait_until
from lbtest.udp import BACK, RELAY, WAIT, silent, unique
from lbtest.udp_wire import Stream, crowd, every_icmp_error, member

CHECK = {"interval_ms": 50, "timeout_ms": 2000, "fall": 1, "rise": 1, "initial": "unknown"}
# Checks do not depend on the forwarding path.
one_path = pytest.mark.parametrize("udp_path", [RELAY])
both_families = pytest.mark.parametrize("family", [4, 6])


def wait_up(udp, count, rule="u"):
    udp.wait_metric("l4lb_backend_health_status", count, rule=rule)


def causes(udp, rule="u"):
    """What `lbctl backends` shows."""
    return [row["cause"] for row in udp.daemon.ctl("backends")["backends"]
            if row["rule"] == rule and row["cause"]]


def wait_cause(udp, text, rule="u"):
    wait_until(lambda: any(text in cause for cause in causes(udp, rule)), 2 * WAIT,
               lambda: f"{text}: {causes(udp, rule)}", every=0.05)


# --- checks ---------------------------------------------------------------------------------------

NSD = """
server:
    ip-address: {addr}@{port}
    username: ""
    zonesdir: "{home}"
    database: ""
    pidfile: ""
    zonelistfile: "zones"
    xfrdfile: ""
    xfrdir: "{home}"
    rrl-ratelimit: 0
remote-control:
    control-enable: no
zone:
    name: example.org
    zonefile: zone
"""


@contextlib.contextmanager
def nsd(net, home, family):
    """A name server for example.org as backend 0."""
    if not shutil.which("nsd"):
        pytest.skip("nsd is not installed")
    (home / "nsd.conf").write_text(NSD.format(addr=BACKEND_ADDR[family], port=BACK, home=home))
    (home / "zone").write_text("$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 192.0.2.1\n")
    server = net.start(BACKEND, "nsd", ["nsd", "-d", "-c", home / "nsd.conf"], home)
    try:
        wait_until(lambda: "nsd started" in server.stderr, 20, lambda: server.stderr)
        yield
    finally:
        server.signal(signal.SIGTERM)
        server.wait(10)


@one_path
@pytest.mark.parametrize("family", [4, pytest.param(6, marks=pytest.mark.long)])
def test_one_dns_check_serves_rules_of_both_protocols(udp, every_error, tmp_path, family):
    questions = {"root": {}, "known": {"dns_name": "ns.example.org", "dns_type": "a"},
                 "missing": {"dns_name": "no.example.org"},
                 "expected": {"dns_name": "no.example.org", "expect_rcode": "nxdomain"}}
    with nsd(udp.net, tmp_path, family):
        udp.start(*(udp.rule(f"{name}-{protocol}", listen, family=family, protocol=protocol,
                             health_check={**CHECK, "protocol": "dns", **keys})
                    for listen, (name, keys) in enumerate(questions.items())
                    for protocol in ("udp", "tcp")))
        for protocol in ("udp", "tcp"):
            for name in ("root", "known", "expected"):
                wait_up(udp, 1, f"{name}-{protocol}")
            wait_cause(udp, "response code nxdomain", f"missing-{protocol}")
    wait_cause(udp, "the UDP port is closed", "known-udp")
    wait_cause(udp, "connect: Connection refused", "known-tcp")


@one_path
@pytest.mark.parametrize("protocol", ["udp", "tcp"])
def test_a_resolver_without_uplink_is_down_only_while_another_has_one(udp, tmp_path, protocol):
    def resolver(number, *options):
        process = udp.net.start(BACKEND, f"dnsmasq{number}", [
            "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
            "--pid-file=", "--log-facility=-", f"--port={BACK + number}", *options], tmp_path)
        stack.callback(process.kill)
        wait_until(lambda: "started" in process.stderr, 20, lambda: process.stderr)
        return process

    uplink = "chain c { type filter hook input priority 0; th dport 5300 drop; }"
    with contextlib.ExitStack() as stack:
        stack.enter_context(udp.net.nft(BACKEND, uplink))
        cut_off, whole = resolver(0, "-S", "127.0.0.1#5300"), resolver(1, "--local=/#/")
        d = udp.start(udp.rule(back=(0, 1), protocol=protocol,
                               health_check={**CHECK, "protocol": "dns", "timeout_ms": 1000}))
        wait_cause(udp, "no answer about the root zone")
        wait_up(udp, 1)
        whole.kill()
        wait_until(lambda: d.count_log("no other backend does better"), 20, lambda: d.log)
        udp.wait_metric("l4lb_backend_health_status", 1, backend=udp.backend(0))
        cut_off.signal(signal.SIGSTOP)
        wait_up(udp, 0)


@one_path
@both_families
def test_a_backend_gets_flows_while_it_answers_as_expected(udp, family):
    state = [b"up"]
    udp.server(0, family, lambda seen: state if seen.data == b"well?" else [seen.data])
    udp.server(1, family, lambda seen: [b"up" if seen.data == b"well?" else seen.data])
    udp.start(udp.rule(back=(0, {"addr": udp.backend(1, family), "backup": True}), family=family,
                       health_check={**CHECK, "protocol": "udp", "send": "well?", "expect": "up"}))
    wait_up(udp, 2)
    client = udp.client(family)
    assert client.ask().backend == 0
    state[0] = b"full"
    wait_cause(udp, 'the answer is another one than `expect`: "full"')
    assert client.ask().backend == 1
    state[0] = b"up"
    udp.wait_ends("primary_up", 1)
    assert client.ask().backend == 0


@one_path
def test_one_lost_datagram_fails_no_check_and_silence_does(udp):
    lossy = udp.server(0, answer=lambda seen: [] if len(lossy.seen) == 1 else [b"up"])
    udp.server(1, answer=silent)
    d = udp.start(udp.rule(back=(0, 1), health_check={
        **CHECK, "protocol": "udp", "expect": "up", "interval_ms": 60000}))
    wait_cause(udp, "no answer in 2000 ms")
    wait_up(udp, 1)
    assert [seen.backend for seen in udp.seen].count(1) == 2 == len(lossy.seen)
    assert d.count_log("is down") == 1


@one_path
def test_with_allow_silence_a_closed_port_and_a_missing_host_fail(udp):
    udp.server(0, answer=silent)
    udp.start(udp.rule(back=(0, 1, "10.81.1.99:514"), health_check={
        "protocol": "udp", "allow_silence": True, "initial": "unknown"}))
    wait_cause(udp, "the UDP port is closed")
    wait_cause(udp, "No route to host")
    wait_up(udp, 1)
    assert udp.client().tell().backend == 0


@one_path
def test_a_udp_rule_is_checked_by_tcp_on_another_port(udp):
    udp.serve(1)
    with contextlib.closing(Backend(udp.net, BACK + 9, lambda conn, stop: None)):
        udp.start(udp.rule(health_check={**CHECK, "port": BACK + 9}))
        wait_up(udp, 1)
        udp.client().ask()
    wait_cause(udp, "connect: Connection refused")


# --- retries and passive health -------------------------------------------------------------------

IN_ORDER = {"back": (0, 1), "balance": "first", "backend_connection_limit": 99}
FAILURES = "l4lb_backend_connect_failures_total"
BYTES = "l4lb_traffic_bytes_total"
HOUR = 3600000


@pytest.fixture
def every_error(udp):
    """The backends' host reports each datagram to a closed port."""
    udp.enter(every_icmp_error(udp.net, BACKEND))


@both_families
def test_a_retried_datagram_is_counted_once_and_its_tries_are_logged(udp, every_error, family):
    udp.server(2, family)
    d = udp.start(udp.rule(**{**IN_ORDER, "back": (0, 1, 2)}, family=family, udp={"answers": 1}))
    client = udp.client(family)
    client.ask(unique(100))
    line = udp.line_of(client)
    assert [line[key] for key in ("reason", "backend", "tries", "up", "datagrams_up")] == \
        ["done", udp.backend(2, family), "3", "100", "1"]
    assert line["failed"] == ",".join(f"{udp.backend(n, family)}:refused" for n in (0, 1))
    assert d.metric(BYTES, direction="up") == 100
    assert causes(udp) == ["cannot connect: the UDP port is closed"] * 2


@pytest.mark.parametrize("retries, tries", [(0, 1), (1, 2), ("each", 3)])
def test_a_datagram_that_all_backends_refuse_ends_its_flow(udp, every_error, retries, tries):
    d = udp.start(udp.rule(back=(0, 1, 2), retries=retries))
    client = udp.client()
    client.send()
    line = udp.line_of(client)
    assert (line["reason"], line["error"]) == ("connect_failed", "ECONNREFUSED")
    assert int(line.get("tries", 1)) == tries == d.metric(FAILURES)
    assert not client.has_mail()


def test_without_redispatch_a_refused_datagram_goes_to_no_other_backend(udp, every_error):
    udp.server(1)
    udp.start(udp.rule(**IN_ORDER, redispatch=False))
    client = udp.client()
    client.send()
    assert udp.line_of(client)["reason"] == "connect_failed"
    assert not udp.servers[1].seen


def test_a_backend_that_never_answers_is_ejected_and_returns(udp, every_error):
    udp.server(1, answer=silent)
    d = udp.start(udp.rule(back=(0, {"addr": udp.backend(1), "backup": True}), udp={"answers": 0},
                           passive_health={"failures": 1, "eject_ms": 300}))
    stream = Stream(udp.client())
    stream.wait_at(udp.servers[1])
    wait_until(lambda: d.count_log("is ejected"), WAIT, "the ejection")
    primary = udp.server(0, answer=silent)
    wait_until(lambda: d.count_log("may take flows again"), WAIT, "the end of the ejection")
    # A flow that is not refused proves the backend, and the stream leaves the backup.
    Stream(udp.client())
    wait_until(lambda: not causes(udp), 3 * WAIT, lambda: causes(udp), every=0.1)
    udp.wait_ends("primary_up", 1)
    last = len(stream.sent)
    wait_until(lambda: set(stream.sent[last:]) & {seen.data for seen in primary.seen}, WAIT,
               "the stream is at the primary")


def test_one_flow_probes_a_silent_backend_and_an_answer_brings_it_back(udp):
    off = [True]
    udp.server(0, answer=lambda seen: [] if off else [seen.data])
    udp.server(1)
    udp.enter(crowd(udp.net))
    d = udp.start(udp.rule(back=(0, {"addr": udp.backend(1), "backup": True}), udp={"answers": 1},
                           timeouts={"idle_ms": 1500},
                           passive_health={"failures": 1, "eject_ms": 100, "backoff": False}))
    assert [udp.client(addr=member(n)).tell().backend for n in range(2)] == [0, 0]
    wait_until(lambda: d.count_log("may take flows again"), 2 * WAIT, "the end of the ejection")
    assert [udp.client().tell().backend for _ in range(4)] == [0, 1, 1, 1]
    off.clear()
    wait_until(lambda: d.count_log("it still fails"), 2 * WAIT, "the second ejection")
    wait_until(lambda: [udp.client().ask().backend for _ in range(4)] == [0] * 4, WAIT,
               "the backend has its share")


@one_path
def test_a_lost_probe_does_not_keep_a_backend_out_for_the_idle_time(udp, every_error):
    udp.server(1)
    d = udp.start(udp.rule(back=(0, {"addr": udp.backend(1), "backup": True}), udp={"answers": 1},
                           timeouts={"idle_ms": HOUR},
                           passive_health={"failures": 1, "eject_ms": 100}))
    udp.client().send()
    wait_until(lambda: d.count_log("may take flows again"), 2 * WAIT, "the end of the ejection")
    udp.server(0, answer=lambda seen: [] if seen.data == b"lost" else [seen.data])
    assert udp.client().tell(b"lost").backend == 0
    wait_until(lambda: udp.client().ask().backend == 0, 2 * WAIT, "the next probe", every=0.2)


def test_a_one_way_stream_outlives_more_failures_than_retries(udp, every_error):
    udp.serve(2, answer=silent)
    udp.start(udp.rule(back=(0, 1), retries=1, udp={"answers": 0}, timeouts={"idle_ms": HOUR}))
    client = udp.client()
    first = client.tell().backend
    for failing in (first, 1 - first):
        wait_until(lambda: udp.daemon.live_flows()[0]["age_ms"] > 1100, WAIT,
                   "the flow has lasted a second", every=0.2)
        udp.servers[failing].close()
        assert client.tell().backend == 1 - failing
        udp.server(failing, answer=silent)


def test_open_questions_eject_only_a_backend_that_answers_no_client(udp):
    udp.server(0, answer=lambda seen: [] if seen.data == b"nonsense" else [seen.data])
    udp.server(1)
    udp.enter(crowd(udp.net))
    d = udp.start(udp.rule(**IN_ORDER, udp={"answers": 1}, timeouts={"idle_ms": 1200},
                           passive_health={"failures": 2, "window_ms": HOUR, "eject_ms": HOUR,
                                           "connects_only": True}))

    def ask_in_vain(*numbers):
        for number in numbers:
            assert udp.client(addr=member(number)).tell(b"nonsense").backend == 0

    ask_in_vain(0, 1, 2)
    udp.client().ask()
    udp.wait_ends("idle", 3)
    ask_in_vain(3, 3, 3)
    udp.wait_ends("idle", 6)
    assert udp.client().ask().backend == 0 and not d.count_log("is ejected")
    ask_in_vain(4)
    wait_cause(udp, "questions get no answer")
    assert udp.client().ask().backend == 1


@pytest.mark.parametrize("keeps_port", [False, True])
@pytest.mark.parametrize("balance", ["weighted_round_robin", "first"])
def test_one_client_is_enough_to_eject_a_silent_backend(udp, balance, keeps_port):
    udp.server(0, answer=silent)
    udp.server(1)
    d = udp.start(udp.rule(**{**IN_ORDER, "balance": balance}, udp={"answers": 1},
                           timeouts={"idle_ms": 200},
                           passive_health={"failures": 2, "window_ms": HOUR, "eject_ms": HOUR}))
    client = udp.client()
    wait_until(lambda: (client if keeps_port else udp.client()).send() and
               d.count_log(f"{udp.backend(0)} is ejected"), 4 * WAIT, "the ejection", every=0.05)
    assert [udp.client().ask().backend for _ in range(4)] == [1] * 4


@pytest.mark.parametrize("back", [(0,), (0, 1)])
def test_questions_that_no_backend_answers_eject_none(udp, back):
    udp.serve(2, answer=silent)
    d = udp.start(udp.rule(back=back, udp={"answers": 1}, timeouts={"idle_ms": 50},
                           passive_health={"failures": 1}))
    for count in range(1, 17):
        udp.client().tell()
        udp.wait_ends("idle", count)
    assert not d.count_log("is ejected")


def report(udp, seen, kind, code, payload, side=CLIENT):
    """The host <side> sends an ICMP error about a datagram to backend 0, as a router might."""
    quoted = struct.pack("!BxH4xBBxx4s4s4H", 0x45, 28 + len(payload), 64, socket.IPPROTO_UDP,
                         socket.inet_aton(seen.peer[0]), socket.inet_aton(BACKEND_ADDR[4]),
                         seen.peer[1], BACK, 8 + len(payload), 0) + payload
    rest = bytes(4) + quoted
    checksum = -int.from_bytes(bytes([kind, code]) + rest, "big") % 0xffff
    with udp.net.call(side, socket.socket, socket.AF_INET, socket.SOCK_RAW,
                      socket.IPPROTO_ICMP) as raw:
        raw.sendto(struct.pack("!BBH", kind, code, checksum) + rest, (seen.peer[0], 0))


def test_icmp_of_a_third_host_brings_no_payload_to_a_backend(udp):
    udp.serve(2)
    d = udp.start(udp.rule(**IN_ORDER, udp={"answers": 2}, timeouts={"idle_ms": HOUR}))
    client = udp.client()
    seen = client.ask(unique(10))
    report(udp, seen, 11, 0, seen.data)  # time exceeded
    assert client.ask(unique(10)).peer == seen.peer and not d.metric(FAILURES)
    report(udp, seen, 3, 3, b"not client")  # port unreachable
    assert udp.line_of(client)["reason"] == "reset_by_backend"
    client.ask()
    assert d.metric(FAILURES) == 1 and len(udp.seen) == 3


def refuse_late(udp, reason, first=(), **keys):
    """
    A question reaches backend 0, perhaps after those in <first>. Its refusal comes when the flow
    has ended for <reason>. Returns the client and the question.
    """
    udp.server(0, answer=silent)
    udp.server(1)
    keys = {**IN_ORDER, "back": (*first, 0, 1), "udp": {"answers": 1, "rest_ms": HOUR},
            "timeouts": {"idle_ms": HOUR}, "passive_health": {"failures": 1}, **keys}
    udp.start(udp.rule(**keys))
    client = udp.client()
    seen = client.tell(unique(10))
    if reason == "drained":
        udp.reload(udp.rule(**{**keys, "back": (1,)}))
    else:
        udp.servers[0].close()
        udp.client().send()
    assert udp.line_of(client)["reason"] == reason
    report(udp, seen, 3, 3, seen.data, BACKEND)
    return client, seen.data


@pytest.mark.parametrize("reason, keys", [
    ("backend_down", {}), ("drained", {"rate_limit": {"connections_per_second": 1, "burst": 1}})],
    ids=["ejected", "removed"])
def test_a_refusal_after_the_end_of_its_flow_loses_no_question(udp, every_error, reason, keys):
    client, data = refuse_late(udp, reason, **keys)
    assert client.receive() == data
    assert [s.backend for s in udp.seen if s.data == data] == [0, 1]


@pytest.mark.parametrize("keys", [{"retries": 0}, {"first": (2,), "retries": 1}], ids=str)
def test_a_late_refusal_gives_no_further_try_if_none_is_left(udp, every_error, keys):
    client, data = refuse_late(udp, "drained", **keys)
    for _ in range(10):
        client.ask()
    assert [s.backend for s in udp.seen if s.data == data] == [0]


@both_families
def test_a_datagram_to_a_missing_host_goes_to_another_backend(udp, family):
    missing = {4: "10.81.1.99:53", 6: "[fd81:1::99]:53"}[family]
    udp.serve(1, family)
    udp.start(udp.rule(**{**IN_ORDER, "back": (missing, 0)}, family=family, udp={"answers": 1}))
    client = udp.client(family)
    data = client.send()
    assert client.receive(2 * WAIT) == data
    assert udp.line_of(client)["failed"] == f"{missing}:unreachable"
