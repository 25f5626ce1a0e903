# SPDX-License-Identifier: MIT
"""Addresses from a pool: which Service gets them, and what lb-kube sets up on the node."""
import contextlib
import signal
import socket

import pytest

from lbtest.kube import BOTH, wait, wait_equal
from lbtest.kube_net import PODS, POOL
from lbtest.kube_pods import ask
from lbtest.net import LB

FIRST, SECOND, THIRD = (f"10.81.9.{host}" for host in (1, 2, 3))


def refuses(kube, address, port):
    with contextlib.suppress(TimeoutError):
        try:
            kube.connect(address, port, seconds=1).close()
        except ConnectionRefusedError:
            return True
    return False


def test_a_service_waits_for_a_free_address_across_a_restart(kube):
    node = kube.node().start("--pool", f"{FIRST},{SECOND}")
    holders = [kube.service(name, pods=pod) for name, pod in (("y", "a"), ("z", "b"))]
    before = [service.address() for service in holders]
    assert sorted(before) == [FIRST, SECOND]
    waiting = kube.service("a", pods="c")
    waiting.wait_event("NoAddress")
    node.stop()
    node.start("--pool", f"{FIRST},{SECOND}")
    kube.service("six", families=(6,)).wait_event("NoAddress")
    assert [service.address() for service in holders] == before and not waiting.ingress()
    holders[1].delete()
    assert waiting.address() == before[1]
    kube.wait_served("c", before[1])


def test_a_service_gets_the_addresses_that_it_asks_for(kube):
    node = kube.node().start("--pool", POOL)
    web = kube.service("web", loadBalancerIP="10.81.9.77")
    dual = kube.service("dual", pods="b", families=(6, 4),
                        annotations={"addresses": "10.81.9.78, FD81:9:0::177"})
    for pod, address in (("a", "10.81.9.77"), ("b", "10.81.9.78"), ("b", "fd81:9::177")):
        kube.wait_served(pod, address)
    web.change(loadBalancerIP="10.81.9.79")
    kube.wait_served("a", "10.81.9.79")
    wait_equal(node.attracted, {"10.81.9.79", *dual.addresses()})


def test_no_service_gets_an_address_outside_the_pool(kube):
    node = kube.node().start("--pool", POOL)
    for number, address in enumerate(("10.81.9.201", node.addr[4])):
        service = kube.service(f"web{number}", loadBalancerIP=address)
        service.wait_event("NoAddress")
        assert not service.ingress()
    assert not node.rules() and not node.on_loopback()
    kube.service("field", loadBalancerIP="junk").wait_event("InvalidService", "loadBalancerIP")
    for number, text in enumerate(("127.0.0.1", f"{FIRST},{SECOND}", f"{FIRST}\0", f"{FIRST}/24")):
        kube.service(f"text{number}", annotations={"addresses": text}).wait_event(
            "InvalidAnnotation", "addresses")
    assert all(rule["listen"].startswith("10.81.9.") for rule in node.rules().values())


def test_a_status_with_a_foreign_address_is_corrected_and_never_served(kube):
    node = kube.node().start("--pool", POOL)
    web, other = kube.service("a"), kube.service("b", pods="b", namespace="other")
    address = web.address()
    for foreign in (node.addr[4], "10.81.8.1", address):
        kube.api.patch("services", "b/status", {"status": {"loadBalancer": {"ingress": [
            {**web.ingress()[0], "ip": foreign}]}}}, "other")
        wait(lambda foreign=foreign: other.address() != foreign, "the status is corrected")
    kube.wait_served("b", other.address())
    assert kube.served(address) == "a" and "10.81.8.1" not in node.daemon.log


def test_without_a_key_only_services_of_one_namespace_share_an_address_and_never_a_port(kube):
    kube.node().start("--pool", POOL)
    web = kube.service("web")
    address = web.address()
    beside = kube.service("beside", [81, "UDP/80"], "b", loadBalancerIP=address)
    kube.service("rival", pods="c", loadBalancerIP=address).wait_event("NoAddress", "ports")
    stranger = kube.service("stranger", [82], namespace="other", loadBalancerIP=address)
    stranger.wait_event("NoAddress")
    kube.settle(beside)
    assert [kube.served(address, port) for port in (80, 81, 82)] == ["a", "b", "-"]
    assert kube.served(address, 80, "UDP") == "b"
    web.delete()
    kube.wait_served("c", address)
    assert kube.served(address, 81) == "b" and not stranger.ingress()


def test_a_service_loses_its_address_when_all_nodes_have_a_pool_without_it(kube):
    old, new = (("--pool", f"{own},{SECOND}") for own in (FIRST, THIRD))
    first = kube.node().start(*old)
    services = {s.address(): s for s in (kube.service("x"), kube.service("y"))}
    second, writer = kube.node(2).start(*new), kube.writer()
    first.stop()
    wait(lambda: kube.writer() not in (writer, "", None), "the node with the new pool writes")
    first.start(*old)
    proof = kube.service("proof")
    assert proof.address() == THIRD
    proof.delete()
    assert services[FIRST].addresses() == {FIRST}
    kube.wait_served("a", FIRST)
    first.stop()
    first.start(*new)
    wait_equal(services[FIRST].addresses, {THIRD})
    assert services[SECOND].addresses() == {SECOND}
    kube.wait_served("a", THIRD)
    for node in (first, second):
        wait_equal(node.attracted, {SECOND, THIRD})


@pytest.mark.parametrize("listen_port", [4746, 0])
def test_other_ports_of_the_host_are_closed_at_a_pool_address(kube, listen_port):
    node = kube.node().start("--pool", POOL, "--listen-port", listen_port)
    for port, protocol in ((640, "TCP"), (80, "UDP"), (641, "TCP")):
        kube.keep(node.listen("::", port, protocol, 64001))
    kube.keep(node.listen("::", 642))
    web = kube.service("web", [80, 641, 642], families=(4, 6))
    for family in (4, 6):
        address = web.address(family)
        kube.wait_served("a", address)
        assert refuses(kube, address, 640) and not refuses(kube, node.addr[family], 640)
        assert not kube.ask(address, 80, "UDP")
        # A Service that asks for the port of a program does not open it.
        assert {kube.served(address, port) for port in (641, 642)} == {"a" if listen_port else "-"}


def test_a_host_port_does_not_take_the_clients_of_a_pool_address(kube):
    node = kube.node().start("--pool", POOL)
    address = kube.service("web", BOTH).address()
    kube.wait_served("a", address)
    with kube.net.nft(LB, "\n".join(
            f"chain at_{hook} {{ type nat hook {hook} priority -100; fib daddr type local "
            f"tcp dport 80-81 dnat ip to {node.addr[4]}:650; }}"
            for hook in ("prerouting", "output"))):
        kube.keep(node.listen("0.0.0.0", 650))
        assert not refuses(kube, node.addr[4], 81)
        assert kube.served(address) == "a" and refuses(kube, address, 81)
        with node.net.call(LB, socket.create_connection, (address, 80), 20) as own:
            assert ask(own).pod == "a"


@pytest.mark.parametrize("family", [4, 6])
def test_a_udp_client_of_an_earlier_load_balancer_moves_to_the_service(kube, family):
    def pod():
        with contextlib.suppress(OSError):
            return ask(client).pod
        return None
    node = kube.node().start("--pool", POOL)
    address = {4: FIRST, 6: "fd81:9::101"}[family]
    client = kube.connect(address, 80, "UDP", seconds=0.5)
    old_pod = kube.keep(node.net.call(LB, socket.socket, client.family, socket.SOCK_DGRAM))
    old_pod.bind((node.addr[family], 80))
    old_pod.settimeout(20)
    with kube.net.nft(LB, "chain c { type nat hook prerouting priority -100; udp dport 80 "
                          f"dnat {'ip6' if family == 6 else 'ip'} to {node.addr[family]}; }}"):
        client.send(b"old")
        assert old_pod.recv(9) == b"old"
        kube.service("tunnel", ["UDP/80"], families=(family,), loadBalancerIP=address)
        wait_equal(pod, "a")


def test_firewall_addresses_and_routes_are_repaired(kube):
    node = kube.node().start("--pool", POOL)
    kube.keep(node.listen("::", 660))
    web = kube.service("web", families=(4, 6))
    addresses = {web.address(4), web.address(6)}
    wait_equal(node.attracted, addresses)
    for damage in ("flush ruleset", "flush table inet lb-kube-4747"):
        node.run("nft", damage)
        wait(lambda: all(refuses(kube, a, 660) for a in addresses), f"repair after {damage}")
    for address in addresses:
        node.net.ip(LB, f"route del {address} table 4747", f"addr del {address} dev lo")
    wait_equal(lambda: (node.on_loopback(), node.attracted()), (addresses, addresses))
    for address in addresses:
        kube.wait_served("a", address)
    node.daemon.crash()
    node.run("nft", "flush ruleset")
    wait(lambda: all(refuses(kube, a, 660) for a in addresses), "repair without a daemon")


def test_the_host_is_cleaned_at_the_end_only_if_no_daemon_listens(kube):
    node, options = kube.node(), ("--pool", POOL, "--table", 999)
    node.net.ip(LB, "addr add 10.81.8.8 dev lo")
    node.start(*options)
    web, gone = kube.service("web", families=(4, 6)), kube.service("gone")
    wait_equal(lambda: node.attracted(999), {web.address(4), web.address(6), gone.address()})
    node.stop()
    assert kube.served(gone.address()) == "a" and len(node.attracted(999)) == 3
    assert "lb-kube-999" in node.run("nft", "list tables").stdout
    gone.delete()
    node.start(*options)
    wait_equal(lambda: node.attracted(999), web.addresses())
    node.daemon.stop()
    node.stop()
    assert node.on_loopback() == {"10.81.8.8"} and not node.attracted(999)
    assert "lb-kube" not in node.run("nft", "list tables").stdout


def test_a_daemon_that_has_crashed_starts_with_the_newest_endpoints(kube):
    node = kube.node().start("--pool", POOL)
    web = kube.service("web")
    wait_equal(node.attracted, {web.address()})
    node.daemon.crash()
    web.set_pods("b")
    wait_equal(lambda: node.backends("default.web.tcp80"), [f"{PODS['b'][4]}:8000"])
    wait(lambda: ". tcp . 80" not in node.run("nft", "list ruleset").stdout, "the port is closed")
    node.process.signal(signal.SIGSTOP)  # it would reload the daemon
    try:
        node.daemon.start()
        backends = node.daemon.ctl("backends")["backends"]
    finally:
        node.process.signal(signal.SIGCONT)
    assert [b["address"] for b in backends if b["rule"] != "lb-kube"] == [f"{PODS['b'][4]}:8000"]
    kube.wait_served("b", web.address())


@pytest.mark.parametrize("until", ["closed", pytest.param("gone", marks=pytest.mark.long)])
def test_the_address_of_a_deleted_service_stays_for_its_open_connections(kube, until):
    node = kube.node().start("--pool", POOL)
    web = kube.service("web")
    address = web.address()
    kube.wait_served("a", address)
    flow = kube.connect(address)
    assert ask(flow)
    web.delete()
    wait_equal(node.attracted, set())
    assert refuses(kube, address, 80) and ask(flow)
    if until == "gone":
        wait_equal(node.on_loopback, set())


def test_a_node_within_the_source_ranges_reaches_the_service(kube):
    node = kube.node().start("--pool", POOL)
    web = kube.service("web", families=(4, 6),
                       loadBalancerSourceRanges=["10.81.0.0/24", "fd81::/64"])
    for address in (web.address(4), web.address(6)):
        kube.wait_served("a", address)
        sock = kube.keep(node.net.call(LB, socket.create_connection, (address, 80), 20))
        assert ask(sock).pod == "a"


def test_fragments_pass_the_fence_on_a_host_without_conntrack(kube):
    kube.node().start("--pool", POOL, outside=True)
    vpn = kube.service("vpn", ["UDP/80"], families=(4, 6))
    for address in (vpn.address(4), vpn.address(6)):
        kube.wait_served("a", address, 80, "UDP")
        sock = kube.connect(address, 80, "UDP")
        sock.send(b"x" * 1800)
        assert sock.recv(9000)
