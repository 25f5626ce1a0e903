# SPDX-License-Identifier: MIT
"""
A backend is on the path nat for a lease, which a connection of the daemon earns. Balancing is the
same on both paths, and what the host demands later holds on nat too.
"""
import time
from collections import Counter

import pytest

from lbtest.grafting import endpoint
from lbtest.nat import BACK, LISTEN, Busy, addr, ask, by_clients, leased, names, nat_rule, serve
from lbtest.net import BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.routing import POLICIES, encrypted
from lbtest.settling import wait_followed
from lbtest.talk import Talk

LONG_MS = 60000  # a lease that outlasts its test
EARNS, ON_NAT = ("relay", "lease"), ("nat", "none")


def ways(lines):
    return [(f["carrier"], f["why"]) for f in lines]


def end_leases(net, d):
    run(*net.inside(LB), "nft", "add table inet l4e_other; delete table inet l4e_other")
    wait_followed(d.pid)


def visit(net, d, count):
    """The paths of <count> clients. Each begins when the one before it is in the log."""
    skip = len(d.flows())
    for i in range(count):
        assert names(ask(net)) == ["0"]
        d.wait_flows(1, skip=skip + i)
    return ways(d.flows(skip=skip))


@pytest.mark.usefixtures("by_clients")
def test_the_first_connection_earns_the_lease_and_the_next_ones_take_the_path(net, leased, serve):
    serve(0)
    d = leased(nat_rule([addr()]), lease_ms=LONG_MS)
    for _ in range(2):
        end_leases(net, d)
        skip = len(d.flows())
        assert names(ask(net)) == ["0"]
        wait_followed(d.pid)  # it has claimed ports
        assert names(ask(net, 4)) == ["0"] * 4
        assert Counter(ways(d.wait_flows(5, skip=skip))) == {EARNS: 1, ON_NAT: 4}
    assert d.metric("l4lb_nat_connections_total", what="lease") == 2
    d.stop()


def test_few_connections_renew_a_lease_that_is_too_short_for_handshakes(net, leased, serve):
    serve(0)
    d = leased(nat_rule([addr()]), lease_ms=90)
    with Busy(net, 1) as busy:
        time.sleep(3)  # what is tested
    found = Counter(ways(d.wait_flows(len(busy.answers))))
    assert set(names(busy.answers)) == {"0"} and {EARNS, ON_NAT} <= set(found)
    assert 3 <= found[EARNS] < found[ON_NAT], found
    d.stop()


@pytest.mark.usefixtures("by_clients")
def test_weights_are_exact_across_both_paths(net, leased, serve):
    for i in range(3):
        serve(i)
    d = leased(nat_rule([{"addr": addr(i), "weight": w} for i, w in enumerate((5, 3, 2))]))
    for _ in range(2):
        assert Counter(names(ask(net, 100))) == {"0": 50, "1": 30, "2": 20}
        end_leases(net, d)
    lines = d.wait_flows(200)
    for i, share in enumerate((100, 60, 40)):
        assert set(ways(f for f in lines if f["backend"] == addr(i))) >= {EARNS, ON_NAT}
        assert d.metric("l4lb_backend_connections_total", backend=addr(i)) == share
    d.stop()


def test_a_new_rule_against_a_backend_holds_before_its_lease_ends(net, leased, serve):
    serve(0)
    d = leased(nat_rule([addr()], retries=0), lease_ms=LONG_MS)
    assert visit(net, d, 3) == [ON_NAT] * 3
    ban = f"chain c {{ type filter hook output priority 0; tcp dport {BACK} reject; }}"
    with net.nft(LB, ban):
        wait_until(lambda: names(ask(net)) != ["0"], 5, "the rule holds")
        assert "0" not in names(ask(net, 10))
    assert names(ask(net, 10)) == ["0"] * 10
    # The daemon may hear only now that the rule is gone, and then ends the lease once more.
    wait_until(lambda: ask(net) and ways(d.flows())[-1] == ON_NAT, 5,
               "the backend is on the path again", every=0.2)
    d.stop()


def assert_returns_to_nat(net, d):
    wait_until(lambda: visit(net, d, 1) == [ON_NAT], 5, "the rule is on the path", every=0.05)


def test_a_translated_backend_takes_the_path_when_the_translation_ends(net, leased, serve):
    serve(0)
    serve(1)
    turn = f"chain c {{ type nat hook output priority 0; tcp dport {BACK} dnat ip to {addr(1)}; }}"
    with net.nft(LB, turn):
        d = leased(nat_rule([addr()]))
        for _ in range(2):
            assert names(ask(net, 5)) == ["1"] * 5
            time.sleep(1.1)  # the daemon bars the whole rule
        assert ways(d.wait_flows(10)) == [EARNS] * 10
        assert d.metric("l4lb_nat_connections_total", what="lease") == 10
    assert_returns_to_nat(net, d)
    d.stop()


def test_a_rule_takes_the_path_when_it_gets_a_backend_of_the_clients_family(net, leased, serve):
    serve(0)
    serve(0, host=BACKEND_ADDR[6])
    other = endpoint(BACKEND_ADDR[6], BACK)
    d = leased(nat_rule([other]))
    assert visit(net, d, 3) == [("relay", "family")] * 3
    d.configure({"graft": {"max_flows": 4096}, "rules": [nat_rule([other, addr()])]})
    d.ctl("reload")
    assert Counter(visit(net, d, 2))["relay", "family"] == 1
    assert_returns_to_nat(net, d)
    d.stop()


@pytest.mark.parametrize("age", [0, 2.2], ids=["new", "old"])
@pytest.mark.parametrize("peer,family,way", POLICIES)
def test_a_flow_returns_when_an_ipsec_policy_applies_to_it(net, leased, peer, family, way, age):
    to, back = (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], BACK)
    d = leased({**nat_rule([endpoint(*back)]), "listen": endpoint(*to)}, lease_ms=LONG_MS)
    with Talk(net, to, back) as first:
        first.exchange(100)
        first.finish()
    d.wait_flows(1)
    with Talk(net, to, back) as talk:
        talk.exchange(1000)
        time.sleep(age)  # the daemon takes older flows over from the kernel
        with encrypted(net, family, peer, way):
            wait_until(lambda: d.metric("l4lb_returns_total", cause="ipsec"), 10, "it has returned")
        talk.exchange(1000)
        talk.finish()
    flow, = d.wait_flows(1, skip=1)
    assert (flow["reason"], flow["carrier"], flow["why"]) == ("done", "relay", "ipsec"), flow
    d.stop()
