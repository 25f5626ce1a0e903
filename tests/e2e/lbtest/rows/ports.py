# SPDX-License-Identifier: MIT
"""
Backends without a port. The rule listens on PORT and on a range with the servers' ports, so the
letter that a client gets tells at which port it has arrived (lbtest/scene.py).
"""
from ..filters import firewall, nft
from ..grafting import LB_BACK_ADDR, endpoint
from ..net import BACKEND, BACKEND_ADDR, LB_ADDR
from ..process import PATIENCE, wait_until
from ..scene import PORT, PORTS, PROBE, Server
from ..table import Table

table = Table()
row = table.row

FIRST, SECOND = BACKEND_ADDR[4], "10.81.1.3"
A, B, C = PORTS.values()


def start(s, **keys):
    here, there = ("[::]", f"[{BACKEND_ADDR[6]}]") if s.family == 6 else ("0.0.0.0", FIRST)
    s.stack.callback(Server(s, "A", BACKEND, PORT).close)
    s.start(**{"listen": [f"{here}:{PORT}", f"{here}:{A}-{C}"], "backends": [there], **keys})


def check_names(s, told, port):
    assert (told["listener"], told["server"]) == (endpoint(LB_ADDR[s.family], port),
                                                  endpoint(BACKEND_ADDR[s.family], port))


def each_port(s):
    for letter, port in PORTS.items():
        client = s.hold(letter, port=port)
        check_names(s, s.flow_of(client), port)
        s.close(client)
        check_names(s, s.line_of(client), port)


def open_firewall(s, tool="iptables"):
    firewall(s, tool)
    s.run(f"{tool} -A rules -p tcp --dport {A}:{C} -j ACCEPT")


def plain_row(name, family=4, **keys):
    def play(s):
        s.family, s.counts_syns = family, "health_check" not in keys
        start(s, **keys)
        each_port(s)
    row(play, name)


plain_row("ipv4")
plain_row("ipv6", 6)
plain_row("wide_range", listen="0.0.0.0:7000-60000")
plain_row("health_check", health_check={"port": PORT, "protocol": "tcp"})


@row
def source_client(s):
    open_firewall(s)
    s.run(f"ip route replace default via {LB_BACK_ADDR[4]}", BACKEND)
    start(s, source="client")
    assert s.visits[s.hold("B", port=B).token].source == PROBE[4]


@row
def host_name(s):
    (s.folder / "hosts").write_text(f"{FIRST} files.test\n")
    start(s, backends=["files.test"], before=(
        "unshare", "--mount", "sh", "-ec", f'mount --bind {s.folder}/hosts /etc/hosts; exec "$@"',
        "sh"))
    each_port(s)


@row
def crash(s):
    start(s)
    clients = {port: s.hold(letter, port=port) for letter, port in PORTS.items()}
    if s.acceleration != "relay":
        s.crash()
        s.start_again()
    for port, client in clients.items():
        check_names(s, s.flow_of(client), port)
        assert s.flow_of(client)["backend"] == FIRST
    assert [b["address"] for b in s.daemon.ctl("backends")["backends"]] == [FIRST]
    each_port(s)


@row
def upgrade(s):
    start(s)
    client = s.hold("B", port=B)
    s.upgrade()
    wait_until(lambda: not s.daemon.process.alive(), 10, "the old daemon ends")
    check_names(s, s.flow_of(client), B)
    assert s.flow_of(client)["backend"] == FIRST


# --- failures -------------------------------------------------------------------------------------


def two_servers(s, **keys):
    s.run(f"ip addr add {SECOND}/24 dev eth0", BACKEND)
    start(s, backends=[FIRST, SECOND], balance="first", passive_health={"failures": 1}, **keys)
    s.counts_syns = False


def closed_row(name, verdict, reason, tries=1, **keys):
    def play(s):
        two_servers(s, **keys)
        nft(s, "input", f"ip daddr {FIRST} tcp dport {B} {verdict}", side=BACKEND)
        s.also = {"sticky"}
        s.expect("A A", port=A)
        for client in s.expect("reset reset", port=B, reason=reason):
            line = s.line_of(client)
            assert (line["listener"], line["tries"]) == (f"{LB_ADDR[4]}:{B}", str(tries))
            assert line["failed"].startswith(f"{FIRST}:{B}:") and SECOND not in line["failed"]
        s.run("nft flush ruleset", BACKEND)
        each_port(s)
        assert not s.daemon.count_log(f"backend {FIRST}")
    row(play, name)


closed_row("closed_port_of_a_range", "reject with tcp reset", "connect_failed")
closed_row("closed_port_and_sticky", "reject with tcp reset", "connect_failed",
           sticky={"enabled": True})
closed_row("closed_port_is_tried_again", "reject with tcp reset", "connect_failed", tries=2,
           redispatch=False, retries=1)
closed_row("silent_port_of_a_range", "drop", "connect_timeout", timeouts={"connect_ms": 800})


@row
def silent_port_waits_for_the_check(s):
    two_servers(s, health_check={"port": PORT, "interval_ms": 100}, retries=2,
                timeouts={"connect_ms": 800})
    nft(s, "input", f"ip daddr {FIRST} tcp dport {B} drop", side=BACKEND)
    line = s.line_of(s.expect("reset", port=B, reason="connect_timeout")[0])
    assert line["tries"] == "3" and SECOND not in line["failed"]


@row
def dead_host_fails_over_once_it_is_down(s):
    check = {"port": PORT, "interval_ms": 500, "timeout_ms": 1000 * PATIENCE, "fall": 2}
    two_servers(s, health_check=check, retries=20, timeouts={"connect_ms": 800})
    s.warm()
    nft(s, "input", f"ip daddr {FIRST} tcp flags syn drop", side=BACKEND)
    s.path, s.warms = "stalled", False
    assert s.line_of(s.expect("B", port=B)[0])["server"] == f"{SECOND}:{B}"


@row
def closed_single_port_fails_over(s):
    two_servers(s)
    s.warm()
    nft(s, "input", f"ip daddr {FIRST} tcp flags syn reject with tcp reset", side=BACKEND)
    s.path, s.warms = "retry", False
    line = s.line_of(s.expect("A")[0])
    assert (line["server"], line["failed"]) == (f"{SECOND}:{PORT}", f"{FIRST}:{PORT}:refused")


@row
def backend_is_the_rule_itself(s):
    start(s, backends=[LB_ADDR[4]])
    s.warms = False
    s.expect("reset", port=B, reason="connect_failed")


@row
def proxy_header_selects_among_the_rules_ports(s):
    def header(source_port, port):
        return {"source_port": source_port,
                "says": f"PROXY TCP4 {PROBE[4]} 192.0.2.1 {source_port} {port}\r\n".encode()}
    start(s, listen=f"0.0.0.0:{A}-{B}", accept_proxy_protocol=[PROBE[4]])
    s.path, s.warms = "proxy_protocol", False
    s.expect("B", port=A, **header(3000, B))
    s.expect("reset", port=A, reason="proxy_header", **header(3001, C))


# --- this host's rules ----------------------------------------------------------------------------


@row
def stateful_firewall(s):
    open_firewall(s)
    s.run("iptables -t nat -F; iptables -P OUTPUT DROP; "
          "iptables -A OUTPUT -p tcp --dport 1024:65535 -j ACCEPT")
    nft(s, "output", f"icmp type echo-request accept; udp dport {{ 53, {B} }} accept")
    start(s)
    each_port(s)


def daemon_row(name, tool, why):
    def play(s):
        open_firewall(s, tool)
        start(s)
        s.path, s.warms = why, False
        each_port(s)
    row(play, name)


daemon_row("masquerading", "iptables", "conntrack")
daemon_row("legacy_iptables", "iptables-legacy", "lease")


def forbidding_row(name, command, others="nat"):
    """<command> forbids port B while the backend has its lease."""
    def play(s):
        start(s)
        s.warm()
        s.run(command)
        s.settle()
        s.path, s.warms = others, others == "nat"
        s.expect("A A", port=A)
        s.expect("reset reset", port=B, reason="connect_failed")
        s.expect("C", port=C)
    row(play, name)


def in_output(rule, chains=""):
    return (f"nft 'table inet t {{ {chains} chain o {{ type filter hook output priority 0; "
            f"{rule}; }}; }}'")


REJECT, RESET = "-j REJECT --reject-with tcp-reset", "reject with tcp reset"
forbidding_row("output_forbids_a_port", "iptables -N a; iptables -N b; iptables -A OUTPUT -j b; "
               f"iptables -A b -j a; iptables -A a -p tcp --dport {B} {REJECT}")
forbidding_row("multiport_forbids_a_port",
               f"iptables -A OUTPUT -p tcp -m multiport --dports 20:25,{B} {REJECT}")
forbidding_row("verdict_map_forbids_a_port", in_output(
    f"ip daddr vmap {{ {FIRST} : jump a }}",
    f"chain a {{ tcp dport {B} {RESET}; }};"))
forbidding_row("set_forbids_a_port", in_output(f"tcp dport {{ 25, {B} }} {RESET}"), "lease")
forbidding_row("policy_rule_forbids_a_port", f"ip rule add to {FIRST} dport {B} prohibit")


@row
def input_drops_the_answers_of_a_port(s):
    nft(s, "input", f"tcp sport {B} drop")
    start(s, timeouts={"connect_ms": 800})
    s.expect("reset", port=B, reason="connect_timeout", syns=range(1, 4))
    s.expect("C", port=C)


@row
def dnat_of_one_port(s):
    s.run(f"iptables -t nat -A OUTPUT -p tcp --dport {B} -j DNAT --to-destination {FIRST}:{C}")
    start(s)
    s.expect("A A", port=A)
    s.path, s.graft = "lease", "unseen"
    s.expect("C C", port=B)
