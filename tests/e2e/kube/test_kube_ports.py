# SPDX-License-Identifier: MIT
"""Ports that another Service or program has. None of them holds up other ports."""
import ctypes
import json
import signal
import socket
import time

import pytest

from lbtest.kube import BOTH, ports_of, wait, wait_equal
from lbtest.kube_net import NODE_ADDR, PODS, POOL
from lbtest.kube_node import Node
from lbtest.kube_pods import ask
from lbtest.net import CLIENT, LB

ADDR = NODE_ADDR[1][4]
STRANGER = 64001


def test_a_port_belongs_to_the_first_service_that_asks_for_it(kube):
    node = kube.node().start()
    older = kube.service("a-older", [80, "UDP/80"], None)
    older.change(ports=ports_of("UDP/80"))
    older.set_pods("a")
    wait_equal(older.granted, {"UDP/80"})
    first = kube.service("first", pods="b", namespace="other")
    kube.wait_served("b", ADDR)
    older.change(ports=older.ports)
    older.wait_event("PortUnavailable", "80")
    node.stop()
    node.start()
    kube.settle()
    assert (kube.served(ADDR), kube.served(ADDR, 80, "UDP")) == ("b", "a")
    first.delete()
    kube.wait_served("a", ADDR)


@pytest.mark.parametrize("options, reserved, free", [
    ((), (22, 179, 2379, 2380, 6443, 10248, 10259, 30000, 32767), (23, 10260, 29999)),
    (("--reserved-ports", "80,90-92"), (80, 90, 92), (22, 93)),
    (("--pool", POOL, "--reserved-ports", "22"), (22,), (23, 30000)),
    (("--pool", POOL, "--listen-port", 0), (22, 30000), (23,))],
    ids=["default", "option", "pool", "bound"])
def test_no_service_gets_a_reserved_port(kube, options, reserved, free):
    node = kube.node().start(*options)
    web = kube.service("web", reserved + free)
    for port in free:
        kube.wait_served("a", web.address(), port)
    assert set(node.rules()) == {f"default.web.tcp{port}" for port in free}
    web.wait_event("PortUnavailable", "reserved")


def test_a_busy_port_gets_an_event_and_is_served_when_it_has_been_free_for_a_while(kube):
    node = kube.node().start()
    cases = [(address, port, protocol, uid) for port, (address, protocol, uid) in enumerate((
        ("0.0.0.0", "TCP", STRANGER), ("::", "TCP", STRANGER), (ADDR, "UDP", STRANGER),
        ("0.0.0.0", "TCP", 0), (ADDR, "UDP", 0)), 600)]
    sockets = [kube.keep(node.listen(*case)) for case in cases]
    for _, port, protocol, uid in cases:
        service = kube.service(f"web{port}", [f"{protocol}/{port}", port + 100])
        service.wait_event("PortBusy", str(port), node.name)
        kube.wait_served("a", ADDR, port + 100)
        assert uid == 0 or node.reloads("refused") == 0
    freed = time.monotonic()
    for sock in sockets:
        sock.close()
    for _, port, protocol, _ in cases:
        kube.wait_served("a", ADDR, port, protocol)
        # The 10 s count from when lb-kube has last seen the socket.
        assert time.monotonic() - freed > 3


def test_a_socket_at_another_address_or_protocol_is_no_obstacle(kube):
    node = kube.node().start()
    for address, protocol in (("127.0.0.1", "TCP"), (NODE_ADDR[1][6], "TCP"), ("0.0.0.0", "UDP")):
        kube.keep(node.listen(address, 610, protocol, STRANGER))
    web = kube.service("web", [610])
    kube.wait_served("a", ADDR, 610)
    assert not kube.all_events(web)


@pytest.mark.parametrize("options", [(), ("--pool", POOL, "--listen-port", 0)],
                         ids=["nodes", "pool"])
def test_the_daemon_can_start_although_ports_of_services_have_become_busy(kube, options):
    node = kube.node().start(*options)
    web = kube.service("web", [80, 620, 621, 622])
    address = web.address()
    kube.wait_served("a", address)
    node.stop()
    node.daemon.stop()
    for file in node.output.parent.iterdir():
        file.unlink()
    kube.keep(node.listen("0.0.0.0", 620, uid=STRANGER))
    config = json.loads(node.daemon.config.read_text())
    config["rules"].append({"name": "own", "listen": f"{address}:622", "backends": ["127.0.0.1:9"]})
    node.daemon.configure({**config, "admin": {"metrics": "0.0.0.0:621"}})
    node.spawn(*options).wait_ready()
    node.daemon.start()
    kube.wait_served("a", address)
    web.wait_event("PortBusy", "620")


def test_ports_of_the_daemon_itself_hold_up_no_service(kube):
    node = kube.node(admin={"metrics": "0.0.0.0:630"}, rules=[
        {"name": "own", "listen": f"{ADDR}:631", "backends": [f"{PODS['b'][4]}:8000"]},
        {"name": "default.web632.tcp632", "listen": "127.0.0.1:9092", "backends": ["127.0.0.1:9"]}])
    node.daemon.metrics_addr = (ADDR, 630)
    node.start()
    for port in (630, 631, 632):
        service = kube.service(f"web{port}", [port, port + 100])
        wait(lambda s=service: dict(s.events()).keys() & {"PortBusy", "Refused"}, "an Event")
        kube.wait_served("a", ADDR, port + 100)
    assert node.reloads() and kube.served(ADDR, 631) == "b"


def refusal(connect, *where):
    """The error that a new client gets at once, or that its first datagram gets."""
    try:
        with connect(*where) as sock:
            if sock.type == socket.SOCK_DGRAM:
                ask(sock)
    except OSError as error:
        return type(error)
    return None


def test_an_address_of_the_pool_has_the_ports_of_the_nodes_programs_and_never_shows_them(kube):
    node = kube.node().start("--pool", POOL)
    pairs = [(port, protocol) for port in (22, 4789, 32400) for protocol in ("TCP", "UDP")]
    programs = [kube.keep(node.listen("::", *pair, STRANGER)) for pair in pairs[:4]]
    web = kube.service("web", [f"{protocol}/{port}" for port, protocol in pairs], families=(4, 6))
    targets = [(web.address(family), *pair) for family in (4, 6) for pair in pairs]
    for target in targets:
        kube.wait_served("a", *target)
    # Some programs come later, and the others restart.
    for sock in programs:
        sock.close()
    programs = [kube.keep(node.listen("::", *pair, STRANGER)) for pair in pairs]
    for program, pair in zip(programs, pairs):
        program.settimeout(20)
        kube.connect(ADDR, *pair).send(b"own")
        assert kube.keep(program.accept()[0] if pair[1] == "TCP" else program).recv(9) == b"own"
    assert {kube.served(*target) for target in targets} == {"a"} and not kube.all_events(web)
    node.process.kill()
    node.daemon.crash()
    assert {refusal(kube.connect, *target) for target in targets} == {ConnectionRefusedError}


def test_a_program_at_the_one_port_of_the_daemon_gets_an_event(kube):
    node = kube.node()
    kube.keep(node.listen("0.0.0.0", 4746, uid=STRANGER))
    node.start("--pool", POOL)
    kube.service("web").wait_event("PortBusy", "4746", "--listen-port")
    node.stop()
    node.start("--pool", POOL, "--listen-port", 4745)
    kube.settle()


@pytest.mark.parametrize("options", [(), ("--pool", POOL)], ids=["nodes", "pool"])
def test_a_service_without_pods_refuses_new_clients_and_keeps_open_connections(kube, options):
    def from_node(address, port, protocol):
        kind = socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM
        sock = kube.keep(node.net.call(LB, socket.socket,
                                       socket.AF_INET6 if ":" in address else socket.AF_INET, kind))
        sock.settimeout(20)
        sock.connect((address, port))
        return sock
    node = kube.node(defaults={"timeouts": {"drain_ms": 100}}).start(*options)
    web = kube.service("web", BOTH, families=(4, 6))
    targets = [(web.address(family), 80, protocol)
               for family in (4, 6) for protocol in ("TCP", "UDP")]
    for target in targets:
        kube.wait_served("a", *target)
    flows = [kube.connect(*target) for target in targets[::2]]
    assert all(ask(flow) for flow in flows)
    web.set_pods("")
    kube.settle()
    for target in targets:
        assert refusal(kube.connect, *target) is ConnectionRefusedError
        # The firewall fails the call with which a program of this host sends a datagram.
        assert refusal(from_node, *target) in (ConnectionRefusedError, PermissionError)
    web.set_pods("b")
    for target in targets:
        kube.wait_served("b", *target)
    assert {ask(flow).pod for flow in flows} == {"a"}


def test_a_program_of_the_node_cannot_answer_at_the_pool_after_a_crash(kube):
    """A SYN meets a socket in TIME_WAIT, and a name server has bound the address itself."""
    node = kube.node().start("--pool", POOL)
    sshd = kube.keep(node.listen("0.0.0.0", 22, uid=STRANGER))
    address = kube.service("web", [22, "UDP/53"]).address()
    kube.wait_served("a", address, 53, "UDP")
    named = kube.keep(node.listen(address, 53, "UDP", STRANGER))
    with kube.connect(address, 22) as first:
        assert ask(first).pod == kube.served(address, 53, "UDP") == "a"
        node.process.signal(signal.SIGSTOP)
        node.daemon.crash()
        assert not first.recv(9)
        again = kube.keep(kube.net.call(CLIENT, socket.socket))
        again.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        own = first.getsockname()
    wait(lambda: "TIME-WAIT" in node.run("ss", "-tan", "sport = :22").stdout, "both have closed")
    again.bind(own)
    again.settimeout(1)
    with pytest.raises((TimeoutError, ConnectionRefusedError)):
        again.connect((address, 22))
    sshd.setblocking(False)
    with pytest.raises(BlockingIOError):
        sshd.accept()
    with pytest.raises(PermissionError):
        named.sendto(b"answer", own)
    node.process.signal(signal.SIGCONT)
    wait(lambda: kube.served(address, 53, "UDP", clients=1, seconds=0.2) == "-", "all is closed")
    node.daemon.start()
    kube.wait_served("a", address, 53, "UDP")


@pytest.mark.parametrize("family", [4, 6])
def test_a_program_of_the_node_cannot_answer_a_client_that_has_got_a_syn_cookie(kube, family):
    """That program also has a socket like the daemon's hidden ones."""
    node = kube.node()
    setting = "net.ipv4.tcp_syncookies"
    kube.stack.callback(node.run, "sysctl", f"{setting}=1")
    node.run("sysctl", f"{setting}=2")
    node.net.ip(LB, "addr add 240.0.0.1/32 dev lo")
    kube.stack.callback(node.net.ip, LB, "addr del 240.0.0.1/32 dev lo")
    kube.keep(node.listen("240.0.0.1", 4745, uid=STRANGER))
    node.start("--pool", POOL, "--listen-port", 4745)
    address = kube.service("web", [53], families=(family,)).address(family)
    kube.wait_served("a", address, 53)
    named = kube.keep(node.listen(address, 53, uid=STRANGER))

    def answer():
        ctypes.CDLL(None).setfsuid(STRANGER)  # only for this thread
        with named.accept()[0] as accepted:
            accepted.send(b"answer")
    node.process.signal(signal.SIGSTOP)
    node.daemon.crash()
    with kube.connect(address, 53) as client:
        kube.net.call(LB, answer)
        client.settimeout(2)  # covers retransmissions
        with pytest.raises((TimeoutError, ConnectionResetError)):
            client.recv(9)
    node.process.signal(signal.SIGCONT)


@pytest.mark.parametrize("old_port", [0, 4745])
def test_a_pod_that_ends_leaves_the_addresses_to_one_with_another_listen_port(kube, old_port):
    """With the port 0, the old pod looks for the same sockets as one of 56a4a95e."""
    old = kube.node().start("--pool", POOL, "--listen-port", old_port)
    address = kube.service("web").address()
    kube.wait_served("a", address)
    old.daemon.stop()
    new = kube.keep(Node(kube.api, kube.folder / "next", 1)).start("--pool", POOL)
    kube.wait_served("a", address)
    new.process.signal(signal.SIGSTOP)  # it would repair the damage
    old.stop()
    assert old.attracted() == {address} and kube.served(address) == "a"


@pytest.mark.parametrize("policy", ["Cluster", "Local"])
def test_the_fence_leaves_clients_of_a_pool_on_nat(kube, policy):
    node = kube.node(defaults={}).start("--pool", POOL)
    kube.service("empty", BOTH, pods="")
    address = kube.service("web", [22], externalTrafficPolicy=policy).address()
    kube.settle()

    def on_nat():
        with kube.connect(address, 22) as sock:
            ask(sock)
            return [flow["carrier"] for flow in node.daemon.live_flows()
                    if flow["client"].endswith(f":{sock.getsockname()[1]}")] == ["nat"]
    wait(on_nat, "a flow takes nat")
    rules = node.run("nft", "list table inet lb-kube-4747").stdout
    assert "chain answers" in rules and "chain own_clients" in rules
    assert not node.daemon.count_log("lease")
