# SPDX-License-Identifier: MIT
"""Reads the CPU time of processes and of the whole machine."""

import os
import time

TICKS = os.sysconf("SC_CLK_TCK")
CPUCLOCK_SCHED = 2
IDLE_CORES = 0.1  # a machine counts as idle while fewer cores are busy


def read(path: str) -> str:
    """Returns a file of a process in /proc, or nothing if the process has ended."""
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def processes() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def session(leader: int) -> list[int]:
    """Returns the processes of a session."""
    # The command name may contain spaces and brackets, so the fields begin after the last bracket.
    return [pid for pid in processes()
            if read(f"/proc/{pid}/stat").rpartition(")")[2].split()[3:4] == [str(leader)]]


def process_seconds(pid: int) -> float | None:
    """Returns the exact CPU time of all threads of a process, or None if it has ended."""
    try:
        return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)  # as clock_getcpuclockid(3)
    except OSError:
        return None


def busy_seconds() -> float:
    """
    Returns a clock that runs while cores work, interrupts included. It counts the time in which
    they are not idle, because the kernel measures idle time and only samples the other kinds.
    """
    lines = [line.split() for line in read("/proc/stat").splitlines() if line.startswith("cpu")]
    _user, _nice, _system, idle, iowait, _irq, _softirq, steal = map(int, lines[0][1:9])
    return (len(lines) - 1) * time.monotonic() - (idle + iowait + steal) / TICKS


def busy_cores(seconds: float) -> float:
    """Returns the number of busy cores, averaged over the next <seconds>."""
    before, start = busy_seconds(), time.monotonic()
    time.sleep(seconds)
    return max(0.0, busy_seconds() - before) / (time.monotonic() - start)


def is_idle() -> bool:
    return any(busy_cores(1) < IDLE_CORES for _ in range(4))
