# SPDX-License-Identifier: MIT
"""
The stage on which a file of HAProxy or nginx runs, under its own program or, imported, under the
daemon. Every file listens on PORT, and has up to three servers: A, B and C.

A client gets the letter of its server, with `+` if a PROXY header came first, or `-` if no server
has answered it. HAProxy and nginx close such a connection and the daemon resets it; both are `-`.
"""
import contextlib
import re
import shutil
import socket
import threading
import time
from pathlib import Path

import pytest
import yaml

from . import hello
from .acceptor import Acceptor
from .daemon import Daemon
from .net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from .process import BUILD, PATIENCE, ROOT, run, wait_until
from .scene import PORTS

FILES = ROOT / "tests/import/compared"
IMPORTER = BUILD / "lb-import"
STREAM_MODULE = Path("/usr/lib/nginx/modules/ngx_stream_module.so")
PORT = 7000
WAIT = 20  # seconds for what must happen
LOST = 2 * PATIENCE  # seconds after which a datagram counts as lost
SLOW = 0.8  # seconds that a slow check takes: more than the files' `inter`


class Server:
    """Answers clients with its letter and echoes the rest. It answers HTTP and PING as checks."""

    def __init__(self, net, letter):
        self.net, self.letter = net, letter
        self.healthy, self.slow, self.slow_checks = True, False, 0
        self.clients = 0  # connections, also those of checks
        self.listen()

    def listen(self):
        address = BACKEND_ADDR[4], PORTS[self.letter]
        self.tcp = Acceptor(self.net.call(BACKEND, socket.create_server, address), self._one)
        self.udp = self.net.call(BACKEND, socket.socket, socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind(address)
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def refuse(self):
        """Closes the ports. Open connections continue."""
        self.tcp.stop_listening()
        with contextlib.suppress(OSError):
            self.udp.shutdown(socket.SHUT_RDWR)
        self.reader.join()
        self.udp.close()

    def _read(self):
        with contextlib.suppress(OSError):
            while peer := self.udp.recvfrom(100)[1]:
                self.udp.sendto(self.letter.encode(), peer)

    def _one(self, conn, _):
        self.clients += 1
        first, answer = conn.recv(4096), self.letter
        if first.startswith(b"PROXY "):
            first, answer = first.partition(b"\n")[2] or conn.recv(4096), answer + "+"
        if first.startswith((b"GET ", b"OPTIONS ", b"PING")):
            self._answer_check(conn, first)
        elif first:
            conn.sendall(answer.encode())
            while data := conn.recv(4096):
                conn.sendall(data)

    def _answer_check(self, conn, question):
        if self.slow:
            time.sleep(SLOW)
            self.slow_checks += 1
        if question.startswith(b"PING"):
            conn.sendall(b"+PONG\r\n" if self.healthy else b"-LOADING\r\n")
        else:
            status = b"200 OK" if self.healthy else b"503 Service Unavailable"
            conn.sendall(b"HTTP/1.0 " + status + b"\r\nContent-Length: 0\r\n\r\n")


# --- the programs ---------------------------------------------------------------------------------
#
# Each returns its process, and a function that makes a pattern for the log lines about a server.
# The pattern's group is the server's state.


def start_haproxy(stage, file):
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")
    # Never stop it with SIGUSR1: 2.6 may crash as it exits, and the kernel's log then fails a test.
    return (stage.spawn("haproxy", "-db", "-f", file),
            lambda letter: rf"Server \S+/{letter.lower()} is (UP|DOWN)")


def start_nginx(stage, file):
    if not (shutil.which("nginx") and STREAM_MODULE.exists()):
        pytest.skip("nginx or its stream module is not installed")
    main = (f"load_module {STREAM_MODULE}; daemon off; master_process off; "
            f"error_log stderr warn; pid {stage.folder}/nginx.pid;")
    return (stage.spawn("nginx", "-e", "stderr", "-g", main, "-c", file),
            lambda letter: rf'temporarily (disabled).* upstream: "\S+:{PORTS[letter]}"')


def start_original(stage, file):
    return (start_haproxy if file.suffix == ".cfg" else start_nginx)(stage, file)


def start_imported(stage, file):
    # It has to exit with 0: the importer must promise the same behaviour.
    daemon = Daemon(stage.net, stage.folder, yaml.safe_load(run(IMPORTER, file).stdout))
    stage.stack.callback(daemon.kill)
    return (daemon.start().process,
            lambda letter: rf"backend .*:{PORTS[letter]}\S* is (up|down|ejected)")


# --- the stage ------------------------------------------------------------------------------------


class Stage:
    """Namespaces of its own, the three servers, and the program that <start> runs with <file>."""

    def __init__(self, stack, folder, start, file):
        self.stack, self.folder, self.net = stack, folder, Net("imp")
        stack.callback(self.net.close)
        self.servers = {letter: Server(self.net, letter) for letter in PORTS}
        for server in self.servers.values():
            stack.callback(server.refuse)
        self.process, self.state_pattern = start(self, file)
        wait_until(lambda: run(*self.net.inside(LB), "ss", "-Hltun", f"sport = :{PORT}").stdout,
                   WAIT, lambda: f"the program listens\n{self.process.stderr}")

    def spawn(self, *command):
        process = self.net.start(LB, command[0], command, self.folder)
        self.stack.callback(process.kill)
        return process

    def silence(self, letter):
        """While the context lasts, the server's host drops all packets for it."""
        return self.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                                     f"tcp dport {PORTS[letter]} drop; }}")

    def is_up(self, letter):
        states = re.findall(self.state_pattern(letter), self.process.stderr)
        return not states or states[-1].lower() == "up"

    def wait_up(self, letter, up=True):
        wait_until(lambda: self.is_up(letter) == up, WAIT,
                   lambda: f"{letter} is {'up' if up else 'down'}\n{self.process.stderr}")

    def wait_down(self, letter):
        self.wait_up(letter, False)

    def set_health(self, letter, healthy):
        """Changes how the server answers checks, and waits until the program knows."""
        self.servers[letter].healthy = healthy
        self.wait_up(letter, healthy)

    def connect(self, says=b"hello\n"):
        """Returns what a client gets, and its connection, which stays open."""
        conn = None
        try:
            conn = self.connect_silently()
            conn.sendall(says)
            return conn.recv(2).decode() or "-", conn
        except ConnectionError:
            return "-", conn

    def connect_silently(self):
        return self.stack.enter_context(self.net.connect(LB_ADDR[4], PORT, WAIT * PATIENCE))

    def clients(self, count):
        """What so many clients get, one after the other, sorted."""
        return "".join(sorted(self.connect()[0] for _ in range(count)))

    def hold(self, letter):
        """An open connection of the next client, which must get the server <letter>."""
        got, conn = self.connect()
        assert got == letter
        return conn

    def by_name(self, *names):
        """What TLS clients get that ask for these names."""
        return [self.connect(hello.records(hello.message(name)))[0] for name in names]

    def datagrams(self, count):
        """Like clients(), for UDP."""
        def ask():
            own = self.stack.enter_context(
                self.net.call(CLIENT, socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
            own.settimeout(LOST)
            own.sendto(b"hello", (LB_ADDR[4], PORT))
            try:
                return own.recv(1).decode() or "-"  # nginx sends an empty one after an error
            except TimeoutError:
                return "-"
        return "".join(sorted(ask() for _ in range(count)))


def lives(conn):
    try:
        conn.sendall(b"x")
        return conn.recv(1) == b"x"
    except ConnectionError:
        return False


def wait_cut(conn):
    wait_until(lambda: not lives(conn), WAIT, "the connection is cut")
