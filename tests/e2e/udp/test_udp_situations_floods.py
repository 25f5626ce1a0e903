# SPDX-License-Identifier: MIT
"""
UDP under load: a flood of forged sources, many questions over few ports (questions.c), and many
flows. `make udp-load` runs the last two in full, with LB_QUESTIONS and LB_UDP_FLOWS.
"""
import json
import os
import re
import time
from pathlib import Path

import pytest

from lbtest import machine
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import BUILD, PATIENCE, SAN, Process, run, wait_until
from lbtest.udp import BACK, LISTEN, RELAY, WAIT, counter, silent
from lbtest.udp_wire import CROWD, crowd, member, send_as

pytestmark = pytest.mark.whole

QUESTIONS = int(os.environ.get("LB_QUESTIONS", "3000"))
FLOWS = int(os.environ.get("LB_UDP_FLOWS", "6000"))
SEED = int(os.environ.get("LB_UDP_SEED", "1"))
PORT = 10240
NO_EVICTION = {"udp": {"rest_ms": 3600000}}


def ports(count):
    return {"port_min": PORT, "port_max": PORT + count - 1}


# --- forged sources -------------------------------------------------------------------------------

ROOM, WAVE = 64, 500
# reason: (keys of the rule, keys of the section `udp`)
BOUNDS = {
    "full": (NO_EVICTION, {"max_flows": ROOM}),
    "no_port": (NO_EVICTION, ports(ROOM)),
    "rule_limit": ({"max_connections": ROOM, "client_connection_limit": 8,
                    "sticky": {"enabled": True, "max_clients": 1000}}, {}),
    "rate_limited": ({"rate_limit": {"connections_per_second": 100, "rule_burst": ROOM,
                                     "rule_connections_per_second": 1}}, {}),
    "acl_denied": ({"deny_list": list(CROWD.values())}, {}),
}


@pytest.mark.parametrize("reason,family", [
    *((reason, 4) for reason in BOUNDS), pytest.param("full", 6, marks=pytest.mark.long)])
def test_forged_sources_push_out_no_flow_fill_no_memory_or_log_and_get_no_answer(udp, reason,
                                                                                 family):
    udp.enter(crowd(udp.net))
    udp.enter(udp.net.nft(CLIENT, "chain c { type filter hook input priority 0; "
                          f"ip daddr {CROWD[4]} counter; ip6 daddr {CROWD[6]} counter; }}"))
    udp.serve(1, family, answer=lambda seen: [seen.data] * (seen.data != b"forged"))
    d = udp.start(udp.rule(family=family, **BOUNDS[reason][0]), udp=BOUNDS[reason][1])
    living, forger = [udp.client(family) for _ in range(4)], udp.client(family)
    peers, begin = [c.ask().peer for c in living], time.monotonic()

    def flood(waves):
        for wave in waves:
            for number in range(wave * WAVE, (wave + 1) * WAVE):
                send_as(forger, member(number, family), b"forged")
            assert [c.ask().peer for c in living] == peers
            udp.wait_metric("l4lb_connections_total", len(living) + (wave + 1) * WAVE)
        return machine.process_rss(d.pid), machine.process_fds(d.pid)["other"]
    rss, _ = flood(range(10))
    rss_after, fds = flood(range(10, 40))
    seconds = time.monotonic() - begin
    assert not d.lbctl("alive").returncode  # the worker has decided the last one
    admitted = 40 * WAVE - d.metric("l4lb_ends_total", reason=reason)
    wait_until(lambda: sum(s.data == b"forged" for s in udp.seen) == admitted, WAIT,
               f"the backend gets the {admitted} that were not refused")
    assert admitted <= {"acl_denied": 0, "rate_limited": ROOM + seconds}.get(reason, ROOM)
    assert SAN or rss_after - rss < 1 << 20
    assert fds <= d.fds["other"] + len(living) + admitted + ROOM
    # A hundred refusals get a line at once, and then ten in a second.
    assert 0 < len(d.flows()) <= 101 + 10 * (time.monotonic() - begin)
    assert len(d.log.splitlines()) < 30
    rules = run(*udp.net.inside(CLIENT), "nft", "list", "table", "inet", "l4e").stdout
    assert re.findall(r"packets (\d+)", rules) == ["0", "0"]
    udp.check_path(living[0])


# --- many questions over few ports ----------------------------------------------------------------


class Questions:
    """A run of questions.c. Its clients want a third more flows than the ports allow."""

    def __init__(self, udp, folder, count, rest_ms, late_ms, sure_ms, wait_ms):
        backends, local_ports = (4, 256) if count > 100000 else (2, 32)
        self.rule = udp.rule(back=range(backends), udp={"answers": 1, "rest_ms": rest_ms},
                             timeouts={"idle_ms": rest_ms})
        udp.start(self.rule, udp=ports(local_ports))
        bursts = backends * local_ports * 1000 // max(rest_ms, 250) * 4 // 3
        self.process = Process("questions", [
            BUILD / "tests/e2e/questions", f"/run/netns/{udp.net.names[CLIENT]}", LB_ADDR[4],
            LISTEN, f"/run/netns/{udp.net.names[BACKEND]}", BACKEND_ADDR[4], BACK, backends, SEED,
            count, bursts, late_ms, sure_ms, wait_ms], folder)
        udp.at_end(self.process.kill)
        self.seconds = 30 + count / bursts

    def wait_tenths(self, tenths):
        def reached():
            assert self.process.alive(), self.process.stderr
            return self.process.stdout.count("\n") >= tenths
        wait_until(reached, self.seconds, f"{tenths} tenths of the questions", every=0.05)

    def finish(self):
        self.process.close_stdin()
        assert not self.process.wait(self.seconds), self.process.stderr
        tally = json.loads(self.process.stdout.splitlines()[-1])
        print(tally)
        return tally


@pytest.mark.alone  # its clients do not wait for a daemon that is held up
def test_of_many_questions_no_answer_is_lost_or_reaches_another_client(udp, folder):
    rest_ms = 250 * PATIENCE
    overflows, through = counter(udp.net, LB, "RcvbufErrors"), udp.through_sockets()
    questions = Questions(udp, folder, QUESTIONS // PATIENCE, rest_ms, rest_ms * 3 // 4, rest_ms,
                          WAIT * 1000 * PATIENCE)
    questions.wait_tenths(3)
    udp.reload({**questions.rule, "backends": questions.rule["backends"][::-1]})
    questions.wait_tenths(6)
    udp.upgrade()
    tally = questions.finish()
    assert counter(udp.net, LB, "RcvbufErrors") == overflows
    assert (tally["misdirected"], tally["missing"], tally["surplus"]) == (0, 0, 0), tally
    assert tally["reached"] >= QUESTIONS // PATIENCE
    assert tally["late"] and tally["doubled"] and tally["withheld"] and tally["handovers"]
    through = udp.through_sockets() - through
    if udp.path == RELAY:
        assert through >= tally["asked"] + tally["got"]
    else:
        assert through < tally["asked"] + tally["got"] // 2
    # Each question has reached a backend, or was refused for want of a port.
    udp.wait_ends("no_port", tally["asked"] - tally["reached"])


def test_with_too_short_a_rest_late_answers_reach_other_clients(udp, folder):
    """So the test above can fail, and `rest_ms` is what protects the clients."""
    questions = Questions(udp, folder, 4000, rest_ms=10, late_ms=900, sure_ms=60000, wait_ms=0)
    assert questions.finish()["misdirected"]


# --- many flows -----------------------------------------------------------------------------------


def memory_of(d):
    """Bytes of the daemon's own memory, of its shared table, and of the whole kernel's objects."""
    text = Path(f"/proc/{d.pid}/status").read_text() + Path("/proc/meminfo").read_text()
    kb = {name: int(n) for name, n in re.findall(r"(\w+):\s+(\d+) kB", text)}
    return [1024 * n for n in (kb["RssAnon"], kb["RssShmem"] + kb["RssFile"], kb["Slab"])]


@pytest.mark.parametrize("reason", ["full", "no_port"])
def test_many_flows_take_little_memory_and_stay_when_the_next_client_gets(udp, reason):
    """There are five flows for each descriptor, so flows to different backends share sockets."""
    backends = 10
    udp.enter(crowd(udp.net))
    udp.serve(backends, answer=silent)
    room = {"full": {"max_flows": FLOWS},
            "no_port": {"max_flows": 2 * FLOWS, **ports(FLOWS // backends)}}[reason]
    d = udp.start(udp.rule(back=range(backends), timeouts={"idle_ms": 3600000}, **NO_EVICTION),
                  udp=room, wrap=("prlimit", f"--nofile={FLOWS // 5}"), workers=1)
    sender, before = udp.client(), memory_of(d)

    def one_round():
        udp.seen.clear()
        for first in range(0, FLOWS, WAVE):
            for number in range(first, min(first + WAVE, FLOWS)):
                send_as(sender, member(number), b"%d" % number)
            wait_until(lambda count=number: len(udp.seen) > count, WAIT,
                       lambda: f"more than {len(udp.seen)} arrive\n{udp.describe_losses()}",
                       every=0.002)
        return {s.data: s[:2] for s in udp.seen}
    flows = one_round()
    assert len(set(flows.values())) == FLOWS
    udp.wait_metric("l4lb_active_connections", FLOWS)
    own, table, kernel = ((now - was) // FLOWS for now, was in zip(memory_of(d), before))
    print(f"{FLOWS} flows on {udp.path} with {machine.process_fds(d.pid)['other']} descriptors; "
          f"bytes for each: daemon {own}, table {table} more than at the start, kernel {kernel}")
    # The buffers of a batch, and the list of ports, are touched once.
    assert SAN or (own + table) * FLOWS < 600 * FLOWS + (4 << 20)
    udp.check_refused(udp.client(), reason)
    # A few flows go to the kernel only with their second datagram.
    assert one_round() == flows
    assert not d.lbctl("alive").returncode  # the worker has offloaded the last ones
    through = udp.through_sockets()
    assert one_round() == flows
    assert udp.through_sockets() - through == (FLOWS if udp.path == RELAY else 0)
    d.check_quiet(share=0.25)
