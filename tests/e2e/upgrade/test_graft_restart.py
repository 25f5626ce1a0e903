# SPDX-License-Identifier: MIT
"""
Grafted flows survive the daemon: a kill, a restart, another configuration, a failed start. Also
beside a second daemon, and under `ip netns exec`.
"""
import contextlib
import itertools
import json
import re
import socket
from pathlib import Path

import pytest

from lbtest import bpf, graft, lane as lanes, peer
from lbtest.daemon import rule
from lbtest.net import BACKEND, CLIENT, LB
from lbtest.process import BUILD, PATIENCE, SAN, run, wait_until
from lbtest.takeover import take_over, wait_ended
from lbtest.talk import Talk

KINDS = {"bulk": 20, "idle": 10, "ping": 20}
FLOWS = sum(KINDS.values())
# Bytes in each direction. With the pauses, a flow needs four seconds or more, so that the daemon is
# killed while bytes move (see is_moving()).
BULK = {"send": 4 << 20, "recv": 4 << 20, "pause_every": 1 << 16,
        "pause_ms": 100 * PATIENCE}
IDLE = {"send": 1000, "recv": 1000}
PING = {"send": 40000, "recv": 40000, "order": "pingpong", "chunk": 200, "pause_every": 200,
        "pause_ms": 20 * PATIENCE}
PLANS = {"bulk": BULK, "idle": IDLE, "ping": PING}


def port_of(kind, base=6910):
    """The port of a kind's rule; with base 7910, that of its backend."""
    return base + list(KINDS).index(kind)


def rules(acceleration="graft", **keys):
    return [rule(kind, f"10.81.0.1:{port_of(kind)}", [f"10.81.1.2:{port_of(kind, 7910)}"],
                 acceleration=acceleration, **keys) for kind in KINDS]


def config(**keys):
    return {"graft": {"max_flows": 256}, "rules": rules(**keys)}


@pytest.fixture
def started(daemon):
    def make(**keys):
        d = daemon(config(**keys)).start()
        lanes.skip_without(lanes.GRAFT, d)
        return d
    return make


class Crowd:
    """Grafted flows of several kinds, which stay open until release()."""

    def __init__(self, d, folder, counts, stack):
        self.daemon, self.folder, self.stack = d, folder, stack
        self.count = sum(counts.values())
        self.exchanges = {kind: self.open(kind, count) for kind, count in counts.items()}

    def open(self, kind, count):
        lane = lanes.Lane(self.daemon, self.folder, kind, ("10.81.0.1", port_of(kind)),
                          ("10.81.1.2", port_of(kind, 7910)), lanes.GRAFT)
        options = {**PLANS[kind], "hold": 1, "go": 1, "deadline_ms": 120000}
        return self.stack.enter_context(lane.open(options, options, count))

    def is_moving(self):
        """Whether the kinds of flows that need some seconds still have bytes to send."""
        return all("holding" not in self.exchanges[kind].client.process.stdout
                   for kind in ("bulk", "ping") if kind in self.exchanges)

    def wait_moved(self):
        """Waits until all bytes have arrived. The flows are still open."""
        for exchange in self.exchanges.values():
            exchange.wait_holding()

    def release(self):
        for exchange in self.exchanges.values():
            exchange.release()

    def wait_ended(self):
        """Waits until both ends of every flow have ended well."""
        for exchange in self.exchanges.values():
            for end in (exchange.client, exchange.server):
                assert end.process.wait(20) == 0, end.process.stdout

    def assert_identical(self):
        for exchange in self.exchanges.values():
            exchange.finish().assert_identical()


@pytest.fixture
def crowd(folder):
    with contextlib.ExitStack() as stack:
        yield lambda d, counts=None: Crowd(d, folder, counts or KINDS, stack)


def assert_adopted(d, count, known=True):
    """A restarted daemon has adopted <count> grafts. <known>: it still has their rule."""
    assert d.count_log(rf"adopted {count} flows? of an earlier run") == 1, d.log
    assert d.grafted() == count
    assert d.metric("l4lb_active_connections") == (count if known else 0)
    assert d.metric("l4lb_backend_active_connections") == (count if known else 0)


def assert_nothing_left(d):
    graft.wait_empty(d)
    wait_until(lambda: not graft.stages(d), 5, lambda: f"all entries are free: {graft.stages(d)}")
    assert d.metric("l4lb_active_connections") == 0
    assert d.metric("l4lb_backend_active_connections") == 0


def test_fifty_grafted_flows_survive_a_kill_and_a_restart(started, crowd):
    d = started()
    flows = crowd(d)
    flows.exchanges["idle"].wait_holding()
    d.crash()
    assert flows.is_moving()
    flows.wait_moved()
    d.start()
    assert_adopted(d, FLOWS)
    for kind, count in KINDS.items():
        assert d.metric("l4lb_active_connections", rule=kind) == count
    flows.release()
    flows.assert_identical()
    assert_nothing_left(d)
    d.stop()


@pytest.mark.alone  # the kill has to come within a moment
def test_a_kill_during_grafting_leaves_no_peer_waiting(net, folder, started):
    """
    Bytes that were still in the daemon's sockets are lost, so both peers must be reset. They would
    wait in silence if a socket outlived the daemon and acknowledged what they send.
    """
    d = started()
    count = 20 if SAN else 120
    plan = {"count": count, "send": 20000, "recv": 20000, "chunk": 100, "pause_every": 100,
            "pause_ms": 10 * PATIENCE, "quiet_ms": 15000 * PATIENCE, "expect": "any", "patient": 1}

    def are_grafting():
        carriers = [f["carrier"] for f in d.live_flows()]
        return len(carriers) >= count and carriers.count("graft") >= count / 2
    for seed in range(1, 4):
        peers = [peer.server(net, folder, BACKEND, host="10.81.1.2", port=port_of("bulk", 7910),
                             seed=seed << 32, **plan),
                 peer.client(net, folder, CLIENT, host="10.81.0.1", port=port_of("bulk"),
                             seed=seed << 32, **plan)]
        try:
            wait_until(are_grafting, 10, "half of the flows are grafts, many with sockets", 0.002)
            d.crash()
            d.start()
            for report in [p.result() for p in peers]:
                assert set(report["ends"]) <= {"fin", "rst"}, report
        finally:
            for p in peers:
                p.stop()
    d.stop()


def test_the_log_counts_bytes_before_and_after_a_restart_together(started):
    d = started()
    with graft.Site(d, ("10.81.0.1", port_of("idle")), ("10.81.1.2", port_of("idle", 7910))) as to:
        flow = to.graft()
        flow.send(70000)
        d.crash()
        flow.send(50000, down=True)
        d.start()
        assert_adopted(d, 1)
        flow.send(30000)
        # The new daemon counts the bytes since the old one counted last: at most all of them.
        wait_until(lambda: d.metric("l4lb_traffic_bytes_total", direction="up") >= 30000, 3,
                   "bytes are counted")
        assert d.metric("l4lb_traffic_bytes_total", direction="up") <= flow.up
        flow.close()
        ended = d.wait_flows(1)[0]
        assert (int(ended["up"]), int(ended["down"])) == (flow.up, flow.down), ended
        assert (ended["reason"], ended["carrier"], ended["rule"]) == ("done", "graft", "idle")
        assert_nothing_left(d)
    d.stop()


def test_flows_that_end_without_a_daemon_are_logged_by_the_next_one(started, crowd):
    d = started()
    flows = crowd(d)
    d.crash()
    flows.release()
    flows.wait_ended()
    assert not d.flows()
    d.start()
    flows.assert_identical()
    assert_nothing_left(d)
    assert d.metric("l4lb_ends_total", reason="done") == FLOWS
    d.stop()


@pytest.mark.parametrize("acceleration", ["graft", "relay"])
def test_grafted_flows_survive_a_restart_without_their_rule(started, crowd, acceleration):
    d = started()
    flows = crowd(d, {"bulk": 4, "ping": 4})
    with graft.Site(d, ("10.81.0.1", port_of("idle")), ("10.81.1.2", port_of("idle", 7910))) as to:
        flow = to.graft()
        flow.ping()
        d.crash()
        other = rule("other", "10.81.0.1:6919", ["10.81.1.2:7919"], acceleration=acceleration)
        d.configure({"rules": [other]})
        d.start()
        assert_adopted(d, 9, known=False)
        flow.send(70000)
        flow.send(50000, down=True)
        flow.close()
        flows.release()
        flows.wait_ended()
        found = d.wait_flows(9, "-")
        assert {(f["carrier"], f["reason"]) for f in found} == {("graft", "done")}, found
        sent = 4 * (BULK["send"] + PING["send"])
        assert sum(int(f["up"]) for f in found) == sent + flow.up
        assert sum(int(f["down"]) for f in found) == sent + flow.down
        assert_nothing_left(d)
    d.stop()


def test_a_flow_without_a_rule_is_drained_like_those_of_the_first_rule(started):
    d = started()
    with graft.Site(d, ("10.81.0.1", port_of("idle")), ("10.81.1.2", port_of("idle", 7910))) as to:
        flow = to.graft()
        d.crash()
        d.configure({"rules": [rule("other", "10.81.0.1:6919", ["10.81.1.2:7919"],
                                    timeouts={"drain_ms": 300})]})
        d.start()
        assert_adopted(d, 1, known=False)
        flow.ping()  # after a slow start it would be idle, and get a FIN
        d.stop()
        for sock in (flow.client, flow.server):
            graft.wait_reset(sock, 1)
        ended = d.wait_flows(1)[0]
        assert (ended["rule"], ended["reason"]) == ("-", "drained"), ended


def test_a_failed_start_ends_no_grafted_flow(net, started, crowd):
    d = started()
    flows = crowd(d, {"bulk": 4, "idle": 4, "ping": 4})
    d.crash()
    assert flows.is_moving()
    # The metrics address is the last step of the start that can fail.
    for taken in (("10.81.0.1", port_of("idle")), d.metrics_addr):
        listener = net.call(LB, socket.create_server, taken)
        with listener:
            d.spawn()
            assert d.process.wait(60) == 3, d.log
            assert "in use" in d.log, d.log
            d.forget()
    flows.wait_moved()
    d.start()
    assert_adopted(d, flows.count)
    flows.release()
    flows.assert_identical()
    assert_nothing_left(d)
    d.stop()


def test_a_failed_start_loses_no_log_line_of_an_ended_flow(net, started, crowd):
    d = started()
    flows = crowd(d, {"idle": 4})
    d.crash()
    flows.release()
    flows.wait_ended()
    with net.call(LB, socket.create_server, ("10.81.0.1", port_of("idle"))):
        d.spawn()
        assert d.process.wait(60) == 3, d.log
        d.forget()
    d.start()
    flows.assert_identical()
    assert_nothing_left(d)
    d.stop()


@pytest.mark.parametrize("kills", [3, pytest.param(10, marks=pytest.mark.long)])
def test_kills_leave_no_stale_entries(started, crowd, kills):
    d = started()
    flows = crowd(d, {"idle": 4, "ping": 4})
    held = dict(d.held)
    with graft.Site(d, ("10.81.0.1", port_of("bulk")), ("10.81.1.2", port_of("bulk", 7910))) as to:
        for i in range(kills):
            # One more flow that stays open, and one that ends while no daemon runs.
            to.graft().ping()
            ended = to.graft()
            d.crash()
            ended.close()
            d.start()
            held.update(d.held)
            assert d.count_log(rf"adopted {flows.count + i + 2} flows of an earlier run") == 1
        for flow in to.flows[::2]:
            flow.ping()
            flow.close()
        flows.wait_moved()
        flows.release()
        flows.assert_identical()
        assert_nothing_left(d)
    d.stop()
    left = bpf.existing(held)
    assert not left, left


# When a socket leaves TCP_REPAIR, it has no SO_REUSEADDR until its window probe is sent. If the
# daemon were killed in that moment, a client that stays would block the listener's address for a
# minute.
@pytest.mark.parametrize("kills", [4, pytest.param(15, marks=pytest.mark.long)])
def test_a_kill_during_grafting_never_prevents_a_restart(started, kills):
    d = started()
    with graft.Site(d, ("10.81.0.1", port_of("bulk")), ("10.81.1.2", port_of("bulk", 7910))) as to:
        for _ in range(kills):
            for _ in range(3):
                to.open()
            d.crash()
            d.start()
            for flow in to.flows:
                graft.reset(flow.client)
                graft.reset(flow.server)
            to.flows.clear()
        wait_until(lambda: not graft.keys(d), 4, "no key is left", every=0.1)
    d.stop()


def talk_to(net, kind):
    return Talk(net, ("10.81.0.1", port_of(kind)), ("10.81.1.2", port_of(kind, 7910)))


def wait_grafted(d, count=1):
    wait_until(lambda: d.grafted() == count, 5, lambda: f"the flow is grafted\n{d.log}")


@pytest.fixture
def kept_place():
    """Removes the folder that the logged command creates. Mounts in it end with their process."""
    yield
    with contextlib.suppress(FileNotFoundError):
        Path("/run/layer4-lb.bpf").rmdir()


@pytest.mark.usefixtures("kept_place")
def test_the_command_in_the_log_lets_grafts_survive_under_ip_netns_exec(daemon, net):
    """`ip netns exec` gives each process a /sys of its own, without a BPF file system."""
    execute = ["ip", "netns", "exec", net.names[LB]]
    d = daemon(config(), wrap=execute).start()
    lanes.skip_without(lanes.GRAFT, d)
    advice = re.search("will not survive a restart.* Run `([^`]+)` on the host", d.log)
    assert advice, d.log
    d.stop()
    # The command runs in a copy of the host's mounts.
    host = ["unshare", "--mount", "sh", "-c", f'{advice.group(1)} && exec "$@"', "sh"]
    d = daemon(config(), wrap=[*host, *execute]).start()
    assert "will not survive" not in d.log
    with talk_to(net, "ping") as talk:
        talk.exchange(1000)
        for _ in range(2):
            wait_grafted(d)
            d.crash()
            talk.exchange(100000)
            d.start()
            assert_adopted(d, 1)
            talk.exchange(100000)
        talk.finish()
        assert_nothing_left(d)
    d.stop()


# A daemon with its own BPF file system, which ends with the process.
OWN_BPFFS = ["unshare", "--mount", "sh", "-c", "mount -t bpf bpf /sys/fs/bpf && exec \"$@\"", "sh"]


def test_grafted_flows_outlive_a_daemon_whose_pins_vanish(daemon, net):
    d = daemon(config(), wrap=OWN_BPFFS).start()
    lanes.skip_without(lanes.GRAFT, d)
    assert d.count_log("grafted flows will not survive a restart") == 1
    with talk_to(net, "ping") as talk:
        talk.exchange(1000)
        wait_grafted(d)
        d.crash()
        talk.exchange(100000)


# A container on the host's network: the daemon in it sees neither lock nor pins of others.
CONTAINER = ["unshare", "--mount", "sh", "-c",
             "mount -t bpf bpf /sys/fs/bpf && mount -t tmpfs tmpfs /run && exec \"$@\"", "sh"]


def test_a_second_daemon_in_one_network_grafts_nothing(daemon, net):
    """
    Two containers with the same instance name. The second one grafts nothing until the first one,
    or the daemon that has taken over from it, has ended.
    """
    d = daemon(config()).start()
    lanes.skip_without(lanes.GRAFT, d)
    other = rule("other", "10.81.0.1:6919", ["10.81.1.2:7919"], acceleration="graft")
    second = daemon({"graft": {"max_flows": 256}, "rules": [other]}, instance=d.instance,
                    wrap=CONTAINER)

    def is_refused():
        second.start()
        assert second.refusal("graft") == "pins", second.log
        assert second.count_log("another daemon that lives has its grafts there: --instance NAME "
                                "keeps several apart") == 1, second.log
        with Talk(net, ("10.81.0.1", 6919), ("10.81.1.2", 7919)) as plain:
            plain.exchange()
        second.crash()

    with talk_to(net, "ping") as talk:
        talk.exchange(1000)
        wait_grafted(d)
        is_refused()
        talk.exchange()
        d.crash()
        d.start()
        assert_adopted(d, 1)
        is_refused()
        new = take_over(d)
        try:
            wait_ended(d)
            assert new.refusal("graft") is None, new.log
            is_refused()
            talk.exchange()
            talk.finish()
            assert_nothing_left(new)
            new.stop()
        finally:
            new.kill()
    second.start()
    assert second.refusal("graft") is None, second.log
    second.process.signal(15)
    second.wait_stopped()


# A library that sets the daemon's clock forward, see preload/clock.c.
CLOCK = BUILD / "tests/e2e/preload/clock.so"
OTHER_ABI = 77


def pretend_other_version(d):
    """Marks the tables and links that a killed daemon has left as those of another version."""
    meta = ["pinned", d.pin_dir / "lb_graft_meta", "key", *"0000"]
    found = json.loads(run("bpftool", "-j", "map", "lookup", *meta).stdout)["value"]
    run("bpftool", "map", "update", *meta, "value", OTHER_ABI, *found[1:])
    for link in (d.pin_dir / "links").iterdir():
        link.rename(link.with_name(f"{OTHER_ABI}-{link.name.split('-')[1]}"))


@pytest.mark.skipif(SAN, reason="a sanitizer's runtime has to be the first library")
def test_tables_of_another_version_are_removed_after_their_last_flow(daemon, net, folder):
    """The running daemon removes them a quarter of an hour after their last packet."""
    hours = folder / "hours"
    hours.write_bytes(b"\0")
    d = daemon(config(), wrap=["env", f"LB_CLOCK_FILE={hours}", f"LD_PRELOAD={CLOCK}"]).start()
    lanes.skip_without(lanes.GRAFT, d)
    if not (d.pin_dir / "links").exists():
        pytest.skip("this kernel has no tcx")
    aside = d.pin_dir / f"abi{OTHER_ABI}"
    with talk_to(net, "ping") as talk:
        talk.exchange(1000)
        wait_grafted(d)
        d.crash()
        pretend_other_version(d)
        d.start()
        assert aside.exists() and d.grafted() == 0, d.log
        talk.exchange()
        talk.finish()
    later = itertools.count(1)

    def is_gone():
        # Not write_bytes(): that truncates the file first, and the daemon has mapped it.
        with open(hours, "r+b") as file:
            file.write(bytes([next(later)]))
        # A change of addresses makes the daemon check its tables at once.
        net.ip(LB, "addr add 10.81.9.1/32 dev lo")
        net.ip(LB, "addr del 10.81.9.1/32 dev lo")
        return not aside.exists()
    wait_until(is_gone, 10, lambda: f"{list(aside.iterdir())} go\n{d.log}", every=0.2)
    assert d.count_log(f"the tables of version {OTHER_ABI} had no packet .* removed") == 1, d.log
    d.stop()
