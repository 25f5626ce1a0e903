# SPDX-License-Identifier: MIT
"""
A flood of invalid datagrams at a node's gossip port: they are dropped and counted, get no answer,
and do not slow connections.
"""
import random
import socket
import statistics
import time

import pytest

from lbtest.nodes import OUTSIDE, PORT, Nodes, captured
from lbtest.daemon import rule
from lbtest.process import BUILD, PATIENCE, wait_until

LISTEN, BACK = 7360, 8360
PER_SECOND = 100_000
SECONDS = 2


def key_file(folder):
    path = folder / "cluster.key"
    path.write_text("44" * 32)
    path.chmod(0o600)
    return str(path)


def wrong_key(datagram):
    """The datagram with the number of a key that no node has."""
    return datagram[:2] + random.randbytes(4) + datagram[6:]


def waits(outside, to, seconds):
    """How long each answer took, for a client that sends about a thousand requests per second."""
    def ask():
        took = []
        with socket.create_connection(to, 5) as s:
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            end = time.monotonic() + seconds
            while (begin := time.monotonic()) < end:
                s.sendall(b"x" * 100)
                got = 0
                while got < 100:
                    got += len(s.recv(100))
                took.append(time.monotonic() - begin)
                time.sleep(0.0005)
        return took
    return outside.call(None, ask)


def sink_at(at):
    """A socket that is never read: its buffer is full at once, and the kernel drops the rest."""
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    s.bind(at)
    return s


def p99(took):
    return sorted(took)[len(took) * 99 // 100]


@pytest.mark.alone(reason="a flood")
@pytest.mark.parametrize("rounds", [1, pytest.param(5, marks=pytest.mark.long)])
def test_a_flood_of_datagrams_does_not_slow_connections(ready_to_test, folder, rounds):
    """One round shows that datagrams are counted and clients served. Several compare delays."""
    nodes = Nodes(3)
    outside, target = nodes.outside, nodes.nodes[0]
    backend = outside.start(None, "backend", [BUILD / "lb-demo-backend", "--echo",
                                              f"{OUTSIDE}:{BACK}"], folder)
    key = key_file(folder)
    daemons = [nodes.daemon(i, folder, [rule("r", f"{n.addr}:{LISTEN}", [f"{OUTSIDE}:{BACK}"],
                                             acceleration="relay")], key_file=key)
               for i, n in enumerate(nodes.nodes)]
    try:
        for d in daemons:
            d.start()
        wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == 3 for d in daemons),
                   20 * PATIENCE, "all nodes are alive")
        real = captured(target, 16)
        real += [wrong_key(d) for d in real[:8]]
        (folder / "real").write_bytes(b"".join(len(d).to_bytes(2, "big") + d for d in real))
        to = (target.addr, LISTEN)
        elsewhere, flooded, sent, answered = [], [], 0, 0
        before = daemons[0].metric("l4lb_cluster_received_total")
        sink = target.call(None, sink_at, (target.addr, PORT + 1))
        floods = [(PORT + 1, elsewhere), (PORT, flooded)] if rounds > 1 else [(PORT, flooded)]
        for _ in range(rounds):
            for port, took in floods:
                flood = outside.start(None, "flood", [
                    "sh", "-c", f"exec {BUILD}/tests/e2e/gossip_flood {OUTSIDE} {target.addr} "
                    f"{port} {PER_SECOND} {SECONDS + 1} < {folder}/real"], folder)
                time.sleep(0.5)
                took.append(waits(outside, to, SECONDS))
                assert flood.wait(20) == 0
            numbers = flood.stdout.split()
            sent, answered = sent + int(numbers[0]), answered + int(numbers[1])
        sink.close()
        dropped = {r: daemons[0].metric("l4lb_cluster_dropped_total", reason=r)
                   for r in ("malformed", "no_key", "forged", "replayed", "clock", "overflow")}
        print(f"{sent} sent, {sent / rounds / (SECONDS + 1):.0f} a second, dropped: {dropped}")
        us = [[round(p99(r) * 1e6) for r in took] for took in (elsewhere, flooded)]
        print(f"p99 by round in us: {us[0]} while as much goes to a socket nobody "
              f"reads, {us[1]} in the flood")
        assert answered == 0
        # At most the 16 recorded datagrams are valid and new for this node, once each.
        assert sent - 16 <= sum(dropped.values()) <= sent + 16
        read = sent - dropped["overflow"]
        assert all(dropped[r] > read / 100 for r in ("malformed", "no_key", "forged", "replayed"))
        # The flood itself and the kernel's network stack use the CPU too. So the test compares with
        # an equal flood at an unread socket, round by round, as the machine may be slow in one.
        ratios = [b / a for a, b in zip(*us)]
        assert rounds == 1 or statistics.median(ratios) < 2, us
        # Meanwhile, the node still receives the datagrams of the other nodes.
        least = before + rounds * SECONDS
        wait_until(lambda: daemons[0].metric("l4lb_cluster_received_total") > least,
                   SECONDS if rounds == 1 else 0, "it receives valid datagrams", 0.1)
        assert not any(d.count_log("is dead") for d in daemons)
    finally:
        for d in daemons:
            d.kill()
        backend.kill()
        nodes.close()
