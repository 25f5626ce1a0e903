# SPDX-License-Identifier: MIT
"""
Seeded files with many random listeners run under HAProxy or nginx, and imported under the daemon.
Every kind of client must get the same server from both, at each listener about which lb-import
reports no difference. LB_SEEDS=N runs more files.
"""
import contextlib
import itertools
import os
import random
import re
import socket
import ssl
import subprocess
import tempfile
from pathlib import Path

import pytest
import yaml

from lbtest import tls
from lbtest.certs import Authority
from lbtest.compared import IMPORTER, PORT, WAIT, Stage, start_original
from lbtest.daemon import Daemon
from lbtest.net import BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import PATIENCE, run
from lbtest.scene import PORTS

LISTENERS = 20
SOURCES = "10.81.0.2", "10.81.0.130"
NAMES = "a.org", "www.a.org", "ba.org", "www.a.org.b.net", "b.net", None
HELLOS = [(name, alpn) for name in NAMES for alpn in ((), ("h2", "http/1.1"))] + [
    ("a.org", ("http/1.1",)), ("b.net", ("acme-tls/1",))]
PLAIN = b"SSH-2.0-OpenSSH_9.2\r\n", b"\x00\x0e\x38\x01\x02\x03\x04\x05\x06", b"something else\n"
SERVERS = {letter: f"{BACKEND_ADDR[4]}:{port}" for letter, port in PORTS.items()}

# --- HAProxy --------------------------------------------------------------------------------------

NAME_TESTS = (" -i A.org", " a.org b.net", " -m end .a.org", " -m end a.org", " -m beg www.",
              " -m dom a.org", " -m sub a.o", " -m found", r" -m reg ^(www\.)?a\.org$",
              ",lower -f FOLDER/names")
OF_ADDRESS = "src 10.81.0.2", "src 10.81.0.128/25 ::1", "src 10.81.0.0/24", "dst_port 7000:7009"
OF_HELLO = (*("req.ssl_sni" + test for test in NAME_TESTS), "req.ssl_alpn h2",
            "req.ssl_alpn acme-tls/1", "req.ssl_hello_type 1", "req.ssl_ver gt 0",
            "req.payload(0,4) -m str SSH-", "payload(0,3) -m bin 535348", "req.len gt 0",
            "req.payload(2,1) -m bin 38", *OF_ADDRESS)
OF_HANDSHAKE = (*("ssl_fc_sni" + test for test in NAME_TESTS), "ssl_fc_alpn h2",
                "ssl_fc_alpn -i HTTP/1.1", "ssl_fc_has_sni", *OF_ADDRESS)


def haproxy_rules(draw, tests, backends):
    """The lines of a frontend that select among <backends>, and perhaps reject."""
    lines = [f"acl x{n} {draw.choice(tests)}" for n in (0, 1, 1)]

    def condition():
        def term():
            return draw.choice(("", "", "!")) + draw.choice(
                ("x0", "x1", *(f"{{ {draw.choice(tests)} }}" for _ in range(4))))
        return draw.choice(("if ", "if ", "if ", "unless ")) + " || ".join(
            " ".join(term() for _ in range(draw.choice((1, 1, 2))))
            for _ in range(draw.choice((1, 1, 2))))

    if tests is OF_HELLO:
        # A test that holds for no client makes HAProxy wait for the data of each.
        lines += ["tcp-request inspect-delay 1h",
                  "tcp-request content reject if { req.payload(0,2) -m bin ffff }"]
    # With `req.len`, HAProxy would wait for more data until the delay is over.
    for _ in range(draw.choice((0, 0, 1, 2))):
        rule = f"tcp-request content {draw.choice(('accept', 'reject', 'reject'))} {condition()}"
        if not any("req.len" in line or "ssl_ver" in line for line in (rule, *lines[:3])):
            lines.append(rule)
    lines += [f"use_backend {draw.choice(backends)} {condition()}"
              for _ in range(draw.randint(1, 4))]
    if not draw.randrange(4):
        fetch = "req.ssl_sni" if tests is OF_HELLO else "ssl_fc_sni"
        lines.append(f"use_backend %[{fetch},lower,map{draw.choice(('', '_end', '_dom', '_beg'))}"
                     f"(FOLDER/map{draw.choice(('', ',C'))})]")
    return lines + [f"default_backend {draw.choice(backends)}"] * bool(draw.randrange(5))


def haproxy_listener(draw, port):
    ends_tls = "ssl crt FOLDER/both.pem alpn h2,http/1.1"
    kind = draw.choice(("passes", "passes", "ends", "chain"))
    if kind == "ends":
        return [f"frontend f{port}", f"bind :{port} {ends_tls}",
                *haproxy_rules(draw, OF_HANDSHAKE, "ABC")]
    if kind == "passes":
        return [f"frontend f{port}", f"bind :{port}", *haproxy_rules(draw, OF_HELLO, "ABC")]
    inner = tuple(test for test in OF_HANDSHAKE if "dst_port" not in test)
    return [f"frontend f{port}", f"bind :{port}",
            *haproxy_rules(draw, OF_HELLO, ("A", f"link{port}", f"link{port}")),
            f"backend link{port}", f"server s abns@{port} send-proxy-v2",
            f"frontend inner{port}", f"bind abns@{port} accept-proxy {ends_tls}",
            *haproxy_rules(draw, inner, "ABC")]


def haproxy_frame():
    lines = ["defaults", "timeout connect 1m", "timeout client 1h", "timeout server 1h"]
    for letter, address in SERVERS.items():
        lines += [f"backend {letter}", f"server s {address}"]
    return lines, []


# --- nginx ----------------------------------------------------------------------------------------

NAME_KEYS = ("a.org", "B.net", "*.a.org", "www.*", "www.a.*", "*.net", "''", r"~^(www\.|b)a\.org$",
             r"~*A\.ORG", r"~^www\.")
OF_REMOTE = {"$remote_addr": ("10.81.0.2", "10.81.0.130", r"~^10\.81\."),
             "geo": ("10.81.0.0/24", "10.81.0.128/25", "10.81.0.2", "10.0.0.0/8"),
             "$server_port": ("7001", "7002", "~^701")}
OF_PREREAD = {"$ssl_preread_server_name": NAME_KEYS,
              "$ssl_preread_alpn_protocols": (r"~\bh2\b", r"~\bhttp/1.1\b", "acme-tls/1"),
              "$ssl_preread_protocol": ("''", "~^TLS"), **OF_REMOTE}
OF_SSL = {"$ssl_server_name": NAME_KEYS, "$ssl_alpn_protocol": ("h2", "http/1.1", "''"),
          **OF_REMOTE}


def nginx_maps(draw, sources, name, targets):
    """Up to three maps. The last one is $<name>, and each may have an earlier one as a value."""
    lines, values = [], [*targets, SERVERS["B"], "''"]
    for variable in (f"${name}x", f"${name}y", f"${name}")[draw.randrange(3):]:
        source = draw.choice([*sources, next(iter(sources))])
        keys = draw.sample(sources[source], draw.randint(1, min(4, len(sources[source]))))
        keys += ["default"] * bool(draw.randrange(5))
        choices = targets if source == "geo" else values
        lines += [f"geo {variable} {{" if source == "geo" else
                  f"map {source} {variable} {{ hostnames;",
                  *(f"{key} {draw.choice(choices)};" for key in keys), "}"]
        values += [variable] * 3
    return lines


def nginx_listener(draw, port):
    ends_tls = ("ssl_certificate FOLDER/both.pem; ssl_certificate_key FOLDER/both.pem; "
                "ssl_protocols TLSv1.2 TLSv1.3; ssl_alpn h2 http/1.1;")
    kind = draw.choice(("passes", "passes", "ends", "chain"))
    if kind == "ends":
        return [*nginx_maps(draw, OF_SSL, f"v{port}", "ABC"),
                f"server {{ listen {port} ssl; {ends_tls} proxy_pass $v{port}; }}"]
    outer = f"server {{ listen {port}; ssl_preread on; proxy_pass $v{port};"
    if kind == "passes":
        return [*nginx_maps(draw, OF_PREREAD, f"v{port}", "ABC"), outer + "}"]
    inner = {key: OF_SSL[key] for key in OF_SSL if key != "$server_port"}
    return [*nginx_maps(draw, OF_PREREAD, f"v{port}", ("A", f"link{port}")),
            outer + "proxy_protocol on; }",
            f"upstream link{port} {{ server unix:FOLDER/{port}; }}",
            *nginx_maps(draw, inner, f"w{port}", "ABC"),
            f"server {{ listen unix:FOLDER/{port} ssl proxy_protocol; set_real_ip_from unix:;",
            draw.choice(("", "deny 10.81.0.128/25;", "allow 10.81.0.130; deny all;")),
            f"{ends_tls} proxy_pass $w{port}; }}"]


def nginx_frame():
    return (["events {}", "stream {",
             *(f"upstream {letter} {{ server {to}; }}" for letter, to in SERVERS.items())], ["}"])


# --- the clients ----------------------------------------------------------------------------------


def say_hello(conn, context, name):
    """The answer to a ClientHello: a server's letter, with `tls` if a handshake came first."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    session, spoken = context.wrap_bio(incoming, outgoing, server_hostname=name), False
    while True:
        with contextlib.suppress(ssl.SSLWantReadError):
            session.do_handshake()
            if not spoken:
                spoken = session.write(b"hello\n")
            answer = session.read(2).decode()
            return "tls " + answer if answer else "-"
        conn.sendall(outgoing.read())
        data = conn.recv(65536)
        if not data or data in (b"A", b"B", b"C", b"A+", b"B+", b"C+"):
            return data.decode() or "-"
        incoming.write(data)


def ask_all(ports):
    """Maps each port, address and kind of client to what it gets."""
    answers, contexts = {}, {}
    for alpn in {alpn for _, alpn in HELLOS}:
        contexts[alpn] = tls.client_context(verify=False)
        if alpn:
            contexts[alpn].set_alpn_protocols(alpn)
    for port, source, says in itertools.product(ports, SOURCES, (*HELLOS, *PLAIN)):
        try:
            with socket.create_connection((LB_ADDR[4], port), WAIT * PATIENCE, (source, 0)) as conn:
                conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if says in PLAIN:
                    conn.sendall(says)
                    got = conn.recv(2).decode("latin-1")
                else:
                    got = say_hello(conn, contexts[says[1]], says[0])
        except (ConnectionError, ssl.SSLError):
            got = "-"
        answers[port, source, says] = got if re.fullmatch(r"(tls )?[ABC]\+?", got) else "-"
    return answers


def compose(folder, suffix, seed):
    """Writes the file. Returns it, and the lines of each port's listener by their numbers."""
    frame, listener = {".cfg": (haproxy_frame, haproxy_listener),
                       ".conf": (nginx_frame, nginx_listener)}[suffix]
    draw, (lines, end), own = random.Random(seed), frame(), {}
    for port in range(PORT, PORT + LISTENERS):
        own[port] = dict(enumerate(listener(draw, port), len(lines) + 1))
        lines += own[port].values()
    pair = Authority(folder).issue("a.org")
    (folder / "both.pem").write_text(Path(pair.cert).read_text() + Path(pair.key).read_text())
    (folder / "names").write_text("# some names\nba.org\nb.net\n")
    (folder / "map").write_text("www. A\na.org B\nwww.a C\nb.net nowhere\n")
    file = folder / f"original{suffix}"
    file.write_text("\n".join(lines + end).replace("FOLDER", str(folder)) + "\n")
    return file, own


@pytest.mark.parametrize("seed", range(int(os.environ.get("LB_SEEDS", "1"))))
@pytest.mark.parametrize("suffix", [".cfg", ".conf"], ids=["haproxy", "nginx"])
def test_every_client_gets_the_same_server(ready_to_test, folder, suffix, seed):
    def start_imported(stage, _):
        # A denied client would wait for its timeout.
        config = {**yaml.safe_load(done.stdout), "acceleration": "relay", "admission": "off"}
        daemon = Daemon(stage.net, stage.folder, config)
        stage.stack.callback(daemon.kill)
        return daemon.start().process, None

    # The path of a unix socket must be short.
    with tempfile.TemporaryDirectory() as short:
        os.chmod(short, 0o755)
        file, own = compose(Path(short), suffix, seed)
        done = subprocess.run([IMPORTER, file], capture_output=True, text=True, check=False)
        differing = {int(n) for n in re.findall(r":(\d+): differs", done.stderr)}
        ports = [port for port, lines in own.items() if not differing & set(lines)]
        assert done.returncode in (0, 2) and len(ports) >= LISTENERS / 2, done.stderr
        answers = []
        for start in start_original, start_imported:
            with contextlib.ExitStack() as stack:
                net = Stage(stack, folder, start, file).net
                device = run(*net.inside(CLIENT), "ip", "-o", "route", "get", LB_ADDR[4]).stdout
                net.ip(CLIENT, f"address add {SOURCES[1]}/24 dev {device.split()[2]}")
                answers.append(net.call(CLIENT, ask_all, ports))
    assert {"A", "B", "C", "-"} <= {got.removeprefix("tls ") for got in answers[0].values()}
    for client, expected in answers[0].items():
        assert answers[1][client] == expected, "\n".join([str(client), *own[client[0]].values()])
