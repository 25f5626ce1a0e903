# SPDX-License-Identifier: MIT
"""
The network of one contestant, and the firewall of its load balancer:

    near 10.77.1.2 -- veth --- 10.77.1.1 \\
                                          lb 10.77.2.1 -- veth -- 10.77.2.2 backend, 10.78.0.0/16
    far  10.77.3.2 -- cable -- 10.77.3.1 /

This module knows nothing about transfers, and changes nothing outside these namespaces.
"""

import json
import subprocess
from collections import Counter
from pathlib import Path

from bench_net import BACKEND, LB, Net, ip

NEAR, FAR = "near", "far"
DELAY_MS, LOSS_PERCENT = 10, 1  # of each direction between far clients and the load balancer
MANY = "10.78.0.0/16"  # further addresses of the backend's host
# The kernel's default buffers, whatever this machine has. No transfer inherits another's window.
SYSCTLS = ("net.ipv4.tcp_rmem=4096 131072 6291456", "net.ipv4.tcp_wmem=4096 16384 4194304",
           "net.ipv4.tcp_no_metrics_save=1", "net.ipv4.ip_forward=0")
FIREWALLS = {
    "ufw": """
mount -t tmpfs own /run
cp -a /etc/ufw /run/ufw
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /run/ufw
mount --bind /run/ufw /etc/ufw
ufw logging off
ufw allow 8000:8099/tcp
ufw --force enable
iptables -C ufw-before-input -m conntrack --ctstate INVALID -j DROP
""",
    "strict": """
nft 'table inet field {
    chain tracked {
        ct state vmap { established : accept, related : accept, invalid : drop }
    }
    chain input {
        type filter hook input priority filter; policy drop
        jump tracked; iif lo accept; tcp dport 8000-8099 accept
        icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
    }
    chain output { type filter hook output priority filter; jump tracked; }
    chain forward { type filter hook forward priority filter; policy drop; }
}'
sysctl -w net.netfilter.nf_conntrack_tcp_loose=0 net.netfilter.nf_conntrack_tcp_be_liberal=0
""",
    "none": "",
}
# Timers that have fired, by their names in /proc/net/netstat.
TIMERS = ("TCPTimeouts", "TCPLossProbes", "DelayedACKs")


class Network(Net):
    """Namespaces that exist already. They keep the routes and the firewall that they get here."""

    def __init__(self, logs: Path, host: str, names: dict[str, str],
                 addresses: dict[str, str]) -> None:
        super().__init__(str(logs))
        self.host = host
        self.names = names  # of the namespaces, by role
        self.addresses = addresses  # that NEAR and FAR connect to, and that of the BACKEND

    def name(self, role: str) -> str:
        return self.names[role]

    def ip(self, role: str, words: str) -> str:
        return ip("-n", self.name(role), *words.split())

    def build(self) -> None:
        self.ip(BACKEND, f"route replace local {MANY} dev lo")
        self.ip(LB, f"route replace {MANY} via {self.addresses[BACKEND]}")
        self.run(LB, ["unshare", "--mount", "sh", "-ec", FIREWALLS[self.host]], 600)

    def __exit__(self, *exc: object) -> None:
        for program in reversed(self.started):
            if program.returncode is None:
                self.stop(program)

    def set_congestion(self, algorithm: str) -> None:
        """Sets it on the routes, because a namespace's sysctl may refuse it."""
        for role in self.names:
            for route in json.loads(self.ip(role, "-json route")):
                via = f"via {route['gateway']}" if "gateway" in route else ""
                self.ip(role, f"route replace {route['dst']} {via} dev {route['dev']} "
                              f"congctl {algorithm}")
        self.ip(LB, f"route replace local 127.0.0.1 dev lo table local congctl {algorithm}")

    def timers(self, distance: str) -> Counter[tuple[str, str]]:
        """Returns how often each timer has fired at the client, load balancer and backend."""
        fired: Counter[tuple[str, str]] = Counter()
        for role in (distance, LB, BACKEND):
            names, values = self.run(role, ["cat", "/proc/net/netstat"], 60).splitlines()[:2]
            fired.update({(name, role): int(value)
                          for name, value in zip(names.split(), values.split()) if name in TIMERS})
        return fired


class OwnNetwork(Network):
    """The network of the picture above, which ends with its context."""
    SUBNETS = {NEAR: "10.77.1", BACKEND: "10.77.2", FAR: "10.77.3"}

    def __init__(self, logs: Path, host: str, distances: list[str], tools: Path) -> None:
        super().__init__(logs, host, {}, {role: f"{subnet}.{2 if role == BACKEND else 1}"
                                          for role, subnet in self.SUBNETS.items()})
        self.tag = f"{logs.name}-"
        self.peers = [*distances, BACKEND]
        self.tools = tools

    def build(self) -> None:
        for role in (LB, *self.peers):
            self.names[role] = Net.name(self, role)
            ip("netns", "add", self.name(role))
            self.ip(role, "link set lo up")
            self.run(role, ["sysctl", "-w", *SYSCTLS], 60)
        for peer in self.peers:
            if peer == FAR:
                cable = self.start(LB, [str(self.tools / "cable"), FAR,
                                        *(f"/run/netns/{self.name(end)}" for end in (LB, FAR)),
                                        str(DELAY_MS), str(LOSS_PERCENT)], "cable")
                self.await_listen(cable, [], word="ready")
            else:
                self.ip(LB, f"link add {peer} type veth peer name {peer} netns {self.name(peer)}")
            for number, end in enumerate((LB, peer), 1):
                self.ip(end, f"address add {self.SUBNETS[peer]}.{number}/24 dev {peer}")
                self.ip(end, f"link set {peer} txqueuelen 10000 up")
        super().build()

    def __exit__(self, *exc: object) -> None:
        super().__exit__()
        for name in self.names.values():
            subprocess.run(["ip", "netns", "del", name], check=False)
