# SPDX-License-Identifier: MIT
"""
A scenario is a test that runs on two networks: the usual one, and one with XDP. Two test files add
it to their own tests, and each supplies its fixtures.
"""


def scenarios_of(*modules):
    """{name: test}, for the globals of a test file."""
    return {name: test for module in modules for name, test in vars(module).items()
            if name.startswith("test_")}
