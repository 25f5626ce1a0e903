# SPDX-License-Identifier: MIT
"""The tests of UDP in which XDP has a part, with `graft: {hook: xdp}`."""
import pytest

from udp import test_udp_hosts as hosts
from udp import test_udp_situations as flows
from udp import test_udp_situations_keys as keys
from udp import test_udp_situations_packets as packets
from lbtest.udp_xdp import at_xdp, on_graft, own_net  # fixtures

pytestmark = pytest.mark.long


@pytest.fixture(params=[4, 6])
def family(request):
    return request.param


globals().update({test.__name__: test for test in (
    flows.test_1_a_stream_that_never_pauses_leaves_a_backend_that,
    flows.test_13_a_late_answer_reaches_its_own_client_while_another_wants_the_port,
    flows.test_18_an_open_flow_moves_when_its_backend_closes_the_port,
    hosts.test_a_later_ban_stops_an_open_flow_until_it_is_lifted,
    hosts.test_an_open_flow_follows_a_route_with_a_gateway_and_a_smaller_mtu,
    hosts.test_no_datagram_overtakes_those_that_wait_for_the_daemon,
    keys.test_a_flow_ends_with_the_last_answer_to_its_last_question,
    packets.test_6_datagrams_of_every_size_arrive_whole_and_from_one_port,
    packets.test_8_after_a_routers_too_big_datagrams_are_fragmented_towards_the,
    packets.test_9_a_damaged_datagram_does_not_get_a_right_checksum,
    packets.test_9_a_datagram_without_a_checksum_passes_in_ipv4_only,
    packets.test_9_a_sum_that_comes_out_as_0_is_sent_as_ffff)})
