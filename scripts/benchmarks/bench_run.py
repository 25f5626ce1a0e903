# SPDX-License-Identifier: MIT
"""What `make bench` and `make bench-balancer` have in common: options, the run and its report."""

import argparse
import dataclasses
import json
import os
import shlex
import sys
import time

import bench_measure
import bench_pages
import bench_table
import bench_tools
from bench_contestants import Contestant, Haproxy, Layer4Lb, Nginx
from bench_net import ROOT
from bench_table import Row
from bench_workloads import BACKENDS_MAX, USUAL, WORKLOADS, Workload

ACCELERATIONS = ("auto", "relay", "sockmap", "graft", "nat")
RATE_MAX, SECONDS_MAX = 100000, 60


def common_options(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--workloads", type=bench_tools.one_of(WORKLOADS), metavar="NAME,..",
                        help=f"default: {', '.join(USUAL)}; "
                             f"also: {', '.join(name for name in WORKLOADS if name not in USUAL)}")
    parser.add_argument("--rate", type=int, help="a second, in place of each workload's own")
    parser.add_argument("--backends", type=int, help="in place of each workload's own number")
    parser.add_argument("--only", type=bench_tools.one_of(ACCELERATIONS), default=["auto"],
                        metavar="PATH,..", help="values of `acceleration`; default: auto")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5, help="scales the length of a turn")
    parser.add_argument("--workers", type=int, default=0,
                        help="threads of each program; default: one for each core that it has")
    parser.add_argument("--haproxy", type=shlex.split, metavar="COMMAND", help="another HAProxy")
    parser.add_argument("--program", default=os.path.join(ROOT, "build", "layer4-lb"))
    parser.add_argument("--earlier", metavar="PROGRAM",
                        help="another build of layer4-lb, to compare with in the same run")
    parser.add_argument("--out", default=os.path.join(ROOT, "build", "bench"),
                        help="the folder for report.md and report.json")
    return parser


def parse(parser: argparse.ArgumentParser) -> argparse.Namespace:
    opt = parser.parse_args()
    for name, least, most in (("rate", 1, RATE_MAX), ("backends", 1, BACKENDS_MAX),
                              ("rounds", 1, 1000), ("seconds", 0.1, SECONDS_MAX),
                              ("workers", 0, 256)):
        if getattr(opt, name) is not None and not least <= getattr(opt, name) <= most:
            parser.error(f"--{name} is from {least} to {most}")
    opt.only = list(dict.fromkeys(opt.only or ["auto"]))
    return opt


def lineups(opt: argparse.Namespace) -> list[tuple[Workload, list[Contestant]]]:
    """
    Returns each workload with its contestants, the reference first. Without nginx, UDP is left
    out, unless --workloads names it.
    """
    haproxy = Haproxy(opt.haproxy or ["haproxy"], opt.workers)
    ours = [Layer4Lb(opt.program, path, opt.workers,
                     "layer4-lb" if path == "auto" else f"layer4-lb on `{path}`")
            for path in opt.only]
    if opt.earlier:
        ours.append(Layer4Lb(opt.earlier, opt.only[0], opt.workers, "earlier build"))
    changes = {key: getattr(opt, key) for key in ("rate", "backends") if getattr(opt, key)}
    found = []
    for name in opt.workloads or USUAL:
        workload = dataclasses.replace(WORKLOADS[name], **changes)
        try:
            reference: Contestant = Nginx(opt.workers) if workload.is_udp else haproxy
            found.append((workload, [reference, *ours]))
        except bench_tools.Unavailable as why:
            if opt.workloads:
                raise
            print(f"{name} is left out: {why}", file=sys.stderr)
    return found


def run(venue: bench_measure.Venue, chosen: list[tuple[Workload, list[Contestant]]],
        opt: argparse.Namespace) -> list[Row]:
    """Measures, and reports. A failure ends the run, but the rows before it are reported."""
    rows: list[Row] = []
    try:
        for workload, contestants in chosen:
            start = time.monotonic()
            theirs, *ours = bench_measure.measure(venue, contestants, workload, opt.rounds)
            earlier = ours.pop() if opt.earlier else None
            rows += [Row(workload, theirs, result) for result in ours]
            rows += [Row(workload, earlier, ours[0])] if earlier else []
            print(f"{workload.title}: {bench_table.ratio(Row(workload, theirs, ours[0]))} "
                  f"[{time.monotonic() - start:.0f} s]", file=sys.stderr)
    finally:
        if rows:
            report(rows, opt.out)
    return rows


def report(rows: list[Row], out: str) -> None:
    origin = bench_pages.origin()
    warnings = dict.fromkeys(line for row in rows for line in row.ours.warnings)
    text = (f"{bench_table.table(rows)}\n{origin}\n"
            + "".join(f"layer4-lb has warned: {line}\n" for line in warnings))
    print("\n" + text, end="")
    os.makedirs(out, exist_ok=True)
    with open(os.path.join(out, "report.md"), "w", encoding="utf-8") as file:
        file.write(text)
    with open(os.path.join(out, "report.json"), "w", encoding="utf-8") as file:
        json.dump({"origin": origin, "rows": rows}, file, indent=1, default=vars)
