#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Compares layer4-lb with this machine's HAProxy and nginx, over its network cards. Clients and
backends are on one or two other machines, where `make bench-helper` is waiting. It changes no
firewall and no sysctl, and leaves load balancers that are running alone.
"""

import contextlib
import functools
import json
import os
import socket
import sys
from collections.abc import Iterator

import bench_cpu
import bench_helper
import bench_run
import bench_tools
from bench_load import LATE_SECONDS, Ports
from bench_meters import HostMeter
from bench_site import Site, ThisMachine, endpoint, folder
from bench_tools import Unavailable
from bench_turns import Figures
from bench_workloads import Workload

CONNECT_SECONDS = 5
TALLY = ("served", "failed", "errno", "bytes", "p50", "p99")


class Link(contextlib.ExitStack):
    """The control connection to a helper. Its answers are only ever read as numbers."""

    def __init__(self, address: str, port: int) -> None:
        super().__init__()
        self.name = f"the helper at {endpoint(address, port)}"
        try:
            self.socket = self.enter_context(
                socket.create_connection((address, port), CONNECT_SECONDS))
        except OSError as error:
            raise RuntimeError(
                f"cannot reach {self.name} ({error.strerror or error}). Is `make bench-helper` "
                f"waiting there, and do the firewalls allow TCP port {port}?") from error
        self.answers = self.enter_context(self.socket.makefile("rb"))
        self.own_address: str = self.socket.getsockname()[0]

    def ask(self, order: str, keys: tuple[str, ...] = (), seconds: float = 0) -> Figures:
        """Returns the numbers <keys> of the answer. The order itself takes <seconds>."""
        try:
            self.socket.settimeout(seconds + LATE_SECONDS + CONNECT_SECONDS)
            self.socket.sendall(order.encode() + b"\n")
            if not (line := self.answers.readline(bench_helper.LINE_MAX)):
                raise ConnectionResetError
            answer = json.loads(line)
            if "error" in answer:
                raise RuntimeError(f"{self.name} says: {answer['error']!r}")
            return {key: float(answer[key]) for key in keys}
        except ConnectionError as error:
            raise RuntimeError(f"{self.name} has hung up. Has it ended, or is its --balancer "
                               f"not {self.own_address}?") from error
        except (OSError, ValueError, TypeError, KeyError) as error:
            raise RuntimeError(f"{self.name} gives no proper answer: {error}") from error


class RemoteClients:
    """Clients on a helper's machine."""

    def __init__(self, link: Link, slot: int, protocol: str, traffic: str) -> None:
        self.link, self.slot = link, slot
        link.ask(f"clients {slot} {protocol} {traffic}")

    def run(self, seconds: float, rate: int, seed: int) -> Figures:
        return self.link.ask(f"run {self.slot} {seconds:f} {rate} {seed}", ("jobs",), seconds)

    def finish(self) -> Figures:
        return self.link.ask(f"finish {self.slot}", TALLY)


def check_free(address: str, port: int) -> None:
    """With SO_REUSEPORT, a contestant could take clients from a program that has the port."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.create_server((address, port), family=family), \
                socket.socket(family, socket.SOCK_DGRAM) as udp:
            udp.bind((address, port))
    except OSError as error:
        raise RuntimeError(f"cannot listen on {endpoint(address, port)} "
                           f"({os.strerror(error.errno or 0)}). Choose other ports with --port"
                           ) from error


def check_reachable(address: str, ports: range) -> None:
    for port in ports:
        try:
            socket.create_connection((address, port), CONNECT_SECONDS).close()
        except OSError as error:
            raise RuntimeError(
                f"cannot reach the backend {endpoint(address, port)} ({error.strerror or error}). "
                f"Do the firewalls allow ports {ports[0]} to {ports[-1]}?") from error


class Machines:
    """All contestants share this machine and its cards. Each listens on a port of its own."""

    def __init__(self, links: dict[str, Link], client: str, backend: str, ports: Ports,
                 seconds: float) -> None:
        self.clients, self.backends = links[client], links[backend]
        self.backend, self.ports, self.seconds = backend, ports, seconds
        self.meter = HostMeter(seconds)

    def turn_seconds(self, workload: Workload) -> float:
        return self.seconds

    @contextlib.contextmanager
    def site(self, workload: Workload, slot: int) -> Iterator[Site]:
        check_free(self.clients.own_address, self.ports.listeners[slot])
        self.backends.ask("backends")
        check_reachable(self.backend, self.ports.backends[:workload.backends])
        with folder() as path, ThisMachine(path) as net:
            yield Site(net, self.clients.own_address, self.backend, self.ports, slot,
                       functools.partial(RemoteClients, self.clients, slot))


def main() -> int:
    parser = bench_run.common_options(__doc__)
    parser.add_argument("--client", type=bench_helper.address, required=True, metavar="ADDRESS",
                        help="the helper that runs the clients")
    parser.add_argument("--backend", type=bench_helper.address, metavar="ADDRESS",
                        help="the helper that runs the backends; default: the same")
    bench_helper.add_port_option(parser)
    opt = bench_run.parse(parser)
    backend = opt.backend or opt.client
    if os.geteuid() != 0:
        raise Unavailable("layer4-lb needs root here, to load its BPF programs")
    chosen = bench_run.lineups(opt)
    with contextlib.ExitStack() as stack:
        links = {address: stack.enter_context(Link(address, opt.ports.control))
                 for address in dict.fromkeys([opt.client, backend])}
        for link in links.values():
            link.ask(f"hello {bench_helper.VERSION}")
        if (busy := bench_cpu.busy_cores(min(opt.seconds, 1))) > bench_cpu.IDLE_CORES:
            print(f"Other programs keep {busy:.1f} cores busy, which blurs the CPU times.",
                  file=sys.stderr)
        bench_run.run(Machines(links, opt.client, backend, opt.ports, opt.seconds), chosen, opt)
    return 0


if __name__ == "__main__":
    bench_tools.run_main(main)
