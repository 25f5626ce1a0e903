# SPDX-License-Identifier: MIT
"""
UDP through the load balancer, with clients and backends in the test itself. The fixture `udp` is a
Site, once for each of PATHS:

    def test_a_client_keeps_its_backend(udp):
        udp.serve(2)
        udp.start(udp.rule(back=(0, 1)))
        client = udp.client()
        assert client.ask().backend == client.ask().backend
        udp.check_path(client)
"""
import contextlib
import itertools
import select
import socket
import threading
from collections import namedtuple
from pathlib import Path

from . import reloading, takeover
from .grafting import endpoint, offloads
from .net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from .process import PATIENCE, run, thread_states, wait_until
from .versions import with_version

RELAY, GRAFT, NAT = "relay", "graft", "nat"
PATHS = [RELAY, GRAFT]

# The ports of rule 0 and backend 0. They are outside the daemon's range of local ports.
LISTEN, BACK = 7700, 8700
FAMILY = {4: socket.AF_INET, 6: socket.AF_INET6}
WAIT = 5
STAYS = 15  # seconds for which an established flow outlasts trouble
_SO_RCVBUFFORCE, _IP_FREEBIND = 33, 15
_serials = itertools.count()

# A datagram at a backend: the backend's number, the sender's (address, port), and the payload.
Seen = namedtuple("Seen", "backend peer data")


def family_of(addr):
    return 6 if ":" in addr else 4


def unique(size=0):
    """A payload that no other datagram has, filled up to <size> bytes."""
    word = b"<%d>" % next(_serials)
    return (word * (size // len(word) + 1))[:size] if size else word


def open_socket(net, side, addr, port=0):
    """A UDP socket in a namespace, with room for thousands of datagrams."""
    made = net.call(side, socket.socket, FAMILY[family_of(addr)], socket.SOCK_DGRAM)
    made.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 8 << 20)
    made.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
    made.bind((addr, port))
    return made


def counter(net, side, name):
    """A counter of the namespace's UDP, such as `InCsumErrors`, for both families together."""
    def read():
        folder = Path("/proc/thread-self/net")
        names, values = [line.split() for line in (folder / "snmp").read_text().splitlines()
                         if line.startswith("Udp:")]
        v6 = dict(line.split() for line in (folder / "snmp6").read_text().splitlines())
        return int(values[names.index(name)]) + int(v6["Udp6" + name])
    return net.call(side, read)


@contextlib.contextmanager
def real_checksums(net, sides=(CLIENT, LB, BACKEND)):
    """
    A veth device neither computes nor verifies checksums. In this context all senders and receivers
    do, and none may find a bad one. A test appends to the yielded list what it damages on purpose.
    """
    def bad():
        return {side: counter(net, side, "InCsumErrors") for side in (CLIENT, LB, BACKEND)}
    before, damaged = bad(), []
    with offloads(net, "off", "rx", "tx", sides=sides):
        yield damaged
    assert sum(bad().values()) == sum(before.values()) + len(damaged), \
        f"bad UDP checksums: {before} before, now {bad()}"


def echo(seen):
    return [seen.data]


def silent(_):
    return []


class Server:
    """A backend. It appends each datagram to <seen>, and sends the payloads of answer(Seen)."""

    def __init__(self, sock, number, seen, answer):
        self.socket, self.number, self.answer = sock, number, answer
        self._all = seen
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self):
        while True:
            data, peer = self.socket.recvfrom(65536)
            if peer is None:
                return
            seen = Seen(self.number, peer[:2], data)
            self._all.append(seen)
            for payload in self.answer(seen):
                # The test may close this backend, or have a firewall in the way.
                with contextlib.suppress(BrokenPipeError, PermissionError):
                    self.socket.sendto(payload, peer)

    @property
    def seen(self):
        return [s for s in self._all if s.backend == self.number]

    def close(self):
        """Closes the port, so that the host answers with "port unreachable"."""
        # Without a peer shutdown(2) fails, but it still wakes the reader.
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self.socket.close()


class Client:
    """One socket of a client. It is not connected, so it would notice a wrong sender."""

    def __init__(self, site, sock, to):
        self.site, self.socket, self.to = site, sock, to

    @property
    def port(self):
        return self.socket.getsockname()[1]

    def send(self, data=None):
        """Sends <data> or a unique payload, and returns it."""
        data = unique() if data is None else data
        self.socket.sendto(data, self.to)
        return data

    def has_mail(self, seconds=0):
        waiter = select.poll()
        waiter.register(self.socket, select.POLLIN)
        return bool(waiter.poll(seconds * 1000))

    def receive(self, seconds=WAIT):
        """The next datagram, which must come from the address that the client sends to."""
        assert self.has_mail(seconds * PATIENCE), f"no answer from {self.to}"
        data, sender = self.socket.recvfrom(65536)
        assert sender[:2] == self.to, f"an answer from {sender} instead of {self.to}"
        return data

    def tell(self, data=None):
        """Sends a datagram, and returns it as a backend has Seen it."""
        skip = len(self.site.seen)
        return self.site.wait_seen(self.send(data), skip)

    def ask(self, data=None):
        """Like tell(), and the next datagram to the client must be the echo."""
        seen = self.tell(data)
        answer = self.receive()
        assert answer == seen.data, f"{len(answer)} bytes {answer[:40]} for {seen.data[:40]}"
        return seen


class Site:
    """Clients, backends and a daemon whose UDP rules use <path>. close() ends them all."""

    def __init__(self, net, make_daemon, path, **checksums):
        self.net, self.path, self._make_daemon = net, path, make_daemon
        self.daemon = None
        self.seen = []  # of all backends, in the order of arrival
        self.servers = {}  # by number
        self._top = {}
        self._stack = contextlib.ExitStack()
        self.damaged = self.enter(real_checksums(net, **checksums))

    def enter(self, context):
        """Enters a context that lasts as long as the site."""
        return self._stack.enter_context(context)

    def at_end(self, function, *args):
        self._stack.callback(function, *args)

    def close(self):
        self._stack.close()

    # --- backends and clients ----------------------------------------------------------------

    def server(self, number=0, family=4, answer=echo, addr=None):
        sock = open_socket(self.net, BACKEND, addr or BACKEND_ADDR[family], BACK + number)
        self.servers[number] = Server(sock, number, self.seen, answer)
        return self.enter(contextlib.closing(self.servers[number]))

    def serve(self, count=1, family=4, answer=echo):
        """Starts the backends 0 to <count> - 1."""
        return [self.server(number, family, answer) for number in range(count)]

    def client(self, family=4, listen=0, addr=None, port=0, to=None):
        """A client of the rule <listen>, at <addr> and <port>. <to> is another address of ours."""
        sock = open_socket(self.net, CLIENT, addr or {4: "0.0.0.0", 6: "::"}[family], port)
        return Client(self, self.enter(sock), (to or LB_ADDR[family], LISTEN + listen))

    def wait_seen(self, data, skip=0):
        """Waits until a backend has got <data>. Returns the first such Seen after <skip> others."""
        return wait_until(lambda: next((s for s in self.seen[skip:] if s.data == data), None), WAIT,
                          lambda: f"a backend gets {len(data)} bytes {data[:40]}; the last ones "
                          f"were {[s.data[:40] for s in self.seen[-3:]]}\n{self.describe_losses()}",
                          every=0.001)

    # --- the daemon --------------------------------------------------------------------------

    @staticmethod
    def backend(number=0, family=4):
        return endpoint(BACKEND_ADDR[family], BACK + number)

    def rule(self, name="u", listen=0, back=(0,), family=4, **keys):
        """A UDP rule on this path. <listen> and the items of <back> are numbers, or as in YAML."""
        if isinstance(listen, int):
            listen = endpoint(LB_ADDR[family], LISTEN + listen)
        backends = [self.backend(b, family) if isinstance(b, int) else b for b in back]
        return {"name": name, "protocol": "udp", "listen": listen, "backends": backends,
                "acceleration": self.path, **keys,
                "timeouts": {"drain_ms": 100, **keys.get("timeouts", {})}}

    def config(self, *rules, **top):
        """Small tables make the start quick. Keys at the top stay those of the last start()."""
        top = {**self._top, **top}
        return {"graft": {"max_flows": 256}, **top, "rules": list(rules),
                "udp": {"max_flows": 4096, **top.get("udp", {})}}

    def start(self, *rules, wrap=(), **top):
        self._top = top
        self.daemon = self._make_daemon(self.config(*rules), wrap=wrap).start()
        return self.daemon

    def reload(self, *rules, **top):
        reloading.reload(self.daemon, self.config(*rules, **top))

    def upgrade(self, program=None):
        """Lets a new process take over, and waits for the end of the old one."""
        old, new = self.daemon, takeover.successor(self.daemon)
        if program:
            with_version(new, program)
        self.at_end(new.kill)
        self.daemon = new.start()
        takeover.wait_ended(old)
        return new

    def wait_metric(self, name, value, **labels):
        """The daemon adds a flow's traffic to its metrics once a second."""
        wait_until(lambda: self.daemon.metric(name, **labels) == value, WAIT,
                   lambda: f"{name} {labels} is {value}, not {self.daemon.metric(name, **labels)}",
                   every=0.05)

    def wait_ends(self, reason, count):
        """Waits until exactly <count> flows have ended, or datagrams were refused, for <reason>."""
        self.wait_metric("l4lb_ends_total", count, reason=reason)

    def check_refused(self, client, reason):
        """Fails unless <client>'s next datagram is refused for <reason>, without an answer."""
        before = self.daemon.metric("l4lb_ends_total", reason=reason)
        data = client.send()
        self.wait_ends(reason, before + 1)
        assert not client.has_mail() and data not in [s.data for s in self.seen]

    def check_closed(self, client=None):
        """
        Waits until the host has no socket for <client>'s datagrams. Its flow may drain first.
        Without <client>, each datagram comes from a new one, which has no flow.
        """
        before = counter(self.net, LB, "NoPorts")

        def is_refused():
            (client or self.client()).send()
            return counter(self.net, LB, "NoPorts") > before
        wait_until(is_refused, WAIT, "the port is closed", every=0.05)

    def line_of(self, client):
        """Waits for the first line of the access log that has <client>'s port."""
        def line():
            return next((f for f in self.daemon.flows()
                         if f["client"].endswith(f":{client.port}")), None)
        return wait_until(line, WAIT, f"the access log has the client's port {client.port}")

    # --- which way the datagrams take --------------------------------------------------------

    def through_sockets(self):
        """How many messages programs on the load balancer's host have read from UDP sockets."""
        return counter(self.net, LB, "InDatagrams")

    def describe_losses(self):
        """Where datagrams were dropped or still wait, for the message of a failure."""
        script = ("ss -Huan | awk '$2 || $3'; nstat -as 'Ip[IO]*' 'Udp*'; cat /proc/net/dev; "
                  "ip neigh")
        # What waits comes first: a thread that was held up may go on at any moment.
        told = [run("ps", "-Lo", "comm,stat,wchan:32", self.daemon.pid, check=False).stdout]
        told += [f"{side}: {run(*self.net.inside(side), 'sh', '-c', script).stdout}"
                 for side in (BACKEND, LB, CLIENT)]
        if self.daemon.process.alive() and thread_states(self.daemon.pid) != {"T"}:
            told += [str(self.daemon.metrics(f"l4lb_{name}_total"))
                     for name in ("udp_dropped", "ends")]
        return "\n".join(told)

    def check_path(self, client, path=None, echoed=True):
        """
        Fails unless further datagrams of <client>'s open flow take <path>, by default the site's.
        The kernel's counter tells, not the daemon. Sends 8 datagrams, and more if other traffic,
        such as a health check, has come in between, or if the daemon is held up.
        """
        wanted = 8 * (1 + echoed) if (path or self.path) == RELAY else 0
        counts = []

        def is_on_it():
            before = self.through_sockets()
            for _ in range(8):
                (client.ask if echoed else client.tell)()
            counts.append(self.through_sockets() - before)
            return counts[-1] == wanted
        wait_until(is_on_it, 1, lambda: f"sockets read {wanted} datagrams, not {counts}")
