# SPDX-License-Identifier: MIT
"""
lbctl set, add and remove: they can be repeated, change all or nothing, and --wait returns when the
backends are up or drained. A rule may have no backend at all.
"""
import contextlib
import itertools
import json
import signal
import time

import pytest

from lbtest import named, takeover
from lbtest.daemon import LBCTL, rule, without_leases
from lbtest.named import CHECK, served_by
from lbtest.net import BACKEND, CLIENT
from lbtest.process import run, wait_until
from lbtest.scripting import finish, read_line, stand_in, states, waiting
from lbtest.talk import Talk
from lbtest.versions import releases, with_version

LISTEN = ("10.81.0.1", 6640)
AT = "%s:%d" % LISTEN
PATHS = pytest.mark.parametrize("path", ["relay", "auto"])


@pytest.fixture
def servers(net):
    with named.servers(net, 7640, "blue", "green", "red") as all_three:
        yield all_three


def config(entries, path="relay", **keys):
    return without_leases({"acceleration": path, "rules": [rule("web", AT, entries, **keys)]})


def say(d, *words, code=0):
    done = d.lbctl(*words)
    assert done.returncode == code, done
    return done.stdout + done.stderr


# --- set ----------------------------------------------------------------------------------------

@PATHS
def test_set_switches_backends_and_can_be_repeated(net, daemon, servers, path):
    blue, green, _ = servers
    with daemon(config([blue.entry, {**green.entry, "drain": True}], path)) as d:
        for changed in (True, False):
            reply = d.ctl("set", "web", "blue=drain", "green=ready")
            assert [(b["name"], b["changed"]) for b in reply["backends"]] == \
                [("green", changed), ("blue", changed)]
            assert "warnings" not in reply
            assert served_by(net, LISTEN) == {"green": 12}
        for state, shown in [("disabled", "disabled"), ("drain", "draining"), ("ready", "up")] * 2:
            d.ctl("set", f"{blue.addr}={state}")
            assert states(d)["blue"] == shown
        assert set(served_by(net, LISTEN)) == {"blue", "green"}


def test_set_changes_all_backends_or_none(daemon, servers):
    blue, green, _ = servers
    with daemon(config([blue.entry, green.entry])) as d:
        for words, why in [
                (["web", "blue=drain", "gren=ready"], "gren: no such backend in this rule"),
                (["web", "blue=drain", f"{blue.addr}=ready"], "with another state"),
                (["web", "blue=drain", "green=up"], "expected BACKEND=ready"),
                (["green=up", "blue=drain"], "a misspelt state"),
                (["web", "blue=drain", "=ready"], "expected BACKEND=ready"),
                (["web"], "set needs"), (["", "blue=drain"], "expected a rule's name"),
                (["shop", "blue=drain"], "no such rule"), (["web=drain"], "the name of a rule")]:
            for wait in ([], ["--wait", "1min"]):
                assert why in say(d, "set", *words, *wait, code=1)
        assert "needs a unit" in say(d, "set", "blue=drain", "--wait", "30", code=2)
        assert states(d) == {"blue": "up", "green": "up"}


@pytest.mark.parametrize("words", [["set", "web", "blue=drain"], ["set", "blue=disabled"],
                                   ["drain", "blue"], ["disable", "blue"],
                                   ["remove", "web", "blue"]], ids=" ".join)
def test_taking_the_last_backend_out_warns(daemon, servers, words):
    with daemon(config([servers[0].entry])) as d:
        done = d.lbctl(*words)
        assert (done.returncode, done.stderr) == \
            (0, "lbctl: warning: rule web has no backend left that takes new clients\n")


def test_the_name_of_a_rule_may_have_an_equals_sign(daemon, servers):
    with daemon({"acceleration": "relay",
                 "rules": [rule("env=prod", AT, [s.entry for s in servers])]}) as d:
        d.ctl("set", "env=prod", "green=disabled")
        d.ctl("remove", "env=prod", "blue", "--wait", "1min")
        assert states(d) == {"green": "disabled", "red": "up"}


def test_a_repeated_set_keeps_the_deadline(net, daemon, servers):
    with daemon(config([s.entry for s in servers])) as d:
        d.ctl("set", "blue=drain", "--deadline", "1h")
        d.ctl("set", "blue=drain")
        d.ctl("disable", "blue")
        d.ctl("set", "blue=drain")
        assert d.ctl("backends")["backends"][0]["drain"]["cut_in_ms"] > 3000000


@PATHS
def test_wait_returns_when_the_last_flow_has_ended(net, daemon, servers, path):
    blue, green, _ = servers
    with daemon(config([blue.entry, green.entry], path, balance="first")) as d:
        with named.connect(net, LISTEN) as conn:
            assert named.ask(conn) == "blue"
            said = say(d, "set", "blue=drain", "--deadline", "never", "--wait", "100ms", code=1)
            assert "drains: 1 flow" in said and "is not undone" in said
            assert d.ctl("set", "blue=drain", "--wait", "0", code=1)["done"] is False
            with waiting(d, "set", "blue=drain") as process, takeover.upgraded(d):
                assert named.ask(conn) == "blue" and process.poll() is None
                conn.close()
                assert finish(process) == f"blue ({blue.addr}) of rule web is drained\n"
                assert d.ctl("backends")["backends"][0]["drain"]["done"] is True


def test_a_frozen_daemon_does_not_hold_a_wait(daemon, servers):
    """lbctl would wait a minute for an answer, and run() gives up before."""
    with daemon(config([servers[0].entry])) as d:
        d.process.signal(signal.SIGSTOP)
        try:
            say(d, "set", "blue=drain", "--wait", "100ms", code=3)
        finally:
            d.process.signal(signal.SIGCONT)


def test_no_backend_becomes_ready_in_a_daemon_that_stops(net, daemon, servers):
    d = daemon(config([servers[0].entry], timeouts={"drain_ms": "1h"})).start()
    with named.connect(net, LISTEN) as conn:
        assert named.ask(conn) == "blue"
        d.process.signal(signal.SIGTERM)
        wait_until(lambda: "draining:" in d.log, 5, "the daemon drains")
        assert "going down" in say(d, "set", "blue=ready", "--wait", "100ms", code=1)
    d.wait_stopped()


@releases("changes")
def test_a_wait_works_with_a_daemon_that_cannot_hear_of_it(net, daemon, servers, release):
    with with_version(daemon(config([servers[0].entry])), release) as d:
        with named.connect(net, LISTEN) as conn:
            assert named.ask(conn) == "blue"
            assert "older than lbctl" in say(d, "set", "blue=drain", "--wait", "0", code=1)
        assert "is removed" in say(d, "remove", "web", "blue", "--wait", "1min")


def test_wait_sees_a_flow_that_moves_from_daemon_to_daemon(net, daemon, servers):
    with daemon(config([servers[0].entry])) as d, named.connect(net, LISTEN) as conn, \
            contextlib.ExitStack() as stack:
        assert named.ask(conn) == "blue"
        waits = [stack.enter_context(waiting(d, "set", "blue=drain", "--deadline", "never"))
                 for _ in range(10)]
        for _ in range(10):
            new = takeover.take_over(d)
            stack.callback(new.kill)
            takeover.wait_ended(d)
            d = new
        assert [process.poll() for process in waits] == [None] * 10
        conn.close()
        for process in waits:
            finish(process)


def answers(path, *replies):
    """A stand-in for an old daemon. It gives the <replies> in turn, and repeats the last one."""
    turns = itertools.chain(replies, itertools.repeat(replies[-1]))

    def serve(client):
        read_line(client)
        client.sendall(json.dumps(next(turns)).encode() + b"\n")
    return stand_in(path, serve)


def test_wait_goes_on_while_an_old_daemon_may_hide_a_flow(net, daemon, servers):
    """One flow goes to the new daemon. That lacks the rule of the other, which stays in the old."""
    blue, green, red = servers
    other = (LISTEN[0], LISTEN[1] + 1)
    both = config([green.entry, blue.entry], balance="first")
    both["rules"].append(rule("other", "%s:%d" % other, [red.entry], timeouts={"drain_ms": 60000}))
    with daemon(both) as old, named.connect(net, LISTEN) as moves, \
            named.connect(net, other) as stays, contextlib.ExitStack() as stack:
        assert (named.ask(moves), named.ask(stays)) == ("green", "red")
        begin = time.monotonic()
        new = takeover.take_over(old, {**both, "rules": both["rules"][:1]})
        stack.callback(new.kill)
        wait_until(new.live_flows, 5, "the flow has moved")
        say(new, "set", "blue=drain", "--wait", "1min")
        path = old.admin_socket.with_name(f"admin.sock.ending-{old.pid}")
        reply = json.loads(run(LBCTL, "--socket", path, "--json", "flows").stdout)
        assert reply["transit_ms_ago"] <= (time.monotonic() - begin) * 1000

        def is_held_up():
            return "may still have flows" in say(new, "set", "blue=drain", "--wait", "50ms", code=1)
        path.unlink()
        assert is_held_up()
        with answers(path, {"ok": True, "matched": 0, "transit_ms_ago": 0}):
            assert is_held_up()
        with answers(path, {"ok": True, "matched": 0, "transit_ms_ago": 3600000}):
            say(new, "set", "blue=drain", "--wait", "0")
        # It misses the drain and the first question for its flows.
        with answers(path, {"ok": False}, {"ok": False}, {"ok": True, "matched": 1}):
            assert "drains: 1 flow" in say(new, "set", "blue=drain", "--wait", "0", code=1)
        say(new, "set", "green=ready", "--wait", "0")
        stays.close()
        say(new, "set", "blue=drain", "--wait", "1min")
        takeover.wait_ended(old)


def test_wait_makes_a_backend_ready_only_after_a_new_check(net, daemon, servers):
    blue, green, _ = servers
    with daemon(config([blue.entry, {**green.entry, "drain": True}],
                       health_check={**CHECK, "fall": 1, "down_interval_ms": 50})) as d:
        wait_until(lambda: all(b["checked_by"] for b in d.ctl("backends")["backends"]), 5, "checks")
        green.status = 503  # it has been restarted, and the next check is a minute away
        said = say(d, "set", "blue=drain", "green=ready", "--wait", "300ms", code=1)
        assert "has not passed its health check" in said and "nothing has changed" in said
        with waiting(d, "set", "blue=drain", "green=ready") as process:
            assert served_by(net, LISTEN) == {"blue": 12}
            green.status = 200
            assert f"green ({green.addr}) of rule web is ready\n" in finish(process)
        assert served_by(net, LISTEN) == {"green": 12}


def test_wait_checks_a_backend_again_after_a_long_wait_for_another(daemon, servers):
    blue, green, red = servers
    red.status = 503
    with daemon(config([blue.entry, *({**s.entry, "drain": True} for s in (green, red))],
                       health_check={**CHECK, "down_interval_ms": 50})) as d, \
            waiting(d, "set", "blue=drain", "green=ready", "red=ready") as process:
        time.sleep(2)
        green.status = 503  # its next check is a minute away
        time.sleep(2)
        red.status = 200
        wait_until(lambda: d.count_log(r"green.* is down"), 10, "green is checked again")
        assert states(d)["blue"] == "up"
        green.status = 200
        finish(process)


# --- add and remove -----------------------------------------------------------------------------

@PATHS
def test_add_and_remove_can_be_repeated_from_an_empty_rule_on(net, daemon, servers, path):
    blue, green, _ = servers
    with daemon(config([], path)) as d:
        assert served_by(net, LISTEN, 2) == {"": 2}
        say(d, "ready", "web", code=1)
        for words in (["status"], ["backends"], ["top", "--once", "--every", "500ms"], ["metrics"]):
            say(d, *words)
        for changed in (True, False):
            assert d.ctl("add", "web", blue.addr, "--wait", "5s")["changed"] is changed
            assert d.ctl("add", "web", green.addr, "--name", "green", "--weight",
                         "3")["changed"] is changed
            served = served_by(net, LISTEN)
            assert set(served) == {"blue", "green"} and served["green"] > served["blue"]
        for changed in (True, False):
            assert d.ctl("remove", "web", "green", "--wait", "5s")["changed"] is changed
            assert served_by(net, LISTEN) == {"blue": 12}
        d.ctl("remove", "web", blue.addr)
        assert served_by(net, LISTEN, 2) == {"": 2}
        assert d.ctl("changes")["edits"] == []
        assert d.metric("l4lb_config_generation") == 1


@PATHS
def test_a_removed_backend_keeps_its_flows_until_they_end(net, daemon, servers, path):
    blue, green, _ = servers
    with daemon(config([blue.entry, green.entry], path, balance="first")) as d, \
            named.connect(net, LISTEN) as conn:
        assert named.ask(conn) == "blue"
        assert "is removed, and drains: 1 flow" in say(d, "remove", "web", "blue", "--deadline",
                                                       "never")
        with waiting(d, "remove", "web", "blue") as process:
            assert served_by(net, LISTEN) == {"green": 12}
            assert named.ask(conn) == "blue" and process.poll() is None
            conn.close()
            finish(process)
        d.ctl("add", "web", blue.addr)
        assert states(d) == {"blue": "up", "green": "up"}
        assert d.ctl("changes")["edits"] == []


@pytest.mark.parametrize("in_file", [False, True], ids=["new", "removed-before"])
def test_an_added_backend_gets_clients_only_after_a_check(net, daemon, servers, in_file):
    blue, green, _ = servers
    green.status = 503
    with daemon(config([blue.entry] + [green.entry] * in_file,
                       health_check={**CHECK, "down_interval_ms": 50})) as d:
        d.ctl("remove", "web", green.addr)
        green.answers.clear()
        said = say(d, "add", "web", green.addr, "--wait", "300ms", code=1)
        assert "has not passed" in said and "stays in its rule" in said
        assert served_by(net, LISTEN) == {"blue": 12}
        green.answers.set()
        wait_until(lambda: "503" in say(d, "add", "web", green.addr, "--wait", "0", code=1), 5,
                   "the cause")
        assert served_by(net, LISTEN) == {"blue": 12}
        green.status = 200
        d.ctl("add", "web", green.addr, "--wait", "1min")
        assert served_by(net, LISTEN) == {"blue": 6, "green": 6}


def test_add_meets_the_checks_of_the_file_and_reads_no_new_text(net, daemon, servers):
    blue, green, red = servers
    with daemon(config([blue.entry], resolve={"server": "127.0.0.1:9", "timeout_ms": 200})) as d:
        d.config.write_text("half written: [")
        for words, why in [
                (["web", "10.81.1.2:70000"], 'or unix:/PATH, found "10.81.1.2:70000"; the'),
                (["web", AT], "it listens there"),
                (["web", "/run/app.sock"], "only lb.yaml can add a unix socket"),
                (["web", "green"], "expected an address"), (["web", "blue"], "name of a backend"),
                (["web", green.addr, "--name", "blue"], "another backend of the rule"),
                (["web", green.addr, "--name", "a: b"], "may only have letters"),
                (["web", blue.addr, "--name", "other"], "not with this name"),
                (["web", "nowhere.test:80"], "no address for this name"),
                (["shop", green.addr], "no such rule")]:
            assert why in say(d, "add", *words, code=1)
        say(d, "add", green.addr, code=2)
        assert states(d) == {"blue": "up"} and d.ctl("changes")["edits"] == []
        d.ctl("add", "web", red.addr)
        assert served_by(net, LISTEN) == {"blue": 6, "red": 6}
        assert d.metric("l4lb_last_reload_applied") == 1


def test_a_backend_of_the_file_returns_only_under_its_own_name(daemon, servers):
    blue, green, _ = servers
    twice = ["[fd81:1::2]:80", "[fd81:1:0::2]:80"]
    with daemon(config([blue.entry, *twice])) as d:
        d.ctl("remove", "web", twice[0])
        d.ctl("remove", "web", "blue")
        assert "leave --name out" in say(d, "add", "web", blue.addr, "--name", "other", code=1)
        d.ctl("add", "web", green.addr, "--name", "blue")
        assert f"remove {green.addr} first" in say(d, "add", "web", blue.addr, code=1)
        assert [b["backend"] for b in d.ctl("backends")["backends"]] == [green.addr]


@pytest.mark.parametrize("event", ["upgrade", "crash"])
def test_a_wait_for_a_removal_outlasts_the_daemon(net, daemon, servers, event):
    blue, green, _ = servers
    with daemon(config([green.entry], "auto")) as d, contextlib.ExitStack() as stack:
        d.ctl("add", "web", blue.addr, "--name", "blue")
        d.ctl("set", "green=disabled")
        wait_until(lambda: served_by(net, LISTEN, 1) and d.flows() and
                   d.flows()[-1]["carrier"] == "nat", 10, "the path nat")
        conn = stack.enter_context(named.connect(net, LISTEN))
        assert named.ask(conn) == "blue"
        assert "not removed yet" in say(d, "remove", "web", "blue", "--deadline", "never",
                                        "--wait", "0", code=1)
        process = stack.enter_context(waiting(d, "remove", "web", "blue", "--deadline", "never"))
        wait_until(lambda: d.count_log("drains: it has") == 2, 5, "both commands have come")
        if event == "upgrade":
            stack.enter_context(takeover.upgraded(d))
        else:
            d.crash()
            d.start()
        assert "drains: 1 flow" in say(d, "remove", "web", "blue", "--deadline", "never",
                                       "--wait", "400ms", code=1)
        assert named.ask(conn) == "blue" and process.poll() is None
        conn.close()
        assert finish(process).endswith("\nblue of rule web is removed\n")


@pytest.mark.parametrize("how", ["lbctl", "file"])
def test_a_removed_backend_keeps_its_name_and_its_drain(net, daemon, servers, how):
    blue, green, red = servers

    def check(*words):
        assert "drains: 1 flow" in say(d, "remove", "web", "blue", *words, "--wait", "0", code=1)
        assert named.ask(conn) == "blue"
    with daemon(config([blue.entry] * (how == "file"), "auto")) as d:
        d.ctl("add", "web", blue.addr, "--name", "blue")
        wait_until(lambda: served_by(net, LISTEN, 1) and d.flows() and
                   d.flows()[-1]["carrier"] == "nat", 10, "the path nat")
        with named.connect(net, LISTEN) as conn:
            assert named.ask(conn) == "blue"
            if how == "lbctl":
                d.ctl("remove", "web", "blue", "--deadline", "never")
                d.crash()
                d.start()
                assert [(b["name"], b["state"], b["drain"]["cut_in_ms"]) for b in
                        d.ctl("backends")["backends"]] == [("blue", "draining+removed", None)]
            d.configure(config([green.entry], "auto"))
            with takeover.upgraded(d):
                check("--deadline", "never")
                done = d.lbctl("remove", "web", "bleu", "--wait", "5s")
                assert done.returncode == 0 and "misspelt" in done.stderr
                d.ctl("add", "web", red.addr, "--name", "blue")
                check("--deadline", "never")
                assert d.ctl("remove", "web", "blue", "--deadline", "0", "--wait", "1min")["known"]
                assert d.ctl("remove", "web", "green")["known"]
                assert d.ctl("remove", "web", "green")["known"]


@pytest.mark.parametrize("words", [["set", "blue=ready", "green=drain"], ["revert"]], ids=" ".join)
def test_a_rollback_ends_the_wait_for_a_removal(net, daemon, servers, words):
    blue, green, _ = servers
    with daemon(config([blue.entry, green.entry], balance="first")) as d, \
            named.connect(net, LISTEN) as conn:
        assert named.ask(conn) == "blue"
        with waiting(d, "remove", "web", "blue", "--deadline", "never") as process:
            wait_until(lambda: d.count_log("drains: it has"), 10, "the command has come")
            d.ctl(*words)
            conn.close()
            assert "back in service" in finish(process, code=1)
        assert served_by(net, LISTEN) == {"blue": 12}


def test_many_scripts_may_add_at_once(daemon):
    with daemon(config([])) as d:
        run("xargs", "-P40", "-n1", LBCTL, "--instance", d.instance, "add", "web",
            stdin="\n".join(f"10.81.1.2:{8000 + i}" for i in range(40)))
        assert len(states(d)) == 40


def test_an_edit_changes_one_rule_or_route_where_several_share_a_list(net, daemon, folder):
    (folder / "more.yaml").write_text("""
        x-all: &all [10.81.1.2:7001, {addr: 10.81.1.2:7002, name: two}]
        rules:
          - {name: a, listen: "10.81.0.1:6641", backends: *all}
          - {name: b, listen: "10.81.0.1:6642", backends: *all,
              sni: [{names: [shop.test.], backends: *all}]}
          - {name: c, listen: "10.81.0.1:6643"}
          - {name: u, listen: "10.81.0.1:6643", protocol: udp, backends: []}
        """)
    with daemon({"acceleration": "relay", "include": "more.yaml",
                 "defaults": {"backends": "10.81.1.2:7009"}}) as d:
        d.ctl("remove", "a", "two")
        d.ctl("remove", "b/shop.test", "10.81.1.2")
        d.ctl("add", "b/shop.test", "10.81.1.2:7003")
        d.ctl("add", "c", "10.81.1.2:7004")
        d.ctl("add", "u", "10.81.1.2:7005")
        assert sorted((b["rule"], b["backend"][-1]) for b in d.ctl("backends")["backends"]) == [
            ("a", "1"), ("b", "1"), ("b", "2"), ("b/shop.test", "3"), ("c", "4"), ("c", "9"),
            ("u", "5")]


@pytest.mark.parametrize("balance", ["weighted_round_robin", "least_connections", "source_hash",
                                     "random_two", "first"])
def test_a_reload_may_empty_a_rule_and_fill_it_again(net, daemon, servers, balance):
    blue = servers[0]
    back = ("10.81.1.2", 7649)
    with daemon(config(["%s:%d" % back], "auto", balance=balance)) as d, \
            Talk(net, LISTEN, back, CLIENT, BACKEND) as talk:
        for entries, want in (([], ""), ([blue.entry], "blue")):
            d.configure(config(entries, "auto", balance=balance))
            d.ctl("reload")
            assert served_by(net, LISTEN, 3) == {want: 3}
            talk.exchange(1000)
        talk.finish()
