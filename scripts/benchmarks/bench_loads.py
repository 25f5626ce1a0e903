# SPDX-License-Identifier: MIT
"""
The workloads, and the figures that they measure. measure() makes one cell of the report: one
workload over one path, in network namespaces of its own, with all programs started anew.

A workload must never turn an error into a figure: if its client reports failed requests, the cell
has failed. (bench_clients has workloads that count failed requests on purpose.)
"""

import json
import os
import subprocess
import sys
import time
from argparse import Namespace
from dataclasses import dataclass

import bench_cpu
import bench_net
import bench_peers
from bench_cpu import Window
from bench_net import Net, Program
from bench_peers import Peer

HERE = os.path.dirname(os.path.abspath(__file__))
BUILD = os.path.join(bench_net.ROOT, os.environ.get("LB_BUILD", "build"))
GB = 1e9
# Share of requests that may fail: a client may cut its last requests short when its time is up.
ERRORS_ALLOWED = 1e-4

# key -> (heading, unit, digits, True when more is better), in the order of the report
Metrics = dict[str, tuple[str, str, int, bool]]
Figures = dict[str, float]


def tool(name: str) -> str:
    path = os.path.join(BUILD, name)
    if not os.access(path, os.X_OK):
        raise RuntimeError(f"{path} is not built")
    return path


@dataclass
class Cell:
    """What one workload over one path measured in one round."""
    figures: Figures
    carriers: dict[str, float]  # forwarding path of layer4-lb -> bytes it carried

    def record(self) -> dict[str, object]:
        """Returns the cell as the JSON report has it."""
        return {**self.figures, "carriers": self.carriers}


class Load:
    """
    A workload. `service` names the port that it connects to, see Peer.services. command() is the
    command line of its client, which the report prints, too.
    """
    service = "http"
    warm_seconds = 1
    bulk = False
    needs_program = False  # whether it observes or changes the balancer's program

    def __init__(self, title: str, metrics: Metrics) -> None:
        self.title = title
        self.metrics = metrics

    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        raise NotImplementedError

    def backend(self, net: Net, options: Namespace) -> Program:
        """Starts the backend and returns its program."""
        raise NotImplementedError

    def prime(self, net: Net, peer: Peer) -> None:
        """
        Makes one connection just before a measurement, if the workload opens many at once. On the
        path nat, the lease of a backend ends after a second without new connections.
        """

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        """Returns the figures, and the Window in which they were measured."""
        raise NotImplementedError


class Wrk(Load):
    scheme = "http"
    cpu_scale = 1e6  # from seconds per request to the unit of the metric

    def __init__(self, title: str, metrics: Metrics, threads: int, connections: int,
                 close: bool = False) -> None:
        super().__init__(title, metrics)
        self.threads, self.connections, self.close = threads, connections, close

    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        argv = ["wrk", f"-t{self.threads}", f"-c{self.connections}", f"-d{seconds}s"]
        if self.close:
            argv += ["-H", "Connection: close"]
        script = os.path.join(HERE, "bench_wrk.lua")
        return argv + ["-s", script, f"{self.scheme}://{target[0]}:{target[1]}/"]

    def backend(self, net: Net, options: Namespace) -> Program:
        return bench_peers.start_http(net, options.workers)

    @staticmethod
    def parse(out: str) -> Figures:
        """Returns the figures that bench_wrk.lua has printed."""
        found: Figures = json.loads(next(x for x in out.splitlines() if x.startswith("{")))
        return found

    def once(self, net: Net, peer: Peer, seconds: int) -> Figures:
        argv = self.command(peer.target(self.service), seconds)
        return self.parse(net.run(bench_net.CLIENT, argv, seconds + 30))

    def prime(self, net: Net, peer: Peer) -> None:
        addr, port = peer.target(self.service)
        net.run(bench_net.CLIENT, ["curl", "-fksS", "--noproxy", "*", "-H", "Connection: close",
                                   f"{self.scheme}://{addr}:{port}/"], 10)

    def slice(self, net: Net, peer: Peer, seconds: float) -> Figures:
        """Runs for <seconds>, a multiple of 0.1. Returns rate, count, latencies and errors."""
        # wrk takes only whole seconds, but ends on SIGINT. Each of its threads looks for the signal
        # every 0.1 s. Sent between two looks, it ends all threads at the same time.
        argv = ["timeout", "--foreground", "--preserve-status", "--signal=INT",
                f"{seconds - 0.05:.2f}", *self.command(peer.target(self.service), int(seconds) + 1)]
        said = self.parse(net.run(bench_net.CLIENT, argv, seconds + 30))
        if not said["requests"]:
            raise RuntimeError(f"wrk: {peer.title} answered no request in {seconds} s")
        return {"rate": said["requests"] / said["seconds"], "count": said["requests"],
                "p50": said["p50_us"], "p99": said["p99_us"], "errors": said["errors"]}

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        self.once(net, peer, self.warm_seconds)
        self.prime(net, peer)
        with window as w:
            said = self.once(net, peer, seconds)
        if not said["requests"] or said["errors"] > max(1, ERRORS_ALLOWED * said["requests"]):
            raise RuntimeError(f"wrk: {said['errors']} errors in {said['requests']} requests")
        return {"rate": said["requests"] / said["seconds"],
                "cpu": w.busy * self.cpu_scale / said["requests"],
                "p50": said["p50_us"], "p99": said["p99_us"], "errors": said["errors"]}, w


class FewPorts(Load):
    """
    Short connections of several clients that reuse few local ports, while the load balancer has few
    ports towards the backend. The backend closes first and keeps each pair of addresses in
    TIME_WAIT. It drops a SYN that seems to be older than the last connection of the same pair, and
    the client waits a second or longer.
    """
    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        return [tool("tests/e2e/few_ports"), target[0], str(target[1]), str(seconds),
                *map(str, bench_net.CLIENT_PORTS), *bench_net.CLIENT_ADDRS]

    def backend(self, net: Net, options: Namespace) -> Program:
        net.limit_ports()
        return bench_peers.start_http(net, options.workers)

    def once(self, net: Net, peer: Peer, seconds: int) -> Figures:
        argv = self.command(peer.target(self.service), seconds)
        said: Figures = json.loads(net.run(bench_net.CLIENT, argv, seconds + 30))
        return said

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        self.once(net, peer, self.warm_seconds)
        with window as w:
            said = self.once(net, peer, seconds)
        if not said["count"] or said["errors"] > max(1, ERRORS_ALLOWED * said["count"]):
            raise RuntimeError(f"few_ports: {said}")
        return {"rate": said["count"] / said["seconds"], "slow": said["slow"],
                "longest": said["longest_ms"], "whole": said["whole_ms"],
                "cpu": w.busy * 1e6 / said["count"],
                "unfinished": said["unfinished"], "errors": said["errors"]}, w


class Iperf(Load):
    service = "iperf"
    bulk = True
    cpu_scale = GB  # from seconds per byte to the unit of the metric

    def __init__(self, title: str, metrics: Metrics, streams: int, download: bool) -> None:
        super().__init__(title, metrics)
        self.streams, self.download = streams, download

    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        argv = ["iperf3", "-c", target[0], "-p", str(target[1]), "-t", str(seconds),
                "-P", str(self.streams), "-J"]
        return argv + ["-R"] if self.download else argv

    def backend(self, net: Net, options: Namespace) -> Program:
        port = bench_peers.SERVICES[self.service][1]
        proc = net.start(bench_net.BACKEND, ["iperf3", "-s", "-B", bench_net.BACKEND_ADDR,
                                             "-p", str(port)], "backend")
        net.await_listen(proc, [port])
        return proc

    def once(self, net: Net, peer: Peer, seconds: int) -> Figures:
        argv = self.command(peer.target(self.service), seconds)
        report = json.loads(net.run(bench_net.CLIENT, argv, seconds + 30))
        received: Figures = report["end"]["sum_received"]
        return received

    def slice(self, net: Net, peer: Peer, seconds: float) -> Figures:
        """Runs for <seconds>, a whole number. Returns rate, count of bytes, and errors."""
        said = self.once(net, peer, int(seconds))
        if not said["bytes"]:
            raise RuntimeError(f"iperf3: {peer.title} carried no byte in {seconds} s")
        return {"rate": said["bits_per_second"] / 1e9, "count": said["bytes"], "errors": 0}

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        self.once(net, peer, self.warm_seconds)
        with window as w:
            said = self.once(net, peer, seconds)
        # `said` counts the bytes that have arrived, not those that the sender's socket has taken.
        return {"rate": said["bits_per_second"] / 1e9,
                "cpu": w.busy * self.cpu_scale / said["bytes"]}, w


def release(holder: Program, seconds: float) -> None:
    """Ends the connections that Idle.hold() has opened."""
    assert holder.stdin
    holder.stdin.close()
    holder.wait(seconds)


class Idle(Load):
    """Userspace memory of an idle connection that has carried a few bytes."""
    service = "echo"
    needs_program = True
    flows = 5000
    # Long enough for layer4-lb to move the connections to another forwarding path, which it does
    # after a while.
    rest_seconds = 3

    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        return self.holder(target, self.flows)

    @staticmethod
    def holder(target: tuple[str, int], count: int) -> list[str]:
        return [sys.executable, os.path.join(HERE, "bench_idle.py"), "hold", target[0],
                str(target[1]), str(count)]

    def backend(self, net: Net, options: Namespace) -> Program:
        port = bench_peers.SERVICES[self.service][1]
        argv = [sys.executable, os.path.join(HERE, "bench_idle.py"), "echo",
                bench_net.BACKEND_ADDR, str(port)]
        proc = net.start(bench_net.BACKEND, argv, "backend")
        net.await_listen(proc, [port])
        return proc

    @classmethod
    def hold(cls, net: Net, peer: Peer, count: int, label: str) -> Program:
        """
        Starts a client that holds <count> connections, each of which has carried some bytes. They
        end when its standard input is closed.
        """
        holder = net.start(bench_net.CLIENT, cls.holder(peer.target(cls.service), count), label,
                           stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert holder.stdout
        if holder.stdout.readline() != b"held\n":
            raise RuntimeError(f"{label}: {bench_net.tail(holder.log_path)}")
        return holder

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        assert proc  # see needs_program
        # The first connections load code and fill pools that every program needs once. Open some
        # before the first reading, so that this does not count as growth.
        first = self.hold(net, peer, 32, "hold-first")
        release(first, 10)
        time.sleep(1)
        before = bench_cpu.resident_bytes(proc.pid)
        holder = self.hold(net, peer, self.flows, "hold")
        with window as w:
            time.sleep(self.rest_seconds)
        after = bench_cpu.resident_bytes(proc.pid)
        release(holder, 20)
        # Also report the memory of the whole program: the growth does not include what it allocates
        # before the first connection.
        return {"memory": (after - before) / self.flows, "resident": after / 2**20}, w


RATE_R = ("requests/s", "", 0, True)
RATE_C = ("connections/s", "", 0, True)
RATE_G = ("Gbit/s", "", 2, True)
CPU_R = ("CPU per request", "us", 1, False)
CPU_C = ("CPU per connection", "us", 1, False)
CPU_G = ("CPU per GB", "s", 2, False)

LOADS: dict[str, Load] = {
    "keepalive": Wrk("Requests over 64 kept connections", {"rate": RATE_R, "cpu": CPU_R}, 2, 64),
    "connections": Wrk("A new connection for each request, 64 at a time",
                       {"rate": RATE_C, "cpu": CPU_C}, 2, 64, close=True),
    "few-ports": FewPorts("Short connections of eight clients with 1000 ports each, and 1000 ports "
                          "towards the backend",
                          {"rate": RATE_C, "slow": ("connects above 200 ms", "", 0, False),
                           "longest": ("longest connect", "ms", 1, False),
                           "whole": ("longest connection", "ms", 1, False), "cpu": CPU_C}),
    "latency": Wrk("Latency of one request at a time on one kept connection",
                   {"p50": ("p50", "us", 0, False), "p99": ("p99", "us", 0, False),
                    "cpu": CPU_R}, 1, 1),
    "upload1": Iperf("Bulk, client sends, one stream", {"rate": RATE_G, "cpu": CPU_G}, 1, False),
    "download1": Iperf("Bulk, client receives, one stream",
                       {"rate": RATE_G, "cpu": CPU_G}, 1, True),
    "upload8": Iperf("Bulk, client sends, eight streams", {"rate": RATE_G, "cpu": CPU_G}, 8, False),
    "download8": Iperf("Bulk, client receives, eight streams",
                       {"rate": RATE_G, "cpu": CPU_G}, 8, True),
    "idle": Idle("Userspace memory of an idle flow (5000 of them)",
                 {"memory": ("bytes per flow", "", 0, False),
                  "resident": ("whole program", "MiB", 1, False)}),
}


def applies(peer: Peer, load: Load) -> bool:
    if peer.bulk_only and not load.bulk:
        return False
    return peer.has_program or not load.needs_program


def measure(peer: Peer, load: Load, options: Namespace, background: float, run_dir: str,
            seconds: int) -> Cell:
    """
    Measures one cell. Its figures include those that show how reliable it is, such as the CPU time
    of other programs.
    """
    restless = bench_cpu.settle(background, options.settle)
    with bench_net.Net(run_dir) as net:
        behind = load.backend(net, options)
        proc = peer.start(net)
        window = bench_cpu.Window(background, lambda: {p.pid for p in net.started})
        figures, w = load.run(net, peer, proc, window, seconds)
        for started in net.started:
            if started in (proc, behind) and started.poll() is not None:
                raise RuntimeError(f"{started.label} died: {bench_net.tail(started.log_path)}")
        carriers = peer.carriers(net)
        dropped = sum(bench_cpu.tcp_trouble(p.pid) for p in (proc, behind) if p)
        if proc:
            # An access log can have 100 MB. Writing it to the disk would disturb later cells.
            os.truncate(proc.log_path, 0)
    figures.update(wall=w.wall, busy=w.busy, steal=w.steal, restless=restless, dropped=dropped,
                   foreign=w.foreign / (w.wall * bench_cpu.CORES))
    return Cell(figures, carriers)
