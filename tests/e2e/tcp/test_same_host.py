# SPDX-License-Identifier: MIT
"""
same_host_bypass: data between processes of one host skips TCP, which no program can notice. The
order is kept, memory is limited, half-close works, other connections are untouched, and nothing
stays attached after a kill.
"""
import contextlib
import fcntl
import os
import re
import select
import shutil
import signal
import socket
import struct
import termios
import threading

import pytest

from lbtest import bpf, machine, peer
from lbtest.daemon import rule
from lbtest.lane import RELAY, SETTLED, SOCKMAP, Lane, skip_without
from lbtest.net import BACKEND, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until

LIMIT = 16 << 20  # per flow
FAST = {"send": 1 << 30, "hold": 1, "quiet_ms": 1500, "expect": "any", "go": 1, "sndbuf": 65536}
NEVER = {"rx": "never", "expect": "any", "end": "keep", "rcvbuf": 65536}

# name: (listener, where clients connect, backend). Sockmap is what the rules ask for: the key wins.
RULES = {
    "v4": (("127.0.0.1", 5600), ("127.0.0.1", 5600), ("127.0.0.1", 5700)),
    "v6": (("::1", 5601), ("::1", 5601), ("::1", 5701)),
    "any4to6": (("0.0.0.0", 5602), (LB_ADDR[4], 5602), (LB_ADDR[6], 5702)),
    "any6to4": (("::", 5603), (LB_ADDR[6], 5603), (LB_ADDR[4], 5703)),
}
UNWATCHED = ("127.0.0.1", 5610), ("127.0.0.1", 5710)


def text(addr):
    return "[%s]:%d" % addr if ":" in addr[0] else "%s:%d" % addr


def bypassed_rule(name, word="always"):
    listen, _, backend = RULES[name]
    return rule(name, text(listen), [text(backend)], acceleration="sockmap", same_host_bypass=word)


def same_host(daemon, name, **labels):
    return daemon.metric(f"l4lb_same_host_{name}", **labels)


def counts(daemon):
    return {"/".join([name[len("l4lb_same_host_"):], *dict(labels).values()]): int(value)
            for (name, labels), value in daemon.metrics().items() if "_same_host_" in name}


def had_memory(daemon):
    """Whether TCP memory was sufficient. Otherwise messages rightly go through TCP."""
    return not same_host(daemon, "passes_total", reason="memory")


def attached():
    """Ids of the sock_ops programs at the root control group."""
    at = next(line.split()[1] for line in open("/proc/self/mounts") if " cgroup2 " in line)
    return set(re.findall(r"^(\d+)\s+\S*sock_ops", run("bpftool", "cgroup", "show", at).stdout,
                          re.M))


def attached_by(d):
    """The sock_ops programs of this daemon only: other daemons may run beside it."""
    return attached() & {str(number) for _kind, number in bpf.held(d.pid)}


@pytest.fixture(autouse=True)
def cgroup2_is_there():
    if not any(" cgroup2 " in line for line in open("/proc/self/mounts")):
        pytest.skip("no cgroup2 file system is mounted")


@pytest.fixture
def bypassing(daemon):
    plain = rule("plain", text(UNWATCHED[0]), [text(UNWATCHED[1])], acceleration="relay")
    with daemon({"rules": [plain, *map(bypassed_rule, RULES)]}) as d:
        yield d


def local_lane(daemon, folder, name):
    _, listen, backend = RULES[name]
    return Lane(daemon, folder, name, listen, backend, RELAY, (LB, LB))


@pytest.fixture(params=RULES)
def lane(request, bypassing, folder):
    return local_lane(bypassing, folder, request.param)


def assert_bypassed(exchange, share=0.0):
    """
    Every flow is logged as bypassed, and at least <share> of the bytes on both hops skipped TCP.
    """
    daemon = exchange.lane.daemon
    exchange.assert_identical()
    assert {f["why"] for f in exchange.log} == {"same_host"}, exchange.log[:3]
    hops = 2 * (exchange.client_report["sent"] + exchange.client_report["received"])
    if had_memory(daemon):
        assert same_host(daemon, "bytes_total") >= share * hops, (hops, str(counts(daemon)))


class EdgeTriggeredServer:
    """
    A server that reads as epoll(7) allows with EPOLLET, and as nginx does: after a read of less
    than it asked for, or when FIONREAD says 0, it reads no more until the next event.
    """
    PART = 8192

    def __init__(self, net, address, size):
        self.listener = net.call(LB, socket.create_server, address)
        self.listener.settimeout(5 * PATIENCE)
        self.got, self.size = 0, size
        self.thread = threading.Thread(target=self.serve)
        self.thread.start()

    def read(self, connection):
        while self.got < self.size:
            part = len(connection.recv(self.PART))
            self.got += part
            left = fcntl.ioctl(connection, termios.FIONREAD, struct.pack("i", 0))
            if part < self.PART or not struct.unpack("i", left)[0]:
                return

    def serve(self):
        with contextlib.suppress(TimeoutError), self.listener.accept()[0] as connection:
            with select.epoll() as events:
                events.register(connection, select.EPOLLIN | select.EPOLLET)
                while self.got < self.size and events.poll(3 * PATIENCE):
                    self.read(connection)
            if self.got == self.size:
                connection.sendall(b"all")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.thread.join()
        self.listener.close()


def test_uploads_reach_servers_that_use_edge_triggered_epoll(daemon, net):
    listen, backend = RULES["v4"][1:]
    upload = bytes(300000)
    with daemon({"rules": [bypassed_rule("v4", True)]}):
        for _ in range(5):
            with EdgeTriggeredServer(net, backend, len(upload)) as server:
                with net.call(LB, socket.create_connection, listen, 5) as client:
                    client.sendall(upload)
                    answer = client.recv(3)
            assert answer == b"all", f"{server.got} bytes of {len(upload)} were read"


NGINX = """
daemon off; master_process off; worker_processes 1; user root; pid {folder}/nginx.pid;
error_log {folder}/nginx-error.log; events {{ worker_connections 256; }}
http {{
  access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
  fastcgi_temp_path {folder}/fastcgi; uwsgi_temp_path {folder}/uwsgi;
  scgi_temp_path {folder}/scgi; client_max_body_size 10m; client_body_timeout 3s;
  server {{ listen {address}; root {folder}; location / {{ dav_methods PUT; }} }}
}}
"""


@pytest.fixture
def nginx(net, folder):
    if not shutil.which("nginx"):
        pytest.skip("nginx is not installed")
    backend = RULES["v4"][2]
    config = folder / "nginx.conf"
    config.write_text(NGINX.format(folder=folder, address=text(backend)))
    process = net.start(LB, "nginx", ["nginx", "-c", str(config)], folder)

    def listens():
        assert process.alive(), process.stderr
        with contextlib.suppress(OSError):
            net.call(LB, socket.create_connection, backend, 1).close()
            return True
    wait_until(listens, 5, "nginx listens")
    yield process
    process.kill()


def test_uploads_reach_nginx(daemon, net, nginx, folder):
    upload = folder / "upload"
    upload.write_bytes(os.urandom(300000))
    with daemon({"rules": [bypassed_rule("v4", True)]}):
        for i in range(5):
            run(*net.inside(LB), "curl", "-sSf", "--max-time", 3 * PATIENCE, "-T", upload,
                f"http://{text(RULES['v4'][1])}/{i}")
            assert (folder / str(i)).read_bytes() == upload.read_bytes()


def test_true_is_refused_on_kernels_that_hide_bytes_from_programs(daemon, folder):
    """Another rule, which says `always`, is still bypassed."""
    rules = [bypassed_rule("v4", True), bypassed_rule("v6")]
    with daemon({"rules": rules}) as d:
        if not d.count_log("same_host_bypass: true is not in service: this kernel hides"):
            pytest.skip("this kernel hides no bytes")
        assert d.count_log("use same_host_bypass: always") == 1, d.log
        options = {"send": 64 * 500, "recv": 64 * 500, "order": "pingpong", "chunk": 64}
        refused = local_lane(d, folder, "v4").run(options, options)
        refused.assert_identical("none")  # sockmap may carry the flow instead
        assert same_host(d, "sockets_total") == same_host(d, "redirects_total") == 0
        assert_bypassed(local_lane(d, folder, "v6").run(options, options), 0.9)


def test_a_refused_bypass_leaves_no_bpf_program_attached(daemon):
    with daemon({"rules": [bypassed_rule("v4", True)]}) as d:
        refused = d.count_log("same_host_bypass: true is not in service")
        assert same_host(d, "in_service") == (not refused)
        assert len(attached_by(d)) == (not refused)


def test_messages_skip_tcp_both_ways(lane):
    options = {"send": 64 * 2000, "recv": 64 * 2000, "order": "pingpong", "chunk": 64, "go": 1}
    assert_bypassed(lane.run(options, options, count=4), 0.9)


def test_streams_arrive_as_they_were_sent(lane):
    options = {"send": 16 << 20, "recv": 16 << 20, "patient": 1}
    assert_bypassed(lane.run(options, options, count=4))


@pytest.mark.parametrize("slow", [
    {"stall_every": 1 << 17, "stall_ms": 5},
    {"stall_every": 1 << 15, "stall_ms": 5, "rcvbuf": 16384},
    {"stall_every": 100000, "stall_ms": 20, "rx": "peek"},
], ids=["default", "small", "peek"])
@pytest.mark.parametrize("chunk", [100, 5000])
def test_order_is_kept_when_data_switches_between_bypass_and_tcp(lane, slow, chunk):
    # On loopback a receiver with such a small buffer may offer less than half of its earlier
    # window. TCP then sends one window per persist timer, 14 KB in 200 ms, through any proxy and
    # without one.
    size = 1 << 20 if "rcvbuf" in slow else 4 << 20
    options = {"send": size, "recv": size, "patient": 1, "chunk": chunk}
    assert_bypassed(lane.run({**options, **slow}, {**options, **slow}, count=2))
    if had_memory(lane.daemon):
        ways = [same_host(lane.daemon, "passes_total", reason=r) for r in ("full", "unread")]
        assert all([*ways, same_host(lane.daemon, "redirects_total")]), str(counts(lane.daemon))


def test_writes_too_large_for_the_receiver_go_through_tcp(lane):
    options = {"send": 4 << 20, "recv": 4 << 20, "patient": 1, "chunk": 300000, "rcvbuf": 16384}
    assert_bypassed(lane.run(options, options, count=2))
    assert same_host(lane.daemon, "passes_total", reason="full") or not had_memory(lane.daemon)


def test_an_answer_comes_after_the_client_closed_its_half(lane):
    assert_bypassed(lane.run({"order": "recv", "send": 50000, "recv": 1 << 20},
                             {"send": 1 << 20, "recv": 50000}))


def test_bypassed_data_can_be_read_long_after_the_sender_closed(lane):
    # The reader only begins when the writer and the daemon's connection to it have closed.
    late = {"order": "recv", "stall_every": 1, "stall_ms": 300, "recv": 20000}
    exchange = lane.run({"send": 20000, "order": "send", "end": "close"},
                        {**late, "stall_every": 10000})
    exchange.assert_identical()


@pytest.mark.parametrize("direction,chunk", [
    ("up", 32), ("down", 65536),
    *(pytest.param(*other, marks=pytest.mark.long) for other in (("up", 65536), ("down", 32)))])
@pytest.mark.alone  # measures the host's memory
def test_a_reader_that_never_reads_costs_bounded_memory(lane, direction, chunk):
    # Each 32-byte message wakes three processes, which takes time on a busy machine.
    fast = {**FAST, "chunk": chunk}
    server, client = (NEVER, fast) if direction == "up" else (fast, NEVER)
    before = machine.memory()
    with lane.open(server, client, count=2, deadline_ms=90000) as exchange:
        exchange.wait_holding(80)
        grown = {kind: n - before[kind] for kind, n in machine.memory().items()}
        exchange.release()
        exchange.finish()
    sender = exchange.client_report if direction == "up" else exchange.server_report
    assert sender["sends"] == {"timeout": 2}, (sender, str(counts(lane.daemon)))
    assert sender["sent"] < LIMIT * 2, f"{sender['sent'] / 2} bytes per flow"
    assert grown["slab"] < LIMIT * 2, grown  # kernel memory for messages, beyond their data
    assert same_host(lane.daemon, "redirects_total") > 0 or not had_memory(lane.daemon)


def test_a_reset_reaches_the_server_as_a_reset(lane):
    exchange = lane.run({"send": 1 << 20, "recv": 0, "end": "keep", "expect": "rst"},
                        {"rst_after": 4000, "end": "keep", "expect": "any"})
    exchange.assert_ends("reset_by_client")
    assert exchange.server_report["ends"] == {"rst": 1}, str(exchange.server_report)


def test_other_ports_of_the_host_are_not_bypassed(bypassing, folder):
    lane = Lane(bypassing, folder, "plain", *UNWATCHED, RELAY, (LB, LB))
    options = {"send": 1 << 20, "recv": 1 << 20, "patient": 1}
    exchange = lane.run(options, options, count=2)
    exchange.assert_identical()
    assert {f["why"] for f in exchange.log} == {"configured"}
    assert same_host(bypassing, "sockets_total") == 0


def test_flows_between_other_hosts_go_through_tcp(daemon, folder):
    address = (LB_ADDR[4], 5620), ("10.81.1.2", 5720)
    r = rule("far", text(address[0]), [text(address[1])], acceleration="relay",
             same_host_bypass="always")
    with daemon({"rules": [r]}) as d:
        lane = Lane(d, folder, "far", *address, RELAY, (CLIENT, BACKEND))
        options = {"send": 1 << 20, "recv": 1 << 20, "patient": 1}
        lane.run(options, options, count=2).assert_identical()
        assert same_host(d, "sockets_total") == 0


def test_the_same_port_in_another_network_namespace_is_not_bypassed(bypassing, folder):
    backend = RULES["v4"][2]
    options = {"host": backend[0], "port": backend[1], "send": 1 << 20, "recv": 1 << 20, "count": 1}
    server = peer.server(bypassing.net, folder, CLIENT, **options)
    client = peer.client(bypassing.net, folder, CLIENT, **options)
    assert client.result()["exit"] == server.result()["exit"] == 0
    assert same_host(bypassing, "sockets_total") == 0


def test_a_rule_that_shares_a_bypassed_backend_is_bypassed_on_that_hop(daemon, folder):
    listen, backend = ("127.0.0.1", 5630), RULES["v4"][2]
    sharing = rule("sharing", text(listen), [text(backend)], acceleration="sockmap")
    with daemon({"rules": [bypassed_rule("v4"), sharing]}) as d:
        lane = Lane(d, folder, "sharing", listen, backend, RELAY, (LB, LB))
        options = {"send": 64 * 500, "recv": 64 * 500, "order": "pingpong", "chunk": 64}
        assert_bypassed(lane.run(options, options), 0.4)  # only one of the two hops is bypassed


def test_a_retry_at_another_backend_may_use_sockmap(daemon, folder):
    listen, refuses, other = ("127.0.0.1", 5631), RULES["v4"][2], ("127.0.0.1", 5731)
    sharing = rule("sharing", text(listen), [text(refuses), text(other)], acceleration="sockmap")
    with daemon({"rules": [bypassed_rule("v4"), sharing]}) as d:
        skip_without(SOCKMAP, d)
        lane = Lane(d, folder, "sharing", listen, other, SOCKMAP, (LB, LB))
        options = {"send": 64 * 500, "recv": 64 * 500, "order": "pingpong", "chunk": 64}
        exchange = lane.run(options, options, count=2)
        exchange.assert_identical()
        assert "2" in {f["tries"] for f in exchange.log}


def test_the_bypass_is_off_by_default(daemon):
    with daemon({"rules": [rule("r", "127.0.0.1:5640", ["127.0.0.1:5740"])]}) as d:
        assert same_host(d, "in_service") == 0
        assert not any(o["name"].startswith("lb_same") for o in d.held.values())


def test_without_cgroup2_the_log_says_so_and_data_goes_through_tcp(daemon, folder):
    with daemon({"rules": [bypassed_rule("v4")]},
                wrap=["unshare", "-m", "sh", "-c",
                      "while read -r _ at kind _; do [ \"$kind\" != cgroup2 ] || umount \"$at\"; "
                      "done < /proc/self/mounts; exec \"$@\"", "sh"]) as d:
        assert d.count_log("same_host_bypass is not in service: no cgroup2") == 1, d.log
        lane = Lane(d, folder, "v4", *RULES["v4"][1:], SOCKMAP, (LB, LB))
        lane.run(send=1 << 20, recv=1 << 20, patient=1, **SETTLED).assert_identical()
        assert {f["why"] for f in lane.daemon.flows()} == {"none"}, "sockmap is free to go on"
        assert same_host(d, "in_service") == 0


def test_kill_9_leaves_no_bpf_program_attached(daemon):
    d = daemon({"rules": [bypassed_rule("v4")]}).start()
    own = attached_by(d)
    assert len(own) == 1
    os.kill(d.pid, signal.SIGKILL)
    d.process.wait(5)
    wait_until(lambda: not own & attached(), 5, "nothing is attached any more")
    d.kill()
    d.check_gone()


def test_bypassed_data_can_be_read_after_the_daemon_ended(daemon, folder):
    d = daemon({"rules": [bypassed_rule("v4")]}).start()
    lane = local_lane(d, folder, "v4")
    with lane.open({"send": 30000, "order": "send", "end": "close"},
                   {"recv": 30000, "order": "recv", "rx": "recv", "go": 1}) as exchange:
        exchange.server.result()
        d.wait_flows(1)
        redirected = same_host(d, "bytes_total")
        d.process.signal(signal.SIGTERM)
        assert d.process.wait(5) == 0
        exchange.client.process.signal(signal.SIGUSR1)
        report = exchange.client.result()
        assert redirected > 30000 and report["exit"] == 0, (redirected, report)
    d.forget()
    d.check_gone()
