# SPDX-License-Identifier: MIT
"""The tests of UDP in which XDP has a part, with `graft: {hook: xdp}`."""
import pytest

from lbtest.udp_xdp import at_xdp, own_net  # fixtures
from test_udp_hosts import (
    test_a_later_ban_stops_an_open_flow_until_it_is_lifted,
    test_a_policy_rule_holds_for_an_open_flow_if_it_is_for,
    test_an_open_flow_follows_a_route_with_a_gateway_and_a_smaller_mtu,
    test_datagrams_leave_with_the_hop_limit_of_this_host,
    test_no_datagram_overtakes_those_that_wait_for_the_daemon)
from test_udp_situations import (
    test_1_a_stream_that_never_pauses_leaves_a_backend_that,
    test_3_a_drain_moves_a_stream_at_its_deadline_and_loses_no_datagram,
    test_5_the_answer_comes_from_the_address_that_was_asked,
    test_12_either_direction_keeps_a_flow,
    test_13_a_late_answer_reaches_its_own_client_while_another_wants_the_port,
    test_13_all_of_many_answers_to_one_datagram_arrive,
    test_18_an_open_flow_moves_when_its_backend_closes_the_port,
    test_22_an_answer_from_another_port_or_address_reaches_no_client)
from test_udp_situations_keys import (
    test_a_busy_flow_ends_after_max_lifetime_ms_and_loses_nothing,
    test_a_flow_ends_with_the_last_answer_to_its_last_question)
from test_udp_situations_packets import (
    test_6_datagrams_of_every_size_arrive_whole_and_from_one_port,
    test_7_a_later_fragment_that_looks_like_a_datagram_of_the_flow_is_none,
    test_8_a_datagram_is_fragmented_for_a_smaller_mtu_towards_the,
    test_8_after_a_routers_too_big_datagrams_are_fragmented_towards_the,
    test_9_a_damaged_datagram_does_not_get_a_right_checksum,
    test_9_a_datagram_without_a_checksum_passes_in_ipv4_only,
    test_9_a_sum_that_comes_out_as_0_is_sent_as_ffff,
    test_a_datagram_with_its_last_hop_used_up_arrives,
    test_traffic_class_and_ecn_pass_both_ways)

pytestmark = pytest.mark.long


@pytest.fixture(params=[4, 6])
def family(request):
    return request.param
