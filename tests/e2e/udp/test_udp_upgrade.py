# SPDX-License-Identifier: MIT
"""
UDP flows through an upgrade and `kill -9`: they keep backend and port, an upgrade loses no
datagram, and no port changes hands early. Also tables that are damaged, foreign or without a home.
"""
import contextlib
import os
import re
import select
import signal
import socket
import struct

import pytest

from lbtest import machine, reloading, takeover
from lbtest.daemon import rule
from lbtest.net import LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.reloading import echo  # a fixture
from lbtest.shipped import AS_USER, USER, let_in, private
from lbtest.udp import GRAFT, LISTEN, RELAY, WAIT, open_socket, silent
from lbtest.udp_upgrade import Talk, kill, upgrade
from lbtest.versions import releases, with_version

ON_RELAY = pytest.mark.parametrize("udp_path", [RELAY])
IN_KERNEL = pytest.mark.parametrize("udp_path", [GRAFT])
ONE_PORT = {"port_min": 20000, "port_max": 20000}
# Places in the file of the table: see userspace/udp/table/file.c and include/lb/udp.h.
BOOT, NETNS, ABI, USED, INDEX = 16, 56, 64, 76, 128
FLOWS, FLOW_BYTES = INDEX + 2 * 1024 * 64, 256
PORTS, SYNC = 18, 19  # messages of userspace/daemon/upgrade/wire.h


def table_of(d):
    return d.admin_socket.parent / "udp-flows"


def write_at(d, offset, data):
    with table_of(d).open("r+b") as file:
        file.seek(offset)
        file.write(data)


BOTH_WAYS = pytest.mark.parametrize("replace", [upgrade, kill])


def places(clients):
    """The backend of each client, and the address and port that it sees."""
    return [client.ask()[:2] for client in clients]


# --- flows go on ---------------------------------------------------------------------------------


@BOTH_WAYS
def test_flows_keep_backend_and_port_and_get_one_line(udp, replace):
    udp.serve(2)
    udp.serve(2, family=6)
    udp.start(udp.rule(back=(0, 1)), udp.rule("six", back=(0, 1), family=6))
    clients = [udp.client(family) for family in (4, 6) for _ in range(3)]
    before = places(clients)
    d = replace(udp)
    assert places(clients[::-1]) == before[::-1]
    assert d.metric("l4lb_active_connections", rule="u") == 3
    udp.check_path(clients[0])
    d.stop()
    assert not table_of(d).parent.exists()
    lines = d.flows()
    assert len(lines) == 6
    assert sum(int(f["datagrams_up"]) for f in lines) == len(udp.seen)
    assert sum(int(f["down"]) for f in lines) == sum(len(s.data) for s in udp.seen)


@IN_KERNEL
def test_flows_go_on_after_sigusr2(udp):
    udp.serve(2)
    d = udp.start(udp.rule(back=(0, 1)))
    clients = [udp.client() for _ in range(4)]
    before = places(clients)
    for client in clients:
        udp.check_path(client)
    d.process.signal(signal.SIGUSR2)
    d.wait_stopped(cut=0)
    assert places(clients) == before
    d.start()
    assert places(clients) == before
    d.stop()
    assert len(d.flows()) == 4


def test_upgrades_lose_no_datagram_and_count_each_once(udp):
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1)), workers=2)
    clients = [udp.client() for _ in range(8)]
    before = places(clients)
    with Talk(clients) as talk:
        for workers in (1, 3):
            upgrade(udp, udp.rule(back=(0, 1)), workers=workers)
            talk.go_on()
    assert {s[:2] for s in udp.seen} == set(before)
    udp.wait_metric("l4lb_traffic_bytes_total", 2 * sum(len(s.data) for s in udp.seen), rule="u")
    assert udp.daemon.metric("l4lb_connections_total", rule="u") == 8
    assert udp.daemon.metric("l4lb_active_connections", rule="u") == 8
    assert not udp.daemon.flows()


@ON_RELAY
def test_a_listener_holds_more_datagrams_only_around_a_takeover(udp):
    def held():
        shown = udp.net.call(LB, run, "ss", "-Hulnm", f"sport = {LISTEN}").stdout
        return int(re.search(r"rb(\d+)", shown).group(1))
    d = udp.start(udp.rule())
    usual = held()
    with takeover.Peer(d) as peer:
        peer.hello()
        peer.take_offer()
        peer.send(takeover.READY)
        peer.send(takeover.TAKEN, struct.pack("8s", b"\1"))
        assert [peer.recv()[0], peer.recv()[0]] == [takeover.FROZEN, SYNC]
        assert held() == 8 * usual
    wait_until(lambda: d.count_log("this one serves on"), WAIT, "the old daemon knows")
    upgrade(udp)
    wait_until(lambda: held() == usual, 2 * WAIT, "the usual buffer", every=0.2)


@BOTH_WAYS
def test_an_awaited_answer_arrives_and_ends_its_flow(udp, replace):
    server, = udp.serve(answer=silent)
    udp.start(udp.rule(udp={"answers": 1}, timeouts={"idle_ms": 600_000}))
    client = udp.client()
    seen = client.tell()
    d = replace(udp)
    server.socket.sendto(b"late", seen.peer)
    assert client.receive() == b"late"
    assert d.wait_flows(1)[0]["reason"] == "done"


@ON_RELAY
def test_the_ports_of_ended_flows_return_last_after_a_reload_an_upgrade_and_a_kill(udp):
    udp.serve()
    brief = udp.rule(udp={"rest_ms": 10})
    udp.start(brief, udp={"port_min": 20000, "port_max": 21099}, workers=2)
    clients = [udp.client() for _ in range(150)]
    seen = places(clients)
    for change in (lambda _: udp.reload(brief)), upgrade, kill:
        udp.daemon.ctl("kill", "--rule", "u")
        udp.wait_metric("l4lb_udp_table_flows", 0)
        change(udp)
        seen += places(clients)
        assert len(set(seen)) == len(seen)


@BOTH_WAYS
def test_a_resting_port_goes_on_resting(udp, replace):
    server, = udp.serve()
    d = udp.start(udp.rule(udp={"answers": 1, "rest_ms": 600_000}), udp=ONE_PORT)
    first, second = udp.client(), udp.client()
    seen = first.ask()
    d.wait_flows(1)
    d = replace(udp)
    second.send()
    assert d.wait_flows(1, skip=1)[0]["reason"] == "no_port"
    server.socket.sendto(b"late", seen.peer)
    assert first.receive() == b"late"
    assert not second.has_mail()


@BOTH_WAYS
def test_entry_and_port_of_an_adopted_flow_are_used_again(udp, replace):
    udp.serve()
    keys = {"udp": {"rest_ms": 10}}
    udp.start(udp.rule(**keys), udp={**ONE_PORT, "max_flows": 1})
    seen = udp.client().ask()
    d = replace(udp, udp.rule(timeouts={"idle_ms": 300}, **keys))
    assert d.wait_flows(1)[0]["reason"] == "idle"
    client = udp.client()
    wait_until(lambda: client.send() and client.has_mail(0.1), WAIT, "the next client is served")
    assert udp.seen[-1].peer == seen.peer


@BOTH_WAYS
@pytest.mark.parametrize("key, reason", [
    ("max_connections", "rule_limit"),
    pytest.param("backend_connection_limit", "backend_limit", marks=pytest.mark.long),
    pytest.param("client_connection_limit", "client_limit", marks=pytest.mark.long)])
@ON_RELAY
def test_adopted_flows_count_towards_limits(udp, replace, key, reason):
    udp.serve()
    udp.start(udp.rule(**{key: 2}))
    places([udp.client(), udp.client()])
    d = replace(udp)
    udp.client().send()
    assert d.wait_flows(1)[0]["reason"] == reason


@BOTH_WAYS
@ON_RELAY
def test_a_client_with_an_adopted_flow_stays_sticky(udp, replace):
    udp.serve(2)
    udp.start(udp.rule(back=(1,), sticky={"enabled": True}))
    udp.client().ask()
    replace(udp, udp.rule(back=(0, 1), sticky={"enabled": True}))
    assert [udp.client().ask().backend for _ in range(4)] == [1] * 4


@ON_RELAY
def test_a_drain_keeps_its_flows_through_an_upgrade(udp):
    udp.serve(2)
    d = udp.start(udp.rule(back=(0, 1)))
    client = udp.client()
    before = places([client])
    d.ctl("drain", "u", udp.backend(before[0][0]), "--deadline", "1h")
    upgrade(udp)
    assert places([client]) == before
    assert {udp.client().ask().backend for _ in range(4)} == {1 - before[0][0]}


@BOTH_WAYS
def test_the_next_daemon_cuts_the_flows_of_a_drained_backend(udp, replace):
    udp.serve(2)
    udp.start(udp.rule())
    client = udp.client()
    assert client.ask().backend == 0
    replace(udp, udp.rule(back=({"addr": udp.backend(0), "drain": True}, 1),
                          timeouts={"drain_ms": 2000}))
    assert udp.daemon.wait_flows(1, seconds=15)[0]["reason"] == "drained"
    assert client.ask().backend == 1


def test_a_new_daemon_takes_the_flows_of_one_that_stops(udp):
    udp.serve()
    d = udp.start(udp.rule(timeouts={"drain_ms": 600_000}))
    clients = [udp.client()]
    before = places(clients)
    with Talk(clients):
        d.process.signal(signal.SIGTERM)
        wait_until(lambda: d.count_log("draining: 1 flow"), WAIT, "it drains")
        upgrade(udp)
    assert places(clients) == before
    udp.client().ask()
    udp.reload(udp.rule())  # for a short stop


# --- the new daemon has another configuration ----------------------------------------------------


@BOTH_WAYS
def test_flows_without_rule_listener_or_backend_end_with_their_line(udp, replace):
    udp.serve(2)
    udp.start(udp.rule("stays"), udp.rule("gone", 1), udp.rule("moves", 2), udp.rule("other", 3))
    clients = [udp.client(listen=i) for i in range(4)]
    before = places(clients)
    d = replace(udp, udp.rule("stays"), udp.rule("moves", 4), udp.rule("other", 3, back=(1,)))
    assert {(f["rule"], f["backend"], f["reason"], f["datagrams_up"]) for f in d.wait_flows(3)} == \
        {(name, udp.backend(), "drained", "1") for name in ("-", "moves", "other")}
    lost = {clients[1].send(), clients[2].send()}
    assert clients[3].ask().backend == 1
    assert places(clients[:1]) == before[:1]
    assert not lost & {s.data for s in udp.seen}


@BOTH_WAYS
def test_a_daemon_may_drop_the_last_rule_and_bring_the_first(udp, replace):
    udp.serve()
    udp.start(udp.rule())
    client = udp.client()
    client.ask()
    d = replace(udp, reloading.one())
    assert d.wait_flows(1)[0]["reason"] == "drained"
    lost = client.send()
    open_socket(udp.net, LB, *client.to).close()
    replace(udp, reloading.one(), udp.rule())
    client.ask()
    udp.check_path(client)
    assert lost not in {s.data for s in udp.seen}


@BOTH_WAYS
@pytest.mark.parametrize("top", [
    {"max_flows": 8}, {"port_min": 40000, "port_max": 40099},
    pytest.param({"max_flows": 2}, marks=pytest.mark.long),
    pytest.param({"max_flows": 70000}, marks=pytest.mark.long)], ids=str)
@ON_RELAY
def test_flows_outlive_another_size_or_range(udp, replace, top):
    udp.serve()
    udp.start(udp.rule())
    clients = [udp.client() for _ in range(4)]
    before = places(clients)
    d = replace(udp, udp.rule(), udp=top)
    assert places(clients) == before
    assert d.count_log("keeps its size of 4096") == (top.get("max_flows") == 2)
    assert top.get("port_min", 0) <= udp.client().ask().peer[1]
    kill(udp)
    assert places(clients) == before


@BOTH_WAYS
@IN_KERNEL
def test_flows_move_between_sockets_and_kernel(udp, replace):
    udp.serve(2)
    udp.start(udp.rule(back=(0, 1), acceleration=RELAY))
    clients = [udp.client() for _ in range(4)]
    before = places(clients)
    for path in (GRAFT, RELAY, GRAFT):
        d = replace(udp, udp.rule(back=(0, 1), acceleration=path))
        assert places(clients) == before
        udp.check_path(clients[0], path)
        assert table_of(d).exists() == (path == RELAY)
        assert any("lb_udp" in pin for pin in d.pins()) == (path == GRAFT)
    d.stop()
    assert sum(int(f["datagrams_up"]) for f in d.wait_flows(4)) == len(udp.seen)


@BOTH_WAYS
@IN_KERNEL
def test_a_table_in_the_kernel_keeps_its_size_and_says_so(udp, replace):
    udp.serve()
    udp.start(udp.rule())
    clients = [udp.client()]
    before = places(clients)
    assert replace(udp, udp.rule(), udp={"max_flows": 64}).count_log("keeps its size of 4096")
    assert places(clients) == before


@IN_KERNEL
def test_flows_in_the_kernel_go_on_without_a_daemon_until_unload(udp):
    udp.serve()
    d = udp.start(udp.rule())
    client = udp.client()
    before = places([client])
    udp.check_path(client)
    d.crash()
    assert places([client]) == before
    assert d.unload() == 0
    assert not d.pins()
    with open_socket(udp.net, LB, *client.to) as listener:
        listener.settimeout(WAIT * PATIENCE)
        assert client.send() == listener.recv(100)


def test_listeners_of_tcp_and_udp_at_one_address_are_told_apart(udp, echo):
    udp.serve()
    address = f"{LB_ADDR[4]}:{reloading.LISTEN}"
    tcp, both = rule("t", address, [reloading.addr()]), udp.rule(listen=address)
    udp.start(tcp, both)
    client = udp.client(listen=reloading.LISTEN - LISTEN)
    before = places([client])
    upgrade(udp, both, tcp)
    reloading.where(udp.net)
    assert places([client]) == before
    upgrade(udp, both)
    assert places([client]) == before
    with pytest.raises(ConnectionRefusedError):
        reloading.where(udp.net)


@releases(without="udp")
def test_old_build_takes_over_from_a_daemon_with_udp_and_back(udp, release):
    udp.serve()
    d = udp.start(reloading.one(), udp.rule())
    client = udp.client()
    client.ask()
    old = with_version(takeover.successor(d, reloading.config(reloading.one())), release)
    udp.enter(contextlib.ExitStack()).callback(old.kill)
    udp.daemon = old.start()
    takeover.wait_ended(d)
    assert d.wait_flows(1)[0]["reason"] == "drained"
    upgrade(udp, reloading.one(), udp.rule())
    client.ask()
    udp.check_path(client)


# --- a takeover that fails -----------------------------------------------------------------------


@pytest.mark.parametrize("asked", [pytest.param(RELAY, marks=pytest.mark.long), "auto"])
def test_a_new_daemon_that_cannot_start_leaves_the_flows_alone(udp, asked):
    udp.serve()
    d = udp.start(udp.rule())
    clients = [udp.client() for _ in range(4)]
    before = places(clients)
    udp.enter(open_socket(udp.net, LB, LB_ADDR[4], LISTEN + 1))
    with Talk(clients):
        rules = udp.rule(acceleration=asked), udp.rule("busy", 1, acceleration=asked)
        new = takeover.successor(d, udp.config(*rules, udp={"max_flows": 64})).spawn()
        assert new.process.wait(60) == 3
        new.forget()
        wait_until(lambda: d.count_log("this one serves on"), WAIT, "the old daemon knows")
    udp.check_path(clients[0])
    assert not table_of(d).with_suffix(".new").exists()
    kill(udp)
    assert places(clients) == before


def test_a_start_that_fails_after_a_kill_leaves_the_flows_alone(udp):
    udp.serve()
    d = udp.start(udp.rule())
    client = udp.client()
    before = places([client])
    d.crash()
    with open_socket(udp.net, LB, *client.to):
        assert d.spawn().process.wait(60) == 3
        d.forget()
    d.start()
    assert places([client]) == before
    assert not d.flows()


@pytest.mark.parametrize("paused", [pytest.param(False, marks=pytest.mark.long), True])
def test_flows_go_on_when_the_commit_fails(udp, paused):
    """The other side leaves when it has the ports, or reads nothing after it has said so."""
    udp.serve()
    d = udp.start(udp.rule())
    clients = [udp.client() for _ in range(4)]
    before = places(clients)
    with Talk(clients):
        with takeover.Peer(d) as peer:
            peer.hello()
            assert peer.take_offer()[-1] == takeover.OFFERED
            peer.send(takeover.READY)
            assert peer.recv()[0] == takeover.FROZEN
            peer.send(takeover.TAKEN, struct.pack("8s", b"\1"))
            assert [peer.recv()[0], peer.recv()[0]] == [PORTS, SYNC]
            if paused:
                peer.socket.shutdown(socket.SHUT_RD)
                peer.send(SYNC)
        wait_until(lambda: d.count_log("this one serves on"), 2 * WAIT, "the old daemon knows")
    assert {s[:2] for s in udp.seen} == set(before)
    udp.check_path(clients[0])


@ON_RELAY
def test_a_new_daemon_with_fewer_descriptors_serves_the_flows_that_fit(udp):
    udp.serve()
    # No flow rests long enough to be evicted, which would leave descriptors to TCP.
    d = udp.start(udp.rule(udp={"rest_ms": 60000}), workers=1)
    for _ in range(600):
        udp.client().tell()
    new = takeover.successor(d)
    udp.enter(contextlib.ExitStack()).callback(new.kill)
    new.command[:0] = ["prlimit", "--nofile=400"]
    udp.daemon = new.start()
    takeover.wait_ended(d)
    adopted, ended = map(int, re.search(r"adopted (\d+) flows; (\d+) more", new.log).groups())
    assert adopted > 200 and adopted + ended == 600
    assert {f["reason"] for f in new.wait_flows(ended)} == {"no_port"}


# --- where the table lives -----------------------------------------------------------------------


@ON_RELAY
def test_a_flow_ends_if_another_program_has_taken_its_port(udp):
    udp.serve()
    d = udp.start(udp.rule())
    client = udp.client()
    port = client.ask().peer[1]
    d.crash()
    udp.enter(open_socket(udp.net, LB, "0.0.0.0", port))
    assert d.start().wait_flows(1)[0]["reason"] == "no_port"
    assert client.ask().peer[1] != port


@pytest.mark.parametrize("offset, data, why", [
    (0, b"something else", "it is no table of flows"),
    (BOOT, b"x", "it was made before the last boot"),
    (NETNS, bytes(8), "it belongs to another network namespace"),
    (ABI, b"\xff", "it has the layout of another version"),
    (USED, b"\xff" * 4, "it is damaged"),
    (FLOWS + 4096 * FLOW_BYTES, b"longer", "it is damaged")],
    ids=["magic", "boot", "namespace", "layout", "used", "size"])
@ON_RELAY
def test_a_foreign_table_is_named_and_replaced(udp, offset, data, why):
    udp.serve()
    d = udp.start(udp.rule())
    client = udp.client()
    client.ask()
    d.crash()
    write_at(d, offset, data)
    assert d.start().count_log(f"the flows of an earlier daemon are lost: udp-flows: {why}")
    before = places([client])
    kill(udp)
    assert places([client]) == before


@ON_RELAY
def test_good_flows_outlive_a_damaged_index_and_damaged_entries(udp):
    udp.serve()
    d = udp.start(udp.rule())
    clients = [udp.client() for _ in range(5)]
    before = places(clients)
    d.crash()
    first = table_of(d).read_bytes()[FLOWS:FLOWS + FLOW_BYTES]
    write_at(d, INDEX, os.urandom(FLOWS - INDEX))
    write_at(d, FLOWS + 2 * FLOW_BYTES, first)  # two entries with one key
    write_at(d, FLOWS + 3 * FLOW_BYTES, first[:8] + b"\xff" * (FLOW_BYTES - 8))
    write_at(d, FLOWS + 4 * FLOW_BYTES, bytes(8))  # filled in, but not yet open
    assert d.start().count_log("is damaged: 2 flows lost")
    assert places(clients)[:2] == before[:2]
    assert d.metric("l4lb_active_connections", rule="u") == 5


@ON_RELAY
def test_unload_removes_the_table(udp):
    udp.serve()
    d = udp.start(udp.rule())
    udp.client().ask()
    d.crash()
    assert table_of(d).exists()
    assert d.unload() == 0
    assert not table_of(d).exists()


@ON_RELAY
def test_flows_outlive_an_upgrade_when_the_run_directory_is_full(udp, daemon):
    udp.serve()
    d = udp.daemon = daemon(udp.config(udp.rule()))
    home = d.admin_socket.parent
    home.mkdir()
    d.command[:0] = private(f"mount -t tmpfs -o size=64k,mode=700 none {home}")
    assert d.start().count_log("flows will not outlive a crash: .*No space left")
    clients = [udp.client() for _ in range(300)]
    before = places(clients)
    new = takeover.successor(d)
    udp.enter(contextlib.ExitStack()).callback(new.kill)
    new.command[:0] = ["nsenter", f"--mount=/proc/{d.pid}/ns/mnt"]
    udp.daemon = new.start()
    takeover.wait_ended(d)
    assert places(clients) == before


def test_flows_outlive_a_kill_and_lbctl_upgrade_without_root(udp, daemon, folder):
    if not machine.mount_bpffs():
        pytest.skip("no BPF file system can be mounted here")
    udp.serve()
    d = daemon(udp.config(udp.rule()))
    d.pin_dir.mkdir(0o700)
    os.chown(d.pin_dir, USER, USER)
    d.command[:0] = [*private(f"mount --bind {d.pin_dir} {machine.BPFFS}"), *AS_USER]
    d.unload_wrap = private(f"mount --bind {d.pin_dir} {machine.BPFFS}") + AS_USER
    let_in(d, folder)
    d.start()
    clients = [udp.client() for _ in range(200)]
    before = places(clients)
    d.crash()
    d.start()
    with Talk(clients[:4]):
        new = os.pidfd_open(d.ctl("upgrade")["pid"])
        udp.enter(contextlib.ExitStack()).callback(end, new)
    assert places(clients) == before
    udp.check_path(clients[0])


def end(pidfd):
    """Ends a daemon that is no child of this process."""
    signal.pidfd_send_signal(pidfd, signal.SIGTERM)
    waiter = select.poll()
    waiter.register(pidfd, select.POLLIN)
    ended = waiter.poll(10_000 * PATIENCE)
    os.close(pidfd)
    assert ended
