# SPDX-License-Identifier: MIT
"""What the tests of bans share: a client to ban, and a daemon that serves it."""
import pytest

from . import clients
from .daemon import rule
from .lane import RELAY
from .net import BACKEND_ADDR, CLIENT, LB_ADDR

LISTEN, BACK = 7470, 8470
FOE = {4: "10.81.0.77", 6: "fd81::77"}


@pytest.fixture(autouse=True)
def foe(net):
    """A second address of the client's host, for IPv4 and IPv6. For a test file to import."""
    with clients.address(net, CLIENT, FOE[4]), clients.address(net, CLIENT, FOE[6]):
        yield FOE


def at(family=4, number=0):
    return LB_ADDR[family], LISTEN + number


def back(family=4):
    return BACKEND_ADDR[family], BACK


def one(name="r", number=0, family=4, acceleration=RELAY, **keys):
    host = f"[{LB_ADDR[6]}]" if family == 6 else LB_ADDR[4]
    return rule(name, f"{host}:{LISTEN + number}", [clients.backend_addr(BACK, family)],
                acceleration=acceleration, **keys)


def config(*rules, **top):
    return {"graft": {"max_flows": 256, "lease_ms": 0}, "rules": list(rules), **top}


def listed(d, *options):
    """[(prefix, rule)] of `lbctl bans`."""
    return [(ban["prefix"], ban["rule"]) for ban in d.ctl("bans", *options)["bans"]]


def owners(d, *options):
    """The owner of each ban in `lbctl bans`."""
    return [ban["by"] for ban in d.ctl("bans", *options)["bans"]]
