# SPDX-License-Identifier: MIT
"""
The parts of test_soak_nat.py:

    traffic  clients and backends, which note what each connection did
    changes  what operators and failures do meanwhile, and when
    books    compares both with the access log
"""
