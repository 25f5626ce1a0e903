# SPDX-License-Identifier: MIT
"""
Clients behind two gateways at one interface. Grafted packets use the gateway that the kernel
chooses for their flow, and the other one when it has died.
"""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest.grafting import links, sysctls
from lbtest.net import CLIENT, LB
from lbtest.process import run

FLOWS = 20  # the kernel hashes all of them to one gateway once in 2^19 runs
CLIENTS = {4: "10.99.0.1", 6: "fd99::1"}  # addresses that are reached only through a gateway
GATEWAYS = {4: ["10.82.8.11", "10.82.8.12"], 6: ["fd82:8::11", "fd82:8::12"]}
OURS = {4: "10.82.8.1/24", 6: "fd82:8::1/64"}
WIRES = ("eth90", "eth91")  # interfaces of the client's host: each stands for one gateway


def hasten(family):
    """
    Sysctls with which the kernel chooses a gateway by the ports of a flow, and gives up a dead one
    after 6 to 11 s. By then the daemon has noticed that the flows hang, and probes their peers.
    """
    ip = f"net.ipv{family}"
    found = [(LB, f"{ip}.neigh.lb8.base_reachable_time_ms", 2000),
             (LB, f"{ip}.neigh.lb8.delay_first_probe_time", 2),
             (LB, f"{ip}.neigh.lb8.ucast_solicit", 6),
             (LB, f"{ip}.fib_multipath_hash_policy", 1)]
    if family == 4:
        found += [(LB, f"{ip}.fib_multipath_use_neigh", 1)]
        found += [(LB, f"{ip}.conf.{device}.rp_filter", 0) for device in ("all", "lb0", "lb8")]
        found += [(CLIENT, f"{ip}.conf.{wire}.{name}", value) for wire in WIRES
                  for name, value in (("arp_ignore", 1), ("rp_filter", 0))]
    return found


@contextlib.contextmanager
def gateways(net, family, via=None):
    """The load balancer's lb8 is a bridge. Each link from it to the client's host is a gateway."""
    via = via or family
    with links(net, [(LB, "link add lb8 type bridge")], [(LB, "lb8"), (LB, "lb90"), (LB, "lb91")]):
        net.ip(LB, f"addr add {OURS[via]} dev lb8" + " nodad" * (via == 6))
        net.ip(LB, "link set lb8 up")
        for wire, addr in zip(WIRES, GATEWAYS[via]):
            port = wire.replace("eth", "lb")
            run("ip", "link", "add", port, "netns", net.names[LB], "type", "veth",
                "peer", "name", wire, "netns", net.names[CLIENT])
            net.ip(LB, f"link set {port} master lb8 up")
            net.ip(CLIENT, f"addr add {addr}/{24 if via == 4 else 64} dev {wire}"
                   + " nodad" * (via == 6))
            net.ip(CLIENT, f"link set {wire} up")
        hops = " ".join(f"nexthop via {'inet6 ' * (via != family)}{addr} dev lb8"
                        for addr in GATEWAYS[via])
        try:
            net.ip(CLIENT, f"addr add {CLIENTS[family]} dev lo")
            with sysctls(net, [s for f in {family, via} for s in hasten(f)]):
                net.ip(LB, f"-{family} route add {CLIENTS[family]} {hops}")
                yield
        finally:
            net.ip(CLIENT, f"addr del {CLIENTS[family]} dev lo")


def received(net, wire):
    """How many packets an interface of the client's host has received."""
    text = net.ip(CLIENT, f"-s link show {wire}").stdout.split("RX:")[1]
    return int(text.splitlines()[1].split()[1])


@pytest.mark.parametrize("family,via", [(4, 4), (6, 6), (4, 6)])
def test_grafts_use_both_gateways_and_avoid_a_dead_one(grafting, net, family, via):
    with gateways(net, family, via), contextlib.ExitStack() as opened:
        g = grafting(family)
        talks = [opened.enter_context(g.talk(source=CLIENTS[family])) for _ in range(FLOWS)]
        before = [received(net, wire) for wire in WIRES]
        for talk in talks:
            talk.exchange(100000)
        assert all(received(net, wire) > n + 20 for wire, n in zip(WIRES, before)), \
            "one gateway gets all flows"
        net.ip(CLIENT, "link set eth90 down")
        with ThreadPoolExecutor(FLOWS) as pool:  # in parallel: each flow waits for the kernel
            list(pool.map(lambda talk: talk.exchange(1000, seconds=30), talks))
        assert g.daemon.grafted() == FLOWS
        for talk in talks:
            g.end(talk)
