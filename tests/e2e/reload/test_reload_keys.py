# SPDX-License-Identifier: MIT
"""
A reload changes every key of a rule while clients come and go: no reload is refused, and no
connection is. The keys are those of docs/lb.schema.json, so a new key is tested as soon as it is
there. With `-s` the result is printed as a table.
"""
import copy
import itertools
import socket
import ssl
import threading

import pytest

from lbtest import keys, tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import PATIENCE
from lbtest.reloading import reload

LISTEN, BACK = 7380, 8380
NAME, OTHER = "app.example", "other.example"
PROXY = b"PROXY TCP4 192.0.2.9 192.0.2.1 1000 80\r\n"


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


def backend(number):
    return f"{BACKEND_ADDR[4]}:{BACK + number}"


# --- a client and a server that speak what the rule asks for --------------------------------------


def any_echo(pair):
    """A kind of backend: echoes behind a PROXY header and TLS, if the load balancer sends them."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)

    def skip_header(conn):
        got = conn.recv(16, socket.MSG_PEEK)
        if got.startswith(b"PROXY"):
            while conn.recv(1) != b"\n":
                pass
        elif got.startswith(b"\r\n\r\n\0\r\nQUIT\n"):
            head = conn.recv(16, socket.MSG_WAITALL)
            conn.recv(int.from_bytes(head[14:], "big"), socket.MSG_WAITALL)
        return conn.recv(1, socket.MSG_PEEK)

    def one(conn, stop):
        if skip_header(conn) == b"\x16":
            with context.wrap_socket(conn, server_side=True) as encrypted:
                tls.echo(encrypted, stop)
        else:
            tls.echo(conn, stop)
    return one


class Clients:
    """Clients of the rule <rule>, which the test replaces before a reload changes it."""

    def __init__(self, net, client_pair):
        self.net, self.rule = net, None
        self.context = tls.cheap(tls.client_context(cert=client_pair, verify=False))
        self.numbers = itertools.count()

    def speech(self, of=None):
        """How clients begin: (with a PROXY header?, with TLS?)."""
        of = of or self.rule
        return (bool(of.get("accept_proxy_protocol")),
                bool(of.get("tls", {}).get("enabled") or of.get("sni")))

    def connect(self):
        header, encrypted = self.speech()
        port = int(self.rule["listen"].rsplit(":", 1)[1])
        at = (LB_ADDR[4], port)
        said = PROXY if header else b""
        if encrypted:
            c = tls.connect(self.net, at, self.context, NAME, says=said, seconds=10)
        else:
            c = self.net.call(CLIENT, lambda: socket.create_connection(at, 10 * PATIENCE))
            c.sendall(said)
        self.exchange(c)
        return c

    def exchange(self, c):
        """Fails unless the connection carries a message there and back."""
        text = b"message %d." % next(self.numbers)
        c.sendall(text)
        got = b""
        while len(got) < len(text):
            more = c.recv(4096)
            assert more, "the connection was cut"
            got += more
        assert got == text


class Load(threading.Thread):
    """A client that connects again and again, except in a `with` block."""

    def __init__(self, clients):
        super().__init__(daemon=True)
        self.clients, self.ended, self.served, self.error = clients, threading.Event(), 0, None
        self.turn = threading.Lock()
        self.start()

    def run(self):
        while not self.ended.wait(0.002):
            with self.turn:
                try:
                    self.clients.connect().close()
                    self.served += 1
                except BaseException as error:  # checked in the test's thread
                    self.error = error
                    return

    def check(self):
        assert self.error is None, repr(self.error)


# --- values ---------------------------------------------------------------------------------------


class Values:
    """The value that each key gets, where any value of its type would not do."""

    def __init__(self, ca, folder):
        own, client = ca.issue(NAME, OTHER), ca.issue("client", usage="clientAuth")
        self.own, self.client = own, client
        both, lists = folder / "both.pem", folder / "list.txt"
        both.write_bytes(own.cert.read_bytes() + own.key.read_bytes())
        own_client = folder / "client.pem"
        own_client.write_bytes(client.cert.read_bytes() + client.key.read_bytes())
        lists.write_text("192.0.2.0/24\n0.0.0.0/1\n")
        trusted = folder / "trusted.pem"
        trusted.write_bytes(ca.cert.read_bytes())
        denied = folder / "denied.txt"
        denied.write_text("192.0.2.77\n")
        crl = str(ca.crl())
        self.values = {
            "name": "renamed", "listen": f"{LB_ADDR[4]}:{LISTEN + 1}", "listen_via.port": 4747,
            "backends[].addr": backend(2), "sni[].backends[].addr": backend(2),
            "backends[].service": "shop/api:80", "sni[].backends[].service": "shop/api:80",
            "backends[].name": "other", "sni[].backends[].name": "other",
            "backends[].tls_name": NAME, "sni[].backends[].tls_name": NAME,
            "backends[].source": "10.81.1.1", "sni[].backends[].source": "10.81.1.1",
            "source": ["10.81.1.1"], "sticky.table": "shared", "shared_limits[].name": "other",
            "resolve.cluster_domain": "cluster.test", "resolve.server": "127.0.0.1:5353",
            "accept_proxy_protocol": [CLIENT_ADDR[4]],
            "tls.cert": str(both), "tls.key": str(both), "tls.ocsp": str(ca.ocsp(own)),
            "tls.certificates[].cert": str(both), "tls.certificates[].key": str(both),
            "tls.certificates[].ocsp": str(ca.ocsp(own)),
            "tls.ciphers": "ECDHE+AESGCM", "tls.groups": "P-256", "tls.alpn": ["h2", "http/1.1"],
            "tls.certificates[].names": [OTHER], "tls.dhparam": "auto",
            "tls.session_lifetime_ms": 600000, "timeouts.drain_idle_ms": "never",
            **{f"{block}.{end}_version": version for block in ("tls", "backend_tls")
               for end, version in (("min", "1.3"), ("max", "1.2"))},
            "backend_tls.ciphers": "ECDHE+AESGCM", "backend_tls.groups": "P-256",
            "backend_tls.alpn": ["h2"],
            "tls.client_ca": str(ca.cert), "tls.client_crl": crl,
            "backend_tls.ca": str(trusted), "backend_tls.crl": crl, "backend_tls.name": OTHER,
            "backend_tls.client_cert": str(own_client), "backend_tls.client_key": str(client.key),
            "sni[].name": "renamed", "sni[].names": ["*.example"], "sni[].alpn": ["h2"],
            **{f"routes[].{place}{name}": value for place in ("", "match[].") for name, value in {
                "names": [NAME], "alpn": ["h2"], "clients": ["203.0.113.0/24"], "sends": ["other"],
                "first_bytes": ["SSH-"], "first_bytes_hex": ["38"]}.items()},
            "health_check.protocol": "dns", "health_check.dns_name": NAME,
            "health_check.expect_rcode": ["refused"],
            "health_check.path": "/other", "health_check.host": NAME,
            "health_check.port": BACK + 1, "health_check.expect_status": [404],
            "health_check.pause_status": [404],
            "health_check.send": "PING", "health_check.send_hex": "16 03",
            "health_check.expect": "PONG", "health_check.expect_hex": "15",
            "health_check.user": "watcher", "health_check.database": "watched",
            "health_check.query": "SELECT 1", "health_check.method": "OPTIONS",
            "health_check.headers": ["X: y"], "health_check.body": "{}",
            "health_check.password": "secret", "health_check.password_file": str(denied),
            **{f"health_check.{step}expect_{what}": "up" for step in ("", "steps[].")
               for what in ("contains", "lacks", "pattern")},
            "health_check.steps[].send": "PING", "health_check.steps[].send_hex": "16 03",
            "health_check.steps[].expect": "PONG", "health_check.steps[].expect_hex": "15",
            "allow_list": ["10.0.0.0/8"], "deny_list": ["192.0.2.77"],
            "allow_list_file": str(lists), "deny_list_file": str(denied),
            # At a lower rate, this test would have to wait.
            "rate_limit.ipv6_prefix": 56,
        }
        # What a block needs before its keys can be changed: its schema says what is required.
        self.blocks = {
            "tls": {"enabled": True, **own.config(), "certificates": [own.config()]},
            "backend_tls": {"enabled": True, "ca": str(ca.cert), "name": NAME,
                            "groups": "X25519:P-256"},
            "sni": [{"names": [NAME], "backends": [backend(0), {"addr": backend(1)}]}],
            "routes": [{"name": "far", "clients": ["192.0.2.0/24"], "match": [{"sends": "tls"}],
                        "backends": [backend(0)]}],
            "rate_limit": {"enabled": True, "connections_per_second": 1000000},
            "bandwidth_limit": {"enabled": True, "client": {"upload_per_sec": 1000000000}},
            # No check may fail often enough to take a backend out of service.
            "health_check": {"enabled": True, "interval_ms": 3600000, "timeout_ms": 2000,
                             "fall": 99},
            "passive_health": {"enabled": True},
            "sticky": {"enabled": True}, "listen_via": {"port": 4746},
            "shared_limits": [{"name": "all", "max_connections": 1000}],
        }
        # Nobody answers for the names of services.
        unresolved = {"resolve.required": False, "resolve.timeout_ms": 100,
                      "resolve.server": "127.0.0.1:5353"}
        # Keys that need others; None: those they replace.
        self.beside = {
            **{f"health_check.steps[].{name}": {"health_check.steps": [{"expect_contains": "a"}]}
               for name in ("send", "send_hex", "expect", "expect_hex", "expect_contains",
                            "expect_lacks", "expect_pattern")},
            "backends[].service": {"backends[].service": "shop/web:80", "backends[].addr": None,
                                   **unresolved},
            "sni[].backends[].service": {"sni[].backends[].service": "shop/web:80",
                                         "sni[].backends[].addr": None, **unresolved},
            **{f"health_check.{name}": {"health_check.protocol": "dns"}
               for name in ("dns_name", "dns_type", "expect_rcode")},
            "health_check.allow_silence": {"health_check.protocol": "udp",
                                           "health_check.send": "PING",
                                           "health_check.expect": "PONG"},
            "sticky.table": {"hash_by": "name", "backends": [
                {"addr": backend(n), "name": f"s{n}"} for n in range(2)]},
            "sni[].refuse": {"sni": [{"names": [OTHER], "backends": []}]},
            "tls.client_crl": {"tls.client_ca": str(ca.cert)},
            "tls.client_auth": {"tls.client_ca": str(ca.cert)},
            "backend_tls.client_cert": {"backend_tls.client_key": str(client.key),
                                        "backend_tls.client_cert": str(client.cert)},
            "backend_tls.client_key": {"backend_tls.client_cert": str(own_client)},
            "rate_limit.requests_per_second": {"rate_limit.requests_per_second": 1000000,
                                               "rate_limit.connections_per_second": None},
        }
        for place in ("health_check", "backends[].check", "sni[].backends[].check"):
            self.add_check(place)

    def add_check(self, place):
        """The keys that say where a check connects. Its TLS has the keys of `backend_tls`."""
        self.values[f"{place}.address"] = "127.0.0.1"
        self.values[f"{place}.tls_name"] = OTHER
        for name in ("enabled", "ignore_verify", "ca", "crl", "name", "client_cert", "client_key",
                     "ktls", "verify_name", "send_name", "verify_depth", "min_version",
                     "max_version", "ciphers", "groups", "alpn", "resume"):
            own, model = f"{place}.tls_settings", f"backend_tls.{name}"
            if model in self.values:
                self.values[f"{own}.{name}"] = self.values[model]
            self.beside[f"{own}.{name}"] = {
                own: self.blocks["backend_tls"],
                **{k.replace("backend_tls", own): v for k, v in self.beside.get(model, {}).items()}}

    def base_of(self, key, plain):
        """The rule <plain> with all that <key> needs."""
        base = copy.deepcopy(plain)
        if key.block in self.blocks:
            base[key.block] = self.blocks[key.block]
        for path, value in self.beside.get(key.path, {}).items():
            base = keys.Key(path, {}).set(base, value)
        return key.set(base, False) if key.path.endswith(".enabled") else base

    def of(self, key, now):
        return self.values[key.path] if key.path in self.values else key.other(now)


# --- the test -------------------------------------------------------------------------------------


class Walk:
    """Changes one key after the other, and notes the results."""

    def __init__(self, daemon, clients, values, top):
        self.daemon, self.clients, self.values, self.top = daemon, clients, values, top
        self.load = Load(clients)
        self.lasting = [clients.connect() for _ in range(3)]
        self.rows = []

    def change(self, new):
        """
        Brings the rule <new> into force while clients connect. They pause while it changes what
        they have to say first. Returns what the daemon has logged.
        """
        pause = self.clients.speech() != self.clients.speech(new) or \
            self.clients.rule["listen"] != new["listen"]
        if pause:
            self.load.turn.acquire()
        try:
            log = reload(self.daemon, {**self.top, "rules": [new]})
            self.clients.rule = new
        finally:
            if pause:
                self.load.turn.release()
        self.clients.connect().close()
        for c in self.lasting:
            self.clients.exchange(c)
        self.load.check()
        return log

    def try_key(self, key, base):
        """Gives <key> another value, and then its old one, with a connection from before each."""
        if base != self.clients.rule:
            self.change(base)
        now = key.get(base)
        value = self.values.of(key, now)
        assert value is not None, f"{key.path}: it needs a value in Values, for this test"
        mine = self.clients.connect()
        log = self.change(key.set(base, value))
        assert " 0 changes, 0 rules added" not in log, f"{key.path} = {value} changed nothing"
        self.clients.exchange(mine)
        with self.clients.connect() as another:
            self.change(base)
            self.clients.exchange(another)
        self.clients.exchange(mine)
        mine.close()
        self.rows.append((key.path, str(now), str(value)))

    def end(self):
        self.load.ended.set()
        self.load.join()
        self.load.check()
        for c in self.lasting:
            self.clients.exchange(c)
            c.close()


def test_every_key_of_a_rule_changes_while_clients_come_and_go(daemon, net, folder, ca):
    values = Values(ca, folder)
    servers = [Backend(net, BACK + i, any_echo(values.own)) for i in range(3)]
    secret = folder / "cluster.key"
    secret.write_text("00" * 32 + "\n")
    secret.chmod(0o600)
    top = {"graft": {"max_flows": 1024}, "workers": 2,
           "cluster": {"enabled": True, "name": "a", "bind_addr": "127.0.0.1:7946",
                       "key_file": str(secret)}}
    plain = rule("r", f"{LB_ADDR[4]}:{LISTEN}", [backend(0), {"addr": backend(1)}],
                 timeouts={"drain_ms": 3600000})
    clients = Clients(net, values.client)
    clients.rule = copy.deepcopy(plain)
    with daemon({**top, "rules": [plain]}) as d:
        walk = Walk(d, clients, values, top)
        for key in keys.of_rules():
            # test_udp_service.py changes these two, which need datagrams.
            if not key.has_one_value() and key.block not in ("protocol", "udp"):
                walk.try_key(key, values.base_of(key, plain))
        walk.end()
        served = walk.load.served
        assert d.metric("l4lb_reloads_total", result="refused") == 0
        assert served > len(walk.rows)
        print(f"\n{served} connections, {len(walk.rows)} keys; none refused, none cut\n")
        print("| key | from | to |\n|---|---|---|")
        for path, now, value in walk.rows:
            print(f"| `{path}` | {now} | {value} |")
    for server in servers:
        server.close()
