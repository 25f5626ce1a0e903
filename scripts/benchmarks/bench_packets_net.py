# SPDX-License-Identifier: MIT
"""
The network of `make bench-packets`. The generator in tests/bpf/packets plays all peers:

    clients 198.19/16 - gateway 198.18.1.2 -- 198.18.1.1 lb 198.18.2.1 -- 198.18.2.16 to .23

With IPv6 these addresses end one in 2001:2::/96. Both ranges are reserved for benchmarks. The links
are veth pairs or cards, in namespaces of the run. Both sides may share one card.
"""

import contextlib
import glob
import ipaddress
import os
import secrets
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO

import bench_net
from bench_net import CLIENT, LB, ip, must

SERVICE, SERVICE_PORT, BACKEND_PORT = "198.18.1.1", 80, 81
GATEWAY, CLIENTS, LB_BACKEND = "198.18.1.2", "198.19.0.0", "198.18.2.1"
ROUTER = "198.18.1.3"  # the host's address when it routes SERVICE to a backend
BACKENDS = tuple(f"198.18.2.{host}" for host in range(16, 24))


@dataclass(frozen=True)
class Format:
    """The packets' family and protocol."""
    ipv6: bool
    udp: bool

    @property
    def protocol(self) -> str:
        return "udp" if self.udp else "tcp"

    @property
    def title(self) -> str:
        size = 14 + (40 if self.ipv6 else 20) + (8 if self.udp else 32) + 16
        return f"{self.protocol.upper()} over IPv{6 if self.ipv6 else 4}, frames of {size} bytes"

    def address(self, ipv4: str) -> str:
        return str(ipaddress.ip_address("2001:2::" + ipv4)) if self.ipv6 else ipv4

    def prefix(self, ipv4: str, bits: int) -> str:
        return f"{self.address(ipv4)}/{bits + 96 * self.ipv6}"

    def endpoint(self, ipv4: str, port: int) -> str:
        return f"[{self.address(ipv4)}]:{port}" if self.ipv6 else f"{ipv4}:{port}"


class Generator:
    """The commands of tests/bpf/packets/packets.c, to a child or over a connection."""

    def __init__(self, commands: IO[bytes] | None, answers: IO[bytes] | None) -> None:
        assert commands and answers
        self.commands, self.answers = commands, answers
        self.macs = self.answer()  # towards the clients, and towards the backends

    def answer(self) -> list[str]:
        line = self.answers.readline().decode(errors="replace").strip()
        if line.split()[:1] != ["ok"]:
            raise RuntimeError(f"the generator {line or 'has ended'}")
        return line.split()[1:]

    def ask(self, *words: object) -> list[int]:
        self.commands.write(f"{' '.join(map(str, words))}\n".encode())
        self.commands.flush()
        return [int(word) for word in self.answer()]


class Host(bench_net.Net):
    """A namespace LB without interfaces. <cards> are those to clients and to backends."""
    cards: tuple[str, str]

    def build(self) -> None:
        ip("netns", "add", self.name(LB))
        self.ip("link", "set", "lo", "up")
        self.sysctl("net.ipv6.conf.default.accept_dad=0", "net.ipv6.conf.default.accept_ra=0",
                    "net.ipv4.conf.all.send_redirects=0", "net.ipv4.conf.default.send_redirects=0")

    def ip(self, *words: str) -> str:
        return ip("-n", self.name(LB), *words)

    def sysctl(self, *settings: str) -> None:
        must(self.inside(LB, ["sysctl", "-q", "-w", *settings]))

    def macs(self) -> list[str]:
        return [self.ip("-br", "link", "show", card).split()[2] for card in self.cards]

    def connect(self, form: Format, own: str, peers: list[str]) -> None:
        """Gives the host its addresses, and the generator's MAC addresses as its neighbours."""
        for card, address, mac, neighbours in zip(self.cards, (own, LB_BACKEND), peers,
                                                  ((GATEWAY,), BACKENDS)):
            self.ip("addr", "add", form.prefix(address, 24), "dev", card, *["nodad"] * form.ipv6)
            for neighbour in neighbours:
                self.ip("neigh", "add", form.address(neighbour), "lladdr", mac, "dev", card)
        self.ip("route", "add", form.prefix(CLIENTS, 16), "via", form.address(GATEWAY))

    def start_generator(self, role: str, program: str, interfaces: list[str],
                        cpu: int | None = None) -> Generator:
        pinned = [] if cpu is None else ["taskset", "-c", str(cpu)]
        proc = self.start(role, [*pinned, program, *interfaces], f"packets-{role}",
                          subprocess.PIPE, subprocess.PIPE)
        return Generator(proc.stdin, proc.stdout)

    def threaded(self, card: str, value: str = "") -> str:
        """Returns whether threads poll <card>, or sets that to <value>."""
        # Only `ip netns exec` mounts the namespace's own /sys.
        return ip("netns", "exec", self.name(LB), "sh", "-c",
                  'echo "$1" > "$0"' if value else 'cat "$0"',
                  f"/sys/class/net/{card}/threaded", value).strip()


class Veths(Host):
    """A host whose links are veth pairs, with the generator's namespace CLIENT behind them."""
    GENERATOR = ["clients", "backends", "feed", "feed-peer"]

    def build(self) -> None:
        super().build()
        sender = self.name(CLIENT)
        ip("netns", "add", sender)
        must(self.inside(CLIENT, ["sysctl", "-q", "-w", "net.ipv6.conf.default.disable_ipv6=1"]))
        self.cards = ("in" + secrets.token_hex(3), "out")  # see poll_threads()
        one_queue = ("numtxqueues", "1", "numrxqueues", "1")
        for card, peer in zip(self.cards, self.GENERATOR):
            self.ip("link", "add", card, *one_queue, "up", "type", "veth",
                    "peer", "name", peer, *one_queue, "netns", sender)
        ip("-n", sender, "link", "add", "feed", "type", "veth", "peer", "name", "feed-peer")
        for peer in self.GENERATOR:
            ip("-n", sender, "link", "set", peer, "up")
        # With GRO a veth has a ring and a poll routine, as a card has.
        must(self.inside(LB, ["ethtool", "-K", self.cards[0], "gro", "on"]))
        # The first datagrams of a flow come from a socket, whose checksums a card would finish.
        must(self.inside(LB, ["ethtool", "-K", self.cards[1], "tx", "off"]))


def poll_threads(card: str) -> list[int]:
    """The threads of all namespaces have one list, so the card's name must be unique."""
    found = []
    for path in glob.glob("/proc/[0-9]*/comm"):
        with contextlib.suppress(OSError), open(path, "rb") as name:
            if name.read().startswith(f"napi/{card}-".encode()):
                found.append(int(path.split("/")[2]))
    if not found:
        raise RuntimeError(f"the kernel shows no thread that polls {card}")
    return found


@contextlib.contextmanager
def polled_on(host: Host, cards: set[str], cpu: int) -> Iterator[list[int]]:
    """Moves all receive work of <cards> to real-time threads on one CPU, and yields these."""
    with contextlib.ExitStack() as undo:
        threads = []
        for card in cards:
            undo.callback(host.threaded, card, host.threaded(card))
            host.threaded(card, "1")
            threads += poll_threads(card)
        for thread in threads:
            undo.callback(release, thread, os.sched_getaffinity(thread))
            os.sched_setaffinity(thread, {cpu})
            os.sched_setscheduler(thread, os.SCHED_FIFO, os.sched_param(1))
        yield threads


def release(thread: int, cpus: set[int]) -> None:
    """Older kernels keep a poll thread that is no longer used."""
    with contextlib.suppress(ProcessLookupError):
        os.sched_setscheduler(thread, os.SCHED_OTHER, os.sched_param(0))
        os.sched_setaffinity(thread, cpus)


def cpu_ns(threads: list[int]) -> int:
    # The clock's number is what clock_getcpuclockid(3) computes.
    return sum(time.clock_gettime_ns(~thread << 3 | 2) for thread in threads)
