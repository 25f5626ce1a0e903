# SPDX-License-Identifier: MIT
"""The load balancer under test: its configuration, start, log, metrics and clean end."""
import http.client
import itertools
import json
import os
import re
import signal
import time
from pathlib import Path

from . import bpf, machine
from .net import LB, PREFIX
from .process import BUILD, PATIENCE, SAN, run, wait_until

PROGRAM = Path(os.environ.get("LB_PROGRAM") or BUILD / "layer4-lb")
LBCTL = BUILD / "lbctl"

# What a daemon may keep after load: each worker pools pipes, and malloc keeps a part of the memory
# that many stalled flows held at once (up to 50 MB were seen, and no growth from one load to the
# next).
PIPES_KEPT = 256
RSS_KEPT = 64 << 20
LOG_RINGS = 8 << 20  # twice BURST_BYTES of userspace/flow/account/access_log.c

_SANITIZER = re.compile(r"ERROR: \w+Sanitizer|runtime error:")
_STOPPED = re.compile(r"stopped after [\d.]+ s: of (\d+) flows? (\d+) ended by \w+, "
                      r"(?:(\d+) \w+ idle and closed, )?(\d+) \w+ cut.*")
_numbers = itertools.count()
# On a busy machine a start can take more than ten seconds.
START_SECONDS = 60


# Timeouts for a network that loses packets: a connect may need several SYNs, 1, 2 and 4 s apart. A
# TLS handshake takes even longer on an emulated processor that is busy with other flows.
LOSSY = {"connect_ms": 15000 * PATIENCE, "handshake_ms": 60000 * PATIENCE}


# With `auto`, the kernel begins most connections. It leaves them to the daemon when a rule has
# `bandwidth_limit`. Without a rate, nothing is slowed down, and the other paths stay open.
ACCEPTED = {"acceleration": "auto", "bandwidth_limit": {"enabled": True}}
ACCEPTED_WHY = "limited"  # what their flows say in place of `none` and `short`

# For the section `graft`. By default the daemon makes the first connection to a backend, and one
# more for each lease. With this, the path `nat` takes them all.
NO_LEASE = {"lease_ms": 0}


def rule(name, listen, backends, **keys):
    """One rule of a configuration, with short timeouts, so that tests do not wait for long."""
    timeouts = {"connect_ms": 2000, "drain_ms": 2000, **keys.pop("timeouts", {})}
    if keys.get("protocol") == "udp":
        del timeouts["connect_ms"]
    return {"name": name, "listen": listen, "backends": backends, "timeouts": timeouts, **keys}


def without_leases(config):
    """<config> with NO_LEASE added to its section `graft`."""
    return {**config, "graft": {**config.get("graft", {}), **NO_LEASE}}


class Daemon:
    """
    A daemon in the load balancer's namespace. `with Daemon(..) as d` waits until it is ready and
    stops it in the end; the test fails when the stopped daemon has left anything behind.
    """
    live = []
    ended = []  # since the current test began

    def __init__(self, net, folder, config, instance=None, wrap=(), options=()):
        number = next(_numbers)
        self.net = net
        self.folder = Path(folder)
        self.name = f"daemon{number}"
        self.instance = instance or f"{PREFIX}{os.getpid()}n{number}"
        self.pin_dir = machine.BPFFS / f"layer4-lb-{self.instance}"
        self.admin_socket = Path(f"/run/layer4-lb-{self.instance}/admin.sock")
        self.metrics_addr = ("127.0.0.1", 19000 + number)
        self.access_log = self.folder / f"{self.name}.access"
        self.config = self.folder / f"{self.name}.yaml"
        self.configure(config)
        # wrap: a command prefix that changes the daemon's rights or limits (setpriv, prlimit,
        # unshare).
        self.command = [*wrap, PROGRAM, "--config", self.config, "--instance", self.instance,
                        *options]
        self.unload_wrap = []  # a command prefix for unload()
        self.process = None
        self.pid = None
        self.starts = 0
        self.cleaned = False  # nothing of the last start is left in the kernel
        self.settled = 0  # flows of open exchanges that are on their carrier, see lane.py

    def configure(self, config):
        """Writes the configuration file, for the next start or reload."""
        config = {
            "access_log": str(self.access_log),
            "admin": {"metrics": "%s:%d" % self.metrics_addr},
            **config,
        }
        # JSON is YAML.
        self.config.write_text(json.dumps(config, indent=1) + "\n")

    # --- start and end -----------------------------------------------------------------------

    def spawn(self):
        """Starts the process and returns at once."""
        self.held = {}
        self.settled = 0
        self.cleaned = False
        name = f"{self.name}.{self.starts}"
        self.starts += 1
        self.process = self.net.start(LB, name, self.command, self.folder)
        self.pid = self.process.pid
        Daemon.live.append(self)
        return self

    def start(self, seconds=START_SECONDS):
        self.spawn()
        try:
            self.wait_ready(seconds)
        except BaseException:
            self.kill()
            raise
        self.held = bpf.held(self.pid)
        self.fds = machine.process_fds(self.pid)
        self.rss = machine.process_rss(self.pid)
        return self

    def wait_ready(self, seconds=START_SECONDS):
        def ready():
            assert self.process.alive(), \
                f"ended with {self.process.popen.returncode} before ready:\n{self.log}"
            return re.search(r'^(\S+ info +)?ready\b|"message":"ready\b', self.log, re.M)
        wait_until(ready, seconds, lambda: f"the daemon is ready\n{self.log}", every=0.05)

    def stop(self, seconds=10):
        """Sends SIGTERM. Fails unless the daemon ends well and leaves nothing behind."""
        self.process.signal(signal.SIGTERM)
        self.wait_stopped(seconds)
        self.check_gone()

    def wait_stopped(self, seconds=10, cut=None):
        """
        Waits for the end and returns the log line that sums it up. The exit code has to agree with
        that line: 4 when the daemon has cut flows, else 0. <cut>: how many it must have cut.
        """
        code = self.process.wait(seconds)
        self.forget()
        told = _STOPPED.search(self.log)
        assert told, f"exit code {code}\n{self.log[-3000:]}"
        flows, alone, idle, by_us = (int(n or 0) for n in told.groups())
        assert code == (4 if by_us else 0) and flows == alone + idle + by_us, (code, told.group())
        assert cut is None or by_us == cut, told.group()
        return told.group()

    def kill(self):
        """Kills the process and removes all that it left in the kernel: the cleanup of any test."""
        if self.process:
            self.process.kill()
            if not self.cleaned:
                self.unload()
            machine.remove_instance(self.instance)
        self.forget()

    def crash(self):
        """kill -9, as in a crash: pins, BPF programs and grafted flows stay."""
        self.process.kill()
        self.forget()

    def unload(self):
        """Runs `--unload`, which removes what outlives the daemon for grafts. Its exit code."""
        name = f"{self.name}.unload.{self.starts}"
        command = [*self.unload_wrap, PROGRAM, "--unload", "--instance", self.instance]
        return self.net.start(LB, name, command, self.folder).wait(10)

    def forget(self):
        """The process has ended, and nothing needs to stop it any more."""
        if self in Daemon.live:
            Daemon.live.remove(self)
            Daemon.ended.append(self)

    def __enter__(self):
        return self.start()

    def __exit__(self, kind, value, trace):
        if self.process is None or self not in Daemon.live:
            return
        if kind is None and self.process.alive():
            self.stop()
        else:
            code = self.process.popen.poll()
            self.kill()
            assert kind is not None, f"the daemon had ended with {code}\n{self.log[-3000:]}"

    # --- what every daemon has to keep to ----------------------------------------------------

    def check_gone(self, seconds=10):
        """
        After the end, there must be no BPF object, no pin and no sanitizer report. Only the hook at
        XDP stays until `--unload`.
        """
        report = _SANITIZER.search(self.log)
        assert not report, self.log[report.start() - 200:][:6000]
        if (self.pin_dir / "xdp").exists():
            assert [p.name for p in self.pin_dir.iterdir()] == ["xdp"], self.pins()
            assert self.unload() == 0
        wait_until(lambda: not bpf.existing(self.held), seconds,
                   lambda: "the BPF objects are gone: " + bpf.holders(self.held),
                   every=0.1)
        left = self.pins()
        assert not left, f"pins left behind: {left}"
        self.cleaned = True

    def rss_without_log(self):
        """Resident bytes, less the part of the access log's rings that lines have used so far."""
        return machine.process_rss(self.pid) - min(self.access_log.stat().st_size, LOG_RINGS)

    def check_idle(self, seconds=2):
        """After load, descriptors and memory must return to what they were after the start."""
        def fds_back():
            now = machine.process_fds(self.pid)
            return (now["other"] <= self.fds["other"] and
                    now["pipe"] <= self.fds["pipe"] + PIPES_KEPT)
        try:
            wait_until(fds_back, seconds, "descriptors are back")
        except AssertionError:
            raise AssertionError(f"descriptors {self.fds} before, now "
                                 f"{machine.process_fds(self.pid)}: {self.fd_names()}") from None
        if not SAN:  # a sanitizer's allocator keeps freed memory on purpose
            wait_until(lambda: machine.process_rss(self.pid) <= self.rss + RSS_KEPT, seconds,
                       f"memory is back: {self.rss} bytes before, "
                       f"{machine.process_rss(self.pid)} now")

    def check_quiet(self, seconds=0.5, share=0.05):
        """Without work, the daemon may use no more than <share> of a CPU."""
        begin, cpu = time.monotonic(), machine.process_cpu(self.pid)
        time.sleep(seconds)
        used = (machine.process_cpu(self.pid) - cpu) / (time.monotonic() - begin)
        assert used <= share, f"{used * 100:.0f} % of a CPU without work"

    def refusal(self, carrier):
        """None when <carrier>, sockmap or graft, is in service; else the reason why it is not."""
        for (name, labels), value in self.metrics(f"l4lb_{carrier}").items():
            if name == f"l4lb_{carrier}_in_service":
                return None if value else dict(labels)["reason"]
        raise AssertionError(f"l4lb_{carrier}_in_service is missing")

    def grafted(self):
        """How many flows are grafted, with those that ended less than a second ago."""
        return int(self.metric("l4lb_graft_flows"))

    def promoted(self):
        """How many flows sockmap carries now: each has both its sockets in the map."""
        ids = [key[1] for key, o in self.held.items() if o["name"] == "lb_cookies"]
        return sum(bpf.count_entries(i) for i in ids) // 2

    def fd_names(self):
        """{kind of descriptor: how many are open}"""
        names = {}
        for fd in Path(f"/proc/{self.pid}/fd").iterdir():
            try:
                word = os.readlink(fd).split("[")[0]
            except FileNotFoundError:
                continue
            names[word] = names.get(word, 0) + 1
        return names

    def pins(self):
        """Paths that are pinned for this instance, its directory included."""
        if not self.pin_dir.exists():
            return []
        return [str(self.pin_dir), *map(str, self.pin_dir.rglob("*"))]

    # --- logs, lbctl and metrics -------------------------------------------------------------

    @property
    def log(self):
        return self.process.stderr

    def count_log(self, pattern):
        return len(re.findall(pattern, self.log))

    def flows(self, rule=None, skip=0):
        """Ended flows: the lines of the access log as dictionaries, without the first <skip>."""
        if not self.access_log.exists():
            return []
        lines = [line for line in self.access_log.read_text().splitlines(keepends=True)
                 if line.endswith("\n") and (rule is None or f" rule={rule} " in line)]
        # There may be a million lines: only those asked for are parsed.
        return [dict(word.split("=", 1) for word in line.split() if "=" in word)
                for line in lines[skip:]]

    def wait_flows(self, count, rule=None, skip=0, seconds=5):
        """Waits until exactly <count> further flows of a rule have ended, and returns them."""
        def ended():
            found = self.flows(rule, skip)
            return found if len(found) >= count else None
        found = wait_until(ended, seconds, f"{count} lines of rule {rule} in the access log")
        assert len(found) == count, f"{len(found)} flows instead of {count}: {found}"
        return found

    def lbctl(self, *words):
        """Runs lbctl for this daemon and returns the CompletedProcess."""
        return run(LBCTL, "--instance", self.instance, *words, check=False, seconds=60)

    def ctl(self, *words, code=0):
        """Runs `lbctl --json`, which has to exit with <code>, and returns the daemon's reply."""
        done = self.lbctl("--json", *words)
        assert done.returncode == code, (done.returncode, done.stdout[-2000:], done.stderr)
        return json.loads(done.stdout)

    def live_flows(self, *options):
        """Open flows, as `lbctl flows` shows them."""
        return self.ctl("flows", "--limit", "131072", *options)["flows"]

    def metrics(self, prefix=""):
        """{(name, frozenset of labels): value} of the metrics whose names begin with <prefix>."""
        def fetch():
            connection = http.client.HTTPConnection(*self.metrics_addr, timeout=5 * PATIENCE)
            try:
                connection.request("GET", "/metrics")
                answer = connection.getresponse()
                assert answer.status == 200, answer.status
                return answer.read().decode()
            finally:
                connection.close()
        found = {}
        for line in self.net.call(LB, fetch).splitlines():
            sample = line.startswith(prefix) and re.fullmatch(r"(\w+)(?:\{(.*)\})? (\S+)", line)
            if sample:
                key = sample.group(1), frozenset(re.findall(r'(\w+)="([^"]*)"',
                                                            sample.group(2) or ""))
                assert key not in found, f"twice on the metrics page: {line}"
                found[key] = float(sample.group(3))
        return found

    def metric(self, name, **labels):
        """The sum of all samples of a metric that have these labels."""
        want = set(labels.items())
        return sum(v for (n, have), v in self.metrics(name).items() if n == name and want <= have)
