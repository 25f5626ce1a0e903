# SPDX-License-Identifier: MIT
"""
The shapes of deployment that bench_shapes measures: where the backends are, what the host does to
packets, and what the rule asks for. Each shape says how the namespaces are changed for it, and how
layer4-lb and HAProxy are configured.

Both load balancers must always get the same host, and do the same work.
"""

import contextlib
import copy
import ssl
from dataclasses import dataclass

import bench_hosts
import bench_loads
import bench_peers
from bench_net import (BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, CONGESTION, LB, LB_ADDR,
                       Net)
from bench_peers import Added, Peer

PORT, BACKEND_PORT = bench_peers.SERVICES["http"]
NAME = "shop.example"
FARM = "10.78.0.0/16"  # of the backends, where there are many
CONGCTL = f"congctl {CONGESTION}"


def farm(count: int) -> tuple[str, ...]:
    return tuple(f"10.78.{number // 250}.{number % 250 + 1}" for number in range(count))


def client_hello() -> bytes:
    sent = ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent,
                                                              server_hostname=NAME)
    with contextlib.suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return sent.read()


def on(role: str, *commands: str) -> tuple[tuple[str, str], ...]:
    return tuple((role, command) for command in commands)


@dataclass(frozen=True)
class Shape:
    title: str
    commands: tuple[tuple[str, str], ...] = ()  # (role, command), run behind the firewall
    backends: tuple[str, ...] = (BACKEND_ADDR,)
    backend_role: str = BACKEND  # the namespace in which they run
    address: str = LB_ADDR  # of the listener
    port: int = PORT  # that clients connect to
    first: bytes = b""  # what each client sends before its first request
    ours: Added = Added()
    haproxy: Added = Added()
    tunnel: bool = False  # tun0 joins the load balancer and the backend
    udp: bool = False
    loads: tuple[str, ...] = ("new", "page", "kept")
    rate: int = 0  # new connections a second; then the CPU time decides. 0: as many as possible
    slice_seconds: float = 0.2
    rounds: int = 12

    @property
    def reference(self) -> str:
        return "nginx" if self.udp else "haproxy30"

    def build(self, net: Net) -> None:
        """Raises the firewall, and gives the namespaces this shape."""
        bench_hosts.raise_firewall(net)
        if self.tunnel:
            argv = [bench_loads.tool("tests/e2e/tunnel"), "tun0", net.path(LB), net.path(BACKEND)]
            net.await_listen(net.start(LB, argv, "tunnel"), [], word="ready")
        for role, command in self.commands:
            net.run(role, command.split(), 10)

    def given_to(self, peer: Peer) -> Peer:
        """Returns a copy of a prepared path with its configuration for this shape of TCP."""
        doing = copy.copy(peer)
        doing.services = {"http": (PORT, BACKEND_PORT)}
        doing.address = f"[{self.address}]" if ":" in self.address else self.address
        doing.backends = self.backends
        doing.added = self.ours if peer.ours else self.haproxy
        doing.text = doing.config()
        return doing


CONTAINERS = ("172.17.0.2", "172.17.0.3", "172.17.0.4")
BRIDGE = (*on(LB, "ip link add docker0 type bridge", "ip addr flush dev backend",
              "ip link set backend master docker0", "ip link set docker0 up",
              "ip addr add 172.17.0.1/16 dev docker0 noprefixroute",
              f"ip route add 172.17.0.0/16 dev docker0 src 172.17.0.1 {CONGCTL}",
              "sysctl -w net.bridge.bridge-nf-call-iptables=1"),
          *on(BACKEND, *(f"ip addr add {addr}/16 dev eth0 noprefixroute" for addr in CONTAINERS),
              f"ip route add 172.17.0.0/16 dev eth0 {CONGCTL}"))
TO_FARM = on(LB, f"ip route add {FARM} via {BACKEND_ADDR} {CONGCTL}")
MANY = (*TO_FARM, *on(BACKEND, f"ip route add local {FARM} dev lo"))
TUNNEL = tuple(command for role, host in ((LB, 1), (BACKEND, 2)) for command in on(
    role, f"ip addr add 10.77.3.{host}/24 dev tun0 noprefixroute", "ip link set tun0 up mtu 1420",
    f"ip route add 10.77.3.0/24 dev tun0 {CONGCTL}"))
IPV6 = (*(command for role, device, host in ((LB, "client", 1), (CLIENT, "eth0", 2))
          for command in on(role, f"ip addr add fd77::{host}/64 dev {device} nodad noprefixroute",
                            f"ip route add fd77::/64 dev {device} {CONGCTL}")),
        *on(LB, "ip6tables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
            "ip6tables -A INPUT -p ipv6-icmp -j ACCEPT",
            "ip6tables -A INPUT -m conntrack --ctstate INVALID -j DROP",
            f"ip6tables -A INPUT -p tcp --dport {PORT} -j ACCEPT", "ip6tables -P INPUT DROP"))
PROBING = on(LB, "sysctl -w net.ipv4.tcp_mtu_probing=1")
# Under steady load the daemon renews a backend's lease this often, so a slice must pay for that.
LEASE_SECONDS = 0.75

SHAPES = {
    "remote": Shape("backend on another host"),
    "bridge": Shape("containers on a bridge", BRIDGE, CONTAINERS),
    "local": Shape("backend on 127.0.0.1",
                   on(LB, f"ip route replace local 127.0.0.1 dev lo table local {CONGCTL}"),
                   ("127.0.0.1",), LB),
    "many": Shape("1,000 busy backends", MANY, farm(1000), loads=("new",),
                  slice_seconds=LEASE_SECONDS, rounds=8),
    "quiet": Shape("1,000 quiet backends, by CPU time", MANY, farm(1000), loads=("new",), rate=800,
                   slice_seconds=LEASE_SECONDS, rounds=8),
    "sni": Shape("routing by SNI", first=client_hello(),
                 ours=Added(rule=(f'sni: [{{names: [{NAME}], '
                                  f'backends: ["{BACKEND_ADDR}:{BACKEND_PORT}"]}}]',)),
                 haproxy=Added(rule=(
                     "tcp-request inspect-delay 5s",
                     "tcp-request content accept if { req.ssl_hello_type 1 }",
                     f"use-server backend0 if {{ req.ssl_sni -i {NAME} }}"))),
    "proxy": Shape("incoming PROXY header",
                   first=f"PROXY TCP4 192.0.2.7 {LB_ADDR} 40000 {PORT}\r\n".encode(),
                   ours=Added(rule=(f"accept_proxy_protocol: [{CLIENT_ADDR}]",)),
                   haproxy=Added(rule=("tcp-request connection expect-proxy layer4",))),
    "dnat": Shape("backend behind DNAT, as a ClusterIP",
                  (*TO_FARM, *on(LB, f"iptables -t nat -I OUTPUT -d {FARM} -j DNAT "
                                     f"--to-destination {BACKEND_ADDR}")), farm(1)),
    "published": Shape("DNAT to the listener",
                       on(LB, "iptables -t nat -I PREROUTING -p tcp --dport 80 -j REDIRECT "
                              f"--to-ports {PORT}"), port=80),
    "tun": Shape("backend behind a tun device", TUNNEL, ("10.77.3.2",), tunnel=True),
    "mtu": Shape("host with `tcp_mtu_probing`", PROBING),
    "mtu-key": Shape("the same with `backends_probe_mtu`", PROBING,
                     ours=Added(rule=("backends_probe_mtu: true",))),
    "v6": Shape("IPv6 clients, IPv4 backend", IPV6, address="fd77::1"),
    # HAProxy limits each connection. With a limit for each client, which costs it more, 3.0.11
    # closed up to 1 % of the connections before their answer.
    "limit": Shape("bandwidth limit that is not reached",
                   ours=Added(rule=("bandwidth_limit: {client: {download_per_sec: 4000MB}}",)),
                   haproxy=Added(rule=(
                       "filter bwlim-out down default-limit 400000000 default-period 100ms",
                       "tcp-request content set-bandwidth-limit down"))),
    # A slice outlasts the rest of a port, as in bench_turns.
    # Conntrack keeps each flow for 30 s, so more rounds would fill a table of the default size.
    "udp": Shape("UDP, against nginx", udp=True, loads=("new",), slice_seconds=1.1, rounds=6),
}
