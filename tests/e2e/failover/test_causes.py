# SPDX-License-Identifier: MIT
"""Every view names a backend, and says what is wrong with it, why, and since when."""
import contextlib
import re
import time

import pytest

from lbtest import dns, takeover
from lbtest.backends import Backend, good, http
from lbtest.clients import attempt, says_y
from lbtest.daemon import rule
from lbtest.net import LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import reload

AT = (LB_ADDR[4], 6930)
PORTS = (7930, 7931, 7932)
A, B, C = (f"10.81.1.2:{port}" for port in PORTS)
CHECK = {"protocol": "http", "interval_ms": 100, "timeout_ms": 2000}
LAST_CHANGE = "l4lb_backend_last_change_timestamp_seconds"


def config(backends, **keys):
    return {"graft": {"max_flows": 256}, "workers": 1,
            "rules": [rule("db", "%s:%d" % AT, backends, **{"acceleration": "relay", **keys})]}


def named(addr, name, **keys):
    return {"addr": addr, "name": name, **keys}


def server(net, port, kind=says_y):
    return contextlib.closing(Backend(net, port, kind))


def rows(d):
    told = d.ctl("backends")
    return {r["name"]: r for r in told["backends"] + told["unresolved"]}


def wait_for(d, name, condition, cause=None, meanwhile=lambda: None):
    """Waits until the backend has this condition and such a cause. Returns its row."""
    row = {}

    def has():
        meanwhile()
        row.update(rows(d).get(name, {}))
        return row.get("condition") == condition and (
            re.search(cause, row["cause"]) if cause else row["cause"] is None)
    wait_until(has, 15, lambda: f"{condition}, {cause}: {row}", 0.1)
    return row


def assert_all_views_say(d, *words):
    """The words are on one line of each view for people, and in each one for programs."""
    for view in ("backends", "status", "top --once --every 500ms"):
        text = d.lbctl(*view.split()).stdout
        assert any(all(w in line for w in words) for line in text.splitlines()), text
        assert re.fullmatch(r"[ -~\n]*", text), text
    status, top = d.ctl("status"), d.ctl("top")
    for listed in (status["trouble"], top["backends"] + top["unresolved"]):
        assert any(all(w in " ".join(map(str, r.values())) for w in words) for r in listed), listed


def test_all_views_have_the_present_cause_of_a_down_backend(net, daemon):
    with daemon(config([named(A, "pg1")], health_check=CHECK)) as d:
        wait_for(d, "pg1", "down", "Connection refused")
        down_before = time.monotonic()
        assert_all_views_say(d, "pg1", "down", "Connection refused")
        assert d.count_log(rf"backend pg1 \({A}\) is down")
        with server(net, PORTS[0], http(b"\x1b[2J\xff<b>hello\r\n\r\n")) as backend:
            wait_for(d, "pg1", "down", "<b>hello")
            assert_all_views_say(d, "pg1", "down", "<b>hello")
            backend.serve = http(b"HTTP/1.1 503 Busy\r\n\r\n")
            wait_for(d, "pg1", "down", "status 503")
            lasted_ms = (time.monotonic() - down_before) * 1000
            assert rows(d)["pg1"]["since_ms"] >= lasted_ms - 2
            healed, healed_s = time.monotonic(), time.time()
            backend.serve = good
            assert wait_for(d, "pg1", "up")["since_ms"] <= (time.monotonic() - healed) * 1000 + 2
            assert healed_s - 2 <= d.metric(LAST_CHANGE, backend=A) <= time.time()
            assert d.ctl("status")["trouble"] == []


@pytest.mark.parametrize("path", ["relay", "nat"])
def test_an_unchecked_backend_shows_that_it_fails_and_that_it_works_again(net, daemon, path):
    def served_on_the_path():
        return attempt(net, AT) == "y" and [f["carrier"] for f in d.flows()[-2:]] == [path] * 2

    with server(net, PORTS[1]), \
            daemon(config([named(A, "pg1"), named(B, "pg2")], acceleration=path)) as d:
        with server(net, PORTS[0]):
            wait_until(served_on_the_path, 15, d.flows, 0.03)
            assert wait_for(d, "pg1", "up")["checked"] is False
        row = wait_for(d, "pg1", "up+failing", "^cannot connect: Connection refused$",
                       lambda: attempt(net, AT))
        assert (row["state"], row["eligible"]) == ("up", True)
        assert_all_views_say(d, "pg1", "up+failing", "Connection refused")
        assert re.search(r"pg2 +up .* unchecked ", d.lbctl("backends").stdout)
        with server(net, PORTS[0]):
            wait_for(d, "pg1", "up", meanwhile=lambda: attempt(net, AT))
        assert {(f["backend"], f["backend_name"]) for f in d.flows()} == {(A, "pg1"), (B, "pg2")}


def test_an_ejection_names_the_last_failure_and_the_backup_that_serves(net, daemon):
    backends = [named(A, "pg1"), named(B, "pg2", backup=True), named(C, "pg3", backup=True)]
    with server(net, PORTS[1]), daemon(config(
            backends, backups="first", retries=0,
            passive_health={"failures": 2, "eject_ms": "10min"})) as d:
        assert [r["serving"] for r in rows(d).values()] == [True, False, False]
        wait_for(d, "pg1", "ejected", "failed.*Connection refused", lambda: attempt(net, AT))
        assert [r["serving"] for r in rows(d).values()] == [False, True, False]
        assert_all_views_say(d, "pg1", "ejected", "Connection refused")
        table = d.lbctl("backends").stdout
        assert re.search(r"pg2 .* active-backup,", table) and re.search(r"pg3 .* backup,", table)


def test_commands_take_a_name_and_a_reload_renames_without_loss(net, daemon):
    with server(net, PORTS[0]), \
            daemon(config([named(A, "pg1"), named(B, "pg2", drain=True)])) as d, \
            net.connect(*AT) as conn:
        assert conn.recv(1) == b"y"
        assert [f["backend_name"] for f in d.live_flows("--backend", "pg1")] == ["pg1"]
        assert not d.live_flows("--backend", "pg2")
        assert d.lbctl("weight", "pg1", "7").stdout == \
            f"pg1 ({A}) of rule db: weight 7 instead of 1\n"
        d.ctl("disable", "db", "pg1")
        before = wait_for(d, "pg1", "disabled", "by lbctl")
        wait_for(d, "pg2", "draining", "in the configuration")
        # The two swap their names.
        reload(d, config([named(A, "pg2"), named(B, "pg1", drain=True)]))
        after = rows(d)["pg2"]
        assert [after[k] for k in ("id", "weight", "flows", "cause")] == \
            [before["id"], 7, 1, before["cause"]]
        assert after["since_ms"] >= before["since_ms"]
        assert d.metrics()["l4lb_backend_info",
                           frozenset({"rule": "db", "backend": A, "name": "pg2"}.items())] == 1
        assert d.metric("l4lb_backend_info") == 2
        d.ctl("drain", "pg2", "--deadline", "never")
        wait_for(d, "pg2", "draining+disabled", r"^draining for \d+ s: .*; disabled for \d+ s: ")
        assert d.count_log(rf"backend pg2 \({A}\) drains")
        assert d.ctl("kill", "--backend", "pg2")["killed"] == 1
        assert d.wait_flows(1)[0]["backend_name"] == "pg2"
        reload(d, config([A]))
        assert list(rows(d)) == [None]
        assert "no rule has such a backend" in d.lbctl("enable", "pg2").stderr


def test_a_name_stands_for_all_addresses_and_says_why_it_has_none(net, daemon):
    records = {"h.test": [("A", 1, "10.81.1.2")]}
    with contextlib.closing(dns.Zone(net, records, 8600)), daemon(config(
            [named("_pg._tcp.test", "pg")],
            resolve={"server": f"{dns.SERVER}:8600", "required": False, "family": "ipv4",
                     "interval_ms": 1000})) as d:
        wait_for(d, "pg", "unresolved", "^no address: .")
        assert d.ctl("backends")["backends"] == []
        assert_all_views_say(d, "pg", "unresolved", "no address: ")
        assert "no address now" in d.lbctl("drain", "pg").stderr
        records["_pg._tcp.test"] = [("SRV", 1, (1, 1, port, "h.test")) for port in PORTS[:2]]
        wait_for(d, "pg", "up")
        d.ctl("disable", "pg")
        table = d.lbctl("backends").stdout
        assert re.findall(r"_pg._tcp.test +pg +disabled .* (10\.\S+)", table) == [A, B], table


def test_causes_and_their_ages_survive_an_upgrade(net, daemon):
    backends = [named(A, "down"), named(B, "drained", check={"enabled": False}),
                named(C, "failing", check={"enabled": False})]
    with daemon(config(backends, health_check=CHECK, retries=0)) as old:
        old.ctl("drain", "drained")
        wait_for(old, "down", "down", "refused")
        wait_for(old, "failing", "up+failing", "refused", lambda: attempt(net, AT))
        wait_until(lambda: min(r["since_ms"] for r in rows(old).values()) > 1100, 10, "they age",
                   every=0.2)
        before, dates = rows(old), old.metric(LAST_CHANGE)
        new = takeover.take_over(old)
        try:
            takeover.wait_ended(old)
            for name, row in rows(new).items():
                assert (row["condition"], row["cause"]) == \
                    (before[name]["condition"], before[name]["cause"])
                assert row["since_ms"] >= before[name]["since_ms"], name
            assert new.metric(LAST_CHANGE) == dates
        finally:
            new.stop()
