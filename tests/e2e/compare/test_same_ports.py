# SPDX-License-Identifier: MIT
"""A backend without a port gets the port that the client used, alike on every path."""
from lbtest.rows.ports import table

test_a_backend_without_a_port_serves_clients_alike = table.test()
