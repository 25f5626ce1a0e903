# SPDX-License-Identifier: MIT
"""lb-kube on a host outside the cluster. The servers of the pods stand in for node ports."""
from lbtest.kube import BOTH, endpoint
from lbtest.kube_api import OUTSIDE_TOKEN
from lbtest.kube_net import PODS, POOL
from lbtest.kube_pods import HEALTH_PORT, NODE_PORT


def start(kube, workers):
    for name in workers:
        kube.api.create("nodes", {"metadata": {"name": name}, "status": {
            "conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "Hostname", "address": name},
                          *({"type": "InternalIP", "address": a} for a in PODS[name].values())]}},
                        None)
    host = kube.node()
    host.put("token", OUTSIDE_TOKEN)
    return host.start("--node-ports", outside=True)


def add_node_ports(service):
    service.change(ports=[{**port, "nodePort": NODE_PORT} for port in service.ports])


def place_pods(service, workers):
    for family in service.families:
        service.set_slice([endpoint(name, family, name) for name in workers], family)


def test_pods_of_all_nodes_are_the_backends(kube):
    kube.node().start("--pool", POOL, outside=True)
    for policy in ("Cluster", "Local"):
        service = kube.service(policy.lower(), pods="ab", externalTrafficPolicy=policy)
        kube.wait_served("ab", service.address())


def test_node_ports_of_the_nodes_with_pods_are_the_backends(kube):
    host = start(kube, "abcd")
    web = kube.service("web", BOTH, families=(4, 6))
    place_pods(web, "abcd")
    web.wait_event("InvalidService", "nodePort")
    add_node_ports(web)
    for address in host.addr.values():
        for protocol in ("TCP", "UDP"):
            kube.wait_served("abcd", address, 80, protocol)
            assert kube.ask(address, 80, protocol).port == NODE_PORT
    kube.api.delete("nodes", "d", None)
    kube.wait_served("abc", host.addr[4])
    kube.api.patch("nodes", "c", {"metadata": {"labels": {
        "node.kubernetes.io/exclude-from-external-load-balancers": ""}}}, None)
    kube.wait_served("ab", host.addr[4])
    place_pods(web, "a")
    kube.wait_served("a", host.addr[4])
    # Each of the other nodes forwards to the pod of an excluded one.
    place_pods(web, "c")
    kube.wait_served("ab", host.addr[4])


def test_with_policy_local_nodes_are_checked_at_their_health_port(kube):
    host = start(kube, "ab")
    kube.pods.sick.add("a")
    web = kube.service("web", BOTH, externalTrafficPolicy="Local", healthCheckNodePort=HEALTH_PORT)
    place_pods(web, "ab")
    add_node_ports(web)
    for protocol in ("TCP", "UDP"):
        kube.wait_served("b", host.addr[4], 80, protocol)
    assert {port for _, port, _ in kube.pods.checks} == {HEALTH_PORT}
    assert not host.daemon.count_log("far below interval_ms")
    # kube-proxy may learn later than lb-kube that the only pod has moved.
    place_pods(web, "a")
    kube.wait_served("a", host.addr[4])
