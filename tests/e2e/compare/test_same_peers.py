# SPDX-License-Identifier: MIT
"""Unusual peers get the same results on every path."""
from lbtest.rows.peers import table

test_peers_fare_alike = table.test()
