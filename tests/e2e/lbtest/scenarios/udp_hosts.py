# SPDX-License-Identifier: MIT
"""Open UDP flows while the host's filters and routes change, or the daemon lags."""
import fcntl
import os
import signal
import time

import pytest

from ..net import BACKEND_ADDR, LB
from ..process import run, wait_until
from ..udp import GRAFT, RELAY, WAIT, silent, unique

FAMILIES = pytest.mark.parametrize("family", [4, 6])
# For what sockets do without any help of ours.
KERNEL_ONLY = pytest.mark.parametrize("udp_path", [GRAFT])


def change(udp, add, remove):
    """Runs `ip` on the load balancer's host now, and at the end."""
    udp.net.ip(LB, add)
    udp.at_end(lambda: run("ip", "-n", udp.net.names[LB], *remove.split(), check=False))


def wait_path(udp, client, path):
    """Talks, without a loss, until the flow is on <path>."""
    def is_there():
        before = udp.through_sockets()
        client.ask()
        return udp.through_sockets() - before == (2 if path == RELAY else 0)
    wait_until(is_there, WAIT, f"the flow is on {path}")


@pytest.mark.parametrize("hook", ["prerouting priority -300", "input priority -1"])
def test_a_later_ban_stops_an_open_flow_until_it_is_lifted(udp, hook):
    udp.serve()
    udp.start(udp.rule())
    banned, other = udp.client(), udp.client()
    peer = banned.ask().peer
    udp.check_path(banned)

    def is_stopped():
        data = banned.send()
        other.ask()
        while banned.has_mail():
            banned.receive()
        return all(seen.data != data for seen in udp.seen)

    with udp.net.nft(LB, f"chain c {{ type filter hook {hook}; udp sport {banned.port} drop; }}"):
        wait_until(is_stopped, WAIT, "the ban holds")
        assert all(is_stopped() for _ in range(20))
        udp.check_path(other)
    assert banned.ask().peer == peer
    wait_path(udp, banned, udp.path)


@FAMILIES
@KERNEL_ONLY
def test_an_open_flow_follows_a_route_with_a_gateway_and_a_smaller_mtu(udp, family):
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    udp.check_path(client)
    to = BACKEND_ADDR[family]
    change(udp, f"route add {to} via {to} dev lb1 onlink mtu 1300", f"route del {to}")

    def is_fragmented():
        before = udp.through_sockets()
        client.ask(unique(1350))
        return udp.through_sockets() > before
    wait_until(is_fragmented, WAIT, "a socket sends the large datagram")
    udp.check_path(client)


def pause_at_first_datagram(process, server):
    """Lets a stopped daemon forward a little, and stops it again, as a CPU quota would."""
    fcntl.fcntl(server.socket, fcntl.F_SETOWN, process.pid)
    fcntl.fcntl(server.socket, fcntl.F_SETSIG, signal.SIGSTOP)
    fcntl.fcntl(server.socket, fcntl.F_SETFL, os.O_ASYNC)
    process.signal(signal.SIGCONT)
    process.wait_frozen()
    fcntl.fcntl(server.socket, fcntl.F_SETFL, 0)
    time.sleep(0.2)


@pytest.mark.alone  # a busy CPU holds packets in its backlog, while another delivers later ones
def test_no_datagram_overtakes_those_that_wait_for_the_daemon(udp):
    server = udp.server(answer=silent)
    process = udp.start(udp.rule()).process
    client = udp.client()
    process.signal(signal.SIGSTOP)
    sent = [client.send() for _ in range(800)]
    pause_at_first_datagram(process, server)
    process.signal(signal.SIGCONT)
    while len(udp.seen) < 800 and len(sent) < 1200:
        sent.append(client.send())
        time.sleep(0.0001)
    wait_until(lambda: len(udp.seen) == len(sent), WAIT, "all datagrams arrive")
    assert [seen.data for seen in udp.seen] == sent
    udp.check_path(client, echoed=False)
