# SPDX-License-Identifier: MIT
"""
Health checks with `protocol: mysql` and `pgsql` of real MariaDB and PostgreSQL servers. They cause
no error and no log line there, and report why a database refuses clients.
"""
import contextlib
import re
import signal
import socket

import pytest

from lbtest import databases
from lbtest.backends import wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 6990, 7990
CHECK = {"enabled": True, "interval_ms": 20, "timeout_ms": 5000, "rise": 1, "fall": 1}
ENOUGH = 40  # checks
# The daemon's addresses, as the backends see them.
OURS = ("10.81.1.1", "fd81:1::1")


@pytest.fixture
def spawn(net, folder):
    return lambda name, *command: net.start(BACKEND, name, command, folder)


def rules(protocol, kinds):
    """{name: (address, keys of the rule, keys of its check)}"""
    return {"acceleration": "relay",
            "rules": [rule(name, f"{LB_ADDR[4]}:{LISTEN + i}", [f"{addr}:{BACK}"],
                           **keys, health_check={**CHECK, "protocol": protocol, **check})
                      for i, (name, (addr, keys, check)) in enumerate(kinds.items())]}


def run_checks(d, count=ENOUGH):
    """Waits until every rule has made <count> checks. None may have failed."""
    for r in [labels for name, labels in d.metrics() if name == "l4lb_backend_health_checks_total"]:
        wait_until(lambda r=dict(r): d.metric("l4lb_backend_health_checks_total", **r) >= count, 30,
                   f"{r}: checks\n{d.log[-2000:]}")
    assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log


# --- MariaDB --------------------------------------------------------------------------------------

def login(net, side, *words, addr=BACKEND_ADDR[4], user="tester"):
    """Logs in with MariaDB's own client and returns what it prints."""
    done = run(*net.inside(side), "mariadb", "--no-defaults", "-h", addr, "-P", BACK, "-u", user,
               "-N", "-e", *(words or ["select 1"]), check=False)
    return done.stdout + done.stderr


@pytest.fixture
def mariadb(spawn):
    with databases.mariadb(spawn, f"--port={BACK}", "--bind-address=*", "--max-connect-errors=5",
                           "--proxy-protocol-networks=*", "--connect-timeout=600",
                           sql=["CREATE USER layer4_lb@'%'"], clients=OURS) as server:
        yield server


def test_mariadb_counts_no_check_as_an_error(net, daemon, mariadb):
    v4, v6 = BACKEND_ADDR[4], f"[{BACKEND_ADDR[6]}]"
    proxy = {"send_proxy": True}
    d = daemon(rules("mysql", {
        "v4": (v4, {}, {}), "v6": (v6, {}, {}),
        "v1": (v4, {"proxy_protocol": "v1"}, proxy), "v2": (v4, {"proxy_protocol": "v2"}, proxy),
    })).start()
    run_checks(d)
    assert login(net, BACKEND, "show global status like 'aborted%'", addr="127.0.0.1").split() == [
        "Aborted_clients", "0", "Aborted_connects", "0", "Aborted_connects_preauth", "0"]
    assert not re.findall(r"\[Warning\] A.*", mariadb.stderr)
    d.stop()


def test_mariadb_does_not_block_checks_without_an_account(net, daemon, mariadb):
    d = daemon(rules("mysql", {"r": (BACKEND_ADDR[4], {}, {"user": "nobody"})})).start()
    run_checks(d)
    assert login(net, LB) == "1\n"
    assert mariadb.stderr.count("Access denied for user 'nobody'") == 1
    assert d.count_log("CREATE USER 'nobody'@'%';") == 1
    assert "Aborted connection" not in mariadb.stderr
    d.stop()


def test_mariadb_that_refuses_clients_is_down_with_its_own_error(net, daemon, mariadb):
    d = daemon(rules("mysql", {"r": (BACKEND_ADDR[4], {}, {})})).start()
    run_checks(d, 1)
    login(net, BACKEND, "set global max_connections = 10", addr="127.0.0.1")
    with contextlib.ExitStack() as held:
        # These connections come from an address that MariaDB never blocks.
        for _ in range(12):
            held.enter_context(net.call(BACKEND, socket.create_connection, ("127.0.0.1", BACK)))
        wait_status(d, 0, 20)
    wait_status(d, 1, 20)
    assert "is down: error 1040: Too many connections (1 in a row)" in d.log
    d.stop()

    # A check that leaves after the greeting makes MariaDB block the load balancer's host.
    d = daemon(rules("tcp", {"r": (BACKEND_ADDR[4], {}, {"expect_pattern": "."})})).start()
    wait_until(lambda: "is blocked" in login(net, LB), 30, "MariaDB blocks the host", every=0.2)
    assert d.metric("l4lb_backend_health_status") == 1
    d.stop()
    d = daemon(rules("mysql", {"r": (BACKEND_ADDR[4], {}, {})})).start()
    wait_status(d, 0, 20)
    told = f"is down: error 1129: Host '{OURS[0]}' is blocked because of many conn"
    wait_until(lambda: told in d.log, 5, lambda: d.log)
    login(net, BACKEND, "flush hosts", addr="127.0.0.1")
    wait_status(d, 1, 20)
    d.stop()


# --- PostgreSQL -----------------------------------------------------------------------------------

@pytest.fixture
def postgres(net, spawn):
    hba = "host all asked all scram-sha-256\nhost all all all trust\n"
    with databases.postgres(spawn, hba, listen_addresses="*", port=BACK,
                            max_connections=20) as server:
        run(*net.inside(BACKEND), "psql", "-h", "127.0.0.1", "-p", BACK, "-U", "tester", "postgres",
            "-c", "create role layer4_lb login")
        yield server


def session():
    """A PostgreSQL session that stays open."""
    conn = socket.create_connection((BACKEND_ADDR[4], BACK), 20)
    conn.sendall(b"\0\0\0\x27\0\3\0\0user\0tester\0database\0postgres\0\0")
    got = b""
    while not got.endswith(b"Z\0\0\0\5I"):
        more = conn.recv(4096)
        assert more, got
        got += more
    return conn


def test_postgresql_logs_no_line_for_a_plain_check(daemon, postgres):
    begin = len(postgres.stderr)
    d = daemon(rules("tcp", {"r": (BACKEND_ADDR[4], {}, {})})).start()
    run_checks(d)
    assert postgres.stderr[begin:] == ""
    d.stop()


def test_postgresql_logs_no_line_for_a_login(daemon, postgres):
    begin = len(postgres.stderr)
    d = daemon(rules("pgsql", {
        "v4": (BACKEND_ADDR[4], {}, {}), "v6": (f"[{BACKEND_ADDR[6]}]", {}, {}),
        "asked": (BACKEND_ADDR[4], {}, {"user": "asked"}),  # a user that the server does not have
    })).start()
    run_checks(d)
    assert postgres.stderr[begin:] == ""
    d.stop()


def test_postgresql_that_refuses_clients_is_down_with_its_own_error(net, daemon, postgres):
    d = daemon(rules("pgsql", {"r": (BACKEND_ADDR[4], {}, {})})).start()
    run_checks(d, 1)
    with contextlib.ExitStack() as held:
        # The last three of twenty are for superusers.
        for _ in range(17):
            held.enter_context(net.call(BACKEND, session))
        wait_status(d, 0, 20)
    wait_status(d, 1, 20)
    assert re.search(r"is down: error 53300: \w.* \(1 in a row\)", d.log), d.log

    # A server that shuts down waits for its last session, and refuses new ones until then.
    with net.call(BACKEND, session):
        postgres.signal(signal.SIGTERM)
        wait_status(d, 0, 20)
        told = "is down: error 57P03: the database system is shutting down (1 in"
        wait_until(lambda: told in d.log, 5, lambda: d.log)
    d.stop()
