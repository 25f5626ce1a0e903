# SPDX-License-Identifier: MIT
"""Open connections outlast passing errors on every path."""
from lbtest.rows.outages import table

test_connections_outlast = table.test()
