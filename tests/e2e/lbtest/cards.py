# SPDX-License-Identifier: MIT
"""
The network cards of the guest of vmtest/run.py. They are joined in pairs, and so can take the place
of veth pairs. Only one process may use them.
"""
import functools
import json
import os
from pathlib import Path

from .process import run

VETH, VIRTIO, E1000 = "veth", "virtio_net", "e1000"  # drivers
# What joins the load balancer to its peers in tests of XDP.
DRIVER = os.environ.get("LB_DRIVER", VETH)


@functools.cache
def _free(driver):
    """[(name, name)] of the unused pairs. Their addresses differ only in the last byte."""
    run("modprobe", driver)
    pairs = {}
    for link in json.loads(run("ip", "-j", "link").stdout):
        if Path(f"/sys/class/net/{link['ifname']}/device/driver").resolve().name == driver:
            # While there is an eth0 here, Linux 6.1 creates none in another namespace.
            name = f"card{link['ifindex']}"
            run("ip", "link", "set", link["ifname"], "name", name)
            pairs.setdefault(link["address"][:-2], []).append(name)
    return [tuple(names) for names in pairs.values() if len(names) == 2]


def lend(stack, driver, *ends):
    """Moves a pair of cards to <ends>, two (namespace, name), until <stack> is closed."""
    assert DRIVER != VETH and _free(driver), f"no pair of {driver} cards is free"
    pair = _free(driver).pop()
    stack.callback(_free(driver).append, pair)
    for card, (namespace, name) in zip(pair, ends):
        run("ip", "link", "set", card, "netns", namespace, "name", name)
        # A move removes addresses, queueing disciplines and filters, but not the MTU.
        stack.callback(run, "ip", "-n", namespace, "link", "set", name, "netns", os.getpid(),
                       "name", card, "mtu", 1500)
