# SPDX-License-Identifier: MIT
import test_ends
from tcp.test_integrity import both
from udp import (helpers,
                 test_udp_hosts as hosts)
