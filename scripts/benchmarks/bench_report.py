# SPDX-License-Identifier: MIT
"""
Turns the measurements of a run into the report, in Markdown. A ratio is computed within each round,
where both figures were measured under the same conditions. The report shows the median of these
ratios. This module uses only the measurements of the run. It must never drop a path or a round that
has bad results.
"""

import statistics
from typing import TypedDict

import bench_net
from bench_loads import Cell, Load
from bench_peers import Peer

LOUD = 0.03  # share of the machine other programs may use during a measurement

Cells = list[dict[str, dict[str, Cell]]]  # [round][workload][path]
Goal = tuple[str, str, str, str, float]  # see Judged


class Facts(TypedDict):
    """Facts about the run that the report shows."""
    date: str
    rounds: int
    seconds: int
    commit: str
    machine: dict[str, object]
    sysctls: dict[str, str]


EARLIER = "-earlier"  # suffix of a path's name: the same path with the build of --earlier
BARE_GOAL = 0.88  # new connections on the path nat without a firewall, as a ratio to `direct`


class Judged:
    """
    The paths of layer4-lb, what they are compared with, and the goals. A goal is (path, workload,
    metric, reference, bound). The bound is a ratio to the reference, or the figure itself when the
    reference is "-".
    """

    def __init__(self, ours: tuple[str, ...], references: tuple[str, ...], rivals: tuple[str, ...],
                 goals: tuple[Goal, ...]) -> None:
        self.ours, self.references, self.rivals, self.goals = ours, references, rivals, goals


PLAIN = Judged(("relay", "sockmap", "graft", "nat", "auto"), ("haproxy30", "direct"), (
    "haproxy30", "haproxy30s", "haproxy26", "haproxy26s", "nginx",
), (
    ("relay", "keepalive", "rate", "haproxy30", 0.95),
    ("relay", "upload1", "cpu", "haproxy30", 1.05),
    ("relay", "download1", "cpu", "haproxy30", 1.05),
    ("relay", "upload8", "cpu", "haproxy30", 1.05),
    ("relay", "download8", "cpu", "haproxy30", 1.05),
    ("sockmap", "keepalive", "rate", "haproxy30", 1.0),
    ("sockmap", "upload1", "cpu", "haproxy30", 1.0),
    ("sockmap", "download1", "cpu", "haproxy30", 1.0),
    ("sockmap", "upload8", "cpu", "haproxy30", 1.0),
    ("sockmap", "download8", "cpu", "haproxy30", 1.0),
    ("graft", "keepalive", "rate", "direct", 0.9),
    ("graft", "keepalive", "rate", "haproxy30", 1.6),
    ("graft", "keepalive", "cpu", "direct", 1.1),
    ("graft", "upload1", "cpu", "direct", 1.15),
    ("graft", "download1", "cpu", "direct", 1.15),
    ("graft", "upload8", "cpu", "direct", 1.15),
    ("graft", "download8", "cpu", "direct", 1.15),
    *((path, *goal) for path in ("nat", "auto") for goal in (
        ("connections", "rate", "haproxy30", 1.75),
        ("connections", "rate", "direct", BARE_GOAL),
        ("connections", "cpu", "direct", 1 / BARE_GOAL),
        ("keepalive", "rate", "direct", 0.93),
        ("few-ports", "slow", "-", 0))),
    ("auto", "keepalive", "rate", "relay", 1.0),
    ("auto", "upload1", "cpu", "relay", 1.0),
    ("auto", "download1", "cpu", "relay", 1.0),
    ("relay", "idle", "memory", "-", 2048),
    ("sockmap", "idle", "memory", "-", 2048),
    ("graft", "idle", "memory", "-", 2048),
    ("auto", "idle", "memory", "-", 2048),
))


class Run:
    """The results of a run. Paths and workloads have the order of the report."""

    def __init__(self, peers: dict[str, Peer], loads: dict[str, Load], cells: Cells,
                 judged: Judged = PLAIN) -> None:
        self.peers, self.loads, self.cells, self.judged = peers, loads, cells, judged

    def measured(self, load: str, peer: str) -> list[Cell]:
        return [rnd[load][peer] for rnd in self.cells if peer in rnd.get(load, {})]

    def series(self, load: str, peer: str, metric: str) -> list[float]:
        return [cell.figures[metric] for cell in self.measured(load, peer)
                if metric in cell.figures]

    def ratios(self, load: str, peer: str, metric: str, reference: str) -> list[float]:
        out = []
        for rnd in self.cells:
            pair = rnd.get(load, {})
            mine, theirs = (pair[key].figures.get(metric) if key in pair else None
                            for key in (peer, reference))
            if mine is not None and theirs:
                out.append(mine / theirs)
        return out


def spread(values: list[float], digits: int) -> str:
    """'median (min-max)'; the extremes are left out where there is only one value."""
    if not values:
        return "-"
    middle = f"{statistics.median(values):,.{digits}f}"
    if len(values) == 1:
        return middle
    return f"{middle} ({min(values):,.{digits}f}-{max(values):,.{digits}f})"


def table(run: Run, key: str) -> list[str]:
    load = run.loads[key]
    references = [ref for ref in run.judged.references
                  if run.series(key, ref, next(iter(load.metrics)))]
    head = ["path"]
    for heading, unit, _digits, _more in load.metrics.values():
        head.append(f"{heading}, {unit}" if unit else heading)
        head += [f"x {run.peers[ref].title.split(' (')[0]}" for ref in references]
    lines = ["| " + " | ".join(head) + " |", "|---" + "|---:" * (len(head) - 1) + "|"]
    for name, peer in run.peers.items():
        if not any(run.series(key, name, metric) for metric in load.metrics):
            continue
        row = [peer.title]
        for metric, (_heading, _unit, digits, _more) in load.metrics.items():
            row.append(spread(run.series(key, name, metric), digits))
            row += [spread(run.ratios(key, name, metric, ref), 2) for ref in references]
        lines.append("| " + " | ".join(row) + " |")
    return lines


def carried(run: Run) -> list[str]:
    """
    Returns a table with the share of bytes in connections that left `relay`, for each path of
    layer4-lb whose connections may leave it.
    """
    names = [name for name in run.judged.ours if name in run.peers and run.peers[name].chooses]
    lines = ["| workload | " + " | ".join(run.peers[name].title for name in names) + " |",
             "|---" + "|---:" * len(names) + "|"]
    for key in run.loads:
        row = []
        for name in names:
            shares = [1 - cell.carriers.get("relay", 0) / sum(cell.carriers.values())
                      for cell in run.measured(key, name) if sum(cell.carriers.values())]
            row.append(f"{statistics.median(shares):.0%}" if shares else "-")
        lines.append(f"| {key} | " + " | ".join(row) + " |")
    return lines if names else []


def against_earlier(run: Run) -> list[str]:
    """
    Returns one row for each workload and metric: each path as a ratio to the same path of the
    earlier build.
    """
    names = [name for name in run.judged.ours if name + EARLIER in run.peers]
    lines = ["| workload | " + " | ".join(run.peers[name].title for name in names) + " |",
             "|---" + "|---:" * len(names) + "|"]
    for key, load in run.loads.items():
        for metric, (heading, *_) in load.metrics.items():
            row = [spread(run.ratios(key, name, metric, name + EARLIER), 3) for name in names]
            lines.append(f"| {key}, {heading} | " + " | ".join(row) + " |")
    return lines if names else []


def losses(run: Run) -> list[str]:
    """One sentence for each figure in which a path of ours is behind another load balancer."""
    out = []
    for key, load in run.loads.items():
        for metric, (heading, _unit, _digits, more) in load.metrics.items():
            for ours in run.judged.ours:
                behind = []
                for rival in run.judged.rivals:
                    ratios = run.ratios(key, ours, metric, rival)
                    if not ratios:
                        continue
                    middle = statistics.median(ratios)
                    if middle >= 1 if more else middle <= 1:
                        continue
                    always = max(ratios) < 1 if more else min(ratios) > 1
                    behind.append(f"{middle:.2f} x {run.peers[rival].title}"
                                  + ("" if always else " (not in every round)"))
                if behind:
                    out.append(f"{key}, {heading}: {ours} at {'; '.join(behind)}")
    return out


def goals(run: Run) -> list[tuple[str, str, bool]]:
    """Rows (sentence, figure, met) for every goal this run has figures for."""
    out = []
    for ours, key, metric, reference, bound in run.judged.goals:
        if key not in run.loads or ours not in run.peers:
            continue
        heading, _unit, _digits, more = run.loads[key].metrics[metric]
        if reference == "-":
            values = run.series(key, ours, metric)
            what = f"{ours}: {heading} on {key} at most {bound}"
        else:
            values = run.ratios(key, ours, metric, reference)
            name = run.peers[reference].title if reference in run.peers else reference
            what = (f"{ours}: {heading} on {key} at {'least' if more else 'most'} "
                    f"{bound:.2f} x {name}")
        if values:
            middle = statistics.median(values)
            met = middle >= bound if more else middle <= bound
            out.append((what, spread(values, 0 if reference == "-" else 2), met))
    return out


def doubts(run: Run) -> list[str]:
    """Returns sentences on what makes the figures of this run less reliable."""
    cells = [(rnd, key, name, cell.figures) for rnd, loads in enumerate(run.cells, 1)
             for key, peers in loads.items() for name, cell in peers.items()]
    out = []
    loud = [f"round {rnd} {key}/{name} {cell['foreign']:.0%}" for rnd, key, name, cell in cells
            if cell["foreign"] > LOUD]
    if loud:
        out.append(f"other programs used more than {LOUD:.0%} of the machine in {len(loud)} of "
                   f"{len(cells)} measurements: {', '.join(loud[:6])}"
                   + (" ..." if loud[6:] else ""))
    stolen = sum(cell["steal"] for *_, cell in cells)
    wall = sum(cell["wall"] for *_, cell in cells)
    if wall and stolen / wall > 0.01:
        out.append(f"the hypervisor took {stolen / wall:.1%} of a core away during the run")
    dropped = [f"{key}/{name}" for _, key, name, cell in cells if cell["dropped"]]
    if dropped:
        out.append("connections were dropped by a full queue or TIME_WAIT table in: "
                   + ", ".join(sorted(set(dropped))))
    if len(run.cells) < 3:
        out.append(f"only {len(run.cells)} round(s): there is no spread to judge a ratio by")
    return out


def markdown(run: Run, facts: Facts, skipped: dict[str, str], failed: list[str]) -> str:
    """The report without its appendix."""
    lines = [f"Measured {facts['date']}, layer4-lb {facts['commit']}: {facts['rounds']} "
             f"interleaved rounds of {facts['seconds']} s, median (lowest-highest). GB is 10^9 "
             "bytes.", ""]
    lines += [f"- {key}: {value}" for key, value in facts["machine"].items()]
    for key, load in run.loads.items():
        if any(run.series(key, name, metric) for name in run.peers for metric in load.metrics):
            lines += ["", f"### {load.title}", "", *table(run, key)]
    choice = carried(run)
    if choice:
        lines += ["", "### Share of bytes in flows that left relay", "", *choice]
    change = against_earlier(run)
    if change:
        lines += ["", "### Ratio to the earlier build", "", *change]
    reached = goals(run)
    if reached:
        lines += ["", "### Goals", "", "| goal | measured | |", "|---|---:|---|"]
        lines += [f"| {what} | {value} | {'met' if met else 'missed'} |"
                  for what, value, met in reached]
    if any(name in run.peers for name in run.judged.ours):
        behind = losses(run)
        lines += ["", "### Where layer4-lb is behind", ""]
        lines += [f"- {line}" for line in behind] or ["- nowhere in this run"]
    notes = doubts(run) + [f"{name} was skipped: {why}" for name, why in skipped.items()]
    notes += [f"FAILED: {what}" for what in failed]
    if notes:
        lines += ["", "### Notes on this run", ""] + [f"- {note}" for note in notes]
    return "\n".join(lines) + "\n"


def appendix(run: Run, facts: Facts, seconds: int) -> str:
    """Returns the appendix with the exact commands and configurations."""
    lines = ["", "## Commands and configurations", "",
             "System settings in all three namespaces, and congctl on every route:", "",
             "```", *(f"{key} = {value}" for key, value in facts["sysctls"].items()), "```"]
    if "few-ports" in run.loads:
        first, last = bench_net.LB_PORTS
        lines += ["", f"In `few-ports` net.ipv4.ip_local_port_range is {first} {last} in the load "
                  "balancer's namespace."]
    some = next(iter(run.peers.values()))
    lines += ["", "Clients:", "", "```"]
    lines += [f"{key}: " + " ".join(load.command(some.target(load.service), seconds))
              for key, load in run.loads.items()] + ["```"]
    for peer in run.peers.values():
        if peer.text:
            lines += ["", f"{peer.title} ({peer.version}):", "", "```", peer.text.rstrip(), "```"]
        usual = peer.text.splitlines()
        changed = [line for line in peer.few_ports_text().splitlines() if line not in usual]
        if changed and "few-ports" in run.loads:
            lines += ["", "In `few-ports` it has this line:", "", "```", *changed, "```"]
    return "\n".join(lines) + "\n"
