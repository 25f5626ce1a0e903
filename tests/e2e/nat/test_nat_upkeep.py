# SPDX-License-Identifier: MIT
"""
Quiet backends take the path nat: the daemon earns their leases by handshakes of its own, and the
leases last while nothing changes. A rule against a backend holds within lease_ms all the same.
"""
import contextlib
import re
import time

import pytest

from lbtest import shipped
from lbtest.clients import address
from lbtest.grafting import LB_BACK_ADDR
from lbtest.nat import (BACK, LISTEN, Busy, addr, ask, ask_one, counted, leased, names, nat_rule,
                        says_its_port, serve)
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import PATIENCE, run, wait_until
from lbtest.settling import ROUTES_SETTLE, skip_address_detection, wait_followed

LEASE = 1.0 * PATIENCE
TO = BACKEND_ADDR[4]
# Like a host with containers, so that ports need claims.
FIREWALL = """
set bans { type ipv4_addr; flags interval; }
set users { type uid; }
chain in { type filter hook input priority 0; ip saddr @bans drop; ct state invalid drop; }
chain out { type filter hook output priority 0; ip daddr @bans reject; meta skuid @users reject; }
chain post { type nat hook postrouting priority 100; ip saddr 172.17.0.0/16 masquerade; }
"""


def nft(net, command):
    run(*net.inside(LB), "nft", command)


def start(leased, count=1, **keys):
    rule = nat_rule([addr(i) for i in range(count)], retries=0, **keys)
    return leased(rule, lease_ms=int(1000 * LEASE))


def wait_leases_are_safe(d):
    """
    Waits for a periodic check of the host (CHECK_MAX_MS). Only leases that are older than the last
    one are given back, which is also needed if a check sees a harmless change before its report.
    """
    wait_followed(d.pid, 1.1)


def paths(net, d, count):
    skip = len(d.flows())
    ask(net, count)
    return {(f["carrier"], f["why"]) for f in d.wait_flows(count, skip=skip)}


def handshakes(net):
    """The connections that the load balancer's host has begun with a socket."""
    counters = run(*net.inside(LB), "cat", "/proc/net/snmp").stdout
    head, values = re.findall(r"^Tcp: (.*)", counters, re.M)
    return int(values.split()[head.split().index("ActiveOpens")])


def test_the_first_client_of_each_backend_takes_the_path(net, leased, serve):
    accepted = []

    def count(conn, stop):
        accepted.append(conn.getsockname()[1])
        says_its_port(conn, stop)
    for i in range(20):
        serve(i, count)
    with net.nft(LB, FIREWALL):
        d = start(leased, 20)
        assert not accepted, "the backends' applications have seen the daemon's handshakes"
        assert not run(*net.inside(BACKEND), "ss", "-Htn", "state", "syn-recv").stdout
        assert paths(net, d, 20) == {("nat", "none")}
        assert len(accepted) == 20
        d.stop()


def test_leases_last_for_the_services_user_too(net, daemon, folder, serve):
    """That user may not read which tables legacy iptables has."""
    serve(0)
    d = daemon({"rules": [nat_rule([addr(0)])]}, wrap=shipped.AS_USER)
    shipped.let_in(d, folder)
    skip_address_detection(net)
    with net.nft(LB, FIREWALL), d:
        wait_followed(d.pid)
        time.sleep(1.2)
        assert paths(net, d, 1) == {("nat", "none")}
        with legacy_policy(net) as forbid:
            forbid()
            time.sleep(1.05)
            assert names(ask(net)) != ["0"]


def test_a_ban_holds_where_nftables_is_built_into_a_kernel_with_modules(net, daemon, folder, serve):
    """A kernel without modules gets a /proc that claims to have them."""
    proc = folder / "proc"
    proc.mkdir()
    serve(0)
    with_modules = shipped.private(f"mount --rbind /proc {proc} && mount -t tmpfs proc /proc && "
                                   f"touch /proc/modules && ln -sf {proc}/* /proc")
    with net.nft(LB, FIREWALL), \
            daemon({"rules": [nat_rule([addr()], retries=0)]}, wrap=with_modules) as d:
        wait_until(lambda: paths(net, d, 1) == {("nat", "none")}, 10, "the path")
        nft(net, f"add element inet l4e bans {{ {TO} }}")
        time.sleep(1.05)
        assert names(ask(net)) != ["0"]


def test_a_named_counter_leaves_the_leases_long(net, leased, serve):
    serve(0)
    with net.nft(LB, """counter sent { }
            chain out { type filter hook output priority 0; counter name "sent" accept; }"""):
        d = start(leased)
        assert paths(net, d, 1) == {("nat", "none")}
        assert "leases are short" not in d.log
        d.stop()


@pytest.mark.parametrize("ports", [[BACK] * 6, [25, 110, 143, 465, 587, 993]], ids=["same", "mail"])
def test_a_server_of_many_rules_gets_one_handshake(net, leased, ports):
    """`ufw limit` would lock the daemon out at the sixth."""
    with net.nft(BACKEND, """chain in { type filter hook input priority 0;
            tcp flags & syn == syn counter; }"""):
        d = leased(*(nat_rule([f"{TO}:{port}"], f"r{i}", LISTEN + i)
                     for i, port in enumerate(ports)), lease_ms=int(1000 * LEASE))
        wait_followed(d.pid)
        assert "packets 1 " in run(*net.inside(BACKEND), "nft", "list table inet l4e").stdout
        d.stop()


def test_leases_and_claims_outlast_a_long_pause_without_handshakes(net, leased, serve):
    serve(0)
    with net.nft(LB, FIREWALL):
        d = start(leased)
        before = handshakes(net)
        time.sleep(31)  # longer than LB_NAT_CLAIM_NS
        assert handshakes(net) == before
        assert paths(net, d, 3) == {("nat", "none")}
        d.stop()


@pytest.mark.parametrize("change", [
    "add element inet l4e bans { 192.0.2.1 }",
    "add element inet l4e bans { 192.0.2.7-192.0.2.99 }",
    "insert rule inet l4e in ip saddr 192.0.2.0/25 drop",
    "insert rule inet l4e out ip6 daddr 2001:db8::1 drop",
    "add element inet l4e bans { 1.2.3.4, 9.0.0.7-9.0.0.99, 203.0.113.1 }",
    "insert rule inet l4e in ip saddr 1.2.3.4 drop; insert rule inet l4e in ip6 saddr 3::4 drop",
], ids=["element", "interval", "rule", "ipv6_rule", "many_elements", "many_rules"])
def test_the_ban_of_a_stranger_ends_no_lease(net, leased, serve, change):
    serve(0)
    with net.nft(LB, FIREWALL):
        nft(net, "add element inet l4e bans { 198.51.100.1 }")
        d = start(leased)
        wait_leases_are_safe(d)
        before = handshakes(net)
        nft(net, change)
        wait_followed(d.pid)
        assert paths(net, d, 3) == {("nat", "none")}
        assert handshakes(net) == before
        d.stop()


@pytest.mark.parametrize("flags", ["", "flags interval;"], ids=["addresses", "intervals"])
def test_a_list_of_thousands_of_strangers_ends_no_lease(net, leased, serve, tmp_path, flags):
    serve(0)
    strangers = ", ".join(f"198.18.{i // 100}.{2 * (i % 100)}" for i in range(5000))
    (tmp_path / "list").write_text(f"add element inet l4e listed {{ {strangers} }}\n")
    with net.nft(LB, FIREWALL):
        nft(net, f"add set inet l4e listed {{ type ipv4_addr; {flags} }}; "
                 "add rule inet l4e in ip saddr @listed drop")
        d = start(leased)
        wait_leases_are_safe(d)
        before = handshakes(net)
        run(*net.inside(LB), "nft", "-f", str(tmp_path / "list"))
        wait_followed(d.pid)
        assert paths(net, d, 3) == {("nat", "none")}
        assert handshakes(net) == before
        d.stop()


IN = "add rule inet l4e in ip saddr @bans drop; add rule inet l4e in ct state invalid drop"


def test_rules_that_are_written_anew_give_the_leases_back(net, leased, serve):
    """That is how ufw adds a ban."""
    serve(0)
    with net.nft(LB, FIREWALL):
        d = start(leased)
        wait_leases_are_safe(d)
        before = handshakes(net)
        for stranger in ("1.2.3.4", "203.0.113.1"):
            nft(net, "flush chain inet l4e in")
            wait_followed(d.pid)
            nft(net, f"add rule inet l4e in ip saddr {stranger} drop; {IN}")
            wait_followed(d.pid)
            assert paths(net, d, 3) == {("nat", "none")}
        assert handshakes(net) == before
        d.stop()


@pytest.mark.parametrize("ban", [
    f"add rule inet l4e in ip saddr {TO} drop",
    f"add element inet l4e bans {{ {TO} }}",
    "add chain inet l4e in { policy drop; }; add rule inet l4e in ip saddr 10.81.0.0/24 accept",
], ids=["rule", "element", "policy"])
def test_a_ban_holds_although_the_other_rules_come_back(net, leased, serve, ban):
    serve(0)
    with net.nft(LB, FIREWALL):
        d = leased(nat_rule([addr()], retries=0, timeouts={"connect_ms": 200}), lease_ms=3600000)
        assert paths(net, d, 1) == {("nat", "none")}
        wait_leases_are_safe(d)
        for step in ("flush chain inet l4e in", ban, IN):
            nft(net, step)
            wait_followed(d.pid)
        assert names(ask(net)) != ["0"]
        nft(net, "add chain inet l4e in { policy accept; }; flush chain inet l4e in")
        d.stop()


def test_a_lease_from_a_moment_without_its_ban_does_not_come_back(net, leased, serve):
    ban = f"add rule inet l4e out tcp dport {BACK} reject with tcp reset"
    serve(0)
    with net.nft(LB, "chain out { type filter hook output priority 0; }"):
        nft(net, ban)
        d = start(leased)
        for _ in range(10):
            with Busy(net, 1) as busy:
                busy.wait_more(5)
                nft(net, "flush chain inet l4e out")
                nft(net, ban)
            wait_followed(d.pid)
            assert names(ask(net)) != ["0"]
        d.stop()


@pytest.mark.parametrize("other", [[addr(1)], [TO]], ids=["port", "no_port"])
def test_a_series_of_bans_ends_no_lease(net, leased, serve, other):
    serve(0)
    with net.nft(LB, "chain in { type filter hook input priority 0; }"):
        d = leased(nat_rule([addr()]), nat_rule(other, "other", LISTEN + 1))
        wait_leases_are_safe(d)
        # One process is fast enough to change the rules while the daemon reads them.
        run(*net.inside(LB), "sh", "-ec",
            "seq -f 'insert rule inet l4e in ip saddr 9.9.9.%g drop' 100 | nft -i")
        wait_followed(d.pid)
        assert paths(net, d, 1) == {("nat", "none")}
        d.stop()


@pytest.mark.parametrize("change", [
    "route add 192.0.2.0/24 dev lb0", "route add blackhole 8.0.0.0/5",
    "address add 2001:db8::1/64 dev lb1 nodad",
    "address add 192.0.2.1/32 dev lb1 valid_lft 99 preferred_lft 99",
    "link add stranger type veth"], ids=["route", "wider_route", "ipv6", "dhcp", "container"])
def test_changes_that_leave_a_backends_way_alone_end_no_lease(net, leased, serve, change):
    serve(0)
    d = start(leased)
    net.ip(LB, change)
    wait_followed(d.pid, ROUTES_SETTLE)
    assert paths(net, d, 1) == {("nat", "none")}
    net.ip(LB, change.replace("add ", "del ").partition(" valid")[0])
    d.stop()


def test_a_new_source_address_ends_the_lease(net, leased, serve):
    serve(0)
    with address(net, LB, "10.81.1.7", "lb1") as own, net.nft(LB, FIREWALL):
        nft(net, f"add rule inet l4e out ip saddr {own} reject")
        d = start(leased)
        assert paths(net, d, 1) == {("nat", "none")}
        net.ip(LB, f"route add {TO} dev lb1 src {own}")
        wait_followed(d.pid, ROUTES_SETTLE)
        assert names(ask(net)) != ["0"]
        net.ip(LB, f"route del {TO}")
        d.stop()


def test_a_handshake_by_the_old_route_earns_no_lease_for_the_new_one(net, leased, serve):
    def has(side, state):
        return run(*net.inside(side), "ss", "-Htn", "state", state,
                   f"( sport = {BACK} or dport = {BACK} )").stdout
    with contextlib.ExitStack() as stack:
        stack.enter_context(net.nft(LB, """chain out { type filter hook output priority 0;
            oifname "other" meta l4proto tcp drop; }"""))
        net.ip(LB, f"link add other up type veth peer name other netns {net.names[BACKEND]}")
        stack.callback(net.ip, LB, "link del other")
        net.ip(LB, "address add 10.81.9.1/24 dev other")
        net.ip(BACKEND, "link set other up")
        d = start(leased, timeouts={"connect_ms": 20000, "drain_ms": 100})
        serve(0)
        with net.nft(BACKEND, f"""chain out {{ type filter hook output priority 0;
                tcp sport {BACK} drop; }}"""):
            stack.enter_context(net.connect(LB_ADDR[4], LISTEN))
            wait_until(lambda: has(BACKEND, "syn-recv"), 5, "the backend gets the SYN")
            net.ip(LB, f"route add {TO} dev other src {LB_BACK_ADDR[4]}")
            wait_followed(d.pid)
        wait_until(lambda: has(LB, "established"), 15, "the backend repeats its answer")
        wait_followed(d.pid)
        stack.enter_context(net.connect(LB_ADDR[4], LISTEN))
        assert counted(d, "begun") == 0
        d.kill()


def test_a_backend_behind_a_new_interface_without_an_address_takes_the_path(net, leased, serve):
    """The program is attached there up to half a second after the route has come."""
    far = "10.81.9.9"
    d = leased(nat_rule([f"{far}:{BACK}"]))
    net.ip(LB, f"link add pod type veth peer name pod netns {net.names[BACKEND]}")
    try:
        for command in (f"address add {far}/32 dev pod", "link set pod up",
                        "route add 10.81.0.0/24 dev pod metric 0 table 9",
                        f"rule add from {far} lookup 9"):
            net.ip(BACKEND, command)
        serve(0, host=far)
        net.ip(LB, "link set pod up")
        skip_address_detection(net)
        wait_followed(d.pid)
        net.ip(LB, f"route add {far} dev pod src {LB_ADDR[4]}")
        wait_until(lambda: paths(net, d, 1) == {("nat", "none")}, 10, "the path", every=0.3)
    finally:
        net.ip(LB, "link del pod")
        net.ip(BACKEND, f"rule del from {far} lookup 9")
    d.stop()


def test_other_changes_cause_one_handshake_after_a_pause(net, leased, serve):
    """A backend's firewall may count SYNs, and lock out a host that sends too many."""
    serve(0)
    with net.nft(LB, FIREWALL):
        d = start(leased)
        before = handshakes(net)
        for port in range(25, 30):
            nft(net, f"add rule inet l4e out tcp dport {port} reject")
            wait_followed(d.pid)
        wait_until(lambda: handshakes(net) > before, 45, "a handshake", every=0.5)
        wait_followed(d.pid)
        assert handshakes(net) == before + 1
        assert paths(net, d, 3) == {("nat", "none")}
        d.stop()


def test_a_backend_in_use_gets_no_handshake_after_a_change(net, leased, serve):
    """Its clients may have used up all that its firewall allows."""
    serve(0)
    with net.nft(LB, FIREWALL):
        d = start(leased)
        time.sleep(30)  # the pause after the first handshake
        assert paths(net, d, 1) == {("nat", "none")}
        before = handshakes(net)
        nft(net, "add rule inet l4e out tcp dport 25 reject")
        wait_followed(d.pid, 3.5)  # the rules might have come back meanwhile
        assert paths(net, d, 1) == {("relay", "lease")}
        assert handshakes(net) == before + 1
        assert paths(net, d, 3) == {("nat", "none")}
        d.stop()


@pytest.mark.parametrize("ban", [
    f"add element inet l4e bans {{ {TO} }}",
    f"add element inet l4e bans {{ 10.0.0.1-{TO} }}",
    "add element inet l4e bans { 9.0.0.0-255.255.255.255 }",
    f"add element inet l4e hosts {{ 0.0.0.{TO.split('.')[3]} }}",
    "add element inet l4e users { 0 }",
    f"insert rule inet l4e out ip daddr {TO}/8 tcp dport {BACK} reject",
    f"insert rule inet l4e out ip daddr != 192.0.2.1 tcp dport {BACK} reject",
    f"insert rule inet l4e out ip daddr & 0.0.0.255 == 0.0.0.{TO.split('.')[3]} "
    f"tcp dport {BACK} reject",
    f"insert rule inet l4e out ip saddr {LB_ADDR[4]}/8 tcp dport {BACK} reject",
], ids=["element", "interval", "open_end", "masked_set", "user", "prefix", "negation", "mask",
        "source"])
def test_a_change_that_concerns_the_backend_holds_at_once(net, leased, serve, ban):
    serve(0)
    with net.nft(LB, FIREWALL):
        nft(net, "add element inet l4e bans { 1.2.3.4 }")
        if "hosts" in ban:
            nft(net, "add set inet l4e hosts { type ipv4_addr; }; "
                     f"add rule inet l4e out tcp dport {BACK} ip daddr & 0.0.0.255 @hosts reject")
        d = leased(nat_rule([addr()], retries=0, timeouts={"connect_ms": 200}), lease_ms=3600000)
        assert paths(net, d, 1) == {("nat", "none")}
        nft(net, ban)
        wait_followed(d.pid)
        assert names(ask(net)) != ["0"]
        nft(net, "flush chain inet l4e out; flush chain inet l4e in")
        d.stop()


@contextlib.contextmanager
def expiring_element(net):
    allowed = f"""set allowed {{ type ipv4_addr; flags timeout; elements = {{ {TO} }} }}
        chain out {{ type filter hook output priority 0;
                     tcp dport {BACK} ip daddr != @allowed reject with tcp reset; }}"""

    def forbid():
        nft(net, f"delete element inet l4e allowed {{ {TO} }}; "
                 f"add element inet l4e allowed {{ {TO} timeout 1s }}")
        time.sleep(1)
    with net.nft(LB, allowed):
        yield forbid


@contextlib.contextmanager
def expiring_translation(net):
    moved = f"""set old {{ type ipv4_addr; flags timeout; elements = {{ {TO} }} }}
        chain out {{ type nat hook output priority 0;
                     tcp dport {BACK} ip daddr != @old dnat ip to {TO}:{BACK + 1}; }}"""

    def forbid():
        nft(net, f"delete element inet l4e old {{ {TO} }}; "
                 f"add element inet l4e old {{ {TO} timeout 2s }}")
        wait_until(lambda: names(ask(net)) == ["0"], 1, "a client earns the lease")
        time.sleep(2)
    with net.nft(LB, moved):
        yield forbid


@contextlib.contextmanager
def named_quota(net):
    def forbid():
        nft(net, "add quota inet l4e sent { over 1 bytes }")
    with net.nft(LB, f"""quota sent {{ over 1 mbytes }}
            chain out {{ type filter hook output priority 0;
                         tcp dport {BACK} quota name "sent" reject with tcp reset; }}"""):
        yield forbid


@contextlib.contextmanager
def legacy_policy(net):
    def iptables(*words):
        run(*net.inside(LB), "iptables-legacy", *words)
    iptables("-A", "OUTPUT", "-p", "tcp", "!", "--dport", str(BACK), "-j", "ACCEPT")
    try:
        yield lambda: iptables("-A", "OUTPUT", "-p", "tcp", "-j", "REJECT")
    finally:
        iptables("-F")


@contextlib.contextmanager
def ipset_for_all_ports(net):
    """As fail2ban writes it."""
    def on_host(line):
        run(*net.inside(LB), *line.split())
    on_host("ipset -exist create banned hash:ip")
    on_host("iptables-nft -A INPUT -p tcp -m multiport --dports 0:65535 "
            "-m set --match-set banned src -j REJECT --reject-with tcp-reset")
    try:
        yield lambda: on_host(f"ipset add banned {TO}")
    finally:
        on_host("nft delete table ip filter")


@pytest.mark.parametrize("firewall", [expiring_element, expiring_translation, legacy_policy,
                                      named_quota, ipset_for_all_ports])
def test_clients_earn_short_leases_where_rules_change_unreported(net, leased, serve, firewall):
    serve(0)
    with firewall(net) as forbid:
        d = start(leased, timeouts={"connect_ms": int(500 * PATIENCE)})
        before = handshakes(net)
        assert paths(net, d, 1) == {("relay", "lease")}
        wait_until(lambda: paths(net, d, 1) == {("nat", "none")}, 10, "a client takes the path")
        time.sleep(2 * LEASE)
        assert paths(net, d, 1) == {("relay", "lease")}
        assert handshakes(net) - before == sum(f["carrier"] != "nat" for f in d.flows())
        forbid()
        time.sleep(1.05 * LEASE)
        assert names(ask(net)) != ["0"]
        assert d.log.count("leases are short") == 1
        d.stop()


def test_a_new_helper_for_the_listener_ends_the_leases(net, leased, serve):
    serve(0)
    with net.nft(LB, FIREWALL + '''ct helper ftp { type "ftp" protocol tcp; }
            chain pre { type filter hook prerouting priority 0; }'''):
        d = start(leased)
        assert paths(net, d, 1) == {("nat", "none")}
        nft(net, f'add rule inet l4e pre ip daddr {LB_ADDR[4]} tcp dport {LISTEN} '
                 'ct helper set "ftp"')
        wait_followed(d.pid)
        assert "nat" not in {carrier for carrier, _ in paths(net, d, 1)}
        d.stop()


def test_a_backend_that_a_reload_adds_is_ready_for_its_first_client(net, leased, serve):
    serve(0)
    serve(1)
    with net.nft(LB, FIREWALL):
        d = start(leased)
        d.ctl("add", "r", addr(1))
        wait_followed(d.pid)
        assert paths(net, d, 4) == {("nat", "none")}
        d.stop()


def test_a_backend_that_was_not_listening_gets_its_lease_from_a_client(net, leased, serve):
    d = start(leased)
    serve(0)
    assert paths(net, d, 1) == {("relay", "lease")}
    time.sleep(2 * LEASE)
    assert paths(net, d, 1) == {("nat", "none")}
    d.stop()


def test_clients_of_a_vanished_host_get_the_kernels_verdict(net, leased, serve):
    """Only a socket learns that the neighbour does not answer, which is before the timeout."""
    with address(net, BACKEND, "10.81.1.77") as gone:
        serve(0, host=gone)
        d = leased(nat_rule([f"{gone}:{BACK}"], retries=0, timeouts={"connect_ms": 5000}),
                   lease_ms=int(1000 * LEASE))
        assert paths(net, d, 1) == {("nat", "none")}
    net.ip(LB, f"neigh flush to {gone}")
    for _ in range(2):
        net.call(CLIENT, lambda: ask_one(seconds=20))
    _, line = d.wait_flows(2, skip=1)
    assert line["failed"] == f"{gone}:{BACK}:unreachable"
    d.stop()


def test_the_first_rule_for_the_path_may_come_with_a_reload(net, leased, daemon, serve):
    serve(0)
    other = nat_rule([addr(1)], "other", 7551, acceleration="auto",
                     accept_proxy_protocol=["192.0.2.0/24"])
    d = daemon({"rules": [other]}).start()
    d.configure({"rules": [other, nat_rule([addr()], acceleration="auto")]})
    d.ctl("reload")
    wait_until(lambda: paths(net, d, 3) == {("nat", "none")}, 10, "the rule takes the path")
    d.stop()
