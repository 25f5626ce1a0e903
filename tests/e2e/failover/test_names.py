# SPDX-License-Identifier: MIT
"""
Backends given as host names: addresses change while flows live, and no flow is interrupted. Name
servers fail in many ways, each address is checked once, and limits hold.
"""
import re
import shutil
import socket
import time
from pathlib import Path

import pytest

from lbtest import dns, lane as lanes, machine
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND, CLIENT, LB_ADDR
from lbtest.process import SAN, wait_until

LISTEN, BACK = 7240, 8240
ADDRS = [f"10.81.77.{i}" for i in range(1, 9)]
# Time from a DNS change until new flows follow: one TTL, and a margin for a busy machine.
SOON = dns.TTL + 5.0
LOOK_UP = 60  # s: timeout of a look-up that nothing may wait for
ALL = {"addresses": "all", "interval_ms": 1000, "family": "ipv4"}
FIRST = {"interval_ms": 1000, "family": "ipv4"}


@pytest.fixture
def server(net, folder):
    if not shutil.which("dnsmasq"):
        pytest.skip("dnsmasq is not installed")
    made = dns.Dnsmasq(net, folder)
    with dns.addresses(net, *ADDRS):
        yield made
    made.close()


def greets(conn, stop):
    """Sends its own address, then echoes."""
    conn.sendall(conn.getsockname()[0].encode() + b"\n")
    conn.settimeout(None)
    while True:
        got = conn.recv(65536)
        if not got:
            return
        conn.sendall(got)


@pytest.fixture
def echo(net, server):
    made = Backend(net, BACK, greets, "0.0.0.0")
    yield made
    made.close()


def config(resolve, names=("a",), **keys):
    return {"graft": {"max_flows": 256},
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{n}.test:{BACK}" for n in names],
                           resolve=resolve, **keys)]}


class Flow:
    """A client's connection; .at is the address that serves it."""

    def __init__(self, net):
        self.socket = net.connect(LB_ADDR[4], LISTEN)
        self.at = self.read_line()

    def read_line(self):
        got = b""
        while not got.endswith(b"\n"):
            more = self.socket.recv(1)
            assert more, "closed without an answer"
            got += more
        return got.decode().strip()

    def exchange(self, size=20000):
        data = bytes(i * 7 & 0xff for i in range(size))
        self.socket.sendall(data)
        got = b""
        while len(got) < size:
            more = self.socket.recv(65536)
            assert more, "the flow was cut"
            got += more
        assert got == data

    def end(self):
        self.socket.shutdown(socket.SHUT_WR)
        assert self.socket.recv(1) == b""
        self.socket.close()


def served_by(net):
    """Opens and closes a flow. Returns the address that served it."""
    flow = Flow(net)
    flow.end()
    return flow.at


def are_serving(net, addrs, count=24):
    return {served_by(net) for _ in range(count)} == set(addrs)


def follow(net, server, addrs, **names):
    """Changes the name's addresses; soon new flows go to these addresses only."""
    server.set(**(names or {"a": addrs}))
    wait_until(lambda: are_serving(net, addrs), SOON, f"new flows go to {addrs}", every=0.2)


# --- changes of address ---------------------------------------------------------------------------


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_new_flows_follow_the_name_and_old_ones_live_on(daemon, net, folder, server, echo, carrier):
    server.set(a=ADDRS[:2])
    d = daemon(config(ALL, acceleration=carrier), wrap=dns.wrap(folder)).start()
    lanes.skip_without(carrier, d)
    flows = [Flow(net) for _ in range(4)]
    assert {f.at for f in flows} == set(ADDRS[:2])
    for f in flows:
        f.exchange()
    if carrier == "graft":
        wait_until(lambda: d.grafted() == 4, 5, "all are grafted")
    if carrier == "sockmap":
        wait_until(lambda: d.promoted() == 4, 5, "all are in the map")
    follow(net, server, ADDRS[2:4])
    follow(net, server, ADDRS[4:5])
    # A flow that ends while it becomes a graft is logged up to two seconds later.
    wait_until(lambda: d.metric("l4lb_backend_active_connections", backend=f"a.test:{BACK}") == 4,
               5, "the old ones are left")
    for f in flows:
        f.exchange()
        f.end()
    wait_until(lambda: len([f for f in d.flows("r") if int(f["up"]) == 40000]) == 4, 5, "lines")
    ended = [f for f in d.flows("r") if int(f["up"]) == 40000]
    assert {(f["reason"], f["carrier"], f["backend"]) for f in ended} == {
        ("done", carrier, f"a.test:{BACK}")}, ended
    wait_until(lambda: d.metric("l4lb_backend_active_connections") == 0, 3, "none is left")
    d.stop()


def test_an_address_is_kept_while_the_name_still_has_it(daemon, net, folder, server, echo):
    server.set(a=ADDRS[:1])
    d = daemon(config(FIRST), wrap=dns.wrap(folder)).start()
    assert served_by(net) == ADDRS[0]
    server.set(a=ADDRS[:4])
    before = server.queries()
    wait_until(lambda: server.queries() >= before + 4, 20, "four look-ups more")
    assert are_serving(net, ADDRS[:1])
    assert d.count_log("stands for") == 0
    server.set(a=ADDRS[4:5])
    wait_until(lambda: are_serving(net, ADDRS[4:5]), SOON, "the next one")
    told = rf"backend a\.test:{BACK} stands for {ADDRS[4]}:{BACK} now"
    wait_until(lambda: d.count_log(told) == 1, 5, lambda: d.log)
    d.stop()


def test_a_name_server_that_rotates_answers_changes_nothing(daemon, net, folder, server, echo):
    server.set(a=ADDRS[:4])
    d = daemon(config(ALL, acceleration="relay"), wrap=dns.wrap(folder)).start()
    before = server.queries()
    wait_until(lambda: server.queries() >= before + 4, 20, "four look-ups more")
    assert are_serving(net, ADDRS[:4])
    assert d.count_log("stands for") == 0
    assert d.metric("l4lb_backend_addresses") == 4
    d.stop()


def test_names_in_the_hosts_file_are_followed(daemon, net, folder, server, echo):
    wrap = dns.wrap(folder)
    hosts = folder / "hosts"
    hosts.write_text(f"127.0.0.1 localhost\n{ADDRS[0]} a.test\n")
    d = daemon(config({**FIRST, "interval_ms": 1000}, acceleration="relay"), wrap=wrap).start()
    assert served_by(net) == ADDRS[0]
    # Written in place: the bind mount refers to this inode, not to the file's name.
    hosts.write_text(f"127.0.0.1 localhost\n{ADDRS[1]} a.test\n")
    wait_until(lambda: are_serving(net, ADDRS[1:2]), SOON, "the other one", every=0.2)
    d.stop()


def test_a_reload_looks_up_unchanged_names(daemon, net, folder, server, echo):
    wrap = dns.wrap(folder)
    (folder / "hosts").write_text(f"{ADDRS[0]} a.test\n")
    with daemon(config({**FIRST, "interval_ms": 3600000}, acceleration="relay"), wrap=wrap) as d:
        (folder / "hosts").write_text(f"{ADDRS[1]} a.test\n")
        d.ctl("reload")
        wait_until(lambda: are_serving(net, ADDRS[1:2]), SOON, "the other one", every=0.2)


def test_a_grafted_flow_to_a_removed_address_survives_a_kill_of_the_daemon(daemon, net, folder,
                                                                           server, echo):
    server.set(a=ADDRS[:1])
    d = daemon(config(ALL, acceleration="graft"), wrap=dns.wrap(folder)).start()
    lanes.skip_without("graft", d)
    old = Flow(net)
    old.exchange()
    wait_until(lambda: d.grafted() == 1, 5, "it is grafted")
    follow(net, server, ADDRS[1:2])
    # Wait until the daemon has handed the flow over to the kernel completely.
    wait_until(lambda: (d.metric("l4lb_active_connections"), d.grafted()) == (1, 1), 5,
               "the others have ended")
    wait_until(d.admin_socket.with_suffix(".state").exists, 20, "the lost address is saved")
    d.crash()
    d.start()
    assert d.count_log(r"adopted 1 flow of an earlier run") == 1, d.log
    # The flow counts for its rule and for the name that has lost its address, as before.
    assert d.metric("l4lb_active_connections") == 1
    assert d.metric("l4lb_backend_active_connections") == 1
    assert "drains: 1 flow" in d.lbctl("remove", "r", f"a.test:{BACK}", "--wait", "0").stderr
    d.ctl("set", f"a.test:{BACK}=ready")
    assert not d.ctl("changes")["overrides"]
    # When its address returns, new flows must not reuse the ports of old ones.
    follow(net, server, ADDRS[:1])
    for _ in range(20):
        Flow(net).end()
    old.exchange()
    old.end()
    found = wait_until(lambda: [f for f in d.flows("r") if int(f["up"]) == 40000], 5, "its line")
    assert [(f["reason"], f["carrier"], f["backend"], f["server"]) for f in found] == [
        ("done", "graft", f"a.test:{BACK}", f"{ADDRS[0]}:{BACK}")]
    d.stop()


# --- name servers that fail -----------------------------------------------------------------------


@pytest.mark.parametrize("kind", dns.BAD)
def test_a_bad_name_server_does_not_disturb_clients(daemon, net, folder, server, echo, kind):
    server.set(a=ADDRS[:2])
    d = daemon(config({**ALL, "timeout_ms": 1000}, acceleration="relay"),
               wrap=dns.wrap(folder)).start()
    old = Flow(net)
    server.close()
    bad = dns.BadServer(net, dns.BAD[kind])
    try:
        wait_until(lambda: d.count_log("cannot be looked up") and bad.asked > 4, 25,
                   lambda: f"it has noticed: asked {bad.asked}\n{d.log[-1500:]}")
        assert are_serving(net, ADDRS[:2])
        old.exchange()
        d.check_quiet()
    finally:
        bad.close()
    assert d.count_log(r"cannot be looked up: .+; it stays as it was") == 1, d.log
    assert d.metric("l4lb_backend_lookup_failures_total") >= 1
    server.start()
    server.set(a=ADDRS[2:4])
    wait_until(lambda: are_serving(net, ADDRS[2:4]), 6 + SOON, "it has recovered", every=0.2)
    assert d.count_log("can be looked up again") == 1
    assert d.count_log("cannot be looked up") == 1
    old.exchange()
    old.end()
    d.stop()


def test_the_daemon_stops_at_once_while_a_look_up_hangs(daemon, net, folder, server, echo):
    server.set(a=ADDRS[:2])
    d = daemon(config({**ALL, "timeout_ms": LOOK_UP * 1000}), wrap=dns.wrap(folder)).start()
    server.close()
    bad = dns.BadServer(net, dns.BAD["silent"])
    try:
        wait_until(lambda: bad.asked, 30, "it asks")
        d.stop(seconds=LOOK_UP / 3)
    finally:
        bad.close()


def test_a_start_that_waits_for_a_look_up_can_be_stopped(daemon, net, folder, server):
    server.close()
    bad = dns.BadServer(net, dns.BAD["silent"])
    try:
        d = daemon(config({**ALL, "timeout_ms": LOOK_UP * 1000}), wrap=dns.wrap(folder)).spawn()
        wait_until(lambda: bad.asked, 30, "it asks")
        d.process.signal(15)
        assert d.process.wait(LOOK_UP / 3) == 3
        d.forget()
    finally:
        bad.close()


def test_a_name_without_an_address_is_a_clear_error(daemon, net, folder, server):
    d = daemon(config(ALL, names=("nobody",)), wrap=dns.wrap(folder)).spawn()
    assert d.process.wait(10) == 3
    d.forget()
    assert d.count_log(rf"rule r: backend nobody\.test:{BACK}: no address for this name: \w+") == 1
    assert len(re.findall(r"nobody", d.log)) == 1


def test_an_optional_name_may_get_its_address_after_the_start(daemon, net, folder, server, echo):
    server.set(a=ADDRS[:1])
    resolve = {**FIRST, "required": False}
    d = daemon(config(resolve, names=("a", "b")), wrap=dns.wrap(folder)).start()
    assert are_serving(net, ADDRS[:1])
    assert d.metric("l4lb_backend_health_status", backend=f"b.test:{BACK}") == 0
    server.set(b=ADDRS[1:2])
    wait_until(lambda: are_serving(net, ADDRS[:2]), 5 + SOON, "both", every=0.2)
    d.stop()


# --- health checks and limits of changing addresses -----------------------------------------------


def test_each_current_address_is_checked_exactly_once_per_interval(daemon, net, folder, server):
    interval = 200
    check = {"interval_ms": interval, "timeout_ms": 3000, "rise": 1, "fall": 2, "send": "count me"}
    each = {addr: Backend(net, BACK, greets, addr) for addr in ADDRS[:4]}
    try:
        server.set(a=ADDRS[:2])
        d = daemon(config(ALL, health_check=check, acceleration="relay"),
                   wrap=dns.wrap(folder)).start()

        def settle(addrs):
            server.set(a=addrs)
            wait_until(lambda: d.metric("l4lb_backend_addresses") == len(addrs), SOON, "it changed")

        # Add and remove the addresses repeatedly, so that any leaked check would show.
        for _ in range(3):
            settle(ADDRS[:4])
            settle(ADDRS[1:2])
        settle(ADDRS[1:4])
        time.sleep(1)
        begin = time.monotonic()
        before = {addr: b.connections for addr, b in each.items()}
        wait_until(lambda: all(each[a].connections >= before[a] + 15 for a in ADDRS[1:4]), 10,
                   "15 checks of each address")
        checks = {addr: b.connections - before[addr] for addr, b in each.items()}
        assert checks[ADDRS[0]] == 0, checks
        # Two checks may have waited in the backend's backlog at the beginning.
        assert max(checks.values()) <= (time.monotonic() - begin) * 1000 / interval * 1.2 + 2
        # Each address has its own health status.
        each[ADDRS[2]].close()
        wait_status(d, 2, 3)
        told = rf"backend a\.test:{BACK} \({ADDRS[2]}:{BACK}\) is down"
        wait_until(lambda: d.count_log(told) == 1, 5, lambda: d.log)
        d.stop()
    finally:
        for b in each.values():
            b.close()


def test_limits_hold_for_an_address_that_is_removed_and_returns(daemon, net, folder, server, echo):
    server.set(a=ADDRS[:1])
    d = daemon(config(FIRST, backend_connection_limit=2), wrap=dns.wrap(folder)).start()
    old = [Flow(net), Flow(net)]
    server.set(a=ADDRS[1:2])
    wait_until(lambda: d.count_log(f"stands for {ADDRS[1]}"), SOON, "it is elsewhere")
    Flow(net).end()
    server.set(a=ADDRS[:1])
    wait_until(lambda: d.count_log(f"stands for {ADDRS[0]}"), SOON, "it is back")
    with pytest.raises(ConnectionResetError):
        net.connect(LB_ADDR[4], LISTEN).recv(1)
    wait_until(lambda: any(f["reason"] == "backend_limit" for f in d.flows("r")), 5, "its line")
    old[0].end()
    wait_until(lambda: d.metric("l4lb_backend_active_connections") == 1, 3, "it has ended")
    assert served_by(net) == ADDRS[0]
    old[1].end()
    d.stop()


# --- many changes under load ----------------------------------------------------------------------

# Each name is looked up at most once a second, so many names are needed for a hundred changes.
CHANGES, NAMES = 100, 40
NGINX = """
daemon off; master_process off; worker_processes 1; pid {folder}/nginx.pid;
error_log /dev/null; events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 1000000; client_body_temp_path {folder};
  proxy_temp_path {folder}; fastcgi_temp_path {folder}; uwsgi_temp_path {folder};
  scgi_temp_path {folder};
  server {{ listen {port} backlog=4096; location / {{ return 200 "well\\n"; }} }}
}}
"""


def threads(pid):
    return len(list(Path(f"/proc/{pid}/task").iterdir()))


def wrk(net, folder, name, *options):
    return net.start(CLIENT, name, ["wrk", "-t1", "-c8", "-d120s", "--timeout", "10s", *options,
                                    f"http://{LB_ADDR[4]}:{LISTEN}/"], folder)


def test_a_hundred_changes_under_load_leak_nothing_and_fail_no_request(daemon, net, folder, server):
    if not (shutil.which("nginx") and shutil.which("wrk")):
        pytest.skip("nginx or wrk is not installed")
    (folder / "nginx.conf").write_text(NGINX.format(folder=folder, port=BACK))
    nginx = net.start(BACKEND, "nginx", ["nginx", "-c", str(folder / "nginx.conf")], folder)
    names = [f"n{i}" for i in range(NAMES)]
    server.set(**{n: [ADDRS[i % 8]] for i, n in enumerate(names)})
    check = {"enabled": True, "interval_ms": 500, "timeout_ms": 5000}
    d = daemon(config(ALL, names=names, health_check=check,
                      passive_health={"enabled": True}), wrap=dns.wrap(folder)).start()
    wait_status(d, NAMES, 10)
    loads = [wrk(net, folder, "kept"), wrk(net, folder, "closing", "-H", "Connection: close")]
    time.sleep(2)

    def changes():
        return d.count_log("stands for")
    at_begin = None
    turn = 0
    while changes() < CHANGES:
        turn += 1
        # One or two addresses, always different from the previous ones.
        server.set(**{n: [ADDRS[(i + turn + k) % 8] for k in range(1 + (i + turn) % 2)]
                      for i, n in enumerate(names)})
        time.sleep(1.1)
        if at_begin is None and changes() >= CHANGES // 4:
            at_begin = (machine.process_fds(d.pid)["other"], d.rss_without_log(), threads(d.pid))
        assert turn < 60, f"{changes()} changes\n{d.log[-2000:]}"
    for load in loads:
        load.signal(2)  # SIGINT: wrk prints its totals
        assert load.wait(15) == 0
        assert "Socket errors" not in load.stdout, load.stdout
        assert "Non-2xx" not in load.stdout, load.stdout
        assert int(re.search(r"(\d+) requests in", load.stdout).group(1)) > 1000, load.stdout
    wait_until(lambda: machine.process_fds(d.pid)["other"] <= at_begin[0], 3, "descriptors")
    assert threads(d.pid) == at_begin[2]
    if not SAN:
        assert d.rss_without_log() < at_begin[1] + (4 << 20)
    # The metrics have one row for each name, whatever addresses it had.
    rows = [labels for (name, labels), _ in d.metrics().items()
            if name == "l4lb_backend_connections_total"]
    assert len(rows) == NAMES
    ends = {f["reason"] for f in d.flows("r")}
    assert ends <= {"done", "reset_by_client"}, ends
    nginx.kill()
    d.stop()
