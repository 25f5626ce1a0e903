# SPDX-License-Identifier: MIT
"""The check that follows every test: which lines of the kernel log make it fail."""
import contextlib

import pytest

from lbtest.kernel_log import KernelLog

MISCOUNT = "WARNING: net/ipv4/af_inet.c:163 at inet_sock_destruct+0x1b7/0x1c0, CPU#1: kworker/1:0/7"
OTHER = "WARNING: net/core/stream.c:211 at sk_stream_kill_queues+0x10/0x20, CPU#0: lb/8"
NO_PAGES = "lb: page allocation failure: order:0, mode:0x820(GFP_ATOMIC)"
TRACE = "Call Trace:"

pytestmark = pytest.mark.filterwarnings("ignore:sockmap has miscounted")


def complaints(folder, *tests):
    """The complaint after each of <tests>, which are the lines that the kernel logs during them."""
    found = []
    with contextlib.closing(KernelLog(folder / "told")) as log:
        for lines in tests:
            log.new_lines = lambda lines=lines: enumerate(lines)
            found.append(log.complaint())
    return found


def test_the_stack_trace_of_a_miscount_fails_no_test_wherever_it_comes(tmp_path):
    assert not any(complaints(tmp_path, [MISCOUNT, TRACE], [MISCOUNT, MISCOUNT, TRACE, TRACE],
                              [MISCOUNT], [TRACE]))


def test_another_warning_beside_a_miscount_fails_a_test(tmp_path):
    assert complaints(tmp_path, [MISCOUNT, OTHER, TRACE, TRACE])[0].startswith(OTHER)


def test_another_stack_trace_is_shown_with_its_cause(tmp_path):
    first, second = complaints(tmp_path, [MISCOUNT, TRACE], [NO_PAGES, TRACE, "warn_alloc+0x1"])
    assert not first
    assert NO_PAGES in second and "warn_alloc" in second
