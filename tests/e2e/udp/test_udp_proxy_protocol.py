# SPDX-License-Identifier: MIT
"""`proxy_protocol: v2` in UDP rules. Backends get the same bytes whichever path a rule asks for."""
import socket
import struct

import pytest

from lbtest import takeover
from lbtest.grafting import endpoint, offloads
from lbtest.net import BACKEND, CLIENT_ADDR, LB
from lbtest.udp import BACK, FAMILY, GRAFT, LISTEN, RELAY, family_of, unique
from lbtest.udp_wire import every_icmp_error

both_families = pytest.mark.parametrize("family", [4, 6])
one_path = pytest.mark.parametrize("udp_path", [RELAY])
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
LOCAL = SIGNATURE + b"\x20\0\0\0"
IN_ORDER = {"back": (0, 1), "balance": "first", "backend_connection_limit": 99}
UDP_SEGMENT = 103


def header(client):
    family = family_of(client.to[0])
    body = b"".join(socket.inet_pton(FAMILY[family], addr)
                    for addr in (CLIENT_ADDR[family], client.to[0]))
    body += struct.pack("!HH", client.port, client.to[1])
    return SIGNATURE + struct.pack("!BBH", 0x21, {4: 0x12, 6: 0x22}[family], len(body)) + body


def payload(seen):
    """Answers with the datagram, less its header."""
    size = 16 + seen.data[15] if seen.data.startswith(SIGNATURE) else 0
    return [seen.data[size:]]


def ask(client, data=None):
    data = client.send(data)
    seen = client.site.wait_seen(header(client) + data)
    assert client.receive() == data
    return seen


@pytest.mark.parametrize("family, behind", [(4, 4), (6, 6), (6, 4)])
def test_each_datagram_has_the_header_which_is_not_counted(udp, family, behind):
    udp.serve(1, behind, payload)
    d = udp.start(udp.rule(listen=endpoint({4: "0.0.0.0", 6: "::"}[family], LISTEN), family=behind,
                           proxy_protocol="v2"))
    client = udp.client(family)
    largest = {4: 65507, 6: 65527}[behind] - len(header(client))
    sent = [b"", header(client), *(unique(size) for size in (*[20] * 10, 1472, largest))]
    for data in sent:
        ask(client, data)
    d.ctl("kill", "--rule", "u")
    line = udp.line_of(client)
    assert line["up"] == line["down"] == str(sum(map(len, sent)))
    assert (line["carrier"], line["why"]) == \
        (RELAY, "configured" if udp.path == RELAY else "proxy_protocol")

    first = ask(client)
    client.send(unique(largest + 1))
    udp.wait_metric("l4lb_udp_dropped_total", 1)
    assert ask(client).peer == first.peer and not d.metric("l4lb_backend_connect_failures_total")


@one_path
@both_families
def test_each_datagram_of_a_joined_packet_gets_its_own_header(udp, family):
    udp.serve(1, family, payload)
    udp.start(udp.rule(family=family, proxy_protocol="v2"))
    client = udp.client(family)
    client.socket.setsockopt(socket.IPPROTO_UDP, UDP_SEGMENT, 100)
    packets = [[unique(size) for size in (*[100] * 63, 30)] for _ in range(3)]
    with offloads(udp.net, "on", "tx"):
        before = udp.through_sockets()
        for parts in packets:
            client.send(b"".join(parts))
        answers = [client.receive() for _ in range(3 * 64)]
    assert udp.through_sockets() - before == len(packets) + len(answers)
    assert [s.data for s in udp.seen] == [header(client) + d for parts in packets for d in parts]


@one_path
@both_families
def test_a_refused_datagram_reaches_the_next_backend_whole_and_with_one_header(udp, family):
    udp.server(1, family, payload)
    udp.enter(every_icmp_error(udp.net, BACKEND))
    udp.start(udp.rule(family=family, proxy_protocol="v2", **IN_ORDER))
    longest = {4: 520 - 28, 6: 1184 - 52}[family] - 1
    for data in b"", unique(), unique(longest):
        assert ask(udp.client(family), data).backend == 1
    cut = udp.client(family)
    cut.send(unique(longest + 20))
    udp.wait_metric("l4lb_backend_connect_failures_total", 4)
    ask(cut)
    assert len(udp.seen) == 4


@one_path
def test_a_datagram_that_this_host_refuses_gets_one_header_too(udp):
    udp.serve(2, answer=payload)
    udp.enter(udp.net.nft(LB, f"chain c {{ type filter hook output priority 0; "
                              f"udp dport {BACK} drop; }}"))
    udp.start(udp.rule(proxy_protocol="v2", **IN_ORDER))
    assert ask(udp.client()).backend == 1


@pytest.mark.parametrize("udp_path", [GRAFT])
def test_a_flow_leaves_the_kernel_when_its_rule_gets_the_key(udp):
    udp.serve(answer=payload)
    old = udp.start(udp.rule())
    client = udp.client()
    first = client.ask()
    udp.check_path(client)
    udp.reload(udp.rule(proxy_protocol="v2"))
    assert ask(client).peer == first.peer
    udp.reload(udp.rule())
    udp.check_path(client)
    new = takeover.successor(old, udp.config(udp.rule(proxy_protocol="v2")))
    udp.at_end(new.kill)
    udp.daemon = new.start()
    takeover.wait_ended(old)
    assert ask(client).peer == first.peer


@one_path
@pytest.mark.parametrize("version", ["v1", "v2"])
def test_a_udp_rule_does_not_inherit_the_key(udp, version):
    udp.serve()
    udp.start(udp.rule(), defaults={"proxy_protocol": version})
    udp.client().ask()


@one_path
@pytest.mark.parametrize("version, keys, prefix", [
    ("v2", {}, LOCAL), ("v2", {"send_proxy": False}, b""), ("v2", {"port": BACK + 1}, b""),
    ("off", {"send_proxy": True}, LOCAL)], ids=["as_flows", "never", "other_port", "always"])
def test_a_check_has_the_header_where_flows_do(udp, version, keys, prefix):
    udp.serve(2, answer=payload)
    udp.start(udp.rule(proxy_protocol=version,
                       health_check={"protocol": "udp", "send": "well?", "expect": "well", **keys}))
    udp.wait_seen(prefix + b"well?")
