# SPDX-License-Identifier: MIT
"""
The n-th call of one libc function fails, for n = 1..200. The daemon must cope or report the error,
leak nothing and serve the next connection. LB_FAULTS=all tests every n, other runs a selection.
"""
import contextlib
import os
import signal
import socket
import ssl
import threading
import time

import pytest

from lbtest import machine, tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.faults import SEEN, Faults
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, SAN, wait_until
from lbtest.settling import wait_followed

LISTEN, BACK = 7660, 8660
KINDS = ("relay", "sockmap", "graft", "tls")
MESSAGE = b"n-th failure"
LAST = 200
# The first few in a row, because one function of ours often makes several calls in sequence.
SOME = (*range(1, 9), 12, 17, 25, 40, 70, 120, LAST)
ALL = os.environ.get("LB_FAULTS") == "all"
NUMBERS = range(1, LAST + 1) if ALL else SOME
STARTS = NUMBERS if ALL else SOME[::2]
# Calls beyond LAST: reading the configuration allocates some hundred blocks, the rest thousands.
FAR = {"malloc": [*range(LAST, 6000, 61 if ALL else 601)],
       # With these calls libbpf probes kernel features; when one fails, it goes on without the
       # feature.
       "bpf": [*range(29, 36)]}
# Most heap blocks that may remain. Hundreds of failures left none; a leak of one block per failure
# would exceed this even in the short form.
BLOCKS_KEPT = 10


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca")).issue("app.example")


@pytest.fixture(scope="module", autouse=True)
def backend(net):
    b = Backend(net, BACK, tls.echo)
    yield b
    b.close()


def config(pair):
    rules = []
    for i, kind in enumerate(KINDS):
        sealed = {"tls": {"enabled": True, **pair.config()}} if kind == "tls" else {}
        rules.append(rule(kind, f"{LB_ADDR[4]}:{LISTEN + i}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                          acceleration="relay" if sealed else kind,
                          health_check={"enabled": True, "interval_ms": 500, "timeout_ms": 400,
                                        "fall": 100},
                          **sealed))
    return {"workers": 2, "rules": rules}


@pytest.fixture
def make(daemon, folder, pair):
    """make() returns a daemon that is not started yet, and the means to let its calls fail."""
    made = []

    def one():
        faults = Faults(folder, len(made))
        made.append(daemon(config(pair), wrap=faults.wrap))
        return made[-1], faults
    return one


class Client:
    """Connects to each rule in turn and closes again, in the clients' network namespace."""

    def __init__(self, cheap=True):
        context = tls.client_context(verify=False)
        self.context = tls.cheap(context) if cheap else context

    def ask(self, kind, seconds=10):
        """Whether <kind>'s rule answers correctly."""
        with contextlib.ExitStack() as opened:
            s = opened.enter_context(socket.socket())
            s.settimeout(seconds * PATIENCE)
            s.connect((LB_ADDR[4], LISTEN + KINDS.index(kind)))
            if kind == "tls":
                s = opened.enter_context(self.context.wrap_socket(s, server_hostname="app.example"))
            for _ in range(3):
                s.sendall(MESSAGE)
                got = b""
                while len(got) < len(MESSAGE):
                    more = s.recv(len(MESSAGE) - len(got))
                    if not more:
                        return False
                    got += more
                assert got == MESSAGE  # wrong bytes are never acceptable
        return True

    def asks(self, kind):
        with contextlib.suppress(OSError, ssl.SSLError):
            return self.ask(kind, 1)
        return False


class Load:
    """Clients and an operator that stay active, through all errors, until the `with` block ends."""

    def __init__(self, net, d, operator):
        self.net, self.d, self.end = net, d, threading.Event()
        self.wrong = []
        self.threads = [threading.Thread(target=self._run, args=(self._clients,))]
        if operator:
            self.threads.append(threading.Thread(target=self._run, args=(self._operator,)))

    def _run(self, what):
        try:
            what()
        except BaseException as error:  # reported by the main thread
            self.wrong.append(error)

    def _clients(self):
        def loop():
            client = Client()
            while not self.end.is_set():
                for kind in KINDS:
                    client.asks(kind)
        self.net.call(CLIENT, loop)

    def _operator(self):
        """Uses the admin socket, not lbctl: only the main thread may start processes."""
        while not self.end.is_set():
            with contextlib.suppress(OSError, ValueError, AssertionError):
                self.d.metrics()
            for command in (b"status", b"backends", b"flows"):
                with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as s:
                    s.settimeout(2)
                    s.connect(str(self.d.admin_socket))
                    s.sendall(command + b"\n")
                    while s.recv(65536):
                        pass
            with contextlib.suppress(OSError):
                self.d.process.signal(signal.SIGHUP)
            self.end.wait(0.05)

    def __enter__(self):
        for t in self.threads:
            t.start()
        return self

    def __exit__(self, *_):
        self.end.set()
        for t in self.threads:
            t.join()
        assert not self.wrong, self.wrong


def blocks_at_rest(d, faults):
    """The number of heap blocks in use once all flows have ended."""
    wait_until(lambda: d.metric("l4lb_active_connections") == 0, 10, "no flow is left", every=0.1)
    wait_followed(d.pid, 0.5)  # let health checks and the operator's last reload finish
    return faults.blocks


@pytest.mark.parametrize("call", SEEN)
def test_the_nth_call_fails_under_load(net, make, call):
    d, faults = make()
    d.start()
    with Load(net, d, operator=True):
        time.sleep(3)
    d.fds = machine.process_fds(d.pid)
    before = blocks_at_rest(d, faults)
    client, reached = Client(), []
    with Load(net, d, operator=call == "malloc"):
        for n in NUMBERS:
            faults.arm(call, n)
            wait_until(lambda: faults.fired or not d.process.alive(), 60,
                       lambda: f"{call} number {n} of a daemon under load", every=0.005)
            faults.disarm()
            assert d.process.alive(), f"{call} number {n} ended it: {d.log[-3000:]}"
            for kind in KINDS:
                # The next connection must work; after a failed accept the daemon retries within its
                # pause.
                assert net.call(CLIENT, client.ask, kind), f"{kind} after {call} number {n}"
            reached.append(n)
    assert reached == list(NUMBERS)
    grown = blocks_at_rest(d, faults) - before
    print(f"{call}: {len(reached)} failures, {grown} blocks more")
    d.check_idle()
    if not SAN:
        assert before > 100  # the counting works
        assert grown < BLOCKS_KEPT, f"{grown} blocks more after {len(reached)} failures of {call}"
    d.stop()


def start(net, d, faults, client):
    """Starts a daemon in which one call fails. Returns whether the start came to that call."""
    d.spawn()
    wait_until(lambda: not d.process.alive() or "ready:" in d.log, 60,
               lambda: f"a start or an end: {d.log[-2000:]}")
    if d.process.alive():
        reached = faults.disarm()
        for kind in KINDS:
            # It must serve, whatever feature it had to do without.
            try:
                assert net.call(CLIENT, client.ask, kind), f"no answer from {kind}"
            except ssl.SSLError as error:
                # When OpenSSL 3.0 lacks memory while it builds its tables, it goes on with
                # incomplete ones and does not report that. The daemon may then refuse all TLS
                # until it is restarted.
                assert faults.call == "malloc" and "INTERNAL_ERROR" in str(error), error
        d.process.signal(signal.SIGTERM)
        d.wait_stopped()
        d.check_gone()
        return reached
    code = d.process.popen.returncode
    d.forget()
    assert 0 < code < 64, f"ended with {code}: {d.log[-3000:]}"
    causes = (faults.error, "out of memory", "malloc failure", "no random keys")
    assert any(cause in d.log for cause in causes), \
        f"ended with {code} and logged {d.log!r}"
    d.check_gone()
    return True


@pytest.mark.parametrize("call", SEEN)
def test_the_nth_call_fails_at_the_start(net, make, call):
    client, wrong = Client(cheap=False), {}  # OpenSSL may have started without one of its groups
    numbers = sorted({*STARTS, *FAR.get(call, [])})
    for n in numbers:
        d, faults = make()
        faults.arm(call, n)
        try:
            if not start(net, d, faults, client):
                break  # a start makes fewer calls
        except (AssertionError, OSError) as error:
            wrong[n] = str(error)[:1000]
            d.kill()
    assert not wrong, "\n".join(f"{call} number {n}: {text}" for n, text in wrong.items())
