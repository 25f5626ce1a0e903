# SPDX-License-Identifier: MIT
"""
malloc(3) fails once while the daemon serves a TLS client: the client gets its complete answer, or
an error, but never waits in vain.
"""
import pytest

from lbtest import tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.daemon import rule
from lbtest.faults import Faults
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.process import SAN, wait_until

LISTEN, BACK = 7690, 8690
QUESTION = b"question"
ANSWER = b"answer" * 100
# One flow makes fewer calls of malloc than this.
LAST = 500


def answer(conn, stop):
    """Answers once, then closes."""
    if conn.recv(len(QUESTION)):
        conn.sendall(ANSWER)


def ask(client):
    """All data until the end, or the error instead. A timeout is neither and fails the test."""
    got = b""
    try:
        client.sendall(QUESTION)
        while more := client.recv(65536):
            got += more
    except TimeoutError:
        raise
    except OSError as error:
        return error
    return got


@pytest.mark.skipif(SAN, reason="a sanitizer's heap is its own")
def test_a_client_is_not_left_waiting(net, daemon, folder, tmp_path):
    faults = Faults(folder)
    pair = Authority(tmp_path).issue("app.example")
    context = tls.client_context(verify=False)
    address = (LB_ADDR[4], LISTEN)
    backend = Backend(net, BACK, answer)
    d = daemon({"workers": 1, "rules": [
        rule("tls", f"{address[0]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"], acceleration="relay",
             tls={"enabled": True, **pair.config()})]}, wrap=faults.wrap)
    d.start()
    errors, waited = 0, []
    for n in range(1, LAST):
        with tls.connect(net, address, context) as client:
            faults.arm("malloc", n)
            try:
                got = ask(client)
                errors += got != ANSWER
                assert isinstance(got, OSError) or got == ANSWER, f"malloc number {n}: cut unseen"
            except TimeoutError:
                waited.append(n)
            fired = faults.disarm()
        if not fired:
            break
    assert not waited, f"the client waited in vain after malloc number {waited}"
    assert not fired and errors, "no flow was served without a failure, or none failed"
    wait_until(lambda: d.metric("l4lb_active_connections") == 0, 10, "no flow is left")
    d.stop()
    backend.close()
