# SPDX-License-Identifier: MIT
"""Sticky clients travel around the ring of heirs, so each node gives a client the same backend."""
import itertools
import socket

from lbtest.process import wait_until
from lbtest.site import SERVER_ADDR, SERVER_PORT, Site, port_of
from lbtest.talkers import Echo

CLIENTS = [f"10.80.0.{host}" for host in range(10, 16)]
BACKENDS = [f"{SERVER_ADDR[4]}:{SERVER_PORT + i}" for i in range(1, 4)]
_numbers = itertools.count()


class Sticky:
    """A site whose rule has three backends, and clients with addresses of their own."""

    def __init__(self, site):
        self.site = site
        site.client.ip(None, *(f"addr add {client}/24 dev eth0" for client in CLIENTS))
        self.servers = {}
        for backend in BACKENDS:
            self.servers[backend] = Echo(site.server, [SERVER_ADDR[4]], int(backend.split(":")[1]))
            site.stack.callback(self.servers[backend].close)

    def visit(self, node, client):
        """Returns the backend that serves a connection of <client> through <node>."""
        token = b"s%07d" % next(_numbers)
        if self.site.routed != (node,):
            self.site.route(node)
        with self.site.client.call(None, socket.create_connection,
                                   (self.site.shared[4], port_of("nat")), 20, (client, 0)) as s:
            s.sendall(token)
            assert s.recv(len(token), socket.MSG_WAITALL) == token
        return next(backend for backend, echo in self.servers.items() if token in echo.sources)

    def wait_tables(self, wanted):
        """Waits until the table of each running node is {client: backend}."""
        def tables():
            return {node: {c["client"].split("/")[0]: c["backend"]
                           for c in node.daemon.ctl("sticky")["clients"]}
                    for node in self.site.running()}
        wait_until(lambda: all(table == wanted for table in tables().values()), 30,
                   lambda: f"all have {wanted}: {tables()}", every=0.1)


def test_all_nodes_agree_through_moves_clearings_deaths_and_reboots(ready_to_test, folder):
    site = Site(folder, sticky={"ttl_ms": "1h"})
    one, two, three = site.nodes
    for node in site.nodes:
        # By itself, each node would choose other backends.
        node.config["rules"][0]["backends"] = BACKENDS[node.number:] + BACKENDS[:node.number]
    with site:
        lab = Sticky(site)
        table = {client: lab.visit(one, client) for client in CLIENTS}
        assert set(table.values()) == set(BACKENDS)
        lab.wait_tables(table)
        for node in three, two:
            assert {client: lab.visit(node, client) for client in reversed(CLIENTS)} == table

        # The kernel of node two follows a note by now, which the move has to void.
        mover, old = CLIENTS[0], table[CLIENTS[0]]
        assert [lab.visit(two, mover) for _ in range(3)] == [old] * 3
        three.daemon.ctl("disable", old)
        table[mover] = lab.visit(three, mover)
        three.daemon.ctl("enable", old)
        assert table[mover] != old
        lab.wait_tables(table)
        assert lab.visit(two, mover) == table[mover]

        assert two.daemon.ctl("unstick", "--client", CLIENTS[1])["cleared"] == 1
        del table[CLIENTS[1]]
        lab.wait_tables(table)

        site.die(one)
        assert {client: lab.visit(two, client) for client in table} == table
        assert three.daemon.ctl("unstick", "--client", CLIENTS[2])["cleared"] == 1
        del table[CLIENTS[2]]
        lab.wait_tables(table)

        site.reboot(one)
        lab.wait_tables(table)
        site.move_source(one, one)
        assert {client: lab.visit(one, client) for client in table} == table

        # No other node notices that the daemon was away.
        two.daemon.crash()
        two.start_daemon()
        lab.wait_tables(table)
