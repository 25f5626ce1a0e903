# SPDX-License-Identifier: MIT
"""
An imported file agrees on the same in TLS as HAProxy or nginx does. Each test sends the same
clients to the original and to the daemon, and compares what they get.
"""
import contextlib
import itertools
import re
import shutil
import ssl

import pytest
import yaml

from lbtest import tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.compared import IMPORTER, STREAM_MODULE
from lbtest.handshake import ECDSA_ONLY, RSA_ONLY, shake
from lbtest.net import BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until

PORT, BACK = 7100, 7900
SERVER = f"{BACKEND_ADDR[4]}:{BACK}"

POLICY_CLIENTS = [
    "", "-tls1_2", "-tls1_3", "-groups P-521", "-groups X25519", "-alpn mqtt", "-alpn http/1.1,h2",
    "-tls1_2 -cipher AES128-GCM-SHA256", "-tls1_2 -cipher CAMELLIA128-SHA",
    "-tls1_2 -cipher ECDHE-RSA-AES128-SHA256:ECDHE-RSA-AES256-GCM-SHA384",
    "-tls1 -cipher ALL:@SECLEVEL=0", "-tls1_3 -ciphersuites TLS_AES_128_GCM_SHA256"]


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def issued(ca):
    return {"rsa": ca.issue("app.example", cn="rsa", kind="rsa"),
            "ec": ca.issue("app.example", cn="ec"), "wild": ca.issue("*.wild.example", cn="wild"),
            "client": ca.issue("client", usage="clientAuth")}


@pytest.fixture
def files(folder, ca, issued):
    """Each of <issued> as NAME.pem with its key, and as NAME.crt with NAME.crt.key."""
    for name, pair in issued.items():
        (folder / f"{name}.pem").write_text(pair.cert.read_text() + pair.key.read_text())
        shutil.copy(pair.cert, folder / f"{name}.crt")
        shutil.copy(pair.key, folder / f"{name}.crt.key")
    shutil.copy(ca.cert, folder / "ca.pem")
    return folder


def haproxy(folder, listeners, top=""):
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")
    text = (f"global; crt-base {folder}; ca-base {folder}; {top}\n"
            "defaults; timeout connect 5s; timeout client 9s; timeout server 9s; retries 0\n")
    for i, (bind, server) in enumerate(listeners):
        text += f"listen l{i}; bind :{PORT + i} {bind}; server a {server}\n"
    (folder / "haproxy.cfg").write_text(text.replace("; ", "\n    "))
    return folder / "haproxy.cfg", ["haproxy", "-db", "-f"], len(listeners)


def nginx(folder, listeners):
    if not (shutil.which("nginx") and STREAM_MODULE.exists()):
        pytest.skip("nginx or its stream module is not installed")
    servers = "".join(f"server {{ listen {PORT + i} {one} }}\n" for i, one in enumerate(listeners))
    (folder / "nginx.conf").write_text(f"events {{}}\nstream {{\n{servers}}}\n")
    top = f"load_module {STREAM_MODULE}; daemon off; master_process off; pid {folder}/nginx.pid;"
    return folder / "nginx.conf", ["nginx", "-e", "stderr", "-g", top, "-c"], len(listeners)


@pytest.fixture
def both(net, daemon, folder):
    """both(original, ask) returns ask(address) of each listener of both, and the tool's run."""
    def call(original, ask):
        file, command, count = original
        addresses = [(LB_ADDR[4], PORT + i) for i in range(count)]
        process = net.start(LB, "original", [*command, file], folder)
        try:
            wait_until(lambda: run(*net.inside(LB), "ss", "-Hltn",
                                   f"sport = {PORT + count - 1}").stdout, 20, "it listens")
            theirs = [ask(address) for address in addresses]
        finally:
            process.kill()
        done = run(IMPORTER, file, check=False)
        assert done.stdout, done.stderr
        with daemon({**yaml.safe_load(done.stdout), "acceleration": "relay"}):
            return theirs, [ask(address) for address in addresses], done
    return call


@pytest.fixture
def same(both):
    """same(original, ask) returns ask(address) of each listener, which both must agree on."""
    def compare(original, ask):
        theirs, ours, done = both(original, ask)
        assert done.returncode == 0, done.stderr
        assert ours == theirs
        return theirs
    return compare


@pytest.fixture
def serve(net):
    with contextlib.ExitStack() as stack:
        yield lambda kind, i=0: stack.callback(Backend(net, BACK + i, kind).close)


# --- clients --------------------------------------------------------------------------------------


def policies(net):
    return lambda at: {options: shake(net, at, options) for options in POLICY_CLIENTS}


def test_haproxy_agrees_on_the_same_versions_ciphers_groups_and_protocols(net, same, files, serve):
    serve(tls.echo)
    binds = ["alpn h2,http/1.1", "no-tlsv13 prefer-client-ciphers ecdhe secp521r1",
             "ssl-min-ver TLSv1.0 no-tlsv12 ciphers ALL:TLS_AES_128_GCM_SHA256:@SECLEVEL=0",
             "force-tlsv13 ciphersuites TLS_AES_256_GCM_SHA384 curves X25519"]
    got = same(haproxy(files, [(f"ssl crt rsa.pem {bind}", SERVER) for bind in binds]),
               policies(net))
    assert got[0]["-alpn mqtt"] and got[0]["-alpn http/1.1,h2"]["alpn"] == "h2"
    assert got[2]["-tls1 -cipher ALL:@SECLEVEL=0"] and not got[1]["-tls1_3"]


def test_nginx_agrees_on_the_same_versions_ciphers_groups_and_protocols(net, same, files, serve):
    serve(tls.echo)
    own = f"ssl; ssl_certificate rsa.pem; ssl_certificate_key rsa.pem; proxy_pass {SERVER};"
    got = same(nginx(files, [
        f"{own} ssl_protocols TLSv1 TLSv1.1 TLSv1.2; ssl_alpn h2 http/1.1;",
        f"{own} ssl_protocols TLSv1.2 TLSv1.3; ssl_prefer_server_ciphers on; ssl_ecdh_curve X25519;"
        "ssl_ciphers TLS_AES_256_GCM_SHA384:ECDHE+AESGCM:ECDHE+SHA256;"]), policies(net))
    assert not got[0]["-alpn mqtt"] and not got[0]["-tls1_3"] and got[1]["-tls1_3"]


def certificates(net):
    def ask(at):
        got = (shake(net, at, f"-status -tls1_2 {only['-tls1_2']}", name)
               for name in ("app.example", "x.wild.example", "listed.example")
               for only in (ECDSA_ONLY, RSA_ONLY))
        return [one and one["subject"] + "+" * bool(one["stapled"]) for one in got]
    return ask


def test_haproxy_presents_the_same_certificates(net, same, files, serve, ca, issued):
    serve(tls.echo)
    (files / "certs").mkdir()
    for source, target in (("ec.pem", "bundle.ecdsa"), ("rsa.pem", "bundle.rsa"),
                           ("wild.crt", "certs/a.crt"), ("wild.crt.key", "certs/a.crt.key"),
                           ("rsa.pem", "certs/b.pem"), ("ca.pem", "bundle.rsa.issuer"),
                           (ca.ocsp(issued["rsa"]), "bundle.rsa.ocsp")):
        shutil.copy(files / source, files / target)
    # HAProxy starts in spite of an empty response, and one that is about another certificate.
    (files / "bundle.ecdsa.ocsp").touch()
    shutil.copy(ca.ocsp(issued["ec"]), files / "certs/a.crt.ocsp")
    shutil.copy(files / "ca.pem", files / "bundle.ecdsa.issuer")
    shutil.copy(files / "ca.pem", files / "certs/a.crt.issuer")
    (files / "list").write_text("# by name\nwild.crt\nrsa.pem listed.example\n")
    binds = ["crt wild.pem crt bundle", "crt certs/ strict-sni", f"crt-list {files}/list"]
    assert same(haproxy(files, [(f"ssl {bind}", SERVER) for bind in binds]), certificates(net)) == [
        ["ec", "rsa+", "wild", None, "wild", None], [None, "rsa", "wild", None, None, None],
        ["wild", None, "wild", None, None, "rsa"]]


def test_nginx_presents_the_same_certificates(net, same, files, serve):
    serve(tls.echo)
    pairs = "".join(f"ssl_certificate {name}.pem; ssl_certificate_key {name}.pem;"
                    for name in ("ec", "rsa", "wild"))
    assert same(nginx(files, [f"ssl; {pairs} proxy_pass {SERVER};"]),
                certificates(net)) == [["wild", "rsa"] * 3]


def test_the_same_clients_are_admitted_and_resume_their_sessions(net, same, files, serve, ca,
                                                                 issued):
    serve(tls.echo)
    first = Authority(files, "first", ca)
    second = Authority(files, "second", first)
    far = second.issue("far", usage="clientAuth")
    far.cert.write_text("".join(of.cert.read_text() for of in (far, second, first)))
    stranger = Authority(files, "other").issue("stranger", usage="clientAuth")

    def visit(at, cert):
        context, session = tls.client_context(ca.cert, cert), None
        try:
            for _ in range(2):
                with tls.connect(net, at, context, session=session) as c:
                    c.sendall(b"x")
                    if c.recv(1) != b"x":
                        return "refused"
                    session, resumed = c.session, c.session_reused
                    c.unwrap()
        except OSError:
            return "refused"
        return "resumed" if resumed else "served"

    def ask(at):
        return [visit(at, cert) for cert in (None, issued["client"], far, stranger)]

    assert same(haproxy(files, [("ssl crt ec.pem ca-file ca.pem verify optional", SERVER)],
                        "ssl-default-bind-options no-tls-tickets"),
                ask) == [["resumed", "resumed", "resumed", "refused"]]
    assert same(nginx(files, [
        "ssl; ssl_certificate ec.pem; ssl_certificate_key ec.pem; ssl_protocols TLSv1.2;"
        "ssl_verify_client on; ssl_client_certificate ca.pem; ssl_session_tickets off;"
        "ssl_session_cache shared:s:1m; ssl_session_timeout 2h; proxy_half_close on;"
        f"proxy_pass {SERVER};"]), ask) == [["refused", "resumed", "refused", "refused"]]


def differences(done):
    return re.findall(r"differs: .* (\S+\.pem) .*\[(\w+)\]", done.stderr)


@pytest.mark.parametrize("program", ["haproxy", "nginx"])
@pytest.mark.parametrize("verified", ["client", "server"])
def test_an_authority_without_its_root_is_a_difference(net, both, files, serve, ca, program,
                                                       verified):
    middle = Authority(files, "middle", ca)
    pair = middle.issue("app.example", usage="clientAuth,serverAuth")
    for name, root in ("whole.pem", ca), ("part.pem", Authority(files, "other")):
        (files / name).write_text(middle.cert.read_text() + root.cert.read_text())
    serve(tls.echo if verified == "client" else telling(pair, ca))
    context = tls.client_context(ca.cert, pair)

    def is_served(at):
        with contextlib.suppress(OSError), tls.connect(net, at, context) as c:
            c.sendall(b"x")
            return bool(c.recv(1))
        return False

    names, own = ("whole.pem", "part.pem"), "ssl crt ec.pem"
    if program == "haproxy":
        original = haproxy(files, [
            (f"{own} ca-file {name} verify required", SERVER) if verified == "client"
            else (own, f"{SERVER} ssl ca-file {name}") for name in names])
    else:
        trust = {"client": "ssl_verify_client on; ssl_client_certificate",
                 "server": "proxy_ssl on; proxy_ssl_verify on; proxy_ssl_name app.example;"
                           "proxy_ssl_session_reuse off; proxy_ssl_trusted_certificate"}[verified]
        original = nginx(files, ["ssl; ssl_certificate ec.pem; ssl_certificate_key ec.pem;"
                                 f"{trust} {name}; proxy_pass {SERVER};" for name in names])
    theirs, ours, done = both(original, is_served)
    assert (theirs, ours) == ([True, False], [True, True])
    assert differences(done) == [(f"{files}/part.pem", "security")]


def test_a_common_name_that_selects_a_certificate_only_in_haproxy_is_a_difference(net, both, files,
                                                                                  serve, ca):
    serve(tls.echo)
    for name, covers in (("default", "b"), ("second", "b"), ("strict", "b"), ("covered", "*.own")):
        pair = ca.issue(f"{covers}.example", cn="a.own.example")
        (files / f"{name}.pem").write_text(pair.cert.read_text() + pair.key.read_text())
    binds = ["default.pem crt ec.pem", "ec.pem crt second.pem", "strict.pem strict-sni",
             "covered.pem strict-sni"]
    theirs, ours, done = both(haproxy(files, [(f"ssl crt {bind}", SERVER) for bind in binds]),
                              lambda at: (shake(net, at, "", "a.own.example") or {}).get("subject"))
    assert (theirs, ours) == (["a.own.example"] * 4, ["a.own.example", "ec", None, "a.own.example"])
    assert differences(done) == [(f"{files}/{name}.pem", "outage") for name in ("second", "strict")]


# --- backends -------------------------------------------------------------------------------------


def telling(pair, ca, old=False):
    """A kind of backend that tells what its handshake has agreed on. <old>: it has TLS 1.0 only."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)
    context.load_verify_locations(ca.cert)
    context.set_alpn_protocols(["h2", "mqtt"])
    context.sni_callback = lambda conn, name, _: setattr(conn, "asked", name)
    if old:
        context.set_ciphers("AES128-SHA:@SECLEVEL=0")
        context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1
    else:
        context.verify_mode = ssl.CERT_OPTIONAL

    def one(conn, _):
        with contextlib.suppress(OSError), context.wrap_socket(conn, server_side=True) as c:
            c.recv(1)
            # Whether HAProxy resumes depends on its thread. These files say not to in TLS 1.2.
            resumed = c.session_reused and c.version() == "TLSv1.2"
            c.sendall(f"{c.asked} {c.selected_alpn_protocol()} {c.version()} "
                      f"{bool(c.getpeercert())} {resumed} {c.cipher()[0]}".encode())
    return one


@pytest.fixture
def told(net, serve, ca, issued):
    """told(address): what the backend tells the second of two clients; "" if it is refused."""
    serve(telling(issued["rsa"], ca))
    serve(telling(issued["rsa"], ca, old=True), 1)
    context = tls.client_context(verify=False, alpn=["h2"])

    def ask(at):
        for _ in range(2):
            got = b""
            with contextlib.suppress(OSError), tls.connect(net, at, context) as c:
                c.sendall(b"?")
                got = c.recv(200)
                c.recv(1)
        return got.decode()
    return ask


def assert_beginnings(got, expected):
    for text, beginning in itertools.zip_longest(got, expected):
        assert text.startswith(beginning) and bool(text) == bool(beginning), got


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1 is deprecated")
def test_haproxy_asks_and_accepts_the_same_of_its_servers(same, files, told):
    servers = {f"{SERVER} ssl ca-file ca.pem": "None None TLSv1.3 False",
               f"{SERVER} ssl ca-file ca.pem verifyhost app.example": "None None",
               f"{SERVER} ssl ca-file ca.pem verifyhost other.example": "",
               f"{SERVER} ssl ca-file ca.pem sni str(other.example)": "",
               f"{SERVER} ssl ca-file wild.crt": "",
               f"{SERVER} ssl ca-file ca.pem sni ssl_fc_sni alpn mqtt": "app.example mqtt",
               f"{SERVER} ssl verify none crt client.crt ssl-max-ver TLSv1.2 no-ssl-reuse "
               "ciphers ECDHE+AES128+AESGCM": "None None TLSv1.2 True False ECDHE-RSA-AES128",
               f"{BACKEND_ADDR[4]}:{BACK + 1} ssl verify none": "None None TLSv1 ",
               f"{BACKEND_ADDR[4]}:{BACK + 1} ssl verify none no-tlsv10": ""}
    assert_beginnings(same(haproxy(files, [("ssl crt ec.pem alpn h2", one) for one in servers]),
                           told), servers.values())


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1 is deprecated")
def test_nginx_asks_and_accepts_the_same_of_its_servers(same, files, told):
    verify = "proxy_ssl_verify on; proxy_ssl_trusted_certificate ca.pem; proxy_ssl_name"
    sends = "proxy_ssl_server_name on; proxy_ssl_name"
    servers = {f"{SERVER}; {verify} app.example;": "None None TLSv1.2 False",
               f"{SERVER}; {verify} other.example;": "",
               f"{SERVER}; {sends} other.example;": "other.example None",
               f"{SERVER}; {sends} $ssl_server_name;": "app.example None",
               f"{BACKEND_ADDR[4]}:{BACK + 1};": "None None TLSv1 "}
    own = ("ssl; ssl_certificate ec.pem; ssl_certificate_key ec.pem; ssl_alpn h2; proxy_ssl on; "
           "proxy_ssl_session_reuse off; proxy_ssl_protocols TLSv1 TLSv1.1 TLSv1.2; proxy_pass")
    assert_beginnings(same(nginx(files, [f"{own} {one}" for one in servers]), told),
                      servers.values())
