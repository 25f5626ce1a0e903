# SPDX-License-Identifier: MIT
"""Finds where our clients have fared worse than HAProxy's, and whether that is accepted."""

import math
import statistics
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from parity_client import (ARRIVAL, CORRUPT, CUT, HUNG, OUTCOMES, SERVED, SETTLE_SECONDS, TRAFFIC,
                           WARM_SECONDS, Noticed)
from parity_site import EVENT_AFTER_SECONDS, INTERVALS, Observed
from parity_story import VALUES, Story

ACCEPTED = Path(__file__).with_name("accepted.toml")
LATE, SEGMENTS, PATH = "late", "segments", "path"
WORDS = {**VALUES, "who": ("client", "bystander"), "traffic": (ARRIVAL, *TRAFFIC),
         "harm": (CUT, HUNG, LATE, SEGMENTS, PATH)}
# Arrivals fail behind every proxy during these events, and chance decides how many. Ours may fail
# for so many seconds longer than HAProxy's.
GRACE_SECONDS = {"crash": 1, "backend-restarts": 1, "backend-vanishes": 1, "rollback": 2, "stop": 2}
# After a flush of conntrack, ufw drops the answer to the one request that is under way.
FLUSH_SECONDS = 0.1
FIRST_TIMEOUT_SECONDS = 0.5  # TCP_RTO_MIN, and what the kernel's coarse timers add
LAST_ARRIVALS = 15  # show how the bystanders are served in the end
LEAST_ARRIVALS = 3  # fewer may all be those that renew a lease


class Difference(NamedTuple):
    who: str
    traffic: str
    harm: str
    detail: str

    def __str__(self) -> str:
        return f"who={self.who} traffic={self.traffic} harm={self.harm}: {self.detail}"


class Accepted(NamedTuple):
    name: str
    reason: str
    when: list[dict[str, list[str]]]  # alternatives, in each of which all kinds must match

    def covers(self, story: Story, difference: Difference) -> bool:
        facts = story._asdict() | difference._asdict()
        return any(all(facts[kind] in words for kind, words in case.items()) for case in self.when)


def read_case(text: str) -> dict[str, list[str]]:
    """Raises ValueError for a case that names an unknown word, or no harm."""
    case = {kind: words.split(",") for kind, _, words in (t.partition("=") for t in text.split())}
    if "harm" not in case or any(not set(case[kind]) <= set(WORDS.get(kind, ())) for kind in case):
        raise ValueError(f"{ACCEPTED.name} has a wrong case: {text}")
    return case


def read_accepted() -> list[Accepted]:
    return [Accepted(name, entry["reason"], list(map(read_case, entry["when"])))
            for name, entry in tomllib.loads(ACCEPTED.read_text(encoding="utf-8")).items()]


def arrivals(noticed: list[Noticed]) -> list[Noticed]:
    return sorted((n for n in noticed if n.traffic == ARRIVAL), key=lambda n: n.began)


def check_control(theirs: Observed) -> None:
    """A story in which HAProxy does not work before the event would hide our faults."""
    for noticed in theirs.clients + theirs.bystanders:
        when = noticed.began + (noticed.failed_after if noticed.traffic != ARRIVAL else 0)
        if noticed.outcome != SERVED and when < EVENT_AFTER_SECONDS / 2:
            raise RuntimeError(f"HAProxy fails before the event: {noticed.traffic}: "
                               f"{noticed.detail}")


def is_late(ours: float, theirs: float, slack: float) -> bool:
    """
    Chance can cost one more retransmission. TCP doubles its timer, so that takes as long as all
    before it and the first timeout together: a wait of 3.1 s becomes one of 6.6 s.
    """
    return ours > theirs + max(slack, theirs + FIRST_TIMEOUT_SECONDS)


def compare_lasting(who: str, ours: list[Noticed], theirs: list[Noticed],
                    slack: float) -> Iterator[Difference]:
    reference = {n.traffic: n for n in theirs}
    for mine in (n for n in ours if n.traffic != ARRIVAL):
        other = reference[mine.traffic]
        if mine.outcome == CORRUPT or OUTCOMES.index(mine.outcome) > OUTCOMES.index(other.outcome):
            yield Difference(who, mine.traffic, mine.outcome,
                             f"port {mine.port}, {mine.detail}; HAProxy's was {other.outcome}")
        elif mine.outcome == other.outcome == SERVED and is_late(mine.wait, other.wait, slack):
            yield Difference(who, mine.traffic, LATE, f"port {mine.port} waited {mine.wait:.1f} s, "
                                                      f"HAProxy's {other.wait:.1f} s")


def compare_arrivals(who: str, ours: list[Noticed], theirs: list[Noticed], interval: float,
                     grace: float, slack: float) -> Iterator[Difference]:
    def at_least(harm: str, noticed: list[Noticed]) -> list[Noticed]:
        return [n for n in noticed if OUTCOMES.index(n.outcome) >= OUTCOMES.index(harm)]

    for harm in (CORRUPT, HUNG, CUT):
        mine, others = at_least(harm, ours), at_least(harm, theirs)
        by_chance = len(others) + math.ceil((grace or bool(others)) / interval)
        if len(mine) > (0 if harm == CORRUPT else by_chance):
            yield Difference(who, ARRIVAL, harm,
                             f"{len(mine)} of {len(ours)}, HAProxy's {len(others)} of {len(theirs)}"
                             f"; the first at {mine[0].began:.1f} s, port {mine[0].port}: "
                             f"{mine[0].detail}")
            return
    # To wait while HAProxy's clients fail is no worse.
    reference = max(len(at_least(CUT, theirs)) * interval, *(n.wait for n in theirs))
    slowest = max(ours, key=lambda n: n.wait)
    if not at_least(HUNG, theirs) and is_late(slowest.wait, reference, slack):
        yield Difference(who, ARRIVAL, LATE, f"port {slowest.port} waited {slowest.wait:.1f} s at "
                                             f"{slowest.began:.1f} s, HAProxy's {reference:.1f} s")


def first_and_last(bystanders: list[Noticed]) -> tuple[list[Noticed], list[Noticed]]:
    """Returns the served arrivals from before the other clients came, and those of the end."""
    every = arrivals(bystanders)
    alone = [n for n in every if n.began < every[0].began + WARM_SECONDS + SETTLE_SECONDS]
    return ([n for n in alone if n.outcome == SERVED],
            [n for n in every[-LAST_ARRIVALS:] if n.outcome == SERVED])


def compare_conditions(ours: Observed, theirs: Observed) -> Iterator[Difference]:
    """The bystanders keep their path, and segments as large as before or as HAProxy's."""
    (first, last), (_, reference) = map(first_and_last, (ours.bystanders, theirs.bystanders))
    if not (first and last and reference):
        return
    for side, sender in enumerate(("client", "backend")):
        before, after, other = (min(n.segments[side] for n in group)
                                for group in (first, last, reference))
        if after < min(before, other):
            yield Difference("bystander", ARRIVAL, SEGMENTS, f"the {sender}'s have shrunk from "
                             f"{before} to {after} bytes; with HAProxy they have {other}")
    # Sockets serve new clients during a takeover, and a slow one lasts into the last arrivals.
    later = [n for n in last if n.began > ours.event_ended]
    last = later if len(later) >= LEAST_ARRIVALS else last
    then, now = (statistics.fmean(ours.paths.get(("other", n.port)) == "nat" for n in group)
                 for group in (first, last))
    if now < then / 3:
        yield Difference("bystander", ARRIVAL, PATH, f"{then:.0%} took nat, in the end {now:.0%}")


def grace_seconds(story: Story, who: str) -> float:
    if (story.event, story.host) == ("firewall", "ufw"):
        return FLUSH_SECONDS
    concerned = who == "client" or story.event in ("crash", "stop")
    return GRACE_SECONDS.get(story.event, 0) if concerned else 0


def compare(story: Story, ours: Observed, theirs: Observed, slack: float) -> list[Difference]:
    check_control(theirs)
    found = list(compare_conditions(ours, theirs))
    if ours.undrained:
        found.append(Difference("client", "unknown", HUNG, ours.undrained))
    for who, mine, others, interval in (
            ("client", ours.clients, theirs.clients, INTERVALS.get(story.rule, INTERVALS["busy"])),
            ("bystander", ours.bystanders, theirs.bystanders, INTERVALS["bystanders"])):
        found += compare_lasting(who, mine, others, slack)
        found += compare_arrivals(who, arrivals(mine), arrivals(others), interval,
                                  grace_seconds(story, who), slack)
    return found
