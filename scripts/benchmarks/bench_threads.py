#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Measures the daemon's own CPU time for each flow that the kernel forwards: that of all its threads,
and that of the busiest one. More cores do not speed up a thread, so the second figure gives a
ceiling for the rate. tests/e2e/mirror_load.c is the clients and the backends.

The daemon has one core, and the packets have another, so that no thread is charged for forwarding.
The ceiling must never be shown as a measurement: it is derived.
"""

import copy
import json
import os
import subprocess
import sys
import time
from argparse import Namespace
from collections import Counter
from dataclasses import asdict, dataclass

import bench
import bench_cpu
import bench_docs
import bench_hosts
import bench_loads
import bench_net
import bench_turns
import bench_udp
from bench_net import BACKEND, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net, Program
from bench_peers import Added, Peer
from bench_report import Facts
from bench_shapes_hosts import PORT, TO_FARM, Shape, farm, on

BACKENDS = 20
CLIENTS = "10.79.0.0"  # the first of 65,536 addresses
RATE = 10_000  # new flows a second, if one core can make and forward so many
SECONDS = 2  # for which flows begin in each round
REST_SECONDS = 1.5  # after the last flow, for the daemon to finish with it
LEAST = 0.99  # share of the flows that must end in good order, and be in the log
HOST = Shape("", (*TO_FARM, *on(LB, f"ip route add {CLIENTS}/16 via {CLIENT_ADDR}"),
                  *(command for role in (CLIENT, BACKEND)
                    for command in on(role, "sysctl -w net.ipv4.ip_forward=0"))), farm(BACKENDS))
UDP = Added(rule=("protocol: udp", "udp: {answers: 1}"))


@dataclass(frozen=True)
class Case:
    title: str
    workers: int
    hold: float = 0  # seconds that a connection lasts
    udp: bool = False
    rounds: int = 3


CASES = {
    "short": Case("TCP, short", 2),
    "2.5s": Case("TCP, 2.5 s", 2, 2.5),
    "20s": Case("TCP, 20 s", 2, 20, rounds=2),
    "udp": Case("UDP", 2, udp=True),
    "short-8": Case("TCP, short", 8),
    "2.5s-8": Case("TCP, 2.5 s", 8, 2.5, rounds=2),
    "udp-8": Case("UDP", 8, udp=True),
}


@dataclass
class Round:
    flows: int
    threads: dict[str, float]  # name -> its CPU seconds
    in_kernel: int  # flows on `nat` or `graft`

    @property
    def total_us(self) -> float:
        return sum(self.threads.values()) * 1e6 / self.flows

    @property
    def busiest_us(self) -> float:
        return max(self.threads.values()) * 1e6 / self.flows


# --- measuring ------------------------------------------------------------------------------------


def start_daemon(net: Net, peer: Peer, case: Case, core: int) -> Program:
    doing = copy.copy(peer)
    doing.options = Namespace(**{**vars(peer.options), "workers": case.workers})
    doing = HOST.given_to(doing)
    if case.udp:
        bench_hosts.allow_udp(net, PORT)
        doing.added = UDP
        doing.text = doing.config()
        doing.services = {}  # there is no TCP listener to wait for
    daemon = bench_hosts.start_as_service(net, doing)
    for thread in os.listdir(f"/proc/{daemon.pid}/task"):
        os.sched_setaffinity(int(thread), {core})
    return daemon


def start_mirrors(net: Net, case: Case, core: int) -> Program:
    link = json.loads(bench_net.ip("-n", net.name(LB), "-j", "link", "show", "client"))[0]
    argv = [bench_loads.tool("tests/e2e/mirror_load"), "udp" if case.udp else "tcp",
            net.path(CLIENT), net.path(BACKEND), link["address"], LB_ADDR, str(PORT), CLIENTS]
    return net.start(CLIENT, ["taskset", "-c", str(core), *argv], "mirrors",
                     stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def measure_round(daemon: Program, mirrors: Program, case: Case, rate: int) -> Round:
    os.truncate(daemon.log_path, 0)
    before = bench_cpu.thread_seconds(daemon.pid)
    said = mirrors.ask(SECONDS, rate, case.hold)
    time.sleep(REST_SECONDS)
    threads = {name: spent - before.get(name, 0)
               for name, spent in bench_cpu.thread_seconds(daemon.pid).items()}
    logged = Counter(carrier for carrier, _ in bench_turns.logged_paths(daemon))
    if min(said["ended"], logged.total()) < LEAST * said["begun"]:
        raise RuntimeError(f"of {said['begun']} flows, {said['ended']} have ended, and "
                           f"{logged.total()} are in the log")
    return Round(int(said["begun"]), threads, logged["nat"] + logged["graft"])


def measure_case(key: str, opt: Namespace, peer: Peer) -> list[Round]:
    case = CASES[key]
    cores = sorted(os.sched_getaffinity(0))
    with Net(os.path.join(opt.out, "run", "threads-" + key)) as net:
        HOST.build(net)
        daemon = start_daemon(net, peer, case, cores[0])
        mirrors = start_mirrors(net, case, cores[-1])
        mirrors.ask(0.5, opt.rate / 10, 0)  # ends the doubt about the path
        time.sleep(bench_udp.REST_SECONDS)
        rounds = [measure_round(daemon, mirrors, case, opt.rate)
                  for _ in range(max(1, round(case.rounds * opt.rounds / bench.ROUNDS)))]
        bench_hosts.tracked(net)
        bench_turns.cut_log(daemon)
    return rounds


# --- writing --------------------------------------------------------------------------------------


def details(key: str, rounds: list[Round]) -> str:
    flows = sum(one.flows for one in rounds)
    each = {name: sum(one.threads.get(name, 0) for one in rounds) * 1e6 / flows
            for name in rounds[0].threads}
    busy = sorted(each, key=each.__getitem__, reverse=True)[:4]
    return f"  {key:<8} us per flow: " + ", ".join(f"{name} {each[name]:.1f}" for name in busy)


def table(results: dict[str, list[Round]], facts: Facts, failed: list[str]) -> str:
    rows = [["flows", "workers", "measured at, flows/s", "all threads, µs", "busiest thread, µs",
             "its share, %", "derived ceiling, flows/s", "in the kernel"]]
    for key, rounds in results.items():
        flows = sum(one.flows for one in rounds)
        busiest = [one.busiest_us for one in rounds]
        # Two digits: the figure is no more exact than that.
        ceilings = [float(f"{1e6 / us:.2g}") for us in busiest]
        rows.append([
            CASES[key].title, str(CASES[key].workers),
            f"{round(flows / SECONDS / len(rounds), -2):,.0f}",
            bench_docs.spread([one.total_us for one in rounds], 1), bench_docs.spread(busiest, 1),
            bench_docs.spread([100 * one.busiest_us / one.total_us for one in rounds], 0),
            bench_docs.spread(ceilings, 0),
            f"{sum(one.in_kernel for one in rounds) / flows:.1%}"])
    return bench_docs.markdown(rows, bench_docs.Measured({}, facts, failed))


def main() -> int:
    parser = bench.common_options("Measures the CPU time of the daemon's threads for each flow.")
    parser.add_argument("--cases", type=bench.one_of(CASES), default=list(CASES),
                        metavar="NAME,..", help="only these: " + ", ".join(CASES))
    parser.add_argument("--rate", type=int, default=RATE, help="new flows a second")
    parser.add_argument("--publish", action="store_true",
                        help="write the table into docs/benchmarks.md")
    opt = bench.parse(parser)
    if opt.publish and opt.cases != list(CASES):
        parser.error("only whole tables are published")
    if bench_cpu.CORES < 2:
        sys.exit("bench: the daemon and the packets need a core each")
    bench.get_ready(bench.PLAIN, opt.out)
    peers = bench.prepare(bench.PLAIN, opt, ["auto"])[0]
    results, failed = {}, []
    for key in opt.cases:
        try:
            results[key] = measure_case(key, opt, peers["auto"])
            print(details(key, results[key]), flush=True)
        except (RuntimeError, subprocess.SubprocessError, OSError, ValueError) as error:
            failed.append(f"{key}: {error}")
            print(f"  FAIL {failed[-1]}", flush=True)
    facts = bench.describe(bench.PLAIN, opt, peers, None)
    facts["machine"] = bench.hardware()  # the idle machine was not measured
    bench_docs.report(opt, "threads", table(results, facts, failed), {
        "facts": facts, "failed": failed,
        "cases": {key: list(map(asdict, rounds)) for key, rounds in results.items()}})
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
