# SPDX-License-Identifier: MIT
"""
Without free descriptors the daemon pauses accepting: it uses no CPU, logs one line, and continues
when descriptors are free. Other rules, reloads and upgrades work meanwhile.
"""
import contextlib
import select
import time

import pytest

from lbtest import machine, peer, reloading
from lbtest.daemon import rule
from lbtest.net import LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import Flow, config, echo, one  # echo is a fixture
from lbtest.takeover import successor, wait_ended

LISTEN, BACK = ("10.81.0.1", 6700), ("10.81.1.2", 7700)
RULES = {"rules": [rule("r", "%s:%d" % LISTEN, ["%s:%d" % BACK], acceleration="relay")],
         "workers": 2}
LIMIT = 128


def test_accepting_pauses_without_spinning_and_goes_on_when_flows_end(net, folder, daemon):
    with daemon(RULES, wrap=["prlimit", f"--nofile={LIMIT}:{LIMIT}"]) as d:
        server = peer.server(net, folder, host=BACK[0], port=BACK[1], count=0, send=100, recv=100,
                             patient=1, deadline_ms=30000)
        hoard = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=200, hold=1,
                            send=100, recv=100, deadline_ms=30000)
        late = None
        try:
            wait_until(lambda: d.count_log("accepting paused"), 10, "accepting pauses")
            served = d.metric("l4lb_active_connections")
            assert 0 < served < LIMIT / 2, served

            # New clients wait in the kernel's backlog, while the daemon sleeps.
            late = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=20, send=100,
                               recv=100, patient=1, deadline_ms=25000)
            begin, cpu = time.monotonic(), machine.process_cpu(d.pid)
            time.sleep(1)
            used = (machine.process_cpu(d.pid) - cpu) / (time.monotonic() - begin)
            assert used < 0.1, f"{used * 100:.0f} % of a CPU while paused"
            assert late.process.alive()
            assert d.count_log("accepting paused") == 1

            # When the first clients end, all others are served.
            hoard.release()
            assert hoard.result()["ok"] == 200
            assert late.result()["ok"] == 20
            wait_until(lambda: d.count_log("accepting again"), 5, "accepting goes on")
        finally:
            for p in (hoard, late, server):
                if p:
                    p.stop()
        d.wait_flows(220)
        d.check_idle()


def test_all_clients_are_served_though_descriptors_run_out_repeatedly(net, folder, daemon):
    """Many more clients than descriptors: accepting pauses and continues many times."""
    with daemon(RULES, wrap=["prlimit", f"--nofile={LIMIT}:{LIMIT}"]) as d:
        server = peer.server(net, folder, host=BACK[0], port=BACK[1], count=0, send=5000,
                             deadline_ms=60000)
        try:
            report = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=1500,
                                 parallel=300, send=5000, recv=5000, patient=1,
                                 deadline_ms=60000).result()
        finally:
            server.stop()
        assert report["ok"] == 1500, report
        d.wait_flows(1500)
        assert {f["reason"] for f in d.flows()} == {"done"}


@pytest.mark.parametrize("other_path", ["relay", "auto"])
def test_at_the_limit_everything_else_works_and_no_client_is_reset(net, daemon, echo, other_path):
    """With `auto` the daemon has over 100 descriptors more of its own, for BPF objects."""
    limit = ["prlimit", "--nofile=535:535"]
    rules = [one("full", 0, acceleration="relay", health_check={"interval_ms": 100}),
             one("other", 1, (1,), acceleration=other_path)]
    d = daemon(config(*rules, workers=2), wrap=limit).start()

    def is_greeted(s):
        return bool(select.select([s], [], [], 0)[0])

    def works(current, listen):
        flow = Flow(net, listen)
        flow.exchange()
        flow.end()
        name = "l4lb_backend_health_checks_total"
        checks = current.metric(name, rule="full")
        wait_until(lambda: current.metric(name, rule="full") > checks + 1, 5, "checks go on")

    with contextlib.ExitStack() as opened:
        # Bulk data leaves pipes in the workers' pools.
        bulk = [Flow(net) for _ in range(4)]
        for f in bulk:
            opened.enter_context(f.socket)
            f.exchange(200000)
        clients = [opened.enter_context(net.connect(LB_ADDR[4], reloading.LISTEN))
                   for _ in range(300)]
        wait_until(lambda: d.count_log("accepting paused"), 10, "accepting pauses")
        works(d, 1)
        rules.append(one("added", 2, (1,), acceleration=other_path))
        reloading.reload(d, config(*rules, workers=2))
        works(d, 2)

        new = successor(d)
        opened.callback(new.kill)
        new.command[:0] = limit
        new.start()
        wait_ended(d)
        for f in bulk:
            f.exchange(200000)
            f.end()
        works(new, 1)
        assert 100 < sum(map(is_greeted, clients)) < 256

        # Each client that ends makes room for one that waits.
        while clients:
            for s in wait_until(lambda: list(filter(is_greeted, clients)), 10, "the next ones"):
                assert s.recv(2) == b"0\n"
                clients.remove(s)
                s.close()
        assert {f["reason"] for f in new.wait_flows(304, "full")} == {"done"}
        assert not new.metric("l4lb_backend_connect_failures_total")
        assert not new.metric("l4lb_backend_health_check_failures_total")
        new.stop()
