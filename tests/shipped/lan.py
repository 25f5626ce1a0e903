# SPDX-License-Identifier: MIT
"""
The network of the tests of lb-kube, with the addresses of samples/kubernetes, in both families:

    client ------------ router ============ eth0 of node 1 and node 2
    10.81.4.2   10.81.4.4    10.81.0.4      10.81.0.1, 10.81.0.2
"""
from lbtest.net import BACKEND, CLIENT, LB, Net
from lbtest.process import run

ROUTER, NODES = "router", (LB, BACKEND)  # the backends are pods, so their namespace is free
CLIENT_ADDR = {4: "10.81.4.2", 6: "fd81:4::2"}
POOL_NETWORKS = {4: "192.0.2.0/24", 6: "2001:db8::/64"}


class Lan(Net):
    def _lay_out(self):
        self.add_host(ROUTER)
        run(*self.inside(ROUTER), "sysctl", "net.ipv4.ip_forward=1",
            "net.ipv6.conf.all.forwarding=1", "net.ipv4.fib_multipath_hash_policy=1",
            "net.ipv6.fib_multipath_hash_policy=1")
        self.ip(ROUTER, "link add eth0 address 02:00:00:00:00:04 type bridge mcast_snooping 0")
        self.address(ROUTER, "eth0", 0, 4)
        for number, side in enumerate(NODES, 1):
            self.wire(ROUTER, f"port{number}", side, "eth0")
            self.ip(ROUTER, f"link set port{number} master eth0 up")
            self.address(side, "eth0", 0, number, "route add default via 10.81.0.4",
                         "route add ::/0 via fd81::4")
        self.wire(ROUTER, "eth1", CLIENT, "eth0")
        self.address(ROUTER, "eth1", 4, 4)
        self.address(CLIENT, "eth0", 4, 2, "route add default via 10.81.4.4",
                     "route add ::/0 via fd81:4::4")

    def route_pool(self, via=None):
        """The router sends the pool to the node with the addresses <via>, or asks the Ethernet."""
        for family, network in POOL_NETWORKS.items():
            gateway = f"via {via[family]}" if via else ""
            self.ip(ROUTER, f"route replace {network} {gateway} dev eth0")
