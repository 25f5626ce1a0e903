# SPDX-License-Identifier: MIT
"""
`timeouts.half_closed_ms`: how long a connection stays open after its backend closed its side. It
then ends in good order for both sides, and never while data moves.
"""
import contextlib
import os
import signal
import socket
import threading
import time
from pathlib import Path

import pytest

from lbtest import graft, lane as lanes, reloading, tls
from lbtest.daemon import rule
from lbtest.process import wait_until
from lbtest.tls_rule import AT, ca, pair, serve, start  # fixtures, too

LISTEN, BACK = ("10.81.0.1", 6510), ("10.81.1.2", 7510)


def config(carrier, half_closed_ms, **keys):
    return {"graft": {"max_flows": 64}, "workers": 2,
            "rules": [rule("r", "%s:%d" % LISTEN, ["%s:%d" % BACK], acceleration=carrier,
                           timeouts={"half_closed_ms": half_closed_ms}, **keys)]}


@pytest.fixture
def site_on(daemon):
    """site_on(carrier, half_closed_ms) starts a daemon on that path, through which flows open."""
    with contextlib.ExitStack() as stack:
        def make(carrier, half_closed_ms, **keys):
            d = daemon(config(carrier, half_closed_ms, **keys)).start()
            lanes.skip_without(carrier, d)
            return stack.enter_context(graft.Site(d, LISTEN, BACK))
        yield make


def open_on_carrier(site, carrier, count=1):
    flows = site.open_busy(count)
    if carrier == lanes.GRAFT:
        wait_until(lambda: site.daemon.grafted() == count, 5, "all are grafted")
    return flows


def assert_ends_cleanly(sock):
    """The peer reads a normal end of stream, not a reset."""
    assert sock.recv(1) == b""
    assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_connections_closed_by_the_backend_stop_counting_towards_its_limit(site_on, carrier):
    site = site_on(carrier, 1000, backend_connection_limit=3)
    flows = open_on_carrier(site, carrier, 3)
    for flow in flows:
        flow.send(5000, down=True)
        flow.server.shutdown(socket.SHUT_WR)
        assert flow.client.recv(1) == b""
    ended = site.daemon.wait_flows(3, seconds=10)
    assert {(f["reason"], f["carrier"]) for f in ended} == {("half_closed", carrier)}, ended
    for flow in flows:
        # The server has only shut down its sending side, so it still learns how the flow ends.
        assert_ends_cleanly(flow.server)
    # The backend accepts connections again, and clients that close only now see no reset.
    again = site.open()
    again.ping()
    for flow in flows:
        flow.client.shutdown(socket.SHUT_WR)
        assert_ends_cleanly(flow.client)
        flow.client.close()
        flow.server.close()
    again.close()
    site.daemon.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_slow_client_gets_all_data_of_a_backend_that_has_closed(site_on, carrier):
    """The backend's last bytes wait for a client that pauses for longer than the timeout."""
    site = site_on(carrier, 500)
    flow, = open_on_carrier(site, carrier)
    size = 8 << 20

    def sends():
        flow.server.sendall(bytes(size))
        flow.server.close()
    sender = threading.Thread(target=sends)
    sender.start()
    left = size
    while left:
        # Three pauses; before the last one, less data remains than a socket buffer holds.
        if left in (size, size // 2, 1 << 20):
            time.sleep(1.2)
        stop = max(n for n in (size // 2, 1 << 20, 0) if n < left)
        left -= len(flow.client.recv(min(1 << 16, left - stop)))
    sender.join()
    assert flow.client.recv(1) == b""
    ended, = site.daemon.wait_flows(1, seconds=10)
    assert ended["reason"] == "half_closed" and int(ended["down"]) >= size, ended
    site.daemon.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_connection_stays_open_while_the_client_still_sends(site_on, carrier):
    site = site_on(carrier, 1500)
    flow, = open_on_carrier(site, carrier)
    flow.server.shutdown(socket.SHUT_WR)
    assert flow.client.recv(1) == b""
    for _ in range(6):
        time.sleep(0.5)
        flow.send(10)
    flow.client.shutdown(socket.SHUT_WR)
    assert_ends_cleanly(flow.server)
    flow.server.close()
    ended, = site.daemon.wait_flows(1)
    assert ended["reason"] == "done", ended
    site.daemon.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_client_that_closed_first_gets_the_answer_of_a_slow_server(site_on, carrier):
    site = site_on(carrier, 300)
    flow, = open_on_carrier(site, carrier)
    flow.client.shutdown(socket.SHUT_WR)
    assert flow.server.recv(1) == b""
    time.sleep(2)
    flow.send(1000, down=True)
    flow.server.close()
    assert_ends_cleanly(flow.client)
    ended, = site.daemon.wait_flows(1)
    assert ended["reason"] == "done", ended
    site.daemon.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_a_reload_changes_the_half_closed_timeout(site_on, carrier):
    site = site_on(carrier, 0)
    flow, = open_on_carrier(site, carrier)
    flow.server.shutdown(socket.SHUT_WR)
    assert flow.client.recv(1) == b""
    time.sleep(1)
    assert not site.daemon.flows(), "it stays open without the timeout"
    reloading.reload(site.daemon, config(carrier, 500))
    ended, = site.daemon.wait_flows(1)
    assert ended["reason"] == "half_closed", ended
    assert_ends_cleanly(flow.server)
    site.daemon.stop()


@pytest.mark.parametrize("carrier", lanes.CARRIERS)
def test_the_half_closed_timeout_still_holds_after_an_upgrade(site_on, carrier):
    site = site_on(carrier, 4000)
    d = site.daemon
    flow, = open_on_carrier(site, carrier)
    flow.server.shutdown(socket.SHUT_WR)
    assert flow.client.recv(1) == b""
    pid = d.ctl("upgrade")["pid"]
    wait_until(lambda: "predecessor" not in d.ctl("status"), 10, "the first one is gone")
    ended, = d.wait_flows(1, seconds=15)
    assert ended["reason"] == "half_closed", ended
    assert_ends_cleanly(flow.server)
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not Path(f"/proc/{pid}/exe").exists(), 10, "it has ended")
    d.check_gone()


def test_a_tls_client_that_keeps_its_side_open_is_closed(net, start, serve, ca):
    """The client has received the backend's close_notify; the load balancer's FIN follows later."""
    def says_goodbye(conn, stop):
        conn.sendall(conn.recv(4))
        conn.shutdown(socket.SHUT_WR)
        ends.append(conn.recv(1))
    ends = []
    serve(says_goodbye)
    d = start(timeouts={"half_closed_ms": 1000})
    with tls.connect(net, AT, tls.client_context(ca.cert)) as c:
        c.sendall(b"ping")
        assert c.recv(4) == b"ping" and c.recv(1) == b""
        ended, = d.wait_flows(1)
        assert ended["reason"] == "half_closed", ended
        wait_until(lambda: ends == [b""], 5, "the server reads the end")
    d.stop()
