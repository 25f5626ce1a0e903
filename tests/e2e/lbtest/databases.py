# SPDX-License-Identifier: MIT
"""
Real database servers, each with a temporary data folder. <spawn>(name, *command) starts a process
in the namespace where the server is to run.
"""
import contextlib
import hashlib
import os
import pwd
import shutil
import signal
import tempfile
from pathlib import Path

import pytest

from .extras import FOLDER, extra
from .process import BUILD, run, wait_until

NOBODY = pwd.getpwnam("nobody")


def as_nobody(*command):
    """Runs a command as `nobody`, because database servers refuse to run as root."""
    return ["setpriv", f"--reuid={NOBODY.pw_uid}", f"--regid={NOBODY.pw_gid}", "--clear-groups",
            "--pdeathsig", "KILL", *map(str, command)]


@contextlib.contextmanager
def data_folder():
    """A data folder in /tmp: the user `nobody` cannot enter pytest's folders."""
    with tempfile.TemporaryDirectory(prefix="lbtest-db-", dir="/tmp") as name:
        os.chown(name, NOBODY.pw_uid, NOBODY.pw_gid)
        yield Path(name)


def _initialize(home, command, stdin=None):
    """
    Fills the empty folder <home> with <command>. That takes longer than most tests do, so
    the build folder keeps the result for each command and version of its program.
    """
    key = repr((command, stdin, os.stat(command[0]).st_ctime_ns)).replace(str(home), "")
    kept = BUILD / "tests/databases" / f"{hashlib.sha256(key.encode()).hexdigest()[:16]}.tar"
    if kept.exists():
        run("tar", "-C", home, "-xf", kept, seconds=60)
        return
    run(*as_nobody(*command), stdin=stdin, seconds=60)
    kept.parent.mkdir(parents=True, exist_ok=True)
    own = kept.with_suffix(f".{os.getpid()}")  # other tests may be doing the same
    run("tar", "-C", home, "-cf", own, ".", seconds=60)
    own.rename(kept)


@contextlib.contextmanager
def _running(process, number, ready):
    try:
        wait_until(lambda: ready in process.stderr or not process.alive(), 60,
                   f"{process.name} is ready")
        assert process.alive(), process.stderr
        yield process
    finally:
        # The signal for a fast shutdown: killed, PostgreSQL would leave shared memory behind.
        process.signal(number)
        with contextlib.suppress(AssertionError):
            process.wait(20)
        process.kill()


def postgres_programs():
    """The folder with the programs of the newest PostgreSQL."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    if not found or not shutil.which("psql"):
        pytest.skip("postgresql is not installed")
    return found[-1].parent


def ahead_of(server):
    """
    A command prefix for a client that <server> cannot overtake: they share a CPU, where the client
    has priority. psql resets its connection if the server's close_notify comes before its close().
    """
    cpu = min(os.sched_getaffinity(0))
    os.sched_setaffinity(server.pid, {cpu})
    return ["taskset", "--cpu-list", cpu, "chrt", "--fifo", 1]


@contextlib.contextmanager
def postgres(spawn, hba="host all all all trust\n", files=(), **settings):
    """PostgreSQL with superuser `tester`. <files>: {name in its data folder: file to copy}."""
    programs = postgres_programs()
    with data_folder() as home:
        _initialize(home, [programs / "initdb", "-D", home / "data", "-U", "tester", "-N",
                           "-A", "trust", "--no-locale", "-E", "UTF8"])
        (home / "data/pg_hba.conf").write_text(hba)
        for name, source in dict(files).items():
            shutil.copy(source, home / "data" / name)
            os.chown(home / "data" / name, NOBODY.pw_uid, NOBODY.pw_gid)
            (home / "data" / name).chmod(0o600)
        settings = {"unix_socket_directories": "", "fsync": "off", "shared_buffers": "1MB",
                    "logging_collector": "off", **settings}
        options = [part for key, value in settings.items() for part in ("-c", f"{key}={value}")]
        process = spawn("postgres", *as_nobody(programs / "postgres", "-D", home / "data",
                                               *options))
        with _running(process, signal.SIGINT, "is ready to accept"):
            yield process


_SYSTEM = ("mysql_system_tables.sql", "mysql_performance_tables.sql",
           "mysql_system_tables_data.sql")
_SMALL = ("--innodb-buffer-pool-size=8M", "--innodb-log-file-size=4M", "--skip-log-bin")


def mariadb_server(home):
    """The command of a small MariaDB server with its data in <home>."""
    server = shutil.which("mariadbd", path="/usr/sbin:/usr/bin")
    if not server or not shutil.which("mariadb"):
        pytest.skip("mariadb-server-core or mariadb-client-core is not installed")
    return [server, "--no-defaults", f"--datadir={home}", f"--tmpdir={home}", *_SMALL]


def mariadb_system_tables(home):
    """Makes <home> the data folder of a new server."""
    _bootstrap(home, mariadb_server(home), [Path("/usr/share/mysql", part) for part in _SYSTEM])


def _bootstrap(home, server, scripts):
    system = "".join(script.read_text() for script in scripts)
    # Without the rows for the host's own name: when that is localhost, `root` would be there twice.
    system = "\n".join(x for x in system.splitlines() if "@current_hostname" not in x)
    _initialize(home, [*server, "--bootstrap"],
                f"create database mysql;\nuse mysql;\nset @auth_root_socket=null;\n{system}\n")


def with_hosts(home, addresses):
    """A command prefix: /etc/hosts has a name for each of <addresses>, and there is no DNS."""
    (home / "hosts").write_text("127.0.0.1 localhost\n" + "".join(
        f"{addr} client{i}\n" for i, addr in enumerate(addresses)))
    return ["unshare", "--mount", "--propagation", "private", "sh", "-c",
            "mount --bind /dev/null /etc/resolv.conf 2>/dev/null; "
            f'mount --bind {home}/hosts /etc/hosts && exec "$@"', "sh"]


def _spawn_with_accounts(spawn, name, home, command, *, sql, clients):
    """Starts MariaDB or MySQL; see mariadb()."""
    (home / "init.sql").write_text("".join(f"{x};\n" for x in (
        "create user if not exists tester@'%'", "grant all on *.* to tester@'%'", *sql)))
    return spawn(name, *with_hosts(home, clients),
                 *as_nobody(*command, f"--socket={home}/socket", f"--init-file={home}/init.sql"))


@contextlib.contextmanager
def mariadb(spawn, *options, name="mariadb", sql=(), clients=()):
    """
    MariaDB with the user `tester`, who may do everything, after the statements <sql>. <clients> are
    addresses that the server can resolve to names: it counts connection errors only for those.
    """
    with data_folder() as home:
        mariadb_system_tables(home)
        process = _spawn_with_accounts(spawn, name, home, [*mariadb_server(home), *options],
                                       sql=sql, clients=clients)
        with _running(process, signal.SIGTERM, "ready for connections"):
            yield process


@contextlib.contextmanager
def mariadb_of_debian_13(spawn, *options, sql=(), clients=()):
    """As mariadb(), with the program and the libraries in the root folder of Debian 13."""
    usr = FOLDER / "hosts/13/usr"
    if not (usr / "sbin/mariadbd").exists():
        pytest.skip("Debian 13 is not installed: run scripts/testing/install-hosts")
    loader, = usr.glob("lib/*-linux-gnu/ld-linux*")
    with data_folder() as home:
        # With TLS, each start would take seconds to make a key.
        server = [loader, "--library-path", loader.parent, usr / "sbin/mariadbd", "--no-defaults",
                  f"--basedir={usr}", f"--datadir={home}", f"--tmpdir={home}", "--skip-ssl",
                  *_SMALL]
        _bootstrap(home, server, [usr / "share/mariadb" / part.replace("mysql", "mariadb")
                                  for part in _SYSTEM])
        process = _spawn_with_accounts(spawn, "mariadb", home, [*server, *options], sql=sql,
                                       clients=clients)
        with _running(process, signal.SIGTERM, "ready for connections"):
            yield process


@contextlib.contextmanager
def mysql(spawn, *options, sql=(), clients=()):
    """MySQL 8.4, otherwise as mariadb(). It makes its own RSA key."""
    server = extra("mysql") / "bin/mysqld"
    with data_folder() as home:
        common = [server, "--no-defaults", f"--datadir={home}/data", f"--tmpdir={home}",
                  "--innodb-redo-log-capacity=8M", "--innodb-flush-method=nosync",
                  "--innodb-buffer-pool-size=16M", "--skip-log-bin", "--auto-generate-certs=off"]
        run(*as_nobody(*common, "--initialize-insecure"), seconds=120)
        process = _spawn_with_accounts(spawn, "mysql", home, [*common, "--mysqlx=off", *options],
                                       sql=sql, clients=clients)
        with _running(process, signal.SIGKILL, "ready for connections"):
            yield process


def galera():
    """The library that makes a MariaDB server a node of a Galera cluster."""
    found = sorted(Path("/usr/lib").glob("**/libgalera_smm.so"))
    if not found:
        pytest.skip("galera-4 is not installed")
    return found[0]


@contextlib.contextmanager
def pgbouncer(spawn, port, server, **settings):
    """PgBouncer in front of a PostgreSQL at port <server>, for the user and the database `app`."""
    if not shutil.which("pgbouncer"):
        pytest.skip("pgbouncer is not installed")
    with data_folder() as home:
        settings = {"listen_addr": "*", "listen_port": port, "unix_socket_dir": "",
                    "auth_type": "trust", "auth_file": home / "users", **settings}
        lines = "\n".join(f"{key} = {value}" for key, value in settings.items())
        (home / "users").write_text('"app" "secret"\n')
        (home / "bouncer.ini").write_text(
            f"[databases]\napp = host=127.0.0.1 port={server}\n[pgbouncer]\n{lines}\n")
        process = spawn("pgbouncer", *as_nobody("pgbouncer", home / "bouncer.ini"))
        with _running(process, signal.SIGTERM, "process up"):
            yield process


@contextlib.contextmanager
def pgpool(spawn, port, server, hba):
    """pgpool-II in front of a PostgreSQL at port <server>. It knows the password of `app`."""
    program = shutil.which("pgpool", path="/usr/sbin:/usr/bin")
    if not program:
        pytest.skip("pgpool2 is not installed")
    with data_folder() as home:
        settings = {"backend_clustering_mode": "raw", "listen_addresses": "*", "port": port,
                    "socket_dir": home, "pcp_socket_dir": home, "pcp_listen_addresses": "",
                    "pid_file_name": home / "pid", "logdir": home, "num_init_children": 8,
                    "backend_hostname0": "127.0.0.1", "backend_port0": server,
                    "backend_weight0": 1, "enable_pool_hba": "on"}
        files = {"pgpool.conf": "".join(f"{key} = '{value}'\n" for key, value in settings.items()),
                 "pool_hba.conf": hba, "pool_passwd": "app:TEXTsecret\n", "pcp.conf": ""}
        for name, text in files.items():
            (home / name).write_text(text)
            os.chown(home / name, NOBODY.pw_uid, NOBODY.pw_gid)
        process = spawn("pgpool", *as_nobody(program, "-n", "-f", home / "pgpool.conf", "-F",
                                             home / "pcp.conf", "-a", home / "pool_hba.conf"))
        with _running(process, signal.SIGINT, "successfully started"):
            yield process
