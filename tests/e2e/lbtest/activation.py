# SPDX-License-Identifier: MIT
"""Socket activation without systemd."""
import contextlib
import ctypes
import os
import re
import sys

from .net import LB
from .process import run

_PIDFD_GETFD = 438

# Executes the daemon with listeners from descriptor 3 on, as systemd passes them.
HAND_IN = """
import fcntl, os, socket, sys
count = int(sys.argv[1])
names, high = [], []
for name, where in (a.split("=", 1) for a in sys.argv[2:2 + count]):
    kind, host, port = where.split(",")
    s = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET,
                      socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if kind == "v6only":
        s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    if kind == "timeouts":
        s.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 5000)
    s.bind((host, int(port)))
    if kind != "udp":
        s.listen(128)
    names.append(name)
    high.append(fcntl.fcntl(s.detach(), fcntl.F_DUPFD, 200))
for n, fd in enumerate(high):
    os.dup2(fd, 3 + n)
os.closerange(3 + count, 300)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(count),
                  LISTEN_FDNAMES=":".join(names))
os.execv(sys.argv[2 + count], sys.argv[2 + count:])
"""


def hand_in(*listeners):
    return [sys.executable, "-c", HAND_IN, str(len(listeners)), *listeners]


# The same for descriptors of another process.
HAND_ON = f"""
import ctypes, os, sys
owner, fds = os.pidfd_open(int(sys.argv[1])), sys.argv[2].split(",")
os.dup2(owner, 200, False)
os.close(owner)
for n, fd in enumerate(fds):
    assert ctypes.CDLL(None).syscall({_PIDFD_GETFD}, 200, int(fd), 0) == 3 + n
    os.set_inheritable(3 + n, True)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(fds)))
os.execv(sys.argv[3], sys.argv[3:])
"""


@contextlib.contextmanager
def stored(d, port):
    """Keeps the listeners of <d> at <port> open. Yields a command prefix that hands them in."""
    listed = run(*d.net.inside(LB), "ss", "-Hlntup", f"sport = :{port}").stdout
    owner = os.pidfd_open(d.pid)
    copies = [ctypes.CDLL(None).syscall(_PIDFD_GETFD, owner, int(fd), 0)
              for fd in re.findall(rf"pid={d.pid},fd=(\d+)", listed)]
    try:
        yield [sys.executable, "-c", HAND_ON, str(os.getpid()), ",".join(map(str, copies))]
    finally:
        for fd in owner, *copies:
            os.close(fd)
