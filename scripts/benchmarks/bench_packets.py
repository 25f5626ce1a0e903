#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Measures the CPU time that forwarding a small packet takes: that of the thread which polls the
receiving interface, divided by the packets that arrive behind the host. The ways take turns.

On veth all ways are set up at once. A card belongs to one way at a time, so there each turn is a
set-up of its own. This module must never leave a turn out: a run counts as a whole, or it fails.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
from collections.abc import Iterator

import bench_net
import bench_packets_card
import bench_pages
import bench_tools
import bench_turns
from bench_net import CLIENT, LB, ROOT
from bench_packets_net import Format, Generator, Veths
from bench_packets_ways import WAYS, contestant
from bench_turns import Figures

Results = dict[int, list[dict[str, Figures]]]  # [flows][round][way]

FLOWS = [1, 1000, 100000]
FLOWS_MAX = 150000  # the ports towards eight backends
USUAL = ["route", "nft", "tc", "xdp", "bare"]
# (way, flows) -> least ratio of its rate to that of `tc-earlier`, for a build from before XDP
GOALS = {("xdp", 1000): 3.0, ("xdp", 100000): 2.5, ("tc", 100000): 1.15}
RATIOS = (("xdp", "tc"), ("xdp", "bare"), ("tc", "tc-earlier"), ("xdp", "tc-earlier"),
          ("xdp", "xdp-earlier"))
SENDER_SECONDS = 600  # for one answer of the other machine


# --- measuring ------------------------------------------------------------------------------------


@contextlib.contextmanager
def blamed(way: str) -> Iterator[None]:
    try:
        yield
    except RuntimeError as error:
        raise RuntimeError(f"{way}: {error}") from error


def run_dir(opt: argparse.Namespace, name: str) -> str:
    return os.path.join(opt.out, "packets", name)


def on_veth(opt: argparse.Namespace) -> Results:
    results: Results = {}
    with contextlib.ExitStack() as undo:
        contestants = {}
        for way in opt.ways:
            with blamed(way):
                host = undo.enter_context(Veths(run_dir(opt, way), way + "-"))
                generator = host.start_generator(CLIENT, opt.generator, Veths.GENERATOR, opt.cpu)
                contestants[way] = undo.enter_context(contestant(way, host, generator, opt))
        for flows in opt.flows:
            print(f"  {flows:,} flows", file=sys.stderr, flush=True)
            for way, one in contestants.items():
                with blamed(way):
                    one.open(flows)
            results[flows] = [{} for _ in range(opt.rounds)]
            for number, figures in enumerate(results[flows]):
                for way in bench_turns.order(tuple(opt.ways), number):
                    with blamed(way):
                        figures[way] = contestants[way].turn(opt.packets)
    return results


def on_card(opt: argparse.Namespace) -> Results:
    results: Results = {flows: [{} for _ in range(opt.rounds)] for flows in opt.flows}
    with socket.create_connection(opt.sender, SENDER_SECONDS) as sender:
        generator = Generator(sender.makefile("wb"), sender.makefile("rb"))
        for number in range(opt.rounds):
            for way in bench_turns.order(tuple(opt.ways), number):
                print(f"  round {number + 1}, {way}", file=sys.stderr, flush=True)
                with blamed(way), bench_packets_card.host_with(
                        opt.card, run_dir(opt, way), way + "-") as host, \
                        contestant(way, host, generator, opt) as one:
                    bench_packets_card.await_links(host)
                    for flows in opt.flows:
                        one.open(flows)
                        results[flows][number][way] = one.turn(opt.packets)
    return results


def send(opt: argparse.Namespace) -> int:
    """Gives the generator to the first connection, which has its commands."""
    family = socket.AF_INET6 if ":" in opt.listen[0] else socket.AF_INET
    with socket.create_server(opt.listen, family=family) as server, \
            bench_packets_card.host_with(opt.card, run_dir(opt, "sender"), "sender-") as host:
        print("waiting for the other machine", flush=True)
        with server.accept()[0] as connection:
            server.close()
            return subprocess.call(host.inside(LB, [opt.generator, *host.cards]),
                                   stdin=connection.fileno(), stdout=connection.fileno())


# --- reporting ------------------------------------------------------------------------------------


def ratios(rounds: list[dict[str, Figures]], way: str, reference: str) -> list[float]:
    return [one[way]["rate"] / one[reference]["rate"] for one in rounds]


def cell(rounds: list[dict[str, Figures]], way: str) -> str:
    times = [one[way]["ns"] for one in rounds]
    return f"{bench_turns.spread(times, 0)}; {1000 / statistics.median(times):.2f}"


def table(results: Results, ways: list[str], remark: str) -> str:
    rows = [["ns per packet; million/s per core",
             *(f"{flows:,} flow{'s' * (flows > 1)}" for flows in results)]]
    rows += [[WAYS[way][0], *(cell(rounds, way) for rounds in results.values())] for way in ways]
    rows += [[f"rate of `{way}` to `{reference}`",
              *(bench_turns.spread(ratios(rounds, way, reference), 2, " x")
                for rounds in results.values())]
             for way, reference in RATIOS if way in ways and reference in ways]
    return f"{bench_pages.markdown(rows)}\n{remark}\n"


def goals(results: Results, ways: list[str]) -> str:
    lines = []
    for (way, flows), least in GOALS.items():
        if flows in results and {way, "tc-earlier"} <= set(ways):
            values = ratios(results[flows], way, "tc-earlier")
            lines.append(f"- `{way}` with {flows:,} flows, at least {least:.2f} x `tc-earlier`: "
                         f"{bench_turns.with_interval(values)}, "
                         f"{bench_turns.verdict(values, least)}\n")
    return "".join(lines)


def strain(results: Results, ways: list[str]) -> str:
    """A core that the sender cannot keep busy takes fewer packets at a time, at a higher cost."""
    def median(way: str, metric: str) -> float:
        return statistics.median(one[way][metric] for rounds in results.values() for one in rounds)

    return "".join(f"- `{way}`: the core was {median(way, 'busy'):.0%} busy, and "
                   f"{median(way, 'lost'):.1%} of the packets were lost\n" for way in ways)


def conditions(opt: argparse.Namespace) -> str:
    text = (f"{Format(opt.ipv6, opt.udp).title}, on {' and '.join(opt.card or ['veth'])}; "
            f"rounds: {opt.rounds}.")
    # Only a build that is still in a tree of its own tells its commit.
    tree = os.path.dirname(os.path.dirname(os.path.abspath(opt.earlier or opt.program)))
    if opt.earlier and tree != ROOT and os.path.exists(os.path.join(tree, ".git")):
        text += f" The earlier build is of commit {bench_pages.commit(tree)}."
    return text


def report(opt: argparse.Namespace, results: Results) -> None:
    origin = bench_pages.origin()
    text = table(results, opt.ways, f"{origin}\n{conditions(opt)}")
    whole = text + "\n" + (strain if opt.card else goals)(results, opt.ways)
    with open(os.path.join(opt.out, "packets.md"), "w", encoding="utf-8") as out:
        out.write("# Packets\n\n" + whole)
    with open(os.path.join(opt.out, "packets.json"), "w", encoding="utf-8") as out:
        json.dump({"origin": origin, "flows": results}, out, indent=1)
        out.write("\n")
    print(whole, end="")
    if opt.publish:
        bench_pages.publish(bench_pages.PAGE, "packets", text)


# --- the command line -----------------------------------------------------------------------------


def counts(text: str) -> list[int]:
    numbers = sorted({int(word) for word in text.split(",")})
    if not 1 <= numbers[0] <= numbers[-1] <= FLOWS_MAX:
        raise argparse.ArgumentTypeError(f"each must be from 1 to {FLOWS_MAX}")
    return numbers


def endpoint(text: str) -> tuple[str, int]:
    address, _, port = text.rpartition(":")
    if not address or not 0 < int(port) < 65536:
        raise ValueError(text)
    return address.strip("[]"), int(port)


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Measures the CPU time per forwarded packet.")
    parser.add_argument("--ways", type=bench_tools.one_of(WAYS), metavar="WAY,..",
                        help="only these: " + ", ".join(WAYS))
    parser.add_argument("--flows", type=counts, default=FLOWS, metavar="N,..")
    parser.add_argument("--rounds", type=int, help="default: 36, and 3 on a card")
    parser.add_argument("--packets", type=int,
                        help="of one turn; default: 10240, and 102400 on a card")
    parser.add_argument("--ipv6", action="store_true")
    parser.add_argument("--udp", action="store_true")
    parser.add_argument("--cpu", type=int, default=max(os.sched_getaffinity(0)),
                        help="the core that forwards; default: the last")
    parser.add_argument("--program", default=os.path.join(ROOT, "build", "layer4-lb"))
    parser.add_argument("--earlier", metavar="PROGRAM",
                        help="another build of layer4-lb, for the ways that end in -earlier")
    parser.add_argument("--generator", help="default: packets/packets beside --program")
    parser.add_argument("--out", default=os.path.join(ROOT, "build", "bench"))
    parser.add_argument("--publish", action="store_true", help="write the table into the manual")
    two = parser.add_argument_group("with two machines, whose spare cards are connected")
    two.add_argument("--card", type=lambda text: text.split(","), metavar="NAME[,NAME]",
                     help="one card, or one towards clients and one towards backends")
    side = two.add_mutually_exclusive_group()
    side.add_argument("--listen", type=endpoint, metavar="ADDRESS:PORT",
                      help="be the sender, for the first who connects; choose a trusted network")
    side.add_argument("--sender", type=endpoint, metavar="ADDRESS:PORT",
                      help="measure, with the sender that listens there")
    opt = parser.parse_args()
    chosen = opt.ways or USUAL + ["tc-earlier"] * bool(opt.earlier)
    opt.ways = [way for way in WAYS if way in chosen]
    opt.rounds = (3 if opt.card else 36) if opt.rounds is None else opt.rounds
    opt.packets = (102400 if opt.card else 10240) if opt.packets is None else opt.packets
    opt.generator = opt.generator or os.path.join(os.path.dirname(opt.program), "packets/packets")
    if opt.rounds < 1 or opt.packets < 256:
        parser.error("--rounds starts at 1, and --packets at 256")
    if opt.cpu not in os.sched_getaffinity(0):
        parser.error(f"this process may not use CPU {opt.cpu}")
    if not opt.earlier and any(way.endswith("-earlier") for way in opt.ways):
        parser.error("a way that ends in -earlier needs --earlier")
    if bool(opt.card) != bool(opt.listen or opt.sender) or len(opt.card or ()) > 2:
        parser.error("--card names one or two cards, and goes with --listen or --sender")
    return opt


def main() -> int:
    opt = options()
    if os.geteuid() != 0:
        sys.exit("bench: network namespaces need root")
    # Exit through the `with` blocks: they remove the namespaces, and give the cards back.
    for sig in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(sig, lambda number, _frame: sys.exit(128 + number))
    try:
        for program in (opt.generator, opt.program, opt.earlier or opt.program):
            if not shutil.which(program):
                raise RuntimeError(f"{program} is not built")
        bench_net.sweep()
        if opt.listen:
            return send(opt)
        report(opt, on_card(opt) if opt.card else on_veth(opt))
    except (RuntimeError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"bench: {error}\nbench: the logs are in {run_dir(opt, '')}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
