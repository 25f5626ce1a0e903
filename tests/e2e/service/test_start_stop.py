# SPDX-License-Identifier: MIT
"""
Failed starts name the cause, stops drain, a killed daemon can restart, and it can be process 1.
"""
import contextlib
import http.client
import os
import re
import signal
import socket
import time
from pathlib import Path

import pytest

from lbtest import bpf, lane as lanes, peer
from lbtest.daemon import rule
from lbtest.net import LB
from lbtest.process import PATIENCE, run, wait_until
from lbtest.talk import Talk, assert_receives

LISTEN, BACK = ("10.81.0.1", 6800), ("10.81.1.2", 7800)
AT, TO = "%s:%d" % LISTEN, "%s:%d" % BACK

# For tests whose flows end after the signal.
PATIENT = {"timeouts": {"drain_ms": 60000}}


def config(acceleration="auto", **keys):
    return {"rules": [rule("r", AT, [TO], acceleration=acceleration, **keys)]}


def lane(d, folder, carrier):
    return lanes.Lane(d, folder, "r", LISTEN, BACK, carrier)


EXCHANGE = {"send": 10000, "recv": 10000, "go": 1}


@pytest.mark.parametrize("kills", [4, pytest.param(20, marks=pytest.mark.long)])
def test_a_daemon_can_be_started_after_each_kill(net, folder, daemon, kills):
    d = daemon(config("sockmap"))
    held = {}
    for _ in range(kills):
        d.start()
        held.update(d.held)
        on = lane(d, folder, lanes.SOCKMAP)
        with on.open({**EXCHANGE, "expect": "any"}, {**EXCHANGE, "expect": "any"}) as exchange:
            # The daemon dies while flows are open and their sockets are in the BPF map.
            exchange.client.wait_for("waiting")
            d.process.kill()
            d.forget()
    d.start()
    lane(d, folder, lanes.SOCKMAP).run(EXCHANGE, EXCHANGE).assert_identical()
    held.update(d.held)
    d.stop()
    left = bpf.existing(held)
    assert not left, left


def test_an_address_in_use_is_a_start_error(net, folder, daemon):
    taken = net.call(LB, socket.create_server, LISTEN)
    try:
        d = daemon(config()).spawn()
        assert d.process.wait(60) == 3, d.log
        assert AT in d.log and "in use" in d.log, d.log
        d.forget()
        assert not d.pins()
    finally:
        taken.close()


def test_a_listener_of_another_instance_is_an_address_in_use(net, folder, daemon):
    with daemon(config()):
        d = daemon(config()).spawn()
        assert d.process.wait(60) == 3, d.log
        assert AT in d.log and "in use" in d.log, d.log
        d.forget()


def test_a_metrics_address_in_use_is_a_start_error(net, folder, daemon):
    d = daemon(config())
    taken = net.call(LB, socket.create_server, d.metrics_addr)
    try:
        d.spawn()
        assert d.process.wait(60) == 3, d.log
        assert "%s:%d" % d.metrics_addr in d.log and "in use" in d.log, d.log
        d.forget()
    finally:
        taken.close()


def test_a_second_daemon_of_one_instance_is_a_start_error(net, folder, daemon):
    with daemon(config()) as first:
        other = {"rules": [rule("r", "10.81.0.1:6801", [TO])]}
        d = daemon(other, instance=first.instance).spawn()
        assert d.process.wait(60) == 3, d.log
        assert "instance" in d.log, d.log
        d.forget()
        assert first.process.alive() and (first.refusal("sockmap") or first.pins())


def test_metrics_off_opens_no_port(net, folder, daemon):
    with daemon({**config(), "admin": {"metrics": "off"}}) as d:
        with pytest.raises(OSError):
            d.metrics()


@pytest.fixture(params=lanes.CARRIERS)
def carrier(request):
    return request.param


@pytest.fixture
def held_flow(carrier, net, folder, daemon):
    """held_flow(drain_ms) returns a daemon with one open flow: (daemon, exchange)."""
    made = []

    def make(drain_ms):
        d = daemon(config(carrier, timeouts={"drain_ms": drain_ms})).start()
        lanes.skip_without(carrier, d)
        options = {"send": 1000, "recv": 1000, "hold": 1, "go": 1, "expect": "any"}
        exchange = lane(d, folder, carrier).open(options, options)
        made.append(exchange)
        exchange.wait_holding()
        return d, exchange
    yield make
    for exchange in made:
        exchange.stop()


def assert_closes_its_listener(net):
    """Asks the kernel, because a connection made a moment too early would still be served."""
    wait_until(lambda: not run(*net.inside(LB), "ss", "-Hltn", f"sport = :{LISTEN[1]}").stdout,
               5, "the listener is closed", every=0.05)
    with pytest.raises(ConnectionRefusedError):
        net.connect(*LISTEN, seconds=1).close()


def test_sigterm_lets_flows_finish_and_takes_no_new_ones(net, held_flow):
    d, exchange = held_flow(drain_ms=20000)
    d.process.signal(signal.SIGTERM)
    assert_closes_its_listener(net)
    assert d.process.alive()
    exchange.release()
    assert "of 1 flow 1 ended by itself, 0 were cut" in d.wait_stopped()
    exchange.finish().assert_identical()
    d.check_gone()


@pytest.mark.parametrize("how", ["deadline", "second SIGTERM", "SIGINT after SIGTERM"])
def test_flows_that_a_stop_cuts_are_reset_and_the_exit_code_says_so(net, held_flow, carrier, how):
    d, exchange = held_flow(drain_ms=500 if how == "deadline" else 60000)
    begin = time.monotonic()
    d.process.signal(signal.SIGTERM)
    if how == "deadline":
        told = d.wait_stopped(cut=1)
        assert time.monotonic() - begin > 0.4
    else:
        assert_closes_its_listener(net)
        d.process.signal(signal.SIGINT if "SIGINT" in how else signal.SIGTERM)
        told = d.wait_stopped(cut=1)
    assert told.endswith(f"of 1 flow 0 ended by themselves, 1 was cut ({carrier} 1)"), told
    exchange.finish()
    exchange.assert_ends("drained")
    # Flows that the stop cuts end with a reset, so that they do not look complete.
    assert exchange.client_report["ends"] == {"rst": 1}, exchange.client_report
    assert exchange.server_report["ends"] == {"rst": 1}, exchange.server_report
    d.check_gone()


def test_a_stop_closes_idle_flows_only_at_its_end(net, daemon, carrier):
    """The flow looks idle after five seconds. The stop still ends well."""
    d = daemon(config(carrier, timeouts={"drain_ms": 9000 * PATIENCE})).start()
    lanes.skip_without(carrier, d)
    with Talk(net, LISTEN, BACK) as busy, Talk(net, LISTEN, BACK) as idle:
        for talk in (busy, idle):
            talk.exchange(1000)
        # The idle flow's client has received the last data, so it waits for no answer.
        idle.server.sendall(b"!")
        assert_receives(idle.client, b"!")
        wait_until(lambda: len(d.live_flows("--carrier", carrier)) == 2, 5, d.live_flows)
        began = time.monotonic()
        d.process.signal(signal.SIGTERM)
        assert_closes_its_listener(net)
        busy.exchange(1000)
        busy.finish()
        assert idle.ends(idle.client, 30) == "fin" and idle.ends(idle.server) == "fin"
        assert time.monotonic() - began > 9 * PATIENCE - 2
        told = d.wait_stopped(10, cut=0)
    assert told.endswith("of 2 flows 1 ended by itself, 1 was idle and closed, 0 were cut; "
                         "a flow that looked idle may have been waiting for an answer")
    assert sorted(f["reason"] for f in d.flows()) == ["done", "drained"]
    d.check_gone()


def ready(net, d):
    def fetch():
        connection = http.client.HTTPConnection(*d.metrics_addr, timeout=5)
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return net.call(LB, fetch)


def test_readyz_fails_before_a_stopping_daemon_refuses_clients(net, daemon):
    d = daemon({**config("relay", **PATIENT), "shutdown_delay_ms": 600000}).start()
    assert ready(net, d)
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: not ready(net, d), 5, "it says that it ends")
    with Talk(net, LISTEN, BACK) as talk:
        talk.exchange()
        d.process.signal(signal.SIGTERM)
        assert_closes_its_listener(net)
        talk.exchange()
        talk.finish()
    d.wait_stopped(cut=0)
    assert d.count_log("clients are taken for 600.0 s more") == 1
    d.check_gone()


def test_shutdown_delay_ms_delays_a_stop(net, daemon):
    d = daemon(config("relay")).start()
    d.configure({**config("relay"), "shutdown_delay_ms": 1000})
    assert "shutdown_delay_ms: 0 -> 1000\n" in d.lbctl("reload").stdout
    begin = time.monotonic()
    d.stop()
    assert time.monotonic() - begin >= 1


def test_the_report_counts_flows_of_every_kind(net, daemon):
    """
    Two flows that are forwarded, one that waits for a full backend, and one that ends by itself.
    """
    long = {"timeouts": {"drain_ms": 60000}}
    # A single worker: another one could give the place of a cut flow to the waiting one.
    d = daemon({"workers": 1, "rules": [
        rule("full", AT, [{"addr": TO, "max_connections": 1}], acceleration="relay",
             queue={"max": 10, "timeout_ms": 60000}, **long),
        rule("fast", "10.81.0.1:6801", ["10.81.1.2:7801"], acceleration="sockmap", **long)]})
    d.start()
    lanes.skip_without(lanes.SOCKMAP, d)
    with contextlib.ExitStack() as opened:
        def talk(at, to):
            flow = opened.enter_context(Talk(net, at, to))
            flow.exchange()
            return flow
        talk(LISTEN, BACK)
        opened.enter_context(net.connect(*LISTEN, seconds=5))
        good, _ = (talk(("10.81.0.1", 6801), ("10.81.1.2", 7801)) for _ in range(2))
        wait_until(lambda: sorted(f["carrier"] or f["state"] for f in d.live_flows()) ==
                   ["queued", "relay", "sockmap", "sockmap"], 5, d.live_flows)
        d.process.signal(signal.SIGTERM)
        wait_until(lambda: "draining: 4 flows" in d.log, 5, lambda: d.log)
        good.finish()
        d.wait_flows(1)
        d.process.signal(signal.SIGTERM)
        told = d.wait_stopped()
    assert told.endswith("of 4 flows 1 ended by itself, 3 were cut "
                         "(relay 1, sockmap 1, not yet carried 1)"), told
    assert "second signal: cutting 3 flows" in d.log
    d.check_gone()


def test_sigterm_without_flows_ends_at_once(net, daemon):
    d = daemon(config(timeouts={"drain_ms": 60000})).start()
    d.process.signal(signal.SIGTERM)
    assert "of 0 flows" in d.wait_stopped()
    d.check_gone()


def test_clients_in_the_backlog_are_served_before_the_listener_closes(net, folder, daemon):
    with daemon(config("relay", **PATIENT)) as d:
        server = peer.server(net, folder, host=BACK[0], port=BACK[1], count=0, send=100)
        client = None
        try:
            # Clients that connect while the daemon is suspended wait in the backlog.
            d.process.signal(signal.SIGSTOP)
            client = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=50, send=100,
                                 recv=100, patient=1)
            wait_until(lambda: len(net.tcp_flows("client", "dport", "=", f":{LISTEN[1]}")) == 50,
                       5, "all clients are connected")
            d.process.signal(signal.SIGTERM)
            d.process.signal(signal.SIGCONT)
            report = client.result()
            assert report["ok"] == 50, report
            d.wait_stopped(cut=0)
        finally:
            for p in (client, server):
                if p:
                    p.stop()


# --- process 1 of a PID namespace, as in a container ----------------------------------------------

AS_PROCESS_1 = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]


def find_process_1(d):
    """Sets <d>.pid to the daemon itself; until now it was that of unshare, its parent."""
    shell = d.pid
    children = wait_until(Path(f"/proc/{shell}/task/{shell}/children").read_text, 5, "it is there")
    d.pid = int(children.split()[0])
    status = Path(f"/proc/{d.pid}/status").read_text()
    assert re.search(r"^NSpid:\s+\d+\s+1$", status, re.M), status


@pytest.fixture
def process_1(daemon):
    d = daemon(config("relay", **PATIENT), wrap=AS_PROCESS_1).start()
    find_process_1(d)
    d.held = bpf.held(d.pid)
    yield d
    d.kill()


def test_it_runs_as_process_1(net, folder, daemon):
    d = daemon(config("sockmap"), wrap=AS_PROCESS_1).start()
    try:
        find_process_1(d)
        d.held = bpf.held(d.pid)
        lanes.skip_without(lanes.SOCKMAP, d)
        lane(d, folder, lanes.SOCKMAP).run(EXCHANGE, EXCHANGE).assert_identical()
        os.kill(d.pid, signal.SIGTERM)
        d.wait_stopped(cut=0)
        d.check_gone()
    finally:
        d.kill()


def inside(d, *command):
    """Runs a program in the daemon's process namespace, as `docker exec` does."""
    return run("nsenter", f"--pid=/proc/{d.pid}/ns/pid", "--", *command)


def test_as_process_1_it_drains_on_a_signal_from_its_own_namespace(net, process_1):
    """For process 1 the kernel drops signals without a handler."""
    d = process_1
    with Talk(net, LISTEN, BACK) as talk:
        for number in ("ALRM", "PIPE", "QUIT", "CHLD", "TERM"):
            inside(d, "sh", "-c", f"kill -{number} 1")
        assert_closes_its_listener(net)
        talk.exchange()
        talk.finish()
        d.wait_stopped(cut=0)


def test_a_new_daemon_waits_for_one_that_is_stopping_as_process_1(net, daemon, process_1):
    """Nobody can take over from process 1, because its flows would end with its namespace."""
    new = daemon(config("relay"), instance=process_1.instance)
    try:
        with Talk(net, LISTEN, BACK) as talk:
            os.kill(process_1.pid, signal.SIGTERM)
            assert_closes_its_listener(net)
            new.spawn()
            wait_until(lambda: "refused: it is process 1" in new.log, 5, lambda: new.log)
            talk.exchange()
            talk.finish()
        process_1.wait_stopped(cut=0)
        new.wait_ready()
        new.stop()
    finally:
        new.kill()


def orphans(d):
    return Path(f"/proc/{d.pid}/task/{d.pid}/children").read_text().split()


def test_as_process_1_it_keeps_no_zombies(process_1):
    d = process_1
    inside(d, "sh", "-c", "for i in 1 2 3 4 5; do sleep 1000 >/dev/null 2>&1 & done")
    left = orphans(d)
    assert len(left) == 5, left
    for pid in left:
        os.kill(int(pid), signal.SIGKILL)
    wait_until(lambda: not orphans(d), 5, lambda: orphans(d))
    os.kill(d.pid, signal.SIGTERM)
    d.wait_stopped(cut=0)


def test_as_process_1_it_can_be_stopped_before_it_is_ready(folder, daemon):
    """The daemon reads its configuration from a pipe, which delivers it late."""
    d = daemon(config("relay"), wrap=AS_PROCESS_1)
    text = d.config.read_text()
    d.config.unlink()
    os.mkfifo(d.config)
    d.spawn()
    try:
        # This returns when the daemon opens the pipe.
        with open(d.config, "w", encoding="utf-8") as pipe:
            find_process_1(d)
            inside(d, "sh", "-c", "kill -TERM 1")
            pipe.write(text)
        d.wait_stopped(10, cut=0)
    finally:
        d.kill()


def test_the_socket_for_a_takeover_is_opened_before_the_daemon_is_ready(daemon):
    """Only a failure is logged, so a folder stands in the way."""
    d = daemon(config("relay"))
    d.admin_socket.parent.mkdir(0o700)
    d.admin_socket.with_name("takeover.sock").mkdir()
    d.start()
    assert "`lbctl upgrade` will not work" in d.log.partition("ready: ")[0]
