# SPDX-License-Identifier: MIT
"""
What lbctl has changed survives a reload, an upgrade, a crash and a restart. `changes` shows it, and
`revert` returns to the file. A damaged state file is reported and prevents no start.
"""
import contextlib
import json
import shutil

import pytest

from lbtest import dns, named, takeover
from lbtest.daemon import PROGRAM, rule, without_leases
from lbtest.named import served_by
from lbtest.process import wait_until
from lbtest.versions import releases, with_version

LISTEN = ("10.81.0.1", 6650)
AT = "%s:%d" % LISTEN
NOTHING = "nothing differs from the file\n"


@pytest.fixture
def servers(net):
    with named.servers(net, 7650, "blue", "green", "red", "grey", "gold") as all_five:
        yield all_five


def config(entries, path="relay", admin=None, **keys):
    return without_leases({"acceleration": path, "admin": {"metrics": "off", **(admin or {})},
                           "rules": [rule("web", AT, entries, **keys)]})


def in_file(servers):
    blue, green, red, grey, _ = servers
    return [blue.entry, {**green.entry, "drain": True}, red.entry, grey.entry]


def change_everything(d, servers):
    d.ctl("set", "blue=drain", "green=ready", "--deadline", "1h")
    d.ctl("weight", "green", "2")
    d.ctl("disable", "red")
    d.ctl("remove", "web", "grey")
    d.ctl("add", "web", servers[4].addr, "--name", "gold")
    d.ctl("ban", "192.0.2.0/24", "--for", "1h")


def assert_all_changed(net, d):
    # The kernel and the daemon each take their own turns, so the shares are not exact.
    served = served_by(net, LISTEN)
    assert set(served) == {"green", "gold"} and served["green"] > served["gold"]
    rows = {b["name"]: b for b in d.ctl("backends")["backends"] if b["state"] != "removed"}
    assert {name: b["state"] for name, b in rows.items()} == \
        {"blue": "draining", "green": "up", "red": "disabled", "gold": "up"}
    assert rows["green"]["weight"] == 2
    assert 3000000 < rows["blue"]["drain"]["cut_in_ms"] <= 3600001
    assert [b["prefix"] for b in d.ctl("bans")["bans"]] == ["192.0.2.0/24"]


def state_file(d):
    return d.admin_socket.with_suffix(".state")


@pytest.mark.parametrize("path", ["relay", "auto"])
def test_changes_survive_reload_crash_restart_and_upgrade(net, daemon, servers, path):
    with daemon(config(in_file(servers), path)) as d:
        change_everything(d, servers)
        for words in (["reload", "--dry-run"], ["reload"]):
            done = d.lbctl(*words)
            assert done.stdout.startswith("no changes\n") and "`lbctl changes`" in done.stderr
        assert_all_changed(net, d)
        for end in (d.crash, d.stop):
            end()
            d.start()
            assert_all_changed(net, d)
            assert d.count_log("6 changes made with lbctl are in force") == 1
        with takeover.upgraded(d):
            assert_all_changed(net, d)
        d.start()
        assert_all_changed(net, d)


def test_an_upgrade_needs_no_state_file(net, daemon, servers):
    both = config(in_file(servers), admin={"state_file": "off"})
    both["rules"].append(rule("dns", AT, [], protocol="udp"))
    with daemon(both) as d:
        change_everything(d, servers)
        assert "not saved" in d.lbctl("changes").stdout and not state_file(d).exists()
        reloads = d.count_log("reload: ")
        with takeover.upgraded(d):
            assert_all_changed(net, d)
            assert d.count_log("reload: ") == reloads  # no client has met the file's backends
        d.start()
        assert d.lbctl("changes").stdout == NOTHING


@releases(without="changes")
def test_changes_made_under_a_release_are_saved_after_the_upgrade(net, daemon, servers, release):
    blue, green, *_ = servers
    plain = {"acceleration": "relay", "rules": [rule("web", AT, [blue.addr, green.addr])]}
    old = with_version(daemon(plain), release).start()
    old.ctl("disable", "web", blue.addr)
    new = takeover.successor(old)
    with contextlib.ExitStack() as stack:
        stack.callback(new.kill)
        new.start()
        takeover.wait_ended(old)
        new.crash()
        new.command.remove("--takeover")
        new.start()
        assert served_by(net, LISTEN) == {"green": 12}


@releases("changes")
@pytest.mark.parametrize("first_old", [True, False], ids=["old first", "new first"])
@pytest.mark.parametrize("way", ["state file", "takeover"])
@pytest.mark.whole
def test_changes_go_from_one_version_to_the_other(net, daemon, servers, release, first_old, way):
    first, second = (release, PROGRAM) if first_old else (PROGRAM, release)
    admin = {"state_file": "off"} if way == "takeover" else {}
    d = with_version(daemon(config(in_file(servers), admin=admin)), first).start()
    change_everything(d, servers)
    if way == "state file":
        d.crash()
    with with_version(takeover.successor(d) if way == "takeover" else d, second) as new:
        if way == "takeover":
            takeover.wait_ended(d)
        assert_all_changed(net, new)
        assert "5 changes undone, 1 ban " in new.lbctl("revert").stdout
        assert set(served_by(net, LISTEN)) == {"blue", "red", "grey"}


def test_changes_shows_the_difference_and_revert_ends_it(net, daemon, servers):
    blue, green, red, grey, gold = servers
    with daemon(config(in_file(servers))) as d:
        assert d.lbctl("changes").stdout == NOTHING
        change_everything(d, servers)
        lines = [line.split() for line in d.lbctl("changes").stdout.splitlines()]
        assert lines[3][3:6] == ["drain,", "cut", "in"]
        assert lines[:3] + lines[4:] == [
            ["RULE", "BACKEND", "NAME", "NOW", "FILE"],
            ["web", grey.addr, "grey", "removed", "listed"],
            ["web", gold.addr, "gold", "added", "-"],
            ["web", green.addr, "green", "ready", "drain"],
            ["web", green.addr, "green", "weight", "2", "weight", "1"],
            ["web", red.addr, "red", "disabled", "enabled"],
            ["1", "ban:", "see", "`lbctl", "bans`"], ["saved", "in", str(state_file(d))]]
        assert d.ctl("status")["changes"] == \
            {"count": 5, "bans": 1, "file": str(state_file(d)), "problem": None}
        assert "5 changes undone, 0 bans" in d.lbctl("revert", "--rule", "web").stdout
        assert "0 changes undone, 1 ban " in d.lbctl("revert").stdout
        assert d.lbctl("revert").stdout == d.lbctl("changes").stdout == NOTHING
        assert served_by(net, LISTEN) == {blue.name: 4, red.name: 4, grey.name: 4}
        assert not state_file(d).exists()


def test_a_refused_revert_changes_nothing(net, daemon, servers):
    """The removed backend cannot return, because this host lacks its source address."""
    *others, grey = in_file(servers)
    with daemon(config(in_file(servers))) as d:
        change_everything(d, servers)
        d.configure(config([*others, {**grey, "source": "192.0.2.77"}]))
        d.ctl("reload")
        assert "the backends stay as they were" in d.ctl("revert", code=1)["error"]
        assert_all_changed(net, d)


def test_a_reload_says_that_a_new_address_ends_a_drain(daemon, servers):
    blue, green, *_ = servers
    with daemon(config([blue.entry])) as d:
        d.ctl("set", "blue=drain")
        d.configure(config([{"addr": green.addr, "name": "blue"}]))
        assert "what lbctl has set for backend blue ends" in d.ctl("reload")["changes"]


@releases(without="changes")
def test_the_file_is_out_of_date_after_a_release_has_served(net, daemon, servers, release):
    blue, green, *_ = servers
    with daemon({"acceleration": "relay", "rules": [rule("web", AT, [blue.addr])]}) as d:
        d.ctl("add", "web", green.addr)
        d.ctl("ban", "192.0.2.1")
        saved = state_file(d).read_text()
    with_version(d, release).start()
    assert state_file(d).read_text() == saved
    new = takeover.successor(d)
    with new:
        takeover.wait_ended(d)
        assert new.lbctl("changes").stdout == NOTHING and not state_file(d).exists()


@pytest.mark.parametrize("how", ["reload", "crash"])
def test_the_file_wins_where_it_changes_the_same_thing(net, daemon, servers, how):
    blue, green, red, _, gold = servers
    with daemon(config(in_file(servers))) as d:
        change_everything(d, servers)
        d.ctl("unban", "192.0.2.0/24")
        for entries in ([{**blue.entry, "drain": True}, {**green.entry, "weight": 3}, gold.entry],
                        [blue.entry, red.entry]):
            # A backend that returned within the drain time would keep its changes.
            d.configure(config(entries, timeouts={"drain_ms": 0} if gold.entry in entries else {}))
            if how == "reload":
                d.ctl("reload")
            else:
                d.crash()
                d.start()
            assert d.lbctl("changes").stdout == NOTHING
        assert served_by(net, LISTEN) == {"blue": 6, "red": 6}
        assert not state_file(d).exists()


def test_changes_of_host_names_survive_also_without_an_address(net, daemon):
    records = {"h.test": [("A", 1, "10.81.1.2"), ("A", 1, "10.81.1.3")],
               "new.test": [("A", 1, "10.81.1.4")]}
    resolve = {"server": f"{dns.SERVER}:8650", "addresses": "all", "family": "ipv4"}
    with contextlib.closing(dns.Zone(net, records, 8650)), \
            daemon(config(["h.test:80"], resolve=resolve)) as d:
        def states():
            return sorted((b["address"], b["state"]) for b in d.ctl("backends")["backends"])
        d.ctl("add", "web", "new.test:80")
        d.ctl("set", "new.test:80=disabled", "10.81.1.3:80=drain")
        assert "behind a host name" in d.ctl("remove", "web", "10.81.1.2:80", code=1)["error"]
        before = states()
        d.crash()
        gone = records.pop("new.test")
        d.start()
        d.ctl("reload")
        assert states() == before[:2] == [("10.81.1.2:80", "up"), ("10.81.1.3:80", "draining")]
        records["new.test"] = gone
        wait_until(lambda: states() == before, 20, states)


def test_each_address_keeps_its_deadline_where_the_file_drains_a_host_name(net, daemon):
    records = {"h.test": [("A", 1, "10.81.1.2"), ("A", 1, "10.81.1.3")]}
    resolve = {"server": f"{dns.SERVER}:8652", "addresses": "all", "family": "ipv4"}
    with contextlib.closing(dns.Zone(net, records, 8652)), \
            daemon(config([{"addr": "h.test:80", "drain": True}], resolve=resolve)) as d:
        def spared():
            return [b["address"] for b in d.ctl("backends")["backends"]
                    if b["drain"]["cut_in_ms"] is None]
        d.ctl("drain", "web", "10.81.1.3:80", "--deadline", "never")
        d.crash()
        d.start()
        assert spared() == ["10.81.1.3:80"]
        d.ctl("revert")
        assert not spared() and d.lbctl("changes").stdout == NOTHING


def test_the_drain_of_an_address_outlasts_its_absence_from_dns(net, daemon):
    one, both = [("A", 1, "10.81.1.2")], [("A", 1, "10.81.1.2"), ("A", 1, "10.81.1.3")]
    records = {"h.test": both}
    resolve = {"server": f"{dns.SERVER}:8651", "addresses": "all", "family": "ipv4",
               "required": False, "interval_ms": 1000}
    with contextlib.closing(dns.Zone(net, records, 8651)), \
            daemon(config(["h.test:80"], resolve=resolve)) as d:
        def state():
            return {b["address"]: b["state"]
                    for b in d.ctl("backends")["backends"]}.get("10.81.1.3:80")

        def answer(found, want):
            records["h.test"] = found
            wait_until(lambda: state() == want, 20, lambda: f"{want}, not {state()}")
        d.ctl("set", "10.81.1.3:80=drain")
        answer(one, "draining+removed")
        assert len(d.ctl("changes")["overrides"]) == 1
        assert "does not have this address" in d.lbctl("set", "10.81.1.3:80=ready", "--wait",
                                                       "100ms").stderr
        d.crash()
        del records["h.test"]
        d.start()
        answer(both, "draining")
        answer(one, "draining+removed")
        d.ctl("revert")
        assert state() is None
        answer(both, "up")


@pytest.mark.parametrize("damage", [
    lambda text: "", lambda text: text[:len(text) // 2], lambda text: "[]", lambda text: "\0" * 99,
    lambda text: text.replace('"version": 1', '"version": 2'),
    lambda text: text.replace('"weight": 2', '"weight": 70000'),
    lambda text: text.replace('"remove": true', '"remove": "yes"'),
], ids=["empty", "half", "array", "zeros", "later", "weight", "type"])
def test_a_damaged_file_is_reported_and_kept(net, daemon, servers, damage):
    with daemon(config(in_file(servers))) as d:
        change_everything(d, servers)
        d.crash()
        damaged = damage(state_file(d).read_text())
        state_file(d).write_text(damaged)
        d.start()
        assert d.count_log("warn +the saved changes made with lbctl are not in force") == 1
        assert "are not in force" in d.lbctl("status").stdout
        assert served_by(net, LISTEN) == {"blue": 4, "red": 4, "grey": 4}
        d.ctl("set", "blue=drain")
        assert d.ctl("status")["changes"]["problem"] is None
        assert state_file(d).with_suffix(".state.refused").read_text() == damaged


def test_an_edit_that_no_longer_fits_leaves_the_other_rules_theirs(daemon):
    def both(listen):
        return {"acceleration": "relay",
                "rules": [rule(name, listen if name == "a" else f"10.81.0.1:{6654 + i}", [])
                          for i, name in enumerate("bcadef")]}
    with daemon(both("127.0.0.1:6651")) as d:
        d.ctl("add", "a", "127.0.0.1:6653")
        for name in "bbcddef":
            d.ctl("add", name, f"10.81.1.2:{80 + len(d.ctl('changes')['edits'])}")
        d.configure(both("127.0.0.1:6653"))  # the added backend would be the rule itself
        assert "see `lbctl changes`" in d.ctl("reload", code=1)["error"]
        d.crash()
        d.start()
        changes = d.ctl("changes")
        assert [e["rule"] for e in changes["edits"]] == list("bbcddef")
        assert "are not in force" in changes["problem"]


def test_a_change_that_cannot_be_saved_holds_and_warns(net, daemon, servers, folder):
    path = folder / "state" / "changes"
    with daemon(config(in_file(servers), admin={"state_file": str(path)})) as d:
        done = d.lbctl("set", "blue=drain")
        assert done.returncode == 0 and f"{path} cannot be written" in done.stderr
        assert "blue" not in served_by(net, LISTEN)
        path.parent.mkdir()
        wait_until(lambda: d.ctl("status")["changes"]["problem"] is None, 30, "another try")
        assert json.loads(path.read_text())["version"] == 1
        assert not d.lbctl("set", "blue=drain").stderr
        shutil.rmtree(path.parent)
        assert "cannot be written" in d.lbctl("set", "red=disabled").stderr
        path.parent.mkdir()
    assert "red" in [item["name"] for item in json.loads(path.read_text())["overrides"]]


def test_the_state_directory_takes_over_from_the_file_beside_the_socket(net, daemon, servers,
                                                                        folder):
    with daemon(config(in_file(servers))) as d:
        change_everything(d, servers)
        d.crash()
        d.command = ["env", f"STATE_DIRECTORY={folder}:/nowhere", *d.command]
        d.start()
        assert_all_changed(net, d)
        assert (folder / f"admin-{d.instance}.state").exists() and not state_file(d).exists()
