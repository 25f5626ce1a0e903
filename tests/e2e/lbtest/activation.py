# SPDX-License-Identifier: MIT
"""Socket activation without systemd."""
import sys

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
