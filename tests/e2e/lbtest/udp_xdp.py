# SPDX-License-Identifier: MIT
"""UDP with `graft: {hook: xdp}`. A test file imports the three fixtures at the end."""
import contextlib
import fcntl
import termios

import pytest

from . import udp as udps
from . import xdp as xdps
from .daemon import Daemon, rule
from .grafting import LISTEN, PORT, endpoint
from .net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from .process import wait_until
from .talk import Talk

_FRONT, _BACK = (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], PORT)


def _is_acknowledged(sock):
    return not any(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))


class Opener:
    """
    Most UDP flows cannot try a pair of interfaces. So the daemon also gets a TCP flow, which opens
    the pairs and is silent afterwards. All that XDP counts later is UDP.
    """

    def __init__(self, enter):
        self._enter, self._talk, self._counted = enter, None, 0

    @staticmethod
    def configure(config):
        config["graft"] = {**xdps.HOOK, **config.get("graft", {})}
        config["rules"].append(rule("opener", endpoint(*_FRONT), [endpoint(*_BACK)],
                                    acceleration=udps.GRAFT, timeouts={"drain_ms": 100}))
        return config

    def open_pairs(self, daemon):
        talk = self._talk = self._talk or self._enter(Talk(daemon.net, _FRONT, _BACK))
        xdps.warm(daemon, lambda: talk.exchange(1000))
        wait_until(lambda: _is_acknowledged(talk.client) and _is_acknowledged(talk.server),
                   udps.WAIT, "the TCP flow is silent")
        self._counted = xdps.packets(daemon)

    def datagrams(self, daemon):
        """How many XDP has forwarded since open_pairs()."""
        return xdps.packets(daemon) - self._counted


class Site(udps.Site):
    def __init__(self, net, make_daemon, path):
        one_armed = {"sides": (CLIENT, BACKEND)} if net.shape == xdps.SWITCH else {}
        super().__init__(net, make_daemon, path, **one_armed)
        self.opener = Opener(self.enter)

    def config(self, *rules, **top):
        return Opener.configure(super().config(*rules, **top))

    def start(self, *rules, wrap=(), **top):
        super().start(*rules, wrap=wrap, **top)
        if self.config()["graft"]["hook"] == "xdp":
            self.open_pairs()
        return self.daemon

    def open_pairs(self):
        self.opener.open_pairs(self.daemon)

    def datagrams_at_xdp(self):
        return self.opener.datagrams(self.daemon)

    def check_at_xdp(self, client):
        """Waits until XDP forwards 8 questions of <client> in a row, and their echoes."""
        def all_at_xdp():
            before = self.datagrams_at_xdp()
            for _ in range(8):
                client.ask()
            return self.datagrams_at_xdp() - before == 16
        wait_until(all_at_xdp, 20, lambda: f"XDP has it: {xdps.describe(self.daemon)}")


@pytest.fixture(name="net")
def own_net(request, ready_to_test):
    """`parametrize("net", .., indirect=True)` selects its shape."""
    with contextlib.closing(xdps.XdpNet(getattr(request, "param", xdps.DIRECT))) as made:
        yield made


@pytest.fixture(name="udp_path")
def on_graft():
    return udps.GRAFT


@pytest.fixture(name="udp")
def at_xdp(udp_path, daemon, net):
    """A Site. XDP must have forwarded datagrams when the test ends."""
    with contextlib.closing(Site(net, daemon, udp_path)) as site:
        yield site
        if site.daemon in Daemon.live:
            assert site.datagrams_at_xdp() > 0, xdps.describe(site.daemon)
            site.daemon.stop()
