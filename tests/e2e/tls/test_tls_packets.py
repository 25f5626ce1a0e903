# SPDX-License-Identifier: MIT
"""The session ticket, the answer and close_notify share a packet on their way to the client."""
import socket
import ssl
import struct

import pytest

from lbtest import tls
from lbtest.tls_rule import AT, ca, expect, pair, serve, start  # fixtures, too

TCPI_DATA_SEGS_IN = 152  # offset in struct tcp_info


def segments(c):
    info = c.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCPI_DATA_SEGS_IN + 4)
    return struct.unpack_from("I", info, TCPI_DATA_SEGS_IN)[0]


def answers_and_closes(conn, stop):
    conn.sendall(conn.recv(100), socket.MSG_MORE)
    conn.shutdown(socket.SHUT_WR)


@pytest.mark.parametrize("backend", [tls.echo, answers_and_closes])
def test_a_small_first_answer_is_one_packet(net, start, serve, ca, backend):
    serve(backend)
    d = start()
    with tls.connect(net, AT, tls.client_context(ca.cert, version=ssl.TLSVersion.TLSv1_3)) as c:
        before = segments(c)
        c.sendall(b"ping")
        expect(c, b"ping")
        if backend is answers_and_closes:
            assert c.recv(1) == b""
        assert c.session.has_ticket
        assert segments(c) - before == 1
    d.stop()
