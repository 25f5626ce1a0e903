# SPDX-License-Identifier: MIT
"""The backends nginx, PostgreSQL and sshd, and the folder that they share with their clients."""

import os
import tempfile
import time
from pathlib import Path

from bench_hosts import USER
from bench_net import BACKEND, LB, ROOT, Program, must, tail
from bench_tools import Unavailable, need, start_nginx
from field_net import Network
from field_plan import DATA_BYTES, Service

HOST_NAME = "field.example"
PORTS = {"curl": 443, "psql": 5432, "rsync": 22}
PORT_WITH_HEADER = 444
START_SECONDS = 300  # enough for an emulated processor
AS_USER = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]


def postgres_program(name: str) -> str:
    for path in sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), reverse=True):
        return str(path)
    raise Unavailable(f"{name} is not installed (Debian package postgresql)")


def prepare(files: Path, programs: list[str]) -> None:
    """Fills the shared folder: the data, keys, and an empty database."""
    files.chmod(0o755)
    (files / "data").write_bytes(os.urandom(DATA_BYTES))
    must(["install", "-d", "-o", str(USER), f"{files}/incoming", f"{files}/database"])
    must([f"{ROOT}/scripts/generate_certs.sh", "-o", str(files), HOST_NAME])
    if "psql" in programs:
        must([*AS_USER, postgres_program("initdb"), "--no-sync", "--no-locale", "--auth=trust",
              "--username=field", "--wal-segsize=1", f"{files}/database"])
        (files / "database/pg_hba.conf").write_text("host all field 0.0.0.0/0 trust\n")
    if "rsync" in programs:
        must(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{files}/ssh"])
        (files / "known_hosts").write_text("* " + (files / "ssh.pub").read_text())
        (files / "etc").mkdir()
        (files / "etc/passwd").write_text(f"field:*:{USER}:{USER}::/:/bin/sh\n"
                                          f"sshd:*:{USER - 1}:{USER}::/:/bin/false\n")


def nginx(net: Network, role: str, files: Path) -> Program:
    return start_nginx(net, role, f"nginx-{role}", f"""user root;
daemon off;
pid nginx.pid;
worker_processes 2;
error_log stderr info;
events {{}}
http {{
    access_log off;
    client_max_body_size 0;
    client_body_temp_path {tempfile.mkdtemp(dir=files)};
    # A slow client may need minutes to empty the buffers on its way.
    send_timeout 1h;
    server {{
        listen {PORTS["curl"]} ssl;
        listen {PORT_WITH_HEADER} ssl proxy_protocol;
        ssl_protocols TLSv1.3;
        ssl_ecdh_curve X25519;
        ssl_certificate {files}/server.pem;
        ssl_certificate_key {files}/server.key;
        root {files};
        location /incoming/ {{ dav_methods PUT; }}
    }}
}}
""")


def postgres(net: Network, role: str, files: Path) -> Program:
    # Its copy of the database and its shared memory end with its namespaces.
    script = 'mount -t tmpfs own /run; cp -a "$0" /run/database; exec "$@"'
    server = net.start(role, [
        "unshare", "--mount", "--ipc", "sh", "-ec", script, f"{files}/database", *AS_USER,
        postgres_program("postgres"), "-D", "/run/database", "-h", "0.0.0.0", "-k", "", "-F",
        "-p", str(PORTS["psql"]), "--shared_buffers=16MB", "--dynamic_shared_memory_type=sysv",
        "--autovacuum=off"], f"postgres-{role}")
    # PostgreSQL listens before it admits clients.
    deadline = time.monotonic() + START_SECONDS
    while "ready to accept" not in tail(server.log_path):
        if server.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError(f"PostgreSQL does not start: {tail(server.log_path)}")
        time.sleep(0.02)
    return server


def sshd(net: Network, role: str, files: Path) -> Program:
    # It knows no account of this machine. A mount on passwd alone would end when a user is added.
    script = 'mount -t tmpfs own /run; mkdir /run/sshd; mount --bind "$0" /etc; exec "$@"'
    return net.start(role, [
        "unshare", "--mount", "sh", "-ec", script, f"{files}/etc",
        need("sshd", "openssh-server"), "-4De", "-f", "/dev/null", "-h", f"{files}/ssh",
        f"-oAuthorizedKeysFile={files}/ssh.pub", "-oStrictModes=no", "-oMaxStartups=1000",
        "-oLogLevel=ERROR"], f"sshd-{role}")


def start(net: Network, services: list[Service], files: Path) -> None:
    servers = {"curl": nginx, "psql": postgres, "rsync": sshd}
    for program, role in {(s.program, LB if s.rule == "local" else BACKEND) for s in services}:
        net.await_listen(servers[program](net, role, files), [PORTS[program]],
                         seconds=START_SECONDS)
