# SPDX-License-Identifier: MIT
"""
Clients, backends and rules for tests of the forwarding path nat, on which the kernel forwards
connections from the client's first packet on. Test files import the fixtures `start`, `leased`,
`by_clients`, `serve` and `many_clients`.
"""
from __future__ import annotations

import contextlib
import functools
import json
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import pytest

from . import bpf, lane as lanes, takeover
from .backends import Backend
from .daemon import NO_LEASE, Daemon, rule
from .grafting import endpoint
from .net import BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from .process import PATIENCE, run, wait_until
from .settling import skip_address_detection, wait_followed

LISTEN, BACK = 7550, 8550
TO = (LB_ADDR[4], LISTEN)
# Addresses that the client's host has during these tests.
CLIENTS = [f"10.81.0.{128 + i}" for i in range(64)]


def addr(number: int = 0) -> str:
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


def nat_rule(backends_of: list[Any], name: str = "r", listen: int = LISTEN,
             **keys: Any) -> dict[str, Any]:
    return rule(name, endpoint(LB_ADDR[4], listen), backends_of,
                **{"acceleration": "nat", **keys})


Start = Callable[..., Daemon]


def _begin(daemon: Callable[..., Daemon], *rules: dict[str, Any], **graft: Any) -> Daemon:
    d = daemon({"graft": {"max_flows": 4096, **graft}, "rules": list(rules)})
    if graft.get("lease_ms") == 0:
        d.start()
    else:
        skip_address_detection(d.net)
        wait_followed(d.start().pid)
    if any(r["acceleration"] != lanes.RELAY for r in rules):
        lanes.skip_without(lanes.NAT, d)
    return d


@pytest.fixture
def successor():
    """takeover.successor(), for daemons that end with the test."""
    made = []

    def make(*args):
        made.append(takeover.successor(*args))
        return made[-1]
    yield make
    for d in made:
        d.kill()


@pytest.fixture
def leased(daemon: Callable[..., Daemon]) -> Start:
    """leased(rules, ..) starts a daemon with a small table of flows, and the default lease."""
    return functools.partial(_begin, daemon)


@pytest.fixture
def start(daemon: Callable[..., Daemon]) -> Start:
    """Like `leased`, but backends need no lease, so that every connection can take the path."""
    return functools.partial(_begin, daemon, **NO_LEASE)


@pytest.fixture
def by_clients(net: Net) -> Iterator[None]:
    """A firewall with a helper. Only clients can show whom that gets, so they earn the leases."""
    with net.nft(LB, """ct helper ftp { type "ftp" protocol tcp; }
            chain c { type filter hook output priority 0; tcp dport 21 ct helper set "ftp"; }"""):
        yield


@pytest.fixture(scope="module")
def many_clients(net: Net) -> Iterator[None]:
    net.ip(CLIENT, "route add local 10.81.0.128/26 dev lo")
    yield
    net.ip(CLIENT, "route del local 10.81.0.128/26 dev lo")


@pytest.fixture
def serve(net: Net) -> Iterator[Callable[..., Backend]]:
    """serve(number, kind) starts a backend; by default one that sends its port."""
    made: list[Backend] = []

    def make(number: int = 0, kind: Any = None, host: str = BACKEND_ADDR[4]) -> Backend:
        made.append(Backend(net, BACK + number, kind or says_its_port, host))
        return made[-1]
    yield make
    for b in made:
        b.close()


def says_its_port(conn: socket.socket, _: threading.Event) -> None:
    if conn.recv(100):
        conn.sendall(b"%d" % conn.getsockname()[1])
        conn.recv(1)


class Answer(NamedTuple):
    """Which backend answered a client, or the name of the error."""
    who: str
    begin: float  # by the monotonic clock
    connect: float  # seconds until it was connected or refused


def ask_one(source: str = "", to: tuple[str, int] = TO, seconds: float = 5) -> Answer:
    """Connects, and asks the backend for its number."""
    begin = time.monotonic()
    connected = 0.0
    try:
        with socket.create_connection(to, seconds * PATIENCE, (source, 0)) as s:
            connected = time.monotonic()
            s.sendall(b"?")
            who = str(int(s.recv(100) or BACK - 1) - BACK)
    except OSError as error:
        who = type(error).__name__
    return Answer(who, begin, (connected or time.monotonic()) - begin)


def ask(net: Net, count: int = 1, sources: list[str] | None = None, to: tuple[str, int] = TO,
        side: str = CLIENT) -> list[Answer]:
    """<count> clients, one after the other, from <sources> in turn."""
    found = sources or [""]
    return net.call(side, lambda: [ask_one(found[i % len(found)], to) for i in range(count)])


def names(answers: list[Answer]) -> list[str]:
    return [a.who for a in answers]


def assert_on_nat(d: Daemon, count: int, **same: str) -> list[dict[str, str]]:
    """The access log has <count> lines, all of flows on the path with these fields."""
    lines: list[dict[str, str]] = d.wait_flows(count)
    want = {"carrier": "nat", "reason": "done", **same}
    other = [f for f in lines if {k: f[k] for k in want} != want]
    assert not other, f"{len(other)} of {count}: {other[0]}"
    return lines


def counted(d: Daemon, what: str) -> int:
    return int(d.metric("l4lb_nat_connections_total", what=what))


def entries_with(d: Daemon, table: str, *members: str) -> list[int]:
    """
    The indexes of a pinned array at which one of these members is not 0. bpftool would need seconds
    to dump the array, so it only tells the layout.
    """
    pin = d.pin_dir / table
    value, = json.loads(run("bpftool", "-j", "btf", "dump", "map", "pinned", pin,
                            "value").stdout)["types"]
    size, data = value["size"], bpf.read_array(pin)
    assert size % 8 == 0, value  # the kernel would pad the entries
    starts = [m["bits_offset"] // 8 for m in value["members"]] + [size]
    spans = {m["name"]: span for m, span in zip(value["members"], zip(starts, starts[1:]))}
    return sorted({at // size for begin, end in (spans[name] for name in members)
                   for at in range(0, len(data), size) if any(data[at + begin:at + end])})


def check_nothing_left(d: Daemon) -> None:
    """No connection is open any more: neither the daemon nor the program may count one."""
    def busy() -> list[int]:
        return entries_with(d, "lb_nat_backends", "flows", "half")
    wait_until(lambda: not d.grafted(), 10, lambda: f"{d.grafted()} pairs are in use", every=0.1)
    wait_until(lambda: not busy(), 5, lambda: f"the backends {busy()} have no flows", every=0.2)
    for name in ("l4lb_active_connections", "l4lb_backend_active_connections"):
        wait_until(lambda name=name: d.metric(name) == 0, 5, lambda name=name: f"{name}: "
                   f"{[(k, v) for k, v in d.metrics().items() if k[0] == name and v]}", every=0.1)
    open_now = {b["backend"]: b["flows"] for b in d.ctl("backends")["backends"]}
    assert not any(open_now.values()), open_now
    assert not d.live_flows()


class Busy:
    """Clients that connect all the time, in the background, until the context ends."""

    def __init__(self, net: Net, threads: int = 2, to: tuple[str, int] = TO) -> None:
        self.answers: list[Answer] = []
        self.to, self.halt = to, threading.Event()
        self.threads = [threading.Thread(target=net.call, args=(CLIENT, self._run))
                        for _ in range(threads)]

    def _run(self) -> None:
        while not self.halt.is_set():
            self.answers.append(ask_one(to=self.to))

    def since(self, begin: float) -> Counter[str]:
        """Who answered clients that began after <begin>."""
        return Counter(a.who for a in self.answers if a.begin > begin)

    def wait_more(self, count: int = 50) -> None:
        so_far = len(self.answers)
        wait_until(lambda: len(self.answers) >= so_far + count, 10, f"{count} more clients")

    def __enter__(self) -> Busy:
        for t in self.threads:
            t.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.halt.set()
        for t in self.threads:
            t.join()


@contextlib.contextmanager
def talk(net: Net, to: tuple[str, int] = TO) -> Iterator[socket.socket]:
    """A connection that its backend has answered."""
    with net.connect(*to) as s:
        s.sendall(b"?")
        assert s.recv(100).isdigit()
        yield s


def echoes(conn: socket.socket, _: threading.Event) -> None:
    """Answers a question mark with its port, and everything else with the same bytes."""
    while data := conn.recv(1 << 16):
        conn.sendall(b"%d" % conn.getsockname()[1] if data == b"?" else data)


def echo(client: socket.socket, size: int) -> None:
    """Sends <size> bytes to a backend that echoes, and waits until they are back."""
    sender = threading.Thread(target=client.sendall, args=(b"x" * size,))
    sender.start()
    left = size
    while left:
        got = len(client.recv(left))
        assert got, f"closed with {left} of {size} bytes to come"
        left -= got
    sender.join()
