# SPDX-License-Identifier: MIT
"""A busy UDP worker lets other workers send. Datagrams pile up while the daemon is stopped."""
import os
import signal

import pytest

from lbtest import hosts
from lbtest.net import BACKEND_ADDR, LB
from lbtest.process import wait_until
from lbtest.udp import BACK, GRAFT, RELAY, WAIT, Client, open_socket

ASSISTED = "l4lb_udp_assisted_datagrams_total"
ASSISTANTS = 7
PORT = 23456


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


def repeat_until_assisted(udp, step, assistants=1):
    """On a busy machine an assistant may come too late, and the UDP worker then sends for it."""
    def assisted():
        step()
        return sum(count > 0 for count in udp.daemon.metrics(ASSISTED).values()) >= assistants
    wait_until(assisted, 4 * WAIT,
               lambda: f"{assistants} have assisted: {udp.daemon.metrics(ASSISTED)}")


def test_new_flows_spread_over_eight_workers_and_each_is_counted_once(udp):
    udp.enter(hosts.docker(udp.net))
    udp.serve(2)
    d = udp.start(udp.rule(back=(0, 1), udp={"answers": 1, "rest_ms": 100}),
                  workers=ASSISTANTS + 1)
    clients = [udp.client() for _ in range(256)]
    repeat_until_assisted(udp, lambda: ask_all(udp, clients), ASSISTANTS)
    assert len(d.metrics(ASSISTED)) == ASSISTANTS
    udp.wait_ends("done", len(udp.seen))
    assert len(udp.servers[0].seen) == len(udp.servers[1].seen)
    d.stop()
    assert len(d.flows()) == len(udp.seen)
    # Each gate was open for its answer. In a burst, the program forgets a few first datagrams.
    paths = [(flow["carrier"], flow["why"]) for flow in d.flows()]
    assert set(paths) <= {(udp.path, "configured"), (RELAY, "unseen")}
    assert paths.count((RELAY, "unseen")) < len(paths) / 10


@pytest.mark.parametrize("udp_path", [RELAY])
def test_each_client_keeps_its_flow_and_its_order_also_through_an_upgrade(udp):
    udp.serve(2)
    # Each CPU has its own backlog for a veth device, and those may overtake each other.
    one_cpu = ("taskset", "-c", str(min(os.sched_getaffinity(0))))
    udp.start(udp.rule(back=(0, 1)), workers=4, wrap=one_cpu)
    clients = [udp.client() for _ in range(48)]

    def talk():
        for client, sent in zip(clients, burst(udp, clients, each=20)):
            assert [client.receive() for _ in sent] == sent
    repeat_until_assisted(udp, talk, 3)
    udp.upgrade()
    repeat_until_assisted(udp, talk, 3)
    assert len({seen[:2] for seen in udp.seen}) == len(clients)


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_a_question_that_an_assistant_cannot_send_goes_to_another_backend(udp):
    udp.enter(udp.net.nft(LB, "chain c { type filter hook output priority 0; "
                          f"udp dport {BACK} drop; }}"))
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1), udp={"answers": 1, "rest_ms": 100}), workers=3)
    clients = [udp.client() for _ in range(64)]
    repeat_until_assisted(udp, lambda: ask_all(udp, clients))
    assert not udp.servers[0].seen and udp.daemon.metric("l4lb_udp_dropped_total") == 0


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_flows_that_assistants_check_do_not_take_the_answers_of_containers(udp):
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
