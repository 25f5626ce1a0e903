# SPDX-License-Identifier: MIT
"""lb-announce beside a node's lb-kube, and a router that speaks BGP."""
import json
import os
import shutil
import signal
import tempfile
from pathlib import Path

from .kube_node import SECONDS
from .net import CLIENT, LB
from .process import BUILD, run

LB_ANNOUNCE = BUILD / "lb-announce"
# Addresses on the Ethernet of the nodes and the clients.
NEAR_POOL = "10.81.0.100-10.81.0.119,fd81::100-fd81::119"
PEERS = ("--as", 65010, "--peers", "10.81.0.2=65000,fd81::2=65000")
_ROUTER = "log stderr all; router id 10.81.0.2; protocol device {}\n" + "".join(
    f"protocol kernel {{ merge paths on; ipv{family} {{ export all; }}; }}\n" + "".join(
        f"protocol bgp {{ local as 65000; neighbor {prefix}{host} as 65010; passive; "
        f"error wait time 1, 1; ipv{family} {{ import all; export none; }}; }}\n"
        for host in (1, 3)) for family, prefix in ((4, "10.81.0."), (6, "fd81::")))


class Announcer:
    """Like a container, it has its own process namespace, so its children end with it."""

    def __init__(self, node):
        self.node, self.process = node, None
        self.folder = Path(tempfile.mkdtemp(prefix="announce-"))  # short, for BIRD's socket

    def start(self, *options):
        self.process = self.node.net.start(LB, f"{self.folder.name}.{len(self.node.others)}", [
            "unshare", "--pid", "--kill-child", LB_ANNOUNCE, "--folder", self.folder,
            "--address", ",".join(self.node.addr.values()),
            "--socket", self.node.daemon.admin_socket, *options], self.node.folder)
        self.node.others.append(self.process)
        return self

    def successor(self):
        """The Announcer of the node's next pod. It shares this one's lb-kube and daemon."""
        new = Announcer(self.node)
        (new.folder / "ids").symlink_to(self.folder / "ids")
        return new

    def pids(self):
        """That of lb-announce, and then those of its descendants."""
        found = [self.process.pid]
        for pid in found:
            found += map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
        return found[1:]

    def state(self):
        """What the readiness probe says; "" if it succeeds."""
        done = run(LB_ANNOUNCE, "--ready", "--folder", self.folder, check=False)
        assert done.returncode == bool(done.stdout)
        return done.stdout.strip()

    def stop(self):
        os.kill(self.pids()[0], signal.SIGTERM)
        assert self.process.wait(SECONDS) == 0, self.process.stderr

    def close(self):
        if self.process and self.process.alive():
            self.stop()
        shutil.rmtree(self.folder)


def held(node):
    """The addresses that keepalived has put on the node's Ethernet."""
    found = json.loads(node.net.ip(LB, "-j addr show dev lb0").stdout)[0]["addr_info"]
    return {entry["local"] for entry in found if entry["prefixlen"] in (32, 128)}


def start_router(kube):
    """BIRD on the clients' host."""
    (kube.folder / "router.conf").write_text(_ROUTER)
    router = kube.net.start(CLIENT, "router", [
        "env", "-C", kube.folder, "bird", "-f", "-c", "router.conf", "-s", "ctl"], kube.folder)
    kube.stack.callback(router.wait, SECONDS)
    kube.stack.callback(router.signal, signal.SIGTERM)


def gateways(kube, address):
    """The nodes' addresses that the router has learnt for <address>."""
    routes = json.loads(kube.net.ip(
        CLIENT, f"-j -{6 if ':' in address else 4} route show {address}").stdout)
    return {hop["gateway"] for route in routes for hop in route.get("nexthops", [route])}
