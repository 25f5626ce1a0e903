# SPDX-License-Identifier: MIT
"""
UDP on hosts with firewalls, NAT, containers and unusual routes. Most tests run on every path, so
the kernel has to give the result that sockets give.
"""
import contextlib
import signal
import socket
import time
from pathlib import Path

import pytest

from lbtest import hosts
from lbtest.grafting import conntrack_lines, endpoint, sysctls
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.scenarios import scenarios_of, udp_hosts
from lbtest.scenarios.udp_hosts import FAMILIES, KERNEL_ONLY, change, wait_path
from lbtest.shipped import NO_RIGHTS
from lbtest.udp import (BACK, GRAFT, LISTEN, RELAY, WAIT, Client, Server, echo, open_socket, silent,
                        unique)

globals().update(scenarios_of(udp_hosts))

PORT = 23456
ONE_PORT = {"port_min": PORT, "port_max": PORT}

DEFAULT_DENY = f"""
table inet filter {{
    chain input {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
        iifname "lo" accept
        udp dport {LISTEN} accept
    }}
    chain output {{
        type filter hook output priority 0; policy drop
        ct state established,related accept
        meta l4proto ipv6-icmp accept
        oifname "lo" accept
        udp dport {{ {BACK}, {BACK + 1} }} accept
    }}
}}
"""


def nat(udp, hook, text):
    udp.enter(hosts.ruleset(udp.net, f"table inet nat {{\nchain c {{ type nat hook {hook} "
                                     f"priority -100; {text}; }}\n}}\n"))


def check_stays_on_sockets(udp, client, why):
    first = client.ask()
    udp.check_path(client, RELAY)
    assert client.ask().peer == first.peer
    flow, = udp.daemon.live_flows()
    assert (flow["carrier"], flow["why"]) == (RELAY, "configured" if udp.path == RELAY else why)


# --- firewalls ------------------------------------------------------------------------------------


def short_conntrack(udp, seconds):
    udp.enter(sysctls(udp.net, [(LB, f"net.netfilter.nf_conntrack_udp_timeout{which}", seconds)
                                for which in ("", "_stream")]))


def talk_for(client, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        client.ask()
        time.sleep(0.05)


@pytest.mark.parametrize("family", [4, pytest.param(6, marks=pytest.mark.long)])
def test_fragments_and_icmp_of_a_flow_that_is_older_than_its_entries_pass_the_firewall(udp, family):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY))
    short_conntrack(udp, 2 * PATIENCE)
    servers = udp.serve(2, family)
    udp.start(udp.rule(back=(0, 1), family=family))
    client = udp.client(family)
    first = client.ask()
    udp.check_path(client)
    talk_for(client, 2.5 * PATIENCE)
    large = unique(5000)
    servers[first.backend].socket.sendto(large, first.peer)
    assert client.receive() == large
    servers[first.backend].close()
    assert client.ask().backend != first.backend


@pytest.mark.parametrize("case", ["plain", "two_families", "redirected", "upgrade", "crash"])
def test_the_firewall_remembers_a_silent_flow_as_long_as_the_daemon(udp, case):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY))
    short_conntrack(udp, 3 * PATIENCE)
    if case == "redirected":
        nat(udp, "prerouting", f"udp dport {LISTEN + 1} redirect to :{LISTEN}")
    family = 6 if case == "two_families" else 4
    server = udp.server()
    d = udp.start(udp.rule(back=[udp.backend()], family=family))
    client = udp.client(family, listen=int(case == "redirected"))
    peer = client.ask().peer
    for restarts in (case in ("upgrade", "crash"), False):
        time.sleep(3.5 * PATIENCE)
        if restarts and case == "upgrade":
            udp.upgrade()
        elif restarts:
            d.crash()
            d.start()
        # Fragments pass the firewall on every path, and set the time of the entries back.
        call = unique(5000)
        server.socket.sendto(call, peer)
        assert client.receive() == call
        if not restarts:
            break


def test_only_streams_are_assured_in_conntrack_also_at_the_port_of_an_evicted_flow(udp):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY))
    udp.net.flush_conntrack(LB)
    udp.serve()
    udp.start(udp.rule(), udp={"port_min": PORT, "port_max": PORT + 1})

    def assured():
        return sum("ASSURED" in line for line in conntrack_lines(udp.net))
    stream = udp.client()
    udp.client().ask()
    talk_for(stream, 3)
    stream.ask()
    udp.client().ask()
    wait_until(lambda: assured() == 2, WAIT, "only both legs of the stream are assured", every=0.1)


@pytest.mark.parametrize("udp_path", [RELAY])
def test_without_capabilities_the_log_says_that_the_firewall_forgets_flows(udp):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY))
    udp.serve()
    d = udp.start(udp.rule(), wrap=NO_RIGHTS)
    udp.client().ask()
    wait_until(lambda: d.count_log("may forget a silent UDP flow after 30 s"), WAIT, lambda: d.log)


def ban(udp, client):
    udp.enter(udp.net.nft(LB, "chain c { type filter hook input priority 0; "
                              f"udp sport {client.port} drop; }}"))


def gets_past(udp, banned, other):
    sent = set()
    for _ in range(20):
        sent.add(banned.send())
        other.tell()
    return sent & {seen.data for seen in udp.seen}


@KERNEL_ONLY
def test_a_ban_from_the_time_without_a_daemon_holds_after_the_next_start(udp):
    udp.serve(answer=silent)
    d = udp.start(udp.rule())
    banned, other = udp.client(), udp.client()
    udp.check_path(banned, echoed=False)
    d.crash()
    ban(udp, banned)
    d.start()
    assert not gets_past(udp, banned, other)


@KERNEL_ONLY
def test_datagrams_from_before_a_ban_do_not_take_their_flow_past_it(udp):
    udp.serve(answer=silent)
    d = udp.start(udp.rule())
    banned, other = udp.client(), udp.client()
    d.process.signal(signal.SIGSTOP)
    try:
        for _ in range(4000):
            other.send()
        last = [banned.send() for _ in range(5)][-1]
        ban(udp, banned)
    finally:
        d.process.signal(signal.SIGCONT)
    udp.wait_seen(last)
    time.sleep(0.2)  # the gate opens
    wait_until(lambda: not gets_past(udp, banned, other), WAIT, "the ban holds", every=0.1)
    udp.check_path(other, echoed=False)


def test_a_client_that_the_firewall_refuses_reaches_no_backend(udp):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY.replace(f"udp dport {LISTEN}", "udp sport 4001")))
    udp.serve()
    udp.start(udp.rule())
    refused, allowed = udp.client(port=4000), udp.client(port=4001)
    for _ in range(5):
        refused.send()
        allowed.ask()
    assert len(udp.seen) == 5


@KERNEL_ONLY
def test_a_stream_without_answers_takes_its_path_behind_a_firewall(udp):
    udp.enter(hosts.ruleset(udp.net, DEFAULT_DENY))
    udp.serve(answer=silent)
    udp.start(udp.rule())
    udp.check_path(udp.client(), echoed=False)


@pytest.mark.parametrize("host", ["bare", "firewall", "Docker"])
@KERNEL_ONLY
def test_only_the_question_of_a_short_flow_passes_a_socket(udp, host):
    if host != "bare":
        udp.enter(hosts.docker(udp.net) if host == "Docker"
                  else hosts.ruleset(udp.net, DEFAULT_DENY))
    udp.serve()
    udp.start(udp.rule(udp={"answers": 1}, max_connections=1))
    before = udp.through_sockets()
    for _ in range(30):
        udp.client().ask()
    udp.wait_ends("done", 30)
    assert udp.through_sockets() - before == 30


# --- NAT ------------------------------------------------------------------------------------------


@FAMILIES
def test_a_client_of_a_redirected_port_is_answered_from_that_port(udp, family):
    nat(udp, "prerouting", f"udp dport {LISTEN + 1} redirect to {LISTEN}")
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    check_stays_on_sockets(udp, udp.client(family, listen=1), "unseen")


TRANSLATIONS = {
    "source": ("postrouting", f"udp dport {BACK} masquerade to :30000-30999", 0),
    "destination": ("output", f"udp dport {BACK + 1} dnat ip to {BACKEND_ADDR[4]}:{BACK}", 1),
}


@pytest.mark.parametrize("answer", [echo, silent])
@pytest.mark.parametrize("what", TRANSLATIONS)
def test_a_backend_gets_all_datagrams_as_this_host_translates_them(udp, what, answer):
    hook, text, back = TRANSLATIONS[what]
    nat(udp, hook, text)
    udp.serve(answer=answer)
    udp.start(udp.rule(back=(back,)), udp=ONE_PORT)
    client = udp.client()
    udp.check_path(client, RELAY, echoed=answer is echo)
    assert len({seen.peer for seen in udp.seen}) == 1


def test_nat_in_another_zone_of_conntrack_holds_once_the_backend_has_answered(udp):
    chains = "".join(f"chain {hook} {{ type filter hook {hook} priority -300; ct zone set 5; }}\n"
                     for hook in ("prerouting", "output"))
    udp.enter(udp.net.nft(LB, chains))
    nat(udp, *TRANSLATIONS["source"][:2])
    udp.serve()
    udp.start(udp.rule(), udp=ONE_PORT)
    check_stays_on_sockets(udp, udp.client(), "unseen")


def test_a_flow_does_not_take_the_answers_of_one_that_is_translated_to_its_backend(udp):
    nat(udp, *TRANSLATIONS["destination"][:2])
    udp.serve()
    udp.start(udp.rule(back=(1,)), udp.rule("direct", listen=1), udp=ONE_PORT)
    translated, direct = udp.client(), udp.client(listen=1)
    for _ in range(8):
        assert translated.ask().peer != direct.ask().peer


@KERNEL_ONLY
def test_masquerading_that_changes_nothing_keeps_the_path(udp):
    udp.enter(hosts.masquerading(udp.net))
    udp.serve()
    udp.start(udp.rule())
    udp.check_path(udp.client())


def neighbour(udp):
    """A program in a container that talks to the backend from the only port that flows have."""
    sock = udp.enter(open_socket(udp.net, hosts.CONTAINER, "0.0.0.0", PORT))
    return Client(udp, sock, (BACKEND_ADDR[4], BACK))


def test_a_flow_does_not_take_the_answers_of_a_container_that_has_its_port(udp):
    udp.enter(hosts.docker(udp.net))
    udp.serve()
    udp.start(udp.rule(), udp=ONE_PORT)
    other, client = neighbour(udp), udp.client()
    for _ in range(8):
        assert other.ask().peer == ("10.81.1.1", PORT)
        assert client.ask().peer[1] != PORT


def test_a_container_does_not_get_the_port_of_a_flow_that_is_older_than_its_entries(udp):
    udp.enter(hosts.docker(udp.net))
    short_conntrack(udp, 2 * PATIENCE)
    udp.serve()
    udp.start(udp.rule(), udp=ONE_PORT)
    other, client = neighbour(udp), udp.client()
    udp.check_path(client)
    talk_for(client, 2.5 * PATIENCE)
    assert other.ask().peer[1] != PORT
    assert client.ask().peer[1] == PORT


# --- routes ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("side", [CLIENT, BACKEND])
@KERNEL_ONLY
def test_a_peer_on_this_host_stays_on_sockets(udp, side):
    if side == CLIENT:
        udp.serve()
        udp.start(udp.rule())
        client = Client(udp, udp.enter(open_socket(udp.net, LB, "0.0.0.0")), (LB_ADDR[4], LISTEN))
    else:
        udp.enter(contextlib.closing(
            Server(open_socket(udp.net, LB, "127.0.0.1", BACK), 0, udp.seen, echo)))
        udp.start(udp.rule(back=(endpoint("127.0.0.1", BACK),)))
        client = udp.client()
    assert len({client.ask().peer for _ in range(8)}) == 1
    flow, = udp.daemon.live_flows()
    assert (flow["carrier"], flow["why"]) == (RELAY, "route")


@KERNEL_ONLY
def test_mixed_families_stay_on_sockets(udp):
    udp.serve(1, 6)
    udp.start(udp.rule(back=(udp.backend(0, 6),)))
    check_stays_on_sockets(udp, udp.client(), "family")


@KERNEL_ONLY
def test_a_rule_whose_flows_stay_on_sockets_says_why(udp):
    udp.serve(1, 6)
    d = udp.start(udp.rule(back=(udp.backend(0, 6),), udp={"answers": 1}))
    client = udp.client()

    def is_told():
        client.ask()
        return d.count_log(r"take the path relay \(why=family")
    wait_until(is_told, 2 * WAIT, "the log has the rule's path", every=0.05)


@KERNEL_ONLY
def test_an_interface_that_is_left_out_stays_on_sockets(udp):
    udp.serve()
    udp.start(udp.rule(), interfaces=["lb0"])
    check_stays_on_sockets(udp, udp.client(), "route")


@pytest.mark.parametrize("protocol", ["udp", "tcp"])
@KERNEL_ONLY
def test_a_policy_rule_holds_for_an_open_flow_if_it_is_for(udp, protocol):
    udp.serve()
    udp.start(udp.rule())
    client = udp.client()
    udp.check_path(client)
    # The rule is for other ports, but the program cannot know.
    text = f"to {CLIENT_ADDR[4]} ipproto {protocol} sport 9 prohibit"
    change(udp, f"rule add {text}", f"rule del {text}")
    if protocol == "udp":
        wait_path(udp, client, RELAY)
        udp.net.ip(LB, f"rule del {text}")
        wait_path(udp, client, udp.path)
    else:
        talk_for(client, 0.2)
        udp.check_path(client)


@KERNEL_ONLY
def test_an_ipsec_policy_for_udp_takes_an_open_flow_from_the_kernel(udp):
    udp.serve()
    udp.start(udp.rule())
    client = udp.client()
    udp.check_path(client)
    text = f"dst {BACKEND_ADDR[4]} proto udp dport 9 dir out"
    if run("ip", "-n", udp.net.names[LB], "xfrm", "policy", check=False).returncode:
        pytest.skip("this kernel has no IPsec")
    change(udp, f"xfrm policy add {text} action block", f"xfrm policy delete {text}")
    wait_path(udp, client, RELAY)


@FAMILIES
def test_datagrams_leave_with_the_hop_limit_of_this_host(udp, family):
    udp.enter(sysctls(udp.net, [(LB, "net.ipv4.ip_default_ttl", 77),
                                (LB, "net.ipv6.conf.default.hop_limit", 77),
                                (LB, "net.ipv6.conf.lb0.hop_limit", 77)]))
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    udp.check_path(client)
    recv_ttl = 12
    client.socket.setsockopt(*{4: (socket.IPPROTO_IP, recv_ttl),
                               6: (socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT)}[family], 1)
    client.send()
    assert client.has_mail(WAIT * PATIENCE)
    (_, _, limit), = client.socket.recvmsg(100, 100)[1]
    assert limit == (77).to_bytes(4, "little")


@KERNEL_ONLY
def test_sysctls_are_followed_for_flows_and_wake_nobody_without(udp):
    def wakeups():
        task, = (t for t in Path(f"/proc/{d.process.pid}/task").iterdir()
                 if (t / "comm").read_text() == "udp-routes\n")
        return (task / "schedstat").read_text().split()[2]

    def rests():
        before = wakeups()
        time.sleep(1.1)
        return wakeups() == before
    udp.serve()
    d = udp.start(udp.rule())
    wait_until(rests, 10, "the thread sleeps for over a second")
    client = udp.client()
    udp.check_path(client)
    udp.enter(sysctls(udp.net, [(LB, "net.ipv4.ip_no_pmtu_disc", 1)]))
    wait_path(udp, client, RELAY)


# --- the change to the kernel ---------------------------------------------------------------------


@KERNEL_ONLY
def test_each_path_counts_its_bytes_and_a_reload_takes_a_flow_from_the_kernel(udp):
    udp.serve()
    udp.start(udp.rule())
    client, before = udp.client(), udp.through_sockets()
    for _ in range(20):
        client.ask(unique(100))
    relayed = udp.through_sockets() - before
    udp.wait_metric("l4lb_carrier_bytes_total", 100 * (40 - relayed), carrier=GRAFT)
    udp.wait_metric("l4lb_carrier_bytes_total", 100 * relayed, carrier=RELAY)
    udp.wait_metric("l4lb_udp_kernel_datagrams_total", 40 - relayed, what="forwarded")
    udp.reload(udp.rule(acceleration=RELAY))
    wait_path(udp, client, RELAY)
    udp.reload(udp.rule())
    wait_path(udp, client, GRAFT)
