# SPDX-License-Identifier: MIT
"""Several workers keep UDP flows. Datagrams pile up while the daemon is stopped."""
import os
import signal
import time

import pytest

from lbtest import hosts, takeover
from lbtest.daemon import PROGRAM
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.udp import BACK, GRAFT, LISTEN, RELAY, WAIT, Client, open_socket
from lbtest.udp_upgrade import Talk, kill, upgrade
from lbtest.versions import releases, with_version

ASSISTED = "l4lb_udp_assisted_datagrams_total"
PORT = 23456
ROOM = 1024  # the fewest ports and entries that workers share
ON_RELAY = pytest.mark.parametrize("udp_path", [RELAY])


def burst(udp, clients, each=1):
    """Returns the payloads that each client has sent."""
    udp.daemon.process.signal(signal.SIGSTOP)
    try:
        rounds = [[client.send() for client in clients] for _ in range(each)]
    finally:
        udp.daemon.process.signal(signal.SIGCONT)
    return [list(payloads) for payloads in zip(*rounds)]


def ask_all(udp, clients):
    assert burst(udp, clients) == [[client.receive()] for client in clients]


def busy_workers(udp):
    """The workers that have sent datagrams. The metric does not list the last one."""
    return 1 + sum(count > 0 for count in udp.daemon.metrics(ASSISTED).values())


def test_new_flows_spread_over_eight_workers_and_each_is_counted_once(udp):
    udp.enter(hosts.docker(udp.net))
    udp.serve(2)
    d = udp.start(udp.rule(back=(0, 1), udp={"answers": 1, "rest_ms": 100}), workers=8)
    clients = [udp.client() for _ in range(256)]
    for _ in range(2):
        ask_all(udp, clients)
    assert busy_workers(udp) == 8
    udp.wait_ends("done", len(udp.seen))
    assert len(udp.servers[0].seen) == len(udp.servers[1].seen)
    d.stop()
    assert len(d.flows()) == len(udp.seen)
    # Each gate was open for its answer. In a burst, the program forgets a few first datagrams.
    paths = [(flow["carrier"], flow["why"]) for flow in d.flows()]
    assert set(paths) <= {(udp.path, "configured"), (RELAY, "unseen")}
    assert paths.count((RELAY, "unseen")) < len(paths) / 10


@ON_RELAY
@pytest.mark.parametrize("answers", ["any", 100])
def test_clients_keep_flow_and_order_while_the_number_of_workers_changes(udp, answers):
    udp.serve(2)
    rule = udp.rule(back=(0, 1), udp={"answers": answers}, timeouts={"idle_ms": 600_000})
    # Each CPU has its own backlog for a veth device, and those may overtake each other.
    one_cpu = ("taskset", "-c", str(min(os.sched_getaffinity(0))))
    udp.start(rule, workers=1, wrap=one_cpu)
    clients = []

    def talk():
        clients.extend(udp.client() for _ in range(48))
        for client, sent in zip(clients, burst(udp, clients, each=10)):
            assert [client.receive() for _ in sent] == sent
    talk()
    for replace, workers in ((upgrade, 8), (upgrade, 3), (kill, 5)):
        replace(udp, rule, workers=workers)
        talk()
        assert busy_workers(udp) == workers
    udp.daemon.stop()
    assert len({seen[:2] for seen in udp.seen}) == len(udp.daemon.flows()) == len(clients)
    assert len(udp.servers[0].seen) == len(udp.servers[1].seen)


@releases("udp")
def test_an_old_build_takes_the_flows_of_eight_workers_and_gives_them_back(udp, release):
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1)), workers=8)
    clients = [udp.client() for _ in range(16)]
    with Talk(clients) as talk:
        for version in (release, PROGRAM):
            old, new = udp.daemon, with_version(takeover.successor(udp.daemon), version)
            udp.at_end(new.kill)
            udp.daemon = new.start()
            takeover.wait_ended(old)
            talk.go_on()
    assert len({seen[:2] for seen in udp.seen}) == len(clients)


@ON_RELAY
def test_flows_of_all_workers_go_on_when_a_wide_range_gets_their_port(udp):
    udp.serve()
    udp.start(udp.rule(listen=1), workers=4)
    clients = [udp.client(listen=1) for _ in range(8)]
    peers = [client.ask().peer for client in clients]
    udp.reload(udp.rule(listen=f"{LB_ADDR[4]}:{LISTEN}-{LISTEN + 2000}"))
    assert [client.ask().peer for client in clients] == peers
    assert udp.daemon.metric("l4lb_active_connections", rule="u") == len(clients)


def test_reloads_lose_no_datagram_while_workers_take_turns(udp):
    udp.serve()
    keys = {"udp": {"answers": 1, "rest_ms": 10}}
    udp.start(udp.rule(**keys), workers=4)
    with Talk([udp.client() for _ in range(64)]) as talk:
        for listen in (f"0.0.0.0:{LISTEN}", 0) * 2:
            udp.reload(udp.rule(listen=listen, **keys))
            talk.go_on()
        wait_until(lambda: busy_workers(udp) == 4, 4 * WAIT, "each worker has had its turn")
    assert len({seen.data for seen in udp.seen}) == len(udp.seen)


@ON_RELAY
def test_a_limit_holds_for_all_workers_together(udp):
    udp.serve()
    udp.start(udp.rule(max_connections=10), workers=8)
    burst(udp, [udp.client() for _ in range(64)])
    udp.wait_ends("rule_limit", 54)
    wait_until(lambda: len(udp.seen) == 10, WAIT, "the others have reached the backend")


@ON_RELAY
@pytest.mark.parametrize("room", [{"port_min": PORT, "port_max": PORT + ROOM - 1},
                                  {"max_flows": ROOM}], ids=["no_port", "full"])
def test_a_client_gets_the_room_of_a_flow_that_another_worker_keeps(udp, room):
    udp.server(answer=lambda seen: [seen.data] * (seen.data != b"waits"))
    udp.start(udp.rule(), udp.rule("waits", 1, udp={"answers": 1}, timeouts={"idle_ms": 600_000}),
              udp=room, workers=4)
    idle = udp.client(port=999)
    idle.ask()
    for port in range(1000, 999 + ROOM):
        with open_socket(udp.net, CLIENT, "0.0.0.0", port) as sock:
            sock.sendto(b"waits", (LB_ADDR[4], LISTEN + 1))
    udp.wait_metric("l4lb_udp_table_flows", ROOM)
    # After 1.5 s of silence, the next visit queues a flow. The workers then run their timers.
    time.sleep(2.6)
    for _ in range(2):
        udp.daemon.live_flows()
    # The next flow of this rule is dealt to another worker.
    new = udp.client()
    sent, = burst(udp, [new], each=40)
    assert sorted(new.receive() for _ in sent) == sorted(sent)
    assert udp.line_of(idle)["reason"] == "evicted" and not idle.has_mail()
    udp.check_refused(udp.client(), "no_port" if "port_min" in room else "full")


@ON_RELAY
def test_a_rule_that_needs_the_last_worker_gets_the_room_of_all_idle_flows(udp):
    udp.server()
    d = udp.start(udp.rule(), udp={"max_flows": ROOM}, workers=4)
    for port in range(1000, 1000 + ROOM):
        with open_socket(udp.net, CLIENT, "0.0.0.0", port) as sock:
            sock.settimeout(WAIT)
            sock.sendto(b"once", (LB_ADDR[4], LISTEN))
            sock.recv(9)
    assert busy_workers(udp) == 4
    udp.reload(udp.rule(), udp.rule("limited", 1, client_connection_limit=ROOM,
                                    udp={"answers": 1, "rest_ms": 1000}))
    time.sleep(2.6)  # after 1.5 s of silence, the next visit queues a flow
    d.live_flows()
    for port in range(3000, 3000 + ROOM // 2):
        with open_socket(udp.net, CLIENT, "0.0.0.0", port) as sock:
            sock.settimeout(WAIT)
            sock.sendto(b"more", (LB_ADDR[4], LISTEN + 1))
            assert sock.recv(9).endswith(b"more")


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_the_path_of_a_rule_follows_the_flows_of_all_workers(udp):
    udp.serve(1, 6)
    d = udp.start(udp.rule(back=(udp.backend(0, 6),), timeouts={"idle_ms": 200}), workers=8)
    # It takes 20 flows, and the last worker gets only 15 of these.
    for _ in range(120):
        if d.ctl("status")["rules"][0]["why"] == "family":
            return
        udp.client().ask()
        time.sleep(0.1)
    pytest.fail("the rule still claims a path in the kernel")


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_a_question_that_a_worker_cannot_send_goes_to_another_backend(udp):
    udp.enter(udp.net.nft(LB, "chain c { type filter hook output priority 0; "
                          f"udp dport {BACK} drop; }}"))
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1), udp={"answers": 1, "rest_ms": 100}), workers=3)
    clients = [udp.client() for _ in range(96)]
    ask_all(udp, clients)
    assert busy_workers(udp) == 3
    assert not udp.servers[0].seen and udp.daemon.metric("l4lb_udp_dropped_total") == 0


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_a_burst_of_flows_does_not_take_the_answers_of_containers(udp):
    udp.enter(hosts.docker(udp.net))
    server = udp.server()
    udp.start(udp.rule(), workers=3, udp={"port_min": PORT, "port_max": PORT + 31})
    others = [Client(udp, udp.enter(open_socket(udp.net, hosts.CONTAINER, "0.0.0.0", PORT + i)),
                     (BACKEND_ADDR[4], BACK)) for i in range(32)]
    ports = [other.ask().peer[1] for other in others]
    assert ports == list(range(PORT, PORT + 32))
    clients = [udp.client() for _ in others]
    # An answer to a client would show the translation too.
    server.answer = lambda seen: [seen.data] * (seen.peer[1] in ports)
    for sent, in burst(udp, clients):
        udp.wait_seen(sent)
    assert [other.ask().peer[1] for other in others] == ports
    assert not any(client.has_mail() for client in clients)
