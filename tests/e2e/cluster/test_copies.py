# SPDX-License-Identifier: MIT
"""
Flows belong to the node that holds their source: through moves, upgrades, deaths, reboots and a
split brain. tests/unit/cluster/copies/ has many more orders of these events, with simulated stores.
"""
import contextlib
import ctypes
import os
import pathlib
import socket
import threading
import time

import pytest

from lbtest.daemon import rule
from lbtest.process import BUILD, wait_until
from lbtest.scene import as_service
from lbtest.shipped import USER
from lbtest.site import SERVER_ADDR, SERVER_PORT, SHARED, Site
from lbtest.versions import releases

KINDS = ("nat", "graft", "udp")
MANY = 100000
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WALL = 17, 0x4206, 0x4207, 0x40000000


def copies(node):
    return node.daemon.ctl("cluster")["copies"]


def wait_copies(node, seconds=30, **want):
    wait_until(lambda: want.items() <= copies(node).items(), seconds,
               lambda: f"{node} reports {want}: {copies(node)}", every=0.1)


def wait_copied(flows, node, heir):
    wait_copies(node, effective_heir=heir.name, flows=len(flows), acknowledged=len(flows))


def wait_log(node, text):
    wait_until(lambda: text in node.daemon.log, 30, f"{node} logs {text!r}", every=0.1)


def assert_at(site, flows, node):
    site.wait_owner(flows, node)
    site.assert_talk(flows)


def finish(site, flows):
    lines = site.finish(flows)
    for node in site.running():
        wait_copies(node, flows=0, kept=0, lost=0, refused=0, malformed=0)
    return lines


def fail_upgrade(node):
    """The new daemon has the flows and its replicator already, and then finds a port in use."""
    d = node.daemon
    with node.call(None, socket.create_server, ("127.0.0.1", 0)) as taken:
        d.configure({**node.config, "admin": {"metrics": f"127.0.0.1:{taken.getsockname()[1]}"}})
        done = node.run(*d.command, "--takeover", check=False, seconds=30)
    assert done.returncode and "admin.metrics: cannot listen" in done.stderr, done
    node.write_config()
    wait_log(node, "this one serves on")


def test_flows_follow_their_source_through_upgrades_and_a_crash(tmp_path):
    site = Site(tmp_path, count=2, kinds=KINDS, families=(4, 6))
    one, two = site.nodes
    one.config["workers"], two.config["workers"], two.clock = 2, 3, 5000
    with site:
        site.lose_on_channel(5)
        flows = site.open(3, at=one)
        site.move_source(one, two)
        assert_at(site, flows, two)
        wait_log(one, " over to lb-2")
        wait_log(two, f"source {one.source[6]} is here")

        # After a failed takeover, the old daemon hands flows over and inherits them as before.
        fail_upgrade(two)
        site.move_source(one, one)
        assert_at(site, flows, one)
        site.move_source(one, two)
        assert_at(site, flows, two)

        # The new daemon has flows of a source that is not in its configuration.
        two.upgrade()
        wait_copied(flows, two, one)
        site.move_source(one, one)
        assert_at(site, flows, one)
        wait_copies(two, handed_over=len(flows))

        one.upgrade()
        assert one.daemon.lbctl("source").returncode == 0
        wait_copied(flows, one, two)
        wait_copies(two, kept=len(flows))

        # The entries of a killed daemon are still in the kernel when the heir takes its flows.
        one.daemon.crash()
        site.move_source(one, two)
        assert_at(site, flows, two)
        one.start_daemon()
        assert_at(site, flows, two)
        assert {line["node"] for line in finish(site, flows).values()} == {two}


def test_flows_outlive_two_nodes_and_return_to_them_after_their_reboots(tmp_path):
    with Site(tmp_path, kinds=KINDS) as site:
        one, two, three = site.nodes
        flows = site.open(3, at=one)
        wait_copied(flows, one, two)
        site.die(one)
        site.route(two, three)
        site.move_source(one, two)
        assert_at(site, flows, two)

        # Only the third node can tell the new daemon of the dead node's source.
        wait_copied(flows, two, three)
        two.upgrade()
        wait_copied(flows, two, three)
        site.die(two)
        site.route(three)
        site.move_source(one, three)
        assert_at(site, flows, three)
        wait_log(three, "no other node takes copies: no flow would survive this node")

        # keepalived does not wait for the daemon, and the firewall drops the backend's packets.
        site.reboot(two, start=False)
        site.move_source(one, two)
        two.start_daemon()
        assert_at(site, flows, two)

        # keepalived waits until the node may hold sources. By then it can do without the holder.
        site.reboot(one)
        wait_until(lambda: not one.daemon.lbctl("source").returncode, 30, "lb-1 may hold sources")
        wait_copies(one, kept=len(flows))
        site.die(two)
        site.move_source(one, one)
        assert_at(site, flows, one)
        assert {line["node"] for line in finish(site, flows).values()} == {one}


def test_a_split_brain_cuts_no_flow_and_logs_each_once(tmp_path):
    with Site(tmp_path, count=2, kinds=KINDS) as site:
        one, two = site.nodes
        early, flows = site.open(2, ("nat", "graft"), at=one), site.open(2, at=one)
        wait_copied(early + flows, one, two)

        # The owner is cut off, and keeps its source. Some flows end at the heir meanwhile.
        site.cut(one)
        site.route(two)
        site.move_source(one, two)
        site.assert_talk(early + flows)
        site.hang_up(early)
        wait_until(lambda: all(site.lines(f) for f in early), 30, "the heir logs the ends")
        site.heal(one)
        for node, other in (one, two), (two, one):
            wait_log(node, f"source {one.source[4]} is also on {other.name}")
        site.move_source(one, one)
        assert_at(site, flows, one)
        assert {line["node"] for line in site.finish(early).values()} == {two}

        # The heir is cut off and takes the source. What it then cuts goes on at the owner.
        wait_copied(flows, one, two)
        site.route(one)
        site.cut(two)
        two.add_source(one)
        cut = flows.pop(0)
        wait_until(lambda: two in site.live([cut])[cut], 30, "the heir has inherited")
        two.daemon.ctl("kill", site.live([cut])[cut][two]["id"])
        two.remove_source(one)
        site.heal(two)
        assert_at(site, [cut, *flows], one)
        wait_copied([cut, *flows], one, two)
        site.hang_up([cut])
        assert {line["node"] for line in finish(site, flows).values()} == {one}


@contextlib.contextmanager
def halted(node, name):
    """The daemon's thread <name> stands still meanwhile."""
    tasks = pathlib.Path(f"/proc/{node.daemon.pid}/task").iterdir()
    [tid] = [int(t.name) for t in tasks if (t / "comm").read_text().strip() == name]
    ptrace = ctypes.CDLL(None).ptrace
    assert ptrace(PTRACE_SEIZE, tid, None, None) == ptrace(PTRACE_INTERRUPT, tid, None, None) == 0
    os.waitpid(tid, WALL)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, tid, None, None)


@pytest.mark.long
def test_a_node_gives_its_flows_up_although_the_news_of_its_source_is_late(tmp_path):
    with Site(tmp_path, count=2, kinds=KINDS) as site:
        one, two = site.nodes
        flows = site.open(1, at=one)
        wait_copied(flows, one, two)
        with halted(one, "host"):
            site.move_source(one, two)
            wait_log(one, " over to lb-2")
        assert_at(site, flows, two)


def test_an_heir_with_other_rules_continues_what_it_can(tmp_path):
    site = Site(tmp_path, count=2, kinds=("nat", "udp"), families=(4, 6))
    one, two = site.nodes
    two.config["rules"].reverse()
    renamed = {"udp4": "dns", "nat4": "web"}
    for r in two.config["rules"]:
        r["name"] = renamed.get(r["name"], r["name"])
        if r["name"] == "udp6":
            r["udp"] = {"per_datagram": True}
    with site:
        flows = site.open(2, at=one)
        lost = [f for f in flows if f.rule == "udp6"]
        flows = [f for f in flows if f not in lost]
        for f in lost:
            f.quiet = True
        site.move_source(one, two)
        for f in flows:
            f.rule = renamed.get(f.rule, f.rule)
        assert_at(site, flows, two)
        wait_copies(two, inherited=len(flows), lost=len(lost))
        wait_copies(one, flows=0)
        wait_log(two, "of another node could not go on here")
        site.finish(flows)
        for f in lost:
            assert [line["node"] for line in site.lines()
                    if line["client"] == f.client and line["rule"] != "nat6"] == [two]


@releases(without="copies")
def test_an_older_version_is_no_heir(tmp_path, release):
    site = Site(tmp_path, kinds=("nat",))
    one, two, three = site.nodes
    two.use_release(release)
    two.config["cluster"]["enabled"] = True
    two.config["rules"] = [rule("r", "0.0.0.0:8000", [f"{SERVER_ADDR[4]}:{SERVER_PORT}"],
                                acceleration="relay")]
    with site:
        site.route(one, three)
        flows = site.open(3, at=one)
        wait_copied(flows, one, three)
        wait_log(one, "the heir lb-2 has an older version, or no `cluster.addresses`, so lb-3 gets")
        site.die(one)
        site.route(three)
        site.move_source(one, three)
        assert_at(site, flows, three)
        site.finish(flows)


def fill(site, node):
    """Leaves MANY idle flows in the kernel of <node>. Their peers do not exist."""
    d = node.daemon
    site.router.ip(None, "route add blackhole 198.18.0.0/15")
    site.server.run("nft", "-f", "-", stdin=(
        "table inet silent {\nchain input {\ntype filter hook input priority 0\n"
        "tcp dport 7980-7985 drop\n}\n}\n"))
    d.pin_dir.mkdir(0o700)
    os.chown(d.pin_dir, USER, USER)
    node.run(*as_service(d.pin_dir, site.folder), BUILD / "tests/e2e/graft_fill", d.instance, "r",
             MANY, "site", seconds=60)


@pytest.mark.alone(reason="the cluster's thread has a low priority, and other tests starve it")
@pytest.mark.parametrize("moves", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_new_heir_gets_100000_flows(tmp_path, moves):
    with contextlib.closing(Site(tmp_path, count=2)) as site:
        one, two = site.nodes
        for node in site.nodes:
            # The daemon would end the flows of clients that the firewall refuses.
            node.firewall += "add rule inet firewall input iif eth0 tcp dport 6980 accept\n"
            node.config["graft"]["max_flows"] = MANY
            node.config["rules"] = [rule(
                "r", f"{SHARED[4]}:6980", [f"{SERVER_ADDR[4]}:{7980 + i}" for i in range(6)],
                acceleration="graft", source=node.source[4], timeouts={"idle_ms": 3600000})]
        heir = one.config["cluster"].pop("heir")
        site.lay_out()
        fill(site, one)
        site.start_nodes()

        one.config["cluster"]["heir"], begin = heir, time.monotonic()
        one.reload()
        wait_copies(one, 180, flows=MANY, acknowledged=MANY, waiting=0)
        print(f"the heir has {MANY} copies after {time.monotonic() - begin:.1f} s")
        wait_copies(two, 60, kept=MANY, refused=0)
        if not moves:
            return

        begin = time.monotonic()
        site.move_source(one, two)
        wait_copies(two, 120, inherited=MANY, flows=MANY, lost=0)
        print(f"it has inherited them after {time.monotonic() - begin:.1f} s")
        wait_copies(one, 60, handed_over=MANY, flows=0)


def test_datagrams_that_wait_during_a_move_begin_no_new_flow(tmp_path):
    site = Site(tmp_path, count=2, kinds=("udp",), acceleration="relay")
    one, two = site.nodes
    one.config["workers"] = two.config["workers"] = 3
    with site:
        site.route(one)
        flows = site.open(20)
        with site.talkers.lock:
            for f in flows:
                f.quiet = True
                site.talkers.poll.unregister(f.socket)
        over = threading.Event()

        def send():
            while not over.wait(0.001):
                for f in flows:
                    with contextlib.suppress(OSError):
                        f.socket.send(f.token)
        sender = threading.Thread(target=send)
        sender.start()
        try:
            for old, new in [(one, two), (two, one)] * 4:
                site.route(old)
                site.move_source(one, new)
                site.wait_owner(flows, new)
        finally:
            over.set()
            sender.join()
        assert {site.echo.sources[f.token] for f in flows} == {one.source[4]}
        assert not site.lines()
