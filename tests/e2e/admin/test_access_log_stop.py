# SPDX-License-Identifier: MIT
"""Every flow gets its line at a stop, however many end at once. A stalled reader hangs nothing."""
import contextlib
import os
import re
import resource
import signal
import socket
import time
from collections import Counter

import pytest

from lbtest.daemon import NO_LEASE
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until

LISTEN, BACK = (LB_ADDR[4], 6865), (BACKEND_ADDR[4], 7865)
TCP_FLOWS, UDP_FLOWS, UDP_BATCH = 1500, 10000, 100


@pytest.fixture
def stack():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    with contextlib.ExitStack() as made:
        yield made
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def open_tcp(stack, server):
    for _ in range(TCP_FLOWS):
        stack.enter_context(socket.create_connection(LISTEN)).send(b"x")
        stack.enter_context(server.accept()[0]).recv(1)


def open_udp(sink):
    for first in range(10000, 10000 + UDP_FLOWS, UDP_BATCH):
        for port in range(first, first + UDP_BATCH):
            with socket.socket(type=socket.SOCK_DGRAM) as s:
                s.bind(("", port))
                s.sendto(b"x", LISTEN)
        for _ in range(UDP_BATCH):
            sink.recv(1)


@pytest.fixture
def stopping(net, folder, daemon, stack, path):
    """A daemon with many flows that is told to stop, and the unread pipe of its access log."""
    os.mkfifo(folder / "pipe")
    pipe = stack.enter_context(open(os.open(folder / "pipe", os.O_NONBLOCK), "rb"))
    os.set_blocking(pipe.fileno(), True)
    server = stack.enter_context(net.call(BACKEND, socket.create_server, BACK))
    sink = stack.enter_context(net.call(BACKEND, socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
    sink.bind(BACK)
    for s in server, sink:
        s.settimeout(10 * PATIENCE)
    rules = [{"name": protocol, "protocol": protocol, "listen": "%s:%d" % LISTEN,
              "backends": ["%s:%d" % BACK], "acceleration": path, "timeouts": {"drain_ms": 100}}
             for protocol in ("tcp", "udp")]
    d = daemon({"access_log": str(folder / "pipe"), "workers": 2, "graft": NO_LEASE,
                "rules": rules}).start()
    net.call(CLIENT, open_tcp, stack, server)
    net.call(CLIENT, open_udp, sink)
    d.process.signal(signal.SIGTERM)
    return d, pipe


@pytest.mark.parametrize("path, pause", [("relay", 0.1), ("graft", 0), ("nat", 0)])
def test_a_late_or_slow_reader_gets_the_line_of_every_flow(stopping, pause):
    d, pipe = stopping
    wait_until(lambda: not d.admin_socket.exists(), 30, "the drain is over")
    text = b""
    while piece := pipe.read(65536):
        text += piece
        time.sleep(pause)
    d.wait_stopped()
    assert Counter(re.findall(rb" rule=(\w+)", text)) == {b"tcp": TCP_FLOWS, b"udp": UDP_FLOWS}


@pytest.mark.parametrize("path", ["relay"])
def test_a_stop_gives_up_a_stalled_reader_and_counts_the_missing_lines(stopping):
    d, pipe = stopping
    d.wait_stopped(30)
    missing = int(re.search(r"ended with (\d+) lines not written", d.log)[1])
    assert pipe.read().count(b"\n") + missing == TCP_FLOWS + UDP_FLOWS
