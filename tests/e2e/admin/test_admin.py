# SPDX-License-Identifier: MIT
"""
lbctl and the admin socket: what they show and do, and clients that misuse the socket. Every
connection shows to the byte on every path, also among 10000.
"""
import contextlib
import json
import re
import resource
import signal
import socket
import stat
import time

import pytest

from lbtest import lane as lanes, machine, peer, udp
from lbtest.daemon import ACCEPTED, LBCTL, PROGRAM, rule
from lbtest.faults import Faults
from lbtest.net import BACKEND, CLIENT
from lbtest.process import PATIENCE, SAN, run, wait_until
from lbtest.talk import Talk

LISTEN, BACK = ("10.81.0.1", 6950), ("10.81.1.2", 7950)
AT, TO = "%s:%d" % LISTEN, "%s:%d" % BACK
SETTLED = {"go": 1, "hold": 1}
RELAY = {"acceleration": "relay"}


def one_rule(**keys):
    return {"rules": [rule("r", AT, keys.pop("backends", [TO]), **keys)]}


def connect(d, seconds=5):
    s = socket.socket(socket.AF_UNIX)
    s.connect(str(d.admin_socket))  # with a timeout, a full backlog would be an error
    s.settimeout(seconds * PATIENCE)
    return s


def ask(s, line):
    """Sends a request on an open connection and returns the whole reply."""
    s.sendall(line.encode() + b"\n")
    return read_reply(s)


def read_reply(s):
    reply = b""
    while not reply.endswith(b"\n"):
        piece = s.recv(1 << 16)
        assert piece, reply
        reply += piece
    return json.loads(reply)


def is_dropped(s):
    """Reads until the daemon closes the connection."""
    try:
        while s.recv(1 << 16):
            pass
    except ConnectionResetError:
        pass
    return True


@pytest.fixture(params=lanes.CARRIERS)
def carrier(request):
    """Only plain carriers: with TLS, the kernel counts more bytes than the payload has."""
    return request.param


# --- what is shown ------------------------------------------------------------------------------


def test_lbctl_shows_exact_byte_counts_on_every_path(lane):
    d, up, down = lane.daemon, 123456, 7654321
    with lane.open({"send": down, "recv": up, **SETTLED}, {"send": up, "recv": down, **SETTLED},
                   count=3) as exchange:
        exchange.wait_holding()
        time.sleep(0.2)
        found = d.live_flows("--rule", lane.name)
        assert len(found) == 3 and len({f["id"] for f in found}) == 3, found
        for f in found:
            assert (f["carrier"], f["why"], f["state"]) == (lane.carrier, "none", "carried") \
                or lane.carrier == lanes.RELAY and f["why"] == "configured", f
            assert f["backend"] == "%s:%d" % lane.backend
            assert f["client"].startswith("10.81.0.2:")
            assert (f["bytes_up"], f["bytes_down"]) == (up, down)
            assert (f["backlog_up"], f["backlog_down"]) == (0, 0)
            assert 150 <= f["idle_ms"] <= f["age_ms"], f
            # Without sockets, the daemon has no TCP_INFO to ask for.
            for key in ("rtt_client_us", "retransmissions_client"):
                assert (f[key] is not None) == lane.has_sockets, (key, f)
            assert 0 < f["rtt_backend_us"] < 5000000
            if lane.has_sockets:
                assert 0 < f["rtt_client_us"] < 5000000
        text = d.lbctl("flows", "--rule", lane.name)
        assert text.returncode == 0 and len(text.stdout.splitlines()) == 4, text.stdout
        assert all(f["id"] in text.stdout for f in found)
        exchange.release()
        exchange.finish()
    exchange.assert_identical()
    wait_until(lambda: not d.live_flows("--rule", lane.name), 3, "ended flows are gone")


def test_a_flow_keeps_its_id_when_it_is_grafted(net, daemon):
    # after_ms is long, so that bytes trigger the graft, not time.
    with daemon({"graft": {"after_ms": 60000},
                 **one_rule(**ACCEPTED)}) as d:
        lanes.skip_without(lanes.GRAFT, d)
        with Talk(net, LISTEN, BACK) as talk:
            talk.exchange(1)
            first = d.live_flows()[0]
            assert first["carrier"] == "relay"
            talk.exchange(3 << 20)
            wait_until(lambda: d.live_flows()[0]["carrier"] == "graft", 5, "the flow is grafted")
            assert d.live_flows()[0]["id"] == first["id"]


def test_flows_of_one_client_port_that_begin_together_differ_in_their_ids(net, daemon):
    """The daemon stands still while they come, so it takes them in one event-loop iteration."""
    ports = (6950, 6951, 6952)
    rules = [rule("r", AT, [TO], accept_proxy_protocol=["0.0.0.0/0"], **RELAY),
             *(rule(f"u{port}", f"{LISTEN[0]}:{port}", [TO], protocol="udp", **RELAY)
               for port in ports)]
    with contextlib.ExitStack() as stack:
        keep = stack.enter_context
        keep(net.call(BACKEND, lambda: socket.create_server(BACK)))
        keep(udp.open_socket(net, BACKEND, *BACK))
        sender = keep(udp.open_socket(net, CLIENT, "10.81.0.2"))
        d = keep(daemon({"workers": 1, "rules": rules}))
        d.process.signal(signal.SIGSTOP)
        for port in ports:
            keep(net.connect(*LISTEN)).sendall(b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n")
            sender.sendto(b"ping", (LISTEN[0], port))
        d.process.signal(signal.SIGCONT)
        wait_until(lambda: [f["state"] for f in d.live_flows()] == ["carried"] * 6, 5,
                   d.live_flows)
        ids = [f["id"] for f in d.live_flows()]
        for left in reversed(range(6)):
            d.ctl("kill", ids[left])
            assert len(d.live_flows()) == left
        assert sorted(f["id"] for f in d.wait_flows(6)) == sorted(ids)


def test_the_backlog_shows_unread_bytes(net, daemon):
    with daemon(one_rule(**RELAY)) as d, Talk(net, LISTEN, BACK) as talk:
        sent = talk.fill_buffers()
        f = d.live_flows()[0]
        # The bytes are in the daemon's two sockets; the rest is unread in the server's socket.
        assert f["backlog_up"] > 100000 and f["backlog_down"] == 0, f
        assert f["backlog_up"] <= sent, f
        assert f["bytes_up"] <= sent


def test_lbctl_flows_filters_and_sorts(net, folder, daemon):
    two = [TO, "10.81.1.2:7951"]
    rules = [rule("one", AT, two, acceleration="relay"),
             rule("two", "10.81.0.1:6951", [two[0]], acceleration="sockmap")]
    with daemon({"rules": rules}) as d:
        lanes.skip_without(lanes.SOCKMAP, d)
        servers = [peer.server(net, folder, host="10.81.1.2", port=p, count=0, hold=1, recv=10,
                               expect="any", deadline_ms=60000) for p in (7950, 7951)]
        clients = [peer.client(net, folder, host="10.81.0.1", port=port, count=n, send=10, hold=1,
                               expect="any", deadline_ms=60000)
                   for port, n in ((6950, 6), (6951, 5))]
        try:
            wait_until(lambda: len(d.live_flows("--carrier", "sockmap")) == 5, 5, "all are on it")
            wait_until(lambda: len(d.live_flows()) == 11, 5, "all flows are listed")
            every = d.live_flows()
            assert len(d.live_flows("--rule", "one")) == 6
            assert len(d.live_flows("--backend", two[0])) == 8
            assert len(d.live_flows("--backend", two[0], "--rule", "one")) == 3
            assert len(d.live_flows("--carrier", "relay")) == 6
            assert not d.live_flows("--carrier", "graft")
            assert len(d.live_flows("--client", "10.81.0.2")) == 11
            assert len(d.live_flows("--client", "10.81.0.0/24")) == 11
            assert not d.live_flows("--client", "10.81.0.3")
            assert not d.live_flows("--client", "fd81::/16")
            assert d.live_flows("--client", every[3]["client"])[0]["id"] == every[3]["id"]
            some = d.ctl("flows", "--limit", "4")
            assert (some["matched"], some["shown"], len(some["flows"])) == (11, 4, 4)
            for key, of in (("age", "age_ms"), ("idle", "idle_ms")):
                times = [f[of] for f in d.live_flows("--sort", key)]
                assert times == sorted(times, reverse=True), (key, times)
            rtts = [f["rtt_client_us"] + f["rtt_backend_us"] for f in d.live_flows("--sort", "rtt")]
            assert rtts == sorted(rtts, reverse=True)
        finally:
            for p in servers + clients:
                p.stop()


def test_lbctl_shows_current_rates(net, daemon):
    with daemon(one_rule(**RELAY)) as d:
        with Talk(net, LISTEN, BACK) as talk:
            talk.exchange(4 << 20)
            f = d.live_flows("--over", "300ms")[0]
            assert f["bytes_up"] == 4 << 20 and (f["rate_up"], f["rate_down"]) == (0, 0), f
            # The average since the flow began is not 0.
            assert d.live_flows()[0]["rate_up"] > 0
            with connect(d) as s:
                begin, moved = time.monotonic(), 30000
                s.sendall(b"flows over_ms=3000\n")
                time.sleep(1.2)  # far from both ends of the measurement
                talk.exchange(moved)
                f = read_reply(s)["flows"][0]
            assert moved // (time.monotonic() - begin) <= f["rate_up"] < 1.2 * moved / 3, f
            assert f["rate_up"] == f["rate_down"], f


def test_queued_and_connecting_clients_are_shown(net, folder, daemon):
    config = one_rule(backends=[{"addr": TO, "max_connections": 1}], queue={"max": 5},
                      timeouts={"connect_ms": 20000}, **RELAY)
    hole = "chain c { type filter hook input priority 0; tcp dport 7950 drop; }"
    with net.nft(BACKEND, hole), daemon(config) as d:
        c = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=3, send=10,
                        expect="any", deadline_ms=60000)
        try:
            wait_until(lambda: len(d.live_flows()) == 3, 5, "all flows are listed")
            found = {f["id"]: f for f in d.live_flows()}
            states = sorted(f["state"] for f in found.values())
            assert states == ["connecting", "queued", "queued"], found
            assert all(f["carrier"] is None and f["why"] is None for f in found.values())
            assert {f["backend"] for f in found.values()} == {None, TO}
            assert d.ctl("status")["rules"][0]["queued"] == 2
            # Clients that wait can be killed like all others.
            for f in found.values():
                d.ctl("kill", f["id"])
            assert {f["reason"] for f in d.wait_flows(3)} == {"killed"}
        finally:
            c.stop()


def test_status_agrees_with_the_metrics(net, daemon):
    with daemon(one_rule(**RELAY)) as d:
        with Talk(net, LISTEN, BACK) as talk:
            talk.exchange(5000)
            assert not d.lbctl("alive").returncode  # the worker has counted what it has sent
            status = d.ctl("status")
            assert (status["pid"], status["state"]) == (d.pid, "serving")
            assert status["instance"] == d.instance and status["flows"] == 1
            row = status["rules"][0]
            assert (row["rule"], row["listen"], row["flows"]) == ("r", AT, 1)
            assert row["bytes_up"] == d.metric("l4lb_traffic_bytes_total", direction="up") == 5000
            assert row["backends"] == row["backends_eligible"] == 1
            text = d.lbctl("metrics")
            assert "\nl4lb_traffic_bytes_total{rule=\"r\",direction=\"up\"} 5000\n" in text.stdout
        assert re.search(rf"pid {d.pid}, serving for", d.lbctl("status").stdout)


# --- what is done -------------------------------------------------------------------------------


def test_lbctl_kill_resets_both_ends_and_is_logged(lane):
    d = lane.daemon
    ends = d.metric("l4lb_ends_total", rule=lane.name, reason="killed")
    options = {"expect": "rst", **SETTLED}
    with lane.open({"recv": 1000, **options}, {"send": 1000, **options}) as exchange:
        exchange.wait_holding()
        found = d.live_flows("--rule", lane.name)
        d.ctl("kill", found[0]["id"])
        exchange.finish()
    exchange.assert_ends("killed")
    for report in (exchange.client_report, exchange.server_report):
        assert report["ends"] == {"rst": 1}, report
    assert d.metric("l4lb_ends_total", rule=lane.name, reason="killed") == ends + 1
    assert d.count_log(rf"flow {found[0]['id']}: killed") == 1
    refused = d.ctl("kill", found[0]["id"], code=1)
    assert not refused["ok"] and "no such flow" in refused["error"]


def test_lbctl_kill_ends_only_the_given_flow(net, folder, daemon):
    with daemon(one_rule(**RELAY)) as d:
        s = peer.server(net, folder, host=BACK[0], port=BACK[1], count=0, recv=10, hold=1,
                        expect="any", deadline_ms=60000)
        c = peer.client(net, folder, host=LISTEN[0], port=LISTEN[1], count=50, send=10, hold=1,
                        expect="any", deadline_ms=60000)
        try:
            wait_until(lambda: len(d.live_flows()) == 50, 5, "all flows are listed")
            before = {f["id"] for f in d.live_flows()}
            victim = sorted(before)[17]
            d.ctl("kill", victim)
            assert {f["id"] for f in d.live_flows()} == before - {victim}
        finally:
            c.stop()
            s.stop()


def test_the_log_level_changes_at_run_time(daemon):
    with daemon(one_rule(**RELAY)) as d:
        reply = d.ctl("log", "error")
        assert (reply["level"], reply["before"]) == ("error", "info")
        assert d.ctl("status")["log_level"] == "error"
        assert d.count_log("log level: error instead of info") == 1
        d.ctl("log", "debug")
        assert d.count_log("log level: debug instead of error") == 1
        assert d.ctl("log", "loud", code=1)["error"]


@pytest.mark.parametrize("words", ["ban 192.0.2.1 --for", "drain b --deadline", "flows --over",
                                   "leave --deadline", "upgrade --timeout", "top --once --every"])
def test_a_time_without_a_unit_gets_a_warning(folder, words):
    def said(time):
        return run(LBCTL, "--socket", folder / "none", *words.split(), time, check=False).stderr
    assert f"warning: {words.split()[-1]} 600 has no unit, so it means milliseconds" in said("600")
    assert "warning" not in said("600ms") + said("0")


def test_exit_codes_tell_what_was_wrong(daemon):
    with daemon(one_rule(**RELAY)) as d:
        assert d.lbctl("status").returncode == 0
        assert d.lbctl("kill", "0123456789abcdef").returncode == 1
        for words in ((), ("nonsense",), ("status", "more"), ("kill",), ("flows", "--nonsense"),
                      ("status", "--rule", "r"), ("flows", "--over", "soon")):
            done = d.lbctl(*words)
            assert done.returncode == 2 and done.stderr and not done.stdout, (words, done)
        assert d.lbctl("--help").returncode == 0
    done = d.lbctl("status")
    assert done.returncode == 3 and "No such file" in done.stderr


# --- the socket's file --------------------------------------------------------------------------


def test_only_the_owner_can_use_the_socket_and_a_stop_removes_it(daemon):
    with daemon(one_rule(**RELAY)) as d:
        mode = d.admin_socket.lstat().st_mode
        assert stat.S_ISSOCK(mode) and stat.S_IMODE(mode) == 0o600
    assert not d.admin_socket.exists() and not d.admin_socket.parent.exists()


def test_a_stale_socket_is_replaced_and_one_in_use_fails_the_start(daemon, folder):
    path = folder / "admin.sock"
    d = daemon({**one_rule(**RELAY), "admin": {"metrics": "off", "socket": str(path)}}).start()
    other = daemon({"rules": [rule("r", "10.81.0.1:6959", [TO], **RELAY)],
                    "admin": {"metrics": "off", "socket": str(path)}}).spawn()
    assert other.process.wait(60) == 3
    assert "another process listens on" in other.log, other.log
    other.kill()
    d.crash()
    assert path.is_socket()
    d.start()
    assert run(PROGRAM.parent / "lbctl", "--socket", path, "status").stdout
    d.stop()
    assert not path.exists()


def test_a_file_that_is_no_socket_is_not_replaced(daemon, folder):
    path = folder / "admin.sock"
    path.write_text("precious")
    d = daemon({**one_rule(**RELAY), "admin": {"socket": str(path)}}).spawn()
    assert d.process.wait(60) == 3
    assert f"admin.socket: {path}: File exists" in d.log, d.log
    assert path.read_text() == "precious"


def test_socket_off_creates_no_socket(daemon):
    with daemon({**one_rule(**RELAY), "admin": {"socket": "off"}}) as d:
        assert not d.admin_socket.exists()
        assert d.lbctl("status").returncode == 3


# --- bad clients --------------------------------------------------------------------------------


@pytest.fixture
def d(daemon):
    with daemon(one_rule(**RELAY)) as d:
        yield d
        assert d.lbctl("status").returncode == 0
        d.check_idle()
        d.check_quiet()


def test_a_megabyte_without_newline_is_cut_off(d):
    with connect(d) as s:
        with pytest.raises((BrokenPipeError, ConnectionResetError)):
            for _ in range(1 << 10):
                s.sendall(b"x" * 1024)
        assert is_dropped(s)
    with connect(d) as s:
        s.sendall(b"x" * (16384 + 2))
        assert read_reply(s)["error"] == "the line is too long"
        assert is_dropped(s)


def test_requests_may_arrive_byte_by_byte_or_many_at_once(d):
    with connect(d) as s:
        for byte in b"version\n":
            s.sendall(bytes([byte]))
            time.sleep(0.005)
        assert read_reply(s)["ok"]
        s.sendall(b"version\nnonsense\r\nversion\n" * 100)
        text = b""
        while text.count(b"\n") < 300:
            text += s.recv(1 << 16)
        replies = [json.loads(line)["ok"] for line in text.splitlines()]
        assert replies == [True, False, True] * 100


def test_a_client_that_half_closes_gets_its_answer(d):
    with connect(d) as s:
        s.sendall(b"version")
        s.shutdown(socket.SHUT_WR)
        assert read_reply(s)["ok"]
        assert s.recv(1) == b""


def test_invalid_utf8_is_answered(d):
    with connect(d) as s:
        for line in (b"\xff\xfe", b"kill \xc3\x28", b"drain \xff \xff"):
            s.sendall(line + b"\n")
            reply = read_reply(s)
            assert not reply["ok"] and reply["error"], reply
        s.sendall(b"flows rule=\x80\n")  # no rule has such a name
        assert read_reply(s)["flows"] == []


def test_garbage_is_refused_and_does_no_harm(d):
    noise = bytes(i * 7 % 256 for i in range(1000))
    with connect(d) as s:
        for line in noise.split(b"\n"):
            s.sendall(line + b"\n")
            assert not read_reply(s)["ok"]


def test_clients_that_never_read_do_not_delay_others(d):
    stuck = []
    for _ in range(8):
        s = connect(d)
        stuck.append(s)
        s.setblocking(False)
        try:
            while True:  # sends requests until all buffers are full
                s.send(b"metrics\n" * 100)
        except BlockingIOError:
            pass
    begin = time.monotonic()
    assert d.lbctl("status").returncode == 0
    assert time.monotonic() - begin < 10, "stuck clients have 30 s"
    d.check_quiet()
    for s in stuck:
        s.close()


def test_sixteen_clients_are_served_at_once_and_no_more(d):
    clients = [connect(d) for _ in range(16)]
    with connect(d) as s:
        assert read_reply(s)["error"] == "too many clients"
    assert d.lbctl("status").returncode == 1
    clients.pop().close()
    assert d.lbctl("status").returncode == 0
    for s in clients:
        assert ask(s, "version")["ok"]
        s.close()


def test_clients_that_disconnect_early_leave_nothing_behind(d):
    for _ in range(200):
        # The daemon refuses a client while it has not noticed yet that sixteen others are gone.
        with connect(d) as s, contextlib.suppress(BrokenPipeError):
            s.sendall(b"flows over_ms=10\n")
    wait_until(lambda: d.lbctl("flows").returncode == 0, 5, "other clients are served")


def test_a_stop_does_not_wait_for_a_request(daemon):
    d = daemon(one_rule(**RELAY)).start()
    s = connect(d)
    s.sendall(b"flows over_ms=10000\n")
    time.sleep(0.2)
    begin = time.monotonic()
    d.stop()
    assert time.monotonic() - begin < 8, "the request takes 10 s"
    assert is_dropped(s)
    s.close()


def test_a_stop_answers_the_command_that_cuts_its_last_flow(net, folder, daemon):
    faults = Faults(folder)
    faults.slow_down("admin")
    d = daemon(one_rule(**RELAY, timeouts={"drain_ms": 60000}), wrap=faults.wrap).start()
    # A client that waits for its answer holds the stop up.
    with Talk(net, LISTEN, BACK, says=b"?") as talk:
        assert talk.ends(talk.server) == "bytes"
        d.process.signal(signal.SIGTERM)
        wait_until(lambda: d.count_log("draining: 1 flow"), 5, "the stop has begun")
        assert d.ctl("kill", "--rule", "r")["killed"] == 1
    d.wait_stopped()
    d.check_gone()


# --- many flows ---------------------------------------------------------------------------------

# A flow needs two descriptors in the daemon, whose limit is that of this process. The daemon keeps
# some for itself, and 256 pairs for the other rule.
MANY = min(10000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 2 - 400)


class Pulse:
    """Measures the latency of a flow: sends one byte to and fro all the time."""

    def __init__(self, talk):
        self.talk = talk

    def measure(self, seconds):
        """The round-trip times of <seconds>, sorted, in seconds."""
        found, end = [], time.monotonic() + seconds
        client, server = self.talk.client, self.talk.server
        for s in (client, server):
            s.settimeout(5)
        while time.monotonic() < end:
            begin = time.perf_counter()
            client.send(b"a")
            server.recv(1)
            server.send(b"b")
            client.recv(1)
            found.append(time.perf_counter() - begin)
        return sorted(found)


def open_listeners():
    """Backends that accept nothing: the kernel holds up to 4096 connections for each."""
    found = []
    for port in range(7950, 7954):
        s = socket.socket()
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        s.bind(("10.81.1.2", port))
        s.listen(4096)
        found.append(s)
    return found


def open_clients():
    found = []
    while len(found) < MANY:
        s = socket.create_connection(LISTEN, 20)
        s.send(b"x")
        found.append(s)
    return found


@pytest.fixture(params=[pytest.param(lanes.RELAY, marks=pytest.mark.long), lanes.SOCKMAP])
def crowd(request, net, daemon):
    """A daemon with MANY idle flows, and a second rule for a Pulse."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    rules = [rule("many", AT, [f"10.81.1.2:{7950 + i}" for i in range(4)],
                  acceleration=request.param, timeouts={"drain_ms": 1000, "connect_ms": 15000}),
             rule("pulse", "10.81.0.1:6958", ["10.81.1.2:7958"], acceleration="relay")]
    opened = []
    with daemon({"rules": rules}) as d:
        lanes.skip_without(request.param, d)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
            opened += net.call(BACKEND, open_listeners)
            opened += net.call(CLIENT, open_clients)
            wait_until(lambda: d.ctl("flows", "--carrier", request.param)["matched"] == MANY, 30,
                       lambda: [d.ctl("status"), d.ctl("flows", "--carrier", "relay")["flows"][:3]],
                       every=0.2)
            yield d
        finally:
            for s in opened:
                s.close()
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def cpu_of(d):
    """CPU seconds of the daemon and of all lbctl processes that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return machine.process_cpu(d.pid) + children.ru_utime + children.ru_stime


def cost_of_asking():
    """CPU seconds for as many getsockopt(TCP_INFO) calls as MANY flows have sockets."""
    with socket.create_server(("127.0.0.1", 0)) as listener, \
            socket.create_connection(listener.getsockname()) as s:
        begin = time.process_time()
        for _ in range(2 * MANY):
            s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 248)
        return time.process_time() - begin


@pytest.mark.skipif(SAN, reason="it measures time")
@pytest.mark.alone  # it measures latency, with 40000 sockets
def test_ten_thousand_flows_are_listed_without_delaying_traffic(crowd, net):
    d = crowd
    # Elapsed times depend on the load of the machine, so they are only printed. The test compares
    # the CPU time with that of asking the kernel for TCP_INFO of each socket.
    for name, options, most in (("100 oldest", (), 15), ("by rtt", ("--sort", "rtt"), 15),
                                ("all", ("--limit", "131072"), 60)):
        unit = cost_of_asking()
        times, before = [], cpu_of(d)
        for _ in range(5):
            begin = time.monotonic()
            assert d.lbctl("flows", *options).returncode == 0
            times.append(time.monotonic() - begin)
        cpu = (cpu_of(d) - before) / 5
        print(f"{name}: {cpu * 1e3:.0f} ms of a processor, {min(times) * 1e3:.0f} ms and more, "
              f"{cpu / unit:.1f} times that of TCP_INFO alone")
        assert cpu < most * unit, (name, cpu, unit, times)
    with Talk(net, ("10.81.0.1", 6958), ("10.81.1.2", 7958)) as talk:
        pulse = Pulse(talk)
        tries = []
        for _ in range(3):
            calm = pulse.measure(0.5)
            # Meanwhile, a client of the admin socket sends one request after the other.
            s = connect(d, 30)
            s.sendall(b"flows sort=rtt limit=1\n" * 40)
            busy = pulse.measure(1)
            s.close()
            tries.append(busy[len(busy) * 99 // 100])
            for name, beats in (("calm", calm), ("busy", busy)):
                print(f"{name}: {len(beats)} round trips, median "
                      f"{beats[len(beats) // 2] * 1e6:.0f} us, 99 % "
                      f"{beats[len(beats) * 99 // 100] * 1e6:.0f} us, longest "
                      f"{beats[-1] * 1e3:.1f} ms")
            if tries[-1] < 0.02:
                break
        assert min(tries) < 0.02, "listing flows delays the traffic of others"
    assert machine.process_rss(d.pid) < 1 << 30
