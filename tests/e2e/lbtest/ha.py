# SPDX-License-Identifier: MIT
"""A Site that is set up with the files in samples/ha, where keepalived and BIRD move addresses."""
import contextlib
import itertools
import re
import shutil
import signal
import socket
import threading
import time

import pytest

from .backends import Backend
from .long_lived import web
from .process import PATIENCE, ROOT, wait_until
from .site import Site

SAMPLES = ROOT / "samples/ha"
VRRP, BGP = "vrrp", "bgp"
VIP = {VRRP: "10.82.0.100", BGP: "192.0.2.10"}
BACKENDS = ("10.82.0.201", "10.82.0.202", "10.82.0.203")  # of lb.yaml
CLIENTS = tuple(f"10.80.0.{i}" for i in range(11, 19))


def names_itself(conn, _stop):
    """A backend that sends its own address and then echoes."""
    conn.sendall(conn.getsockname()[0].encode() + b"\n")
    conn.settimeout(120)
    while data := conn.recv(4096):
        conn.sendall(data)


def open_one(to, source, seconds, says=b""):
    """Connects. Returns the socket and the backend's first line, or raises OSError."""
    s = socket.socket()
    try:
        s.settimeout(seconds)
        if source:
            s.bind((source, 0))
        s.connect(to)
        s.sendall(says)
        s.settimeout(max(seconds, 1.5))  # unlike the handshake, the answer waits for processes
        return s, s.makefile("rb").readline().decode().strip()
    except BaseException:
        s.close()
        raise


class Steady:
    """One client after the other, 50 per second. A handshake may take <seconds>."""

    def __init__(self, node, to, sources=(None,), seconds=0.2, says=b""):
        self.to, self.sources, self.seconds, self.says = to, sources, seconds, says
        self.tries = []  # (when it began, source, backend or None)
        self.over = threading.Event()
        self.thread = threading.Thread(target=node.call, args=(None, self._run))

    def _run(self):
        number = 0
        while not self.over.is_set():
            begin, source = time.monotonic(), self.sources[number % len(self.sources)]
            number += 1
            backend = None
            with contextlib.suppress(OSError):
                s, backend = open_one(self.to, source, self.seconds, self.says)
                s.close()
            self.tries.append((begin, source, backend or None))
            self.over.wait(max(0.0, begin + 0.02 - time.monotonic()))

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()

    def served(self, count=20, seconds=20):
        """Waits until the last <count> clients were all served."""
        wait_until(lambda: len(self.tries) >= count and
                   all(t[2] for t in self.tries[-count:]), seconds,
                   lambda: f"clients are served: {self.tries[-count:]}")

    def gap(self, since=0.0):
        """(Seconds from the first to the last client that was not served, their number)."""
        failed = [t[0] for t in self.tries if not t[2] and t[0] >= since]
        return (failed[-1] - failed[0] + self.seconds if failed else 0.0), len(failed)


def _sysctls(path):
    return dict(re.findall(r"^net\.(\S+) = (.*)", path.read_text(), re.M))


class Samples(Site):
    """
    <setup> is VRRP or BGP. With <cluster>, the nodes have lb-1.yaml, whose backends are in
    long_lived.py. Otherwise they have lb.yaml, whose backends name themselves.
    """

    def __init__(self, folder, setup, cluster=True, count=3):
        for program, package in (("keepalived", "keepalived"), ("bird", "bird2"),
                                 ("ping", "iputils-ping")):
            if not shutil.which(program):
                pytest.skip(f"{program} is missing (package {package})")
        super().__init__(folder, count, kinds=(), heirs=cluster, shared={4: VIP[setup]})
        self.setup, self.address, self.services = setup, VIP[setup], {}
        self._starts = itertools.count()
        packaged = _sysctls(ROOT / "systemd/sysctl.conf")
        for node in self.nodes:
            node.config = self._text(node) + f'access_log: "{node.daemon.access_log}"\n'
            node.daemon.metrics_addr = ("127.0.0.1", 9091)
            node.firewall = (SAMPLES / "nftables.conf").read_text()
            node.sysctls = {"ipv4.conf.all.rp_filter": 1, **packaged,
                            **(_sysctls(SAMPLES / "sysctl.conf") if cluster else {})}
            if setup == VRRP and not cluster:
                node.on_lo = []

    def _text(self, node):
        """The sample with the changes that its comments ask for."""
        if not self.heirs:
            return (SAMPLES / "lb.yaml").read_text()
        text = (SAMPLES / "lb-1.yaml").read_text()
        for old, new in (("name: lb-1", f"name: {node.name}"),
                         ("heir: lb-2", f"heir: {self.heir_of(node).name}"),
                         ('bind_addr: "10.83.0.1', f'bind_addr: "{node.back[4]}'),
                         ("10.83.0.101", node.source[4]), (VIP[VRRP], self.address),
                         ("/etc/layer4-lb/cluster.key", self.key_file)):
            assert text.count(old) == 1, old
            text = text.replace(old, new)
        return text

    def lay_out(self):
        super().lay_out()
        self.client.ip(None, *(f"addr add {a}/24 dev eth0" for a in CLIENTS))
        self.server.ip(None, "addr add 10.83.0.202/24 dev eth0")
        if self.setup == BGP:
            self._bird(self.router, "bird-router.conf")
        if self.heirs:
            self.stack.callback(Backend(self.server, 8080, web, "0.0.0.0").close)
        for address in () if self.heirs else BACKENDS:
            self.router.ip(None, f"addr add {address}/24 dev eth0")
            self.stack.callback(Backend(self.router, 8080, names_itself, address).close)

    def start_nodes(self):
        """Starts all services, as a boot does, and waits until every node takes part."""
        for node in self.nodes:
            self.start_services(node)
            if self.setup == VRRP and not self.heirs:  # so that the first node is the master
                self.wait_serves(node)
        for node in self.nodes:
            self.wait_serves(node)

    def _start(self, host, name, *command):
        # Other tests keep the processors busy. VRRP and BFD would take that for a failure.
        process = host.start(None, f"{name}-{host.namespace}-{next(self._starts)}",
                             ["nice", "-n", "-15", *command], self.folder)
        self.services[host, name] = process
        self.stack.callback(process.kill)

    def _bird(self, host, config):
        where = self.folder / f"bird-{host.namespace}"
        self._start(host, "bird", "bird", "-f", "-c", SAMPLES / config, "-s", f"{where}.ctl")
        return f"{where}.ctl"

    def start_keepalived(self, node):
        files = ["keepalived.conf"] * (self.setup == VRRP)
        files += ["keepalived-sources.conf"] * self.heirs
        where = self.folder / f"keepalived-{next(self._starts)}"
        where.write_text("".join((SAMPLES / name).read_text() for name in files))
        self._start(node, "keepalived", "keepalived", "--dont-fork", "--log-console", "--vrrp",
                    "--use-file", where, "--config-id", node.name, "--pid", f"{where}.pid",
                    "--vrrp_pid", f"{where}-vrrp.pid")

    def start_services(self, node):
        node.spawn()
        if self.setup == VRRP or self.heirs:
            self.start_keepalived(node)
        if self.setup == BGP:
            self._start(node, "announce", SAMPLES / "announce", "-s",
                        self._bird(node, "bird-lb.conf"))

    def stop_service(self, node, name):
        self.services[node, name].signal(signal.SIGTERM)
        self.services[node, name].wait(10)

    def wait_serves(self, node):
        """Waits until a node is ready, and the shared address can be reached."""
        node.daemon.wait_ready()
        node.wait_ready(60)
        if self.setup == VRRP:
            keepalived = self.services[node, "keepalived"]
            wait_until(lambda: "(web) Entering BACKUP" in keepalived.stdout + keepalived.stderr, 30,
                       lambda: f"keepalived has seen that\n{keepalived.stderr}", every=0.1)
        wait_until(lambda: node in self.ways() if self.setup == BGP else len(self.ways()) == 1, 30,
                   lambda: f"the address is at {self.ways()}", every=0.2)

    def ways(self):
        """The connected nodes that the router has a route to, or that are the VRRP master."""
        if self.setup == BGP:
            text = self.router.ip(None, f"route show {self.address}").stdout
            return [n for n in self.nodes if f"via {n.front[4]} " in text]
        return [n for n in self.nodes if n.connected and
                f" {self.address}/" in n.ip(None, "-4 addr show dev eth0").stdout]

    def wait_ways(self, *nodes):
        wait_until(lambda: self.ways() == list(nodes), 20,
                   lambda: f"the address is at {nodes}, not at {self.ways()}", every=0.2)

    def cable(self, node, state):
        """Pulls a node's front cable ("down") or plugs it in again ("up"), at the switch's end."""
        self.router.ip(None, f"link set {node.name} {state}")

    def boot(self, node):
        """Like reboot(), with all services. Returns when the node takes part again."""
        self.reboot(node, start=False)
        self.start_services(node)
        self.wait_serves(node)


def patient(seconds):
    return seconds * PATIENCE
