# SPDX-License-Identifier: MIT
"""
The workloads of UDP: DNS questions to NSD, over kept sockets and from a new port each. A workload
also says how each path is configured for it. bench_turns measures them.

Only an answer with the address counts. All paths get the same backends, and all write a log or
none does.
"""

import copy
import json
import os
import re
import time
from argparse import Namespace
from collections import Counter

import bench_loads
import bench_net
import bench_peers
from bench_loads import Figures
from bench_net import BACKEND, CLIENT, LB_ADDR, Net, Program
from bench_peers import Peer

PORT = 5300  # of the load balancer and of the backends
NAME = "host.bench.test"
# A port of layer4-lb rests for a second, so one address takes about 19,000 new flows a second.
ADDRESSES = (bench_net.BACKEND_ADDR, *(f"10.77.2.{host}" for host in range(3, 10)))
IDLE_SECONDS = 1  # after which a proxy ends a flow
# So long after its end, layer4-lb has counted a flow and freed its port.
REST_SECONDS = 1.1
ZONE = f"""$TTL 300
bench.test. SOA {NAME}. root.bench.test. 1 300 300 300 300
bench.test. NS {NAME}.
{NAME}. A 192.0.2.53
"""


def write(net: Net, name: str, text: str) -> str:
    path = os.path.join(os.path.abspath(net.run_dir), name)
    with open(path, "w", encoding="ascii") as file:
        file.write(text)
    return path


def flows_by_path(metrics: str) -> Counter[str]:
    """Counts the flows that have ended in layer4-lb's <metrics>, by forwarding path."""
    found = re.findall(r'^l4lb_flows_total\{.*carrier="(\w+)".*\} (\d+)$', metrics, re.M)
    return Counter({carrier: int(count) for carrier, count in found})


class Dns:
    """One kind of client. With `one_answer`, the proxies end a flow at its answer."""
    cpu_scale = 1e6  # from seconds per answer to the unit of the metric
    addresses: tuple[str, ...]
    one_answer: bool
    metrics: bench_loads.Metrics = {"rate": ("answers/s", "", 0, True),
                                    "cpu": ("CPU per answer", "us", 1, False)}

    def __init__(self, title: str, logs: bool = False) -> None:
        self.title, self.logs = title, logs

    def prime(self, net: Net, peer: Peer) -> None:
        """UDP has no leases that a slice would need."""

    def ask(self, net: Net, servers: tuple[str, ...], seconds: float) -> Figures:
        """Returns the `count` of answers, their `seconds`, `lost` questions and `errors`."""
        raise NotImplementedError

    def backend(self, net: Net, options: Namespace) -> Program:
        for addr in self.addresses[1:]:
            bench_net.ip("-n", net.name(BACKEND), "addr", "add", f"{addr}/24", "dev", "eth0",
                         "noprefixroute")
        folder = os.path.abspath(net.run_dir)
        server = {"port": PORT, "server-count": 1, "rrl-ratelimit": 0, "username": "",
                  "database": "", "pidfile": "", "xfrdfile": "", "xfrdir": folder,
                  "zonelistfile": os.path.join(folder, "zones")}
        lines = ["server:", *(f"  ip-address: {addr}" for addr in self.addresses),
                 *(f"  {key}: {json.dumps(value)}" for key, value in server.items()),
                 "remote-control:", "  control-enable: no",
                 "zone:", "  name: bench.test", f'  zonefile: "{write(net, "zone", ZONE)}"', ""]
        proc = net.start(BACKEND, [bench_peers.need("nsd", "nsd"), "-d", "-c",
                                   write(net, "nsd.conf", "\n".join(lines))], "backend")
        net.await_listen(proc, [PORT])  # NSD serves TCP too
        return proc

    def for_nft(self) -> str:
        turns = ", ".join(f"{number} : {addr}" for number, addr in enumerate(self.addresses))
        return f"""table ip bench {{
    chain prerouting {{
        type nat hook prerouting priority dstnat;
        ip daddr {LB_ADDR} udp dport {PORT} \\
            dnat to numgen inc mod {len(self.addresses)} map {{ {turns} }}
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat;
        oifname "backend" masquerade
    }}
}}
"""

    def for_nginx(self, peer: bench_peers.Nginx) -> str:
        servers = "".join(f"\n        server {addr}:{PORT};" for addr in self.addresses)
        responses = "\n        proxy_responses 1;" if self.one_answer else ""
        return f"""{peer.preamble()}stream {{{peer.log if self.logs else ""}
    upstream dns {{{servers}
    }}
    server {{
        listen {LB_ADDR}:{PORT} udp reuseport;
        proxy_pass dns;
        proxy_timeout {IDLE_SECONDS}s;{responses}
    }}
}}
"""

    def for_us(self, peer: Peer) -> str:
        return f"""workers: {peer.options.workers}
access_log: {"stdout" if self.logs else "off"}
admin:
  metrics: {bench_peers.METRICS}
rules:
  - name: dns
    protocol: udp
    listen: "{LB_ADDR}:{PORT}"
    acceleration: {peer.key}
    udp: {{answers: {1 if self.one_answer else "any"}}}
    timeouts: {{idle_ms: {IDLE_SECONDS * 1000}, drain_ms: 400}}
    backends: {json.dumps([f"{addr}:{PORT}" for addr in self.addresses])}
"""

    def given_to(self, peer: Peer) -> Peer:
        """Returns a copy of a prepared path that forwards this workload, and no TCP."""
        doing = copy.copy(peer)
        doing.services = {}
        if isinstance(peer, bench_peers.Masquerade):
            doing.text = self.for_nft()
        elif isinstance(peer, bench_peers.Nginx):
            doing.text = self.for_nginx(peer)
        elif peer.ours:
            doing.text = self.for_us(peer)
        return doing

    def servers(self, peer: Peer) -> tuple[str, ...]:
        return self.addresses if isinstance(peer, bench_peers.Direct) else (LB_ADDR,)

    def await_answers(self, net: Net, peer: Peer, seconds: float = 20) -> None:
        deadline = time.monotonic() + seconds
        while not (said := self.ask(net, self.servers(peer), 0.1))["count"] or said["errors"]:
            if time.monotonic() > deadline:
                raise RuntimeError(f"{peer.title} gives no answer after {seconds} s: {said}")

    def slice(self, net: Net, peer: Peer, seconds: float) -> Figures:
        """Runs for <seconds>. Returns rate, count, lost questions and errors."""
        said = self.ask(net, self.servers(peer), seconds)
        if not said["count"]:
            raise RuntimeError(f"{peer.title} answered no question in {seconds} s")
        if peer.ours and self.one_answer:
            time.sleep(REST_SECONDS)  # so that freeing the ports counts in this slice
        return {"rate": said["count"] / said.pop("seconds"), **said}

    def flows(self, net: Net, peer: Peer) -> Counter[str]:
        """Waits until all flows of layer4-lb have ended, and counts them by forwarding path."""
        assert isinstance(peer, bench_peers.Layer4Lb)
        if not self.one_answer:
            time.sleep(IDLE_SECONDS)
        return flows_by_path(peer.metrics(net))


class Kept(Dns):
    addresses, one_answer = ADDRESSES[:1], False  # dnsperf asks one address

    @staticmethod
    def parse(out: str) -> Figures:
        def number(pattern: str) -> float:
            match = re.search(pattern + r" +([\d.]+)", out)
            return float(match[1]) if match else 0

        good = number("NOERROR")
        return {"count": good, "errors": number("Queries completed:") - good,
                "lost": number("Queries lost:"), "seconds": number(r"Run time \(s\):")}

    def ask(self, net: Net, servers: tuple[str, ...], seconds: float) -> Figures:
        argv = ["dnsperf", "-s", servers[0], "-p", str(PORT), "-c", "20", "-q", "100", "-t", "1",
                "-l", str(seconds), "-d", write(net, "questions", f"{NAME} A\n")]
        return self.parse(net.run(CLIENT, argv, seconds + 30))


class NewPorts(Dns):
    addresses, one_answer = ADDRESSES, True

    def ask(self, net: Net, servers: tuple[str, ...], seconds: float) -> Figures:
        argv = [bench_loads.tool("tests/e2e/dns_load"), NAME, str(PORT), str(seconds), "32"]
        said: Figures = json.loads(net.run(CLIENT, [*argv, *servers], seconds + 30))
        return said


LOADS: dict[str, Dns] = {
    "dns-kept": Kept("DNS over 20 kept sockets, 100 questions at a time"),
    "dns-new": NewPorts("DNS with a new port for each question, 32 at a time"),
}
