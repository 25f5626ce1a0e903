# SPDX-License-Identifier: MIT
"""
Compares new TCP connections to random ports of a range, whose backend has no port, with those to a
rule with a single port. Both take turns, each time in new namespaces. Random ports also cost client
and backend more, which the row `routed` shows: its connections pass no rule.
"""

import argparse
import json
import os
import re
import statistics

import bench_hosts
import bench_net
import bench_peers
from bench_net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from bench_turns_report import verdict, with_interval

FIRST, GOAL = 10000, 0.95
# The firewall of the other benchmarks. Masquerading would keep the range off `nat`.
FIREWALL = re.sub(r".*MASQUERADE\n", "", bench_hosts.RULES).replace("80,443", f"80,{FIRST}:65535")
ANY_PORT = ("table ip t { chain c { type filter hook prerouting priority 0; "
            "tcp flags syn tproxy to :80; }; }")


class Ports(bench_peers.Layer4Lb):
    """layer4-lb with one rule on <count> ports."""
    services: dict[str, tuple[int, int]] = {}

    def __init__(self, count: int, options: argparse.Namespace) -> None:
        super().__init__("auto", options)
        self.ports = f"{FIRST}-{FIRST + count - 1}" if count > 1 else str(FIRST)
        self.backend = BACKEND_ADDR if count > 1 else f"{BACKEND_ADDR}:{FIRST}"
        self.prepare()

    def config(self) -> str:
        return (f'{super().config()}  - {{name: r, listen: "{LB_ADDR}:{self.ports}", '
                f'backends: ["{self.backend}"]}}\n')


def load(net: Net, peer: Ports, tools: str, to: str) -> float:
    seconds = peer.options.seconds
    told = json.loads(net.run(CLIENT, [f"{tools}/few_ports", to, peer.ports, str(seconds),
                                       "1024", "65535", *bench_net.CLIENT_ADDRS[:4]], seconds + 30))
    if told["errors"] or told["unfinished"]:
        raise RuntimeError(f"connections to {peer.ports} have failed: {told}")
    return float(told["count"] / seconds)


def measure(peer: Ports, host: str) -> tuple[float, float]:
    """Returns the connections per second, and the share of `nat` in them."""
    tools = os.path.join(os.path.dirname(peer.options.program), "tests", "e2e")
    with Net(os.path.join(peer.options.out, "range")) as net:
        for addr in bench_net.CLIENT_ADDRS:
            bench_net.ip("-n", net.name(CLIENT), "addr", "add", f"{addr}/32", "dev", "eth0")
        net.run(BACKEND, ["nft", ANY_PORT], 10)
        net.await_listen(net.start(BACKEND, [f"{tools}/any_port", "80"], "backend"), [80])
        if host == "routed":
            return load(net, peer, tools, BACKEND_ADDR), 0
        if host == "firewall":
            net.run(LB, ["sh", "-c", 'echo "$0" | iptables-restore', FIREWALL], 10)
        bench_hosts.start_as_service(net, peer)
        rate = load(net, peer, tools, LB_ADDR)
        carried = peer.carriers(net)
        return rate, carried.get("nat", 0) / sum(carried.values())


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
        runs: dict[Ports, list[tuple[float, float]]] = {one: [], many: []}
        for number in range(options.rounds):
            for peer in (many, one) if number % 2 else (one, many):
                runs[peer].append(measure(peer, host))
        ratios = [ours[0] / theirs[0] for ours, theirs in zip(runs[many], runs[one])]
        cells = [f"{statistics.median(rate for rate, _ in its):,.0f}/s, "
                 f"{statistics.mean(share for _, share in its):.1%} on `nat`"
                 for its in runs.values()]
        print("|", " | ".join([host, *cells, with_interval(ratios),
                               "" if host == "routed" else verdict(ratios, GOAL)]), "|", flush=True)


if __name__ == "__main__":
    main()
