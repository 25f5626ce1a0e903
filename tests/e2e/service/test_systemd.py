# SPDX-License-Identifier: MIT
"""
systemd's service protocol: notifications, a watchdog over all workers, passed listeners, the
supervisor, and listeners that systemd keeps.
"""
import contextlib
import ctypes
import http.client
import os
import re
import select
import signal
import socket
import sys
import threading
import time
from pathlib import Path

import pytest

from lbtest import bpf, lane as lanes, reloading, takeover
from lbtest.acceptor import Acceptor
from lbtest.activation import HAND_IN, hand_in
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, CLIENT, LB
from lbtest.process import run, wait_until
from lbtest.shipped import flow_on_nat
from lbtest.talk import Talk

LISTEN, BACK = ("10.81.0.1", 6870), ("10.81.1.2", 7870)


def config(**keys):
    return {"rules": [rule("r", "%s:%d" % LISTEN, ["%s:%d" % BACK], acceleration="relay")],
            "workers": 2, **keys}


class Manager:
    """Stands for systemd: receives what the daemon sends to NOTIFY_SOCKET."""

    def __init__(self, folder):
        self.path = folder / "notify"
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.socket.bind(str(self.path))
        self.heard = []  # (when, {name: value})

    def listen(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                text = self.socket.recv(4096).decode()
                self.heard.append((time.monotonic(), dict(x.split("=", 1)
                                                          for x in text.splitlines())))
        return self.heard

    def wait_for(self, key, skip=0):
        def found():
            return next((m for _, m in self.listen()[skip:] if key in m), None)
        return wait_until(found, 5, f"{key} is heard: {self.heard[skip:]}")

    def pings(self):
        return sum("WATCHDOG" in m for _, m in self.listen())

    def env(self, **more):
        return ["env", f"NOTIFY_SOCKET={self.path}", *(f"{k}={v}" for k, v in more.items())]


@pytest.fixture
def manager(folder):
    m = Manager(folder)
    yield m
    m.socket.close()


def test_the_manager_is_told_of_start_reload_and_stop(net, daemon, manager):
    with daemon(config(), wrap=manager.env()) as d:
        assert manager.wait_for("READY") == {"READY": "1", "STATUS": "serving, configuration 1"}
        for changed, status in ((config(log={"level": "debug"}), "serving, configuration 2"),
                                ({"rules": 7}, "serving, configuration 2; the last reload was "
                                               "refused")):
            skip, begun = len(manager.listen()), time.clock_gettime_ns(time.CLOCK_MONOTONIC)
            d.configure(changed)
            d.process.signal(signal.SIGHUP)
            ready = manager.wait_for("READY", skip)
            begin = manager.heard[skip][1]
            assert begin["RELOADING"] == "1" and ready["STATUS"] == status, ready
            # systemd compares this time with that of its signal to recognise the answer.
            assert begun <= int(begin["MONOTONIC_USEC"]) * 1000 <= \
                time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        skip = len(manager.listen())
        with Talk(net, LISTEN, BACK) as talk:
            d.process.signal(signal.SIGTERM)
            told = manager.wait_for("STOPPING", skip)
            assert told["STATUS"] == "draining: 1 flow" and \
                int(told["EXTEND_TIMEOUT_USEC"]) > 1000000, told
            talk.finish()
        assert d.process.wait(5) == 0
        d.forget()
    assert "WATCHDOG" not in {key for _, m in manager.listen() for key in m}


@contextlib.contextmanager
def held_thread(tid):
    """Suspends one thread of a process."""
    libc = ctypes.CDLL(None, use_errno=True)
    attach, detach = 16, 17
    assert libc.ptrace(attach, tid, None, None) == 0, os.strerror(ctypes.get_errno())
    os.waitpid(tid, 0x40000000)  # __WALL
    try:
        yield
    finally:
        assert libc.ptrace(detach, tid, None, None) == 0, os.strerror(ctypes.get_errno())


def worker_tid(pid, name):
    return next(int(t.name) for t in Path(f"/proc/{pid}/task").iterdir()
                if (t / "comm").read_text().strip() == name)


def test_the_watchdog_gets_no_ping_while_a_worker_hangs(net, daemon, manager):
    with daemon(config(), wrap=manager.env(WATCHDOG_USEC=4000000)) as d:
        wait_until(lambda: manager.pings() >= 2, 10, "it says that it is alive")
        with held_thread(worker_tid(d.pid, "worker-1")):
            wait_until(lambda: d.count_log("a worker has not responded"), 10, "it has noticed")
            silent = manager.pings()
            time.sleep(2.5)
            assert manager.pings() == silent
            assert d.count_log("a worker has not responded") == 1
        wait_until(lambda: manager.pings() >= silent + 2, 10, "it says so again")
        with Talk(net, LISTEN, BACK) as talk:
            talk.exchange()
            talk.finish()


def test_the_watchdog_gets_pings_during_a_long_reload(daemon, manager, folder):
    own, many = Authority(folder).issue("app.example"), folder / "many"
    text = own.cert.read_text() + own.key.read_text()
    many.mkdir()
    for i in range(2000):
        (many / f"{i}.pem").write_text(f"number {i}\n{text}")
    with daemon(config(), wrap=manager.env(WATCHDOG_USEC=100000)) as d:
        new = config()
        new["rules"][0]["tls"] = {"cert": str(many)}
        d.configure(new)
        manager.wait_for("READY")
        skip = len(manager.listen())
        d.process.signal(signal.SIGHUP)
        wait_until(lambda: any("READY" in m for _, m in manager.listen()[skip:]), 60, "its end")
        words = " ".join(key for _, m in manager.heard[skip:] for key in m)
        assert words.partition("RELOADING")[2].partition("READY")[0].count("WATCHDOG") >= 2
        assert d.count_log("is in force") == 1


def healthz(net, d):
    def fetch():
        connection = http.client.HTTPConnection(*d.metrics_addr, timeout=5)
        connection.request("GET", "/healthz")
        return connection.getresponse().status
    return net.call(LB, fetch)


def test_healthz_reports_a_hanging_worker(net, daemon):
    with daemon(config()) as d:
        assert healthz(net, d) == 200
        with held_thread(worker_tid(d.pid, "worker-1")):
            begin = time.monotonic()
            wait_until(lambda: healthz(net, d) == 503, 20, "it is not well", every=1)
            assert time.monotonic() - begin > 9
        wait_until(lambda: healthz(net, d) == 200, 5, "it is well again")


def listeners(net):
    found = run(*net.inside(LB), "ss", "-Hltn", f"sport = :{LISTEN[1]}").stdout
    return len(found.splitlines())


def test_listeners_from_systemd_are_used_and_unknown_ones_are_logged(net, daemon):
    with daemon(config(), wrap=hand_in("web=tcp,%s,%d" % LISTEN, "gone=tcp,10.81.0.1,6871",
                                       "dns=udp,10.81.0.1,6872")) as d:
        assert d.count_log(rf"rule r: the listener at 10.81.0.1:{LISTEN[1]} was handed in") == 1
        assert d.count_log("listener gone, handed in at 10.81.0.1:6871: .*closed") == 1
        assert d.count_log("UDP listener dns, handed in at .*closed") == 1
        # Each worker has a listener and accepts clients; the first one uses the passed listener.
        assert listeners(net) == 2
        for _ in range(12):
            with Talk(net, LISTEN, BACK) as talk:
                talk.exchange(1000)
                talk.finish()
        with pytest.raises(ConnectionRefusedError):
            net.connect("10.81.0.1", 6871, seconds=1).close()


def test_listeners_from_systemd_serve_a_rule_with_several_addresses(net, daemon):
    others = [("10.81.0.1", port) for port in (6873, 6874)]
    several = config()
    several["rules"][0]["listen"] = ["%s:%d" % LISTEN, "10.81.0.1:6873-6874"]
    with daemon(several, wrap=hand_in("web=tcp,%s,%d" % LISTEN, "b=tcp,10.81.0.1,6874")) as d:
        assert d.count_log("was handed in") == 2
        assert d.count_log("the listener at 10.81.0.1:6874 was handed in") == 1
        for place in (LISTEN, *others):
            with Talk(net, place, BACK) as talk:
                talk.exchange(1000)
                talk.finish()


def test_a_client_that_came_before_the_start_is_served(net, folder, daemon):
    """Its connection waits in the backlog of the listener that systemd passes to the daemon."""
    script = HAND_IN.replace('os.execv(', 'open(os.environ["LATER"]).read(); os.execv(')
    fifo = folder / "later"
    os.mkfifo(fifo)
    wrap = ["env", f"LATER={fifo}", sys.executable, "-c", script, "1", "web=tcp,%s,%d" % LISTEN]
    d = daemon(config(), wrap=wrap).spawn()
    try:
        wait_until(lambda: listeners(net) == 1, 5, "the listener is open")
        backend = net.call(BACKEND, socket.create_server, BACK)
        with backend, net.connect(*LISTEN, seconds=5) as client:
            client.sendall(b"early")
            fifo.write_text("")
            backend.settimeout(10)
            server = backend.accept()[0]
            with server:
                assert server.recv(5) == b"early"
        d.wait_ready()
        d.held = {}
        d.stop()
    finally:
        d.kill()


def test_a_listener_that_would_take_ipv4_at_an_ipv6_address_is_refused(net, daemon):
    rules = [rule("r", f"[::]:{LISTEN[1]}", ["%s:%d" % BACK], acceleration="relay")]
    d = daemon({"rules": rules}, wrap=hand_in("web=tcp,::,%d" % LISTEN[1])).spawn()
    assert d.process.wait(60) == 3, d.log
    assert "BindIPv6Only=ipv6-only" in d.log, d.log
    d.forget()
    with daemon({"rules": rules}, wrap=hand_in("web=v6only,::,%d" % LISTEN[1])) as d:
        assert re.search(r"the listener at \[::\]:\d+ was handed in", d.log)


# Executes the daemon with the descriptors that the Store has, as systemd does.
_RESTORE = """
import fcntl, os, socket, sys
s = socket.socket(socket.AF_UNIX)
s.connect(sys.argv[1])
names, fds, _, _ = socket.recv_fds(s, 4096, 250)
s.close()
high = [fcntl.fcntl(fd, fcntl.F_DUPFD, 300) for fd in fds]
for n, fd in enumerate(high):
    os.dup2(fd, 3 + n)
os.closerange(3 + len(fds), 600)
if fds:
    os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(fds)),
                      LISTEN_FDNAMES=names.decode())
os.execv(sys.argv[2], sys.argv[2:])
"""


class Store(Manager):
    """A Manager that also keeps descriptors (FileDescriptorStoreMax=) until they are removed."""

    def __init__(self, folder):
        super().__init__(folder)
        self.runtime = folder / "run"
        self.runtime.mkdir()
        self.kept = []  # (name, descriptor)
        self.before_removal = []  # functions to call once
        self.lock, self.over = threading.Lock(), threading.Event()
        self.thread = threading.Thread(target=self._keep_listening)
        self.thread.start()
        self.store_path = str(folder / "store")
        self.server = Acceptor(socket.create_server(self.store_path, family=socket.AF_UNIX),
                               self._hand_back)

    def _keep_listening(self):
        """The daemon waits for the answer to BARRIER=1."""
        while not self.over.is_set():
            select.select([self.socket], [], [], 0.1)
            self.listen()

    def _hand_back(self, conn, _):
        self.listen()
        names = ":".join(name for name, _ in self.kept)
        socket.send_fds(conn, [names.encode() or b"-"], [fd for _, fd in self.kept])

    def listen(self):
        with self.lock, contextlib.suppress(BlockingIOError):
            while True:
                text, fds, _, _ = socket.recv_fds(self.socket, 4096, 250)
                said = dict(x.split("=", 1) for x in text.decode().splitlines())
                self.heard.append((time.monotonic(), said))
                for fd in fds:
                    if "FDSTORE" in said and not any(os.path.sameopenfile(fd, kept)
                                                     for _, kept in self.kept):
                        self.kept.append((said["FDNAME"], fd))
                    else:
                        os.close(fd)
                if "FDSTOREREMOVE" in said:
                    while self.before_removal:
                        self.before_removal.pop()()
                    self.drop(said["FDNAME"])
        return self.heard

    def drop(self, name=None):
        for kept in [k for k in self.kept if name in (None, k[0])]:
            os.close(kept[1])
            self.kept.remove(kept)

    def wrap(self):
        return [*self.env(RUNTIME_DIRECTORY=self.runtime), sys.executable, "-c", _RESTORE,
                self.store_path]

    def start(self, d):
        """Starts <d>. Its process is the supervisor, and its pid that of the daemon."""
        skip = len(self.listen())
        d.start()
        self.wait_for("READY", skip)
        d.pid = d.ctl("status")["pid"]
        d.held = bpf.held(d.pid)
        assert d.pid != d.process.pid
        return d

    def announce_restart(self):
        """What ExecStop= of the unit does when systemd restarts the service."""
        (self.runtime / "restart").mkdir()


@pytest.fixture
def store(folder):
    s = Store(folder)
    yield s
    s.over.set()
    s.thread.join()
    s.listen()
    s.drop()
    s.server.stop_listening()
    s.socket.close()


class Clients:
    """Clients that connect all the time, each with a message that the backend returns."""

    def __init__(self, net, threads=4):
        self.net, self.served, self.failed, self.ended = net, 0, [], False
        self.threads = [threading.Thread(target=self._run) for _ in range(threads)]
        for t in self.threads:
            t.start()

    def _run(self):
        while not self.ended:
            time.sleep(0.002)
            try:
                with self.net.connect(*LISTEN, seconds=20) as c:
                    c.sendall(b"hello")
                    assert c.recv(5) == b"hello"
                    self.served += 1
            except (OSError, AssertionError) as e:
                self.failed.append(repr(e))

    def wait_served(self, more):
        before = self.served
        wait_until(lambda: self.served > before + more, 10, "clients are served")

    def end(self):
        self.ended = True
        for t in self.threads:
            t.join()


def echo(conn, stop):
    while data := conn.recv(1000):
        conn.sendall(data)


def stop_but_for_listeners(d):
    """
    Stops <d> while systemd holds its listeners. Their socket filter lives as long as they do, so
    this returns the BPF objects for a later check.
    """
    d.process.signal(signal.SIGTERM)
    d.wait_stopped()
    assert not d.pins()
    return d.held


def test_a_restart_with_a_drain_refuses_nobody(net, daemon, store):
    """Also with fewer workers, with more, and with a rule that is gone."""
    gone = rule("gone", "10.81.0.1:6873", ["%s:%d" % BACK])
    first = config(workers=3)
    first["rules"].append(gone)
    backend = Backend(net, BACK[1], echo)
    d = store.start(daemon(first, wrap=store.wrap()))
    clients, earlier = Clients(net), {}
    try:
        for workers in (1, 2, 2):
            clients.wait_served(50)
            store.announce_restart()
            earlier |= stop_but_for_listeners(d)
            # Nobody accepts, and nobody is refused.
            assert listeners(net) and store.listen() and store.kept
            time.sleep(0.3)
            d.configure(config(workers=workers))
            store.start(d)
        clients.wait_served(50)
    finally:
        clients.end()
    assert not clients.failed, (clients.failed[:5], len(clients.failed), clients.served)
    with pytest.raises(ConnectionRefusedError):
        net.connect("10.81.0.1", 6873, seconds=1).close()
    skip = len(store.listen())
    d.held |= earlier
    d.stop()
    # A stop is no restart: nothing listens any more.
    assert not any("FDSTORE" in m for _, m in store.listen()[skip:]) and not listeners(net)
    assert not store.kept
    backend.close()


def ports(net):
    """The ports of our rules at which some socket is, of TCP or UDP."""
    found = run(*net.inside(LB), "ss", "-Hltun", "src", LISTEN[0]).stdout
    return {int(port) for port in re.findall(r"10\.81\.0\.1:(68\d\d)", found)}


def with_more(*more, **keys):
    """The rule at LISTEN, and one for each (port, protocol)."""
    both = config(**keys)
    both["rules"] += [rule(f"r{port}", f"{LISTEN[0]}:{port}", ["%s:%d" % BACK], protocol=protocol,
                           acceleration="relay") for port, protocol in more]
    return both


def test_the_store_follows_reloads_and_upgrades_and_outlasts_a_crash(net, daemon, store):
    d = store.start(daemon(with_more((6871, "tcp"), (6872, "udp")), wrap=store.wrap()))
    d.configure(with_more((6873, "tcp"), (6874, "udp")))
    d.ctl("reload")
    assert ports(net) == {6870, 6873, 6874}

    d.configure(with_more((6874, "udp"), (6875, "tcp"), workers=3))
    d.pid = d.ctl("upgrade")["pid"]
    wait_until(lambda: any(m.get("STATUS") == "serving, configuration 3"
                           for _, m in store.listen()), 10, "the new daemon is ready")
    wait_until(lambda: ports(net) == {6870, 6874, 6875}, 10, lambda: ports(net))
    assert not any("MAINPID" in m for _, m in store.listen())
    assert b"LB_SUPERVISOR=" in Path(f"/proc/{d.process.pid}/environ").read_bytes(), "executed anew"

    # A daemon that hangs or dumps its core has clients in the backlogs of all workers.
    before = listeners(net)
    os.kill(d.pid, signal.SIGKILL)
    assert d.process.wait(10) == -signal.SIGKILL
    d.forget()
    assert ports(net) == {6870, 6874, 6875} and listeners(net) == before == 2

    # Clients must not wait for a daemon that cannot start.
    d.configure({"rules": 7})
    assert d.spawn().process.wait(10) == 1
    assert not ports(net)
    d.kill()


@pytest.mark.parametrize("command", ["reload", "upgrade"])
@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_stored_listener_takes_no_client_from_the_wildcard_that_replaces_it(
        net, daemon, store, protocol, command):
    """A client comes at the last moment at which the store has the specific socket."""
    def listening_at(host):
        return config(rules=[rule("r", f"{host}:{LISTEN[1]}", ["%s:%d" % BACK], protocol=protocol,
                                  acceleration="relay")])

    def come():
        with contextlib.suppress(OSError):
            client.connect(LISTEN)
            client.send(b"hello")
            # The daemon waits a second for the store.
            select.select([server], [], [], 0.7)

    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with net.call(CLIENT, socket.socket, socket.AF_INET, kind) as client, \
            net.call(BACKEND, socket.socket, socket.AF_INET, kind) as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind(BACK)
        if protocol == "tcp":
            server.listen()
        d = store.start(daemon(listening_at(LISTEN[0]), wrap=store.wrap()))
        store.before_removal.append(come)
        d.configure(listening_at("0.0.0.0"))
        d.pid = d.ctl(command).get("pid", d.pid)
        has_arrived = select.select([server], [], [], 5)[0]
        wait_until(lambda: store.listen() and store.kept and not ports(net), 10,
                   "the store has the wildcard")
    d.stop()
    assert has_arrived


def test_a_daemon_stands_in_until_a_restart_succeeds(net, daemon, store):
    old = store.start(daemon(with_more((6871, "tcp")), wrap=store.wrap()))
    new = daemon({"rules": 7}, instance=old.instance, wrap=store.wrap())
    try:
        with Talk(net, LISTEN, BACK) as talk:
            old.process.signal(signal.SIGRTMIN)
            assert old.process.wait(10) == 0
            assert new.spawn().process.wait(10) == os.EX_TEMPFAIL
            new.forget()
            assert [m for _, m in store.listen() if "expected a mapping" in m.get("STATUS", "")]
            assert ports(net) == {6870, 6871}
            talk.exchange()

            # `systemctl restart` ends the pause before the next attempt.
            skip = len(store.listen())
            new.spawn()
            assert "the previous daemon serves on" in store.wait_for("STATUS", skip)["STATUS"]
            new.process.signal(signal.SIGRTMIN)
            assert new.process.wait(10) == 0
            new.forget()

            new.configure(config())
            store.start(new)
            wait_until(lambda: old.count_log("stopped after .* 0 were cut"), 10, lambda: old.log)
            assert ports(net) == {6870}
            talk.exchange()
            talk.finish()
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            os.kill(old.pid, signal.SIGKILL)
        raise
    old.forget()
    new.stop()


def test_a_stand_in_follows_a_rotation_of_its_log(net, folder, daemon, store):
    """It has no supervisor that would pass the signal on."""
    log = folder / "rotated.log"
    d = store.start(daemon(config(access_log=str(log)), wrap=store.wrap()))
    try:
        d.process.signal(signal.SIGRTMIN)
        assert d.process.wait(10) == 0
        log.rename(folder / "rotated.log.1")
        wait_until(log.exists, 10, "the log is opened anew")
        with Talk(net, LISTEN, BACK) as talk:
            talk.finish()
        wait_until(log.read_text, 10, "the flow is logged")
    finally:
        os.kill(d.pid, signal.SIGTERM)
    wait_until(lambda: d.count_log("stopped after"), 10, lambda: d.log)
    d.kill()


def test_the_manager_hears_a_daemon_whose_run_directory_has_gone_to_another_user(daemon, store):
    """systemd does that at the first command after a change of User=, such as a reload."""
    d = store.start(daemon(config(), wrap=store.wrap()))
    run("chown", "-R", "65534:65534", store.runtime)
    store.runtime.chmod(0o750)
    skip = len(store.listen())
    d.process.signal(signal.SIGHUP)
    store.wait_for("READY", skip)
    d.process.signal(signal.SIGRTMIN)
    d.wait_stopped()
    assert store.listen() and store.kept, "clients wait for the next daemon"


def test_a_signal_to_all_processes_counts_once(net, daemon, store):
    patient = config()
    patient["rules"][0]["timeouts"]["drain_ms"] = 60000
    d = store.start(daemon(patient, wrap=store.wrap()))
    with Talk(net, LISTEN, BACK) as talk:
        os.kill(d.pid, signal.SIGTERM)
        store.wait_for("STOPPING")
        d.process.signal(signal.SIGTERM)
        for _ in range(2):  # a second apart
            store.wait_for("STOPPING", len(store.listen()))
        assert not ports(net)
        talk.exchange()
        d.process.signal(signal.SIGTERM)
        d.wait_stopped(cut=1)


def test_a_later_signal_to_the_daemon_itself_is_a_second_one(net, daemon, store):
    patient = config()
    patient["rules"][0]["timeouts"]["drain_ms"] = 60000
    d = store.start(daemon(patient, wrap=store.wrap()))
    with Talk(net, LISTEN, BACK):
        d.process.signal(signal.SIGTERM)
        for _ in range(4):  # a second apart
            store.wait_for("STOPPING", len(store.listen()))
        os.kill(d.pid, signal.SIGTERM)
        wait_until(lambda: d.count_log("second signal"), 10, lambda: d.log)
        d.wait_stopped(cut=1)


def test_the_service_fails_if_the_new_daemon_dies_at_the_commit(daemon, store):
    d = store.start(daemon(config(), wrap=store.wrap()))
    with takeover.Peer(d) as peer:
        peer.hello(pid=2**22 + 1)  # above any pid_max
        peer.freeze()
        peer.send(takeover.TAKEN, bytes(8))
        assert d.process.wait(10) == 3
    wait_until(lambda: d.count_log("stopped after"), 10, lambda: d.log)
    assert store.kept
    d.kill()


@pytest.mark.parametrize("held", [True, False], ids=["held", "closed"])
def test_after_a_kill_new_clients_depend_on_the_listener(net, daemon, store, held):
    """They wait while systemd holds it, and are refused otherwise. Open flows on nat go on."""
    at = (LISTEN[0], reloading.LISTEN)
    with contextlib.closing(reloading.Echo(net, 1)):
        d = store.start(daemon(reloading.config(reloading.one(), workers=2), wrap=store.wrap()))
        lanes.skip_without(lanes.NAT, d)
        flow = flow_on_nat(net, d)
        os.kill(d.pid, signal.SIGKILL)
        d.process.wait(10)
        d.forget()
        flow.exchange()
        if held:
            with net.connect(*at, seconds=20) as waiting:
                assert not select.select([waiting], [], [], 0.3)[0], "served without a daemon"
                store.start(d)
                assert waiting.recv(2) == b"0\n"
        else:
            store.drop()
            assert reloading.is_refused(net, 0)
            with net.call(LB, socket.create_server, at) as other, net.connect(*at):
                other.settimeout(5)
                other.accept()[0].close()
            store.start(d)
        flow.exchange()
        flow.end()
        flow_on_nat(net, d).end()
        d.stop()
