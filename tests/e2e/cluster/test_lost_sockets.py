# SPDX-License-Identifier: MIT
"""
A connection with sockets cannot go on at another node. Its client and its backend get a reset even
if they only wait, with firewalls on all hosts that admit only SYNs and check sequence numbers.
"""
import pytest

from lbtest.daemon import rule
from lbtest.process import wait_until
from lbtest.site import SERVER_ADDR, SERVER_PORT, Site

KINDS = ("relay", "sockmap", "tls")
QUEUE_PORT = 8900
PEERS_FIREWALL = """table inet firewall {
    chain input {
        type filter hook input priority 0
        meta l4proto tcp ct state invalid drop
        ct state new tcp flags & (syn|ack) != syn drop
    }
}
"""


@pytest.fixture
def site(ready_to_test, folder):
    made = Site(folder, 2, kinds=KINDS, families=(4, 6), strict=True)
    for node in made.nodes:
        node.config["rules"].append(rule(
            "queue", f"0.0.0.0:{QUEUE_PORT}", [f"{SERVER_ADDR[4]}:{SERVER_PORT}"],
            acceleration="relay", source=node.source[4], max_connections=1,
            queue={"max": 1, "timeout_ms": "10min"}))
    with made:
        for host in made.client, made.server:
            host.run("nft", "-f", "-", stdin=PEERS_FIREWALL)
        yield made


def fall_silent(flows):
    for f in flows:
        f.quiet = True
        if f.kind == "tls":  # or else Python takes a reset for the end of the stream
            f.socket.suppress_ragged_eofs = False
    wait_until(lambda: not any(f.waits_since for f in flows), 20, lambda: f"answers: {flows}")


def wait_copies(node, count):
    """Waits until <node> keeps so many copies of another node's sessions."""
    def kept():
        return node.daemon.ctl("cluster")["copies"]["kept_sockets"]
    wait_until(lambda: kept() == count, 30, lambda: f"{node} keeps {count}: {kept()}", every=0.1)


def test_peers_that_only_wait_are_reset_when_the_source_moves_and_when_the_node_dies(site):
    one, two = site.nodes
    others = site.open(at=two)
    site.route(one)
    flows, ending = site.open(), site.open()
    wait_copies(two, len(flows) + len(ending))
    site.finish(ending)
    wait_copies(two, len(flows))

    fall_silent(flows)
    site.move_source(one, two)
    site.assert_reset(flows, server=True)
    wait_until(lambda: all(site.lines(f) for f in flows), 20, "the flows are logged")
    assert {(line["node"], line["reason"]) for f in flows for line in site.lines(f)} == {
        (one, "source_moved")}
    site.move_source(one, one)
    one.wait_ready()
    wait_copies(two, 0)

    # The copies of <silent> have the exact numbers, and those of <talking> old ones.
    silent, talking = site.open(), site.open()
    fall_silent(silent)
    served, queued = (site.talkers.open((site.shared[4], QUEUE_PORT), "relay", "queue")
                      for _ in range(2))
    wait_copies(two, len(silent) + len(talking) + 2)
    site.assert_talk(talking)
    if queued.rounds:
        served, queued = queued, served
    fall_silent(talking + [served])
    site.die(one)
    site.route(two)
    site.move_source(one, two)
    site.assert_reset(silent + talking + [served], server=True)
    site.assert_reset([queued])
    site.assert_talk(others)
    site.finish(others)
