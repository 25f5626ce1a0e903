# SPDX-License-Identifier: MIT
"""Fixtures for tests of one rule that terminates TLS, with backends in Python."""
import ssl

import pytest

from . import tls
from .backends import Backend
from .certs import Authority
from .daemon import rule
from .net import BACKEND_ADDR, LB_ADDR

LISTEN, BACK = 6960, 7960
AT = (LB_ADDR[4], LISTEN)


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def pair(ca):
    return ca.issue("app.example", "*.app.example")


@pytest.fixture
def serve(net):
    """serve(kind) starts a backend; backends.py has the kinds."""
    made = []

    def make(kind):
        made.append(Backend(net, BACK, kind))
        return made[-1]
    yield make
    for b in made:
        b.close()


@pytest.fixture
def echo(serve):
    return serve(tls.echo)


@pytest.fixture
def start(daemon, pair):
    """
    start(tls keys, wrap, **keys of the rule) starts a daemon with one rule for TLS clients. Its
    flows take relay in any case, so by default it loads no other path.
    """
    def make(keys=None, wrap=(), **more):
        return daemon({"workers": 2, "acceleration": "relay", "rules": [rule(
            "r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
            tls={"enabled": True, **pair.config(), **(keys or {})}, **more)]}, wrap=wrap).start()
    return make


def ping(c, text=b"ping"):
    """Sends <text> and expects it back."""
    c.sendall(text)
    expect(c, text)


def expect(c, text):
    got = b""
    while len(got) < len(text):
        more = c.recv(len(text) - len(got))
        assert more, f"closed after {got!r}"
        got += more
    assert got == text


def refused(net, context, **options):
    """
    Fails unless the handshake is refused; returns the client's error. A TLS 1.3 client may get it
    only when it reads.
    """
    with pytest.raises((ssl.SSLError, ConnectionError)) as raised:
        with tls.connect(net, AT, context, **options) as c:
            assert c.recv(1) == b"", "it was answered"
            raise ConnectionError("closed")
    return str(raised.value)


class Recorder:
    """A kind of backend that records the bytes it receives and how the connection ends."""

    def __init__(self):
        self.heard, self.end = b"", None

    def __call__(self, conn, stop):
        try:
            while True:
                got = conn.recv(65536)
                if not got:
                    self.end = "fin"
                    return
                self.heard += got
        except ConnectionResetError:
            self.end = "rst"
