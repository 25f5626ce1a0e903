# SPDX-License-Identifier: MIT
"""The metrics count the bytes of an open flow."""
from ..lane import SETTLED


def test_bytes_are_exact_while_a_flow_lives(lane):
    d, up, down = lane.daemon, 1234567, 7654321
    directions = {"up": up, "down": down}
    before = {k: d.metric("l4lb_traffic_bytes_total", rule=lane.name, direction=k)
              for k in directions}
    moved = d.metric("l4lb_carrier_bytes_total", rule=lane.name, carrier=lane.carrier)
    with lane.open({"send": down, "recv": up, "hold": 1, **SETTLED},
                   {"send": up, "recv": down, "hold": 1, **SETTLED}) as exchange:
        exchange.wait_holding()
        for k, size in directions.items():
            now = d.metric("l4lb_traffic_bytes_total", rule=lane.name, direction=k)
            assert now - before[k] == size
        # All bytes are counted under the forwarding path that the flow is on.
        now = d.metric("l4lb_carrier_bytes_total", rule=lane.name, carrier=lane.carrier)
        assert now - moved == up + down
        assert d.metric("l4lb_active_connections", rule=lane.name) == 1
        assert d.metric("l4lb_backend_active_connections", rule=lane.name) == 1
        assert d.metric("l4lb_sockmap_flows") == (lane.carrier == "sockmap")
        exchange.release()
        exchange.finish()
    exchange.assert_identical()
    for k, size in directions.items():
        now = d.metric("l4lb_traffic_bytes_total", rule=lane.name, direction=k)
        assert now - before[k] == size
