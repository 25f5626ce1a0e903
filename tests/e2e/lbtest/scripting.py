# SPDX-License-Identifier: MIT
"""For the tests of lbctl in scripts: a command that waits, and a stand-in for an admin socket."""
import contextlib
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from .daemon import LBCTL, Daemon
from .process import PATIENCE


def states(d: Daemon) -> dict[str, str]:
    return {b.get("name") or b["backend"]: b["state"] for b in d.ctl("backends")["backends"]}


@contextlib.contextmanager
def waiting(d: Daemon, *words: str) -> Iterator[subprocess.Popen[str]]:
    """lbctl in the background."""
    with subprocess.Popen([LBCTL, "--instance", d.instance, *words, "--wait", "5min"], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[str], code: int = 0) -> str:
    text = process.communicate(timeout=10 * PATIENCE)[0]
    assert process.returncode == code, text
    return text


def read_line(s: socket.socket) -> bytes:
    with s.makefile("rb") as lines:
        return lines.readline()


@contextlib.contextmanager
def stand_in(path: Path, serve: Callable[[socket.socket], object]) -> Iterator[None]:
    """Calls serve() for each client of <path>. Like the daemon, it closes without a shutdown."""
    class Server(socketserver.UnixStreamServer):
        def process_request(self, request, client_address):
            with request:
                serve(request)
    with Server(str(path), socketserver.BaseRequestHandler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()
            path.unlink()
