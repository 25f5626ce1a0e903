# SPDX-License-Identifier: MIT
"""
UDP flows go on at the node that gets their source address: after a planned move, a death and a
split brain, on each path. The backend must see the same address and port all the time.
"""
import time

import pytest

from lbtest import udp, xdp
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.long_lived import Vpn
from lbtest.net import BACKEND, CLIENT
from lbtest.process import PATIENCE, wait_until
from lbtest.site import BACK, CLIENT_ADDR, FRONT, SERVER_ADDR, Site

SECONDS = 20 * PATIENCE
IDLE_MS = int(7000 * PATIENCE)
# {name: (its first port, keys)}. There is a rule for each family, and the backend has its port.
RULES = {
    "graft": (8010, {"acceleration": "graft"}),
    "relay": (8020, {"acceleration": "relay"}),
    "header": (8030, {"proxy_protocol": "v2"}),
    "brief": (8040, {"timeouts": {"idle_ms": IDLE_MS}}),
    "single": (8050, {"max_connections": 1}),
    "query": (8060, {"udp": {"answers": 1}, "timeouts": {"idle_ms": "1min"}}),
    "range": (20000, {}),
}
# Without the client's entry in conntrack, the backend's datagrams could not leave for the client.
OUTPUT = """insert rule inet firewall input udp dport 51820 accept
add chain inet firewall output { type filter hook output priority 0; }
add rule inet firewall output oif eth0 meta l4proto udp ct state != established drop
"""


def add_rules(site, *names):
    for node in site.nodes:
        for name in names:
            for family, any_address in (4, "0.0.0.0"), (6, "::"):
                port = RULES[name][0] + family
                listen = endpoint(any_address, port) + f"-{port + 5000}" * (name == "range")
                node.config["rules"].append(rule(
                    f"{name}{family}", listen, [endpoint(SERVER_ADDR[family], port)],
                    protocol="udp", source=node.source[family], **RULES[name][1]))


class Call:
    """A flow whose two peers are the test. No datagram may be lost, so its bytes are known."""
    udp, end = True, None

    def __init__(self, site, name, family):
        port = RULES[name][0] + family
        self.name, self.rule = name, f"{name}{family}"
        self.caller = site.stack.enter_context(udp.open_socket(site, CLIENT, CLIENT_ADDR[family]))
        self.caller.connect((site.shared[family], port + 77 * (name == "range")))
        self.caller.settimeout(SECONDS)
        self.client = endpoint(*self.caller.getsockname()[:2])
        if self.rule not in site.servers:
            site.servers[self.rule] = site.stack.enter_context(
                udp.open_socket(site, BACKEND, SERVER_ADDR[family], port))
        self.server = site.servers[self.rule]
        self.server.settimeout(SECONDS)
        self.up = self.down = 0
        self.seen = None  # the sender and the PROXY header that the backend sees

    def __repr__(self):
        return f"<{self.rule} {self.client}>"

    def ask(self):
        data = udp.unique(100)
        self.up += self.caller.send(data)
        got = b""
        while not got:  # empty datagrams may be lost or late
            got, sender = self.server.recvfrom(2000)
        self.seen = self.seen or (sender, got[:-len(data)])
        assert (sender, got) == (self.seen[0], self.seen[1] + data), self

    def answer(self):
        data = udp.unique(300)
        self.down += self.server.sendto(data, self.seen[0])
        assert self.caller.recv(2000) == data, self


def talk(calls, rounds=2):
    for call in calls * rounds:
        call.ask()
        call.answer()


def open_calls(site, node, *names, families=(4, 6)):
    site.route(node)
    calls = [Call(site, name, family) for name in names for family in families]
    talk(calls)
    return calls


def talk_on_paths(site, calls, node):
    """The backends send first. Then the calls talk until each is on the path of its rule."""
    def astray():
        talk(calls)
        return {call: at[node] for call, at in site.live(calls).items() if at[node]["carrier"] !=
                {"relay": "relay", "header": "relay"}.get(call.name, "graft")}
    for call in calls:
        call.answer()
    wait_until(lambda: not astray(), 20, lambda: f"they are on their paths: {astray()}")


def move(site, flows, home, to):
    site.move_source(home, to)
    site.wait_owner(flows, to)


def wait_copies(node, count):
    """Waits until the heir has <count> flows of <node>."""
    def copies():
        return node.daemon.ctl("cluster")["copies"]
    wait_until(lambda: (c := copies())["acknowledged"] == count and not c["waiting"], 20,
               lambda: f"{count} flows have copies: {copies()}", every=0.1)


def finish(site, calls, node):
    """Ends the calls. Each has one line, at <node>, with its exact bytes."""
    lines = site.finish(calls)
    for call, line in lines.items():
        assert line["node"] is node and line["reason"] == "killed", (call, line)
        assert (int(line["up"]), int(line["down"])) == (call.up, call.down), line
    return lines


def assert_no_backend_blamed(site):
    for node in site.running():
        assert node.daemon.metric("l4lb_backend_connect_failures_total") == 0


@pytest.fixture(name="site", scope="module")
def site_behind_firewalls(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("site"), count=2, kinds=("udp",), families=(4, 6))
    site.servers, site.address = {}, site.shared[4]
    add_rules(site, "graft", "relay", "header", "brief", "single", "query")
    for node, workers in zip(site.nodes, (2, 3)):
        node.config["workers"] = workers
        node.config["rules"].append(rule("wireguard", "0.0.0.0:51820", [f"{SERVER_ADDR[4]}:51821"],
                                         protocol="udp", source=node.source[4]))
        node.firewall += OUTPUT
    with site:
        yield site


def test_a_planned_move_and_the_way_back_keep_every_flow_with_exact_bytes(site):
    one, two = site.nodes
    began = time.monotonic()
    site.route(one)
    busy = site.open(10)
    calls = open_calls(site, one, "graft", "relay", "header")
    opened = time.monotonic()
    assert all(call.seen[1].startswith(b"\r\n\r\n") == (call.name == "header") for call in calls)
    talk_on_paths(site, calls, one)
    ids = {call: at[one]["id"] for call, at in site.live(calls).items()}
    for node in two, one:
        move(site, calls + busy, one, node)
        site.assert_talk(busy)
        site.route(node)
        talk_on_paths(site, calls, node)
    assert len({at[one]["worker"] for at in site.live(busy).values()}) == 2
    least = time.monotonic() - opened
    for call, line in finish(site, calls, one).items():
        assert line["id"] == ids[call]
        assert least - 0.5 <= int(line["duration_ms"]) / 1000 <= time.monotonic() - began + 0.5
    with site.talkers.lock:
        for flow in busy:
            flow.quiet = True
    wait_until(lambda: not any(flow.waits_since for flow in busy), 20, "the last answers arrive")
    for flow, line in site.finish(busy).items():
        assert flow.rounds * flow.size <= int(line["up"]) and flow.down <= int(line["down"])
    assert_no_backend_blamed(site)


def test_flows_wait_while_no_node_has_their_source(site):
    one, _ = site.nodes
    calls = open_calls(site, one, "graft", "relay")
    talk_on_paths(site, calls, one)
    wait_copies(one, len(calls))
    one.remove_source(one)

    def dropped():
        return one.daemon.metric("l4lb_udp_dropped_total", reason="unsent")
    before = dropped()

    def drops():
        for call in calls:
            call.caller.send(b"")
        return dropped() >= before + 3 * len(calls)
    wait_until(drops, 20, "datagrams are dropped", every=0.1)
    one.add_source(one)
    talk_on_paths(site, calls, one)
    finish(site, calls, one)
    assert_no_backend_blamed(site)


def test_after_a_split_brain_one_node_has_the_bytes_of_both(site):
    one, two = site.nodes
    calls = open_calls(site, one, "graft", "relay")
    wait_copies(one, len(calls))
    site.cut_channel(one)
    talk(calls, 3)
    two.add_source(one)
    wait_until(lambda: all(len(at) == 2 for at in site.live(calls).values()), 20, "both have them")
    site.route(two)
    talk(calls, 5)
    site.heal_channel()
    site.wait_cluster()
    move(site, calls, one, one)
    site.route(one)
    talk_on_paths(site, calls, one)
    finish(site, calls, one)


def test_after_a_death_the_heir_forwards_limits_and_ends_the_flows(site):
    one, two = site.nodes
    calls = open_calls(site, one, "graft", "relay", "header", "single")
    vpn = Vpn(site)
    handshake = vpn.tunnel.wg(CLIENT, "show", "latest-handshakes")
    query = Call(site, "query", 4)
    query.ask()
    wait_copies(one, len(calls) + 1)
    talk(calls)
    brief = open_calls(site, one, "brief")
    time.sleep(2.5)  # only the traffic of the last second may be missing
    wait_copies(one, len(calls + brief) + 1)
    site.die(one)
    site.route(two)
    move(site, calls, one, two)
    talk_on_paths(site, calls, two)
    vpn.assert_goes_on()
    assert not site.live([query])[query]

    refused = Call(site, "single", 4)
    refused.caller.send(b"?")
    wait_until(lambda: [line["reason"] for line in site.lines(refused)] == ["rule_limit"], 20,
               lambda: f"the limit refuses a client: {site.lines(refused)}")
    for call in brief:
        line, = wait_until(lambda c=call: site.lines(c), 30, "it is idle", every=0.1)
        assert (line["node"], line["reason"], int(line["up"])) == (two, "idle", call.up)
        assert int(line["duration_ms"]) >= IDLE_MS

    site.reboot(one)
    move(site, calls, one, one)
    site.route(one)
    talk_on_paths(site, calls, one)
    vpn.assert_goes_on()
    assert vpn.tunnel.wg(CLIENT, "show", "latest-handshakes") == handshake
    vpn.end()
    assert [len(one.daemon.wait_flows(1, vpn.rule)), two.daemon.flows(vpn.rule)] == [1, []]
    finish(site, calls, one)
    assert_no_backend_blamed(site)


def test_inherited_flows_outlive_a_kill_and_an_upgrade_of_the_heir_and_go_home(site):
    one, two = site.nodes
    calls = open_calls(site, one, "graft", "relay")
    move(site, calls, one, two)
    site.route(two)
    talk_on_paths(site, calls, two)
    two.daemon.crash()
    two.start_daemon()
    site.wait_cluster()
    talk_on_paths(site, calls, two)
    two.upgrade()
    site.wait_owner(calls, two)
    talk_on_paths(site, calls, two)
    site.wait_cluster()
    move(site, calls, one, one)
    site.route(one)
    talk_on_paths(site, calls, one)
    finish(site, calls, one)


def test_flows_of_a_port_and_of_a_range_go_on_at_xdp_on_a_node_with_other_ports(tmp_path):
    site = Site(tmp_path, count=2, kinds=(), xdp=True)
    site.servers = {}
    add_rules(site, "graft", "range")
    one, two = site.nodes
    one.firewall = two.firewall = ""
    one.config["udp"].update(port_min=10000, port_max=11999)
    two.config["udp"].update(port_min=12000, port_max=13999)
    with site:
        calls = open_calls(site, one, "range") + open_calls(site, one, "graft")
        # Another program has the port of this one at the heir.
        ports = [call.seen[0][1] for call in calls]
        doomed = next(call for _ in range(len(ports) + 1)
                      for call in open_calls(site, one, "range", families=[4])
                      if call.seen[0][1] not in ports)
        site.stack.enter_context(udp.open_socket(two, None, "127.0.0.1", doomed.seen[0][1]))
        move(site, calls, one, two)
        site.route(two)
        talk_on_paths(site, calls, two)
        xdp.warm(two.daemon, lambda: talk(calls), [(FRONT, BACK), (BACK, FRONT)])
        finish(site, calls, two)
        wait_until(lambda: not site.live([doomed])[doomed], 20, "no node has it")
        assert [(line["reason"], int(line["up"])) for line in site.lines(doomed)] == [
            ("no_port", doomed.up)]


@pytest.mark.long
def test_no_new_client_gets_the_port_of_a_flow_that_is_on_its_way_home(tmp_path):
    """There is one port. The heir keeps the source too, so the home node waits for its offers."""
    site = Site(tmp_path, count=2, kinds=())
    site.servers = {}
    add_rules(site, "relay")
    one, two = site.nodes
    one.config["udp"].update(port_min=10000, port_max=10000)
    with site:
        call, = open_calls(site, one, "relay", families=[4])
        move(site, [call], one, two)
        wait_until(lambda: one.daemon.metric("l4lb_cluster_copies_kept"), 20, "it has a copy")
        one.ip(None, f"addr add {one.source[4]} dev {BACK}")

        def is_home():
            Call(site, "relay", 4).caller.send(b"new")
            return one in site.live([call])[call]
        wait_until(is_home, 20, "the flow is inherited", every=0.02)
        call.server.settimeout(0.2)
        with pytest.raises(TimeoutError):
            while True:
                assert call.server.recvfrom(100)[1] != call.seen[0]
