# SPDX-License-Identifier: MIT
"""The tests of UDP in which XDP has a part, with `graft: {hook: xdp}`."""
import pytest

from lbtest.scenarios import scenarios_of, udp_flows, udp_hosts, udp_keys, udp_packets
from lbtest.udp_xdp import at_xdp, on_graft, own_net  # fixtures

pytestmark = pytest.mark.long


@pytest.fixture(params=[4, 6])
def family(request):
    return request.param


globals().update(scenarios_of(udp_flows, udp_hosts, udp_keys, udp_packets))
