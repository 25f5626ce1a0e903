# SPDX-License-Identifier: MIT
"""
Measures what a workload costs: the busy time of the whole machine from /proc/stat, without what the
idle machine uses. So a proxy's work in softirqs, kworkers or the TCP stack of its peers counts,
too.

This module must never silently count CPU time that it can attribute to other programs: `foreign` is
the CPU time of programs outside this run, and is kept beside every figure.
"""

import os
import time
from collections.abc import Callable
from typing import Self

TICKS = os.sysconf("SC_CLK_TCK")
CORES = len(os.sched_getaffinity(0))
PF_KTHREAD = 0x00200000

# pid -> (session id, CPU seconds including reaped children, whether it is a kernel thread)
Processes = dict[int, tuple[int, float, bool]]


def read_stat() -> tuple[float, float]:
    """Returns (busy, stolen by the hypervisor): CPU seconds of all cores since boot."""
    with open("/proc/stat", encoding="ascii") as stat:
        field = [int(word) for word in stat.readline().split()[1:]]
    user, nice, system, _idle, _iowait, irq, softirq, steal = field[:8]
    return (user + nice + system + irq + softirq) / TICKS, steal / TICKS


def read_processes() -> Processes:
    table = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
                # The command name may contain spaces and brackets, so the fields begin after the
                # last bracket.
                field = stat.read().rpartition(")")[2].split()
        except OSError:
            continue
        spent = sum(int(field[i]) for i in (11, 12, 13, 14)) / TICKS
        table[int(pid)] = (int(field[3]), spent, bool(int(field[6]) & PF_KTHREAD))
    return table


def thread_seconds(pid: int) -> dict[str, float]:
    """Returns the CPU seconds of each thread of a process so far. Names are made unique."""
    found: dict[str, float] = {}
    for thread in sorted(os.listdir(f"/proc/{pid}/task"), key=int):
        with open(f"/proc/{pid}/task/{thread}/comm", encoding="utf-8") as comm, \
                open(f"/proc/{pid}/task/{thread}/schedstat", encoding="ascii") as stat:
            name = comm.read().strip()
            found[f"{name}/{thread}" if name in found else name] = int(stat.read().split()[0]) / 1e9
    return found


def foreign_seconds(table: Processes, ours: set[int]) -> float:
    """
    Returns the CPU seconds that all programs outside this run have used so far. <ours> has the
    session ids of this run. The difference of two readings is what the other programs used in
    between. When a program ends, its time moves to the parent that reaps it, so the sum loses
    nothing. Kernel threads are left out, because they work for the flow under test.
    """
    return sum(spent for pid, (session, spent, kernel) in table.items()
               if not kernel and session not in ours and pid != os.getpid())


class Window:
    """
    Measures the time and CPU time of a `with` block: `with Window(background, sessions) as w: ...`.
    After the block, w.wall, w.busy, w.foreign and w.steal have the seconds.
    """

    def __init__(self, background: float, sessions: Callable[[], set[int]]) -> None:
        self.background = background  # busy cores of the idle machine
        self.sessions = sessions  # returns the session ids of this run; called at the end
        self.wall = self.busy = self.foreign = self.steal = 0.0

    def __enter__(self) -> Self:
        self.table = read_processes()
        self.stat, self.start = read_stat(), time.monotonic()
        return self

    def __exit__(self, *exc: object) -> None:
        stat, self.wall = read_stat(), time.monotonic() - self.start
        self.busy = max(0.0, stat[0] - self.stat[0] - self.background * self.wall)
        self.steal = stat[1] - self.stat[1]
        ours = self.sessions() | {os.getsid(0)}
        # The session of this process has the benchmark and the clients that it waits for. Other
        # programs that a terminal runs in the same session cannot be told apart, and do not count
        # as foreign.
        self.foreign = max(0.0, foreign_seconds(read_processes(), ours)
                           - foreign_seconds(self.table, ours))


def busy_share(seconds: float) -> float:
    """Returns the number of busy cores, averaged over the next <seconds>."""
    before, start = read_stat()[0], time.monotonic()
    time.sleep(seconds)
    return (read_stat()[0] - before) / (time.monotonic() - start)


def idle_background(seconds: float = 20.0, most: float = 0.1) -> float | None:
    """
    Returns the number of busy cores of the idle machine: the lowest of at least four measurements
    of one second. If none is below <most> within <seconds>, the machine is not idle and has no
    background that could be subtracted. Then returns None.
    """
    deadline = time.monotonic() + seconds
    looks = [busy_share(1.0)]
    while len(looks) < 4 or (min(looks) > most and time.monotonic() < deadline):
        looks.append(busy_share(1.0))
    return min(looks) if min(looks) <= most else None


def settle(background: float, seconds: float) -> float:
    """
    Waits up to <seconds> until the machine is idle. Returns how many cores were still busy in the
    end, without <background>.
    """
    deadline = time.monotonic() + seconds
    while True:
        above = max(0.0, busy_share(0.25) - background)
        if above < 0.08 or time.monotonic() > deadline:
            return above


def resident_bytes(session: int, share: str = "Rss:") -> int:
    """
    Returns the resident memory of all processes of a session. It comes from smaps_rollup, because
    the kernel updates VmRSS lazily. With <share> "Pss:", memory that several of the processes share
    counts once.
    """
    total = 0
    for pid, (sid, _spent, kernel) in read_processes().items():
        if kernel or sid != session:
            continue
        try:
            with open(f"/proc/{pid}/smaps_rollup", encoding="ascii") as rollup:
                total += 1024 * next(int(line.split()[1]) for line in rollup
                                     if line.startswith(share))
        except (OSError, StopIteration):
            continue
    return total


def tcp_trouble(pid: int) -> int:
    """
    Returns the number of listen drops and TIME_WAIT overflows in the network namespace of process
    <pid>, since the namespace was created.
    """
    with open(f"/proc/{pid}/net/netstat", encoding="ascii") as table:
        lines = [line.split() for line in table]
    for names, values in zip(lines[::2], lines[1::2]):
        if names[0] == "TcpExt:":
            value = dict(zip(names, values))
            return sum(int(value[key]) for key in ("ListenDrops", "TCPTimeWaitOverflow"))
    return 0
