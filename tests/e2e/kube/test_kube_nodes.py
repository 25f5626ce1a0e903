# SPDX-License-Identifier: MIT
"""Two nodes: their addresses, the writer's Lease, and packets that they pass to each other."""
import functools
import json
import os
import random
import re
import signal
import threading

import pytest

from lbtest.kube import CLASS, wait, wait_equal
from lbtest.kube_api import OWN_NAMESPACE
from lbtest.kube_net import POOL
from lbtest.kube_node import cluster_key
from lbtest.kube_pods import ask


def two_nodes(kube, *options, front=None, **config):
    """The first one is the writer, and only it uses <front>."""
    first = kube.node(1, front, **config).start(*options)
    wait(kube.writer, "there is a writer")
    return first, kube.node(2, **config).start(*options)


def assert_addresses_were_stable(kube, since):
    """Replays each change after the version <since>: no address changed or had two holders."""
    _, text = kube.api.ask(
        "GET", f"/api/v1/services?watch=1&timeoutSeconds=1&resourceVersion={since}")
    held = {}
    for event in map(json.loads, text.splitlines()):
        uid = event["object"]["metadata"]["uid"]
        now = [e["ip"] for e in event["object"]["status"]["loadBalancer"].get("ingress", [])]
        assert held.pop(uid, now) == now and now not in held.values(), event
        if now and event["type"] != "DELETED":
            held[uid] = now
    assert held


def version(kube):
    return kube.api.get("services", None)["metadata"]["resourceVersion"]


def test_the_status_lists_the_nodes_that_can_serve(kube):
    first, second = two_nodes(kube)
    web = kube.service("web", families=(4, 6))
    wait_equal(web.addresses, {*first.addr.values(), *second.addr.values()})
    for address in web.addresses():
        kube.wait_served("a", address)
    local = kube.service("local", [81], None, externalTrafficPolicy="Local")
    for node in (second, first):
        local.set_pods("b", node=node.name)
        wait_equal(local.addresses, {node.addr[4]})


def test_a_restart_of_lb_kube_changes_neither_status_nor_rules(kube):
    nodes, web = two_nodes(kube), kube.service("web")
    wait_equal(web.addresses, {node.addr[4] for node in nodes})
    before = web.read()
    for node in nodes:
        node.stop()
        node.start()
    kube.settle()
    assert web.read() == before
    assert not any(node.daemon.count_log("default.web.tcp80: removed") for node in nodes)


def test_a_writer_that_ends_releases_its_leases(kube):
    first, second = two_nodes(kube)
    web, writer = kube.service("web"), kube.writer()
    wait_equal(web.addresses, {first.addr[4], second.addr[4]})
    first.daemon.stop()
    first.stop()
    assert kube.writer() != writer
    wait_equal(web.addresses, {second.addr[4]})
    assert len(kube.leases()) == 2
    kube.api.delete("leases", CLASS, OWN_NAMESPACE)
    wait(kube.writer, "the writer creates its Lease again")


@pytest.mark.parametrize("fate", ["frozen", pytest.param("killed", marks=pytest.mark.long)])
def test_a_lost_writer_is_replaced_and_its_late_write_changes_nothing(kube, fate):
    def delay(request):
        if request.verb == "PATCH":
            delayed.append(request)
            deliver.wait()
    since, front, deliver, delayed = version(kube), kube.front(), threading.Event(), []
    kube.stack.callback(deliver.set)
    first, _ = two_nodes(kube, "--pool", POOL, front=front)
    old = kube.service("old").address()
    kube.wait_served("a", old)
    front.intercept = delay
    late = kube.service("late", pods="b")
    wait(lambda: delayed, "the writer gives out an address")
    if fate == "killed":
        first.process.kill()
    else:
        first.process.signal(signal.SIGSTOP)
    promised = json.loads(re.search(rb'"10\.81\.9\.\d+"', delayed[0].body).group())
    kube.service("rival", namespace="other", loadBalancerIP=promised)
    new = kube.service("new", pods="c")
    assert len({old, late.address(), new.address()}) == 3 and kube.served(old) == "a"
    writer = kube.writer()
    deliver.set()
    wait_equal(lambda: delayed[0].status, 409)
    if fate == "killed":
        first.start("--pool", POOL)
    else:
        first.process.signal(signal.SIGCONT)
    kube.wait_served("c", new.address())
    assert kube.writer() == writer
    assert_addresses_were_stable(kube, since)


@pytest.mark.parametrize("death", ["daemon", pytest.param("node", marks=pytest.mark.long)])
def test_a_dead_node_leaves_the_status(kube, death):
    first, second = two_nodes(kube)
    web = kube.service("web")
    wait_equal(web.addresses, {first.addr[4], second.addr[4]})
    if death == "node":
        second.process.kill()
    second.daemon.crash()
    wait_equal(web.addresses, {first.addr[4]})
    wait_equal(lambda: len(kube.leases()), 2 if death == "node" else 3)


def test_no_address_changes_or_is_given_twice_through_random_changes(kube):
    """LB_CHANGES is the number of steps, and LB_CHANGES_SEED selects them."""
    dice = random.Random(int(os.environ.get("LB_CHANGES_SEED", "1")))
    since, front, services = version(kube), kube.front(), []
    options = ("--pool", "10.81.9.1-10.81.9.6")
    nodes = two_nodes(kube, *options, front=front)

    def holders():
        return [service for service in services if service.ingress()]
    for step in range(int(os.environ.get("LB_CHANGES", "60"))):
        what = dice.choices(("create", "delete", "restart", "cut", "wait"), (9, 5, 2, 1, 2))[0]
        if what == "create" and len(services) < 9:
            pod = dice.choice("abcd")
            services.append(kube.service(f"{pod}{step}", pods=pod,
                                         namespace=dice.choice(("default", "other"))))
        elif what == "delete" and services[1:]:
            services.pop(dice.randrange(len(services))).delete()
        elif what == "restart":
            node = dice.choice(nodes)
            node.stop()
            node.start(*options)
        elif what == "cut":
            front.watch("services").end(b"{\n")
        elif what == "wait":
            wait_equal(lambda: len(holders()), min(len(services), 6))
    wait_equal(lambda: len(holders()), min(len(services), 6))
    for number in (1, 2):
        kube.route_through(number)
        for service in holders():
            kube.wait_served(service.name[0], service.address(), clients=1)
    assert_addresses_were_stable(kube, since)


def test_an_address_moves_without_cutting_a_connection(kube, folder):
    key = cluster_key(folder)
    web, nodes = kube.service("web", families=(4, 6)), []
    for number in (1, 2):
        nodes.append(kube.node(number, defaults={}).spawn("--pool", POOL, "--cluster-key", key))
        nodes[-1].wait_ready()
        nodes[-1].daemon.start()
    addresses = {web.address(4), web.address(6), kube.service("later").address()}
    for node in nodes:
        wait_equal(node.attracted, addresses)
        wait_equal(lambda node=node: node.daemon.metric("l4lb_cluster_peers_passable"), 1)
    flows = [kube.connect(address) for address in addresses]
    before = [ask(flow) for flow in flows]
    kube.route_through(2)
    assert [ask(flow) for flow in flows] == before
    assert kube.ask(web.address()).peer == "10.81.1.3"


def test_with_affinity_all_nodes_choose_the_same_pod(kube):
    nodes = [kube.node(number).start() for number in (1, 2)]
    kube.service("web", pods="abcd", sessionAffinity="ClientIP")
    chosen = [{client: wait(functools.partial(kube.ask, node.addr[4], client=client), "a pod").pod
               for client in order} for node, order in zip(nodes, ((0, 1, 2), (0, 2, 1)))]
    assert chosen[0] == chosen[1]
