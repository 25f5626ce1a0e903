#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Measures the figures of docs/benchmarks.md and of the README's headline, and writes them into these
pages. PARTS says what is measured, and for how long. Each part is written as soon as it has ended,
so a failure costs only its own part.

A figure must never be written without its spread, its commit and its machine. A table must say so
when a measurement is missing from it.
"""

import json
import os
import shutil
import statistics
import sys
import time
import traceback
from argparse import Namespace
from dataclasses import dataclass, field, replace

import bench
import bench_clients
import bench_jobs
import bench_tls
import bench_turns
import bench_turns_report
from bench_loads import Figures
from bench_net import ROOT
from bench_report import Facts

README, PAGE = (os.path.join(ROOT, path) for path in bench.PUBLISHED)


@dataclass(frozen=True)
class Figure:
    """One metric of a workload, or of a comparison in turns."""
    title: str
    key: str
    metric: str
    digits: int = 0


@dataclass(frozen=True)
class Part:
    """One table of the page. Its first path is the reference of the ratios."""
    suite: bench.Suite
    paths: tuple[str, ...]
    figures: tuple[Figure, ...]
    rounds: int  # rounds and seconds are scaled by the options of the same names
    seconds: int
    ratios: bool = True
    published: bool = True

    @property
    def keys(self) -> list[str]:
        return list(dict.fromkeys(figure.key for figure in self.figures))

    @property
    def in_turns(self) -> bool:
        return self.keys[0] in bench_turns.COMPARISONS


@dataclass
class Measured:
    """The results of a part."""
    rounds: dict[str, list[dict[str, Figures]]]  # [Figure.key][round][path]
    facts: Facts
    failed: list[str]
    remark: str = ""
    on_nat: dict[str, float] = field(default_factory=dict)  # Figure.key -> share of connections


HEADLINE = (
    Figure("requests/s over kept connections", "firewall-keepalive", "rate"),
    Figure("new connections/s", "firewall-connections", "rate"),
    Figure("Gbit/s, client sends", "firewall-upload1", "rate", 1),
    Figure("Gbit/s, client receives", "firewall-download1", "rate", 1),
)
PARTS = {
    "firewall": Part(bench.PLAIN, ("haproxy30", "auto", "direct"), (
        *HEADLINE,
        Figure("CPU per request, µs", "firewall-keepalive", "cpu", 1),
        Figure("CPU per connection, µs", "firewall-connections", "cpu"),
        Figure("CPU per GB, client sends, s", "firewall-upload1", "cpu", 2),
        Figure("CPU per GB, client receives, s", "firewall-download1", "cpu", 2)), 5, 5),
    "jobs": Part(bench.PLAIN, ("haproxy30", "auto"), tuple(
        Figure(job.title, f"jobs-{name}", "rate") for name, job in bench_jobs.JOBS.items()), 5, 5),
    # Only with --earlier. The page has the figures of one commit, so these are only printed.
    "earlier": Part(bench.PLAIN, ("auto", "relay"), (
        Figure("nat", "earlier-nat", "rate"),
        Figure("relay", "earlier-connections", "rate")), 4, 3, published=False),
    "paths": Part(bench.PLAIN, ("haproxy30", "nginx", "direct", "relay", "sockmap", "graft",
                                "auto"), (
        Figure("requests/s", "paths-keepalive", "rate"),
        Figure("new connections/s", "paths-connections", "rate"),
        Figure("Gbit/s", "paths-download1", "rate", 1),
        Figure("CPU per GB, s", "paths-download1", "cpu", 2),
        Figure("median latency, µs", "paths-latency", "p50")), 5, 5),
    "udp": Part(bench.PLAIN, ("direct", "masquerade", "nginx", "relay", "auto"), (
        Figure("kept sockets, answers/s", "udp-kept", "rate"),
        Figure("new ports, answers/s", "udp-new", "rate")), 5, 5),
    "memory": Part(bench.PLAIN, ("haproxy30", "nginx", "relay", "sockmap", "graft", "auto"), (
        Figure("bytes per connection", "idle", "memory"),
        Figure("whole program, MiB", "idle", "resident", 1)), 2, 1, ratios=False),
    "tls": Part(bench_tls.TLS, ("haproxy", "layer4-lb"), (
        Figure("full handshakes/s", "full-ecdsa-1.3", "rate"),
        Figure("requests/s over kept connections", "requests", "rate"),
        Figure("Gbit/s, clients receive", "download", "rate", 1)), 6, 1),
    "clients": Part(bench_clients.CLIENTS, ("haproxy30", "auto"), (
        Figure("reloads: requests failed", "reload", "failed"),
        Figure("reloads: kept connections cut", "reload", "cut"),
        Figure("backend killed: requests failed", "killed", "failed"),
        Figure("backend killed: longest request, ms", "killed", "longest"),
        Figure("backend silent: requests failed", "silent", "failed"),
        Figure("backend silent: longest request, ms", "silent", "longest")), 3, 4, ratios=False),
}
# Parts that bench_NAME.py measures and publishes. Their tables may be of a commit of their own.
PROGRAMS = ("shapes", "threads")
TITLES = {"haproxy": "HAProxy 2.6", "haproxy30": "HAProxy 3.0", "nginx": "nginx",
          "direct": "no load balancer", "layer4-lb": "layer4-lb", "masquerade": "nftables"}


# --- writing --------------------------------------------------------------------------------------


def title(path: str) -> str:
    return TITLES.get(path, f"`{path}`")


def spread(values: list[float], digits: int, unit: str = "") -> str:
    """The median with its 95 % interval, or with the extremes if there are too few values."""
    low, high = bench_turns_report.interval(values) or (min(values), max(values))
    return (f"{statistics.median(values):,.{digits}f}{unit} "
            f"({low:,.{digits}f}-{high:,.{digits}f})")


def cells(part: Part, figure: Figure, measured: Measured) -> list[str]:
    """Returns the figure of each path, and then the number of rounds in which all paths ran."""
    rounds = [[one[path][figure.metric] for path in part.paths]
              for one in measured.rounds.get(figure.key, []) if set(part.paths) <= set(one)]
    if not rounds:
        raise RuntimeError(f"{figure.key} has no round with all paths")
    return [spread([one[at] / one[0] for one in rounds], 2, " x") if at and part.ratios
            else spread([one[at] for one in rounds], figure.digits)
            for at in range(len(part.paths))] + [str(len(rounds))]


def markdown(rows: list[list[str]], measured: Measured) -> str:
    """Returns a table with the line that says where its figures come from."""
    lines = [f"| {' | '.join(row)} |" for row in rows]
    lines.insert(1, "|---" + "|---:" * (len(rows[0]) - 1) + "|")
    machine = measured.facts["machine"]
    source = (f"Commit {measured.facts['commit']}, {measured.facts['date']}; {machine['CPU']}; "
              f"Linux {machine['kernel']}.")
    if measured.failed:
        source += f" Measurements that failed and are left out: {len(measured.failed)}."
    return "\n".join([*lines, "", source, ""])


def table(part: Part, measured: Measured) -> str:
    rows = [["", *map(title, part.paths), "rounds"],
            *([figure.title, *cells(part, figure, measured)] for figure in part.figures)]
    if measured.on_nat:
        rows[0].append("on `nat`")
        for row, figure in zip(rows[1:], part.figures):
            row.append(f"{measured.on_nat[figure.key]:.2%}")
    elif len(part.paths) > len(part.figures):
        rows = [list(column) for column in zip(*rows)]
    return markdown(rows, measured) + measured.remark


def headline(measured: Measured) -> str:
    part = PARTS["firewall"]
    reference, *others = map(title, part.paths)
    return markdown([[f"ratio to {reference} (95 % interval)", *others],
                     *([figure.title, *cells(part, figure, measured)[1:-1]]
                       for figure in HEADLINE)], measured)


def udp_remark(part: Part, results: bench_turns.Results) -> str:
    """Says how many questions each path has lost, and which paths the flows of `auto` took."""
    setups = [setup for key in part.keys for setup in results.get(key, [])]
    lost = [f"{title(path)} {count:,}" for path in part.paths
            if (count := bench_turns_report.lost(setups, path))]
    flows = bench_turns_report.counters(setups, "auto")
    shares = [f"`{path}` {count / flows.total():.2%}" for path, count in flows.most_common()]
    return f"Lost answers: {', '.join(lost) or 'none'}. Flows of `auto`: {', '.join(shares)}.\n"


def around_marks(path: str, name: str) -> tuple[str, str]:
    """Returns a page up to `<!-- name: begin -->`, and from `<!-- name: end -->` on."""
    with open(path, encoding="utf-8") as page:
        before, begin, rest = page.read().partition(f"<!-- {name}: begin -->\n")
    _, end, after = rest.partition(f"<!-- {name}: end -->")
    if not end:
        raise RuntimeError(f"{path} has no marks for the table {name}")
    return before + begin, end + after


def publish(path: str, name: str, text: str) -> None:
    before, after = around_marks(path, name)
    with open(path, "w", encoding="utf-8") as page:
        page.write(before + text + after)


def report(opt: Namespace, name: str, text: str, figures: dict[str, object]) -> None:
    """Prints and stores the table of one of PROGRAMS, and publishes it if that was asked for."""
    print("\n" + text)
    with open(os.path.join(opt.out, f"{name}.md"), "w", encoding="utf-8") as out:
        out.write(text)
    with open(os.path.join(opt.out, f"{name}.json"), "w", encoding="utf-8") as out:
        json.dump(figures, out, indent=1)
    if opt.publish:
        publish(PAGE, name, text)


# --- measuring ------------------------------------------------------------------------------------


def selected(name: str, opt: Namespace) -> Part:
    """Returns a part, or the rows that --jobs selects of it. Only whole tables are published."""
    part = PARTS[name]
    if name != "jobs" or not opt.jobs:
        return part
    return replace(part, published=False, figures=tuple(
        figure for figure in part.figures if figure.key.removeprefix("jobs-") in opt.jobs))


def settings(name: str, opt: Namespace) -> Namespace:
    """Returns the options with which bench.py measures a part."""
    part = selected(name, opt)
    return Namespace(**{
        **vars(opt), "out": os.path.join(opt.out, "docs", name), "only": list(part.paths),
        "workloads": part.keys, "turns": part.keys,
        "earlier": opt.earlier if name == "earlier" else None,
        "rounds": max(1, round(part.rounds * opt.rounds / bench.ROUNDS)),
        "seconds": max(1, round(part.seconds * opt.seconds / bench.SECONDS))})


def get_ready(name: str, opt: Namespace) -> None:
    """Raises RuntimeError now for what would keep a part from being written later."""
    part = PARTS[name]
    shutil.rmtree(opt.out, ignore_errors=True)
    bench.get_ready(part.suite, opt.out)
    for path, why in bench.prepare(part.suite, opt, opt.only)[1].items():
        raise RuntimeError(f"{path}: {why}")
    if part.published:
        around_marks(PAGE, name)
    if name == "firewall":
        around_marks(README, "headline")


def measure(part: Part, opt: Namespace) -> Measured:
    if not part.in_turns:
        run, facts, failed = bench.run_tables(part.suite, opt)
        return Measured({key: [{path: cell.figures for path, cell in one[key].items()}
                               for one in run.cells] for key in run.loads}, facts, failed)
    results, facts, failed = bench.run_turns(part.suite, opt)
    measured = Measured({key: [one for setup in setups for one in setup.rounds]
                         for key, setups in results.items()}, facts, failed)
    if setups := results.get("firewall-connections"):
        share = bench_turns_report.on_nat(bench_turns_report.counters(setups, "auto"))[1]
        measured.remark = f"With `auto`, {share} new connections took the path `nat`.\n"
    if bench_turns.COMPARISONS[part.keys[0]].udp:
        measured.remark = udp_remark(part, results)
    measured.on_nat = {
        key: bench_turns_report.on_nat(bench_turns_report.counters(setups, "auto"))[0]
        for key, setups in results.items() if bench_turns.COMPARISONS[key].job}
    return measured


def against_earlier(part: Part, measured: Measured) -> str:
    rows = [["new connections/s", "ratio to the earlier build", "rounds"]]
    for figure in part.figures:
        now, earlier = bench_turns.COMPARISONS[figure.key].paths
        ratios = [one[now][figure.metric] / one[earlier][figure.metric]
                  for one in measured.rounds[figure.key]]
        rows.append([figure.title, spread(ratios, 3, " x"), str(len(ratios))])
    return markdown(rows, measured)


def run_part(name: str, opt: Namespace) -> tuple[str, list[str]]:
    """Measures and publishes a part. Returns its table, and what has failed."""
    part = selected(name, opt)
    measured = measure(part, opt)
    if name == "earlier":
        return against_earlier(part, measured), measured.failed
    text = table(part, measured)
    if part.published:
        publish(PAGE, name, text)
    if name == "firewall":
        publish(README, "headline", headline(measured))
    return text, measured.failed


def main() -> int:
    parser = bench.common_options("Measures the figures of docs/benchmarks.md and of the README, "
                                  "and writes them there.")
    parser.add_argument("--parts", type=bench.one_of([*PARTS, *PROGRAMS]), metavar="NAME,..",
                        help="only these: " + ", ".join([*PARTS, *PROGRAMS]))
    parser.add_argument("--jobs", type=bench.one_of(bench_jobs.JOBS), metavar="NAME,..",
                        help="only these rows of the part `jobs`, printed and not written: "
                             + ", ".join(bench_jobs.JOBS))
    parser.set_defaults(retries=0, settle=1)  # so that the duration is known beforehand
    opt = bench.parse(parser)
    if "earlier" in (opt.parts or ()) and not opt.earlier:
        parser.error("the part `earlier` needs --earlier")
    names = opt.parts or (["jobs"] if opt.jobs else [*PARTS, *PROGRAMS])
    chosen = {name: settings(name, opt) for name in names
              if name in PARTS and (PARTS[name].published or opt.earlier)}
    try:
        for name, own in chosen.items():
            get_ready(name, own)
    except RuntimeError as error:
        sys.exit(f"bench: {error}")
    summary, incomplete = [], []
    for name, own in chosen.items():
        start = time.monotonic()
        try:
            text, failed = run_part(name, own)
        except Exception as error:
            traceback.print_exc()
            text, failed = "", [f"no table: {error!r}"]
        summary += [f"## {name} [{time.monotonic() - start:.0f} s]\n", text,
                    *(f"FAILED: {what}\n" for what in failed)]
        incomplete += [name] if failed else []
    incomplete += [name for name in names
                   if name in PROGRAMS and bench.run_script(f"bench_{name}.py", opt, "--publish")]
    print("\n".join(summary))
    if incomplete:
        print(f"To measure again what has failed, add --parts {','.join(incomplete)}")
    return 1 if incomplete else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
