# SPDX-License-Identifier: MIT
"""
UDP with containers behind a bridge whose packets pass netfilter (br_netfilter), as under Docker.
Netfilter undoes NAT there before the program sees a datagram. The kernel has to give the result
that sockets give.
"""
import contextlib
import signal

import pytest

from lbtest import hosts
from lbtest.grafting import endpoint, sysctls
from lbtest.hosts import CONTAINER
from lbtest.net import BACKEND_ADDR, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import run
from lbtest.scenarios.udp_hosts import FAMILIES, KERNEL_ONLY
from lbtest.udp import BACK, LISTEN, RELAY, Client, Server, echo, open_socket, silent, unique

POD = {4: "172.17.0.2", 6: "fd17::2"}
SERVICE = "10.96.0.10"

FIREWALL = f"""
table inet filter {{
    chain input {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        meta l4proto ipv6-icmp accept
        iifname "lo" accept
        udp dport {LISTEN} accept
    }}
    chain masquerading {{
        type nat hook postrouting priority 100
        ip saddr 172.17.0.0/16 oifname != "docker0" masquerade
    }}
}}
"""


@pytest.fixture(autouse=True)
def docker(udp):
    names = [f"net.bridge.bridge-nf-call-{what}" for what in ("iptables", "ip6tables")]
    if run(*udp.net.inside(LB), "sysctl", "-n", names[0], check=False).returncode:
        pytest.skip("this kernel has no br_netfilter")
    udp.enter(sysctls(udp.net, [(LB, name, 1) for name in names]))
    udp.enter(hosts.container(udp.net, "docker0", "172.17.0"))
    udp.net.ip(LB, "addr add fd17::1/64 dev docker0 nodad")
    udp.net.ip(CONTAINER, f"addr add {POD[6]}/64 dev eth0 nodad")
    udp.enter(hosts.ruleset(udp.net, FIREWALL))


def serve(udp, number=0, family=4, answer=echo):
    sock = open_socket(udp.net, CONTAINER, POD[family], BACK + number)
    return udp.enter(contextlib.closing(Server(sock, number, udp.seen, answer)))


def pod(number=0, family=4):
    return endpoint(POD[family], BACK + number)


def pod_client(udp, port=LISTEN):
    return Client(udp, udp.enter(open_socket(udp.net, CONTAINER, POD[4])), (LB_ADDR[4], port))


def nat(udp, hook, text):
    udp.enter(hosts.ruleset(udp.net, f"table inet nat {{\nchain c {{ type nat hook {hook} "
                                     f"priority -100; {text}; }}\n}}\n"))


@FAMILIES
def test_a_container_as_backend_takes_the_path_and_its_fragments_and_errors_arrive(udp, family):
    servers = [serve(udp, number, family) for number in (0, 1)]
    udp.start(udp.rule(back=(pod(0, family), pod(1, family)), family=family))
    client = udp.client(family)
    first = client.ask()
    udp.check_path(client)
    assert client.ask(unique(5000)).peer == first.peer
    # Netfilter joins these two fragments, and the whole datagram fits the client's interface.
    udp.net.ip(CONTAINER, "link set eth0 mtu 1300")
    assert client.ask(unique(1200)).peer == first.peer
    joined = unique(1400)
    servers[first.backend].socket.sendto(joined, first.peer)
    assert client.receive() == joined
    udp.net.ip(CONTAINER, "link set eth0 mtu 1500")
    servers[first.backend].close()
    assert client.ask().backend != first.backend


@KERNEL_ONLY
def test_a_stream_to_a_silent_container_takes_the_path_in_order(udp):
    serve(udp, answer=silent)
    udp.start(udp.rule(back=(pod(),)))
    client = udp.client()
    sent = [client.tell().data] + [client.send() for _ in range(300)]
    udp.wait_seen(sent[-1])
    udp.check_path(client, echoed=False)
    assert [seen.data for seen in udp.seen[:len(sent)]] == sent


@KERNEL_ONLY
def test_only_the_question_of_a_short_flow_to_a_container_passes_a_socket(udp):
    serve(udp)
    udp.start(udp.rule(back=(pod(),), udp={"answers": 1}))
    before = udp.through_sockets()
    for _ in range(10):
        udp.client().ask()
    udp.wait_ends("done", 10)
    assert udp.through_sockets() - before == 10


def test_a_container_that_sees_the_address_of_its_client_takes_the_path(udp):
    serve(udp)
    udp.start(udp.rule(back=(pod(),), source="client"))
    client = udp.client()
    assert client.ask().peer[0] == CLIENT_ADDR[4]
    udp.check_path(client)


def test_a_container_as_client_of_a_container_takes_the_path(udp):
    serve(udp)
    udp.start(udp.rule(back=(pod(),)))
    udp.check_path(pod_client(udp))


def test_a_container_that_uses_a_redirected_port_is_answered_from_that_port(udp):
    nat(udp, "prerouting", f"udp dport {LISTEN + 1} redirect to {LISTEN}")
    udp.serve()
    udp.start(udp.rule(listen=endpoint("0.0.0.0", LISTEN)))
    client = pod_client(udp, LISTEN + 1)
    assert len({client.ask().peer for _ in range(40)}) == 1
    udp.check_path(client, RELAY)


TRANSLATIONS = {
    "source": ("postrouting", f"udp dport {BACK} masquerade to :30000-30999", pod()),
    "port": ("output", f"udp dport {BACK + 1} dnat ip to {pod()}", pod(1)),
    "service": ("output", f"ip daddr {SERVICE} dnat ip to {POD[4]}", endpoint(SERVICE, BACK)),
}


@pytest.mark.whole
@pytest.mark.parametrize("what, zone", [*((what, 0) for what in TRANSLATIONS), ("source", 5)])
def test_a_container_gets_all_datagrams_as_this_host_translates_them(udp, what, zone):
    hook, text, backend = TRANSLATIONS[what]
    if zone:
        udp.enter(udp.net.nft(LB, "".join(
            f"chain {h} {{ type filter hook {h} priority -300; ct zone set {zone}; }}\n"
            for h in ("prerouting", "output"))))
    nat(udp, hook, text)
    udp.net.ip(LB, f"route add {SERVICE} via {BACKEND_ADDR[4]}")
    udp.at_end(udp.net.ip, LB, f"route del {SERVICE}")
    serve(udp)
    udp.start(udp.rule(back=(backend,)))
    client = udp.client()
    udp.daemon.process.signal(signal.SIGSTOP)
    burst = [client.send() for _ in range(5)]  # they come before their flow exists
    udp.daemon.process.signal(signal.SIGCONT)
    assert [client.receive() for _ in burst] == burst
    for _ in range(40):
        client.ask()
    assert len({seen.peer for seen in udp.seen}) == 1
    udp.check_path(client, RELAY)
