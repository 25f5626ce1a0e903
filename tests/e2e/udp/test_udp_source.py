# SPDX-License-Identifier: MIT
"""`source` in UDP rules: addresses of this host, and the client's own."""
import json

import pytest

from lbtest.grafting import endpoint, sysctls
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.source_client import FORWARDING, OWN_ADDR, SECOND_CLIENT, net, nothing_leaks
from lbtest.udp import BACK, LISTEN, STAYS, WAIT, Client, open_socket, silent, unique
from lbtest.udp_wire import Wire, every_icmp_error

both_families = pytest.mark.parametrize("family", [4, 6])
EXTRA = {4: ["10.81.1.21", "10.81.1.22"], 6: ["fd81:1::21", "fd81:1::22"]}
IN_ORDER = {"balance": "first", "backend_connection_limit": 99}


def add_address(udp, addr):
    text = f"{addr}/64 dev lb1" if ":" in addr else f"{addr}/24 dev lb1"
    udp.net.ip(LB, f"addr add {text}" + " nodad" * (":" in addr))
    udp.at_end(lambda: run(*udp.net.inside(LB), "ip", "addr", "del", *text.split(), check=False))
    return text


@both_families
def test_flows_use_the_listed_addresses_in_turn_while_the_host_has_them(udp, family):
    udp.serve(1, family)
    texts = {addr: add_address(udp, addr) for addr in EXTRA[family]}
    d = udp.start(udp.rule(family=family, source=EXTRA[family]))
    clients = [udp.client(family) for _ in range(4)]
    sources = [client.ask().peer[0] for client in clients]
    assert sorted(sources) == sorted(EXTRA[family] * 2)
    udp.check_path(clients[0])

    # The backend's host goes on sending the answers to us, as it does until it asks again.
    mac = run(*udp.net.inside(LB), "ip", "-br", "link", "show", "lb1").stdout.split()[2]
    udp.net.ip(BACKEND, f"neigh replace {sources[0]} lladdr {mac} dev eth0 nud permanent")
    udp.at_end(udp.net.ip, BACKEND, f"neigh del {sources[0]} dev eth0")
    udp.net.ip(LB, f"addr del {texts[sources[0]]}")

    def has_ended():
        clients[0].send()
        return any(line["client"].endswith(f":{clients[0].port}") and line["reason"] == "no_source"
                   for line in d.flows())
    wait_until(has_ended, STAYS + 2 * WAIT, "the flow has lost its address", every=0.05)
    assert clients[0].tell().peer[0] == sources[1]
    assert not d.metric("l4lb_backend_connect_failures_total")


@both_families
def test_a_check_by_datagram_leaves_from_the_first_source(udp, family):
    udp.serve(1, family)
    add_address(udp, EXTRA[family][0])
    udp.start(udp.rule(family=family, source=["client", EXTRA[family][0]],
                       health_check={"protocol": "udp", "send": "well?", "expect": "well"}))
    assert udp.wait_seen(b"well?").peer[0] == EXTRA[family][0]


@both_families
def test_backends_see_the_clients_address_and_answers_come_back(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family, source="client"))
    for addr in (CLIENT_ADDR[family], SECOND_CLIENT[family]):
        client = udp.client(family, addr=addr)
        first = client.ask()
        assert first.peer[0] == addr
        udp.check_path(client)
        for size in (1473, 5000, 65507):
            assert client.ask(unique(size)).peer == first.peer


@both_families
def test_fragments_of_an_answer_come_back_in_any_order(udp, family):
    udp.serve(1, family, silent)
    udp.start(udp.rule(family=family, source="client"))
    client = udp.client(family)
    wire = Wire(udp, BACKEND, (BACKEND_ADDR[family], BACK), client.tell().peer)
    with nothing_leaks(udp.net):
        for order in ((2, 1, 0), (0, 2, 1)):
            data = unique(2500)
            wire.send_fragments(data, 1000, order)
            assert client.receive() == data


@both_families
def test_a_closed_port_is_reported_to_the_daemon_and_not_to_the_client(udp, family):
    udp.server(1, family)
    udp.start(udp.rule(back=(0, 1), family=family, source="client", **IN_ORDER))
    with nothing_leaks(udp.net):
        seen = udp.client(family).ask()
    assert (seen.backend, seen.peer[0]) == (1, CLIENT_ADDR[family])


def test_a_retry_is_not_lost_when_a_reload_leaves_new_flows_to_the_last_worker(udp):
    udp.enter(every_icmp_error(udp.net, BACKEND))
    first, _ = udp.serve(2)
    udp.start(udp.rule(back=(0, 1), **IN_ORDER), workers=4)
    clients = [udp.client() for _ in range(4)]
    assert [client.ask().backend for client in clients] == [0] * 4
    udp.reload(udp.rule(back=(0, 1), source="client", **IN_ORDER))
    first.close()
    for client in clients:
        seen = client.ask()
        assert (seen.backend, seen.peer[0]) == (1, CLIENT_ADDR[4])


@both_families
def test_a_clients_own_datagrams_to_the_backend_pass_this_host_untouched(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family, source="client"))
    udp.client(family).ask()
    direct = udp.client(family)
    direct.to = (BACKEND_ADDR[family], BACK)
    with sysctls(udp.net, FORWARDING):
        for size in (10, 5000):
            assert direct.ask(unique(size)).peer == (CLIENT_ADDR[family], direct.port)


@both_families
def test_answers_come_back_through_a_firewall_that_denies_by_default(udp, family):
    udp.serve(1, family)
    udp.enter(udp.net.nft(LB, f"""chain c {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        meta l4proto {{ tcp, ipv6-icmp }} accept
        udp dport {LISTEN} accept
    }}"""))
    udp.start(udp.rule(family=family, source="client"))
    client = udp.client(family)
    for size in (10, 10, 10, 5000, 10):
        assert client.ask(unique(size)).peer[0] == CLIENT_ADDR[family]


def test_a_client_whose_address_cannot_work_gets_only_a_listed_one(udp):
    udp.serve(1)
    udp.start(*(udp.rule(f"u{n}", [endpoint(LB_ADDR[f], LISTEN + n) for f in (4, 6)], source=source)
                for n, source in enumerate(("client", ["client", OWN_ADDR[4]]))))
    udp.check_refused(udp.client(6), "no_source")
    assert udp.client(6, listen=1).ask().peer[0] == OWN_ADDR[4]
    assert udp.client(4, listen=1).ask().peer[0] == CLIENT_ADDR[4]
    here = Client(udp, udp.enter(open_socket(udp.net, LB, "0.0.0.0")), (LB_ADDR[4], LISTEN))
    assert here.ask().peer[0] == OWN_ADDR[4]


def steered(d):
    """How many flows the kernel steers."""
    return len(json.loads(run("bpftool", "-j", "map", "dump", "pinned",
                              d.pin_dir / "lb_steer_udp").stdout))


def test_a_flow_keeps_the_address_through_an_upgrade_and_leaves_nothing_behind(udp):
    udp.serve(1)
    udp.start(udp.rule())
    udp.reload(udp.rule(source="client"))
    client = udp.client()
    first = client.ask()
    assert first.peer[0] == CLIENT_ADDR[4]
    d = udp.upgrade()
    assert client.ask(unique(5000)).peer == first.peer
    assert steered(d) == 1
    udp.reload(udp.rule(source="client", timeouts={"idle_ms": 10}, udp={"rest_ms": 10}))
    wait_until(lambda: not steered(d), WAIT, "the flow has ended and rested", every=0.1)
