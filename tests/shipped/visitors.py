# SPDX-License-Identifier: MIT
"""HTTP clients of Services: single ones, and a steady load. A target is (address, port)."""
import contextlib
import http.client
import re
import threading
import time
from collections import Counter

from lbtest.net import CLIENT
from lbtest.process import PATIENCE, wait_until

ERRORS = (OSError, http.client.HTTPException)
REFUSED = "refused"
PAUSE = 0.02  # seconds between two new clients of a target


def peer_in(text):
    """The client's address in an answer of lb-demo-backend."""
    return re.search(r"([0-9a-f.:]+)\]?:\d+,", text)[1]


class Visitor:
    """A connection that has got its first answer. Create it in the client's namespace."""

    def __init__(self, target, seconds=10):
        self.connection = http.client.HTTPConnection(*target, timeout=seconds * PATIENCE)
        self.connection.auto_open = False
        try:
            self.connection.connect()
            address, port, *_ = self.connection.sock.getsockname()
            self.client = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
            self.pod = self.ask()
        except ERRORS:
            self.close()
            raise

    def ask(self):
        """Returns the name of the pod."""
        self.connection.request("GET", "/")
        response = self.connection.getresponse()
        self.seen_as = peer_in(response.read().decode())
        return response.headers["X-Backend"]

    def close(self):
        self.connection.close()


def answers(net, target):
    """The set of what 12 new clients get: names of pods, REFUSED, or another error."""
    def visit():
        for _ in range(12):
            try:
                with contextlib.closing(Visitor(target, 3)) as visitor:
                    yield visitor.pod
            except ConnectionError:
                yield REFUSED
            except ERRORS as error:
                yield repr(error)
                return
    return net.call(CLIENT, set, visit())


@contextlib.contextmanager
def connected(net, targets, each=10):
    """Keeps connections to the targets open."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(net.call(CLIENT, Visitor, target)))
               for target in targets for _ in range(each)]


class Load:
    """During a `with` block, new clients try once each, and the open connections <held> talk."""

    def __init__(self, net, targets, held=()):
        self.net, self.targets, self.held = net, targets, held
        self.served = {target: Counter() for target in targets}  # clients of each pod
        self.failed, self.waits, self.cut = [], [], {}
        self.over = threading.Event()
        self.threads = [threading.Thread(target=self._repeat, args=job, daemon=True) for job in (
            *((self._come, target, PAUSE) for target in targets),
            *((self._talk, visitor, 10 * PAUSE) for visitor in held))]

    def _repeat(self, step, subject, pause):
        """The last step begins after the event."""
        while not self.over.wait(pause):
            step(subject)
        step(subject)

    def _come(self, target):
        began = time.monotonic()
        try:
            with contextlib.closing(Visitor(target)) as visitor:
                self.served[target][visitor.pod] += 1
        except ERRORS as error:
            self.failed.append((time.strftime("%T"), target, error))
        self.waits.append(time.monotonic() - began)

    def _talk(self, visitor):
        try:
            if visitor.client not in self.cut:
                visitor.ask()
        except ERRORS as error:
            self.cut[visitor.client] = (time.strftime("%T"), error)

    def wait_for(self, clients):
        """Waits until each target has served so many more clients."""
        goals = [(pods, pods.total() + clients) for pods in self.served.values()]
        wait_until(lambda: all(pods.total() >= goal for pods, goal in goals), 60,
                   lambda: f"clients are served: {self.failed[-3:]}", every=0.1)

    def __enter__(self):
        # A thread inherits the namespace of the thread that starts it.
        self.net.call(CLIENT, lambda: [thread.start() for thread in self.threads])
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()
