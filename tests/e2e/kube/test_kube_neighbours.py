# SPDX-License-Identifier: MIT
"""A Service that works goes on working, whatever a newer one asks for."""
import os
import socket

from lbtest.kube import wait, wait_equal
from lbtest.kube_net import NODE_ADDR, PODS, POOL
from lbtest.net import LB

ADDR = NODE_ADDR[1][4]


def test_no_service_gets_the_port_of_a_pod_with_host_network(kube):
    node = kube.node().start()
    web = kube.service("web", pods=None)
    web.set_slice([{"addresses": [ADDR]}])
    kube.settle(web)
    kube.service("late", [8000], namespace="other").wait_event("PortUnavailable", "hostNetwork")
    for endpoints in ([], [{"addresses": [ADDR]}]):  # the pod is replaced
        web.set_slice(endpoints)
        kube.settle()
    assert node.backends("default.web.tcp80") == [f"{ADDR}:8000"]


def test_the_daemon_starts_although_an_outgoing_connection_has_a_port(kube):
    node = kube.node().start()
    sock = kube.keep(node.net.call(LB, socket.socket))
    os.fchown(sock.fileno(), 64001, 64001)
    sock.bind((ADDR, 0))
    sock.connect((PODS["a"][4], 8000))
    kube.settle(kube.service("web"), kube.service("grpc", [sock.getsockname()[1]]))
    node.daemon.kill()
    node.stop()
    node.spawn()
    wait(lambda: "PortBusy" in node.log, "lb-kube has found the connection")
    node.daemon.spawn().wait_ready()
    kube.wait_served("a", ADDR)


def test_more_ports_than_the_daemon_has_descriptors_hold_up_no_change(kube):
    node = kube.node(workers=4)
    node.daemon.command[:0] = ["prlimit", "--nofile=2048:2048"]
    node.start()
    web = kube.service("web")
    kube.wait_served("a", ADDR)
    kube.service("many", range(3000, 4000), namespace="other").wait_event("Refused", "open files")
    web.set_pods("b")
    kube.wait_served("b", ADDR)


def test_annotations_for_which_all_would_pay_are_bounded(kube):
    node = kube.node().start()
    greedy = kube.service("greedy", [*range(3000, 3032), "UDP/80"],
                          annotations={"balance": "source_hash", "udp-idle-timeout": "0"})
    greedy.wait_event("InvalidAnnotation", "balance", "32 ports")
    greedy.wait_event("InvalidAnnotation", "udp-idle-timeout", "1h")
    kube.wait_served("a", ADDR, 80, "UDP")
    assert not {"balance", "timeouts"} & node.rules()["default.greedy.udp80"].keys()


def test_many_small_services_push_out_no_larger_one_of_another_namespace(kube):
    node = kube.node().spawn("--pool", POOL)
    for number in range(8):
        last = kube.service(f"small-{number}", range(3000, 3450), None, namespace="other")
    kube.service("large", range(3000, 3500), None)
    last.wait_event("TooLarge")
    assert "default.large.tcp3000" in node.rules()


def test_the_older_local_service_decides_where_a_shared_address_goes(kube):
    nodes = [kube.node(number, defaults={}).start("--pool", POOL) for number in (1, 2)]
    spec = {"externalTrafficPolicy": "Local", "loadBalancerIP": "10.81.9.77"}
    address = kube.service("first", **spec).address()
    second = kube.service("second", [81], None, **spec)
    second.set_pods("b", node="node-2")
    second.wait_event("NoLocalPod", "node-1")
    wait_equal(lambda: [node.attracted() for node in nodes], [{address}, set()])
    assert (kube.served(address), kube.served(address, 81)) == ("a", "b")


def test_a_freed_address_is_not_the_next_one(kube):
    kube.node().start("--pool", POOL)
    web = kube.service("web")
    freed = web.address()
    web.delete()
    assert kube.service("next", namespace="other").address() != freed
