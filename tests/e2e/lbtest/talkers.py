# SPDX-License-Identifier: MIT
"""Many TCP and UDP clients that keep talking to an echo server, and compare every byte."""
import contextlib
import fcntl
import itertools
import random
import select
import socket
import ssl
import termios
import threading
import time

from . import tls
from .process import PATIENCE

_TOKEN = 8  # the first bytes of a flow tell the server which flow it is
_SENDER = 56  # an answer by UDP begins with the sender that the server saw
_SO_RCVBUFFORCE = 33
_numbers = itertools.count()


class _Loop:
    """A thread that calls each socket's handler when it can be read, and turn() now and then."""
    TURN = 0.02

    def __init__(self):
        self.lock, self.poll, self.handlers = threading.RLock(), select.epoll(), {}
        self.over = False
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def watch(self, s, handler):
        with self.lock:
            self.handlers[s.fileno()] = s, handler
            self.poll.register(s, select.EPOLLIN)

    def drop(self, s):
        with self.lock:
            self.handlers.pop(s.fileno(), None)
            s.close()

    def turn(self):
        pass

    def _run(self):
        due = 0
        while not self.over:
            events = self.poll.poll(self.TURN)
            with self.lock:
                for fd, _ in events:
                    if fd in self.handlers:
                        self.handlers[fd][1]()
                if time.monotonic() >= due:
                    due = time.monotonic() + self.TURN
                    self.turn()

    def close(self):
        self.over = True
        self.thread.join()
        for s, _ in list(self.handlers.values()):
            self.drop(s)
        self.poll.close()


class Echo(_Loop):
    """The server, by TCP and UDP at <port> of each address in <addresses>."""

    def __init__(self, host, addresses, port):
        super().__init__()
        self.sources = {}  # {token: the address that the flow came from}
        self.ends = {}  # {token: "closed" or "reset"}
        self.open = set()
        for address in addresses:
            host.call(None, self._listen, address, port)

    def _listen(self, address, port):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        tcp = socket.create_server((address, port), family=family, backlog=1024)
        udp = socket.socket(family, socket.SOCK_DGRAM)
        udp.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 22)
        udp.bind((address, port))
        self.watch(tcp, lambda: self._accept(tcp))
        self.watch(udp, lambda: self._answer(udp))

    def _answer(self, udp):
        with contextlib.suppress(OSError):
            data, sender = udp.recvfrom(1 << 16, socket.MSG_DONTWAIT)
            self.sources[data[:_TOKEN]] = sender[0]
            udp.sendto(f"{sender[0]} {sender[1]}".encode().ljust(_SENDER) + data, sender)

    def _accept(self, listener):
        conn, sender = listener.accept()
        conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        token = bytearray()

        def echo():
            try:
                data = conn.recv(1 << 16, socket.MSG_DONTWAIT)
                if len(token) < _TOKEN:
                    token.extend(data[:_TOKEN - len(token)])
                    self.sources[bytes(token)] = sender[0]
                if data:
                    conn.sendall(data)
                    return
                self.ends[bytes(token)] = "closed"
            except BlockingIOError:
                return
            except OSError:
                self.ends[bytes(token)] = "reset"
            self.open.remove(conn)
            self.drop(conn)
        self.open.add(conn)
        self.watch(conn, echo)


class Talker:
    """
    One client. It sends a question, awaits its echo, and asks again; by UDP it also asks again if
    no answer comes. Tests read these attributes:

        end       None while it is well; else "reset", "closed", "wrong bytes", or "new flow" if
                  the server has seen another sender of its datagrams
        rounds    answered questions
        pause     the longest wait for an answer in seconds; tests may set it to 0
        up, down  payload bytes that it has sent and received
        quiet     set it, and the client asks no more
    """
    EVERY = 0.2

    def __init__(self, s, kind, rule):
        self.socket, self.kind, self.rule = s, kind, rule
        self.udp = s.type == socket.SOCK_DGRAM
        address, port = s.getsockname()[:2]
        self.client = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
        self.token = b"%0*d" % (_TOKEN, next(_numbers))
        self.size = 1000 if self.udp else 3000
        self.end, self.quiet = None, False
        self.rounds = self.pause = self.up = self.down = 0
        self.waits_since = None
        self._due, self._next, self._sender = b"", 0, None
        self._asked = {}  # by UDP: the questions without an answer, oldest first

    def __repr__(self):
        waits = f", waits {time.monotonic() - self.waits_since:.1f} s" if self.waits_since else ""
        return f"<{self.rule} {self.client}: {self.end or 'open'}, {self.rounds} rounds{waits}>"

    def sends(self):
        """Whether its packets still leave. A TCP client that only waits cannot draw a reset."""
        with contextlib.suppress(OSError, ValueError):  # it has just been closed
            return self.udp or any(fcntl.ioctl(self.socket, termios.TIOCOUTQ, bytes(4)))
        return False

    def ask(self):
        now = time.monotonic()
        if self.quiet or now < self._next or self._due:
            return
        question = self.token + random.randbytes(self.size - _TOKEN)
        self._next, self.waits_since = now + self.EVERY, self.waits_since or now
        self.socket.sendall(question)
        self.up += len(question)
        if self.udp:
            self._asked[question] = None
        else:
            self._due = question

    def hear(self):
        while not self.end:
            data = self.socket.recv(1 << 16)
            self.down += len(data)
            self.end = self._check_datagram(data) if self.udp else self._check_stream(data)
            if not self.end and not self._due and self.waits_since:
                self.pause = max(self.pause, time.monotonic() - self.waits_since)
                self.rounds, self.waits_since = self.rounds + 1, None

    def _check_stream(self, data):
        if not data:
            return "closed"
        if not self._due.startswith(data):
            return "wrong bytes"
        self._due = self._due[len(data):]
        return None

    def _check_datagram(self, data):
        self._sender = self._sender or data[:_SENDER]
        if self._asked.pop(data[_SENDER:], "unknown"):  # changed, or answered twice
            return "wrong bytes"
        return None if data[:_SENDER] == self._sender else "new flow"


class Talkers(_Loop):
    """The clients on one host."""

    def __init__(self, host):
        self.host, self.talking = host, []
        self.tls = tls.cheap(tls.client_context(verify=False))
        super().__init__()

    def _connect(self, to, kind, seconds):
        s = socket.socket(socket.AF_INET6 if ":" in to[0] else socket.AF_INET,
                          socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
        with contextlib.ExitStack() as failed:
            failed.callback(s.close)
            s.settimeout(seconds * PATIENCE)
            s.connect(to)
            if kind != "udp":
                s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if kind == "tls":  # otherwise a reset would look like the end of the stream
                s = self.tls.wrap_socket(s, suppress_ragged_eofs=False)
            failed.pop_all()
        s.setblocking(False)
        return s

    def open(self, to, kind, rule, seconds=10):
        """A new Talker. <kind> is "udp", "tls", or any other word for plain TCP."""
        t = Talker(self.host.call(None, self._connect, to, kind, seconds), kind, rule)
        with self.lock:
            self.talking.append(t)
            self.watch(t.socket, lambda: self._step(t, t.hear))
            self._step(t, t.ask)
        return t

    def hang_up(self, t):
        """Closes the socket of a Talker."""
        with self.lock:
            if t in self.talking:
                self.talking.remove(t)
                self.drop(t.socket)

    def _step(self, t, step):
        try:
            step()
        except (BlockingIOError, ssl.SSLWantReadError):
            pass
        except OSError:
            # An ICMP error ends no conversation by UDP.
            t.end = None if t.udp else "reset"
        if t.end:
            self.hang_up(t)

    def turn(self):
        for t in list(self.talking):
            self._step(t, t.ask)
