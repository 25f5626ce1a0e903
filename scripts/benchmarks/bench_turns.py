# SPDX-License-Identifier: MIT
"""
Measures ratios closely on a machine whose speed drifts. All paths of a comparison are set up at
once, each in namespaces of its own, and take turns in short slices. A round has one slice of each
path. bench_turns_report turns the rounds into ratios.

This module must never choose among slices by their results: a set-up counts with all its rounds,
or it has failed.
"""

import contextlib
import math
import os
import re
import subprocess
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import bench_cpu
import bench_hosts
import bench_jobs
import bench_loads
import bench_net
import bench_udp
from bench_loads import Figures
from bench_net import Net, Program
from bench_peers import Peer, Unavailable
from bench_report import BARE_GOAL, EARLIER

# The kernel's tables of sockets and of conntrack are shared by all namespaces. A set-up ends before
# its first TIME_WAIT does, after 60 s, so one path's entries never expire in another path's slice.
SETUP_SECONDS = 45
WARM_SECONDS = 1
# After each slice, within its CPU time: for the last closes, log lines and deferred frees.
PAUSE_SECONDS = 0.02
LOG_SECONDS = 0.3  # for the last lines of an access log to arrive
LOG_KEPT = 1 << 16  # bytes of a balancer's log that stay after its set-up


@dataclass(frozen=True)
class Comparison:
    """One workload on one kind of host. The first path is judged, the others are its references."""
    firewall: bool
    workload: str
    paths: tuple[str, ...]
    slice_seconds: float
    weight: float  # it lasts --rounds times --seconds times this
    goals: dict[str, float] = field(default_factory=dict)  # reference -> least ratio of the rates
    nat_goal: float = 0  # least share of the connections on the path nat
    setup_seconds: float = SETUP_SECONDS
    job: bench_jobs.Job | None = None  # what the load balancers do besides forwarding
    relay_goals: dict[str, float] = field(default_factory=dict)  # as goals, for the path relay

    @property
    def load(self) -> bench_loads.Load | bench_udp.Dns:
        return bench_udp.LOADS.get(self.workload) or bench_loads.LOADS[self.workload]

    @property
    def udp(self) -> bool:
        return self.workload in bench_udp.LOADS

    def given_to(self, peer: Peer) -> Peer:
        """Returns a prepared path with its configuration for this comparison."""
        if isinstance(self.load, bench_udp.Dns):
            return self.load.given_to(peer)
        return self.job.given_to(peer) if self.job else peer


HEADLINE = ("auto", "haproxy30", "direct")
EVERY_PATH = ("auto", "haproxy30", "nginx", "direct", "relay", "sockmap", "graft")
UDP_PATHS = ("auto", "direct", "masquerade", "nginx", "relay")
COMPARISONS = {
    "firewall-keepalive": Comparison(True, "keepalive", HEADLINE, 0.5, 1),
    "firewall-connections": Comparison(True, "connections", HEADLINE, 0.3, 3,
                                       {"haproxy30": 1.7, "direct": 0.95}, 0.99),
    "firewall-upload1": Comparison(True, "upload1", HEADLINE, 1, 1.2),
    "firewall-download1": Comparison(True, "download1", HEADLINE, 1, 1.2),
    "bare-connections": Comparison(False, "connections", ("auto", "direct"), 0.3, 1.8,
                                   {"direct": BARE_GOAL}, 0.99),
    # With only two paths, each makes more connections in a set-up. Conntrack must hold them all.
    **{f"jobs-{name}": Comparison(True, "connections", ("auto", "haproxy30"), 0.3, 1.8,
                                  {"haproxy30": job.goal}, 0.99, setup_seconds=24, job=job)
       for name, job in bench_jobs.JOBS.items()},
    # One process can be a little faster than another of the same program for all its life. This
    # comparison looks for a small difference, so it starts its processes more often.
    "earlier-connections": Comparison(False, "connections", ("relay", "relay" + EARLIER), 0.2, 5,
                                      {"relay" + EARLIER: 0.98}, setup_seconds=21),
    "earlier-nat": Comparison(False, "connections", ("auto", "auto" + EARLIER), 0.2, 5,
                              {"auto" + EARLIER: 0.98}, setup_seconds=21),
    "paths-keepalive": Comparison(False, "keepalive", EVERY_PATH, 0.5, 2.2),
    "paths-connections": Comparison(False, "connections", EVERY_PATH, 0.3, 2.9),
    "paths-download1": Comparison(False, "download1", EVERY_PATH, 1, 1.8),
    "paths-latency": Comparison(False, "latency", EVERY_PATH, 0.2, 1),
    # UDP leaves no TIME_WAIT, so one set-up is enough. A slice of new ports outlasts a port's rest.
    "udp-kept": Comparison(False, "dns-kept", UDP_PATHS, 0.4, 2, {"direct": 0.85, "masquerade": 1},
                           setup_seconds=150, relay_goals={"nginx": 1}),
    "udp-new": Comparison(False, "dns-new", UDP_PATHS, 1.3, 5.4,
                          {"direct": 0.85, "masquerade": 1, "nginx": 1.7},
                          setup_seconds=150, relay_goals={"nginx": 1}),
}
# What runs unless --turns names others. The tables of `make bench` have every path already.
USUAL = [key for key, comparison in COMPARISONS.items() if comparison.paths != EVERY_PATH]


@dataclass
class Setup:
    """What one set-up of a comparison has measured."""
    rounds: list[dict[str, Figures]]  # [round][path]
    connections: dict[str, dict[str, int]]  # path of layer4-lb -> Contestant.logged()
    conntrack: dict[str, int]  # path -> its entries at the end, behind the firewall
    dropped: int  # by full listen queues and TIME_WAIT tables
    foreign: float  # share of the machine that other programs used
    steal: float  # share of a core that the hypervisor took


Results = dict[str, list[Setup]]  # by the name of the comparison


def with_cpu(run_slice: Callable[[], Figures], scale: float, background: float) -> Figures:
    """Runs a slice, and adds the machine's CPU seconds for each of its `count`, times <scale>."""
    busy, start = bench_cpu.read_stat()[0], time.monotonic()
    figures = run_slice()
    time.sleep(PAUSE_SECONDS)
    busy = bench_cpu.read_stat()[0] - busy - background * (time.monotonic() - start)
    if not figures["count"]:
        raise RuntimeError(f"a slice has moved nothing: {figures}")
    return {**figures, "cpu": busy * scale / figures["count"]}


def check(net: Net, peer: Peer, slices: list[Figures]) -> None:
    """Raises RuntimeError if a program has died or requests have failed."""
    for started in net.started:
        if started.poll() is not None:
            raise RuntimeError(f"{started.label} died: {bench_net.tail(started.log_path)}")
    count, errors = (sum(one[key] for one in slices) for key in ("count", "errors"))
    if errors > max(1, bench_loads.ERRORS_ALLOWED * count):
        raise RuntimeError(f"{peer.title}: {errors} errors in {count} requests")


def logged_paths(proc: Program) -> list[tuple[str, str]]:
    """Returns `carrier` and `why` of each line in layer4-lb's access log."""
    with open(proc.log_path, encoding="utf-8", errors="replace") as log:
        return re.findall(r" carrier=(\w+) why=(\w+)", log.read())


def cut_log(proc: Program | None) -> None:
    """Writing a whole access log to the disk would disturb later set-ups."""
    if proc:
        os.truncate(proc.log_path, min(LOG_KEPT, os.path.getsize(proc.log_path)))


class Contestant:
    """One path with its namespaces, its backend and its program, ready for slices."""

    def __init__(self, net: Net, peer: Peer, comparison: Comparison) -> None:
        self.job = comparison.job
        self.net, self.peer = net, comparison.given_to(peer)
        load = comparison.load
        assert isinstance(load, (bench_loads.Wrk, bench_loads.Iperf, bench_udp.Dns))
        self.load = load
        if comparison.firewall:
            bench_hosts.raise_firewall(net)
        if self.job:
            self.proc = self.job.start(net, self.peer)
        else:
            load.backend(net, peer.options)
            self.proc = bench_hosts.start(net, self.peer)
        if isinstance(load, bench_udp.Dns):
            load.await_answers(net, self.peer)

    def turn(self, seconds: float, background: float) -> Figures:
        self.load.prime(self.net, self.peer)
        return with_cpu(lambda: self.load.slice(self.net, self.peer, seconds), self.load.cpu_scale,
                        background)

    def logged(self) -> Counter[str]:
        """
        Counts the connections in layer4-lb's access log: as `nat`, or by the word that says why
        they took another path. (The metrics count open connections on nat late.) Flows of UDP
        count by their path alone.
        """
        if isinstance(self.load, bench_udp.Dns):
            return self.load.flows(self.net, self.peer)
        assert self.proc
        return Counter("nat" if carrier == "nat" else f"{carrier} why={why}"
                       for carrier, why in logged_paths(self.proc))


def order(paths: tuple[str, ...], number: int) -> tuple[str, ...]:
    """
    Returns the order of round <number>. It rotates, so that every path has every place equally
    often. After each full rotation it is mirrored, so that no path always follows the same one.
    """
    turn, shift = divmod(number, len(paths))
    rotated = paths[shift:] + paths[:shift]
    return rotated[::-1] if turn % 2 else rotated


def take_turns(comparison: Comparison, contestants: dict[str, Contestant], seconds: float,
               background: float) -> list[dict[str, Figures]]:
    """Runs whole rotations, at least one, and as many as come closest to <seconds>."""
    rounds: list[dict[str, Figures]] = []
    start = time.monotonic()
    while True:
        begin = time.monotonic()
        for _ in comparison.paths:
            rounds.append({name: contestants[name].turn(comparison.slice_seconds, background)
                           for name in order(comparison.paths, len(rounds))})
        now = time.monotonic()
        if now + (now - begin) / 2 >= start + seconds:
            return rounds


def measure_setup(comparison: Comparison, contestants: dict[str, Contestant], seconds: float,
                  background: float) -> Setup:
    for one in contestants.values():
        one.turn(WARM_SECONDS, background)
    time.sleep(LOG_SECONDS)
    before = {name: one.logged() for name, one in contestants.items() if one.peer.ours}
    programs = [proc.pid for one in contestants.values() for proc in one.net.started]
    with bench_cpu.Window(background, lambda: set(programs)) as window:
        rounds = take_turns(comparison, contestants, seconds, background)
    for name, one in contestants.items():
        check(one.net, one.peer, [slices[name] for slices in rounds])
    time.sleep(LOG_SECONDS)
    connections = {name: dict(contestants[name].logged() - old) for name, old in before.items()}
    if not all(connections.values()):
        raise RuntimeError("layer4-lb reported no connection")
    conntrack = {name: bench_hosts.tracked(one.net) for name, one in contestants.items()
                 if comparison.firewall}
    for one in contestants.values():
        if one.job:
            one.job.verify(one.net, one.peer)
    return Setup(rounds, connections, conntrack, sum(map(bench_cpu.tcp_trouble, programs)),
                 window.foreign / (window.wall * bench_cpu.CORES), window.steal / window.wall)


def set_up(stack: contextlib.ExitStack, comparison: Comparison, peers: dict[str, Peer],
           run_dir: str) -> dict[str, Contestant]:
    """Sets up <peers> in their order. They end with <stack>."""
    contestants = {}
    for name, peer in peers.items():
        net = stack.enter_context(Net(os.path.join(run_dir, name), name + "-"))
        contestants[name] = Contestant(net, peer, comparison)
        stack.callback(cut_log, contestants[name].proc)
    return contestants


def measure_all(opt: Namespace, peers: dict[str, Peer],
                background: float) -> tuple[Results, list[str]]:
    """Measures each chosen comparison whose paths are among <peers>. Also returns what failed."""
    results: Results = {}
    failed = []
    for key in opt.turns:
        comparison = COMPARISONS[key]
        if not set(comparison.paths) <= set(peers):
            continue
        seconds = opt.rounds * opt.seconds * comparison.weight
        count = math.ceil(seconds / comparison.setup_seconds)
        for number in range(count):
            start = time.monotonic()
            try:
                with contextlib.ExitStack() as stack:
                    contestants = set_up(
                        stack, comparison,
                        {name: peers[name] for name in order(comparison.paths, number)},
                        os.path.join(opt.out, "run", f"{key}-{number + 1}"))
                    # The kernel removes the namespaces of the last set-up in the background.
                    bench_cpu.settle(background, 2)
                    setup = measure_setup(comparison, contestants, seconds / count, background)
            except (RuntimeError, subprocess.SubprocessError, OSError, ValueError,
                    Unavailable) as error:
                failed.append(f"{key}, set-up {number + 1}: {error}")
                print(f"  FAIL {failed[-1]}", flush=True)
                continue
            results.setdefault(key, []).append(setup)
            print(f"  {number + 1}/{count} {key:<21} {len(setup.rounds)} rounds  "
                  f"[{time.monotonic() - start:.0f} s]", flush=True)
    return results, failed
