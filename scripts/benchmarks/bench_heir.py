# SPDX-License-Identifier: MIT
"""
Measures what `cluster.addresses` and `cluster.heir` cost short connections. Two clusters of two
nodes run at once, and differ only in these keys. Their first nodes get all clients, in turns.
No connection gets old enough for a copy.
"""

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
from collections import Counter

import bench_cpu
import bench_dns
import bench_hosts
import bench_net
import bench_tools
import bench_turns
from bench_net import BACKEND, CLIENT, LB
from bench_turns import Figures, verdict, with_interval

sys.path.insert(0, os.path.join(bench_net.ROOT, "tests", "e2e"))

from lbtest import machine
from lbtest.site import SERVER_ADDR, SHARED, Site, port_of

GOAL = 0.97
# The rules of each node, by their kinds in a Site. The first one gets the clients. If all are on
# `relay`, only the node with the keys runs tc_graft.
CASES = {"nat": ("nat",), "udp": ("udp",), "relay": ("relay", "nat"), "only-relay": ("relay",)}
SIDES = ("without", "with")
SLICE, WARM = 0.05, 0.5  # seconds
TURNS = 50  # in one set-up; conntrack has to hold all their connections
OPEN, ANSWER_BYTES, BACKEND_PORT = 64, 150, 8080
SYSCTLS = {key.removeprefix("net."): value for key, value in bench_net.SYSCTLS.items()
           if key != "net.ipv4.ip_forward"}


class Cluster(bench_net.Net):
    """A Site of the tests, with the clients and the backend of shape_load.c."""
    keys: dict[str, object] = {"backends": [f"{SERVER_ADDR[4]}:{BACKEND_PORT}"]}  # of the rule

    def __init__(self, folder: str, case: str, side: str) -> None:
        super().__init__(folder)
        self.kind, self.site = CASES[case][0], Site(folder, 2, CASES[case])
        self.node = self.site.nodes[0]
        for node in self.site.nodes:
            cluster, (first, *others) = node.config["cluster"], node.config["rules"]
            if side == "without":
                del cluster["addresses"], cluster["heir"]
            node.config = {"workers": 2, "cluster": cluster, "rules": [first | self.keys, *others]}

    def name(self, role: str) -> str:
        hosts = {CLIENT: self.site.client, LB: self.node, BACKEND: self.site.server}
        return str(hosts[role].namespace)

    def build(self) -> None:
        self.site.lay_out()
        for host in self.site.client, self.site.server, *self.site.nodes:
            host.sysctl(SYSCTLS)
        self.site.start_nodes()
        self.site.route(self.node)
        self.start_peers()

    def __exit__(self, *exc: object) -> None:
        for proc in self.started:
            self.stop(proc)
        self.site.close()

    def start_peers(self) -> None:
        load = bench_tools.built("tests/e2e/shape_load")
        backend = self.start(BACKEND, [load, "serve", "2", str(BACKEND_PORT)], "backend")
        self.await_listen(backend, [BACKEND_PORT])
        words = (2, port_of(self.kind), SHARED[4], OPEN, 1, ANSWER_BYTES, os.devnull)
        self.clients = self.start(CLIENT, [load, "ask", *map(str, words)], "clients",
                                  stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, seconds: float) -> Figures:
        return self.clients.ask(seconds, 0)

    def rate(self, seconds: float) -> float:
        said = self.ask(seconds)
        if said["errors"] or said.get("lost"):
            raise RuntimeError(f"requests to the rule `{self.kind}` have failed: {said}")
        return max(1, said["count"]) / said["seconds"]  # the machine may stall for a whole slice

    def check(self) -> None:
        """Raises RuntimeError if conntrack is full, or if a node with the keys has no heir."""
        bench_hosts.tracked(self)
        if "heir" in self.node.config["cluster"]:
            told = self.node.daemon.lbctl("cluster").stdout
            if f"heir: {self.site.heir_of(self.node).name};" not in told:
                raise RuntimeError(f"the heir is missing:\n{told}")

    def carriers(self) -> Counter[str]:
        return Counter(flow["carrier"] for flow in self.node.daemon.flows())


class UdpCluster(Cluster):
    """DNS questions from new ports."""
    addresses = tuple(f"10.83.0.{host}" for host in range(201, 209))
    keys = {"listen": f"0.0.0.0:{bench_dns.PORT}", "udp": {"answers": 1},
            "backends": [f"{addr}:{bench_dns.PORT}" for addr in addresses]}

    def start_peers(self) -> None:
        self.node.run("nft", f"add rule inet firewall input udp dport {bench_dns.PORT} accept")
        bench_dns.serve(self, self.addresses)

    def ask(self, seconds: float) -> Figures:
        return bench_dns.ask(self, SHARED[4], seconds)


def measure(case: str, number: int, rates: dict[str, list[float]]) -> Counter[str]:
    """Adds the slices of one set-up to <rates>. Returns the paths of the flows with the keys."""
    with contextlib.ExitStack() as stack:
        clusters = {}
        for side in bench_turns.order(SIDES, number):
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            clusters[side] = stack.enter_context(
                (UdpCluster if case == "udp" else Cluster)(folder, case, side))
        for cluster in clusters.values():
            cluster.rate(WARM)
        for turn in range(TURNS):
            for side in bench_turns.order(SIDES, turn):
                rates[side].append(clusters[side].rate(SLICE))
        for cluster in clusters.values():
            cluster.check()
        paths = clusters["with"].carriers()
    return paths


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="each has two set-ups")
    parser.add_argument("--cases", type=bench_tools.one_of(CASES), default=list(CASES),
                        metavar="NAME,..", help="only these: " + ", ".join(CASES))
    options = parser.parse_args()
    machine.mount_bpffs()
    if not bench_cpu.is_idle():
        print("The machine is not idle.\n")
    print(f"| case | without the keys | with them | ratio | goal {GOAL} | path |\n" +
          "|---" * 6 + "|")
    for case in options.cases:
        rates: dict[str, list[float]] = {side: [] for side in SIDES}
        paths = sum((measure(case, n, rates) for n in range(2 * options.rounds)), Counter[str]())
        ratios = [ours / theirs for ours, theirs in zip(rates["with"], rates["without"])]
        path, count = paths.most_common(1)[0]
        print("|", " | ".join([case, *(f"{statistics.median(rates[s]):,.0f}/s" for s in SIDES),
                               with_interval(ratios), verdict(ratios, GOAL),
                               f"{count / paths.total():.1%} on `{path}`"]), "|", flush=True)


if __name__ == "__main__":
    main()
