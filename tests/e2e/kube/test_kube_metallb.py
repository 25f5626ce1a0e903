# SPDX-License-Identifier: MIT
"""Services as charts write them for MetalLB, and a move from it."""
import base64

import pytest

from lbtest.kube import BOTH, wait, wait_equal
from lbtest.kube_api import OWN_NAMESPACE, RELEASED_TOKEN
from lbtest.kube_net import POOL

OPTIONS = ("--pool", POOL, "--default-class")
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
SHARED = "metallb.io/allow-shared-ip"


def classless(kube, name, *args, **keys):
    return kube.service(name, *args, loadBalancerClass=None, **keys)


def give(service, *entries):
    """Writes a status as another load balancer does."""
    service.api.patch("services", f"{service.name}/status",
                      {"status": {"loadBalancer": {"ingress": entries}}}, service.namespace)


def test_only_the_option_serves_services_without_a_class(kube):
    node = kube.node().start("--pool", POOL, "--default-class=false")
    chart = classless(kube, "chart")
    other = kube.service("other", loadBalancerClass="example.com/other")
    kube.settle()
    assert not chart.ingress()
    node.stop()
    node.start(*OPTIONS)
    kube.wait_served("a", chart.address())
    assert not other.ingress()


def test_services_keep_the_addresses_of_metallb_and_are_served_before_their_status_changes(kube):
    web = classless(kube, "web", BOTH, families=(4, 6),
                    annotations={"metallb.io/ip-allocated-from-pool": "first"})
    give(web, {"ip": "10.81.9.1"}, {"ip": "fd81:9::177"})
    pair = [classless(kube, f"dns-{pod}", [port], pod, namespace=namespace,
                      annotations={SHARED: "dns"})
            for pod, port, namespace in (("b", 53, "default"), ("c", "UDP/53", "other"))]
    for service in pair:
        give(service, {"ip": "10.81.9.2"})
    waiting = classless(kube, "a-waiting")
    kube.node().start(*OPTIONS)
    for pod, *where in (("a", "10.81.9.1", 80, "TCP"), ("a", "fd81:9::177", 80, "UDP"),
                        ("b", "10.81.9.2", 53, "TCP"), ("c", "10.81.9.2", 53, "UDP")):
        kube.wait_served(pod, *where)
    assert waiting.address() == "10.81.9.3"
    wait_equal(web.granted, set(BOTH))
    wait(lambda: all(service.granted() for service in pair), "the pair has our status")
    assert [service.addresses() for service in (web, *pair)] == [
        {"10.81.9.1", "fd81:9::177"}, {"10.81.9.2"}, {"10.81.9.2"}]
    assert not kube.all_events(web, *pair)
    give(web, {"ip": "10.81.9.1"}, {"ip": "fd81:9::177"})  # MetalLB's controller still runs
    web.wait_event("OtherLoadBalancer", "overwrites")
    assert kube.served("10.81.9.1") == "a"


@pytest.mark.parametrize("options", [OPTIONS, OPTIONS[2:]], ids=["pool", "nodes"])
def test_a_service_of_another_load_balancer_is_left_alone(kube, options):
    entries = [{"ip": "10.81.8.1", "ipMode": "VIP"}, {"ip": "10.81.8.2", "ipMode": "Proxy"},
               {"hostname": "lb.example.com"}]
    services = [classless(kube, f"web{number}", [80 + number]) for number in range(len(entries))]
    for service, entry in zip(services, entries):
        give(service, entry)
    node = kube.node().start(*options)
    for service, entry in zip(services, entries):
        service.wait_event("OtherLoadBalancer", "left alone")
        assert service.ingress() == [entry]
    assert not node.rules()
    give(services[0])
    kube.wait_served("a", services[0].address())


def test_a_service_asks_for_its_addresses_in_metallbs_way(kube):
    kube.node().start(*OPTIONS)
    for number, prefix in enumerate(("metallb.io", "metallb.universe.tf"), 70):
        wanted = {f"10.81.9.{number}", f"fd81:9::1{number}"}
        web = classless(kube, f"web{number}", families=(4, 6), annotations={
            f"{prefix}/loadBalancerIPs": ", ".join(wanted), f"{prefix}/address-pool": "public",
            f"{prefix}/future": "x"})
        wait_equal(web.addresses, wanted)
        web.wait_event("InvalidAnnotation", f"{prefix}/address-pool", "one pool")
        web.wait_event("InvalidAnnotation", f"{prefix}/future")
    classless(kube, "wrong", annotations={"metallb.io/loadBalancerIPs": "junk"}).wait_event(
        "InvalidAnnotation", "metallb.io/loadBalancerIPs")


def test_namespaces_share_an_address_only_while_all_agree(kube):
    kube.node().start(*OPTIONS)
    # The guest is older, which must not let it push its host out.
    guest = classless(kube, "a-guest", [81], "b", namespace="other")
    assert guest.address()
    host = classless(kube, "host")
    address = host.address()
    guest.annotate({SHARED: "key", "addresses": address})
    guest.wait_event("NoAddress", "sharing key")
    host.annotate({"metallb.universe.tf/allow-shared-ip": "key"})
    kube.wait_served("b", address, 81)
    follower = classless(kube, "follower", [82], "c", annotations={"sharing-key": "key"})
    assert follower.address() == address
    assert classless(kube, "rival", annotations={SHARED: "key"}).address() != address
    assert classless(kube, "local", [84], annotations={SHARED: "key"},
                     externalTrafficPolicy="Local").address() != address
    stranger = classless(kube, "stranger", [83], loadBalancerIP=address)
    stranger.wait_event("NoAddress", "sharing key")
    guest.annotate({SHARED: "another"})
    kube.wait_served("-", address, 81)
    assert kube.served(address) == "a" and not guest.ingress()
    assert host.addresses() == follower.addresses() == {address}


def label(kube, name, value):
    kube.api.patch("nodes", name, {"metadata": {"labels": {EXCLUDED: value}}}, None)


def test_an_excluded_node_attracts_nothing_but_serves_what_arrives(kube):
    for name in ("node-1", "node-2"):
        kube.api.create("nodes", {"metadata": {"name": name}}, None)
    label(kube, "node-1", "")
    first, second = (kube.node(number).start("--pool", POOL) for number in (1, 2))
    web = kube.service("web")
    address = web.address()
    kube.wait_served("a", address)
    wait_equal(second.attracted, {address})
    assert not first.attracted()
    label(kube, "node-2", "true")
    web.wait_event("NoNode")
    wait_equal(second.attracted, set())
    label(kube, "node-1", None)
    wait_equal(first.attracted, {address})
    second.stop()
    second.start("--pool", POOL, "--use-excluded-nodes")
    wait_equal(second.attracted, {address})


def test_the_status_lists_an_excluded_node_only_if_there_is_no_other(kube):
    nodes, web = [kube.node(number).start() for number in (1, 2)], kube.service("web")
    for node, listed in zip(nodes, (nodes[1:], nodes)):
        kube.api.create("nodes", {"metadata": {"name": node.name, "labels": {EXCLUDED: ""}}}, None)
        wait_equal(web.addresses, {each.addr[4] for each in listed})


def test_an_account_that_may_not_read_nodes_still_serves(kube):
    node = kube.node()
    node.put("token", RELEASED_TOKEN)
    node.start("--pool", POOL)
    kube.settle()
    assert node.log.count("Node") == 1 and "warn" not in node.log


def test_nodes_make_their_own_key_and_talk_beside_metallbs_speaker(kube):
    kube.api.create("secrets", {"metadata": {"name": "key"}}, OWN_NAMESPACE)
    kube.stack.callback(kube.api.delete, "secrets", "key", OWN_NAMESPACE)
    nodes = [kube.node(number) for number in (1, 2)]
    for node, port in zip(nodes, (4747, 4800)):
        kube.keep(node.listen(node.addr[4], 7946, "UDP"))
        node.spawn("--pool", POOL, "--cluster-key", node.folder / "key", "--cluster-secret", "key",
                   "--cluster-port", port)
    for node in nodes:
        node.wait_ready()
        node.daemon.start()
    key = base64.b64decode(kube.api.get("secrets", "key", OWN_NAMESPACE)["data"]["key"])
    assert len(key) == 64 and {(node.folder / "key").read_bytes() for node in nodes} == {key}
    for node in nodes:
        wait_equal(lambda node=node: node.daemon.metric("l4lb_cluster_peers_passable"), 1)
