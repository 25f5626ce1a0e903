# SPDX-License-Identifier: MIT
"""
Measures one workload. All contestants run at once, and take turns at getting clients. In a round,
each gets the same random traffic.

A turn has to see a steady state, in which as many connections end as begin. So the traffic of the
previous round always comes first. If the contestant has not just had that turn, it gets that
traffic once more, unmeasured. The order is mirrored after each round, which saves many of these.
"""

import contextlib
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

import bench_cpu
from bench_contestants import Contestant
from bench_meters import Meter
from bench_site import Site
from bench_turns import Figures
from bench_workloads import Workload

WARM_SECONDS, WARM_JOBS = 0.2, 3  # jobs for each backend


class Venue(Protocol):
    """The machine or machines of a benchmark."""

    @property
    def meter(self) -> Meter:
        """Measures the load balancer's host."""

    def turn_seconds(self, workload: Workload) -> float:
        """Returns the length of a turn."""

    def site(self, workload: Workload, slot: int) -> contextlib.AbstractContextManager[Site]:
        """Prepares the place of one contestant."""


@dataclass
class Result:
    """What one contestant has done in one workload."""
    title: str
    cpu: list[float] = field(default_factory=list)  # of the host; µs for a job in each round
    threads: list[float] = field(default_factory=list)  # the part of the program's own threads
    jobs: int = 0  # unmeasured ones too, as in the tally and the paths
    tally: Figures = field(default_factory=dict)  # see Clients.finish()
    paths: Counter[str] = field(default_factory=Counter)
    warnings: list[str] = field(default_factory=list)


class Player:
    """A running contestant with its clients."""

    def __init__(self, result: Result, site: Site, workload: Workload, leader: int) -> None:
        self.result, self.rate = result, workload.rate
        self.warm_jobs = self.warm_up(site, workload)
        self.pids = bench_cpu.session(leader)
        self.clients = site.start_clients(workload.protocol, workload.traffic)

    def warm_up(self, site: Site, workload: Workload) -> int:
        """Sends short connections to all backends. Returns their number."""
        clients = site.start_clients(workload.protocol, "new")
        rate = WARM_JOBS * max(workload.backends, 10) / WARM_SECONDS
        clients.run(WARM_SECONDS, round(rate), 0)
        tally = clients.finish()
        if not tally["served"]:
            kind = "UDP" if workload.is_udp else "TCP"
            raise RuntimeError(
                f"{self.result.title} has served no client ({os.strerror(int(tally['errno']))}). "
                f"Do the firewalls allow {kind} from the clients to {site.listener}, "
                f"and from this machine to {site.backends(1)[0]} and the following ports?")
        return int(tally["served"])

    def thread_seconds(self) -> float:
        seconds = [bench_cpu.process_seconds(pid) for pid in self.pids]
        if None in seconds:
            raise RuntimeError(f"a process of {self.result.title} has ended")
        return sum(filter(None, seconds))

    def play(self, seconds: float, seed: int) -> int:
        jobs = int(self.clients.run(seconds, self.rate, seed)["jobs"])
        self.result.jobs += jobs
        return jobs


@contextlib.contextmanager
def playing(venue: Venue, contestant: Contestant, workload: Workload,
            slot: int) -> Iterator[Player]:
    """Runs a contestant. Its result is complete afterwards."""
    result = Result(contestant.title)
    with venue.site(workload, slot) as site:
        with contestant.running(site, workload) as proc:
            player = Player(result, site, workload, proc.pid)
            yield player
            result.tally = player.clients.finish()
        result.paths = contestant.paths(site, player.warm_jobs)
        result.warnings = contestant.warnings(proc)


def turns(count: int, rounds: int) -> Iterator[tuple[int, int, bool]]:
    """Yields the slot and the seed of each turn, and whether it is measured."""
    previous = None
    for seed in range(1, rounds + 1):
        for slot in range(count) if seed % 2 else reversed(range(count)):
            if slot != previous:
                yield slot, seed - 1, False
            yield slot, seed, True
            previous = slot


def measure_turn(meter: Meter, players: list[Player], player: Player, seconds: float,
                 seed: int) -> None:
    def clocks() -> tuple[float, float]:
        own = player.thread_seconds()
        others = sum(other.thread_seconds() for other in players if other is not player)
        return meter.read(own, others), own

    host, own = clocks()
    jobs = player.play(seconds, seed)
    host_after, own_after = clocks()
    player.result.cpu.append((host_after - host) * 1e6 / jobs)
    player.result.threads.append((own_after - own) * 1e6 / jobs)


def measure(venue: Venue, contestants: Sequence[Contestant], workload: Workload,
            rounds: int) -> list[Result]:
    venue.meter.calibrate()
    seconds = venue.turn_seconds(workload)
    with contextlib.ExitStack() as stack:
        players = [stack.enter_context(playing(venue, contestant, workload, slot))
                   for slot, contestant in enumerate(contestants)]
        for slot, seed, is_measured in turns(len(players), rounds):
            if is_measured:
                measure_turn(venue.meter, players, players[slot], seconds, seed)
            else:
                players[slot].play(seconds, seed)
    return [player.result for player in players]
