# SPDX-License-Identifier: MIT
"""The accept loop of the servers that run in threads of a test."""
import contextlib
import socket
import threading
from collections.abc import Callable
from typing import Any


class Acceptor:
    """
    Owns the blocking socket <listener>. For each connection, a new thread calls
    handle(conn, peer's address) and then closes it. Its OSError is no failure, because a client may
    close or reset at any time.
    """

    def __init__(self, listener: socket.socket,
                 handle: Callable[[socket.socket, Any], object]) -> None:
        self.listener, self._handle = listener, handle
        self.connections = 0  # accepted so far
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                accepted = self.listener.accept()
                self.connections += 1
                threading.Thread(target=self._run, args=accepted, daemon=True).start()

    def _run(self, conn: socket.socket, peer: Any) -> None:
        with conn, contextlib.suppress(OSError):
            self._handle(conn, peer)

    def stop_listening(self) -> None:
        """Frees the port at once. Open connections continue. A second call does nothing."""
        if self._thread.is_alive():
            self.listener.shutdown(socket.SHUT_RDWR)  # close() would not wake accept()
            self._thread.join()
        self.listener.close()
