# SPDX-License-Identifier: MIT
"""
Real servers log the address of each client, by a PROXY header and by `source: client`, although the
networks on both sides of the load balancer lose 5 % of the packets in each direction.

LB_CLIENTS is the number of connections for each server and way. Every connection has a client
address of its own, and every second one uses IPv6.

The routes that the manual gives to backends are tested here too.
"""
import asyncio
import contextlib
import ipaddress
import os
import re
import socket
import time
from collections import Counter
from typing import NamedTuple

import pytest

from lbtest import docs, lane as lanes
from lbtest.backends import Backend
from lbtest.daemon import LOSSY, Daemon, rule
from lbtest.grafting import endpoint
from lbtest.logging_servers import CONNECTIONS, PLAIN, SERVERS, WAIT_SECONDS
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from lbtest.process import PATIENCE, ROOT, run, wait_until
from lbtest.settling import skip_address_detection
from lbtest.soak.changes import loss
from lbtest.source_client import PORT, connect, kept_rule, routed_net, seen_as, tell

COUNT = int(os.environ.get("LB_CLIENTS") or 100)
WAYS = {"v1": {"proxy_protocol": "v1"}, "v2": {"proxy_protocol": "v2"},
        "source": {"source": "client"}}
LISTEN = {"v1": 7601, "v2": 7602, "source": 7603}
NETWORKS = {4: ipaddress.ip_network("10.96.0.0/12"), 6: ipaddress.ip_network("fd82::/64")}
PER_SECOND = 200
# No connection goes through the daemon to renew a lease, however slow the machine is.
LEASES = {"lease_ms": 3600000}


class Client(NamedTuple):
    name: str
    way: str
    family: int
    address: str


@pytest.fixture(scope="module", name="net")
def net_fixture(ready_to_test):
    """The clients are behind a router, and the backend's default routes lead to us."""
    net = Net("a")
    try:
        run(*net.inside(CLIENT), "sysctl", "-qw", "net.ipv6.ip_nonlocal_bind=1")
        for family, network in NETWORKS.items():
            net.ip(CLIENT, f"route add local {network} dev lo")
            net.ip(LB, f"route add {network} via {CLIENT_ADDR[family]}")
        net.ip(BACKEND, "route add default via fd81:1::1")
        skip_address_detection(net)
        yield net
    finally:
        net.close()


def rules(server, ways):
    """With `auto`, the loss of the first forwarded SYN would close the path for a second."""
    return [rule(f"{way}-{family}", endpoint(LB_ADDR[family], LISTEN[way]),
                 [endpoint(BACKEND_ADDR[family], PLAIN if way == "source" else server.header_port)],
                 acceleration="nat", timeouts=LOSSY, **WAYS[way])
            for way in ways for family in NETWORKS]


def clients_of(ways):
    kinds = [(way, (4, 6)[number % 2]) for number in range(COUNT) for way in ways]
    return [Client(f"c{number}", way, family, str(NETWORKS[family][number]))
            for number, (way, family) in enumerate(kinds, 1)]


async def visit(server, client):
    reader, writer = await asyncio.open_connection(LB_ADDR[client.family], LISTEN[client.way],
                                                   local_addr=(client.address, 0))
    try:
        await server.talk(reader, writer, client.name)
    finally:
        writer.close()


async def visit_all(server, clients):
    """Returns {client: seconds} of the whole conversations, and {client: error} of the others."""
    took, failed, places = {}, {}, asyncio.Semaphore(CONNECTIONS // 2)

    async def one(client):
        begin = time.monotonic()
        try:
            await asyncio.wait_for(visit(server, client), WAIT_SECONDS)
            took[client] = time.monotonic() - begin
        except (OSError, EOFError, AssertionError) as error:
            failed[client] = f"{error!r} after {time.monotonic() - begin:.1f} s"
        places.release()

    # The first client of each rule gets the backend its lease.
    first = {(c.way, c.family): c for c in reversed(clients)}.values()
    for some in (first, [c for c in clients if c not in first]):
        start = time.monotonic()
        async with asyncio.TaskGroup() as group:
            for number, client in enumerate(some):
                await asyncio.sleep(start + number / PER_SECOND - time.monotonic())
                await places.acquire()
                group.create_task(one(client))
    return took, failed


def retransmissions(net, side):
    return int(run(*net.inside(side), "nstat", "-asz", "TcpRetransSegs").stdout.split()[-2])


def flows_by_address(d):
    return {f["client"].rpartition(":")[0].strip("[]"): f for f in d.flows()}


@pytest.mark.parametrize("name", SERVERS)
def test_a_real_server_logs_the_address_of_each_client_despite_loss(net, daemon, folder, name):
    server = SERVERS[name]
    ways = list(WAYS) if server.header_port else ["source"]
    clients = clients_of(ways)
    before = {side: retransmissions(net, side) for side in (CLIENT, BACKEND)}
    config = {"graft": LEASES, "rules": rules(server, ways)}
    with server.run(net, folder) as log, daemon(config) as d:
        lanes.skip_without(lanes.NAT, d)
        with loss(net, 2 * 5):
            took, failed = net.call(CLIENT, asyncio.run, visit_all(server, clients))
        flows = flows_by_address(d)
        assert not failed, f"{len(failed)} of {len(clients)} failed:\n" + "\n".join(
            f"{c}: {error}: {flows.get(c.address)}" for c, error in list(failed.items())[:20])
        wait_until(lambda: len(server.logged(log)) >= len(clients), 10, "a line for each client",
                   every=0.1)
        assert sorted(server.logged(log)) == sorted((c.name, c.address) for c in clients)
        wait_until(lambda: len(flows_by_address(d)) == len(clients) and not d.live_flows(),
                   WAIT_SECONDS, lambda: f"all flows have ended: {d.live_flows()[:5]}", every=0.2)
        flows = flows_by_address(d)
        assert "way back" not in d.log, "lost packets were taken for a missing route"
        assert "both hosts answer" not in d.log, "lost packets were taken for a filter"
    for side, count in before.items():
        assert retransmissions(net, side) > count, f"the {side} has lost nothing"
    for way in ways:
        for family in NETWORKS:
            own = [c for c in clients if (c.way, c.family) == (way, family)]
            paths = Counter("nat" if f["carrier"] == "nat" else f"why={f['why']}"
                            for f in (flows[c.address] for c in own))
            ends = Counter(flows[c.address]["reason"] for c in own)
            seconds = sorted(took[c] for c in own)
            print(f"{name}, {way}, IPv{family}: {dict(paths)}; {dict(ends)}; seconds: 99 % within "
                  f"{seconds[len(own) * 99 // 100]:.1f}, longest {seconds[-1]:.1f}")
            assert paths["nat"] > len(own) * 3 / 4, (way, family, paths)


def test_a_server_that_speaks_first_is_reached_although_all_acks_were_lost(ready_to_test, folder):
    """After the backend's last SYN-ACK, neither peer would send anything again."""
    def backend_sockets():
        return run(*net.inside(BACKEND), "ss", "-Htno", "state", "syn-recv").stdout

    def on_nat():
        with connect(net) as client:
            assert seen_as(client)
        return any(f["carrier"] == "nat" for f in d.flows())

    with contextlib.closing(routed_net("ack")) as net, \
            contextlib.closing(Backend(net, PORT, tell, BACKEND_ADDR[4])), \
            Daemon(net, folder, {"graft": LEASES, "rules": [kept_rule()]}) as d:
        lanes.skip_without(lanes.NAT, d)
        run(*net.inside(BACKEND), "sysctl", "-qw", "net.ipv4.tcp_synack_retries=3")
        wait_until(on_nat, 10, "a connection takes nat")
        with net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                              "tcp flags == ack drop; }"):
            client = connect(net)
            # The third repetition is the last. Eight seconds later the backend gives up.
            wait_until(lambda: re.search(r"on,[1-6]\.\w+,3", backend_sockets()), 15,
                       backend_sockets, every=0.1)
        with client:
            assert seen_as(client)[0] == CLIENT_ADDR[4]
            assert "nat" in [f["carrier"] for f in d.live_flows()]


# --- the routes in docs/client_address.md ---------------------------------------------------------

ROUTES = dict(zip(("gateway", "service", "container"), (
    [c.words for c in docs.commands(b)] for b in docs.blocks(ROOT / "docs/client_address.md")
    if b.info == "console" and b.text.startswith("# ip ")), strict=True))


@contextlib.contextmanager
def container(net):
    """A network whose backend is a container on the backend of <net>, with a published port."""
    with contextlib.closing(Net("k")) as inner:
        net.ip(BACKEND, f"link add docker0 type veth peer name eth1 netns {inner.names[BACKEND]}")
        for host, device, addr in ((net, "docker0", "172.17.0.1"), (inner, "eth1", "172.17.0.2")):
            host.ip(BACKEND, f"addr add {addr}/16 dev {device}")
            host.ip(BACKEND, f"link set {device} up")
        inner.ip(BACKEND, "link del eth0")
        inner.ip(BACKEND, "route add default via 172.17.0.1")
        run(*net.inside(BACKEND), "sysctl", "-qw", "net.ipv4.ip_forward=1")
        with net.nft(BACKEND, "chain c { type nat hook prerouting priority dstnat; "
                              "tcp dport 6432 dnat ip to 172.17.0.2:5432; }"):
            yield inner


@pytest.mark.parametrize("kind", ROUTES)
def test_the_routes_of_the_manual_bring_the_answers_back(ready_to_test, folder, kind):
    def says_the_client(conn, _):
        conn.sendall(conn.getpeername()[0].encode())

    def ask():
        with socket.create_connection((LB_ADDR[4], 6432), 5 * PATIENCE) as s:
            return s.recv(100).decode()

    with contextlib.ExitStack() as stack:
        net = stack.enter_context(contextlib.closing(Net("r")))
        net.ip(LB, "addr add 10.0.0.1/24 dev lb1")
        for command in ("addr add 10.0.0.11/24 dev eth0", "link add other type veth",
                        "addr add 192.0.2.2/24 dev other", "link set other up",
                        "route replace default via 192.0.2.1"):
            net.ip(BACKEND, command)
        run(*net.inside(BACKEND), "sysctl", "-qw", "net.ipv4.conf.all.rp_filter=1")
        where = (stack.enter_context(container(net)), 5432) if kind == "container" else (net, 6432)
        stack.callback(Backend(*where, says_the_client, "0.0.0.0").close)
        for command in ROUTES[kind]:
            run(*net.inside(BACKEND), *command.split())
        d = stack.enter_context(Daemon(net, folder, {"rules": [
            rule("db", "0.0.0.0:6432", ["10.0.0.11:6432"], source="client")]}))

        def on_nat():
            assert net.call(CLIENT, ask) == CLIENT_ADDR[4]
            return any(f["carrier"] == "nat" for f in d.flows())
        lanes.skip_without(lanes.NAT, d)
        wait_until(on_nat, 10, "a connection takes nat")
