# SPDX-License-Identifier: MIT
"""The tests of UDP in which XDP has a part, with `graft: {hook: xdp}`."""
import pytest

from lbtest.scenarios import scenarios_of, udp_flows, udp_hosts, udp_keys, udp_packets
from lbtest.udp_xdp import at_xdp, on_graft, own_net  # fixtures


@pytest.fixture(params=[4, pytest.param(6, marks=pytest.mark.long)])
def family(request):
    return request.param


globals().update(scenarios_of(udp_flows, udp_hosts, udp_keys, udp_packets))
