#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Compares layer4-lb with HAProxy and nginx on this machine, in network namespaces. The exit code is 0
if every workload was measured, however slow it was. docs/benchmarks.md explains the method.
"""

import os

import bench_pages
import bench_run
import bench_table
import bench_tools
from bench_lab import Lab
from bench_table import Row
from bench_workloads import USUAL

PLACES = ((bench_pages.README, "cpu", bench_table.README_COLUMNS),
          (bench_pages.PAGE, "latency", bench_table.PAGE_COLUMNS))


def publish(rows: list[Row]) -> None:
    origin = bench_pages.origin()
    for page, name, columns in PLACES:
        bench_pages.publish(page, name, f"{bench_table.table(rows, columns)}\n{origin}\n")


def main() -> int:
    parser = bench_run.common_options(__doc__)
    parser.add_argument("--trixie", metavar="DIR",
                        help="Debian 13 with HAProxy 3.0, installed if missing; default: in --out")
    parser.add_argument("--publish", action="store_true",
                        help="write the figures into the README and docs/benchmarks.md")
    opt = bench_run.parse(parser)
    if opt.publish:
        if opt.workloads or opt.rate or opt.backends or opt.earlier or opt.only != ["auto"]:
            parser.error("only the usual workloads and contestants are published")
        opt.workloads = list(USUAL)
    opt.workers = opt.workers or 1
    with Lab(opt.seconds) as lab:
        opt.haproxy = opt.haproxy or bench_tools.trixie_haproxy(
            os.path.abspath(opt.trixie or os.path.join(opt.out, "trixie")))
        rows = bench_run.run(lab, bench_run.lineups(opt), opt)
    if opt.publish:
        publish(rows)
    return 0


if __name__ == "__main__":
    bench_tools.run_main(main)
