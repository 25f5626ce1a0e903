# SPDX-License-Identifier: MIT
"""A rule with thousands of ports has one listener, and leaves other sockets their packets."""
import contextlib
import select
import socket
import time

import pytest

from lbtest import takeover
from lbtest.daemon import NO_LEASE, PROGRAM, rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.scenarios.udp_hosts import change
from lbtest.shipped import NO_RIGHTS
from lbtest.udp import (BACK, FAMILY, GRAFT, LISTEN, RELAY, STAYS, WAIT, Client, Server, echo,
                        open_socket, silent)
from lbtest.udp_upgrade import Talk, upgrade
from lbtest.versions import releases, with_version

# The ports that tests name are neither local ports of the daemon nor ephemeral ones.
FIRST, INSIDE, LAST = 10000, 31000, 62000
ANY = {4: "0.0.0.0", 6: "::"}
LOOPBACK = {4: "127.0.0.1", 6: "::1"}
HOUR = {"drain_ms": 3600000}
SERVICE_AGE = 1.1  # a socket that gets datagrams for so long is that of a service
families = pytest.mark.parametrize("family", [4, 6])
sockets_only = pytest.mark.parametrize("udp_path", [RELAY])


def ports(family=4, first=FIRST, last=LAST, addr=None):
    return f"{endpoint(addr or ANY[family], first)}-{last}"


def caller(udp, port=INSIDE, family=4):
    return udp.client(family, listen=port - LISTEN)


def tcp_rule(udp, listen, family=4, back=0, name="t", **keys):
    return rule(name, listen, [udp.backend(back, family)], timeouts={"drain_ms": 100},
                acceleration=RELAY if udp.path == RELAY else "nat", **keys)


def listener(udp, side, addr, port, **how):
    made = udp.net.call(side, lambda: socket.create_server(
        (addr, port), family=FAMILY[6 if ":" in addr else 4], **how))
    made.settimeout(WAIT * PATIENCE)
    return udp.enter(made)


def check_reaches(udp, port, server, family=4):
    for _ in range(3):
        with udp.net.connect(LB_ADDR[family], port) as client, server.accept()[0] as accepted:
            accepted.sendall(b"x")
            assert client.recv(1) == b"x"


def check_no_listener(udp, port, family=4):
    with pytest.raises(ConnectionRefusedError):
        udp.net.connect(LB_ADDR[family], port)


@families
def test_a_wide_range_serves_its_ports_with_few_descriptors(udp, family):
    udp.serve(family=family)
    web = listener(udp, BACKEND, BACKEND_ADDR[family], BACK)

    def rules(last):
        listen = ports(family, last=last)
        return udp.rule(listen=listen, family=family), tcp_rule(udp, listen, family)
    d = udp.start(*rules(FIRST))
    before = len(d.fd_names())
    udp.reload(*rules(LAST))
    assert len(d.fd_names()) - before < 20
    for port in FIRST, FIRST + 1, INSIDE, LAST:
        check_reaches(udp, port, web, family)
        client = caller(udp, port, family)
        client.ask()
        udp.check_path(client)
    for port in FIRST - 1, LAST + 1:
        check_no_listener(udp, port, family)
        udp.check_closed(caller(udp, port, family))


@families
def test_another_listener_in_a_wide_range_has_its_clients_at_once(udp, family):
    web = listener(udp, BACKEND, BACKEND_ADDR[family], BACK)
    earlier = listener(udp, LB, ANY[family], INSIDE + 1)
    udp.start(tcp_rule(udp, ports(family), family))
    check_reaches(udp, INSIDE + 1, earlier, family)
    for addr, both, wins in ((ANY[family], False, True), (LB_ADDR[family], False, True),
                             ("::", True, True), (LOOPBACK[family], False, False),
                             (ANY[10 - family], False, False)):
        with listener(udp, LB, addr, INSIDE, dualstack_ipv6=both) as other:
            check_reaches(udp, INSIDE, other if wins else web, family)
        check_reaches(udp, INSIDE, web, family)


def test_the_lists_of_a_range_do_not_hold_for_other_listeners(udp):
    other = listener(udp, LB, ANY[4], INSIDE)
    udp.start(tcp_rule(udp, ports(), allow_list=["192.0.2.1"]))
    check_reaches(udp, INSIDE, other)


@families
@sockets_only
def test_short_lived_sockets_in_a_wide_range_get_their_answers(udp, family):
    udp.serve(2, family)
    d = udp.start(udp.rule(listen=ports(family), family=family))
    for addr in [ANY[family], "::"] * 25:
        to = BACKEND_ADDR[family] if addr == ANY[family] else f"::ffff:{BACKEND_ADDR[4]}"
        with open_socket(udp.net, LB, addr) as sock:
            assert Client(udp, sock, (to, BACK + 1)).ask().backend == 1
    assert not d.live_flows()


def test_a_server_that_restarts_gets_its_port_and_its_client_back(udp):
    udp.serve(answer=silent)
    udp.start(udp.rule(listen=ports()))
    client = caller(udp)
    udp.check_path(client, RELAY, echoed=False)
    with open_socket(udp.net, LB, ANY[4], INSIDE) as server:
        server.settimeout(WAIT * PATIENCE)
        assert client.send() == server.recv(100)


@sockets_only
def test_a_socket_on_another_address_takes_nothing(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports()))
    with open_socket(udp.net, LB, LOOPBACK[4], INSIDE):
        caller(udp).ask()
    with open_socket(udp.net, LB, ANY[4]) as here:
        Client(udp, here, (LB_ADDR[4], INSIDE)).ask()


@families
def test_clients_may_use_our_own_local_ports(udp, family):
    udp.serve(family=family)
    udp.start(udp.rule(listen=ports(family), family=family))
    first = caller(udp, family=family)
    second = caller(udp, first.ask().peer[1], family)
    second.ask()
    udp.check_path(second)
    udp.check_path(first)


@sockets_only
def test_our_own_local_ports_answer_from_an_address_of_a_local_prefix(udp):
    prefix, addr = "fd81:99::/64", "fd81:99::7"
    change(udp, f"route add local {prefix} dev lo", f"route del local {prefix} dev lo table local")
    udp.net.ip(CLIENT, f"route replace {prefix} via {LB_ADDR[6]}")
    udp.serve(1, 6)
    udp.start(udp.rule(listen=ports(6), family=6))
    own_port = caller(udp, family=6).ask().peer[1]
    udp.client(6, listen=own_port - LISTEN, to=addr).ask()


@sockets_only
def test_a_late_answer_is_no_new_client(udp):
    server = udp.server()
    d = udp.start(udp.rule(listen=ports(), udp={"answers": 1, "rest_ms": 10}))
    ours = caller(udp).ask().peer
    server.socket.sendto(b"for a check that has timed out", (ours[0], INSIDE))
    wait_until(lambda: server.socket.sendto(b"late", ours) and
               d.metric("l4lb_udp_dropped_total") > 8, 4 * WAIT, "late answers are dropped",
               every=0.05)
    assert len(udp.seen) == 1


@sockets_only
def test_more_ports_than_descriptors_are_answered(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports(), udp={"answers": 1, "rest_ms": 10}), workers=1,
              udp={"port_min": 9000, "port_max": 9199}, wrap=["prlimit", "--nofile=800"])
    with open_socket(udp.net, CLIENT, ANY[4]) as sock:
        for port in range(INSIDE, INSIDE + 900):
            Client(udp, sock, (LB_ADDR[4], port)).ask()


def test_single_ports_and_single_addresses_come_first(udp):
    udp.serve(3)
    webs = [listener(udp, BACKEND, BACKEND_ADDR[4], BACK + n) for n in range(3)]
    listens = ports(), ports(first=INSIDE - 5, last=40000, addr=LB_ADDR[4]), f":{INSIDE}"
    udp.start(*(udp.rule(f"u{n}", at, (n,)) for n, at in enumerate(listens)),
              *(tcp_rule(udp, at, back=n, name=f"t{n}") for n, at in enumerate(listens)))
    for number, port in enumerate((LAST, INSIDE + 1, INSIDE)):
        assert caller(udp, port).ask().backend == number
        check_reaches(udp, port, webs[number])


@sockets_only
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_range_does_not_stand_in_for_a_stopped_backend_of_this_host(udp, host):
    wide, to = tcp_rule(udp, ports(), retries=0), (LOOPBACK[4], INSIDE)
    udp.start(wide)
    udp.net.call(LB, socket.create_connection, to).close()
    udp.daemon.wait_flows(1)
    udp.reload(wide, rule("local", f":{LISTEN}", [f"{host}:{INSIDE}"], acceleration=RELAY,
                          resolve={"family": "ipv4"}))
    with pytest.raises(ConnectionRefusedError):
        udp.net.call(LB, socket.create_connection, to)
    udp.upgrade()
    with pytest.raises(ConnectionRefusedError):
        udp.net.call(LB, socket.create_connection, to)


@pytest.mark.parametrize("keys", [{}, {"source": "client"}], ids=["own", "client"])
def test_a_client_does_not_circle_between_two_backends_of_this_host(udp, keys):
    servers = ["10.81.1.8", "10.81.1.9"]
    for addr in servers:
        change(udp, f"addr add {addr}/24 dev lb1", f"addr del {addr}/24 dev lb1")
    d = udp.start({**tcp_rule(udp, ports(), max_connections=100, **keys), "backends": servers},
                  graft={"max_flows": 256, **NO_LEASE})
    for port in (FIRST, INSIDE) * 5:
        with pytest.raises(ConnectionError), udp.net.connect(LB_ADDR[4], port) as client:
            client.recv(1)
    wait_until(lambda: not d.metric("l4lb_active_connections"), WAIT, "all connections end")
    # Each client counts, and so does our connection that has come back.
    assert d.metric("l4lb_connections_total") <= 20
    open_ports = [listener(udp, LB, addr, INSIDE) for addr in servers]
    with udp.net.connect(LB_ADDR[4], INSIDE):
        assert select.select(open_ports, [], [], WAIT * PATIENCE)[0]


@sockets_only
def test_the_log_warns_of_a_range_with_all_ephemeral_ports(udp):
    d = udp.start(tcp_rule(udp, ports(last=60000)))
    assert "ip_local_port_range" not in d.log
    udp.reload(tcp_rule(udp, ports()))
    assert "leave 0 ports of net.ipv4.ip_local_port_range" in d.log


def test_calls_go_on_through_reloads_and_upgrades(udp):
    udp.serve()
    web = listener(udp, BACKEND, BACKEND_ADDR[4], BACK)

    def rules(**limits):
        return udp.rule(listen=ports(**limits)), tcp_rule(udp, ports(**limits))
    udp.start(*rules())
    calls = {c: c.ask().peer for c in (caller(udp, INSIDE + n) for n in range(4))}
    with Talk(calls) as talk:
        for event in (lambda: udp.reload(*rules(last=40000)), udp.upgrade,
                      lambda: udp.reload(*rules(first=FIRST + 5, last=40000))):
            event()
            talk.go_on()
            check_reaches(udp, INSIDE, web)
            check_no_listener(udp, LAST)
    assert {c: c.ask().peer for c in calls} == calls


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_a_call_outlives_a_crash(udp):
    udp.serve()
    d = udp.start(udp.rule(listen=ports()))
    client = caller(udp)
    peer = client.ask().peer
    udp.check_path(client)
    d.crash()
    client.ask()
    d.start()
    assert client.ask(bytes(4000)).peer == peer


@releases("ranges")
@pytest.mark.parametrize("udp_path", [GRAFT])
def test_calls_go_to_a_release_and_back_by_upgrades_and_crashes(udp, release):
    def restart(program):
        udp.daemon.crash()
        udp.daemon.command = [word for word in udp.daemon.command if word != "--takeover"]
        with_version(udp.daemon, program).start()
    udp.serve()
    web = listener(udp, BACKEND, BACKEND_ADDR[4], BACK)
    udp.start(udp.rule(listen=ports()), tcp_rule(udp, ports()))
    calls = {}
    for replace in udp.upgrade, restart:
        for program in release, PROGRAM:
            client = caller(udp, INSIDE + len(calls))
            calls[client] = client.ask().peer
            udp.check_path(client)
            replace(program)
            for size in 100, 4000:  # fragments go through the daemon
                assert {c: c.ask(bytes(size)).peer for c in calls} == calls
            check_reaches(udp, INSIDE, web)


@pytest.mark.parametrize("left", [ports(last=INSIDE - 1), f":{LISTEN}"], ids=["shrunk", "moved"])
def test_a_call_drains_when_its_port_leaves_the_range(udp, left):
    udp.serve()
    udp.start(udp.rule(listen=ports(), timeouts=HOUR))
    client = caller(udp)
    peer = client.ask() and client.ask().peer
    udp.reload(udp.rule(listen=left, timeouts=HOUR))
    udp.check_closed(caller(udp))
    assert client.ask().peer == peer
    udp.reload(udp.rule(listen=left))


@sockets_only
def test_without_bpf_a_wide_range_is_refused(udp):
    udp.serve()
    d = udp.start(udp.rule(), wrap=NO_RIGHTS)
    d.configure(udp.config(udp.rule(listen=ports())))
    assert d.lbctl("reload").returncode
    assert "rule u: more than 1024 ports need a BPF program" in d.log
    udp.client().ask()


def test_the_outgoing_firewall_holds_at_a_port_of_a_range(udp):
    udp.serve(2)
    udp.start(udp.rule(listen=ports(first=BACK, last=BACK + 1), back=[BACKEND_ADDR[4]]))
    chain = f"chain c {{ type filter hook output priority 0; udp dport {BACK} drop; }}"
    with udp.net.nft(LB, chain):
        barred, free = caller(udp, BACK), caller(udp, BACK + 1)
        for _ in range(50):
            barred.send()
            free.ask()
        assert not udp.servers[0].seen


def test_a_flow_at_a_closed_port_follows_its_client_to_another_server(udp):
    hosts = ["127.0.0.2", "127.0.0.3"]
    servers = [udp.enter(contextlib.closing(
        Server(open_socket(udp.net, LB, host, port), number, udp.seen, echo)))
        for number, host in enumerate(hosts) for port in (LISTEN, INSIDE)]
    keys = {"back": hosts, "sticky": {"table": "phones"}, "on_down": "keep"}
    udp.start(udp.rule("sip", **keys),
              udp.rule("rtp", ports(first=INSIDE - 1, addr=LB_ADDR[4]), **keys))
    sip, rtp = udp.client(), caller(udp)
    first = sip.ask().backend
    assert rtp.ask().backend == first
    for server in servers[2 * first:2 * first + 2]:
        server.close()
    for client in sip, rtp:
        wait_until(lambda c=client: c.send() and c.has_mail(0.1), WAIT, "the other server answers")


@sockets_only
def test_an_idle_flow_does_not_keep_its_client_with_a_host_that_is_gone(udp):
    hosts = [BACKEND_ADDR[4], "10.81.1.3"]
    udp.net.ip(BACKEND, f"addr replace {hosts[1]}/24 dev eth0")
    for number, host in enumerate(hosts):
        for port in INSIDE, INSIDE + 1:
            udp.enter(contextlib.closing(
                Server(open_socket(udp.net, BACKEND, host, port), number, udp.seen, echo)))
    check = {"protocol": "udp", "port": INSIDE, "send": "?", "expect": "?", "interval_ms": 1000}
    udp.start(udp.rule(listen=ports(), back=hosts, sticky={"table": "players"}, on_down="keep",
                       health_check=check))
    player = caller(udp)
    gone = hosts[caller(udp, INSIDE + 1).ask().backend]
    assert hosts[player.ask().backend] == gone
    udp.enter(udp.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                          f"ip daddr {gone} reject with icmp host-unreachable; }}"))
    wait_until(lambda: player.send() and player.has_mail(0.2), STAYS + 3 * WAIT,
               "the other server answers")


def test_an_upgrade_may_give_the_port_of_a_call_a_listener(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports()))
    client = caller(udp)
    peer = client.ask().peer
    upgrade(udp, udp.rule(listen=f":{INSIDE}"))
    assert client.ask().peer == peer
    caller(udp).ask()


def bind_shared(udp, family, port):
    """A program of the daemon's user that shares its port, as DNS servers do."""
    made = udp.enter(udp.net.call(LB, socket.socket, FAMILY[family], socket.SOCK_DGRAM))
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    made.bind((ANY[family], port))


@sockets_only
@families
def test_an_upgrade_opens_no_listener_beside_another_program(udp, family):
    udp.serve()
    old = udp.start(udp.rule(listen=ports()))
    client = caller(udp)
    peer = client.ask().peer
    bind_shared(udp, family, LISTEN)
    old.configure(udp.config(udp.rule(listen=ports()), udp.rule("v", f"0.0.0.0:{LISTEN}")))
    new = takeover.successor(old).spawn()
    udp.at_end(new.process.kill)
    assert new.process.wait(4 * WAIT) and "Address already in use" in new.log
    new.forget()
    wait_until(lambda: old.count_log("this one serves on"), WAIT, lambda: old.log)
    assert client.ask().peer == peer
    for port in INSIDE, peer[1]:
        with pytest.raises(OSError, match="in use"):
            bind_shared(udp, 4, port)


@sockets_only
def test_a_call_leaves_the_port_of_a_stopped_backend_free(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports()),
              udp.rule("local", back=[endpoint(LOOPBACK[4], INSIDE)]))
    caller(udp).ask()

    def is_free():
        with contextlib.suppress(OSError), open_socket(udp.net, LB, ANY[4], INSIDE):
            return True
        return False
    wait_until(is_free, WAIT, "the backend can bind its port")


@sockets_only
def test_the_port_of_a_service_stays_free_while_it_restarts(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports()))
    client = caller(udp)
    with open_socket(udp.net, LB, ANY[4], INSIDE) as service:
        service.settimeout(WAIT * PATIENCE)
        for pause in 0, SERVICE_AGE:
            time.sleep(pause)
            assert client.send() == service.recv(100)
    udp.check_closed(client)
    open_socket(udp.net, LB, ANY[4], INSIDE).close()


@sockets_only
def test_a_range_gets_our_local_port_back_when_its_socket_closes(udp):
    udp.serve()
    udp.start(udp.rule(listen=ports(), udp={"rest_ms": 10}, timeouts={"idle_ms": 2000}))
    first = caller(udp)
    port = first.ask().peer[1]
    time.sleep(SERVICE_AGE)
    first.ask()
    wait_until(lambda: not run(*udp.net.inside(LB), "ss", "-Huan", f"sport = {port}").stdout,
               4 * WAIT, "the local port is closed", every=0.2)
    caller(udp, port).ask()
