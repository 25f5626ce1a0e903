# SPDX-License-Identifier: MIT
"""One program in namespaces of its own, with its servers, its clients, and what they got."""
import asyncio
import contextlib
import functools
import os
import re
import socket
import ssl
import time
from dataclasses import dataclass
from pathlib import Path

from .. import hello
from ..compared import WAIT, start_original
from ..daemon import Daemon
from ..net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from ..process import enter, wait_until
from .plan import CLIENTS, SERVERS
from .servers import Server
from .wire import PADDING, QUESTION, Wire

# The story mostly waits. With this priority it is on time, however busy the machine is.
NICE = -15
_ANSWER = re.compile(rb"<<([^|<]+)\|([^|]*)\|([^>]*)>>")
_HAPROXY_STATE = re.compile(r"Server (\S+) is (UP|DOWN)")
_DAEMON_STATE = re.compile(r"backend (.*?) is (up|down|ejected)")


@dataclass
class Visit:
    """What a client got."""
    source: str
    began: float
    took: float = None
    server: str = None  # None: it has failed
    transport: str = ""  # the PROXY header and TLS, as the server saw them; the agreed protocol
    cut: bool = False   # for a connection that was kept open


@functools.cache
def _client_hello(name, alpn):
    return hello.records(hello.message(name, PADDING, alpn))


@functools.cache
def _tls_context(alpn, pem):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if alpn:
        context.set_alpn_protocols(alpn)
    if pem:
        context.load_cert_chain(pem)
    return context


def set_priority(thread, nice):
    with contextlib.suppress(PermissionError, ProcessLookupError):
        os.setpriority(os.PRIO_PROCESS, thread, nice)


class Side:
    def __init__(self, stack, plan, folder, pem, tag):
        self.stack, self.plan, self.folder, self.pem = stack, plan, folder, pem
        self.net = Net(tag)
        stack.callback(self.net.close)
        self.net.ip(CLIENT, f"route add local {CLIENTS} dev lo")
        self.net.ip(BACKEND, f"route add local {SERVERS} dev lo")
        self.net.ip(LB, f"route add {CLIENTS} via {CLIENT_ADDR[4]}",
                    f"route add {SERVERS} via {BACKEND_ADDR[4]}")
        # Else it depends on chance which datagrams a closed port answers.
        self.net.call(BACKEND, Path("/proc/sys/net/ipv4/icmp_ratemask").write_text, "0")
        self.hosts = {host: self._open(f"/run/netns/{self.net.names[host]}")
                      for host in (CLIENT, BACKEND)}
        self.home = self._open("/proc/thread-self/ns/net")
        self.servers = {
            role.name: Server(role, functools.partial(self._socket, BACKEND), pem,
                              plan.client.kind == "udp") for role in plan.roles}
        for server in self.servers.values():
            stack.callback(server.refuse)
        self.process = self.log = None
        self.unread, self.delays = b"", {}
        self.changes = []  # (time, server, whether it is up), from the program's log
        self.kept = {}  # {server: (Visit, Wire)}
        self.tasks = set()

    def _open(self, path):
        return self.stack.enter_context(open(path, "rb", buffering=0))

    def _socket(self, host, kind):
        enter(self.hosts[host])
        try:
            return socket.socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK)
        finally:
            enter(self.home)

    # --- the program -----------------------------------------------------------------------------

    def spawn(self, *command):
        process = self.net.start(LB, command[0], command, self.folder)
        self.stack.callback(process.kill)
        return process

    def start_original(self, file):
        self.process = start_original(self, file)[0]

    def start_daemon(self, text):
        daemon = Daemon(self.net, self.folder, {})
        daemon.config.write_text(text + ("acceleration: relay\n" if self.plan.relay else ""))
        self.stack.callback(daemon.kill)
        self.process = daemon.spawn().process

    def wait_listening(self, ready=""):
        """Waits also for the pattern <ready> in the log. Any thread may call it."""
        udp = self.plan.client.kind == "udp"
        entry = rf":{self.plan.client.port:04X} 0+:0000 {'07' if udp else '0A'}"

        def listens():
            assert self.process.alive(), f"{self.process.name} has ended:\n{self.process.stderr}"
            tables = Path(f"/proc/{self.process.pid}/net").glob("udp*" if udp else "tcp*")
            return (re.search(ready, self.process.stderr)
                    and any(re.search(entry, table.read_text()) for table in tables))
        wait_until(listens, 6 * WAIT, lambda: f"the program listens\n{self.process.stderr}", 0.1)
        self.log = self._open(self.process.err_path)
        for task in Path(f"/proc/{self.process.pid}/task").iterdir():
            set_priority(int(task.name), NICE)
            with contextlib.suppress(FileNotFoundError):
                self.delays[self._open(task / "schedstat")] = None

    def read_delay(self):
        """The longest time that a thread has waited for a processor since the last call."""
        longest = 0
        for file, before in self.delays.items():
            with contextlib.suppress(ProcessLookupError):
                self.delays[file] = now = int(os.pread(file.fileno(), 99, 0).split()[1]) / 1e9
                longest = max(longest, now - (before or now))
        return longest

    def read_log(self):
        lines, _, self.unread = (self.unread + self.log.read()).rpartition(b"\n")
        text = lines.decode(errors="replace")
        for who, state in _HAPROXY_STATE.findall(text) + _DAEMON_STATE.findall(text):
            words = set(re.split(r"[ ()]", who))
            for role in self.plan.roles:
                if words & {role.in_log or f"pool/{role.name}", role.target, role.address}:
                    self.changes.append((time.monotonic(), role.name, state.lower() == "up"))

    def is_up(self, name):
        return next((up for _, server, up in reversed(self.changes) if server == name), True)

    # --- clients ---------------------------------------------------------------------------------

    def visit(self, source, client=None, keep=False):
        """
        Starts a client, and returns its Visit and its task. With <keep> its connection stays open,
        unless its server has such a connection already.
        """
        client = client or self.plan.client
        visit = Visit(client.source or source, time.monotonic())
        task = asyncio.create_task(self._visit(visit, client, keep))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return visit, task

    async def _visit(self, visit, client, keep):
        udp = client.kind == "udp"
        wire = Wire(self._socket(CLIENT, socket.SOCK_DGRAM if udp else socket.SOCK_STREAM))
        wire.sock.bind((CLIENT_ADDR[4] if client.header else visit.source, 0))
        with contextlib.suppress(OSError):
            async with asyncio.timeout(self.plan.patience):
                await self._ask(wire, visit, client)
        visit.took = time.monotonic() - visit.began
        if keep and self.plan.keeps and visit.server and visit.server not in self.kept:
            self.kept[visit.server] = visit, wire
        else:
            wire.sock.close()

    async def _ask(self, wire, visit, client):
        if client.kind != "udp":
            wire.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(wire.sock, (LB_ADDR[4], client.port))
        if client.header:
            wire.send(f"PROXY TCP4 {visit.source} {LB_ADDR[4]} 4000 {client.port}\r\n".encode())
        if client.kind == "tls":
            await wire.start_tls(_tls_context(client.alpn, client.certificate and self.pem),
                                 server_hostname=client.name)
        received = b""
        if client.one_way:
            received = await self._deliver(wire, f"{visit.source} {visit.began}".encode())
        else:
            wire.send(_client_hello(client.name, client.alpn) if client.kind == "hello"
                      else client.first_bytes + QUESTION)
        while not (answer := _ANSWER.search(received)):
            if not (data := await wire.receive()):
                return
            received += data
        visit.server, visit.transport, source = (part.decode() for part in answer.groups())
        if source not in ("", visit.source):
            visit.transport += " of another address"
        if wire.tls and wire.tls.selected_alpn_protocol():
            visit.transport += " " + wire.tls.selected_alpn_protocol()

    async def _deliver(self, wire, datagram):
        """Returns what the server that gets <datagram> would have answered."""
        arrival = asyncio.get_running_loop().create_future()
        for server in self.servers.values():
            server.expected[datagram] = arrival
        wire.send(datagram)
        return await arrival

    async def finish(self):
        """Waits until each client has its answer or has failed."""
        await asyncio.gather(*self.tasks)

    async def use_kept(self):
        """Sends a byte over each kept connection, and notes which ones are cut."""
        for visit, wire in list(self.kept.values()):
            try:
                async with asyncio.timeout(self.plan.patience):
                    if not visit.cut:
                        wire.send(b".")
                        visit.cut = not await wire.receive()
            except OSError:
                visit.cut = True

    def close_kept(self):
        while self.kept:
            self.kept.popitem()[1][1].sock.close()
