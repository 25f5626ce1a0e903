# SPDX-License-Identifier: MIT
"""TLS clients and backends in Python, for tests that look at single connections."""
import contextlib
import socket
import ssl

from .net import CLIENT
from .process import PATIENCE

# First bytes of clients that send no ClientHello to a TLS port.
NO_HELLO = {
    "plain HTTP": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "random bytes": bytes(range(7, 256)) * 4,
    "an SSLv2 hello": b"\x80\x2e\x01\x00\x02\x00\x15\x00\x00\x00\x10" + bytes(40),
    "a record that is too long": b"\x16\x03\x01\xff\xff" + bytes(1000),
    "an alert": b"\x15\x03\x01\x00\x02\x02\x28",
}


def client_context(ca=None, cert=None, alpn=(), version=None, ciphers=None, verify=True):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca:
        context.load_verify_locations(ca)
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if cert:
        context.load_cert_chain(cert.cert, cert.key)
    if alpn:
        context.set_alpn_protocols(list(alpn))
    if version:
        context.minimum_version = context.maximum_version = version
    if ciphers:
        context.set_ciphers(ciphers)
    return context


def cheap(context):
    """
    Lets a client of many handshakes offer only P-256. Its host may prefer P-384, which costs each
    side ten times as much.
    """
    context.set_ecdh_curve("prime256v1")
    return context


def connect(net, address, context, name="app.example", session=None, says=b"", side=CLIENT,
            seconds=5):
    """A client after its TLS handshake. <says>: plain bytes that it sends before."""
    def make():
        raw = socket.create_connection(address, seconds * PATIENCE)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        raw.sendall(says)
        try:
            # An end without close_notify must raise an error.
            return context.wrap_socket(raw, server_hostname=name, session=session,
                                       suppress_ragged_eofs=False)
        except BaseException:
            raw.close()
            raise
    return net.call(side, make)


def serving(pair, serve, ca=None, version=None, alpn=()):
    """A kind of backend (see backends.py): <serve> behind TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)
    if version:
        context.minimum_version = context.maximum_version = version
    if ca:
        context.load_verify_locations(ca)
        context.verify_mode = ssl.CERT_REQUIRED
    if alpn:
        context.set_alpn_protocols(list(alpn))

    def one(conn, stop):
        # As in connect().
        with context.wrap_socket(conn, server_side=True, suppress_ragged_eofs=False) as encrypted:
            serve(encrypted, stop)
            # Sends close_notify, unless the connection has ended already.
            with contextlib.suppress(OSError, ValueError):
                encrypted.unwrap()
    return one


def echo(conn, stop):
    while True:
        got = conn.recv(65536)
        if not got:
            return
        conn.sendall(got)
