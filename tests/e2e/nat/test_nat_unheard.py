# SPDX-License-Identifier: MIT
"""Handshakes that fail on the path nat, while they would succeed with a socket."""
import contextlib
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest import lane as lanes
from lbtest.daemon import NO_LEASE
from lbtest.grafting import conntrack_lines, endpoint, sysctls
from lbtest.nat import (BACK, CLIENTS, LISTEN, TO, ask_one, check_nothing_left, counted,
                        many_clients, names, nat_rule, serve, start)
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until

WARNING = "forwarded answers do not reach clients"
ANSWERS = f"tcp sport {LISTEN} tcp flags & (syn | ack) == syn | ack"
OWN_BPFFS = ["unshare", "--mount", "sh", "-c", 'mount -t bpf bpf /sys/fs/bpf && exec "$@"', "sh"]
IP = {4: "ip", 6: "ip6"}


@contextlib.contextmanager
def chain(net, side, hook, rules):
    run(*net.inside(side), "nft", "-f", "-", stdin=f"""table inet unheard {{ chain c {{
        type filter hook {hook} priority 0; {rules}; }}; }}""")
    try:
        yield
    finally:
        run(*net.inside(side), "nft", "delete table inet unheard")


@contextlib.contextmanager
def only_sockets_reach(net, client, family, verdict):
    """The rule in OUTPUT also turns conntrack on, and admits only what that knows."""
    ip = IP[family]
    with chain(net, LB, "output", f"ct state invalid drop; {ANSWERS} {ip} dscp set cs1"), \
            chain(net, CLIENT, "input", f"{ip} daddr {client} {ANSWERS} {ip} dscp 0 {verdict}"):
        yield


def begin(start, serve, family):
    serve(host=BACKEND_ADDR[family])
    return start({**nat_rule([endpoint(BACKEND_ADDR[family], BACK)]),
                  "listen": endpoint(LB_ADDR[family], LISTEN)})


def visit(net, d, source, family=4, together=1):
    """Returns the `why` of clients that come at the same time."""
    skip, to = len(d.flows()), (LB_ADDR[family], LISTEN)
    with ThreadPoolExecutor(together) as pool:
        answers = [*pool.map(lambda _: net.call(CLIENT, ask_one, source, to, 15), range(together))]
    assert names(answers) == ["0"] * together
    return [f["why"] for f in d.wait_flows(together, skip=skip)]


@pytest.mark.parametrize("family,verdict", [(4, "drop"), (6, "drop"), (4, "reject with tcp reset")])
def test_a_client_that_gets_no_forwarded_answer_goes_to_sockets(net, start, serve, many_clients,
                                                                family, verdict):
    client = CLIENT_ADDR[family]
    with only_sockets_reach(net, client, family, verdict):
        d = begin(start, serve, family)
        wait_until(lambda: "handshake" in visit(net, d, client, family, 3), 20, "nat is tried")
        # Only the second failure bars the client.
        wait_until(lambda: visit(net, d, client, family) == ["handshake"] and
                   counted(d, "unheard_before"), 20, "the client is barred")
        begun = counted(d, "begun")
        assert visit(net, d, client, family, 3) == ["handshake"] * 3
        assert counted(d, "begun") == begun
        assert d.count_log(WARNING) == 1
        assert not run(*net.inside(BACKEND), "ss", "-Htn", "state", "syn-recv").stdout
        if family == 4:
            wait_until(lambda: visit(net, d, CLIENTS[0]) == ["none"], 5, "others keep nat")
    wait_until(lambda: visit(net, d, client, family) == ["none"], 5, "a change lifts the bar")
    check_nothing_left(d)
    d.stop()


@pytest.mark.parametrize("cookies", [1, 2], ids=["queued", "cookies"])
def test_syns_that_no_handshake_follows_bar_no_client(net, start, serve, cookies):
    with chain(net, LB, "input", "ct state invalid drop"), contextlib.ExitStack() as stack:
        d = begin(start, serve, 4)
        wait_until(lambda: visit(net, d, CLIENT_ADDR[4]) == ["none"], 5, "ports are claimed")
        stack.enter_context(chain(net, CLIENT, "input", f"{ANSWERS} drop"))
        clients = [stack.enter_context(net.call(CLIENT, socket.socket)) for _ in range(3)]
        for s in clients:
            s.setblocking(False)
            s.connect_ex(TO)
        # Not earlier: with 2, the daemon closes the path as soon as it notices.
        stack.enter_context(sysctls(net, [(LB, "net.ipv4.tcp_syncookies", cookies)]))
        wait_until(lambda: counted(d, "unheard") == 3, 15, "the listener gets them", every=0.2)
        time.sleep(2)  # in which the daemon would prompt the clients again
        # A limit of the firewall counts these entries against the client.
        ports = "|".join(str(s.getsockname()[1]) for s in clients)
        seconds = re.findall(rf"(\d+) [A-Z_]+ \S+ \S+ sport=(?:{ports}) dport={LISTEN} ",
                             "\n".join(conntrack_lines(net)))
        assert len(seconds) == 3 and max(map(int, seconds)) <= 120, seconds
    wait_until(lambda: visit(net, d, CLIENT_ADDR[4]) == ["none"], 5, "the client takes nat")
    assert not counted(d, "unheard_before")
    assert d.count_log(WARNING) == 0
    d.stop()


def test_with_private_pins_a_refusal_on_this_host_costs_no_second_syn(net, daemon):
    """Such pins vanish with the daemon, so each packet passes both tcx and a TC filter."""
    def timeouts():
        return run(*net.inside(CLIENT), "nstat", "-asz", "TcpExtTCPTimeouts").stdout.split()[-2]

    def is_handed_over():
        with net.connect(*TO):
            server.accept()[0].close()
        return counted(d, "retry")
    backends = [f"127.0.0.1:{port}" for port in (BACK + 1, BACK)]
    with chain(net, LB, "input", "ct state invalid drop"), \
            net.call(LB, socket.create_server, ("127.0.0.1", BACK)) as server:
        server.settimeout(10)
        d = daemon({"graft": {"max_flows": 256, **NO_LEASE}, "rules": [nat_rule(backends)]},
                   wrap=OWN_BPFFS).start()
        lanes.skip_without(lanes.NAT, d)
        before = timeouts()
        wait_until(is_handed_over, 5, "the daemon gets a client")
        assert timeouts() == before
        d.stop()
