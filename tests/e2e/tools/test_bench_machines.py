# SPDX-License-Identifier: MIT
"""`make bench` and `make bench-balancer` count every job, print their table, and leave no trace."""
import contextlib
import glob
import json
import re
import shutil
import signal
import socket
import sys

import pytest

from lbtest.daemon import PROGRAM
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import BUILD, ROOT, run, wait_until

CONTROL = 31000
BALANCER = {(CLIENT, 4): LB_ADDR[4], (CLIENT, 6): LB_ADDR[6], (BACKEND, 4): "10.81.1.1"}
FIREWALL = f"""chain input {{
    type filter hook input priority 0; policy drop;
    iif lo accept; ct state established,related accept; meta l4proto ipv6-icmp accept;
    th dport {CONTROL + 2} counter; th dport {CONTROL + 1}-{CONTROL + 2} %s;
}}"""
HEADING = (r"\| HAProxy \d\.\d+ / layer4-lb \| CPU, µs \| ratio \| paths \| in threads, µs \| "
           r"median latency, ms \| 99th percentile, ms \| failed \|")
ROW = (r"\| [^|]+ \| [\d,?]+ / [\d,?]+ \| ([\d.,]+ x \([\d.,]+-[\d.,]+\)|lost in noise) \| "
       r"(`\w+` [\d.]+ %,? )+\|( [\d.,]+ / [\d.,]+ \|){3} 0 / 0 \|")

pytestmark = pytest.mark.skipif(not (shutil.which("haproxy") and shutil.which("nginx")),
                                reason="haproxy or nginx is not installed")


def script(name, folder, *words):
    return ["env", f"LB_BUILD={BUILD}", f"TMPDIR={folder}", sys.executable, "-B",
            ROOT / "scripts/benchmarks" / name, *words]


def briefly(name, folder, workloads, *words):
    return script(name, folder, "--program", PROGRAM, "--out", folder, "--workloads", workloads,
                  "--rounds", "2", "--seconds", "0.1", "--rate", "200", "--workers", "1", *words)


def balancer(folder, workloads, *words):
    return briefly("bench_balancer.py", folder, workloads, "--client", CLIENT_ADDR[4], *words)


@contextlib.contextmanager
def helper(net, folder, side, address=None):
    process = net.start(side, f"helper-{side}", script(
        "bench_helper.py", folder, "--balancer", address or BALANCER[side, 4]), folder)
    try:
        wait_until(lambda: "Waiting at" in process.stdout, 30, lambda: process.stderr)
        yield process
    finally:
        process.kill()


def settings(net):
    return [run(*net.inside(LB), *command.split()).stdout for command in (
        "nft -s list ruleset", "sysctl -a -r ^net.ipv4.(ip_|tcp_[a-eg-z]|conf)")]


def traces(net, pid):
    """The programs, BPF programs and files that a run has on the machines."""
    attached = [line for device in ("lb0", "lb1") for line in run(
        *net.inside(LB), "tc", "filter", "show", "dev", device, "ingress").stdout.splitlines()]
    running = [pid for name in net.names.values()
               for pid in run("ip", "netns", "pids", name).stdout.split()]
    return [*attached, *running, *glob.glob(f"/sys/fs/bpf/*bench-{pid}-*"),
            *glob.glob(f"/run/*bench-{pid}-*")]


def measured(folder, printed, count):
    """Checks the table, and that both contestants have served the same. Returns the rows."""
    heading, _, *lines = [line for line in printed.splitlines() if line.startswith("|")]
    assert re.fullmatch(HEADING, heading)
    assert len(lines) == count and all(re.fullmatch(ROW, line) for line in lines), printed
    rows = json.loads((folder / "report.json").read_text())["rows"]
    for row in rows:
        for result in row["theirs"], row["ours"]:
            assert result["tally"]["served"] == result["jobs"] > 0
            assert len(result["cpu"]) == 2 and min(result["threads"]) > 0
            if row["workload"]["traffic"] == "bulk":
                assert result["tally"]["bytes"] == 1000000 * result["jobs"]
        connections = {"kept": 64, "bulk": 4}.get(row["workload"]["traffic"], row["ours"]["jobs"])
        assert sum(row["ours"]["paths"].values()) == min(connections, row["ours"]["jobs"])
    return rows


@pytest.mark.parametrize("workloads", [
    "connections,udp-800", "sni-connections,proxy-connections,tls-connections",
    pytest.param("web-100,keepalive,download,tls-download", marks=pytest.mark.long)])
def test_three_machines_serve_every_job_and_stay_as_they_were(net, folder, workloads):
    with net.nft(LB, FIREWALL % "accept"), helper(net, folder, CLIENT) as clients, \
            helper(net, folder, BACKEND) as backends:
        before = settings(net)
        main = net.start(LB, "balancer", balancer(folder, workloads, "--backend", BACKEND_ADDR[4]),
                         folder)
        assert main.wait(180) == 0, main.stderr
        assert (clients.wait(20), backends.wait(20)) == (0, 0)
        assert settings(net) == before and not traces(net, main.pid)
    first = measured(folder, main.stdout, workloads.count(",") + 1)[0]
    assert ("nat" in first["ours"]["paths"]) or not workloads.startswith("connections")


@pytest.mark.parametrize("family", [4, 6])
def test_one_helper_is_clients_and_backends(net, folder, family):
    with helper(net, folder, CLIENT, BALANCER[CLIENT, family]) as both:
        done = run(*net.inside(LB), *balancer(folder, "connections", "--client",
                                              CLIENT_ADDR[family]), seconds=120)
        assert both.wait(20) == 0
    assert "nat" in measured(folder, done.stdout, 1)[0]["ours"]["paths"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_run_changes_no_setting_and_cleans_up_when_it_is_ended(net, folder, number):
    def clients_connect():
        assert main.alive(), main.stderr
        return "packets 0 " not in run(*net.inside(LB), "nft", "list", "ruleset").stdout

    with net.nft(LB, FIREWALL % "accept"), helper(net, folder, CLIENT) as both:
        before = settings(net)
        main = net.start(LB, "balancer", balancer(folder, "connections", "--rounds", "1000"),
                         folder)
        wait_until(clients_connect, 60, "layer4-lb gets clients", every=0.1)
        assert traces(net, main.pid) and settings(net) == before
        main.signal(number)
        assert main.wait(60) == (130 if number == signal.SIGINT else -number)
        both.wait(60)
        wait_until(lambda: not traces(net, main.pid), 60, lambda: traces(net, main.pid), every=0.1)
    assert number == signal.SIGKILL or not list(folder.glob("l4bench-*"))


def failure(net, *command):
    done = run(*net.inside(LB), *command, check=False, seconds=120)
    assert done.returncode == 1 and "Traceback" not in done.stderr and not done.stdout
    return done.stderr


def test_what_is_missing_is_named(net, folder):
    assert "Is `make bench-helper` waiting there" in failure(
        net, *balancer(folder, "connections"))
    assert "no-haproxy is not installed" in failure(
        net, *balancer(folder, "connections", "--haproxy", "no-haproxy"))
    assert "needs root" in failure(net, "unshare", "--user", *balancer(folder, "connections"))


def test_a_closed_port_is_named(net, folder):
    with net.nft(LB, FIREWALL % "reject"), helper(net, folder, CLIENT):
        assert f"allow TCP from the clients to {LB_ADDR[4]}:{CONTROL + 1}" in failure(
            net, *balancer(folder, "connections"))
    closed = f"chain c {{ type filter hook input priority 0; tcp dport {CONTROL + 105} reject; }}"
    with net.nft(CLIENT, closed), helper(net, folder, CLIENT):
        assert f"cannot reach the backend {CLIENT_ADDR[4]}:{CONTROL + 105}" in failure(
            net, *balancer(folder, "connections"))


def test_a_port_in_use_is_not_shared(net, folder):
    with net.call(LB, lambda: socket.create_server(("", CONTROL + 1), reuse_port=True)), \
            helper(net, folder, CLIENT):
        assert "Choose other ports with --port" in failure(
            net, *balancer(folder, "connections"))


def test_a_helper_obeys_only_its_balancer(net, folder):
    with helper(net, folder, CLIENT, BALANCER[BACKEND, 4]) as other:
        assert f"is its --balancer not {LB_ADDR[4]}?" in failure(
            net, *balancer(folder, "connections"))
        assert other.alive()


@pytest.mark.parametrize("order, said", [
    ("hello 0", "different versions"), ("backends now", "is no order"),
    (f"clients 0 plain new {BACKEND_ADDR[4]}", "is no order"), ("x" * 999, "is no order"),
    ("run 0 1.0 1 1", "has no clients"), ("run 0 61.0 1 1", "the limits are")],
    ids=lambda text: text[:20])
def test_a_helper_ends_at_a_wrong_order(net, folder, order, said):
    with helper(net, folder, CLIENT) as process, \
            net.call(LB, socket.create_connection, (CLIENT_ADDR[4], CONTROL), 30) as link:
        link.sendall(order.encode() + b"\n")
        assert said in json.loads(link.makefile().readline())["error"]
        assert process.wait(20) == 1


def test_one_machine_has_distant_clients_and_compares_with_an_earlier_build(folder):
    done = run(*briefly("bench.py", folder, "web-10", "--haproxy", "haproxy", "--seconds", "0.3",
                        "--earlier", PROGRAM), seconds=180)
    against_haproxy, against_earlier = measured(folder, done.stdout, 2)
    assert against_earlier["theirs"]["title"] == "earlier build"
    assert against_haproxy["ours"]["tally"]["p50"] > 60  # two round trips of at least 30 ms
