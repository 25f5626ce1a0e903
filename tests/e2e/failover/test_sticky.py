# SPDX-License-Identifier: MIT
"""Sticky clients stay with their backend, on `relay`, `graft` and `auto` (lbtest/scene.py)."""
import ipaddress
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

from lbtest.certs import Authority
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.scene import A, B, C, PORT, PORTS, PROBE, Client, abort, play
from lbtest.table import Table

table = Table()
ONE, OTHER = PROBE[4], CLIENT_ADDR[4]
ON = {"enabled": True}
ALL = {"ipv4_prefix": 0, "ipv6_prefix": 0}
CHECK = {"interval_ms": 50, "timeout_ms": 5000 * PATIENCE, "rise": 1, "fall": 1}


def mute(s, side, packets):
    s.run("nft -f -", side, "table ip mute {\nchain in {\ntype filter hook input priority 0\n"
          f"{packets} drop\n}}\n}}\n")


def visit(s, source=None, keep=False, **how):
    client = s.connect(source, **how)
    assert client.served, client
    client.carrier = s.flow_of(client)["carrier"]
    if not keep:
        s.close(client)
    return client


def stays(s, word, source=None, keep=False, **how):
    """The client gets <word> three times, and with `auto` until the kernel has begun a flow."""
    seen = []

    def enough():
        if seen and keep:
            s.close(seen[-1])
        seen.append(visit(s, source, keep, **how))
        assert seen[-1].got == word
        return len(seen) >= 3 and (s.acceleration != "auto" or seen[-1].carrier == "nat")
    wait_until(enough, 10, "a connection on the path nat", 0.002)
    return seen[-1]


def listed(s, *options):
    return {c["client"]: c for c in s.daemon.ctl("sticky", *options)["clients"]}


def wait_eligible(s, count):
    wait_until(lambda: s.daemon.ctl("status")["rules"][0]["backends_eligible"] == count, 10,
               f"{count} backends are up")


@table.row
def reloads_and_upgrades_move_no_client(s):
    s.start(backends=[B], sticky=ON)
    stays(s, "B")
    for method in "first", "least_connections", "random_two", "source_hash":
        s.reload(backends=[{"addr": A, "weight": 200}, C, B], balance=method)
        stays(s, "B")
    s.reload(balance="first")
    held = stays(s, "A", OTHER, keep=True)
    s.reload(backends=[C, B, A])
    s.upgrade()
    stays(s, "B")
    stays(s, "A", OTHER)
    s.close(held)
    s.check_log()


@table.row
def a_client_moves_when_its_backend_is_gone_and_does_not_return(s):
    s.start(backends=[A, B, C], balance="first", sticky=ON)
    stays(s, "A")
    s.servers["A"].close()
    stays(s, "B")
    s.serve("A")
    stays(s, "B")
    s.daemon.ctl("disable", B)
    stays(s, "A")
    s.reload(backends=[C, B])
    stays(s, "C")
    s.reload(backends=[A, B, C])
    stays(s, "C")


@table.row
def a_refusal_moves_a_client_without_retries_too(s):
    s.start(backends=[A], balance="first", retries=0, sticky=ON)
    stays(s, "A")
    s.reload(backends=[B, A])
    s.servers["A"].close()
    refused = s.connect()
    assert refused.got == "reset"
    refused.reason = "connect_failed"
    stays(s, "B")


def fail_everywhere(s, count=1, **how):
    """All backends refuse <count> simultaneous connections. Open ones continue."""
    with s.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                            "tcp flags syn reject with tcp reset; }"):
        with ThreadPoolExecutor(count) as threads:
            for client in threads.map(lambda n: s.connect(**how), range(count)):
                assert client.got == "reset"
                client.reason = "connect_failed"


@table.row
def a_client_whose_attempts_all_fail_keeps_its_backend(s):
    s.start(backends=[A], balance="first", sticky=ON, timeouts={"connect_ms": 200 * PATIENCE})
    stays(s, "A")
    s.reload(backends=[B, C, A])
    fail_everywhere(s)
    stays(s, "A", keep=True)
    s.reload(affinity_retries=1)
    fail_everywhere(s, 4)
    stays(s, "A")


@table.row
def a_dead_backend_does_not_use_up_the_retries_of_its_clients_for_ever(s):
    s.start(backends=[A], balance="first", retries=1, sticky=ON,
            timeouts={"connect_ms": 200 * PATIENCE})
    stays(s, "A")
    stays(s, "A", OTHER)
    s.servers["A"].close()
    s.servers["B"].close()
    for source, keys in ((ONE, {"backends": [B, C, A]}),
                         (OTHER, {"backends": [C, A], "affinity_retries": 1})):
        s.reload(**keys)
        refused = s.connect(source)
        assert refused.got == "reset"
        refused.reason = "connect_failed"
        assert s.line_of(refused)["tries"] == "2"
        stays(s, "C", source)


@table.row
def a_client_that_leaves_before_another_backend_answers_keeps_its_own(s):
    s.start(backends=[A, B], balance="first", sticky=ON, timeouts={"connect_ms": "1min"})
    stays(s, "A", keep=True)
    s.daemon.ctl("disable", A)
    with s.net.nft(BACKEND, "chain c { type filter hook input priority 0; tcp flags syn drop; }"):
        client = s.connect(asks=False)
        wait_until(lambda: listed(s)[ONE]["backend"] == B, 5, "it tries B")
        abort(client.conn)
        client.conn.close()
        client.got, client.reason = "reset", "reset_by_client"
        s.line_of(client)
    s.daemon.ctl("enable", A)
    stays(s, "A")


@table.row
def a_client_stays_with_the_backend_that_was_its_last_resort(s):
    s.start(backends=[A, B], balance="first", sticky=ON,
            passive_health={"failures": 1, "eject_ms": 600000})
    s.servers["A"].close()
    stays(s, "B")
    wait_eligible(s, 1)
    s.serve("A")
    s.daemon.ctl("disable", B)
    assert visit(s).got == "A"
    assert listed(s)[ONE]["backend"] == A


SECOND = PORT + 1
SHARED = {"hash_by": "name", "sticky": {"table": "t"}}


def named(letters):
    return [{"addr": {"A": A, "B": B, "C": C}[letter], "name": letter} for letter in letters]


def start_two(s, first="ABC", second="CBA", **keys):
    """Two rules, each of which prefers another server."""
    s.other_rules = [{"name": "second", "listen": f"0.0.0.0:{SECOND}", "backends": named(second)}]
    s.start(backends=named(first), balance="first", **{**SHARED, **keys})


@table.row
def a_client_of_a_shared_table_moves_in_all_rules(s):
    start_two(s)
    stays(s, "A")
    stays(s, "A", port=SECOND)
    s.other_rules[0]["backends"] = named("CB")
    s.reload()
    stays(s, "A")
    stays(s, "C", port=SECOND)
    stays(s, "C")
    s.upgrade()
    stays(s, "C")
    assert [c["name"] for c in s.daemon.ctl("sticky")["clients"]] == ["C"]
    assert s.daemon.ctl("unstick", "second", "--backend", "C")["cleared"] == 1
    stays(s, "A")


@table.row
def a_client_that_fails_in_a_rule_without_its_server_keeps_that(s):
    start_two(s, first="A", second="CB", retries=1)
    stays(s, "A")
    s.reload(backends=named("BCA"))
    fail_everywhere(s, port=SECOND)
    stays(s, "A")


@table.row
def a_rule_that_joins_or_leaves_a_table_brings_its_clients(s):
    start_two(s, first="B", sticky=ON)
    held = [stays(s, "B", keep=True)]
    s.reload(backends=named("ABC"), **SHARED)
    held.append(stays(s, "B", keep=True, port=SECOND))
    s.reload(sticky=ON)
    stays(s, "B")
    s.daemon.ctl("unstick", "r")
    stays(s, "A")
    stays(s, "B", port=SECOND)
    for client in held:
        s.reload()
        s.close(client)
    s.reload(sticky={"enabled": False})
    stays(s, "C", port=SECOND)


@table.row
def a_client_with_a_connection_stays_through_a_failed_check(s):
    start_two(s, health_check=CHECK)
    held = visit(s, keep=True)
    s.reload(backends=[{**named("A")[0], "check": {"port": 9}}, *named("BC")])
    wait_eligible(s, 2)
    assert [held.got, visit(s).got, visit(s, OTHER).got] == ["A", "A", "B"]


@table.row
def a_client_leaves_a_server_that_is_down_and_refuses_without_redispatch_too(s):
    start_two(s, health_check=CHECK, redispatch=False, retries=0)
    assert visit(s, keep=True).got == "A"
    s.reload(backends=[{**named("A")[0], "check": {"port": 9}}, *named("BC")])
    wait_eligible(s, 2)
    with s.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                            f"tcp dport {PORTS['A']} tcp flags syn reject with tcp reset; }}"):
        refused = s.connect()
        assert refused.got == "reset"
        refused.reason = "connect_failed"
        assert visit(s).got == "B"


@table.row
def only_one_client_waits_for_a_host_that_is_down_and_silent(s):
    start_two(s, health_check=CHECK, timeouts={"connect_ms": 1000})
    assert [visit(s, source, keep=True).got for source in (ONE, OTHER)] == ["A", "A"]
    s.reload(backends=[{**named("A")[0], "check": {"port": 9}}, *named("BC")])
    wait_eligible(s, 2)
    with s.net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                            f"tcp dport {PORTS['A']} tcp flags syn drop; }}"):
        assert visit(s).got == "B"
    assert visit(s, OTHER).got == "B"


@table.row
def tcp_and_udp_share_a_table_by_host(s):
    hosts = ["10.81.1.3", BACKEND_ADDR[4]]
    s.run(f"ip addr add {hosts[0]}/24 dev eth0", BACKEND)
    s.other_rules = [{"name": "udp", "protocol": "udp", "backends": [f"{h}:500" for h in hosts],
                      "timeouts": {"idle_ms": 100}}]
    s.start(backends=[A, f"{hosts[0]}:{PORTS['B']}"], balance="first", sticky={"table": "t"})
    stays(s, "A")
    for source, host in (ONE, hosts[1]), (OTHER, hosts[0]):
        with (s.net.call(BACKEND, socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as server,
              s.net.call(CLIENT, socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as client):
            server.bind((host, 500))
            server.settimeout(5 * PATIENCE)
            client.bind((source, 0))
            client.sendto(b"hello", (LB_ADDR[4], PORT))
            assert server.recv(9) == b"hello"
            s.clients.append(Client(client, f"{source}:{client.getsockname()[1]}", reason="idle",
                                    up=5))
    s.check_log()
    stays(s, "B", OTHER)


@table.row
def hash_by_host_gives_one_server_also_when_one_is_out(s):
    hosts = [f"10.81.1.{n}" for n in range(3, 7)]
    sources = [f"10.81.0.{n}" for n in range(100, 116)]
    s.net.ip(BACKEND, *(f"addr add {host}/24 dev eth0" for host in hosts))
    s.net.ip(CLIENT, *(f"addr add {source}/24 dev eth0" for source in sources))
    s.other_rules = [{"name": "second", "listen": f"0.0.0.0:{SECOND}",
                      "backends": [f"{host}:{PORTS['B']}" for host in reversed(hosts)]}]
    s.start(backends=[f"{host}:{PORTS['A']}" for host in hosts], balance="source_hash",
            hash_by="host")

    def servers(port):
        clients = [visit(s, source, keep=True, port=port) for source in sources]
        return [s.visits[client.token].conn.getsockname()[0] for client in clients]
    before = servers(PORT)
    assert servers(SECOND) == before and len(set(before)) > 1
    for letter in "AB":
        s.daemon.ctl("disable", f"{before[0].removeprefix('::ffff:')}:{PORTS[letter]}")
    assert servers(PORT) == servers(SECOND) != before


@table.row
def with_prefix_0_there_is_no_failback(s):
    s.start(backends=[A, {"addr": B, "backup": True}, {"addr": C, "backup": True}],
            listen=[f"0.0.0.0:{PORT}", f"[::]:{PORT}"], backups="first", sticky=ALL,
            health_check=CHECK, on_down="reset")
    s.servers["A"].close()
    wait_eligible(s, 2)
    stays(s, "B", keep=True)
    s.serve("A")
    wait_eligible(s, 3)
    stays(s, "B", OTHER)
    assert visit(s, PROBE[6], to=LB_ADDR[6]).got == "B"
    assert list(listed(s)) == ["all"]
    assert s.daemon.ctl("unstick", "r")["cleared"] == 1
    stays(s, "A")


@table.row
def with_prefix_0_there_is_no_failback_after_a_failover_without_clients(s):
    s.start(backends=[A, B], balance="first", sticky=ALL, health_check=CHECK)
    stays(s, "A")
    for failed, successor in "AB", "BA":
        s.servers[failed].close()
        wait_eligible(s, 1)
        s.serve(failed)
        wait_eligible(s, 2)
        stays(s, successor)


@table.row
def reset_backups_brings_clients_back(s):
    s.start(backends=[A, {"addr": B, "backup": True}], sticky=ON, on_up="reset_backups")
    s.daemon.ctl("disable", A)
    client = stays(s, "B", keep=True)
    s.check_log()  # the earlier connections are over
    s.daemon.ctl("enable", A)
    s.ends(client, "reset", "primary_up")
    stays(s, "A")


@table.row
def a_client_waits_for_its_full_backend(s):
    s.start(backends=[{"addr": A, "max_connections": 1}, B], balance="first", sticky=ON,
            queue={"max": 5})
    first = visit(s, keep=True)
    waiting = s.connect(asks=False)
    wait_until(lambda: s.daemon.metric("l4lb_queue_length") == 1, 5, "it waits")
    assert visit(s, OTHER).got == "B"
    s.close(first)
    waiting.ask()
    assert (first.got, waiting.got) == ("A", "A")


@table.row
def a_drain_keeps_its_clients_until_the_deadline(s):
    s.start(backends=[A, B], balance="first", sticky=ON)
    stays(s, "A")
    s.daemon.ctl("drain", A)
    assert (visit(s).got, visit(s, OTHER).got) == ("A", "B")
    wait_until(lambda: "sticky clients" in s.daemon.lbctl("backends").stdout, 5, "it is not done")
    s.check_log()  # a connection that closes while it is being grafted ends a moment later
    s.daemon.ctl("drain", A, "--deadline", "50ms")
    wait_until(lambda: ONE not in listed(s), 5, "the deadline")
    stays(s, "B")


@table.row
def ipv6_clients_are_networks(s):
    s.family = 6
    s.start(backends=[f"[{BACKEND_ADDR[6]}]:{port}" for port in PORTS.values()], sticky=ON)
    word = visit(s).got
    stays(s, word, CLIENT_ADDR[6])
    assert list(listed(s, "--client", PROBE[6])) == ["fd81::/64"]
    s.reload(sticky={"ipv6_prefix": 128})
    assert not listed(s)
    stays(s, visit(s).got)
    assert list(listed(s)) == [PROBE[6]]


@table.row
def an_ipv6_client_returns_to_its_backend(s):
    s.family = 6
    a, b, c = (f"[{BACKEND_ADDR[6]}]:{port}" for port in PORTS.values())
    s.start(backends=[a], balance="first", sticky=ON)
    stays(s, "A")
    s.reload(backends=[b, c, a])
    for redispatch in True, False:
        s.reload(redispatch=redispatch, timeouts={"connect_ms": 200 * PATIENCE})
        fail_everywhere(s)
        stays(s, "A", CLIENT_ADDR[6])


test_sticky = table.test()


def on_auto(row):
    def test(ready_to_test, folder):
        play(row, folder, "auto")
    return test


@on_auto
def test_the_time_counts_from_the_end_of_the_last_connection_in_the_kernel(s):
    s.start(backends=[A, B], balance="first", sticky={"ttl_ms": 4000 * PATIENCE})
    held = stays(s, "A", keep=True)
    s.reload(backends=[B, A])
    assert visit(s, OTHER).got == "B"
    wait_until(lambda: OTHER not in listed(s), 10, "the idle client expires", 0.1)
    assert listed(s)[ONE]["flows"] == 1
    s.reload(sticky={"ttl_ms": 200})
    assert visit(s).got == "A"
    s.close(held)
    wait_until(lambda: not s.daemon.metric("l4lb_sticky_clients"), 10, "the client expires")
    assert visit(s).got == "B"


@on_auto
def test_simultaneous_first_connections_agree(s):
    s.start(backends=[A, B, C], sticky=ON)
    for _ in range(10):
        with ThreadPoolExecutor(8) as threads:
            clients = list(threads.map(lambda n: s.connect(asks=False), range(8)))
        for client in clients:
            client.ask()
            client.carrier = s.flow_of(client)["carrier"]
        assert len({c.got for c in clients}) == 1
        for client in clients:
            s.close(client)
        assert s.daemon.ctl("unstick", "--client", ONE)["cleared"] == 1
    assert len({c.got for c in s.clients}) == 3


def behind_proxy(s, address):
    header = f"PROXY TCP4 {address} {LB_ADDR[4]} 1234 {PORT}\r\n".encode()
    client = s.connect(says=header)
    client.address = f"{address}:1234"
    s.close(client)
    return client.got


@on_auto
def test_a_full_table_drops_the_oldest_client_and_survives_an_upgrade(s):
    s.start(backends=[{"addr": A, "name": "a"}, B, C], accept_proxy_protocol=[ONE],
            sticky={"max_clients": 30})
    addresses = [str(ipaddress.ip_address("192.0.2.1") + n) for n in range(32)]
    got = {address: behind_proxy(s, address) for address in addresses}
    assert s.daemon.metric("l4lb_sticky_overflows_total", rule="r") == 2
    s.check_log()
    s.upgrade()
    assert sorted(listed(s)) == sorted(addresses[2:])
    assert all(behind_proxy(s, address) == got[address] for address in addresses[:1:-1])
    text = s.daemon.lbctl("sticky", "r", "--backend", "a", "--limit", "3").stdout
    assert "30/30" in text and text.count(f"a ({A})") == 3 and "3 of 10 clients" in text, text
    assert s.daemon.ctl("unstick", "--backend", "a")["cleared"] == 10
    assert s.daemon.metric("l4lb_sticky_clients", rule="r") == 20
    for words in ["unstick"], ["sticky", "nothing"], ["unstick", "--backend", "nothing"]:
        assert not s.daemon.ctl(*words, code=1)["ok"]
    s.check_log()


@on_auto
def test_handshakes_that_are_not_completed_leave_no_trace(s):
    s.start(backends=[A, B], sticky={"max_clients": 1})
    stays(s, visit(s).got)
    mute(s, CLIENT, f"ip daddr {OTHER}")
    assert s.connect(OTHER, seconds=0.2).got == "silence"
    assert list(listed(s)) == [ONE]


@on_auto
def test_a_reload_turns_it_on_and_off(s):
    s.start(backends=[A, B])
    s.reload(sticky=ON)
    held = stays(s, visit(s).got, keep=True)
    s.reload(sticky={"enabled": False})
    assert {visit(s).got for _ in range(4)} == {"A", "B"}
    s.close(held)


@on_auto
def test_open_connections_bring_their_clients_back_after_a_crash(s):
    s.start(backends=[A, B], balance="first", sticky=ON)
    stays(s, "A", keep=True)
    s.reload(backends=[B, A])
    s.crash()
    s.start_again()
    stays(s, "A")


@on_auto
def test_a_client_leaves_a_backend_that_stops_answering(s):
    s.start(backends=[A, B], balance="first", sticky=ON, timeouts={"connect_ms": 300 * PATIENCE})
    stays(s, "A")
    mute(s, BACKEND, f"tcp dport {PORTS['A']}")
    assert visit(s).got == "B"
    s.run("nft delete table ip mute", BACKEND)
    stays(s, "B")


@on_auto
def test_each_sni_route_has_a_table_of_its_own(s):
    def ask(name):
        client = s.connect(tls=lambda conn: unverified.wrap_socket(conn, server_hostname=name))
        client.opaque = True
        s.close(client)
        return client.got
    own = Authority(s.folder).issue("app.example")
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    for server in s.servers.values():
        server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(own.cert, own.key)
    s.start(backends=[A], sticky=ON, balance="first",
            sni=[{"names": ["app.example"], "backends": [B]}])
    assert (ask("app.example"), ask("other.example")) == ("B", "A")
    s.reload(backends=[B, A], sni=[{"names": ["app.example"], "backends": [A, B]}])
    s.upgrade()
    assert (ask("app.example"), ask("other.example")) == ("B", "A")
    assert s.daemon.ctl("unstick", "r/app.example")["cleared"] == 1
    assert (ask("app.example"), ask("other.example")) == ("A", "A")
    s.check_log()
