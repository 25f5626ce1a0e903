# SPDX-License-Identifier: MIT
"""
Compares new TCP connections to random ports of a range, whose backend has no port, with those to a
rule with a single port. Both run at once and take turns in short slices. Random ports also cost
client and backend more, which the row `routed` shows: its connections pass no rule.
"""

import argparse
import contextlib
import json
import os
import re
import statistics

import bench_hosts
import bench_net
from bench_net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from bench_turns import verdict, with_interval

FIRST, GOAL = 10000, 0.95
SLICE = 0.25  # seconds
SLICE_PORTS = 2000  # a client begins each slice so many local ports further on
CLIENT_ADDRS = tuple(f"10.77.1.{host}" for host in range(11, 15))
METRICS = "127.0.0.1:9091"
# The firewall of the other benchmarks. Masquerading would keep the range off `nat`.
FIREWALL = re.sub(r".*MASQUERADE\n", "", bench_hosts.RULES).format(ports=f"{FIRST}:65535")
ANY_PORT = ("table ip t { chain c { type filter hook prerouting priority 0; "
            "tcp flags syn tproxy to :80; }; }")


class Ports:
    """layer4-lb with one rule on <count> ports."""

    def __init__(self, count: int, options: argparse.Namespace) -> None:
        self.options = options
        self.ports = f"{FIRST}-{FIRST + count - 1}" if count > 1 else str(FIRST)
        self.backend = BACKEND_ADDR if count > 1 else f"{BACKEND_ADDR}:{FIRST}"

    def start(self, net: Net) -> None:
        """Starts the daemon without root, and waits until it is ready."""
        path = os.path.join(net.run_dir, "lb.yaml")
        rule = {"name": "r", "listen": f"{LB_ADDR}:{self.ports}", "backends": [self.backend]}
        with open(path, "w", encoding="ascii") as file:
            json.dump({"workers": self.options.workers, "access_log": "stdout",
                       "admin": {"metrics": METRICS}, "rules": [rule]}, file)
        argv = ["unshare", "--mount", "sh", "-ec", bench_hosts.AS_SERVICE, "sh",
                self.options.program, path, bench_hosts.granted()]
        net.await_listen(net.start(LB, argv, "layer4-lb"), [], word="ready")


def tool(peer: Ports, name: str) -> str:
    return os.path.join(os.path.dirname(peer.options.program), "tests", "e2e", name)


def load(net: Net, peer: Ports, to: str, turn: int) -> float:
    """Returns the connections per second of one slice."""
    first = 1024 + turn * SLICE_PORTS % 60000
    told = json.loads(net.run(CLIENT, [tool(peer, "few_ports"), to, peer.ports, str(SLICE),
                                       str(first), "65535", *CLIENT_ADDRS], 30))
    if told["errors"] or told["unfinished"]:
        raise RuntimeError(f"connections to {peer.ports} have failed: {told}")
    return float(told["count"] / SLICE)


def set_up(stack: contextlib.ExitStack, peer: Ports, host: str) -> Net:
    net = stack.enter_context(Net(os.path.join(peer.options.out, "range", peer.ports), peer.ports))
    for addr in CLIENT_ADDRS:
        bench_net.ip("-n", net.name(CLIENT), "addr", "add", f"{addr}/32", "dev", "eth0")
    net.run(BACKEND, ["nft", ANY_PORT], 10)
    net.await_listen(net.start(BACKEND, [tool(peer, "any_port"), "80"], "backend"), [80])
    if host == "firewall":
        bench_hosts.raise_firewall(net, FIREWALL)
    if host != "routed":
        peer.start(net)
    return net


def share_of_nat(net: Net) -> float:
    """Returns the share of the bytes that took the path `nat`."""
    metrics = net.run(LB, ["curl", "-fsS", f"http://{METRICS}/metrics"], 10)
    carried = re.findall(r'^l4lb_carrier_bytes_total\{.*carrier="(\w+)".*\} (\S+)', metrics, re.M)
    return (sum(float(count) for path, count in carried if path == "nat")
            / sum(float(count) for _, count in carried))


def measure(peers: list[Ports], host: str, rates: dict[Ports, list[float]]) -> list[float]:
    """Adds one round's slices to <rates>. Returns the share of `nat` for each of <peers>."""
    to = BACKEND_ADDR if host == "routed" else LB_ADDR
    with contextlib.ExitStack() as stack:
        nets = {peer: set_up(stack, peer, host) for peer in peers}
        for turn in range(max(1, round(peers[0].options.seconds / SLICE))):
            for peer in peers[::-1] if turn % 2 else peers:
                rates[peer].append(load(nets[peer], peer, to, turn))
        shares = [0 if host == "routed" else share_of_nat(nets[peer]) for peer in peers]
    return shares


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True)
    parser.add_argument("--out", required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--ports", type=int, default=50000)
    options = parser.parse_args()
    one, many = Ports(1, options), Ports(options.ports, options)
    print(f"| host | 1 port | {options.ports:,} ports | ratio | goal {GOAL} |\n" + "|---" * 5 + "|")
    for host in "routed", "bare", "firewall":
        rates: dict[Ports, list[float]] = {one: [], many: []}
        shares = [measure([one, many], host, rates) for _ in range(options.rounds)]
        ratios = [ours / theirs for ours, theirs in zip(rates[many], rates[one])]
        cells = [f"{statistics.median(its):,.0f}/s, {statistics.mean(share):.1%} on `nat`"
                 for its, share in zip(rates.values(), zip(*shares))]
        print("|", " | ".join([host, *cells, with_interval(ratios),
                               "" if host == "routed" else verdict(ratios, GOAL)]), "|", flush=True)


if __name__ == "__main__":
    main()
