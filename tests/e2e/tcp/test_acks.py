# SPDX-License-Identifier: MIT
"""
The daemon lets a client's first bytes carry the last ACK of the backend's handshake. It delays no
other ACK, because a peer with Nagle's algorithm would wait for it.
"""
import contextlib
import socket
import struct
from pathlib import Path

import pytest

from lbtest import graft, hello
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.talk import assert_receives

AT, BACK = (LB_ADDR[4], 6990), (BACKEND_ADDR[4], 7990)
HEADER = b"PROXY TCP4 192.0.2.77 198.51.100.5 55555 443\r\n"
HELLO = hello.records(hello.message("a.example"))
SNI = {"sni": [{"names": ["a.example"], "backends": [endpoint(*BACK)]}]}
PROXY = {"accept_proxy_protocol": [CLIENT_ADDR[4]]}


def config(keys):
    return {"rules": [rule("r", endpoint(*AT), [endpoint(*BACK)], acceleration="relay", **keys)]}


def info(sock, offset):
    """A member of struct tcp_info."""
    return struct.unpack_from("I", sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 160),
                              offset)[0]


def bare_segments(sock):
    """The segments without payload that have come after the SYN."""
    segs_in, data_segs_in = 140, 152
    return info(sock, segs_in) - info(sock, data_segs_in) - 1


def late_acks(net):
    """The ACKs that a timer of the daemon's host has sent."""
    names, values = net.call(LB, Path("/proc/thread-self/net/netstat").read_text).splitlines()[:2]
    return int(values.split()[names.split().index("DelayedACKs")])


def send_until_acked(sock, data):
    unacked = 24
    sock.sendall(data)
    wait_until(lambda: not info(sock, unacked), 5, "the bytes are acknowledged", every=0.001)


@contextlib.contextmanager
def connected(net, d):
    """Yields a client, and the backend's listener."""
    with graft.Site(d, AT, BACK) as to:
        with net.call(CLIENT, lambda: socket.create_connection(AT, 5 * PATIENCE)) as client:
            yield client, to.listener


@pytest.mark.parametrize("keys, header, says", [(SNI, b"", HELLO), (PROXY, HEADER, b"question")],
                         ids=["sni", "header"])
def test_the_first_bytes_end_the_backends_handshake_and_its_answer_is_acked(
        net, daemon, keys, header, says):
    with connected(net, daemon(config(keys)).start()) as (client, listener):
        client.sendall(header + says)
        with listener.accept()[0] as server:
            assert_receives(server, says)
            assert bare_segments(server) == 0
            before = late_acks(net)
            send_until_acked(server, b"half an answer")
            assert late_acks(net) == before


UNFINISHED = {
    "half a ClientHello": (SNI, HELLO[:20]),
    "no TLS": ({**SNI, "without_tls": "forward"}, b"half a question"),
    "a header": (PROXY, HEADER),
    "a header for sni": ({**SNI, **PROXY}, HEADER),
    "a header and half a question": (PROXY, HEADER + b"half a question"),
}


@pytest.mark.parametrize("what", UNFINISHED)
def test_a_client_that_may_say_more_gets_its_ack_at_once(net, daemon, what):
    keys, says = UNFINISHED[what]
    with connected(net, daemon(config(keys)).start()) as (client, _):
        before = late_acks(net)
        send_until_acked(client, says)
        assert late_acks(net) == before


SILENT = {
    "behind a header": (PROXY, HEADER),
    "for sni": ({**SNI, "without_tls": "forward_silent", "timeouts": {"inspect_ms": 50}}, b""),
}


@pytest.mark.parametrize("what", SILENT)
def test_a_server_that_speaks_first_waits_for_no_ack(net, daemon, what):
    keys, says = SILENT[what]
    before = late_acks(net)
    with connected(net, daemon(config(keys)).start()) as (client, listener):
        client.sendall(says)
        with listener.accept()[0] as server:
            send_until_acked(server, b"220 ")
            assert_receives(client, b"220 ")
            assert late_acks(net) == before
