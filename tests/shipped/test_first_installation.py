# SPDX-License-Identifier: MIT
"""
docs/guide/kubernetes.md on two real nodes: installation, removal, a move from MetalLB, ufw.
`make kube-test` runs these tests. They share their nodes, in order.
"""
import contextlib
import os
import socket
import time

import pytest
import yaml

import node
from cluster import KUBECTL, attracting, guide_block, running, snapshot, web_pod
from lan import CLIENT_ADDR, NODES
from lbtest.process import ROOT, wait_until
from visitors import Load

pytestmark = pytest.mark.xdist_group("first installation")

# The default ports of MetalLB, Calico, Cilium and the exporter of nodes, and that of sshd.
TAKEN = (7472, 7473, 7946, 9120, 17472, 179, 5473, 9091, 9092, 9093, 9094, 9098, 9099, 4240, 4244,
         9879, 9962, 9963, 9964, 9965, 9100, 22)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, image_root):
    with (running(tmp_path_factory.mktemp("first"), image_root, nodes=2) as started,
          contextlib.ExitStack() as stack):
        started.net.route_pool()
        started.pods = started.add_deployment("web", 2, web_pod(0))
        for side in NODES:
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                for port in TAKEN:
                    sock = stack.enter_context(
                        started.net.call(side, socket.socket, socket.AF_INET6, kind))
                    sock.bind(("::", port))
                    if kind == socket.SOCK_STREAM:
                        sock.listen()
        started.before = [snapshot(host) for host in started.hosts]
        yield started


def test_the_ports_of_the_new_folder_are_all_that_its_configuration_changes():
    ours, base = ((ROOT / f"deploy/kube/{folder}/lb.yaml").read_text()
                  for folder in ("default", "nodes"))
    assert ours == base.replace(":9091", ":4748").replace(":9092", ":4749")


def test_three_commands_give_a_served_address_beside_other_software(cluster):
    commands = guide_block("kubectl expose")
    assert len(commands.splitlines()) == 3
    cluster.sh("cd /mnt\n" + commands)
    cluster.wait_answers(cluster.targets("web"), cluster.pods)
    cluster.settle()
    assert set(cluster.sh(f"{KUBECTL} get pods -o jsonpath='{{..restartCount}}'").split()) == {"0"}


def test_the_service_of_the_guide_has_the_port_of_sshd(cluster):
    cluster.add_pods("git", "git")
    cluster.sh("kubectl apply -f -", guide_block("app: git"))
    targets = cluster.targets("git")
    assert targets == [(yaml.safe_load(guide_block("app: git"))["metadata"]["annotations"][
        "layer4-lb/addresses"], 22)]
    cluster.wait_answers(targets, {"git"})
    cluster.wait_seen_as(targets, {CLIENT_ADDR[4]})
    cluster.net.connect(node.ADDRESS, 22).close()
    assert "default.git.tcp22" in cluster.sh(guide_block("lbctl backends"))


def test_only_lb_kube_has_the_token_which_reads_one_secret(cluster):
    token = cluster.sh("cd /proc/$(pidof lb-kube); cat root/etc/lb-kube/token")
    assert not cluster.host.attempt("""cd /proc/$(pidof lb-announce)
        grep -rlsF -f - --exclude-dir={proc,sys} environ root/""", token).stdout
    for action, answer in (("get secret/layer4-lb-cluster-key", "yes"), ("get secrets", "no"),
                           ("create secrets", "no"), ("patch nodes", "no")):
        assert cluster.host.attempt(
            f"{KUBECTL} --token={token} auth can-i {action}").stdout.strip() == answer, action


def test_the_cost_of_ten_addresses(cluster, record_property):
    """It is printed with -rP. Other tests show that no address needs a script."""
    for number in range(8):
        cluster.add_service(f"web{number}", "web", ipFamilyPolicy="SingleStack")
    wait_until(lambda: sum(host.sh("ip -o address show dev eth0").count("/32")
                           for host in cluster.hosts) == 10, 60, "all addresses are announced")

    def seconds(host, program):
        return sum(int(line.split()[0]) for line in host.sh(
            f"for pid in $(pidof {program}); do cat /proc/$pid/task/*/schedstat; done"
        ).splitlines()) / 1e9
    parts = [(host, program) for host in cluster.hosts
             for program in ("keepalived", "lb-announce", "lb-kube", "layer4-lb")]
    before, began = [seconds(*part) for part in parts], time.monotonic()
    time.sleep(int(os.environ.get("LB_COST_SECONDS", "20")))
    for (host, program), was in zip(parts, before):
        share = (seconds(host, program) - was) / (time.monotonic() - began)
        print(f"{host.folder.name}: {program} takes {share:.2%} of a core")
        record_property(program, share)
        assert share > 0


def test_a_pod_that_cannot_announce_is_not_ready_and_stops_the_update(cluster):
    settings = dict(line.split("=") for line in
                    cluster.sh("cat /mnt/deploy/kube/default/settings.env").splitlines())
    old = cluster.names("-n layer4-lb pods")
    cluster.configure(**settings, INTERFACE="missing0")
    try:
        for place in ("-n layer4-lb", "--field-selector reason=CannotAnnounce"):
            cluster.wait(f"kubectl get events {place} | grep 'cannot announce: .* named missing0'")
        cluster.wait_answers(cluster.targets("web"), cluster.pods)
        pods = cluster.get("-n layer4-lb pods")["items"]
        assert len(pods) == 3 and old == {
            pod["metadata"]["name"] for pod in pods
            if {"type": "Ready", "status": "True"} in (
                {key: entry[key] for key in ("type", "status")}
                for entry in pod["status"]["conditions"])}
    finally:
        cluster.configure(**settings)
    cluster.settle()
    cluster.wait_answers(cluster.targets("git"), {"git"})


def test_after_the_removal_the_hosts_are_as_before(cluster):
    assert all(snapshot(host) != before for host, before in zip(cluster.hosts, cluster.before))
    cluster.sh("cd /mnt\n" + guide_block("kubectl delete -k"))
    for host in cluster.hosts:
        host.wait("! pidof lb-kube")
    assert [snapshot(host) for host in cluster.hosts] == cluster.before


def test_a_move_from_metallb_refuses_no_client(cluster):
    """As with MetalLB, kube-proxy serves the address of the status, and node 2 answers for it."""
    cluster.sh("kubectl delete services --field-selector spec.type=LoadBalancer")
    cluster.sh("kubectl create namespace metallb-system")
    cluster.sh("kubectl create deployment -n metallb-system controller --image=web:1")
    cluster.sh("kubectl expose deployment web --type=LoadBalancer --port=80 --target-port=8000")
    cluster.sh("kubectl patch service web --subresource=status --patch-file=/dev/stdin",
               "status: {loadBalancer: {ingress: [{ip: 192.0.2.17}]}}")
    speaker, targets = cluster.hosts[1], [("192.0.2.17", 80)]
    speaker.sh("ip route add 192.0.2.17 dev lo; sysctl net.ipv4.neigh.eth0.proxy_delay=0\n"
               "ip neighbour add proxy 192.0.2.17 dev eth0")
    cluster.wait_answers(targets, cluster.pods)
    with Load(cluster.net, targets) as load:
        cluster.sh("cd /mnt\n" + guide_block("metallb-system"))
        speaker.sh("ip neighbour del proxy 192.0.2.17 dev eth0; ip route del 192.0.2.17 dev lo")
        cluster.wait("kubectl get service web -o yaml | grep 'ipMode: Proxy'")
        load.wait_for(200)
    # The clients come one after the other, so kube-proxy can have one when the address moves.
    assert [type(error) for *_, error in load.failed] in ([], [ConnectionResetError])
    assert cluster.targets("web") == targets


def test_behind_ufw_one_node_answers_for_each_address(cluster):
    for host in cluster.hosts:
        host.sh(guide_block("ufw allow") + """ufw default allow routed
            for port in 6443 10250; do ufw allow $port/tcp; done; ufw --force enable""")
    cluster.configure()
    cluster.settle()
    targets = cluster.expose("walled", "web")
    cluster.wait_answers(targets, cluster.pods)
    with Load(cluster.net, targets) as load:
        load.wait_for(200)  # longer than an election
    assert not load.failed
    assert [len(attracting(cluster, target)) for target in targets] == [1, 1]
    assert "l4lb_cluster_peers_passable 1" in cluster.sh("curl -sf http://127.0.0.1:4748/metrics")
