# SPDX-License-Identifier: MIT
"""
Measures the CPU time of the load balancer's host, with the packets that it forwards in interrupts.
Both meters subtract what the host uses while it has no clients.
"""

import re
import signal
import statistics
import time
from typing import Protocol

import bench_cpu
from bench_net import Program


class Meter(Protocol):
    def calibrate(self) -> None:
        """Learns what the idle host uses. No contestant runs meanwhile."""

    def read(self, own: float, others: float) -> float:
        """
        Returns a clock of CPU seconds for one contestant. Its threads have used <own> seconds so
        far, and those of the other contestants <others>.
        """


class HostMeter:
    """Counts all cores, so it needs a host that has no other work. It reads steps of 10 ms."""

    def __init__(self, seconds: float) -> None:
        self.seconds, self.idle_cores = seconds, 0.0

    def calibrate(self) -> None:
        self.idle_cores = bench_cpu.busy_cores(self.seconds)

    def read(self, own: float, others: float) -> float:
        return bench_cpu.busy_seconds() - self.idle_cores * time.monotonic() - others


class CoreMeter:
    """Counts the contestant's threads, and the interrupts and kernel threads of its one core."""
    LOOKS, LOOK_SECONDS = 5, 0.05  # of a calibration

    def __init__(self, core: int, spinner: Program) -> None:
        self.kernel_thread = re.compile(rf"ksoftirqd/{core}\n|kworker/{core}:")
        self.spinner = spinner  # `bench-load meter` on that core
        self.threads: dict[int, float] = {}  # pid -> seconds; a thread that has ended stays
        self.idle_share = 0.0

    def look(self) -> tuple[float, float]:
        """Returns the seconds of the kernel's work, and those in which the core was free."""
        self.spinner.send_signal(signal.SIGUSR1)
        said = self.spinner.answer()
        for pid, before in self.threads.items():
            self.threads[pid] = bench_cpu.process_seconds(pid) or before
        return said["interrupts"] + sum(self.threads.values()), said["spun"]

    def calibrate(self) -> None:
        self.threads = {pid: 0.0 for pid in bench_cpu.processes()
                        if self.kernel_thread.match(bench_cpu.read(f"/proc/{pid}/comm"))}
        shares = []
        for _ in range(self.LOOKS):
            work, free = self.look()
            time.sleep(self.LOOK_SECONDS)
            work_after, free_after = self.look()
            if free_after > free:
                shares.append((work_after - work) / (free_after - free))
        self.idle_share = statistics.median(shares or [0.0])

    def read(self, own: float, others: float) -> float:
        work, free = self.look()
        return work - self.idle_share * free + own
