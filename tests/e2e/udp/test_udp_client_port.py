# SPDX-License-Identifier: MIT
"""With `source: client` a UDP backend sees the client's port, which the daemon never binds."""
import contextlib
import json
import socket

import pytest

from lbtest import hosts, takeover
from lbtest.daemon import PROGRAM
from lbtest.grafting import endpoint, offloads, sysctls
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.source_client import FORWARDING, OWN_ADDR, SECOND_CLIENT, net, nothing_leaks, tunnel
from lbtest.udp import (BACK, GRAFT, LISTEN, RELAY, STAYS, WAIT, Client, Server, echo, open_socket,
                        silent, unique)
from lbtest.udp_wire import FAR, FAR_ADDR, Wire, every_icmp_error, far_host, summing_to_zero
from lbtest.versions import releases, with_version

both_families = pytest.mark.parametrize("family", [4, 6])
ANY = {4: "0.0.0.0", 6: "::"}
LOCAL = range(20000, 20004)
FEW_PORTS = {"port_min": LOCAL[0], "port_max": LOCAL[-1]}
UDP_SEGMENT = 103


def check_kept(client, addr=CLIENT_ADDR[4]):
    """Small datagrams may take the kernel's path. Fragments always pass the sockets."""
    for size in (10, 10, 5000, 10):
        assert client.ask(unique(size)).peer == (addr, client.port)


def program(udp, port, family=4):
    """Another program's socket on the load balancer's host."""
    return Client(udp, udp.enter(open_socket(udp.net, LB, ANY[family], port)), None)


def entries(d):
    return [len(json.loads(run("bpftool", "-j", "map", "dump", "pinned", d.pin_dir / name).stdout))
            for name in ("lb_steer_udp", "lb_steer_ports")]


@both_families
def test_clients_keep_the_port_of_our_own_listener(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(listen=endpoint(ANY[family], LISTEN), family=family, source="client"))
    with nothing_leaks(udp.net):
        for addr in CLIENT_ADDR[family], SECOND_CLIENT[family]:
            client = udp.client(family, addr=addr, port=LISTEN)
            check_kept(client, addr)
            udp.check_path(client)


@both_families
def test_programs_of_this_host_keep_their_ports_and_get_no_answer(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family, source="client"))
    programs = [program(udp, 123, family)]
    clients = [udp.client(family, port=port) for port in (123, 45000)]
    clients[1].ask()
    programs.append(program(udp, 45000, family))
    for client in clients:
        check_kept(client, CLIENT_ADDR[family])
    assert not any(p.has_mail() for p in programs)


def test_a_clients_port_may_be_the_local_port_of_its_other_flow(udp):
    udp.serve()
    udp.start(udp.rule(source="client"), udp=FEW_PORTS)
    clients = [udp.client(port=port) for port in (5001, 5002, 5003)]
    for client in clients:
        client.ask()
    bound = run(*udp.net.inside(LB), "ss", "-Huan").stdout
    clients.append(udp.client(port=next(port for port in LOCAL if f":{port} " in bound)))
    for client in clients * 2:
        check_kept(client)
    udp.check_refused(udp.client(), "no_port")


@both_families
def test_a_wide_range_may_hold_the_clients_port_and_the_local_ones(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(listen=endpoint(ANY[family], 7000) + "-30000", family=family,
                       source="client"), udp=FEW_PORTS)
    for port in LISTEN, 25000, LOCAL[0]:
        client = udp.client(family, listen=port - LISTEN, port=port)
        check_kept(client, CLIENT_ADDR[family])
        udp.check_path(client)


def test_a_second_flow_of_one_socket_to_one_backend_draws_a_port(udp):
    udp.serve()
    udp.start(udp.rule(source="client"), udp.rule("v", 1, source="client"), udp=FEW_PORTS)
    first = udp.client()
    second = Client(udp, first.socket, (LB_ADDR[4], LISTEN + 1))
    for _ in range(2):
        check_kept(first)
        assert second.ask().peer in [(CLIENT_ADDR[4], port) for port in LOCAL]


def test_the_next_flow_has_the_port_on_which_the_last_one_rests(udp):
    udp.serve()
    d = udp.start(udp.rule(source="client", udp={"answers": 1, "rest_ms": 60000}), udp=FEW_PORTS)
    client = udp.client(port=123)
    for _ in range(50):
        check_kept(client)
    udp.wait_ends("done", 200)
    assert entries(d) == [1, 2]


@both_families
def test_checksums_hold_when_they_are_zero_or_left_to_the_card(udp, family):
    udp.serve(1, family, silent)
    udp.start(udp.rule(family=family, source="client"))
    client = udp.client(family)
    backend, peer = (BACKEND_ADDR[family], BACK), (CLIENT_ADDR[family], client.port)
    assert client.tell(summing_to_zero(peer, backend)).peer == peer
    Wire(udp, BACKEND, backend, peer).send(b"answer", 0 if family == 4 else None)
    assert client.receive() == b"answer"
    parts = [unique(100) for _ in range(5)]
    client.socket.setsockopt(socket.IPPROTO_UDP, UDP_SEGMENT, 100)
    with offloads(udp.net, "on", "tx"):
        client.send(b"".join(parts))
        assert {udp.wait_seen(part).peer for part in parts} == {peer}


@both_families
def test_icmp_errors_reach_the_flow_through_a_firewall(udp, family):
    first, _ = udp.serve(2, family)
    udp.enter(every_icmp_error(udp.net, BACKEND))
    udp.enter(udp.net.nft(LB, f"""chain c {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
        meta l4proto tcp accept
        udp dport {LISTEN} accept
    }}"""))
    udp.start(udp.rule(back=(0, 1), family=family, source="client", balance="first",
                       backend_connection_limit=9))
    client = udp.client(family)
    client.ask()
    udp.check_path(client)
    first.close()
    assert client.ask()[:2] == (1, (CLIENT_ADDR[family], client.port))


@both_families
def test_large_datagrams_pass_a_narrow_path_to_the_backend(udp, family):
    udp.enter(far_host(udp.net, BACKEND, 1300))
    sock = open_socket(udp.net, FAR, FAR_ADDR[family], BACK)
    udp.enter(contextlib.closing(Server(sock, 0, udp.seen, silent)))
    udp.start(udp.rule(back=[endpoint(FAR_ADDR[family], BACK)], family=family, source="client"))
    client = udp.client(family)
    client.tell()
    udp.check_path(client, echoed=False)
    wait_until(lambda: client.send(unique(1400)) and len(udp.seen[-1].data) == 1400, WAIT,
               "fragments come", every=0.1)
    assert udp.seen[-1].peer == (CLIENT_ADDR[family], client.port)


@pytest.mark.parametrize("udp_path", [RELAY])
def test_answers_may_come_back_by_a_tunnel(udp):
    udp.enter(tunnel(udp.net))
    udp.serve()
    udp.start(udp.rule(source="client"))
    check_kept(udp.client())


def test_a_backend_on_this_host_sees_a_drawn_port(udp):
    sock = open_socket(udp.net, LB, OWN_ADDR[4], BACK)
    udp.enter(contextlib.closing(Server(sock, 0, udp.seen, echo)))
    udp.start(udp.rule(back=[endpoint(OWN_ADDR[4], BACK)], source="client"), udp=FEW_PORTS)
    assert udp.client().ask().peer in [(CLIENT_ADDR[4], port) for port in LOCAL]


def test_the_port_stays_through_reload_upgrade_and_crash(udp):
    udp.serve()
    rule = udp.rule(source="client")
    d = udp.start(rule, udp=FEW_PORTS)
    client = udp.client(port=LISTEN + 1)
    check_kept(client)
    udp.reload(rule, udp.rule("v", endpoint(ANY[4], client.port)))
    check_kept(client)
    udp.check_path(client)

    bound = run(*udp.net.inside(LB), "ss", "-Huan").stdout
    d.crash()
    other = program(udp, next(port for port in LOCAL if f":{port} " in bound))
    for size in 1400, 5000:
        udp.servers[0].socket.sendto(unique(size), (CLIENT_ADDR[4], client.port))
    if udp.path != RELAY:
        assert len(client.receive()) == 1400
    d.start()
    check_kept(client)
    assert not other.has_mail() and not d.flows()

    d = udp.upgrade()
    check_kept(client)
    udp.check_path(client)
    assert entries(d) == [1, 2] and not d.flows()
    udp.reload(udp.rule(source="client", timeouts={"idle_ms": 10}, udp={"rest_ms": 10}))
    wait_until(lambda: entries(d) == [0, 0], WAIT, "the flow has ended and rested", every=0.1)


@releases("udp")
def test_an_old_build_takes_the_flows_over_and_gives_them_back(udp, release):
    def change_to(version):
        old, new = udp.daemon, with_version(takeover.successor(udp.daemon), version)
        udp.at_end(new.kill)
        udp.daemon = new.start()
        takeover.wait_ended(old)
    udp.serve()
    udp.start(udp.rule(source="client"))
    kept, at_listener, later = udp.client(), udp.client(port=LISTEN), udp.client()
    check_kept(kept)
    check_kept(at_listener)
    change_to(release)
    check_kept(kept)
    peers = [client.ask().peer for client in (at_listener, later)]
    change_to(PROGRAM)
    check_kept(kept)
    assert [client.ask(unique(5000)).peer for client in (at_listener, later)] == peers


@both_families
def test_a_flow_goes_on_when_a_new_listener_gets_its_local_port(udp, family):
    udp.serve(1, family)
    first = udp.rule(family=family, source="client")
    d = udp.start(first, udp=FEW_PORTS)
    client = udp.client(family)
    check_kept(client, CLIENT_ADDR[family])
    bound = run(*udp.net.inside(LB), "ss", "-Huan").stdout
    port = next(port for port in LOCAL if f":{port} " in bound)
    udp.reload(first, udp.rule("v", endpoint(ANY[family], port), family=family))
    check_kept(client, CLIENT_ADDR[family])
    udp.check_path(client)
    assert not d.flows() and entries(d) == [1, 2]


@pytest.mark.whole
@pytest.mark.parametrize("udp_path,family,event", [(RELAY, 4, "removed"), (GRAFT, 6, "down")])
def test_a_client_that_masquerading_leads_past_the_daemon_leaves_a_dead_server(udp, family, event):
    udp.enter(sysctls(udp.net, FORWARDING))
    udp.enter(hosts.ruleset(udp.net, "table inet nat {\nchain c { type nat hook postrouting "
                                     'priority 100; oifname "lb0" masquerade; }\n}\n'))
    servers = udp.serve(3, family)
    listen = f"{endpoint(LB_ADDR[family], BACK)}-{BACK + 2}"
    check = {"protocol": "udp", "send": "?", "expect": "?", "interval_ms": 200, "fall": 2}
    keys = {"family": family, "listen": listen, "source": "client", "health_check": check}
    d = udp.start(udp.rule(back=(0, 1, 2), **keys))
    # Two servers call a client that has no flow. Each call leaves from our listener's address.
    called = [udp.client(family, listen=BACK - LISTEN + i, port=5062 + i) for i in range(2)]
    for server, client in zip(servers, called):
        server.socket.sendto(b"call", (CLIENT_ADDR[family], client.port))
        assert client.receive() == b"call"
        assert client.ask().backend == server.number
    assert not d.live_flows()
    servers[0].close()
    if event == "removed":
        udp.reload(udp.rule(back=(1, 2), **keys))
    wait_until(lambda: called[0].send() and called[0].has_mail(0.2), STAYS + 3 * WAIT,
               "another server answers")
    assert called[1].ask().backend == 1
    assert [f["client"] for f in d.live_flows()] == [endpoint(CLIENT_ADDR[family], called[0].port)]
