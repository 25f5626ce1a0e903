# SPDX-License-Identifier: MIT
"""
What users meet when `source: client` cannot work: clients whose address no backend can answer,
backends that do not route their answers through the load balancer, and NAT on its host.
"""
import concurrent.futures
import contextlib
import signal
import socket

import pytest

from lbtest.grafting import LB_BACK_ADDR, endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB
from lbtest.process import PATIENCE, wait_until
from lbtest.scene import LEASE, PORT, PORTS, PROBE, Scene

# A second address of the backends' host, whose answers the tests can send astray.
ASTRAY = {4: "10.81.1.3", 6: "fd81:1::3"}
NEIGHBOUR = "10.81.1.66"
GOOD = endpoint(BACKEND_ADDR[4], PORTS["A"])
GOOD6 = endpoint(BACKEND_ADDR[6], PORTS["C"])
BAD = endpoint(ASTRAY[4], PORTS["B"])
CHECKS = {"protocol": "tcp", "interval_ms": 100}
# One failure that counts would eject a backend for longer than any test lasts.
TOUCHY = {"failures": 1, "eject_ms": 600_000}
# Far beyond what a client of the tests waits.
LONG = {"connect_ms": 600_000}
WAIT = 15 * PATIENCE


@pytest.fixture
def s(request, ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        made = Scene(stack, folder, getattr(request, "param", "auto"))
        made.lease = LEASE  # only connections of the daemon examine the way back
        made.run(f"ip addr add {ASTRAY[4]}/24 dev eth0; ip addr add {NEIGHBOUR}/24 dev eth0;"
                 f"ip addr add {ASTRAY[6]}/64 dev eth0 nodad preferred_lft 0;"
                 f"ip -6 route add default via {LB_BACK_ADDR[6]}", BACKEND)
        # Neighbour discovery for a foreign source waits for a link-local address that is ready.
        made.run("ip addr add fe80::1/64 dev lb1 nodad")
        made.run("ip addr add fe80::2/64 dev eth0 nodad", BACKEND)
        yield made


def way_back(s, there, family=4):
    """Gives ASTRAY a way back to the clients, or takes it away."""
    clients = "10.81.0.0/24" if family == 4 else "fd81::/64"
    s.run(f"ip -{family} rule {'del' if there else 'add'} from {ASTRAY[family]} to {clients} "
          "blackhole", BACKEND)


def visit(s, *args, **how):
    """Returns the address that the backend saw, or the reason of the access log if none did."""
    client = s.connect(*args, seconds=WAIT, **how)
    if not client.served:
        return s.line_of(client)["reason"] if "says" not in how else client.got
    s.close(client)
    return s.visits[client.token].source


def named(s, address):
    """Like visit(), for a client that a proxy at CLIENT_ADDR names in a PROXY header."""
    before = len(s.daemon.flows())
    six = ":" in address
    header = f"PROXY TCP{6 if six else 4} {address} {'fd81::1' if six else '10.81.0.1'} 999 80\r\n"
    got = visit(s, CLIENT_ADDR[4], says=header.encode())
    reason = s.daemon.wait_flows(before + 1)[-1]["reason"]
    return got if reason == "done" else reason


def row_of(s, backend):
    return next(b for b in s.daemon.ctl("backends")["backends"] if b["backend"] == backend)


def wait_condition(s, backend, condition):
    wait_until(lambda: row_of(s, backend)["condition"] == condition, 10,
               lambda: f"{condition}: {row_of(s, backend)}")


def assert_blameless(s, *backends):
    for backend in backends:
        row = row_of(s, backend)
        assert (row["condition"], row["connect_failures"]) == ("up", 0), row


# --- which address ---


def test_a_client_gets_a_backend_of_its_family_without_a_retry(s):
    s.start(listen=[f"0.0.0.0:{PORT}", f"[::]:{PORT}"], backends=[GOOD, GOOD6], source="client",
            retries=0, passive_health=TOUCHY)
    for family in 4, 4, 6, 6, 6, 4, 4, 4:
        s.family = family
        assert visit(s) == PROBE[family]
    s.daemon.ctl("disable", "r", GOOD6)
    s.family = 6
    assert visit(s) == "no_source"
    s.daemon.ctl("enable", "r", GOOD6)
    assert_blameless(s, GOOD, GOOD6)
    s.reload(backends=[GOOD], source=["client", LB_BACK_ADDR[4]])
    assert visit(s) == LB_BACK_ADDR[4]


@pytest.mark.parametrize("s", ["graft", "auto"], indirect=True)
def test_only_a_listed_address_serves_neighbours_but_this_host_needs_none(s):
    s.start(source="client")
    for _ in range(3):
        assert visit(s) == PROBE[4]
        assert visit(s, "127.0.0.1", to="127.0.0.1", side=LB) == LB_BACK_ADDR[4]
        assert visit(s, "10.81.0.1", side=LB) == LB_BACK_ADDR[4]
        assert visit(s, BACKEND_ADDR[4], side=BACKEND) == "no_source"
    s.reload(source=["client", LB_BACK_ADDR[4]])
    for _ in range(3):
        assert visit(s) == PROBE[4]
        assert visit(s, NEIGHBOUR, side=BACKEND) == LB_BACK_ADDR[4]
        assert visit(s, BACKEND_ADDR[4], side=BACKEND) == LB_BACK_ADDR[4]


def test_a_proxy_cannot_name_an_address_that_no_client_has(s):
    s.start(source="client", accept_proxy_protocol=[CLIENT_ADDR[4]], passive_health=TOUCHY)
    for address in ("0.0.0.0", "127.0.0.1", "224.0.0.1", "169.254.7.7", "10.81.1.255",
                    BACKEND_ADDR[4], "fd81::7"):
        assert named(s, address) == "no_source", address
    assert named(s, "10.81.0.7") == "10.81.0.7"
    assert_blameless(s, GOOD)


# --- backends without a way back ---


@pytest.mark.parametrize("s, family, keys", [
    ("relay", 4, {"timeouts": LONG}),
    ("graft", 6, {"timeouts": LONG, "health_check": CHECKS}),
    ("auto", 4, {"timeouts": LONG, "health_check": CHECKS, "passive_health": TOUCHY}),
    ("auto", 6, {"timeouts": {"connect_ms": 400 * PATIENCE}}),
], indirect=["s"], ids=["relay", "graft-checked", "auto-checked", "auto-impatient"])
def test_a_missing_way_back_is_named_until_the_route_is_there(s, family, keys):
    s.family, bad, seen = family, endpoint(ASTRAY[family], PORTS["B"]), []
    if "health_check" not in keys:
        s.servers["B"].other = lambda conn, header: seen.append(conn)
    way_back(s, False, family)
    s.start(backends=[bad], source="client", **keys)
    assert visit(s) == "no_way_back"
    row = row_of(s, bad)
    assert (row["state"], row["condition"]) == ("up", "up+no_way_back")
    assert PROBE[family] in row["cause"]
    assert f"ip route replace default via {LB_BACK_ADDR[family]}" in row["cause"]
    assert row["cause"] in s.daemon.lbctl("backends").stdout and row["cause"] in s.daemon.log
    assert s.daemon.metric("l4lb_backend_no_way_back", backend=bad) == 1
    way_back(s, True, family)
    wait_condition(s, bad, "up")
    assert visit(s) == PROBE[family]
    assert s.daemon.count_log("has no way back") == s.daemon.count_log("this host again") == 1
    assert s.daemon.metric("l4lb_backend_no_way_back") == 0
    assert not seen, "the backend's program has seen a probe"


@pytest.mark.parametrize("s, timeouts", [
    ("auto", LONG), ("auto", {"connect_ms": 400 * PATIENCE}),
], indirect=["s"], ids=["auto", "auto-impatient"])
def test_clients_avoid_a_backend_that_has_lost_its_way_back(s, timeouts):
    s.start(backends=[BAD, GOOD], source="client", timeouts=timeouts, health_check=CHECKS,
            passive_health=TOUCHY)
    for _ in range(6):
        assert visit(s, CLIENT_ADDR[4]) == CLIENT_ADDR[4]
    way_back(s, False)
    wait_until(lambda: visit(s) == PROBE[4] and row_of(s, BAD)["cause"], 20, "a verdict")
    before = row_of(s, BAD)
    assert before["condition"] == "up+no_way_back"
    for _ in range(10):
        assert visit(s) == PROBE[4]
    wait_until(lambda: row_of(s, BAD)["checks"] > before["checks"] + 1, 5, "checks pass")
    after = row_of(s, BAD)
    assert after["since_ms"] > before["since_ms"]
    assert (after["condition"], after["connections"]) == ("up+no_way_back", before["connections"])
    way_back(s, True)
    wait_condition(s, BAD, "up")
    assert "B" in {s.connect().got for _ in range(4)}
    assert all(client.served for client in s.clients)


def test_a_backup_serves_and_the_cause_lasts_until_a_reload_removes_the_key(s):
    way_back(s, False)
    s.start(backends=[BAD, {"addr": GOOD, "backup": True}], source="client", timeouts=LONG,
            health_check=CHECKS, retries=0)
    assert visit(s) == visit(s) == PROBE[4]
    cause = row_of(s, BAD)["cause"]
    s.reload(retries=1)
    s.upgrade()
    row = row_of(s, BAD)
    assert (row["condition"], row["cause"]) == ("up+no_way_back", cause)
    s.reload(source=[])
    assert row_of(s, BAD)["condition"] == "up"
    assert s.connect().got == "B"


@pytest.mark.parametrize("family", [4, 6])
def test_the_probes_go_on_after_an_upgrade(s, family):
    s.family, bad = family, endpoint(ASTRAY[family], PORTS["B"])
    way_back(s, False, family)
    s.start(backends=[bad], source="client", timeouts=LONG, retries=0)
    assert visit(s) == "no_way_back"
    s.upgrade()
    assert row_of(s, bad)["condition"] == "up+no_way_back"
    way_back(s, True, family)
    wait_condition(s, bad, "up")


def test_an_interface_that_is_left_out_is_named(s):
    s.start({"interfaces": ["lb0"]}, backends=[GOOD], source="client", timeouts=LONG, retries=0)
    assert visit(s) == "no_way_back"
    cause = row_of(s, GOOD)["cause"]
    assert "add lb1 to `interfaces`" in cause and cause in s.daemon.log
    assert "ip route" not in s.daemon.log


@pytest.mark.parametrize("family", [4, 6])
def test_a_firewall_that_drops_foreign_sources_is_named(s, family):
    s.family, backend = family, endpoint(BACKEND_ADDR[family], PORTS["A"])
    s.start(source="client", timeouts=LONG, retries=0)
    with s.net.nft(LB, "chain c { type filter hook output priority 0; oifname lb1 "
                       f"{'ip' if family == 4 else 'ip6'} saddr {PROBE[family]} drop; }}"):
        assert visit(s) == "no_way_back"
        cause = row_of(s, backend)["cause"]
        assert f"client {PROBE[family]} do not leave this host" in cause and cause in s.daemon.log
        assert "ip route" not in s.daemon.log
    wait_condition(s, backend, "up")


def test_the_daemon_stops_cleanly_while_it_probes(s):
    way_back(s, False)
    s.start(backends=[BAD], source="client", timeouts={"connect_ms": 400 * PATIENCE})
    assert visit(s) == "no_way_back"
    s.daemon.process.signal(signal.SIGTERM)
    s.daemon.wait_stopped(cut=0)


# --- backends that must not be misreported ---


def drop_at_backend(s, match):
    return s.net.nft(BACKEND, f"chain c {{ type filter hook input priority 0; {match} drop; }}")


def test_a_dead_backend_times_out(s):
    s.start(source="client", retries=0, timeouts={"connect_ms": 1500})
    with drop_at_backend(s, "meta l4proto tcp"):
        assert visit(s) == "connect_timeout"
    row = row_of(s, GOOD)
    assert (row["condition"], row["connect_failures"]) == ("up+failing", 1)
    assert "way back" not in s.daemon.log


def test_lost_syns_cost_no_client_its_connection(s):
    s.start(source="client", retries=0, timeouts=LONG)
    # Each client's first SYN is lost, and a fifth of the later ones, the probes included.
    first = ("set seen { type ipv4_addr; flags dynamic; }\n"
             "chain c { type filter hook input priority 0; tcp flags != syn accept;"
             "ip saddr != @seen add @seen { ip saddr } drop; numgen inc mod 5 == 0 drop; }")
    addresses = [f"10.81.0.{100 + i}" for i in range(20)]
    s.run(";".join(f"ip addr add {a}/24 dev eth0" for a in addresses), CLIENT)
    with s.net.nft(BACKEND, first), concurrent.futures.ThreadPoolExecutor(20) as pool:
        assert list(pool.map(lambda a: visit(s, a), addresses)) == addresses
    assert "way back" not in s.daemon.log
    assert_blameless(s, GOOD)


def test_a_backend_with_a_full_backlog_is_only_slow(s):
    with s.net.call(BACKEND, lambda: socket.create_server(("", 8090), backlog=0)) as listener:
        s.start(backends=[endpoint(BACKEND_ADDR[4], 8090)], source="client", timeouts=LONG)
        s.connect(asks=False)
        wait_until(lambda: s.net.tcp_flows(BACKEND, "sport = :8090"), 5, "the backlog is full")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            late = pool.submit(s.connect, seconds=WAIT, asks=False)
            overflows = "nstat -asz TcpExtListenOverflows | awk 'NR == 2 { print $2 }'"
            wait_until(lambda: int(s.run(overflows, BACKEND)) >= 6, 10, "probes are repeated")
            listener.listen(16)
            listener.settimeout(WAIT)
            for _ in range(2):
                conn, peer = listener.accept()
                s.stack.enter_context(conn)
                assert peer[0] == PROBE[4]
            assert not late.result().got
    assert "way back" not in s.daemon.log


# --- clients whose own network is the problem ---


@pytest.mark.parametrize("s, timeouts", [
    ("relay", LONG), ("auto", {"connect_ms": 400 * PATIENCE}),
], indirect=["s"], ids=["relay", "auto-impatient"])
def test_a_neighbour_of_the_backend_is_told_why_and_harms_no_other_client(s, timeouts):
    s.start(source="client", timeouts=timeouts, passive_health=TOUCHY)
    for _ in range(3):
        assert visit(s) == PROBE[4]
    assert visit(s, NEIGHBOUR, side=BACKEND) == "client_no_way_back"
    assert s.daemon.count_log(rf"client {NEIGHBOUR} is on the backend's own network.*"
                              rf'source: \[client, "{LB_BACK_ADDR[4]}"\]') == 1
    assert visit(s) == PROBE[4]
    assert_blameless(s, GOOD)


def test_addresses_that_a_proxy_forges_take_no_backend_away(s):
    s.run("ip route add blackhole 10.82.0.0/16", BACKEND)
    s.start(source="client", accept_proxy_protocol=[CLIENT_ADDR[4]], passive_health=TOUCHY,
            timeouts={"connect_ms": 400 * PATIENCE})
    for address in "10.82.0.1", "10.82.0.2":
        assert named(s, address) == "client_no_way_back"
        assert_blameless(s, GOOD)
    assert s.daemon.count_log("no way back to one client: its answers to client 10.82.0.1 ") == 1
    assert named(s, "10.81.0.7") == "10.81.0.7"


@pytest.mark.parametrize("sends", [0, 1])
def test_redirects_of_this_host_are_named(s, sends):
    """The gateway to the client is on the backend's network."""
    s.run(f"ip route add 10.82.0.0/16 via {NEIGHBOUR}; sysctl -qw net.ipv4.ip_forward=1 "
          f"net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.lb1.send_redirects={sends}")
    s.run("ip route add blackhole 10.82.0.0/16", BACKEND)
    s.start(source="client", accept_proxy_protocol=[CLIENT_ADDR[4]], timeouts=LONG)
    assert named(s, "10.82.0.1") == "client_no_way_back"
    wait_until(lambda: s.daemon.count_log("no way back to one client"), 5, "the verdict")
    assert s.daemon.count_log(f"can make backend {GOOD} answer client 10.82.0.1 by") == sends


# --- NAT on this host ---

MASQUERADE = "chain c { type nat hook postrouting priority 100; oifname lb1 masquerade; }"
REWRITES = "masquerade or SNAT rule of this host replaces the address of client {} with {};"


@pytest.mark.parametrize("family", [4, 6])
def test_a_masquerade_that_loses_the_answers_is_named(s, family):
    s.family, backend = family, endpoint(BACKEND_ADDR[family], PORTS["A"])
    s.start(source="client", timeouts={"connect_ms": 400 * PATIENCE})
    with s.net.nft(LB, MASQUERADE):
        assert visit(s) == "no_way_back"
        text = REWRITES.format(PROBE[family], LB_BACK_ADDR[family])
        assert text in row_of(s, backend)["cause"] and text in s.daemon.log
    wait_condition(s, backend, "up")
    assert visit(s) == PROBE[family]


def test_a_masquerade_under_which_clients_are_served_is_named(s):
    # The policy route of a transparent proxy delivers the answers when NAT has restored them.
    s.run("ip rule add iif lb1 to 10.81.0.0/24 table 100;"
          "ip route add local default dev lo table 100")
    s.start(source="client")
    with s.net.nft(LB, MASQUERADE):
        assert visit(s) == LB_BACK_ADDR[4]
        row = row_of(s, GOOD)
        assert row["condition"] == "up+masqueraded"
        assert REWRITES.format(PROBE[4], LB_BACK_ADDR[4]) in row["cause"]
        assert s.daemon.metric("l4lb_backend_masqueraded") == 1
    wait_until(lambda: visit(s) == PROBE[4] and not row_of(s, GOOD)["cause"], 5, "it is over")
    assert s.daemon.count_log("does not see its clients") == 1
