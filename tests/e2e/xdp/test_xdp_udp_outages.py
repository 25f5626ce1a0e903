# SPDX-License-Identifier: MIT
"""UDP flows outlast passing errors with `graft: {hook: xdp}`."""
from lbtest.scenarios import scenarios_of, udp_outages
from lbtest.udp_xdp import at_xdp, on_graft, own_net  # fixtures

globals().update(scenarios_of(udp_outages))
