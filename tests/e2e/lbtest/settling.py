# SPDX-License-Identifier: MIT
"""Waits for work of the daemon that leaves no trace, such as following a change of its host."""
import time

from .net import LB, Net, report_carriers
from .process import run, thread_states, wait_until

# SETTLE_MS of userspace/tcp/nat/nat.c, and what a timer may be late on a busy virtual machine.
ROUTES_SETTLE = 0.05 + 0.15


def _is_asleep(pid: int) -> bool:
    return not thread_states(pid) & set("RD")


def wait_asleep(pid: int) -> None:
    """Waits until no thread has work. A thread that waits for a CPU counts as running."""
    # During the first look, a thread may wake one that was already seen asleep.
    wait_until(lambda: _is_asleep(pid) and _is_asleep(pid), 20, "the daemon has no work", 0.002)


def wait_followed(pid: int, delay: float = ROUTES_SETTLE) -> None:
    """Waits until the daemon has handled an event, and the timer of <delay> seconds after it."""
    wait_asleep(pid)
    time.sleep(delay)
    wait_asleep(pid)


def skip_address_detection(net: Net) -> None:
    """
    Makes the load balancer's link-local addresses valid now. Duplicate address detection would do
    so a second or two later, and for earlier releases that change ends all leases of the path nat.
    """
    net.call(LB, report_carriers)
    run(*net.inside(LB), "sh", "-ec", """
        for key in /proc/sys/net/ipv6/conf/*/accept_dad; do echo 0 >$key; done
        ip -o -6 addr show scope link tentative | while read -r _ device _ address _; do
            echo addr del $address dev $device; echo addr add $address dev $device nodad
        done | ip -batch -""")
