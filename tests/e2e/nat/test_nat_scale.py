# SPDX-License-Identifier: MIT
"""
Large configurations on the path `nat`: its tables grow with them, reloads leave it open, and the
failure of many backends is noticed as soon as that of one.
"""
import ipaddress
import socket
import time

import pytest

from lbtest import machine
from lbtest.clients import address
from lbtest.daemon import NO_LEASE
from lbtest.nat import (BACK, CLIENTS, LISTEN, Busy, addr, ask, assert_on_nat, by_clients, leased,
                        many_clients, names, nat_rule, serve, start, talk)  # fixtures too
from lbtest.net import BACKEND, BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import BUILD, PATIENCE, run, wait_until
from lbtest.settling import skip_address_detection, wait_followed

CHECKED = BACK + 1
FARM = ipaddress.ip_network("10.96.0.0/15")


def says_its_number(conn, _):
    while conn.recv(100):
        number = int(ipaddress.ip_address(conn.getsockname()[0])) - int(FARM[1])
        conn.sendall(b"%d" % (BACK + number))


@pytest.fixture
def farm(net, serve):
    """One server answers at all addresses of FARM, with the number of the address."""
    net.ip(BACKEND, f"route add local {FARM} dev lo")
    net.ip(LB, f"route add {FARM} via {BACKEND_ADDR[4]}")
    serve(kind=says_its_number, host="0.0.0.0")
    yield
    net.ip(LB, f"route del {FARM}")
    net.ip(BACKEND, f"route del local {FARM} dev lo")


@pytest.fixture
def checked(net, folder):
    """A server that keeps up with a thousand checks a second."""
    server = net.start(BACKEND, "checked", [BUILD / "lb-demo-backend", "--echo",
                                            f"0.0.0.0:{CHECKED}"], folder)
    wait_until(lambda: run(*net.inside(BACKEND), "ss", "-Htln", f"sport = {CHECKED}").stdout,
               10, "it listens")
    yield
    server.kill()


def hosts(first, count):
    return [f"{FARM[1 + i]}:{BACK}" for i in range(first, first + count)]


def to(number):
    return LB_ADDR[4], LISTEN + number


def reload(d, *rules, **graft):
    d.configure({"graft": {"max_flows": 4096, **graft}, "rules": list(rules)})
    assert d.ctl("reload")["ok"]


def limits(d):
    return d.ctl("status")["carriers"]["nat"]["limits"]


# --- reloads --------------------------------------------------------------------------------------


def test_a_hundred_rules_with_ten_thousand_backends_stay_on_nat(net, start, farm, many_clients):
    def rules(**keys):
        return [nat_rule(hosts(100 * i, 100), f"r{i}", LISTEN + i, balance="source_hash", **keys)
                for i in range(100)]

    def where():
        return [int(ask(net, 1, [CLIENTS[i % len(CLIENTS)]], to(i))[0].who) for i in range(100)]
    d = start(*rules())
    first = where()
    assert [number // 100 for number in first] == list(range(100))
    with Busy(net, 1, to(99)) as busy:
        for i in range(10):
            reload(d, *rules(retries=2 + i % 2), **NO_LEASE)
            assert where() == first
    assert len(busy.since(0)) == 1
    assert_on_nat(d, 1100 + len(busy.answers))
    assert not limits(d)

    reload(d, *rules(acceleration="relay"), **NO_LEASE)
    assert where() == first


@pytest.mark.parametrize("balance", ["weighted_round_robin", "least_connections", "random_two",
                                     "source_hash", "first"])
@pytest.mark.alone  # no connection may miss the path, so the daemon has to keep up
def test_no_client_misses_the_path_while_its_rule_changes(net, start, farm, balance):
    steps = [nat_rule(hosts(0, 3), balance=balance), nat_rule(hosts(2, 700), balance=balance),
             nat_rule(hosts(0, 3), balance=balance, deny_list=["192.0.2.0/24"]),
             nat_rule(hosts(1, 3), balance=balance,
                      rate_limit={"connections_per_second": 100000, "burst": 100000})]
    # The first access list adds the qdisc clsact, and the kernel drops packets meanwhile.
    d = start(steps[2])
    with Busy(net, 1) as busy:
        for step in steps * 2:
            reload(d, step, **NO_LEASE)
            busy.wait_more(10)
    assert_on_nat(d, len(busy.answers))


@pytest.mark.usefixtures("by_clients")
def test_a_reload_ends_a_lease_only_with_new_sources(net, leased, serve):
    def carriers():
        logged = len(d.flows())
        ask(net, 2)
        return sorted(f["carrier"] for f in d.wait_flows(2, skip=logged))
    serve()
    skip_address_detection(net)
    d = leased(nat_rule([addr()]), lease_ms=60000)
    assert carriers() == ["nat", "relay"]
    reload(d, nat_rule([addr()], retries=5), lease_ms=60000)
    assert carriers() == ["nat", "nat"]
    with address(net, LB, "10.81.1.7", "lb1") as own:
        wait_followed(d.pid)  # the new address ends the lease too
        assert "nat" in carriers()
        reload(d, nat_rule([addr()], source=[own]), lease_ms=60000)
        assert carriers() == ["nat", "relay"]


def test_a_route_of_one_backend_among_many_is_followed(net, start, farm):
    """A change of other routes renews only some backends, and this one is not among them."""
    def carrier():
        logged = len(d.flows())
        assert names(ask(net, 1, None, to(1))) == ["999"]
        return d.wait_flows(1, skip=logged)[0]["carrier"]
    last = FARM[1000]
    net.ip(LB, f"route add {last} via {BACKEND_ADDR[4]} window 30000")  # needs a socket
    try:
        d = start(nat_rule(hosts(0, 999)), nat_rule(hosts(999, 1), "last", LISTEN + 1))
        assert carrier() != "nat"
    finally:
        net.ip(LB, f"route del {last}")
    wait_followed(d.pid)
    assert carrier() == "nat"


# --- tables ---------------------------------------------------------------------------------------


def test_a_large_source_hash_agrees_with_the_daemon(net, start, farm, many_clients):
    d = start(nat_rule(hosts(0, 2000), balance="source_hash"),
              nat_rule(hosts(0, 2000), "other", LISTEN + 1, balance="source_hash",
                       acceleration="relay"))
    on_nat = names(ask(net, len(CLIENTS), CLIENTS))
    assert_on_nat(d, len(CLIENTS))
    assert len(set(on_nat)) > len(CLIENTS) // 2
    assert names(ask(net, len(CLIENTS), CLIENTS, to(1))) == on_nat


def test_flows_of_a_table_that_has_grown_count_after_a_crash(net, start, farm):
    """The backend's entry is in a chunk that a reload has added."""
    many = nat_rule(hosts(0, 4096), "many", LISTEN + 1)
    late = nat_rule([{"addr": hosts(5000, 1)[0], "max_connections": 1}])
    d = start(nat_rule(hosts(0, 1), "many", LISTEN + 1))
    reload(d, many, late, **NO_LEASE)
    assert (d.pin_dir / "lb_nat_backends_1").exists()
    with talk(net) as client:
        d.crash()
        d.start()
        assert not names(ask(net))[0].isdigit()
        client.sendall(b"?")
        assert int(client.recv(100)) == BACK + 5000
        client.shutdown(socket.SHUT_WR)
        assert not client.recv(1)
    d.wait_flows(2)  # a SYN that comes before the slot is free is left to the daemon
    assert names(ask(net)) == ["5000"]
    wait_until(lambda: [f["carrier"] for f in d.flows() if f["reason"] == "done"] == ["nat"] * 2, 5,
               lambda: f"both flows are logged: {d.flows()}")


def test_least_connections_leaves_the_path_at_its_limit_and_says_so(net, start, farm):
    d = start(nat_rule(hosts(0, 1024), balance="least_connections"))
    with talk(net), talk(net), talk(net):
        busy = [b["backend"] for b in d.ctl("backends")["backends"] if b["flows"]]
        assert len(busy) == 3
    assert_on_nat(d, 3)
    for count in (1025, 1026):
        reload(d, nat_rule(hosts(0, count), balance="least_connections"), **NO_LEASE)
    assert names(ask(net))[0].isdigit()
    assert d.wait_flows(1, skip=3)[0]["why"] == "backends"
    assert ["1024" in text for text in limits(d)] == [True]
    assert d.count_log("more than 1024 backends") == 1
    reload(d, nat_rule(hosts(0, 1024), balance="least_connections"), **NO_LEASE)
    assert not limits(d)


def test_backends_beyond_the_table_concern_their_own_rule(net, start, farm):
    rules = [nat_rule(hosts(1000 * i, 1000), f"r{i}", LISTEN + i) for i in range(66)]
    d = start(*rules)
    assert [int(ask(net, to=to(i))[0].who) // 1000 for i in (64, 65)] == [64, 65]
    assert {f["rule"]: f["carrier"] for f in d.wait_flows(2)} == {"r64": "nat", "r65": "relay"}
    assert ["65535" in text for text in limits(d)] == [True]
    assert d.count_log("more than 65535 backends") == 1


# --- health ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("balance", ["weighted_round_robin", "source_hash"])
@pytest.mark.alone  # measures CPU time at a thousand checks a second
def test_half_of_a_thousand_backends_fail_at_once(net, checked, start, farm, many_clients, balance):
    """A second passes until each has had its check. The daemon's work must fit into another."""
    lost = ipaddress.ip_network("10.97.0.0/16")
    d = start(nat_rule(hosts(0, 500) + hosts(lost.num_addresses, 500), balance=balance,
                       health_check={"port": CHECKED, "interval_ms": 1000, "fall": 1}))
    with net.nft(BACKEND, f"""chain c {{ type filter hook input priority 0
            ip daddr {lost} tcp flags syn reject with tcp reset; }}"""):
        begin, cpu = time.monotonic(), machine.process_cpu(d.pid)
        wait_until(lambda: d.count_log(r"backend 10\.97\.\S+ is down") == 500, 10, "all are down",
                   every=0.05)
        seconds, cpu = time.monotonic() - begin, machine.process_cpu(d.pid) - cpu
        print(f"down after {seconds:.2f} s, with {cpu:.2f} s of CPU time")
        assert cpu < 1 * PATIENCE
        assert all(int(who) < 500 for who in names(ask(net, len(CLIENTS), CLIENTS)))
