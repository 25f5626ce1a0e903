# SPDX-License-Identifier: MIT
"""Which endpoints get clients, and which ones lb-kube ignores."""
import contextlib

import pytest

from lbtest.kube import BOTH, endpoint, wait, wait_equal
from lbtest.kube_net import NODE_ADDR, PODS, POOL, family_of
from lbtest.kube_pods import ask

ADDR = NODE_ADDR[1][4]
NO_ADDRESSES = ("0177.0.0.1", "2130706433", "localhost", "/no/such.sock")
TERMINATING = {"ready": False, "serving": True, "terminating": True}


def test_terminating_endpoints_get_clients_only_while_none_is_ready(kube):
    kube.node().start()
    web = kube.service("web")
    kube.wait_served("a", ADDR)
    flow = kube.connect(ADDR)
    assert ask(flow).pod == "a"
    web.set_slice([endpoint("b", ready=True)], name="new")
    web.set_slice([endpoint("a", **TERMINATING), endpoint("c", ready=False),
                   endpoint("d", ready=False, serving=False, terminating=True)])
    kube.wait_served("b", ADDR)
    assert ask(flow).pod == "a"
    kube.api.delete("endpointslices", "new")
    kube.wait_served("a", ADDR)


def test_a_service_scaled_to_zero_refuses_new_clients_until_pods_return(kube):
    kube.node().start()
    web = kube.service("web")
    kube.wait_served("a", ADDR)
    flow = kube.connect(ADDR)
    assert ask(flow).pod == "a"
    web.set_pods("")
    kube.wait_served("-", ADDR)
    assert web.addresses() == {ADDR} and ask(flow).pod == "a"
    web.set_pods("b")
    kube.wait_served("b", ADDR)
    assert ask(flow).pod == "a" and not kube.all_events(web)


def test_an_address_in_two_slices_counts_once_and_outlives_one_of_them(kube):
    node = kube.node().start()
    web = kube.service("web", pods="ab")
    web.set_slice([endpoint("a"), endpoint("c")], name="second")
    kube.wait_served("abc", ADDR)
    assert len(node.backends("default.web.tcp80")) == 3
    kube.api.delete("endpointslices", "web-4")
    kube.wait_served("ac", ADDR)


def test_a_slice_belongs_to_the_service_of_its_label_and_namespace(kube):
    kube.node().start()
    kube.service("web").set_slice([endpoint("b")], name="moving")
    kube.service("web", namespace="other", pods="d", loadBalancerClass=None)
    kube.wait_served("ab", ADDR)
    kube.service("next", [81], "c")
    kube.api.patch("endpointslices", "moving", {
        "metadata": {"labels": {"kubernetes.io/service-name": "next"}},
        "ports": [{"name": name, "port": 8000} for name in ("tcp80", "tcp81")]})
    kube.wait_served("bc", ADDR, 81)
    kube.wait_served("a", ADDR)


def test_a_udp_client_that_keeps_its_port_moves_to_a_new_pod(kube):
    def pod():
        with contextlib.suppress(OSError):
            return ask(client).pod
        return None
    kube.node().start()
    web = kube.service("web", BOTH)
    client = kube.connect(ADDR, 80, "UDP", seconds=0.5)
    wait_equal(pod, "a")
    web.set_pods("b")
    wait_equal(pod, "b")


def test_a_udp_conversation_stays_with_a_terminating_pod_while_that_serves(kube):
    kube.node().start()
    web = kube.service("web", BOTH)
    kube.wait_served("a", ADDR, 80, "UDP")
    client = kube.connect(ADDR, 80, "UDP")
    first = ask(client)
    web.set_slice([endpoint("a", **TERMINATING), endpoint("b")])
    kube.wait_served("b", ADDR, 80, "UDP")
    assert ask(client) == first
    web.set_pods("b")
    kube.settle()
    assert ask(client).pod == "b"


@pytest.mark.parametrize("port, spec", [(53, {}), (80, {"sessionAffinity": "ClientIP"})])
def test_a_terminating_pod_gets_no_queries_or_sticky_udp_clients(kube, port, spec):
    node = kube.node().start()
    web = kube.service("web", [f"UDP/{port}"], **spec)
    kube.wait_served("a", ADDR, port, "UDP")
    web.set_slice([endpoint("a", **TERMINATING), endpoint("b")])
    kube.wait_served("b", ADDR, port, "UDP")
    assert node.backends(f"default.web.udp{port}") == [f"{PODS['b'][4]}:8000"]


def test_with_affinity_all_ports_choose_the_same_pod(kube):
    node = kube.node().start()
    web = kube.service("web", [80, 81], None, sessionAffinity="ClientIP")
    pods = [endpoint(pod) for pod in "abcd"]
    web.set_slice(pods, ports=[{**port, "port": 8000 + i} for i, port in enumerate(web.ports)])
    kube.settle(web)
    for client in range(3):
        assert len({kube.ask(ADDR, port, client=client).pod for port in (80, 81)}) == 1
    assert not node.daemon.count_log("hash_by")
    # While a targetPort changes, a pod is listed with both.
    web.set_slice(pods, name="more")
    wait_equal(lambda: len(node.backends("default.web.tcp81")), 8)


def test_a_renamed_port_keeps_its_pods_until_the_slice_follows(kube):
    kube.node().start()
    web = kube.service("web", selector={"app": "web"})
    kube.wait_served("a", ADDR)
    web.change(ports=[{**web.ports[0], "name": "http", "targetPort": 8000}])
    kube.settle()
    assert kube.served(ADDR) == "a"


def test_a_port_without_pods_lets_no_node_attract_a_local_service(kube):
    web = kube.service("web", [80, 443], None, externalTrafficPolicy="Local")
    web.set_slice([endpoint("a", node="node-2")], ports=[{**web.ports[1], "port": 8000}])
    node = kube.node().start("--pool", POOL)
    kube.wait_served("a", web.address(), 443)
    later = kube.service("later").address()
    wait(lambda: later in node.attracted(), "the routes are written")
    assert web.address() not in node.attracted()


def test_a_client_whose_pod_has_just_died_gets_another_one(kube):
    kube.service("web").set_slice([endpoint("b")], name="dead",
                                  ports=[{"name": "tcp80", "port": 8999}])
    node = kube.node().start()
    wait(lambda: kube.ask(ADDR), "a client is served")
    assert kube.served(ADDR) == "a"
    assert node.daemon.metric("l4lb_backend_connect_failures_total") > 0


def test_odd_or_equal_pod_names_cost_no_endpoint(kube):
    kube.node().start()
    for port, names in enumerate((("same", "same", "", None),
                                  ('a"b\n', "!env HOME", "a\0b", "\u00e4\u2028"),
                                  ("123", "null", "10.81.1.10", "-")), 80):
        kube.service(f"web{port}", [port], None).set_slice(
            [{**endpoint(pod), "targetRef": {"kind": "Pod", "name": name}}
             for pod, name in zip("abcd", names)])
        kube.wait_served("abcd", ADDR, port)


def test_special_addresses_and_names_never_become_backends(kube):
    """The API server refuses most of these, so the front puts them in. No client connects."""
    front, services = kube.front(), []
    for port, address in enumerate((
            "127.0.0.1", "127.8.9.1", "0.0.0.0", "169.254.7.7", "224.0.0.9", "239.1.1.1",
            "255.255.255.255", "::1", "::", "fe80::7", "ff05::7", "::ffff:127.0.0.1",
            "::ffff:a9fe:707", *NO_ADDRESSES), 80):
        family = family_of(address)
        stand_in = f"10.81.8.{port}" if family == 4 else f"fd81:8::{port}"
        front.replace[f'"{stand_in}"'.encode()] = f'"{address}"'.encode()
        services.append(kube.service(f"web{port}", [port], None, (family,)))
        services[-1].set_slice([{"addresses": [stand_in]}, endpoint("a", family)], family)
    services[0].set_slice([{"addresses": ["pod.invalid"]}], "FQDN", "names")
    node = kube.node(front=front).start()
    wait_equal(lambda: len(node.rules()), len(services))
    assert {backend for name in node.rules() for backend in node.backends(name)} == {
        f"{PODS['a'][4]}:8000", f"[{PODS['a'][6]}]:8000"}
    for service in services[:-len(NO_ADDRESSES)]:
        service.wait_event("EndpointIgnored")


@pytest.mark.parametrize("options", [(), ("--pool", POOL)], ids=["nodes", "pool"])
def test_an_endpoint_that_leads_back_to_the_load_balancer_is_ignored(kube, options):
    node = kube.node().start(*options)
    web, other = kube.service("web"), kube.service("next", [81])
    for service, name in ((web, "tcp80"), (other, "tcp81")):
        service.set_slice([{"addresses": [web.address()]}], name=f"loop-{name}",
                          ports=[{"name": name, "port": 80}])
        service.wait_event("EndpointIgnored")
        kube.settle(service)
        assert node.backends(f"default.{service.name}.{name}") == [f"{PODS['a'][4]}:8000"]


def test_a_pod_in_the_network_of_the_node_is_a_backend(kube):
    node = kube.node().start()
    kube.service("web", pods=None).set_slice([{"addresses": [ADDR]}])
    wait_equal(lambda: node.backends("default.web.tcp80"), [f"{ADDR}:8000"])


def test_a_change_without_effect_causes_no_reload(kube):
    node = kube.node().start()
    web = kube.service("web", pods="abc")
    kube.wait_served("abc", ADDR)
    before = node.output.stat().st_mtime_ns, node.output.read_text()
    web.set_pods("cba", ready=True)
    web.annotate({"unknown": "1"})
    web.wait_event("InvalidAnnotation")
    assert (node.output.stat().st_mtime_ns, node.output.read_text()) == before
