# SPDX-License-Identifier: MIT
"""`lbctl explain` says what the next real client gets, and asking changes nothing."""
import contextlib

import pytest

from lbtest import hello
from lbtest.grafting import endpoint
from lbtest.nat import many_clients, serve, start  # pylint: disable=unused-import
from lbtest.nat import BACK, CLIENTS, LISTEN, TO, addr, ask, ask_one, echoes, nat_rule, talk
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import wait_until

pytestmark = pytest.mark.usefixtures("many_clients")
PATHS = pytest.mark.parametrize("path", ["relay", "nat"])
ME = CLIENT_ADDR[4]
THREE = [addr(0), addr(1), addr(2)]


@pytest.fixture
def held():
    with contextlib.ExitStack() as stack:
        yield stack


def rules(path, **keys):
    """A rule for each keyword, on the ports from LISTEN on."""
    return [nat_rule(more.pop("backends", THREE), name, LISTEN + i, acceleration=path, **more)
            for i, (name, more) in enumerate(keys.items())]


def to(number):
    return TO[0], LISTEN + number


def explain(d, client, rule):
    row, = d.ctl("explain", client, rule)["rules"]
    return row


def verdict(row):
    return row["verdict"], row["reason"]


def check(row, key):
    found, = [c for c in row["checks"] if c["check"] == key]
    return found


def candidates(destination, first=BACK):
    return [int(b["address"].rpartition(":")[2]) - first for b in destination["backends"]]


def foretell(net, d, rule, number, client=ME):
    """Explains <client> three times, and then connects. Both must agree. Returns the row."""
    for _ in range(3):
        row = explain(d, client, rule)
    before = d.metric("l4lb_ends_total", rule=rule, reason=row["reason"] or "done")
    who = ask(net, sources=[client], to=to(number))[0].who
    if row["verdict"] == "admitted":
        assert who in map(str, candidates(row["destination"])), (who, row)
    else:
        assert row["verdict"] == "refused" and not who.isdigit(), (who, row)
    # The kernel refuses these two itself, where it can.
    if row["reason"] not in ("acl_denied", "rate_limited"):
        wait_until(lambda: d.metric("l4lb_ends_total", rule=rule,
                                    reason=row["reason"] or "done") > before, 5, f"{row} ends so")
    return row


@PATHS
def test_lists_name_their_entry(net, start, serve, folder, path):
    serve(0)
    (folder / "deny").write_text(f"10.81.0.132/30\n{CLIENTS[5]}\n2001:db8::/32\n")
    d = start(*rules(path, r={"backends": [addr()], "allow_list": ["10.81.0.128/28"],
                              "deny_list": [CLIENTS[1]], "deny_list_file": str(folder / "deny")}))
    row = foretell(net, d, "r", 0, CLIENTS[0])
    assert verdict(row) == ("admitted", None) and row["carrier"] == path
    assert check(row, "allow_list")["entry"] == "10.81.0.128/28"
    for client in (CLIENTS[1], CLIENTS[5], CLIENTS[20]):
        assert verdict(explain(d, client, "r")) == ("refused", "acl_denied")
    net.call(CLIENT, refused_at_once, [CLIENTS[1], CLIENTS[5], CLIENTS[20]])
    assert check(explain(d, CLIENTS[1], "r"), "deny_list") == {
        "check": "deny_list", "passes": False, "entry": f"{CLIENTS[1]}/32", "file": None}
    assert d.lbctl("explain", f"{CLIENTS[5]}:4711").stdout.splitlines()[:5] == [
        f"Rule r (tcp): {CLIENTS[5]} would be refused (acl_denied).",
        f"  ok    The rule listens on {endpoint(*TO)}.",
        f"  no    The address matches {CLIENTS[5]}/32 in deny_list_file {folder}/deny.",
        "  ok    The address matches 10.81.0.128/28 in allow_list.",
        f"  ok    The method weighted_round_robin selects {addr()}."]
    assert "  no    The address is not on allow_list.\n" in d.lbctl("explain", CLIENTS[20]).stdout
    row = explain(d, "[2001:db8::1]:80", "r")
    assert verdict(row) == ("refused", "no_listener")
    assert check(row, "deny_list")["entry"] == "2001:db8::/32"
    assert explain(d, f"::ffff:{CLIENTS[0]}", "r")["verdict"] == "admitted"
    d.stop()


@PATHS
def test_a_ban_is_named_and_comes_before_the_lists(net, start, serve, path):
    serve(0)
    d = start(*rules(path, r={"backends": [addr()], "deny_list": [CLIENTS[1]]},
                     other={"backends": [addr()]}))
    d.ctl("ban", "10.81.0.128/30", "--rule", "r", "--for", "1h")
    d.ctl("ban", CLIENTS[9])
    row = explain(d, CLIENTS[1], "r")
    assert verdict(row) == ("refused", "banned") and not check(row, "deny_list")["passes"]
    ban = check(row, "ban")
    assert (ban["entry"], ban["rule"]) == ("10.81.0.128/30", "r")
    assert 3000000 < ban["expires_in_ms"] <= 3600000
    assert (f"  no    {CLIENTS[9]}/32 is banned in all rules until `lbctl unban` ends the ban.\n"
            in d.lbctl("explain", CLIENTS[9], "other").stdout)
    net.call(CLIENT, refused_at_once, [CLIENTS[0], CLIENTS[9]])
    assert foretell(net, d, "other", 1, CLIENTS[0])["verdict"] == "admitted"
    d.ctl("unban", CLIENTS[9])
    assert foretell(net, d, "r", 0, CLIENTS[9])["verdict"] == "admitted"
    d.stop()


def refused_at_once(clients):
    """The kernel may drop the SYNs of such clients, so they do not wait long."""
    for client in clients:
        assert not ask_one(client, seconds=0.2).who.isdigit()


@PATHS
def test_rates_are_read_and_not_spent(net, start, serve, path):
    serve(0)
    rate = {"connections_per_second": 1, "burst": 3, "refuse": "reset"}
    d = start(*rules(path, own={"backends": [addr()], "rate_limit": rate},
                     every={"backends": [addr()], "rate_limit": {
                         **rate, "burst": 1000, "rule_connections_per_second": 1,
                         "rule_burst": 3}}))
    for number, (rule, who) in enumerate([("own", "client"), ("every", "rule")]):
        for _ in range(10):
            assert explain(d, ME, rule)["verdict"] == "admitted"
        assert [a.who for a in ask(net, 3, to=to(number))] == ["0"] * 3

        # A token comes each second, so a slow machine may need more clients.
        def exceeded(number=number, rule=rule):
            ask(net, to=to(number))
            row = explain(d, ME, rule)
            return row if row["verdict"] == "refused" else None
        row = wait_until(exceeded, 10, "the rate is used up")
        assert row["reason"] == "rate_limited" and check(row, "rate_limit")["exceeded_by"] == who
        assert 0 < check(row, "rate_limit")["retry_in_ms"] <= 1000
    assert explain(d, CLIENTS[0], "own")["verdict"] == "admitted"
    wait_until(lambda: explain(d, ME, "own")["verdict"] == "admitted", 5, "a token has come")
    assert ask(net)[0].who == "0"
    d.stop()


@PATHS
def test_connection_limits_and_queues(net, start, serve, held, path):
    serve(0, echoes)
    one, queue = {"backends": [addr()]}, {"queue": {"max": 1, "timeout_ms": 60000}}
    d = start(*rules(path, client={**one, "client_connection_limit": 1},
                     rule={**one, "max_connections": 1},
                     backend={**one, "backend_connection_limit": 1},
                     rule_queue={**one, "max_connections": 1, **queue},
                     backend_queue={**one, "backend_connection_limit": 1, **queue}))
    assert {r["verdict"] for r in d.ctl("explain", ME)["rules"]} == {"admitted"}
    for number in range(5):
        held.enter_context(talk(net, to(number)))
    for number, name in enumerate(["client", "rule", "backend"]):
        assert verdict(foretell(net, d, name, number)) == ("refused", f"{name}_limit")
    assert verdict(foretell(net, d, "client", 0, CLIENTS[0])) == ("admitted", None)
    for number, name in enumerate(["rule", "backend"], 3):
        rule = f"{name}_queue"
        assert verdict(explain(d, ME, rule)) == ("waits", f"{name}_limit")
        held.enter_context(net.connect(*to(number)))
        wait_until(lambda rule=rule: d.metric("l4lb_queue_length", rule=rule), 5, "it waits")
        assert verdict(foretell(net, d, rule, number)) == ("refused", "queue_full")
    text = d.lbctl("explain", ME).stdout
    assert "  no    The client has 1 open connection, and client_connection_limit allows 1." in text
    assert "at its connection limit. The queue has 1 of 1 client, and each waits up to 1m" in text
    held.close()
    d.stop()


@PATHS
def test_the_backend_is_the_one_that_the_client_gets(net, start, serve, path):
    for number in range(3):
        serve(number)
    d = start(*rules(path, hashed={"balance": "source_hash"}, turns={},
                     sticky={"sticky": {"enabled": True}},
                     spare={"backends": [addr(0), {"addr": addr(1), "backup": True}]}))
    got = {client: candidates(foretell(net, d, "hashed", 0, client)["destination"])
           for client in CLIENTS[:10]}
    assert {len(found) for found in got.values()} == {1} and len(set(map(tuple, got.values()))) > 1
    d.ctl("disable", "hashed", addr(got[CLIENTS[0]][0]))
    assert candidates(foretell(net, d, "hashed", 0, CLIENTS[0])["destination"]) != got[CLIENTS[0]]

    # If each question used a turn, two of them would send every client to the same backend.
    served = set()
    for _ in range(3):
        for _ in range(2):
            assert candidates(explain(d, ME, "turns")["destination"]) == [0, 1, 2]
        served.add(ask(net, to=to(1))[0].who)
    assert served == {"0", "1", "2"}

    assert explain(d, ME, "sticky")["destination"]["by"] == "weighted_round_robin"
    assert not d.ctl("sticky", "sticky")["clients"]
    own = int(ask(net, to=to(2))[0].who)
    d.ctl("drain", "sticky", addr(own))
    destination = foretell(net, d, "sticky", 2)["destination"]
    assert (destination["by"], candidates(destination)) == ("sticky", [own])
    assert own not in candidates(foretell(net, d, "sticky", 2, CLIENTS[0])["destination"])

    assert candidates(foretell(net, d, "spare", 3)["destination"]) == [0]
    d.ctl("disable", "spare", addr(0))
    assert foretell(net, d, "spare", 3)["destination"]["backends"] == [
        {"backend": addr(1), "name": None, "address": addr(1), "backup": True}]
    d.ctl("disable", "spare", addr(1))
    assert verdict(foretell(net, d, "spare", 3)) == ("refused", "no_backend")
    d.stop()


def test_every_method_and_the_clients_own_address(net, start, serve, held):
    for number in range(3):
        serve(number, echoes)
    limited = {"backend_connection_limit": 1}
    d = start(*rules("relay", first={"balance": "first", **limited},
                     least={"balance": "least_connections", **limited},
                     two={"balance": "random_two", **limited},
                     own={"source": ["client"], "backends": [endpoint(BACKEND_ADDR[6], BACK)]},
                     many={"backends": [addr(i) for i in range(20)]}))
    for number, (rule, count) in enumerate([("first", 1), ("least", 2), ("two", 2)]):
        held.enter_context(talk(net, to(number)))
        full = [int(f["backend"].rpartition(":")[2]) - BACK for f in d.live_flows("--rule", rule)]
        found = candidates(foretell(net, d, rule, number)["destination"])
        assert len(found) == count and len(full) == 1 and full[0] not in found, (rule, found)
    assert verdict(foretell(net, d, "own", 3)) == ("refused", "no_source")
    assert f", {addr(15)} and 4 more.\n" in d.lbctl("explain", ME, "many").stdout
    held.close()
    d.stop()


def test_a_rule_without_backends_gets_one(net, start, serve):
    serve(0)
    d = start(*rules("auto", r={"backends": [], "balance": "source_hash"}))
    assert verdict(foretell(net, d, "r", 0)) == ("refused", "no_backend")
    d.ctl("add", "r", addr(), "--name", "blue")
    assert verdict(foretell(net, d, "r", 0)) == ("admitted", None)
    assert f"The method source_hash selects blue ({addr()})." in d.lbctl("explain", ME).stdout
    d.stop()


def test_an_ejected_backend_is_the_last_resort(net, start, serve):
    serve(1)
    d = start(*rules("relay", r={"backends": THREE[:2],
                                 "passive_health": {"failures": 1, "eject_ms": 60000}}))
    wait_until(lambda: ask(net) and candidates(explain(d, ME, "r")["destination"]) == [1], 10,
               "the first backend is ejected")
    d.ctl("disable", "r", addr(1))
    serve(0)
    row = foretell(net, d, "r", 0)
    assert row["verdict"] == "admitted" and row["destination"]["ejected"]
    d.stop()


def test_proxies_routes_and_families(net, start, serve):
    serve(1, lambda conn, _: conn.recv(1 << 16) and conn.sendall(b"route"))
    serve(0, host=BACKEND_ADDR[6])
    six = [endpoint(BACKEND_ADDR[6], BACK)]
    d = start(*rules(
        "auto", proxied={"accept_proxy_protocol": [CLIENTS[0]], "deny_list": [CLIENTS[1]]},
        routed={"backends": [], "sni": [
            {"names": ["a.example", "b.example"], "backends": [addr(1)]},
            {"name": "old", "names": ["c.example"],
             "backends": [{"addr": addr(2), "drain": True}]}]},
        across={"backends": six}),
        {**nat_rule(six, "six"), "listen": endpoint(LB_ADDR[6], LISTEN)})
    row = foretell(net, d, "proxied", 0)
    assert verdict(row) == ("refused", "proxy_untrusted")
    assert verdict(row["behind_proxy"]) == ("admitted", None)
    assert verdict(explain(d, CLIENTS[1], "proxied")["behind_proxy"]) == ("refused", "acl_denied")
    assert verdict(explain(d, CLIENTS[0], "proxied")) == ("admitted", None)

    row = explain(d, ME, "routed")
    assert [verdict(r["destination"]) for r in [*row["routes"], row]] == [
        ("admitted", None), ("refused", "no_backend"), ("refused", "unknown_name")]
    assert row["verdict"] == "admitted"
    assert verdict(explain(d, ME, "routed/old")) == ("refused", "no_backend")
    assert (f"  ok    For the name a.example or b.example: The method weighted_round_robin selects "
            f"{addr(1)}.\n") in d.lbctl("explain", ME, "routed").stdout
    with net.connect(*to(1)) as s:
        s.sendall(hello.records(hello.message("b.example")))
        assert s.recv(100) == b"route"

    row = foretell(net, d, "across", 2)
    assert row["carrier"] in ("relay", "sockmap") and row["why"] == "family"
    assert explain(d, CLIENT_ADDR[6], "six")["carrier"] == "nat"
    assert ask(net, to=(LB_ADDR[6], LISTEN))[0].who == "0"
    assert verdict(explain(d, ME, "six")) == ("refused", "no_listener")

    for words, error in [(["10.0.0.0/8"], "not a prefix"), (["fd81::/64"], "not a prefix"),
                         ([ME, "none"], "no such rule"), (["host.example"], "an address")]:
        done = d.lbctl("explain", *words)
        assert done.returncode and error in done.stderr and not done.stdout, done
    d.stop()


@pytest.mark.parametrize("udp_path, family", [("relay", 4), ("graft", 6)])
def test_udp(udp, family):
    udp.serve(3, family)
    me = CLIENT_ADDR[family]
    d = udp.start(udp.rule("u", 0, (0, 1, 2), family, balance="source_hash",
                           client_connection_limit=1),
                  udp.rule("full", 1, (0,), family, backend_connection_limit=1),
                  udp.rule("denied", 2, (0,), family, deny_list=[me]),
                  udp.rule("dead", 3, (0,), family))
    path = explain(d, me, "dead")["why"]
    d.ctl("disable", "dead", udp.backend(0, family))
    row = explain(d, me, "u")
    client = udp.client(family)
    client.ask()
    assert (row["protocol"], row["verdict"]) == ("udp", "admitted")
    assert [b["backend"] for b in row["destination"]["backends"]] == [
        f["backend"] for f in d.live_flows()]
    udp.client(family, 1).ask()
    rows = d.ctl("explain", me)["rules"]
    for number, reason in enumerate(["client_limit", "backend_limit", "acl_denied", "no_backend"]):
        assert verdict(rows[number]) == ("refused", reason)
        udp.check_refused(udp.client(family, number), reason)
    assert explain(d, me, "dead")["why"] == path
    d.ctl("ban", me, "--rule", "dead")
    udp.check_refused(udp.client(family, 3), explain(d, me, "dead")["reason"])
    assert explain(d, me, "dead")["reason"] == "banned"
