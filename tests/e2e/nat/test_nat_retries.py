# SPDX-License-Identifier: MIT
"""
What docs/backends.md promises about failing backends holds on the path nat too. Each test runs on
relay as well, which shows that both paths do the same. It covers retries, backups, the queue,
connect timeouts and passive health.
"""
from __future__ import annotations

import time
from collections import Counter

import pytest

from lbtest import backends
from lbtest.backends import wait_status
from lbtest.grafting import LB_BACK_ADDR, LOCAL, bad_checksums, endpoint, local_sides, offloads
from lbtest.nat import many_clients, serve, start  # pylint: disable=unused-import
from lbtest.nat import BACK, CLIENTS, LISTEN, TO, addr, ask, echo, echoes, names, nat_rule, talk
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.talk import Talk

HOLE = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
# The daemon's own packets arrive with a hop limit of 64.
FILTER = "chain c { type filter hook input priority 0; ip ttl 63 drop; ip6 hoplimit 63 drop; }"
# A client repeats its SYN after a second. Whatever takes less has not waited for that.
BEFORE_SECOND_SYN = 0.95 * PATIENCE


@pytest.fixture(params=["relay", "nat"])
def path(request):
    return request.param


@pytest.fixture
def begin(net, start, path):
    """begin(backends, ..) starts a daemon with one rule on the test's path."""
    before, made = bad_checksums(net), []

    def make(backends_of, listen=LB_ADDR[4], **keys):
        made.append(start({**nat_rule(backends_of, acceleration=path, **keys),
                           "listen": endpoint(listen, LISTEN)}))
        return made[-1]
    yield make
    assert bad_checksums(net) == before
    for d in made:
        d.stop()


def test_a_single_server_restarts_without_failed_clients(net, begin, serve):
    d = begin([addr()], retries=20)
    with net.connect(*TO) as client:
        client.sendall(b"?")
        wait_until(lambda: d.metric("l4lb_backend_connect_failures_total"), 5, "a connect fails")
        serve()
        assert client.recv(100) == b"%d" % BACK
    line, = d.wait_flows(1)
    assert (line["reason"], line["failed"]) == ("done", f"{addr()}:refused")


@pytest.mark.parametrize("count, retries", [(1, 0), (1, 2), (3, 1), (3, 4), (12, 10)])
def test_a_client_has_exactly_its_retries(net, begin, count, retries):
    d = begin([addr(i) for i in range(count)], retries=retries, timeouts={"connect_ms": 200})
    assert names(ask(net))[0] in ("ConnectionRefusedError", "ConnectionResetError")
    line, = d.wait_flows(1)
    assert (line["reason"], int(line["tries"])) == ("connect_failed", retries + 1)
    assert line["failed"].count(":refused") == min(count, retries + 1, 8)
    assert d.metric("l4lb_backend_connect_failures_total") == retries + 1
    assert d.metric("l4lb_connections_total") == 1


@pytest.mark.parametrize("which", ["remote", *LOCAL])
@pytest.mark.parametrize("family", [4, 6])
def test_a_backup_serves_at_once_when_the_only_try_has_failed(net, begin, which, family):
    listen, host, sides = ((LB_ADDR[family], BACKEND_ADDR[family], {}) if which == "remote"
                           else local_sides(which, family))
    d = begin([endpoint(host, BACK), {"addr": endpoint(host, BACK + 1), "backup": True}], listen,
              retries=0)
    began = time.monotonic()
    with Talk(net, (listen, LISTEN), (host, BACK + 1), **sides) as flow:
        assert time.monotonic() - began < BEFORE_SECOND_SYN
        flow.exchange(300000)
        flow.finish()
    line, = d.wait_flows(1)
    assert (line["reason"], line["tries"], line["up"]) == ("done", "2", "300000")


@pytest.mark.usefixtures("many_clients")
@pytest.mark.parametrize("balance", ["weighted_round_robin", "source_hash", "random_two",
                                     "least_connections", "first"])
def test_a_light_backend_serves_when_the_heavy_one_refuses(net, begin, serve, balance):
    serve(1)
    begin([{"addr": addr(0), "weight": 100}, addr(1)], balance=balance, retries=1)
    assert Counter(names(ask(net, len(CLIENTS), CLIENTS))) == {"1": len(CLIENTS)}


def test_a_refused_client_waits_in_the_queue_for_a_full_backend(net, begin, serve):
    serve(1)
    d = begin([addr(0), {"addr": addr(1), "max_connections": 1}], retries=20,
              queue={"max": 10, "timeout_ms": 20000})
    with talk(net) as first, net.connect(*TO) as second:
        second.sendall(b"?")
        wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "the client waits")
        first.close()
        assert second.recv(100) == b"%d" % (BACK + 1)


def test_backends_of_both_families_get_their_shares_and_stand_in_for_each_other(net, begin, serve,
                                                                                path):
    first = serve(0)
    serve(1, host=BACKEND_ADDR[6])
    d = begin([addr(0), endpoint(BACKEND_ADDR[6], BACK + 1)])
    assert Counter(names(ask(net, 100))) == {"0": 50, "1": 50}
    ways = {(f["backend"] == addr(0), f["carrier"], f["why"]) for f in d.wait_flows(100)}
    assert path == "relay" or ways == {(True, "nat", "none"), (False, "relay", "family")}
    first.close()
    assert set(names(ask(net, 10))) == {"1"}


def test_the_next_backend_may_have_a_narrower_way(net, begin, serve):
    """The first backend is on this host. Only our end of the link to the second one is narrow."""
    serve(1, echoes)
    net.ip(LB, "link set lb1 mtu 1300")
    try:
        with offloads(net, "off", "tso", "gso"):
            begin([endpoint(LB_BACK_ADDR[4], BACK), addr(1)])
            with talk(net) as client:
                echo(client, 100000)
    finally:
        net.ip(LB, "link set lb1 mtu 1500")


@pytest.mark.parametrize("family", [4, 6])
def test_the_next_backend_gets_a_good_checksum_after_a_local_one_has_refused(net, begin, serve,
                                                                             family):
    """This host leaves the checksum of its own packets to the interface by which they leave."""
    serve(1, host=BACKEND_ADDR[family])
    with offloads(net, "off", "tx", sides=[LB]):
        begin([endpoint(LB_BACK_ADDR[family], BACK), endpoint(BACKEND_ADDR[family], BACK + 1)],
              LB_ADDR[family])
        assert names(ask(net, 1, ["::" if family == 6 else ""], (LB_ADDR[family], LISTEN))) == ["1"]


@pytest.mark.parametrize("side", [CLIENT, LB], ids=["remote", "local"])
@pytest.mark.parametrize("backup", [False, True], ids=["next", "backup"])
@pytest.mark.parametrize("family", [4, 6])
def test_a_silent_backend_costs_a_client_no_more_than_its_timeout(net, begin, serve, family, backup,
                                                                  side):
    host = BACKEND_ADDR[family]
    serve(1, host=host)
    d = begin([endpoint(host, BACK), {"addr": endpoint(host, BACK + 1), "backup": backup}],
              LB_ADDR[family], timeouts={"connect_ms": 150})
    with net.nft(BACKEND, HOLE):
        answer, = ask(net, 1, ["::" if family == 6 else ""], (LB_ADDR[family], LISTEN), side)
        assert 0.14 < time.monotonic() - answer.begin < BEFORE_SECOND_SYN
    assert answer.who == "1"
    line, = d.wait_flows(1)
    assert (line["tries"], line["failed"]) == ("2", f"{endpoint(host, BACK)}:timeout")
    assert line["carrier"] == "relay"


@pytest.mark.parametrize("count, retries", [(2, 1), (2, 2), (3, 1)])
def test_a_client_of_silent_backends_has_exactly_its_retries(net, begin, count, retries):
    d = begin([addr(i) for i in range(count)], retries=retries, timeouts={"connect_ms": 200})
    with net.nft(BACKEND, HOLE.replace(str(BACK), f"{BACK}-{BACK + 2}")):
        assert names(ask(net)) == ["ConnectionResetError"]
    line, = d.wait_flows(1)
    assert (line["reason"], int(line["tries"])) == ("connect_timeout", retries + 1)
    assert d.metric("l4lb_backend_connect_failures_total") == retries + 1


@pytest.mark.parametrize("ms", [1000, 1500])
def test_a_client_leaves_a_silent_backend_without_repeating_its_syn(net, begin, serve, ms):
    serve(1)
    d = begin([addr(0), addr(1)], timeouts={"connect_ms": ms})
    one_syn = (f"chain c {{ type filter hook output priority 0; tcp dport {LISTEN} "
               "tcp flags syn limit rate over 1/hour burst 1 packets drop; }")
    with net.nft(BACKEND, HOLE), net.nft(CLIENT, one_syn):
        answer, = ask(net)
        assert answer.who == "1" and time.monotonic() - answer.begin > ms / 1000 - 0.01
    line, = d.wait_flows(1)
    assert (line["tries"], line["failed"]) == ("2", f"{addr(0)}:timeout")


@pytest.mark.parametrize("family", [4, 6])
def test_a_backend_that_gets_no_forwarded_packets_serves_the_first_try(net, begin, serve, family):
    host = BACKEND_ADDR[family]
    serve(0, host=host)
    serve(1, host=host)
    d = begin([endpoint(host, BACK), endpoint(host, BACK + 1)], LB_ADDR[family],
              timeouts={"connect_ms": 600})
    with net.nft(BACKEND, FILTER):
        assert names(ask(net, 1, ["::" if family == 6 else ""], (LB_ADDR[family], LISTEN))) == ["0"]
    assert d.wait_flows(1)[0]["tries"] == "1"
    assert not d.metric("l4lb_backend_connect_failures_total")


@pytest.mark.parametrize("family", [4, 6])
def test_a_backend_may_take_most_of_the_timeout_for_each_answer(net, begin, serve, family):
    """The first SYN-ACK of each connection is lost, so the backend needs a second."""
    host = BACKEND_ADDR[family]
    serve(0, host=host)
    d = begin([endpoint(host, BACK)], LB_ADDR[family], retries=0, timeouts={"connect_ms": 1270})
    slow = ("set seen { type inet_service; flags dynamic; }; "
            f"chain c {{ type filter hook output priority 0; tcp sport {BACK} "
            "tcp dport != @seen add @seen { tcp dport } drop; }")
    with net.nft(BACKEND, slow):
        assert names(ask(net, 1, ["::" if family == 6 else ""], (LB_ADDR[family], LISTEN))) == ["0"]
    assert not d.metric("l4lb_backend_connect_failures_total")


@pytest.mark.parametrize("age, silent", [(0, False), (2.2, False), (0, True)],
                         ids=["short", "long", "silent"])
def test_both_logs_name_each_backend_that_failed_and_why(net, begin, serve, path, age, silent):
    serve(3)
    d = begin([addr(i) for i in range(4)], retries=3,
              timeouts={"connect_ms": 300 if silent else 5000})
    verdict, word, second = (("drop", "timeout", "Connection timed out") if silent else
                             ("accept", "refused", "Connection refused"))
    rules = (f"chain c {{ type filter hook input priority 0; tcp dport {BACK + 1} {verdict}; "
             f"tcp dport {BACK + 2} reject with icmp type host-unreachable; }}")
    with net.nft(BACKEND, rules), talk(net):
        time.sleep(age)  # the daemon takes older flows over from the kernel
    line, = d.wait_flows(1)
    assert (line["carrier"], line["tries"]) == ("relay" if silent else path, "4")
    assert line["failed"] == f"{addr(0)}:refused,{addr(1)}:{word},{addr(2)}:unreachable"
    for i, cause in enumerate(["Connection refused", second, "No route to host"]):
        assert d.count_log(f"cannot connect to backend {addr(i)}: {cause}") == 1, d.log


@pytest.mark.usefixtures("many_clients")
def test_a_backend_that_resets_several_clients_before_it_answers_is_ejected(net, begin, serve):
    def crashes(conn, stop):
        conn.recv(1)
        backends.resets(conn, stop)
    serve(0, crashes)
    serve(1)
    d = begin([addr(0), addr(1)], passive_health={"failures": 3, "eject_ms": 60000})
    ask(net, 10)
    d.wait_flows(10)
    assert d.metric("l4lb_backend_health_status", backend=addr(0)) == 1
    ask(net, 10, CLIENTS)
    wait_status(d, 0, 5, backend=addr(0))
