# SPDX-License-Identifier: MIT
"""`make bench-packets` measures every way, refuses wrong results, and gives a card back."""
import contextlib
import json
import os
import re
import signal
import sys
from argparse import Namespace

import pytest

from lbtest.net import CLIENT, CLIENT_ADDR, LB, Net
from lbtest.process import BUILD, ROOT, run, wait_until

sys.path.insert(0, str(ROOT / "scripts/benchmarks"))

import bench_net
import bench_packets_net
import bench_packets_ways

PROGRAM, GENERATOR = BUILD / "layer4-lb", BUILD / "packets/packets"
WAYS = ["route", "nft", "tc", "xdp", "bare"]
SENDER = f"{CLIENT_ADDR[4]}:7900"

pytestmark = pytest.mark.usefixtures("ready_to_test")


def command(out, *words):
    return [sys.executable, "-B", ROOT / "scripts/benchmarks/bench_packets.py", "--program",
            PROGRAM, "--out", out, "--flows", "1,100", "--rounds", "1", "--packets", "1000", *words]


def assert_measured(out):
    results = json.loads((out / "packets.json").read_text())["flows"]
    assert list(results) == ["1", "100"]
    for (figures,) in results.values():
        assert sorted(figures) == sorted(WAYS)
        assert all(one["ns"] > 0 and one["lost"] < 1 for one in figures.values())


@pytest.mark.parametrize("words", ["", pytest.param("--ipv6", marks=pytest.mark.long),
                                   pytest.param("--udp", marks=pytest.mark.long)])
def test_every_way_is_measured_on_veth(folder, words):
    done = run(*command(folder, *words.split()), seconds=120)
    assert_measured(folder)
    assert "| rate of `xdp` to `tc` |" in done.stdout


@contextlib.contextmanager
def ready(way, folder):
    """A way with ten open flows, whose first turn has counted."""
    opt = Namespace(program=str(PROGRAM), flows=[10], ipv6=False, udp=False,
                    cpu=max(os.sched_getaffinity(0)))
    with bench_packets_net.Veths(str(folder), way + "-") as host:
        generator = host.start_generator(bench_net.CLIENT, str(GENERATOR), host.GENERATOR, opt.cpu)
        with bench_packets_ways.contestant(way, host, generator, opt) as one:
            one.open(10)
            yield one


@pytest.mark.parametrize("fault, said", [
    ("drop", "0 of 1000 packets have arrived"),
    ("tcp sport set 9", "wrong address or checksum"),
    ("ip saddr set 198.19.9.9", "wrong address or checksum"),
    ("@th,128,16 set 0", "wrong address or checksum")])
def test_a_turn_fails_when_its_packets_are_lost_or_changed(folder, fault, said):
    with ready("route", folder) as one:
        run(*one.way.host.inside(bench_net.LB, ["nft", "-f", "-"]), stdin=f"""table ip fault {{
            chain forward {{
                type filter hook forward priority 0
                @th,256,32 0x4c4c4c4c {fault}
            }}
        }}""")
        with pytest.raises(RuntimeError, match=said):
            one.turn(1000)


def test_a_turn_of_xdp_fails_when_tc_has_forwarded(folder):
    with ready("xdp", folder) as one:
        run(BUILD / "lbctl", "--instance", f"bench-{os.getpid()}-xdp", "xdp", "off")
        with pytest.raises(RuntimeError, match="XDP has forwarded 0 of"):
            one.turn(1000)


@pytest.fixture
def machines():
    """Two machines with two spare cards each. Their settings are not the defaults."""
    net = Net("p")
    queues = "numrxqueues 2 numtxqueues 1"
    try:
        for card in ("spare0", "spare1"):
            net.ip(LB, f"link add {card} {queues} type veth "
                       f"peer name {card} {queues} netns {net.names[CLIENT]}")
            for side in (CLIENT, LB):
                run(*net.inside(side), "ethtool", "-K", card, "gro", "on", "tx", "off")
                run(*net.inside(side), "sysctl", "-qw", f"net.ipv4.conf.{card}.arp_ignore=2")
                net.ip(side, f"link set {card} mtu 1480 {'up' if card == 'spare0' else 'down'}")
        yield net
    finally:
        net.close()


def state_of(net):
    """All that the cards of both machines show, but for their peers and the state of the link."""
    script = r"""for card in spare0 spare1; do
        ip -d link show $card; ethtool -k $card; ethtool -l $card; tc qdisc show dev $card
        cat /sys/class/net/$card/threaded; sysctl -a -r "\.$card\." 2>/dev/null
    done"""
    return [re.sub(r"^\d+: |@if\d+|state \w+|NO-CARRIER,|,LOWER_UP|qdisc noop|qdisc noqueue.*", "",
                   run("ip", "netns", "exec", net.names[side], "sh", "-c", script).stdout,
                   flags=re.M).split() for side in (CLIENT, LB)]


def start_sender(net, folder, cards):
    sender = net.start(CLIENT, "sender", command(folder, "--card", cards, "--listen", SENDER),
                       folder)
    wait_until(lambda: "waiting" in sender.stdout, 20, lambda: sender.stderr)
    return sender


@pytest.mark.parametrize("cards", ["spare0", pytest.param("spare0,spare1", marks=pytest.mark.long)])
def test_every_way_is_measured_on_cards_that_come_back_as_they_were(machines, folder, cards):
    before = state_of(machines)
    sender = start_sender(machines, folder, cards)
    done = run(*machines.inside(LB), *command(folder, "--card", cards, "--sender", SENDER),
               seconds=120)
    assert sender.wait(20) == 0, sender.stderr
    assert_measured(folder)
    assert "- `xdp`: the core was" in done.stdout
    assert state_of(machines) == before


def test_an_interrupted_run_gives_the_cards_back(machines, folder):
    before = state_of(machines)
    sender = start_sender(machines, folder, "spare0")
    balancer = machines.start(LB, "balancer", command(
        folder, "--card", "spare0", "--sender", SENDER, "--ways", "xdp", "--packets", "1000000000"),
        folder)
    wait_until(lambda: "xdp" in run("ip", "-n", f"{bench_net.PREFIX}-{balancer.pid}-xdp-lb", "link",
                                    check=False).stdout, 60, lambda: balancer.stderr, every=0.1)
    balancer.signal(signal.SIGTERM)
    assert balancer.wait(20) == 128 + signal.SIGTERM, balancer.stderr
    sender.wait(20)
    for now, was in zip(state_of(machines), before):
        assert now == was


@pytest.mark.parametrize("use, said", [
    ("ip addr add 10.81.9.1/24 dev spare0", "an address"),
    ("ip route add 10.81.9.0/24 dev spare0", "a route"),
    ("ip link add upper link spare0 type macvlan", "an interface on top of it"),
    ("tc qdisc add dev spare0 clsact", "a queueing discipline")])
def test_a_card_in_use_is_refused(machines, folder, use, said):
    run(*machines.inside(CLIENT), *use.split())
    before = state_of(machines)
    done = run(*machines.inside(CLIENT), *command(folder, "--card", "spare0", "--listen", SENDER),
               check=False)
    assert done.returncode == 1 and f"spare0 has {said}" in done.stderr
    assert state_of(machines) == before
