# SPDX-License-Identifier: MIT
"""
The jobs that a load balancer does besides forwarding: it tells the backend who the client is, or it
limits clients. Each job says how layer4-lb and HAProxy do it, and how the benchmark knows that they
have done it. bench_turns measures new connections with each job.

A contestant must never pay for what only the other one needs, and a limit must never refuse a
client while the benchmark measures.
"""

import copy
import json
import os
import sys
import time
from collections.abc import Callable

import bench_hosts
import bench_loads
import bench_peers
from bench_net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_BACKEND_ADDR, Net, Program
from bench_peers import Added, Peer

PROOF_SECONDS = 20


def await_proof(peer: Peer, claim: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PROOF_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise RuntimeError(f"{peer.title} did not do its job: expected that {claim}")
        time.sleep(0.2)


def crowd(net: Net, peer: Peer, count: int) -> int:
    """Returns how many of <count> connections, all open at once, the client gets."""
    addr, port = peer.target("http")
    return int(net.run(CLIENT, [sys.executable, os.path.join(bench_loads.HERE, "bench_crowd.py"),
                                addr, str(port), str(count)], 60))


class Job:
    """
    Plain forwarding, and the base of the other jobs. The backend answers with an error unless its
    variable `seen` has the address `expected`, and errors fail a measurement.
    """
    title = "plain"
    goal = 1.7  # least ratio to HAProxy
    ours, haproxy = Added(), Added()
    listen = ""  # further options of the backend's listener
    seen, expected = "$remote_addr", LB_BACKEND_ADDR

    def added(self, peer: Peer) -> Added:
        return self.ours if peer.ours else self.haproxy

    def given_to(self, peer: Peer) -> Peer:
        """Returns a copy of a prepared path that does this job."""
        doing = copy.copy(peer)
        doing.services = {"http": peer.services["http"]}
        doing.added = self.added(doing)
        doing.text = doing.config()
        return doing

    def start(self, net: Net, peer: Peer) -> Program | None:
        """Starts all that the job needs behind the firewall. Returns the load balancer."""
        port = peer.services["http"][1]
        check = f"\n            if ({self.seen} != {self.expected}) {{ return 403; }}"
        text = bench_peers.backend_http(peer.options.workers, port, self.listen, check)
        net.await_listen(bench_peers.start_nginx(net, BACKEND, "backend", text), [port])
        return bench_hosts.start(net, peer)

    def verify(self, net: Net, peer: Peer) -> None:
        """Runs after the last slice. Raises RuntimeError unless the job was done."""


class Header(Job):
    title = "PROXY header"
    ours = Added(rule=("proxy_protocol: v2",))
    haproxy = Added(rule=("default-server send-proxy-v2",))
    listen = " proxy_protocol"
    seen, expected = "$proxy_protocol_addr", CLIENT_ADDR


class Limit(Job):
    title = "limit for each client"
    most = 1000
    ours = Added(rule=(f"client_connection_limit: {most}",))
    haproxy = Added(rule=("stick-table type ip size 100k expire 10s store conn_cur",
                          "tcp-request connection track-sc0 src",
                          f"tcp-request connection reject if {{ sc0_conn_cur gt {most} }}"))

    def verify(self, net: Net, peer: Peer) -> None:
        # Fewer would mean that connections of the measurement still count.
        await_proof(peer, f"a client gets exactly {self.most} connections",
                    lambda: crowd(net, peer, self.most + 10) == self.most)


class Source(Job):
    title = "client's address as source"
    ours = Added(rule=("source: client",))
    haproxy = Added(rule=("source 0.0.0.0 usesrc clientip",))
    expected = CLIENT_ADDR
    # These deliver the backend's answers to HAProxy's sockets. The usual recipe looks for a socket
    # at every interface; this one spares the clients' packets.
    divert = ("iptables -t mangle -A PREROUTING -i backend -p tcp -m socket --transparent "
              "-j MARK --set-mark 1",
              "ip rule add fwmark 1 lookup 100",
              "ip route add local 0.0.0.0/0 dev lo table 100")

    def start(self, net: Net, peer: Peer) -> Program | None:
        if not peer.ours:
            for command in self.divert:
                net.run(LB, command.split(), 10)
        return super().start(net, peer)


class Cluster(Job):
    """The second node runs in the backend's namespace, and has no clients."""
    title = "rate limit of a cluster"
    goal = 1.5
    rate, low = 1_000_000, 20  # connections a second: while measuring, and for the proof
    port = 7946
    nodes = {LB: LB_BACKEND_ADDR, BACKEND: BACKEND_ADDR}  # by name, which is also the role
    stats = "127.0.0.1:9999"  # HAProxy's command socket

    def added(self, peer: Peer) -> Added:
        if peer.ours:
            others = [f"{addr}:{self.port}" for role, addr in self.nodes.items()
                      if role != peer.role]
            cluster = {"name": peer.role, "bind_addr": f"{self.nodes[peer.role]}:{self.port}",
                       "peers": others, "nodes": len(self.nodes), "key_file": bench_hosts.KEY_FILE}
            return Added(f"cluster: {json.dumps(cluster)}\n",
                         (f"rate_limit: {{connections_per_second: {self.rate}, cluster: true}}",))
        peers = "".join(f"    peer {role} {addr}:{self.port}\n"
                        for role, addr in self.nodes.items())
        return Added(f"    localpeer {peer.role}\n    stats socket {self.stats}\n\n"
                     f"peers nodes\n{peers}",
                     ("stick-table type ip size 100k expire 1m peers nodes store conn_rate(1s)",
                      "tcp-request connection track-sc0 src",
                      f"tcp-request connection reject if {{ sc0_conn_rate gt {self.rate} }}"))

    def second(self, peer: Peer) -> Peer:
        node = copy.copy(peer)
        node.role, node.address = BACKEND, BACKEND_ADDR
        # For layer4-lb the key is `acceleration`: no BPF program may see the backend's packets.
        node.key = "relay" if peer.ours else "second"
        return self.given_to(node)

    def ask_haproxy(self, net: Net, role: str, command: str) -> str:
        return net.run(role, ["sh", "-c", f"echo {command} | curl -sS telnet://{self.stats}"], 10)

    def joined(self, net: Net, peer: Peer) -> bool:
        if isinstance(peer, bench_peers.Layer4Lb):
            return 'l4lb_cluster_members{state="alive"} 2\n' in peer.metrics(net)
        return "last_status=ESTA" in self.ask_haproxy(net, peer.role, "show peers")

    def start(self, net: Net, peer: Peer) -> Program | None:
        net.run(LB, ["iptables", "-A", "ufw-user-input", "-s", BACKEND_ADDR, "-p",
                     "udp" if peer.ours else "tcp", "--dport", str(self.port), "-j", "ACCEPT"], 10)
        proc = super().start(net, peer)
        bench_hosts.start(net, self.second(peer))
        await_proof(peer, "the nodes meet", lambda: self.joined(net, peer))
        return proc

    def verify(self, net: Net, peer: Peer) -> None:
        await_proof(peer, "the nodes are still together", lambda: self.joined(net, peer))
        if not peer.ours:
            await_proof(peer, "the second node knows the client", lambda: f"key={CLIENT_ADDR} "
                        in self.ask_haproxy(net, BACKEND, "show table http"))
            return
        # Within its own quota a node tells nobody of a client, so a reload lowers the limit.
        for node in (self.second(peer), peer):
            bench_hosts.reload_service(net, node, node.text.replace(str(self.rate), str(self.low)))

        def borrows() -> bool:
            crowd(net, peer, self.low)
            return any(limit["borrowed"] for limit in json.loads(
                bench_hosts.lbctl(net, peer, "--json", "cluster"))["limits"])
        await_proof(peer, "the first node borrows quota of the second", borrows)


JOBS = {"plain": Job(), "header": Header(), "limit": Limit(), "source": Source(),
        "cluster": Cluster()}
