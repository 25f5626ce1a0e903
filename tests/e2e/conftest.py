# SPDX-License-Identifier: MIT
"""
Fixtures of the end-to-end tests, and what they check in every test: the kernel logs no warning, the
daemon gives back descriptors, memory and BPF objects, it needs no CPU without work, and nothing is
left after the run.
"""
import contextlib
import gc
import shutil
import signal
import threading
from collections import Counter

import pytest

# A failed assertion in these modules shows its values, as it does in a test file.
pytest.register_assert_rewrite("lbtest.rows", "lbtest.scenarios", "lbtest.nat",
                               "lbtest.udp_programs", "lbtest.udp_upgrade")

from lbtest import lane as lanes
from lbtest import machine, net as nets, threads, udp as udps, xdp as xdps
from lbtest.certs import Authority
from lbtest.daemon import LOSSY, NO_LEASE, PROGRAM, Daemon, rule
from lbtest.grafting import Grafting, bad_checksums
from lbtest.kernel_log import KernelLog
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.peer import PEER
from lbtest.process import wait_until

LANES = 4


def pytest_configure(config):
    config.addinivalue_line("markers", "alone: changes or measures the whole host")
    config.addinivalue_line("markers", "whole: always runs with all combinations of parameters")
    config.addinivalue_line("markers", "long: only for --all; a similar case always runs")

    def stop(number, _):
        raise KeyboardInterrupt(signal.Signals(number).name)
    # SIGTERM ends the run like Ctrl-C, so that fixtures clean up. On a busy machine xdist may
    # start a worker in another thread, which cannot handle signals.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, stop)


def pytest_collection():
    gc.disable()  # it would find little, and walk the growing list of tests again and again


def pytest_collection_finish():
    # A garbage collection that walks all collected tests would halt clients and servers.
    gc.freeze()
    gc.enable()


def pytest_runtest_setup():
    Daemon.ended.clear()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    if report.failed:
        for d in [*Daemon.ended, *Daemon.live]:
            report.sections.append((f"{d.name} log, last lines", d.log[-4000:]))
            # How many of the last flows ended in each way, and the lines of the rare ways.
            flows = d.flows()[-1000:]
            kinds = Counter((f["carrier"], f["why"], f["reason"]) for f in flows)
            rare = [f for f in flows if kinds[f["carrier"], f["why"], f["reason"]] <= 5]
            report.sections.append((f"{d.name} access log", "\n".join(
                [str(kinds.most_common()), *map(str, rare[-20:])])))


@pytest.fixture(scope="session", autouse=True)
def ready_to_test():
    assert PROGRAM.exists() and PEER.exists(), f"build first: {PROGRAM} and {PEER}"
    lacking = [p for p in ("ip", "nsenter", "nft", "ss", "bpftool", "ethtool", "setpriv", "prlimit")
               if not shutil.which(p)]
    assert not lacking, f"install first: {lacking}"
    nets.remove_stale()
    machine.remove_stale_instances(nets.PREFIX)
    machine.mount_bpffs()


@pytest.fixture(scope="module")
def net(ready_to_test):
    """
    Each file gets new namespaces, so no test depends on what other files have left in TIME_WAIT,
    conntrack or the caches of routes. A file may have a fixture of this name with another network.
    """
    net = nets.Net()
    yield net
    net.close()


@pytest.fixture(scope="session")
def reported_threads():
    return set()


@pytest.fixture(autouse=True)
def no_thread_waits_on_a_closed_descriptor(reported_threads):
    """Such a thread would disturb a later test. Only the first test that finds it fails."""
    def find_new():
        return {t: stack for t, stack in threads.stranded().items() if t not in reported_threads}
    yield
    try:
        wait_until(lambda: not find_new(), 2, lambda: "these threads end; shutdown() wakes "
                   "them, close() does not:\n" + "\n".join(find_new().values()))
    finally:
        reported_threads.update(find_new())


@pytest.fixture(scope="session", name="kernel_log")
def open_kernel_log(tmp_path_factory, worker_id):
    """One reader serves all tests of a process, because a warning may span the end of a test."""
    base = tmp_path_factory.getbasetemp()
    log = KernelLog((base if worker_id == "master" else base.parent) / "kernel-log-told")
    yield log
    log.close()


@pytest.fixture(autouse=True)
def kernel_log_stays_clean(kernel_log):
    yield
    complaint = kernel_log.complaint()
    assert not complaint, complaint


@pytest.fixture
def folder(tmp_path):
    return tmp_path


@pytest.fixture
def daemon(net, folder):
    """daemon(config, ..) creates a Daemon, not yet started, that ends with the test."""
    # What earlier tests have left of their connections may keep a SYN off the path nat.
    net.flush_time_wait()
    net.flush_conntrack(nets.LB)
    made = []

    def make(config, **options):
        made.append(Daemon(net, folder, config, **options))
        return made[-1]
    yield make
    for d in made:
        d.kill()


@pytest.fixture
def grafting(daemon, net, folder):
    """
    grafting(..) starts a daemon whose flows are to be grafted. The test fails unless the daemon
    ends well and no namespace has received a bad checksum.
    """
    made, before = [], bad_checksums(net)

    def make(family=4, listen=None, backend=None, acceleration="graft", **graft):
        made.append(Grafting(daemon, net, folder, listen or LB_ADDR[family],
                             backend or BACKEND_ADDR[family], acceleration, graft))
        return made[-1]
    yield make
    assert bad_checksums(net) == before
    for g in made:
        if g.daemon.process.alive():
            g.daemon.stop()


@pytest.fixture
def xdp(ready_to_test, folder):
    """
    xdp(..) is a Site of lbtest/xdp.py, with a network of its own. All checksums must hold, and a
    daemon that still runs must end well.
    """
    made = []

    def make(*args, **options):
        made.append(xdps.Site(folder, *args, **options))
        stack.callback(made[-1].close)
        return made[-1]
    with contextlib.ExitStack() as stack:
        yield make
        for site in made:
            site.finish()


@pytest.fixture(params=udps.PATHS)
def udp_path(request):
    """A test selects some of the paths with `parametrize("udp_path", ..)`."""
    return request.param


@pytest.fixture
def udp(udp_path, daemon, net):
    """A Site of lbtest/udp.py. All checksums must hold, and the daemon must end well."""
    with contextlib.closing(udps.Site(net, daemon, udp_path)) as site:
        yield site
        if site.daemon in Daemon.live:
            site.daemon.stop()


# --- lanes: one daemon per carrier serves all integrity tests -----------------------------------


def _endpoint(family, port, addr):
    return f"[{addr[family]}]:{port}" if family == 6 else f"{addr[family]}:{port}"


# Lanes with TLS: {name: number of rules in a row}. The peer program does not speak TLS, so the
# first rule encrypts and the last one decrypts. With three rules, the middle one does both.
TLS_HOPS = {"tls": 2, "tls_both": 3}
LANE_CARRIERS = [*lanes.CARRIERS, *TLS_HOPS, lanes.NAT]


def encrypted_rules(carrier, first, pair, ca):
    """The rule <first> with TLS to its backend, and the rules that follow in the row."""
    _, _, port = first["listen"].rpartition(":")
    count = TLS_HOPS[carrier]
    backend_tls = {"enabled": True, "ca": str(ca), "name": "lane.example", "groups": "P-256"}
    hops = [{**first, "backend_tls": backend_tls}]
    for hop in range(1, count):
        address = f"127.0.0.1:{int(port) + 2000 * hop}"
        hops[-1]["backends"] = [address]
        hops.append({**first, "name": f"{first['name']}-{hop}", "listen": address,
                     "tls": {"enabled": True, **pair.config()}})
        if hop + 1 < count:
            hops[-1]["backend_tls"] = backend_tls
    hops[-1]["backends"] = first["backends"]
    return hops


def lane_rules(carrier):
    """{name: (rule, listen, backend)}: LANES with IPv4, and one for each other mix of families."""
    base = 5000 if carrier == lanes.NAT else 6000 + 100 * LANE_CARRIERS.index(carrier)
    families = [(f"v4n{i}", 4, 4) for i in range(LANES)]
    families += [("v6", 6, 6), ("v4to6", 4, 6), ("v6to4", 6, 4)]
    found = {}
    for number, (name, front, back) in enumerate(families):
        listen, backend = base + number, base + 1000 + number
        found[name] = (rule(name, _endpoint(front, listen, LB_ADDR),
                            [_endpoint(back, backend, BACKEND_ADDR)],
                            acceleration=lanes.RELAY if carrier in TLS_HOPS else carrier,
                            timeouts=LOSSY),
                       (LB_ADDR[front], listen), (BACKEND_ADDR[back], backend))
    return found


class CarrierDaemon:
    """The daemon of all lanes of a carrier. When it has died, the next test gets a new one."""

    def __init__(self, net, folder, carrier):
        self.net, self.folder, self.carrier = net, folder, carrier
        self.rules = lane_rules(carrier)
        self.daemon = None

    def lane(self, name, folder):
        if self.daemon is None or not self.daemon.process.alive():
            if self.daemon is not None:
                self.daemon.kill()
            config = {"graft": NO_LEASE, "rules": self.all_rules()}
            self.daemon = Daemon(self.net, self.folder, config).start()
        carrier = lanes.RELAY if self.carrier in TLS_HOPS else self.carrier
        lanes.skip_without(carrier, self.daemon)
        _, listen, backend = self.rules[name]
        return lanes.Lane(self.daemon, folder, name, listen, backend, carrier)

    def all_rules(self):
        plain = [r for r, _, _ in self.rules.values()]
        if self.carrier not in TLS_HOPS:
            return plain
        ca = Authority(self.folder)
        pair = ca.issue("lane.example")
        return [r for first in plain for r in encrypted_rules(self.carrier, first, pair, ca.cert)]

    def close(self):
        if self.daemon is None or self.daemon not in Daemon.live:
            return
        try:
            self.daemon.check_quiet()
            self.daemon.stop()
        finally:
            self.daemon.kill()


@pytest.fixture(scope="module")
def carrier_daemons(net, tmp_path_factory):
    daemons = {c: CarrierDaemon(net, tmp_path_factory.mktemp(c), c)
               for c in LANE_CARRIERS}
    yield daemons
    for d in daemons.values():
        d.close()


@pytest.fixture(params=LANE_CARRIERS)
def carrier(request):
    """How a lane's bytes are forwarded: a carrier, or one of TLS_HOPS."""
    return request.param


@pytest.fixture
def lane_of(carrier, carrier_daemons, folder):
    """
    lane_of(name) is a lane on the test's carrier. After the test, the shared daemon must still run
    and have given back its descriptors and memory.
    """
    used = []

    def get(name="v4n0"):
        used.append(carrier_daemons[carrier].lane(name, folder))
        return used[-1]
    yield get
    for lane in used[:1]:
        code = lane.daemon.process.popen.poll()
        assert code is None, f"the daemon ended with {code}\n{lane.daemon.log[-3000:]}"
        try:
            lane.daemon.check_idle()
        except AssertionError:
            lane.daemon.kill()  # so that the next test does not fail too
            raise


@pytest.fixture
def lane(lane_of):
    return lane_of()
