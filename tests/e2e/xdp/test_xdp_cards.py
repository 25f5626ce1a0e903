# SPDX-License-Identifier: MIT
"""
The interfaces of `graft: {hook: xdp}`: XDP skips nothing that TC would apply, follows each change
of an interface, and says why it leaves one to TC. Bonds and VLANs need a kernel that has them.
"""
import contextlib
import json
import os
import re
import select
import socket

import pytest

from lbtest import ingress, tcx, xdp as xdps, xdp_programs
from lbtest.grafting import ACK, has_vlans, mac, segment
from lbtest.net import BACKEND, CLIENT, LB
from lbtest.process import run, wait_until
from lbtest.takeover import upgraded
from lbtest.talk import Talk, assert_receives, positions

UP, DOWN = [("lb0", "lb1")], [("lb1", "lb0")]
TBF = "tbf rate 50mbit burst 32kb latency 100ms"
# Classic BPF programs for tc: let the next filter decide; drop.
PASS_ON, DROP = "1,6 0 0 4294967295", "1,6 0 0 2"
FRAMES = 200
KERNEL = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))


def tc(site, text, *more):
    return run(*site.net.inside(LB), "tc", *text.split(), *more).stdout


def link(site, device, side=LB):
    return json.loads(site.net.ip(side, f"-j -s link show {device}").stdout)[0]


def wait_barred(site, pairs, words):
    def barred():
        return all(p["state"] == "barred" and words in p["why"]
                   for p in (xdps.pair(site.daemon, *names) for names in pairs))
    wait_until(barred, 10, lambda: f"{pairs} are barred by {words!r}: {xdps.status(site.daemon)}")


def wait_left_to_tc(site, device, words):
    def left():
        i = xdps.interface(site.daemon, device)
        return i and i["hook"] == "tc" and words in i["why"]
    wait_until(left, 10, lambda: f"{device} is at TC by {words!r}: {xdps.status(site.daemon)}")


def move_addresses(net, side, old, new, host, numbers=(0,)):
    net.ip(side, f"addr flush dev {old} scope global")
    for number in numbers:
        net.address(side, new, number, host)


def repeats_forwarded(site, talk, side, device, to, size=1):
    """
    Sends FRAMES copies of the client's last <size> bytes from <device> to the MAC address <to>.
    Returns how many packets (XDP has forwarded, the backend has received) meanwhile.
    """
    def counts():
        return (xdps.packets(site.daemon, *site.net.pairs[0]),
                link(site, "eth0", BACKEND)["stats64"]["rx"]["packets"])

    def send():
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as s:
            s.bind((device, 0))
            for _ in range(FRAMES):
                s.send(frame)
    seq, ack = positions(talk.client)
    frame = (bytes.fromhex((to + mac(site.net, CLIENT, "eth0")).replace(":", "")) + b"\x08\x00" +
             segment(talk.client.getsockname(), site.listen, ACK, seq - size, ack, b"x" * size))
    before = counts()
    site.net.call(side, send)
    talk.exchange(1)
    return [now - then for now, then in zip(counts(), before)]


# --- what XDP would skip ------------------------------------------------------------------------


@contextlib.contextmanager
def a_qdisc(site, device):
    tc(site, f"qdisc add dev {device} root {TBF}")
    yield f"queueing discipline tbf of {device}"
    tc(site, f"qdisc del dev {device} root")


@contextlib.contextmanager
def a_filter(site, device, direction="egress", code=PASS_ON):
    tc(site, f"qdisc replace dev {device} clsact")
    tc(site, f"filter add dev {device} {direction} prio 7 bpf da bytecode", code)
    yield f"TC filter at the {direction} of {device}"
    tc(site, f"filter del dev {device} {direction} prio 7")


@contextlib.contextmanager
def a_program(site, device, direction="egress", verdict=tcx.NEXT):
    if ingress.programs(site.net, LB, device) is None:
        pytest.skip("this kernel has no tcx")
    with tcx.attached(site.net, LB, [device], verdict, egress=direction == "egress", first=True):
        yield f"tcx program at the {direction} of {device}"


@contextlib.contextmanager
def a_chain(site, device, direction="egress"):
    nft = (*site.net.inside(LB), "nft")
    run(*nft, "-f", "-", stdin="table netdev l4e {\nchain c {\n"
        f"type filter hook {direction} device {device} priority 0\ncounter\n}}\n}}\n")
    yield f"nftables chain at the {direction} of {device}"
    run(*nft, "delete", "table", "netdev", "l4e")


def test_what_xdp_would_skip_on_the_way_out_moves_a_living_flow_to_tc_and_back(xdp):
    site = xdp().start()
    kinds = [a_qdisc, a_filter, a_chain]
    kinds += [a_program] * (ingress.programs(site.net, LB, "lb1") is not None)
    with site.talk() as talk:
        for kind in kinds:
            with kind(site, "lb1") as words:
                wait_barred(site, UP, words)
                site.assert_at_tc(talk, pairs=UP)
                site.warm(talk, DOWN)
            site.warm(talk)
        site.end(talk)


def test_a_shaper_from_before_the_start_sees_every_byte(xdp):
    site = xdp()
    with a_qdisc(site, "lb1") as words:
        site.start()
        with site.talk(warmed=False) as talk:
            site.warm(talk, DOWN)
            talk.exchange(300000)
            wait_barred(site, UP, words)
            assert xdps.packets(site.daemon, *UP[0]) == 0
            assert json.loads(tc(site, "-j -s qdisc show dev lb1 root"))[0]["bytes"] > talk.bytes
    with site.talk() as talk:
        site.assert_at_xdp(talk)
    assert site.daemon.count_log("bulk transfers") == 1


def test_a_shaper_on_one_queue_counts_and_the_default_queues_do_not(xdp):
    site = xdp()
    net = site.net
    net.ip(LB, "link del lb1")
    net.ip(LB, "link add lb1 numtxqueues 2 numrxqueues 2 type veth peer name eth0 numtxqueues 2 "
           f"numrxqueues 2 netns {net.names[BACKEND]}")
    net.address(LB, "lb1", 1, 1)
    net.address(BACKEND, "eth0", 1, 2)
    net.suit_xdp(BACKEND, "eth0")
    tc(site, "qdisc add dev lb1 root handle 1: mq")
    with site.start().talk() as talk:
        site.assert_at_xdp(talk)
        tc(site, f"qdisc add dev lb1 parent 1:2 {TBF}")
        wait_barred(site, UP, "tbf")
        site.assert_at_tc(talk, pairs=UP)


def test_a_ban_that_runs_before_tc_graft_holds_at_xdp(xdp):
    site = xdp().start()
    has_tcx = ingress.programs(site.net, LB, "lb0") is not None
    with site.talk() as talk:
        with (a_program(site, "lb0", "ingress", tcx.DROP) if has_tcx else
              a_filter(site, "lb0", "ingress", DROP)) as words:
            wait_barred(site, UP, words)
            with xdps.forwards_nothing(site.daemon, UP):
                talk.client.send(b"banned")
                assert not select.select([talk.server], [], [], 0.2)[0]
        assert_receives(talk.server, b"banned")
        site.warm(talk)


def test_what_runs_behind_tc_graft_does_not_count(xdp):
    site = xdp().start()
    tc(site, "qdisc replace dev lb0 clsact")
    tc(site, "filter add dev lb0 ingress prio 65000 bpf da bytecode", PASS_ON)
    # The shaper comes last: once it is known, so is the rest.
    with a_chain(site, "lb0", "ingress"), a_qdisc(site, "lb0") as words:
        wait_barred(site, DOWN, words)
        with site.talk(warmed=False) as talk:
            site.warm(talk, UP)


def test_our_own_filters_do_not_count(xdp):
    site = xdp(keys={"source": "client", "deny_list": ["192.0.2.0/24"]},
               top={"admission": "tc"}).start()
    assert "tc_admit" in tc(site, "filter show dev lb0 ingress")
    assert "tc_steer_out" in tc(site, "filter show dev lb1 egress")
    with site.talk() as talk:
        assert talk.server.getpeername()[0] == site.net.client_addr[4]
        site.assert_at_xdp(talk)
        site.end(talk)


def test_the_hook_is_attached_only_once_it_is_of_use(xdp):
    site = xdp(shape=xdps.SWITCH)
    with a_qdisc(site, "lb0") as words:
        site.start()
        wait_left_to_tc(site, "lb0", words)
        assert "xdp" not in link(site, "lb0")
    with site.talk() as talk:  # one arm, so by XDP_TX
        site.assert_at_xdp(talk)
        site.end(talk)


@pytest.mark.skipif(KERNEL < (6, 3), reason="this kernel does not say what a driver can do")
def test_a_veth_gets_the_hook_only_once_its_peer_takes_frames(xdp):
    site = xdp()
    site.net.offload(BACKEND, "eth0", "gro off")
    site.start()
    wait_left_to_tc(site, "lb1", "needs GRO for XDP (`ethtool -K PEER gro on tx off`)")
    assert "xdp" not in link(site, "lb1")
    site.net.offload(BACKEND, "eth0", "gro on")
    with site.talk() as talk:
        site.net.offload(BACKEND, "eth0", "gro off")
        wait_barred(site, UP, "needs GRO")
        site.warm(talk, DOWN)
        site.end(talk)


# --- addresses and sizes ------------------------------------------------------------------------


def test_a_frame_for_another_mac_address_is_not_forwarded_by_xdp(xdp):
    site = xdp().start()
    site.net.ip(LB, "link set lb0 promisc on")
    with site.talk() as talk:
        assert repeats_forwarded(site, talk, CLIENT, "eth0", "02:00:00:00:00:99")[0] < FRAMES / 4
        own = mac(site.net, LB, "lb0")
        assert min(repeats_forwarded(site, talk, CLIENT, "eth0", own)) > FRAMES / 2


def test_a_flow_stays_at_xdp_with_a_new_mac_address_and_a_new_name(xdp):
    site = xdp().start()
    with site.talk() as talk:
        site.net.ip(LB, "link set lb0 address 02:00:00:00:00:42")
        site.net.ip(CLIENT, "neigh flush dev eth0")
        site.warm(talk)
        for text in ("down", "name outer", "up"):
            site.net.ip(LB, f"link set {'outer' if text == 'up' else 'lb0'} {text}")
        site.warm(talk, [("outer", "lb1"), ("lb1", "outer")])
        assert not xdps.interface(site.daemon, "lb0")
        site.end(talk)


def set_mtu(site, bytes_):
    for device, (side, peer) in site.net.peers.items():
        site.net.ip(LB, f"link set {device} mtu {bytes_}")
        site.net.ip(side, f"link set {peer} mtu {bytes_}")


def test_jumbo_frames_take_tc_until_the_mtu_is_lowered(xdp):
    site = xdp()
    set_mtu(site, 9000)
    site.start()
    wait_left_to_tc(site, "lb0", "MTU of 9000")
    with site.talk(warmed=False) as talk:
        site.assert_at_tc(talk, 100000)
        site.end(talk)
    set_mtu(site, 1500)
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        # With a program attached, veth limits the MTU of its peer.
        site.net.ip(LB, "link set lb0 mtu 9000")
        assert run("ip", "-n", site.net.names[CLIENT], *"link set eth0 mtu 9000".split(),
                   check=False).returncode
        site.warm(talk)
        site.end(talk)


def test_a_packet_too_large_for_the_way_out_is_left_to_tc(xdp):
    site = xdp().start()
    site.net.ip(LB, "link set lb1 mtu 1280")
    own, fits = mac(site.net, LB, "lb0"), 1280 - 40
    # The shaper comes last: once it is known, so is the MTU.
    with a_qdisc(site, "lb1") as words:
        wait_barred(site, UP, words)

    def nat_knows():
        with Talk(site.net, site.listen, site.backend) as probe:
            return probe.client.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= fits
    wait_until(nat_knows, 10, "new connections get the smaller MSS")
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        assert min(repeats_forwarded(site, talk, CLIENT, "eth0", own, fits)) > FRAMES / 2
        assert xdps.passed(site.daemon, "size") == 0
        at_xdp, arrived = repeats_forwarded(site, talk, CLIENT, "eth0", own, fits + 1)
        assert at_xdp < FRAMES / 4 < xdps.passed(site.daemon, "size")
        site.daemon.ctl("xdp", "off")
        _, without = repeats_forwarded(site, talk, CLIENT, "eth0", own, fits + 1)
        assert (arrived > FRAMES / 2) == (without > FRAMES / 2)


# --- interfaces that come and go ----------------------------------------------------------------


def test_a_later_interface_gets_a_card_and_inherits_nothing_with_its_number(xdp):
    site = xdp().start()
    net, later = site.net, [("lb0", "lb2"), ("lb2", "lb0")]
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        site.end(talk)
    index = link(site, "lb1")["ifindex"] + 64  # the same number of a card
    net.ip(LB, "link del lb1")
    net.ip(LB, f"link add lb2 index {index} type veth peer name eth0 netns {net.names[BACKEND]}")
    net.suit_xdp(BACKEND, "eth0")
    net.address(BACKEND, "eth0", 1, 2)
    net.address(LB, "lb2", 1, 1)
    xdps.wait_state(site.daemon, later, "untried")
    assert [xdps.pair(site.daemon, *p)["packets"] for p in later] == [0, 0]
    assert not xdps.interface(site.daemon, "lb1")
    with site.talk(warmed=False) as talk:
        site.warm(talk, later)
        site.end(talk)


def test_many_veth_interfaces_do_not_all_get_the_hook(xdp):
    site = xdp().start()
    run("ip", "-n", site.net.names[LB], "-batch", "-", stdin="".join(
        f"link add v{i} up type veth peer name p{i}\naddr add 10.83.{i}.1/24 dev v{i}\n"
        for i in range(100)))
    wait_left_to_tc(site, "v99", "too many")
    assert sum("xdp" in i for i in json.loads(site.net.ip(LB, "-j link").stdout)) <= 32
    with site.talk() as talk:
        site.assert_at_xdp(talk)


def test_a_bridge_and_its_port_stay_at_tc(xdp):
    site = xdp(top={"interfaces": ["lo", "br0", "lb0", "lb1"]})
    site.net.ip(LB, "link add br0 type bridge")
    site.net.ip(LB, "link set lb0 master br0")
    site.start()
    for device, words in (("lo", "loopback"), ("br0", "bridge"), ("lb0", "belongs to br0")):
        wait_left_to_tc(site, device, words)
        assert "xdp" not in link(site, device)
    site.net.ip(LB, "link set lb0 nomaster")
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        site.end(talk)


def test_a_flow_over_a_vlan_stays_at_tc_beside_one_that_does_not(xdp):
    site = xdp()
    net = site.net
    if not has_vlans(net):
        pytest.skip("this kernel has no VLANs")
    for side, device, host in ((LB, "lb0", 1), (CLIENT, "eth0", 2)):
        net.ip(side, f"link add link {device} name tagged type vlan id 7")
        net.address(side, "tagged", 7, host)
    site.start()
    wait_left_to_tc(site, "tagged", "vlan")
    with site.talk() as talk:
        site.end(talk)
    # The client sends its frames untagged, as a card that strips tags would show them to XDP.
    run(*net.inside(LB), "sysctl", "-qw", "net.ipv4.conf.all.rp_filter=0",
        "net.ipv4.conf.lb0.rp_filter=0")
    run(*net.inside(CLIENT), "sysctl", "-qw", "net.ipv4.conf.all.rp_filter=0",
        "net.ipv4.conf.tagged.rp_filter=0")
    with site.talk(warmed=False, source="10.81.7.2") as talk:
        site.assert_at_tc(talk)
        net.ip(CLIENT, "route add 10.81.0.1 dev tagged")
        site.assert_at_tc(talk)
        site.end(talk)


def add_bond(net):
    if run("ip", "-n", net.names[LB], *"link add bond0 type bond mode active-backup".split(),
           check=False).returncode:
        pytest.skip("this kernel has no bonds")


def test_a_recreated_bond_still_takes_members_that_cannot_run_xdp(xdp):
    # With CAP_SYS_ADMIN libxdp attaches the hook, and its pins outlive a removed interface.
    site = xdp(keys={"deny_list": ["192.0.2.1"]}, top={"admission": "native"},
               wrap=["setpriv", "--bounding-set=-sys_admin"])
    net = site.net
    add_bond(net)
    net.address(LB, "bond0", 7, 1)
    site.start()
    net.ip(LB, "link del bond0")
    add_bond(net)
    wait_left_to_tc(site, "bond0", "no working member")
    net.ip(LB, "link add member type dummy")
    net.ip(LB, "link set member master bond0")


def assert_a_program_at_lb0_bars_the_bond(site):
    if ingress.programs(site.net, LB, "lb0") is not None:
        with a_program(site, "lb0", "ingress") as words:
            wait_barred(site, site.net.pairs[:1], words)


@pytest.mark.parametrize("wrap", [[], ["setpriv", "--bounding-set=-sys_admin"]],
                         ids=["root", "link"])
def test_a_card_that_joins_a_bond_gives_it_the_hook(xdp, wrap):
    site = xdp(shape=xdps.SWITCH, wrap=wrap)
    net = site.net
    add_bond(net)
    site.start()
    by_libxdp = xdp_programs.chain(net)
    assert "xdp" in link(site, "lb0")
    net.ip(LB, "link set lb0 down")
    net.ip(LB, "link set lb0 master bond0")
    move_addresses(net, LB, "lb0", "bond0", 1, (0, 1))
    net.pairs = [("bond0", "bond0")]
    if by_libxdp:
        wait_left_to_tc(site, "bond0", "lb0 has our XDP program until a stop and a start")
        site.daemon.crash()
        site.daemon.start()
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        assert_a_program_at_lb0_bars_the_bond(site)
        with upgraded(site.daemon):
            site.warm(talk)
            site.assert_at_xdp(talk)
            site.end(talk)


@pytest.mark.parametrize("shape", [xdps.DIRECT, xdps.SWITCH])
def test_a_bond_forwards_at_its_active_member_through_a_failover(xdp, shape):
    site = xdp(shape=shape)
    net, far = site.net, site.net.peers["lb0"][0]
    add_bond(net)
    if shape == xdps.DIRECT:
        net.ip(CLIENT, "link add br0 type bridge")
        net.ip(CLIENT, f"link set br0 address {mac(net, CLIENT, 'eth0')}")
        net.ip(CLIENT, "link set eth0 master br0")
        move_addresses(net, CLIENT, "eth0", "br0", 2)
    net.wire(LB, "lb5", far, "eth5")
    net.suit_xdp(far, "eth5")
    net.ip(far, "link set eth5 master br0 up")
    net.ip(LB, "link set lb0 down")
    net.ip(LB, "link set lb0 master bond0")
    move_addresses(net, LB, "lb0", "bond0", 1, (0,) if shape == xdps.DIRECT else (0, 1))
    net.pairs = [tuple("bond0" if name == "lb0" else name for name in p) for p in net.pairs]
    own = mac(net, LB, "bond0")
    with site.start().talk() as talk:
        net.ip(LB, "link set lb5 master bond0")
        with a_qdisc(site, "lb5") as words:
            wait_barred(site, net.pairs[-1:], words)
        for kind in (a_filter, a_chain):
            with kind(site, "lb0", "ingress") as words:
                wait_barred(site, net.pairs[:1], words)
        assert_a_program_at_lb0_bars_the_bond(site)
        site.warm(talk)
        assert max(repeats_forwarded(site, talk, far, "eth5", own)) < FRAMES / 4
        net.ip(LB, "link set bond0 type bond active_slave lb5")
        site.warm(talk)
        site.assert_at_xdp(talk)
        assert max(repeats_forwarded(site, talk, far, "eth0", own)) < FRAMES / 4
        assert min(repeats_forwarded(site, talk, far, "eth5", own)) > FRAMES / 2
        net.ip(LB, "link del lb0")
        site.warm(talk)
        site.end(talk)
