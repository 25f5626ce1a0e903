# SPDX-License-Identifier: MIT
"""
The clients curl, psql and rsync. They compare every byte. A transfer has no time limit: it hangs
when its socket has neither received a byte nor had one acknowledged for some time.
"""

import contextlib
import os
import re
import select
import struct
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import NamedTuple

from bench_hosts import USER
from bench_net import BACKEND, LB, Program, tail
from field_net import Network
from field_plan import Job
from field_results import Result
from field_servers import HOST_NAME, postgres_program

interrupted = threading.Event()


class Unfinished(Exception):
    """A transfer was given up. Its argument is the result."""


class Setting(NamedTuple):
    """What the clients of one namespace share."""
    net: Network
    distance: str
    files: Path
    tools: Path
    patience: float  # seconds without progress that make a hang


def as_copy(data: bytes) -> bytes:
    """Returns one row with one value in the binary format of PostgreSQL's COPY."""
    return b"PGCOPY\n\xff\r\n\0" + struct.pack("!iihi", 0, 0, 1, len(data)) + data + b"\xff\xff"


class Client:
    """Makes one transfer after another."""

    def __init__(self, setting: Setting, number: int) -> None:
        self.net, self.distance, self.files, self.tools, self.patience = setting
        self.label = f"{self.distance}-{number}"
        self.address = self.net.addresses[self.distance]
        self.https: Program | None = None

    def transfer(self, job: Job) -> Result:
        try:
            if job.service.program == "curl":
                return self.curl(job)
            with (tempfile.TemporaryDirectory(dir=self.files) as folder,
                  (self.files / "data").open("rb") as data):
                os.chown(folder, USER, USER)
                move = self.psql if job.service.program == "psql" else self.rsync
                return move(job, os.pread(data.fileno(), job.size, job.offset),
                            Path(folder, "source"), Path(folder, "target"))
        except Unfinished as unfinished:
            result: Result = unfinished.args[0]
            return result

    def curl(self, job: Job) -> Result:
        if not self.https or self.https.poll() is not None:
            self.https = self.net.start(
                self.distance, [str(self.tools / "https"), str(self.files), HOST_NAME,
                                self.address], self.label, subprocess.PIPE, subprocess.PIPE)
        assert self.https.stdin and self.https.stdout
        os.write(self.https.stdin.fileno(),
                 f"{job.direction} {job.service.port} {job.offset} {job.size} "
                 f"{job.service.rule == 'proxy-in':d}\n".encode())
        self.watch(job, self.https, self.https.stdout.fileno())
        answer = self.https.stdout.readline().decode().strip()
        if not answer:
            raise RuntimeError(f"the HTTPS client has ended: {tail(self.https.log_path)}")
        outcome, port, took_us, detail = answer.split(" ", 3)
        return Result(job, outcome, int(took_us) / 1000, int(port), detail)

    def psql(self, job: Job, data: bytes, source: Path, target: Path) -> Result:
        part = f"pg_read_binary_file('{self.files}/data', {job.offset}, {job.size})"
        if job.direction == "down":
            commands, expected = [f"copy (select {part}) to stdout binary"], as_copy(data)
        else:
            source.write_bytes(as_copy(data))
            commands, expected = ["create temporary table t (b bytea)",
                                  f"\\copy t from '{source}' binary",
                                  f"select b = {part} from t"], b"t\n"
        return self.run(job, [
            postgres_program("psql"), "-XqAt", "-vON_ERROR_STOP=1", f"--output={target}",
            *(f"--command={command}" for command in commands),
            f"hostaddr={self.address} port={job.service.port} user=field dbname=postgres "
            "sslmode=disable gssencmode=disable"], target, expected)

    def rsync(self, job: Job, data: bytes, source: Path, target: Path) -> Result:
        source.write_bytes(data)
        # The default key exchange computes for longer than most transfers take.
        ssh = (f"ssh -F none -p {job.service.port} -i {self.files}/ssh -oBatchMode=yes "
               f"-oUserKnownHostsFile={self.files}/known_hosts -oIdentityAgent=none "
               "-oKexAlgorithms=ecdh-sha2-nistp256 -c aes128-gcm@openssh.com")
        ends = [str(source), str(target)]
        remote = job.direction == "up"
        ends[remote] = f"field@{self.address}:{ends[remote]}"
        return self.run(job, ["rsync", "--rsh", ssh, *ends], target, data)

    def run(self, job: Job, argv: list[str], target: Path, expected: bytes) -> Result:
        began = time.monotonic()
        program = self.net.start(self.distance, argv, self.label)
        with open(os.pidfd_open(program.pid), "rb", buffering=0) as ended:
            self.watch(job, program, ended.fileno())
        took_ms = (time.monotonic() - began) * 1000
        if program.wait():
            return Result(job, "failed", took_ms, 0, tail(program.log_path))
        return Result(job, "ok" if target.read_bytes() == expected else "wrong", took_ms)

    def watch(self, job: Job, program: Program, done: int) -> None:
        """Waits until <done> is readable. Ends the program at a hang or an interruption."""
        poll = select.poll()
        poll.register(done, select.POLLIN)
        began = moved = time.monotonic()
        before: list[str] | None = None
        while not poll.poll(self.patience * 1000 / 4):
            socket = self.socket_of(program)
            progress = re.findall(r"bytes_(?:acked|received):\d+", socket)
            if progress != before:
                before, moved = progress, time.monotonic()
            if time.monotonic() - moved >= self.patience:
                port = re.search(r"\d:(\d+) ", socket)
                result = Result(job, "hung", (time.monotonic() - began) * 1000,
                                int(port[1]) if port else 0,
                                f"no progress for {self.patience:g} s after {' '.join(progress)}")
                Path(self.net.run_dir, f"hang-{result.port}.txt").write_text("".join(
                    f"{role}:\n{self.sockets(role)}" for role in (self.distance, LB, BACKEND)))
            elif interrupted.is_set():
                result = Result(job, "interrupted")
            else:
                continue
            self.net.stop(program)
            raise Unfinished(result)

    def sockets(self, role: str) -> str:
        # Its own session keeps Ctrl-C from it.
        return self.net.run(role, ["setsid", "ss", "-tinmopHO"], 120)

    def socket_of(self, program: Program) -> str:
        for line in self.sockets(self.distance).splitlines():
            owner = re.search(r"pid=(\d+)", line)
            with contextlib.suppress(ProcessLookupError):
                if owner and os.getsid(int(owner[1])) == program.pid:
                    return line
        return ""
