# SPDX-License-Identifier: MIT
"""
Real programs that keep one flow busy for as long as a test lasts, through the rules of
samples/ha/lb-1.yaml. Each is made with a Samples, and ends with it at the latest.
"""
import contextlib
import itertools
import random
import select
import shutil
import socket
import struct
import subprocess
import threading
import time
import types

import pytest

from . import databases
from .net import BACKEND, CLIENT
from .process import PATIENCE, run, wait_until
from .shipped import USER
from .site import SERVER_ADDR
from .udp_programs import TUNNEL, Tunnel

SECONDS = 60 * PATIENCE  # the longest pause that a program bears


def _close_and_count(s):
    """Ends a connection in good order. Returns the payload bytes (sent, received) by its kernel."""
    s.settimeout(SECONDS)
    with contextlib.suppress(OSError):
        s.shutdown(socket.SHUT_WR)
    while s.recv(4096):
        pass
    info = s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 216)
    received, = struct.unpack_from("=Q", info, 128)
    sent, retransmitted = struct.unpack_from("=QQ", info, 200)
    return sent - retransmitted, received - 1  # the FIN counts as received


class Program:
    """
    A thread repeats step(), which has to check what it gets. <pause> is the longest that a step has
    taken. end() closes the flow, and returns its payload bytes (up, down).
    """
    rule = ""
    client = None  # its address and port, if the rule has other flows too
    EVERY = 0.1

    def __init__(self, site):
        self.steps, self.pause, self.error = 0, 0, None
        self.over = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        site.stack.callback(self.over.set)
        self.thread.start()

    def __repr__(self):
        return f"<{self.rule}: {self.steps} steps>"

    def _run(self):
        try:
            while not self.over.wait(self.EVERY):
                begin = time.monotonic()
                self.step()
                self.steps, self.pause = self.steps + 1, max(self.pause, time.monotonic() - begin)
        except Exception as error:  # raised again in the test's thread
            self.error = error

    def step(self):
        raise NotImplementedError

    def _check(self):
        if self.error:
            raise AssertionError(f"{self} has failed") from self.error

    def assert_goes_on(self):
        goal = self.steps + 2
        wait_until(lambda: self.error or self.steps >= goal, 70, f"{self} goes on")
        self._check()

    def stop(self):
        self.over.set()
        self.thread.join(SECONDS)
        assert not self.thread.is_alive(), f"{self} hangs"
        self._check()

    def is_mine(self, flow):
        """Whether this line of `lbctl flows` or of the access log is about the program."""
        return flow["rule"] == self.rule and self.client in (None, flow["client"])


class Transaction(Program):
    """Inserts rows into PostgreSQL, and commits them at the end."""
    rule = "postgres"

    def __init__(self, site):
        # `make test` imports this file too, but installs no drivers for databases.
        psycopg2 = pytest.importorskip("psycopg2")
        site.stack.enter_context(databases.postgres(
            lambda name, *command: site.server.start(None, name, command, site.folder),
            listen_addresses=SERVER_ADDR[4]))
        self.connection = site.client.call(None, lambda: psycopg2.connect(
            host=site.address, user="tester", dbname="postgres", sslmode="disable",
            connect_timeout=SECONDS))
        self.socket = site.stack.enter_context(
            socket.fromfd(self.connection.fileno(), socket.AF_INET, socket.SOCK_STREAM))
        self.cursor = self.connection.cursor()
        self.cursor.execute("create table steps (step int)")
        super().__init__(site)

    def step(self):
        self.cursor.execute("insert into steps values (%s)", [self.steps])

    def end(self):
        self.stop()
        self.connection.commit()
        self.cursor.execute("select count(*), count(distinct xmin::text) from steps")
        assert self.cursor.fetchone() == (self.steps, 1)
        self.connection.close()
        return _close_and_count(self.socket)


class Login(Program):
    """Types commands into a shell by ssh."""
    rule = "ssh"

    def __init__(self, site):
        sshd = shutil.which("sshd", path="/usr/sbin")
        if not sshd:
            pytest.skip("sshd is missing (package openssh-server)")
        home = site.folder / "ssh"
        home.mkdir()
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / "key")
        (home / "passwd").write_text(f"tester:*:{USER}:{USER}::/:/bin/sh\n"
                                     f"sshd:*:{USER - 1}:{USER}::/:/bin/false\n")
        (home / "known_hosts").write_text("* " + (home / "key.pub").read_text())
        with site.server.call(None, socket.create_server, (SERVER_ADDR[4], 22)) as listener:
            listener.settimeout(SECONDS)
            self.ssh = self._spawn(
                site, site.client, "ssh", "-T", "-F", "/dev/null", "-i", home / "key", "-p", "2222",
                f"-oUserKnownHostsFile={home}/known_hosts", "-oBatchMode=yes",
                f"tester@{site.address}", stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            self.socket = site.stack.enter_context(listener.accept()[0])
        # Its /etc has no account of this machine. The test keeps the socket, to count its bytes.
        script = 'mount -t tmpfs own /run; mkdir /run/sshd; mount --bind "$0" /etc; exec "$@"'
        self.sshd = self._spawn(
            site, site.server, "unshare", "--mount", "sh", "-ec", script, home, sshd, "-i", "-f",
            "/dev/null", "-h", "/etc/key", "-oAuthorizedKeysFile=/etc/key.pub", "-oStrictModes=no",
            "-E", home / "log", stdin=self.socket, stdout=self.socket)
        super().__init__(site)

    @staticmethod
    def _spawn(site, host, *command, **streams):
        process = site.stack.enter_context(
            subprocess.Popen([*host.inside(None), *command], **streams))
        site.stack.callback(process.kill)
        return process

    def step(self):
        self.ssh.stdin.write(b"echo $((steps += 1))\n")
        assert select.select([self.ssh.stdout], [], [], SECONDS)[0], "no answer"
        assert self.ssh.stdout.readline() == b"%d\n" % (self.steps + 1)

    def end(self):
        self.stop()
        self.ssh.stdin.close()
        assert self.ssh.wait(SECONDS) == 0
        self.sshd.wait(SECONDS)
        return _close_and_count(self.socket)[::-1]


class Vpn(Program):
    """Sends datagrams through a WireGuard tunnel and back. The gateway must see one endpoint."""
    rule = "wireguard"

    def __init__(self, site):
        def spawn(side, name, *command):
            process = site.start(side, f"{name}-{side}", command, site.folder)
            site.stack.callback(process.wait, 10)
            site.stack.callback(process.popen.terminate)
            return process
        self.site, self.numbers, self.endpoint = site, itertools.count(), None
        self.tunnel = Tunnel(types.SimpleNamespace(net=site, front=site.address, spawn=spawn))
        self.ends = {}
        for side, other in (CLIENT, BACKEND), (BACKEND, CLIENT):
            s = self.ends[side] = site.stack.enter_context(
                site.call(side, socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
            s.bind((TUNNEL[side], 7000))
            s.connect((TUNNEL[other], 7000))
        self.step()
        self.endpoint = self.tunnel.endpoint()
        super().__init__(site)

    def _arrives(self, sender, receiver):
        data = b"%08d" % next(self.numbers) * 100
        sender.send(data)
        while select.select([receiver], [], [], self.EVERY)[0]:
            if receiver.recv(2000) == data:
                return True
        return False

    def step(self):
        client, gateway = self.ends[CLIENT], self.ends[BACKEND]
        wait_until(lambda: self._arrives(client, gateway) and self._arrives(gateway, client), 60,
                   "datagrams pass the tunnel")

    def assert_goes_on(self):
        super().assert_goes_on()
        assert self.tunnel.endpoint() == self.endpoint, "the tunnel has got a new flow"

    def end(self):
        """Datagrams may be lost on either side of a node, so each count is (arrived, sent)."""
        self.stop()
        for side, port in (CLIENT, "dport 51820"), (BACKEND, "sport 51821"):  # no keepalive leaves
            self.site.stack.enter_context(self.site.nft(
                side, f"chain c {{ type filter hook output priority 0; udp {port} drop; }}"))
        (down, client_sent), (up, gateway_sent) = (
            map(int, self.tunnel.wg(side, "show", "transfer").split()[1:]) for side in self.ends)
        for node in self.site.running():
            node.daemon.lbctl("kill", "--rule", self.rule)
        return (up, client_sent), (down, gateway_sent)


class Download(Program):
    """
    Reads and compares <rate> bytes a second from the rule web, until it is stopped and has at least
    <size> bytes.
    """
    rule = "web"
    REQUEST = b"GET /large\n"
    PERIOD = 1000003  # a prime, so that no sequence number wraps to the same place
    PATTERN = random.Random(1).randbytes(PERIOD) * 2

    def __init__(self, site, size, rate):
        self.size, self.portion, self.got = size, int(rate * self.EVERY), 0
        self.buffer = memoryview(bytearray(self.PERIOD))
        self.socket = site.stack.enter_context(site.connect(site.address, 80, SECONDS))
        self.client = "%s:%d" % self.socket.getsockname()
        self.socket.sendall(self.REQUEST)
        super().__init__(site)

    @classmethod
    def serve(cls, conn):
        """Sends until the client has closed its side."""
        conn.settimeout(SECONDS)
        closed = select.poll()
        closed.register(conn, select.POLLRDHUP)
        while not closed.poll(0):
            conn.sendall(memoryview(cls.PATTERN)[:cls.PERIOD])

    def _read(self):
        count = self.socket.recv_into(self.buffer)
        assert self.PATTERN.startswith(self.buffer[:count], self.got % self.PERIOD), \
            f"wrong bytes after {self.got}"
        self.got += count
        return count

    def step(self):
        goal = self.got + self.portion
        while self.got < goal:
            assert self._read(), f"closed after {self.got} bytes"

    def end(self):
        self.stop()
        while self.got < self.size:
            self.step()
        self.socket.shutdown(socket.SHUT_WR)
        while self._read():
            pass
        assert self.got % self.PERIOD == 0, "the end is missing"
        return len(self.REQUEST), self.got


def web(conn, _stop):
    """The backend of the rule web. It sends a download, or echoes."""
    while data := conn.recv(4096):
        if data == Download.REQUEST:
            Download.serve(conn)
            return
        conn.sendall(data)
