# SPDX-License-Identifier: MIT
"""Clients on each forwarding path, their backend, and what they notice of an event on the host."""
import contextlib
import os
import socket
import socketserver
import threading
import time
from collections import namedtuple

from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.tls import cheap, client_context

Rule = namedtuple("Rule", "port protocol acceleration path")
RULES = {
    "nat": Rule(801, "tcp", "auto", "nat"),
    "graft": Rule(802, "tcp", "graft", "graft"),
    "sockmap": Rule(803, "tcp", "sockmap", "sockmap"),
    "relay": Rule(804, "tcp", "relay", "relay"),
    "tls": Rule(805, "tcp", "auto", "relay"),
    "udp-graft": Rule(806, "udp", "auto", "graft"),
    "udp-relay": Rule(807, "udp", "relay", "relay"),
}
PLAIN = tuple(name for name in RULES if name != "tls")
IN_KERNEL = ("nat", "graft", "udp-graft")
PINNED = (*IN_KERNEL, "udp-relay")  # these outlive a daemon that hands nothing over
HELD = 10  # open flows of each rule
PAUSE = 0.05  # seconds between two new clients of a rule; an open flow pauses twice as long
SILENCE = 20 * PATIENCE  # a flow counts as cut after so many seconds without an answer
BACKEND_PORT = 7000

TLS = cheap(client_context(verify=False))


def rules(**tls_timeouts):
    """The rules for the daemon. TLS flows never end by themselves here, so the drain is short."""
    timeouts = {"drain_ms": 3000}
    tls = {"tls": {"cert": "/etc/layer4-lb/tls.pem", "key": "/etc/layer4-lb/tls.pem"},
           "timeouts": timeouts | tls_timeouts}
    return [{"name": name, "listen": f"0.0.0.0:{rule.port}", "protocol": rule.protocol,
             "acceleration": rule.acceleration, "backends": [f"{BACKEND_ADDR[4]}:{BACKEND_PORT}"],
             "timeouts": timeouts, **(tls if name == "tls" else {})}
            for name, rule in RULES.items()]


def echo_stream(connection, *_):
    with contextlib.suppress(OSError):
        while data := connection.recv(4096):
            connection.sendall(data)


def echo_datagram(request, peer, _):
    """The answer ends with the sender's port, which tells one flow from another."""
    data, listener = request
    listener.sendto(data + b"%d" % peer[1], peer)


class StreamServer(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 1024


@contextlib.contextmanager
def backend(net):
    with contextlib.ExitStack() as stack:
        for kind, echo in ((StreamServer, echo_stream), (socketserver.UDPServer, echo_datagram)):
            server = stack.enter_context(
                net.call(BACKEND, kind, (BACKEND_ADDR[4], BACKEND_PORT), echo))
            threading.Thread(target=server.serve_forever, args=(PAUSE,), daemon=True).start()
            stack.callback(server.shutdown)
        yield


class Flow:
    """A flow that has got its first answer. Create it in the client's namespace."""

    def __init__(self, name):
        self.name, self.udp = name, RULES[name].protocol == "udp"
        self.cut = self.seen_as = None
        self.socket = socket.socket(type=socket.SOCK_DGRAM if self.udp else socket.SOCK_STREAM)
        try:
            self.socket.settimeout(0.25 if self.udp else SILENCE)
            self.socket.connect((LB_ADDR[4], RULES[name].port))
            self.client = ":".join(map(str, self.socket.getsockname()))
            if name == "tls":
                self.socket = TLS.wrap_socket(self.socket)
            self.ask()
        except OSError:
            self.socket.close()
            raise

    def ask(self):
        question = os.urandom(32)
        if self.udp:
            port = self._ask_udp(question)
            if self.seen_as not in (None, port):
                raise OSError("the backend sees another flow")
            self.seen_as = port
            return
        self.socket.sendall(question)
        if (answer := self.socket.recv(64)) != question:
            raise OSError(f"wrong answer: {answer}")

    def _ask_udp(self, question):
        """Repeats the question, as UDP programs do. Only a new client gives up at a refusal."""
        end = time.monotonic() + SILENCE
        while time.monotonic() < end:
            try:
                self.socket.send(question)
                while not (answer := self.socket.recv(64)).startswith(question):
                    pass
                return answer[len(question):]
            except TimeoutError:
                pass
            except ConnectionRefusedError:
                if not self.seen_as:
                    raise
                time.sleep(PAUSE)
        raise TimeoutError("no answer")


def paths(host):
    return {(flow["rule"], flow["client"]): flow["carrier"]
            for flow in host.ctl("flows --limit 65536")["flows"]}


def hold(host, names=tuple(RULES)):
    """Opens HELD flows of each rule, and returns them when all are on the rule's path."""
    flows = [host.net.call(CLIENT, Flow, name) for name in names for _ in range(HELD)]

    def strays():
        now = paths(host)
        return {f: path for f in flows
                if (path := now.get((f.name, f.client), "not listed")) != RULES[f.name].path}

    def arrived():
        for flow in flows:
            flow.ask()
        others = strays()
        for flow in others:
            if flow.name == "nat":
                # The daemon accepts the first clients after a pause, to renew the backend's lease.
                close([flow, *(host.net.call(CLIENT, Flow, "nat") for _ in range(3))])
                flows[flows.index(flow)] = host.net.call(CLIENT, Flow, "nat")
        return not others

    def report():
        listed = host.sh(f"{host.lbctl} flows --limit 65536").splitlines()
        lines = ["each flow is on its path"]
        for flow, path in strays().items():
            lines += [f"{flow.name} {flow.client}: {path}",
                      *(line for line in listed if line.startswith(f"{flow.client} "))]
        return "\n".join([*lines, host.sh(f"{host.lbctl} status")])
    wait_until(arrived, 30, report, every=PAUSE)
    return flows


def close(flows):
    for flow in flows:
        flow.socket.close()


class Traffic:
    """During a `with` block, open flows talk and new clients come, on all rules."""

    def __init__(self, host):
        self.host = host
        self.flows = hold(host)
        self.failed = []  # (rule, error) for each failed attempt of a new client
        self.waits = []  # (seconds from a new client's first attempt to its answer, rule)
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self._repeat, args=job, daemon=True) for job in (
            *((self._talk, flow, 2 * PAUSE) for flow in self.flows),
            *((self._come, name, PAUSE) for name in RULES))]

    def _repeat(self, step, subject, pause):
        """The last step begins after the event."""
        while not self.over.wait(pause):
            step(subject)
        step(subject)

    @staticmethod
    def _talk(flow):
        try:
            if not flow.cut:
                flow.ask()
        except OSError as error:
            flow.cut = error

    def _come(self, name):
        began = time.monotonic()
        while time.monotonic() < began + 3 * SILENCE:
            try:
                Flow(name).socket.close()
                break
            except OSError as error:
                self.failed.append((name, error))
                time.sleep(PAUSE)
        self.waits.append((time.monotonic() - began, name))

    def __enter__(self):
        # A thread inherits the namespace of the thread that starts it.
        self.host.net.call(CLIENT, lambda: [thread.start() for thread in self.threads])
        wait_until(lambda: len(self.waits) >= len(RULES), 30, "new clients are served")
        return self

    def __exit__(self, failure, *_):
        self.over.set()
        if not failure:
            for thread in self.threads:
                thread.join()

    def cut(self, name):
        return [flow.cut for flow in self.flows if flow.name == name and flow.cut]

    def assert_kept(self, names):
        """The flows of these rules live, and the daemon lists those in the kernel as before."""
        assert not {name: self.cut(name) for name in names if self.cut(name)}
        now = paths(self.host)
        for flow in self.flows:
            if flow.name in IN_KERNEL:
                assert now.get((flow.name, flow.client)) == RULES[flow.name].path
