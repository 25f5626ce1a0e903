# SPDX-License-Identifier: MIT
"""A backend on this host gets the same clients on every path, whatever conntrack and NAT do."""
from lbtest.rows.local import table

test_a_backend_on_this_host_gets_its_clients_alike = table.test()
