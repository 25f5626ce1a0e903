# SPDX-License-Identifier: MIT
"""Both peers learn of a flow's end on every path."""
from lbtest.rows.ends import table

test_ends_arrive_alike = table.test()
