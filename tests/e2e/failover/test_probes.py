# SPDX-License-Identifier: MIT
"""When an ejection is over, one client probes the backend before the others return."""
import contextlib
import socket
import time

import pytest

from lbtest import lane as lanes
from lbtest.daemon import NO_LEASE
from lbtest.nat import many_clients, serve  # pylint: disable=unused-import
from lbtest.nat import BACK, CLIENTS, TO, addr, ask, names, nat_rule
from lbtest.net import BACKEND, CLIENT
from lbtest.process import run, wait_until
from lbtest.scene import abort
from lbtest.takeover import upgraded

EJECTED, RETURNED = "is ejected", "may take flows again"
PASSIVE = {"failures": 3, "window_ms": "10min", "eject_ms": 1000}

pytestmark = pytest.mark.usefixtures("many_clients")


@contextlib.contextmanager
def started(daemon, path, backends, **keys):
    rule = nat_rule(backends, acceleration=path, passive_health=PASSIVE, **keys)
    with daemon({"graft": {"max_flows": 4096, **NO_LEASE}, "workers": 2, "rules": [rule]}) as d:
        lanes.skip_without(path, d)
        yield d


def eject_until_probation(net, d):
    wait_until(lambda: d.count_log(EJECTED) or not ask(net, 8, CLIENTS), 10, "the ejection")
    wait_until(lambda: d.count_log(RETURNED), 10, "the end of the ejection")


@contextlib.contextmanager
def silenced(net):
    """The host of backend 0 seems to be off."""
    run(*net.inside(BACKEND), "nft", "add table ip off; add chain ip off i { type filter hook "
        f"input priority 0; }}; add rule ip off i tcp dport {BACK} drop")
    try:
        yield
    finally:
        run(*net.inside(BACKEND), "nft", "delete table ip off")


def connections(d):
    return d.metric("l4lb_backend_connections_total", backend=addr(0))


def assert_one_of_a_burst_probes(net, d, other):
    """Backend 0 is on probation, and <other> serves."""
    with silenced(net), contextlib.ExitStack() as stack:
        served, probes = other.connections, connections(d)
        began = time.monotonic()
        for source in CLIENTS[:32]:
            client = stack.enter_context(net.call(CLIENT, socket.socket))
            stack.callback(abort, client)
            client.setblocking(False)
            client.bind((source, 0))
            client.connect_ex(TO)
        wait_until(lambda: other.connections - served + connections(d) - probes == 32, 5,
                   "each client has a backend")
        # After eject_ms without a result, the next client probes too.
        assert 1 <= 32 - (other.connections - served) <= 1 + time.monotonic() - began


@pytest.mark.parametrize("path, balance, backup", [
    ("relay", "weighted_round_robin", True), ("nat", "weighted_round_robin", True),
    ("nat", "weighted_round_robin", False), ("nat", "source_hash", False)])
def test_one_client_of_a_burst_waits_for_a_dead_host(net, daemon, serve, path, balance, backup):
    other = serve(1)
    with started(daemon, path, [addr(0), {"addr": addr(1), "backup": backup}], balance=balance,
                 retries="each", timeouts={"connect_ms": "1min"}) as d:
        eject_until_probation(net, d)
        assert_one_of_a_burst_probes(net, d, other)


@pytest.mark.parametrize("path", ["relay", "nat"])
def test_the_probation_outlasts_an_upgrade(net, daemon, serve, path):
    other = serve(1)
    with started(daemon, path, [addr(0), addr(1)], retries="each",
                 timeouts={"connect_ms": "1min"}) as d:
        eject_until_probation(net, d)
        with upgraded(d):
            wait_until(lambda: d.metric("l4lb_backend_health_status", backend=addr(0)), 5,
                       "the next client may probe")
            assert_one_of_a_burst_probes(net, d, other)


@pytest.mark.parametrize("path", ["relay", "nat"])
def test_one_failure_ejects_again_and_one_success_ends_the_probation(net, daemon, serve, path):
    serve(1)
    with started(daemon, path, [addr(0), {"addr": addr(1), "backup": True}], retries=0) as d:
        eject_until_probation(net, d)
        assert names(ask(net)) == ["1"]
        wait_until(lambda: d.count_log("is ejected for 2.0 s: it still fails"), 5, "the ejection")
        serve(0)
        wait_until(lambda: d.count_log(RETURNED) == 2, 10, "the end of the ejection")
        assert names(ask(net)) == ["0"]
        wait_until(lambda: ask(net) and any(
            (f["backend"], f["carrier"]) == (addr(0), path) for f in d.flows()[-1:]), 5,
            "the backend gets clients on the rule's path")
        assert names(ask(net, 10)) == ["0"] * 10
