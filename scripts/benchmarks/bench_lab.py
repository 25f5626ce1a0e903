# SPDX-License-Identifier: MIT
"""
The sites of `make bench`. Each contestant has three namespaces and a firewall of its own. The load
balancers' hosts get one core for themselves: affinity puts the programs there, and RPS the packets
that the hosts receive. Clients, backends and the cable share another core.
"""

import contextlib
import functools
import os
from collections.abc import Iterator

import bench_hosts
import bench_load
import bench_net
from bench_load import LocalClients, Ports
from bench_meters import CoreMeter
from bench_net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net, ip
from bench_site import Site, ThisMachine, folder
from bench_tools import Unavailable
from bench_workloads import Workload

PORTS = Ports()
CORES = sorted(os.sched_getaffinity(0))
CORE_OF = {LB: CORES[-1], CLIENT: CORES[0], BACKEND: CORES[0]}
DEVICES = ((LB, "client"), (LB, "backend"), (CLIENT, "eth0"), (BACKEND, "eth0"))
# The length of a turn, as a share of --seconds. A web-like connection lives for about 1.2 s.
WEB_TURN, OTHER_TURN = 0.3, 0.1


def pinned(role: str, argv: list[str]) -> list[str]:
    return ["taskset", "-c", str(CORE_OF[role]), *argv]


def cpu_mask(core: int) -> str:
    """Returns a core as sysfs wants it: in words of 32 bits."""
    return f"{1 << core % 32:x}" + ",00000000" * (core // 32)


class PinnedMachine(ThisMachine):
    def inside(self, role: str, argv: list[str]) -> list[str]:
        return pinned(role, super().inside(role, argv))


class PinnedNet(Net):
    def inside(self, role: str, argv: list[str]) -> list[str]:
        return pinned(role, super().inside(role, argv))

    def lengthen_cable(self) -> None:
        """Replaces the clients' veth by the cable of bench-load."""
        ip("-n", self.name(LB), "link", "del", "client")
        bench_load.start(self, CLIENT, "cable", self.path(LB), "client", self.path(CLIENT), "eth0")
        for role, dev, own, peer in ((LB, "client", LB_ADDR, CLIENT_ADDR),
                                     (CLIENT, "eth0", CLIENT_ADDR, LB_ADDR)):
            ip("-n", self.name(role), "addr", "add", f"{own}/24", "dev", dev, "noprefixroute")
            ip("-n", self.name(role), "link", "set", dev, "up", "txqueuelen", "10000")
            ip("-n", self.name(role), "route", "add", peer, "dev", dev,
               "congctl", bench_net.CONGESTION)

    def steer_packets(self) -> None:
        for role, dev in DEVICES:
            ip("netns", "exec", self.name(role), "sh", "-c",
               f"echo {cpu_mask(CORE_OF[role])} > /sys/class/net/{dev}/queues/rx-0/rps_cpus")


class Lab(contextlib.ExitStack):
    """The whole machine. A meter spins on each of the two cores, so that neither ever halts."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self.seconds = seconds
        if os.geteuid() != 0:
            raise Unavailable("network namespaces need root")
        if len(CORES) < 2:
            raise Unavailable("the load balancer and its clients need a core each")
        bench_net.sweep()

    @functools.cached_property
    def meter(self) -> CoreMeter:
        machine = self.enter_context(PinnedMachine(self.enter_context(folder())))
        os.sched_setaffinity(0, {CORE_OF[CLIENT]})
        bench_load.start(machine, CLIENT, "meter")
        return CoreMeter(CORE_OF[LB], bench_load.start(machine, LB, "meter"))

    def turn_seconds(self, workload: Workload) -> float:
        return self.seconds * (WEB_TURN if workload.traffic == "web" else OTHER_TURN)

    @contextlib.contextmanager
    def site(self, workload: Workload, slot: int) -> Iterator[Site]:
        with folder() as path, PinnedNet(path, f"{slot}-") as net:
            if workload.traffic == "web":
                net.lengthen_cable()
            net.steer_packets()
            # The kernel's default, which keeps clear of the ports of `nat`.
            net.run(LB, ["sysctl", "-qw", "net.ipv4.ip_local_port_range=32768 60999"], 10)
            port = PORTS.listeners[slot]
            bench_hosts.raise_firewall(net, bench_hosts.RULES.format(ports=port))
            bench_load.start_backends(net, BACKEND_ADDR, PORTS, bench_net.LB_BACKEND_ADDR)
            yield Site(net, LB_ADDR, BACKEND_ADDR, PORTS, slot,
                       functools.partial(LocalClients, net, LB_ADDR, port))
            bench_hosts.tracked(net)
