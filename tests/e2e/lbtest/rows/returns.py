# SPDX-License-Identifier: MIT
"""
A flow that the kernel cannot carry any more goes on with sockets, so its client fares as on
`relay`. The rows work like those of hosts.py.
"""
import socket
import time

from ..filters import firewall, nft
from ..grafting import endpoint, mtu
from ..net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from ..process import PATIENCE, wait_until
from ..scene import PORTS, PROBE
from ..table import Table

table = Table()
row = table.row

LARGE = 100000
SAME = ("id", "backend", "bytes_up", "bytes_down")  # before and after a return
# Forwarded packets have one hop less than those of the load balancer's sockets.
FORWARDED = {4: "ip ttl 63", 6: "ip6 hoplimit 63"}
TCP_TIMESTAMP, TCP_REPAIR = 24, 19


def returns(s, cause):
    return s.daemon.metric("l4lb_returns_total", cause=cause)


def has_sockets(s, client, why):
    """Waits until the flow is on relay."""
    def arrived():
        flow = s.flow_of(client)
        return flow["carrier"] == "relay" and flow
    flow = wait_until(arrived, 10, lambda: f"the flow has sockets: {s.flow_of(client)}", 0.01)
    assert flow["why"] == ("configured" if s.acceleration == "relay" else why), flow
    client.carrier = "relay"
    return flow


def ask_for_sockets(s, client):
    def at_rest():
        flow = s.flow_of(client)
        return not flow["backlog_up"] and not flow["backlog_down"] and flow
    before = wait_until(at_rest, 5, "all bytes are acknowledged", 0.01)
    reply = s.daemon.ctl("return", before["id"])
    assert (reply["returning"], reply["staying"]) == (s.acceleration != "relay", 0)
    after = has_sockets(s, client, "asked")
    assert [after[k] for k in SAME] == \
        [before[k] for k in SAME]


def is_grafted_again(s, client):
    if s.acceleration != "relay":
        wait_until(lambda: s.flow_of(client)["carrier"] == "graft", 30,
                   lambda: f"the flow is grafted: {s.flow_of(client)}", 0.1)
    assert client.echo(LARGE) == "echo"


# --- on request -----------------------------------------------------------------------------------


def asked_row(name, family=4, first=None, **keys):
    def play(s):
        s.family = family
        firewall(s)
        if first:
            first(s)
        s.start(**keys)
        client = s.hold()
        assert client.echo(LARGE) == "echo"
        ask_for_sockets(s, client)
        assert f" {client.address}" in s.run("ss -Htn")
        assert client.echo(LARGE) == "echo"
    row(play, name)


def on_both_ends(setting):
    return lambda s: [s.run(f"sysctl -qw net.ipv4.{setting}", side)
                      for side in (CLIENT, LB, BACKEND)]


asked_row("lbctl_returns_a_flow_with_a_proxy_header", proxy_protocol="v2")
asked_row("lbctl_returns_a_flow_of_ipv6_with_ecn", 6, on_both_ends("tcp_ecn=1"))
asked_row("lbctl_returns_a_flow_without_timestamps", first=on_both_ends("tcp_timestamps=0"))
asked_row("lbctl_returns_a_flow_with_the_clients_address", source="client")


@row
def lbctl_returns_a_flow_to_a_backend_on_this_host(s):
    s.move_backends(LB)
    s.start(backends=[endpoint("127.0.0.1", PORTS["A"])])
    client = s.hold()
    ask_for_sockets(s, client)
    assert client.echo(LARGE) == "echo"


@row
def a_returned_flow_keeps_its_slot_and_outlives_an_upgrade(s):
    s.start(client_connection_limit=1)
    client = s.hold()
    assert client.echo(LARGE) == "echo"
    ask_for_sockets(s, client)
    assert s.daemon.metric("l4lb_active_connections") == 1
    refused = s.connect()
    assert not refused.served
    refused.reason = "client_limit"
    s.upgrade()
    assert client.echo(LARGE) == "echo"


@row
def a_half_closed_flow_returns(s):
    s.start()
    client = s.hold()
    s.visits[client.token].conn.shutdown(socket.SHUT_WR)
    assert client.wait_end() == "closed"
    time.sleep(0.25)  # for the ACK of that FIN
    ask_for_sockets(s, client)
    s.close(client)


@row
def a_peer_whose_clock_has_run_ahead_hears_the_new_socket(s):
    s.start()
    client = s.hold()
    for end in client.conn, s.visits[client.token].conn:
        end.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        clock = end.getsockopt(socket.IPPROTO_TCP, TCP_TIMESTAMP) + 3600000 & 0xfffffffe
        end.setsockopt(socket.IPPROTO_TCP, TCP_TIMESTAMP, clock.to_bytes(4, "little"))
        end.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, -1)
    assert client.echo() == "echo"
    ask_for_sockets(s, client)
    assert client.echo(LARGE) == "echo"


# --- packets that are too large -------------------------------------------------------------------


@row
def a_smaller_mtu_cuts_no_flow_and_a_larger_one_grafts_it_again(s):
    firewall(s)
    s.start(proxy_protocol="v1")
    client = s.hold()
    with mtu(s.net, [CLIENT], 1400):
        has_sockets(s, client, "mss")
        assert client.echo(LARGE) == "echo"
    is_grafted_again(s, client)


def narrow_row(family):
    def play(s):
        """The client's own host refuses large packets, as a router before it would."""
        s.family = family
        s.stack.enter_context(s.net.small_packets())
        inner, far = ("10.83.0.2", "10.83.0.0/24") if family == 4 else ("fd83::2", "fd83::/64")
        outer = inner[:-1] + "1"
        s.net.add_host("far")
        s.net.wire(CLIENT, "lan", "far", "eth0")
        for side, device, address in (CLIENT, "lan", outer), ("far", "eth0", inner):
            s.net.ip(side, f"addr add {address}/{far.split('/')[1]} dev {device} nodad",
                     f"link set {device} up")
        s.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1; "
              f"ip route add {inner} dev lan mtu lock 1400", CLIENT)
        s.run(f"ip route add {LB_ADDR[family]} via {outer}", "far")
        s.run(f"ip route add {far} via {PROBE[family]}")
        s.start()
        client = s.hold(source=inner, side="far")
        client.conn.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        assert client.echo(LARGE) == "echo"
        has_sockets(s, client, "mss")
        assert "mtu" not in s.run(f"ip route get {s.visits[client.token].source}", BACKEND)
    row(play, f"a_narrow_ipv{family}_client_does_not_lower_the_backends_mtu")


narrow_row(4)
narrow_row(6)


# --- stalls ---------------------------------------------------------------------------------------


@row
def a_client_that_keeps_sending_outlives_an_outage_and_is_grafted_again(s):
    s.start(timeouts={"idle_ms": 4000 * PATIENCE})
    client = s.hold()
    count = 10 * PATIENCE
    # A backend that missed the client's delayed ACK would repeat its data, and so seem to answer.
    wait_until(lambda: not s.flow_of(client)["in_flight_down"], 5, "the ACK has passed", 0.01)
    with s.net.nft(BACKEND, "chain c { type filter hook input priority 0; ip protocol tcp drop; }"):
        for _ in range(count):
            client.conn.sendall(b".")
            time.sleep(0.5)
        has_sockets(s, client, "stalled")
    client.conn.settimeout(20 * PATIENCE)
    s.reload(timeouts={"idle_ms": 0})
    back = b""
    while len(back) < count:
        back += client.conn.recv(count)
    client.up, client.down = client.up + count, client.down + count
    is_grafted_again(s, client)


def stall_row(side, family, what):
    def play(s):
        s.family = family
        firewall(s)
        s.start()
        client = s.hold()
        time.sleep(1.2)  # the flow has left the path's young ones
        nft(s, "prerouting", f"{FORWARDED[family]} {what} drop", side=side)
        assert client.echo(LARGE, 15 * PATIENCE) == "echo"
        has_sockets(s, client, "stalled")
        assert returns(s, "stalled") == (s.acceleration != "relay")
    row(play, f"forwarded_ipv{family}_packets_to_the_{side}_are_lost")


stall_row(CLIENT, 6, "meta length > 1000")
stall_row(BACKEND, 4, f"ip daddr {BACKEND_ADDR[4]}")
