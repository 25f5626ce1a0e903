# SPDX-License-Identifier: MIT
"""
Changes while thousands of connections a second begin on the path `nat`: reloads, upgrades, a killed
daemon, drains, refusals and stops. No client may notice any of them, except that new ones are
refused while no daemon runs.
"""
import collections
import contextlib
import os
import re
import shutil
import signal
import socket
import threading
import time
from pathlib import Path

import pytest

from lbtest import lane as lanes, web
from lbtest.clients import connects
from lbtest.daemon import ACCEPTED, NO_LEASE
from lbtest.nat import check_nothing_left, counted, entries_with
from lbtest.net import BACKEND, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import BACK, LISTEN, Flow, addr, config, echo, one  # echo is a fixture

WEB = 20  # number of the first web server
FLOWS = 8
# A lost packet costs a second or more.
LONGEST_MS = 950 * PATIENCE
DRAIN = {"drain_ms": 60000}
# The clients of `load` take all the CPU time that they get, and time each connection.
FLOODS = pytest.mark.alone
# The daemon follows a change within 50 ms (SETTLE_MS of nat.c), and logs as often.
FOLLOWED_S = 0.15


@pytest.fixture
def load(net, folder):
    """load(listen=10) starts clients that open short connections to a rule."""
    if not shutil.which("nginx"):
        pytest.skip("nginx is not installed")
    with web.nginx(net, folder, range(BACK + WEB, BACK + WEB + 4)), web.loads(net, folder) as make:
        yield lambda listen=10, **more: make((LB_ADDR[4], LISTEN + listen), **more)


def accepted_by_backends(net):
    snmp = net.call(BACKEND, Path("/proc/thread-self/net/snmp").read_text)
    names, values = (line.split() for line in snmp.splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("PassiveOpens")])


@pytest.fixture(params=["brief", pytest.param("long", marks=pytest.mark.long)])
def serve_on(request, net):
    """
    serve_on(long_s) returns when the backends have accepted <count> more connections, and <least_s>
    have passed. The long variant of a test waits for <long_s> at least.
    """
    def wait(long_s, count=1000, least_s=FOLLOWED_S):
        goal = accepted_by_backends(net) + count // PATIENCE
        time.sleep(long_s if request.param == "long" else least_s)
        wait_until(lambda: accepted_by_backends(net) >= goal, 20, f"{count} more connections", 0.02)
    return wait


class Steady(threading.Thread):
    """Flows that send and receive all the time, until end()."""

    def __init__(self, net, listen=0, count=FLOWS):
        super().__init__()
        self.flows = [Flow(net, listen) for _ in range(count)]
        self.over, self.wrong, self.rounds = threading.Event(), [], 0
        self.start()

    def run(self):
        while not self.over.wait(0.02) and not self.wrong:
            for f in self.flows:
                try:
                    f.exchange(3000)
                except (OSError, AssertionError) as e:
                    self.wrong.append(repr(e))
            self.rounds += 1

    def end(self):
        self.over.set()
        self.join()
        assert not self.wrong, self.wrong
        assert self.rounds
        for f in self.flows:
            f.exchange()
            f.end()


@pytest.fixture
def steady(net, echo):
    """steady(listen, count) opens flows to a rule of the echo server."""
    made = []

    def make(*args):
        made.append(Steady(net, *args))
        return made[-1]
    yield make
    for s in made:
        s.over.set()
        s.join()
        for f in s.flows:
            f.socket.close()


def rules(*changed, back=(WEB, WEB + 1), **keys):
    """The rule `web` for short connections, with <keys>, and `long` for the others."""
    keys = {"acceleration": "nat", **keys}
    return [one("web", 10, back, timeouts=DRAIN, **keys),
            one("long", 0, (0, 1), acceleration="nat", timeouts=DRAIN), *changed]


def with_rules(*all_rules, **top):
    return {**config(*all_rules, **top), "graft": {"max_flows": 32768}}


def without_leases(conf):
    """Every connection can take the path."""
    return {**conf, "graft": {**conf["graft"], **NO_LEASE}}


@pytest.fixture
def started(daemon):
    made = []

    def make(conf=None, carrier=lanes.NAT):
        made.append(daemon(conf or with_rules(*rules())).start())
        lanes.skip_without(carrier, made[-1])
        return made[-1]
    yield make
    for d in made:
        if d.pid != d.process.pid:  # see upgrade()
            with contextlib.suppress(ProcessLookupError):
                os.kill(d.pid, signal.SIGKILL)


def check_log(d, count, names=("web",), missing=0):
    """
    <count> short connections are in the access log, each once, and all ended well. Up to <missing>
    of them may be absent.
    """
    lines = collections.Counter()

    def logged():
        lines.clear()
        # There are up to 100,000 lines, and d.flows() would parse all their fields.
        found = re.findall(r" rule=(\S+) .*? reason=(\S+) .*\n", d.access_log.read_text())
        lines.update(line for line in found if line[0] in names)
        return sum(lines.values()) >= count - missing
    wait_until(logged, 5, lambda: f"{count} lines in the log: {lines}", every=0.1)
    assert count - missing <= sum(lines.values()) <= count, (count, lines)
    assert {reason for _, reason in lines} == {"done"}, lines


# --- reloads --------------------------------------------------------------------------------------


@FLOODS
def test_ten_reloads_fail_no_connection(net, started, load, steady, serve_on):
    d = started()
    long, short = steady(), load()
    weighted = [{"addr": addr(WEB + i), "weight": 1 + 3 * i} for i in range(3)]
    other = one("other", 1, (0,), acceleration="nat")
    steps = [
        rules(back=(WEB, WEB + 1, WEB + 2)),
        rules(back=(WEB + 1, WEB + 2)),
        rules(back=weighted),
        rules(back=weighted, balance="source_hash"),
        rules(balance="least_connections"),
        list(reversed(rules(other))),
        [{**r, "name": {"web": "renamed"}.get(r["name"], r["name"])} for r in rules()],
        rules(acceleration="auto"),
        rules(acceleration="relay"),
        rules(),
    ]
    for step in steps:
        serve_on(0.5)
        d.configure(with_rules(*step))
        assert d.ctl("reload")["ok"]
    serve_on(1)
    count = short.check(LONGEST_MS)
    print(f"{count} connections, {counted(d, 'begun')} of them on the path")
    assert count > 5000 / PATIENCE
    check_log(d, count, ("web", "renamed"))

    long.end()
    check_nothing_left(d)
    d.stop()


@FLOODS
def test_a_client_that_gets_denied_does_not_come_in(net, started, load, serve_on):
    """Not even one connection after the reload has returned."""
    d = started()
    denied, to = web.SOURCES[-1], (LB_ADDR[4], LISTEN + 10)
    allowed, late = load(sources=web.SOURCES[:-1]), load(sources=(denied,))
    serve_on(1)
    d.configure(with_rules(*rules(deny_list=[denied])))
    assert d.ctl("reload")["ok"]
    assert not any(connects(net, to, denied, 0.02) for _ in range(50))
    late.process.kill()
    # With the first list, each interface gets the queueing discipline clsact. The kernel drops
    # what the interface has to send at that moment (dev_deactivate()), and TCP sends it again.
    allowed.check(2500 * PATIENCE)
    d.configure(with_rules(*rules()))
    assert d.ctl("reload")["ok"]
    again = load(sources=(denied,))
    serve_on(1)
    assert again.check(LONGEST_MS) > 100
    check_nothing_left(d)
    d.stop()


# --- upgrades -------------------------------------------------------------------------------------


def upgrade(d, *words):
    """`lbctl upgrade` starts a new daemon, which writes its log to the same place."""
    done = d.ctl("upgrade", *words)
    assert done["before"] == d.pid, done
    d.pid = done["pid"]


def limited():
    """A rule whose only backend may have two connections."""
    return one("limited", 2, ({"addr": addr(2), "max_connections": 2},), acceleration="nat",
               timeouts=DRAIN)


def check_limit(net, d, flows):
    """The backend of limited() has two connections, so it gets no third one."""
    with pytest.raises((OSError, AssertionError)):
        Flow(net, 2)
    assert d.metric("l4lb_backend_active_connections", rule="limited") == 2
    for f in flows:
        f.exchange(1000)


@FLOODS
def test_upgrades_fail_no_connection(net, started, load, steady, serve_on):
    d = started(with_rules(*rules(limited())))
    first = d.process
    long, two = steady(), [Flow(net, 2) for _ in range(2)]
    # The daemon makes the first connection to each backend. An old daemon would keep it, and the
    # limit of the new one would not count it.
    wait_until(lambda: {f["carrier"] for f in d.live_flows()} <= {lanes.GRAFT, lanes.NAT}, 10,
               lambda: f"the kernel has all flows: {d.live_flows()}", every=0.1)
    short = load()
    serve_on(1)
    for _ in range(3):
        check_limit(net, d, two)
        upgrade(d)
        check_limit(net, d, two)
        serve_on(0.7)
    # The new daemon fails when it already has the tables: another program has its address.
    good = d.config.read_text()
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 30)):
        d.configure(with_rules(*rules(limited(), one("more", 30))))
        refused = d.lbctl("upgrade")
        assert refused.returncode == 1 and "cannot listen on" in refused.stderr, refused
    d.config.write_text(good)
    check_limit(net, d, two)
    begun = counted(d, "begun")
    wait_until(lambda: counted(d, "begun") > begun + 100, 1, "the path is open again", 0.05)
    serve_on(1)
    count = short.check(LONGEST_MS)
    print(f"{count} connections, {counted(d, 'begun')} of them on the path")
    check_log(d, count)
    assert d.metric("l4lb_connections_total", rule="web") == count
    long.end()
    for f in two:
        f.end()
    check_nothing_left(d)
    assert first.wait(10) == 0
    os.kill(d.pid, signal.SIGTERM)
    wait_until(lambda: not Path(f"/proc/{d.pid}/exe").exists(), 10, "it has ended")
    d.check_gone()


def test_an_upgrade_spares_connections_on_ports_that_the_path_gets(started, net, echo):
    """The earlier daemon had all ports for its own connections, because no rule used the path."""
    ports = {"max_flows": 256, "port_min": 20000, "port_max": 20063, "after_ms": 60000}
    d = started({**config(one(**ACCEPTED)), "graft": ports}, lanes.GRAFT)
    old = [Flow(net) for _ in range(40)]
    d.configure({**config(one(acceleration="nat")), "graft": ports})
    upgrade(d)
    for _ in range(200):
        Flow(net).end()
    assert counted(d, "begun") > 50 and not counted(d, "stale")
    for f in old:
        f.exchange()
        f.end()
    check_nothing_left(d)


# --- a killed daemon ------------------------------------------------------------------------------


@pytest.mark.parametrize("changed", [pytest.param(False, marks=pytest.mark.long), True],
                         ids=["same", "changed"])
@FLOODS
def test_a_killed_daemon_fails_no_open_connection(net, started, load, steady, serve_on, changed):
    """For two seconds there is no daemon. <changed>: the next one has another configuration."""
    more = one("more", 3, (3,), acceleration="nat")
    d = started(without_leases(with_rules(*rules(more, limited()))))
    long, short = steady(), load()
    two, orphan = [Flow(net, 2) for _ in range(2)], Flow(net, 3)
    assert entries_with(d, "lb_nat_backends", "flows"), "check_nothing_left() would see them"
    time.sleep(2)  # an eighth of this time may be missing in the log
    d.crash()
    wait_until(lambda: short.process.stderr, 5, "clients are refused")
    said = short.stop()
    assert said["errors"] == said["refused"] and not said["unfinished"], \
        f"{said}\n{short.process.stderr}"
    assert said["whole_ms"] < LONGEST_MS, said
    time.sleep(2)
    with pytest.raises(ConnectionRefusedError):
        Flow(net)
    if changed:
        d.configure(without_leases(with_rules(*reversed(rules(limited(), back=(WEB + 1,))))))
    d.start()
    check_limit(net, d, two)
    short = load()
    serve_on(2, count=5000)
    count = said["good"] + short.check(LONGEST_MS)
    print(f"{count} connections, {counted(d, 'begun')} of them on the path")
    assert not counted(d, "lost") and not d.metric("l4lb_access_log_dropped_total")
    # The killed daemon has not written the last lines: it does so every 50 ms.
    check_log(d, count, missing=said["good"] // 8)
    orphan.exchange()
    orphan.end()
    long.end()
    for f in two:
        f.end()
    check_nothing_left(d)
    d.stop()


def test_old_connections_at_the_only_backend_stop_no_client(net, started, echo):
    """
    After a crash of the host, the backend still has connections on some local ports. It answers a
    SYN from there with an ACK, so the program has to take another port.
    """
    conf = without_leases({**config(one(acceleration="nat")),
                           "graft": {"max_flows": 256, "port_min": 20000, "port_max": 20063}})
    d = started(conf)
    # The path has 47 ports. Every third one keeps its connection.
    old = [Flow(net) for _ in range(45)]
    for f in old[::3] + old[1::3]:
        f.end()
    d.kill()
    d = started(conf)
    for _ in range(10):
        begin = time.monotonic()
        flow = Flow(net)
        assert time.monotonic() - begin < 0.9 * PATIENCE
        flow.end()
    assert counted(d, "stale") > 0
    for f in old[2::3]:
        f.socket.close()
    d.stop()


# --- drains, refusals and stops -------------------------------------------------------------------


@FLOODS
def test_drains_of_a_backend_fail_no_connection(started, load, serve_on):
    d = started()
    short = load()
    backend = addr(WEB)

    def count_to():
        return int(d.metric("l4lb_backend_connections_total", rule="web", backend=backend))
    for begin, end in (("drain", "undrain"), ("disable", "enable")):
        serve_on(0.5)
        d.ctl(begin, "web", backend)
        time.sleep(0.3)  # the daemon counts connections when they have ended
        before = count_to()
        serve_on(0.7, least_s=0.3)
        assert count_to() == before, begin
        d.ctl(end, "web", backend)
        wait_until(lambda before=before: count_to() > before + 50, 0.7, f"{end} works", 0.05)
    serve_on(0.7)
    check_log(d, short.check(LONGEST_MS))
    check_nothing_left(d)
    d.stop()


@pytest.mark.parametrize("leases", [False, True], ids=["kernel", "leases"])
@FLOODS
def test_a_backend_that_refuses_fails_no_connection(started, load, serve_on, leases):
    """At one of the two backends nobody listens. It earns no lease: the daemon has its turns."""
    conf = with_rules(*rules(back=(WEB, WEB + 9)))
    d = started(conf if leases else without_leases(conf))
    short = load()
    # A lease lasts for a second, and the other backend has to renew its own.
    serve_on(2, count=5000, least_s=1.3 if leases else FOLLOWED_S)
    count = short.check(LONGEST_MS)
    refused = counted(d, "lease" if leases else "refused")
    print(f"{count} connections, {refused} of them refused once")
    assert refused > count / 3 > 500 / PATIENCE
    assert counted(d, "begun") > count / 3
    check_log(d, count)
    check_nothing_left(d)
    d.stop()


@FLOODS
def test_a_stop_fails_no_connection_that_began_before(net, started, load, steady, serve_on):
    """
    `shutdown_delay_ms` after SIGTERM the listeners close. From then on clients are refused. Linux
    resets a client whose handshake falls between the last accept(2) and close(2). No backend has
    seen such a client.
    """
    d = started(with_rules(*rules(), shutdown_delay_ms=1000))
    long = steady()
    before, short = accepted_by_backends(net), load()
    serve_on(1)
    begin = time.monotonic()
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: short.process.stderr, 10, "clients are refused", every=0.01)
    assert time.monotonic() - begin >= 1
    said = short.stop()
    assert said["refused"] and not said["unfinished"], f"{said}\n{short.process.stderr}"
    assert accepted_by_backends(net) - before == said["good"], f"{said}\n{short.process.stderr}"
    assert said["whole_ms"] < LONGEST_MS, said
    long.end()
    d.wait_stopped(cut=0)
    d.check_gone()
    check_log(d, said["good"])
