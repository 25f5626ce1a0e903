# SPDX-License-Identifier: MIT
"""
Measures a time, and for how much of it this machine stood still. A hypervisor may stop a processor
for tenths of a second, and then no program can keep a pace.
"""
import os
import threading
import time

TICK = 0.01
STALL = 0.04  # a sleep of one TICK that takes longer than this


def joined(spans):
    """The union of <spans>, each a (begin, end), as spans that do not overlap."""
    union = []
    for begin, end in sorted(spans):
        if union and begin <= union[-1][1]:
            union[-1] = union[-1][0], max(union[-1][1], end)
        elif begin < end:
            union.append((begin, end))
    return union


class Stopwatch:
    """
    A context manager. Afterwards it has <seconds>, the <stalled> ones among them, and the number of
    <stalls>.
    """

    def __init__(self):
        self.seconds = self.stalled = self.stalls = self._begin = 0
        self._stalls, self._over = [], threading.Event()
        self._watchers = [threading.Thread(target=self._watch, args=(cpu,))
                          for cpu in os.sched_getaffinity(0)]

    def _watch(self, cpu):
        before, over = self._begin, False
        os.sched_setaffinity(0, {cpu})
        while not over:
            over = self._over.wait(TICK)
            now = time.monotonic()
            if now - before > STALL:
                self._stalls.append((before + TICK, now))
            before = now

    def __enter__(self):
        self._begin = time.monotonic()
        for watcher in self._watchers:
            watcher.start()
        return self

    def __exit__(self, *_):
        end = time.monotonic()
        self._over.set()
        for watcher in self._watchers:
            watcher.join()
        self.seconds = end - self._begin
        spans = joined((begin, min(until, end)) for begin, until in self._stalls)
        self.stalled, self.stalls = sum(until - begin for begin, until in spans), len(spans)
