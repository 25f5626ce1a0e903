# SPDX-License-Identifier: MIT
"""Backends that tell their names, for tests of which backend gets the clients."""
import collections
import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Any

from .backends import Backend, read_request
from .net import BACKEND_ADDR, CLIENT
from .process import PATIENCE

CHECK = {"enabled": True, "protocol": "http", "interval_ms": 60000, "fast_interval_ms": 50}


class Named(Backend):
    """
    Answers "?" with its name, and keeps the connection until the client closes it. A health check
    over HTTP gets <status>, as soon as <answers> is set.
    """

    def __init__(self, net: Any, name: str, port: int) -> None:
        self.name, self.addr, self.status = name, f"{BACKEND_ADDR[4]}:{port}", 200
        self.entry = {"addr": self.addr, "name": name}
        self.answers = threading.Event()
        self.answers.set()
        super().__init__(net, port, self._answer)

    def _answer(self, conn: socket.socket, _: threading.Event) -> None:
        if conn.recv(1, socket.MSG_PEEK) == b"G":
            read_request(conn)
            self.answers.wait(60)
            conn.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % self.status)
            return
        while conn.recv(1):
            conn.sendall(self.name.encode())


@contextlib.contextmanager
def servers(net: Any, first_port: int, *names: str) -> Iterator[list[Named]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(Named(net, name, first_port + i)))
               for i, name in enumerate(names)]


def connect(net: Any, listen: tuple[str, int]) -> socket.socket:
    return net.call(CLIENT, lambda: socket.create_connection(listen, 5 * PATIENCE))


def ask(conn: socket.socket) -> str:
    conn.sendall(b"?")
    return conn.recv(100).decode()


def served_by(net: Any, listen: tuple[str, int], clients: int = 12) -> dict[str, int]:
    """How many of the clients each backend serves; "" counts those that none does."""
    def one() -> str:
        with contextlib.suppress(ConnectionError), connect(net, listen) as conn:
            return ask(conn)
        return ""
    return dict(collections.Counter(one() for _ in range(clients)))
