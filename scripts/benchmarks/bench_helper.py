#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Makes this machine the clients or the backends of `make bench-balancer`, or both. It serves one run
and ends. It needs no root. It talks only to the load balancer's machine, and its clients connect
only to the benchmark's ports there.
"""

import argparse
import contextlib
import ipaddress
import json
import re
import socket
import sys
import time
from collections.abc import Callable

import bench_load
import bench_tools
from bench_load import LocalClients, Ports
from bench_net import Net, Program
from bench_run import RATE_MAX, SECONDS_MAX
from bench_site import ThisMachine, endpoint, folder
from bench_turns import Figures
from bench_workloads import PROTOCOLS, TRAFFICS

VERSION = 1  # of the orders, and of the traffic that they stand for
LINE_MAX = 1000
WAIT_SECONDS = 3600  # for the load balancer, and for each of its orders
SLOT = f"([0-{bench_load.SLOTS - 1}])"


def address(text: str) -> str:
    """For argparse: an IP address, written as the kernel reports it."""
    return str(ipaddress.ip_address(text))


def add_port_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--port", dest="ports", type=bench_load.control_port, default=Ports(),
                        metavar="PORT", help="the first of 200 ports, the same on all machines; "
                                             f"default: {Ports().control}")


class Helper:
    """
    Obeys orders. Each is a line with names from fixed lists and bounded numbers, and none has an
    address, a path or a command. The answer is a JSON object with numbers, or with an `error`.
    """

    def __init__(self, net: Net, own: str, balancer: str, ports: Ports) -> None:
        self.net, self.own, self.balancer, self.ports = net, own, balancer, ports
        self.backends: Program | None = None
        self.clients: dict[str, LocalClients] = {}  # by slot

    def obey(self, line: str) -> Figures:
        protocol, traffic = (f"({'|'.join(names)})" for names in (PROTOCOLS, TRAFFICS))
        orders: dict[str, Callable[..., Figures]] = {
            r"hello (\d+)": self.hello,
            r"backends": self.start_backends,
            rf"clients {SLOT} {protocol} {traffic}": self.start_clients,
            rf"run {SLOT} (\d+\.\d+) ([1-9]\d*) (\d{{1,9}})": self.run,
            rf"finish {SLOT}": self.finish}
        for pattern, order in orders.items():
            if found := re.fullmatch(pattern + "\n", line, re.ASCII):
                return order(*found.groups())
        raise RuntimeError(f"{line[:60]!r} is no order")

    def hello(self, version: str) -> Figures:
        if int(version) != VERSION:
            raise RuntimeError("the machines have different versions of the benchmark")
        return {}

    def start_backends(self) -> Figures:
        if not self.backends:
            self.backends = bench_load.start_backends(self.net, self.own, self.ports, self.balancer)
        return {}

    def start_clients(self, slot: str, protocol: str, traffic: str) -> Figures:
        if slot in self.clients:
            raise RuntimeError(f"slot {slot} has clients already")
        self.clients[slot] = LocalClients(self.net, self.balancer, self.ports.listeners[int(slot)],
                                          protocol, traffic)
        return {}

    def clients_in(self, slot: str) -> LocalClients:
        if slot not in self.clients:
            raise RuntimeError(f"slot {slot} has no clients")
        return self.clients[slot]

    def run(self, slot: str, seconds: str, rate: str, seed: str) -> Figures:
        if float(seconds) > SECONDS_MAX or int(rate) > RATE_MAX:
            raise RuntimeError(f"the limits are {SECONDS_MAX} s and {RATE_MAX} a second")
        return self.clients_in(slot).run(float(seconds), int(rate), int(seed))

    def finish(self, slot: str) -> Figures:
        tally = self.clients_in(slot).finish()
        del self.clients[slot]
        return tally


def accept(balancer: str, port: int) -> socket.socket:
    """Listens at the address that leads to the load balancer, and waits for its connection."""
    family = socket.AF_INET6 if ":" in balancer else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect((balancer, port))  # sends nothing
            own = route.getsockname()[0]
        listener = socket.create_server((own, port), family=family)
    except OSError as error:
        raise RuntimeError(f"cannot wait for {balancer} on port {port}: {error}") from error
    print(f"Waiting at {endpoint(own, port)} for {balancer}.", flush=True)
    deadline = time.monotonic() + WAIT_SECONDS
    with listener, contextlib.suppress(TimeoutError):
        while (left := deadline - time.monotonic()) > 0:
            listener.settimeout(left)
            connection, peer = listener.accept()
            if peer[0] == balancer:
                return connection
            connection.close()
            print(f"Refused {peer[0]}, which is not --balancer.", file=sys.stderr)
    raise RuntimeError(f"{balancer} has not connected within {WAIT_SECONDS} s")


def serve(connection: socket.socket, helper: Helper) -> None:
    connection.settimeout(WAIT_SECONDS)
    with connection.makefile(encoding="ascii", errors="replace") as orders:
        while line := orders.readline(LINE_MAX):
            try:
                answer = helper.obey(line)
            except bench_tools.FAILURES as error:
                connection.sendall(json.dumps({"error": str(error)[:150]}).encode() + b"\n")
                raise
            connection.sendall(json.dumps(answer).encode() + b"\n")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--balancer", type=address, required=True, metavar="ADDRESS",
                        help="the load balancer's address towards this machine")
    add_port_option(parser)
    opt = parser.parse_args()
    bench_tools.built("bench-load")
    with accept(opt.balancer, opt.ports.control) as connection, folder() as path, \
            ThisMachine(path) as net:
        serve(connection, Helper(net, connection.getsockname()[0], opt.balancer, opt.ports))
    print("The run has ended.")
    return 0


if __name__ == "__main__":
    bench_tools.run_main(main)
