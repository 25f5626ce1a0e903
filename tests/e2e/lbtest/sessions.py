# SPDX-License-Identifier: MIT
"""
A site for the samples whose clients must keep their server, and the events that they must survive.

    a host for each client -- router -- load balancer with a stateful firewall -- two servers

The hosts have the addresses of the samples, so the daemon reads their rules unchanged.
"""
import contextlib
import itertools
import os
import re
import signal
import socket
import struct
import threading
import time
from collections import defaultdict
from pathlib import Path

from .daemon import PROGRAM, Daemon
from .net import BACKEND, CLIENT, CLIENT_ADDR, LB
from .process import ROOT, run, wait_until
from .udp_programs import Site

FRONT, INSIDE = "192.0.2.1", "10.0.0.1"  # the load balancer's addresses
SERVERS = ["10.0.0.11", "10.0.0.12"]
CLIENTS = {str(n): f"10.81.{n}.2" for n in range(2, 6)}  # by the name of the namespace
OUTAGE_SECONDS = 3
_SO_RCVBUFFORCE, _ETH_P_ALL, _ETH_P_IP = 33, 3, 0x800

FIREWALL = """
chain input {{
    type filter hook input priority 0; policy drop
    iif lo accept
    ct state established,related accept
    ct state invalid drop
    iif lb0 {ports} accept
}}
chain forward {{
    type filter hook forward priority 0; policy drop
}}
"""


class SessionSite(Site):
    def __init__(self, path, folder, stack):
        super().__init__(path, folder, stack)
        net = self.net
        net.ip(LB, f"addr add {FRONT}/32 dev lb0", f"addr add {INSIDE}/24 dev lb1",
               f"route add default via {CLIENT_ADDR[4]}")
        net.ip(BACKEND, *(f"addr add {server}/24 dev eth0" for server in SERVERS),
               f"route replace default via {INSIDE}")
        self.sysctl(CLIENT, "ipv4/ip_forward", 1)
        for side in CLIENTS:
            net.add_host(side)
            net.wire(CLIENT, f"to{side}", side, "eth0")
            net.address(CLIENT, f"to{side}", int(side), 1)
            net.address(side, "eth0", int(side), 2, f"route add default via 10.81.{side}.1")

    def sysctl(self, side, key, value):
        self.net.call(side, Path("/proc/sys/net", key).write_text, str(value))

    def open(self, side, family=socket.AF_INET, protocol=0):
        """A datagram socket that can hold all that arrives during a test."""
        made = self.net.call(side, socket.socket, family, socket.SOCK_DGRAM, protocol)
        made.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 128 << 20)
        return self.stack.enter_context(made)

    def accept_checks(self):
        """Stands in for the SSH servers that some samples check."""
        self.listen("0.0.0.0", 22).listen(4096)

    def wait_listening(self, address):
        wait_until(lambda: run(*self.net.inside(BACKEND), "ss", "-Hltn", "src", address).stdout, 20,
                   f"a server listens at {address}", every=0.05)

    def run_sample(self, name, ports):
        """Starts the daemon behind a firewall that admits <ports>, a match of nftables."""
        self.stack.enter_context(self.net.nft(LB, FIREWALL.format(ports=ports)))
        self.sysctl(LB, "netfilter/nf_conntrack_tcp_loose", 0)
        self.rule = name
        d = self.daemon = Daemon(self.net, self.folder, {})
        self.stack.callback(d.kill)
        d.config.write_text((ROOT / f"samples/{name}.yaml").read_text() +
                            f"acceleration: {self.path}\naccess_log: {d.access_log}\n" +
                            'admin: {metrics: "%s:%d"}\n' % d.metrics_addr)
        d.start()

    def wait_up(self, count):
        wait_until(lambda: self.count_up() == count, 30, f"{count} servers are up", every=0.1)

    def count_up(self):
        return self.daemon.metric("l4lb_backend_health_status", rule=self.rule)

    def reload(self):
        """With the new weights, the hash alone would move the second server's clients."""
        config = self.daemon.config
        text, count = re.subn(rf'"{SERVERS[0]}[:\d]*"', r"{addr: \g<0>, weight: 100}",
                              config.read_text())
        assert count
        config.write_text(text)
        self.daemon.ctl("reload")

    @contextlib.contextmanager
    def restart(self):
        """Does what the unit does at `systemctl restart`. The stand-in serves in this context."""
        d = self.daemon
        (self.folder / "restart").mkdir()
        # The stand-in inherits the output and the process group of this command.
        stop = self.net.start(LB, "exec-stop", [
            "setsid", "env", f"MAINPID={d.pid}", f"RUNTIME_DIRECTORY={self.folder}", PROGRAM,
            "--exec-stop"], self.folder)
        try:
            assert stop.wait(90) == 0 and "no stand-in" not in stop.stderr, stop.stderr
            d.wait_stopped(cut=0)
            yield
            d.start()
            wait_until(lambda: "stopped after" in stop.stderr, 60, lambda: stop.stderr, every=0.05)
        except BaseException:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(stop.pid, signal.SIGKILL)
            raise

    @contextlib.contextmanager
    def failing_check(self, port):
        """The first server refuses checks at <port>, and is down in this context."""
        checks = f"ip saddr {INSIDE} ip daddr {SERVERS[0]}"
        self.wait_up(2)
        with self.net.nft(BACKEND, f"""chain c {{
                type filter hook input priority 0
                {checks} tcp dport {port} reject with tcp reset
                {checks} udp dport {port} reject
                }}"""):
            self.wait_up(1)
            end = time.monotonic() + OUTAGE_SECONDS
            yield
            time.sleep(max(0, end - time.monotonic()))
            assert self.count_up() == 1
        self.wait_up(2)

    def live_through_events(self, work, check_port):
        """Calls work() before, during and after a reload, a restart and a failing check."""
        work()
        self.reload()
        work()
        with self.restart():
            work()
        work()
        with self.failing_check(check_port):
            work()
        work()

    def assert_paths(self, rule):
        """Unless the test asks for `relay`, the kernel forwards open flows of <rule>."""
        def in_kernel():
            flows = self.daemon.live_flows("--rule", rule)
            return any(flow["carrier"] != "relay" for flow in flows)
        wait_until(lambda: in_kernel() == (self.path != "relay"), 20, self.daemon.live_flows,
                   every=0.1)


@contextlib.contextmanager
def steadily(function):
    """A thread calls function(0), function(1) and so on, 50 times a second."""
    done, errors = threading.Event(), []

    def repeat():
        try:
            for number in itertools.takewhile(lambda _: not done.wait(0.02), itertools.count()):
                function(number)
        except OSError as error:
            errors.append(error)
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert not errors


def waiting_datagrams(sock):
    with contextlib.suppress(BlockingIOError):
        while True:
            yield sock.recvfrom(2048, socket.MSG_DONTWAIT)


class Echoes:
    """
    Watches at the router whether the clients' media come back. is_media(port, payload) selects
    them. A stream is (client's address, client's port, load balancer's port).
    """

    def __init__(self, site, is_media):
        self.is_media = is_media
        self.sent, self.returned = defaultdict(list), defaultdict(set)
        self.tap = site.open(CLIENT, socket.AF_PACKET)
        self.tap.bind(("eth0", _ETH_P_ALL))

    def streams(self):
        for packet, (_, kind, *_) in waiting_datagrams(self.tap):
            if kind != _ETH_P_IP or packet[9] != socket.IPPROTO_UDP:
                continue
            source, target = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
            from_port, to_port = struct.unpack("!HH", packet[20:24])
            if target == FRONT and self.is_media(to_port, packet[28:]):
                self.sent[source, from_port, to_port].append(packet[28:])
            elif source == FRONT:
                self.returned[target, to_port, from_port].add(packet[28:])
        return set(self.sent)

    def wait_streams(self, count):
        wait_until(lambda: len(self.streams()) == count, 60,
                   lambda: f"{count} streams, not {self.streams()}", every=0.05)

    def assert_complete(self, streams):
        """Each of <streams> sends some more datagrams. These and all earlier ones come back."""
        self.streams()
        wanted = {stream: len(self.sent[stream]) + 3 for stream in streams}

        def missing():
            self.streams()
            return [(stream, n) for stream, count in wanted.items() for n in range(count)
                    if n >= len(self.sent[stream]) or
                    self.sent[stream][n] not in self.returned[stream]]
        wait_until(lambda: not missing(), 20, lambda: f"no echo of {missing()[:20]}", every=0.05)
