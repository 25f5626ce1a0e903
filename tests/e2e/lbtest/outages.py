# SPDX-License-Identifier: MIT
"""
Passing errors between the load balancer and one of its peers. Each of OUTAGES is a context manager
that takes the network, the peer's side and the address family.
"""
import contextlib

from .net import BACKEND, CLIENT, LB
from .process import run

DEVICE = {CLIENT: "lb0", BACKEND: "lb1"}
PREFIX = {CLIENT: {4: "10.81.0.", 6: "fd81::"}, BACKEND: {4: "10.81.1.", 6: "fd81:1::"}}
FLOWS = "meta l4proto { tcp, udp }"


def commands(begin, end):
    """Shell commands on the load balancer's host. {peers} is a part of the link's {network}."""
    @contextlib.contextmanager
    def outage(net, side, family):
        prefix, bits = PREFIX[side][family], {4: 24, 6: 64}[family]
        words = {"dev": DEVICE[side], "own": f"{prefix}1/{bits}", "nodad": "nodad" * (family == 6),
                 "network": f"{prefix}0/{bits}", "peers": f"{prefix}0/{bits + 1}"}
        run(*net.inside(LB), "sh", "-ec", begin.format(**words))
        try:
            yield
        finally:
            run(*net.inside(LB), "sh", "-ec", end.format(**words))
    return outage


def own_firewall(verdict):
    return lambda net, side, _: net.nft(
        LB, f"chain c {{ type filter hook output priority 0; "
            f"oif {DEVICE[side]} {FLOWS} {verdict}; }}")


def icmp(kind):
    return lambda net, side, _: net.nft(
        side, f"chain c {{ type filter hook input priority 0; {FLOWS} reject with icmpx {kind}; }}")


@contextlib.contextmanager
def failed_neighbour(net, side, _):
    """The peer hears nothing, and this host soon gives up asking for it."""
    quick = commands(*(f"for t in arp ndisc; do ip ntable change name ${{{{t}}}}_cache dev {{dev}} "
                       f"retrans {ms}; done; ip neigh flush dev {{dev}}" for ms in (100, 1000)))
    run(*net.inside(side), "nft", "table netdev deaf { chain c { "
        "type filter hook ingress device eth0 priority 0; policy drop; }; }")
    with quick(net, side, 4):
        try:
            yield
        finally:
            run(*net.inside(side), "nft", "delete table netdev deaf")


def other_route(make):
    """The route leads elsewhere, as when the right one is missing and the default route applies."""
    return commands(f"{make}; ip link set other0 up; ip addr add 10.83.0.1/32 dev other0; "
                    "ip route add {peers} dev other0", "ip link del other0")


OUTAGES = {
    "no_route": commands("ip route del {network} dev {dev}", "ip route add {network} dev {dev}"),
    "blackhole": commands("ip route add blackhole {peers}", "ip route del {peers}"),
    "narrow_route": other_route("ip link add other0 mtu 1300 type veth peer name other1; "
                                "ip link set other1 arp off up"),
    "tunnel_route": other_route("ip tuntap add mode tun name other0"),
    "no_address": commands("ip addr del {own} dev {dev}", "ip addr add {own} dev {dev} {nodad}"),
    "link_down": commands("sysctl -qw net.ipv6.conf.{dev}.keep_addr_on_down=1; "
                          "ip link set {dev} down", "ip link set {dev} up"),
    "full_queue": commands("tc qdisc add dev {dev} root pfifo limit 0",
                           "tc qdisc del dev {dev} root"),
    "failed_neighbour": failed_neighbour,
    "firewall_drops": own_firewall("drop"),
    "firewall_rejects": own_firewall("reject"),
    "icmp_unreachable": icmp("host-unreachable"),
    "icmp_prohibited": icmp("admin-prohibited"),
}
