# SPDX-License-Identifier: MIT
"""A daemon with one rule that grafts flows of plain sockets. A test file imports `site`."""
import pytest

from . import graft, lane as lanes
from .daemon import rule
from .net import BACKEND_ADDR, LB_ADDR

LISTEN, BACK = 6920, 7920


def at(family, port, addr):
    return f"[{addr[family]}]:{port}" if family == 6 else f"{addr[family]}:{port}"


def rules(family=4, acceleration="graft", **keys):
    return [rule("r", at(family, LISTEN, LB_ADDR), [at(family, BACK, BACKEND_ADDR)],
                 acceleration=acceleration, **keys)]


@pytest.fixture
def site(daemon):
    """site(family, config keys, rule keys) starts a daemon and returns a graft.Site for flows."""
    made = []

    def make(family=4, config=None, **keys):
        d = daemon({"graft": {"max_flows": 256}, **(config or {}),
                    "rules": rules(family, **keys)}).start()
        lanes.skip_without(lanes.GRAFT, d)
        made.append(graft.Site(d, (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], BACK)))
        return made[-1]
    yield make
    for s in made:
        s.close()
