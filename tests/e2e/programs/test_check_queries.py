# SPDX-License-Identifier: MIT
"""
What the queries and logins of checks leave behind in real databases: no session that waits for a
lock, and no row of denied logins.
"""
import contextlib
import re

import pytest

from lbtest import databases
from lbtest.backends import wait_status
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 23500, 7985
CHECK = {"interval_ms": 20, "timeout_ms": 1000, "rise": 1, "fall": 1, "initial": "unknown"}
OURS = ["10.81.1.1"]  # the daemon's address, as the backends see it


@pytest.fixture
def spawn(net, folder):
    return lambda name, *command: net.start(BACKEND, name, command, folder)


def config(*checks):
    return {"acceleration": "relay", "rules": [
        rule(f"r{i}", f"{LB_ADDR[4]}:{LISTEN + i}", [f"{BACKEND_ADDR[4]}:{BACK}"],
             health_check={**CHECK, **check}) for i, check in enumerate(checks)]}


def wait_more(d, metric, count, rules=1):
    """Waits until <metric> has grown by <count> in each rule."""
    def read():
        return [d.metric(metric, rule=f"r{i}") for i in range(rules)]
    before = read()
    wait_until(lambda: all(now >= was + count for now, was in zip(read(), before)), 60,
               lambda: d.log, every=0.1)


def assert_few_queries_wait(d, rules, locker, waiting, most):
    """<locker> holds a lock. waiting() counts the sessions that wait for it."""
    with contextlib.ExitStack() as stack:
        stack.callback(locker.kill)
        wait_status(d, 0, 30)
        wait_more(d, "l4lb_backend_health_check_failures_total", 5, rules)
        wait_until(lambda: waiting() <= most, 5, lambda: f"{waiting()} sessions wait", every=0.1)
        assert d.count_log("is down: no answer to the query in 1000 ms") >= rules, d.log


def test_postgresql_and_pgbouncer_keep_no_query_that_has_timed_out(net, spawn, daemon, tmp_path):
    ca = Authority(tmp_path)
    pair = ca.issue("db.example")
    psql = ["psql", "-XAt", "-h", "127.0.0.1", "-p", BACK, "-U", "tester", "app"]
    check = {"protocol": "pgsql", "user": "app", "query": "SELECT 1 FROM t"}

    def ask(sql):
        return run(*net.inside(BACKEND), *psql, "-c", sql).stdout

    with databases.postgres(spawn, listen_addresses="*", port=BACK, ssl="on",
                            files={"server.crt": pair.cert, "server.key": pair.key}), \
            databases.pgbouncer(spawn, BACK + 1, BACK):
        run(*net.inside(BACKEND), *psql[:-1], "postgres", "-ccreate user app",
            "-ccreate database app")
        ask("create table t (i int); grant select on t to app")
        with daemon(config(check, {**check, "port": BACK + 1}, {
                **check, "tls_settings": {"ca": str(ca.cert), "name": "db.example"}})) as d:
            wait_status(d, 3, 30)
            assert_few_queries_wait(
                d, 3, spawn("locker", *psql, "-c", "lock t; select pg_sleep(600)"),
                lambda: int(ask("select count(*) from pg_locks where not granted")), 3)
            ask("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")
            wait_status(d, 3, 30)


def test_checks_fill_no_paused_pgbouncer_and_notice_its_return(net, spawn, daemon):
    def ask(port, user, database, sql):
        return run(*net.inside(BACKEND), "psql", "-XAt", "-h", "127.0.0.1", "-p", port, "-U", user,
                   database, *(f"-c{x}" for x in sql)).stdout

    with databases.postgres(spawn, listen_addresses="*", port=BACK + 1), \
            databases.pgbouncer(spawn, BACK, BACK + 1, admin_users="app"):
        ask(BACK + 1, "tester", "postgres", ["create user app", "create database app"])
        with daemon(config({"protocol": "pgsql", "user": "app", "role": "primary"})) as d:
            wait_status(d, 1, 30)
            ask(BACK, "app", "pgbouncer", ["pause app"])
            wait_more(d, "l4lb_backend_health_check_failures_total", 300)
            assert 0 < ask(BACK, "app", "pgbouncer", ["show clients"]).count("|waiting|") < 8
            ask(BACK, "app", "pgbouncer", ["resume app"])
            wait_status(d, 1, 10)


def test_a_changed_password_takes_down_only_checks_with_a_role(net, spawn, daemon):
    def ask(sql):
        run(*net.inside(BACKEND), "psql", "-h", "127.0.0.1", "-p", BACK, "-U", "tester", "postgres",
            "-c", sql)

    check = {"protocol": "pgsql", "user": "app", "database": "postgres", "password": "old"}
    with databases.postgres(spawn, "host all app all scram-sha-256\nhost all all all trust\n",
                            listen_addresses="*", port=BACK):
        ask("create user app password 'old'")
        with daemon(config(check, {**check, "role": "primary"})) as d:
            wait_status(d, 2, 30)
            ask("alter user app password 'new'")
            wait_until(lambda: d.count_log("r0: .* does better: error 28P01"), 30, lambda: d.log)
            wait_status(d, 0, 30, rule="r1")
            assert not d.count_log("r0: .* is down"), d.log


CLIENT = ["mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", BACK, "-u", "tester", "-Ne"]


def ask_mysql(net, sql):
    return run(*net.inside(BACKEND), *CLIENT, sql).stdout.split()


@pytest.mark.parametrize("server", [databases.mariadb, databases.mysql], ids=["mariadb", "mysql"])
def test_mysql_runs_a_procedure_and_keeps_no_call_that_has_timed_out(net, spawn, daemon, server):
    def running(text):
        return int(ask_mysql(net, "select count(*) from information_schema.processlist "
                                  f"where info like '{text}%'")[0])

    sql = ["create user layer4_lb", "create database app", "grant execute on app.* to layer4_lb",
           "create table app.t (i int primary key)", "insert into app.t values (1)"]
    with server(spawn, f"--port={BACK}", "--innodb-lock-wait-timeout=600", sql=sql, clients=OURS):
        ask_mysql(net, """delimiter |
            create procedure app.ready() begin select 1; select * from app.t for update; end|
            create procedure app.broken() begin select 1; signal sqlstate '45000'; end|""")
        with daemon(config(*({"protocol": "mysql", "query": f"CALL app.{name}()"}
                             for name in ("ready", "broken")))) as d:
            wait_status(d, 1, 30, rule="r0")
            wait_until(lambda: re.search("r1: .* is down: error 1644", d.log), 30, lambda: d.log)
            # The check's user cannot cancel this procedure, so the first call stays.
            assert_few_queries_wait(
                d, 1, spawn("locker", *CLIENT, "begin; update app.t set i = 2; do sleep(600)"),
                lambda: running("select * from app"), 3)
        with daemon(config({"protocol": "mysql", "query": "DO SLEEP(600)"})) as d:
            wait_more(d, "l4lb_backend_health_check_failures_total", 3)
            wait_until(lambda: running("DO SLEEP(600)") <= 2, 3, "beside the locker, one at most")


def test_a_hardened_mysql_stays_up_without_an_account_through_many_starts(net, spawn, daemon):
    with databases.mysql(spawn, f"--port={BACK}", "--plugin-load-add=connection_control.so",
                         "--connection-control-min-connection-delay=3000", clients=OURS):
        # From the fourth denial on, the server delays its answer beyond the check's time.
        for start in range(5):
            with daemon(config({"protocol": "mysql"})) as d:
                wait_more(d, "l4lb_backend_health_checks_total", 10)
                assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log
                assert d.count_log("CREATE USER 'layer4_lb'@'%';") == 1, d.log
                assert start < 3 or d.count_log("its login gets no answer in time"), d.log
        denied = ("select failed_attempts from information_schema."
                  "connection_control_failed_login_attempts")
        wait_until(lambda: ask_mysql(net, denied) == ["5"], 30, "one denial for each start", 0.2)

        ask_mysql(net, "CREATE USER 'layer4_lb'@'%'")
        with daemon(config({"protocol": "mysql"})) as d:
            wait_more(d, "l4lb_backend_health_checks_total", 10)
            assert not d.count_log("passes its check, but"), d.log
