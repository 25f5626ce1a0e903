# SPDX-License-Identifier: MIT
"""The daemon leaves the ports of backends on its own host free, also while they do not listen."""
import socket

import pytest

from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.udp import BACK, GRAFT, LISTEN, RELAY, WAIT, open_socket

PORT = 12000


def is_free(udp, port):
    try:
        open_socket(udp.net, LB, "127.0.0.1", port).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize("udp_path", [RELAY])
def test_no_flow_gets_the_port_of_a_local_backend_or_of_its_check(udp):
    udp.serve()
    local = [f"localhost:{PORT}", endpoint(LB_ADDR[4], PORT + 1), f"[::1]:{PORT + 2}"]
    served = udp.rule(udp={"rest_ms": 3600000})
    udp.start(served, udp.rule("v", 1, back=[*local, endpoint(BACKEND_ADDR[4], PORT + 4)],
                               health_check={"protocol": "dns", "port": PORT + 3}),
              udp={"port_min": PORT, "port_max": PORT + 4})
    assert udp.client().ask().peer[1] == PORT + 4
    udp.check_refused(udp.client(), "no_port")
    assert all(is_free(udp, PORT + i) for i in range(4))
    udp.reload(served)
    client = udp.client()
    wait_until(lambda: client.send() and client.has_mail(0.05), WAIT, "the ports are used again")


@pytest.mark.parametrize("how", ["reload", "upgrade"])
def test_a_new_local_backend_gets_its_port_from_a_flow(udp, how):
    udp.serve()
    udp.start(udp.rule(), udp={"port_min": PORT, "port_max": PORT})
    client = udp.client()
    client.ask()
    rules = udp.rule(), udp.rule("v", 1, back=[f"127.0.0.1:{PORT}"])
    if how == "reload":
        udp.reload(*rules)
    else:
        udp.daemon.configure(udp.config(*rules))
        udp.upgrade()
    assert udp.line_of(client)["reason"] == "drained"
    wait_until(lambda: is_free(udp, PORT), WAIT, "the port is free", every=0.05)


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_no_tcp_connection_gets_the_port_of_a_local_backend(udp):
    web = udp.enter(udp.net.call(BACKEND, socket.create_server, (BACKEND_ADDR[4], BACK)))
    web.settimeout(WAIT * PATIENCE)
    udp.start(*(rule(f"t{i}", endpoint(LB_ADDR[4], LISTEN + i), [backend], acceleration=GRAFT,
                     timeouts={"drain_ms": 100})
                for i, backend in enumerate((udp.backend(), f"127.0.0.1:{PORT}"))),
              graft={"max_flows": 256, "port_min": PORT, "port_max": PORT + 3})
    ports = set()
    for _ in range(8):
        udp.enter(udp.net.call(CLIENT, socket.create_connection, (LB_ADDR[4], LISTEN)))
        ports.add(udp.enter(web.accept()[0]).getpeername()[1])
    assert PORT + 1 in ports and PORT not in ports
