# SPDX-License-Identifier: MIT
"""
No client is refused while a backend works: ejected backends as the last resort, `retries: each`,
and the queue for a client whose tries went to dead backends.
"""
import contextlib
import socket
import time

import pytest

from lbtest import backends, lane as lanes
from lbtest.backends import wait_status
from lbtest.daemon import NO_LEASE
from lbtest.nat import many_clients, serve  # pylint: disable=unused-import
from lbtest.nat import BACK, CLIENTS, TO, addr, ask, echoes, names, nat_rule, talk
from lbtest.net import BACKEND, CLIENT
from lbtest.process import wait_until

METHODS = ["weighted_round_robin", "least_connections", "random_two", "source_hash", "first"]
PASSIVE = {"failures": 1, "window_ms": "10min", "eject_ms": "10min", "max_ejected_percent": 100}
REFUSED = ("ConnectionRefusedError", "ConnectionResetError")
RETURNED = "may take flows again"

pytestmark = pytest.mark.usefixtures("many_clients")
every_path = pytest.mark.parametrize("path", ["relay", "graft", "nat"])


@pytest.fixture
def path():
    return "nat"


@pytest.fixture
def begin(daemon, path):
    """begin(backends, ..) starts a daemon with one rule on the test's path."""
    with contextlib.ExitStack() as stack:
        def make(backends_of, **keys):
            d = daemon({"graft": {"max_flows": 4096, **NO_LEASE},
                        "rules": [nat_rule(backends_of, acceleration=path, **keys)]}).start()
            stack.callback(d.stop)
            lanes.skip_without(path, d)
            return d
        yield make


def backup(number):
    return {"addr": addr(number), "backup": True}


def crashes(conn, stop):
    conn.recv(1)
    backends.resets(conn, stop)


def is_in(d, number):
    return d.metric("l4lb_backend_health_status", backend=addr(number)) == 1


def wait_free(d):
    """A client that has closed keeps its slot until its backend has closed too."""
    wait_until(lambda: d.metric("l4lb_backend_active_connections") == 0, 5, "all slots are free")


def eject(net, d, *numbers):
    """Sends clients until these backends, which fail, are ejected."""
    wait_until(lambda: ask(net, 16, CLIENTS) and not any(is_in(d, n) for n in numbers), 10,
               "the backends are ejected", every=0.05)
    wait_free(d)


def wait_queued(d):
    wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "the client waits")


# --- ejected backends -----------------------------------------------------------------------------


@pytest.mark.parametrize("path, retries, balance", [
    *((path, retries, METHODS[0]) for path in ("relay", "graft", "nat") for retries in (0, 200)),
    *(("nat", "each", balance) for balance in METHODS)])
def test_a_rolling_restart_refuses_no_client(net, begin, serve, retries, balance):
    """With 200 retries, the client would time out if it had to use them up first."""
    last = serve(2)
    d = begin([addr(i) for i in range(3)], passive_health=PASSIVE, retries=retries,
              balance=balance)
    eject(net, d, 0, 1)
    serve(1)
    last.close()
    assert names(ask(net, 5)) == ["1"] * 5
    wait_until(lambda: is_in(d, 1), 5, "the success ends the ejection")
    assert not is_in(d, 0)


@every_path
def test_a_backend_that_accepts_and_resets_returns_only_with_an_answer(net, begin, serve, path):
    bad, good = serve(0, crashes), serve(1)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, retries=0)
    eject(net, d, 0)
    good.close()
    before = bad.connections
    assert set(names(ask(net, 5, CLIENTS))) == {"ConnectionResetError"}
    assert bad.connections == before + 5
    assert not d.count_log(RETURNED)
    bad.serve = echoes
    with talk(net) as client:
        wait_status(d, 1, 5, backend=addr(0))
        if path != "relay":
            wait_until(lambda: [f["carrier"] for f in d.ctl("flows")["flows"]] == ["graft"], 10,
                       "the flow leaves relay")
        client.sendall(b"more")
        assert client.recv(4) == b"more"


def test_a_backend_that_refused_and_now_resets_stays_ejected(net, begin, serve):
    good = serve(1)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, retries=0)
    eject(net, d, 0)
    bad = serve(0, crashes)
    good.close()
    assert set(names(ask(net, 5, CLIENTS))) == {"ConnectionResetError"}
    assert (bad.connections, is_in(d, 0), d.count_log(RETURNED)) == (5, False, 0)


def test_a_backend_that_refused_returns_by_a_silent_connection(net, begin, serve):
    good = serve(1)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, retries=0)
    eject(net, d, 0)
    serve(0)
    good.close()
    with net.connect(*TO):
        wait_status(d, 1, 5, backend=addr(0))


@pytest.mark.parametrize("path", ["relay"])
def test_a_backend_that_took_no_data_returns_when_it_does(net, begin, serve):
    def greets(conn, stop):
        conn.sendall(b"hello")
        echoes(conn, stop)
    serve(0, greets)
    spare = serve(1)
    d = begin([addr(0), backup(1)], passive_health=PASSIVE, retries=0)
    deaf = ("chain c { type filter hook input priority 0; "
            f"tcp dport {BACK} tcp flags & psh == psh drop; }}")
    with contextlib.ExitStack() as stack:
        with net.nft(BACKEND, deaf):
            for source in CLIENTS[:2]:
                stack.enter_context(net.call(CLIENT, socket.create_connection, TO, 5,
                                             (source, 0))).sendall(b"x")
            wait_status(d, 0, 10, backend=addr(0))
            spare.close()
            client = stack.enter_context(net.connect(*TO))
            assert client.recv(5) == b"hello"
            client.sendall(b"x")
            time.sleep(0.2)
            assert not is_in(d, 0)
        assert client.recv(1) == b"x"
        wait_status(d, 1, 5, backend=addr(0))


@pytest.mark.parametrize("command", ["drain", "disable"])
def test_a_backend_that_an_operator_took_out_is_no_last_resort(net, begin, serve, command):
    good = serve(1)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, retries=0)
    eject(net, d, 0)
    back = serve(0)
    d.ctl(command, "r", addr(0))
    good.close()
    assert names(ask(net))[0] in REFUSED
    assert back.connections == 0


def test_a_backup_comes_first_and_gives_its_clients_back(net, begin, serve):
    spare = serve(2, echoes)
    d = begin([addr(0), backup(1), backup(2)], passive_health=PASSIVE, retries="each",
              on_up="reset_backups")
    eject(net, d, 0, 1)
    serve(0)
    assert names(ask(net, 3)) == ["2"] * 3
    with talk(net) as client:
        spare.stop_listening()
        wait_until(lambda: names(ask(net)) == ["0"], 5, "the backup refuses")
        with pytest.raises(ConnectionResetError):
            client.recv(1)


def test_a_standby_that_is_merely_full_gets_no_second_writer_beside_it(net, begin, serve):
    serve(2, echoes)
    d = begin([addr(0), backup(1), backup(2)], passive_health=PASSIVE, retries=0,
              backups="first", backend_connection_limit=1)
    eject(net, d, 0, 1)
    others = serve(0), serve(1)
    with talk(net):
        assert names(ask(net))[0] in REFUSED
    assert [b.connections for b in others] == [0, 0]


@pytest.mark.parametrize("queue", [{"max": 0}, {"max": 1, "timeout_ms": 100}])
def test_an_ejected_backend_serves_a_client_that_finds_the_others_full(net, begin, serve, queue):
    serve(1, echoes)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, backend_connection_limit=1, queue=queue)
    eject(net, d, 0)
    with talk(net):
        assert names(ask(net))[0] in REFUSED
        reason = "queue_timeout" if queue["max"] else "backend_limit"
        wait_until(lambda: any(f["reason"] == reason and addr(0) in f.get("failed", "")
                               for f in d.flows()), 5, "the refusal keeps its reason")
        serve(0)
        assert names(ask(net)) == ["0"]


def test_a_sticky_client_stays_with_its_last_resort(net, begin, serve):
    last = serve(1, echoes)
    d = begin([addr(0), addr(1)], passive_health=PASSIVE, retries=0, backend_connection_limit=2,
              sticky={"ttl_ms": "1h"})
    eject(net, d, 0)
    back = serve(0)
    with talk(net), talk(net):
        assert names(ask(net))[0] in REFUSED
    assert back.connections == 0
    wait_free(d)
    last.close()
    assert names(ask(net)) == ["0"]
    wait_status(d, 1, 5, backend=addr(0))
    assert addr(0) in d.lbctl("sticky").stdout


@pytest.mark.parametrize("path", ["relay"])
def test_an_ejection_is_cut_short_when_the_last_backend_resets_its_clients(net, begin, serve):
    last = serve(1)
    d = begin([addr(0), addr(1)], passive_health={**PASSIVE, "eject_ms": 100})
    wait_until(lambda: ask(net, 2) and d.count_log("is ejected for 6.4 s"), 30, "it has doubled",
               every=0.05)
    serve(0)
    last.serve = crashes
    wait_until(lambda: names(ask(net, 4, CLIENTS)) == ["0"] * 4, 4, "it serves", every=0.02)
    assert d.count_log(f"{addr(1)} is ejected for")


# --- retries: each --------------------------------------------------------------------------------


@every_path
@pytest.mark.parametrize("balance", METHODS)
def test_each_finds_the_one_backend_that_works(net, begin, serve, balance):
    serve(39)
    d = begin([addr(i) for i in range(40)], retries="each", balance=balance)
    assert names(ask(net, 10, CLIENTS)) == ["39"] * 10
    assert max(int(f["tries"]) for f in d.wait_flows(10)) <= 40


@pytest.mark.parametrize("path", ["relay", "nat"])
def test_each_tries_every_backend_and_backup_once(net, begin):
    d = begin([*(addr(i) for i in range(1000)), *(backup(i) for i in range(1000, 1020))],
              retries="each")
    assert names(ask(net))[0] in REFUSED
    line, = d.wait_flows(1)
    assert (line["reason"], line["tries"]) == ("connect_failed", "1020")
    # A backend that fails twice in the same way is listed once.
    assert line["failed"].endswith(",+1012")
    for i in 0, 500, 1019:
        wait_until(lambda i=i: d.metric("l4lb_backend_connect_failures_total",
                                        backend=addr(i)) == 1, 5, "one try at each")


@pytest.mark.parametrize("path", ["graft"])
def test_the_log_counts_hundreds_of_tries_of_a_grafted_flow(net, begin, serve):
    serve(299, echoes)
    d = begin([addr(i) for i in range(300)], retries="each", balance="first")
    with talk(net):
        wait_until(lambda: [f["carrier"] for f in d.ctl("flows")["flows"]] == ["graft"], 10,
                   "the flow is grafted")
    assert d.wait_flows(1)[0]["tries"] == "300"


# --- the queue ------------------------------------------------------------------------------------


@pytest.mark.parametrize("path, dead, retries", [
    ("relay", 1, 2), ("graft", 5, 2), ("nat", 1, 0), ("nat", 1, 2), ("nat", 5, "each")])
def test_a_client_waits_for_a_full_backend_after_its_tries(net, begin, serve, dead, retries):
    serve(0, echoes)
    d = begin([addr(i) for i in range(dead + 1)], balance="first", retries=retries,
              backend_connection_limit=1, queue={"max": 5, "timeout_ms": "1min"},
              timeouts={"connect_ms": 700 if dead == 1 else 5000})
    with talk(net) as first, net.connect(*TO) as second:
        second.sendall(b"?")
        tries = max(dead, 0 if retries == "each" else retries + 1)
        wait_until(lambda: d.metric("l4lb_backend_connect_failures_total") >= tries, 5,
                   "the client has used up its tries")
        wait_queued(d)
        first.close()
        assert second.recv(100) == b"%d" % BACK
