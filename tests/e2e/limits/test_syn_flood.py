# SPDX-License-Identifier: MIT
"""
During a SYN flood, established flows keep most of their throughput, new clients are served, and all
SYNs are counted.
"""
import shutil
import socket
import statistics
import threading
import time

import pytest

from lbtest import clients, lane as lanes, web
from lbtest.backends import Backend
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import BUILD, wait_until

LISTEN, BACK = 7390, 8390
RATE = 15000  # SYNs per second; limited, because sender and receiver share the machine
DENIED = [f"198.18.{i // 250}.{i % 250 + 1}" for i in range(4000)]
STRANGERS = [f"198.51.100.{i + 1}" for i in range(250)]

pytestmark = pytest.mark.alone(reason="a flood")
# One round shows that clients are served and SYNs counted. Only several can compare speeds.
ROUNDS = pytest.mark.parametrize("rounds", [1, pytest.param(3, marks=pytest.mark.long)])


def config(hook, **keys):
    return {"admission": hook,
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [clients.backend_addr(BACK)],
                           acceleration="relay", deny_list=["198.18.0.0/15"], **keys)]}


def is_listening():
    with socket.socket() as s:
        return s.connect_ex((BACKEND_ADDR[4], BACK)) == 0


def throughput_of(d, seconds):
    """The flow's throughput in bytes per second."""
    begin, before = time.monotonic(), d.metric("l4lb_traffic_bytes_total", direction="up")
    time.sleep(seconds)
    return (d.metric("l4lb_traffic_bytes_total", direction="up") - before) / \
        (time.monotonic() - begin)


class Flood:
    """Sends frames from a thread until close(), which returns how many were sent."""

    def __init__(self, net, frames, rate=RATE):
        self.stop, self.sent = threading.Event(), 0

        def send():
            self.sent = clients.send_frames(net, frames, 1 << 30, rate, stop=self.stop)
        self.thread = threading.Thread(target=send)
        self.thread.start()

    def close(self):
        self.stop.set()
        self.thread.join()
        return self.sent


@pytest.mark.parametrize("who,hook", [
    ("denied", "native"), ("strangers", "tc"),
    *(pytest.param(*other, marks=pytest.mark.long)
      for other in (("denied", "tc"), ("strangers", "native")))])
@ROUNDS
def test_established_flows_keep_their_throughput(net, daemon, folder, hook, who, rounds):
    d = daemon(config(hook)).start()
    sink = net.start(BACKEND, "sink", [BUILD / "throughput", "sink", f"{BACKEND_ADDR[4]}:{BACK}"],
                     folder)
    source = None
    to = (LB_ADDR[4], LISTEN)
    sources = DENIED if who == "denied" else STRANGERS
    # For comparison: frames to another MAC address cost the sender the same and the load balancer
    # nothing.
    idle, real = clients.syns(net, sources, to, other_host=True), clients.syns(net, sources, to)
    try:
        wait_until(lambda: net.call(BACKEND, is_listening), 5, "the sink is up")
        source = net.start(CLIENT, "source", [BUILD / "throughput", "source", "--seconds", "60",
                                              f"{LB_ADDR[4]}:{LISTEN}"], folder)
        wait_until(lambda: d.metric("l4lb_active_connections") >= 1, 5, "a flow is established")
        ratios, sent = [], 0
        for _ in range(rounds):
            flood = Flood(net, idle)
            without = throughput_of(d, 1)
            flood.close()
            flood = Flood(net, real)
            ratios.append(throughput_of(d, 1) / without)
            sent += flood.close()
        ratio = sorted(ratios)[len(ratios) // 2]
        print(f"{hook}, {who}: {ratio:.2f} of the throughput, {sent} SYNs")
        assert ratio > 0 and (rounds == 1 or ratio >= 0.8), ratios
        hook_name = "xdp" if hook == "native" else hook

        def counted():
            refused = d.metric("l4lb_refusals_total", hook=hook_name)
            passed = d.metric("l4lb_admission_passed_total", hook=hook_name)
            return (refused, passed)
        flows = d.metric("l4lb_connections_total")
        want = (sent, flows) if who == "denied" else (0, sent + flows)
        wait_until(lambda: counted() == want, 5, f"{want} are counted, not {counted()}")
    finally:
        for p in (source, sink):
            if p:
                p.kill()
    d.stop()


def test_a_client_is_served_during_a_syn_flood(net, daemon):
    b = Backend(net, BACK, clients.says_y)
    d = daemon(config("auto")).start()
    flood = Flood(net, clients.syns(net, STRANGERS, (LB_ADDR[4], LISTEN)))
    try:
        time.sleep(0.5)
        for _ in range(20):
            assert clients.attempt(net, (LB_ADDR[4], LISTEN), seconds=5) == "y"
    finally:
        flood.close()
        b.close()
    d.stop()


@ROUNDS
def test_the_path_nat_serves_as_many_clients_as_relay(net, daemon, folder, rounds):
    """The kernel answers forged SYNs with cookies, so `relay` has no work with them either."""
    if not shutil.which("nginx"):
        pytest.skip("nginx is not installed")
    ports = {"relay": LISTEN, "nat": LISTEN + 1}
    d = daemon({"graft": {"max_flows": 32768}, "rules": [
        rule(path, f"{LB_ADDR[4]}:{port}", [clients.backend_addr(BACK)], acceleration=path)
        for path, port in ports.items()]}).start()
    lanes.skip_without(lanes.NAT, d)
    served, ratios = {}, []
    with web.nginx(net, folder, range(BACK, BACK + 1)), web.loads(net, folder) as load:
        for _ in range(rounds):
            for path, port in ports.items():
                to = (LB_ADDR[4], port)
                flood = Flood(net, clients.syns(net, STRANGERS * 64, to), 50000)
                short = load(to)
                time.sleep(2)
                served[path] = short.check(10000)
                sent = flood.close()
                print(f"{path}: {served[path]} connections beside {sent} forged SYNs")
                assert sent > 10000
            ratios.append(served["nat"] / served["relay"])
    assert min(ratios) > 0 and (rounds == 1 or statistics.median(ratios) >= 0.8), ratios
    d.stop()
