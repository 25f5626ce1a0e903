# SPDX-License-Identifier: MIT
"""
The network of the tests of lb-kube. Two nodes lie between the clients and the pods:

    clients .2 .4 .5 --+-- .1 node-1 .1 --+-- .2 API server, .10 to .13 pods
       10.81.0.0/24    +-- .3 node-2 .3 --+   10.81.1.0/24
       fd81::/64                              fd81:1::/64

The clients reach the pool through one node, and the pods reach the clients through the same one.
"""
from .net import BACKEND, CLIENT, LB, Net, _has_ipv6
from .process import run, wait_until

NODE_SIDES = {1: LB, 2: "second"}
NODE_ADDR = {1: {4: "10.81.0.1", 6: "fd81::1"}, 2: {4: "10.81.0.3", 6: "fd81::3"}}
CLIENTS = [{4: f"10.81.0.{host}", 6: f"fd81::{host}"} for host in (2, 4, 5)]
PODS = {name: {4: f"10.81.1.{host}", 6: f"fd81:1::{host}"} for host, name in enumerate("abcd", 10)}
POOL_NETS = {4: "10.81.9.0/24", 6: "fd81:9::/64"}
POOL = "10.81.9.1-10.81.9.200,fd81:9::100/120"
_HOSTS = {1: 1, 2: 3}


def family_of(address):
    return 6 if ":" in address else 4


class KubeNet(Net):
    def __init__(self):
        super().__init__("kube")

    def _lay_out(self):
        self.add_host(NODE_SIDES[2])
        for number, (side, further) in enumerate(((CLIENT, CLIENTS[1:]), (BACKEND, PODS.values()))):
            self.ip(side, "link add eth0 type bridge mcast_snooping 0")
            for node, node_side in NODE_SIDES.items():
                self.wire(node_side, f"lb{number}", side, f"node{node}")
                self.address(node_side, f"lb{number}", number, _HOSTS[node])
                self.ip(side, f"link set node{node} master eth0 up")
            self.address(side, "eth0", number, 2,
                         *(f"addr add {addr} dev eth0" for own in further for addr in own.values()))
        for side in self.names:
            self.call(side, wait_until, _has_ipv6, 20, f"IPv6 works on {side}")
        for side in NODE_SIDES.values():  # each refused datagram gets its ICMP error
            run(*self.inside(side), "sysctl", "net.ipv4.icmp_ratemask=0",
                "net.ipv6.icmp.ratelimit=0")
        self.route_through(1)

    def route_through(self, node):
        """Does what an announcer of the pool would do."""
        self.ip(CLIENT, *(f"route replace {POOL_NETS[f]} via {NODE_ADDR[node][f]}" for f in (4, 6)))
        self.ip(BACKEND, f"route replace 10.81.0.0/24 via 10.81.1.{_HOSTS[node]}",
                f"route replace fd81::/64 via fd81:1::{_HOSTS[node]}")


class NodeView(Net):
    """The same network, with one of the nodes as its side LB."""

    def __init__(self, net, node):  # pylint: disable=super-init-not-called
        self.names = {**net.names, LB: net.names[NODE_SIDES[node]]}
