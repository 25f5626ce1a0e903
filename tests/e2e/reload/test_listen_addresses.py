# SPDX-License-Identifier: MIT
"""Rules that listen at a host name, or at an address that the host gets later."""
import signal

import pytest

from lbtest import dns
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.reloading import LISTEN, addr, config, echo, reload  # echo is a fixture
from lbtest.udp import open_socket


def is_served(net, address):
    try:
        with net.connect(address, LISTEN) as client:
            return client.recv(1).isdigit()
    except ConnectionRefusedError:
        return False


def at(listen, **keys):
    return config(rule("r", listen, [addr()], **keys), acceleration="relay")


def test_a_name_is_looked_up_at_the_start_and_at_each_reload(daemon, net, folder, echo):
    def name(*families):
        (folder / "hosts").write_text("".join(f"{LB_ADDR[f]} lb.example\n" for f in families))

    def served():
        return [f for f in (4, 6) if is_served(net, LB_ADDR[f])]
    wrap = dns.wrap(folder, "nameserver 127.0.0.1\n")
    name(4, 6, 4)
    d = daemon(at(f"lb.example:{LISTEN}"), wrap=wrap).start()
    assert served() == [4, 6]
    name()
    d.ctl("add", "r", addr(1))
    reload(d, good=False)
    assert "rules[0].listen: cannot look up the host name lb.example" in d.log
    assert served() == [4, 6]
    name(6)
    reload(d)
    assert served() == [6]


def test_a_reload_gives_up_on_a_name_before_the_watchdog_strikes(daemon, net, folder, echo):
    wrap = dns.wrap(folder, "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n")
    with open_socket(net, LB, "127.0.0.1", 53):
        d = daemon(at(f"{LB_ADDR[4]}:{LISTEN}"), wrap=wrap).start()
        d.configure(at(f"lb.example:{LISTEN}"))
        d.process.signal(signal.SIGHUP)
        wait_until(lambda: "lb.example: no answer within 10 s" in d.log, 20, "the reload fails")
        reload(d, at(f"[{LB_ADDR[6]}]:{LISTEN}"))
        assert is_served(net, LB_ADDR[6])


@pytest.mark.parametrize(("address", "listen", "more"), [
    ("10.81.0.77", "10.81.0.77", "/32"), ("fd81::77", "[fd81::77]", "/128 nodad")])
def test_nonlocal_bind_waits_for_an_address(daemon, net, echo, address, listen, more):
    d = daemon(at(f"127.0.0.1:{LISTEN}")).start()
    reload(d, at(f"{listen}:{LISTEN}"), good=False)
    reload(d, at(f"{listen}:{LISTEN}", nonlocal_bind=True))
    net.ip(LB, f"addr add {address}{more} dev lb0")
    try:
        assert is_served(net, address)
    finally:
        net.ip(LB, f"addr del {address}{more.split()[0]} dev lb0")


@pytest.mark.parametrize(("address", "listen", "more", "by_reload"), [
    ("10.81.0.78", "10.81.0.78", "/32", False), ("fd81::78", "[fd81::78]", "/128 nodad", True)])
def test_nonlocal_bind_waits_for_an_address_of_udp(daemon, net, address, listen, more, by_reload):
    backend, own = BACKEND_ADDR[4], CLIENT_ADDR[6 if ":" in address else 4]
    wanted = config(rule("u", f"{listen}:{LISTEN}", [f"{backend}:{LISTEN}"], protocol="udp",
                         nonlocal_bind=True), acceleration="relay")
    d = daemon(at(f"{LB_ADDR[4]}:{LISTEN}") if by_reload else wanted).start()
    if by_reload:
        reload(d, wanted)
    net.ip(LB, f"addr add {address}{more} dev lb0")
    try:
        with open_socket(net, BACKEND, backend, LISTEN) as server, \
                open_socket(net, CLIENT, own) as client:
            server.settimeout(10)
            client.settimeout(10)
            client.connect((address, LISTEN))
            client.send(b"ping")
            server.sendto(b"pong", server.recvfrom(16)[1])
            assert client.recv(16) == b"pong"
    finally:
        net.ip(LB, f"addr del {address}{more.split()[0]} dev lb0")
