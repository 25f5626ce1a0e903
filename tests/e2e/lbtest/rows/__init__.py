# SPDX-License-Identifier: MIT
"""
The tables that compare the forwarding paths (lbtest/scene.py). The files of compare/ play every
row, and xdp/test_xdp_integrity_rows.py plays some of them at XDP.
"""
