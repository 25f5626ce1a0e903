# SPDX-License-Identifier: MIT
"""UDP flows whose backend or port changes. The numbers are those of test_udp_situations.py."""
import socket

import pytest

from ..net import BACKEND
from ..process import PATIENCE
from ..udp import BACK, silent
from ..udp_wire import Stream, every_icmp_error

FAMILIES = pytest.mark.parametrize("family", [4, pytest.param(6, marks=pytest.mark.long)])
ONE_WAY, DNS = {"answers": 0}, {"answers": 1}
CHECK = {"enabled": True, "protocol": "tcp", "interval_ms": 50, "timeout_ms": 1000 * PATIENCE,
         "rise": 1, "fall": 1}
PORT = 20000  # the first local port, where a test has few
HOUR = 3600000


def ports(count):
    return {"port_min": PORT, "port_max": PORT + count - 1}


class Checked:
    """A silent backend whose health check goes to the TCP port with the same number."""

    def __init__(self, udp, number):
        self.udp, self.server = udp, udp.server(number, answer=silent)
        self._listen()

    def _listen(self):
        self._tcp = self.udp.enter(self.udp.net.call(
            BACKEND, lambda: socket.create_server(("", BACK + self.server.number), backlog=4096)))

    def _wait(self, status):
        self.udp.wait_metric("l4lb_backend_health_status", status,
                             backend=self.udp.backend(self.server.number))
        # Each worker answers this, so each has heard of the change before.
        assert not self.udp.daemon.lbctl("alive").returncode

    def go_down(self):
        self._tcp.close()
        self._wait(0)

    def come_back(self):
        self._listen()
        self._wait(1)


@pytest.mark.parametrize("how", ["goes_down", "is_removed"])
def test_1_a_stream_that_never_pauses_leaves_a_backend_that(udp, how):
    first, second = Checked(udp, 0), Checked(udp, 1)
    keys = {"udp": ONE_WAY, "balance": "first", "health_check": CHECK,
            "backend_connection_limit": 10}
    udp.start(udp.rule(back=(0, 1), **keys))
    client = udp.client()
    stream = Stream(client)
    stream.wait_at(first.server)
    if how == "goes_down":
        first.go_down()
    else:
        udp.reload(udp.rule(back=(1,), **keys))
    assert client.tell().backend == 1
    stream.wait_at(second.server)
    backends = stream.finish()
    assert backends == sorted(backends)
    assert udp.line_of(client)["reason"] == {"goes_down": "backend_down"}.get(how, "drained")
    udp.check_path(client, echoed=False)


@pytest.mark.parametrize("end", ["done", "idle"])
def test_13_a_late_answer_reaches_its_own_client_while_another_wants_the_port(udp, end):
    server, = udp.serve(answer=lambda seen: [seen.data] * (end == "done"))
    udp.start(udp.rule(udp={**DNS, "rest_ms": HOUR},
                       timeouts={"idle_ms": HOUR if end == "done" else 300}), udp=ports(1))
    first, second = udp.client(), udp.client()
    seen = first.ask() if end == "done" else first.tell()
    assert udp.line_of(first)["reason"] == end
    udp.check_refused(second, "no_port")
    server.socket.sendto(b"late", seen.peer)
    assert first.receive() == b"late" and not second.has_mail()


@FAMILIES
def test_18_an_open_flow_moves_when_its_backend_closes_the_port(udp, family):
    udp.enter(every_icmp_error(udp.net, BACKEND))
    udp.serve(2, family)
    d = udp.start(udp.rule(back=(0, 1), family=family))
    client = udp.client(family)
    first = client.ask().backend
    udp.check_path(client)
    udp.servers[first].close()
    assert client.ask().backend == 1 - first
    assert d.metric("l4lb_backend_connect_failures_total", backend=udp.backend(first, family)) == 1
    line = udp.line_of(client)
    assert (line["reason"], line["error"]) == ("reset_by_backend", "ECONNREFUSED")
    udp.check_path(client)
