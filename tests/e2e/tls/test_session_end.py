# SPDX-License-Identifier: MIT
"""No resumed session outlasts its lifetime, or what its full handshake has verified."""
import ssl
import time

import pytest

from lbtest import tls
from lbtest.certs import Authority
from lbtest.clock import Clock
from lbtest.process import wait_until
from lbtest.tls_rule import AT, ca, echo, pair, ping, refused, serve, start  # fixtures, too

pytestmark = [pytest.mark.whole,
              pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])]
stores = pytest.mark.parametrize("store", [{}, {"session_tickets": False, "session_cache": 99}],
                                 ids=["tickets", "cache"])


@pytest.fixture(scope="module", params=["certificate", "authority", "list"])
def chain(request, ca):
    """A certificate with its chain, and their revocation lists. One part lasts for 100 minutes."""
    ends = {request.param: time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 6000))}
    middle = Authority(ca.folder, "middle", ca, ends.get("authority"))
    own = middle.issue("app.example", usage="clientAuth,serverAuth", end=ends.get("certificate"))
    own.cert.write_text(own.cert.read_text() + middle.cert.read_text())
    lists = ca.crl(6000) if "list" in ends else ca.crl()
    lists.write_text(lists.read_text() + middle.crl().read_text())
    return own, str(lists)


def visits(net, context, clock, minutes):
    """Connects at each of <minutes> with the latest ticket. Returns which resumed, and that one."""
    resumed, session = [], None
    for minute in minutes:
        clock.set_ahead(minute)
        with tls.connect(net, AT, context, session=session) as c:
            ping(c)
            resumed.append(c.session_reused)
            session = c.session
    return resumed, session


@stores
def test_new_tickets_do_not_prolong_a_session(net, start, echo, ca, folder, version, store):
    clock = Clock(folder)
    d = start({"client_ca": str(ca.cert), "client_auth": "optional", "session_lifetime_ms": "1h",
               **store}, clock.wrap)
    for own in (None, ca.issue("client", usage="clientAuth")):
        context = tls.client_context(ca.cert, own, version=version)
        assert visits(net, context, clock, (0, 20, 40, 70, 80))[0] == [
            False, True, True, False, True]
    d.stop()


@stores
def test_a_client_cannot_resume_when_its_chain_has_expired(net, start, echo, ca, folder, chain,
                                                           version, store):
    clock = Clock(folder)
    d = start({"client_ca": str(ca.cert), "client_crl": chain[1], **store}, clock.wrap)
    context = tls.client_context(ca.cert, chain[0], version=version)
    resumed, session = visits(net, context, clock, (0, 10, 20))
    assert resumed == [False, True, True]
    clock.set_ahead(101)
    refused(net, context, session=session)
    d.wait_flows(4)
    assert d.access_log.read_text().count("has expired") == 1
    d.stop()


def test_a_backend_is_refused_when_its_chain_has_expired(net, start, serve, ca, folder, chain,
                                                         version):
    serve(tls.serving(chain[0], tls.echo, version=version))
    clock, context = Clock(folder), tls.client_context(ca.cert)
    d = start(wrap=clock.wrap, retries=0, missing_close_notify="fin",
              backend_tls={"ca": str(ca.cert), "crl": chain[1], "name": "app.example"})
    visits(net, context, clock, (0, 10, 20))
    assert d.metric("l4lb_tls_handshakes_total", side="backend", result="resumed") == 2
    clock.set_ahead(101)
    refused(net, context)
    assert "backend_tls_failed" in [f["reason"] for f in d.wait_flows(4)]
    d.stop()


def test_a_check_fails_when_the_chain_has_expired(start, serve, ca, folder, chain, version):
    resumed = []

    def answer(conn, _):
        conn.recv(999)
        resumed.append(conn.session_reused)
        conn.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")

    serve(tls.serving(chain[0], answer, version=version))
    clock = Clock(folder)
    d = start(wrap=clock.wrap,
              health_check={"protocol": "http", "interval_ms": 100, "timeout_ms": "20s"},
              backend_tls={"ca": str(ca.cert), "crl": chain[1], "name": "app.example"})
    wait_until(lambda: any(resumed), 10, "a check resumes a session")
    clock.set_ahead(101)
    wait_until(lambda: any("down" in line and "has expired" in line for line in d.log.split("\n")),
               10, lambda: d.log)
    d.stop()
