# SPDX-License-Identifier: MIT
"""What a story consists of, how a seed composes one, and which seeds cover all pairs of values."""

import itertools
import random
from collections.abc import Iterable, Iterator
from typing import NamedTuple

REMOTE, LOCAL, CONTAINER = PLACES = ("remote", "local", "container")
VALUES = {
    "host": ("plain", "ufw", "strict", "docker", "clamp"),
    "routers": ("one", "two"),
    "family": ("ipv4", "ipv6"),
    "clients": PLACES,
    "backends": PLACES,
    "client": ("near", "far", "no-timestamps", "small-buffers", "small-mss", "narrow"),
    "rule": ("busy", "quiet", "sni", "tls", "proxy-in", "proxy-out"),
    "event": ("drain", "remove", "rename", "rollback", "bad-file", "upgrade", "restart", "stop",
              "crash", "backend-restarts", "backend-vanishes", "mtu", "route", "firewall",
              "silence"),
}
CANDIDATES = 3000  # seeds from which a full run chooses

Pair = tuple[tuple[str, str], tuple[str, str]]


class Story(NamedTuple):
    """One value of each kind in VALUES. Every story has all kinds of traffic."""
    host: str
    routers: str
    family: str
    clients: str
    backends: str
    client: str
    rule: str
    event: str

    def __str__(self) -> str:
        return " ".join(f"{kind}={value}" for kind, value in zip(VALUES, self))

    def possible(self) -> bool:
        """Only remote clients have a long or narrow way, and loopback never falls silent."""
        if self.client in ("far", "narrow") and self.clients != REMOTE:
            return False
        return not (self.event == "silence" and self.clients == self.backends == LOCAL)

    def pairs(self) -> set[Pair]:
        return set(itertools.combinations(zip(VALUES, self), 2))


def compose(seed: int) -> Story:
    dice = random.Random(seed)
    while True:
        story = Story(*(dice.choice(values) for values in VALUES.values()))
        if story.possible():
            return story


def matching(seeds: Iterable[int], wanted: dict[str, list[str]]) -> Iterator[int]:
    for seed in seeds:
        if all(value in wanted[kind] for kind, value in zip(VALUES, compose(seed))):
            yield seed


def cover(seeds: Iterable[int]) -> list[int]:
    """Returns few seeds that have all the pairs of <seeds>. Those that add most come first."""
    adds = {seed: compose(seed).pairs() for seed in seeds}
    chosen = []
    while adds:
        best = max(adds, key=lambda seed: len(adds[seed]))
        chosen.append(best)
        covered = adds[best]
        adds = {seed: rest for seed, pairs in adds.items() if (rest := pairs - covered)}
    return chosen


def count_pairs(stories: Iterable[Story]) -> int:
    return sum(len(set(zip(*two))) for two in itertools.combinations(zip(*stories), 2))


def missing_pairs(stories: Iterable[Story]) -> int:
    """Counts the possible pairs that none of the stories has."""
    every = filter(Story.possible, itertools.starmap(Story, itertools.product(*VALUES.values())))
    return count_pairs(every) - count_pairs(stories)
