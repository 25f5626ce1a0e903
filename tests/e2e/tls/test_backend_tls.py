# SPDX-License-Identifier: MIT
"""
TLS towards backends: which certificates are accepted, the reason in the log when one is not,
session resumption, the protocol (ALPN), and health checks over TLS.
"""
import re
import shutil
import socket
import ssl
import struct
import time

import pytest

from lbtest import backends, tls
from lbtest.backends import Backend, wait_status
from lbtest.certs import Authority, new_key
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 6970, 7970
AT = (LB_ADDR[4], LISTEN)


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def pair(ca):
    return ca.issue("app.example")


@pytest.fixture
def serve(net):
    """serve(kind, number) starts a backend; backends.py has the kinds."""
    made = []

    def make(kind, number=0):
        made.append(Backend(net, BACK + number, kind))
        return made[-1]
    yield make
    for b in made:
        b.close()


@pytest.fixture
def start(daemon, ca):
    """start(backend_tls keys, **keys of the rule) starts a daemon with one rule."""
    def make(keys=None, count=1, **more):
        keys = {"enabled": True, "ca": str(ca.cert), "name": "app.example", **(keys or {})}
        return daemon({"workers": 1, "acceleration": "relay", "rules": [rule(
            "r", f"{LB_ADDR[4]}:{LISTEN}",
            more.pop("backends", [f"{BACKEND_ADDR[4]}:{BACK + i}" for i in range(count)]),
            backend_tls={k: v for k, v in keys.items() if v is not None}, **more)]}).start()
    return make


def ping(c, text=b"ping"):
    c.sendall(text)
    got = b""
    while len(got) < len(text):
        more = c.recv(len(text) - len(got))
        assert more, f"closed after {got!r}"
        got += more
    assert got == text


def is_refused(net):
    """Whether a client's connection is reset, without an answer."""
    try:
        with net.connect(*AT) as c:
            c.sendall(b"secret")
            assert c.recv(1) == b"", "the client got an answer"
    except (ConnectionResetError, BrokenPipeError):
        return True
    return False


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_plain_client_reaches_a_backend_that_speaks_tls(net, start, serve, pair, version):
    received = []

    def keep(conn, stop):
        received.append(conn.version())
        tls.echo(conn, stop)
    serve(tls.serving(pair, keep, version=version))
    d = start(acceleration="auto")
    for _ in range(3):
        with net.connect(*AT) as c:
            ping(c)
            ping(c, bytes(range(256)) * 2000)
            c.shutdown(socket.SHUT_WR)
            assert c.recv(1) == b""
    assert received == [version.name.replace("_", ".")] * 3, received
    flows = d.wait_flows(3)
    assert {(f["reason"], f["why"], f["up"]) for f in flows} == {("done", "tls", "512004")}, flows
    # The first connection makes a full handshake; the others resume its session.
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="full") == 1
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="resumed") == 2
    d.check_idle()
    d.stop()


def bad_pairs(ca):
    """{reason in the log: a certificate that must be refused for it}"""
    revoked = ca.issue("app.example")
    ca.revoke(revoked)
    other = Authority(ca.folder, "others")
    return {
        "certificate has expired": ca.issue("app.example", start="20200101000000Z",
                                            end="20210101000000Z"),
        "certificate is not yet valid": ca.issue("app.example", start="20400101000000Z",
                                                 end="20410101000000Z"),
        "hostname mismatch": ca.issue("other.example", "*.app.example"),
        "unable to get local issuer certificate": other.issue("app.example"),
        "certificate revoked": revoked,
        "unsuitable certificate purpose": ca.issue("app.example", usage="clientAuth"),
    }


def test_backends_with_bad_certificates_get_no_data_and_the_log_says_why(net, start, serve, ca):
    received = []
    for why, pair in bad_pairs(ca).items():
        b = serve(tls.serving(pair, lambda conn, stop: received.append(conn.recv(100))))
        d = start({"crl": str(ca.crl())})
        assert is_refused(net), why
        d.wait_flows(1)
        line = d.access_log.read_text()
        assert "reason=backend_tls_failed" in line and f'detail="{why}"' in line, (why, line)
        assert d.metric("l4lb_tls_handshakes_total", side="backend", result="failed") == 1
        assert d.metric("l4lb_backend_connect_failures_total") == 1
        d.stop()
        b.close()
    assert not received, "a backend with a bad certificate received data"


@pytest.mark.parametrize("setting", ["-addtrust", "-addreject"])
def test_an_authority_with_trust_settings_counts_as_these_say(net, start, serve, ca, pair, folder,
                                                              setting):
    """The file has a block TRUSTED CERTIFICATE behind an ordinary one."""
    bundle = folder / "bundle.pem"
    bundle.write_text(Authority(folder).cert.read_text() + run(
        "openssl", "x509", "-in", ca.cert, setting, "serverAuth").stdout)
    serve(tls.serving(pair, tls.echo))
    d = start({"ca": str(bundle)})
    if setting == "-addtrust":
        with net.connect(*AT) as c:
            ping(c)
    else:
        assert is_refused(net)
        d.wait_flows(1)
        assert 'detail="certificate rejected"' in d.access_log.read_text()
    d.stop()


def plain(conn, stop):
    conn.recv(1000)
    conn.sendall(b"HTTP/1.0 400 Bad Request\r\n\r\n")


def resets(conn, stop):
    conn.recv(1)
    conn.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


NO_TLS = {"plain": plain, "silent": backends.silent, "closes": backends.closes, "resets": resets}


@pytest.mark.parametrize("kind", NO_TLS)
def test_the_next_backend_is_tried_when_one_speaks_no_tls(net, start, serve, pair, kind):
    serve(NO_TLS[kind], 0)
    good = serve(tls.serving(pair, tls.echo), 1)
    d = start(count=2, timeouts={"connect_ms": 2000})
    for _ in range(4):
        with net.connect(*AT) as c:
            ping(c)
    flows = d.wait_flows(4)
    assert {f["reason"] for f in flows} == {"done"}
    second = [f["tries"] for f in flows].count("2")
    assert second and second + [f["tries"] for f in flows].count("1") == 4, flows
    assert all(f["backend"].endswith(str(BACK + 1)) for f in flows)
    assert good.connections == 4
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="failed") == second
    d.check_idle()
    d.stop()


def test_the_configured_name_is_requested_and_verified(net, start, serve, ca):
    """The rule's name, else the backend's tls_name, else its host. An address has to match too."""
    asked = []

    def server(*names):
        pair = ca.issue(*names)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert, pair.key)
        context.sni_callback = lambda sock, name, ctx: asked.append(name)

        def one(conn, stop):
            with context.wrap_socket(conn, server_side=True) as encrypted:
                tls.echo(encrypted, stop)
        return one
    at = f"{BACKEND_ADDR[4]}:{BACK}"
    cases = [({"name": "app.example"}, [{"addr": at, "tls_name": "x.example"}], "app.example"),
             # A dot at the end is no part of the name.
             ({"name": "app.example."}, [at], "app.example"),
             ({"name": None}, [{"addr": at, "tls_name": "own.example."}], "own.example"),
             ({"name": None}, [{"addr": at, "tls_name": "own.example"}], "own.example"),
             ({"name": None}, [at], None)]
    for keys, where, want in cases:
        b = serve(server(want or BACKEND_ADDR[4]))
        d = start(keys, backends=where)
        with net.connect(*AT) as c:
            ping(c)
        assert asked.pop() == want and not asked
        d.stop()
        b.close()


@pytest.mark.parametrize("place", ["/etc/ssl/certs", "SSL_CERT_DIR", "SSL_CERT_FILE"])
def test_the_systems_authorities_are_read_before_the_first_handshake(net, daemon, serve, ca, pair,
                                                                     folder, place):
    """A directory has a link for each certificate, and no file with all of them."""
    serve(tls.serving(pair, tls.echo))
    system = folder / "authorities"
    system.mkdir()
    shutil.copy(ca.cert, system / "own.pem")
    run("openssl", "rehash", system)
    (system / "00000000.0").symlink_to("gone")
    wrap = {"/etc/ssl/certs": ("unshare", "--mount", "sh", "-c",
                               f'mount --bind {system} /etc/ssl/certs && exec "$0" "$@"'),
            "SSL_CERT_DIR": ("env", f"SSL_CERT_DIR={system}"),
            "SSL_CERT_FILE": ("env", f"SSL_CERT_FILE={ca.cert}")}[place]
    config = {"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                             backend_tls={"enabled": True, "name": "app.example"})]}
    d = daemon({**config, "acceleration": "relay"}, wrap=wrap).start()
    with net.connect(*AT) as c:
        ping(c)
    if place != "SSL_CERT_FILE":
        # A reload notices that the directory has changed.
        for path in system.iterdir():
            path.unlink()
        d.ctl("reload")
        assert is_refused(net)
    d.stop()


def test_reload_on_change_follows_the_systems_authorities(net, daemon, serve, ca, pair, folder):
    serve(tls.serving(pair, tls.echo))
    bundle, links = folder / "bundle.pem", folder / "links"
    links.mkdir()
    shutil.copy(ca.cert, bundle)
    config = {"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                             backend_tls={"name": "app.example"}, acceleration="relay")]}
    d = daemon({**config, "reload_on_change": True},
               wrap=("env", f"SSL_CERT_FILE={bundle}", f"SSL_CERT_DIR={links}")).start()
    with net.connect(*AT) as c:
        ping(c)
    shutil.copy(Authority(folder, "others").cert, bundle)
    wait_until(lambda: d.count_log(r"reload: \S+ is in force"), 10, "the daemon has reloaded")
    assert is_refused(net)
    shutil.copy(ca.cert, links / "own.pem")
    run("openssl", "rehash", links)
    wait_until(lambda: re.search(r"(?s)(CA files have changed.*){2}is in force", d.log), 10,
               "the new link is in force")
    with net.connect(*AT) as c:
        ping(c)
    d.stop()


def test_a_system_without_authorities_causes_a_warning(daemon, folder):
    d = daemon({"rules": [rule("r", "127.0.0.1:1", ["127.0.0.1:2"],
                               backend_tls={"enabled": True})]})
    done = run("env", f"SSL_CERT_FILE={folder}/none", f"SSL_CERT_DIR={folder}/none", *d.command,
               "--check")
    assert "warning: rules[0].backend_tls: this system has no certificate authorities" in \
        done.stderr, done.stderr


def test_ignore_verify_accepts_any_certificate_and_warns(net, start, serve, ca):
    other = Authority(ca.folder, "others")
    serve(tls.serving(other.issue("other.example", start="20200101000000Z",
                                  end="20210101000000Z"), tls.echo))
    d = start({"ignore_verify": True})
    with net.connect(*AT) as c:
        ping(c)
    assert d.count_log(r"warn +rule r: backend_tls.ignore_verify: backends are not verified") == 1
    d.stop()


def test_the_client_certificate_is_sent_to_backends(net, start, serve, ca, pair):
    own = ca.issue(cn="balancer", usage="clientAuth")
    shown = []

    def keep(conn, stop):
        shown.append(dict(f[0] for f in conn.getpeercert()["subject"])["commonName"])
        tls.echo(conn, stop)
    serve(tls.serving(pair, keep, ca=ca.cert))
    d = start({"client_cert": str(own.cert), "client_key": str(own.key)})
    with net.connect(*AT) as c:
        ping(c)
    assert shown == ["balancer"]
    d.stop()


@pytest.mark.parametrize("version", ["v1", "v2"])
def test_a_proxy_header_goes_before_the_handshake(net, start, serve, pair, version):
    received = []
    inner = tls.serving(pair, tls.echo)

    def keep(conn, stop):
        # Reads the PROXY header alone, byte by byte: what follows belongs to TLS.
        size = 28 if version == "v2" else None
        got = b""
        while (len(got) < size) if size else not got.endswith(b"\r\n"):
            got += conn.recv(1)
        received.append(got)
        inner(conn, stop)
    serve(keep)
    d = start(proxy_protocol=version)
    with net.connect(*AT) as c:
        ping(c)
        port = c.getsockname()[1]
    if version == "v1":
        assert received == [f"PROXY TCP4 10.81.0.2 10.81.0.1 {port} {LISTEN}\r\n".encode()]
    else:
        assert received[0][16:] == (
            bytes([10, 81, 0, 2, 10, 81, 0, 1]) + struct.pack("!HH", port, LISTEN))
    d.stop()


def test_a_truncated_answer_ends_with_a_reset_for_the_client(net, start, serve, pair):
    def cut(conn, stop):
        conn.sendall(b"half of it")
        raw = socket.socket(fileno=conn.detach())
        raw.shutdown(socket.SHUT_WR)
        stop.wait(1)
        raw.close()
    serve(tls.serving(pair, cut))
    d = start()
    with pytest.raises(ConnectionResetError), net.connect(*AT) as c:
        got = b""
        while True:
            more = c.recv(100)
            assert more, f"the client saw a normal end after {got}"
            got += more
    assert d.wait_flows(1)[0]["reason"] == "tls_truncated"
    d.stop()


# --- the application protocol (ALPN) ------------------------------------------------------------


def test_backends_are_offered_the_protocol_of_the_client(net, start, serve, ca, pair):
    spoken = []

    def keep(conn, stop):
        spoken.append(conn.selected_alpn_protocol())
        tls.echo(conn, stop)
    serve(tls.serving(pair, keep, alpn=["h2", "http/1.1"]))
    d = start(tls={"enabled": True, "alpn": ["h2", "http/1.1"], **pair.config()})
    want = ["h2", "http/1.1", None] * 2
    for protocol in want:
        context = tls.client_context(ca.cert, alpn=[protocol] if protocol else [])
        with tls.connect(net, AT, context) as c:
            assert c.selected_alpn_protocol() == protocol
            ping(c)
    assert spoken == want
    # A session is resumed only for the protocol that it was made with.
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="full") == 3
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="resumed") == 3
    d.stop()


def s_server(net, folder, pair, port, *options):
    """openssl's server: it refuses clients that offer only other protocols, unlike Python's."""
    server = net.start(BACKEND, "s_server", [
        "openssl", "s_server", "-quiet", "-rev", "-accept", f"{BACKEND_ADDR[4]}:{port}", "-cert",
        str(pair.cert), "-key", str(pair.key), *options], folder)
    wait_until(lambda: run(*net.inside(BACKEND), "ss", "-Hltn", f"sport = :{port}").stdout, 20,
               "s_server listens", every=0.1)
    return server


@pytest.mark.parametrize("refuses", [True, False])
def test_http_2_goes_only_to_backends_that_speak_it(net, start, serve, ca, pair, folder, refuses):
    other = (s_server(net, folder, pair, BACK, "-alpn", "http/1.1") if refuses else
             serve(tls.serving(pair, tls.echo)))
    serve(tls.serving(pair, tls.echo, alpn=["h2"]), 1)
    d = start(count=2, tls={"enabled": True, "alpn": ["h2", "http/1.1"], **pair.config()},
              passive_health={"failures": 1})
    context = tls.client_context(ca.cert, alpn=["h2"])
    for _ in range(4):
        with tls.connect(net, AT, context) as c:
            ping(c)
    flows = d.wait_flows(4)
    assert all(f["backend"].endswith(str(BACK + 1)) for f in flows), flows
    assert "2" in {f["tries"] for f in flows}, flows
    assert not d.count_log("is ejected")  # it still serves the clients of HTTP/1.1
    if refuses:
        other.kill()
    d.stop()


def test_backends_without_alpn_serve_other_protocols(net, start, serve, ca, pair):
    serve(tls.serving(pair, tls.echo))
    d = start(tls={"enabled": True, "alpn": ["imap", "http/1.1"], **pair.config()})
    for protocol in ("imap", "http/1.1"):
        with tls.connect(net, AT, tls.client_context(ca.cert, alpn=[protocol])) as c:
            ping(c)
    d.stop()


@pytest.mark.parametrize("fault", ["client", "certificate"])
def test_behind_a_proxy_header_one_client_ejects_only_a_bad_certificate(net, start, serve, ca, pair,
                                                                        fault):
    def after_header(kind):
        def read(conn, stop):
            while conn.recv(1) not in (b"\n", b""):
                pass
            kind(conn, stop)
        return read
    serve(after_header(backends.resets if fault == "client" else
                       tls.serving(ca.issue("other.example"), tls.echo)))
    serve(after_header(tls.serving(pair, tls.echo)), 1)
    d = start(count=2, proxy_protocol="v1", passive_health={"failures": 2, "eject_ms": 60000})
    for _ in range(8):
        with net.connect(*AT) as c:
            ping(c)
    wait_status(d, 2 if fault == "client" else 1, 5)
    d.stop()


# --- health checks ------------------------------------------------------------------------------

CHECK = {"enabled": True, "interval_ms": 100, "timeout_ms": 2500, "tls": True, "fall": 1, "rise": 1}
HTTP = {**CHECK, "protocol": "http"}


@pytest.mark.parametrize("check", [CHECK, HTTP, {**CHECK, "send": "ping", "expect": "HTTP"}],
                         ids=["tcp", "http", "expect"])
def test_a_check_over_tls_accepts_a_good_backend(start, serve, pair, check):
    def answer(conn, stop):
        if check is not CHECK:
            conn.recv(1000)
            conn.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    serve(tls.serving(pair, answer))
    d = start(health_check={**check, "initial": "unknown"})
    wait_status(d, 1, 20)
    wait_until(lambda: d.metric("l4lb_backend_health_checks_total") >= 5, 5, "five checks")
    assert d.metric("l4lb_backend_health_check_failures_total") == 0, d.log
    d.check_idle()
    d.stop()


def test_a_check_over_tls_verifies_the_certificate(start, serve, ca):
    serve(tls.serving(ca.issue("other.example"), tls.echo))
    d = start(health_check=CHECK)
    wait_status(d, 0, 20)
    wait_until(lambda: d.count_log("is down: TLS: hostname mismatch") == 1, 5, lambda: d.log)
    d.stop()


@pytest.mark.parametrize("kind", NO_TLS)
def test_a_check_over_tls_detects_a_backend_without_tls(start, serve, kind):
    serve(NO_TLS[kind])
    d = start(health_check=CHECK)
    wait_status(d, 0, 20)
    d.stop()


def test_a_check_over_tls_works_for_a_rule_with_tls_passthrough(daemon, serve, ca):
    serve(tls.serving(ca.issue("whoever.example"), tls.echo))
    d = daemon({"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                               health_check={**CHECK, "initial": "unknown"})]}).start()
    wait_status(d, 1, 20)
    d.stop()


# --- files --------------------------------------------------------------------------------------


def test_bad_certificate_files_are_reported_with_place_and_reason(daemon, ca, pair, folder):
    key = new_key(folder / "other.key")
    encrypted = folder / "encrypted.key"
    run("openssl", "pkey", "-in", pair.key, "-aes128", "-passout", "pass:secret", "-out", encrypted)
    broken = folder / "broken.pem"
    broken.write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    empty = folder / "empty.pem"
    empty.write_text("nothing\n")
    good = {"enabled": "true", "cert": pair.cert, "key": pair.key}
    cases = [
        ("tls", {**good, "key": encrypted}, "key", "is encrypted; store it without a passphrase"),
        ("tls", {**good, "key": key}, "key", "does not belong to the certificate in"),
        ("tls", {**good, "key": empty}, "key", "holds no PEM private key"),
        ("tls", {**good, "cert": empty}, "cert", "holds no PEM certificate"),
        ("tls", {**good, "cert": broken}, "cert", "holds no PEM certificate"),
        ("tls", {**good, "cert": folder / "no"}, "cert", "cannot be read: No such file"),
        ("tls", {**good, "ciphers": "nonsense"}, "ciphers", "OpenSSL knows none of these"),
        ("tls", {**good, "groups": "nonsense"}, "groups", "OpenSSL does not know all of these"),
        ("tls", {**good, "client_ca": empty}, "client_ca", "holds no PEM certificate"),
        ("tls", {**good, "client_ca": ca.cert, "client_crl": empty}, "client_crl",
         "holds no PEM revocation list"),
        ("backend_tls", {"enabled": "true", "ca": empty}, "ca", "holds no PEM certificate"),
        ("backend_tls", {"enabled": "true", "ca": ca.cert, "client_cert": pair.cert,
                         "client_key": key}, "client_key", "does not belong"),
    ]
    d = daemon({"rules": []})
    for block, keys, bad, words in cases:
        lines = ["rules:", "  - name: r", '    listen: "127.0.0.1:1"',
                 '    backends: ["127.0.0.1:2"]', f"    {block}:"]
        lines += [f"      {k}: {v}" for k, v in keys.items()]
        d.config.write_text("\n".join(lines) + "\n")
        number = 1 + next(i for i, line in enumerate(lines) if line.startswith(f"      {bad}:"))
        done = run(*d.command, "--check", check=False)
        assert done.returncode == 1, (bad, done.stderr)
        want = f"{d.config}:{number}:7: rules[0].{block}.{bad}: "
        assert done.stderr.startswith(want) and words in done.stderr, (want, words, done.stderr)
    listed = ["rules:", "  - name: r", '    listen: "127.0.0.1:1"',
              '    backends: ["127.0.0.1:2"]', "    tls:", "      enabled: true",
              "      certificates:", f"        - cert: {pair.cert}", f"          key: {pair.key}",
              f"        - cert: {pair.cert}", f"          key: {key}"]
    d.config.write_text("\n".join(listed) + "\n")
    done = run(*d.command, "--check", check=False)
    assert done.stderr.startswith(f"{d.config}:11:11: rules[0].tls.certificates[1].key: "), \
        done.stderr


def test_certificates_that_expire_soon_cause_a_warning(daemon, ca, folder):
    soon = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 3 * 86400 + 600))
    for end, words in ((soon, "a certificate expires in 3 days"),
                       ("20210101000000Z", "a certificate has expired")):
        pair = ca.issue("app.example", start="20200101000000Z", end=end)
        d = daemon({"rules": [rule("r", "127.0.0.1:1", ["127.0.0.1:2"],
                                   tls={"enabled": True, **pair.config()})]})
        done = run(*d.command, "--check")
        assert words in done.stderr, done.stderr
