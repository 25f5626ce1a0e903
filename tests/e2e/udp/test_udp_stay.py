# SPDX-License-Identifier: MIT
"""A UDP flow stays with a server that lives, and leaves a dead one in bounded time."""
import contextlib
import time

import pytest

from lbtest import dns
from lbtest.net import BACKEND, BACKEND_ADDR, LB
from lbtest.process import wait_until
from lbtest.scenarios.udp_flows import CHECK, HOUR, ONE_WAY, Checked
from lbtest.udp import BACK, LISTEN, STAYS, WAIT, Server, echo, open_socket, silent
from lbtest.udp_upgrade import kill, upgrade

IN_ORDER = {"balance": "first", "backend_connection_limit": 99, "timeouts": {"idle_ms": HOUR}}
KEEP = {**IN_ORDER, "health_check": CHECK, "on_down": "keep"}


def checked(udp, count):
    backends = [Checked(udp, number) for number in range(count)]
    for backend in backends:
        backend.server.answer = echo
    return backends


def test_a_kept_flow_outlasts_a_failed_check_a_reload_an_upgrade_and_a_kill(udp):
    first, _ = checked(udp, 2)
    udp.start(udp.rule(back=(0, 1), **KEEP))
    client = udp.client()
    way = client.ask()[:2]
    first.go_down()
    assert client.ask()[:2] == way and udp.client().ask().backend == 1
    udp.reload(udp.rule(back=(0, 1), **KEEP, retries=1))
    for replace in upgrade, kill:
        replace(udp)
        udp.wait_metric("l4lb_backend_health_status", 0, backend=udp.backend(0))
        assert client.ask()[:2] == way
    udp.check_path(client)
    first.server.close()
    assert client.ask().backend == 1


@pytest.mark.parametrize("keys, then", [({}, 1), ({"on_up": "reset_backups"}, 0)])
def test_on_up_decides_about_the_kept_flows_of_a_backup(udp, keys, then):
    primary, _ = checked(udp, 2)
    udp.start(udp.rule(back=(0, {"addr": udp.backend(1), "backup": True}), **KEEP, **keys))
    primary.go_down()
    client = udp.client()
    assert client.ask().backend == 1
    primary.come_back()
    udp.wait_ends("primary_up", 1 - then)
    assert client.ask().backend == then


def test_a_flow_outlasts_a_start_whose_first_check_takes_time(udp):
    udp.server(answer=lambda seen: [] if seen.data == b"well?" else [seen.data])
    udp.start(udp.rule())
    client = udp.client()
    peer = client.ask().peer
    kill(udp, udp.rule(health_check={"protocol": "udp", "send": "well?", "expect": "well",
                                     "initial": "unknown", "timeout_ms": 60000}))
    assert client.ask().peer == peer


@pytest.mark.parametrize("name", [f"game.test:{BACK}", "game.test"])
def test_only_conversations_stay_at_an_address_that_has_left_its_name(udp, tmp_path, name):
    other, same = "10.81.9.1", BACK - LISTEN
    udp.enter(dns.addresses(udp.net, other))
    names = udp.enter(contextlib.closing(dns.Dnsmasq(udp.net, tmp_path)))
    names.set(game=[BACKEND_ADDR[4]])
    udp.server(answer=lambda seen: [] if seen.data == b"log" else [seen.data])
    udp.enter(contextlib.closing(
        Server(open_socket(udp.net, BACKEND, other, BACK), 1, udp.seen, echo)))
    udp.start(udp.rule(listen=same, back=[name],
                       resolve={"server": [dns.SERVER], "family": "ipv4"}))
    udp.wait_metric("l4lb_backend_health_status", 1)
    talker, sender = udp.client(listen=same), udp.client(listen=same)
    way = talker.ask()[:2]
    assert sender.tell(b"log").backend == 0
    names.set(game=[other])
    wait_until(lambda: sender.tell(b"log").backend == 1, 3 * WAIT, "the sender moves", every=0.1)
    assert talker.ask()[:2] == way
    for replace in upgrade, kill:
        replace(udp)
        assert talker.ask()[:2] == way
    udp.reload(udp.rule(listen=same, back=[f"{other}:{BACK}"]))
    assert talker.ask().backend == 1


def test_clients_that_keep_their_port_leave_only_dead_servers(udp):
    """All cases share one wait. Rule n has backend n, and the last backend as its second."""
    alive, hung, collector, barred, barred_collector, spare = range(6)
    backends = checked(udp, 6)
    for number in collector, barred_collector:
        backends[number].server.answer = silent
    udp.start(*(udp.rule(f"u{n}", n, (n, spare), **KEEP, udp=ONE_WAY if n == collector else {})
                for n in range(spare)))
    clients = [udp.client(listen=n) for n in range(spare)]
    assert [client.tell().backend for client in clients] == list(range(spare))
    wait_until(lambda: min(flow["age_ms"] for flow in udp.daemon.live_flows()) > 2000, WAIT,
               "the flows are established", every=0.2)
    begin, moved = time.monotonic(), {}
    backends[hung].server.answer = silent
    for number in alive, hung, collector:
        backends[number].go_down()
    udp.enter(udp.net.nft(LB, "chain c { type filter hook output priority 0; udp dport "
                              f"{{ {BACK + barred}, {BACK + barred_collector} }} drop; }}"))

    def have_moved():
        for number, client in enumerate(clients):
            client.send(bytes([number]))
        for seen in backends[spare].server.seen:
            moved.setdefault(seen.data[0], time.monotonic() - begin)
        return len(moved) >= 4
    wait_until(have_moved, STAYS + 3 * WAIT, lambda: f"more flows move than {moved}", every=0.1)
    assert min(moved.values()) >= STAYS and clients[alive].tell().backend == alive
