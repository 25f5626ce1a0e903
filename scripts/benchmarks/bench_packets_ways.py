# SPDX-License-Identifier: MIT
"""
The ways that `make bench-packets` compares, and one turn of a way.

A turn must fail unless its packets have arrived as they should, and by the way that it names.
"""

import contextlib
import os
import re
import shutil
import subprocess
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import bench_packets_net as net
from bench_net import LB, must
from bench_packets_net import Format, Generator, Host
from bench_turns import Figures

METRICS = "127.0.0.1:9091"
WARM_SECONDS = 30
# The backends acknowledge after so many packets. XDP gives up flows that wait long for that.
SLICE = 10240
# XDP passes a packet whose checksum looks unfinished, which is one in 65536.
XDP_SHARE = 0.999


class Way:
    """One way through a host. start() sets it up, and leaves in <undo> what ends it."""
    translates = False

    def __init__(self, host: Host, form: Format, opt: Namespace) -> None:
        self.host, self.form, self.opt = host, form, opt

    def start(self, undo: contextlib.ExitStack, peers: list[str]) -> None:
        """<peers> are the generator's MAC addresses."""
        raise NotImplementedError

    def counters(self) -> Counter[str]:
        return Counter()

    def doubt(self, _counted: Counter[str], _onward: int, _back: int) -> str:
        """
        Says why the packets to the backends, and back, did not take this way. <counted> is what
        counters() has gained meanwhile.
        """
        return ""

    def forward(self) -> None:
        self.host.sysctl("net.ipv6.conf.all.forwarding=1" if self.form.ipv6
                         else "net.ipv4.ip_forward=1")

    def write(self, name: str, text: str) -> str:
        path = os.path.join(self.host.run_dir, name)
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        return path


class Route(Way):
    def start(self, undo: contextlib.ExitStack, peers: list[str]) -> None:
        self.forward()
        self.host.ip("route", "add", self.form.address(net.SERVICE),
                     "via", self.form.address(net.BACKENDS[0]))


class Bare(Way):
    """The host does not route, so only the redirect can deliver a packet."""

    def start(self, undo: contextlib.ExitStack, peers: list[str]) -> None:
        program = self.host.start_generator(LB, self.opt.generator, list(self.host.cards))
        undo.callback(self.host.stop, self.host.started[-1])
        program.ask("aim", *peers, 0, 0, 0)
        program.ask("redirect")


class Nft(Way):
    translates = True

    def start(self, undo: contextlib.ExitStack, peers: list[str]) -> None:
        backends = ", ".join(f"{number} : {self.form.address(backend)}"
                             for number, backend in enumerate(net.BACKENDS))
        must(self.host.inside(LB, ["nft", "-f", self.write("rules.nft", f"""
table {'ip6' if self.form.ipv6 else 'ip'} bench {{
    chain prerouting {{
        type nat hook prerouting priority dstnat
        {self.form.protocol} dport {net.SERVICE_PORT} dnat to \\
            numgen inc mod {len(net.BACKENDS)} map {{ {backends} }} : {net.BACKEND_PORT}
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat
        masquerade random
    }}
}}
""")]))
        self.forward()
        # A card would have verified the checksum. A flow of UDP must outlast the run.
        self.host.sysctl("net.netfilter.nf_conntrack_checksum=0",
                         "net.netfilter.nf_conntrack_tcp_be_liberal=1",
                         "net.netfilter.nf_conntrack_udp_timeout=3600",
                         "net.netfilter.nf_conntrack_udp_timeout_stream=3600")


class Tc(Way):
    translates = True
    hook = ""  # the default, which an earlier build has too

    @property
    def program(self) -> str:
        return str(self.opt.program)

    @property
    def instance(self) -> str:
        return f"bench-{os.getpid()}-{self.host.tag.rstrip('-')}"

    def config(self, lease: str) -> str:
        room = max(1 << 17, 2 * max(self.opt.flows))
        backends = ", ".join(f'"{self.form.endpoint(backend, net.BACKEND_PORT)}"'
                             for backend in net.BACKENDS)
        udp = "\n    protocol: udp" * self.form.udp
        return f"""admin: {{metrics: "{METRICS}"}}
graft: {{max_flows: {room}{lease}{self.hook}}}
rules:
  - name: bench{udp}
    listen: "{self.form.endpoint(net.SERVICE, net.SERVICE_PORT)}"
    backends: [{backends}]
    acceleration: nat
    timeouts: {{idle_ms: 3600000}}
"""

    def start(self, undo: contextlib.ExitStack, peers: list[str]) -> None:
        # The generator's backends answer no socket, so they get no lease. Early builds have none.
        path = self.write("lb.yaml", self.config(", lease_ms: 0"))
        command = [self.program, "--instance", self.instance]
        if b"lease_ms" in subprocess.run([*command, "--config", path, "--check"],
                                         capture_output=True, check=False).stderr:
            self.write("lb.yaml", self.config(""))
        undo.callback(shutil.rmtree, f"/run/layer4-lb-{self.instance}", ignore_errors=True)
        undo.callback(must, self.host.inside(LB, [*command, "--unload"]))
        proc = self.host.start(LB, [*command, "--config", path], "layer4-lb")
        # A stop would reset each flow, which takes many seconds.
        undo.callback(proc.wait)
        undo.callback(proc.kill)
        self.host.await_listen(proc, [], word="ready", seconds=60)

    def counters(self) -> Counter[str]:
        text = self.host.run(LB, ["curl", "-fsS", "--noproxy", "*", f"http://{METRICS}/metrics"],
                             30)
        patterns = {"kernel": r'(?:graft_packets|udp_kernel_datagrams)_total{what="forwarded"}',
                    "xdp": "xdp_packets_total{.*}",
                    "xdp onward": f'xdp_packets_total{{in="{self.host.cards[0]}",.*}}'}
        return Counter({name: sum(map(int, re.findall(rf"^l4lb_{pattern} (\d+)$", text, re.M)))
                        for name, pattern in patterns.items()})

    def doubt(self, counted: Counter[str], onward: int, back: int) -> str:
        if counted["kernel"] < onward + back or counted["xdp"]:
            return (f"TC has forwarded {counted['kernel'] - counted['xdp']} of {onward + back} "
                    "packets")
        return ""


class Xdp(Tc):
    hook = ", hook: xdp"

    def doubt(self, counted: Counter[str], onward: int, back: int) -> str:
        packets = onward + back * (self.host.cards[0] == self.host.cards[1])
        if counted["xdp onward"] < int(XDP_SHARE * packets):
            return f"XDP has forwarded {counted['xdp onward']} of {packets} packets"
        return ""


class EarlierTc(Tc):
    @property
    def program(self) -> str:
        return str(self.opt.earlier)


class EarlierXdp(EarlierTc, Xdp):
    pass


WAYS: dict[str, tuple[str, type[Way]]] = {
    "route": ("kernel routing", Route),
    "nft": ("nftables, DNAT and masquerade", Nft),
    "tc-earlier": ("`hook: tc`, earlier build", EarlierTc),
    "tc": ("`hook: tc`", Tc),
    "xdp-earlier": ("`hook: xdp`, earlier build", EarlierXdp),
    "xdp": ("`hook: xdp`", Xdp),
    "bare": ("bare redirect", Bare),
}


@dataclass
class Contestant:
    """A way that is set up, with its generator and the threads whose CPU time counts."""
    way: Way
    generator: Generator
    threads: list[int]
    lossless: bool  # the generator waits for room in the ring

    def send(self, packets: int) -> tuple[Figures, str]:
        """Returns the figures of so many packets, and why they do not count."""
        counted = self.way.counters()
        total: Counter[str] = Counter()
        for sent in range(0, packets, SLICE):
            start, before = time.monotonic_ns(), net.cpu_ns(self.threads)
            arrived, checked, wrong = self.generator.ask("load", min(SLICE, packets - sent))
            total.update(used=net.cpu_ns(self.threads) - before, wall=time.monotonic_ns() - start,
                         arrived=arrived, checked=checked)
            if wrong:
                raise RuntimeError(f"{wrong} of {checked} packets have a wrong address or checksum")
            total["requests"] += self.generator.ask("settle")[0]
        arrived, used, requests = total["arrived"], total["used"], total["requests"]
        if not total["checked"] or arrived > packets or (self.lossless and arrived < packets):
            return {}, f"{arrived} of {packets} packets have arrived"
        return ({"ns": used / arrived, "rate": 1e3 * arrived / used, "busy": used / total["wall"],
                 "lost": 1 - arrived / packets},
                self.way.doubt(self.way.counters() - counted, arrived + requests, requests))

    def open(self, flows: int) -> None:
        """Opens flows until there are so many, and waits for the trial of the interfaces."""
        self.generator.ask("open", flows)
        deadline = time.monotonic() + WARM_SECONDS
        while doubt := self.send(max(flows, 1024))[1]:
            if time.monotonic() > deadline:
                raise RuntimeError(f"after {WARM_SECONDS} s of warming up, {doubt}")
            time.sleep(0.05)

    def turn(self, packets: int) -> Figures:
        figures, doubt = self.send(packets)
        if doubt:
            raise RuntimeError(doubt)
        return figures


@contextlib.contextmanager
def contestant(name: str, host: Host, generator: Generator, opt: Namespace) -> Iterator[Contestant]:
    """Sets a way up between the cards of <host>."""
    form = Format(opt.ipv6, opt.udp)
    way = WAYS[name][1](host, form, opt)
    veths = isinstance(host, net.Veths)
    with contextlib.ExitStack() as undo:
        host.connect(form, net.SERVICE if way.translates else net.ROUTER, generator.macs)
        way.start(undo, generator.macs)
        generator.ask("aim", *host.macs(), int(form.ipv6), int(form.udp), int(way.translates))
        # A card also works when it has sent. A veth does that work at once.
        cards = set(host.cards[:1] if veths else host.cards)
        yield Contestant(way, generator, undo.enter_context(net.polled_on(host, cards, opt.cpu)),
                         veths)
