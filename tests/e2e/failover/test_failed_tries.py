# SPDX-License-Identifier: MIT
"""
Backends that cannot be connected to: both logs name each of them, and why. The client is served by
the next backend, or refused when all have failed. Many failures take one line a minute.
"""

import pytest

from lbtest.backends import Backend
from lbtest.daemon import ACCEPTED, NO_LEASE, rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.talk import Talk

LISTEN, BACK = 6990, 7990
AT = (LB_ADDR[4], LISTEN)
GOOD = (BACKEND_ADDR[4], BACK)
REFUSES, SILENT = (f"{BACKEND_ADDR[4]}:{BACK + n}" for n in (1, 2))
AWAY = "10.99.0.1:80"
FAILURES = {f"{REFUSES}:refused", f"{SILENT}:timeout", f"{AWAY}:unreachable"}
SAYS = {REFUSES: "Connection refused", SILENT: "Connection timed out", AWAY: "No route to host"}


@pytest.fixture
def bad(net):
    """Makes SILENT drop packets, and AWAY unreachable."""
    net.ip(LB, "route add unreachable 10.99.0.0/24")
    with net.nft(BACKEND, f"chain c {{ type filter hook input priority 0; tcp dport {BACK + 2} "
                          "drop; }"):
        yield
    net.ip(LB, "route del unreachable 10.99.0.0/24")


def wait_carrier(d, talk, carrier):
    def has_it():
        talk.exchange(1)
        return d.live_flows("--client", "%s:%d" % talk.client.getsockname(), "--carrier", carrier)
    wait_until(has_it, 5, f"the flow is on {carrier}", 0.05)


@pytest.mark.parametrize("acceleration", ["relay", "sockmap", "graft"])
def test_both_logs_name_each_backend_that_failed(net, daemon, bad, acceleration):
    backends = ["%s:%d" % GOOD, REFUSES, SILENT, AWAY]
    keys = {**ACCEPTED, "acceleration": acceleration, "retries": 3,
            "timeouts": {"connect_ms": 700}}
    with daemon({"rules": [rule("r", "%s:%d" % AT, backends, **keys)]}) as d:
        for _ in backends:
            with Talk(net, AT, GOOD) as talk:
                talk.exchange(100000)
                wait_carrier(d, talk, acceleration)
                talk.finish()
        flows = d.wait_flows(len(backends))
        for f in flows:
            failed = f["failed"].split(",") if "failed" in f else []
            assert len(failed) == int(f["tries"]) - 1 and set(failed) <= FAILURES, f
            assert (f["reason"], f["carrier"]) == ("done", acceleration), f
        assert {x for f in flows for x in f.get("failed", "").split(",") if x} == FAILURES, flows
        for backend, cause in SAYS.items():
            assert d.count_log(f"rule r: cannot connect to backend {backend}: {cause}") == 1, d.log


def refused(net):
    """The client of a rule without a working backend gets a reset."""
    try:
        with net.connect(*AT) as c:
            return not c.recv(1)
    except ConnectionResetError:
        return True


def test_hundreds_of_refused_clients_fill_no_log(net, daemon):
    with daemon({"rules": [rule("r", "%s:%d" % AT, [REFUSES], acceleration="relay",
                                retries=0)]}) as d:
        for _ in range(300):
            assert refused(net)
        for f in d.wait_flows(300):
            assert (f["reason"], f["failed"]) == ("connect_failed", f"{REFUSES}:refused"), f
        assert d.count_log("cannot connect") == 1, d.log


def test_a_backend_without_tls_is_named(net, daemon):
    def plain(conn, stop):
        conn.recv(1000)
        conn.sendall(b"this is no TLS")

    backend = Backend(net, BACK, plain)
    with daemon({"rules": [rule("r", "%s:%d" % AT, ["%s:%d" % GOOD], retries=0,
                                backend_tls={"enabled": True, "ignore_verify": True})]}) as d:
        assert refused(net)
        line = d.wait_flows(1)[0]
        assert (line["reason"], line["failed"]) == \
            ("backend_tls_failed", "%s:%d:tls" % GOOD), line
        assert d.count_log("rule r: no TLS connection to backend %s:%d: " % GOOD) == 1, d.log
    backend.close()


def test_the_log_names_a_backend_that_refuses_connections_of_the_kernel(net, daemon):
    once = rule("r", "%s:%d" % AT, [REFUSES], acceleration="nat", retries=0)
    with daemon({"graft": NO_LEASE, "rules": [once]}) as d:
        for _ in range(3):
            with pytest.raises(ConnectionRefusedError):
                net.connect(*AT)
        for f in d.wait_flows(3):
            assert (f["reason"], f["failed"]) == ("connect_failed", f"{REFUSES}:refused"), f
        wait_until(lambda: d.count_log(f"cannot connect to backend {REFUSES}: ") == 1, 3,
                   "the log names the backend")
