# SPDX-License-Identifier: MIT
"""A sender that resets its connection while the receiver has not read all data."""
import contextlib
import fcntl
import struct
import termios
import time

from . import graft


def unacknowledged(sock):
    return struct.unpack("i", fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))[0]


def send_and_reset(sock, text):
    """Sends as much of <text> as fits. Returns how much was acknowledged before the reset."""
    sock.setblocking(False)
    sent, left, since = 0, 0, time.monotonic()
    while time.monotonic() - since < 0.5 and (sent < len(text) or left):
        before = sent, left
        with contextlib.suppress(BlockingIOError):
            sent += sock.send(text[sent:sent + (1 << 20)])
        left = unacknowledged(sock)
        if (sent, left) == before:
            time.sleep(0.01)
        else:
            since = time.monotonic()
    taken = sent - unacknowledged(sock)
    graft.reset(sock)
    return taken
