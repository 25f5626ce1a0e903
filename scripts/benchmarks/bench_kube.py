# SPDX-License-Identifier: MIT
"""
Measures lb-kube with a real API server and many Services of ten endpoints each.

`changes` replaces five endpoints a second. It measures the time from the start of each API request
until a client has reached the new endpoint. CPU and memory are measured without these clients.

`iptables` and `nftables` compare new connections with that mode of kube-proxy, in turns. Both nodes
run kube-proxy, and the first also runs layer4-lb. The clients of the second use cluster addresses,
and are masqueraded like those of a LoadBalancer.
"""

import argparse
import contextlib
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import bench_cpu
import bench_hosts
import bench_net
import bench_tools
import bench_turns
from bench_kube_cluster import ENDPOINTS, POD_PORT, PORT, Cluster
from bench_net import BACKEND, CLIENT
from bench_turns import with_interval

sys.path.insert(0, os.path.join(bench_net.ROOT, "tests", "e2e"))

from lbtest import machine

PARTS = ("changes", "iptables", "nftables")
SIDES = ("kube-proxy", "layer4-lb")
CHANGES = 5  # a second
PROBE_PAUSE, GIVE_UP, SLICE, WARM = 0.02, 30, 0.05, 0.3  # seconds
TURNS = 20  # in one round; conntrack has to hold all their connections
OPEN, ANSWER_BYTES = 64, 150


def reaches(pods: socket.socket, address: str, endpoint: str) -> bool:
    """Whether <endpoint> gets a client, in one cycle of the round robin at <address>."""
    for _ in range(ENDPOINTS):
        with socket.create_connection((address, PORT), GIVE_UP), pods.accept()[0] as accepted:
            if accepted.getsockname()[0] == endpoint:
                return True
    return False


def delays(cluster: Cluster, pods: socket.socket, seconds: float) -> list[float]:
    """Runs in the clients' namespace. No change waits for the effect of an earlier one."""
    begin, found = time.monotonic(), []
    due = [begin + i / CHANGES for i in range(int(seconds * CHANGES))]
    pending: dict[tuple[str, str], float] = {}
    while due or pending:
        while due and (now := time.monotonic()) >= due[0]:
            del due[0]
            pending[cluster.replace_endpoint()] = now
        for change, written in list(pending.items()):
            if reaches(pods, *change):
                found.append(time.monotonic() - pending.pop(change))
            elif time.monotonic() > written + GIVE_UP:
                raise RuntimeError(f"no client of {change[0]} reaches {change[1]}")
        time.sleep(PROBE_PAUSE)
    return found


@contextlib.contextmanager
def usage(cluster: Cluster, label: str) -> Iterator[None]:
    """Prints a row with what both programs use during the block."""
    pids = cluster.node.process.pid, cluster.node.daemon.pid
    begin, before = time.monotonic(), {pid: machine.process_cpu(pid) for pid in pids}
    yield
    seconds = time.monotonic() - begin
    print(f"| {label} |", *(f"{(machine.process_cpu(pid) - before[pid]) / seconds:.1%}, "
                            f"{machine.process_rss(pid) / 1e6:.0f} MB |" for pid in pids))


def measure_changes(cluster: Cluster, seconds: float) -> None:
    # With SO_REUSEPORT, sockets in TIME_WAIT leave the port to the backend of the comparisons.
    with cluster.net.call(BACKEND,
                          lambda: socket.create_server(("", POD_PORT), reuse_port=True)) as pods:
        pods.settimeout(GIVE_UP)
        found = cluster.net.call(CLIENT, delays, cluster, pods, 4 * seconds)
    print(f"{len(found)} changes, until a client reaches the new endpoint: median "
          f"{statistics.median(found) * 1000:.0f} ms, worst {max(found) * 1000:.0f} ms\n")
    print("| CPU of one core, resident memory | lb-kube | daemon |\n|---|---|---|")
    with usage(cluster, "no changes"):
        time.sleep(2 * seconds)
    with usage(cluster, f"{CHANGES} changes a second"):
        begin = time.monotonic()
        for count in range(1, int(2 * seconds * CHANGES) + 1):
            cluster.replace_endpoint()
            time.sleep(max(0, begin + count / CHANGES - time.monotonic()))
    print(flush=True)


def rate(clients: bench_net.Program, seconds: float) -> float:
    said = clients.ask(seconds, 0)
    if said["errors"]:
        raise RuntimeError(f"clients of {clients.label} have failed: {said}")
    return max(1, said["count"]) / said["seconds"]


def take_turns(cluster: Cluster, service: int, rates: dict[str, list[float]]) -> None:
    """Adds the slices of one round to <rates>."""
    clients = {}
    for side, address in zip(SIDES, cluster.addresses[service]):
        words = (2, PORT, address, OPEN, 1, ANSWER_BYTES, os.devnull)
        clients[side] = cluster.start(
            CLIENT, [bench_tools.built("tests/e2e/shape_load"), "ask", *map(str, words)], side,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        rate(clients[side], WARM)
    for turn in range(TURNS):
        for side in bench_turns.order(SIDES, turn):
            rates[side].append(rate(clients[side], SLICE))
    for program in clients.values():
        cluster.stop(program)
    bench_hosts.tracked(cluster)
    cluster.flush_conntrack()


def compare(cluster: Cluster, mode: str, rounds: int) -> None:
    """Each round takes another Service, because its place in the chain of iptables matters."""
    rates: dict[str, list[float]] = {side: [] for side in SIDES}
    load = bench_tools.built("tests/e2e/shape_load")
    backend = cluster.start(BACKEND, [load, "serve", "2", str(POD_PORT)], "backend")
    cluster.await_listen(backend, [POD_PORT])
    before = cluster.connections_on_nat()
    with cluster.kube_proxy(mode):
        for number in range(rounds):
            take_turns(cluster, number * cluster.count // rounds, rates)
    cluster.stop(backend)
    ratios = [ours / theirs for theirs, ours in zip(*rates.values())]
    on_nat, total = (now - was for now, was in zip(cluster.connections_on_nat(), before))
    print(f"New connections, mode {mode}:",
          *(f"{side} {statistics.median(rates[side]):,.0f}/s," for side in SIDES),
          f"ratio {with_interval(ratios)}, {on_nat / total:.1%} on `nat`", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=5, help="of each comparison")
    parser.add_argument("--seconds", type=float, default=5, help="`changes` takes 8 times as long")
    parser.add_argument("--parts", type=bench_tools.one_of(PARTS), default=PARTS, metavar="NAME,..",
                        help="only these: " + ", ".join(PARTS))
    options = parser.parse_args()
    machine.mount_bpffs()
    if not bench_cpu.is_idle():
        print("The machine is not idle.\n")
    with tempfile.TemporaryDirectory() as folder, Cluster(folder, options.services) as cluster:
        print(f"{cluster.count:,} Services, {cluster.count * ENDPOINTS:,} endpoints\n", flush=True)
        for part in options.parts:
            if part == "changes":
                measure_changes(cluster, options.seconds)
            else:
                compare(cluster, part, options.rounds)


if __name__ == "__main__":
    main()
