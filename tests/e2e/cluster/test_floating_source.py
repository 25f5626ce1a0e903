# SPDX-License-Identifier: MIT
"""
With `cluster.heir`, a `source` address may be absent at any time, without ip_nonlocal_bind. The
backends here admit no other address, and none of them is blamed for that.
"""
import contextlib
import re

import pytest

from lbtest import udp
from lbtest.backends import Backend, wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from lbtest.process import run, wait_until

LISTEN, PORT, SOURCE = 6970, 7970, "10.81.1.4"
FIREWALL = f"""chain c {{ type filter hook input priority 0;
    ip saddr != {SOURCE} tcp dport {PORT}-{PORT + 1} counter reject with tcp reset; }}"""
BLAME = "is down|is ejected"


@pytest.fixture(scope="module")
def net(ready_to_test):
    own = Net("floating")
    yield own
    own.close()


def config(acceleration, **cluster):
    """After the first check, the next one would come an hour later."""
    listen, backends = f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{PORT + i}" for i in (0, 1)]
    keys = {"source": SOURCE, "acceleration": acceleration}
    return {"graft": {"max_flows": 1024}, "udp": {"max_flows": 1024}, "workers": 1,
            "cluster": {"name": "a", "bind_addr": "127.0.0.1:7946", "insecure": True,
                        "addresses": ["192.0.2.10"], **cluster},
            "rules": [rule("tcp", listen, backends, on_down="reset", **keys,
                           health_check={"interval_ms": "1h", "fast_interval_ms": 200, "fall": 1},
                           passive_health={"failures": 1}),
                      rule("udp", listen, backends[:1], protocol="udp", **keys)]}


def name_the_peer(conn, _):
    while conn.recv(1):
        conn.sendall(conn.getpeername()[0].encode())


def ask(conn):
    conn.send(b"?")
    return conn.recv(100).decode()


def ask_anew(net):
    """The address from which a new client reaches a backend; None: it reaches none."""
    try:
        with net.connect(LB_ADDR[4], LISTEN) as conn:
            return ask(conn) or None
    except ConnectionError:
        return None


def assert_source(net, address):
    """The path nat follows the host's addresses with a short delay."""
    wait_until(lambda: ask_anew(net) == address, 10, f"clients come from {address}")
    assert [ask_anew(net) for _ in range(2)] == [address] * 2


def udp_source(net, server):
    with udp.open_socket(net, CLIENT, "0.0.0.0") as client:
        client.sendto(b"?", (LB_ADDR[4], LISTEN))
        server.settimeout(5)
        return server.recvfrom(100)[1][0]


def refusals(net):
    table = run(*net.inside(BACKEND), "nft", "list", "table", "inet", "l4e").stdout
    return int(re.search(r"packets (\d+)", table).group(1))


def move(net, verb, checks):
    """Adds or deletes the source. Both backends are checked at once, which checks() counts."""
    before = checks()
    net.ip(LB, f"addr {verb} {SOURCE}/32 dev lb1")
    wait_until(lambda: checks() >= before + 2, 10, "both backends are checked", every=0.05)


@pytest.mark.parametrize("acceleration", ["auto", pytest.param("relay", marks=pytest.mark.long)])
def test_an_absent_source_counts_against_no_backend(daemon, net, acceleration):
    with contextlib.ExitStack() as stack, contextlib.ExitStack() as firewall:
        servers = [stack.enter_context(contextlib.closing(Backend(net, PORT + i, name_the_peer)))
                   for i in (0, 1)]
        datagrams = stack.enter_context(udp.open_socket(net, BACKEND, BACKEND_ADDR[4], PORT))
        firewall.enter_context(net.nft(BACKEND, FIREWALL))
        d = stack.enter_context(daemon(config(acceleration, heir="b")))

        def checks():
            return d.metric("l4lb_backend_health_checks_total")

        wait_until(lambda: refusals(net) >= 4, 10, "two checks of each backend", every=0.05)
        assert_source(net, None)
        assert udp_source(net, datagrams) == "10.81.1.1"
        assert d.count_log(f"source {SOURCE} floats") == 1
        d.ctl("reload")

        move(net, "add", checks)
        assert_source(net, SOURCE)
        assert udp_source(net, datagrams) == SOURCE
        with net.connect(LB_ADDR[4], LISTEN) as lasting:
            assert ask(lasting) == SOURCE
            move(net, "del", lambda: refusals(net))
            assert_source(net, None)
            move(net, "add", checks)
            assert ask(lasting) == SOURCE
        assert d.count_log(BLAME) == 0
        assert d.metric("l4lb_backend_health_check_failures_total") == 0

        # A backend that has admitted another address is still found down without the source.
        firewall.close()
        move(net, "del", checks)
        assert_source(net, "10.81.1.1")
        servers[0].close()
        assert_source(net, "10.81.1.1")
        wait_status(d, 1, 10, rule="tcp")

        # Without an heir the address has to be there, as on a single node.
        d.configure(config(acceleration))
        assert f"source {SOURCE} is no address of this host" in d.lbctl("reload").stderr
