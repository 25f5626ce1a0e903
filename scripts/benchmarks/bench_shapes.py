#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Compares layer4-lb with HAProxy, and with nginx for UDP, in each shape of deployment that
bench_shapes_hosts describes. Each contestant has its own namespaces, firewall and access log, and
they take turns as in bench_turns. tests/e2e/shape_load.c is the clients and the backend of TCP.

This module must never choose among slices by their results: a shape counts with all its rounds, or
it has failed.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict, dataclass

import bench
import bench_cpu
import bench_docs
import bench_hosts
import bench_loads
import bench_peers
import bench_turns
import bench_udp
from bench_loads import Figures
from bench_net import CLIENT, Net
from bench_peers import Peer
from bench_report import Facts
from bench_shapes_hosts import BACKEND_PORT, SHAPES, Shape

OPEN = 64  # connections at a time
MOVE_SECONDS = 1.3  # after which `auto` has moved an accepted connection to its last path
MAIN = ("remote", "bridge", "local", "quiet", "sni", "proxy", "dnat", "v6", "udp")  # for the README
RARE = 0.05  # the table names no forwarding path with a smaller share


@dataclass(frozen=True)
class Load:
    title: str
    requests: int  # on each connection; 0: it stays open
    size: int  # of an answer


LOADS = {"new": Load("new connections", 1, 150), "page": Load("pages", 5, 10_000),
         "kept": Load("kept connections", 0, 150)}


@dataclass
class Result:
    """What one load has measured in one shape."""
    rounds: list[dict[str, Figures]]  # [round][path]
    carriers: dict[str, int]  # forwarding path of `auto` -> its connections


Results = dict[str, dict[str, Result]]  # [shape][load]


# --- measuring ------------------------------------------------------------------------------------


class Site:
    """One load balancer in one shape of TCP, with its backend."""

    def __init__(self, net: Net, peer: Peer, shape: Shape) -> None:
        self.net, self.shape = net, shape
        shape.build(net)
        self.peer = self.start_backend(peer)
        proc = bench_hosts.start(net, self.peer)
        assert proc
        self.proc = proc

    def start_backend(self, peer: Peer) -> Peer:
        """Also returns the path with its configuration."""
        argv = [bench_loads.tool("tests/e2e/shape_load"), "serve", str(peer.options.workers),
                str(BACKEND_PORT)]
        self.net.await_listen(self.net.start(self.shape.backend_role, argv, "backend"),
                              [BACKEND_PORT])
        return self.shape.given_to(peer)

    def begin(self, stack: contextlib.ExitStack, load: Load) -> None:
        """Starts the clients, which end with <stack>."""
        first = os.path.join(self.net.run_dir, "first")
        with open(first, "wb") as file:
            file.write(self.shape.first)
        words = (self.peer.options.workers, self.shape.port, self.shape.address, OPEN,
                 load.requests, load.size, first)
        self.clients = self.net.start(
            CLIENT, [bench_loads.tool("tests/e2e/shape_load"), "ask", *map(str, words)], "clients",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.callback(self.net.started.remove, self.clients)
        stack.callback(self.net.stop, self.clients)

    def slice(self, seconds: float) -> Figures:
        said: Figures = self.clients.ask(seconds, self.shape.rate)
        return {"rate": said["count"] / said.pop("seconds"), **said}

    def turn(self, background: float) -> Figures:
        return bench_turns.with_cpu(lambda: self.slice(self.shape.slice_seconds), 1e6, background)

    def forget_log(self) -> None:
        time.sleep(bench_turns.LOG_SECONDS)
        os.truncate(self.proc.log_path, 0)

    def carriers(self, load: Load) -> Counter[str]:
        """Counts layer4-lb's connections by forwarding path: the open ones, or those in its log."""
        if not load.requests:
            listed = json.loads(bench_hosts.lbctl(self.net, self.peer, "--json", "flows"))
            return Counter(flow["carrier"] for flow in listed["flows"])
        time.sleep(bench_turns.LOG_SECONDS)
        return Counter(carrier for carrier, _ in bench_turns.logged_paths(self.proc))


class UdpSite(Site):
    """DNS questions from new ports, whose client is a new process for each slice."""
    dns = bench_udp.NewPorts("", logs=True)

    def start_backend(self, peer: Peer) -> Peer:
        bench_hosts.allow_udp(self.net, bench_udp.PORT)
        self.dns.backend(self.net, peer.options)
        return self.dns.given_to(peer)

    def begin(self, stack: contextlib.ExitStack, load: Load) -> None:
        self.dns.await_answers(self.net, self.peer)

    def slice(self, seconds: float) -> Figures:
        return self.dns.slice(self.net, self.peer, seconds)


def measure_load(sites: dict[str, Site], load: Load, rounds: int, background: float) -> Result:
    with contextlib.ExitStack() as stack:
        for site in sites.values():
            site.begin(stack, load)
            site.turn(background)
        if not load.requests:
            time.sleep(MOVE_SECONDS)
            for site in sites.values():
                site.turn(background)
        sites["auto"].forget_log()
        measured = [{name: sites[name].turn(background)
                     for name in bench_turns.order(tuple(sites), number)}
                    for number in range(rounds)]
        carriers = sites["auto"].carriers(load)
    if not carriers:
        raise RuntimeError("layer4-lb reported no connection")
    for name, site in sites.items():
        bench_turns.check(site.net, site.peer, [one[name] for one in measured])
        bench_hosts.tracked(site.net)
    return Result(measured, dict(carriers))


def measure_shape(key: str, opt: Namespace, peers: dict[str, Peer],
                  background: float) -> dict[str, Result]:
    shape = SHAPES[key]
    scale = opt.rounds * opt.seconds / (bench.ROUNDS * bench.SECONDS)
    results = {}
    with contextlib.ExitStack() as stack:
        sites = {}
        for name, peer in peers.items():
            if peer.ours or name == shape.reference:
                net = stack.enter_context(Net(os.path.join(opt.out, "run", key, name), name + "-"))
                sites[name] = (UdpSite if shape.udp else Site)(net, peer, shape)
                stack.callback(bench_turns.cut_log, sites[name].proc)
        for name in shape.loads:
            if name in opt.loads:
                results[name] = measure_load(sites, LOADS[name],
                                             max(1, round(shape.rounds * scale)), background)
                print(*details(key, name, results[name]), sep="\n", flush=True)
    return results


# --- writing --------------------------------------------------------------------------------------


def ratios(shape: Shape, result: Result, path: str = "auto") -> list[float]:
    """More is better: at a fixed rate, the ratio is that of the connections per CPU second."""
    pairs = [(one[path], one[shape.reference]) for one in result.rounds]
    return [theirs["cpu"] / ours["cpu"] if shape.rate else ours["rate"] / theirs["rate"]
            for ours, theirs in pairs]


def details(key: str, load: str, result: Result) -> list[str]:
    lines = []
    for path in sorted(result.rounds[0]):
        rate, cpu = (statistics.median(one[path][metric] for one in result.rounds)
                     for metric in ("rate", "cpu"))
        line = f"  {key:<9} {load:<4} {path:<12} {rate:7,.0f}/s, CPU {cpu:4.0f} us"
        if path != SHAPES[key].reference:
            line += ", " + bench_docs.spread(ratios(SHAPES[key], result, path), 2, " x")
        if path == "auto":
            line += ", " + ", ".join(f"{word} {count:,}" for word, count in result.carriers.items())
        lines.append(line)
    return lines


def paths_taken(results: Iterable[Result]) -> str:
    """Names the forwarding paths in the order of the loads, each once."""
    names = [name for result in results
             for name, count in Counter(result.carriers).most_common()
             if count >= RARE * sum(result.carriers.values())]
    return ", ".join(f"`{name}`" for name in dict.fromkeys(names))


def table(results: Results, keys: Iterable[str], facts: Facts, failed: list[str]) -> str:
    rows = [["ratio to HAProxy 3.0 (95 % interval)", *(load.title for load in LOADS.values()),
             "paths"]]
    for key in filter(results.__contains__, keys):
        shape, found = SHAPES[key], results[key]
        cells = [bench_docs.spread(ratios(shape, found[name]), 2, " x") if name in found else ""
                 for name in LOADS]
        rows.append([shape.title, *cells, paths_taken(found.values())])
    return bench_docs.markdown(rows, bench_docs.Measured({}, facts, failed))


def main() -> int:
    parser = bench.common_options("Compares layer4-lb with HAProxy in many shapes of deployment.")
    parser.add_argument("--shapes", type=bench.one_of(SHAPES), default=list(SHAPES),
                        metavar="NAME,..", help="only these: " + ", ".join(SHAPES))
    parser.add_argument("--loads", type=bench.one_of(LOADS), default=list(LOADS),
                        metavar="NAME,..", help="only these: " + ", ".join(LOADS))
    parser.add_argument("--publish", action="store_true",
                        help="write the tables into docs/benchmarks.md and the README")
    opt = bench.parse(parser)
    if opt.publish and (opt.shapes, opt.loads) != (list(SHAPES), list(LOADS)):
        parser.error("only whole tables are published")
    keys = [key for key in opt.shapes if set(SHAPES[key].loads) & set(opt.loads)]
    bench.get_ready(bench.PLAIN, opt.out)
    peers, skipped = bench.prepare(bench.PLAIN, opt,
                                   ["auto", *sorted({SHAPES[key].reference for key in keys})])
    if skipped:
        return 1
    background = bench.idle_machine()
    results, failed = {}, []
    for key in keys:
        try:
            results[key] = measure_shape(key, opt, peers, background or 0.0)
        except (RuntimeError, subprocess.SubprocessError, OSError, ValueError,
                bench_peers.Unavailable) as error:
            failed.append(f"{key}: {error}")
            print(f"  FAIL {failed[-1]}", flush=True)
        bench_cpu.settle(background or 0.0, 1)  # the kernel removes namespaces in the background
    facts = bench.describe(bench.PLAIN, opt, peers, background)
    text = table(results, keys, facts, failed)
    bench_docs.report(opt, "shapes", text, {"facts": facts, "failed": failed, "shapes": {
        key: {name: asdict(result) for name, result in found.items()}
        for key, found in results.items()}})
    if opt.publish:
        bench_docs.publish(bench_docs.README, "shapes", table(results, MAIN, facts, failed))
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
