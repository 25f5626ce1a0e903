# SPDX-License-Identifier: MIT
"""A rule with `listen_via` gets the clients of its address, and leaves the port to others."""
import contextlib
import os
import re
import select
import signal
import socket

import pytest

from lbtest import activation, takeover
from lbtest.clients import address, attempt
from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import conntrack_lines, endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.shipped import NO_RIGHTS
from lbtest.site import SHARED, Site, port_of
from lbtest.talk import Talk
from lbtest.udp import BACK, FAMILY, GRAFT, LISTEN, RELAY, WAIT, Client, open_socket
from lbtest.udp_upgrade import Talk as Questions
from lbtest.udp_upgrade import kill
from lbtest.versions import releases, with_version

VIA = {"listen_via": {"port": 4746}}
ANY = {4: "0.0.0.0", 6: "::"}
# The rules listen at LB_ADDR. The host's own address is the one towards the backends.
OWN = {4: "10.81.1.1", 6: "fd81:1::1"}
STATEFUL = f"""
    chain i {{ type filter hook input priority 0; ct state established accept
               udp dport {LISTEN} accept; meta l4proto udp drop; }}
    chain o {{ type filter hook output priority 0; meta mark != 0 drop; ct state established accept
               udp dport {BACK} accept; meta l4proto udp drop; }}"""
sockets_only = pytest.mark.parametrize("udp_path", [RELAY])
in_kernel = pytest.mark.parametrize("udp_path", [GRAFT])


def tcp_rule(udp, family=4, port=LISTEN, name=None, **keys):
    return rule(name or f"t{family}", endpoint(LB_ADDR[family], port), [udp.backend(0, family)],
                **{"acceleration": RELAY, "timeouts": {"drain_ms": 100}, **keys})


def both(udp, family=4, **keys):
    return tcp_rule(udp, family, **keys), udp.rule(f"u{family}", family=family, **keys)


def listener(udp, side, addr, port, **how):
    made = udp.net.call(side, lambda: socket.create_server(
        (addr, port), family=FAMILY[6 if ":" in addr else 4], **how))
    made.settimeout(WAIT * PATIENCE)
    return udp.enter(made)


def serve(udp, family=4):
    """Starts a backend for both protocols, and returns its TCP listener."""
    udp.server(family=family)
    return listener(udp, BACKEND, BACKEND_ADDR[family], BACK)


def check_reaches(udp, server, addr=LB_ADDR[4], port=LISTEN, side=CLIENT):
    with udp.net.call(side, socket.create_connection, (addr, port), WAIT * PATIENCE) as client, \
            server.accept()[0] as accepted:
        accepted.sendall(b"x")
        assert client.recv(1) == b"x"


def bound_ports(udp):
    """The ports of the daemon's listeners, among those that these tests use."""
    listed = run(*udp.net.inside(LB), "ss", "-Hlntu").stdout
    return {int(port) for port in re.findall(rf":({LISTEN}|474\d) ", listed)}


def wait_bound(udp, port):
    wait_until(lambda: bound_ports(udp) == {port}, 2 * WAIT, lambda: f"{bound_ports(udp)}",
               every=0.1)


@contextlib.contextmanager
def handshakes_under_way(udp, server):
    """Clients whose last packet of the handshake is lost in this context. All must be served."""
    lost = f"tcp dport {LISTEN} tcp flags & (syn | ack) == ack drop"
    with udp.net.nft(CLIENT, f"chain c {{ type filter hook output priority 0; {lost}; }}"):
        clients = [udp.enter(udp.net.connect(LB_ADDR[4], LISTEN)) for _ in range(8)]
        yield
    for client in clients:
        client.sendall(b"?")
    for _ in clients:
        with server.accept()[0] as accepted:
            accepted.sendall(accepted.recv(1))
    for client in clients:
        with client:
            assert client.recv(1) == b"?"


@sockets_only
def test_a_program_on_all_addresses_may_come_earlier_or_later(udp):
    webs = {family: serve(udp, family) for family in (4, 6)}

    def check(addr, families, start=None):
        with listener(udp, LB, addr, LISTEN, dualstack_ipv6=addr == "::") as tcp, \
                open_socket(udp.net, LB, addr, LISTEN) as datagrams:
            if start:
                start()
            for family in families:
                check_reaches(udp, webs[family], LB_ADDR[family])
                check_reaches(udp, webs[family], LB_ADDR[family], side=LB)
                check_reaches(udp, tcp, OWN[family], side=BACKEND)
                udp.client(family).ask()
                with open_socket(udp.net, LB, ANY[family]) as here:
                    Client(udp, here, (LB_ADDR[family], LISTEN)).ask()
                    sent = Client(udp, here, (OWN[family], LISTEN)).send()
                assert select.select([datagrams], [], [], WAIT * PATIENCE)[0]
                assert datagrams.recv(100) == sent
    check("::", (4, 6), lambda: udp.start(*both(udp, 4, **VIA), *both(udp, 6, **VIA)))
    assert bound_ports(udp) == {4746}
    check("0.0.0.0", (4,))
    check("::", (4, 6))


@in_kernel
def test_every_path_shows_the_real_address_and_returns_to_sockets(udp):
    paths = "nat", "graft", "sockmap", "relay"
    cases = [(path, family, LISTEN + n) for n, path in enumerate(paths) for family in (4, 6)]
    for n in range(len(paths)):
        listener(udp, LB, "::", LISTEN + n, dualstack_ipv6=True)
    d = udp.start(*(tcp_rule(udp, family, port, f"{path}{family}", acceleration=path,
                             proxy_protocol="v1", **VIA) for path, family, port in cases),
                  tcp_rule(udp, port=LISTEN - 1, allow_list=["192.0.2.1"], **VIA),
                  graft={"max_flows": 256, **NO_LEASE})
    for path, family, port in cases:
        with Talk(udp.net, (LB_ADDR[family], port), (BACKEND_ADDR[family], BACK)) as talk:
            talk.server.settimeout(WAIT * PATIENCE)
            assert talk.server.recv(200).decode() == (
                f"PROXY TCP{family} {CLIENT_ADDR[family]} {LB_ADDR[family]} "
                f"{talk.client.getsockname()[1]} {port}\r\n")
            talk.server.setblocking(False)

            def carriers(name=f"{path}{family}", talk=talk):
                talk.exchange(1000)
                return {f["carrier"]: f["id"] for f in d.live_flows() if f["rule"] == name}
            wait_until(lambda path=path: path in carriers(), WAIT, f"a flow is on {path}")
            if path in ("nat", "graft"):
                d.ctl("return", carriers()[path])
            talk.exchange()
            talk.finish()
    assert attempt(udp.net, (LB_ADDR[4], LISTEN - 1), seconds=0.2) == "silence"


def test_udp_answers_have_the_real_port_for_conntrack_and_in_fragments(udp):
    with udp.net.nft(LB, STATEFUL):
        udp.start(*(udp.rule(f"u{family}", family=family, **VIA) for family in (4, 6)))
        for family in 4, 6:
            udp.server(family=family)
            client = udp.client(family)
            client.ask()
            udp.check_path(client)
            client.ask(os.urandom(9000))
        tracked = [line for line in conntrack_lines(udp.net) if f"dport={LISTEN} " in line]
        assert len(tracked) == 2 and not [line for line in tracked if "UNREPLIED" in line]
    run(*udp.net.inside(LB), "nft", "flush", "ruleset")
    udp.client().ask()
    udp.daemon.stop()
    assert not run(*udp.net.inside(LB), "nft", "list", "tables").stdout


@in_kernel
def test_backends_may_see_the_clients_address(udp):
    udp.server()
    for verb, call in ("add", udp.net.ip), ("del", lambda *what: udp.at_end(udp.net.ip, *what)):
        call(BACKEND, f"route {verb} {CLIENT_ADDR[4]} via {OWN[4]}")
    udp.start(*both(udp, source="client", **VIA))
    assert udp.client().ask().peer[0] == CLIENT_ADDR[4]
    with Talk(udp.net, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK)) as talk:
        assert talk.server.getpeername()[0] == CLIENT_ADDR[4]
        talk.exchange()
        talk.finish()


@sockets_only
def test_a_reload_changes_the_key_without_refusing_a_client(udp):
    web = serve(udp)
    udp.start(*both(udp), workers=2)
    with Questions([udp.client()]) as questions:
        for keys in VIA, {"listen_via": {"port": 4747}}, VIA, {}:
            with handshakes_under_way(udp, web):
                udp.reload(*both(udp, **keys))
            questions.go_on()
        wait_bound(udp, LISTEN)
        check_reaches(udp, web)


@sockets_only
def test_many_rules_come_and_go_and_each_keeps_its_own_clients(udp):
    webs = [listener(udp, BACKEND, BACKEND_ADDR[4], BACK + n) for n in range(2)]

    def rules(numbers, name="r"):
        return [{**tcp_rule(udp, port=10000 + n, name=f"{name}{n}", **VIA),
                 "backends": [udp.backend(n % 2)]} for n in numbers]
    udp.start(*rules(range(200)), workers=2)
    udp.reload(*rules(range(100, 300), "renamed"))
    for n in range(100, 300):
        check_reaches(udp, webs[n % 2], port=10000 + n)
    assert attempt(udp.net, (LB_ADDR[4], 10000)) == "refused"


@sockets_only
def test_the_sockets_outlive_an_upgrade_and_a_crash(udp):
    web = serve(udp)
    listener(udp, LB, ANY[4], LISTEN)
    udp.enter(open_socket(udp.net, LB, ANY[4], LISTEN))
    # The last byte of this address is an extreme value in the socket's label.
    far = udp.enter(address(udp.net, LB, "fd81::80", "lb0"))
    udp.start(*both(udp, **VIA), {**tcp_rule(udp, 4, name="far", **VIA),
                                  "listen": endpoint(far, LISTEN)}, workers=2)
    with Questions([udp.client()]), handshakes_under_way(udp, web):
        udp.upgrade()
    assert "closed" not in udp.daemon.log
    kill(udp)
    check_reaches(udp, web)
    udp.client().ask()

    # As systemd does, keep the sockets while no daemon runs, and hand them in.
    with activation.stored(udp.daemon, 4746) as hand_in:
        udp.daemon.command[:0] = hand_in
        kill(udp)
    assert udp.daemon.count_log("was handed in") == 3
    check_reaches(udp, web, far)
    udp.client().ask()


def check_next_pod_takes_over(udp, daemon, program, keys):
    def pod(rules, like=None):
        made = daemon(udp.config(*rules, workers=2, admin={}), options=["--share-listeners"],
                      instance=like and like.instance)
        made.command[:0] = ["unshare", "--mount", "sh", "-c",
                            'mount -t tmpfs run /run && exec "$@"', "sh"]
        return made
    web = serve(udp)
    old = pod(both(udp, **keys))
    udp.daemon = (with_version(old, program) if program else old).start()
    with Questions([udp.client()]) as questions:
        with handshakes_under_way(udp, web):
            udp.daemon = pod(both(udp, **VIA), old).start()
            old.process.signal(signal.SIGTERM)
            takeover.wait_ended(old)
        wait_bound(udp, 4746)
        questions.go_on()
    check_reaches(udp, web)


@sockets_only
def test_the_next_pod_takes_the_sockets_over(udp, daemon):
    check_next_pod_takes_over(udp, daemon, None, VIA)


@releases("ranges")
@sockets_only
def test_the_next_pod_replaces_the_ordinary_listeners_of_a_release(udp, daemon, release):
    check_next_pod_takes_over(udp, daemon, release, {})


@sockets_only
def test_without_bpf_a_rule_binds_the_ports_that_are_free_or_stays_closed(udp):
    web = serve(udp)
    rules = (*both(udp, **VIA), tcp_rule(udp, port=LISTEN + 1, name="busy", **VIA),
             tcp_rule(udp, port=LISTEN + 2, name="closed",
                      listen_via={"port": 4746, "fallback": False}),
             tcp_rule(udp, port=LISTEN + 3, name="metrics", **VIA))
    with listener(udp, LB, ANY[4], LISTEN + 1):
        d = udp.start(*rules, wrap=NO_RIGHTS, admin={"metrics": f"0.0.0.0:{LISTEN + 3}"})
        udp.reload(*rules)
    assert d.count_log("warn +listen_via does not work") == 2
    assert d.count_log("warn +rule busy: cannot listen") == 1
    check_reaches(udp, web)
    udp.client().ask()
    for port in LISTEN + 1, LISTEN + 2:
        assert attempt(udp.net, (LB_ADDR[4], port)) == "refused"
    udp.reload(*rules)
    check_reaches(udp, web, port=LISTEN + 1)


@sockets_only
def test_a_taken_port_of_the_key_is_an_error_that_names_it(udp):
    web = serve(udp)
    d = udp.start(*both(udp))
    for number, taken in enumerate((listener(udp, LB, ANY[4], 4746, reuse_port=True),
                                    open_socket(udp.net, LB, ANY[4], 4746))):
        with taken:
            d.configure(udp.config(*both(udp, **VIA)))
            assert d.lbctl("reload").returncode
        assert f"rule {'tu'[number]}4: cannot bind port 4746 of listen_via" in d.log
    check_reaches(udp, web)
    udp.client().ask()


def test_other_nodes_pass_packets_to_these_listeners(ready_to_test, folder):
    site = Site(folder, 2, ("nat", "relay", "udp"), heirs=False, **VIA)
    for node in site.nodes:
        for one, kind in zip(node.config["rules"], site.kinds):
            one["listen"] = endpoint(SHARED[4], port_of(kind))
    with site:
        flows = site.open(at=site.nodes[0])
        site.route(site.nodes[1])
        site.assert_talk(flows)
        assert all(list(at) == site.nodes[:1] for at in site.live(flows).values())
        site.finish(flows)
