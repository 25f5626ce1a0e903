# SPDX-License-Identifier: MIT
"""
What becomes of flows when their time to drain is over, however many they are. Thousands of idle
flows get a FIN, however short drain_ms is. Flows in the kernel whose rule an upgrade drops end in
time.
"""
import contextlib
import resource
import signal
import socket
import time
from collections import Counter

import pytest

from lbtest import lane as lanes
from lbtest.daemon import NO_LEASE
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import (  # echo is a fixture
    BACK, LISTEN, Flow, addr, config, echo, one, reload)
from lbtest.takeover import take_over, wait_ended

IDLE_S = 5
# Each has two sockets in this process.
MANY = min(3000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 2 - 300)
GRAFT = {"max_flows": 8192, **NO_LEASE}


@pytest.fixture
def open_flows(net):
    """open_flows(count) connects clients to the first rule, and returns both ends of each flow."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    with contextlib.ExitStack() as opened:
        listener = opened.enter_context(
            net.call(BACKEND, socket.create_server, (BACKEND_ADDR[4], BACK)))
        listener.settimeout(5 * PATIENCE)

        def connect():
            client = opened.enter_context(
                socket.create_connection((LB_ADDR[4], LISTEN), 5 * PATIENCE))
            server = opened.enter_context(listener.accept()[0])
            server.settimeout(5 * PATIENCE)
            server.sendall(b"!")
            assert client.recv(1) == b"!"
            return client, server
        yield lambda count: net.call(CLIENT, lambda: [connect() for _ in range(count)])
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def end_of(sock):
    try:
        return "bytes" if sock.recv(1) else "fin"
    except ConnectionResetError:
        return "rst"


@pytest.mark.parametrize("path, how, count", [
    ("nat", "stop", MANY), ("nat", "deadline", 500), ("nat", "reload", 500),
    ("relay", "stop", 500)], ids=["nat-stop", "nat-deadline", "nat-reload", "relay-stop"])
def test_idle_flows_are_closed_though_the_time_is_too_short(daemon, open_flows, path, how, count):
    rules = [one("r", timeouts={"drain_ms": 1}), one("other", 1)]
    top = {"graft": GRAFT, "acceleration": path}
    rules[0]["health_check"] = rules[1]["health_check"] = {"enabled": False}
    d = daemon(config(*rules, **top)).start()
    lanes.skip_without(path, d)
    *idle, asking = open_flows(count + 1)
    time.sleep(0.05)  # the kernel notes in jiffies who has sent last
    asking[0].sendall(b"?")
    assert asking[1].recv(1) == b"?"
    time.sleep(IDLE_S + 0.2)

    if how == "stop":
        d.process.signal(signal.SIGTERM)
        assert f"{count} were idle and closed" in d.wait_stopped(60, cut=1)
    elif how == "deadline":
        d.ctl("drain", "r", addr(), "--deadline", "1ms")
    else:
        reload(d, config(rules[1], **top))
    assert Counter(end_of(s) for flow in idle for s in flow) == {"fin": 2 * count}
    assert [end_of(s) for s in asking] == ["rst", "rst"]
    assert {f["reason"] for f in d.wait_flows(count + 1)} == {"drained"}


@pytest.mark.parametrize("path", [lanes.GRAFT, lanes.NAT])
def test_kernel_flows_of_a_dropped_rule_have_its_drain_ms(net, daemon, echo, path):
    stays = one("stays", 0, timeouts={"drain_ms": 300})
    top = {"graft": GRAFT, "acceleration": path}
    d = daemon(config(stays, one("short", 1, timeouts={"drain_ms": 1000}),
                      one("long", 2, timeouts={"drain_ms": 600000}), **top)).start()
    lanes.skip_without(path, d)
    kept, short, long = flows = [Flow(net, n) for n in range(3)]
    began = time.monotonic()
    for f in flows:
        f.exchange()
    wait_until(lambda: [f["carrier"] for f in d.live_flows()] == [path] * 3, 5, "in the kernel")

    new = take_over(d, config(stays, **top))
    try:
        wait_ended(d)
        short.socket.settimeout(10 * PATIENCE)
        # After a slow start of the new daemon, the flow counts as idle.
        end = end_of(short.socket)
        assert end == "rst" or (end == "fin" and time.monotonic() - began > IDLE_S)
        assert [f["reason"] for f in new.wait_flows(1, "-")] == ["drained"]
        for f in (kept, long):
            f.exchange()
            f.end()
        new.stop()
    finally:
        new.kill()
