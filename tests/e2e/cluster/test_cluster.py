# SPDX-License-Identifier: MIT
"""A cluster: nodes find each other, notice when one is missing, and ignore all who lack the key."""
import contextlib
import os
import random
import re
import signal
import socket
import time
from pathlib import Path

import pytest

from lbtest import dns, takeover
from lbtest.daemon import rule
from lbtest.net import LB
from lbtest.nodes import PORT, Nodes, captured
from lbtest.process import PATIENCE, wait_until

KEY1, KEY2 = "11" * 32, "22" * 32
# Seconds. In a cluster of up to four nodes, a silent node is suspected for 4 s before it is dead.
SOON = 20 * PATIENCE


def key_file(folder, *keys, name="cluster.key", mode=0o600):
    path = folder / name
    path.write_text("# keys of a test\n" + "".join(f"{k}\n" for k in keys))
    path.chmod(mode)
    return str(path)


def states(d):
    """{node: its state}, as this daemon sees the cluster."""
    return {m["node"]: m["state"] for m in d.ctl("cluster")["members"]}


def wait_states(daemons, wanted, seconds=SOON):
    """Waits until all these daemons see the node states <wanted>."""
    last = {}

    def agree():
        last.update({d.name: states(d) for d in daemons})
        return all(last[d.name] == wanted for d in daemons)
    try:
        wait_until(agree, seconds, "all daemons agree", every=0.2)
    except AssertionError:
        raise AssertionError(f"not {wanted}: {last}") from None


def all_alive(count):
    return {f"node-{i}": "alive" for i in range(count)}


@pytest.fixture
def cluster(ready_to_test, folder):
    """cluster(count, ..) starts <count> nodes with the same key."""
    made = []

    def make(count, **keys):
        nodes = Nodes(count)
        made.append((nodes, []))
        keys = keys or {"key_file": key_file(folder, KEY1)}
        made[-1][1].extend(nodes.daemon(i, folder, **keys) for i in range(count))
        for d in made[-1][1]:
            d.start()
        wait_states(made[-1][1], all_alive(count))
        return made[-1]
    yield make
    for nodes, daemons in made:
        for d in daemons:
            d.kill()
        nodes.close()


def test_nodes_come_and_go(cluster):
    nodes, ds = cluster(3)
    reply = ds[0].ctl("cluster")
    assert reply["cluster"]["sealed"] and reply["cluster"]["alive"] == 3
    assert reply["members"][0]["self"] and reply["members"][0]["node"] == "node-0"
    assert {m["addr"] for m in reply["members"]} == {f"{n.addr}:{PORT}" for n in nodes.nodes}
    assert len({m["version"] for m in reply["members"]}) == 1
    table = ds[1].lbctl("cluster").stdout
    assert re.search(r"^3 nodes alive, 0 dead; encrypted;", table), table
    assert re.search(r"^node-1 \* +10\.82\.0\.2:7946 +alive ", table, re.M), table
    # A killed node is dead for the others. After its next start it is alive again.
    ds[2].crash()
    wait_states(ds[:2], {**all_alive(2), "node-2": "dead"})
    assert ds[0].metric("l4lb_cluster_members", state="dead") == 1
    assert ds[0].count_log("cluster: node-2 .* is dead; 2 nodes") == 1
    ds[2].start()
    wait_states(ds, all_alive(3))
    # A node that is stopped says so: it has left, and no other node suspects it.
    ds[1].stop()
    wait_states([ds[0], ds[2]], {"node-0": "alive", "node-1": "left", "node-2": "alive"})
    assert not ds[0].count_log("node-1 .* is (silent|dead)")
    ds[1].start()
    wait_states(ds, all_alive(3))
    for d in ds:
        d.stop()


@pytest.mark.parametrize("peers", [(1, 2), (0,)], ids=["each_other", "a_third_node"])
def test_nodes_with_one_name_say_so(ready_to_test, folder, peers):
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(contextlib.closing(Nodes(3)))
        keys = {"key_file": key_file(folder, KEY1),
                "peers": [f"{nodes.nodes[i].addr}:{PORT}" for i in peers]}
        ds = [nodes.daemon(i, folder, name=name, **keys)
              for i, name in enumerate(("third", "clone", "clone"))]
        for d in ds:
            stack.callback(d.kill)
            d.start()
        for own, other in (1, 2), (2, 1):
            line = f"node at {nodes.nodes[other].addr}:{PORT} has the name of this one"
            wait_until(lambda d=ds[own], line=line: d.count_log(line), SOON, "the log says so")
        assert [d.count_log("has the name of this one") for d in ds] == [0, 1, 1]


def test_a_peer_is_found_by_its_name(ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(contextlib.closing(Nodes(2)))
        keys = {"key_file": key_file(folder, KEY1), "peers": [f"seed.test:{PORT}"]}
        ds = [nodes.daemon(i, folder, **keys) for i in range(2)]
        wrap = dns.wrap(folder)
        for node, d in zip(nodes.nodes, ds):
            stack.callback(dns.Zone(node, {"seed.test": [("A", 1, nodes.nodes[0].addr)]}).close)
            stack.callback(d.kill)
            d.command[:0] = wrap
            d.start()
        wait_states(ds, all_alive(2))


def test_a_partition_heals(cluster):
    # Not five nodes: two that are cut off from three would suspect them for up to 24 s.
    nodes, ds = cluster(4)
    nodes.split(2, 3)
    wait_states(ds[:2], {**all_alive(2), "node-2": "dead", "node-3": "dead"})
    wait_states(ds[2:], {"node-0": "dead", "node-1": "dead", "node-2": "alive", "node-3": "alive"})
    deaths = [d.count_log("is dead") for d in ds]
    assert deaths == [2, 2, 2, 2]
    nodes.split()
    wait_states(ds, all_alive(4))
    time.sleep(6 * PATIENCE)  # old news that a node is dead must not come back
    wait_states(ds, all_alive(4), 1)
    assert [d.count_log("is dead") for d in ds] == deaths


def test_a_node_that_was_stopped_comes_back(cluster):
    _, ds = cluster(3)
    ds[2].process.signal(signal.SIGSTOP)
    try:
        wait_states(ds[:2], {**all_alive(2), "node-2": "dead"})
    finally:
        ds[2].process.signal(signal.SIGCONT)
    wait_states(ds, all_alive(3))
    # It does not suspect the others for the time in which it was stopped itself.
    assert not ds[2].count_log(r"is (dead|silent)"), ds[2].log


def test_a_takeover_does_not_look_like_a_failed_node(cluster):
    _, ds = cluster(3)
    new = takeover.take_over(ds[2])
    try:
        takeover.wait_ended(ds[2])
        wait_states([ds[0], ds[1], new], all_alive(3))
        time.sleep(8 * PATIENCE)  # longer than until a silent node is dead
        wait_states([ds[0], ds[1], new], all_alive(3), 1)
        # A node may be silent during its takeover and be asked a second time, but no more.
        assert not any(d.count_log("is dead|has left") for d in ds[:2])
        new.stop()
    finally:
        new.kill()


def test_a_node_with_another_key_is_ignored(cluster, folder):
    nodes, ds = cluster(3)
    ds[2].stop()
    wait_states(ds[:2], {**all_alive(2), "node-2": "left"})
    stranger = nodes.daemon(2, folder, key_file=key_file(folder, KEY2, name="other.key"))
    ds.append(stranger)
    stranger.start()
    wait_until(lambda: ds[0].metric("l4lb_cluster_dropped_total", reason="no_key") >= 3, SOON,
               "datagrams of the stranger are dropped")
    assert states(stranger) == {"node-2": "alive"}
    assert states(ds[0])["node-2"] == "left"
    assert stranger.metric("l4lb_cluster_received_total") == 0


def test_keys_are_replaced_while_the_cluster_runs(cluster, folder):
    _, ds = cluster(3)
    for keys in ([KEY1, KEY2], [KEY2, KEY1], [KEY2]):
        key_file(folder, *keys)
        for d in ds:
            assert d.ctl("reload")["ok"]
            time.sleep(0.5)
        wait_states(ds, all_alive(3), 1)
    time.sleep(4 * PATIENCE)  # each node asks every other one, and would suspect one without answer
    wait_states(ds, all_alive(3), 1)
    assert all(d.metric("l4lb_cluster_dropped_total") == 0 for d in ds)
    # A key file that other users can read is refused; the old keys stay.
    os.chmod(folder / "cluster.key", 0o644)
    assert ds[0].ctl("reload")["ok"]
    assert ds[0].count_log(r"cluster: key_file .*: mode 0644 lets others at the keys "
                           r"\(chmod 600\); the old keys stay"), ds[0].log
    wait_states(ds, all_alive(3), 1)


def test_invalid_datagrams_are_counted_and_not_answered(cluster):
    nodes, ds = cluster(3)
    target, stranger = nodes.nodes[0], nodes.nodes[1]
    real = captured(target, 8)
    random.seed(7)

    def mutated():
        for _ in range(20000):
            d = bytearray(random.choice(real))
            kind = random.randrange(4)
            if kind == 0:
                d = random.randbytes(random.randrange(1, 1472))
            elif kind == 1:
                d = d[:random.randrange(len(d))]
            elif kind == 2:
                d[random.randrange(len(d))] ^= 1 << random.randrange(8)
            yield bytes(d)

    def is_read():
        sockets = Path(f"/proc/{ds[0].pid}/net/udp").read_text()
        return re.search(rf":{PORT:04X} \S+ \S+ \w+:0+ ", sockets)

    def throw():
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
            s.bind((stranger.addr, 0))
            for i, d in enumerate(mutated()):
                s.sendto(d, (target.addr, PORT))
                if i % 50 == 0:  # else the kernel would drop some
                    wait_until(is_read, SOON, "the node reads its datagrams", every=0.002)
            s.settimeout(2)
            with pytest.raises(TimeoutError):
                s.recv(2000)
    before = ds[0].metric("l4lb_cluster_received_total")
    stranger.call(None, throw)
    dropped = {r: ds[0].metric("l4lb_cluster_dropped_total", reason=r)
               for r in ("malformed", "no_key", "forged", "replayed", "clock")}
    assert dropped["replayed"] > 3000 and dropped["malformed"] > 3000, dropped
    assert dropped["forged"] > 500, dropped
    assert sum(dropped.values()) > 15000, dropped
    wait_states(ds, all_alive(3), 1)
    assert not any(d.count_log("is (silent|dead)") for d in ds)
    assert ds[0].metric("l4lb_cluster_received_total") > before


def test_a_takeover_fails_if_the_cluster_cannot_have_its_address(net, daemon):
    def config(bind_addr):
        return {"cluster": {"name": "a", "bind_addr": bind_addr, "insecure": True},
                "rules": [rule("r", "127.0.0.1:6998", ["127.0.0.1:7998"], acceleration="relay")]}

    with daemon(config("127.0.0.1:7946")) as d, \
            net.call(LB, socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as stranger:
        stranger.bind(("127.0.0.1", 7947))
        for bind_addr in ("192.0.2.9:7946", "127.0.0.1:7947"):
            d.configure(config(bind_addr))
            assert f"cluster: cannot bind {bind_addr}" in d.lbctl("upgrade").stderr
            assert states(d) == {"a": "alive"}


def test_a_cluster_without_a_valid_key_does_not_start(daemon, folder):
    def config(**keys):
        return {"cluster": {"enabled": True, "bind_addr": "127.0.0.1:7946", **keys},
                "rules": [rule("r", "127.0.0.1:6998", ["127.0.0.1:7998"],
                               acceleration="relay")]}

    def refusal(**keys):
        d = daemon(config(**keys)).spawn()
        assert d.process.wait(10) != 0
        d.forget()
        return d.log
    assert "cluster.key_file: missing; anybody could join (insecure: true allows that)" in \
        refusal()
    assert re.search(r"cluster: key_file .*: No such file", refusal(key_file="/nowhere"))
    assert "mode 0640 lets others at the keys" in \
        refusal(key_file=key_file(folder, KEY1, mode=0o640))
    assert "line 2: a key has 64 hexadecimal digits" in \
        refusal(key_file=key_file(folder, "12345"))
    assert "'two words' is no name of a node" in refusal(insecure=True, name="two words")
    assert "advertise_addr must say where others reach this node" in \
        refusal(insecure=True, bind_addr="0.0.0.0:7946")
    with daemon(config(insecure=True, name="alone")) as d:
        assert states(d) == {"alone": "alive"}
        assert d.count_log("cluster: insecure: every host that reaches the port can join") == 1
        d.check_quiet()
    with daemon({"rules": config()["rules"]}) as d:
        assert "this node is in no cluster" in d.lbctl("cluster").stderr
