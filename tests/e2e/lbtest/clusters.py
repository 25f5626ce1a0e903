# SPDX-License-Identifier: MIT
"""
Real clusters of three servers that fail over: Patroni, Galera, Redis with Sentinel, and the API
servers of Kubernetes. Each runs in the backends' namespace, and has the servers 0, 1 and 2.

A cluster's connect(address) returns a connection. Its write() returns the number of the server that
has taken a write. It raises ReadOnly if the server is a replica, or one of the cluster's ERRORS.
"""
import contextlib
import http.client
import itertools
import json
import os
import signal
import socket
import ssl

import psycopg2
import psycopg2.errors
import pymysql
from psycopg2.errorcodes import READ_ONLY_SQL_TRANSACTION

from . import databases
from .certs import Authority
from .databases import NOBODY, as_nobody
from .extras import extra
from .net import BACKEND
from .process import PATIENCE, run, wait_until
from .tls import cheap

# In place of 127.0.0.1 to 127.0.0.3 of the samples.
HOSTS = ["10.81.1.11", "10.81.1.12", "10.81.1.13"]
SECONDS = 10 * PATIENCE  # the time limit of clients


class ReadOnly(Exception):
    """A write has reached a replica; args[0] is the number of the server."""


class Cluster:
    ERRORS = (OSError,)

    def __init__(self, net, folder, stack):
        self.net, self.folder, self.stack = net, folder, stack
        self.home = stack.enter_context(databases.data_folder())
        # Otherwise Galera's state transfer waits for a name server many times.
        self.wrap = databases.with_hosts(self.home, HOSTS)
        self.servers = {}
        self.starts = itertools.count()
        for host in HOSTS:
            net.ip(BACKEND, f"addr add {host}/24 dev eth0")
            stack.callback(net.ip, BACKEND, f"addr del {host}/24 dev eth0")

    def spawn(self, name, *command, end=signal.SIGKILL):
        """Starts a process of the user `nobody`, which gets the signal <end> after the test."""
        command = [*self.wrap, *as_nobody("env", f"--chdir={self.home}", *command)]
        process = self.net.start(BACKEND, f"{name}.{next(self.starts)}", command, self.folder)

        def stop():
            process.signal(end)
            with contextlib.suppress(AssertionError):
                process.wait(30)
            process.kill()
        self.stack.callback(stop)
        return process

    def file(self, name, text):
        (self.home / name).write_text(text)
        os.chown(self.home / name, NOBODY.pw_uid, NOBODY.pw_gid)
        return self.home / name

    def stop(self, number, how=signal.SIGTERM):
        self.servers[number].signal(how)
        self.servers[number].wait(60)

    def wait(self, condition, what):
        """Waits until <condition> holds in the backends' namespace, without an error."""
        def holds():
            with contextlib.suppress(ReadOnly, *self.ERRORS):
                return self.net.call(BACKEND, condition)
            return False
        return wait_until(holds, 90, lambda: what + "".join(
            f"\n{p.name}: {p.stderr[-1500:]}" for p in self.servers.values()), every=0.2)

    def start_etcd(self):
        url = "http://127.0.0.1:2379"
        self.spawn("etcd", "etcd", "--data-dir=etcd", "--enable-v2", "--unsafe-no-fsync",
                   f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
        self.wait(lambda: request(("127.0.0.1", 2379), "GET", "/health")[0] == 200, "etcd runs")


def request(address, method, path, body=None):
    """(status, body) of one HTTP request."""
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=6 * SECONDS)) as c:
        c.request(method, path, body and json.dumps(body))
        answer = c.getresponse()
        return answer.status, answer.read()


class Postgres:
    def __init__(self, address):
        self.connection = psycopg2.connect(host=address[0], port=address[1], user="tester",
                                           dbname="postgres", sslmode="disable",
                                           connect_timeout=SECONDS)
        self.connection.autocommit = True
        self.close = self.connection.close

    def ask(self, query):
        with self.connection.cursor() as cursor:
            cursor.execute(query)
            return cursor.fetchone()[0]

    def server(self):
        return HOSTS.index(self.ask("select host(inet_server_addr())"))

    def write(self):
        number = self.server()
        try:
            self.ask("select lo_create(0)")
        except psycopg2.errors.lookup(READ_ONLY_SQL_TRANSACTION):
            raise ReadOnly(number) from None
        return number


class Patroni(Cluster):
    ERRORS = (OSError, http.client.HTTPException, psycopg2.Error)
    connect = Postgres

    def __init__(self, *where):
        super().__init__(*where)
        self.start_etcd()
        self.start(0)
        self.wait_role(0, "primary")
        self.start(1)
        self.start(2)
        self.wait_role(1, "replica")
        self.wait_role(2, "replica")

    def start(self, number):
        host = HOSTS[number]
        config = self.file(f"pg{number}.yaml", json.dumps({
            "scope": "test", "name": f"pg{number}", "etcd": {"host": "127.0.0.1:2379"},
            "restapi": {"listen": f"{host}:8008", "connect_address": f"{host}:8008"},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 30, "loop_wait": 1, "retry_timeout": 10},
                "initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}, {"wal-segsize": "1"}]},
            "postgresql": {
                "listen": f"{host}:5432", "connect_address": f"{host}:5432",
                "bin_dir": str(databases.postgres_programs()),
                "data_dir": str(self.home / f"pg{number}"),
                "pgpass": str(self.home / f"pgpass{number}"),
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {"superuser": {"username": "tester"},
                                   "replication": {"username": "copier"}},
                "parameters": {"unix_socket_directories": "", "fsync": "off",
                               "shared_buffers": "4MB"}}}))
        # Killed, Patroni would leave its PostgreSQL behind.
        self.servers[number] = self.spawn(f"patroni{number}", "patroni", config,
                                          end=signal.SIGTERM)

    def has_role(self, number, role):
        return request((HOSTS[number], 8008), "GET", f"/{role}")[0] == 200

    def wait_role(self, number, role):
        self.wait(lambda: self.has_role(number, role), f"server {number} is a {role}")

    def wait_primary(self, among):
        return self.wait(lambda: [n for n in among if self.has_role(n, "primary")], "a primary")[0]

    def switch_over(self, old, new):
        self.wait(lambda: request((HOSTS[old], 8008), "POST", "/switchover",
                                  {"leader": f"pg{old}", "candidate": f"pg{new}"})[0] in (200, 202),
                  "Patroni switches over")
        self.wait_role(old, "replica")


class Mariadb:
    def __init__(self, address):
        self.connection = pymysql.connect(host=address[0], port=address[1], user="tester",
                                          autocommit=True, connect_timeout=SECONDS,
                                          read_timeout=SECONDS)

    def close(self):
        if self.connection.open:
            self.connection.close()

    def ask(self, query):
        with self.connection.cursor() as cursor:
            cursor.execute(query)
            return cursor.fetchone()

    def write(self):
        return self.ask("insert into app.writes (server) values (@@server_id - 1) "
                        "returning server")[0]


class Galera(Cluster):
    ERRORS = (OSError, pymysql.Error)
    connect = Mariadb

    def __init__(self, *where):
        super().__init__(*where)
        for number in range(3):
            run(*as_nobody("mkdir", self.home / f"node{number}"))
        databases.mariadb_system_tables(self.home / "node0")
        self.start(0, "--wsrep-new-cluster", "--init-file=%s" % self.file(
            "init.sql", "create user tester@'%';\ngrant all on *.* to tester@'%';\n"))
        self.wait(lambda: [Mariadb((HOSTS[0], 3306)).ask(query) for query in (
            "create user if not exists layer4_lb@'%'", "create database if not exists app",
            "create table app.writes (id serial primary key, server int)")], "the first node runs")
        for number in (2, 1):
            self.start(number)
            self.wait_synced(number)

    def start(self, number, *options):
        host, data = HOSTS[number], self.home / f"node{number}"
        self.servers[number] = self.spawn(
            f"galera{number}", *databases.mariadb_server(data), f"--socket={data}/socket",
            f"--bind-address={host}", "--skip-name-resolve", f"--server-id={number + 1}",
            "--innodb-flush-log-at-trx-commit=0", "--innodb-flush-method=nosync", "--debug-no-sync",
            "--binlog-format=ROW", "--wsrep-on=ON",
            f"--wsrep-provider={databases.galera()}", f"--wsrep-node-address={host}",
            f"--wsrep-node-name=node{number}", "--wsrep-sst-donor=node2,",
            f"--wsrep-cluster-address=gcomm://{','.join(HOSTS)}",
            f"--wsrep-provider-options=gmcast.listen_addr=tcp://{host}:4567;gcache.size=16M",
            *options)

    def wait_synced(self, number):
        def synced():
            with contextlib.closing(Mariadb((HOSTS[number], 3306))) as c:
                return c.ask("show status like 'wsrep_local_state_comment'")[1] == "Synced"
        self.wait(synced, f"node {number} is in the cluster")


class Redis:
    def __init__(self, address):
        self.socket = socket.create_connection(address, SECONDS)
        self.file = self.socket.makefile("rb")

    def close(self):
        self.file.close()
        self.socket.close()

    def answer(self):
        line = self.file.readline().decode()
        if not line:
            raise ConnectionError("closed")
        kind, text = line[0], line[1:].strip()
        if kind == "*":
            return [self.answer() for _ in range(int(text))]
        if kind == "$" and text != "-1":
            return self.file.read(int(text) + 2)[:-2].decode()
        return text

    def ask(self, command):
        self.socket.sendall(command.encode() + b"\r\n")
        return self.answer()

    def write(self):
        number = Sentinel.PORTS.index(int(self.ask("config get port")[1]))
        answer = self.ask("incr writes")
        if answer.startswith("READONLY"):
            raise ReadOnly(number)
        if not answer.isdigit():
            raise ConnectionError(answer)
        return number


class Sentinel(Cluster):
    PORTS = (6379, 6380, 6381)
    connect = Redis

    def __init__(self, *where):
        super().__init__(*where)
        self.start(0)
        for number in (1, 2):
            self.start(number, "--replicaof", HOSTS[0], self.PORTS[0])
        self.wait(lambda: self.ask(0, "info replication").count("state=online") == 2, "replicas")
        self.spawn("sentinel", "redis-server", self.file(
            "sentinel.conf", f"port 26379\nsentinel monitor test {HOSTS[0]} {self.PORTS[0]} 1\n"
            f"sentinel down-after-milliseconds test {3000 * PATIENCE}\n"
            "sentinel failover-timeout test 10000\n"), "--sentinel")
        self.wait(lambda: len(self.ask_sentinel("sentinel replicas test")) == 2, "Sentinel runs")

    def start(self, number, *options):
        """Without options the server starts as a primary, as from an unchanged redis.conf."""
        self.servers[number] = self.spawn(
            f"redis{number}", "redis-server", "--port", self.PORTS[number], "--bind", HOSTS[0],
            "--bind-source-addr", HOSTS[0], "--protected-mode", "no", "--save", "",
            "--repl-diskless-sync-delay", "0", "--dbfilename", f"{number}.rdb", *options)

    def ask(self, number, command):
        with contextlib.closing(Redis((HOSTS[0], self.PORTS[number]))) as c:
            return c.ask(command)

    @staticmethod
    def ask_sentinel(command):
        with contextlib.closing(Redis(("127.0.0.1", 26379))) as c:
            return c.ask(command)

    def wait_role(self, number, role):
        self.wait(lambda: self.ask(number, "role")[0] == role, f"server {number} is a {role}")

    def wait_primary(self, among):
        def named():
            port = self.ask_sentinel("sentinel get-master-addr-by-name test")[1]
            return [n for n in among if self.PORTS[n] == int(port)]
        return self.wait(named, "Sentinel names another primary")[0]

    def switch_over(self):
        self.wait(lambda: self.ask_sentinel("sentinel failover test") == "OK", "a failover begins")


class Kubernetes(Cluster):
    """Two of three API servers run. Their authority's certificate is <self.ca>."""
    ERRORS = (OSError, http.client.HTTPException)
    SHUTDOWN_DELAY = 5 * PATIENCE

    def __init__(self, *where):
        self.program = extra("kubernetes") / "bin/kube-apiserver"
        super().__init__(*where)
        authority = Authority(self.folder)
        self.ca, pair = authority.cert, authority.issue("kubernetes")
        self.file("server.pem", pair.cert.read_text())
        self.file("server.key", pair.key.read_text())
        self.file("tokens.csv", "secret,tester,1,system:masters\n")
        self.tls = cheap(ssl.create_default_context(cafile=self.ca))
        self.start_etcd()
        for number in (0, 1):
            self.start(number)
        for number in (0, 1):
            self.wait_ready(number)

    def start(self, number):
        host = HOSTS[number]
        self.servers[number] = self.spawn(
            f"apiserver{number}", "GOGC=400", self.program, "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={host}", f"--advertise-address={host}", "--authorization-mode=RBAC",
            "--tls-cert-file=server.pem", "--tls-private-key-file=server.key",
            "--token-auth-file=tokens.csv", "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=test", "--service-account-key-file=server.pem",
            "--service-account-signing-key-file=server.key",
            f"--shutdown-delay-duration={self.SHUTDOWN_DELAY}s")

    def ask(self, address, method, path, body=None):
        """(status, body) of one request over a new connection."""
        with contextlib.closing(http.client.HTTPConnection("kubernetes")) as c:
            c.sock = self.tls.wrap_socket(socket.create_connection(address, SECONDS),
                                          server_hostname="kubernetes")
            c.request(method, path, body and json.dumps(body),
                      {"Authorization": "Bearer secret", "Content-Type": "application/json"})
            answer = c.getresponse()
            return answer.status, answer.read()

    def wait_ready(self, number):
        self.wait(lambda: self.ask((HOSTS[number], 6443), "GET", "/readyz")[0] == 200,
                  f"API server {number} is ready")
