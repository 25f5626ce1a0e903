# SPDX-License-Identifier: MIT
"""
Flows of plain sockets, for tests that read or break what the peer program hides: sequence numbers,
ports, hosts that vanish. Also the tables and filters that grafts have in the kernel.

Graft: the kernel forwards the packets of both connections directly, without a socket in between.
"""
import contextlib
import errno
import json
import re
import select
import socket

from . import ingress as tcx
from .net import BACKEND, CLIENT, LB
from .process import PATIENCE, run, wait_until

_RETURNED = 7  # enum lb_graft_stage
_SECONDS = 5 * PATIENCE

# include/uapi/linux/tcp.h
TCP_REPAIR, TCP_REPAIR_QUEUE, TCP_QUEUE_SEQ = 19, 20, 21
_REPAIR_ON, _REPAIR_OFF_NO_WP, _RECV_QUEUE = 1, -1, 1

PASS = 1  # a pair's stage while its packets still go to the sockets, see include/lb/graft.h


def next_expected(sock):
    """The sequence number that a socket expects next, read with TCP_REPAIR."""
    sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, _REPAIR_ON)
    sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR_QUEUE, _RECV_QUEUE)
    seq = sock.getsockopt(socket.IPPROTO_TCP, TCP_QUEUE_SEQ) & 0xffffffff
    sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, _REPAIR_OFF_NO_WP)
    return seq


def vanish(sock):
    """Removes a socket without sending a packet, as when its host loses power."""
    sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, _REPAIR_ON)
    sock.close()


def fill(sock):
    """Writes more than a peer takes that does not read. Returns the number of bytes."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    return sock.send(bytes(1 << 20))


def reset(sock):
    """Closes a socket with a RST."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
    sock.close()


def wait_reset(sock, seconds):
    """Fails unless the socket is reset in time. Bytes that arrive before are dropped."""
    def told():
        try:
            return not sock.recv(1 << 16, socket.MSG_DONTWAIT) and "fin"
        except BlockingIOError:
            return None
        except ConnectionResetError:
            return "rst"
    how = wait_until(told, seconds, "the socket hears of a reset", every=0.002)
    assert how == "rst", how


class Flow:
    """One connection through the load balancer; <client> and <server> are its ends."""

    def __init__(self, client, server):
        self.client, self.server = client, server
        self.up = self.down = 0

    def send(self, count=1, down=False):
        """Sends <count> bytes (<down>: to the client). Fails unless they arrive in time."""
        (self.server if down else self.client).sendall(b"x" * count)
        self.take(count, down)

    def take(self, count, down=False):
        """Receives <count> bytes that were sent; fails unless they arrive in time."""
        sink = self.client if down else self.server
        left = count
        while left:
            got = len(sink.recv(left))
            assert got, f"closed with {left} of {count} bytes to come"
            left -= got
        self.up += 0 if down else count
        self.down += count if down else 0

    def ping(self, count=1):
        """Sends <count> bytes to the server, and then as many back."""
        self.send(count)
        self.send(count, down=True)

    def close(self):
        """Closes both ends in good order, the client's first."""
        self.client.shutdown(socket.SHUT_WR)
        assert self.server.recv(1) == b""
        self.server.close()
        assert self.client.recv(1) == b""
        self.client.close()


class Site:
    """Opens flows from clients, through the rule at <listen>, to a server of its own."""

    def __init__(self, daemon, listen, backend):
        self.daemon, self.net = daemon, daemon.net
        self.listen = listen
        self.family = socket.AF_INET6 if ":" in listen[0] else socket.AF_INET
        self.source = ""  # the address of the next clients; "": any
        self.flows = []
        self.listener = self.net.call(BACKEND, lambda: socket.create_server(
            backend, family=self.family, backlog=1024))
        self.listener.settimeout(_SECONDS)

    def _connect(self, port):
        sock = socket.socket(self.family)
        sock.settimeout(_SECONDS)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if port or self.source:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((self.source, port))
        sock.connect(self.listen)
        return sock

    def open(self, port=0):
        """A new flow. <port>: the client's own port; 0: any."""
        client = self.net.call(CLIENT, self._connect, port)
        server, _ = self.listener.accept()
        server.settimeout(_SECONDS)
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.flows.append(Flow(client, server))
        return self.flows[-1]

    def graft(self, port=0):
        """
        A new flow that is grafted. Entries of ended grafts stay for a second; they must be gone
        before.
        """
        before = self.daemon.grafted()
        flow = self.open(port)
        wait_until(lambda: self.daemon.grafted() > before, 5, "the flow is grafted")
        flow.ping()
        return flow

    def open_busy(self, count):
        """New flows that have carried enough bytes for any carrier: 7000 each way."""
        flows = [self.open() for _ in range(count)]
        for flow in flows:
            for _ in range(70):
                flow.ping(100)
        return flows

    def close(self):
        for flow in self.flows:
            for sock in (flow.client, flow.server):
                with contextlib.suppress(OSError):
                    reset(sock)
        self.listener.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


# --- what is in the kernel ------------------------------------------------------------------------


def _dump(daemon, name):
    return json.loads(run("bpftool", "-j", "map", "dump", "pinned", daemon.pin_dir / name).stdout)


def keys(daemon):
    """How many entries the flow tables of grafts have, IPv4 and IPv6 together."""
    return len(_dump(daemon, "lb_graft_v4")) + len(_dump(daemon, "lb_graft_v6"))


def stages(daemon):
    """{stage: how many pairs of connections are in it}. For small tables: it reads all of them."""
    found = {}
    for entry in _dump(daemon, "lb_grafts"):
        stage = entry["formatted"]["value"]["stage"]
        if stage:
            found[stage] = found.get(stage, 0) + 1
    return found


def wait_only_overlaps(daemon, seconds=10):
    """
    The same as wait_empty() after returns to sockets. If a flow closes within its overlap, the
    program may miss the end of that, and the entry waits for two minutes.
    """
    def others():
        entries = [entry["formatted"]["value"] for entry in _dump(daemon, "lb_grafts")]
        closed = [e for e in entries if e["stage"] == _RETURNED and e["end_reason"]]
        return daemon.grafted() or keys(daemon) != 2 * len(closed)
    wait_until(lambda: not others(), seconds,
               lambda: f"{stages(daemon)} and {keys(daemon)} keys are left", every=0.1)


def wait_empty(daemon, seconds=10):
    """Waits until no graft has an entry. The entries of an ended graft stay for a second."""
    wait_until(lambda: not daemon.grafted() and not keys(daemon), seconds,
               lambda: f"{daemon.grafted()} grafts and {keys(daemon)} keys are left", every=0.1)


def filters(net, side=LB):
    """{device: a line for each BPF program at its ingress, attached as a filter or with tcx}."""
    found = {}
    for device in json.loads(net.ip(side, "-j link").stdout):
        name = device["ifname"]
        out = run(*net.inside(side), "tc", "filter", "show", "dev", name, "ingress").stdout
        found[name] = [line.strip() for line in out.splitlines() if " bpf " in line
                       and "handle" in line]
        found[name] += [f"tcx id {number} " for number in tcx.programs(net, side, name) or []]
    return found


def kernel_count(net, side, name):
    """The value of a TcpExt counter of a namespace."""
    def read():
        with open("/proc/thread-self/net/netstat", encoding="ascii") as file:
            names, values = [line.split() for line in file if line.startswith("TcpExt:")]
        return int(values[names.index(name)])
    return net.call(side, read)


@contextlib.contextmanager
def counting_resets(net, side, port, expected):
    """
    Counts RST packets that come from <port>. Yields a function that returns (all of them, those
    with the sequence number <expected>).
    """
    rules = (f"chain c {{ type filter hook input priority 0; "
             f"tcp sport {port} tcp flags & rst == rst tcp sequence {expected} counter; "
             f"tcp sport {port} tcp flags & rst == rst counter; }}")
    with net.nft(side, rules):
        def read():
            out = run(*net.inside(side), "nft", "list", "table", "inet", "l4e").stdout
            exact, every = map(int, re.findall(r"counter packets (\d+)", out))
            return every, exact
        yield read


def stall(sock):
    """Sends until all buffers on the way are full. Returns how many bytes were sent."""
    sent = 0
    chunk = b"x" * 65536
    while select.select([], [sock], [], 0.7 * PATIENCE)[1]:
        try:
            sent += sock.send(chunk, socket.MSG_DONTWAIT)
        except OSError as error:
            assert error.errno == errno.EAGAIN, error
    return sent
