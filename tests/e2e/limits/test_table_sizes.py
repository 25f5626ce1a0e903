# SPDX-License-Identifier: MIT
"""
The kernel's tables are small without clients, grow with them, and hold `graft.max_flows`. A grown
table survives a kill, and either `nat` or `graft` can fill it.
"""
import contextlib
import json
import resource
import socket
import time
from collections import Counter

import pytest

from lbtest import lane as lanes
from lbtest.daemon import NO_LEASE
from lbtest.nat import serve, start  # pylint: disable=unused-import
from lbtest.nat import BACK, LISTEN, TO, addr, echoes, nat_rule, talk
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT
from lbtest.process import run, wait_until

CHUNK = 16384


def bpftool_map(*words):
    return json.loads(run("bpftool", "-j", "map", *words).stdout)


def table_bytes(d):
    """{name: bytes} of all maps that the daemon holds, and of the maps inside these."""
    maps = {number: o for (kind, number), o in d.held.items() if kind == "map"}
    for number, o in list(maps.items()):
        for entry in bpftool_map("dump", "id", number) if o["type"] == "array_of_maps" else []:
            if isinstance(entry.get("value"), list):
                inner = int.from_bytes(bytes(int(b, 16) for b in entry["value"]), "little")
                maps[inner] = bpftool_map("show", "id", inner)
    found = Counter()
    for o in maps.values():
        found[o.get("name")] += o["bytes_memlock"]
    return found


def test_one_rule_needs_under_32_mib_of_tables(daemon):
    d = daemon({"workers": 2, "rules": [nat_rule([addr(0), addr(1)], acceleration="auto")]}).start()
    lanes.skip_without(lanes.NAT, d)
    found = table_bytes(d)
    assert d.metric("l4lb_graft_flows_max") == 65536
    assert found["lb_pick_chunk"] and found.total() < 32 << 20, found
    d.stop()


def exchange(client, server):
    client.sendall(b"a")
    assert server.recv(1) == b"a"
    server.sendall(b"b")
    assert client.recv(1) == b"b"


def pairs_in_use(d, pin):
    """Looks at the chunk's first pairs. Their stage is behind two legs of 128 bytes."""
    found = (bpftool_map("lookup", "pinned", d.pin_dir / pin, "key", i, 0, 0, 0) for i in range(8))
    return sum(int(entry["value"][256], 16) != 0 for entry in found)


def test_the_table_grows_and_the_next_daemon_finds_all_flows(net, daemon):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most < CHUNK:
        pytest.skip("too few descriptors")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    d = daemon({"graft": NO_LEASE, "rules": [nat_rule([addr()])]}).start()
    lanes.skip_without(lanes.NAT, d)
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(
            net.call(BACKEND, lambda: socket.create_server((BACKEND_ADDR[4], BACK))))
        listener.settimeout(10)
        flows = []

        def connect(count, keep):
            for _ in range(count):
                ends = socket.create_connection(TO, 10), listener.accept()[0]
                ends[1].settimeout(10)
                if keep:
                    flows.append([stack.enter_context(s) for s in ends])
                    exchange(*ends)
                else:
                    ends[1].close()
                    ends[0].close()

        assert not (d.pin_dir / "lb_grafts_1").exists()
        net.call(CLIENT, connect, CHUNK // 4 + 256, True)
        wait_until((d.pin_dir / "lb_grafts_1").exists, 5, "the table has grown")
        # The program takes the new pairs when it has used the older ones once.
        net.call(CLIENT, connect, CHUNK * 3 // 4 - 1024, False)
        net.call(CLIENT, connect, 2048, True)
        assert d.metric("l4lb_nat_connections_total", what="flows") == 0
        assert pairs_in_use(d, "lb_grafts_1")
        d.crash()
        d.start()
        for flow in flows:
            exchange(*flow)
        wait_until(lambda: len(d.ctl("flows", "--limit", str(CHUNK))["flows"]) == len(flows), 10,
                   "the daemon knows all flows")
    d.stop(15)


@pytest.mark.parametrize("acceleration", ["nat", "graft"])
def test_either_path_can_fill_the_table(net, start, serve, acceleration):
    serve(0, echoes)
    d = start(nat_rule([addr()], acceleration=acceleration),
              nat_rule([addr()], "other", LISTEN + 1), max_flows=64)
    with contextlib.ExitStack() as stack:
        for _ in range(64):
            stack.enter_context(talk(net))
        wait_until(lambda: Counter(f["carrier"] in ("nat", "graft") for f in d.live_flows())[True]
                   == 64, 10, d.live_flows)
    d.stop()


def test_a_full_table_is_named_as_the_reason(net, start, serve):
    serve(0, echoes)
    d = start(nat_rule([addr()]), max_flows=8)
    with contextlib.ExitStack() as stack:
        for _ in range(40):
            stack.enter_context(talk(net))
            time.sleep(0.01)
        assert d.metric("l4lb_nat_connections_total", what="doubt") == 0
    assert {f["why"] for f in d.wait_flows(40)} <= {"none", "map_full"}
    d.stop()
