# SPDX-License-Identifier: MIT
"""`lbctl ban` refuses a client and cuts its flows on every path, and leaves other clients alone."""
import contextlib
import json
import re
import socket

import pytest

from lbtest import clients, headers, lane as lanes, tls
from lbtest.backends import Backend
from lbtest.banning import BACK, FOE, at, back, config, foe, listed, one, owners  # foe: a fixture
from lbtest.clients import attempt
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT_ADDR
from lbtest.process import wait_until
from lbtest.reloading import reload
from lbtest.takeover import successor, take_over, wait_ended
from lbtest.talk import Talk
from lbtest.tls_rule import AT, ca, echo, pair, ping, serve, start  # all but two are fixtures

FAMILIES = pytest.mark.parametrize("family", [4, 6])
NO_BPF = "-bpf,-net_admin,-perfmon,-sys_admin"


@pytest.fixture
def greeter(net):
    """Backends for both families that send "y"."""
    with contextlib.ExitStack() as stack:
        for addr in BACKEND_ADDR.values():
            stack.enter_context(contextlib.closing(Backend(net, BACK, clients.says_y, addr)))
        yield


def carrier_of(d, talk):
    client = endpoint(*talk.client.getsockname()[:2])
    return next((f["carrier"] for f in d.live_flows() if f["client"] == client), None)


def wait_on(d, talk, path):
    wait_until(lambda: talk.exchange(1000) or carrier_of(d, talk) == path, 10,
               lambda: f"the flow is on {path}: {d.live_flows()}")


def is_refused(net, to, source):
    return attempt(net, to, source) == "reset"


def begun(d):
    return d.metric("l4lb_nat_connections_total", what="begun")


def wait_for_nat(d, connect):
    """Calls connect() until the kernel has begun a connection."""
    before = begun(d)
    wait_until(lambda: connect() and begun(d) > before, 10, "a connection takes the path nat")


@FAMILIES
@pytest.mark.parametrize("path", [*lanes.CARRIERS, lanes.NAT])
def test_a_ban_cuts_the_flows_of_its_client_and_no_others(net, daemon, path, family):
    d = daemon(config(one(family=family, acceleration=path))).start()
    lanes.skip_without(lanes.GRAFT if path == lanes.NAT else path, d)
    with contextlib.ExitStack() as stack:
        def talk_from(source):
            talk = stack.enter_context(Talk(net, at(family), back(family), source=source))
            wait_on(d, talk, path)
            return talk
        friend, enemy = talk_from(CLIENT_ADDR[family]), talk_from(FOE[family])
        assert d.ctl("ban", FOE[family])["cut"] == 1
        assert carrier_of(d, enemy) is None
        assert enemy.ends(enemy.client) == enemy.ends(enemy.server) == "rst"
        assert is_refused(net, at(family), FOE[family])
        assert [f["reason"] for f in d.wait_flows(2)] == ["banned", "banned"]
        friend.exchange()
        assert carrier_of(d, friend) == path
        talk_from(CLIENT_ADDR[family]).finish()
        assert d.ctl("unban", FOE[family])["lifted"] == 1
        talk_from(FOE[family]).finish()
        friend.finish()
    d.stop()


def test_a_ban_cuts_a_flow_at_xdp(xdp):
    site = xdp()
    site.start()
    with site.talk() as talk:
        site.daemon.ctl("ban", "192.0.2.1")
        site.assert_at_xdp(talk)
        assert site.daemon.ctl("ban", CLIENT_ADDR[4])["cut"] == 1
        assert talk.ends(talk.client) == talk.ends(talk.server) == "rst"
    assert attempt(site.net, site.listen) == "reset"


@FAMILIES
def test_a_handshake_on_nat_that_a_ban_overtakes_is_not_completed(net, daemon, greeter, family):
    d = daemon(config(one(family=family, acceleration=lanes.NAT,
                          timeouts={"connect_ms": 60000}))).start()
    wait_for_nat(d, lambda: attempt(net, at(family), FOE[family]) == "y")
    wait_until(lambda: not d.live_flows(), 5, "the backend has closed, so the ban cuts nothing")
    kind = socket.AF_INET6 if family == 6 else socket.AF_INET
    drop = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
    with net.call("client", socket.socket, kind) as client:
        client.bind((FOE[family], 0))
        client.setblocking(False)
        before = begun(d)
        with net.nft(BACKEND, drop):
            client.connect_ex(at(family))
            wait_until(lambda: begun(d) > before, 5, "the kernel has begun the flow")
            d.ctl("ban", FOE[family])
        client.settimeout(20)
        with pytest.raises(ConnectionResetError):
            client.recv(1)
    wait_until(lambda: d.metric("l4lb_ends_total", reason="banned") == 1, 5, "it is counted")
    d.stop()


@FAMILIES
def test_a_ban_holds_for_udp(udp, family):
    def new_flow(addr):
        client = udp.client(family, addr=addr)
        client.ask()
        return client
    udp.serve(1, family)
    d = udp.start(udp.rule(family=family))
    friend, enemy = new_flow(CLIENT_ADDR[family]), new_flow(FOE[family])
    assert d.ctl("ban", FOE[family], "--rule", "u")["cut"] >= 1
    assert udp.line_of(enemy)["reason"] == "banned"
    seen = len(udp.seen)
    udp.check_refused(enemy, "banned")
    udp.check_refused(udp.client(family, addr=FOE[family]), "banned")
    assert len(udp.seen) == seen
    udp.check_path(friend)
    new_flow(CLIENT_ADDR[family])
    d.ctl("unban", FOE[family])
    new_flow(FOE[family])


@pytest.mark.parametrize("hook, where, sees", [("tc", "tc", "silence"), ("off", "accept", "reset"),
                                               ("native", "xdp", "silence")])
def test_a_ban_wins_over_the_allow_list(net, daemon, greeter, hook, where, sees):
    d = daemon(config(one(), admission=hook)).start()
    d.ctl("ban", FOE[4], "--rule", "r")
    reload(d, config(one(allow_list=["10.81.0.0/24"]), admission=hook))
    assert (attempt(net, at(), FOE[4]), attempt(net, at())) == (sees, "y")
    wait_until(lambda: d.metric("l4lb_refusals_total", hook=where, reason="banned"), 5, "counted")
    d.ctl("unban", FOE[4])
    assert attempt(net, at(), FOE[4]) == "y"
    d.stop()


def test_a_ban_needs_no_bpf(net, daemon, greeter):
    d = daemon(config(one(acceleration="auto")),
               wrap=["setpriv", f"--bounding-set={NO_BPF}", f"--inh-caps={NO_BPF}"]).start()
    assert d.refusal(lanes.GRAFT) == "no_cap"
    d.ctl("ban", FOE[4])
    assert is_refused(net, at(), FOE[4]) and attempt(net, at()) == "y"
    d.stop()


def test_a_ban_means_the_client_that_a_proxy_header_names(net, daemon):
    d = daemon(config(one(accept_proxy_protocol=[CLIENT_ADDR[4]]))).start()
    banned, other = (headers.v1(f"192.0.2.{i}", "192.0.2.9", 1000, 80) for i in (1, 2))
    with Talk(net, at(), back(), says=banned) as talk:
        talk.exchange()
        assert d.ctl("ban", "192.0.2.1")["cut"] == 1
        assert talk.ends(talk.client) == "rst"
    with net.connect(*at()) as client, pytest.raises(ConnectionResetError):
        client.sendall(banned)
        client.recv(1)
    with Talk(net, at(), back(), says=other) as talk:
        talk.exchange()
        talk.finish()
    d.stop()


def test_bans_have_a_prefix_a_rule_and_an_end(net, daemon, greeter):
    a, b, six = (one(name, number, family, lanes.NAT)
                 for name, number, family in [("a", 0, 4), ("b", 1, 4), ("six", 0, 6)])
    d = daemon(config(a, b, six)).start()
    wait_for_nat(d, lambda: attempt(net, at()) == "y")
    d.ctl("ban", "::/0")
    assert is_refused(net, at(6), FOE[6])
    wait_for_nat(d, lambda: attempt(net, at(), FOE[4]) == "y")
    assert [d.ctl("ban", "10.81.0.64/26", "--rule", "b")["new"] for _ in range(2)] == [True, False]
    assert is_refused(net, at(4, 1), FOE[4]) and attempt(net, at(4, 1)) == "y"
    assert attempt(net, at(), FOE[4]) == "y"
    assert listed(d) == [("10.81.0.64/26", "b"), ("::/0", None)]
    assert listed(d, "--rule", "a") == [("::/0", None)]
    assert listed(d, "--client", FOE[4]) == listed(d, "--limit", "1") == [("10.81.0.64/26", "b")]
    assert d.lbctl("bans").stdout.split() == \
        "PREFIX RULE LEFT BY 10.81.0.64/26 b forever - ::/0 * forever -".split()
    for scope in [], ["--rule", "b"]:
        assert "because 10.81.0.64/26 is banned in rule b" in \
            d.lbctl("unban", FOE[4], *scope).stdout
    assert d.ctl("unban", FOE[4], "--rule", "a")["still"] is None
    assert d.ctl("ban", FOE[4], "--rule", "c", code=1)["error"] == "no such rule"

    # The rule comes back at another index.
    reload(d, config(a, six))
    reload(d, config(one("c", 2, 4, lanes.NAT), a, six, b))
    wait_for_nat(d, lambda: attempt(net, at(4, 1)) == "y")
    wait_for_nat(d, lambda: attempt(net, at(4, 2), FOE[4]) == "y")
    assert is_refused(net, at(4, 1), FOE[4])

    d.ctl("ban", "10.81.0.64/26", "--rule", "b", "--for", "200ms")
    wait_for_nat(d, lambda: attempt(net, at(4, 1), FOE[4]) == "y")
    assert listed(d) == [("::/0", None)]
    d.stop()


@pytest.mark.parametrize("keys, sees", [({"acceleration": lanes.NAT}, "reset"),
                                        ({"allow_list": ["10.81.0.0/24"]}, "silence")])
def test_a_client_is_refused_until_the_ban_of_its_last_owner_ends(net, daemon, greeter, keys, sees):
    """On the path nat and with an access list, the kernel's tables decide."""
    d = daemon(config(one(**keys), admission="tc")).start()
    if "acceleration" in keys:
        wait_for_nat(d, lambda: attempt(net, at(), FOE[4]) == "y")
    for words in [], ["--by", "a"], ["--by", "b"], ["--by", "b", "--rule", "r"]:
        assert d.ctl("ban", FOE[4], *words)["new"]
    assert d.ctl("ban", FOE[4], "--by", "c", "--for", "1ms")["by"] == "c"
    assert d.ctl("unban", FOE[4], "--by", "b", "--rule", "r")["lifted"] == 1
    assert d.ctl("revert")["bans"] == 1
    wait_until(lambda: d.metric("l4lb_bans") == 2, 5, "the short ban has ended")
    assert owners(d) == ["a", "b"]
    assert d.lbctl("unban", FOE[4], "--by", "b").stdout == (
        f"{FOE[4]}/32 is unbanned by b\n"
        f"it is still refused, because {FOE[4]}/32 is banned in all rules by a\n")
    assert attempt(net, at(), FOE[4]) == sees
    assert "is banned in all rules by a until" in d.lbctl("explain", FOE[4]).stdout
    d.ctl("ban", FOE[4], "--by", "b")
    assert d.ctl("unban", FOE[4])["lifted"] == 2
    assert attempt(net, at(), FOE[4]) == "y"
    if "acceleration" in keys:
        wait_for_nat(d, lambda: attempt(net, at(), FOE[4]) == "y")
    d.stop()


def start_saving(daemon, state_file, rule):
    d = daemon({})
    d.configure(config(rule, admin={"metrics": "%s:%d" % d.metrics_addr,
                                    "state_file": str(state_file)}))
    return d.start()


def test_an_upgrade_brings_bans_that_no_file_has(net, daemon, greeter, request):
    old = start_saving(daemon, "off", one(acceleration=lanes.NAT))
    until = old.ctl("ban", FOE[4], "--for", "1h", "--by", "a")["until_ms"]
    new = take_over(old)
    request.addfinalizer(new.kill)
    wait_ended(old)
    wait_for_nat(new, lambda: attempt(net, at()) == "y")
    assert is_refused(net, at(), FOE[4])
    assert [(ban["by"], ban["until_ms"]) for ban in new.ctl("bans")["bans"]] == [("a", until)]
    new.stop()


def test_no_ban_is_lost_that_comes_during_an_upgrade(daemon, request):
    old = start_saving(daemon, "off", one(acceleration=lanes.NAT))
    new, made = successor(old), []
    request.addfinalizer(new.kill)

    def ban_one_more():
        made.append(old.ctl("ban", f"2001:db8::{len(made):x}")["prefix"])
        return not old.process.alive()
    new.spawn()
    wait_until(ban_one_more, 60, "the old daemon has ended", every=0)
    new.wait_ready()
    wait_ended(old)
    assert listed(new, "--limit", "131072") == [(prefix, None) for prefix in made]
    new.stop()


def test_a_ban_survives_a_crash(net, daemon, greeter, folder):
    d = start_saving(daemon, folder / "state", one(acceleration=lanes.NAT))
    until = d.ctl("ban", FOE[4], "--for", "1h", "--rule", "r", "--by", "a")["until_ms"]
    d.crash()
    d.start()
    wait_for_nat(d, lambda: attempt(net, at()) == "y")
    assert is_refused(net, at(), FOE[4])
    assert [(ban["rule"], ban["until_ms"]) for ban in d.ctl("bans")["bans"]] == [("r", until)]
    assert owners(d) == ["a"]
    d.stop()


def test_many_bans_are_saved_soon_and_at_a_stop_and_have_a_limit(daemon, folder):
    def saved():
        return len(json.loads(state.read_text())["bans"])
    state, most = folder / "state", 131072
    bans = [{"prefix": f"11.{i >> 16}.{i >> 8 & 255}.{i & 255}/32"} for i in range(most - 2)]
    state.write_text(json.dumps({"version": 1, "edits": [], "overrides": [], "bans": bans}))
    d = start_saving(daemon, state, one())
    d.ctl("ban", "192.0.2.1")
    wait_until(lambda: saved() == most - 1, 20, "the ban is saved", 0.5)
    d.ctl("ban", "192.0.2.2")
    assert "no more are possible" in d.ctl("ban", "192.0.2.3", code=1)["error"]
    assert not d.ctl("ban", "192.0.2.2", "--for", "1h")["new"]
    d.stop()
    assert saved() == most


@pytest.mark.parametrize("key", ["drain_ms", "upgrade_drain_ms"])
def test_a_ban_cuts_a_connection_that_an_old_daemon_has_kept(net, ca, echo, start, request, key):
    old = start(timeouts={key: "3h"})
    with tls.connect(net, AT, tls.client_context(ca.cert)) as client:
        ping(client)
        new = take_over(old)
        request.addfinalizer(new.kill)
        wait_until(lambda: new.ctl("ban", "192.0.2.1").get("older"), 5, "the old daemon listens")
        ping(client)
        assert ("older" in new.ctl("flows")) == (key == "upgrade_drain_ms")
        older, = new.ctl("ban", CLIENT_ADDR[4])["older"]
        assert older["cut"] == 1
        wait_ended(old)
    assert [f["reason"] for f in old.flows()] == ["banned"]
    new.stop()


@pytest.mark.parametrize("hook, who", [("tc", "kernel"), ("native", "kernel"), ("off", "daemon")])
def test_the_debug_log_names_refused_clients(net, daemon, greeter, hook, who):
    def wait_named(name, number, cause):
        line = re.escape(f"rule {name}: the {who} refused {FOE[4]}: {cause}")
        wait_until(lambda: attempt(net, at(4, number), FOE[4], 0.1) and d.count_log(line), 10,
                   lambda: f"{line} is in the log: {d.log}")
    rate = {"connections_per_second": 1, "burst": 1}
    d = daemon(config(one("list", deny_list=[FOE[4]]), one("rate", 1, rate_limit=rate),
                      admission=hook, log={"level": "info"})).start()
    attempt(net, at(), FOE[4], 0.1)
    assert FOE[4] not in d.log
    d.ctl("log", "debug")
    wait_named("list", 0, "acl_denied")
    wait_named("rate", 1, "rate_limited")
    d.ctl("ban", FOE[4])
    wait_named("list", 0, "banned")
    d.stop()
