# SPDX-License-Identifier: MIT
"""
The story. One event loop tells it to both sides at once, so each client of the original has a twin
at the daemon, and a busy machine delays both. Servers change only while no client is under way.
"""
import asyncio
import contextlib
import itertools
import random
import time
from dataclasses import dataclass, field

from .servers import Server

TICK = 0.05   # between two looks at the logs
SLACK = 0.25  # for reading logs, and for the coarse timers of the programs
WAVE = 12


@dataclass
class Record:
    """What one side has shown in an act."""
    stream: list = field(default_factory=list)  # Visits, from the act's first moment on
    census: list = field(default_factory=list)  # Visits in quick succession, when all has settled
    earlier: list = field(default_factory=list)  # the same clients before the outage
    visitors: list = field(default_factory=list)
    down: set = field(default_factory=set)  # servers, when the act began
    changes: list = field(default_factory=list)  # see Side
    cut: dict = field(default_factory=dict)  # {server: whether its kept connection is cut}
    load: dict = field(default_factory=dict)  # {server: clients at once}
    checks: set = field(default_factory=set)


@dataclass
class Act:
    name: str
    kind: str  # calm, outage, return, restart or burst
    began: float
    settled: float = None  # from then on, the daemon too must know of the change
    check_waits: float = 0  # how long a check that is under way may still wait
    stall: float = 0  # the longest time for which the story or a program got no processor
    records: tuple = field(default_factory=lambda: (Record(), Record()))  # original, import


class Story:
    def __init__(self, plan, sides):
        self.plan, self.sides, self.acts = plan, sides, []
        self.networks = itertools.count(1)
        # The clients of a census; for each side, those of a stream and the last calm census.
        self.sources, self.streams, self.earlier = [], [], ([], [])

    async def tell(self):
        """Returns the acts."""
        plan = self.plan
        self._begin("start", "calm")
        watcher = asyncio.create_task(self._watch())
        try:
            await self._start()
            await self._outage("refuses", Server.refuse, keep=True)
            await self._restart()
            await self._outage("dies silently", Server.die, min(plan.interval, 1))
            if plan.interval and any(role.dialogue.ill for role in plan.roles):
                await self._outage("fails its checks", Server.fall_ill, plan.answer, keep=True)
            await self._burst()
        finally:
            watcher.cancel()
            for side in self.sides:
                side.close_kept()
        return self.acts

    # --- acts ------------------------------------------------------------------------------------

    async def _start(self):
        # The first checks are spread over an interval, and the first result decides.
        await asyncio.sleep(2 * self.plan.interval)
        await self._meet_clients()
        for side, record in self._both():
            record.earlier, record.census = record.census, []
            record.visitors = [side.visit("10.82.0.9", client)[0] for client in self.plan.visitors]
            await side.finish()
        await self._census()
        for side, record in self._both():
            record.checks = set().union(*(server.checks for server in side.servers.values()))

    async def _outage(self, name, change, check_waits=0, keep=False):
        plan = self.plan
        if plan.affinity or keep:
            self._begin(f"before it {name}", "calm")
            await self._meet_clients(keep)
        self._begin(name, "outage", change)
        await self._wave()
        await self._stream_until_noticed(False, plan.notice, plan.interval)
        await self._stream(plan.watch)
        await self._census(keep)
        await self._return(f"returns after it {name}", check_waits)
        for side in self.sides:
            side.close_kept()

    async def _return(self, name, check_waits):
        plan = self.plan
        self._begin(name, "return", Server.recover).check_waits = check_waits
        await self._stream_until_noticed(True, plan.recover, plan.down_interval + check_waits)
        await self._stream(plan.ramp)
        # After a return, HAProxy's round robin gives one server a dozen clients in a row.
        await self._wave()
        await self._census()
        await self._wait_until_up()

    async def _restart(self):
        plan = self.plan
        if plan.affinity:
            self._begin("before it restarts", "calm")
            await self._meet_clients()
        act = self._begin("restarts", "restart", Server.refuse)
        asyncio.get_running_loop().call_later(plan.restart, self._change, Server.recover)
        await self._wave()
        await self._stream(act.began + plan.restart + 2 * plan.pace - time.monotonic())
        await self._finish()
        await self._wait_until_up()
        if not plan.interval or any(record.changes for record in act.records):
            await self._stream(plan.ramp if plan.interval else plan.recover)
        # Checks that have failed must not count towards the next outage.
        await asyncio.sleep(plan.interval * 2)
        await self._finish()

    async def _burst(self):
        self._begin("burst", "burst")
        servers = [server for side in self.sides for server in side.servers.values()]
        for server in servers:
            server.gate.clear()
        sources = self._new_sources(self.plan.burst)
        for source in sources:
            for side, record in self._both():
                record.census.append(side.visit(source)[0])
            await asyncio.sleep(0.015 if self.plan.has_tls else 0)
        await asyncio.sleep(self.plan.gate)
        for side, record in self._both():
            record.load = {name: server.waiting for name, server in side.servers.items()}
        for server in servers:
            server.gate.set()
        await self._finish()

    # --- their parts -----------------------------------------------------------------------------

    def _both(self):
        return zip(self.sides, self.acts[-1].records)

    def _begin(self, name, kind, change=None):
        if change:
            self._change(change)
        self.acts.append(Act(name, kind, time.monotonic()))
        for (side, record), earlier in zip(self._both(), self.earlier):
            record.down = {name for name in side.servers if not side.is_up(name)}
            record.earlier = earlier if change else []
        return self.acts[-1]

    def _change(self, change):
        for side in self.sides:
            for name in self.plan.victims:
                change(side.servers[name])

    async def _watch(self):
        while True:
            before = time.monotonic()
            await asyncio.sleep(TICK)
            act = self.acts[-1]
            act.stall = max(act.stall, time.monotonic() - before - TICK,
                            *(side.read_delay() for side in self.sides))
            for side, record in self._both():
                known = len(side.changes)
                side.read_log()
                record.changes += side.changes[known:]

    async def _finish(self):
        for side in self.sides:
            await side.finish()

    def _new_sources(self, count):
        """The same in each run, but without a pattern that a weak hash would follow."""
        network = next(self.networks) * 8
        return [f"10.82.{network + n // 250}.{1 + n % 250}"
                for n in random.Random(network).sample(range(8 * 250), count)]

    async def _meet_clients(self, keep=False):
        """
        A census of new clients. Hashes differ between the sides, so each side's stream then takes
        clients of each of its servers in turn.
        """
        self.sources = self._new_sources(48 if self.plan.by_chance else 24)
        await self._census(keep)
        self.earlier = [record.census for record in self.acts[-1].records]
        self.streams = []
        for census in self.earlier:
            names = sorted({visit.server or "" for visit in census})
            groups = [itertools.cycle([v.source for v in census if (v.server or "") == name])
                      for name in names]
            self.streams.append(map(next, itertools.cycle(groups)))

    async def _one_after_another(self, sources, where, keep=False):
        """A client that has to wait does not hold up the next one."""
        async def on(side, own, visits):
            for source in own:
                visit, task = side.visit(source, keep=keep)
                visits.append(visit)
                await asyncio.wait([task], timeout=0.03)
                await asyncio.sleep(0.004)  # for the program to see the connection's end
        await asyncio.gather(*(on(side, own, getattr(record, where))
                               for (side, record), own in zip(self._both(), sources)))

    async def _wave(self):
        """So many clients that some surely meet the failure before a check does."""
        await self._one_after_another([itertools.islice(s, WAVE) for s in self.streams], "stream")

    async def _census(self, keep=False):
        await self._one_after_another([self.sources] * 2, "census", keep)
        await self._finish()
        for side, record in self._both():
            await side.use_kept()
            record.cut = {name: visit.cut for name, (visit, _) in side.kept.items()}

    async def _stream(self, seconds, until=lambda: False):
        end = time.monotonic() + seconds
        for number in itertools.count(1):
            if time.monotonic() >= end or until():
                return
            for (side, record), sources in zip(self._both(), self.streams):
                record.stream.append(side.visit(next(sources))[0])
            await asyncio.sleep(self.plan.pace)
            if number % 10 == 0:  # so that no idle timeout cuts them
                for side in self.sides:
                    await side.use_kept()

    async def _stream_until_noticed(self, up, limit, interval):
        """Until the original has noticed, and then the daemon, or its time for that is over."""
        def has_noticed(side):
            return logs and all(side.is_up(name) == up for name in self.plan.victims)
        original, imported = self.sides
        logs = interval and (not up or self.acts[-1].records[0].down >= set(self.plan.victims))
        await self._stream(limit, lambda: has_noticed(original))
        if has_noticed(original):
            await self._stream(interval + 2 * SLACK, lambda: has_noticed(imported))
        self.acts[-1].settled = time.monotonic()

    async def _wait_until_up(self):
        """The next act begins with the same state on both sides, also if one is late."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(2 * self.plan.recover if self.plan.interval else 0):
                while not all(side.is_up(name) for side in self.sides
                              for name in self.plan.victims):
                    await asyncio.sleep(TICK)
