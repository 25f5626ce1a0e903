# SPDX-License-Identifier: MIT
"""Where contestants run. bench_lab makes sites of namespaces, and bench_balancer of machines."""

import tempfile
from collections.abc import Callable
from dataclasses import dataclass

from bench_load import Clients, Ports
from bench_net import Net


class ThisMachine(Net):
    """Starts programs without namespaces. They are told to end if this process is killed."""

    def build(self) -> None:
        pass

    def inside(self, role: str, argv: list[str]) -> list[str]:
        return ["setpriv", "--pdeathsig", "TERM", *argv]


@dataclass(frozen=True)
class Site:
    """The place of one contestant, whose backends are running."""
    net: Net  # starts the contestant, and has a folder for its files
    address: str  # of the load balancer, towards the clients
    backend: str  # the address of all backends
    ports: Ports
    slot: int
    start_clients: Callable[[str, str], Clients]  # takes the protocol and the traffic

    @property
    def port(self) -> int:
        return self.ports.listeners[self.slot]

    @property
    def listener(self) -> str:
        return endpoint(self.address, self.port)

    def backends(self, count: int) -> list[str]:
        return [endpoint(self.backend, port) for port in self.ports.backends[:count]]


def endpoint(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def folder() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(prefix="l4bench-")
