# SPDX-License-Identifier: MIT
"""
share_tickets: a TLS session that began at one node of a cluster is resumed at another. That holds
for TLS 1.2 and 1.3 and while keys are replaced, but never with another key, or where other client
certificates are asked for.
"""
import glob
import re

import pytest

from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.clock import Clock
from lbtest.daemon import PROGRAM, Daemon, rule
from lbtest.nodes import PORT, Nodes
from lbtest.process import SAN, run, wait_until
from lbtest.versions import releases

KEY1, KEY2 = "11" * 32, "22" * 32
VERSIONS = ("tls1_2", "tls1_3")


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def pair(ca):
    return ca.issue("app.example")


def says_y_and_goes(conn, _stop):
    conn.sendall(b"y")


def write_keys(folder, number, *keys):
    path = folder / f"cluster-{number}.key"
    path.write_text("".join(f"{k}\n" for k in keys))
    path.chmod(0o600)
    return str(path)


class Pair:
    """Two nodes with the same rule, and a backend each."""

    def __init__(self, folder, pair):
        self.folder, self.pair, self.nodes, self.sessions = folder, pair, Nodes(2), 0
        self.backends = [Backend(n, 7999, says_y_and_goes, "127.0.0.1") for n in self.nodes.nodes]
        self.daemons = []

    def start(self, number, keys=(KEY1,), wrap=(), program=PROGRAM, **tls):
        node = self.nodes.nodes[number]
        d = Daemon(node, self.folder, {
            "cluster": {"enabled": True, "name": f"node-{number}",
                        "bind_addr": f"{node.addr}:{PORT}",
                        "key_file": write_keys(self.folder, number, *keys),
                        "peers": [f"{n.addr}:{PORT}" for n in self.nodes.nodes]},
            "rules": [rule("web", f"{node.addr}:6443", ["127.0.0.1:7999"], acceleration="relay",
                           tls={"enabled": True, "share_tickets": True, **self.pair.config(),
                                **tls})],
            "workers": 1}, wrap=wrap)
        d.command[d.command.index(PROGRAM)] = program
        self.daemons.append(d)
        return d.start()

    def handshake(self, number, version, session=None, keep=None, code=0, own=None):
        """Connects to a node with openssl s_client. Returns "New" or "Reused"."""
        files = [*(["-sess_in", session] if session else []),
                 *(["-sess_out", keep] if keep else []),
                 *(["-cert", own.cert, "-key", own.key] if own else [])]
        node = self.nodes.nodes[number]
        done = run(*node.inside(None), "openssl", "s_client", "-connect", f"{node.addr}:6443",
                   "-servername", "app.example", f"-{version}", "-ign_eof", *files,
                   "-no-CAfile", "-no-CApath", "-no-CAstore", check=False, stdin="")
        assert done.returncode == code, done.stdout + done.stderr
        return re.search(r"^(New|Reused), TLSv", done.stdout, re.M).group(1) if not code else None

    def begin(self, number, version):
        """Begins a TLS session at a node. Returns the file that holds it."""
        self.sessions += 1
        session = self.folder / f"session-{self.sessions}"
        assert self.handshake(number, version, keep=session) == "New"
        return session

    def close(self):
        for d in self.daemons:
            d.kill()
        for b in self.backends:
            b.close()
        self.nodes.close()


@pytest.fixture
def nodes(ready_to_test, folder, pair):
    made = Pair(folder, pair)
    yield made
    made.close()


@pytest.mark.parametrize("version", VERSIONS)
def test_a_session_is_resumed_at_the_other_node(nodes, folder, version):
    ds = [nodes.start(0), nodes.start(1)]
    for here, there in ((0, 1), (1, 0)):
        session = nodes.begin(here, version)
        assert nodes.handshake(there, version, session) == "Reused"
    # A restarted node resumes sessions from before its restart.
    session = nodes.begin(0, version)
    ds[0].stop()
    ds[0].start()
    assert nodes.handshake(0, version, session) == "Reused"
    assert ds[1].metric("l4lb_tls_handshakes_total", result="resumed") == 1


@releases()
def test_old_build_shares_the_cluster_and_its_tickets(nodes, release):
    ds = [nodes.start(0, program=release), nodes.start(1)]
    wait_until(lambda: all(d.ctl("cluster")["cluster"]["alive"] == 2 for d in ds), 20,
               "each node decrypts the datagrams of the other")
    assert all(d.ctl("cluster")["cluster"]["sealed"] for d in ds)
    for version in VERSIONS:
        for here, there in ((0, 1), (1, 0)):
            assert nodes.handshake(there, version, nodes.begin(here, version)) == "Reused"


@releases()
def test_old_build_cannot_prolong_a_session_at_this_one(nodes, folder, ca, release):
    clock, own = Clock(folder), ca.issue("client", usage="clientAuth")
    nodes.start(0, program=release, wrap=clock.wrap, client_ca=str(ca.cert))
    nodes.start(1, wrap=clock.wrap, client_ca=str(ca.cert))

    def visit(number, file, first=False):
        return nodes.handshake(number, "tls1_3", None if first else file, file, own=own)
    sessions = [folder / "of-old", folder / "of-new"]
    assert [visit(number, file, first=True) for number, file in enumerate(sessions)] == ["New"] * 2
    clock.set_ahead(100)
    assert [visit(0, file) for file in sessions] == ["Reused"] * 2
    clock.set_ahead(130)
    assert [visit(1, file) for file in sessions] == ["New"] * 2


@pytest.mark.parametrize("version", VERSIONS)
def test_sessions_are_resumed_while_the_cluster_key_changes(nodes, folder, version):
    ds = [nodes.start(0), nodes.start(1)]
    first = nodes.begin(0, version)
    for step in ([KEY1, KEY2], [KEY2, KEY1], [KEY2]):
        session = nodes.begin(0, version)
        for number, d in enumerate(ds):
            write_keys(folder, number, *step)
            assert d.ctl("reload")["ok"]
            # First only one node has the new keys, then both.
            for here, there in ((0, 1), (1, 0)):
                assert nodes.handshake(there, version, nodes.begin(here, version)) == "Reused"
        # In the last step, the session's ticket was encrypted with the key that remains.
        assert nodes.handshake(1, version, session) == "Reused"
    assert nodes.handshake(1, version, first) == "New"


@pytest.mark.parametrize("version", VERSIONS)
def test_sessions_are_resumed_when_clocks_are_an_hour_apart_but_not_four(nodes, version):
    """
    Each hour has its own key. With their clocks apart, the two nodes cannot even form a cluster.
    """
    found = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not found or SAN:
        pytest.skip("a sanitizer wants to be loaded first" if SAN else "libfaketime is missing")

    def later(hours):
        return ("env", f"LD_PRELOAD={found[0]}", f"FAKETIME=+{hours}h",
                "FAKETIME_DONT_FAKE_MONOTONIC=1")
    nodes.start(0)
    one = nodes.start(1, wrap=later(1))
    session = nodes.begin(0, version)
    assert nodes.handshake(1, version, session) == "Reused"
    assert nodes.handshake(0, version, nodes.begin(1, version)) == "Reused"
    one.stop()
    nodes.start(1, wrap=later(4))
    assert nodes.handshake(1, version, session) == "New"
    assert nodes.handshake(0, version, nodes.begin(1, version)) == "New"


@pytest.mark.parametrize("version", VERSIONS)
def test_a_node_with_another_key_resumes_no_session_but_serves_the_client(nodes, version):
    nodes.start(0)
    stranger = nodes.start(1, keys=(KEY2,))
    session = nodes.begin(0, version)
    assert nodes.handshake(1, version, session) == "New"
    assert nodes.handshake(0, version, session) == "Reused"
    assert stranger.metric("l4lb_tls_handshakes_total", result="failed") == 0
    stranger.stop()
    # A node that does not share tickets cannot resume the session either.
    nodes.start(1, share_tickets=False)
    assert nodes.handshake(1, version, session) == "New"
    assert nodes.handshake(0, version, nodes.begin(1, version)) == "New"


@pytest.mark.parametrize("version", VERSIONS)
def test_a_ticket_does_not_replace_a_client_certificate(nodes, ca, version):
    """
    The rule has the same name on both nodes, but the second one requires a client certificate.
    """
    nodes.start(0)
    strict = nodes.start(1, client_ca=str(ca.cert))
    session = nodes.begin(0, version)
    nodes.handshake(1, version, session, code=1)
    assert strict.metric("l4lb_tls_handshakes_total", result="resumed") == 0
    wait_until(lambda: strict.metric("l4lb_tls_handshakes_total", result="failed") == 1, 5,
               "the failure is counted")
    strict.stop()
    # With optional client certificates a full handshake takes place, without a certificate.
    nodes.start(1, client_ca=str(ca.cert), client_auth="optional")
    assert nodes.handshake(1, version, session) == "New"
