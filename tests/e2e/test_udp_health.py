# SPDX-License-Identifier: MIT
"""Health checks by datagram, passive health and retries of UDP rules."""
import contextlib
import shutil
import signal

import pytest

from lbtest.backends import Backend
from lbtest.net import BACKEND, BACKEND_ADDR
from lbtest.process import wait_until
from lbtest.udp import BACK, RELAY, WAIT, silent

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
def test_one_dns_check_serves_rules_of_both_protocols(udp, tmp_path, family):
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
