# SPDX-License-Identifier: MIT
"""The host's settings for TCP hold on every path."""
from lbtest.rows.tcp import table

test_the_hosts_tcp_holds_on_every_path = table.test()
