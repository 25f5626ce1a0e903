# SPDX-License-Identifier: MIT
"""Backups get clients only while no other backend is up. Until then, clients wait or try again."""
import pytest

from lbtest import graft, lane as lanes
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule, without_leases
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import wait_until

LISTEN, BACK = 7460, 8460
MAIN, SPARE = f"{BACKEND_ADDR[4]}:{BACK}", f"{BACKEND_ADDR[4]}:{BACK + 1}"
PATIENT = {"connect_ms": 10000}


def config(limit=0, **keys):
    keys = {"acceleration": "relay", "timeouts": PATIENT, **keys}
    backends = [{"addr": MAIN, "max_connections": limit}, {"addr": SPARE, "backup": True}]
    return {"graft": {"max_flows": 64}, "workers": 2,
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", backends, **keys)]}


def says_its_port(conn, stop):
    conn.sendall(b"%d\n" % conn.getsockname()[1])
    conn.recv(1)


@pytest.fixture
def serve(net):
    """serve(number) starts a backend that sends its port to each client."""
    made = []

    def make(number):
        made.append(Backend(net, BACK + number, says_its_port))
        return made[-1]
    yield make
    for b in made:
        b.close()


@pytest.fixture
def connect(net):
    """connect() opens a client's connection."""
    made = []

    def make():
        made.append(net.connect(LB_ADDR[4], LISTEN))
        made[-1].settimeout(30)
        return made[-1]
    yield make
    for sock in made:
        sock.close()


def answer(client):
    """The number of the client's backend: 0 is the main one, 1 the backup."""
    return int(client.recv(100)) - BACK


def test_clients_wait_for_a_full_backend_though_a_backup_is_idle(daemon, serve, connect):
    serve(0)
    spare = serve(1)
    with daemon(config(limit=1, queue={"max": 10, "timeout_ms": 30000})) as d:
        clients = [connect()]
        assert answer(clients[0]) == 0
        for waiting in (1, 2):  # one by one: each may come to another worker
            clients.append(connect())
            wait_until(lambda n=waiting: d.metric("l4lb_queue_length") == n, 5, "it waits")
        for now, then in zip(clients, clients[1:]):
            now.close()
            assert answer(then) == 0
        clients[2].close()
        assert {f["backend"] for f in d.wait_flows(3)} == {MAIN}
    assert spare.connections == 0


def test_without_a_queue_a_backup_takes_clients_that_a_full_backend_cannot(daemon, serve, connect):
    serve(0)
    serve(1)
    with daemon(config(limit=1)):
        clients = [connect() for _ in range(3)]
        assert sorted(answer(c) for c in clients) == [0, 1, 1]
        for c in clients:
            c.close()


@pytest.mark.parametrize("checked", [True, False])
def test_a_backend_that_restarts_keeps_its_clients(daemon, serve, connect, checked):
    main, spare = serve(0), serve(1)
    check = {"enabled": checked, "interval_ms": 60000, "timeout_ms": 5000}
    with daemon(config(retries=20, health_check=check)) as d:
        if checked:
            wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 5,
                       "both are checked")
        main.close()
        found = spare.connections
        client = connect()
        wait_until(lambda: d.metric("l4lb_backend_connect_failures_total") >= 1, 5,
                   "a connect fails")
        serve(0)
        assert answer(client) == 0
        client.close()
        flow, = d.wait_flows(1)
        assert flow["reason"] == "done" and int(flow["tries"]) >= 2
        assert spare.connections == found


@pytest.mark.parametrize("retries", [0, 1])
def test_without_checks_a_backup_serves_clients_whose_tries_have_all_failed(daemon, serve, connect,
                                                                            retries):
    serve(1)
    with daemon(config(retries=retries)) as d:
        client = connect()
        assert answer(client) == 1
        client.close()
        assert d.wait_flows(1)[0]["tries"] == str(retries + 2)


def test_with_checks_a_client_waits_until_they_say_that_its_backend_is_down(daemon, serve, connect):
    main = serve(0)
    serve(1)
    check = {"enabled": True, "interval_ms": 2000, "timeout_ms": 2000, "fall": 2}
    with daemon(config(retries=0, health_check=check)) as d:
        wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 2, 5,
                   "both are checked")
        main.close()
        client = connect()
        assert answer(client) == 1
        assert d.count_log(f"backend {MAIN} is down") == 1
        client.close()
        assert d.wait_flows(1)[0]["reason"] == "done"


def test_without_checks_a_backup_serves_when_a_backend_never_answers(net, daemon, serve, connect):
    serve(1)
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {BACK} drop; }}"
    with net.nft(BACKEND, hole), daemon(config(timeouts={"connect_ms": 700})) as d:
        client = connect()
        assert answer(client) == 1
        client.close()
        assert d.wait_flows(1)[0]["tries"] == "2"


@pytest.mark.parametrize("on_up", ["keep", "reset_backups"])
@pytest.mark.parametrize("carrier", [*lanes.CARRIERS, lanes.NAT])
def test_clients_of_a_backup_come_back_when_the_rule_says_so(request, daemon, carrier, on_up):
    d = daemon(without_leases(config(acceleration=carrier, on_up=on_up))).start()
    lanes.skip_without(carrier, d)
    d.ctl("disable", "r", MAIN)
    site = graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK + 1))
    request.addfinalizer(site.close)
    flows = site.open_busy(3)
    if carrier == lanes.GRAFT:
        wait_until(lambda: d.grafted() == 3, 3, "all flows are grafted")
    d.ctl("enable", "r", MAIN)
    if on_up == "keep":
        for f in flows:
            f.ping(100)
            f.close()
        assert {f["reason"] for f in d.wait_flows(3)} == {"done"}
    else:
        for f in flows:
            graft.wait_reset(f.client, 5)
            graft.wait_reset(f.server, 5)
        ended = d.wait_flows(3)
        assert {(f["reason"], f["carrier"]) for f in ended} == {("primary_up", carrier)}
    d.stop()
    d.check_gone()


def test_clients_of_a_backup_come_back_when_checks_find_another_backend_up(daemon, serve, connect):
    serve(1)
    check = {"enabled": True, "interval_ms": 200, "timeout_ms": 3000}
    with daemon(config(health_check=check, on_up="reset_backups")) as d:
        wait_status(d, 0, 5, backend=MAIN)
        client = connect()
        assert answer(client) == 1
        serve(0)
        graft.wait_reset(client, 5)
        assert d.wait_flows(1)[0]["reason"] == "primary_up"
        again = connect()
        assert answer(again) == 0
        again.close()


@pytest.mark.parametrize("backups, down, up", [
    ("all", "2 of 3 take flows", "1 of 3 take flows, with 2 backups on standby"),
    ("first", "1 of 3 take flows, with 1 backup on standby",
     "1 of 3 take flows, with 2 backups on standby")], ids=["all", "first"])
def test_the_log_counts_waiting_backups_apart(daemon, serve, backups, down, up):
    serve(1)
    serve(2)
    three = config(backups=backups, health_check={"interval_ms": 100})
    three["rules"][0]["backends"].append({"addr": f"{BACKEND_ADDR[4]}:{BACK + 2}", "backup": True})
    with daemon(three) as d:
        wait_until(lambda: d.count_log(rf"(?m){MAIN} is down: .*; {down}$"), 10, lambda: d.log)
        serve(0)
        wait_until(lambda: d.count_log(rf"(?m){MAIN} is up.*; {up}$"), 10, lambda: d.log)


def test_a_backend_that_was_ejected_gets_clients_back_when_it_serves_one(daemon, serve, connect):
    serve(1)
    passive = {"enabled": True, "failures": 1, "window_ms": 10000, "eject_ms": 500}
    with daemon(config(retries=0, passive_health=passive, on_up="reset_backups")) as d:
        client = connect()
        assert answer(client) == 1
        # The ejection is over, but the backend still refuses: clients stay at the backup.
        wait_until(lambda: d.count_log("may take flows again"), 5, "the ejection is over")
        other = connect()
        assert answer(other) == 1
        assert not d.flows()
        serve(0)

        def is_served():
            one = connect()
            with one:
                return answer(one) == 0
        wait_until(is_served, 20, "the backend serves a client", every=0.1)
        graft.wait_reset(client, 5)
        graft.wait_reset(other, 5)
