# SPDX-License-Identifier: MIT
"""The action and the filter in samples/fail2ban, with the real fail2ban."""
import contextlib
import shutil
import tempfile
from pathlib import Path

import pytest

from lbtest import clients, lane as lanes
from lbtest.backends import Backend
from lbtest.banning import BACK, FOE, at, back, config, foe, listed, one, owners  # foe: a fixture
from lbtest.daemon import LBCTL
from lbtest.net import LB
from lbtest.process import ROOT, run, wait_until
from lbtest.talk import Talk

pytestmark = pytest.mark.skipif(not shutil.which("fail2ban-server"),
                                reason="fail2ban is not installed: scripts/install-deps --test-all")

SAMPLES = ROOT / "samples/fail2ban"
BANNED = [(f"{FOE[4]}/32", None)]
SERVER = """
[Definition]
loglevel = INFO
logtarget = {home}/log
syslogsocket = auto
allowipv6 = yes
socket = {home}/socket
pidfile = {home}/pid
dbfile = {home}/db
dbpurgeage = 1d
"""
JAIL = """
[{name}]
enabled = true
backend = polling
usedns = no
logpath = {d.access_log}
filter = layer4-lb
action = layer4-lb[lbctl="{lbctl}", options="--instance {d.instance}", scope="{scope}"]
maxretry = 2
findtime = 1h
bantime = 1h
"""


class Fail2ban:
    """A server in the load balancer's namespace, with all its files in <home>."""

    def __init__(self, net, home, d, jails):
        self.net, self.home, self.process = net, Path(home), None
        shutil.copytree(SAMPLES, home, dirs_exist_ok=True)
        (self.home / "fail2ban.conf").write_text(SERVER.format(home=home))
        (self.home / "jail.conf").write_text("".join(
            JAIL.format(d=d, lbctl=LBCTL, name=name, scope=scope) for name, scope in jails.items()),
            encoding="utf-8")

    def tell(self, *words):
        run("fail2ban-client", "-c", self.home, *words)

    def log(self):
        return (self.home / "log").read_text()

    def start(self):
        self.process = self.net.start(LB, "fail2ban", ["fail2ban-server", "-c", str(self.home),
                                                       "-f", "start"], self.home)
        wait_until(lambda: "Server ready" in self.process.stdout, 30, lambda: self.process.stderr)

    def stop(self):
        self.tell("stop")
        self.process.wait(30)

    def close(self):
        if self.process:
            self.process.kill()


@pytest.fixture
def fail2ban(net):
    """fail2ban(d, {jail: scope}) starts one. Its folder has a short path, as a socket needs."""
    with contextlib.ExitStack() as stack:
        def make(d, jails=None):
            home = stack.enter_context(tempfile.TemporaryDirectory())
            made = stack.enter_context(contextlib.closing(Fail2ban(net, home, d,
                                                                   jails or {"lb": ""})))
            made.start()
            return made
        yield make


def wait_listed(d, f2b, bans):
    wait_until(lambda: listed(d) == bans, 30, f2b.log, 0.1)


def test_fail2ban_cuts_a_flow_in_the_kernel_and_restores_its_bans(net, daemon, fail2ban):
    d = daemon(config(one(acceleration=lanes.NAT, client_connection_limit=1))).start()
    f2b = fail2ban(d)
    with Talk(net, at(), back(), source=FOE[4]) as talk:
        talk.exchange()
        assert [f["carrier"] for f in d.live_flows()] == [lanes.NAT]
        assert [clients.attempt(net, at(), FOE[4]) for _ in range(2)] == ["reset"] * 2
        wait_listed(d, f2b, BANNED)
        assert talk.ends(talk.client) == talk.ends(talk.server) == "rst"
    assert 3000_000 < d.ctl("bans")["bans"][0]["left_ms"] <= 3600_000
    f2b.stop()
    assert not listed(d)
    f2b.start()
    wait_listed(d, f2b, BANNED)
    f2b.tell("unban", FOE[4])
    wait_listed(d, f2b, [])
    with contextlib.closing(Backend(net, BACK, clients.says_y)):
        assert clients.attempt(net, at(), FOE[4]) == "y"
    f2b.tell("set", "lb", "bantime", "-1")
    f2b.tell("set", "lb", "banip", FOE[6])
    wait_listed(d, f2b, [(f"{FOE[6]}/128", None)])
    assert d.ctl("bans")["bans"][0]["until_ms"] is None
    assert "ERROR" not in f2b.log()
    d.stop()


def test_a_jail_ends_no_ban_of_another_jail_or_of_the_operator(net, daemon, fail2ban):
    def ban(owner, client):
        if owner:
            f2b.tell("set", owner, "banip", client)
            wait_until(lambda: f"fail2ban:{owner}" in owners(d, "--client", client), 30, f2b.log)
        else:
            d.ctl("ban", client)

    def lasting():
        return [(b["prefix"], b["rule"], b["by"], b["until_ms"]) for b in d.ctl("bans")["bans"]
                if b["by"] != "fail2ban:short"]
    d = daemon(config(one(), one("mail", 1))).start()
    f2b = fail2ban(d, {"short": "", "long": "", "scoped": "--rule mail"})
    f2b.tell("set", "short", "bantime", "30m")
    cases = {FOE[4]: ["short", "long"], "192.0.2.1": ["long", "short"],
             "192.0.2.2": [None, "short"], "192.0.2.3": ["scoped", "short"]}
    for client, order in cases.items():
        for owner in order:
            ban(owner, client)
    before = lasting()
    assert [row[1:3] for row in before] == [(None, "fail2ban:long"), (None, "fail2ban:long"),
                                            (None, None), ("mail", "fail2ban:scoped")]
    assert all(b["left_ms"] is None or b["left_ms"] > 1800_000 or b["by"] == "fail2ban:short"
               for b in d.ctl("bans")["bans"])
    f2b.tell("set", "short", "unbanip", *cases)
    wait_until(lambda: "fail2ban:short" not in owners(d), 30, f2b.log)
    assert lasting() == before
    with contextlib.closing(Backend(net, BACK, clients.says_y)):
        assert (clients.attempt(net, at(), FOE[4]), clients.attempt(net, at())) == ("reset", "y")
    assert "ERROR" not in f2b.log()
    d.stop()


def test_a_jail_with_any_name_owns_its_bans(daemon, fail2ban):
    names = ["a_b", "a b", "a/b", "it's \"$x\"", "büro", "n" * 70 + "1", "n" * 70 + "2"]
    d = daemon(config(one())).start()
    f2b = fail2ban(d, dict.fromkeys(names, ""))
    for name in names:
        f2b.tell("set", name, "banip", FOE[4])
    wait_listed(d, f2b, BANNED * len(names))
    assert "fail2ban:a_b" in owners(d)
    f2b.tell("unban", FOE[4])
    wait_listed(d, f2b, [])
    # A filter may find any text in place of an address.
    f2b.tell("set", names[0], "banip", "192.0.2.1 --json")
    wait_until(lambda: "--json': expected an address" in f2b.log(), 30, f2b.log)
    assert not listed(d)
    d.stop()


def test_a_ban_waits_for_a_daemon_that_is_down(daemon, fail2ban):
    d = daemon(config(one())).start()
    f2b = fail2ban(d)
    d.stop()
    f2b.tell("set", "lb", "attempt", FOE[4], "first", "second")
    wait_until(lambda: f2b.log().count(f"Ban {FOE[4]}"), 30, f2b.log)
    d.start()
    wait_listed(d, f2b, BANNED)
    d.stop()


def test_the_filter_finds_the_client_and_trusts_no_text_of_it(folder):
    rest = "backend=- carrier=none why=-"
    lines = [f"rule=web client=192.0.2.1:1 {rest} reason=rate_limited up=0",
             f'rule="a b" client=[2001:db8::1]:1 sni=x {rest} reason=tls_failed detail="a b"',
             f"rule=web client=192.0.2.2:1 {rest} reason=done up=0",
             f"rule=dns protocol=udp client=192.0.2.3:1 {rest} reason=rate_limited up=0",
             f'rule=web client=192.0.2.4:1 sni="\\" reason=tls_failed " {rest} reason=done up=0',
             f'rule=web client=192.0.2.5:1 certified="rule=web client=192.0.2.6:1" {rest} '
             "reason=client_limit up=0"]
    (folder / "log").write_text("".join(f"time=2026-11-24T19:20:27.135Z {x}\n" for x in lines))
    found = run("fail2ban-regex", "-c", SAMPLES, "-o", "<ip> <time>", folder / "log", "layer4-lb")
    hosts, times = zip(*(line.split() for line in found.stdout.splitlines()))
    assert hosts == ("192.0.2.1", "2001:db8::1", "192.0.2.5")
    assert {int(float(t)) for t in times} == {1795548027}
