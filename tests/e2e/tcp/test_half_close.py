# SPDX-License-Identifier: MIT
"""Half-close: each direction of a connection ends separately, and all its data arrives."""
from lbtest.scenarios import half_close, scenarios_of

globals().update(scenarios_of(half_close))
