# SPDX-License-Identifier: MIT
"""
A rule that listens at several addresses and ports: all of them together are one rule. Its limits
hold for all of them, on every path, through reloads and upgrades.
"""
import contextlib
import socket
import threading
import time

import pytest

from lbtest import lane as lanes
from lbtest.daemon import rule, without_leases
from lbtest.net import CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.reloading import addr, config, echo, reload  # echo is a fixture
from lbtest.takeover import take_over, wait_ended

FIRST, LAST, OTHER = 7400, 7403, 7410
V4, V6 = LB_ADDR[4], LB_ADDR[6]
LISTEN = [f"{V4}:{OTHER}", f"[::]:{OTHER}", f"{V4}:{FIRST}-{LAST}"]
PLACES = [(V4, OTHER), (V6, OTHER), *((V4, port) for port in range(FIRST, LAST + 1))]


def several(listen=None, name="r", back=(0,), **keys):
    return rule(name, listen or LISTEN, [addr(b) for b in back], **keys)


def ask(net, place):
    """Connects to <place>, and returns the number of the backend that answers."""
    with net.call(CLIENT, lambda: socket.create_connection(place, 5 * PATIENCE)) as c:
        c.sendall(b"hello")
        got = b""
        while not got.endswith(b"hello"):
            more = c.recv(100)
            assert more, f"{place}: closed"
            got += more
        return int(got[:1])


def refuses(net, place):
    try:
        net.call(CLIENT, lambda: socket.create_connection(place, 5 * PATIENCE)).close()
    except ConnectionRefusedError:
        return True
    return False


@pytest.mark.parametrize("acceleration", ["relay", "auto", "nat"])
def test_clients_are_served_at_all_addresses_of_a_rule(net, daemon, echo, acceleration):
    """Also where the kernel forwards connections from their first packet on."""
    with daemon(without_leases(config(several(acceleration=acceleration)))) as d:
        if acceleration == "nat":
            lanes.skip_without(lanes.NAT, d)
        for place in PLACES:
            assert ask(net, place) == 0
        assert refuses(net, (V4, LAST + 1)) and refuses(net, (V4, FIRST - 1))
        wait_until(lambda: d.metric("l4lb_connections_total", rule="r") == len(PLACES), 5,
                   "all are counted for the rule")
        carriers = [f["carrier"] for f in d.wait_flows(len(PLACES), "r")]
        if acceleration == "nat":
            # The backend has an IPv4 address, so the daemon carries the IPv6 client.
            assert carriers.count("nat") >= len(PLACES) - 1, carriers
        assert d.ctl("status")["rules"][0]["listen"] == ", ".join(LISTEN)
        assert ", ".join(LISTEN)[:20] in d.lbctl("status").stdout


def test_limits_counters_and_queue_hold_for_all_addresses_together(net, daemon, echo):
    limits = {"client_connection_limit": 3, "acceleration": "relay"}
    with daemon(config(several(**limits))) as d, contextlib.ExitStack() as stack:
        def connect(place):
            c = stack.enter_context(net.connect(*place))
            c.settimeout(5 * PATIENCE)
            return c
        held = [connect(place) for place in PLACES[2:5]]
        assert [c.recv(2) for c in held] == [b"0\n"] * 3
        with pytest.raises(ConnectionResetError):
            connect(PLACES[0]).recv(1)
        assert d.ctl("status")["rules"][0]["flows"] == 3
        queue = {"backend_connection_limit": 3, "queue": {"max": 1, "timeout_ms": 20000}}
        reload(d, config(several(acceleration="relay", **queue)))
        waits = connect(PLACES[5])
        wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "it waits")
        with pytest.raises(ConnectionResetError):
            connect(PLACES[0]).recv(1)
        held[0].close()
        assert waits.recv(2) == b"0\n"


def test_access_lists_and_rate_limits_hold_at_all_addresses(net, daemon, echo):
    """The kernel drops the SYNs of denied clients, whatever the rule's address."""
    denied = {"deny_list": [CLIENT_ADDR[4]], "acceleration": "relay"}
    with daemon(config(several(**denied))) as d:
        for place in PLACES[2:]:
            with pytest.raises((ConnectionError, TimeoutError)):
                with net.connect(*place, seconds=0.5) as c:
                    assert c.recv(1) == b"", "served"
                    raise ConnectionResetError
        assert ask(net, (V6, OTHER)) == 0
        rate = {"rate_limit": {"enabled": True, "connections_per_second": 1, "burst": 2}}
        reload(d, config(several(acceleration="relay", **rate)))
        served, begin = 0, time.monotonic()
        for place in PLACES[2:]:
            with contextlib.suppress(OSError), net.connect(*place, seconds=0.3) as c:
                c.settimeout(5 * PATIENCE)
                served += c.recv(2) == b"0\n"
        assert 2 <= served <= 2 + time.monotonic() - begin, served


def test_addresses_come_and_go_by_a_reload_while_clients_connect(net, daemon, echo):
    over, failed, served = threading.Event(), [], []

    def clients():
        while not over.wait(0.001):
            try:
                served.append(ask(net, (V4, FIRST)))
            except (OSError, AssertionError) as error:
                failed.append(repr(error))

    with daemon(config(several([f"{V4}:{FIRST}"]))) as d:
        thread = threading.Thread(target=clients)
        thread.start()
        with net.connect(V4, FIRST) as old:
            assert old.recv(2) == b"0\n"
            for _ in range(5):
                reload(d, config(several()))
                assert [ask(net, place) for place in PLACES] == [0] * len(PLACES)
                reload(d, config(several([f"{V4}:{FIRST}"])))
                assert refuses(net, (V4, LAST)) and refuses(net, (V6, OTHER))
                # Another rule takes one of the addresses.
                reload(d, config(several([f"{V4}:{FIRST}", f"{V4}:{OTHER}"]),
                                 several([f"{V4}:{LAST}"], "s", (1,))))
                assert ask(net, (V4, LAST)) == 1 and ask(net, (V4, OTHER)) == 0
                reload(d, config(several([f"{V4}:{FIRST}-{LAST}"]),
                                 several([f"{V4}:{OTHER}"], "s", (1,))))
                assert ask(net, (V4, LAST)) == 0 and ask(net, (V4, OTHER)) == 1
            old.sendall(b"still here")
            assert old.recv(100) == b"still here"
        over.set()
        thread.join()
        assert not failed and len(served) > 5, (failed[:3], len(served))


def test_an_upgrade_keeps_all_addresses(net, daemon, echo):
    d = daemon(config(several(acceleration="relay", timeouts={"drain_ms": 60000}))).start()
    try:
        with contextlib.ExitStack() as stack:
            held = [stack.enter_context(net.connect(*place)) for place in PLACES]
            new = take_over(d)
            wait_ended(d)
            for c in held:
                c.sendall(b"x")
                assert c.recv(3)[:2] in (b"0\n", b"x")
            assert [ask(net, place) for place in PLACES] == [0] * len(PLACES)
        new.stop()
    finally:
        d.kill()


def test_the_daemon_has_a_socket_for_each_port_and_worker_and_no_more(net, daemon, echo):
    with daemon(config(several([f"{V4}:7420-7469"]), workers=2)) as d:
        def count():
            return len(run(*net.inside(LB), "ss", "-Hltn", "sport >= 7420", "and",
                           "sport <= 7469").stdout.splitlines())
        assert count() == 100
        reload(d, config(several([f"{V4}:7420"]), workers=2))
        assert count() == 2
        taken = net.call(LB, lambda: socket.create_server((V4, 7425)))
        reload(d, config(several([f"{V4}:7420-7469"]), workers=2), good=False)
        assert d.count_log(rf"rule r: cannot listen on {V4}:7425: Address already in use") == 1
        assert count() == 3
        taken.close()


def test_too_many_addresses_are_refused_with_the_numbers(daemon, echo, net):
    with daemon(config(several())) as d:
        many = [several([f":{1024 * n}-{1024 * n + 1023}"], f"r{n}") for n in range(1, 10)]
        reload(d, config(*many), good=False)
        assert d.count_log("9216 addresses, .* all rules together may have at most 8192") == 1
