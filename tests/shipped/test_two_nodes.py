# SPDX-License-Identifier: MIT
"""
A pool on two real nodes. The pods announce it (arp, bgp), or the hosts do with the files of
samples/kubernetes (keepalived, bird).
These tests take too long for CI: `make kube-test` runs them. They share their nodes, in order.
"""
import contextlib

import pytest

import node
from cluster import (DAEMONSET, KUBECTL, attracting, guide_block, leftovers, running,
                     wait_attracting, web_pod)
from lan import CLIENT_ADDR, ROUTER
from lbtest.process import wait_until
from visitors import answers, connected

pytestmark = pytest.mark.xdist_group("two nodes")

ROUTER_CONF = """log stderr all; protocol device {}
protocol bfd { interface "eth0" { interval 200 ms; multiplier 3; }; }
""" + "".join(f"""
protocol kernel {{ merge paths on; ipv{family} {{ export all; }}; }}
protocol bgp {{
    local as 65000; neighbor range {network} as 65010; dynamic name "node{family}_";
    bfd on; error wait time 1, 5; ipv{family} {{ import all; export none; }};
}}""" for family, network in ((4, "10.81.0.0/24"), (6, "fd81::/64")))
OTHER = {1: 2, 2: 1}
IN_PODS, ROUTED = ("arp", "bgp"), ("bgp", "bird")
BGP = {"BGP_PEERS": "10.81.0.4=65000,fd81::4=65000", "BGP_AS": 65010}
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"


@pytest.fixture(scope="module", params=["arp", "bgp", "keepalived", "bird"])
def announcer(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(announcer, tmp_path_factory, image_root):
    folder = tmp_path_factory.mktemp(announcer)
    with running(folder, image_root, nodes=2) as started, contextlib.ExitStack() as stack:
        if announcer in ROUTED:
            (folder / "router.conf").write_text(
                ROUTER_CONF.replace("bfd on; ", "") if announcer == "bgp" else ROUTER_CONF)
            stack.callback(started.net.start(ROUTER, "router", [
                "bird", "-f", "-c", folder / "router.conf", "-s", folder / "ctl"], folder).kill)
        else:
            started.net.route_pool()
        for host in started.hosts if announcer not in IN_PODS else ():
            host.sh("cd /mnt\n" + guide_block(f"samples/kubernetes/{announcer}.conf"))
        started.sh("""kubectl label nodes --all balancer=yes; cd /mnt/deploy/kube/nodes
            sed -i 's/nodeSelector: {/&balancer: "yes", /' daemonset.yaml""")
        if announcer in IN_PODS:
            started.configure(**BGP if announcer == "bgp" else {})
            started.settle()
        else:
            started.install("pool")
        # A drain leaves these two pods alone, so their connections depend only on the balancer.
        for number in OTHER:
            started.add_deployment(f"fixed-{number}", 1,
                                   web_pod(0) | {"nodeName": node.name(number)})
            started.sh(f"kubectl label pods -l app=fixed-{number} fixed=yes")
        yield started


@pytest.fixture(scope="module")
def fixed(cluster, announcer):
    """The targets of a Service with a pod on each node."""
    targets = cluster.expose("fixed", None, selector={"fixed": "yes"})
    wait_announced(cluster, announcer, targets)
    cluster.wait_answers(targets, cluster.names("pods -l fixed"))
    return targets


def wait_announced(cluster, announcer, targets):
    wait_attracting(cluster, targets, *([{1, 2}] if announcer in ROUTED else [{1}, {2}]))


def test_moving_an_address_cuts_no_connection(cluster, announcer, fixed, under_load):
    unit = "announce" if announcer == "bird" else announcer
    stop, start = f"systemctl stop {unit}", f"systemctl start {unit}"
    if announcer in IN_PODS:
        stop, start = (f"kubectl label node/$(hostname) {EXCLUDED}{end}" for end in "=-")
    with (connected(cluster.net, fixed) as held,
          under_load(f"{announcer}: the addresses move", cluster.net, fixed, held) as load):
        for number, host in enumerate(cluster.hosts, 1):
            host.sh(stop)
            wait_attracting(cluster, fixed, {OTHER[number]})
            load.wait_for(100)
            host.sh(start)
            wait_announced(cluster, announcer, fixed)
            load.wait_for(200)


def test_only_a_node_with_a_pod_attracts_a_local_service(cluster):
    for number in OTHER:
        app = f"fixed-{number}"
        targets = cluster.expose(app, app, externalTrafficPolicy="Local")
        wait_attracting(cluster, targets, {number})
        cluster.wait_answers(targets, cluster.names(f"pods -l app={app}"))
        cluster.wait_seen_as(targets, set(CLIENT_ADDR.values()))


def test_a_local_service_follows_its_pod_to_the_other_node(cluster, announcer, under_load):
    """The old pod's connections go on while it terminates, and after it has left the Service."""
    cluster.add_pods("moving", "old", nodeName=node.name(1))
    targets = cluster.expose("moving", "moving", externalTrafficPolicy="Local")
    wait_attracting(cluster, targets, {1})
    cluster.wait_answers(targets, {"old"})
    try:
        with (connected(cluster.net, targets) as held,
              under_load(f"{announcer}: a Local pod moves", cluster.net, targets, held) as load):
            cluster.add_pods("moving", "new", nodeName=node.name(2))
            cluster.sh("kubectl delete --wait=false pod/old")
            wait_attracting(cluster, targets, {2})
            cluster.wait_answers(targets, {"new"})
            load.wait_for(100)
            cluster.sh("kubectl label --overwrite pod/old app=none")
            load.wait_for(300)
    finally:
        cluster.sh("kubectl delete --force --ignore-not-found pods old new")


def test_the_nodes_ports_stay_closed_while_a_freed_address_is_withdrawn(cluster, announcer):
    """keepalived keeps the address on its interface until it has missed the route."""
    targets = cluster.expose("brief", "fixed-1")
    wait_announced(cluster, announcer, targets)
    cluster.sh("kubectl delete service/brief")

    def withdrawn():
        for address, _ in targets:
            with pytest.raises(OSError):
                cluster.net.connect(address, 10250, seconds=0.5).close()  # the kubelet
        return not any(attracting(cluster, target) for target in targets)
    wait_until(withdrawn, 30, "no node attracts the addresses")


def test_a_rollout_of_the_balancer_fails_no_client(cluster, announcer, fixed, under_load):
    """Only one node can have the address of a Service with the policy Local and one pod."""
    old = cluster.names("-n layer4-lb pods")
    targets = fixed + cluster.expose("lone", "fixed-1", externalTrafficPolicy="Local")
    wait_attracting(cluster, targets[2:], {1})
    before = [attracting(cluster, target) for target in targets]
    with (connected(cluster.net, targets) as held,
          under_load(f"{announcer}: rollout of the balancer", cluster.net, targets, held)):
        cluster.sh(f"{KUBECTL} set image {DAEMONSET} '*=layer4-lb:next'")
        cluster.settle()
    assert [attracting(cluster, target) for target in targets] == before
    assert not old & cluster.names("-n layer4-lb pods")


def test_deleting_all_pods_of_the_balancer_fails_no_client(cluster, announcer, fixed, under_load):
    old = cluster.names("-n layer4-lb pods")
    with (connected(cluster.net, fixed) as held,
          under_load(f"{announcer}: the balancer's pods are deleted", cluster.net, fixed, held)):
        cluster.sh(f"{KUBECTL} delete pods --all")
        cluster.settle()
    assert not old & cluster.names("-n layer4-lb pods")


@pytest.mark.parametrize("policy", ["Cluster", "Local"])
def test_a_drain_and_the_removal_of_that_nodes_balancer_fail_no_client(
        cluster, announcer, fixed, policy, under_load):
    app = policy.lower()
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "nodeTaintsPolicy": "Honor",
              "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": app}}}
    pods = cluster.add_deployment(app, 2, web_pod(10) | {"topologySpreadConstraints": [spread]})
    targets = cluster.expose(app, app, externalTrafficPolicy=policy)
    wait_announced(cluster, announcer, targets + fixed)
    wait_until(lambda: all(answers(cluster.net, t) <= pods for t in targets), 30, "pods answer")
    number = min(attracting(cluster, targets[0]))
    drained = node.name(number)
    try:
        with (connected(cluster.net, fixed) as held,
              under_load(f"{announcer}: drain, {policy}", cluster.net, targets + fixed, held)):
            cluster.sh(f"kubectl drain {drained} --ignore-daemonsets --pod-selector='!fixed'")
            cluster.wait_answers(targets, cluster.rolled_out(app))
        with under_load(f"{announcer}: removal, {policy}", cluster.net, targets + fixed):
            # The DaemonSet's pods go from a node that its nodeSelector no longer matches.
            cluster.sh(f"kubectl label node/{drained} balancer-")
            cluster.settle(nodes=1)
            wait_attracting(cluster, targets + fixed, {OTHER[number]})
        assert not leftovers(cluster.hosts[number - 1])
    finally:
        cluster.sh(f"kubectl uncordon {drained}; kubectl label node/{drained} balancer=yes")
        cluster.settle()
