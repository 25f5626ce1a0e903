# SPDX-License-Identifier: MIT
"""
Unusual clients, busy servers and lost packets get the same results on `relay`, `graft` and `auto`
(lbtest/scene.py).
"""
import socket
import threading

from ..net import BACKEND, CLIENT, LB_ADDR
from ..process import wait_until
from ..scene import A, B, PORT, PORTS, PROBE, WAIT, abort
from ..table import Table

table = Table()
row = table.row
TCP_REPAIR = 19
FAILURES = "l4lb_backend_connect_failures_total"


def drop(s, side, match, hook="input"):
    s.run("nft -f -", side,
          f"table inet t {{ chain c {{ type filter hook {hook} priority 0; {match} drop; }}; }}")


def drop_nothing(s, side):
    s.run("nft flush ruleset", side)


@row
def the_last_probe_of_a_traceroute(s):
    s.start(passive_health={"enabled": True})
    s.run(f"ip route add {LB_ADDR[4]} dev eth0 hoplimit 1 table 7; "
          f"ip rule add from {PROBE[4]} table 7", CLIENT)
    s.expect("A A A")
    assert not s.daemon.metric(FAILURES)


@row
def checks_that_reset_the_handshake(s):
    s.start()
    for _ in range(5):
        s.warm()
        check = s.net.call(CLIENT, socket.socket)
        drop(s, CLIENT, "tcp flags == ack", "output")
        check.connect((LB_ADDR[4], PORT))
        abort(check)
        drop_nothing(s, CLIENT)
    s.expect("A")


@row
def one_lost_syn_moves_no_client(s):
    s.start(backends=[A, B], balance="source_hash", timeouts={"connect_ms": 5000})
    s.warms = False
    s.warm(source=PROBE[4])
    own = s.clients[-1].got
    drop(s, BACKEND, "tcp flags syn quota until 70 bytes")
    s.expect(own, syns=2)
    assert not s.daemon.metric(FAILURES)


@row
def a_client_comes_back_with_its_port_while_the_backend_is_dead(s):
    s.start(backends=[A, {"addr": B, "backup": True}], timeouts={"connect_ms": 200}, retries=0)
    first = s.hold(source_port=800)
    drop(s, BACKEND, f"tcp dport {PORTS['A']}")
    first.conn.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # it closes without a packet
    first.conn.close()
    first.reason = "reset_by_client"
    second = s.connect(source_port=800)
    assert second.got == "B"
    second.carrier = s.flow_of(second)["carrier"]


@row
def a_busy_server_accepts_late(s):
    s.start()
    s.warm()
    s.run("sysctl -qw net.ipv4.tcp_syncookies=2", BACKEND)
    # Only a probe of one byte would get through, and the cookie does not fit its number.
    drop(s, BACKEND, f"tcp dport {PORTS['A']} tcp flags & syn == 0 ip length != 53")
    later = threading.Timer(4.5, drop_nothing, (s, BACKEND))
    later.start()
    client = s.connect(seconds=4 * WAIT)
    later.join()
    assert client.got == "A"
    client.carrier = s.flow_of(client)["carrier"]


@row
def a_backend_with_cookies_and_a_client_whose_ack_is_lost(s):
    s.start()
    s.run("sysctl -qw net.ipv4.tcp_syncookies=2", BACKEND)
    drop(s, CLIENT, f"ip saddr {PROBE[4]} tcp flags & syn == 0", "output")
    s.warm()
    client = s.connect(asks=False)
    drop_nothing(s, CLIENT)
    # The server may have to speak first, so it needs its connection without the client's help.
    wait_until(lambda: s.run("ss -Htn state established", BACKEND), 8, "the backend accepts")
    client.ask()
    client.carrier = s.flow_of(client)["carrier"]
    assert client.got == "A"


@row
def the_last_acknowledgement_is_lost(s):
    s.start()
    client = s.hold()
    drop(s, CLIENT, f"tcp sport {PORT} tcp flags & fin != 0")
    client.conn.close()
    assert s.line_of(client)["reason"] == "done"
    drop_nothing(s, CLIENT)
    wait_until(lambda: not s.run("ss -Htn state last-ack", BACKEND), 15, "the FIN gets through")
