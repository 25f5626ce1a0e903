# SPDX-License-Identifier: MIT
"""Turns the record of a run into tables."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence

from bench_net import BACKEND, LB
from field_net import TIMERS
from field_plan import Job, size_name
from field_results import FAULTS, Record, Stage, compare, quantile

Rows = Iterator[Sequence[object]]
Times = dict[str, list[float]]  # by contestant
SHOWN = 30  # incidents and warnings


def table(title: str, rows: Rows) -> str:
    """The first row is the heading. A table without other rows is left out."""
    cells = [[str(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in cells]
    return "\n".join(["", title, *lines, ""]) if len(lines) > 1 else ""


def grouped(record: Record, name: Callable[[Stage, Job], str]) -> Iterator[tuple[str, Times]]:
    """Yields the times of the complete transfers, for each name and size."""
    groups: dict[tuple[str, int], Times] = defaultdict(lambda: defaultdict(list))
    for tally in record.tallies:
        for job, outcome, ms, _, _ in tally.results:
            if outcome == "ok":
                groups[name(tally.stage, job), job.size][tally.contestant].append(ms)
    for (group, size), found in sorted(groups.items()):
        yield f"{group} {size_name(size)}", found


def by_program(stage: Stage, job: Job) -> str:
    return f"{job.service.program} {stage.distance}"


def by_rule(stage: Stage, job: Job) -> str:
    return f"{job.service.name} {stage.distance} {stage.congestion} {job.direction}"


def counts(record: Record) -> Rows:
    yield "", "", "transfers", *FAULTS, "timeouts", "loss probes", "delayed ACKs"
    for t in record.tallies:
        yield (" ".join(t.stage), t.contestant, len(t.results), *map(t.count, FAULTS),
               *("+".join(str(t.timers[timer, role]) for role in (t.stage.distance, LB, BACKEND))
                 for timer in TIMERS))


def times(record: Record) -> Rows:
    contestants = list(dict.fromkeys(t.contestant for t in record.tallies))
    yield "", *contestants
    for name, found in grouped(record, by_program):
        yield name, *(f"{quantile(ms, 0.5).value:.1f} / {quantile(ms, 0.999).value:.0f} ({len(ms)})"
                      if ms else "-" for ms in map(found.get, contestants))


def comparison(found: Times, contestant: str, share: float) -> tuple[str, str]:
    ratio, verdict = compare(found[contestant], found["relay"], share)
    return f"{ratio.value:.2f} ({ratio.low:.2f}-{ratio.high:.2f})", verdict


def auto_and_relay(record: Record) -> Rows:
    yield "", "median", "", "99.9th percentile", ""
    for name, found in grouped(record, by_program):
        if "auto" in found and "relay" in found:
            yield name, *comparison(found, "auto", 0.5), *comparison(found, "auto", 0.999)


def slower(record: Record) -> Rows:
    """A fast rule can hide a slow one in the sum, so each is also compared alone."""
    yield "", "", "percentile", "ms", "relay", "ratio"
    for name, found in grouped(record, by_rule):
        for contestant in [c for c in found if c != "haproxy" and "relay" in found]:
            for share in (0.5, 0.9, 0.99):
                ratio, verdict = comparison(found, contestant, share)
                if verdict == "SLOWER":
                    yield (name, contestant, round(100 * share), *(
                        f"{quantile(found[c], share).value:.1f}" for c in (contestant, "relay")),
                        ratio)
                    break


def listed(counted: Counter[str]) -> str:
    return ", ".join(f"{word} {count}" for word, count in counted.most_common() if count)


def paths(record: Record) -> Rows:
    yield "", "rule", "last path", "why on sockets", "ends other than done"
    rows: dict[tuple[str, str], list[Counter[str]]] = defaultdict(
        lambda: [Counter(), Counter(), Counter()])
    for flow, count in record.flows.items():
        carriers, whys, reasons = rows[flow.contestant, flow.rule.partition("-")[2]]
        carriers[flow.carrier] += count
        whys[flow.why] += count * (flow.carrier in ("relay", "sockmap"))
        reasons[flow.reason] += count * (flow.reason != "done")
    for key, columns in sorted(rows.items()):
        yield *key, *map(listed, columns)


def carried(record: Record) -> Rows:
    carriers = ("nat", "graft", "sockmap", "relay")
    yield "", *carriers
    for contestant in sorted({contestant for contestant, _ in record.carried}):
        yield contestant, *(record.carried[contestant, path] // 10**6 for path in carriers)


def first_of(title: str, lines: list[str]) -> str:
    return "\n".join(["", f"{title}: {len(lines)}", *lines[:SHOWN], ""]) if lines else ""


def render(record: Record) -> str:
    return "".join([
        table("Counts; timers as client+load balancer+backend", counts(record)),
        table("Milliseconds: median / 99.9th percentile (samples); below 1000 samples that "
              "percentile is the maximum", times(record)),
        table("Time of auto, divided by that of relay (90 % interval)", auto_and_relay(record)),
        table("Single rules that are slower than relay beyond the noise", slower(record)),
        table("Flows in the access log", paths(record)),
        table("Megabytes on each path", carried(record)),
        first_of("Warnings", record.warnings),
        first_of("Faults", record.incidents),
        f"\nlayer4-lb served {record.served()} transfers, and grafted {record.grafted_midway()} "
        "in mid-transfer.\n"])


def samples(record: Record) -> Iterator[str]:
    """Yields a line of CSV for each transfer."""
    yield "host,distance,congestion,contestant,program,rule,direction,size,outcome,ms,port\n"
    for t in record.tallies:
        for job, outcome, ms, port, _ in t.results:
            yield ",".join([*t.stage, t.contestant, *job.service, job.direction,
                            f"{job.size},{outcome},{ms:.3f},{port}\n"])
