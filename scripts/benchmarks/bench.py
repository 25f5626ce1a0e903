#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Runs the benchmark: compares layer4-lb with other ways to reach a backend, in one run on one
machine. This module decides the order of the measurements and the exit code: 0 unless a measurement
failed to run. Speed is reported, not judged.

bench_net makes the network namespaces, bench_peers sets up the paths, bench_loads runs the
workloads, bench_cpu measures CPU time, and bench_report writes the report. bench_turns makes
the close comparisons, among them those behind a firewall and those of bench_jobs and bench_udp.
bench_shapes and bench_threads are programs of their own, which `make bench` runs afterwards.
bench_docs writes the figures of docs/benchmarks.md, the page that explains the method.
"""

import argparse
import dataclasses
import functools
import json
import os
import platform
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping

import bench_cpu
import bench_loads
import bench_net
import bench_peers
import bench_report
import bench_turns
import bench_turns_report
from bench_loads import Load
from bench_net import ROOT
from bench_peers import Peer

ROUNDS, SECONDS = 5, 5  # the defaults of --rounds and --seconds
PUBLISHED = ("README.md", "docs/benchmarks.md")  # the pages that bench_docs writes to


class Suite:
    """
    The paths and workloads that one run measures, and the goals for them. `name` is that of the
    report's files. `programs` must be installed: (program, Debian package). `versions` are commands
    that print the versions of the clients.
    """

    def __init__(self, name: str, peers: Mapping[str, type[Peer]], loads: Mapping[str, Load],
                 judged: bench_report.Judged, programs: tuple[tuple[str, str], ...],
                 versions: tuple[list[str], ...]) -> None:
        self.name, self.peers, self.loads, self.judged = name, peers, loads, judged
        self.versions = versions
        self.programs = (*programs, ("nsenter", "util-linux"), ("ip", "iproute2"),
                         ("sysctl", "procps"))


PLAIN = Suite("report", bench_peers.PEERS, bench_loads.LOADS, bench_report.PLAIN,
              (("wrk", "wrk"), ("iperf3", "iperf3"), ("nginx", "nginx"), ("curl", "curl"),
               ("dnsperf", "dnsperf"), ("nsd", "nsd")),
              (["wrk", "-v"], ["iperf3", "-v"]))


def one_of(known: Iterable[str]) -> Callable[[str], list[str]]:
    def names_in(text: str) -> list[str]:
        names = [name for name in text.split(",") if name]
        for name in names:
            if name not in known:
                raise argparse.ArgumentTypeError(f"{name!r} is none of: {', '.join(known)}")
        return names
    return names_in


def common_options(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--seconds", type=int, default=SECONDS, help="duration of each measurement")
    parser.add_argument("--workers", type=int, default=bench_cpu.CORES,
                        help="threads or workers of every path (default: number of cores)")
    parser.add_argument("--program", default=os.path.join(ROOT, "build", "layer4-lb"))
    parser.add_argument("--earlier", metavar="PROGRAM",
                        help="another build of layer4-lb, to compare with in the same run")
    parser.add_argument("--out", default=os.path.join(ROOT, "build", "bench"))
    parser.add_argument("--trixie",
                        help="chroot with HAProxy 3.0, created if missing (default: in --out)")
    parser.add_argument("--retries", type=int, default=2,
                        help="how often to repeat a measurement if other programs were busy")
    parser.add_argument("--settle", type=float, default=6, metavar="SECONDS",
                        help="how long to wait for an idle machine before each measurement")
    return parser


def parse(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Reads the command line, and checks and completes the common options."""
    parsed = parser.parse_args(namespace=argparse.Namespace(turns=None, commit=commit()))
    if parsed.rounds < 1 or parsed.seconds < 1 or parsed.workers < 1:
        parser.error("rounds, seconds and workers start at 1")
    parsed.out = os.path.abspath(parsed.out)
    parsed.program = os.path.abspath(parsed.program)
    parsed.earlier = parsed.earlier and os.path.abspath(parsed.earlier)
    parsed.trixie = os.path.abspath(parsed.trixie or os.path.join(parsed.out, "trixie"))
    return parsed


def options(suite: Suite) -> argparse.Namespace:
    parser = common_options("Measures layer4-lb beside other balancers.")
    parser.add_argument("--only", type=one_of(suite.peers),
                        metavar="PATH,..", help="paths: " + ", ".join(suite.peers))
    parser.add_argument("--workloads", type=one_of(suite.loads),
                        metavar="NAME,..", help="workloads: " + ", ".join(suite.loads))
    parser.add_argument("--publish", action="store_true",
                        help="afterwards renew the manual's figures, as `make bench-docs` does")
    if suite is PLAIN:
        parser.add_argument("--turns", type=one_of(bench_turns.COMPARISONS), nargs="?",
                            const=bench_turns.USUAL, metavar="NAME,..",
                            help="measure only comparisons in turns, the usual ones or these: "
                                 + ", ".join(bench_turns.COMPARISONS))
    parsed = parse(parser)
    narrowed = parsed.only is not None or parsed.workloads is not None
    if parsed.turns is not None and narrowed:
        parser.error("--turns selects its own paths and workloads")
    parsed.tables = parsed.turns is None
    if parsed.tables:
        parsed.turns = bench_turns.USUAL if suite is PLAIN and not narrowed else []
    parsed.only = list(suite.peers) if parsed.only is None else parsed.only
    parsed.workloads = list(suite.loads) if parsed.workloads is None else parsed.workloads
    return parsed


def get_ready(suite: Suite, out: str) -> None:
    """
    Checks and prepares what every measurement needs. Exits with a message if something is missing.
    """
    if os.geteuid() != 0:
        sys.exit("bench: network namespaces need root")
    for program, package in suite.programs:
        if not shutil.which(program):
            sys.exit(f"bench: {program} is not installed (Debian package {package})")
    # On SIGTERM, exit through the `with` blocks: they remove the network namespaces.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        bench_net.sweep()
        with bench_net.Net(os.path.join(out, "run", "trial")):
            pass
    except RuntimeError as error:
        sys.exit(f"bench: {error}")


def earlier(suite: Suite, name: str, opt: argparse.Namespace) -> Peer:
    """Returns the same path with the build that --earlier names."""
    peer = suite.peers[name](name, argparse.Namespace(**{**vars(opt), "program": opt.earlier}))
    peer.prepare()
    peer.title += ", earlier build"
    return peer


def prepare(suite: Suite, opt: argparse.Namespace,
            names: list[str]) -> tuple[dict[str, Peer], dict[str, str]]:
    """
    Returns the paths that can run, and {name: reason} of those that cannot. If a path of layer4-lb
    cannot run, the process ends with an error.
    """
    peers: dict[str, Peer] = {}
    skipped: dict[str, str] = {}
    for name in names:
        peer = suite.peers[name](name, opt)
        try:
            peer.prepare()
            peers[name] = peer
            if opt.earlier and peer.ours:
                peers[name + bench_report.EARLIER] = earlier(suite, name, opt)
        except bench_peers.Unavailable as why:
            if peer.ours:
                sys.exit(f"bench: {why}")
            skipped[name] = str(why)
            print(f"  SKIP {name}: {why}", flush=True)
    if not peers:
        sys.exit("bench: no path left to measure")
    return peers, skipped


def shown(load: Load, figures: bench_loads.Figures) -> str:
    return ", ".join(f"{figures[key]:,.{digits}f} {heading} {unit}".rstrip()
                     for key, (heading, unit, digits, _more) in load.metrics.items())


def measure_all(opt: argparse.Namespace, peers: dict[str, Peer], loads: dict[str, Load],
                background: float) -> tuple[bench_report.Cells, list[str]]:
    """
    Measures every workload over every path, in interleaved rounds: within a round, each workload
    runs over all paths in turn, so that only seconds lie between the figures that are compared.
    """
    cells: bench_report.Cells = []
    failed: list[str] = []
    names = list(peers)
    for number in range(opt.rounds):
        cells.append({key: {} for key in loads})
        # The first path rotates, so that no path always runs right after the same other one.
        shift = number % len(names)
        for key, load in loads.items():
            for name in names[shift:] + names[:shift]:
                if not bench_loads.applies(peers[name], load):
                    continue
                run_dir = os.path.join(opt.out, "run", f"{number + 1}-{key}-{name}")
                start = time.monotonic()
                try:
                    cell = measure_quietly(opt, peers[name], load, background, run_dir)
                except (RuntimeError, subprocess.SubprocessError, OSError, ValueError) as error:
                    failed.append(f"round {number + 1} {key}/{name}: {error}")
                    print(f"  FAIL {failed[-1]}", flush=True)
                    continue
                cells[-1][key][name] = cell
                print(f"  {number + 1}/{opt.rounds} {key:<12} {name:<10} "
                      f"{shown(load, cell.figures)}  [{time.monotonic() - start:.0f} s]",
                      flush=True)
    return cells, failed


def measure_quietly(opt: argparse.Namespace, peer: Peer, load: Load, background: float,
                    run_dir: str) -> bench_loads.Cell:
    """
    Measures, and repeats the measurement while other programs used too much CPU time. Returns the
    measurement in which they used least. The choice depends only on their CPU time and never on the
    measured figures: that would be choosing results.
    """
    def once() -> bench_loads.Cell:
        return bench_loads.measure(peer, load, opt, background, run_dir, opt.seconds)

    best, attempts = once(), 1
    while best.figures["foreign"] > bench_report.LOUD and attempts <= opt.retries:
        best = min(best, once(), key=lambda cell: cell.figures["foreign"])
        attempts += 1
    best.figures["attempts"] = attempts
    return best


def commit(tree: str = ROOT) -> str:
    """Returns the commit of a tree. Figures that were published do not make it `-dirty`."""
    def git(*words: str) -> str:
        return subprocess.run(["git", "-C", tree, *words], check=False, capture_output=True,
                              text=True).stdout.strip()

    changed = git("status", "--porcelain", "--untracked-files=no", "--", ".",
                  *(f":!{page}" for page in PUBLISHED))
    return (git("describe", "--always") or "unknown") + ("-dirty" if changed else "")


def hardware() -> dict[str, object]:
    with open("/proc/cpuinfo", encoding="utf-8") as info:
        text = info.read()
    model = next((line.partition(":")[2].strip() for line in text.splitlines()
                  if line.startswith("model name")), platform.machine())
    return {
        # Only the version number: a suffix such as that of a distribution says who built the
        # kernel.
        "kernel": f"{platform.release().split('-')[0]} {platform.machine()}",
        "CPU": f"{bench_cpu.CORES} cores, {model}" +
               (", virtual machine" if " hypervisor" in text else ""),
    }


def describe(suite: Suite, opt: argparse.Namespace, peers: dict[str, Peer],
             background: float | None) -> bench_report.Facts:
    machine: dict[str, object] = {
        **hardware(),
        "threads or workers of every path": opt.workers,
        "idle machine": f"{background:.3f} of a core, subtracted" if background is not None
                        else "it was not idle before the run; nothing subtracted",
        "clients": ", ".join(bench_peers.first_line(argv).split(" Copyright")[0]
                             for argv in suite.versions),
    }
    for peer in peers.values():
        if peer.version and not peer.bulk_only:  # bulk_only: the program is listed already
            machine[peer.title] = peer.version
    return {"date": time.strftime("%Y-%m-%d", time.gmtime()), "rounds": opt.rounds,
            "seconds": opt.seconds, "commit": opt.commit,
            "machine": machine, "sysctls": {**bench_net.SYSCTLS, "congctl": bench_net.CONGESTION}}


@functools.cache
def idle_machine() -> float | None:
    background = bench_cpu.idle_background()
    print("  the machine is not idle, nothing will be subtracted" if background is None
          else f"  idle machine: {background:.3f} of a core busy", flush=True)
    return background


def run_turns(suite: Suite, opt: argparse.Namespace
              ) -> tuple[bench_turns.Results, bench_report.Facts, list[str]]:
    """Measures and reports the comparisons in turns. The list says what has failed."""
    groups = [bench_turns.COMPARISONS[key].paths for key in opt.turns]
    wanted = {path for paths in groups for path in paths
              if opt.earlier or not paths[-1].endswith(bench_report.EARLIER)}
    peers, skipped = prepare(suite, opt, [name for name in suite.peers if name in wanted])
    peers = {name: peer for name, peer in peers.items() if name in wanted}
    background = idle_machine()
    results, failed = bench_turns.measure_all(opt, peers, background or 0.0)
    facts = describe(suite, opt, peers, background)
    summary = bench_turns_report.summary(results, peers, facts)
    report = bench_turns_report.markdown(results, peers, facts, skipped, failed)
    with open(os.path.join(opt.out, "turns.md"), "w", encoding="utf-8") as out:
        out.write(f"# Paths in turns\n\n{summary}\n## All figures\n\n{report}"
                  + bench_turns_report.appendix(results, peers))
    with open(os.path.join(opt.out, "turns.json"), "w", encoding="utf-8") as out:
        json.dump({"facts": facts, "skipped": skipped, "failed": failed, "comparisons": results},
                  out, indent=1, default=dataclasses.asdict)
        out.write("\n")
    print(f"\n{report}\n{summary}")
    return results, facts, failed


def run_tables(suite: Suite, opt: argparse.Namespace
               ) -> tuple[bench_report.Run, bench_report.Facts, list[str]]:
    """Measures and reports every workload over every path. The list says what has failed."""
    peers, skipped = prepare(suite, opt, opt.only)
    loads = {key: suite.loads[key] for key in opt.workloads}
    background = idle_machine()
    cells, failed = measure_all(opt, peers, loads, background or 0.0)
    run = bench_report.Run(peers, loads, cells, suite.judged)
    facts = describe(suite, opt, peers, background)
    report = bench_report.markdown(run, facts, skipped, failed)
    with open(os.path.join(opt.out, f"{suite.name}.md"), "w", encoding="utf-8") as out:
        out.write("# Benchmark\n\n" + report + bench_report.appendix(run, facts, opt.seconds))
    with open(os.path.join(opt.out, f"{suite.name}.json"), "w", encoding="utf-8") as out:
        json.dump({"facts": facts, "skipped": skipped, "failed": failed, "rounds": cells,
                   "configurations": {name: peer.text for name, peer in peers.items()},
                   "medians": medians(run)}, out, indent=1, default=bench_loads.Cell.record)
        out.write("\n")
    print("\n" + report)
    import bench_chart  # here, because tests import this module and need no matplotlib
    bench_chart.draw(run, os.path.join(opt.out, f"{suite.name}.svg"))
    return run, facts, failed


def run_script(name: str, opt: argparse.Namespace, *more: str) -> int:
    """Runs another program of the benchmark with the same common options."""
    options_kept = [f"--{key}={getattr(opt, key)}"
                    for key in ("rounds", "seconds", "workers", "program", "out", "trixie")]
    return subprocess.call([sys.executable, "-B", os.path.join(bench_loads.HERE, name),
                            *options_kept, *more])


def main(suite: Suite) -> int:
    opt = options(suite)
    os.makedirs(opt.out, exist_ok=True)
    shutil.rmtree(os.path.join(opt.out, "run"), ignore_errors=True)
    get_ready(suite, opt.out)
    failed = run_turns(suite, opt)[2] if opt.turns else []
    if opt.tables:
        failed += run_tables(suite, opt)[2]
    if failed:
        return 1
    # All figures of the manual are renewed, because they have to be those of one commit.
    return run_script("bench_docs.py", opt) if opt.publish else 0


def medians(run: bench_report.Run) -> dict[str, dict[str, dict[str, float]]]:
    return {key: {name: {metric: statistics.median(series) for metric in load.metrics
                         if (series := run.series(key, name, metric))} for name in run.peers}
            for key, load in run.loads.items()}


if __name__ == "__main__":
    try:
        sys.exit(main(PLAIN))
    except KeyboardInterrupt:
        sys.exit(130)
