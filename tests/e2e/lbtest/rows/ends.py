# SPDX-License-Identifier: MIT
"""
When the daemon ends a flow, both peers learn of it, on `relay`, `graft` and `auto`
(lbtest/scene.py): with data in flight, and behind a firewall that drops what it does not know.
"""
import functools
import signal
import socket
import struct
import threading
import time

from ..grafting import endpoint
from ..net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB
from ..process import wait_until
from ..scene import PORTS
from ..settling import wait_asleep
from ..table import Table

table = Table()
row = table.row
TRACKED = "ct state invalid drop; ct state established accept; meta l4proto != tcp accept"


def chain(s, side, hook, rules):
    s.run("nft -f -", side, f"""table inet t {{ chain {hook} {{
        type filter hook {hook} priority 0; {rules}; }}; }}""")


def firewall(s, loose=1):
    chain(s, LB, "input", f"policy drop; {TRACKED}; iif lo accept; tcp flags syn accept")
    chain(s, LB, "output", f"policy drop; {TRACKED}; tcp flags syn accept")
    s.run(f"sysctl -qw net.netfilter.nf_conntrack_tcp_loose={loose}")


def kill(s, client):
    s.daemon.ctl("kill", "--client", client.address)
    return "killed"


def stop(s, _):
    s.daemon.process.signal(signal.SIGTERM)
    s.daemon.wait_stopped(cut=1)
    return "drained"


def assert_both_reset(s, client):
    for side in CLIENT, BACKEND:
        wait_until(lambda side=side: not s.run("ss -Htn state established", side), 5,
                   f"the {side} is reset")
    client.conn.close()


def reset_in_mid_flight(end, family, loose, reader, s):
    """
    The reader has one of two segments, and its ACK is lost. So the daemon cannot know the number
    that it expects. It sends nothing but answers to resets.
    """
    s.family = family
    firewall(s, loose)
    # Linux would not challenge a reset for half a second after the probe that begins a graft.
    s.run("sysctl -qw net.ipv4.tcp_invalid_ratelimit=0", reader)
    s.start(timeouts={"drain_ms": 1})
    client = s.hold()
    visit = s.visits[client.token]
    sender = visit.conn if reader == CLIENT else client.conn
    sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    s.run("nft 'table inet t { set told { type inet_proto; flags dynamic; }; }'", reader)
    chain(s, reader, "input", "tcp flags rst add @told { meta l4proto }; "
                              "meta l4proto tcp meta length > 500 counter drop")
    chain(s, reader, "output", "meta l4proto @told tcp flags == ack accept; meta l4proto tcp drop")
    sender.sendall(b"1")
    wait_until(lambda: client.conn.recv(1) if reader == CLIENT else visit.received > client.up,
               5, "the first segment arrives")
    sender.sendall(bytes(600))
    wait_until(lambda: "packets 0" not in s.run("nft list ruleset", reader), 5, "a loss")
    client.reason, client.opaque = end(s, client), True
    assert_both_reset(s, client)


for case in ((kill, 4, 0, CLIENT), (kill, 6, 1, BACKEND),
             (stop, 6, 1, CLIENT), (stop, 4, 0, BACKEND)):
    row(functools.partial(reset_in_mid_flight, *case), f"{case[0].__name__}_resets_the_{case[3]}")


def lose_the_first_bytes(s):
    """The first bytes come with a PROXY header and do not arrive, so a graft stays in SPLIT."""
    firewall(s, loose=0)
    s.start(accept_proxy_protocol=["0.0.0.0/0"])
    chain(s, BACKEND, "input", "meta l4proto tcp meta length > 500 drop")
    # Else the backend would not answer a reset for half a second after the probe of a graft.
    s.run("sysctl -qw net.ipv4.tcp_invalid_ratelimit=0", BACKEND)
    client = s.connect(says=b"PROXY UNKNOWN\r\n" + bytes(600), asks=False)
    wait_until(lambda: s.run("ss -Htn state established", BACKEND), 5, "the backend accepts")
    if s.acceleration == "graft":
        wait_until(lambda: s.flow_of(client)["carrier"] == "graft", 5, "the graft begins")
        assert s.flow_of(client)["rtt_client_us"] is not None
    return client


@row
def a_kill_while_our_socket_still_owes_bytes(s):
    client = lose_the_first_bytes(s)
    client.reason, client.opaque = kill(s, client), True
    assert_both_reset(s, client)


@row
def a_kill_after_our_socket_has_repeated_its_bytes(s):
    def copied():
        return s.daemon.metric("l4lb_graft_packets_total", what="copied")

    got = bytearray()

    def read(conn, _):
        while more := conn.recv(4096):
            got.extend(more)

    s.servers["A"].other = read
    client = lose_the_first_bytes(s)
    before = copied()
    s.run("nft flush ruleset", BACKEND)
    wait_until(lambda: got == bytes(600), 10, "the bytes arrive")
    if s.acceleration == "graft":
        wait_until(lambda: copied() > before, 5, "our socket gets a copy of the backend's ACK")
    client.reason, client.opaque = kill(s, client), True
    assert_both_reset(s, client)


@row
def a_stop_while_the_clients_ack_is_under_way(s):
    firewall(s, loose=0)
    s.start(timeouts={"drain_ms": 1})
    s.warm()
    chain(s, CLIENT, "output", "tcp flags == ack drop")
    client = s.connect(asks=False)
    s.daemon.process.signal(signal.SIGTERM)
    s.daemon.wait_stopped()
    s.run("nft flush ruleset", CLIENT)
    assert client.echo() == "reset"


def outlive_the_listener(s, side, returns, upgrades=False, late=False):
    """
    B closes its listener while the client's ACK is under way. <late>: the next daemon is held up,
    often before it is ready, until the client has repeated its bytes.
    """
    wait_asleep(s.pid)  # the client before this one has left the limits
    chain(s, CLIENT, "output", "tcp flags == ack drop")
    client = s.connect(asks=False)
    if upgrades:
        s.upgrade()
    if late:
        signal.pidfd_send_signal(s.successor, signal.SIGSTOP)
    s.servers["B"].close()
    if returns:
        s.serve("B", side)
    s.run("nft flush ruleset", CLIENT)
    if late:
        wakes = threading.Timer(0.5, signal.pidfd_send_signal, (s.successor, signal.SIGCONT))
        wakes.start()
        s.stack.callback(wakes.join)
    client.ask()
    assert client.got == ("B" if returns else "A")
    for _ in range(20):
        assert client.echo(50000) == "echo"
    s.close(client)
    # The next daemon serves clients before it has opened the path.
    whys = ("retry", "changing") if upgrades else ("retry",)
    assert s.acceleration != "auto" or s.line_of(client)["why"] in whys


def backend_goes_in_the_handshake(s, family=4, local=False, returns=False, upgrades=False,
                                  late=False, **keys):
    s.family, side = family, LB if local else BACKEND
    address = {4: "127.0.0.1", 6: "::1"}[family] if local else BACKEND_ADDR[family]
    firewall(s, loose=0)
    s.move_backends(side)
    s.start(backends=[endpoint(address, PORTS[letter]) for letter in "BA"], balance="first",
            client_connection_limit=1, **keys)
    s.warm()
    s.expect("B")
    outlive_the_listener(s, side, returns, upgrades, late)
    wait_until(lambda: not s.daemon.metric("l4lb_backend_active_connections"), 5,
               "no connection is counted")


for name, case in {"stops": {},
                   "restarts": {"family": 6, "returns": True, "proxy_protocol": True},
                   "on_this_host_stops": {"local": True, "proxy_protocol": True},
                   "that_sees_the_client_stops": {"source": "client"},
                   "stops_after_an_upgrade": {"upgrades": True},
                   "stops_before_a_late_daemon": {"upgrades": True, "late": True}}.items():
    row(functools.partial(backend_goes_in_the_handshake, **case),
        f"a_backend_{name}_in_the_handshake")


@row
def a_backend_restarts_in_the_handshake_of_a_client_with_one_token(s):
    s.start(backends=[endpoint(BACKEND_ADDR[4], PORTS["B"])])
    s.warm()
    s.reload(rate_limit={"connections_per_second": 1})
    s.settle()
    first = s.connect(source=CLIENT_ADDR[4])  # for a new lease, unless the daemon has earned it
    first.carrier = s.flow_of(first)["carrier"]
    s.close(first)
    outlive_the_listener(s, BACKEND, returns=True)


@row
def a_killed_client_comes_back_with_its_port(s):
    firewall(s)
    s.start()
    client = s.hold(source_port=800)
    s.ends(client, "reset", kill(s, client))
    s.expect("A", source_port=800)


@row
def clients_that_miss_the_last_packet_are_answered_after_the_flow_is_freed(s):
    """One client misses the backend's reset, and the other the ACK of its FIN."""
    firewall(s, loose=0)
    s.start()
    reset, closing = s.hold(source_port=801), s.hold(source_port=802)
    s.visits[closing.token].conn.shutdown(socket.SHUT_WR)
    assert closing.wait_end() == "closed"
    chain(s, CLIENT, "input", "meta l4proto tcp drop")
    closing.conn.close()
    conn = s.visits[reset.token].conn
    conn.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    conn.shutdown(socket.SHUT_RD)  # the backend then closes
    reset.reason = "reset_by_backend"
    time.sleep(2.8)  # the client repeats its FIN after 3 seconds
    assert s.run("ss -Htn state last-ack", CLIENT)
    s.run("nft flush ruleset", CLIENT)
    assert reset.echo() == "reset"
    reset.conn.close()
    wait_until(lambda: not s.run("ss -Htn state last-ack", CLIENT), 15, "the FIN is answered")


@row
def retransmissions_to_a_dead_host_are_no_activity(s):
    firewall(s, loose=0)
    s.start()
    client = s.hold()
    chain(s, BACKEND, "input", f"tcp dport {PORTS['A']} drop")
    client.conn.sendall(b"?")
    time.sleep(0.9)  # TCP repeats after 0.2 and 0.6 seconds
    assert s.flow_of(client)["idle_ms"] >= 700
    s.reload(timeouts={"idle_ms": 1000})
    assert client.wait_end() in ("closed", "reset")  # only a socket can still deliver the byte
    client.reason, client.opaque = "idle", True
    client.conn.close()
