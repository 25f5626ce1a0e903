# SPDX-License-Identifier: MIT
"""A new daemon takes over from a serving one: no flow is cut, no client refused, nothing leaks."""
import contextlib
import itertools
import os
import random
import re
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lbtest import bpf, lane as lanes, machine, takeover
from lbtest.daemon import PROGRAM, rule, without_leases
from lbtest.faults import Faults, slow_start
from lbtest.net import BACKEND, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, SAN, run, wait_until
from lbtest.reloading import (  # echo is a fixture
    BACK, LISTEN, Flow, addr, config, echo, one, reload, wait_carried)
from lbtest.takeover import Peer, successor, take_over, wait_ended

FLOWS = 8
TAKEOVERS = 5
DRAIN = {"drain_ms": 60000}


class Busy:
    """A client that opens one connection after another until stop()."""

    def __init__(self, net, listen=0):
        self.count, self.failed, self.over = 0, [], threading.Event()
        self.thread = threading.Thread(target=self.run, args=(net, listen))
        self.thread.start()

    def run(self, net, listen):
        while not self.over.wait(0.005):
            try:
                flow = Flow(net, listen)
                flow.exchange(500)
                flow.end()
                self.count += 1
            except (OSError, AssertionError) as e:
                self.failed.append(repr(e))

    def stop(self):
        self.over.set()
        self.thread.join()
        assert not self.failed, (len(self.failed), self.count, self.failed[:5])
        return self.count


@pytest.fixture
def busy(net):
    made = []

    def make(listen=0):
        made.append(Busy(net, listen))
        return made[-1]
    yield make
    for b in made:
        b.over.set()
        b.thread.join()


@pytest.fixture
def family(daemon):
    """family(d) registers a daemon that must be killed at the end, and returns it."""
    made = []

    def make(first):
        made.append(first)
        return first
    yield make
    for d in made:
        d.kill()


def all_carriers():
    return [one(c, n, (n,), acceleration=c, timeouts=DRAIN) for n, c in enumerate(lanes.CARRIERS)]


def skip_without_any(d):
    for c in lanes.CARRIERS:
        lanes.skip_without(c, d)


def test_five_takeovers_cut_no_flow_and_refuse_no_client(net, daemon, family, echo, busy):
    """Eight flows on each forwarding path, and new clients all the time, on the same rules."""
    web = one("web", 10, (3,), acceleration="relay", timeouts=DRAIN)
    d = daemon(config(*all_carriers(), web)).start()
    before, rss, first = takeover.footprint(d), machine.process_rss(d.pid), d
    skip_without_any(d)
    flows = {c: [Flow(net, n) for _ in range(FLOWS)] for n, c in enumerate(lanes.CARRIERS)}

    def exchange_all(when, size):
        for c, f in ((c, f) for c, some in flows.items() for f in some):
            name = f"{c}, port {f.socket.getsockname()[1]}"
            try:
                f.exchange(size)
            except OSError as e:
                pytest.fail(f"{when}: {name}: {e!r}: {d.flows(c)}")
    exchange_all("at first", 20000)
    wait_carried(d, "graft", FLOWS)
    wait_carried(d, "sockmap", FLOWS)
    clients = [busy(10) for _ in range(2)]
    for i in range(TAKEOVERS):
        old, d = d, family(take_over(d))
        assert d.grafted() == FLOWS
        exchange_all(f"takeover {i}", 3000)
        # The old daemon ends at once although all of its flows live on.
        wait_ended(old)
        wait_carried(d, "sockmap", FLOWS)
    assert sum(b.stop() for b in clients) > 100
    exchange_all("at last", 20000)
    for f in itertools.chain(*flows.values()):
        f.end()
    takeover.wait_footprint(d, before)
    if not SAN:
        assert machine.process_rss(d.pid) < rss + (8 << 20)
    for c in lanes.CARRIERS:
        ended = d.wait_flows(FLOWS, c)
        assert {(f["reason"], f["carrier"]) for f in ended} == {("done", c)}, ended
    assert {f["reason"] for f in d.flows("web")} == {"done"}
    d.held.update(first.held)
    d.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_the_next_daemon_finishes_a_drain(net, daemon, family, echo, carrier):
    d = daemon(config(one("r", 0, (0, 1), acceleration=carrier, timeouts=DRAIN))).start()
    flows = [Flow(net) for _ in range(4)]
    assert {flow.at for flow in flows} == {0, 1}
    d.ctl("drain", "r", addr(0), "--deadline", "60s", "--close-idle", "5s")
    family(take_over(d))
    wait_ended(d)
    for flow in flows:
        if flow.at:
            flow.exchange()
        else:
            flow.socket.settimeout(20 * PATIENCE)
            assert flow.socket.recv(1) == b""
        flow.socket.close()


@pytest.mark.parametrize("carrier, by", [("relay", "reload"), ("nat", "upgrade")])
def test_the_next_daemon_finishes_the_drain_of_a_removed_backend(net, daemon, family, echo,
                                                                 carrier, by):
    before, after = (config(one(back=(i,), acceleration=carrier, timeouts=DRAIN)) for i in (0, 1))
    d = daemon(before).start()
    flow = Flow(net)
    d.ctl("drain", "r", addr(0), "--deadline", "60s", "--close-idle", "5s")
    if by == "reload":
        reload(d, after)
    new = family(take_over(d, after))
    wait_ended(d)
    flow.socket.settimeout(20 * PATIENCE)
    assert flow.socket.recv(1) == b""
    flow.socket.close()
    wait_until(lambda: [b["backend"] for b in new.ctl("backends")["backends"]] == [addr(1)], 10,
               "the removed backend is gone", 0.1)


def test_a_handover_that_takes_longer_than_the_drain_cuts_no_flow(net, daemon, family, echo):
    d = daemon(config(one("r", 0, acceleration="relay", timeouts={"drain_ms": 1}))).start()
    flows = [Flow(net) for _ in range(300)]
    new = family(successor(d).spawn())
    # The new daemon gets the processor only now and then, as on an overloaded machine.
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(d.process.wait, 120)
        while not ended.done():
            if d.count_log("draining:"):
                new.process.signal(signal.SIGSTOP)
                time.sleep(0.15)
                new.process.signal(signal.SIGCONT)
            time.sleep(0.001)
    assert ended.result() == 0, d.log
    for flow in flows:
        flow.exchange()
        flow.end()


@pytest.mark.parametrize("carrier", ["graft", "nat"])
def test_a_takeover_exceeds_no_connection_limit(net, daemon, family, echo, carrier):
    """The old daemon accepts clients for some time after it has lent its grafted flows."""
    backend = {"addr": addr(), "max_connections": 2}
    limited = one(back=(backend,), acceleration=carrier, timeouts=DRAIN)
    d = daemon(without_leases(config(limited))).start()
    lanes.skip_without(carrier, d)
    two = [Flow(net) for _ in range(2)]
    if carrier == "graft":
        wait_carried(d, carrier, 2)
    over, tries, served = threading.Event(), [], []

    def client():
        while not over.wait(0.005):
            tries.append(time.monotonic())
            with contextlib.suppress(OSError), net.connect(LB_ADDR[4], LISTEN) as s:
                s.settimeout(0.03 * PATIENCE)
                served.append(s.recv(10))
    clients = [threading.Thread(target=client) for _ in range(3)]
    for c in clients:
        c.start()
    try:
        for _ in range(TAKEOVERS):
            time.sleep(0.2)
            d = family(take_over(d))
    finally:
        over.set()
        for c in clients:
            c.join()
    assert len(tries) > 10 * TAKEOVERS and not any(served), (len(tries), served)
    for f in two:
        f.exchange()
        f.end()


def test_flows_of_a_removed_rule_drain_in_the_old_daemon(net, daemon, family, echo):
    """
    The new configuration lacks a rule. The rule's counters continue until its flows have ended.
    """
    # With relay, because the new daemon would take over a graft.
    both = config(one("stays", 0, (0,)), one("goes", 1, (1,), timeouts={"drain_ms": 60000}),
                  acceleration="relay")
    d = daemon(both).start()
    stays, goes = Flow(net, 0), Flow(net, 1)
    for f in (stays, goes):
        f.exchange(1000)
    new = family(take_over(d, config(*both["rules"][:1])))
    wait_until(lambda: new.ctl("status").get("predecessor", {}).get("flows") == 1, 5,
               "one of them has gone over")
    shown = new.lbctl("status").stdout
    assert re.search(rf"the previous daemon drains 1 flow: pid {d.pid}, version \S+: cut in \d",
                     shown), shown
    assert d.process.alive()
    for f in (stays, goes):
        f.exchange(1000)
    goes.end()
    wait_ended(d)
    wait_until(lambda: "predecessor" not in new.ctl("status"), 5, "it knows")
    stays.end()
    ended = {f["rule"]: f for f in new.wait_flows(2)}
    assert ended["goes"]["reason"] == ended["stays"]["reason"] == "done", ended
    assert ended["goes"]["up"] == ended["stays"]["up"] == "2000", ended
    new.stop()


def test_the_old_daemon_keeps_its_drain_deadline(net, daemon, family, echo):
    both = config(one("stays", 0, (0,)), one("goes", 1, (1,), timeouts={"drain_ms": 700}),
                  acceleration="relay")
    d = daemon(both).start()
    goes = Flow(net, 1)
    new = family(take_over(d, config(*both["rules"][:1])))
    with pytest.raises(ConnectionResetError):
        goes.exchange(10)
        goes.socket.recv(1)
    wait_ended(d, cut=1)
    assert [f["reason"] for f in new.wait_flows(1, "goes")] == ["drained"]
    new.stop()


def plain_successor(d):
    new = successor(d)
    new.command.remove("--takeover")
    return new


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_daemon_started_during_a_drain_takes_over_its_flows(net, daemon, family, echo, carrier):
    """
    Without any signal: the old daemon has no listener left, and its flows move to the new one.
    """
    d = daemon(config(one("r", acceleration=carrier, timeouts=DRAIN))).start()
    lanes.skip_without(carrier, d)
    flow = Flow(net)
    flow.exchange(20000)
    wait_carried(d, carrier, 1)
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: d.count_log("draining: 1 flow"), 5, "it has heard")
    flow.exchange(1000)
    new = family(plain_successor(d).start())
    wait_ended(d)
    flow.exchange(1000)
    late = Flow(net)
    late.exchange(1000)
    for f in (flow, late):
        f.end()
    assert {f["reason"] for f in new.wait_flows(2)} == {"done"}
    # While the new daemon serves, a further one is refused as usual.
    other = plain_successor(new).spawn()
    assert other.process.wait(60) == 3 and "another layer4-lb runs" in other.log, other.log
    other.forget()
    new.held.update(d.held)
    new.stop()


def test_a_failed_start_during_a_drain_leaves_the_drain_unchanged(net, daemon, family, echo):
    both = config(one("r", acceleration="graft", timeouts=DRAIN), workers=1)
    d = daemon(both).start()
    lanes.skip_without("graft", d)
    flow = Flow(net)
    flow.exchange(20000)
    wait_carried(d, "graft", 1)
    d.process.signal(signal.SIGTERM)

    def take():
        with contextlib.suppress(OSError):
            return net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN))
    taken = wait_until(take, 5, "it has closed its listener")
    new = plain_successor(d).spawn()
    assert new.process.wait(60) == 3 and "Address already in use" in new.log, new.log
    new.forget()
    taken.close()
    flow.exchange(1000)
    # The old daemon still drains, and the next new one can take over.
    last = family(plain_successor(d).start())
    wait_ended(d)
    flow.exchange(1000)
    flow.end()
    last.held.update(d.held)
    last.stop()


def counters(d):
    return {key: value for key, value in d.metrics().items()
            if key[0].endswith(("_total", "_count", "_sum", "_bucket")) and
            not key[0].startswith(("l4lb_log", "process_"))}


def test_a_takeover_with_a_corrected_file_ends_the_alarm_of_a_refused_reload(daemon, family):
    d = daemon(config(one())).start()
    d.config.write_text("typo: 1")
    reload(d, good=False)
    new = family(take_over(d, config(one(back=(1,)))))
    wait_ended(d)
    assert new.metric("l4lb_reloads_total", result="refused") == 1
    assert new.metric("l4lb_last_reload_applied") == 1
    new.stop()


def test_no_counter_decreases_during_a_takeover(net, daemon, family, echo, busy):
    """
    Counters of rules, backends and reloads never decrease; read continuously during takeovers.
    """
    d = daemon(config(*all_carriers())).start()
    skip_without_any(d)
    clients = [busy(n) for n in range(len(lanes.CARRIERS))]
    d.process.signal(signal.SIGHUP)
    wait_until(lambda: d.metric("l4lb_reloads_total", result="applied") == 1, 5, "one reload")
    last, fallen = counters(d), []
    for _ in range(3):
        new = family(successor(d).spawn())
        end = time.monotonic() + 60 * PATIENCE
        while not d.count_log("has taken over"):
            assert time.monotonic() < end, d.log + new.log
            now = counters(d)
            fallen += [(k, last[k], now.get(k)) for k in last if now.get(k, 0) < last[k]]
            last = now
            time.sleep(0.02)
        new.wait_ready()
        wait_ended(d)
        new.held = bpf.held(new.pid)
        d = new
    sum(b.stop() for b in clients)
    now = counters(d)
    fallen += [(k, last[k], now.get(k)) for k in last if now.get(k, 0) < last[k]]
    assert not fallen, fallen[:10]
    wait_until(lambda: d.metric("l4lb_connections_total") == sum(b.count for b in clients), 5,
               "what the last one has counted is known")
    # The end of a grafted flow is noticed a little later.
    wait_until(lambda: d.metric("l4lb_ends_total", reason="done") == sum(b.count for b in clients),
               5, lambda: f"all ends are counted: {d.metric('l4lb_ends_total', reason='done')}")
    for b in d.ctl("backends")["backends"]:
        assert b["connections"] == d.metric("l4lb_backend_connections_total", rule=b["rule"],
                                            backend=b["backend"]) > 0, b
    assert d.metric("l4lb_config_generation") == 5
    assert d.metric("l4lb_active_connections") == 0
    d.stop()


def test_a_takeover_keeps_the_state_of_backends(net, daemon, family, echo):
    """Backends stay down, drained, disabled or weighted, unless the new configuration differs."""
    check = {"enabled": True, "interval_ms": 60000, "timeout_ms": 2000, "rise": 2, "fall": 1}
    names = [addr(i) for i in range(4)]
    rules = [one("r", 0, (0, 1, 2, 3)), one("checked", 1, (0, 9), health_check=check)]
    d = daemon(config(*rules)).start()
    wait_until(lambda: state(d, "checked", addr(9)) == "down", 5, "one is down")
    d.ctl("drain", "r", names[1], "--deadline", "never")
    d.ctl("disable", "r", names[2])
    d.ctl("weight", "r", names[3], "7")
    new = family(take_over(d))
    wait_ended(d)
    assert [state(new, "r", n) for n in names] == ["up", "draining", "disabled", "up"]
    assert state(new, "checked", addr(9)) == "down" and state(new, "checked", names[0]) == "up"
    assert {b["backend"]: b["weight"] for b in backends(new, "r")} == {
        names[0]: 1, names[1]: 1, names[2]: 1, names[3]: 7}
    new.ctl("undrain", "r", names[1])
    # A value that the file changes takes precedence.
    rules[0] = one("r", 0, (0, 1, 2, {"addr": names[3], "weight": 3}))
    last = family(take_over(new, config(*rules)))
    wait_ended(new)
    assert [state(last, "r", n) for n in names] == ["up", "up", "disabled", "up"]
    assert {b["backend"]: b["weight"] for b in backends(last, "r")}[names[3]] == 3
    last.stop()


def served_of(net, count, listen=0):
    """How many of <count> clients reach a backend."""
    served = 0
    for _ in range(count):
        try:
            Flow(net, listen).end()
            served += 1
        except (OSError, AssertionError):
            pass
    return served


def test_a_rate_limited_client_stays_limited_after_a_takeover(net, daemon, family, echo):
    limit = {"enabled": True, "requests_per_second": 1, "burst": 100}
    d = daemon(config(one("r", 0, rate_limit=limit), admission="off")).start()
    begin = time.monotonic()
    assert served_of(net, 100) == 100
    new = family(take_over(d))
    wait_ended(d)
    served = served_of(net, 50)
    assert served <= time.monotonic() - begin + 1, served
    new.stop()


def backends(d, name):
    return d.ctl("backends", "--rule", name)["backends"]


def state(d, name, backend):
    return {b["backend"]: b["state"] for b in backends(d, name)}[backend]


# --- failures before the takeover is complete: the old daemon serves on ---------------------------


@pytest.fixture
def served(net, daemon, echo):
    """A daemon with a flow on each forwarding path; after the test it must serve as before."""
    d = daemon(config(*all_carriers())).start()
    skip_without_any(d)
    flows = [Flow(net, n) for n in range(len(lanes.CARRIERS))]
    for f in flows:
        f.exchange()
    wait_carried(d, "graft", 1)
    wait_carried(d, "sockmap", 1)
    pins, before = sorted(d.pins()), takeover.footprint(d)
    yield d
    assert d.process.alive(), d.log
    takeover.wait_footprint(d, before)
    assert sorted(d.pins()) == pins
    assert d.grafted() == 1 and d.metric("l4lb_active_connections") == len(flows)
    assert d.ctl("status")["state"] == "serving"
    for f in flows:
        f.exchange()
        f.end()
    # Flows that are grafted after the failed takeover survive as well.
    late = Flow(net, lanes.CARRIERS.index("graft"))
    late.exchange()
    wait_until(lambda: d.metric("l4lb_flows_total", carrier="graft") == 1, 5, "the first has gone")
    wait_carried(d, "graft", 1)
    late.end()
    wait_until(lambda: d.grafted() == 0, 5, "it is seen to end")
    # The next takeover works.
    new = take_over(d)
    wait_ended(d)
    new.held.update(d.held)
    new.stop()


def assert_fails(new, words, code=3):
    assert new.spawn().process.wait(60) == code, new.log
    new.forget()
    assert words in new.log, new.log


def test_a_bad_configuration_changes_nothing(served):
    new = successor(served, config(one(nonsense=1)))
    assert_fails(new, "nonsense", code=1)


def test_an_address_that_is_in_use_changes_nothing(net, served):
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 30)):
        new = successor(served, config(*all_carriers(), one("more", 30)))
        assert_fails(new, "in use")
    wait_until(lambda: served.count_log("has failed: rule more: cannot listen on .*; "
                                        "this one serves on") == 1, 5, lambda: served.log)


def test_a_takeover_without_a_running_daemon_is_an_error(daemon, echo):
    d = daemon(config(one()))
    new = successor(d)
    assert_fails(new, "no daemon of this instance can be taken over from")


# Log lines of the new daemon: it has received the offer; the old daemon has suspended its work.
@pytest.mark.parametrize("step", ["takeover: from process", "sockmap is in service"])
def test_killing_the_new_daemon_before_the_commit_changes_nothing(served, step):
    with slow_start(successor(served)) as new:
        wait_until(lambda: step in new.log, 60, "it is there", every=0.001)
        new.crash()
    wait_until(lambda: served.count_log("has failed: it is gone"), 10, "the old one knows")


def test_killing_the_new_daemon_before_its_report_is_read_changes_nothing(served):
    """The new daemon has reported success, but dies before the old one reads the report."""
    with slow_start(successor(served)) as new:
        wait_until(lambda: "sockmap is in service" in new.log, 60, "it stands still")
        served.process.signal(signal.SIGSTOP)
    takeover.wait_last_step(new)
    threading.Event().wait(0.3)
    new.crash()
    served.process.signal(signal.SIGCONT)
    wait_until(lambda: served.count_log("has failed: it is gone"), 10, "the old one knows")


@contextlib.contextmanager
def failing_takeover(d):
    """Within the block, <d> has lent its grafts. Afterwards it has them again."""
    before = d.count_log("has failed")
    with Peer(d) as p:
        p.hello()
        p.take_offer()
        p.send(takeover.READY)
        assert p.recv()[0] == takeover.FROZEN
        yield
    wait_until(lambda: d.count_log("has failed") > before, 5, "it has been noticed")


def test_flows_that_end_around_failed_takeovers_leave_the_table(net, daemon, echo):
    """
    An ended flow stays in the kernel's table for a second, so each takeover meets some. There are
    fewer ports than flows, so the ports have to come back.
    """
    ports = {"max_flows": 256, "port_min": 20000, "port_max": 20039}
    d = daemon(config(one(acceleration="graft"), graft=ports)).start()
    lanes.skip_without("graft", d)
    dice = random.Random(1)
    for _ in range(20):
        for _ in range(dice.randint(1, 5)):
            flow = Flow(net)
            flow.exchange()
            wait_carried(d, "graft", 1)
            flow.end()
            time.sleep(dice.random() / 10)
        with failing_takeover(d):
            pass
    table = d.pin_dir / "lb_graft_v4"
    wait_until(lambda: run("bpftool", "-j", "map", "dump", "pinned", table).stdout.strip() == "[]",
               10, "the flows have left the table", every=0.1)
    d.stop()


@contextlib.contextmanager
def slow_takeover(d, family):
    """Within the block, <d> has lent its grafts. Afterwards the new daemon serves."""
    with slow_start(family(successor(d))) as new:
        wait_until(lambda: "sockmap is in service" in new.log, 60, "it has the tables")
        yield
    new.wait_ready()


@pytest.mark.parametrize("fails", [True, False])
def test_a_backend_that_goes_down_in_a_takeover_loses_its_flows(net, daemon, family, echo, fails):
    check = {"interval_ms": 100, "timeout_ms": 5000, "rise": 1, "fall": 1}
    backend = {"addr": addr(0), "check": {"port": BACK + 1}}
    d = daemon(config(one(back=(backend,), acceleration="graft", health_check=check,
                          on_down="reset"))).start()
    lanes.skip_without("graft", d)
    flow = Flow(net)
    flow.exchange()
    wait_carried(d, "graft", 1)
    with failing_takeover(d) if fails else slow_takeover(d, family):
        echo.all[1].close()
        wait_until(lambda: d.count_log("is down"), 5, "the check has failed")
    with pytest.raises(ConnectionError):
        flow.exchange()


@pytest.mark.parametrize("path", lanes.CARRIERS)
@pytest.mark.parametrize("known", [True, False], ids=["down", "unknown"])
def test_a_flow_that_moves_is_reset_only_if_a_check_has_failed(net, daemon, family, echo, path,
                                                               known):
    """The old daemon keeps the flow, so it arrives after the new one has marked its backend."""
    check = {"interval_ms": 100, "timeout_ms": 5000, "rise": 1, "fall": 1}
    keys = {"back": ({"addr": addr(0), "check": {"port": BACK + 1}} if known else 0,),
            "acceleration": path, "timeouts": DRAIN}
    d = daemon(config(one(**keys, **({"health_check": check} if known else {})))).start()
    flow = Flow(net)
    flow.exchange()
    wait_carried(d, path, 1)
    if known:
        echo.all[1].close()
        wait_until(lambda: d.count_log("is down"), 5, "the check has failed")
    else:
        check = {"initial": "unknown", "port": BACK - 1, "protocol": "http", "timeout_ms": 60000,
                 "interval_ms": 60000}
    with net.call(BACKEND, socket.create_server, ("", BACK - 1)):  # it never answers
        new = family(take_over(d, config(one(**keys, health_check=check, on_down="reset"))))
        wait_ended(d)
        if known:
            assert new.wait_flows(1)[0]["reason"] == "backend_down"
        with pytest.raises(ConnectionError) if known else contextlib.nullcontext():
            flow.exchange()


def test_a_failed_takeover_leaves_the_flows_of_a_removed_rule_with_it(net, daemon, echo):
    keys = {"acceleration": "graft", "timeouts": DRAIN}
    d = daemon(config(one(**keys))).start()
    lanes.skip_without("graft", d)
    old = Flow(net)
    old.exchange()
    reload(d, config(one("other", 1, **keys)))
    new = Flow(net, 1)
    new.exchange()
    wait_carried(d, "graft", 2)
    with failing_takeover(d):
        pass
    assert sorted(f["rule"] for f in d.live_flows()) == ["other", "r"]
    old.end()
    wait_until(lambda: d.count_log("rule r is gone"), 5, "the removed rule has no flow")
    new.exchange()
    new.end()
    d.stop()


def test_a_flow_that_still_connects_on_nat_keeps_its_slot(net, daemon, echo):
    keys = {"backend_connection_limit": 1, "queue": {"max": 1, "timeout_ms": 30000},
            "timeouts": {"connect_ms": 30000}}
    d = daemon(without_leases(config(one(acceleration="nat", **keys)))).start()
    lanes.skip_without("nat", d)
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
    with net.call(CLIENT, socket.socket) as first, net.nft(BACKEND, hole):
        first.setblocking(False)
        first.connect_ex((LB_ADDR[4], LISTEN))
        wait_until(lambda: d.metric("l4lb_backend_active_connections") == 1, 5, "it connects")
        with failing_takeover(d):
            second = net.connect(LB_ADDR[4], LISTEN)
            wait_until(lambda: d.ctl("status")["rules"][0]["queued"] == 1, 5, "the next one waits")
        with second:
            assert d.ctl("status")["rules"][0]["queued"] == 1
            assert d.metric("l4lb_backend_active_connections") == 1


BAD = {
    "nothing": lambda p: None,
    "text": lambda p: p.socket.send(b"GET / HTTP/1.0\r\n\r\n"),
    "empty": lambda p: p.send(takeover.HELLO),
    "large": lambda p: p.socket.send(b"x" * 100000),
    "magic": lambda p: p.send(takeover.HELLO, bytes(136), magic=1),
    "size": lambda p: p.send(takeover.HELLO, bytes(136), size=99),
    "no_pid": lambda p: p.hello(pid=0),
    "no_end": lambda p: p.hello(version=b"x" * 64),
    "unknown": lambda p: p.send(77),
    "too_early": lambda p: p.send(takeover.READY),
    "taken": lambda p: p.send(takeover.TAKEN, bytes(8)),
}


def test_an_invalid_first_message_changes_nothing(served):
    for count, (what, say) in enumerate(BAD.items(), 1):
        with Peer(served) as p:
            say(p)
            if what == "nothing":
                p.socket.shutdown(socket.SHUT_RDWR)
            assert p.is_closed()
        wait_until(lambda n=count: served.count_log("takeover") == n, 5, f"{what} is noticed")


def test_unexpected_descriptors_are_closed(served):
    with Peer(served) as p:
        with socket.socket() as one_of, socket.socket() as other:
            fds = [one_of.fileno(), other.fileno()] * 20
            p.send(takeover.HELLO, bytes(136), fds=fds)
        assert p.is_closed()


def test_a_silent_peer_is_disconnected(served):
    with Peer(served) as p:
        assert p.is_closed()
    wait_until(lambda: served.count_log("it takes too long") == 1, 5, lambda: served.log)


def test_another_protocol_is_refused(served):
    with Peer(served) as p:
        p.hello(protocol=2)
        kind, body = p.recv()
        assert kind == takeover.REFUSE
        assert b"speaks takeover protocol 1, version 9.9 protocol 2" in body, body
        assert p.is_closed()


def test_another_instance_is_refused(served):
    with Peer(served) as p:
        p.hello(instance="other")
        kind, body = p.recv()
        assert kind == takeover.REFUSE and b"not 'other'" in body, body


STEPS = {
    "offered": [],
    "garbage": [(99, b"")],
    "twice": [(takeover.HELLO, None)],
    "taken_early": [(takeover.TAKEN, bytes(8))],
    "frozen": [(takeover.READY, b"")],
    "frozen_garbage": [(takeover.READY, b""), (98, b"12345")],
    "frozen_twice": [(takeover.READY, b""), (takeover.READY, b"")],
    "keeps": [(takeover.READY, b""), (takeover.KEEPS, bytes(28))],
    "keeps_odd": [(takeover.READY, b""), (takeover.KEEPS, bytes(29))],
}


def fail_at(served, step):
    with Peer(served) as p:
        p.hello()
        kinds = p.take_offer()
        assert kinds[0] == takeover.WELCOME and kinds[-1] == takeover.OFFERED, kinds
        for kind, body in STEPS[step]:
            if body is None:
                p.hello()
            else:
                p.send(kind, body)
        if step in ("offered", "frozen", "keeps"):
            if len(STEPS[step]):
                assert p.recv()[0] == takeover.FROZEN
        else:
            assert p.is_closed()


def test_an_invalid_later_message_changes_nothing(served):
    for count, step in enumerate(STEPS, 1):
        fail_at(served, step)
        wait_until(lambda n=count: served.count_log("has failed") == n, 5, f"{step} is noticed")
        assert served.grafted() == 1 and served.ctl("status")["state"] == "serving", step


def test_one_takeover_at_a_time(served):
    with Peer(served) as first, Peer(served) as second:
        first.hello()
        assert first.take_offer()[-1] == takeover.OFFERED
        assert second.is_closed()
    wait_until(lambda: served.count_log("has failed"), 5, "it has been noticed")


# --- lbctl upgrade --------------------------------------------------------------------------------


class Upgraded:
    """The daemon that `lbctl upgrade` started, with the same methods as <d>."""

    def __init__(self, d, pid):
        self.d, self.pid = d, pid

    def stop(self):
        os.kill(self.pid, signal.SIGTERM)
        wait_until(lambda: not Path(f"/proc/{self.pid}/exe").exists(), 10, "it has ended")


def upgrade(d, *words, code=0):
    return d.lbctl("upgrade", *words) if code is None else d.ctl("upgrade", *words, code=code)


def test_lbctl_upgrade_starts_a_new_daemon_that_takes_over(net, daemon, echo):
    d = daemon(config(*all_carriers())).start()
    skip_without_any(d)
    flows = [Flow(net, n) for n in range(len(lanes.CARRIERS))]
    for f in flows:
        f.exchange()
    wait_carried(d, "graft", 1)
    reply = upgrade(d)
    assert reply["before"] == d.pid and reply["pid"] != d.pid, reply
    status = d.ctl("status")
    assert status["pid"] == reply["pid"], status
    # The new daemon inherited no environment for us, such as systemd's sockets for the first
    # daemon.
    environment = Path(f"/proc/{reply['pid']}/environ").read_bytes().split(b"\0")
    assert not [v for v in environment if v.startswith((b"WATCHDOG_PID", b"LISTEN_"))]
    wait_ended(d)
    wait_until(lambda: "predecessor" not in d.ctl("status"), 5, "the first one is gone")
    for f in flows:
        f.exchange()
        f.end()
    again = upgrade(d)
    assert again["before"] == reply["pid"], (reply, again)
    last = Upgraded(d, again["pid"])
    last.stop()
    d.check_gone()


def test_an_upgrade_does_not_undo_a_stop_that_follows_it(net, folder, daemon, echo):
    late, fifo = folder / "late", folder / "fifo"
    os.mkfifo(fifo)
    late.write_text(f'#!/bin/sh\ncat {fifo}\nexec {PROGRAM} "$@"\n')
    late.chmod(0o755)
    d = daemon(config(one(acceleration="relay", timeouts=DRAIN))).start()
    flow = Flow(net)
    with ThreadPoolExecutor() as pool:
        upgrading = pool.submit(d.lbctl, "upgrade", "--binary", str(late))
        with fifo.open("w"):
            d.process.signal(signal.SIGTERM)
            wait_until(lambda: d.count_log("draining"), 10, lambda: d.log)
        assert upgrading.result().returncode == 1
    assert d.count_log("has failed: this one is told to stop"), d.log
    flow.end()
    wait_ended(d)


def test_a_stop_during_the_commit_ends_the_takeover(daemon):
    """With UDP, the old daemon waits for one more message of the new one."""
    d = daemon(config(rule("u", "127.0.0.1:6998", ["127.0.0.1:7998"], protocol="udp",
                           acceleration="relay"))).start()
    with Peer(d) as peer:
        peer.hello()
        peer.freeze()
        peer.send(takeover.TAKEN, bytes([1]) + bytes(7))
        while (kind := peer.recv()[0]) != takeover.SYNC:
            assert kind
        d.process.signal(signal.SIGTERM)
        peer.send(takeover.SYNC)
        assert peer.is_closed()
    wait_ended(d)
    assert d.count_log("has failed: this one is told to stop"), d.log


def test_an_upgrade_that_fails_says_why(served, folder):
    refused = served.lbctl("upgrade", "--binary", "/nonexistent/layer4-lb")
    assert refused.returncode == 1 and "No such file" in refused.stderr, refused
    refused = served.lbctl("upgrade", "--binary", "layer4-lb")
    assert refused.returncode == 1 and "expected an absolute path" in refused.stderr, refused
    refused = served.lbctl("upgrade", "--binary", "/bin/false")
    assert refused.returncode == 1 and "this one serves on" in refused.stderr, refused
    slow = folder / "slow"
    slow.write_text("#!/bin/sh\nexec sleep 60\n")
    slow.chmod(0o755)
    refused = served.lbctl("upgrade", "--binary", str(slow), "--timeout", "300ms")
    assert refused.returncode == 1 and "took too long; this one serves on" in refused.stderr
    good = served.config.read_text()
    served.configure(config(one(nonsense=1)))
    refused = served.lbctl("upgrade")
    assert refused.returncode == 1 and "refuses its configuration" in refused.stderr, refused
    assert "rules[0].nonsense: unknown key" in refused.stderr, refused
    log = folder.joinpath(*["deep" * 50] * 5)
    served.configure(config(one()) | {"access_log": str(log)})
    refused = served.lbctl("upgrade")
    assert f"access_log: {log}: No such file or directory; this one serves on" in refused.stderr
    served.config.write_text(good)


def test_lbctl_upgrade_reports_why_the_new_daemon_failed(net, served):
    good = served.config.read_text()
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 30)):
        served.configure(config(*all_carriers(), one("more", 30)))
        refused = served.lbctl("upgrade")
    assert refused.returncode == 1, refused
    assert f"rule more: cannot listen on {LB_ADDR[4]}:{LISTEN + 30}" in refused.stderr, refused
    served.config.write_text(good)


def test_lbctl_upgrade_has_the_cause_if_the_programs_come_back_slowly(net, folder, daemon):
    faults = Faults(folder)
    faults.slow_down("host")
    d = daemon(config(one(acceleration="graft")), wrap=faults.wrap).start()
    lanes.skip_without("graft", d)
    with net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 30)):
        d.configure(config(one(acceleration="graft"), one("more", 30)))
        refused = d.lbctl("upgrade")
    assert refused.returncode == 1 and "rule more: cannot listen" in refused.stderr, refused
    d.stop()
