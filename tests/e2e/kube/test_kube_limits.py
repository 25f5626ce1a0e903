# SPDX-License-Identifier: MIT
"""Services beyond the limits of a node get an Event, and hold up no other Service."""
from lbtest.kube import wait, wait_equal
from lbtest.kube_net import NODE_ADDR, POOL
from lbtest.kube_node import cluster_key

ADDR = NODE_ADDR[1][4]


def fill(service, count):
    """Gives a Service endpoints to which no client connects."""
    for first in range(0, count, 1000):
        service.set_slice([{"addresses": [f"10.82.{n // 250}.{n % 250 + 1}"]}
                           for n in range(first, min(first + 1000, count))],
                          name=f"{service.name}-from-{first}")


def test_a_rule_has_up_to_4096_backends(kube):
    large = kube.service("large", pods=None)
    fill(large, 4096)
    node = kube.node().start()
    wait_equal(lambda: len(node.backends("default.large.tcp80")), 4096)
    kube.settle()
    assert not kube.all_events(large)
    large.set_pods("a")
    large.wait_event("TooLarge")
    kube.settle()
    assert node.reloads("refused") == 0


def test_with_too_many_backends_the_largest_service_is_left_out(kube):
    large = kube.service("large", range(1000, 1100), None)
    fill(large, 1000)
    node = kube.node().start()
    large.wait_event("TooLarge")
    kube.settle()
    assert len(node.rules()) == 1
    kube.api.delete("endpointslices", "large-from-0")
    large.set_pods("a")
    kube.wait_served("a", ADDR, 1099)


def test_with_too_many_rules_the_largest_service_is_left_out(kube):
    """No daemon runs, which saves thousands of listeners."""
    large = kube.service("large", range(11000, 12025), None, (4, 6))
    kube.service("smaller", range(11000, 12000), None, (4, 6))
    node = kube.node().spawn("--pool", POOL)
    large.wait_event("TooLarge", "1024 ports")
    large.wait_event("TooLarge", "rules")
    assert [name.split(".")[1] for name in node.rules()] == ["smaller"] * 2000


def test_nodes_pass_packets_for_the_256_oldest_addresses(kube, folder):
    """The Services also fill more than one page of a list."""
    services = [kube.service(f"web{n:03}", pods=None, families=(4, 6)) for n in range(130)]
    node = kube.node().spawn("--pool", POOL, "--cluster-key", cluster_key(folder))
    node.wait_ready()
    node.daemon.start()
    wait(lambda: len(node.attracted()) == 260, "all Services are served")
    assert set(node.written()["cluster"]["addresses"]) == {
        address for service in services[:128] for address in service.addresses()}
    kube.settle()
