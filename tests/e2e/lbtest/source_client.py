# SPDX-License-Identifier: MIT
"""
For `source: client`: a network whose backends route their answers through the load balancer, with
IPv4 and IPv6. The load balancer's host does not forward, and has a strict rp_filter. A test file
imports the fixtures `net` and `tellers`.
"""
import contextlib
import fcntl
import os
import re
import select
import socket
import struct
import threading

import pytest

from .backends import Backend
from .daemon import rule
from .grafting import addresses, endpoint, sysctls
from .net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from .process import run
from .settling import skip_address_detection

LISTEN, PORT = 6870, 7870
OWN_ADDR = {4: "10.81.1.1", 6: "fd81:1::1"}  # of the load balancer, towards the backends
SECOND_CLIENT = {4: "10.81.0.3", 6: "fd81::3"}
FORWARDING = [(LB, "net.ipv4.ip_forward", 1), (LB, "net.ipv6.conf.all.forwarding", 1)]


def route_back(net):
    """Gives <net> the routes and settings of this network."""
    run(*net.inside(LB), "sysctl", "-qw", "net.ipv4.ip_forward=0",
        "net.ipv6.conf.all.forwarding=0", "net.ipv4.conf.all.rp_filter=1")
    # For a foreign address, neighbours are asked from a link-local one, which must be ready.
    for device in ("lb0", "lb1"):
        net.ip(LB, f"addr add fe80::1/64 dev {device} nodad")
    net.ip(BACKEND, f"-6 route add default via {OWN_ADDR[6]}")
    net.ip(CLIENT, f"-6 route add default via {LB_ADDR[6]}")


def routed_net(tag="kept"):
    """Makes the network. The caller closes it."""
    made = Net(tag)
    try:
        route_back(made)
        skip_address_detection(made)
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


@contextlib.contextmanager
def nothing_leaks(net):
    """This host forwards meanwhile. No packet of a backend and no ICMP error reaches a client."""
    rules = f"""chain c {{
        type filter hook prerouting priority -300
        ip saddr {{ {BACKEND_ADDR[4]}, {OWN_ADDR[4]} }} counter
        ip6 saddr {{ {BACKEND_ADDR[6]}, {OWN_ADDR[6]} }} counter
        icmp type destination-unreachable counter
        icmpv6 type {{ destination-unreachable, packet-too-big }} counter
    }}"""
    with sysctls(net, FORWARDING), net.nft(CLIENT, rules):
        yield
        counted = run(*net.inside(CLIENT), "nft", "list", "table", "inet", "l4e").stdout
        assert re.findall(r"packets (\d+)", counted) == ["0"] * 4, counted


@contextlib.contextmanager
def tunnel(net):
    """The devices tun0 of load balancer and backend, in network 7. It is the backend's way back."""
    def open_tun():
        fd = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(fd, 0x400454ca, struct.pack("16sH22x", b"tun0", 0x1001))  # TUNSETIFF, no header
        return fd

    def carry():
        while not done.is_set():
            for fd in select.select(ends, [], [], 0.05)[0]:
                with contextlib.suppress(OSError):
                    os.write(ends[fd == ends[0]], os.read(fd, 65536))
    if not os.path.exists("/dev/net/tun"):
        pytest.skip("this kernel has no tun")
    ends, done = [net.call(side, open_tun) for side in (LB, BACKEND)], threading.Event()
    thread = threading.Thread(target=carry)
    thread.start()
    try:
        for side, host in ((LB, 1), (BACKEND, 2)):
            for text in addresses("tun0", host, 7):
                net.ip(side, text)
        for family in CLIENT_ADDR:
            net.ip(BACKEND, f"route add {CLIENT_ADDR[family]} dev tun0")
        yield {4: "10.82.7.2", 6: "fd82:7::2"}
    finally:
        done.set()
        thread.join()
        for fd in ends:
            os.close(fd)
