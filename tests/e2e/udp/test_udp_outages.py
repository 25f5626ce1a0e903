# SPDX-License-Identifier: MIT
"""UDP flows outlast passing errors on every path."""
from lbtest.scenarios import scenarios_of, udp_outages

globals().update(scenarios_of(udp_outages))
