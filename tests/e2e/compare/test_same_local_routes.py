# SPDX-License-Identifier: MIT
"""The addresses of local routes are served alike on every path."""
from lbtest.rows.local_routes import table

test_a_local_route_is_served_on_every_path = table.test()
