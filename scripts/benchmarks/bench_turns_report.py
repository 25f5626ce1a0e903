# SPDX-License-Identifier: MIT
"""
Turns the rounds of bench_turns into Markdown: summary() with the goals, and markdown() with every
figure. A ratio is the median of the ratios within each round. This module uses only the
measurements of the run, and all of them.
"""

import math
import statistics
from collections import Counter

import bench_hosts
import bench_report
from bench_peers import Peer
from bench_report import Facts
from bench_turns import COMPARISONS, Results, Setup


def series(setups: list[Setup], path: str, metric: str) -> list[float]:
    return [slices[path][metric] for setup in setups for slices in setup.rounds]


def ratios(setups: list[Setup], path: str, metric: str, reference: str) -> list[float]:
    return [mine / theirs for mine, theirs in zip(series(setups, path, metric),
                                                  series(setups, reference, metric))]


def interval(values: list[float]) -> tuple[float, float] | None:
    """
    Returns two of the values between which the true median lies with a probability of at least
    95 %, whatever their distribution is (sign test). Fewer than six values give none.
    """
    count = len(values)
    rank = ways = 0
    while 40 * (ways := ways + math.comb(count, rank)) <= 2**count:
        rank += 1
    ranked = sorted(values)
    return (ranked[rank - 1], ranked[-rank]) if rank else None


def with_interval(values: list[float]) -> str:
    bounds = interval(values)
    middle = f"{statistics.median(values):.3f}"
    return f"{middle} ({min(bounds):.3f}-{max(bounds):.3f})" if bounds else middle


def verdict(values: list[float], least: float) -> str:
    word = "met" if statistics.median(values) >= least else "missed"
    bounds = interval(values)
    if not bounds:
        return word + ", too few rounds"
    return word + ", within the noise" if bounds[0] < least <= bounds[1] else word


def counters(setups: list[Setup], path: str) -> Counter[str]:
    total: Counter[str] = Counter()
    for setup in setups:
        total.update(setup.connections[path])
    return total


def on_nat(counted: Counter[str]) -> tuple[float, str]:
    """Returns the share of the connections that took the path nat, as a number and as text."""
    share = counted["nat"] / counted.total()
    return share, f"{share:.2%} of {counted.total():,}"


def lost(setups: list[Setup], path: str) -> int:
    return round(sum(series(setups, path, "lost")))


def name_of(peer: Peer) -> str:
    return peer.title.split(" (")[0]


def goals(results: Results, peers: dict[str, Peer]) -> list[str]:
    lines = []
    for key, setups in results.items():
        comparison = COMPARISONS[key]
        ours = comparison.paths[0]
        where = "firewall" if comparison.firewall else "bare host"
        where += f", {comparison.job.title}" if comparison.job else ""
        where += f", {comparison.workload}" if comparison.udp else ""
        for path, wanted in ((ours, comparison.goals), ("relay", comparison.relay_goals)):
            for reference, least in wanted.items():
                values = ratios(setups, path, "rate", reference)
                lines.append(f"| `{path}`, {where}: at least {least:.2f} x "
                             f"{name_of(peers[reference])} | {with_interval(values)} | "
                             f"{len(values)} | {verdict(values, least)} |")
        if comparison.nat_goal:
            share, text = on_nat(counters(setups, ours))
            lines.append(f"| `{ours}`, {where}: at least {comparison.nat_goal:.0%} on `nat` | "
                         f"{text} | | {'met' if share >= comparison.nat_goal else 'missed'} |")
    if not lines:
        return []
    return ["| goal for the rate | median (95 % interval) | rounds | |",
            "|---|---:|---:|---|", *lines, ""]


def summary(results: Results, peers: dict[str, Peer], facts: Facts) -> str:
    return "\n".join([
        f"Measured {facts['date']} with layer4-lb {facts['commit']}.",
        f"Machine: {facts['machine']['CPU']}; Linux {facts['machine']['kernel']}.", "",
        *goals(results, peers)])


def details(key: str, setups: list[Setup], peers: dict[str, Peer]) -> list[str]:
    comparison = COMPARISONS[key]
    load = comparison.load
    ours, *references = comparison.paths
    headings = {metric: f"{heading}, {unit}" if unit else heading
                for metric, (heading, unit, *_) in load.metrics.items()}
    lines = [f"### `{key}`", "",
             f"{load.title}: {sum(len(setup.rounds) for setup in setups)} rounds with slices of "
             f"{comparison.slice_seconds} s.", "",
             f"| median (lowest-highest) | {' | '.join(headings.values())} |",
             "|---" + "|---:" * len(headings) + "|"]
    for path in comparison.paths:
        cells = [bench_report.spread(series(setups, path, metric), digits)
                 for metric, (_heading, _unit, digits, _more) in load.metrics.items()]
        lines.append(f"| {peers[path].title} | {' | '.join(cells)} |")
    lines += ["", f"| `{ours}` | median (95 % interval) | lowest-highest | median of each set-up |",
              "|---|---:|---:|---:|"]
    for metric, heading in headings.items():
        for reference in references:
            values = ratios(setups, ours, metric, reference)
            each = (statistics.median(ratios([setup], ours, metric, reference)) for setup in setups)
            lines.append(f"| {heading}, x {name_of(peers[reference])} | {with_interval(values)} | "
                         f"{min(values):.2f}-{max(values):.2f} | "
                         f"{', '.join(f'{value:.3f}' for value in each)} |")
    notes = []
    for path in comparison.paths:
        if peers[path].chooses:
            words = ", ".join(f"`{word}` {count:,}"
                              for word, count in counters(setups, path).most_common())
            notes.append(f"- Connections of {peers[path].title}: {words}.")
    if comparison.udp:
        notes.append("- Questions without an answer: " + ", ".join(
            f"{path} {lost(setups, path):,}" for path in comparison.paths) + ".")
    if comparison.firewall:
        notes.append("- Most conntrack entries at the end of a set-up: " + ", ".join(
            f"{path} {max(setup.conntrack[path] for setup in setups):,}"
            for path in comparison.paths) + ".")
    return [*lines, "", *notes, ""] if notes else [*lines, ""]


def doubts(results: Results) -> list[str]:
    """Returns sentences on what makes the figures of this run less reliable."""
    out = []
    for key, setups in results.items():
        if (foreign := max(setup.foreign for setup in setups)) > bench_report.LOUD:
            out.append(f"{key}: other programs used up to {foreign:.0%} of the machine")
        if (steal := max(setup.steal for setup in setups)) > 0.01:
            out.append(f"{key}: the hypervisor took up to {steal:.1%} of a core away")
        if dropped := sum(setup.dropped for setup in setups):
            out.append(f"{key}: a full queue or TIME_WAIT table dropped {dropped} connections")
    return out


def markdown(results: Results, peers: dict[str, Peer], facts: Facts, skipped: dict[str, str],
             failed: list[str]) -> str:
    """The report without its summary and its appendix."""
    lines = [f"Measured {facts['date']}, layer4-lb {facts['commit']}.", "",
             *(f"- {key}: {value}" for key, value in facts["machine"].items()),
             f"- layer4-lb runs as user {bench_hosts.USER} with "
             + ", ".join(bench_hosts.capabilities()), ""]
    for key, setups in results.items():
        lines += details(key, setups, peers)
    notes = doubts(results) + [f"{name} was skipped: {why}" for name, why in skipped.items()]
    notes += [f"FAILED: {what}" for what in failed]
    if notes:
        lines += ["### Notes on these turns", "", *(f"- {note}" for note in notes), ""]
    return "\n".join(lines)


def appendix(results: Results, peers: dict[str, Peer]) -> str:
    """Returns the firewall's rules and the configurations."""
    texts = {"The firewall": bench_hosts.RULES,
             **{peer.title: peer.text for peer in peers.values() if peer.text}}
    for key in results:
        comparison = COMPARISONS[key]
        if comparison.job or comparison.udp:
            case = comparison.job.title if comparison.job else comparison.workload
            texts |= {f"{peers[path].title}, {case}": comparison.given_to(peers[path]).text
                      for path in comparison.paths if peers[path].text}
    return "\n## Configurations\n" + "".join(f"\n{title}:\n\n```\n{text.rstrip()}\n```\n"
                                             for title, text in texts.items())
