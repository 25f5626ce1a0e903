# SPDX-License-Identifier: MIT
"""Says which transfers there are, and how often each occurs. Every contestant gets the same."""

import itertools
import random
from collections.abc import Iterator
from typing import NamedTuple

RULES = ("busy", "quiet", "local", "sni", "proxy-in", "proxy-out")
# Behind a firewall, the flows of these rules begin on sockets.
GRAFTING_RULES = ("quiet", "local", "sni", "proxy-in")
# The rules that each program can use.
PROGRAMS = {"curl": RULES, "psql": RULES[:3], "rsync": RULES[:3]}
DIRECTIONS = ("down", "up")
# Bytes, and their share of curl's transfers in percent.
SIZES = {1000: 26, 10_000: 23, 100_000: 20, 300_000: 18, 1_000_000: 10, 3_000_000: 2.3,
         10_000_000: 0.5, 30_000_000: 0.2}
# A transfer begins anywhere in one random file, so bytes of another connection do not fit.
DATA_BYTES = 32_000_000


class Service(NamedTuple):
    """One listener of the load balancer."""
    program: str
    rule: str

    @property
    def name(self) -> str:
        return f"{self.program}-{self.rule}"

    @property
    def port(self) -> int:
        return 8000 + 10 * list(PROGRAMS).index(self.program) + RULES.index(self.rule)


class Job(NamedTuple):
    service: Service
    direction: str
    size: int
    offset: int


def size_name(size: int) -> str:
    return f"{size // 10**6}MB" if size % 10**6 == 0 else f"{size // 1000}kB"


class Plan:
    def __init__(self, programs: list[str], rules: list[str], directions: list[str]) -> None:
        self.services = [Service(program, rule) for rule in rules for program in programs
                         if rule in PROGRAMS[program]]
        self.directions = directions
        self.random = random.Random(1)
        self.order = self.rotation()

    def rotation(self) -> Iterator[Service]:
        """psql and rsync cost far more than curl, so only one of their services is in a round."""
        costly = itertools.cycle(s for s in self.services if s.program != "curl")
        while self.services:
            yield from (s for s in self.services if s.program == "curl")
            yield from itertools.islice(costly, 1)

    def turns(self, sizes: list[int], length: int = 40) -> Iterator[list[Job]]:
        """Yields the jobs of one turn after another. A further call continues the rotation."""
        for service in self.order:
            # The few transfers of the costly programs are spread more evenly over the sizes.
            count, power = (length, 1.0) if service.program == "curl" else (3, 0.5)
            weights = [SIZES[size] ** power for size in sizes]
            yield [self.job(service, size) for size in self.random.choices(sizes, weights, k=count)]

    def for_grafts(self, service: Service, sizes: list[int], length: int) -> list[Job]:
        """Returns jobs that give the most grafts for their cost, if the service has any."""
        if service.program != "curl" or service.rule not in GRAFTING_RULES:
            return []
        best = min(sizes, key=lambda size: abs(size - 1_000_000))
        return [self.job(service, best) for _ in range(length)]

    def job(self, service: Service, size: int) -> Job:
        return Job(service, self.random.choice(self.directions), size,
                   self.random.randrange(DATA_BYTES - size))
