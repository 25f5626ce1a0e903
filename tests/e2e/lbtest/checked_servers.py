# SPDX-License-Identifier: MIT
"""
Real servers that show what health checks cost them: lines in the log, error counters, and what is
left open. Each one logs at its default level, and can be frozen, filled and restarted.
"""
import abc
import contextlib
import imaplib
import os
import signal
import smtplib
import socket
from collections import Counter
from pathlib import Path

import pytest

from . import databases, logging_servers
from .certs import Authority
from .databases import NOBODY, as_nobody
from .logging_servers import PLAIN as PORT, PROXIES, installed
from .net import BACKEND, CLIENT, LB_ADDR
from .process import PATIENCE, Process, run, thread_states, wait_until
from .shipped import private

# The test's own sessions come from this address, so their lines in a log can be left out.
LOCAL = "127.0.0.1"
SECONDS = 20 * PATIENCE  # that a client waits for an answer
PASSWORD = "secret"


def _family(pid):
    """A process and its descendants."""
    found = [pid]
    for parent in found:
        with contextlib.suppress(OSError):
            found += map(int, Path(f"/proc/{parent}/task/{parent}/children").read_text().split())
    return found


def _tcp_sockets(pid):
    """The inodes of a process's TCP sockets. `ss` would miss those that have got a reset."""
    found = set()
    with contextlib.suppress(OSError):
        for fd in os.scandir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):
                if os.getxattr(fd, "system.sockprotoname").startswith(b"TCP"):
                    found.add(fd.stat().st_ino)
    return found


def _exchange(addr, request, expected):
    """A connection on which <request> has got an answer that contains <expected>."""
    with contextlib.ExitStack() as unless_answered:
        conn = unless_answered.enter_context(socket.create_connection((addr, PORT), SECONDS))
        conn.sendall(request)
        answer = conn.recv(4096)
        assert expected in answer, answer
        unless_answered.pop_all()
    return conn


class Server:
    """
    A server at PORT in the backend's namespace. A subclass has launch(), which returns its process,
    and session(addr), which returns a client's connection as a context, or raises an exception.
    """
    stop_signal = signal.SIGTERM
    queues_when_full = False  # further clients wait, and are not refused
    keeps_workers = False  # idle processes wait for the next client
    has_admin = False  # it keeps a session beside the <limit> others, to read the counters
    log_path = None  # if the log is not on standard error

    def __init__(self, net, folder, limit):
        self.net, self.folder, self.limit = net, folder, limit
        self.stack, self.admin_session = contextlib.ExitStack(), contextlib.ExitStack()
        self.home = self.process = self.admin = None

    def __enter__(self):
        with self.stack:
            self.home = self.stack.enter_context(databases.data_folder())
            self.home.chmod(0o755)
            self.process = self.launch()
            self.stack.callback(self._stop)
            self._wait_ready()
            self.stack = self.stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def launch(self):
        raise NotImplementedError

    def session(self, addr):
        raise NotImplementedError

    def prepare(self, account):
        """Forgets earlier checks. <account>: whether the user `layer4_lb` is to exist."""

    def errors(self):
        """{name: value} of the server's own error counters."""
        return {}

    def spawn(self, name, *command):
        return self.net.start(BACKEND, name, command, self.folder)

    def file(self, name, text):
        (self.home / name).write_text(text)
        return self.home / name

    # --- clients -----------------------------------------------------------------------------

    def serve_client(self, udp):
        """A real client uses the server through the load balancer, or raises an exception."""
        with self.net.call(CLIENT, self.session, LB_ADDR[4]):
            assert not udp

    def client(self, *command):
        return run(*self.net.inside(CLIENT), *command).stdout

    def eventually(self, function, *args):
        """Repeats function(*args) until it raises no exception. Returns its value."""
        failures = []

        def attempt():
            assert self.process.alive(), self.process.stderr
            try:
                return [function(*args)]
            except Exception as error:  # pylint: disable=broad-except
                failures.append(error)
                return None
        return wait_until(attempt, 60, lambda: f"a client is served: {failures[-1]!r}")[0]

    def _local_session(self):
        return self.net.call(BACKEND, self.session, LOCAL)

    def _wait_ready(self):
        self.admin = self.admin_session.enter_context(self.eventually(self._local_session))
        if not self.has_admin:
            self.admin_session.close()

    # --- what checks cost --------------------------------------------------------------------

    def log(self):
        text = (self.log_path or self.process.err_path).read_text(errors="replace")
        return [line for line in text.splitlines() if LOCAL not in line]

    def backlog(self):
        """How many connections wait to be accepted, and how many may."""
        words = run(*self.net.inside(BACKEND), "ss", "-Htln", f"sport = :{PORT}").stdout.split()
        return (int(words[1]), int(words[2])) if words else (0, 0)

    def held(self):
        """Counts the server's connections and processes."""
        pids = _family(self.process.pid)
        return Counter(connections=len(set().union(*map(_tcp_sockets, pids))),
                       processes=0 if self.keeps_workers else len(pids))

    def settle(self):
        """Waits until all threads of the server sleep, and nothing has changed meanwhile."""
        seen = []

        def is_quiet():
            pids = _family(self.process.pid)
            busy = set().union(*map(thread_states, pids)) & set("RD")
            seen.append(None if busy else (pids, len(self.log())))
            return seen[-1] and seen[-3:] == [seen[-1]] * 3
        wait_until(is_quiet, 60, "the server has no work", every=0.003)

    # --- states ------------------------------------------------------------------------------

    @contextlib.contextmanager
    def frozen(self):
        stopped = set()
        try:
            while running := set(_family(self.process.pid)) - stopped:
                stopped |= running
                self._signal(running, signal.SIGSTOP)
                wait_until(lambda: set().union(*map(thread_states, stopped)) <= set("TZ"), 20,
                           "the server is frozen")
            yield
        finally:
            self._signal(stopped, signal.SIGCONT)

    @staticmethod
    def _signal(pids, number):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    @contextlib.contextmanager
    def full(self):
        with contextlib.ExitStack() as sessions:
            for _ in range(self.limit):
                sessions.enter_context(self._local_session())
            if not self.queues_when_full:
                with pytest.raises(Exception):
                    for _ in range(700):  # mosquitto 2.0.11 miscounts, and takes more
                        sessions.enter_context(self._local_session())
            yield

    def shut_down(self):
        """Begins the shutdown, and waits as long as it proceeds by itself."""
        self._stop()

    def _stop(self):
        pids = _family(self.process.pid) if self.process.alive() else []
        self.admin_session.close()
        self.process.signal(self.stop_signal)
        self.process.wait(60)
        self.process.close_stdin()
        wait_until(lambda: set().union(*map(thread_states, pids)) <= {"Z"}, 60,
                   "the server's processes have ended")

    def start_again(self):
        self._stop()
        self.process = Process(self.process.name + "+", self.process.command, self.folder)
        self._wait_ready()


# --- databases ------------------------------------------------------------------------------------


class _Sql(Server, abc.ABC):
    has_admin = True

    def ask(self, statement):
        with self.admin.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else None


def _pgsql_session(addr):
    conn = pytest.importorskip("psycopg2").connect(host=addr, port=PORT, user="app", dbname="app",
                                                   password=PASSWORD, sslmode="disable")
    conn.autocommit = True
    conn.cursor().execute("select 1")
    return contextlib.closing(conn)


def _psql(net, port, *statements):
    run(*net.inside(BACKEND), "psql", "-h", LOCAL, "-p", port, "-U", "tester", "postgres",
        *(f"-c{statement}" for statement in statements))


class Postgres(_Sql):
    """It asks for passwords, as Debian's pg_hba.conf does."""
    stop_signal = signal.SIGINT
    COUNTERS = ("sessions_abandoned", "sessions_fatal", "sessions_killed", "xact_rollback")

    def launch(self):
        process = self.stack.enter_context(databases.postgres(
            self.spawn, f"host all all {LOCAL}/32 trust\nhost all all all scram-sha-256\n",
            listen_addresses="*", port=PORT, max_connections=self.limit + 1, autovacuum="off"))
        _psql(self.net, PORT, f"create user app superuser password '{PASSWORD}'",
              "create database app", f"create user lb password '{PASSWORD}'", "create database lb")
        return process

    def session(self, addr):
        return _pgsql_session(addr)

    def errors(self):
        return {name: int(self.ask(f"select sum({name}) from pg_stat_database")[0][0])
                for name in self.COUNTERS}

    def shut_down(self):
        """The server waits for the admin's session, and refuses new ones until then."""
        self.process.signal(signal.SIGTERM)
        wait_until(lambda: "smart shutdown" in self.process.stderr, 20, "the shutdown begins")


class PgBouncer(Server):
    def launch(self):
        self.stack.enter_context(databases.postgres(self.spawn, port=PORT + 1))
        _psql(self.net, PORT + 1, "create user app", "create database app")
        # With one connection to PostgreSQL, the size of the pool does not look like a leak.
        return self.stack.enter_context(databases.pgbouncer(
            self.spawn, PORT, PORT + 1, auth_type="scram-sha-256", max_client_conn=self.limit,
            pool_mode="transaction", default_pool_size=1, log_stats=0))

    def session(self, addr):
        return _pgsql_session(addr)


class MariaDb(_Sql):
    """It blocks a host after half as many errors as it takes connections."""
    run = staticmethod(databases.mariadb)
    FLUSH_HOSTS = "flush hosts"

    def launch(self):
        return self.stack.enter_context(self.run(
            self.spawn, f"--port={PORT}", "--bind-address=0.0.0.0",
            f"--max-connections={self.limit}", f"--max-connect-errors={self.limit // 2}",
            sql=[f"create user if not exists lb@'%' identified by '{PASSWORD}'"], clients=PROXIES))

    def session(self, addr):
        return pytest.importorskip("pymysql").connect(host=addr, port=PORT, user="tester",
                                                      read_timeout=SECONDS)

    def prepare(self, account):
        self.ask(f"{'create user if not' if account else 'drop user if'} exists layer4_lb@'%'")
        self.ask(self.FLUSH_HOSTS)

    def errors(self):
        return {name: int(value) for name, value in self.ask(
            "show global status where variable_name "
            "rlike '^(Aborted_|Access_denied|Connection_errors)'")}


class MariaDb13(MariaDb):
    run = staticmethod(databases.mariadb_of_debian_13)


class MySql(MariaDb):
    run = staticmethod(databases.mysql)
    stop_signal = signal.SIGKILL  # a shutdown takes seconds
    FLUSH_HOSTS = "truncate performance_schema.host_cache"


class Redis(Server):
    has_admin = True

    def launch(self):
        self.log_path = self.home / "log"
        return self.spawn("redis", installed("redis-server"), "--port", PORT, "--dir", self.home,
                          "--protected-mode", "no", "--maxclients", self.limit + 1, "--save", "",
                          "--logfile", self.log_path)

    def session(self, addr):
        return _exchange(addr, b"PING\r\n", b"+PONG")

    def serve_client(self, udp):
        assert self.client("redis-cli", "-h", LB_ADDR[4], "-p", PORT, "set", "a", 1) == "OK\n"

    def errors(self):
        self.admin.sendall(b"INFO stats\r\n")
        with self.admin.makefile("rb") as answer:
            text = answer.read(int(answer.readline()[1:]) + 2).decode()
        stats = dict(line.split(":") for line in text.splitlines() if ":" in line)
        return {name: int(stats[name]) for name in ("rejected_connections", "total_error_replies")}


# --- mail, ssh and MQTT ---------------------------------------------------------------------------


class Postfix(Server):
    queues_when_full = keeps_workers = True

    def launch(self):
        pair = Authority(self.folder).issue("mail.example.org")
        process, self.log_path = self.stack.enter_context(logging_servers.postfix(
            self.net, self.folder, default_process_limit=self.limit, smtpd_helo_restrictions="",
            smtpd_tls_security_level="may", smtpd_tls_cert_file=pair.cert,
            smtpd_tls_key_file=pair.key, smtpd_timeout="1h"))  # by default 10 s when it is full
        return process

    def session(self, addr):
        client = smtplib.SMTP(addr, PORT, "client.example.org", SECONDS)
        assert client.ehlo()[0] == 250
        return client


class Dovecot(Server):
    queues_when_full = keeps_workers = True

    def launch(self):
        return self.spawn("dovecot", installed("dovecot"), "-F", "-c", self.file("conf", f"""
base_dir = {self.home}/run
state_dir = {self.home}/state
log_path = /dev/stderr
protocols = imap
ssl = no
disable_plaintext_auth = no
mail_location = maildir:{self.home}/mail
mail_max_userip_connections = 0
passdb {{
  driver = static
  args = password={PASSWORD}
}}
userdb {{
  driver = static
  args = uid={NOBODY.pw_uid} gid={NOBODY.pw_gid} home={self.home}
}}
service imap-login {{
  inet_listener imap {{
    port = {PORT}
  }}
}}
service imap {{
  process_limit = {self.limit}
}}
"""))

    def session(self, addr):
        client = imaplib.IMAP4(addr, PORT, SECONDS)
        client.login(addr, PASSWORD)
        return client

    def log(self):
        """The last line of a session sometimes lacks its user. No check ever logs in."""
        return [line for line in super().log() if "Disconnected: Logged out" not in line]


class Sshd(Server):
    """Its /etc has no account of this machine. It limits the clients that have not logged in."""

    def launch(self):
        sshd = installed("sshd")
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.home / "key")
        self.file("passwd", f"tester:*:{NOBODY.pw_uid}:{NOBODY.pw_gid}::/:/bin/sh\n"
                            "sshd:*:1:1::/:/bin/false\n")
        self.file("known_hosts", "* " + (self.home / "key.pub").read_text())
        return self.spawn(
            "sshd", *private("mount -t tmpfs own /run && mkdir /run/sshd && "
                             f"mount --bind {self.home} /etc"),
            sshd, "-D", "-e", "-p", PORT, "-f", "/dev/null", "-h", "/etc/key", "-oStrictModes=no",
            "-oAuthorizedKeysFile=/etc/key.pub", f"-oMaxStartups={self.limit}",
            "-oLoginGraceTime=0")

    def session(self, addr):
        return _exchange(addr, b"SSH-2.0-test\r\n", b"SSH-2.0-")

    def serve_client(self, udp):
        self.client("ssh", "-F", "/dev/null", "-i", self.home / "key", "-p", PORT,
                    f"-oUserKnownHostsFile={self.home}/known_hosts", "-oBatchMode=yes",
                    "-oKexAlgorithms=curve25519-sha256", f"tester@{LB_ADDR[4]}", "true")


class Mosquitto(Server):
    def launch(self):
        installed("mosquitto_pub")
        return self.spawn("mosquitto", *as_nobody(installed("mosquitto"), "-c", self.file(
            "conf", f"listener {PORT}\nallow_anonymous true\nmax_connections {self.limit}\n")))

    def session(self, addr):
        name = f"{addr}-{os.urandom(4).hex()}".encode()
        connect = b"\0\4MQTT\4\2\xff\xff\0" + bytes([len(name)]) + name
        return _exchange(addr, bytes([0x10, len(connect)]) + connect, b"\x20\2\0\0")

    def serve_client(self, udp):
        self.client("mosquitto_pub", "-h", LB_ADDR[4], "-p", PORT, "-q", 1, "-t", "a", "-m", "b")


# --- DNS: these servers know one name, and ask no other server ------------------------------------


class _Dns(Server, abc.ABC):
    queues_when_full = True
    NAME, ADDRESS = "db.test", "192.0.2.7"

    def session(self, addr):
        query = b"id\1\0\0\1\0\0\0\0\0\0\2db\4test\0\0\1\0\1"
        return _exchange(addr, bytes([0, len(query)]) + query, socket.inet_aton(self.ADDRESS))

    def serve_client(self, udp):
        assert self.client(installed("dig"), f"@{LB_ADDR[4]}", "-p", PORT, "+short", "+tries=1",
                           "+timeout=1", "+notcp" if udp else "+tcp",
                           self.NAME).strip() == self.ADDRESS


class Unbound(_Dns):
    def launch(self):
        return self.spawn("unbound", installed("unbound"), "-d", "-c", self.file("conf", f"""
            server:
                interface: 0.0.0.0@{PORT}
                username: ""
                chroot: ""
                pidfile: ""
                use-syslog: no
                module-config: iterator
                access-control: 0.0.0.0/0 allow
                incoming-num-tcp: 2
                tcp-idle-timeout: 1000000
                extended-statistics: yes
                local-zone: . static
                local-data: ". NS {self.NAME}"
                local-data: "{self.NAME} A {self.ADDRESS}"
            remote-control:
                control-enable: yes
                control-interface: {self.home}/control
        """))

    @contextlib.contextmanager
    def full(self):
        """When it is full, Unbound closes an idle connection after 200 ms. Others wait for that."""
        with contextlib.ExitStack() as crowd:
            for _ in range(self.limit):
                crowd.enter_context(self.net.call(BACKEND, socket.create_connection, (LOCAL, PORT)))
            yield

    def errors(self):
        lines = run("unbound-control", "-c", self.home / "conf", "stats_noreset").stdout.split()
        return {name: int(value) for name, value in (line.split("=") for line in lines)
                if name.endswith(("FORMERR", "SERVFAIL", "REFUSED", "unwanted.queries"))}


class Dnsmasq(_Dns):
    def launch(self):
        self.limit = 20  # its MAX_PROCS
        return self.spawn("dnsmasq", *as_nobody(
            installed("dnsmasq"), "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv",
            "--no-hosts", "--pid-file=", "--log-facility=-", f"--port={PORT}",
            f"--host-record={self.NAME},{self.ADDRESS}"))
