# SPDX-License-Identifier: MIT
"""A UDP backend without a port gets the port that the client used."""
import pytest

from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.udp import BACK, LISTEN, WAIT, counter

HOST = {4: BACKEND_ADDR[4], 6: f"[{BACKEND_ADDR[6]}]"}


def start(udp, family=4, **keys):
    """The rule has three ports, and the last one is closed. Returns a client for each."""
    udp.serve(2, family)
    udp.start(udp.rule(listen=f"{endpoint(LB_ADDR[family], BACK)}-{BACK + 2}",
                       back=[HOST[family]], **keys))
    return [udp.client(family, BACK + number - LISTEN) for number in range(3)]


@pytest.mark.parametrize("family", [4, 6])
def test_flows_keep_their_port_through_an_upgrade(udp, family):
    clients = start(udp, family)[:2]
    first = [client.ask() for client in clients]
    assert [seen.backend for seen in first] == [0, 1]
    udp.upgrade()
    for client, seen in zip(clients, first):
        assert client.ask()[:2] == seen[:2]
        udp.check_path(client)
    named = {(HOST[family], endpoint(LB_ADDR[family], port), f"{HOST[family]}:{port}")
             for port in (BACK, BACK + 1)}
    assert {(f["backend"], f["listener"], f["server"]) for f in udp.daemon.live_flows()} == named
    udp.daemon.ctl("kill", "--rule", "u")
    assert {(f["backend"], f["listener"], f["server"]) for f in udp.daemon.wait_flows(2)} == named


def test_a_closed_port_of_a_range_is_no_failure_of_the_backend(udp):
    served, _, late = start(udp, passive_health={"failures": 1})
    before = counter(udp.net, BACKEND, "NoPorts")
    for _ in range(5):
        late.send()
        served.ask()
    wait_until(lambda: counter(udp.net, BACKEND, "NoPorts") == before + 5, WAIT, "all have come")
    udp.server(2)
    assert late.ask().backend == 2
    assert not udp.daemon.flows() and not udp.daemon.count_log(f"backend {HOST[4]}")
