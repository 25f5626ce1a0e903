# SPDX-License-Identifier: MIT
"""passive_health: backends that fail under traffic are ejected for a while, never all of them."""
import contextlib
import socket
import time

import pytest

from lbtest import backends, clients, graft, lane as lanes
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 7090, 8090
EJECT = 3000  # ms
PASSIVE = {"enabled": True, "failures": 3, "window_ms": 5000, "eject_ms": EJECT,
           "max_ejected_percent": 50}
# Each client address counts once. With two or four backends in turn, each backend gets all seven.
CLIENTS = [f"10.81.0.{100 + i}" for i in range(7)]


def addr(number=0):
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


def config(count, passive=None, family=4, **keys):
    listen = f"[{LB_ADDR[6]}]:{LISTEN}" if family == 6 else f"{LB_ADDR[4]}:{LISTEN}"
    return {"rules": [rule("r", listen, [addr(i) for i in range(count)],
                           passive_health=passive or PASSIVE, acceleration="relay", **keys)]}


def speaks(conn, stop):
    conn.recv(100)
    conn.sendall(str(conn.getsockname()[1]).encode())


def resets_when_asked(conn, stop):
    conn.recv(100)
    backends.resets(conn, stop)


def closes_on_nonsense(conn, stop):
    """Closes without reading everything, as many servers do; the client sees that as a reset."""
    conn.recv(4)


@pytest.fixture(scope="module", autouse=True)
def addresses(net):
    with contextlib.ExitStack() as stack:
        for a in CLIENTS:
            stack.enter_context(clients.address(net, CLIENT, a))
        yield


@pytest.fixture
def serve(net):
    made = []

    def make(number, kind):
        made.append(Backend(net, BACK + number, kind))
        return made[-1]
    yield make
    for b in made:
        b.close()


def ask(net, count, sources=CLIENTS, to=LB_ADDR[4], words=b"?"):
    """How many clients each backend answered; "" counts those that were reset."""
    got = {}

    def all_of_them():
        for i in range(count):
            try:
                with socket.create_connection((to, LISTEN), 5,
                                              (sources[i % len(sources)], 0)) as c:
                    c.sendall(words)
                    who = c.recv(100).decode()
            except ConnectionResetError:
                who = ""
            got[who] = got.get(who, 0) + 1
    net.call(CLIENT, all_of_them)
    return got


def test_a_backend_that_resets_its_flows_is_ejected_for_longer_each_time(net, daemon, serve):
    serve(0, speaks)
    bad = serve(1, resets_when_asked)
    d = daemon(config(2)).start()
    assert ask(net, 6) == {str(BACK): 3, "": 3}
    wait_status(d, 0, 5, backend=addr(1))
    begin = time.monotonic()
    assert ask(net, 20) == {str(BACK): 20}
    wait_status(d, 1, 5, backend=addr(1))
    assert time.monotonic() - begin < EJECT / 1000 + 1.5
    # Now one client at a time probes the backend, until three of them have been reset.
    for source in CLIENTS[:3]:
        wait_until(lambda source=source: "" in ask(net, 1, [source]), 5, "a probe")
    wait_until(lambda: d.count_log(" is ejected for ") == 2, 5, "the second ejection")
    bad.serve = speaks
    wait_status(d, 1, 15, backend=addr(1))
    wait_until(lambda: ask(net, 8).get(str(BACK + 1), 0) > 1, 5, "the probe has passed")
    assert ask(net, 20) == {str(BACK): 10, str(BACK + 1): 10}
    outs = [line for line in d.log.splitlines() if " is ejected for " in line]
    assert [line.split(" is ejected for ")[1].split(":")[0] for line in outs] == ["3.0 s", "6.0 s"]
    assert d.count_log("may take flows again; 2 of 2 take flows") == 2
    d.stop()


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("failures", [1, 3])
def test_a_single_client_cannot_get_a_backend_ejected(net, daemon, serve, family, failures):
    """A single client: one IPv4 address, or any number of addresses in one IPv6 /64."""
    for i in range(2):
        serve(i, closes_on_nonsense)
    sources = [CLIENT_ADDR[4]] if family == 4 else [f"fd81::{i}:0:0:99" for i in range(1, 8)]
    with contextlib.ExitStack() as stack:
        for s in sources if family == 6 else ():
            stack.enter_context(clients.address(net, CLIENT, s))
        d = daemon(config(2, {**PASSIVE, "failures": failures}, family)).start()
        assert ask(net, 40, sources, LB_ADDR[family], b"nonsense") == {"": 40}
        time.sleep(0.3)
        assert d.count_log(" is ejected for ") == 0
        assert d.metric("l4lb_backend_health_status") == 2
        d.stop()


def test_failed_connects_eject_a_backend_and_no_client_notices(net, daemon, serve):
    serve(0, speaks)  # nothing listens at the other backend's port
    d = daemon(config(2, {**PASSIVE, "eject_ms": 60000})).start()
    assert ask(net, 20) == {str(BACK): 20}
    wait_status(d, 0, 5, backend=addr(1))
    # Until the health thread has run, every client may still try the failing backend.
    failed = d.metric("l4lb_backend_connect_failures_total", backend=addr(1))
    assert 3 <= failed <= 20
    assert ask(net, 20) == {str(BACK): 20}
    assert d.metric("l4lb_backend_connect_failures_total", backend=addr(1)) == failed
    d.stop()


def test_connect_timeouts_eject_a_backend(net, daemon, serve):
    serve(0, speaks)
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {BACK + 1} drop; }}"
    with net.nft(BACKEND, hole):
        d = daemon(config(2, timeouts={"connect_ms": 500})).start()
        assert ask(net, 8) == {str(BACK): 8}
        wait_status(d, 0, 5, backend=addr(1))
        d.stop()


@pytest.mark.parametrize("carrier", ["relay", "sockmap"])
@pytest.mark.parametrize(("sources", "dropped", "ejects"), [
    (CLIENTS[:1] * 3, "", True), (CLIENTS[:3], "tcp flags psh", True),
    (CLIENTS[:1] * 3, "tcp flags psh", False)], ids=["dead host", "three clients", "one client"])
def test_unacknowledged_data_ejects_a_backend_unless_one_client_causes_it(net, daemon, request,
                                                                          carrier, sources, dropped,
                                                                          ejects):
    c = config(1)
    c["rules"][0].update(acceleration=carrier,
                         backends=[addr(0), {"addr": addr(1), "backup": True}])
    d = daemon(c).start()
    lanes.skip_without(carrier, d)
    site = graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK))
    request.addfinalizer(site.close)
    flows = []
    for source in sources:
        site.source = source
        flows += site.open_busy(1)
    deaf = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} {dropped} drop; }}"
    with net.nft(BACKEND, deaf):
        for f in flows:
            f.client.sendall(b"hello")
        if ejects:
            wait_status(d, 0, 10, backend=addr(0))
        else:
            wait_until(lambda: run(*net.inside(LB), "ss", "-Htni", f"dport = {BACK}")
                       .stdout.count("backoff:4") == 3, 20, "four timeouts", every=0.2)
            assert not d.count_log("is ejected")
    # The flows stay open: an ejection does not cut existing connections.
    for f in flows:
        assert f.server.recv(5) == b"hello"
        f.up += 5
        f.close()
    assert {x["reason"] for x in d.wait_flows(3)} == {"done"}
    d.stop()


def test_ejections_stop_at_the_configured_share_and_before_the_last_backend(net, daemon, serve):
    for i in range(4):
        serve(i, resets_when_asked)
    d = daemon(config(4, passive={**PASSIVE, "eject_ms": 60000})).start()
    assert ask(net, 60) == {"": 60}
    wait_status(d, 2, 5)
    time.sleep(0.2)
    assert d.metric("l4lb_backend_health_status") == 2
    d.stop()
    d = daemon(config(1, passive={**PASSIVE, "max_ejected_percent": 100})).start()
    assert ask(net, 20) == {"": 20}
    time.sleep(0.2)
    assert d.metric("l4lb_backend_health_status") == 1
    d.stop()


def test_a_reset_after_an_answer_does_not_count_as_failure(net, daemon, serve):
    def answers_then_resets(conn, stop):
        speaks(conn, stop)
        conn.recv(100)
        backends.resets(conn, stop)
    serve(0, answers_then_resets)
    serve(1, answers_then_resets)
    d = daemon(config(2)).start()
    ask(net, 20)
    time.sleep(0.2)
    assert d.metric("l4lb_backend_health_status") == 2
    d.stop()


def test_a_backend_returns_only_when_its_health_check_agrees(net, daemon, serve):
    check = {"enabled": True, "interval_ms": 100, "timeout_ms": 3000, "protocol": "http", "port":
             BACK + 9}
    health = serve(9, backends.good)
    serve(0, speaks)
    serve(1, resets_when_asked)
    d = daemon(config(2, health_check=check)).start()
    assert ask(net, 6) == {str(BACK): 3, "": 3}
    wait_status(d, 0, 5, backend=addr(1))
    health.serve = backends.resets
    wait_status(d, 0, 5, backend=addr(0))
    # The ejection is over, but the health checks still fail.
    time.sleep(EJECT / 1000 + 0.3)
    assert d.metric("l4lb_backend_health_status") == 0
    health.serve = backends.good
    wait_status(d, 2, 5)
    d.stop()
