# SPDX-License-Identifier: MIT
"""Paths that delay, lose, duplicate and reorder packets (netem), and hosts that pace them (fq)."""
from lbtest.scenarios import qdisc, scenarios_of

globals().update(scenarios_of(qdisc))
