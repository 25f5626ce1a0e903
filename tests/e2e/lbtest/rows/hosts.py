# SPDX-License-Identifier: MIT
"""
Whatever a host does to a client on `relay`, it does on `graft` and `auto` too. Each row is a host
or a filter, and says what its clients get (lbtest/scene.py).
"""
import concurrent.futures
import os
import re
import signal
import socket
import sys
import threading
import time

import pytest

from .. import devices, filters, hosts
from ..acceptor import Acceptor
from ..filters import firewall, nft
from ..grafting import LB_BACK_ADDR, SYN, conntrack_lines, segment
from ..hosts import CONTAINER, SERVICE
from ..net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from ..process import wait_until
from ..scene import A, B, C, LEASE, PORT, PORTS, PROBE, SILENCE, USER, WAIT, abort
from ..table import ANSWERS, BAN, WITHIN_A_LEASE, ZONES, Table, differs

table = Table()
row = table.row

P, P6, BACK, OURS = PROBE[4], PROBE[6], BACKEND_ADDR[4], LB_ADDR[4]
POD = "172.17.0.2"
SYNS = f"ip saddr {P} tcp flags syn"
AT_MOST_THREE = "ct count over 3 reject with tcp reset"
CONNLIMIT = f"iptables -I rules -s {P} -p tcp --syn -m connlimit --connlimit-above 3 -j REJECT"
# Both count an ended connection for a tick of the kernel, also one of plain sockets, and for up to
# two if its entry is deleted (__nf_conncount_add(), find_or_evict()). The daemon polls for ends
# every 4 ms. A client that needs the place of an ended connection waits longer than that.
CLOCK_MONOTONIC_COARSE = 6
TICKS = 3 * time.clock_getres(CLOCK_MONOTONIC_COARSE) + 0.006


def behind_firewall(s, tool="iptables", **keys):
    firewall(s, tool)
    s.start(**keys)


def rule_row(name, change, words, path="nat", graft="graft", tool="iptables", family=4, **how):
    """A row in which the firewall gets one more rule: a command, or the arguments of nft()."""
    def play(s):
        s.path, s.graft, s.family = path, graft, family
        behind_firewall(s, tool)
        s.warm()
        if isinstance(change, str):
            s.run(change)
        else:
            nft(s, *change)
        s.expect(words, **how)
    row(play, name)


# --- rules that refuse, count or change a client's SYN --------------------------------------------

rule_row("accept", f"iptables -I rules -s {P} -j ACCEPT", "A A A")
rule_row("drop", f"iptables -I rules -s {P} -j DROP", "silence silence")
rule_row("reject", f"iptables -I rules -s {P} -j REJECT", "refused refused")
rule_row("reject_with_reset", f"iptables -I rules -s {P} -p tcp -j REJECT --reject-with tcp-reset",
         "refused refused")
rule_row("legacy_drop", f"iptables-legacy -I rules -s {P} -j DROP", "silence silence",
         tool="iptables-legacy")
rule_row("raw_drop", f"iptables -t raw -I PREROUTING -s {P} -j DROP", "silence silence")
rule_row("netdev_drop", ("ingress device lb0", f"{SYNS} drop"), "silence silence")
rule_row("drop_at_the_last_priority", ("input", f"{SYNS} drop", 2**31 - 1), "silence silence")
rule_row("drop_after_a_socket_match", f"iptables -t mangle -I PREROUTING -p tcp -m socket "
         f"--nowildcard -j MARK --set-mark 1; iptables -I rules -s {P} -j DROP", "silence silence")
rule_row("notrack", f"iptables -t raw -I PREROUTING -s {P} -j CT --notrack; "
         f"iptables -t raw -I OUTPUT -d {P} -j CT --notrack", "A A A")
rule_row("limit", ("input", f"{SYNS} limit rate over 1/hour burst 3 packets drop"),
         "A A A silence silence")
rule_row("recent", f"iptables -I rules -s {P} -p tcp -m recent --update --seconds 600 --hitcount 4 "
         f"-j REJECT; iptables -I rules -s {P} -p tcp -m recent --set", "A A A refused refused")
rule_row("redirect_away", f"iptables -t nat -I PREROUTING -s {P} -p tcp -j REDIRECT --to-port 80",
         "refused refused")
rule_row("redirect_to_the_listener", "iptables -t nat -I PREROUTING -p tcp --dport 80 -j REDIRECT "
         f"--to-port {PORT}", "A A", path="unseen", graft="unseen", port=80)
rule_row("synproxy", f"iptables -t raw -I PREROUTING -s {P} -p tcp --syn -j CT --notrack; "
         "nft 'table inet row { chain c { type filter hook input priority -1; "
         f"ip saddr {P} meta l4proto tcp ct state invalid,untracked "
         "synproxy mss 1460 wscale 7 timestamp sack-perm; }; }'",
         "A A", path="route", graft="altered")
rule_row("ipsec_required", f"ip xfrm policy add src {P} dst {OURS} dir in tmpl proto esp",
         "silence silence")
rule_row("ipv6_accept", f"ip6tables -I rules -s {P6} -j ACCEPT", "A A A", family=6)
rule_row("ipv6_drop", f"ip6tables -I rules -s {P6} -j DROP", "silence silence", family=6)
rule_row("ipv6_reject", f"ip6tables -I rules -s {P6} -j REJECT", "refused refused", family=6)


@row
def bare_host(s):
    s.start()
    s.expect("A A A")


@row
def first_rule_comes_later(s):
    s.start()
    s.expect("A")
    s.warms = False
    nft(s, "input", f"{SYNS} drop")
    s.expect("silence silence")


@row
def first_legacy_rule_comes_later(s):
    s.start()
    s.expect("A")
    s.warms = False
    s.run(f"iptables-legacy -A INPUT -s {P} -j DROP")
    s.expect("silence silence")


@row
def flush_and_reload(s):
    behind_firewall(s)
    s.run(f"iptables -I rules -s {P} -j DROP")
    s.expect("silence")
    s.run("nft flush ruleset")
    s.expect("A A")
    firewall(s)
    s.run(f"iptables -I rules -s {P} -j DROP")
    s.expect("silence")


@row
def ban_of_a_client_that_uses_its_port_again(s):
    s.run("sysctl -qw net.ipv4.tcp_max_tw_buckets=0", CLIENT)
    behind_firewall(s)
    s.expect("A", source_port=1999)
    s.run(f"iptables -I rules -s {P} -j REJECT")
    s.expect("refused refused", source_port=1999)


@row
def ban_of_a_client_that_resets_and_comes_back_at_once(s):
    """The daemon is stopped, so it cannot end the old connection's entry before the SYN comes."""
    behind_firewall(s)
    client = s.hold(source_port=1999)
    wait_until(lambda: (P, 1999, PORT) in open_entries(s, "ESTABLISHED"), 5, "it has an entry")
    s.run(f"iptables -I rules -s {P} -j DROP")
    s.warm()
    s.daemon.process.signal(signal.SIGSTOP)
    abort(client.conn)
    client.reason = "reset_by_client"
    again = s.connect(source_port=1999, seconds=SILENCE, asks=False)
    s.daemon.process.signal(signal.SIGCONT)
    assert again.got == "silence"


@row
def ban_of_an_open_connection(s):
    behind_firewall(s)
    client = s.hold()
    s.run(f"iptables -I INPUT -s {P} -j DROP")
    want = differs(s, BAN, relay="silence", graft="echo", auto="echo")
    assert client.echo(1, SILENCE if want == "silence" else WAIT) == want
    s.expect("silence")
    s.run("iptables -D INPUT 1")
    if want == "silence":
        client.conn.settimeout(WAIT)
        client.up, client.down = client.up + 1, client.down + len(client.conn.recv(1))


@row
def output_drops_answers(s):
    behind_firewall(s)
    s.run(f"iptables -I OUTPUT -d {P} -j DROP")
    s.expect(differs(s, ANSWERS, relay="silence", graft="silence", auto="A"))


def counted_syns(s):
    return int(s.run("iptables -nvxL rules 1").split()[0])


def count_syns(s):
    s.run(f"iptables -I rules -s {P} -p tcp --syn")


@row
def counted_once(s):
    behind_firewall(s)
    count_syns(s)
    s.expect("A " * 6)
    assert counted_syns(s) == 6


@row
def counted_once_without_ports(s):
    behind_firewall(s, top={"graft": {"port_min": 20000, "port_max": 20007}})
    count_syns(s)
    s.warm()
    s.syns.take()
    clients = [s.connect() for _ in range(12)]
    for client in clients:
        client.carrier = s.flow_of(client)["carrier"]
    assert [c.got for c in clients] == ["A"] * 12
    assert (counted_syns(s), s.syns.take()) == (12, 12)
    assert s.acceleration != "auto" or s.flow_of(clients[-1])["carrier"] != "nat"


@row
def counted_once_at_a_limit(s):
    behind_firewall(s, backend_connection_limit=3)
    count_syns(s)
    s.warms = False
    s.expect("A A A reset reset", keep=True, reason="backend_limit")
    assert counted_syns(s) == 5


@row
def counted_once_when_the_backend_refuses(s):
    behind_firewall(s, retries=0)
    count_syns(s)
    s.warm()
    s.warms = False
    s.servers["A"].close()
    client, = s.several(1)
    client.reason = "connect_failed"
    # The daemon has accepted the client by then. The path nat has not, and passes the refusal on.
    assert (client.got, s.syns_seen) == ("refused" if s.acceleration == "auto" else "reset", 1)
    assert counted_syns(s) == 1


@row
def nfqueue(s):
    behind_firewall(s)
    filters.queue(s, [True, False, True, False])
    s.run(f"iptables -I rules -s {P} -p tcp --syn -j NFQUEUE")
    s.path = "unseen"
    s.expect("A silence A silence")


@row
def banned_crowd_among_clients_with_rps(s):
    behind_firewall(s)
    every_cpu = f"{(1 << min(os.cpu_count(), 32)) - 1:x}"
    s.run("unshare --mount sh -ec 'mount -t sysfs sys /sys; "
          f"echo {every_cpu} >/sys/class/net/lb0/queues/rx-0/rps_cpus'")
    s.run(f"iptables -I rules -s {P} -j DROP")
    raw = s.stack.enter_context(s.net.call(CLIENT, socket.socket, socket.AF_INET, socket.SOCK_RAW,
                                           socket.IPPROTO_RAW))
    s.warm()
    s.syns.take()
    before = len(s.clients)
    crowd = threading.Thread(target=lambda: [
        raw.sendto(segment((P, 10000 + n), (OURS, PORT), SYN, n), (OURS, 0)) for n in range(20000)])
    crowd.start()
    syns = 0
    while crowd.is_alive():
        s.warm()
        syns += s.syns.take()
    assert syns == len(s.clients) - before > 0
    assert counted_syns(s) > 10000


# --- connection tracking --------------------------------------------------------------------------

rule_row("ct_count_of_open_connections", ("input", f"{SYNS} {AT_MOST_THREE}"),
         "A A A refused refused", keep=True)
rule_row("ct_count_of_successive_connections", ("input", f"{SYNS} {AT_MOST_THREE}"), "A " * 10,
         pause=TICKS)
rule_row("connlimit_of_open_connections", CONNLIMIT, "A A A refused refused", keep=True)
rule_row("connlimit_of_successive_connections", CONNLIMIT, "A " * 10, pause=TICKS)
rule_row("ipv6_ct_count_of_open_connections",
         ("input", f"ip6 saddr {P6} tcp flags syn {AT_MOST_THREE}"), "A A A refused refused",
         keep=True, family=6)
rule_row("ipv6_ct_count_of_successive_connections",
         ("input", f"ip6 saddr {P6} tcp flags syn {AT_MOST_THREE}"), "A " * 10, family=6,
         pause=TICKS)


@row
def connlimit_of_long_connections(s):
    """They outlive the time for which conntrack keeps an entry whose handshake it has not seen."""
    behind_firewall(s)
    s.run(CONNLIMIT)
    s.run(f"sysctl -qw net.netfilter.nf_conntrack_tcp_timeout_syn_sent={2 * LEASE:.0f}")
    clients = s.expect("A A A", keep=True)
    time.sleep(3 * LEASE)
    s.expect("refused refused", keep=True)
    for client in clients:
        s.close(client)
    s.expect("A A A refused", keep=True, pause=TICKS)


@row
def conntrack_zone(s):
    behind_firewall(s)
    s.run(f"iptables -t raw -I PREROUTING -s {P} -j CT --zone 7; "
          f"iptables -t raw -I OUTPUT -d {P} -j CT --zone 7; {CONNLIMIT}")
    s.expect("A A A")
    s.expect(differs(s, ZONES, relay="A A", graft="refused refused", auto="refused refused"),
             pause=TICKS)


def zone_row(name, target, path, family=4):
    """A row in which the connections to backends get the conntrack <target>."""
    def play(s):
        s.path, s.family, s.warms = path, family, False
        tool, back = "ip6tables" if family == 6 else "iptables", BACKEND_ADDR[family]
        firewall(s)
        s.run(f"{tool} -t raw -I PREROUTING -s {back} -j CT {target}; "
              f"{tool} -t raw -I OUTPUT -d {back} -j CT {target}; "
              f"{tool} -I INPUT -s {back} -j ACCEPT")
        s.start()
        s.expect("A " * 20)
        assert path == "nat" or all(client.carrier != "nat" for client in s.clients)
    row(play, name)


zone_row("backend_in_another_conntrack_zone", "--zone 7", "lease")
zone_row("ipv6_backend_in_another_conntrack_zone", "--zone 7", "lease", family=6)
zone_row("notrack_towards_the_backend", "--notrack", "nat")


@row
def connlimit_after_resets(s):
    behind_firewall(s)
    s.run(CONNLIMIT)
    for client in s.expect("A A A", keep=True):
        s.close(client, reset=True)
    s.expect("A A A refused", keep=True, pause=TICKS)


@row
def connlimit_of_fast_successive_connections(s):
    behind_firewall(s, top={"graft": {"max_flows": 2048}})
    s.run(CONNLIMIT.replace("above 3", "above 100"))
    s.warms = False
    s.expect("A " * 400)


@row
def rate_limit_is_reached_during_the_handshakes(s):
    """All SYNs come before the first ACK. Whoever gets no token then must be told so."""
    behind_firewall(s, rate_limit={"connections_per_second": 1000, "refuse": "reset",
                                   "rule_connections_per_second": 1, "rule_burst": 8})
    s.warm()
    count_syns(s)
    nft(s, "input", f"tcp sport {PORT} ip daddr {P} tcp flags syn,ack / syn,ack drop", side=CLIENT)
    s.warm()
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        coming = [pool.submit(s.connect, seconds=4 * WAIT) for _ in range(20)]
        wait_until(lambda: counted_syns(s) >= 20 or any(c.done() for c in coming), 5, "SYNs came")
        s.run("nft delete table inet row", CLIENT)
    clients = [c.result() for c in coming]
    assert {"A"} < {c.got for c in clients} <= {"A", "reset", "refused"}, clients
    for client in clients:
        if client.served:
            client.carrier = s.flow_of(client)["carrier"]
        elif client.got == "reset":
            client.reason = "rate_limited"


def open_entries(s, state=""):
    """Conntrack's entries that count as connections: (source, its port, target port)."""
    lines = conntrack_lines(s.net)
    found = [re.search(r"src=(\S+) dst=\S+ sport=(\d+) dport=(\d+)", line) for line in lines
             if " tcp " in line and state in line and not re.search("TIME_WAIT|CLOSE ", line)]
    return {(m[1], int(m[2]), int(m[3])) for m in found}


@row
def entries_during_and_after_a_connection(s):
    behind_firewall(s)
    for reset in False, True:
        client = s.hold()
        front = (P, client.conn.getsockname()[1], PORT)
        back = (LB_BACK_ADDR[4], s.visits[client.token].conn.getpeername()[1], PORTS["A"])
        wait_until(lambda: {front, back} <= open_entries(s), 5, "both connections have entries")
        s.close(client, reset)
        wait_until(lambda: not {front, back} & open_entries(s), 5, "both entries have ended")


# --- filters outside of netfilter's tables --------------------------------------------------------


@row
def tc_filter_from_the_start(s):
    filters.tc_drops(s, "lb0", "ingress", P)
    s.start()
    s.expect("silence silence")


@row
def tc_filter_comes_later(s):
    s.start()
    s.expect("A")
    filters.tc_drops(s, "lb0", "ingress", P)
    s.expect("silence silence")


@row
def cgroup_filter(s):
    group = filters.Cgroup(s)
    s.start(before=group.enter)
    s.expect("A")
    group.drops("ingress", P)
    s.expect("silence silence")


@row
def netfilter_bpf_link(s):
    s.start()
    s.expect("A")
    s.warms = False
    filters.netfilter_link_drops(s)
    s.expect("silence silence")


# --- what the kernel itself refuses ---------------------------------------------------------------


def knock(s, packet):
    """Sends a hand-made SYN while the path is open. Returns the SYNs that the backends got."""
    s.warm()
    s.syns.take()
    with s.net.call(CLIENT, socket.socket, socket.AF_PACKET, socket.SOCK_DGRAM) as wire:
        ours = re.search(r"link/ether (\S+)", s.run("ip link show lb0"))[1]
        wire.sendto(packet, ("eth0", 0x800, 0, 0, bytes.fromhex(ours.replace(":", ""))))
    time.sleep(SILENCE)
    return s.syns.take()


def kernel_count(s, name):
    return int(s.run(f"nstat -asz {name}").split()[-2])


def damaged(packet, at):
    return packet[:at] + bytes([packet[at] ^ 1]) + packet[at + 1:]


@row
def bad_checksums(s):
    s.start()
    syn = segment((P, 1999), (OURS, PORT), SYN, 1)
    assert knock(s, damaged(syn, 36)) == 0 and kernel_count(s, "TcpInCsumErrors") == 1
    assert knock(s, damaged(syn, 10)) == 0 and kernel_count(s, "IpExtInCsumErrors") == 1
    s.expect("A")


@row
def martian_sources(s):
    s.start()
    for source in "127.0.0.1", OURS, LB_BACK_ADDR[4], "224.0.0.1", "255.255.255.255", "0.0.0.0":
        assert knock(s, segment((source, 1999), (OURS, PORT), SYN, 1)) == 0, source
    s.expect("A")


@row
def strict_rp_filter(s):
    stranger = "10.81.1.77"  # belongs behind the other interface
    s.run("sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.lb0.rp_filter=1")
    s.run(f"ip addr add {stranger}/32 dev lo", CLIENT)
    s.start()
    s.expect("A")
    s.expect("silence silence", stranger)
    assert kernel_count(s, "TcpExtIPReversePathFilter") >= 2


@row
def loopback_listener_and_a_neighbour(s):
    s.run("ip addr del 127.0.0.1/8 dev lo; sysctl -qw net.ipv4.conf.all.route_localnet=1; "
          f"ip route add 127.0.0.1 via {OURS}", CLIENT)
    s.start(listen=f"127.0.0.1:{PORT}")
    s.warms = False
    s.expect("A A A", "127.0.0.1", to="127.0.0.1", side=LB)
    s.expect("silence silence", to="127.0.0.1")


# As systemd passes a socket with BindToDevice=.
HAND_IN = f"""
import os, socket, sys
s = socket.socket()
s.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lb0")
s.bind(("", {PORT}))
s.listen(128)
os.dup2(os.dup(s.detach()), 3)
os.execvpe(sys.argv[1], sys.argv[1:], {{**os.environ, "LISTEN_PID": str(os.getpid()),
                                       "LISTEN_FDS": "1"}})
"""


@row
def listener_bound_to_a_device(s, workers=1):
    s.start({"workers": workers}, before=(sys.executable, "-c", HAND_IN))
    s.expect("A A")
    s.expect("refused refused", BACK, side=BACKEND)


@row
def listener_bound_to_a_device_with_two_workers(s):
    listener_bound_to_a_device(s, 2)


def another_program(s, address, port, *options):
    """Listens on the load balancer's host. Its clients get `closed`, and no line in our log."""
    listener = s.stack.enter_context(s.net.call(LB, socket.socket))
    os.fchown(listener.fileno(), USER, USER)
    for level, option in (socket.SOL_SOCKET, socket.SO_REUSEADDR), *options:
        listener.setsockopt(level, option, 1)
    listener.bind((address, port))
    listener.listen()
    s.stack.callback(Acceptor(listener, lambda conn, _: conn.recv(100)).stop_listening)


@row
def another_program_listens_at_one_address(s):
    s.run("ip addr add 10.81.0.9/24 dev lb0")
    s.start()
    s.expect("A", to="10.81.0.9")
    another_program(s, "10.81.0.9", PORT, (socket.SOL_SOCKET, socket.SO_REUSEPORT))
    s.expect("closed closed", to="10.81.0.9")


@row
def tproxy_to_another_program(s):
    s.start()
    another_program(s, "0.0.0.0", 80, (socket.SOL_IP, socket.IP_TRANSPARENT))
    nft(s, "prerouting", f"ip saddr {P} tcp dport {PORT} tproxy ip to :80")
    s.expect("closed closed")


# --- the daemon's end and its successors ----------------------------------------------------------


@row
def kill_and_start(s):
    behind_firewall(s)
    s.run(f"iptables -I rules -s {P} -j REJECT --reject-with icmp-host-prohibited")
    s.warm()
    s.crash()
    s.warms = False
    s.expect("unreachable")
    s.expect("refused refused", CLIENT_ADDR[4])
    s.start_again()
    s.warms = True
    s.expect("unreachable unreachable")


@row
def another_program_takes_the_port_after_a_kill(s):
    s.start()
    s.expect("A")
    s.crash()
    s.warms = False
    another_program(s, "0.0.0.0", PORT)
    s.expect("closed closed closed")


@row
def upgrade(s):
    behind_firewall(s)
    s.run(CONNLIMIT)
    s.expect("A A", keep=True)
    s.upgrade()
    s.expect("A refused refused", keep=True)


# --- the way to the backend -----------------------------------------------------------------------


def backend_row(name, forbid, words="reset reset", reason="connect_failed", syns=0, at_once=True):
    """A row in which the host gets a filter between the daemon and its backend."""
    def play(s):
        s.group = filters.Cgroup(s) if "cgroup" in name else None
        s.lease = s.lease if at_once else LEASE
        firewall(s)
        s.start(before=s.group.enter if s.group else (), retries=0,
                timeouts={"connect_ms": int(2000 * SILENCE)})
        s.warm()
        s.warms = False
        if isinstance(forbid, str):
            s.run(forbid)
        else:
            forbid(s)
        # The kernel tells the daemon of some changes, which takes a moment.
        s.settle(differs(s, WITHIN_A_LEASE, relay=0, graft=0,
                         auto=SILENCE if at_once else 1.05 * LEASE))
        s.expect(words, reason=reason, syns=syns)
    row(play, name)


REJECT = f"-I OUTPUT -d {BACK} -p tcp -j REJECT --reject-with tcp-reset"
backend_row("output_rejects_the_backend", f"iptables {REJECT}")
backend_row("legacy_output_rejects_the_backend", f"iptables-legacy {REJECT}", at_once=False)
backend_row("output_rejects_the_services_user", f"iptables {REJECT} -m owner --uid-owner {USER}")
backend_row("input_drops_the_backends_answers", f"iptables -I INPUT -s {BACK} -j DROP",
            reason="connect_timeout", syns=range(2, 9))
backend_row("tc_filter_drops_the_backends_answers",
            lambda s: filters.tc_drops(s, "lb1", "ingress", BACK), reason="connect_timeout",
            syns=range(2, 9))
backend_row("tc_filter_drops_packets_to_the_backend",
            lambda s: filters.tc_drops(s, "lb1", "egress", BACK), reason="connect_timeout")
backend_row("cgroup_filter_forbids_the_backend", lambda s: s.group.drops("egress", BACK),
            reason="connect_timeout", at_once=False)
backend_row("ipsec_required_towards_the_backend",
            f"ip xfrm policy add src {LB_BACK_ADDR[4]} dst {BACK} dir out tmpl proto esp",
            reason="connect_timeout")


@row
def output_rejects_the_address_of_one_client(s):
    firewall(s)
    s.run(f"ip route replace default via {LB_BACK_ADDR[4]}", BACKEND)
    s.start(source="client", retries=0)
    s.warm()
    s.warms, s.path = False, "lease"
    s.run(f"iptables {REJECT} -s {P}")
    s.settle(SILENCE)
    for _ in range(2):
        s.expect("A A", CLIENT_ADDR[4])
        s.expect("reset", reason="connect_failed")


def cluster_ip(s, letter):
    s.run(f"ip route add {SERVICE} via {BACK}; iptables -t nat -I OUTPUT -d {SERVICE} -p tcp "
          f"-j DNAT --to-destination {BACK}:{PORTS[letter]}")
    return f"{SERVICE}:80"


@row
def cluster_ip_as_backend(s):
    firewall(s)
    s.start(backends=[cluster_ip(s, "B")])
    s.path, s.graft, s.warms = "lease", "unseen", False
    s.expect("B B B B")


@row
def exact_weights_while_one_backend_is_translated(s):
    firewall(s)
    s.start(backends=[{"addr": A, "weight": 3}, {"addr": cluster_ip(s, "B"), "weight": 2}, C],
            top={"workers": 1})
    s.warms, s.graft = False, None
    clients = s.expect("A A A B B C " * 10, any_order=True)
    assert all(c.carrier not in ("nat", "graft") for c in clients if c.got == "B")


@row
def snat_of_our_connections(s):
    s.run("ip addr add 10.81.1.9/24 dev lb1")
    behind_firewall(s)
    s.expect("A")
    s.run("iptables -t nat -I POSTROUTING -o lb1 -j SNAT --to-source 10.81.1.9")
    s.settle(differs(s, WITHIN_A_LEASE, relay=0, graft=0, auto=SILENCE))
    s.path, s.graft, s.warms = "lease", "unseen", False
    assert {s.visits[c.token].source for c in s.expect("A A A A")} == {"10.81.1.9"}


@row
def masquerading_that_changes_nothing(s):
    behind_firewall(s)
    s.run("iptables -t nat -I POSTROUTING -o lb1 -j MASQUERADE")
    s.expect("A A A")


@row
def first_backend_refuses(s):
    behind_firewall(s, backends=[B, A])
    s.warms = False
    s.expect("A A A B B B", any_order=True)
    s.servers["B"].close()
    s.also = {"retry"}
    s.expect("A " * 6, syns=range(7, 13))


@row
def policy_rule(s):
    s.run(f"ip rule add from {OURS} table 7; ip route add 10.81.0.0/24 dev lb0 table 7")
    behind_firewall(s)
    s.expect("A A A")


WIDE = f"0.0.0.0:{PORT - 1}-60000"


@row
def firewall_opens_one_port_of_a_wide_range(s):
    behind_firewall(s, listen=WIDE)
    s.expect("A A A")
    s.expect("silence", port=31000)
    s.upgrade()
    s.expect("A A A")


@row
def policy_rule_for_one_port_of_a_wide_range(s):
    s.run(f"ip rule add to {P} ipproto tcp sport 31000 blackhole")
    s.start(listen=WIDE)
    s.expect("silence", port=31000)


@row
def a_mark_routes_the_backend(s):
    """Without the mark, packets to it would go to the clients' host, which drops them."""
    far = "10.98.0.1"
    s.run(f"ip addr add {far}/32 dev lo", BACKEND)
    s.run(f"ip route add {far} via {CLIENT_ADDR[4]}; ip route add {far} via {BACK} table 7; "
          "ip rule add fwmark 7 table 7; "
          "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.lb1.rp_filter=0; "
          f"iptables -t mangle -I OUTPUT -d {far} -j MARK --set-mark 7")
    s.start(backends=[f"{far}:{PORTS['A']}"], source=[LB_BACK_ADDR[4]])
    s.path, s.graft, s.warms, s.also = "lease", "route", False, {"route"}
    s.expect("A " * 5)


@row
def blackhole_route_to_a_client(s):
    behind_firewall(s)
    s.expect("A")
    s.run(f"ip route add blackhole {P}")
    s.settle()  # the path nat has a copy of the routes, which follows after a moment
    s.expect("silence silence")


# --- containers, and peers on this host -----------------------------------------------------------


def container(s):
    """A container behind docker0, whose packets pass netfilter on the bridge."""
    s.stack.enter_context(hosts.container(s.net, "docker0", "172.17.0"))
    s.run("modprobe -q br_netfilter || true")
    if not s.run("sysctl -ew net.bridge.bridge-nf-call-iptables=1"):
        pytest.skip("this kernel has no br_netfilter")


@row
def container_as_backend(s):
    container(s)
    s.move_backends(CONTAINER)
    behind_firewall(s, backends=[f"{POD}:{PORTS['A']}"])
    s.expect("A A A")


@row
def container_as_client(s):
    container(s)
    behind_firewall(s)
    s.path = "bridge"
    s.expect("A A", POD, side=CONTAINER)


@row
def container_as_redirected_client(s):
    container(s)
    behind_firewall(s)
    s.run(f"iptables -t nat -I PREROUTING -p tcp --dport 80 -j REDIRECT --to-port {PORT}")
    s.path, s.graft = "bridge", None
    s.expect("A A", POD, side=CONTAINER, port=80)


@row
def masqueraded_container_wants_our_ports(s):
    """It connects to our backend from every port of ours: half before our clients, half after."""
    def direct(ports):
        return [s.connect(POD, to=BACK, port=PORTS["A"], side=CONTAINER, source_port=port)
                for port in ports]
    container(s)
    behind_firewall(s, top={"graft": {"port_min": 20000, "port_max": 20063}})
    theirs = direct(range(20001, 20064, 2))
    s.graft, s.also = None, {"conntrack"}
    s.expect("A " * 6, keep=True)
    theirs += direct(range(20000, 20064, 2))
    for client in theirs:
        assert client.got == "A", client
        client.reason = None


@row
def dns_rules_of_docker_only(s):
    s.run("iptables -t nat -A OUTPUT -d 127.0.0.11 -p tcp --dport 53 -j DNAT --to 127.0.0.11:4053; "
          "iptables -t nat -A POSTROUTING -s 127.0.0.11 -p tcp --sport 4053 -j SNAT --to :53")
    s.start()
    s.expect("A A A")


@row
def backend_on_this_host(s):
    s.move_backends(LB)
    s.start(backends=[f"127.0.0.1:{PORTS['A']}"])
    s.expect("A A A")
    nft(s, "input", f"{SYNS} reject with tcp reset")
    s.expect("refused")


@row
def client_on_this_host_and_a_filter_on_lo(s):
    """The filter overwrites skb->tc_index of every packet that it lets pass."""
    s.start()
    s.run("tc qdisc replace dev lo clsact; "
          "tc filter add dev lo egress bpf bytecode '1,6 0 0 4294967295'")
    s.settle()
    first = s.connect(OURS, side=LB)  # without a lease the listener gets the SYN and its copy
    first.carrier = s.flow_of(first)["carrier"]  # the daemon may have earned one
    s.close(first)
    s.expect("A A A", OURS, side=LB)
    assert kernel_count(s, "TcpExtTCPTimeouts") == 0


@row
def client_on_this_host(s):
    behind_firewall(s)
    s.expect("A A A", OURS, side=LB)
    s.run(f"iptables -I INPUT -s {OURS} -p tcp --dport {PORT} -j REJECT")
    s.expect("refused", OURS, side=LB)


@row
def client_and_backend_on_this_host(s):
    s.move_backends(LB)
    behind_firewall(s, backends=[f"127.0.0.1:{PORTS['A']}"])
    s.path = "conntrack"
    s.expect("A A A", OURS, side=LB)


# --- interfaces on top of others ------------------------------------------------------------------


def stacked_row(name, kind, family=4, interfaces="auto", to_the_port=False, **keys):
    """A row with our address on top of lb0, which has the programs too, and a local backend."""
    def play(s):
        s.family = family
        devices.stack_up(s.net, kind)
        s.run("ip addr add 10.81.9.1/32 dev lb0")
        if to_the_port:
            devices.send_to(s.net, devices.mac_of(s.net, "lb0"))
        s.move_backends(LB)
        s.start({"interfaces": interfaces}, **keys,
                backends=[f"{'[::1]' if family == 6 else '127.0.0.1'}:{PORTS['A']}"])
        assert s.hold().echo(50000) == "echo"
    row(play, f"stacked_{name}")


stacked_row("macvlan", "macvlan")
stacked_row("macvlan_ipv6", "macvlan", family=6)
stacked_row("macvlan_whose_parent_alone_is_named", "macvlan", interfaces=["lo", "lb0"])
stacked_row("bridge", "bridge")
stacked_row("bridge_with_frames_for_its_port", "bridge", interfaces=["lo", "upper"],
            to_the_port=True, proxy_protocol=True)
stacked_row("bond", "bond")
stacked_row("ipvlan", "ipvlan mode l2")
stacked_row("vlan", "vlan id 7")


@row
def frames_move_to_a_macvlan_without_an_address(s):
    s.run("ip link add upper link lb0 up type macvlan; "
          "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.upper.rp_filter=0")
    devices.send_to(s.net, devices.mac_of(s.net, "lb0"))
    s.start()
    s.hold()
    devices.send_to(s.net, devices.mac_of(s.net, "upper"))


@row
def promiscuous_card_gets_frames_for_another_host(s):
    s.run("ip link set lb0 promisc on")
    s.start()
    client = s.hold()
    devices.send_to(s.net, "02:00:00:00:07:77")
    assert client.echo(1, SILENCE) == "silence"
    devices.send_to(s.net, devices.mac_of(s.net, "lb0"))
    client.conn.settimeout(WAIT)
    client.up, client.down = client.up + 1, client.down + len(client.conn.recv(1))


# --- cards that join segments ---------------------------------------------------------------------


def moves_bulk(s, client):
    """Neither peer needs a retransmission timeout."""
    def timeouts():
        return [s.run("nstat -asz TcpExtTCPTimeouts", side) for side in (CLIENT, BACKEND)]
    before = timeouts()
    for _ in range(5):
        assert client.echo(60001) == "echo"
    assert timeouts() == before


def keeps_sockets(s, command, **how):
    """The log names the <command> that cures it, and new clients say why."""
    def has_followed():
        client = s.connect(CLIENT_ADDR[s.family])
        flow = s.flow_of(client)
        client.carrier = flow["carrier"]
        s.close(client)
        return flow["why"] == "offload"
    s.path, s.graft, s.warms = "offload", "offload", False
    if s.acceleration != "relay":
        wait_until(lambda: s.daemon.count_log(f"warn .* run `{command}`"), 5, "the log warns")
        wait_until(has_followed, 5, "new clients keep their sockets")
    moves_bulk(s, s.hold(**how))


def joining_row(name, side, family, gso_size=0, upper=None):
    """A row whose card shows no feature: only the frames of an open flow give it away."""
    def play(s):
        s.family = family
        s.stack.enter_context(devices.joining_card(s.net, side, gso_size))
        # The other veth pair then minds sizes and checksums, as a wire does.
        s.run(f"ethtool -K lb{1 - devices.NUMBER[side]} tx off")
        if upper:
            devices.stack_up(s.net, upper)
        s.start()
        moves_bulk(s, s.hold(source=CLIENT_ADDR[family]))
        keeps_sockets(s, "ethtool -K CARD lro off rx-gro-list off", source=CLIENT_ADDR[family])
    row(play, f"joined_{name}")


joining_row("frames_of_clients", CLIENT, 4)
joining_row("frames_of_backends_ipv6", BACKEND, 6)
joining_row("twice_below_a_macvlan", CLIENT, 4, gso_size=4000, upper="macvlan")


def feature_row(name, side, family=4, upper=None):
    """A row in which rx-gro-list comes and goes. GRO gets single segments, and waits for more."""
    def play(s):
        s.family, card = family, f"lb{devices.NUMBER[side]}"
        if upper:
            devices.stack_up(s.net, upper)
        s.run("ethtool -K eth0 tx off", side)
        s.run(f"ethtool -K {card} gro on; unshare --mount sh -ec 'mount -t sysfs sys /sys; "
              f"echo 100000 >/sys/class/net/{card}/gro_flush_timeout'")
        s.start()
        earlier = s.hold()
        moves_bulk(s, earlier)
        s.run(f"ethtool -K {card} rx-gro-list on")
        moves_bulk(s, earlier)
        keeps_sockets(s, f"ethtool -K {card} rx-gro-list off")
        s.run(f"ethtool -K {card} rx-gro-list off")
        s.path, s.graft, s.warms = "nat", "graft", True
        moves_bulk(s, s.hold())
    row(play, f"joined_by_gro_list_{name}")


feature_row("towards_backends", BACKEND)
feature_row("below_a_bridge_ipv6", CLIENT, 6, "bridge")
feature_row("below_a_bond", CLIENT, upper="bond")
feature_row("below_a_vlan", CLIENT, upper="vlan id 7")


@row
def joined_on_the_way_back_only(s):
    """The backend's answers come by another card than the one that leads to it."""
    s.net.wire(LB, "lb2", BACKEND, "eth1")
    s.net.address(LB, "lb2", 2, 1)
    s.net.address(BACKEND, "eth1", 2, 2)
    s.run(f"ip route add {LB_BACK_ADDR[4]} via 10.81.2.1", BACKEND)
    for side in LB, BACKEND:
        s.run("sysctl -qw net.ipv4.conf.all.rp_filter=2", side)
    s.run("ethtool -K lb2 rx-gro-list on")
    s.start()
    s.path, s.graft, s.warms = "lease", "offload", False
    s.expect("A A A A")
