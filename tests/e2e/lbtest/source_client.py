# SPDX-License-Identifier: MIT
"""
For `source: client`: a network whose backends route their answers through the load balancer, with
IPv4 and IPv6. The load balancer's host does not forward, and has a strict rp_filter. A test file
imports the fixtures `net` and `tellers`.
"""
import contextlib
import socket

import pytest

from .backends import Backend
from .daemon import rule
from .grafting import endpoint
from .net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from .process import run

LISTEN, PORT = 6870, 7870
OWN_ADDR = {4: "10.81.1.1", 6: "fd81:1::1"}  # of the load balancer, towards the backends
SECOND_CLIENT = {4: "10.81.0.3", 6: "fd81::3"}
FORWARDING = [(LB, "net.ipv4.ip_forward", 1), (LB, "net.ipv6.conf.all.forwarding", 1)]


def routed_net(tag="kept"):
    """Makes the network. The caller closes it."""
    made = Net(tag)
    try:
        run(*made.inside(LB), "sysctl", "-qw", "net.ipv4.ip_forward=0",
            "net.ipv6.conf.all.forwarding=0", "net.ipv4.conf.all.rp_filter=1")
        # For a foreign address, neighbours are asked from a link-local one, which must be ready.
        for device in ("lb0", "lb1"):
            made.ip(LB, f"addr add fe80::1/64 dev {device} nodad")
        made.ip(BACKEND, f"-6 route add default via {OWN_ADDR[6]}")
        made.ip(CLIENT, f"-6 route add default via {LB_ADDR[6]}")
        made.ip(CLIENT, f"addr add {SECOND_CLIENT[4]}/24 dev eth0")
        # The kernel does not choose a deprecated address by itself.
        made.ip(CLIENT, f"addr add {SECOND_CLIENT[6]}/64 dev eth0 nodad preferred_lft 0")
    except BaseException:
        made.close()
        raise
    return made


@pytest.fixture(scope="module")
def net(ready_to_test):
    with contextlib.closing(routed_net()) as own:
        yield own


def tell(conn, stop):
    """A kind of backend: sends the address and the port of its peer in a line, then echoes."""
    conn.sendall(b"%s %d\n" % (conn.getpeername()[0].encode(), conn.getpeername()[1]))
    while data := conn.recv(65536):
        conn.sendall(data)


@pytest.fixture
def tellers(net):
    """{family: Backend} at PORT, of the kind tell()."""
    with contextlib.ExitStack() as stack:
        yield {family: stack.enter_context(contextlib.closing(Backend(net, PORT, tell, addr)))
               for family, addr in BACKEND_ADDR.items()}


def kept_rule(family=4, name=None, listen=0, backends=None, **keys):
    """A rule with `source: client` at LISTEN + <listen>, in front of the teller of <family>."""
    return rule(name or f"v{family}", endpoint(LB_ADDR[family], LISTEN + listen),
                backends or [endpoint(BACKEND_ADDR[family], PORT)], **{"source": "client", **keys})


def connect(net, family=4, listen=0, source=None, port=0):
    """A client's socket, connected to kept_rule()."""
    return net.call(CLIENT, lambda: socket.create_connection(
        (LB_ADDR[family], LISTEN + listen), 5, (source or CLIENT_ADDR[family], port)))


def seen_as(client):
    """Reads the line of tell(): (address, port). None: the connection was refused."""
    line = b""
    with contextlib.suppress(ConnectionResetError):
        while not line.endswith(b"\n") and (more := client.recv(1)):
            line += more
    if not line:
        return None
    addr, port = line.split()[:2]
    return addr.decode(), int(port)
