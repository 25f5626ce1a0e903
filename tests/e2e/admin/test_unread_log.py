# SPDX-License-Identifier: MIT
"""The daemon serves, reloads, upgrades and stops while no process reads its logs."""
import contextlib
import os
import select
import signal

import pytest

from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import Flow, config, echo, one  # echo is a fixture

NOBODY = 9  # no backend with this number listens


@pytest.fixture
def pipe(folder):
    """A named pipe that is full: its path, and a descriptor for reading and writing."""
    path = folder / "log.pipe"
    os.mkfifo(path)
    fd = os.open(path, os.O_RDWR | os.O_NONBLOCK)
    fill(fd)
    yield path, fd
    os.close(fd)


def fill(fd):
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(fd, b"\n" * select.PIPE_BUF)


def read_until(fd, words):
    got = bytearray()

    def has_them():
        with contextlib.suppress(BlockingIOError):
            got.extend(os.read(fd, 1 << 20))
        return all(w in got for w in words)
    wait_until(has_them, 10, lambda: f"{words} in {got.strip()[-2000:]}")


def test_the_daemon_works_while_its_logs_are_not_read(net, daemon, echo, pipe):
    path, fd = pipe
    web = one(back=(NOBODY, 0), acceleration="relay", health_check={"enabled": False})
    d = daemon(config(web, access_log="stdout", log={"level": "debug"}),
               wrap=["sh", "-c", 'exec "$@" >"$0" 2>&1', path]).spawn()
    wait_until(lambda: not d.lbctl("status").returncode, 60, "it answers")

    # Workers log the failed connects, and the main thread logs the reload.
    flows = [Flow(net) for _ in range(8)]
    d.ctl("reload")
    for f in flows[1:]:
        f.exchange()
        f.end()
    read_until(fd, [b"ready: 1 rule,", b"Connection refused", b"is in force", b"reason=done"])

    fill(fd)
    successor = os.pidfd_open(d.ctl("upgrade")["pid"])
    try:
        assert d.process.wait(20) == 0
        flows[0].exchange()
        flows[0].end()
        signal.pidfd_send_signal(successor, signal.SIGTERM)
        assert select.select([successor], [], [], 20 * PATIENCE)[0], "it does not stop"
    finally:
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(successor, signal.SIGKILL)
        os.close(successor)
