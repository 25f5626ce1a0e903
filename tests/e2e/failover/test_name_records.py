# SPDX-License-Identifier: MIT
"""
Names whose DNS records change or fail: aliases, services (SRV), servers of a rule, and addresses
that do not work.
"""
import json
import shutil
import threading
import time
import urllib.request

import pytest

from lbtest import dns
from lbtest.backends import Backend
from lbtest.daemon import rule
from lbtest.extras import extra
from lbtest.net import LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.reloading import reload

LISTEN, BACK, DNS_PORT = 7250, 8250, 8600
ADDRS = [f"10.81.78.{i}" for i in range(1, 5)]
LONG = 3600  # seconds: no TTL ends during a test
SLOW = {"interval_ms": "1h", "family": "ipv4"}


def tells(conn, stop):
    """Sends its own address and port."""
    conn.sendall("{}:{}\n".format(*conn.getsockname()).encode())
    conn.recv(1)


@pytest.fixture
def backends(net):
    """Starts a backend at an address; the others refuse connections."""
    made = {}

    def start(addr, port=BACK):
        made[addr, port] = Backend(net, port, tells, addr)
        return made[addr, port]
    with dns.addresses(net, *ADDRS):
        yield start
        for backend in made.values():
            backend.close()


@pytest.fixture
def zones(net):
    """Starts name servers."""
    made = []

    def start(records, port=53):
        made.append(dns.Zone(net, records, port))
        return made[-1]
    yield start
    for zone in made:
        zone.close()


def config(resolve, backends=(f"a.test:{BACK}",), **keys):
    return {"graft": {"max_flows": 256}, "acceleration": "relay",
            "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", list(backends), resolve=resolve, **keys)]}


def ask(net):
    """Opens and closes a connection. Returns the address that served it; "": it was refused."""
    try:
        with net.connect(LB_ADDR[4], LISTEN) as conn:
            return conn.recv(64).decode().strip()
    except ConnectionError:
        return ""


def at(*addrs):
    return {f"{addr}:{BACK}" for addr in addrs}


def wait_served(net, want, seconds=5, count=12):
    """Waits until all of <count> connections are served, by the addresses <want> and no other."""
    got = set()

    def served():
        nonlocal got
        got = {ask(net) for _ in range(count)}
        return got == want
    wait_until(served, seconds, lambda: f"{want} serve; it is {got}", 0.1)


# Ways to find out that a backend has failed.
FAILS = [{"acceleration": "relay"},
         {"acceleration": "auto", "health_check": {"enabled": True, "interval_ms": 200}},
         {"acceleration": "nat"}]


# --- times ----------------------------------------------------------------------------------------


def test_an_alias_is_followed_when_its_own_time_is_over(daemon, net, folder, backends, zones):
    for addr in ADDRS[:2]:
        backends(addr)
    zone = zones({"a.test": [("CNAME", 1, "one.test")],
                  "one.test": [("A", LONG, ADDRS[0])], "two.test": [("A", LONG, ADDRS[1])]})
    d = daemon(config(SLOW), wrap=dns.wrap(folder)).start()
    wait_served(net, at(ADDRS[0]))
    zone.records["a.test"] = [("CNAME", 1, "two.test")]
    wait_served(net, at(ADDRS[1]))
    d.stop()


@pytest.mark.parametrize("keys", FAILS, ids=["clients", "checks", "nat"])
def test_a_backend_that_fails_is_looked_up_at_once(daemon, net, folder, backends, zones, keys):
    old = backends(ADDRS[0])
    backends(ADDRS[1])
    zone = zones({"a.test": [("A", LONG, ADDRS[0])]})
    d = daemon(config(SLOW, **keys), wrap=dns.wrap(folder)).start()
    wait_served(net, at(ADDRS[0]))
    assert zone.asked == 1
    old.close()
    zone.records["a.test"] = [("A", LONG, ADDRS[1])]
    if "health_check" in keys:
        # The checks find it without any client.
        wait_until(lambda: d.count_log(f"stands for {ADDRS[1]}"), 5, lambda: d.log)
    else:
        assert ask(net) == f"{ADDRS[1]}:{BACK}"
    wait_served(net, at(ADDRS[1]))
    d.stop()


def test_look_ups_of_a_dead_backend_are_a_second_apart(daemon, net, folder, backends, zones):
    zone = zones({"a.test": [("A", LONG, ADDRS[0])]})
    check = {"enabled": True, "interval_ms": 20, "timeout_ms": 10}
    d = daemon(config(SLOW, health_check=check), wrap=dns.wrap(folder)).start()
    begin, before = time.monotonic(), zone.asked
    time.sleep(4)
    assert 1 <= zone.asked - before <= time.monotonic() - begin + 1.5
    d.stop()


# --- the first address that works -----------------------------------------------------------------


@pytest.mark.parametrize("keys", FAILS, ids=["clients", "checks", "nat"])
def test_the_next_address_serves_when_the_first_is_dead(daemon, net, folder, backends, zones, keys):
    second = backends(ADDRS[1])
    zones({"a.test": [("A", LONG, addr) for addr in ADDRS[:3]]})
    d = daemon(config(SLOW, **keys), wrap=dns.wrap(folder)).start()
    if "health_check" not in keys:
        assert ask(net) == f"{ADDRS[1]}:{BACK}", d.log
    wait_served(net, at(ADDRS[1]))
    second.close()
    backends(ADDRS[0])
    # One address after the other is tried, then all of them at once.
    wait_served(net, at(ADDRS[0]), 10)
    wait_until(lambda: d.metric("l4lb_backend_addresses") == 1, 5, lambda: d.log)
    backends(ADDRS[1])
    wait_served(net, at(ADDRS[0]))
    assert d.count_log(rf"stands for .+ now, because {ADDRS[1]}:{BACK} has failed") == 1, d.log
    d.stop()


def test_an_address_that_fails_once_in_a_while_stays(daemon, net, folder, backends, zones):
    """A backend that refuses no connection, but whose clients are reset, is not given up."""
    for addr in ADDRS[:2]:
        backends(addr).serve = lambda conn, stop: conn.close()
    zones({"a.test": [("A", LONG, addr) for addr in ADDRS[:2]]})
    d = daemon(config(SLOW, acceleration="auto"), wrap=dns.wrap(folder)).start()
    for _ in range(20):
        ask(net)
    time.sleep(0.5)
    assert d.count_log("stands for") == 0, d.log
    d.stop()


# --- services -------------------------------------------------------------------------------------

SERVICE = "_web._tcp.test"


def test_a_service_tells_hosts_ports_and_weights(daemon, net, folder, backends, zones):
    for i in range(3):
        backends(ADDRS[i % 2], BACK + i)
    zone = zones({
        "one.test": [("A", LONG, ADDRS[0])], "two.test": [("A", LONG, ADDRS[1])],
        SERVICE: [("SRV", 1, (1, 30, BACK, "one.test")), ("SRV", 1, (1, 10, BACK + 1, "two.test")),
                  ("SRV", 1, (2, 10, BACK + 2, "one.test")),
                  ("SRV", 1, (1, 10, BACK, "gone.test"))]})
    # The kernel and the daemon would take turns by themselves.
    d = daemon(config(SLOW, [SERVICE], acceleration="relay"), wrap=dns.wrap(folder)).start()
    served = [ask(net) for _ in range(40)]
    assert served.count(f"{ADDRS[0]}:{BACK}") == 30, served
    assert served.count(f"{ADDRS[1]}:{BACK + 1}") == 10, served
    rows = json.loads(d.lbctl("--json", "backends").stdout)["backends"]
    assert {(r["address"], r["weight"], r["backup"]) for r in rows} == {
        (f"{ADDRS[0]}:{BACK}", 3, False), (f"{ADDRS[1]}:{BACK + 1}", 1, False),
        (f"{ADDRS[0]}:{BACK + 2}", 1, True)}
    # The record with the next priority is a backup.
    zone.records[SERVICE] = [("SRV", 1, (1, 0, BACK + 7, "one.test")),
                             ("SRV", 1, (2, 0, BACK + 2, "one.test"))]
    wait_served(net, {f"{ADDRS[0]}:{BACK + 2}"}, 10, count=1)
    # A record that is there again has the same address, and other ranks.
    zone.records[SERVICE] = [("SRV", 1, (5, 0, BACK + 2, "one.test")),
                             ("SRV", 1, (5, 0, BACK + 1, "two.test"))]
    wait_served(net, {f"{ADDRS[0]}:{BACK + 2}", f"{ADDRS[1]}:{BACK + 1}"}, 10)
    d.stop()


def test_a_service_keeps_its_servers_while_one_host_has_no_answer(daemon, net, folder, backends,
                                                                  zones):
    for addr in ADDRS[:2]:
        backends(addr)
    zone = zones({
        "one.test": [("A", 1, ADDRS[0])], "two.test": [("A", 1, ADDRS[1])],
        SERVICE: [("SRV", 1, (1, 1, BACK, "one.test")), ("SRV", 1, (1, 1, BACK, "two.test"))]})
    d = daemon(config({**SLOW, "timeout_ms": 1500}, [SERVICE]), wrap=dns.wrap(folder)).start()
    wait_served(net, at(*ADDRS[:2]))
    find = zone.answer
    zone.answer = lambda query: [] if b"\x03two" in query else find(query)
    wait_until(lambda: d.count_log(f"{SERVICE} cannot be looked up: "), 10, lambda: d.log)
    wait_served(net, at(*ADDRS[:2]))
    zone.answer = find
    wait_until(lambda: d.count_log("can be looked up again"), 8, lambda: d.log)
    d.stop()


def test_bad_answers_do_not_change_a_service(daemon, net, folder, backends, zones):
    backends(ADDRS[0])
    zone = zones({"one.test": [("A", 1, ADDRS[0])],
                  SERVICE: [("SRV", 1, (1, 1, BACK, "one.test"))]})
    d = daemon(config({**SLOW, "interval_ms": 1000, "timeout_ms": 1000}, [SERVICE]),
               wrap=dns.wrap(folder)).start()
    for kind, answer in dns.BAD.items():
        zone.answer = answer
        before = d.metric("l4lb_backend_lookup_failures_total")
        wait_until(lambda: d.metric("l4lb_backend_lookup_failures_total") > before + 1, 20, kind,
                   every=0.2)
        assert ask(net) == f"{ADDRS[0]}:{BACK}", kind
    d.stop()


def srv(priority, weight, port, host="one.test"):
    return "SRV", 1, (priority, weight, port, host)


def rows(d):
    """The backends of the daemon, by address."""
    return {r["address"]: r for r in json.loads(d.lbctl("--json", "backends").stdout)["backends"]}


@pytest.mark.parametrize("balance, keys", list(zip(["first", "source_hash", "random_two"], FAILS)),
                         ids=["clients", "checks", "nat"])
def test_priorities_serve_strictly_in_order(daemon, net, folder, backends, zones, balance, keys):
    ports = [BACK + 3, BACK + 2, BACK + 1, BACK]  # against the order of the addresses
    servers = [backends(ADDRS[0], port) for port in ports]
    zones({"one.test": [("A", LONG, ADDRS[0])],
           SERVICE: [srv(10 * i, 1, port) for i, port in enumerate(ports)][::-1]})
    with daemon(config(SLOW, [SERVICE], balance=balance, retries=0, **keys), wrap=dns.wrap(folder)):
        for port, server in zip(ports, servers):
            assert {ask(net) for _ in range(6)} == {f"{ADDRS[0]}:{port}"}
            server.close()


def test_a_record_with_weight_0_gets_very_few_clients(daemon, net, folder, backends, zones):
    for port in (BACK, BACK + 1):
        backends(ADDRS[0], port)
    zones({"one.test": [("A", LONG, ADDRS[0])], SERVICE: [srv(1, 0, BACK), srv(1, 10, BACK + 1)]})
    with daemon(config(SLOW, [SERVICE], acceleration="relay"), wrap=dns.wrap(folder)):
        assert [ask(net) for _ in range(257)].count(f"{ADDRS[0]}:{BACK}") == 1


def test_the_target_dot_ends_a_service(daemon, net, folder, backends, zones):
    backends(ADDRS[0])
    zone = zones({"one.test": [("A", LONG, ADDRS[0])], SERVICE: [srv(1, 1, BACK)]})
    with daemon(config({**SLOW, "interval_ms": 1000}, [SERVICE]), wrap=dns.wrap(folder)) as d:
        zone.records[SERVICE] = [srv(0, 0, 0, "")]
        wait_until(lambda: d.count_log("has no endpoint now"), 10, lambda: d.log)
        assert ask(net) == ""
        zone.records[SERVICE] = [srv(1, 1, BACK)]
        wait_served(net, at(ADDRS[0]), 10)


def test_each_target_uses_an_address_that_works(daemon, net, folder, backends, zones):
    backends(ADDRS[1])
    backends(ADDRS[3])
    zone = zones({"one.test": [("A", 1, a) for a in ADDRS[:2]],
                  "two.test": [("A", 1, a) for a in ADDRS[2:]],
                  SERVICE: [srv(1, 1, BACK), srv(1, 1, BACK, "two.test")]})
    with daemon(config(SLOW, [SERVICE], **FAILS[1]), wrap=dns.wrap(folder)) as d:
        wait_until(lambda: set(rows(d)) == at(ADDRS[1], ADDRS[3]), 10, lambda: d.log)
        wait_served(net, at(ADDRS[1], ADDRS[3]))
        # These addresses stay when the answers have others before them.
        zone.records["one.test"] = [("A", 1, "10.81.78.9"), ("A", 1, ADDRS[1])]
        changes, asked = d.count_log("stands for"), d.metric("l4lb_backend_lookups_total")
        wait_until(lambda: d.metric("l4lb_backend_lookups_total") > asked + 1, 10, "look-ups")
        assert d.count_log("stands for") == changes


@pytest.fixture(params=["installed", "new"])
def c_ares(request):
    """What must stand before the daemon's command, so that it uses this version of c-ares."""
    if request.param == "installed":
        return []
    return ["env", f"LD_PRELOAD={extra('c-ares') / 'lib/libcares.so.2'}",
            "ASAN_OPTIONS=verify_asan_link_order=0"]


@pytest.mark.parametrize("c_ares, namespace", [("installed", "svc"), ("new", "default")],
                         indirect=["c_ares"])
def test_names_in_a_pod(daemon, folder, zones, c_ares, namespace):
    """The name of SRV records gets search domains. Targets and services are complete names."""
    zones({"_web._tcp.corp.test": [srv(1, 1, BACK), srv(1, 1, BACK, "gone.test")],
           "one.test": [("A", LONG, ADDRS[0])], "web.shop.svc.k8s.test": [("A", LONG, ADDRS[1])],
           "one.test.corp.test": [("A", LONG, ADDRS[2])],
           "gone.test.corp.test": [("A", LONG, ADDRS[3])]})
    resolv = (f"nameserver {dns.SERVER}\noptions ndots:5\n"
              f"search {namespace}.svc.k8s.test svc.k8s.test k8s.test corp.test\n")
    names = ["_web._tcp", {"service": f"shop/web:{BACK}"}]
    with daemon(config({}, names), wrap=dns.wrap(folder, resolv) + c_ares) as d:
        assert set(rows(d)) == at(*ADDRS[:2])


def test_a_target_stays_while_the_question_for_one_family_fails(daemon, folder, zones, c_ares):
    zone = zones({"one.test": [("A", 1, ADDRS[0])], "two.test": [("A", 1, ADDRS[1])],
                  SERVICE: [srv(1, 1, BACK), srv(2, 1, BACK, "two.test")]})
    with daemon(config({"timeout_ms": 1000}, [SERVICE]), wrap=dns.wrap(folder) + c_ares) as d:
        find = zone.answer
        zone.answer = lambda q: (dns.BAD["failing"] if b"\3one\4test\0\0\1" in q else find)(q)
        wait_until(lambda: d.count_log("cannot be looked up"), 10, lambda: d.log)
        assert set(rows(d)) == at(*ADDRS[:2])


@pytest.mark.parametrize("backend, broken, kind", [
    (f"web.shop.svc.test:{BACK}", "A", "failing"), (SERVICE, "A", "silent"),
    ({"service": f"shop/web:{BACK}"}, "AAAA", "failing")], ids=["host", "srv", "kubernetes"])
def test_half_an_answer_removes_no_address(daemon, folder, zones, c_ares, backend, broken, kind):
    host, both = "web.shop.svc.test", [("A", 1, ADDRS[0]), ("AAAA", 1, "fd81:1::2")]
    zone = zones({host: both, SERVICE: [srv(1, 1, BACK, host)]})
    find, question = zone.answer, b"\4test\0\0" + (b"\1" if broken == "A" else b"\x1c")
    resolve = {"timeout_ms": 2000, "addresses": "all", "cluster_domain": "test"}
    with daemon(config(resolve, [backend]), wrap=dns.wrap(folder) + c_ares) as d:
        zone.answer = lambda q: (dns.BAD[kind] if question in q else find)(q)
        wait_until(lambda: d.metric("l4lb_backend_lookup_failures_total") > 1, 20, lambda: d.log,
                   0.2)
        assert set(rows(d)) == at(ADDRS[0], "[fd81:1::2]")
        # The answer that the family has no address does remove it.
        zone.records[host] = [record for record in both if record[0] != broken]
        zone.answer = find
        wait_until(lambda: len(rows(d)) == 1, 20, lambda: d.log, 0.2)


def test_a_new_line_in_the_hosts_file_replaces_both_families(daemon, folder, zones, c_ares):
    zones({"a.test": [("A", 1, ADDRS[0]), ("AAAA", 1, "fd81:1::2")]})
    with daemon(config({"addresses": "all"}), wrap=dns.wrap(folder) + c_ares) as d:
        (folder / "hosts").write_text(f"{ADDRS[1]} a.test\n")
        wait_until(lambda: set(rows(d)) == at(ADDRS[1]), 10, lambda: d.log, 0.2)


@pytest.mark.parametrize("kind", ["failing", "silent"])
def test_the_other_targets_follow_dns_while_one_fails(daemon, folder, zones, c_ares, kind):
    one, two, new = (srv(1, 1, BACK, f"{host}.test") for host in ("one", "two", "new"))
    zone = zones({"one.test": [("A", 1, ADDRS[0])], "two.test": [("A", 1, ADDRS[1])],
                  "new.test": [("A", 1, ADDRS[3])], SERVICE: [one, two, new]})
    find, broken = zone.answer, [b"\3new"]
    zone.answer = lambda q: (dns.BAD[kind] if q[12:16] in broken else find)(q)

    def wait_for(addrs, log):
        wait_until(lambda: set(rows(d)) == addrs and d.count_log(log), 15, lambda: d.log, 0.2)
    with daemon(config({"timeout_ms": 1000}, [SERVICE]), wrap=dns.wrap(folder) + c_ares) as d:
        wait_for(at(*ADDRS[:2]), r"only for the target new.test \(no address yet\);")
        # A target keeps its address, also when its record gets another port.
        broken[0] = b"\3one"
        zone.records["two.test"] = [("A", 1, ADDRS[2])]
        zone.records[SERVICE] = [srv(1, 1, BACK + 1), two, new]
        wait_for({f"{ADDRS[0]}:{BACK + 1}"} | at(*ADDRS[2:]), "only for the target one.test;")
        zone.records[SERVICE] = [one, two]
        wait_for(at(ADDRS[0], ADDRS[2]), "stands for")
        assert d.count_log("only for the target one.test;") == 1, d.log
        zone.records[SERVICE] = [two]
        wait_for(at(ADDRS[2]), "can be looked up again")


def test_the_best_records_of_a_large_answer_are_used(daemon, net, folder, c_ares):
    """The answer is too large for UDP, and has more records than the daemon uses."""
    if not shutil.which("dnsmasq"):
        pytest.skip("dnsmasq is not installed")
    server = net.start(LB, "dnsmasq", [
        "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
        f"--listen-address={dns.SERVER}", "--bind-interfaces", "--user=root", "--pid-file=",
        "--local=/test/", *(f"--host-record=h{i}.test,{ADDRS[0]}" for i in range(300)),
        *(f"--srv-host={SERVICE},h{i}.test,{BACK + i},{i}" for i in range(300))], folder)
    wait_until(lambda: ":53 " in run(*net.inside(LB), "ss", "-Hltn").stdout, 5, "listens")
    try:
        with daemon(config({}, [SERVICE]), wrap=dns.wrap(folder) + c_ares) as d:
            assert set(rows(d)) == {f"{ADDRS[0]}:{BACK + i}" for i in range(256)}
    finally:
        server.kill()


def test_a_service_without_servers_is_a_clear_error(daemon, net, folder, zones):
    zones({SERVICE: [("SRV", 1, (0, 0, 0, ""))]})
    d = daemon(config(SLOW, [SERVICE]), wrap=dns.wrap(folder)).spawn()
    assert d.process.wait(10) == 3
    d.forget()
    assert d.count_log(f"backend {SERVICE}: no address for this name: the service has no") == 1


# --- servers of a rule ----------------------------------------------------------------------------


def test_a_rule_may_have_name_servers_of_its_own(daemon, net, folder, backends, zones):
    for addr in ADDRS[:3]:
        backends(addr)
    zones({"a.test": [("A", LONG, ADDRS[0])]})
    own = zones({"a.test": [("A", LONG, ADDRS[1])]}, DNS_PORT)
    zones({"a.test": [("A", LONG, ADDRS[2])]}, DNS_PORT + 1)
    wrap = dns.wrap(folder)
    (folder / "hosts").write_text(f"{ADDRS[0]} a.test\n")
    server = f"{dns.SERVER}:{DNS_PORT}"
    d = daemon(config({**SLOW, "server": server}), wrap=wrap).start()
    wait_served(net, at(ADDRS[1]))
    # A reload changes the servers and looks the names up again.
    reload(d, config({**SLOW, "server": [f"{dns.SERVER}:{DNS_PORT + 1}"]}))
    wait_served(net, at(ADDRS[2]))
    reload(d, config(SLOW))
    wait_served(net, at(ADDRS[0]))
    # If the first server does not answer, the next one does.
    asked = own.asked
    reload(d, config({**SLOW, "server": [f"{dns.SERVER}:{DNS_PORT + 2}", server]}))
    wait_served(net, at(ADDRS[1]))
    assert own.asked > asked
    d.stop()


def test_a_reload_comes_between_the_records_and_their_targets(daemon, folder, zones):
    zone = zones({"one.test": [("A", 1, ADDRS[0])], SERVICE: [srv(1, 1, BACK)]}, DNS_PORT)
    resolve = {**SLOW, "timeout_ms": 20000, "server": f"{dns.SERVER}:{DNS_PORT}"}
    find, asked, reloaded = zone.answer, threading.Event(), threading.Event()

    def late(query):
        if query[12:].startswith(b"\3one"):
            return find(query)
        asked.set()
        reloaded.wait(30)
        zone.records["one.test"] = [("A", 1, ADDRS[1])]
        return find(query)
    spoil_freed = ["env", "GLIBC_TUNABLES=glibc.malloc.tcache_count=0:glibc.malloc.perturb=165"]
    with daemon(config(resolve, [SERVICE]), wrap=dns.wrap(folder) + spoil_freed) as d:
        reload(d, config(resolve, [SERVICE], retries=0))  # the first configuration is never freed
        zone.answer = late
        assert asked.wait(30)
        reload(d, config(resolve, [SERVICE], retries=1))
        reloaded.set()
        wait_until(lambda: set(rows(d)) == at(ADDRS[1]) or d.count_log("cannot be looked up"), 30,
                   lambda: d.log)
        assert not d.count_log("cannot be looked up")


def test_dnsmasq_tells_the_servers_of_a_service(daemon, net, folder, backends):
    if not shutil.which("dnsmasq"):
        pytest.skip("dnsmasq is not installed")
    count = 30  # more than fit into an answer of 512 bytes
    for i in range(count):
        backends(ADDRS[0], BACK + i)
    server = net.start(LB, "dnsmasq", [
        "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
        f"--listen-address={dns.SERVER}", "--bind-interfaces", f"--port={DNS_PORT}", "--user=root",
        "--pid-file=", f"--host-record=one.test,{ADDRS[0]}",
        *(f"--srv-host={SERVICE},one.test,{BACK + i}" for i in range(count))], folder)
    wait_until(lambda: f":{DNS_PORT} " in run(*net.inside(LB), "ss", "-Hlun").stdout, 5, "listens")
    d = daemon(config({**SLOW, "server": f"{dns.SERVER}:{DNS_PORT}"}, [SERVICE]),
               wrap=dns.wrap(folder)).start()
    wait_served(net, {f"{ADDRS[0]}:{BACK + i}" for i in range(count)}, count=count)
    server.kill()
    d.stop()


# --- Consul ---------------------------------------------------------------------------------------

CONSUL = {"interval_ms": 1000, "server": f"{dns.SERVER}:{DNS_PORT}"}


@pytest.fixture
def consul(net, folder):
    """A Consul agent. Yields a function that makes <ports> the servers of the service web."""
    program = extra("consul") / "bin/consul"
    agent = net.start(LB, "consul", [program, "agent", "-dev", "-client", dns.SERVER, "-bind",
                                     dns.SERVER, "-dns-port", DNS_PORT, "-log-level", "warn",
                                     "-hcl", "disable_update_check = true"], folder)
    known = set()

    def call(method, path, **body):
        url = f"http://{dns.SERVER}:8500/v1/{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), method=method)
        with urllib.request.urlopen(request, timeout=5) as answer:
            return answer.read()

    def leads():
        try:
            return len(net.call(LB, call, "GET", "status/leader")) > 4
        except OSError:
            return False

    def serve(ports):
        for port in known - set(ports):
            net.call(LB, call, "PUT", f"agent/service/deregister/web{port}")
        for port in set(ports) - known:
            net.call(LB, lambda: call("PUT", "agent/service/register", ID=f"web{port}", Name="web",
                                      Address=ADDRS[0], Port=port))
        known.clear()
        known.update(ports)
    wait_until(leads, 30, lambda: agent.stdout + agent.stderr, every=0.2)
    yield serve
    agent.kill()


def test_services_of_consul_are_followed(daemon, net, folder, backends, consul):
    ports = range(BACK, BACK + 8)
    for port in ports:
        backends(ADDRS[0], port)
    consul(ports)
    d = daemon(config(CONSUL, ["_web._tcp.service.consul"]), wrap=dns.wrap(folder)).start()
    wait_served(net, {f"{ADDRS[0]}:{port}" for port in ports})
    consul(ports[3:5])
    wait_served(net, {f"{ADDRS[0]}:{port}" for port in ports[3:5]})
    d.stop()
