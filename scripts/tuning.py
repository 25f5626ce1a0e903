#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Measures on this host what docs/tuning.md gives advice on, and prints the tables that the command
line names, or all of them. Needs root and a quiet machine. Network and daemon are those of the
end-to-end tests. The tables of memory and offloads show the median of three interleaved rounds,
with the lowest and the highest value.

    scripts/tuning.py memory descriptors backlog ports offloads
"""
import contextlib
import json
import selectors
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import cast

# pylint does not see that one part of a `with` statement sets a name that the next part uses.
# pylint: disable=used-before-assignment

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests/e2e"))

from lbtest import machine, net as nets
from lbtest.daemon import Daemon, rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import BUILD, Process, run, wait_until

CARRIERS = ("relay", "sockmap", "graft")
LISTEN, BACK = 6990, 7990
FLOWS = 5000
ROUNDS = 3
SECONDS = 2
DIRECT = "no load balancer"

Address = tuple[str, int]


def figures(values: list[float], form: str = "{:.0f}") -> str:
    told = [form.format(v) for v in (statistics.median(values), min(values), max(values))]
    return f"{told[0]} ({told[1]}-{told[2]})"


def sysctl(net: nets.Net, side: str, **values: int | str) -> None:
    run(*net.inside(side), "sysctl", "-qw",
        *(f"{k.replace('__', '.')}={v}" for k, v in values.items()))


@contextlib.contextmanager
def serving(net: nets.Net, carrier: str | None, backends: int = 1,
            keys: dict[str, object] | None = None, first: int = BACK,
            top: dict[str, object] | None = None) -> Iterator[tuple[Daemon | None, str, Address]]:
    """
    Runs a daemon with one rule. Yields the daemon, its folder, and the address to connect to. If
    <carrier> is None, no daemon runs, and the kernel routes the client's packets to the backend.
    """
    folder = tempfile.mkdtemp(prefix="l4tuning")
    if carrier is None:
        sysctl(net, LB, net__ipv4__ip_forward=1)
        yield None, folder, (BACKEND_ADDR[4], BACK)
        sysctl(net, LB, net__ipv4__ip_forward=0)
        return
    config = {"workers": 2, "access_log": "off", **(top or {}), "rules": [
        rule("r", f"{LB_ADDR[4]}:{LISTEN}",
             [f"{BACKEND_ADDR[4]}:{first + i}" for i in range(backends)], acceleration=carrier,
             **(keys or {}))]}
    d = Daemon(net, folder, config)
    d.start()
    try:
        yield d, folder, (LB_ADDR[4], LISTEN)
    finally:
        d.kill()


@contextlib.contextmanager
def idle_program(net: nets.Net, side: str, folder: str, *words: str) -> Iterator[Process]:
    script = ROOT / "scripts/benchmarks/bench_idle.py"
    process = net.start(side, words[0], ["python3", script, *words], folder)
    try:
        yield process
    finally:
        process.kill()


def wait_carried(d: Daemon, carrier: str | None, count: int) -> None:
    if carrier == "graft":
        wait_until(lambda: d.grafted() == count, 60, "they are grafted")
    elif carrier == "sockmap":
        wait_until(lambda: d.promoted() == count, 60, "they are on sockmap")


@contextlib.contextmanager
def idle_flows(net: nets.Net, carrier: str | None, count: int) -> Iterator[dict[str, float]]:
    """
    Opens <count> idle connections. Yields what each of them costs: `kernel` and `program` are bytes
    of memory, `descriptors` are those of the daemon.
    """
    with serving(net, carrier) as (d, folder, at), \
            idle_program(net, BACKEND, folder, "echo", BACKEND_ADDR[4], str(BACK)):
        wait_until(lambda: run(*net.inside(BACKEND), "ss", "-Hltn", f"sport = :{BACK}").stdout, 5,
                   "the echo service listens")

        def state() -> dict[str, int]:
            m = machine.memory()
            return {"kernel": m["slab"] + m["tcp"], "program": machine.process_rss(d.pid) if d
                    else 0, "descriptors": machine.process_fds(d.pid)["other"] if d else 0}
        before = state()
        with idle_program(net, CLIENT, folder, "hold", at[0], str(at[1]), str(count)) as held:
            wait_until(lambda: "held" in held.stdout, 60, "the flows are there")
            if d:
                wait_carried(d, carrier, count)
            time.sleep(1)
            yield {k: (v - before[k]) / count for k, v in state().items()}


def table_of_memory(net: nets.Net) -> Iterator[str]:
    got: dict[str | None, list[dict[str, float]]] = {c: [] for c in (None, *CARRIERS)}
    for _ in range(ROUNDS):
        for carrier, found in got.items():
            with idle_flows(net, carrier, FLOWS) as grown:
                found.append(grown)
    yield f"| {FLOWS} idle flows | kernel, B each | of it the balancer's | program, B each |"
    yield "|---|--:|--:|--:|"
    for carrier, found in got.items():
        own = [a["kernel"] - b["kernel"] for a, b in zip(found, got[None])]
        yield f"| {carrier or DIRECT} | {figures([f['kernel'] for f in found])} " \
              f"| {figures(own) if carrier else '-'} " \
              f"| {figures([f['program'] for f in found]) if carrier else '-'} |"


def table_of_descriptors(net: nets.Net) -> Iterator[str]:
    yield "| carrier | descriptors of an idle flow |"
    yield "|---|--:|"
    for carrier in CARRIERS:
        with idle_flows(net, carrier, 1000) as grown:
            yield f"| {carrier} | {grown['descriptors']:.1f} |"


def connect_at_once(count: int, seconds: float) -> int:
    """
    Opens <count> connections at once. Returns how many are established <seconds> after the last
    SYN.
    """
    poll, made = selectors.DefaultSelector(), 0
    sockets = [socket.socket() for _ in range(count)]
    for s in sockets:
        s.setblocking(False)
        s.connect_ex((LB_ADDR[4], LISTEN))
        poll.register(s, selectors.EVENT_WRITE)
    begin = time.monotonic()
    while made < count and time.monotonic() < begin + seconds:
        for key, _ in poll.select(0.05):
            s = cast(socket.socket, key.fileobj)
            made += not s.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            poll.unregister(s)
    for s in sockets:
        s.close()
    return made


def table_of_backlog(net: nets.Net) -> Iterator[str]:
    yield "| `net.core.somaxconn` | handshakes that are done a second later, of 6000 |"
    yield "|--:|--:|"
    for limit in (128, 1024, 4096, 16384):
        sysctl(net, LB, net__core__somaxconn=limit, net__ipv4__tcp_max_syn_backlog=16384)
        with serving(net, "relay", top={"workers": 1}) as (d, _, _):
            assert d and d.process
            d.process.signal(signal.SIGSTOP)
            made = net.call(CLIENT, connect_at_once, 6000, 1)
            d.process.signal(signal.SIGCONT)
            yield f"| {limit} | {made} |"


def flows_that_find_a_port(net: nets.Net, carrier: str, backends: int,
                           first: int) -> tuple[int, int]:
    """
    Opens 150 connections while the daemon has 100 ports for its connections to backends, and with
    `graft` 100 more for grafts. Returns how many connections were answered, and how many grafted.
    The backends have the ports from <first> on. Each call needs new ones, because the ports that
    the daemon used towards earlier backends are still in TIME_WAIT.
    """
    top: dict[str, object] = {"graft": {"port_min": 20000, "port_max": 20099}}
    sysctl(net, LB, net__ipv4__ip_local_port_range="40000 40099")
    with contextlib.ExitStack() as s:
        d, folder, at = s.enter_context(serving(net, carrier, backends, first=first,
                                                top=top if carrier == "graft" else None))
        assert d
        for i in range(backends):
            s.enter_context(idle_program(net, BACKEND, folder, "echo", BACKEND_ADDR[4],
                                         str(first + i)))
        wait_until(lambda: len(run(*net.inside(BACKEND), "ss", "-Hltn").stdout.splitlines())
                   == backends, 5, "they listen")
        answered = 0
        for _ in range(150):
            with contextlib.suppress(OSError):
                c = s.enter_context(net.connect(*at))
                c.sendall(b"x" * 64)
                answered += len(c.recv(64)) > 0
        time.sleep(2)
        grafts = d.grafted()
    return answered, grafts


def table_of_ports(net: nets.Net) -> Iterator[str]:
    yield "| `acceleration` | backends | flows that found a port, of 150 | grafted |"
    yield "|---|--:|--:|--:|"
    first = BACK
    for carrier in ("relay", "graft"):
        for backends in (1, 2):
            answered, grafts = flows_that_find_a_port(net, carrier, backends, first)
            first += backends
            yield f"| {carrier} | {backends} | {answered} | {grafts} |"


def gigabits(net: nets.Net, folder: str, at: Address, *options: str) -> float:
    """Returns the rate of one stream from `throughput source` to `throughput sink`, in Gbit/s."""
    done = run(*net.inside(CLIENT), BUILD / "throughput", "source", f"{at[0]}:{at[1]}", "--json",
               "--seconds", str(SECONDS), *options, seconds=60)
    report: dict[str, float] = json.loads(done.stdout)
    return report["bytes"] * 8 / report["seconds"] / 1e9


@contextlib.contextmanager
def sink(net: nets.Net, folder: str) -> Iterator[None]:
    process = net.start(BACKEND, "sink", [BUILD / "throughput", "sink",
                                          f"{BACKEND_ADDR[4]}:{BACK}"], folder)
    try:
        wait_until(lambda: "ready" in process.stderr, 5, "the sink listens")
        yield
    finally:
        process.kill()


# name -> (options of `ethtool -K` that change the offloads, options that restore them)
OFFLOADS = {"as veth has them: GSO, TSO": ((), ()),
            "GRO besides": (("gro", "on"), ("gro", "off")),
            "none of them": (("gso", "off", "tso", "off"), ("gso", "on", "tso", "on"))}


def table_of_offloads(net: nets.Net) -> Iterator[str]:
    rates: dict[str, dict[str | None, list[float]]] = {}
    devices = ((CLIENT, "eth0"), (LB, "lb0"), (LB, "lb1"), (BACKEND, "eth0"))

    def one(name: str, carrier: str | None, keys: dict[str, object] | None = None,
            top: dict[str, object] | None = None) -> None:
        with serving(net, carrier, keys=keys, top=top) as (_, folder, at), sink(net, folder):
            rates.setdefault(name, {}).setdefault(carrier, []).append(gigabits(net, folder, at))

    def switch(words: tuple[str, ...]) -> None:
        for side, device in devices if words else ():
            run(*net.inside(side), "ethtool", "-K", device, *words)
    for _ in range(ROUNDS):
        for name, ways in OFFLOADS.items():
            switch(ways[0])
            for carrier in (None, *CARRIERS):
                one(name, carrier)
            switch(ways[1])
        for carrier in CARRIERS:
            one("native XDP at both interfaces", carrier, top={"admission": "native"},
                keys={"deny_list": ["192.0.2.1"]})  # without a list, no XDP program is attached
    yield "| one stream up, Gbit/s | " + " | ".join(c or DIRECT for c in (None, *CARRIERS)) + " |"
    yield "|---|" + "--:|" * (1 + len(CARRIERS))
    for name, found in rates.items():
        yield f"| {name} | " + " | ".join(
            figures(found[c], "{:.1f}") if c in found else "-" for c in (None, *CARRIERS)) + " |"


TABLES = {name.removeprefix("table_of_"): function for name, function in globals().items()
          if name.startswith("table_of_")}


def main() -> None:
    wanted = sys.argv[1:] or list(TABLES)
    unknown = set(wanted) - set(TABLES)
    if unknown:
        sys.exit(f"usage: {sys.argv[0]} [{' | '.join(TABLES)}]..")
    nets.remove_stale()
    machine.mount_bpffs()
    for name in wanted:
        net = nets.Net()
        try:
            for line in TABLES[name](net):
                print(line, flush=True)
        finally:
            net.close()
        print()


if __name__ == "__main__":
    main()
