# SPDX-License-Identifier: MIT
"""A passing error of this host or the network (lbtest/outages.py) ends no established UDP flow."""
import time

import pytest

from ..net import BACKEND, CLIENT
from ..outages import OUTAGES
from ..process import wait_until
from ..udp import WAIT, silent
from ..udp_wire import every_icmp_error
from .udp_flows import FAMILIES, HOUR, ONE_WAY


def way_of(udp, client):
    """Sends until a datagram arrives. Returns its backend, and the sender that it has there."""
    sent = set()

    def arrived():
        sent.add(client.send())
        return [seen[:2] for seen in udp.seen if seen.data in sent]
    return wait_until(arrived, 2 * WAIT, "a datagram arrives", every=0.05)[0]


@FAMILIES
@pytest.mark.parametrize("side", [BACKEND, pytest.param(CLIENT, marks=pytest.mark.long)])
def test_flows_keep_backend_and_port_through_each_outage(udp, side, family):
    udp.enter(every_icmp_error(udp.net, side))
    udp.server(0, family)
    udp.server(1, family, silent)
    udp.start(udp.rule(family=family),
              udp.rule("one_way", 1, (1,), family, udp=ONE_WAY, timeouts={"idle_ms": HOUR}))
    # Only time shows a one-way flow that an outage is over, so each has its own sender.
    talker, senders = udp.client(family), [udp.client(family, 1) for _ in OUTAGES]
    ways = {client: client.tell()[:2] for client in (talker, *senders)}
    wait_until(lambda: min(flow["age_ms"] for flow in udp.daemon.live_flows()) > 2000, WAIT,
               "the flows are established", every=0.2)
    for (name, outage), sender in zip(OUTAGES.items(), senders):
        with outage(udp.net, side, family):
            for _ in range(15):
                talker.send()
                sender.send()
                time.sleep(0.1)
        assert [way_of(udp, c) for c in (talker, sender)] == [ways[talker], ways[sender]], name
    assert not udp.daemon.flows()
