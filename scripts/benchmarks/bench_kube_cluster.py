# SPDX-License-Identifier: MIT
"""
The cluster of bench_kube: the API server and the two nodes of the tests, with many Services. One
namespace has the addresses of all pods.
"""

import contextlib
import ipaddress
import itertools
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import bench_net
from bench_net import BACKEND, CLIENT

sys.path.insert(0, os.path.join(bench_net.ROOT, "tests", "e2e"))

from lbtest.extras import extra
from lbtest.kube import Service
from lbtest.kube_api import HOST, Api
from lbtest.kube_net import NODE_ADDR, NODE_SIDES, KubeNet
from lbtest.kube_node import Node
from lbtest.process import wait_until

ENDPOINTS, PORT, POD_PORT = 10, 80, 8000
PODS, POOL, CLUSTER_ADDRESSES = "10.82.0.0/16", "10.83.0.0/16", "10.96.0.0/16"
WAIT = 300  # seconds


class Cluster(bench_net.Net):
    def __init__(self, folder: str, count: int) -> None:
        super().__init__(folder)
        self.count, self.stack = count, contextlib.ExitStack()
        self.unused = map(str, ipaddress.ip_network(PODS).hosts())
        self.endpoints = [list(itertools.islice(self.unused, ENDPOINTS)) for _ in range(count)]
        self.next_changed = itertools.cycle(range(count))
        self.addresses: list[tuple[str, str]] = []  # of each Service: in the cluster, in the pool

    def name(self, role: str) -> str:
        return str(self.net.names[role])

    def build(self) -> None:
        folder = Path(self.run_dir)
        self.net = self.stack.enter_context(contextlib.closing(KubeNet()))
        self.api = self.stack.enter_context(contextlib.closing(Api(self.net, folder)))
        self.node = self.stack.enter_context(contextlib.closing(
            Node(self.api, folder, 1, {"workers": 2, "defaults": {}, "access_log": "off"})))
        self.prepare_hosts()
        self.services = [Service(self.api, f"web-{i:04}", pods="") for i in range(self.count)]
        for number in range(self.count):
            self.write_slice(number)
        self.node.start("--pool", POOL)
        wait_until(lambda: len(self.node.attracted()) == self.count, WAIT,
                   lambda: f"all Services are served\n{self.node.log[-2000:]}", every=1)
        self.addresses = [(s["spec"]["clusterIP"], s["status"]["loadBalancer"]["ingress"][0]["ip"])
                          for s in self.api.list("services") if s["spec"]["type"] == "LoadBalancer"]

    def __exit__(self, *exc: object) -> None:
        for proc in self.started:
            self.stop(proc)
        self.stack.close()

    def prepare_hosts(self) -> None:
        for side in self.net.names:
            self.run(side, ["sysctl", *map("=".join, bench_net.SYSCTLS.items())], WAIT)
        self.net.ip(BACKEND, f"route add local {PODS} dev lo")
        self.net.ip(CLIENT, f"route add {POOL} via {NODE_ADDR[1][4]}",
                    f"route add {CLUSTER_ADDRESSES} via {NODE_ADDR[2][4]}")
        for number, side in NODE_SIDES.items():
            self.net.ip(side, f"route add {PODS} via {HOST}")
            self.api.create("nodes", {"metadata": {"name": f"node-{number}"}, "status": {
                "addresses": [{"type": "InternalIP", "address": NODE_ADDR[number][4]}]}}, None)

    def write_slice(self, number: int) -> None:
        self.services[number].set_slice([
            {"addresses": [address], "conditions": {"ready": True}, "nodeName": "node-3",
             "targetRef": {"kind": "Pod", "name": f"web-{address.replace('.', '-')}"}}
            for address in self.endpoints[number]])

    def replace_endpoint(self) -> tuple[str, str]:
        """Changes the next Service. Returns its address, and that of its new endpoint."""
        number, endpoint = next(self.next_changed), next(self.unused)
        self.endpoints[number] = [*self.endpoints[number][1:], endpoint]
        self.write_slice(number)
        return self.addresses[number][1], endpoint

    def connections_on_nat(self) -> tuple[float, float]:
        """Returns how many connections the kernel has begun, and how many there were in all."""
        metric = self.node.daemon.metric
        return metric("l4lb_nat_connections_total", what="begun"), metric("l4lb_connections_total")

    def flush_conntrack(self) -> None:
        for side in NODE_SIDES.values():
            self.net.flush_conntrack(side)

    def write_kubeconfig(self) -> Path:
        path = Path(self.run_dir, "kubeconfig")
        server = {"server": self.api.url, "certificate-authority": str(self.api.authority.cert)}
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "bench",
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
            "users": [{"name": "bench", "user": {"token": "admin"}}],
            "clusters": [{"name": "bench", "cluster": server}]}), encoding="utf-8")
        return path

    @contextlib.contextmanager
    def kube_proxy(self, mode: str) -> Iterator[None]:
        """Both nodes have the rules of kube-proxy meanwhile. Its process is not needed for them."""
        # The size of the conntrack table is a setting of the whole machine.
        command = [str(extra("kubernetes") / "bin/kube-proxy"), f"--proxy-mode={mode}", "--v=2",
                   f"--kubeconfig={self.write_kubeconfig()}", "--conntrack-max-per-core=0",
                   "--oom-score-adj=0", f"--cluster-cidr={PODS}"]
        proxies = [self.start(side, [*command, f"--hostname-override=node-{n}"], f"kube-proxy-{n}")
                   for n, side in NODE_SIDES.items()]
        wait_until(lambda: all(map(has_synced, proxies)), WAIT, "kube-proxy is ready", every=0.5)
        for proxy in proxies:
            self.stop(proxy)
        yield
        for side in NODE_SIDES.values():
            for table in self.run(side, ["nft", "list", "tables"], WAIT).splitlines():
                if "lb-kube" not in table:
                    self.run(side, ["nft", f"delete {table}"], WAIT)


def has_synced(proxy: bench_net.Program) -> bool:
    if proxy.poll() is not None:
        raise RuntimeError(f"{proxy.label} has ended: {bench_net.tail(proxy.log_path)}")
    return b'"SyncProxyRules complete" ipFamily="IPv4"' in Path(proxy.log_path).read_bytes()
