# SPDX-License-Identifier: MIT
"""
Nodes leave, die, join and are cut off in an order that a seed decides, while flows on all paths
talk and the cluster's channel loses 5 % of its datagrams. An event does not wait until the nodes
have recovered from the one before, so flows may be cut. But no byte may be wrong, each flow must
end up with at most one owner, and nothing may be left in the end.

LB_CHANGES is the number of events, and LB_CHANGES_SEED the seed.
"""
import collections
import os
import random
import time

from lbtest.daemon import LBCTL
from lbtest.process import wait_until
from lbtest.site import KINDS, Site

EVENTS = int(os.environ.get("LB_CHANGES", "10"))
SEED = int(os.environ.get("LB_CHANGES_SEED", "1"))
LOSS_PERCENT = 5
FLOWS_MAX = 150


class Changes:
    """The events, and what keepalived and BIRD would do about them."""

    def __init__(self, site, seed):
        self.site, self.random = site, random.Random(seed)
        self.flows, self.closed = [], []
        self.holders = {home: {home} for home in site.nodes}
        # By the events so far, so that time decides nothing about the next one.
        self.down, self.cut_off, self.deaf = set(), set(), None
        self.shape_channel()

    # --- keepalived and BIRD ---------------------------------------------------------------------

    def _chain(self, home):
        first = self.site.nodes.index(home)
        return self.site.nodes[first:] + self.site.nodes[:first]

    def move_addresses(self):
        """A node that hears no other takes every source, as a VRRP backup does."""
        running = self.site.running()
        may_hold = [n for n in running if not n.daemon.lbctl("source").returncode]
        for home, had in self.holders.items():
            masters = set([n for n in self._chain(home) if n in may_hold and n.connected][:1])
            masters |= {n for n in may_hold if not n.connected}
            for node in masters - had:
                node.add_source(home)
            for node in had - masters:
                node.remove_source(home)
            for node in masters if had - masters else ():
                node.announce("eth1", home.source)
            self.holders[home] = masters
        ready = tuple(n for n in running if n.connected and not n.daemon.lbctl("ready").returncode)
        if ready and ready != self.site.routed:
            self.site.route(*ready)

    def pass_time(self, seconds=0.0, until=lambda: True, what=""):
        end = time.monotonic() + seconds

        def over():
            self.move_addresses()
            return time.monotonic() >= end and until()
        wait_until(over, 60, what, every=0.25)

    # --- events ----------------------------------------------------------------------------------

    def shape_channel(self):
        for node in self.site.nodes:
            lost = [f"numgen random mod 100 < {LOSS_PERCENT}"]
            if self.deaf:
                lost.append("" if node is self.deaf else f"ip saddr {self.deaf.back[4]}")
            node.filter_channel(*lost)

    def die(self, node):
        self.site.die(node)
        self.down.add(node)
        self.cut_off.discard(node)

    def leave(self, node):
        """The node is switched off when `lbctl leave` ends, even if that has failed."""
        command = [LBCTL, "--instance", node.daemon.instance, "leave", "--deadline", "1s",
                   "--wait", "8s"]
        lbctl = node.start(None, f"leave-{node}-{node.boots}", command, self.site.folder)
        self.pass_time(until=lambda: not lbctl.alive(), what=f"{node} leaves")
        lbctl.kill()
        self.die(node)

    def join(self, node):
        self.site.reboot(node, start=False)
        for holders in self.holders.values():
            holders.discard(node)
        self.shape_channel()
        node.start_daemon()
        self.down.remove(node)

    def cut(self, node):
        self.site.cut(node)
        self.cut_off.add(node)

    def heal(self, node):
        self.site.heal(node)
        self.cut_off.remove(node)

    def cut_channel(self, node):
        self.deaf = node
        self.shape_channel()

    def heal_channel(self, _node):
        self.cut_channel(None)

    def repairs(self):
        return [(event, node) for node in self.site.nodes
                for event, due in ((self.join, node in self.down),
                                   (self.heal, node in self.cut_off),
                                   (self.heal_channel, node is self.deaf)) if due]

    def happen(self):
        """One event. A node always stays up and connected."""
        well = [n for n in self.site.nodes if n not in self.down | self.cut_off]
        harms = [self.die, self.leave, self.cut] * (len(well) > 1)
        harms += [self.cut_channel] * (not self.deaf)
        repairs = self.repairs()
        if repairs and (not harms or self.random.random() < 0.65):
            event, node = self.random.choice(repairs)
        else:
            event, node = self.random.choice(harms), self.random.choice(well)
        print(f"{time.strftime('%T', time.gmtime())} {event.__name__} {node}")
        event(node)

    # --- clients ---------------------------------------------------------------------------------

    def change_flows(self):
        """Some clients come, if they can, and some go in the middle of their talk."""
        for kind in KINDS:
            for family in self.site.families:
                self.flows += self.site.try_open(kind, family)
        chooser = random.Random(self.random.random())
        for flow in chooser.sample(self.flows, max(len(self.flows) - FLOWS_MAX,
                                                   len(self.flows) // 10)):
            self.site.talkers.hang_up(flow)
            self.flows.remove(flow)
            self.closed.append(flow)


def test_no_byte_is_wrong_and_nothing_is_left_after_random_changes(folder):
    # A flow whose end was lost with a node, or that a UDP client has left, ends by this timeout.
    with Site(folder, kinds=KINDS, families=(4, 6), strict=True,
              timeouts={"idle_ms": "15s"}) as site:
        changes = Changes(site, SEED)
        changes.flows += site.open(2)
        for _ in range(EVENTS):
            changes.pass_time(changes.random.choice((0.3, 1.5, 3)))
            changes.change_flows()
            changes.pass_time(changes.random.choice((0, 1.5)))
            changes.happen()
        for event, node in changes.repairs():
            event(node)
        changes.pass_time(until=lambda: len(site.routed) == len(site.nodes) and all(
            holders == {home} for home, holders in changes.holders.items()), what="all are back")
        site.wait_cluster()

        def doubled():
            return {f: list(at) for f, at in site.live(changes.flows).items() if len(at) > 1}
        wait_until(lambda: not doubled(), 30, lambda: f"one owner each: {doubled()}", every=0.2)

        # A flow that a node has must work or end. So must every flow whose client sends.
        goals = {f: f.rounds + 2 for f in changes.flows}

        def stuck():
            return {f: at for f, at in site.live(changes.flows).items()
                    if not f.end and f.rounds < goals[f] and (at or f.sends())}
        wait_until(lambda: not stuck(), 60, lambda: f"flows talk or end: {stuck()}", every=0.2)
        survivors = [f for f in changes.flows if not f.end and f.rounds >= goals[f]]
        everyone = changes.flows + changes.closed
        print(f"seed {SEED}: {len(survivors)} of {len(changes.flows)} open flows talk;",
              dict(collections.Counter((f.kind, f.end) for f in everyone if f.end)))
        assert not [f for f in everyone if f.end == "wrong bytes"]
        assert survivors

        site.finish(site.open(1))
        site.hang_up(survivors)
        for flow in changes.flows:
            site.talkers.hang_up(flow)
        site.wait_empty(60)
        logged = collections.defaultdict(list)
        for line in site.lines():
            logged[line["rule"], line["client"]].append((int(line["up"]), int(line["down"])))
        for f in survivors:
            assert f.udp or (f.up, f.down) in logged[f.rule, f.client], (f, f.up, site.lines(f))
