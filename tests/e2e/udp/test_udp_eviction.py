# SPDX-License-Identifier: MIT
"""Which UDP flows give way when ports, descriptors or the table run out."""
import socket
import time

import pytest

from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.udp import BACK, LISTEN, RELAY, WAIT, silent

ROOM = {"no_port": {"port_min": 12000, "port_max": 12003}, "full": {"max_flows": 4}}
sockets_only = pytest.mark.parametrize("udp_path", [RELAY])


def let_flows_idle(udp):
    """After 1.5 s of silence, the next visit queues a flow. The worker then runs its timers."""
    time.sleep(2.6)
    for _ in range(2):
        udp.daemon.live_flows()


def converse(client):
    client.ask()
    client.ask()
    return client.ask().peer


@pytest.mark.parametrize("reason", ROOM)
def test_the_oldest_single_exchanges_give_way_and_conversations_stay(udp, reason):
    udp.serve()
    udp.start(udp.rule(), udp=ROOM[reason])
    talker, returner, older, newer = (udp.client() for _ in range(4))
    peers = [converse(talker), returner.ask().peer]
    older.ask()
    let_flows_idle(udp)
    newer.ask()
    let_flows_idle(udp)
    returner.ask()
    for count, evicted in enumerate((older, newer), 1):
        converse(udp.client())
        assert udp.line_of(evicted)["reason"] == "evicted" and not evicted.has_mail()
        udp.wait_ends("evicted", count)
    udp.check_refused(udp.client(), reason)
    assert [talker.ask().peer, returner.ask().peer] == peers


@sockets_only
def test_open_questions_resting_times_and_called_clients_do_not_give_way(udp):
    server = udp.server()
    udp.server(1, answer=silent)
    udp.start(udp.rule(), udp.rule("rests", 1, udp={"rest_ms": 3600000}),
              udp.rule("asks", 2, back=(1,), udp={"answers": 1}, timeouts={"idle_ms": 3600000}),
              udp={"max_flows": 3})
    called = udp.client()
    server.socket.sendto(b"call", called.ask().peer)
    assert called.receive() == b"call"
    udp.client(listen=1).ask()
    udp.client(listen=2).tell()
    let_flows_idle(udp)
    udp.check_refused(udp.client(), "full")


def test_adopted_flows_give_way_but_only_at_the_backend_that_lacks_ports(udp):
    udp.serve(2)
    udp.start(udp.rule(), udp.rule("v", 1, back=(1,)), udp={"port_min": 12000, "port_max": 12000})
    elsewhere, evicted = udp.client(listen=1), udp.client()
    elsewhere.ask()
    evicted.ask()
    let_flows_idle(udp)
    udp.upgrade()
    udp.client().ask()
    assert udp.line_of(evicted)["reason"] == "evicted"
    udp.wait_ends("evicted", 1)


@sockets_only
def test_single_exchanges_give_their_descriptors_to_new_clients_and_to_tcp(udp):
    udp.serve()
    web = udp.enter(udp.net.call(BACKEND, socket.create_server, (BACKEND_ADDR[4], BACK)))
    web.settimeout(WAIT * PATIENCE)
    tcp = rule("t", endpoint(LB_ADDR[4], LISTEN), [udp.backend()], acceleration=RELAY,
               timeouts={"drain_ms": 100})
    d = udp.start(udp.rule(), tcp, wrap=("prlimit", "--nofile=400"), workers=1)
    talker = udp.client()
    peer = converse(talker)
    for _ in range(300):
        udp.client().send()
    wait_until(lambda: len(udp.seen) + d.metric("l4lb_ends_total", reason="no_port") == 303, WAIT,
               "each client is served or refused")
    ports = len({seen.peer for seen in udp.seen})
    assert ports < 300
    let_flows_idle(udp)
    udp.client().ask()
    # UDP has three quarters of the descriptors, and these connections need a half.
    for _ in range(ports // 3):
        udp.enter(udp.net.call(CLIENT, socket.create_connection, (LB_ADDR[4], LISTEN)))
        udp.enter(web.accept()[0])
    assert talker.ask().peer == peer
