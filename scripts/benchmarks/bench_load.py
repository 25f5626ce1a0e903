# SPDX-License-Identifier: MIT
"""Drives bench-load, the program in tests/bench/load/, and says which ports a benchmark uses."""

import subprocess
from dataclasses import dataclass
from typing import Protocol

import bench_tools
from bench_net import BACKEND, CLIENT, Net, Program
from bench_turns import Figures
from bench_workloads import BACKENDS_MAX

SLOTS = 9  # the most contestants at a time
LATE_SECONDS = 60  # after an order's end, a client has answered or has failed


@dataclass(frozen=True)
class Ports:
    """The default lies above the ports of `nat`, and below those that Linux assigns."""
    control: int = 31000

    @property
    def listeners(self) -> range:
        """One for each slot. A contestant and its clients have the same slot."""
        return range(self.control + 1, self.control + 1 + SLOTS)

    @property
    def backends(self) -> range:
        return range(self.control + 100, self.control + 100 + BACKENDS_MAX)


def control_port(text: str) -> Ports:
    """For argparse."""
    ports = Ports(int(text))
    if ports.control < 1024 or ports.backends[-1] > 65535:
        raise ValueError(text)
    return ports


def start(net: Net, role: str, *words: object) -> Program:
    """Starts a command of bench-load, and waits until it is ready."""
    proc = net.start(role, [bench_tools.built("bench-load"), *map(str, words)], f"{words[0]}",
                     stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    proc.answer()
    return proc


def start_backends(net: Net, address: str, ports: Ports, balancer: str) -> Program:
    return start(net, BACKEND, "backend", address, ports.backends[0], BACKENDS_MAX, balancer)


class Clients(Protocol):
    """The clients of one contestant."""

    def run(self, seconds: float, rate: int, seed: int) -> Figures:
        """Begins jobs for so long, and returns the number of `jobs`. They may still be running."""

    def finish(self) -> Figures:
        """Waits for all jobs. Returns `served`, `failed`, `errno`, `bytes`, `p50` and `p99`."""


class LocalClients:
    """Clients on this machine."""

    def __init__(self, net: Net, address: str, port: int, protocol: str, traffic: str) -> None:
        self.net = net
        self.proc = start(net, CLIENT, "client", address, port, protocol, traffic)

    def run(self, seconds: float, rate: int, seed: int) -> Figures:
        return self.proc.ask(seconds, rate, seed, seconds=seconds + LATE_SECONDS)

    def finish(self) -> Figures:
        assert self.proc.stdin
        self.proc.stdin.close()
        tally = self.proc.answer(LATE_SECONDS)
        self.net.remove(self.proc)
        return tally
