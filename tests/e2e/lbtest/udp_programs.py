# SPDX-License-Identifier: MIT
"""Real UDP servers and clients around a daemon that runs a sample configuration."""
import contextlib
import itertools
import os
import random
import signal
import socket
from pathlib import Path

import yaml

from . import udp
from .certs import Authority
from .daemon import Daemon
from .net import BACKEND, CLIENT, LB, LB_ADDR, Net
from .process import PATIENCE, ROOT, run, wait_until

ONE_HOST = "one_host"
# Of the first and the second backend, in place of 127.0.0.1 and 127.0.0.2 of the samples.
HOSTS = ["10.81.1.11", "10.81.1.12"]
SECONDS = 10 * PATIENCE  # the time limit of clients
serials = itertools.count()


class Site:
    """Client, load balancer and servers: in three namespaces, or with ONE_HOST in one."""

    def __init__(self, path, folder, stack, net=None):
        self.path, self.folder, self.stack = path, folder, stack
        self.net, self.daemon = net or Net(f"p{next(serials)}"), None
        stack.callback(self.net.close)
        if path == ONE_HOST:
            self.client, self.servers = LB, LB
            self.front, self.hosts = "127.0.0.1", ["127.0.0.1", "127.0.0.2"]
            return
        self.client, self.servers = CLIENT, BACKEND
        self.front, self.hosts = LB_ADDR[4], HOSTS
        for host in HOSTS:
            self.net.ip(BACKEND, f"addr add {host}/24 dev eth0")
        stack.enter_context(udp.real_checksums(self.net))

    def spawn(self, side, name, *command):
        process = self.net.start(side, f"{name}.{next(serials)}", command, self.folder)

        def end():
            # SIGTERM lets a server end its children and remove its files.
            process.signal(signal.SIGTERM)
            with contextlib.suppress(AssertionError):
                process.wait(10)
            process.kill()
        self.stack.callback(end)
        return process

    def serve(self, name, address, *command):
        """Starts a server, and waits until it has the UDP socket of <address>."""
        process = self.spawn(self.servers, name, *command)

        def bound():
            assert process.alive(), process.stdout + process.stderr
            return run(*self.net.inside(self.servers), "ss", "-Hlun", "src", address).stdout
        wait_until(bound, 20, f"{name} listens", every=0.05)
        return process

    def listen(self, host, port):
        """A server's TCP socket, which is enough for health checks."""
        return self.stack.enter_context(
            self.net.call(self.servers, socket.create_server, (host, port)))

    def balance(self, sample, **keys):
        """Starts the load balancer with a sample. <keys> replace those of its first rule."""
        text = (ROOT / "samples" / sample).read_text()
        for own, host in zip(("127.0.0.1", "127.0.0.2"), self.hosts):
            text = text.replace(own, host)
        config = yaml.safe_load(text)
        if self.path != ONE_HOST:
            config["acceleration"] = self.path
        config["rules"][0].update(keys)
        for rule in config["rules"]:  # for a short stop
            rule["timeouts"] = {"drain_ms": 500, **rule.get("timeouts", {})}
        return self._start(config)

    def _start(self, config):
        self.daemon = Daemon(self.net, self.folder, config)
        self.stack.callback(self.daemon.kill)
        return self.daemon.start()

    def run(self, *command, **options):
        """The output of a client's program."""
        return run(*self.net.inside(self.client), *command, seconds=60, **options).stdout

    def assert_reassembled(self, side):
        """Fragments have reached <side>. The loopback interface needs none."""
        told = run(*self.net.inside(side), "nstat", "-asz", "IpReasmOKs").stdout
        assert self.path == ONE_HOST or int(told.split()[2])

    def assert_path(self, rule):
        """Flows of <rule>, open or ended, are on the path of this test."""
        wanted = {udp.RELAY: {udp.RELAY}, udp.GRAFT: {udp.GRAFT}}.get(self.path)

        def carriers():
            flows = self.daemon.flows(rule) + self.daemon.live_flows("--rule", rule)
            return {flow["carrier"] for flow in flows}
        wait_until(lambda: carriers() & wanted if wanted else carriers(), 5,
                   lambda: f"a flow is on {wanted}, not only on {carriers()}", every=0.1)

    def assert_bulk_path(self, rule):
        """The kernel's counters agree: only on relay have sockets read most of the datagrams."""
        self.assert_path(rule)
        balancer, client = (udp.counter(self.net, side, "InDatagrams") for side in (LB, CLIENT))
        if self.path != ONE_HOST:
            assert (balancer > client / 2) == (self.path == udp.RELAY), (balancer, client)


NSD = """
server:
    ip-address: {host}@9053
    username: ""
    zonesdir: "{home}"
    database: ""
    pidfile: ""
    zonelistfile: "zones"
    xfrdfile: ""
    xfrdir: "{home}"
    ipv4-edns-size: 4096
    rrl-ratelimit: 0
remote-control:
    control-enable: no
zone:
    name: example.org
    zonefile: zone
"""
LARGE = [f'"{n:03}{"x" * 240}"' for n in range(14)]  # an answer of three fragments


def start_nsd(site, host):
    home = site.folder / f"nsd-{host}"
    home.mkdir()
    (home / "nsd.conf").write_text(NSD.format(host=host, home=home))
    (home / "zone").write_text("\n".join([
        "$TTL 60", "@ SOA ns admin 1 60 60 60 60", "@ NS ns", f"ns A {host}",
        *(f"large TXT {text}" for text in LARGE), ""]))
    server = site.serve("nsd", f"{host}:9053", "nsd", "-d", "-c", home / "nsd.conf")
    wait_until(lambda: "nsd started" in server.stderr, 20, lambda: server.stderr)
    return server


def dig(site, *words, server=None):
    """Asks once, so that a lost datagram fails the test."""
    return site.run("dig", "-r", f"@{server or site.front}", "+tries=1", f"+timeout={SECONDS}",
                    *words)


def check_download_by_http3(site, moves):
    """A file arrives whole, and TCP gets the same backend. <moves>: the client changes its port."""
    content = random.Random(3).randbytes(10_000_000)
    pair = Authority(site.folder).issue("www.example.org")
    served, fetched = site.folder / "served", site.folder / "fetched"
    served.mkdir()
    fetched.mkdir()
    (served / "file").write_bytes(content)
    for host in site.hosts:
        site.serve("gtlsserver", f"{host}:9443", "gtlsserver", "-q", "-d", served, host, 9443,
                   pair.key, pair.cert)
        site.spawn(site.servers, "socat", "socat", f"TCP-LISTEN:9443,bind={host},fork",
                   f"SYSTEM:echo {host}")
    wait_until(lambda: len(run(*site.net.inside(site.servers), "ss", "-Hltn", "sport", "9443")
                           .stdout.splitlines()) == 2, 10, "the TCP servers listen", every=0.05)
    d = site.balance("http3.yaml")
    # The request waits, so that the client moves first however quick the download is.
    move = ["--change-local-addr=100ms", "--delay-stream=300ms"] if moves else []
    site.run("gtlsclient", "-q", "--exit-on-all-streams-close", f"--download={fetched}", *move,
             site.front, 443, "https://www.example.org/file")
    assert (fetched / "file").read_bytes() == content, "the file differs"

    flows = d.live_flows("--rule", "http3")
    assert len({flow["client"] for flow in flows}) == 1 + moves, flows
    with site.net.call(site.client, socket.create_connection, (site.front, 443), SECONDS) as tcp:
        assert {flow["backend"] for flow in flows} == {f"{tcp.recv(99).decode().strip()}:9443"}
    site.assert_bulk_path("http3")


TUNNEL = {CLIENT: "10.89.0.2", BACKEND: "10.89.0.1"}


class Tunnel:
    """WireGuard: the client, and the gateway at the port of the sample's first backend."""

    def __init__(self, site):
        self.site, self.devices = site, {}
        self.keys = {side: run("wg", "genkey").stdout for side in TUNNEL}
        self.gateway = self.start(BACKEND, CLIENT, ["listen-port", 51821])
        self.start(CLIENT, BACKEND, of_peer=["endpoint", f"{site.front}:51820"])

    def wg(self, side, command, *words, **options):
        return run(*self.site.net.inside(side), "wg", command, self.devices[side], *words,
                   **options).stdout

    def start(self, side, other, own=(), of_peer=()):
        device = self.devices[side] = f"wg{os.getpid()}n{next(serials)}"
        process = self.site.spawn(side, "wireguard", "wireguard-go", "--foreground", device)
        wait_until(Path(f"/run/wireguard/{device}.sock").exists, 20, "wireguard-go is ready")
        self.wg(side, "set", "private-key", "/dev/stdin", *own,
                "peer", run("wg", "pubkey", stdin=self.keys[other]).stdout.strip(),
                "allowed-ips", TUNNEL[other], *of_peer, stdin=self.keys[side])
        self.site.net.ip(side, f"addr add {TUNNEL[side]}/24 dev {device}")
        self.site.net.ip(side, f"link set {device} up")
        return process

    def endpoint(self):
        """The client's address and port, as the gateway sees them."""
        return self.wg(BACKEND, "show", "endpoints").split()[1]
