# SPDX-License-Identifier: MIT
"""
Routes by first bytes and by the client's address, and routes in rules that terminate TLS: each
client reaches the right backend with all its bytes, and none gets around a route's `client_ca`.
"""
import ctypes
import shutil
import socket
import ssl
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from lbtest import dns, hello, lane as lanes, takeover, tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.reloading import reload
from lbtest.talk import Talk, assert_receives
from lbtest.tls_rule import ca, expect, ping  # a fixture, too

LISTEN, BACK = 6940, 7940
AT = (LB_ADDR[4], LISTEN)
# The backends, by the letter with which they greet. T and U speak TLS.
PLAIN, ALL = "ABCD", "ABCDTU"
OFF = {"enabled": False}
HELLO = hello.records(hello.message("a.example"))
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


def addr(letter):
    return f"{BACKEND_ADDR[4]}:{BACK + ALL.index(letter)}"


def to(letter, **keys):
    return {"name": letter, "backends": [addr(letter)], **keys}


def config(default="D", acceleration="relay", **keys):
    return {"workers": 2, "graft": {"max_flows": 64}, "acceleration": acceleration, "rules": [
        rule("r", f"{LB_ADDR[4]}:{LISTEN}", [addr(default)] if default else [], **keys)]}


@pytest.fixture(scope="module")
def pair(ca):
    return ca.issue("*.app.example", "a.example", "b.example", "c.example")


@pytest.fixture
def backends(net, pair):
    def greets(letter):
        def serve(conn, stop):
            conn.sendall(letter.encode())
            tls.echo(conn, stop)
        return serve if letter in PLAIN else tls.serving(pair, serve)

    made = [Backend(net, BACK + i, greets(letter)) for i, letter in enumerate(ALL)]
    yield
    for b in made:
        b.close()


def open_plain(net):
    c = net.call(CLIENT, lambda: socket.create_connection(AT, 5 * PATIENCE))
    c.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return c


def greeting(c, said=b""):
    """The letter of the client's backend, which must have got <said>. "-": it was refused."""
    try:
        letter = c.recv(1).decode()
    except (ConnectionError, ssl.SSLError):
        return "-"
    if letter:
        expect(c, said)
    return letter or "-"


def say(c, data, bytewise):
    """Sends <data>. Single bytes get some time to arrive alone."""
    for piece in [data[i:i + 1] for i in range(len(data))] if bytewise else [data]:
        c.sendall(piece)
        time.sleep(0.001 if bytewise else 0)


def where(net, data=b"", bytewise=False, closes=False, header=b""):
    with open_plain(net) as c:
        c.sendall(header)
        say(c, data, bytewise)
        if closes:
            c.shutdown(socket.SHUT_WR)
        letter = greeting(c, data)
        if letter != "-" and not closes:
            ping(c)
        return letter


def where_tls(net, context, name, data=b"", bytewise=False):
    try:
        c = tls.connect(net, AT, context, name)
    except (ConnectionError, ssl.SSLError):
        return "-"
    with c:
        say(c, data, bytewise)
        return greeting(c, data)


# --- first bytes and addresses --------------------------------------------------------------------

BY_BYTES = [
    to("A", match=[{"first_bytes": ["SSH-"]}, {"sends": "nothing"}]),
    to("B", first_bytes_hex=["38"], first_bytes_at=2),
    {"name": "no", "first_bytes": ["DELETE "], "refuse": True},
    to("C", sends="other"),
]


def test_first_bytes_select_the_route_however_they_arrive(net, daemon, backends):
    said = {b"SSH-2.0-x\r\n": "A", b"\0\x0e\x38" + bytes(13): "B", b"SSL-": "C",
            b"GET / HTTP/1.1\r\n": "C", b"\x16\x04\x01": "C", HELLO: "D", b"DELETE ": "-"}
    with daemon(config(routes=BY_BYTES, timeouts={"handshake_ms": 60000})) as d:
        for bytewise in (False, True):
            assert {data: where(net, data, bytewise) for data in said} == said
        assert where(net, b"SSH-" + bytes(50000)) == "A"
        # The end of the client's data ends the wait.
        assert [where(net, data, closes=True) for data in (b"", b"SS", HELLO[:50])] == list("ACC")
        flows = d.wait_flows(18)
        assert [f["reason"] for f in flows if f["reason"] != "done"] == ["acl_denied"] * 2
        assert {f["rule"] for f in flows} == {"r", "r/A", "r/B", "r/C", "r/no"}


def test_a_silent_client_is_routed_after_inspect_ms(net, daemon, backends):
    timeouts = {"inspect_ms": 100, "handshake_ms": 60000}
    with daemon(config(routes=BY_BYTES, timeouts=timeouts)) as d:
        began = time.monotonic()
        assert where(net) == "A"
        assert time.monotonic() - began >= 0.09
        reload(d, config(routes=[to("A", first_bytes=["SSH-"])], timeouts=timeouts))
        assert [where(net), where(net, b"SS")] == ["D", "D"]


def test_routes_by_address_do_not_wait_and_read_the_proxy_header(net, daemon, backends):
    def behind(source, data=b""):
        family, local = ("TCP6", "2001:db8::9") if ":" in source else ("TCP4", "198.51.100.5")
        return where(net, data, header=f"PROXY {family} {source} {local} 5555 443\r\n".encode())

    routes = [to("A", clients=["192.0.2.0/24", "2001:db8:1::/48"]),
              to("B", clients=["203.0.113.0/24"], first_bytes=["x"]),
              to("C", clients=[CLIENT_ADDR[4]])]
    keys = {"routes": routes, "timeouts": {"handshake_ms": 60000}}
    with daemon(config(**keys)) as d:
        assert where(net) == "C"
        reload(d, config(accept_proxy_protocol=[CLIENT_ADDR[4]], **keys))
        assert [behind(a) for a in ("192.0.2.7", "2001:db8:1::7", "2001:db8:2::7")] == list("AAD")
        assert [behind("203.0.113.1", data) for data in (b"x", b"y")] == ["B", "D"]

        def explained(client):
            found, = d.ctl("explain", client)["rules"]
            return [r["route"] for r in found["routes"]], found["destination"] is not None
        assert explained("192.0.2.7") == (["r/A"], False)
        assert explained("203.0.113.1") == (["r/B"], True)
        assert "For the first bytes 78: " in d.lbctl("explain", "203.0.113.1").stdout


def test_a_reload_reorders_and_removes_routes_under_a_waiting_client(net, daemon, backends):
    short, long = to("A", first_bytes=["ab"]), to("B", first_bytes=["abc"])
    with daemon(config(routes=[long, short])) as d, open_plain(net) as first, \
            open_plain(net) as second:
        for c in (first, second):
            c.sendall(b"a")
        wait_until(lambda: d.metric("l4lb_active_connections", rule="r") == 2, 5, "both wait")
        reload(d, config(routes=[short, long]))
        assert "routes: the routes have another order" in d.log
        assert "no client gets this route: the earlier route A takes them all" in d.log
        first.sendall(b"bc")
        assert greeting(first, b"abc") == "A"
        reload(d, config())
        second.sendall(b"bc")
        assert greeting(second, b"abc") == "D"
        ping(first)


# --- termination ----------------------------------------------------------------------------------


@pytest.mark.parametrize("key", ["sni", "routes"])
def test_a_rule_that_terminates_routes_by_name_and_agreed_protocol(net, daemon, backends, ca, key):
    own = ca.issue("a.example", "b.example", "c.example", "d.example")
    routes = [to("A", names=["a.example"], alpn=["http/1.1"]),
              to("B", names=["a.example"]),
              to("T", names=["b.example"], tls=OFF),
              to("U", names=["c.example"], backend_tls={"ca": str(ca.cert), "name": "c.example"})]
    with daemon(config(tls={**own.config(), "alpn": ["h2", "http/1.1"]}, **{key: routes})) as d:
        def goes(name, *alpn):
            return where_tls(net, tls.client_context(ca.cert, alpn=alpn), name, b"hi")

        assert goes("a.example", "http/1.1") == "A"
        assert goes("a.example", "http/1.1", "h2") == "B"
        assert [goes(f"{site}.example") for site in "abcd"] == list("BTUD")
        flows = {f["rule"]: f for f in d.wait_flows(6)}
        assert [flows[r]["sni"] for r in ("r/A", "r/T", "r")] == [f"{s}.example" for s in "abd"]
        assert {r for r in flows if "tls_version" not in flows[r]} == {"r/T"}


def test_backends_of_a_terminating_route_learn_the_name_from_the_proxy_header(net, daemon, backends,
                                                                              ca, pair):
    routes = [to("A", names=["a.example"], tls=pair.config(), proxy_protocol="v2")]
    with daemon(config("T", routes=routes)):
        context = tls.client_context(ca.cert)
        with tls.connect(net, AT, context, "a.example") as c, c.makefile("rb") as got:
            assert got.read(1) == b"A"
            assert b"\x02\x00\x09a.example" in got.read(struct.unpack("!14xH", got.read(16))[0])
        assert where_tls(net, context, "b.example") == "T"


@pytest.mark.parametrize("version", VERSIONS, ids=lambda v: v.name)
@pytest.mark.whole
def test_no_resumed_session_gets_around_a_client_ca(net, daemon, backends, ca, pair, version):
    routes = [to("A", names=["a.example"], tls={"client_ca": str(ca.cert)}),
              to("B", names=["b.example"])]
    anybody = tls.client_context(version=version, verify=False)
    member = tls.client_context(version=version, verify=False,
                                cert=ca.issue("member", usage="clientAuth"))

    def visit(context, name, session=None):
        try:
            with tls.connect(net, AT, context, name, session=session) as c:
                return greeting(c), c.session_reused, c.session
        except (ConnectionError, ssl.SSLError):
            return "-", False, None

    with daemon(config(tls=pair.config(), sni=routes)):
        session = visit(anybody, "b.example")[2]
        assert visit(anybody, "b.example", session)[:2] == ("B", True)
        assert visit(anybody, "c.example", session)[:2] == ("D", False)
        assert [visit(anybody, "a.example", s)[0] for s in (None, session)] == ["-", "-"]
        assert visit(member, "a.example", visit(member, "a.example")[2])[:2] == ("A", True)


def test_a_routes_own_client_ca_is_required_whatever_its_rule_says(net, daemon, backends, ca, pair):
    asks = {"client_ca": str(ca.cert)}
    routes = [to("A", names=["a.example"], tls=asks),
              to("B", names=["b.example"], tls={**asks, "client_auth": "optional"})]
    with daemon(config(tls={**pair.config(), **asks, "client_auth": "optional"}, sni=routes)):
        context = tls.client_context(ca.cert)
        assert [where_tls(net, context, f"{site}.example") for site in "abc"] == list("-BD")


def test_client_auth_none_asks_for_no_certificate(net, daemon, backends, ca, pair):
    asks, none = {"client_ca": str(ca.cert)}, {"client_auth": "none"}
    anybody = tls.client_context(ca.cert)
    member = tls.client_context(ca.cert, cert=ca.issue("member", usage="clientAuth"))
    routes = [to("A", names=["a.example"], tls=none), to("B", names=["b.example"])]
    with daemon(config(tls={**pair.config(), **asks}, sni=routes)) as d:
        assert [where_tls(net, member, f"{site}.example") for site in "ab"] == list("AB")
        assert {f["rule"] for f in d.wait_flows(2) if "certified" in f} == {"r/B"}
        assert [where_tls(net, anybody, f"{site}.example") for site in "abc"] == list("A--")
        reload(d, {**config(tls=asks), "defaults": {"tls": {**pair.config(), **none}}})
        assert where_tls(net, anybody, "a.example") == "-"


def test_a_route_by_address_binds_the_sessions_of_slow_clients_too(net, daemon, backends, pair):
    context = tls.client_context(verify=False)
    with daemon(config(tls=pair.config(), routes=[to("A", clients=[CLIENT_ADDR[4]])])) as d:
        def visit(name, session=None):
            before = d.metric("l4lb_connections_total", rule="r")
            with open_plain(net) as raw:
                wait_until(lambda: d.metric("l4lb_connections_total", rule="r") > before, 5,
                           "it is accepted before its ClientHello comes")
                with context.wrap_socket(raw, server_hostname=name, session=session) as c:
                    assert greeting(c) == "A"
                    return c.session_reused, c.session

        session = visit("a.example")[1]
        assert [visit(f"{site}.example", session)[0] for site in "ab"] == [True, False]


def greeting_after_two_hellos(c, first, second, offers=(b"", b"")):
    """
    A TLS client that asks for <second> after a HelloRetryRequest, which Python's cannot do.
    <offers>: the ALPN lists of its two ClientHellos.
    """
    openssl, pointer = ctypes.CDLL("libssl.so.3"), ctypes.c_void_p
    set_name, set_groups = 55, 92  # SSL_CTRL_SET_TLSEXT_HOSTNAME, SSL_CTRL_SET_GROUPS_LIST
    for name in ("TLS_client_method", "SSL_CTX_new", "SSL_new", "BIO_s_mem", "BIO_new"):
        getattr(openssl, name).restype = pointer
    context = pointer(openssl.SSL_CTX_new(pointer(openssl.TLS_client_method())))
    client = pointer(openssl.SSL_new(context))
    openssl.SSL_ctrl(client, set_groups, 0, b"P-256:P-384")
    c.setblocking(True)
    c.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", int(5 * PATIENCE), 0))
    # With nothing to read, the handshake stops after the first ClientHello.
    openssl.SSL_set0_rbio(client, pointer(openssl.BIO_new(pointer(openssl.BIO_s_mem()))))
    openssl.SSL_set_wfd(client, c.fileno())
    for name, offer in zip((first, second), offers):
        openssl.SSL_ctrl(client, set_name, 0, name)
        openssl.SSL_set_alpn_protos(client, offer, len(offer))
        openssl.SSL_connect(client)
        openssl.SSL_set_rfd(client, c.fileno())
    letter = ctypes.create_string_buffer(b"-")
    openssl.SSL_read(client, letter, 1)
    openssl.SSL_free(client)
    openssl.SSL_CTX_free(context)
    openssl.ERR_clear_error()
    return letter.value.decode()


def test_a_client_cannot_change_its_name_after_a_hello_retry_request(net, daemon, backends, pair):
    routes = [to("A", names=["a.example"]), to("B", names=["b.example"])]
    # The client's first key share is for another group.
    with daemon(config(tls={**pair.config(), "groups": "P-384"}, sni=routes)) as d:
        with open_plain(net) as c:
            assert greeting_after_two_hellos(c, b"a.example", b"b.example") == "-"
        flow, = d.wait_flows(1)
        assert (flow["rule"], flow["sni"], flow["reason"]) == ("r/A", "a.example", "tls_failed")
        with open_plain(net) as c:
            assert greeting_after_two_hellos(c, b"a.example", b"a.example") == "A"
        reload(d, config(tls={**pair.config(), "groups": "P-384"}))
        with open_plain(net) as c:
            assert greeting_after_two_hellos(c, b"a.example", b"b.example") == "-"


def refuses_h2(pair):
    return config(tls={**pair.config(), "groups": "P-384", "alpn": ["h2", "http/1.1"]},
                  routes=[{"name": "no", "alpn": ["h2"], "refuse": True}])


def test_a_client_cannot_change_its_protocols_after_a_hello_retry_request(net, daemon, backends,
                                                                          pair):
    def goes(*offers):
        with open_plain(net) as c:
            return greeting_after_two_hellos(c, b"a.example", b"a.example", offers)

    h2, http = b"\x02h2", b"\x08http/1.1"
    with daemon(refuses_h2(pair)) as d:
        assert [goes(http, h2), goes(b"", h2), goes(http, b"")] == list("---")
        assert {f["reason"] for f in d.wait_flows(3)} == {"tls_failed"}
        assert [goes(h2, h2), goes(http, http), goes(b"", b"")] == list("-DD")


def test_a_hello_that_only_openssl_can_read_gets_around_no_route(net, daemon, backends, pair):
    with daemon(refuses_h2(pair)) as d, open_plain(net) as raw:
        raw.sendall(b"\x16\x03\x01\x00\x00")  # an empty record
        with tls.client_context(alpn=["h2"], verify=False).wrap_socket(raw) as c:
            assert greeting(c) == "-"
        assert d.wait_flows(1)[0]["reason"] == "tls_failed"


@pytest.mark.parametrize("version", VERSIONS, ids=lambda v: v.name)
def test_routes_see_the_decrypted_first_bytes(net, daemon, backends, ca, pair, version):
    routes = [to("C", first_bytes=["SSH-"], tls=OFF), to("A", first_bytes=["SSH-"]),
              to("B", names=["b.example"], tls={"client_ca": str(ca.cert)})]
    context = tls.client_context(ca.cert, version=version)
    with daemon(config(tls=pair.config(), routes=routes, timeouts={"inspect_ms": 60000})) as d:
        said = {b"SSH-2.0": "A", b"GET /": "D", b"SSL": "D"}
        for bytewise in (False, True):
            assert {data: where_tls(net, context, "a.example", data, bytewise)
                    for data in said} == said
        assert where_tls(net, context, "a.example", b"SSH-" + bytes(range(250)) * 100) == "A"
        assert where(net, b"SSH-2.0") == "C"
        # This handshake has asked for no certificate.
        assert where_tls(net, context, "b.example", b"GET /") == "-"
        assert "routes[2]: no client gets this route: the earlier route A decrypts" in d.log
        assert sum(int(f["up"]) for f in d.wait_flows(9) if f["rule"] == "r/A") == 14 + 25004
        reload(d, config(tls=pair.config(), routes=[routes[1], to("B", sends="nothing")],
                         timeouts={"inspect_ms": 100}))
        assert where_tls(net, context, "a.example") == "B"


def test_a_reload_gets_no_waiting_client_around_a_client_ca(net, daemon, backends, ca, pair):
    keys = {"timeouts": {"inspect_ms": 60000}}
    asks, ssh = {"client_ca": str(ca.cert)}, to("A", first_bytes=["SSH-"])
    apart = [ssh, to("B", names=["b.example"], tls=asks)]
    context = tls.client_context(ca.cert)
    with daemon(config(tls=pair.config(), routes=apart, **keys)) as d, \
            tls.connect(net, AT, context, "a.example") as first, \
            tls.connect(net, AT, context, "b.example") as second:
        wait_until(lambda: d.metric("l4lb_tls_handshakes_total", result="full") == 2, 5,
                   "both wait after their handshakes")
        reload(d, config(tls=ca.issue("a.example").config(), routes=apart, **keys))
        first.sendall(b"SSH-")
        assert greeting(first, b"SSH-") == "A"
        reload(d, config(tls={**pair.config(), **asks}, **keys,
                         routes=[ssh, to("B", names=["b.example"])]))
        second.sendall(b"GET /")
        assert greeting(second, b"GET /") == "-"


HEADER = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"
PATIENT = {"handshake_ms": 60000, "inspect_ms": 60000}


def wait_for_clients(d, count):
    wait_until(lambda: d.metric("l4lb_active_connections", rule="r") == count, 5, "they wait")


@pytest.mark.parametrize("change", ["tls", "backend_tls", "refuse", "nothing"])
def test_a_client_that_awaits_its_header_gets_no_backend_that_came_with_other_terms(
        net, daemon, backends, ca, pair, change):
    keys = {"accept_proxy_protocol": [CLIENT_ADDR[4]], "timeouts": PATIENT}
    new = {"tls": {"tls": pair.config()}, "backend_tls": {"backend_tls": {"ca": str(ca.cert)}},
           "refuse": {"routes": [{"name": "no", "clients": ["192.0.2.1"], "refuse": True}]},
           "nothing": {}}[change]
    with daemon(config(**keys)) as d, open_plain(net) as c:
        wait_for_clients(d, 1)
        reload(d, config("A", **keys, **new))
        c.sendall(HEADER)
        assert greeting(c) == ("-" if new else "A")


def test_a_client_that_awaits_its_header_gets_around_no_client_ca_that_moves_into_a_route(
        net, daemon, backends, ca, pair):
    keys = {"accept_proxy_protocol": [CLIENT_ADDR[4]], "timeouts": PATIENT}
    asks = {"client_ca": str(ca.cert)}
    with daemon(config(tls={**pair.config(), **asks}, **keys)) as d, open_plain(net) as raw:
        wait_for_clients(d, 1)
        reload(d, config(tls=pair.config(), sni=[to("D", names=["*"], tls=asks)], **keys))
        raw.sendall(HEADER)
        with tls.client_context(ca.cert).wrap_socket(raw, server_hostname="a.example") as c:
            assert greeting(c) == "-"


@pytest.mark.parametrize("stays", [False, True], ids=["replaced", "added"])
def test_a_client_in_its_handshake_gets_no_backend_that_came_with_a_client_ca(
        net, daemon, backends, ca, pair, stays):
    new = config("A", tls={**pair.config(), "client_ca": str(ca.cert)}, balance="first")
    new["rules"][0]["backends"] += [addr("D")] * stays
    with daemon(config(tls=pair.config(), timeouts=PATIENT)) as d, open_plain(net) as raw:
        wait_for_clients(d, 1)
        reload(d, new)
        with tls.client_context(ca.cert).wrap_socket(raw, server_hostname="a.example") as c:
            assert greeting(c) == ("D" if stays else "-")


@pytest.mark.parametrize("change", ["refuse", "clients", "nothing"])
def test_a_queued_client_gets_no_backend_that_came_with_other_routes(net, daemon, backends, change):
    def routes(letter, refused="192.0.2.1", served="0.0.0.0/0"):
        return config(None, backend_connection_limit=1, queue={"max": 1, "timeout_ms": 60000},
                      routes=[{"name": "no", "clients": [refused], "refuse": True},
                              {**to(letter, clients=[served]), "name": "yes"}])

    new = {"refuse": {"refused": CLIENT_ADDR[4]}, "clients": {"served": "192.0.2.0/24"},
           "nothing": {}}[change]
    with daemon(routes("A")) as d, open_plain(net) as first:
        assert greeting(first) == "A"
        with open_plain(net) as second:
            wait_for_clients(d, 2)
            reload(d, routes("B", **new))
            assert greeting(second) == ("-" if new else "B")


ONE_BY_ONE = {"backend_connection_limit": 1, "queue": {"max": 9, "timeout_ms": 60000}}


def wait_for_queue(d):
    wait_until(lambda: d.metric("l4lb_queue_length") == 1, 5, "it waits")


@pytest.fixture(scope="module")
def other_ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("other"), "other authority")


@pytest.mark.parametrize("change", ["ca", "client_ca", "client_crl", "other_ca", "revoked"])
def test_a_queued_client_gets_a_new_backend_if_renewed_files_accept_it(
        net, daemon, backends, ca, other_ca, pair, tmp_path, change):
    own, both = ca.issue("client", usage="clientAuth"), tmp_path / "both.pem"
    both.write_text(ca.cert.read_text() + other_ca.cert.read_text())
    if change == "revoked":
        ca.revoke(own)

    def keys(trusts=ca.cert, **more):
        return {"tls": {**pair.config(), "client_ca": str(ca.cert), **more}, **ONE_BY_ONE,
                "backend_tls": {"ca": str(trusts), "name": "a.example"}}

    new = {"ca": keys(both), "client_ca": keys(client_ca=str(both)),
           "other_ca": keys(client_ca=str(other_ca.cert))}.get(change)
    context = tls.client_context(ca.cert, own)
    with daemon(config("T", **keys())) as d, tls.connect(net, AT, context, "a.example") as first:
        assert greeting(first) == "T"
        with tls.connect(net, AT, context, "a.example") as second:
            wait_for_queue(d)
            reload(d, config("U", **(new or keys(client_crl=str(ca.crl())))))
            assert greeting(second) == ("-" if change in ("other_ca", "revoked") else "U")


@pytest.mark.parametrize("kind", ["passed", "terminated", "decrypted"])
@pytest.mark.parametrize("refused", ["b.example", "a.example"])
def test_a_queued_client_gets_a_new_backend_if_its_route_is_still_its_own(
        net, daemon, backends, ca, pair, kind, refused):
    old, new = "TU" if kind == "passed" else "AB"
    keys = {"tls": OFF if kind == "passed" else pair.config(), **ONE_BY_ONE}
    own = {"name": "own", "names": ["a.example"]}
    own |= {"first_bytes": ["GET "]} if kind == "decrypted" else {}
    with daemon(config(None, routes=[to(old, **own)], **keys)) as d, \
            tls.connect(net, AT, tls.client_context(ca.cert), "a.example") as first, \
            ThreadPoolExecutor() as pool:
        first.sendall(b"GET /")
        assert greeting(first, b"GET /") == old
        second = pool.submit(where_tls, net, tls.client_context(ca.cert), "a.example", b"GET /")
        wait_for_queue(d)
        reload(d, config(None, **keys, routes=[{"name": "no", "names": [refused], "refuse": True},
                                               to(new, **own)]))
        assert second.result() == ("-" if refused == "a.example" else new)


def test_a_queued_client_follows_a_name_whatever_its_terms(net, daemon, backends, pair):
    zone = dns.Zone(net, {"b.test": [("A", 0, BACKEND_ADDR[4])]})
    keys = {"backends": [f"b.test:{BACK}"], **ONE_BY_ONE,
            "resolve": {"server": dns.SERVER, "family": "ipv4", "interval_ms": 1000}}
    old, new = config(), config(tls=pair.config())
    for one in (old, new):
        one["rules"][0].update(keys)
    with closing(zone), dns.addresses(net, "10.81.1.3"), daemon(old) as d, \
            closing(Backend(net, BACK, lambda c, _: c.sendall(b"N"), "10.81.1.3")), \
            open_plain(net) as first:
        assert greeting(first) == "A"
        with open_plain(net) as second:
            wait_for_queue(d)
            reload(d, new)
            zone.records["b.test"] = [("A", 0, "10.81.1.3")]
            assert greeting(second) == "N"


def test_a_queued_client_waits_on_for_the_backend_that_stays(net, daemon, backends, pair):
    keys = {"timeouts": {"connect_ms": 100}, **ONE_BY_ONE}
    new = config("A", tls=pair.config(), **keys)
    new["rules"][0]["backends"].append(addr("D"))
    with daemon(config(**keys)) as d, open_plain(net) as first:
        assert greeting(first) == "D"
        with open_plain(net) as second:
            wait_for_queue(d)
            reload(d, new)
            time.sleep(0.5)  # several rounds, each of which offers it the new backend
            first.close()
            assert greeting(second) == "D"


def test_no_client_is_refused_while_reloads_change_routes_and_backends(net, daemon, backends):
    def knock():
        while not done.is_set():
            met.append(where(net))

    rounds = [config(letter, routes=[{"name": "no", "clients": [client], "refuse": True}])
              for letter, client in zip("AB", ["192.0.2.1", "192.0.2.2"])]
    for letter, one in zip("AB", rounds):
        # Further rules make a reload take longer.
        one["rules"] += [rule(f"x{n}", f"127.0.0.2:{20000 + n}", [addr(letter)])
                         for n in range(100)]
    met, done = [], threading.Event()
    with daemon(rounds[1]) as d, ThreadPoolExecutor() as pool:
        crowd = [pool.submit(knock) for _ in range(3)]
        try:
            for i in [0, 1] * 8:
                reload(d, rounds[i])
                seen = len(met)
                wait_until(lambda: "AB"[i] in met[seen:], 10, "clients come")
        finally:
            done.set()
        for one in crowd:
            one.result()
    assert set(met) == {"A", "B"}


@pytest.mark.parametrize("stays", [False, True], ids=["removed", "stays"])
def test_a_removed_backend_gets_no_header_that_came_with_its_successor(net, daemon, backends,
                                                                       stays):
    keys = {"timeouts": {"connect_ms": 60000}}
    drops = "chain c { type filter hook input priority 0; tcp flags syn drop; };"
    with daemon(config(**keys)) as d, ExitStack() as stack:
        with net.nft(BACKEND, drops):
            c = stack.enter_context(open_plain(net))
            wait_until(lambda: d.metric("l4lb_backend_connections_total") == 1, 5, "it connects")
            reload(d, config("D" if stays else "A", proxy_protocol="v1", **keys))
        c.sendall(b"plain")
        assert greeting(c, b"PROXY" if stays else b"plain") == "D"


@pytest.mark.parametrize("acceleration", ["relay", "auto"])
def test_no_client_gets_around_tls_while_reloads_move_it(net, daemon, backends, pair, acceleration):
    """Only backend C ever serves clients without TLS. On `auto`, its rule suits `nat`."""
    def knock():
        while not done.is_set():
            try:
                with open_plain(net) as c:
                    c.sendall(b"plain")
                    met.append(c.recv(1))
            except OSError:
                met.append(b"")

    routed = [to("A", tls=pair.config())]
    rounds = [config("D", acceleration, routes=routed),
              config("B", acceleration, tls=pair.config()), config("C", acceleration)]
    for i, one in enumerate(rounds):
        # Further rules make a reload take longer.
        one["rules"] += [rule(f"x{n}", f"127.0.0.2:{20000 + n}", [addr(PLAIN[i])])
                         for n in range(100)]
    met, done = [], threading.Event()
    crowd = [threading.Thread(target=knock) for _ in range(3)]
    with daemon(rounds[2]) as d:
        for thread in crowd:
            thread.start()
        try:
            for i in [0, 1, 0, 2, 1, 2] * 3:
                reload(d, rounds[i])
                seen = len(met)
                wait_until(lambda: met[seen + 9:] and (i != 2 or b"C" in met[seen:]), 10,
                           "clients come")
        finally:
            done.set()
            for thread in crowd:
                thread.join()
    assert not set(met) & {b"A", b"B", b"D"}


def test_a_slow_hello_is_not_taken_for_one_without_a_name(net, daemon, backends, ca, pair):
    timeouts = {"inspect_ms": 1, "handshake_ms": 60000}
    with daemon(config(tls=pair.config(), routes=[to("A", names=["a.example"])],
                       timeouts=timeouts)), open_plain(net) as raw:
        time.sleep(0.1)
        with tls.client_context(ca.cert).wrap_socket(raw, server_hostname="a.example") as c:
            assert greeting(c) == "A"


def test_a_routes_certificate_is_listed_and_replaced(net, daemon, backends, ca, pair, folder):
    def install(issued):
        shutil.copy(issued.cert, folder / "own.pem")
        shutil.copy(issued.key, folder / "own.key")
        return ssl.PEM_cert_to_DER_cert(issued.cert.read_text())

    def shown(name):
        with tls.connect(net, AT, tls.client_context(ca.cert), name) as c:
            return c.getpeercert(True)

    first = install(ca.issue("a.example"))
    own = {"cert": str(folder / "own.pem"), "key": str(folder / "own.key")}
    with daemon(config(tls=pair.config(), routes=[
            to("A", names=["a.example"], tls=own), to("B", names=["b.example"])])) as d:
        assert shown("a.example") == first != shown("b.example")
        listed = d.ctl("certificates", "--rule", "r")["certificates"]
        assert sorted(c["rule"] for c in listed) == ["r", "r/A"]
        assert d.metric("l4lb_tls_certificate_expiry_seconds", rule="r/A") > time.time()
        second = install(ca.issue("a.example"))
        reload(d)
        assert f"routes[A].tls: {own['cert']} has changed" in d.log
        assert shown("a.example") == second
        reload(d, config(tls=own, routes=[to("A", names=["a.example"])]))
        assert shown("a.example") == second


def test_reload_on_change_watches_a_routes_certificate(net, daemon, backends, ca, folder):
    def install():
        issued = ca.issue("a.example")
        (folder / "new.pem").write_text(issued.cert.read_text() + issued.key.read_text())
        (folder / "new.pem").rename(folder / "own.pem")
        return ssl.PEM_cert_to_DER_cert(issued.cert.read_text())

    def shown():
        with tls.connect(net, AT, tls.client_context(ca.cert), "a.example") as c:
            return c.getpeercert(True)

    first = install()
    routes = [to("A", names=["a.example"], tls={"cert": str(folder / "own.pem")})]
    with daemon({**config(sni=routes), "reload_on_change": True}):
        assert shown() == first
        second = install()
        wait_until(lambda: shown() == second, 20, "the new certificate is used", 0.2)


# --- paths and upgrades ---------------------------------------------------------------------------


def test_a_route_that_passes_through_is_grafted_beside_one_that_terminates(net, daemon, ca, pair):
    routes = [to("A", names=["a.example"], tls=OFF)]
    backend = Backend(net, BACK + ALL.index("D"), tls.echo)
    with daemon(config(acceleration="graft", tls=pair.config(), routes=routes)) as d:
        lanes.skip_without("graft", d)
        with Talk(net, AT, (BACKEND_ADDR[4], BACK), says=HELLO) as t, \
                tls.connect(net, AT, tls.client_context(ca.cert), "b.example") as c:
            assert_receives(t.server, HELLO)
            ping(c)
            t.exchange(1 << 20)
            wait_until(lambda: d.grafted() == 1, 5, "it is grafted")
            t.exchange(1 << 20)
            t.finish()
        assert {(f["rule"], f["carrier"], f["why"]) for f in d.wait_flows(2)} == {
            ("r/A", "graft", "none"), ("r", "relay", "tls")}
        status = d.ctl("status")
        assert status["rules"][0]["why"] == "tls"
        assert [(r["route"], r["carrier"]) for r in status["route_paths"]] == [("r/A", "graft")]
        assert "unlike their rule: graft (configured) for 1 route\n" in d.lbctl("status").stdout
    backend.close()


def test_an_upgrade_moves_plain_routes_and_serves_waiting_clients(net, daemon, backends, pair):
    routes = [to("A", first_bytes=["SSH-"], tls=OFF)]
    with daemon(config(tls=pair.config(), routes=routes)) as d, open_plain(net) as carried, \
            open_plain(net) as waiting:
        carried.sendall(b"SSH-")
        assert greeting(carried, b"SSH-") == "A"
        waiting.sendall(b"SS")
        wait_until(lambda: d.metric("l4lb_active_connections", rule="r") == 2, 5, "it waits")
        takeover.upgraded(d)
        waiting.sendall(b"H-")
        assert greeting(waiting, b"SSH-") == "A"
        wait_until(lambda: [f["rule"] for f in d.live_flows()] == ["r/A"] * 2, 10,
                   "the new daemon has both")
        ping(carried)
        ping(waiting)
