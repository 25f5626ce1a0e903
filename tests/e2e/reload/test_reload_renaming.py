# SPDX-License-Identifier: MIT
"""
A rule or route that is renamed, merged or brought back by a rollback keeps its connections and what
lbctl has changed, also across an upgrade or a crash. A reload tells what it cuts.
"""
import contextlib
import time

import pytest

from lbtest import lane as lanes, takeover
from lbtest.daemon import without_leases
from lbtest.net import CLIENT_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import LISTEN, Flow, addr, config, echo, one, wait_carried  # echo: a fixture
from lbtest.versions import releases, with_version

HOUR = 3600000
BANNED = "192.0.2.7"


def with_names(path, *names, drain_ms=1, routed=False):
    """Rule i listens at port i. With the short drain time, a removed rule is cut at once."""
    def backends(i):
        if not routed:
            return {"back": (i,)}
        route = {"name": names[i], "clients": [CLIENT_ADDR[4]], "backends": [addr(i)]}
        return {"back": (), "routes": [route]}
    return without_leases(config(*(
        one(name, i, acceleration=path, timeouts={"drain_ms": drain_ms}, **backends(i))
        for i, name in enumerate(names) if name)))


def told(d, new):
    """Reloads, and returns the reply. A dry run must have foretold it."""
    d.configure(new)
    foretold, reply = d.ctl("reload", "--dry-run"), d.ctl("reload")
    for key in ("renamed", "returned", "merged", "cut_flows"):
        assert foretold[key] == reply[key], (foretold, reply)
    return reply


def change(d, rule):
    d.ctl("add", rule, addr(2))
    d.ctl("disable", rule, addr(2))
    d.ctl("weight", rule, addr(0), "7")
    d.ctl("ban", BANNED, "--rule", rule.split("/")[0])


def check_kept(d, rule, flow):
    """<rule> has <flow>, and all that change() has done."""
    def backends():
        return {b["backend"]: (b["state"], b["weight"], b["flows"])
                for b in d.ctl("backends")["backends"] if b["rule"] == rule}
    want = {addr(0): ("up", 7, 1), addr(2): ("disabled", 1, 0)}
    wait_until(lambda: backends() == want, 10, lambda: f"{backends()}\n{d.log[-3000:]}")
    assert [b["rule"] for b in d.ctl("bans")["bans"]] == [rule.split("/")[0]]
    flow.exchange()


@pytest.mark.parametrize("path, routed", [
    ("nat", False), ("graft", True), ("sockmap", False), ("relay", True)])
def test_a_renamed_rule_keeps_its_flows_and_changes(daemon, net, echo, path, routed):
    def title(name):
        return f"{name}/{name}" if routed else name

    def named(*names, **how):
        return with_names(path, *names, routed=routed, **how)

    d = daemon(named("a", "b")).start()
    lanes.skip_without(path, d)
    flow = Flow(net)
    flow.exchange()
    wait_carried(d, path, 1)
    change(d, title("a"))
    reply = told(d, named("b", "a", drain_ms=HOUR))
    assert {"from": "a", "to": "b"} in reply["renamed"] and reply["cut_flows"] == 0
    assert "rule b: renamed from a\n" in reply["changes"]
    check_kept(d, title("b"), flow)

    reply = told(d, named(None, "a", drain_ms=HOUR))
    assert reply["cuts"] == [
        {"rule": title("b"), "cause": "rule_removed", "flows": 1, "in_ms": HOUR}]
    assert "cuts 1 connection in 3600.0 s" in reply["changes"]
    reply = told(d, named("c", "a"))
    assert title("c") in reply["returned"] and "cuts no connection" in reply["changes"]
    check_kept(d, title("c"), flow)

    old, d = d, takeover.take_over(d, named("a", "d"))
    takeover.wait_ended(old)
    check_kept(d, title("a"), flow)
    if path in ("nat", "graft"):
        d.crash()
        d = daemon(named("e", "a"), instance=d.instance).start()
        check_kept(d, title("e"), flow)
    flow.end()
    d.stop()


@releases("changes")
def test_flows_of_a_renamed_rule_pass_to_and_from_an_older_version(daemon, net, echo, release):
    def named(nat, relay):
        made = with_names("nat", nat, relay)
        made["rules"][1]["acceleration"] = "relay"
        return made

    def check(*names):
        assert sorted(f["rule"] for f in d.live_flows()) == list(names)
        for f in flows:
            f.exchange()

    old = with_version(daemon(named("a", "b")), release).start()
    flows = [Flow(net, 0), Flow(net, 1)]
    d = takeover.take_over(old, named("c", "d"))
    takeover.wait_ended(old)
    check("c", "d")
    told(d, named("e", "f"))
    old, d = d, with_version(takeover.successor(d), release).start()
    takeover.wait_ended(old)
    check("e", "f")
    for f in flows:
        f.end()
    d.stop()


def test_a_rename_gives_clients_no_new_tokens(daemon, net, echo):
    def named(name):
        return without_leases(config(one(name, acceleration="nat", rate_limit={
            "enabled": True, "connections_per_second": 1, "burst": 20, "refuse": "reset"})))

    def served():
        count = 0
        with contextlib.suppress(ConnectionError, AssertionError):
            while True:
                Flow(net).end()
                count += 1
        return count

    with daemon(named("a")) as d:
        lanes.skip_without("nat", d)
        began, count = time.monotonic(), served()
        told(d, named("b"))
        count += served()
        assert 20 <= count <= 21 + time.monotonic() - began


def test_a_rollback_finds_the_state_of_a_rule_without_flows(daemon, net, echo):
    def rules(*names):
        made = with_names("relay", *names, drain_ms=HOUR)
        if names[0]:
            made["rules"][0].update(sticky={"enabled": True}, backends=[addr(0), addr(9)],
                                    health_check={"interval_ms": HOUR, "fall": 1})
        return made

    def states():
        return [b["state"] for b in d.ctl("backends")["backends"] if b["rule"] == "a"]

    with daemon(rules("a", "b")) as d:
        wait_until(lambda: states() == ["up", "down"], 10, "the checks have a result")
        Flow(net).end()
        d.wait_flows(1)
        d.ctl("disable", "a", addr(0))
        told(d, rules(None, "b"))
        told(d, rules("a", "b"))
        assert states() == ["disabled", "down"] and d.count_log(r" is down") == 1
        assert len(d.ctl("sticky", "a")["clients"]) == 1


def test_the_flows_of_a_merged_rule_go_on_until_their_address_is_gone(daemon, net, echo):
    merged = with_names("relay", "a")
    merged["rules"][0]["listen"] = f"{LB_ADDR[4]}:{LISTEN}-{LISTEN + 1}"
    with daemon(with_names("relay", "a", "b")) as d:
        flow = Flow(net, 1)
        assert told(d, merged)["merged"] == [{"from": "b", "to": "a"}]
        assert told(d, merged)["cuts"] == []
        flow.exchange()
        assert told(d, with_names("relay", "a"))["cut_flows"] == 1
        assert d.wait_flows(1, "b")[0]["reason"] == "drained"


@pytest.mark.parametrize("path", ["nat", "relay"])
def test_the_access_lists_of_a_merged_rule_cut_at_the_addresses_that_it_has_got(
        daemon, net, echo, path):
    def rules(*ports):
        made = with_names(path, *"abc"[:len(ports)])
        for rule, own in zip(made["rules"], ports):
            rule["listen"] = [f"{LB_ADDR[4]}:{LISTEN + i}" for i in own]
        return made

    merged = rules((0, 2), (1, 3))
    merged["rules"][0].update(deny_list=[CLIENT_ADDR[4]], acl_cut_existing=True)
    with daemon(rules((0,), (1,), (2, 3))) as d:
        lanes.skip_without(path, d)
        denied, allowed = Flow(net, 2), Flow(net, 3)
        assert told(d, merged)["cuts"] == [
            {"rule": "c", "cause": "denied", "flows": 1, "in_ms": 0}]
        assert d.wait_flows(1, "c")[0]["reason"] == "acl_denied"
        allowed.exchange()
        allowed.end()
        denied.socket.close()


def test_a_reload_brings_back_a_rule_that_an_upgrade_has_dropped(daemon, net, echo):
    d = daemon(with_names("graft", "a", "b", drain_ms=HOUR)).start()
    lanes.skip_without("graft", d)
    flow = Flow(net)
    flow.exchange()
    wait_carried(d, "graft", 1)
    old, d = d, takeover.take_over(d, with_names("graft", None, "b"))
    takeover.wait_ended(old)
    told(d, with_names("graft", "a", "b"))
    assert [f["rule"] for f in d.live_flows()] == ["a"]
    flow.end()
    d.wait_flows(1, "a")
    d.stop()


def test_a_reload_foretells_the_cuts_of_changed_keys(daemon, net, echo):
    with daemon(with_names("relay", "a")) as d:
        flow = Flow(net)
        for keys, cause, in_ms in (
                ({"deny_list": [CLIENT_ADDR[4]], "acl_cut_existing": True}, "denied", 0),
                ({"timeouts": {"max_lifetime_ms": 1}}, "timeout", 0),
                ({"timeouts": {"drain_ms": 5000}, "back": ({"addr": addr(), "drain": True},)},
                 "backend_drained", 5000)):
            d.configure(without_leases(config(one("a", acceleration="relay", **keys))))
            assert d.ctl("reload", "--dry-run")["cuts"] == [
                {"rule": "a", "cause": cause, "flows": 1, "in_ms": in_ms}]
        flow.end()


def test_udp_flows_outlast_renames_splits_and_rollbacks(udp):
    def rule(name, listen, **keys):
        return udp.rule(name, listen, timeouts={"drain_ms": HOUR, "idle_ms": HOUR}, **keys)

    def check(name):
        assert client.ask()[:2] == first
        assert [f["rule"] for f in udp.daemon.live_flows()] == [name]

    udp.serve(2)
    address = udp.rule(listen=0)["listen"]
    both = f"{address}-{int(address.rsplit(':')[1]) + 1}"
    udp.start(rule("a", both))
    client = udp.client(listen=1)
    first = client.ask() and client.ask()[:2]
    udp.reload(rule("b", both))
    check("b")
    udp.reload(rule("b", 0), rule("c", 1))
    check("c")
    udp.reload(rule("b", 0))
    udp.reload(rule("b", 0), rule("c", 1))
    check("c")
    udp.daemon.configure(udp.config(rule("d", both)))
    udp.upgrade()
    check("d")
    assert told(udp.daemon, udp.config(rule("d", both, back=(1,))))["cuts"] == [
        {"rule": "d", "cause": "backend_removed", "flows": 1, "in_ms": 0}]


def test_a_start_gives_the_changes_of_a_removed_rule_to_no_rule_that_was_there_before(daemon):
    before = with_names("relay", "a", "b")
    before["rules"][1]["listen"] = f"0.0.0.0:{LISTEN}"
    d = daemon(before).start()
    change(d, "a")
    d.crash()
    del before["rules"][0]
    with daemon(before, instance=d.instance) as d:
        assert [b["backend"] for b in d.ctl("backends")["backends"]] == [addr(1)]
        assert [b["rule"] for b in d.ctl("bans")["bans"]] == ["a"]
        d.ctl("revert")
