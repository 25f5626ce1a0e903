# SPDX-License-Identifier: MIT
"""
What real databases and poolers think of a check's user, password, TLS and role, and what the check
makes of it. A case is the keys of a check, and the cause of its failure or ALIVE.
"""
import contextlib
import os
import re
import shutil
import signal
import socket
import ssl
import threading
from pathlib import Path

import pytest

from lbtest import databases
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 23400, 7995
CHECK = {"enabled": True, "interval_ms": 600000, "timeout_ms": 20000, "rise": 1, "fall": 1}
ALIVE = None
SECRET, WRONG = {"password": "secret"}, {"password": "wrong"}
PRIMARY, REPLICA = {"role": "primary"}, {"role": "replica"}
OURS = ["10.81.1.1"]  # the daemon's address, as the backends see it


@pytest.fixture
def spawn(net, folder):
    return lambda name, *command: net.start(BACKEND, name, command, folder)


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path)


def tls(ca, name="db.example"):
    return {"tls": True, "tls_settings": {"ca": str(ca.cert), "name": name}}


def one(check):
    return {"acceleration": "relay",
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                           health_check=check)]}


@pytest.fixture
def judge(daemon):
    """Checks each case once, and compares the results."""
    def judged(protocol, cases, port=BACK):
        d = daemon({"acceleration": "relay", "rules": [
            rule(f"r{i}", f"{LB_ADDR[4]}:{LISTEN + i}", [f"{BACKEND_ADDR[4]}:{port}"],
                 health_check={**CHECK, "protocol": protocol, "user": user, **keys})
            for i, (user, keys, _) in enumerate(cases)]}).start()
        wait_until(lambda: all(value >= 1 for (name, _), value in d.metrics().items()
                               if name == "l4lb_backend_health_checks_total"), 60, lambda: d.log,
                   every=0.1)
        d.stop()
        wrong = []
        for i, (user, keys, cause) in enumerate(cases):
            changes = re.findall(rf"rule r{i}: backend \S+ is (down: .*|up.*)", d.log)
            # With a role, a backend is not up before its first check.
            logged = "up; 1 of 1" if cause is ALIVE and "role" in keys else cause
            if len(changes) != (logged is not ALIVE) or (changes and logged not in changes[0]):
                wrong.append(f"{user} {keys}: wanted {cause}, got {changes}")
        assert not wrong, "\n".join(wrong)
        assert "secret" not in d.log
    return judged


# --- MySQL and MariaDB ----------------------------------------------------------------------------

def ask(net, sql):
    return run(*net.inside(BACKEND), "mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", BACK,
               "-u", "tester", "--ssl", "-Ne", sql).stdout.split()


def tls_options(ca, folder):
    pair = ca.issue("db.example")
    for source in (pair.cert, pair.key):
        os.chmod(shutil.copy(source, folder), 0o644)
    return [f"--ssl-cert={folder / Path(pair.cert).name}",
            f"--ssl-key={folder / Path(pair.key).name}"]


def assert_no_errors_counted(net):
    """The server knows our address, and has seen no broken login and no broken session."""
    assert ask(net, "select ip, sum_connect_errors, count_handshake_errors "
                    "from performance_schema.host_cache") == [*OURS, "0", "0"]
    assert ask(net, "show global status like 'Aborted_clients'")[1] == "0"


# MySQL draws one of three login methods for each, and MariaDB that of one of its accounts.
STRANGERS = [(f"unknown{i}", {}, ALIVE) for i in range(20)]


def test_mysql(net, spawn, judge, ca):
    accounts = ["layer4_lb", "cached identified by 'secret'", "sealed identified by 'secret'",
                "sha identified with sha256_password by 'secret'", "locked account lock",
                "expired password expire", "spent with max_connections_per_hour 1",
                "quiet with max_queries_per_hour 1", "demanding require ssl",
                "blocked identified by 'secret' failed_login_attempts 1 password_lock_time 1"]
    strict = "strict identified by 'secret' failed_login_attempts 1 password_lock_time 1"
    with databases.data_folder() as files, databases.mysql(
            spawn, f"--port={BACK}", "--max-connect-errors=1", *tls_options(ca, files),
            sql=[f"create user {x}" for x in (*accounts, strict)], clients=OURS):
        judge("mysql", [
            *STRANGERS, *((x.split()[0], {}, ALIVE) for x in accounts),
            ("cached", SECRET, ALIVE), ("sha", SECRET, ALIVE),
            ("sealed", {**SECRET, **tls(ca)}, ALIVE), ("sha", {**SECRET, **tls(ca)}, ALIVE),
            ("cached", WRONG, "error 1045"), ("sha", WRONG, "error 1045"),
            ("strict", {**SECRET, **tls(ca, "other.example")}, "TLS: hostname mismatch"),
            ("cached", {**SECRET, **PRIMARY}, ALIVE), ("layer4_lb", REPLICA, "role is primary"),
            ("cached", PRIMARY, "cannot be seen: error 1045"),
            ("locked", {"query": "DO 1"}, "the query was not run: error 3118")])
        assert_no_errors_counted(net)

        ask(net, "set global read_only = on, global require_secure_transport = on")
        judge("mysql", [("layer4_lb", {}, ALIVE), ("cached", SECRET, "error 3159"),
                        ("cached", {**SECRET, **tls(ca)}, ALIVE),  # from the server's cache now
                        ("strict", {**SECRET, **tls(ca)}, ALIVE),  # not locked by the mismatch
                        ("layer4_lb", {**tls(ca), **REPLICA}, ALIVE),
                        ("layer4_lb", {**tls(ca), **PRIMARY}, "role is replica")])
        ask(net, "set global offline_mode = on, global require_secure_transport = off")
        judge("mysql", [("layer4_lb", {}, "error 3032"), ("cached", SECRET, "error 3032")])
        assert_no_errors_counted(net)


def test_mariadb(net, spawn, judge, ca):
    accounts = ["layer4_lb", "native identified by 'secret'", "locked account lock",
                "curve identified via ed25519 using password('secret')",
                "either identified via ed25519 using password('other') "
                "or mysql_native_password using password('secret')",
                "local identified via unix_socket", "expired password expire",
                "spent with max_user_connections -1", "demanding require ssl"]
    with databases.mariadb(spawn, f"--port={BACK}", "--max-connect-errors=1",
                           "--performance-schema", "--plugin-load-add=auth_ed25519",
                           sql=[f"create user {x}" for x in accounts], clients=OURS):
        judge("mysql", [
            *STRANGERS, *((x.split()[0], {}, ALIVE) for x in accounts),
            ("native", {**SECRET, **PRIMARY}, ALIVE), ("either", SECRET, ALIVE),
            ("native", WRONG, "error 1045"), ("curve", SECRET, "login method is not supported"),
            ("native", {**SECRET, **tls(ca)}, "TLS: the server does not offer it"),
            ("expired", PRIMARY, "cannot be seen: error 1820")])
        ask(net, "set global read_only = on")
        judge("mysql", [("layer4_lb", REPLICA, ALIVE), ("layer4_lb", PRIMARY, "role is replica")])
        assert_no_errors_counted(net)


def test_a_login_is_completed_after_its_check_has_timed_out(net, spawn, daemon):
    check = {**CHECK, "timeout_ms": 1000, "protocol": "mysql", "user": "late", **SECRET}
    with databases.mariadb(spawn, f"--port={BACK}", "--performance-schema", "--userstat",
                           sql=["create user late identified by 'secret'"], clients=OURS) as server:
        server.signal(signal.SIGSTOP)
        d = daemon(one(check)).start()
        wait_until(lambda: "is down: no answer in 1000 ms" in d.log, 30, "the timeout")
        server.signal(signal.SIGCONT)
        wait_until(lambda: "late" in ask(net, "show user_statistics"), 30, "the login", 0.2)
        d.stop()
        assert_no_errors_counted(net)


def test_a_tls_handshake_is_completed_after_its_check_has_timed_out(net, daemon, ca):
    pair, over, logins = ca.issue("db.example"), threading.Event(), []

    def serve(conn, _stop):
        conn.sendall(b"\x12\0\0\0\n8\0idid" b"saltsalt\0\xff\xff")
        conn.recv(36, socket.MSG_WAITALL)  # the request for TLS
        over.wait(30)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert, pair.key)
        with context.wrap_socket(conn.dup(), server_side=True) as sealed:
            logins.append(sealed.recv(1000)[36:])

    with contextlib.closing(Backend(net, BACK, serve)):
        d = daemon(one({**CHECK, "timeout_ms": 2000, "protocol": "mysql", **SECRET,
                        **tls(ca)})).start()
        wait_until(lambda: "is down: no answer" in d.log, 30, "the timeout")
        over.set()
        wait_until(lambda: logins, 30, "the login")
        d.stop()
    assert logins == [b"layer4_lb_gives_up\0\0mysql_native_password\0"]


# --- PostgreSQL and its poolers -------------------------------------------------------------------

HBA = """
host all app all scram-sha-256
host all hashed all md5
host all clear all password
host all kerberos all gss
host all rejected all reject
hostnossl all sealed all reject
host all all all trust
"""
SETUP = ["create role app login password 'secret'", "create database app",
         "create role clear login password 'secret'", "create role sealed login",
         "set password_encryption = md5", "create role hashed login password 'secret'",
         "create role plain login", "create role spent login connection limit 0",
         "create role mute", "create database private",
         "revoke connect on database private from public",
         "create database crowded connection limit 0"]
IN = {"database": "postgres"}


@pytest.fixture
def postgres(net, spawn, ca):
    pair = ca.issue("db.example")
    with databases.postgres(spawn, HBA, listen_addresses="*", port=BACK, ssl="on",
                            files={"server.crt": pair.cert, "server.key": pair.key}) as server:
        run(*net.inside(BACKEND), "psql", "-h", "127.0.0.1", "-p", BACK, "-U", "tester", "postgres",
            *(f"-c{x}" for x in SETUP))
        yield server


def test_postgresql(postgres, judge, ca, tmp_path):
    (tmp_path / "password").write_text("secret\n")
    users = ["app", "hashed", "clear", "kerberos", "rejected", "sealed", "mute", "spent", "unknown"]
    judge("pgsql", [
        *((user, IN, ALIVE) for user in users),
        *(("plain", {"database": x}, ALIVE) for x in ("private", "crowded", "template0", "none")),
        ("plain", {"database": "private", "query": "SELECT 1"}, "not run: error 42501"),
        ("app", {"password_file": str(tmp_path / "password"), **PRIMARY}, ALIVE),
        ("app", {**SECRET, **tls(ca)}, ALIVE), ("app", WRONG, "error 28P01"),
        ("app", {**SECRET, **tls(ca, "other.example")}, "TLS: hostname mismatch"),
        ("hashed", {**IN, **SECRET}, ALIVE), ("hashed", {**IN, **WRONG}, "error 28P01"),
        ("clear", {**IN, **SECRET}, "in clear text"), ("clear", {**IN, **SECRET, **tls(ca)}, ALIVE),
        ("kerberos", {**IN, **SECRET}, "login method is not supported"),
        ("sealed", {**IN, **PRIMARY}, "cannot be seen: error 28000"),
        ("sealed", {**IN, **PRIMARY, **tls(ca)}, ALIVE),
        ("app", PRIMARY, "cannot be seen: the server wants a password"),
        ("app", {**SECRET, **REPLICA}, "role is primary")])
    assert "expected" not in postgres.stderr  # as in "expected password response"


@pytest.mark.usefixtures("postgres")
def test_the_log_says_once_that_the_query_is_not_run(daemon):
    check = {**CHECK, "interval_ms": 20, "protocol": "pgsql", "user": "app", "query": "SELECT 1/0"}
    d = daemon(one(check)).start()
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 5, 30, "five checks")
    d.stop()
    assert d.count_log("passes its check, but the query was not run: the server wants a pass") == 1


def test_postgresql_in_recovery_is_a_replica(spawn, judge, tmp_path):
    (tmp_path / "empty").touch()
    with databases.postgres(spawn, listen_addresses="*", port=BACK,
                            files={"standby.signal": tmp_path / "empty"}):
        judge("pgsql", [("tester", {**IN, **REPLICA}, ALIVE),
                        ("tester", {**IN, **PRIMARY}, "role is replica")])


@pytest.mark.usefixtures("postgres")
def test_pgbouncer(spawn, judge, ca):
    with databases.pgbouncer(spawn, BACK + 1, BACK, auth_type="scram-sha-256"):
        judge("pgsql", [("app", {**SECRET, **PRIMARY}, ALIVE), ("app", WRONG, "error 08P01"),
                        ("app", {**SECRET, "database": "none"}, "no such database"),
                        ("app", tls(ca), "TLS: the server does not offer it")], BACK + 1)
    with databases.data_folder() as files:
        cert, key = (x.split("=")[1] for x in tls_options(ca, files))
        with databases.pgbouncer(spawn, BACK + 2, BACK, client_tls_sslmode="require",
                                 client_tls_cert_file=cert, client_tls_key_file=key):
            judge("pgsql", [("app", {}, ALIVE), ("app", PRIMARY, "SSL required"),
                            ("app", {**tls(ca), **PRIMARY}, ALIVE),
                            ("app", {**tls(ca), "database": "pgbouncer"}, ALIVE)], BACK + 2)


def test_pgpool(postgres, spawn, judge):
    hba = "".join(f"host all {user} all {method}\n" for user, method in (
        ("app", "scram-sha-256"), ("hashed", "md5"), ("rejected", "reject"),
        ("plain,clear,mute,spent,unknown", "trust")))
    users = ["app", "hashed", "rejected", "plain", "clear", "mute", "spent", "unknown", "unlisted"]
    with databases.pgpool(spawn, BACK + 1, BACK, hba):
        judge("pgsql", [*((user, IN, ALIVE) for user in users),
                        *(("plain", {"database": x}, ALIVE) for x in ("private", "none")),
                        ("app", {**SECRET, **PRIMARY}, ALIVE), ("app", WRONG, "error")], BACK + 1)
        postgres.kill()
        judge("pgsql", [("plain", IN, "")], BACK + 1)
