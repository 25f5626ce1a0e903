# SPDX-License-Identifier: MIT
"""`make run`: what scripts/run shows, and that it cleans up however it ends."""
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from lbtest.machine import BPFFS
from lbtest.process import BUILD, ROOT, Process, run, wait_until

INSTANCE = f"run{os.getpid()}"
# A network namespace of its own, because lb.yaml names fixed ports.
IN_NAMESPACE = ["unshare", "--net", "--", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def command(*options, build=BUILD):
    return [*IN_NAMESPACE, "env", f"LB_BUILD={build}", ROOT / "scripts/run",
            "--instance", INSTANCE, *options]


def pids(text):
    """The process ids of everything that the script said it started."""
    return [int(pid) for pid in re.findall(r"process (\d+)", text)]


def running(pid):
    """Whether the process runs; a zombie that its parent has yet to reap does not count."""
    try:
        return "\nState:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError:
        return False


@pytest.fixture(autouse=True, name="temporary")
def temporary_fixture(tmp_path, monkeypatch):
    """The script's folder for logs. After the test it must be empty and no BPF pins may be left."""
    folder = tmp_path / "temporary"
    folder.mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    yield folder
    assert not (BPFFS / f"layer4-lb-{INSTANCE}").exists()
    assert not list(folder.iterdir())


@pytest.fixture(name="up")
def up_fixture(tmp_path, temporary):
    """The script once it has shown everything and waits for Ctrl-C."""
    process = Process("run", command(), tmp_path)
    try:
        wait_until(lambda: "From here on" in process.stdout or not process.alive(), 60, "it is up")
        assert process.alive(), process.stdout + process.stderr
        yield process
    finally:
        process.kill()
        wait_until(lambda: not any(map(running, pids(process.stdout))), 40, "all have ended")
        # A killed script leaves files; tests about cleaning up check before this.
        shutil.rmtree(temporary)
        temporary.mkdir()


def test_once_shows_the_shares_of_backends_and_the_forwarding_paths():
    done = run(*command("--once"), seconds=60)
    spread = dict(re.findall(r"^ +(web-\d+) +\d+ +[\d.]+ +(\d+)$", done.stdout, re.M))
    assert spread.keys() == {"web-9101", "web-9102", "web-9103"}
    for backend, share in {"web-9101": 50, "web-9102": 10, "web-9103": 10}.items():
        assert abs(int(spread[backend]) - share) <= 2
    assert re.search(r"^ +20 web-910\d$", done.stdout, re.M)
    assert "4 of 4 connections complete, every byte verified" in done.stdout
    carried = re.findall(r"^ +(web|echo) +(relay|sockmap|graft|nat) +(\d+) +(\d+)$", done.stdout,
                         re.M)
    assert sum(int(flows) for rule, _, flows, _ in carried if rule == "echo") == 5
    assert sum(int(size) for rule, _, _, size in carried if rule == "web") > 100000000
    if "graft is in service" in done.stdout:
        assert "echo" in {rule for rule, carrier, _, _ in carried
                          if carrier in ("graft", "nat")}
    assert re.search(r"^ +time=[^/]* carrier=", done.stdout, re.M)
    assert not any(map(running, pids(done.stdout))) and len(pids(done.stdout)) == 6


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_it_runs_until_a_signal_and_then_cleans_up(up, number, temporary):
    assert len(pids(up.stdout)) == 6 and all(map(running, pids(up.stdout)))
    answer = run("nsenter", f"--net=/proc/{up.pid}/ns/net", "--",
                 "curl", "-sS", "--max-time", "5", "http://127.0.0.1:8080/")
    assert re.match(r"web-910[123]: hello", answer.stdout)
    wait_until(lambda: "rule=web" in up.stdout.partition("From here on")[2], 5,
               "the flow's line is shown")
    up.signal(number)
    assert up.wait(20) == 0, up.stderr
    assert not any(map(running, pids(up.stdout))) and not list(temporary.iterdir())


def follow_hints(up, *user, folder=ROOT):
    """Opens the dashboard, and runs each command of lbctl as it is printed."""
    def inside(*words):
        return run("nsenter", f"--net=/proc/{up.pid}/ns/net", "--", *user, "env", "-C", folder,
                   *words).stdout
    url, = re.findall(r"^The dashboard is at (\S+)$", up.stdout, re.M)
    assert "<html" in inside("curl", "-sSf", "--max-time", "5", url)
    alias, = re.findall(r"^ +(alias lbctl=.*)", up.stdout, re.M)
    lines = [line for line in re.findall(r"^ +(lbctl .*)", up.stdout, re.M) if " top " not in line]
    assert len(lines) == 5
    said = inside("bash", "-e", "-O", "expand_aliases", "-c", "\n".join([alias, *lines]))
    assert "Rule web (tcp): 127.0.0.1 would be admitted." in said
    answers = inside("curl", "-sS", "--max-time", "20", "-H", "Connection: close",
                     "http://127.0.0.1:8080/?[1-10]")
    assert answers.count("web-9102") + answers.count("web-9103") == 10


def test_the_hints_work_and_the_next_run_forgets_the_changes(up):
    follow_hints(up)
    up.signal(signal.SIGINT)
    assert up.wait(20) == 0, up.stderr
    assert re.search(r"^ +web-9101 +5 +50.0 +(4[89]|5[012])$",
                     run(*command("--once"), seconds=60).stdout, re.M)


def test_an_ordinary_user_gets_the_dashboard_and_lbctl(tmp_path):
    nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--"]
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        for name in ("scripts", "build"):
            os.mkdir(f"{home}/{name}")
        for name in ("scripts/run", "lb.yaml"):
            shutil.copy(ROOT / name, f"{home}/{name}")
        for name in ("layer4-lb", "lbctl", "lb-demo-backend", "throughput"):
            shutil.copy(BUILD / name, f"{home}/build")
        run("chown", "-R", "65534:65534", home)
        up = Process("run", [*IN_NAMESPACE, *nobody, "env", "-u", "LB_BUILD", f"TMPDIR={home}",
                             f"{home}/scripts/run", "--instance", INSTANCE], tmp_path)
        try:
            wait_until(lambda: "From here on" in up.stdout or not up.alive(), 60, "it is up")
            assert up.alive() and "bpftool" not in up.stdout, up.stdout + up.stderr
            follow_hints(up, *nobody, folder=home)
            up.signal(signal.SIGINT)
            assert up.wait(20) == 0, up.stderr
        finally:
            up.kill()


def test_open_connections_do_not_delay_the_end(up):
    client = subprocess.Popen(["nsenter", f"--net=/proc/{up.pid}/ns/net", "--", "curl", "-s",
                               "http://127.0.0.1:8080/slow/60000"])
    try:
        wait_until(lambda: run("nsenter", f"--net=/proc/{up.pid}/ns/net", "--", "ss", "-Htn",
                               "state", "established", "dport = :8080").stdout, 5, "it is open")
        up.signal(signal.SIGINT)
        assert up.wait(15) == 0, up.stderr
    finally:
        client.kill()
        client.wait()


def test_when_a_backend_is_killed_the_others_answer(up):
    os.kill(pids(up.stdout)[0], signal.SIGKILL)
    answers = run("nsenter", f"--net=/proc/{up.pid}/ns/net", "--", "curl", "-sS", "--max-time",
                  "20", "-H", "Connection: close", "http://127.0.0.1:8080/?[1-20]").stdout
    assert answers.count("web-9102") + answers.count("web-9103") == 20
    assert up.alive()


def test_it_reports_that_the_load_balancer_died_and_ends(up):
    balancer = pids(up.stdout)[-1]
    os.kill(balancer, signal.SIGTERM)
    assert up.wait(20) == 3
    assert "the load balancer ended by itself" in up.stderr


def test_no_process_is_left_after_kill_9(up):
    up.signal(signal.SIGKILL)
    up.wait(5)
    wait_until(lambda: not any(map(running, pids(up.stdout))), 45, "the kernel ended the others")


def test_a_port_in_use_is_reported_with_the_process_that_holds_it():
    taken = ("import socket, subprocess, sys; s = socket.create_server(('127.0.0.1', 9102)); "
             "sys.exit(subprocess.run(sys.argv[1:]).returncode)")
    script = command("--once")[len(IN_NAMESPACE):]
    done = run(*IN_NAMESPACE, "/usr/bin/python3", "-c", taken, *script, check=False)
    assert done.returncode == 3
    assert re.search(r"port 9102, which lb.yaml needs for 127.0.0.1:9102, is in use "
                     r"\(python3.*, process \d+\)", done.stderr)


def test_a_bad_configuration_is_refused_with_its_line(tmp_path):
    config = tmp_path / "bad.yaml"
    config.write_text("rules:\n  - name: web\n    lissen: 127.0.0.1:1\n")
    done = run(*command("--once", "--config", config), check=False)
    assert done.returncode == 1 and f"{config}:3:" in done.stderr


def test_it_fails_when_bytes_do_not_come_back(tmp_path):
    for name in ("layer4-lb", "lbctl", "lb-demo-backend"):
        (tmp_path / name).symlink_to(BUILD / name)
    (tmp_path / "throughput").write_text("#!/bin/sh\nexit 1\n")
    (tmp_path / "throughput").chmod(0o755)
    done = run(*command("--once", build=tmp_path), check=False, seconds=60)
    assert done.returncode == 1 and "not all bytes came back as sent" in done.stderr


def test_it_fails_when_backends_get_the_wrong_shares(tmp_path):
    """Every backend claims to be web-9101."""
    for name in ("layer4-lb", "lbctl", "throughput"):
        (tmp_path / name).symlink_to(BUILD / name)
    (tmp_path / "lb-demo-backend").write_text(
        f'#!/bin/sh\nshift 2\nexec {BUILD / "lb-demo-backend"} --name web-9101 "$@"\n')
    (tmp_path / "lb-demo-backend").chmod(0o755)
    done = run(*command("--once", build=tmp_path), check=False, seconds=60)
    assert done.returncode == 1 and "do not match the weights of the backends" in done.stderr


@pytest.mark.parametrize("options, code", [(["--what"], 2), (["--config"], 2),
                                           (["--config", "/nowhere.yaml"], 1)])
def test_a_wrong_command_line_is_refused(options, code):
    done = run(*command(*options), check=False)
    assert done.returncode == code and done.stderr


def test_make_run_installs_builds_and_runs():
    plan = run("make", "-C", ROOT, "-n", "run", "RUN_ARGS=--once", seconds=60).stdout
    steps = [plan.find(step) for step in ("scripts/install-deps", "scripts/run --once")]
    assert -1 < steps[0] < steps[1]
