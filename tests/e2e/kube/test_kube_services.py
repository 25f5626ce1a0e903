# SPDX-License-Identifier: MIT
"""What the fields of a Service do, and how its rules are named."""
import itertools

import pytest

from lbtest.kube import BOTH, endpoint, ports_of, wait, wait_equal
from lbtest.kube_net import CLIENTS, NODE_ADDR, PODS, POOL
from lbtest.kube_pods import ask

ADDR = NODE_ADDR[1]
KINDS = list(itertools.product((4, 6), ("TCP", "UDP")))


@pytest.mark.parametrize("options", [(), ("--pool", POOL)], ids=["nodes", "pool"])
def test_a_service_serves_both_protocols_and_families_until_it_is_deleted(kube, options):
    node = kube.node().start(*options)
    web = kube.service("web", BOTH, "ab", (4, 6))
    for family, protocol in KINDS:
        kube.wait_served("ab", web.address(family), 80, protocol)
        answer = kube.ask(web.address(family), 80, protocol)
        assert answer[1:] == (PODS[answer.pod][family], 8000,
                              {4: "10.81.1.1", 6: "fd81:1::1"}[family], b"")
    assert [entry["ipMode"] for entry in web.ingress()] == ["Proxy"] * 2
    assert web.addresses() == (node.on_loopback() if options else set(ADDR.values()))
    assert web.granted() == set(BOTH)
    assert set(node.rules()) == {f"default.web.{port}{family}" for port in ("tcp80", "udp80")
                                 for family in ("", ".ipv6")}
    web.delete()
    wait_equal(lambda: node.run("ss", "-Hltun", "sport = :80").stdout, "")
    wait_equal(node.attracted, set())


def test_services_without_our_class_are_left_alone(kube):
    others = [kube.service("none", loadBalancerClass=None), kube.service("usual", [81]),
              kube.service("longer", [82], loadBalancerClass="edge2")]
    kube.api.patch("services", "longer/status",
                   {"status": {"loadBalancer": {"ingress": [{"ip": ADDR[4]}]}}})
    before = [service.read() for service in others]
    node = kube.node().start("--class", "edge")
    kube.wait_served("b", kube.service("web", pods="b", loadBalancerClass="edge").address())
    assert [service.read() for service in others] == before
    assert list(node.rules()) == ["default.web.tcp80"]


def test_changes_of_ports_families_and_type_take_effect(kube):
    kube.node().start()
    web = kube.service("web")
    web.set_slice([endpoint("b", 6)], 6)
    kube.wait_served("a", ADDR[4])
    assert not kube.ask(ADDR[6])
    web.change(ports=[{"name": "tcp80", "port": 81}], ipFamilyPolicy="RequireDualStack")
    kube.wait_served("a", ADDR[4], 81)
    kube.wait_served("b", ADDR[6], 81)
    kube.wait_served("-", ADDR[4])
    web.change(type="ClusterIP")
    kube.wait_served("-", ADDR[4], 81)


def test_ports_are_matched_by_name_in_each_slice(kube):
    web = kube.service("web", [80, 81], None)
    web.set_slice([endpoint("a")], ports=[{"name": "tcp81", "port": 8001},
                                          {"name": "tcp80", "port": 8000}])
    web.set_slice([endpoint("b")], name="newer", ports=[{"name": "tcp80", "port": 8001}])
    web.set_slice([endpoint("c")], name="odd", ports=[
        {"name": "tcp80"}, {"name": "tcp81", "protocol": "UDP", "port": 8000}])
    plain = kube.service("plain", [82], None)
    plain.change(ports=[{"port": 82}])
    plain.set_slice([endpoint("d")], ports=[{"port": 8001}])
    kube.node().start()
    for port, targets in {80: {"a": 8000, "b": 8001}, 81: {"a": 8001}, 82: {"d": 8001}}.items():
        kube.wait_served("".join(targets), ADDR[4], port)
        assert {a.pod: a.port for a in (kube.ask(ADDR[4], port) for _ in range(8))} == targets


def test_sctp_gets_an_event_and_the_other_ports_work(kube):
    node = kube.node().start()
    web = kube.service("web", ["SCTP/80", 80])
    web.wait_event("InvalidService", "SCTP")
    kube.wait_served("a", ADDR[4])
    assert list(node.rules()) == ["default.web.tcp80"] and web.granted() == {"TCP/80"}


def test_clients_outside_the_source_ranges_are_not_served(kube):
    kube.node().start()
    # The API admits spaces around a range, and bits beyond its prefix.
    web = kube.service("web", BOTH, "a", (4, 6), loadBalancerSourceRanges=[" 10.81.0.5/30 "])
    for protocol in ("TCP", "UDP"):
        kube.wait_served("a", ADDR[4], 80, protocol, client=1)
    for family, protocol in KINDS:
        assert not kube.admits(ADDR[family], 80, protocol)
    web.change(loadBalancerSourceRanges=["::/0"])
    kube.wait_served("a", ADDR[6])
    kube.wait_served("-", ADDR[4], client=1)
    web.change(loadBalancerSourceRanges=None)
    kube.wait_served("a", ADDR[4])


def test_the_older_annotation_for_source_ranges_works_too(kube):
    kube.service("web", annotations={
        "service.beta.kubernetes.io/load-balancer-source-ranges": "10.81.7.0/24, 10.81.0.4/32"})
    kube.node().start()
    kube.wait_served("a", ADDR[4], client=1)
    assert not kube.admits(ADDR[4])


def test_an_unreadable_source_range_admits_no_client(kube):
    front = kube.front()
    front.replace[b"10.81.7.0/24"] = b"10.81.7.0/99"
    web = kube.service("web", loadBalancerSourceRanges=["10.81.7.0/24"])
    kube.node(front=front).start()
    web.wait_event("InvalidService", "source range")
    kube.settle()
    assert not kube.admits(ADDR[4])


def test_node_ports_that_bypass_ranges_or_a_header_get_an_event(kube):
    kube.node().start()
    plain, *bypassed = (
        kube.service(f"web{port}", [port], allocateLoadBalancerNodePorts=True, **keys)
        for port, keys in enumerate(({}, {"loadBalancerSourceRanges": ["10.81.0.0/24"]},
                                     {"annotations": {"proxy-protocol": "v2"}}), 80))
    for port, service in enumerate(bypassed, 81):
        service.wait_event("NodePortsOpen")
        kube.wait_served("a", ADDR[4], port)
    assert not kube.all_events(plain)


def test_affinity_keeps_a_client_at_its_pod_while_endpoints_change(kube):
    def pods():
        return [kube.served(ADDR[4], 80, protocol, client=client)
                for protocol in ("TCP", "UDP") for client in (0, 1)]
    kube.node().start()
    web = kube.service("web", BOTH, "cd", sessionAffinity="ClientIP",
                       annotations={"balance": "roundrobin"})
    kube.settle(web)
    before = pods()
    assert set(before) == {"c", "d"}
    web.set_pods("abcd")
    kube.settle()
    assert pods() == before


def test_affinity_has_the_timeout_of_the_service(kube):
    node = kube.node().start()
    kube.service("web", pods="ab", sessionAffinity="ClientIP",
                 annotations={"balance": "roundrobin"},
                 sessionAffinityConfig={"clientIP": {"timeoutSeconds": 1}})
    first = wait(lambda: kube.ask(ADDR[4]), "a client is served").pod
    wait(lambda: CLIENTS[0][4] not in node.daemon.lbctl("sticky", "default.web.tcp80").stdout,
         "the client is forgotten")
    assert kube.ask(ADDR[4]).pod != first


def test_with_policy_local_only_own_pods_serve_and_they_see_the_client(kube):
    node = kube.node(defaults={}).start("--pool", POOL)
    web = kube.service("web", BOTH, None, (4, 6), externalTrafficPolicy="Local")
    for family in (4, 6):
        web.set_slice([endpoint("a", family), endpoint("b", family, "node-2")], family)
    for family, protocol in KINDS:
        kube.wait_served("a", web.address(family), 80, protocol)
        assert kube.ask(web.address(family), 80, protocol).peer == CLIENTS[0][family]
    wait_equal(node.attracted, web.addresses())
    # The last pod of this node serves while the address moves.
    for family in (4, 6):
        web.set_slice([endpoint("c", family, ready=False, serving=True, terminating=True),
                       endpoint("b", family, "node-2")], family)
    wait_equal(node.attracted, set())
    kube.wait_served("c", web.address())
    held = kube.connect(web.address())
    assert ask(held).pod == "c"
    # Without a pod, the node keeps its connections, and forwards the clients that still come.
    web.set_pods("b", node="node-2")
    kube.wait_served("b", web.address())
    web.wait_event("NoLocalPod")
    assert (ask(held).pod, node.attracted()) == ("c", set())


def test_the_kernel_forwards_at_a_pool_address_and_changes_cut_no_flow(kube):
    node = kube.node(defaults={}, graft={"lease_ms": 0}).start("--pool", POOL)
    web = kube.service("web", families=(4, 6))
    flows = []

    def on_nat(address):
        flows.append(kube.connect(address))
        ask(flows[-1])
        return any(flow["carrier"] == "nat" and flow["client"].endswith(
            f":{flows[-1].getsockname()[1]}") for flow in node.daemon.live_flows())
    for address in (web.address(4), web.address(6)):
        kube.wait_served("a", address)
        wait(lambda address=address: on_nat(address), f"a flow to {address} is on nat")
    web.change(ports=ports_of(80, 81))
    node.stop()
    node.start("--pool", POOL)
    web.set_pods("b")
    kube.wait_served("b", web.address(6))
    assert {ask(flow).pod for flow in flows} == {"a"}


def test_metrics_log_and_lbctl_name_service_and_pod(kube):
    daemon = kube.node().start().daemon
    kube.wait_served("a", kube.service("web", namespace="other").address())
    assert any({("rule", "other.web.tcp80"), ("name", "pod-a")} <= labels
               for _, labels in daemon.metrics("l4lb_backend_info"))
    assert "pod-a" in daemon.lbctl("backends").stdout
    wait(lambda: any(f["backend_name"] == "pod-a" for f in daemon.flows("other.web.tcp80")),
         "the access log names the pod")


def test_the_longest_names_work_and_stay_apart(kube):
    kube.node().start()
    for pods, last, port in (("ab", "x", 65534), ("cd", "y", 65535)):
        service = kube.service("s" * 62 + last, [port], None, (6,), "n" * 63)
        service.set_slice([{**endpoint(pod, 6), "targetRef": {"name": "p" * 252 + pod}}
                           for pod in pods], 6)
        kube.wait_served(pods, ADDR[6], port)
    assert kube.served(ADDR[6], 65534) == "ab"
