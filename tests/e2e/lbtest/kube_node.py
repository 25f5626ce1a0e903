# SPDX-License-Identifier: MIT
"""A node with the daemon and lb-kube, and what lb-kube has set up there."""
import ctypes
import json
import os
import signal
import socket

from .daemon import Daemon, rule
from .kube_api import TOKEN
from .kube_net import NODE_ADDR, NodeView
from .net import LB
from .process import BUILD, run, wait_until

LB_KUBE = BUILD / "lb-kube"
TABLE = 4747
SECONDS = 60


def cluster_key(folder):
    """Writes a file for --cluster-key."""
    key = folder / "cluster.key"
    key.touch(0o600)
    key.write_text(os.urandom(32).hex())
    return key


class Node:
    """<config> has further keys of lb.yaml. Nothing runs until start()."""

    def __init__(self, api, folder, number, config=None):
        self.name, self.addr = f"node-{number}", NODE_ADDR[number]
        self.net, self.server = NodeView(api.net, number), api.url
        self.folder = folder / self.name
        self.output = self.folder / "rules/services.yaml"
        self.output.parent.mkdir(parents=True)
        self.put("token", TOKEN)
        self.put("ca.crt", api.authority.cert.read_text())
        self.daemon = Daemon(self.net, self.folder, {
            "workers": 1, "include": f"{self.output.parent}/*.yaml",
            "defaults": {"acceleration": "relay"},
            "rules": [rule("lb-kube", "127.0.0.1:9092", ["127.0.0.1:9091"])], **(config or {})})
        self.processes, self.others = [], []  # those of lb-kube, and those of lb-announce

    def put(self, name, text):
        """Replaces a file of the credentials in one step, as the kubelet does."""
        (self.folder / "new").write_text(text)
        (self.folder / "new").rename(self.folder / name)

    def spawn(self, *options, outside=False, wrap=()):
        """Starts lb-kube alone, and returns at once. <wrap> is a command prefix."""
        self.processes.append(self.net.start(LB, f"lb-kube.{len(self.processes)}", [
            *wrap, LB_KUBE, "--address", ",".join(self.addr.values()),
            *([] if outside else ["--node", self.name]),
            *(["--server", self.server] if self.server else []), "--credentials", self.folder,
            "--output", self.output, "--config", self.daemon.config,
            "--socket", self.daemon.admin_socket, *options], self.folder,
            {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}
            | {"PATH": os.environ["PATH"]}))
        return self

    def start(self, *options, **how):
        """Starts the daemon unless it runs, and lb-kube. Waits until lb-kube is ready."""
        if self.daemon not in Daemon.live:
            self.daemon.spawn().wait_ready()
        self.output.with_suffix(".yaml.ready").unlink(missing_ok=True)
        self.spawn(*options, **how).wait_ready()
        return self

    def wait_ready(self):
        def ready():
            assert self.process.alive(), self.log
            return self.output.with_suffix(".yaml.ready").exists()
        wait_until(ready, SECONDS, "lb-kube is ready")

    def stop(self):
        """Ends lb-kube, which must exit with 0."""
        self.process.signal(signal.SIGTERM)
        assert self.process.wait(SECONDS) == 0, self.log

    @property
    def process(self):
        return self.processes[-1]

    @property
    def log(self):
        return self.process.stderr

    def run(self, *command, **how):
        return run(*self.net.inside(LB), *command, **how)

    def probe(self):
        """The exit code of the startup probe."""
        return self.run(LB_KUBE, "--ready", "--output", self.output, check=False).returncode

    def written(self):
        lines = self.output.read_text().splitlines()
        return json.loads("".join(line for line in lines if not line.startswith("#")))

    def rules(self):
        """{name: rule} of the written file."""
        return {r["name"]: r for r in self.written().get("rules", [])}

    def backends(self, name):
        """The sorted addresses of a written rule's backends."""
        entries = self.rules().get(name, {}).get("backends", [])
        return sorted(entry if isinstance(entry, str) else entry["addr"] for entry in entries)

    def listen(self, address, port, protocol="TCP", uid=0):
        """Returns the socket of another program, which belongs to <uid>."""
        def create():
            ctypes.CDLL(None).setfsuid(uid)  # only for this thread
            return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET,
                                 socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM)
        sock = self.net.call(LB, create)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "TCP")
        sock.bind((address, port))
        if protocol == "TCP":
            sock.listen(1024)
        return sock

    def reloads(self, result="applied"):
        return self.daemon.metric("l4lb_reloads_total", result=result)

    def on_loopback(self):
        """The addresses that were added to lo."""
        found = json.loads(self.net.ip(LB, "-j addr show dev lo").stdout)[0]["addr_info"]
        return {entry["local"] for entry in found} - {"127.0.0.1", "::1"}

    def attracted(self, table=TABLE):
        routes = json.loads(self.net.ip(LB, "-j route show table all").stdout)
        return {route["dst"] for route in routes if route.get("table") == str(table)}

    def set_arp(self, ignore, announce, device="lb0"):
        self.run("sysctl", f"net.ipv4.conf.{device}.arp_ignore={ignore}",
                 f"net.ipv4.conf.{device}.arp_announce={announce}")

    def _restore_arp(self):
        for link in json.loads(self.net.ip(LB, "-j link show").stdout):
            for name in link.get("altnames", []):
                self.net.ip(LB, f"link property del dev {link['ifname']} altname {name}")
                self.set_arp(0, 0, link["ifname"])

    def close(self):
        """Kills both programs, and removes what they leave on the host."""
        for process in self.processes:
            process.kill()
        self.daemon.kill()
        if any("--pool" in process.command for process in self.processes):
            self.run("nft", "flush", "ruleset")
            self._restore_arp()
            self.run("ip", "-force", "-batch", "-", check=False, stdin="".join(
                [f"addr del {address} dev lo\n" for address in self.on_loopback()] +
                [f"route del {address} table {TABLE}\n" for address in self.attracted()]))
