# SPDX-License-Identifier: MIT
"""Keys of a UDP rule that act on an open flow."""
import pytest

from ..udp import silent


@pytest.mark.parametrize("answers", [1, 3])
def test_a_flow_ends_with_the_last_answer_to_its_last_question(udp, answers):
    server, = udp.serve(answer=silent)
    d = udp.start(udp.rule(udp={"answers": answers}, timeouts={"idle_ms": 600000}))
    client = udp.client()
    peer, = {client.tell().peer for _ in range(4)}
    for _ in range(4 * answers):
        assert len(d.live_flows("--rule", "u")) == 1
        server.socket.sendto(b"answer", peer)
        assert client.receive() == b"answer"
    assert client.tell().peer != peer
    line = udp.line_of(client)
    assert (line["reason"], line["datagrams_up"], line["datagrams_down"]) == \
        ("done", "4", str(4 * answers))
