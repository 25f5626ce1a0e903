# SPDX-License-Identifier: MIT
from lbtest.lane import both  # as test_reset.py does
from lbtest.scenarios import (integrity,
                              scenarios_of)
