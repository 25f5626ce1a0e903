# SPDX-License-Identifier: MIT
"""
rate_limit: clients get exactly the configured rate of new connections, at every hook. Forged SYNs
use up nothing.
"""
import random
import socket
import time

import pytest

from lbtest import clients
from lbtest.backends import Backend
from lbtest.clients import attempt, hammer
from lbtest.daemon import rule
from lbtest.grafting import offloads
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import wait_until

LISTEN, BACK = 7290, 8290
TO = {4: (LB_ADDR[4], LISTEN), 6: (LB_ADDR[6], LISTEN)}
OTHER = {4: "10.81.0.78", 6: "fd81:0:0:1::78"}
# The bucket keeps the tokens while a busy machine holds up the clients or the daemon.
RATE, BURST = 40, 32
BURSTS = 12  # a measurement lasts until the bucket was filled so many times


def config(hook="auto", family=4, **limit):
    listen = f"[{LB_ADDR[6]}]:{LISTEN}" if family == 6 else f"{LB_ADDR[4]}:{LISTEN}"
    return {"admission": hook, "workers": 2,
            "rules": [rule("r", listen, [clients.backend_addr(BACK, family)],
                           rate_limit={"enabled": True, **limit})]}


@pytest.fixture
def backend(net):
    made = []

    def make(family=4):
        made.append(Backend(net, BACK, clients.says_y, BACKEND_ADDR[family]))
        return made[-1]
    yield make
    for b in made:
        b.close()


def refused(d, hook, reason="rate_limited"):
    return int(d.metric("l4lb_refusals_total", hook=hook, reason=reason))


def assert_rate(count, seconds, rate=RATE, burst=BURST):
    """In t seconds clients get between r*t and r*t + b connections, +-2 % and one connection."""
    assert rate * seconds * 0.98 - 1 <= count <= (rate * seconds + burst) * 1.02 + 1


@pytest.mark.parametrize("hook,family", [("native", 4), ("native", 6), ("generic", 4), ("tc", 4),
                                         ("tc", 6), ("off", 6)])
@pytest.mark.parametrize("rate,burst", [
    (RATE, BURST), pytest.param(200, 50, marks=[pytest.mark.long, pytest.mark.alone])])
def test_a_client_gets_its_rate_and_no_more(net, daemon, backend, family, hook, rate, burst):
    b = backend(family)
    d = daemon(config(hook, family, requests_per_second=rate, burst=burst)).start()
    answered, seconds = hammer(net, TO[family], rate * 3, BURSTS * burst / rate)
    assert_rate(answered[None], seconds, rate, burst)
    assert b.connections == answered[None]
    kernel = refused(d, "xdp") + refused(d, "tc")
    assert kernel > 0 if hook != "off" else kernel == 0
    d.check_idle()
    d.stop()


def test_connections_of_the_kernel_and_of_the_daemon_share_a_rate(net, daemon, backend):
    """The kernel begins connections itself (path nat), but not those whose SYN has IP options."""
    b = backend()
    conf = config("off", connections_per_second=RATE, burst=BURST)
    conf["rules"][0]["acceleration"] = "nat"

    def clients_in_turn():
        answered, begin, last = [0, 0], time.monotonic(), 0
        while last < BURSTS * BURST / RATE:
            for way in (0, 1):
                time.sleep(random.uniform(0, 0.2 / RATE))  # out of step with the tokens
                with socket.socket() as s:
                    s.settimeout(5)
                    if way:
                        s.setsockopt(socket.IPPROTO_IP, socket.IP_OPTIONS, b"\x01" * 4)
                    try:
                        s.connect(TO[4])
                        answered[way] += s.recv(1) == b"y"
                    except ConnectionResetError:
                        pass
            last = time.monotonic() - begin
        return answered, last

    d = daemon(conf).start()
    answered, seconds = net.call(CLIENT, clients_in_turn)
    assert_rate(sum(answered), seconds)
    assert b.connections == sum(answered)
    assert min(answered) > 20, answered
    assert d.metric("l4lb_nat_connections_total", what="established") > 20
    assert d.metric("l4lb_nat_connections_total", what="rate") > 0
    d.stop()


def test_a_busy_client_does_not_use_up_the_rate_of_others(net, daemon, backend):
    backend()
    with clients.address(net, CLIENT, OTHER[4]):
        d = daemon(config(requests_per_second=10, burst=10)).start()
        answered, seconds = hammer(net, TO[4], 210, 2, [CLIENT_ADDR[4]] * 20 + [OTHER[4]])
        assert answered[CLIENT_ADDR[4]] <= 10 * seconds + 12
        assert answered[OTHER[4]] == 20
        d.stop()


@pytest.mark.alone(reason="several steps must fit between two tokens")
def test_addresses_of_one_ipv6_64_share_a_rate(net, daemon, backend):
    backend(6)
    with clients.address(net, CLIENT, "fd81::79"), clients.address(net, CLIENT, OTHER[6]):
        net.ip(CLIENT, f"-6 route replace {LB_ADDR[6]}/128 dev eth0")
        net.ip("lb", f"-6 route replace {OTHER[6]}/128 dev lb0")
        d = daemon(config(family=6, requests_per_second=1, burst=3)).start()
        assert [attempt(net, TO[6], CLIENT_ADDR[6]) for _ in range(2)] == ["y", "y"]
        assert attempt(net, TO[6], "fd81::79") == "y"
        assert attempt(net, TO[6], "fd81::79", 0.3) in ("silence", "reset")
        assert attempt(net, TO[6], OTHER[6]) == "y"
        d.stop()


@pytest.mark.parametrize("hook", ["tc", "off"])
def test_the_rules_rate_limits_all_clients_together(net, daemon, backend, hook):
    backend()
    sources = [f"10.81.0.{100 + i}" for i in range(8)]
    for s in sources:
        net.ip(CLIENT, f"addr add {s}/24 dev eth0")
    try:
        d = daemon(config(hook, requests_per_second=1000, burst=1000,
                          rule_requests_per_second=RATE, rule_burst=BURST)).start()
        answered, seconds = hammer(net, TO[4], RATE * 3, BURSTS * BURST / RATE, sources)
        assert_rate(sum(answered.values()), seconds)
        assert min(answered.values()) > 0
        d.stop()
    finally:
        for s in sources:
            net.ip(CLIENT, f"addr del {s}/24 dev eth0")


@pytest.mark.parametrize("hook", ["native", "tc"])
def test_forged_syns_do_not_use_up_the_rate_of_the_real_client(net, daemon, backend, hook):
    backend()
    victim = OTHER[4]
    with clients.address(net, CLIENT, victim):
        d = daemon(config(hook, requests_per_second=1, burst=5)).start()
        frames = clients.syns(net, [victim] * 50 + [f"10.81.0.{i}" for i in range(150, 250)], TO[4])
        # The host that owns the address answers each SYN/ACK with a RST, as with any forged SYN.
        assert clients.send_frames(net, frames, 3000, 3000) == 3000
        assert d.metric("l4lb_rate_limit_clients", rule="r") == 0
        assert d.metric("l4lb_map_entries", map="lb_refused") == 0
        assert [attempt(net, TO[4], victim) for _ in range(5)] == ["y"] * 5
        d.stop()


@pytest.mark.alone(reason="several steps must fit between two tokens")
def test_limited_clients_appear_in_the_metrics_until_their_bucket_is_full(net, daemon, backend):
    backend()
    d = daemon(config("tc", requests_per_second=1, burst=1)).start()
    assert attempt(net, TO[4]) == "y"
    assert d.metric("l4lb_rate_limit_clients", rule="r") == 1
    assert attempt(net, TO[4], seconds=0.3) == "reset"
    assert d.metric("l4lb_map_entries", map="lb_refused") == 1
    assert refused(d, "accept") == 1
    wait_until(lambda: d.metric("l4lb_rate_limit_clients", rule="r") == 0, 5, "it is full again")
    assert attempt(net, TO[4]) == "y"
    d.stop()


@pytest.mark.alone(reason="several steps must fit between two tokens")
def test_a_client_whose_syn_was_dropped_connects_with_the_repeated_syn(net, daemon, backend):
    backend()
    d = daemon(config("tc", requests_per_second=1, burst=1, refuse="drop")).start()
    assert attempt(net, TO[4]) == "y"
    assert attempt(net, TO[4], seconds=0.3) == "reset"
    # The kernel repeats the SYN after a second, when a new token is available.
    assert attempt(net, TO[4], seconds=4) == "y"
    assert refused(d, "tc") == 1
    assert d.metric("l4lb_refusals_reset_total", hook="tc") == 0
    d.stop()


@pytest.mark.parametrize("hook,family", [("native", 4), ("native", 6), ("generic", 4), ("tc", 4),
                                         ("tc", 6)])
def test_the_kernel_answers_a_refused_client_at_once(net, daemon, backend, family, hook):
    backend(family)
    # veth takes frames that a program at XDP sends only if the other end has NAPI, as with GRO.
    with offloads(net, "on", "gro", sides=(CLIENT,)):
        d = daemon(config(hook, family, requests_per_second=1, burst=1)).start()
        # After a connection that the daemon has refused, the kernel refuses the next ones.
        wait_until(lambda: attempt(net, TO[family]) == "refused", 10, "the kernel has refused it")
        resets = d.metric("l4lb_refusals_reset_total", hook="tc" if hook == "tc" else "xdp")
        assert resets >= 1
        wait_until(lambda: attempt(net, TO[family]) == "y", 10, "it connects again")
        d.stop()


def test_a_client_on_this_host_is_answered_too(net, daemon, backend):
    backend()
    d = daemon(config("tc", requests_per_second=1, burst=1)).start()
    wait_until(lambda: attempt(net, TO[4], side="lb") == "refused", 10, "it was refused")
    d.stop()
