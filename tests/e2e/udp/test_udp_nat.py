# SPDX-License-Identifier: MIT
"""
UDP flows that begin in the kernel: the firewall admits them, they follow every change at once, and
they count like others. test_udp_situations*.py compare the path with the others.
"""
import contextlib
import os
import signal
import threading
import time
from collections import Counter

import pytest

from lbtest import devices
from lbtest.daemon import Daemon
from lbtest.grafting import sysctls
from lbtest.net import BACKEND_ADDR, LB, LB_ADDR, Net
from lbtest.process import PATIENCE, run, wait_until
from lbtest.udp import BACK, GRAFT, LISTEN, NAT, WAIT, Site, counter, silent, unique
from lbtest.udp_wire import crowd, member

pytestmark = pytest.mark.parametrize("udp_path", [NAT])

A, B = Site.backend(0), Site.backend(1)
FAMILIES = pytest.mark.parametrize("family", [4, 6])


@pytest.fixture(autouse=True)
def without_conntrack(net):
    net.flush_conntrack(LB)


def start(site, *rules, lease_ms=3600000, **top):
    return site.start(*rules, graft={"max_flows": 256, "lease_ms": lease_ms}, **top)


def in_kernel(udp, row=1, echoed=True, **client):
    """Lets new clients ask until <row> of them in a row have passed no socket. Returns the last."""
    passed = []

    def attempt():
        new, before = udp.client(**client), udp.through_sockets()
        (new.ask if echoed else new.tell)()
        passed.append(new)
        if udp.through_sockets() != before:
            passed.clear()
        return len(passed) >= row
    wait_until(attempt, WAIT, "flows begin in the kernel", every=0.001)
    return passed[-1]


def line_after_kill(udp, client):
    udp.daemon.ctl("kill", "--rule", "u")
    return udp.line_of(client)


def input_rule(text):
    return f"chain c {{ type filter hook input priority 0; {text}; }}"


@FAMILIES
def test_a_flow_passes_no_socket_and_is_counted_and_logged(udp, family):
    udp.serve(1, family)
    d = start(udp, udp.rule(family=family, udp={"answers": 1}))
    line = udp.line_of(in_kernel(udp, 3, family=family))
    size = str(len(udp.seen[-1].data))
    assert [line[key] for key in ("carrier", "why", "reason", "up", "down", "datagrams_up")] == \
        ["nat", "none", "done", size, size, "1"]
    udp.wait_ends("done", len(udp.seen))
    assert d.metric("l4lb_backend_connections_total") == len(udp.seen)
    assert d.metric("l4lb_backend_active_connections") == 0
    assert d.metric("l4lb_carrier_bytes_total", carrier="nat") >= 6 * int(size) - 6
    assert d.metric("l4lb_udp_dropped_total") == 0
    assert d.flows()[0]["carrier"] != "nat"


@pytest.mark.parametrize("kind, family", [("macvlan", 6), ("bridge", 4)])
def test_flows_begin_on_top_of_a_card_that_joins_tcp_segments(udp, folder, kind, family):
    """The bridge gets frames for the address of its port, so their copies look foreign."""
    def make_daemon(config, **how):
        daemon = Daemon(net, folder, config, **how)
        stack.callback(daemon.kill)
        return daemon
    with contextlib.ExitStack() as stack:
        net = stack.enter_context(contextlib.closing(Net("upper")))
        devices.stack_up(net, kind)
        devices.send_to(net, devices.mac_of(net, "lb0" if kind == "bridge" else "upper"))
        run(*net.inside(LB), "ethtool", "-K", "lb0", "rx-gro-list", "on")
        site = Site(net, make_daemon, NAT)
        stack.callback(site.close)
        site.serve(1, family)
        start(site, site.rule(family=family))
        in_kernel(site, 3, family=family)


def test_a_stream_without_answers_begins_in_the_kernel(udp):
    udp.serve(answer=silent)
    start(udp, udp.rule(udp={"answers": 0}))
    udp.check_path(in_kernel(udp, echoed=False), echoed=False)


@pytest.mark.parametrize("lease_ms", [100 * PATIENCE, 3600000])
def test_backends_take_exact_turns_over_both_paths(udp, lease_ms):
    udp.serve(3)
    start(udp, udp.rule(back=(0, 1, 2), udp={"answers": 1}), lease_ms=lease_ms)
    for pause in 0, 0, 0.005, 0.05, 0.15:
        for _ in range(20):
            udp.client().ask()
        time.sleep(pause)
    in_kernel(udp)
    turns = [s.backend for s in udp.seen]
    assert turns == (turns[:3] * len(turns))[:len(turns)] and set(turns) == {0, 1, 2}


@FAMILIES
def test_the_firewall_judges_each_first_datagram(udp, family):
    udp.serve(1, family)
    udp.enter(udp.net.nft(LB, input_rule("udp sport 7001 drop")))
    d = start(udp, udp.rule(family=family))
    in_kernel(udp, family=family)
    refused = udp.client(family, port=7001).send()
    in_kernel(udp, family=family)
    assert refused not in [s.data for s in udp.seen]
    udp.wait_metric("l4lb_connections_total", len(udp.seen))
    assert len(d.live_flows()) == len(udp.seen)


def test_a_datagram_that_the_firewall_redirects_arrives_once_at_the_other_rule(udp):
    udp.serve(2)
    udp.enter(udp.net.nft(LB, "chain c { type filter hook prerouting priority -300; "
                          f"udp sport 7001 udp dport set {LISTEN + 1}; }}"))
    start(udp, udp.rule(), udp.rule("v", 1, (1,)))
    in_kernel(udp)
    in_kernel(udp, listen=1)
    data = udp.client(port=7001).tell().data
    in_kernel(udp)
    assert [s.backend for s in udp.seen if s.data == data] == [1]


def test_no_flow_begins_towards_a_backend_that_the_firewall_forbids(udp):
    udp.serve(2)
    start(udp, udp.rule(back=(0, 1), passive_health={"enabled": False}), lease_ms=200)
    in_kernel(udp, 2)
    udp.enter(udp.net.nft(LB, "chain c { type filter hook output priority 0; "
                          f"udp dport {BACK + 1} drop; }}"))
    wait_until(lambda: {udp.client().ask().backend for _ in range(4)} == {0}, WAIT, "B is spared")
    skip = len(udp.seen)
    in_kernel(udp)
    assert {udp.client().ask().backend for _ in range(40)} == {0}
    assert {s.backend for s in udp.seen[skip:]} == {0}


@FAMILIES
def test_access_lists_hold_and_follow_a_reload(udp, family):
    udp.enter(crowd(udp.net))
    udp.serve(1, family)
    denied = [member(number, family) for number in range(0, 200, 2)]
    start(udp, udp.rule(family=family, deny_list=denied))
    for number in 0, 98, 198:
        in_kernel(udp, family=family, addr=member(number + 1, family))
        udp.check_refused(udp.client(family, addr=member(number, family)), "acl_denied")
    udp.reload(udp.rule(family=family, deny_list=[member(1, family)]))
    udp.check_refused(udp.client(family, addr=member(1, family)), "acl_denied")
    in_kernel(udp, family=family, addr=member(0, family))


CHANGES = {
    "disable": lambda udp: udp.daemon.ctl("disable", "u", B),
    "drain": lambda udp: udp.daemon.ctl("drain", "u", B),
    "weight": lambda udp: udp.daemon.ctl("weight", "u", A, "256"),
    "reload": lambda udp: udp.reload(udp.rule()),
}


@pytest.mark.parametrize("change", CHANGES)
def test_the_next_flow_follows(udp, change):
    udp.serve(2)
    start(udp, udp.rule(back=(0, 1)))
    in_kernel(udp, 4)
    CHANGES[change](udp)
    assert sum(udp.client().ask().backend for _ in range(12)) <= (change == "weight")
    in_kernel(udp)


@pytest.mark.parametrize("keys,why", [
    ({"balance": "source_hash"}, "stateful"), ({"balance": "random_two"}, "stateful"),
    ({"client_connection_limit": 100}, "stateful"), ({"max_connections": 100}, "stateful"),
    ({"back": [{"addr": A, "max_connections": 100}]}, "stateful"),
    ({"sticky": {"enabled": True}}, "stateful"),
    ({"rate_limit": {"connections_per_second": 1000}}, "stateful"),
    ({"deny_list": [member(2 * number) for number in range(600)]}, "backends"),
    ({"acceleration": "auto"}, "few_flows"), ({"acceleration": "graft"}, "configured"),
], ids=lambda value: value if isinstance(value, str) else ",".join(value))
def test_a_rule_stays_on_graft_and_says_why(udp, keys, why):
    udp.serve()
    start(udp, udp.rule(**keys))
    for _ in range(5):
        client = udp.client()
        client.ask()
        udp.check_path(client)
    line = line_after_kill(udp, client)
    assert (line["carrier"], line["why"]) == (GRAFT, why)
    assert udp.daemon.metric("l4lb_flows_total", carrier=NAT) == 0


def test_a_backend_that_keeps_clients_sees_each_with_its_own_address(udp):
    udp.enter(crowd(udp.net))
    udp.serve(answer=silent)
    d = start(udp, udp.rule(back=[{"addr": A, "source": "client"}]))
    for number in range(30):
        assert udp.client(addr=member(number)).tell().peer[0] == member(number)
    assert d.metric("l4lb_rule_path", reason="source", chosen="yes") == 1


def test_an_open_flow_does_not_pass_its_former_source_on(udp):
    udp.serve(answer=silent)
    start(udp, udp.rule(source="client"))
    old = udp.client()
    former = old.tell().peer[0]
    udp.reload(udp.rule())
    own = in_kernel(udp, echoed=False).tell().peer[0]
    for _ in range(10):
        assert old.tell(unique(5000)).peer[0] == former != own
        time.sleep(0.005)  # the stock is filled
        assert udp.client().tell().peer[0] == own


def test_new_flows_leave_a_source_address_that_the_host_has_lost(udp):
    udp.serve(answer=silent)
    start(udp, udp.rule())
    udp.net.ip(LB, "addr add 10.81.1.21/32 dev lb1")
    try:
        udp.net.ip(LB, f"route add {BACKEND_ADDR[4]} dev lb1 src 10.81.1.21")
        assert in_kernel(udp, 3, echoed=False).tell().peer[0] == "10.81.1.21"
    finally:
        udp.net.ip(LB, "addr del 10.81.1.21/32 dev lb1")

    def has_left():
        udp.client().send()
        return udp.seen[-1].peer[0] != "10.81.1.21"
    wait_until(has_left, WAIT, "a flow has another source", every=0.2)
    assert in_kernel(udp, 3, echoed=False).tell().peer[0] != "10.81.1.21"


def test_auto_prepares_flows_only_while_there_are_many(udp):
    udp.serve(answer=silent)
    d = start(udp, udp.rule(acceleration="auto", udp={"answers": 0, "rest_ms": 10},
                            timeouts={"idle_ms": 10}))
    clients = [udp.client() for _ in range(600)]

    def burst():
        for client in clients:
            client.send()
        return d.metric("l4lb_flows_total", carrier=NAT)
    wait_until(burst, WAIT, "flows begin in the kernel", every=0.03)
    wait_until(lambda: d.metric("l4lb_udp_ports") == 0, 3 * WAIT, "no port is prepared", every=0.1)


@pytest.mark.parametrize("room,reason", [({"max_flows": 12}, "full"),
                                         ({"port_min": 20000, "port_max": 20011}, "no_port")])
def test_prepared_flows_leave_entries_and_ports_to_another_rule(udp, room, reason):
    udp.serve()
    start(udp, udp.rule(udp={"answers": 1, "rest_ms": 10}),
          udp.rule("v", 1, acceleration="relay", udp={"rest_ms": 3600000}), udp=room)
    in_kernel(udp)
    udp.wait_ends("done", len(udp.seen))
    time.sleep(0.05 * PATIENCE)  # the last port rests
    assert len({udp.client(listen=1).ask().peer for _ in range(12)}) == 12
    udp.check_refused(udp.client(), reason)


def test_two_first_datagrams_on_two_processors_make_one_flow(udp):
    udp.serve(2, answer=silent)
    d = start(udp, udp.rule(back=(0, 1)), lease_ms=20)
    clients = [udp.client() for _ in range(500)]
    cpus = sorted(os.sched_getaffinity(0))
    together = threading.Barrier(2)

    def send(cpu):
        os.sched_setaffinity(0, {cpu})
        for number, client in enumerate(clients):
            # Otherwise all might be sent before the daemon has prepared a flow.
            wait_until(lambda n=number: len(udp.seen) >= 2 * (n - 10), WAIT, "the daemon keeps up")
            together.wait(2 * WAIT * PATIENCE)
            client.send(b"%d %s" % (client.port, unique()))
    threads = [threading.Thread(target=send, args=[cpu]) for cpu in (cpus[0], cpus[-1])]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    wait_until(lambda: len(udp.seen) >= 2 * len(clients), WAIT, "all datagrams arrive")
    assert set(Counter((s.data.split()[0], *s[:2]) for s in udp.seen).values()) == {2}
    udp.wait_metric("l4lb_connections_total", len(clients))
    d.ctl("kill", "--rule", "u")
    assert d.metric("l4lb_flows_total", carrier=NAT) > 0


def test_flows_go_on_through_an_upgrade_and_the_next_daemon_prepares_its_own(udp):
    udp.serve(2)
    start(udp, udp.rule(back=(0, 1)))
    client = in_kernel(udp, 4)
    place, flows = client.ask()[:2], len(udp.seen) - 1
    d = udp.upgrade()
    assert client.ask()[:2] == place and len(d.live_flows()) == flows
    in_kernel(udp)
    assert line_after_kill(udp, client)["carrier"] == NAT
    assert d.metric("l4lb_udp_dropped_total") == 0


def test_two_daemons_on_one_host_leave_each_other_their_flows(udp, daemon):
    udp.serve()
    start(udp, udp.rule())
    with daemon(udp.config(udp.rule("v", 1), udp={"port_min": 40000, "port_max": 40999})):
        for listen in 0, 1:
            in_kernel(udp, 3, listen=listen)


def test_the_firewall_sees_a_datagram_once_where_the_kernel_may_not_forward(udp):
    udp.enter(sysctls(udp.net, [(LB, "net.ipv4.ip_no_pmtu_disc", "1")]))
    udp.serve()
    start(udp, udp.rule())
    before = counter(udp.net, LB, "InErrors")
    for _ in range(20):
        udp.client().ask()
        time.sleep(0.002)  # a stock would be filled
    assert counter(udp.net, LB, "InErrors") == before


def test_after_a_kill_flows_go_on_and_none_begins(udp):
    udp.serve()
    d = start(udp, udp.rule())
    client = in_kernel(udp)
    flows = len(udp.seen)
    d.crash()
    late = udp.client().send()
    assert client.ask() and late not in [s.data for s in udp.seen]
    d.start()
    assert client.ask() and len(d.live_flows()) == flows
    in_kernel(udp)


def test_the_stock_of_a_daemon_that_hangs_expires(udp):
    udp.serve()
    d = start(udp, udp.rule())
    in_kernel(udp)
    d.process.signal(signal.SIGSTOP)
    try:
        time.sleep(0.6 * PATIENCE)
        taken, client = counter(udp.net, LB, "InErrors"), udp.client()
        data = client.send()
        assert counter(udp.net, LB, "InErrors") == taken and not client.has_mail()
    finally:
        d.process.signal(signal.SIGCONT)
    assert client.receive() == data


def test_a_wildcard_prepares_only_for_addresses_that_clients_have_reached(udp):
    udp.serve()
    d = start(udp, udp.rule(listen=f"0.0.0.0:{LISTEN}"))
    assert in_kernel(udp).to[0] == LB_ADDR[4]
    in_kernel(udp, to="10.81.1.1")
    assert d.metric("l4lb_udp_dropped_total") == 0


def test_with_conntrack_a_rule_stays_on_graft(udp):
    udp.serve()
    udp.enter(udp.net.nft(LB, input_rule("ct state invalid drop")))
    start(udp, udp.rule())

    def why():
        client = udp.client()
        client.ask()
        udp.check_path(client)
        return line_after_kill(udp, client)["why"]
    wait_until(lambda: why() == "conntrack", WAIT, "the daemon notices conntrack")
    assert [why() for _ in range(4)] == ["conntrack"] * 4


@pytest.mark.parametrize("acceleration,chosen", [("auto", "yes"), ("nat", "no")])
def test_conntrack_raises_an_alarm_only_for_a_rule_that_asks_for_nat(udp, acceleration, chosen):
    udp.enter(udp.net.nft(LB, input_rule("ct state invalid drop")))
    udp.serve()
    d = start(udp, udp.rule(acceleration=acceleration))
    udp.client().ask()
    wait_until(lambda: d.ctl("status")["rules"][0]["why"] == "conntrack", WAIT, lambda: d.log)
    assert d.metric("l4lb_rule_path", reason="conntrack", chosen=chosen) == 1


def test_nat_is_in_service_without_a_tcp_rule(udp):
    udp.serve()
    d = start(udp, udp.rule())
    in_kernel(udp)
    assert "nat: in service" in d.lbctl("status").stdout
    assert d.metric("l4lb_nat_in_service") == 1
