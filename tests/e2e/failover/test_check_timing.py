# SPDX-License-Identifier: MIT
"""
The intervals of health checks. A busy machine makes checks late and never early, so these tests
assert only how long a pause is at least, and that a check comes long before a pause of an hour.
"""
import contextlib
import threading
import time

import pytest

from lbtest import backends
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.settling import wait_asleep

LISTEN, BACK, API = 7040, 8040, 8045
CHECK = {"protocol": "http", "port": API, "timeout_ms": 5000}
MAIN, BACKUP = f"{BACKEND_ADDR[4]}:{BACK}", f"{BACKEND_ADDR[4]}:{BACK + 1}"


@pytest.fixture
def api(net):
    """Answers checks with the statuses in `story`, whose last one stays. Notes their `times`."""
    def answer(conn, stop):
        backends.read_request(conn)
        server.times.append(time.monotonic())
        status = server.story[min(len(server.times), len(server.story)) - 1]
        conn.sendall(b"HTTP/1.1 %d X\r\n\r\n" % status)
    server = Backend(net, API, answer)
    server.times, server.story = [], [200]
    yield server
    server.close()


def one(check, listed=(MAIN,), **keys):
    return {"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", list(listed),
                           health_check={**CHECK, **check}, **keys)]}


def pauses(api):
    return [1000 * (b - a) for a, b in zip(api.times, api.times[1:])]


def fail_clients_until(net, api, count):
    """Nothing listens on the backend's port, so each client makes the daemon doubt it."""
    def enough():
        with contextlib.suppress(OSError), net.connect(LB_ADDR[4], LISTEN) as client:
            client.recv(1)
        return len(api.times) >= count
    wait_until(enough, 20, f"{count} checks", every=0.01)


@pytest.mark.parametrize("acceleration", ["auto", "relay"])
def test_neither_failing_clients_nor_chance_shorten_the_fast_interval(net, daemon, api,
                                                                      acceleration):
    api.story = [200] + [503, 503, 503, 200] * 3
    check = {"interval_ms": 150, "fast_interval_ms": 150, "fall": 4}
    with daemon(one(check, retries=0, acceleration=acceleration)) as d:
        fail_clients_until(net, api, 10)
        assert not d.count_log("is down")
    assert min(pauses(api)[1:]) >= 148, pauses(api)


def test_a_failed_client_and_a_failed_check_bring_the_fast_interval(net, daemon, api):
    api.story = [200, 503]
    with daemon(one({"interval_ms": "1h", "fast_interval_ms": 100}, retries=0)) as d:
        fail_clients_until(net, api, 2)
        wait_status(d, 0, 10)
    assert len(api.times) == 4 and min(pauses(api)) >= 98, pauses(api)


def test_a_backend_that_stays_down_is_checked_once_per_interval(net, daemon, api):
    api.story = [503]
    with daemon(one({"interval_ms": 300, "rise": 10, "fall": 10})):
        fail_clients_until(net, api, 4)
    assert min(pauses(api)) >= 268, pauses(api)


def test_a_backend_that_is_down_has_an_interval_of_its_own(daemon, api):
    api.story = [503, 503, 503, 200]
    check = {"interval_ms": "1h", "down_interval_ms": 200, "fast_interval_ms": 10, "rise": 3}
    with daemon(one(check)) as d:
        wait_until(lambda: d.count_log("is up again"), 10, "the backend is up")
    assert len(api.times) == 6 and min(pauses(api)[1:3]) >= 198, pauses(api)


def test_a_client_that_fails_during_a_check_brings_the_fast_interval(net, daemon, api):
    """That check may have begun while the backend still worked."""
    def answers_late(conn, stop):
        failed.wait(60)
        answer(conn, stop)
    failed = threading.Event()
    answer, api.serve, api.story = api.serve, answers_late, [200, 503]
    check = {"interval_ms": "1h", "fast_interval_ms": 10, "timeout_ms": "1min"}
    with daemon(one(check, retries=0, acceleration="relay")) as d:
        wait_until(lambda: api.connections, 5, "the check has begun")
        fail_clients_until(net, api, 0)
        wait_asleep(d.pid)
        failed.set()
        wait_status(d, 0, 5)


def test_a_client_waits_for_fast_checks_and_gets_the_backup(net, daemon, api):
    api.story = [200, 503]
    backup = Backend(net, BACK + 1, lambda conn, stop: conn.sendall(b"backup"))
    listed = [MAIN, {"addr": BACKUP, "backup": True, "check": {"enabled": False}}]
    with daemon(one({"interval_ms": "1h", "fast_interval_ms": 200}, listed, retries=0)) as d:
        with net.connect(LB_ADDR[4], LISTEN) as client:
            assert client.recv(9) == b"backup"
        assert d.count_log(f"backend {MAIN} is down") == 1
    backup.close()
