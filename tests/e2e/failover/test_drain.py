# SPDX-License-Identifier: MIT
"""
Backends are drained, disabled and get other weights at run time, with flows on every carrier. A
drain has a deadline and a forecast, closes idle connections, and lets slow downloads end. It also
reaches backends that are no longer in the file.
"""
import contextlib
import socket
import subprocess
import time

import pytest

from lbtest import lane as lanes, peer
from lbtest.daemon import LBCTL, rule
from lbtest.download import BYTES, paths
from lbtest.lane import CARRIERS, GRAFT
from lbtest.nat import successor  # a fixture
from lbtest.net import BACKEND, CLIENT
from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import reload
from lbtest.scripting import waiting
from lbtest.settling import wait_asleep
from lbtest.talk import Talk, assert_receives
from lbtest.tls_rule import ca, pair  # pylint: disable=unused-import

HOST = "10.81.1.2"
LISTEN, PORTS = ("10.81.0.1", 6970), (7970, 7971)
AT = "%s:%d" % LISTEN
FIRST, SECOND = (f"{HOST}:{p}" for p in PORTS)
IDLE = 5  # seconds without a byte until a drain closes a flow, see failover/drain.c
ENDED = r"of %d flows? %d ended by \w+, %d \w+ idle and closed, %d \w+ cut"


def config(carrier, backends=(FIRST, SECOND), **keys):
    keys.setdefault("timeouts", {"drain_ms": 60000})
    return {"graft": {"max_flows": 1024},
            "rules": [rule("r", AT, list(backends), acceleration=carrier, **keys)]}


def backend(d, name=FIRST):
    return next(b for b in d.ctl("backends")["backends"] if b["backend"] == name)


@contextlib.contextmanager
def flow(net, d, carrier, to=PORTS[0], listen=LISTEN):
    """Opens a flow, and waits until it has carried bytes and is on its carrier."""
    before = len(d.live_flows("--carrier", carrier))
    with Talk(net, listen, (HOST, to)) as talk:
        talk.exchange(1000)
        wait_until(lambda: len(d.live_flows("--carrier", carrier)) > before, 5,
                   lambda: f"the flow is on {carrier}: {d.live_flows()}")
        yield talk


@pytest.fixture(params=CARRIERS)
def carrier(request):
    return request.param


@pytest.fixture
def start(daemon):
    @contextlib.contextmanager
    def run(carrier, *args, **keys):
        with daemon(config(carrier, *args, **keys)) as d:
            lanes.skip_without(carrier, d)
            yield d
    return run


class Site:
    """A rule for one carrier, with one backend."""

    def __init__(self, net, d, carrier):
        number = CARRIERS.index(carrier)
        self.net, self.daemon, self.carrier = net, d, carrier
        self.listen, self.port = (LISTEN[0], LISTEN[1] + number), PORTS[0] + number
        self.name = f"{HOST}:{self.port}"

    def rule(self):
        return rule(self.carrier, "%s:%d" % self.listen, [self.name], acceleration=self.carrier,
                    timeouts={"drain_ms": 60000})

    def ctl(self, verb, *more, **keys):
        return self.daemon.ctl(verb, self.carrier, self.name, *more, **keys)

    def backend(self):
        return backend(self.daemon, self.name)

    def flow(self):
        return flow(self.net, self.daemon, self.carrier, self.port, self.listen)


@pytest.fixture
def sites(net, daemon):
    """
    One Site for each carrier that is in service, all of one daemon. Tests that have to wait until
    flows are idle use it: they wait once for all carriers.
    """
    d = daemon({})
    made = [Site(net, d, c) for c in CARRIERS]
    d.configure({"graft": {"max_flows": 1024}, "rules": [s.rule() for s in made]})
    with d:
        refusals = {c: c != lanes.RELAY and d.refusal(c) for c in CARRIERS}
        assert {r for r in refusals.values() if r} <= set(lanes.OUT_OF_SERVICE), d.log
        yield [s for s in made if not refusals[s.carrier]]


def answer(talk):
    """The server sends last, so that the client waits for no answer and the flow can be idle."""
    talk.server.sendall(b"!")
    assert_receives(talk.client, b"!")


def ask(talk):
    """The client sends last, so that it waits for an answer and the flow is never idle."""
    time.sleep(0.05)  # the kernel notes in jiffies who has sent last
    talk.client.sendall(b"?")
    assert_receives(talk.server, b"?")


def count_connections(net, folder, ports=PORTS, count=10, listen=LISTEN):
    """How many of <count> clients each backend gets."""
    servers = [peer.server(net, folder, host=HOST, port=p, count=0, send=10, deadline_ms=20000)
               for p in ports]
    try:
        report = peer.client(net, folder, host=listen[0], port=listen[1], count=count, send=10,
                             recv=10, deadline_ms=20000).result()
        assert report["ok"] == count, report
        for s in servers:
            s.process.signal(15)
        return [s.result()["flows"] for s in servers]
    finally:
        for s in servers:
            s.stop()


def test_a_draining_backend_keeps_its_connections_and_gets_no_new_ones(net, folder, start, carrier):
    with start(carrier, [FIRST, SECOND], balance="source_hash") as d:
        # The client's address decides which backend gets the flow. That backend is drained.
        servers = [Server(net, p) for p in PORTS]
        with contextlib.ExitStack() as stack:
            for s in servers:
                stack.enter_context(s)
            talk = stack.enter_context(Two(net, servers))
            wait_until(lambda: d.live_flows("--carrier", carrier), 5, "the flow is listed")
            used, other = talk.used, PORTS[1 - PORTS.index(talk.used)]
            reply = d.ctl("drain", "r", f"{HOST}:{used}")
            assert (reply["flows"], reply["deadline_ms"]) == (1, None)
            for s in servers:
                s.close()
            assert count_connections(net, folder, (used, other)) == [0, 10]
            talk.exchange(5000)
            assert backend(d, f"{HOST}:{used}")["state"] == "draining"
            assert d.metric("l4lb_backend_draining", backend=f"{HOST}:{used}") == 1
            assert d.metric("l4lb_backend_draining") == 1
            assert d.metric("l4lb_backend_health_status", backend=f"{HOST}:{used}") == 0
            assert d.metric("l4lb_backend_drain_deadline_seconds") == 0
            d.ctl("undrain", "r", f"{HOST}:{used}")
            assert backend(d, f"{HOST}:{used}")["state"] == "up"
            assert count_connections(net, folder, (used, other)) == [10, 0]
            talk.exchange(5000)
            assert d.metric("l4lb_backend_draining") == 0
        assert d.count_log(r"drains: it has 1 flow; none is ever cut") == 1
        assert d.count_log(r"drains no more, after .* it has 1 flow") == 1


class Server:
    """A listener."""

    def __init__(self, net, port):
        def listen():
            s = socket.socket()
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            s.bind((HOST, port))
            s.listen()
            s.settimeout(0.05)
            return s
        self.port, self.socket = port, net.call(BACKEND, listen)

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Two(Talk):
    """A flow to any one of several servers; <used> is the port of the one that got it."""

    def __init__(self, net, servers):
        # Talk's constructor has one listener; here only the accept shows which server it is.
        self.opened = contextlib.ExitStack()
        self.client = self.opened.enter_context(
            net.call(CLIENT, lambda: socket.create_connection(LISTEN, 5)))
        self.bytes, self.server = 0, None
        end = time.monotonic() + 5 * PATIENCE
        while not self.server and time.monotonic() < end:
            for s in servers:
                with contextlib.suppress(TimeoutError):
                    self.server = self.opened.enter_context(s.socket.accept()[0])
                    self.used = s.port
                    break
        assert self.server, "no server got the connection"
        for s in (self.client, self.server):
            s.setblocking(False)
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.exchange(1000)


def test_idle_flows_are_closed_first(sites):
    d = sites[0].daemon
    with contextlib.ExitStack() as stack:
        idle = {s: stack.enter_context(s.flow()) for s in sites}
        busy = {s: stack.enter_context(s.flow()) for s in sites}
        begin, took, how = {}, {}, {}
        for s in sites:
            begin[s] = time.monotonic()
            idle[s].exchange(1000)
            answer(idle[s])
            busy[s].exchange(1000)
            s.ctl("drain")
        end = time.monotonic() + (IDLE + 3) * PATIENCE
        while len(how) < len(sites) and time.monotonic() < end:
            for talk in busy.values():
                talk.exchange(1000)
            for s in [s for s in sites if s not in how]:
                ended = idle[s].ends(idle[s].client, 0.03 / PATIENCE)
                if ended:
                    how[s], took[s] = ended, time.monotonic() - begin[s]
        for s in sites:
            assert how.get(s) == "fin" and idle[s].ends(idle[s].server) == "fin", (s.carrier, how)
            assert IDLE <= took[s] < (IDLE + 2) * PATIENCE, (s.carrier, took[s])
            assert [f["reason"] for f in d.wait_flows(1, s.carrier)] == ["drained"]
            busy[s].exchange(1000)
            drain = s.backend()["drain"]
            assert (drain["flows"], drain["closed_idle"], drain["cut"]) == (1, 1, 0), drain
            busy[s].finish()
        for s in sites:
            wait_until(lambda: s.backend()["drain"]["flows"] == 0, 3, f"{s.carrier} is drained")
        wait_until(lambda: d.count_log(ENDED % (2, 1, 1, 0)) == len(sites), 3,
                   lambda: f"the log has the summary: {d.log}")


@pytest.mark.parametrize("words", [["set", "--wait", "10s"], ["remove", "--wait", "10s"],
                                   ["set", "--deadline", "10s", "--wait", "5min"]], ids=" ".join)
def test_flows_that_look_idle_live_until_just_before_a_given_time(sites, words):
    """One flow stays silent. The other one pauses, and moves a byte shortly before the end."""
    d = sites[0].daemon
    with contextlib.ExitStack() as stack:
        talks = [stack.enter_context(s.flow()) for s in sites for _ in range(2)]
        for talk in talks:
            answer(talk)
        began = time.monotonic()
        commands = [stack.enter_context(subprocess.Popen(
            [LBCTL, "--instance", d.instance, words[0], s.carrier,
             s.name + "=drain" * (words[0] == "set"), *words[1:]])) for s in sites]
        wait_until(lambda: all((s.backend()["drain"] or {}).get("idle") == 2 for s in sites),
                   IDLE + 3, lambda: f"they look idle: {d.ctl('backends')}", 0.25)
        for talk in talks[::2]:
            answer(talk)
        for talk in talks:
            assert talk.ends(talk.client, 10) == "fin" and time.monotonic() - began > 8
        assert [command.wait() for command in commands] == [0] * len(sites)


def test_a_wait_closes_idle_flows_soon_enough_for_sticky_clients_to_expire(net, start):
    with start("relay", [FIRST], sticky={"ttl_ms": 4000}) as d, flow(net, d, "relay") as talk:
        answer(talk)
        began = time.monotonic()
        with subprocess.Popen([LBCTL, "--instance", d.instance, "set", f"{FIRST}=drain",
                               "--wait", "13s"]) as command:
            assert talk.ends(talk.client, 13) == "fin" and time.monotonic() - began > 7
            assert command.wait() == 0


def test_a_drain_without_a_time_says_when_it_closes_idle_flows(net, start):
    with start("relay", [FIRST]) as d, flow(net, d, "relay") as talk:
        ask(talk)
        for words in (["drain", "r", FIRST], ["set", f"{FIRST}=drain"]):
            assert "flows that look idle for 5.0s are closed" in d.lbctl(*words).stdout
        for option in ("--close-idle", "never"), ("--deadline", "1h"):
            assert "look idle" not in d.lbctl("drain", "r", FIRST, *option).stdout
        reload(d, config("relay", [FIRST], timeouts={"drain_idle_ms": "never"}))
        assert d.ctl("drain", "r", FIRST)["rules"][0]["close_idle_ms"] is None
        assert "idle for 1.0s" in d.lbctl("remove", "r", FIRST, "--close-idle", "1s").stdout
        answer(talk)
        assert talk.ends(talk.client) == "fin"


def test_a_drain_cuts_no_download_of_a_client_that_pauses(net, daemon, pair):
    """The client's window is closed for longer than it takes to close an idle flow."""
    count, size = 3, 128 * len(BYTES)
    with paths(net, daemon, LISTEN, (HOST, PORTS[0]), pair) as used, \
            contextlib.ExitStack() as stack:
        d = used[0].daemon
        flows = {p: stack.enter_context(p.downloads(count)) for p in used}
        for p, downloads in flows.items():
            for f in downloads:
                f.begin(size)
                f.read(len(BYTES))
            assert d.ctl("drain", p.name, "%s:%d" % p.backend)["deadline_ms"] is None
        time.sleep(IDLE + 3)  # what is tested
        for downloads in flows.values():
            for f in downloads:
                f.read(size - len(BYTES))
                f.client.close()
                f.server.close()
        wait_until(lambda: d.count_log(ENDED % (count, count, 0, 0)) == len(used), 5,
                   lambda: f"the log has the summary: {d.log}")


def test_a_drain_waits_for_a_slow_answer(sites):
    with contextlib.ExitStack() as stack:
        talks = {s: stack.enter_context(s.flow()) for s in sites}
        for s, talk in talks.items():
            answer(talk)
            talk.client.sendall(b"?")
            assert_receives(talk.server, b"?")
            s.ctl("drain")
        time.sleep(IDLE + 2)  # what is tested
        for s, talk in talks.items():
            answer(talk)
        for s, talk in talks.items():
            assert talk.ends(talk.client, IDLE + 5) == "fin", s.carrier
            assert s.daemon.wait_flows(1, s.carrier)[0]["reason"] == "drained"


def test_a_drain_waits_for_the_answer_to_a_half_close(sites):
    with contextlib.ExitStack() as stack:
        talks = {s: stack.enter_context(s.flow()) for s in sites}
        for s, talk in talks.items():
            answer(talk)
            talk.client.shutdown(socket.SHUT_WR)
            assert talk.ends(talk.server) == "fin"
            s.ctl("drain")
        time.sleep(IDLE + 2)  # what is tested
        for talk in talks.values():
            answer(talk)


def test_a_drain_without_a_deadline_keeps_idle_connections(sites):
    with contextlib.ExitStack() as stack:
        idle = {s: stack.enter_context(s.flow()) for s in sites}
        for s in sites:
            answer(idle[s])
            s.ctl("drain", "--deadline", "never")
        for s in sites:
            wait_until(lambda: s.backend()["drain"]["idle"] == 1, IDLE + 15,
                       lambda: f"{s.carrier}: it is idle: {s.backend()['drain']}", 0.25)
        time.sleep(1.5)  # until the drain has looked for idle flows at least once more
        for s, talk in idle.items():
            assert not talk.ends(talk.client, 0), s.carrier
            drain = s.backend()["drain"]
            assert (drain["flows"], drain["closed_idle"], drain["cut"]) == (1, 0, 0), drain
            talk.exchange(1000)
            talk.finish()


def test_connections_left_at_the_deadline_are_cut(net, start, carrier):
    with start(carrier, [FIRST]) as d, flow(net, d, carrier) as talk:
        begin = time.monotonic()
        reply = d.ctl("drain", "r", FIRST, "--deadline", "4s")
        ordered = time.monotonic()
        assert reply["deadline_ms"] == 4000
        left = []
        for _ in range(2):
            talk.exchange(1000)
            left.append(backend(d)["drain"]["cut_in_ms"])
        ask(talk)
        assert left == sorted(left, reverse=True) and left[0] <= 4000
        assert talk.ends(talk.client) == "rst" and talk.ends(talk.server) == "rst"
        assert begin + 4 <= time.monotonic() < ordered + 4 + 2 * PATIENCE
        assert [f["reason"] for f in d.wait_flows(1)] == ["drained"]
        wait_until(lambda: d.count_log("0 were idle and closed, 1 was cut"), 3, "a log line")


def test_a_deadline_can_be_changed_and_removed(net, start, carrier):
    with start(carrier, [FIRST]) as d, flow(net, d, carrier) as talk:
        begin = time.monotonic()
        d.ctl("drain", "r", FIRST, "--deadline", "2s")
        reply = d.ctl("drain", "r", FIRST, "--deadline", "never")
        assert reply["deadline_ms"] is None
        while time.monotonic() < begin + 3:
            talk.exchange(1000)
            time.sleep(0.05)
        assert backend(d)["drain"]["cut_in_ms"] is None
        assert d.metric("l4lb_backend_drain_deadline_seconds") == 0
        d.ctl("drain", "r", FIRST, "--deadline", "0")
        assert talk.ends(talk.client) == "rst"
        assert d.wait_flows(1)[0]["reason"] == "drained"


@pytest.mark.alone(reason="the client must keep an even pace")
@pytest.mark.parametrize("carrier", [
    c if c == GRAFT else pytest.param(c, marks=pytest.mark.long) for c in CARRIERS])
def test_the_forecast_shows_pace_and_remaining_time(net, start, carrier):
    with start(carrier, [FIRST]) as d, flow(net, d, carrier) as talk, flow(net, d, carrier):
        for _ in range(10):  # bytes from before the drain must not count for the pace
            talk.exchange(100000)
        ordered = time.monotonic()
        d.ctl("drain", "r", FIRST, "--deadline", "60s")
        begin, moved, seen = time.monotonic(), 0, []
        while time.monotonic() < begin + 4:
            talk.exchange(10000)
            moved += 20000
            seen.append(backend(d)["drain"])
            time.sleep(0.05)
        pace = moved / (time.monotonic() - begin)
        last = seen[-1]
        assert 0.6 * pace < last["bytes_per_second"] < 1.4 * pace, (pace, last)
        assert max(s["bytes_per_second"] for s in seen) < 2 * pace, (pace, seen)
        assert last["flows"] == 2 and last["gone_in_ms"] is None
        most = (time.monotonic() - ordered) * 1000
        assert 60000 - most < last["cut_in_ms"] < 57500 and 3000 < last["since_ms"] < most
        total = d.metric("l4lb_backend_traffic_bytes_total", backend=FIRST)
        assert total == d.metric("l4lb_traffic_bytes_total")


def test_a_connection_with_unread_bytes_is_not_closed_as_idle(net, start):
    with start("relay", [FIRST]) as d, flow(net, d, "relay") as talk:
        talk.fill_buffers()
        d.ctl("drain", "r", FIRST, "--deadline", "60s")
        # The last bytes of a window are sent in persist probes, which are seconds apart.
        wait_until(lambda: d.live_flows()[0]["idle_ms"] > (IDLE + 2) * 1000, IDLE + 25,
                   lambda: f"no more bytes move: {d.live_flows()}, {d.flows()}", 0.25)
        drain = backend(d)["drain"]
        assert (drain["flows"], drain["idle"], drain["closed_idle"]) == (1, 0, 0), drain
        d.ctl("drain", "r", FIRST, "--deadline", "1s")
        assert talk.ends(talk.client, 6) == "rst"
        assert d.wait_flows(1)[0]["reason"] == "drained"


def test_queued_clients_do_not_get_a_draining_backend(net, folder, start):
    limited = [{"addr": FIRST, "max_connections": 1}]
    with start("relay", limited, queue={"max": 10, "timeout_ms": 5000}) as d:
        with flow(net, d, "relay") as talk:
            c = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=1, send=10,
                            expect="rst", deadline_ms=20000)
            try:
                wait_until(lambda: d.ctl("status")["rules"][0]["queued"] == 1, 3, "one is queued")
                d.ctl("drain", "r", FIRST)
                talk.finish()
                assert c.result()["ends"] == {"rst": 1}
            finally:
                c.stop()
        reasons = {f["reason"]: f["tries"] for f in d.wait_flows(2)}
        assert reasons == {"done": "1", "queue_timeout": "0"}, reasons


def test_drain_in_the_file_works_like_lbctl_drain(net, daemon):
    d = daemon(config(GRAFT, [FIRST]))
    with d:
        lanes.skip_without(GRAFT, d)
        with flow(net, d, GRAFT) as talk:
            wait_until(lambda: d.grafted() == 1, 5, "the flow is grafted")
            ask(talk)
            # The next daemon adopts the flow, and its file says that the backend drains.
            d.crash()
            d.configure(config(GRAFT, [{"addr": FIRST, "drain": True}],
                               timeouts={"drain_ms": 8000}))
            d.start()
            shown = backend(d)
            assert shown["state"] == "draining" and shown["drain"]["flows"] == 1, shown
            assert d.count_log("drains: it has 1 flow; what is left in 8.0 s is cut") == 1
            talk.exchange(100)
            ask(talk)
            assert talk.ends(talk.client, 15) == "rst"
            assert d.wait_flows(1)[0]["reason"] == "drained"
        d.ctl("undrain", "r", FIRST)
        with flow(net, d, GRAFT) as talk:
            talk.exchange(100)


def test_drain_in_the_file_has_a_deadline_only_where_the_file_sets_one(daemon):
    drained = {"addr": FIRST, "drain": True}
    with daemon({"acceleration": "relay", "rules": [
            {"name": "r", "listen": AT, "backends": [drained]},
            rule("s", "10.81.0.1:6971", [drained], timeouts={"drain_ms": 60000})]}) as d:
        cut_in = {b["rule"]: b["drain"]["cut_in_ms"] for b in d.ctl("backends")["backends"]}
        assert cut_in["r"] is None and 50000 < cut_in["s"] <= 60000, cut_in


def test_a_backend_removed_from_the_file_can_still_be_drained(sites):
    d, other = sites[0].daemon, "10.81.1.2:7979"
    with contextlib.ExitStack() as stack:
        first = {s: stack.enter_context(s.flow()) for s in sites}
        second = {s: stack.enter_context(s.flow()) for s in sites}
        reload(d, {"graft": {"max_flows": 1024},
                   "rules": [{**s.rule(), "backends": [other]} for s in sites]})
        for s in sites:
            shown = s.backend()
            assert (shown["flows"], shown["eligible"]) == (2, False), shown
            assert "removed" in shown["state"], shown
            s.ctl("weight", "5", code=1)
            assert len(d.live_flows("--rule", s.carrier, "--backend", s.name)) == 2
            # Flows left at the deadline are cut; idle ones would be closed before.
            for talk in (first[s], second[s]):
                talk.exchange(100)
            assert s.ctl("drain", "--deadline", "1s")["flows"] == 2
            for talk in (first[s], second[s]):
                assert talk.ends(talk.client) == "rst", s.carrier
        wait_until(lambda: [b["backend"] for b in d.ctl("backends")["backends"]] ==
                   [other] * len(sites), 5, "the removed backends are gone", 0.1)


def test_lbctl_kill_ends_all_connections_of_a_backend(sites):
    d = sites[0].daemon
    with contextlib.ExitStack() as stack:
        for s in sites:
            talks = [stack.enter_context(s.flow()) for _ in range(2)]
            assert d.ctl("kill", "--backend", s.name, "--rule", "x", code=1)["error"]
            assert d.ctl("kill", "--backend", s.name, "--rule", s.carrier)["killed"] == 2
            assert [t.ends(t.client) for t in talks] == ["rst", "rst"], s.carrier
            assert {f["reason"] for f in d.wait_flows(2, s.carrier)} == {"killed"}
        assert d.lbctl("kill").returncode == 2


def test_a_disabled_backend_keeps_its_flows(net, folder, sites):
    d = sites[0].daemon
    with contextlib.ExitStack() as stack:
        talks = {s: stack.enter_context(s.flow()) for s in sites}
        for s in sites:
            s.ctl("disable")
            assert s.backend()["state"] == "disabled" and s.backend()["drain"] is None
            c = peer.client(net, folder, host=s.listen[0], port=s.listen[1], count=3, send=10,
                            expect="rst", deadline_ms=20000)
            assert c.result()["ends"] == {"rst": 3}
            assert {f["reason"] for f in d.wait_flows(3, s.carrier)} == {"no_backend"}
        time.sleep(IDLE + 2)  # a drain would have closed them
        for s, talk in talks.items():
            talk.exchange(1000)
            s.ctl("disable", code=1)
            s.ctl("enable")
            assert count_connections(net, folder, [s.port], 5, s.listen) == [5]
            s.ctl("enable", code=1)
            talk.exchange(1000)


@pytest.mark.whole
@pytest.mark.parametrize("event", ["upgrade", "crash"])
def test_the_next_daemon_closes_no_idle_flow_that_lbctl_has_spared(net, daemon, successor, event):
    """The file drains all backends but the first. The commands with --wait are interrupted."""
    ports = range(PORTS[0], PORTS[0] + 6)
    names = [f"{HOST}:{port}" for port in ports]
    entries = [names[0]] + [{"addr": name, "drain": True} for name in names[1:]]
    d = daemon({**config(GRAFT), "rules": [
        {"name": "r", "listen": AT, "acceleration": GRAFT, "backends": entries}]}).start()
    lanes.skip_without(GRAFT, d)
    with contextlib.ExitStack() as stack:
        talks = []
        for port, name, words in zip(ports, names, (
                ["--wait"], ["--wait"], ["--deadline", "never"], ["--close-idle", "never"],
                ["--deadline", "1h"], [])):
            d.ctl("set", f"{name}=ready")
            talks.append(stack.enter_context(flow(net, d, GRAFT, port)))
            if words == ["--wait"]:
                with waiting(d, "set", f"{name}=drain"):
                    wait_until(lambda: backend(d, name)["drain"], 5, "it drains")
            elif words:
                d.ctl("set", f"{name}=drain", *words)
        for talk in talks:
            answer(talk)
        time.sleep(IDLE)
        if event == "crash":
            d.ctl("weight", FIRST, "2")  # returns when all changes are saved
            d.crash()
        d = (successor(d) if event == "upgrade" else d).start()
        wait_asleep(d.pid)
        assert not d.flows()
        for talk in talks:
            talk.exchange(1000)
        assert d.lbctl("changes").stdout.count("drain, keeps idle flows") == 2
        d.ctl("revert")
        assert [backend(d, name)["drain"]["cut_in_ms"] for name in names[1:]] == [None] * 5
        assert not [item for item in d.ctl("changes")["overrides"] if "own_terms" in item]


def test_drain_and_disable_are_independent(start):
    with start("relay") as d:
        d.ctl("drain", "r", FIRST)
        d.ctl("disable", "r", FIRST)
        assert backend(d)["state"] == "draining+disabled"
        d.ctl("undrain", "r", FIRST)
        assert backend(d)["state"] == "disabled" and not backend(d)["eligible"]
        d.ctl("enable", "r", FIRST)
        assert backend(d)["state"] == "up" and backend(d)["eligible"]


def test_weights_change_at_once_and_exactly(net, folder, start):
    with start("relay") as d:
        assert count_connections(net, folder, count=60) == [30, 30]
        reply = d.ctl("weight", "r", FIRST, "5")
        assert (reply["weight"], reply["before"]) == (5, 1)
        assert count_connections(net, folder, count=60) == [50, 10]
        assert backend(d)["weight"] == 5
        assert d.count_log("weight 5 instead of 1, by lbctl") == 1
        for words in (("0",), ("257",), ("many",)):
            d.ctl("weight", "r", FIRST, *words, code=1)


def test_unknown_rules_and_backends_are_refused(start):
    with start("relay") as d:
        for verb, more in (("drain", ()), ("undrain", ()), ("weight", ("3",)), ("enable", ()),
                           ("disable", ())):
            assert d.ctl(verb, "x", FIRST, *more, code=1)["error"] == "no such rule"
            assert d.ctl(verb, "r", "10.81.1.2:1", *more, code=1)["error"] == \
                "no such backend in this rule"
        assert d.ctl("undrain", "r", FIRST, code=1)["error"] == "it does not drain"
        assert d.ctl("backends", "--rule", "x", code=1)["error"] == "no such rule"
        assert len(d.ctl("backends", "--rule", "r")["backends"]) == 2
        text = d.lbctl("drain", "r", FIRST).stdout
        assert text == f"{FIRST} of rule r drains: 0 flows, no deadline\n", text
        assert "  done  " in d.lbctl("backends").stdout


def test_a_server_is_taken_out_of_all_rules(daemon):
    """Without the name of a rule; without a port, all ports of the server are meant."""
    lists = {"a": [FIRST, SECOND], "b": [SECOND, "10.81.1.9:80"], "c": ["10.81.1.9:80"]}
    rules = [rule(name, f"10.81.0.1:{LISTEN[1] + n}", lists[name]) for n, name in enumerate(lists)]
    both = [("a", FIRST), ("a", SECOND), ("b", SECOND)]

    def rows(reply):
        assert reply["rule"] is None
        return [(r["rule"], r["backend"]) for r in reply["rules"]]

    def states(d):
        return {(b["rule"], b["backend"]): b["state"] for b in d.ctl("backends")["backends"]}

    with daemon({"acceleration": "relay", "rules": rules}) as d:
        assert rows(d.ctl("drain", SECOND)) == [("a", SECOND), ("b", SECOND)]
        assert states(d)["a", FIRST] == "up" and states(d)["b", SECOND] == "draining"
        assert rows(d.ctl("undrain", HOST)) == [("a", SECOND), ("b", SECOND)]
        assert d.ctl("undrain", HOST, code=1)["error"] == "it does not drain"
        assert rows(d.ctl("disable", HOST)) == both
        assert {key for key, state in states(d).items() if state == "disabled"} == set(both)
        assert d.lbctl("enable", HOST).stdout == "".join(
            f"{backend} of rule {name} is enabled\n" for name, backend in both)
        assert [(r["rule"], r["before"]) for r in d.ctl("weight", SECOND, "7")["rules"]] == [
            ("a", 1), ("b", 1)]
        assert d.lbctl("weight", SECOND, "8").stdout == "".join(
            f"{SECOND} of rule {name}: weight 8 instead of 7\n" for name in "ab")
        # One rule, as before; the answer names it in the same way.
        reply = d.ctl("disable", "a", HOST)
        assert reply["rule"] == "a" and len(reply["rules"]) == 2
        assert d.lbctl("enable", "a", HOST).stdout.endswith(" of rule a is enabled\n")
        for name in ("10.81.1.77", "10.81.1.2:1", "10.81.1.0/24"):
            assert d.ctl("drain", name, code=1)["error"] == "no rule has such a backend"


def test_a_missing_word_takes_no_server_out_of_all_rules(daemon):
    """A script's variable may be empty, and a rule may have the name of its server."""
    rules = [rule(HOST, f"10.81.0.1:{LISTEN[1]}", [FIRST]),
             rule("b", f"10.81.0.1:{LISTEN[1] + 1}", [FIRST])]
    with daemon({"acceleration": "relay", "rules": rules}) as d:
        for command, *more in (["drain"], ["disable"], ["weight", "7"]):
            assert "expected a rule's name" in d.ctl(command, "", FIRST, *more, code=1)["error"]
            assert "the name of a rule" in d.ctl(command, HOST, *more, code=1)["error"]
        assert {(b["state"], b["weight"]) for b in d.ctl("backends")["backends"]} == {("up", 1)}


def test_the_daemon_stops_cleanly_during_a_drain(net, start, carrier):
    with start(carrier, [FIRST], timeouts={"drain_ms": 500}) as d, flow(net, d, carrier):
        d.ctl("drain", "r", FIRST, "--deadline", "never")
    # Daemon.stop() has checked that the daemon ended cleanly.
