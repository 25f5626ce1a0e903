# SPDX-License-Identifier: MIT
"""The table of `make bench` and `make bench-balancer`. The pages share its columns among them."""

import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import bench_pages
import bench_turns
from bench_measure import Result
from bench_workloads import Workload

PATH_SHOWN = 0.005  # a path with a smaller share of the flows is left out


@dataclass(frozen=True)
class Row:
    workload: Workload
    theirs: Result
    ours: Result


def is_noise(result: Result) -> bool:
    """
    The host's time includes that of the threads. If it seems less, other programs have used more
    while the idle host was measured than during the turns.
    """
    return (min(result.cpu) <= 0
            or statistics.median(result.cpu) < statistics.median(result.threads))


def ratio(row: Row) -> str:
    """Compares the turns of each round."""
    if is_noise(row.theirs) or is_noise(row.ours):
        return "lost in noise"
    ratios = [ours / theirs for ours, theirs in zip(row.ours.cpu, row.theirs.cpu)]
    return bench_turns.spread(ratios, 2, " x")


def paths(row: Row) -> str:
    shares = {path: count / row.ours.paths.total() for path, count in row.ours.paths.most_common()}
    return ", ".join(f"`{path}` {100 * share:.1f} %" for path, share in shares.items()
                     if share >= PATH_SHOWN)


def median(values: list[float]) -> str:
    return f"{statistics.median(values):,.0f}"


def milliseconds(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2f}"


def both(cell: Callable[[Result], str]) -> Callable[[Row], str]:
    return lambda row: f"{cell(row.theirs)} / {cell(row.ours)}"


COLUMNS: dict[str, Callable[[Row], str]] = {
    "CPU, µs": both(lambda result: "?" if is_noise(result) else median(result.cpu)),
    "ratio": ratio,
    "paths": paths,
    "in threads, µs": both(lambda result: median(result.threads)),
    "median latency, ms": both(lambda result: milliseconds(result.tally["p50"])),
    "99th percentile, ms": both(lambda result: milliseconds(result.tally["p99"])),
    "failed": both(lambda result: f"{result.tally['failed']:,.0f}"),
}
README_COLUMNS, PAGE_COLUMNS = list(COLUMNS)[:3], list(COLUMNS)[3:]


def table(rows: list[Row], columns: Sequence[str] = tuple(COLUMNS)) -> str:
    """The heading names the contestants of the first row. Other rows say where they differ."""
    def title(row: Row) -> str:
        same = (row.theirs.title, row.ours.title) == (rows[0].theirs.title, rows[0].ours.title)
        return row.workload.title + ("" if same else f" ({names(row)})")

    names = both(lambda result: result.title)
    return bench_pages.markdown([[names(rows[0]), *columns],
                                 *([title(row), *(COLUMNS[name](row) for name in columns)]
                                   for row in rows)])
