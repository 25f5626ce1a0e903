# SPDX-License-Identifier: MIT
"""
Borrows a card for `make bench-packets`. The card moves into a namespace of the run, so that neither
the host's firewall nor its routes take part or change.

The card must come back as it was. So this module refuses one that has what a move would lose.
"""

import contextlib
import glob
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench_net import LB, ip, must
from bench_packets_net import Host

LINK_SECONDS = 30


def link_of(card: str) -> Any:
    return json.loads(ip("-j", "-d", "addr", "show", "dev", card))[0]


def use_of(card: str) -> str:
    """Says what the host uses <card> for, or returns "" for a spare one."""
    link = link_of(card)
    links = json.loads(ip("-j", "link"))
    qdiscs = json.loads(must(["tc", "-j", "qdisc", "show", "dev", card]))
    routes = [route for route in json.loads(ip("-j", "route", "show", "table", "all", "dev", card))
              if not route["dst"].startswith(("fe80:", "ff00:"))]
    uses = {
        "no Ethernet address": link["link_type"] != "ether",
        "an address": any(not one["local"].startswith("fe80:") for one in link["addr_info"]),
        "a route": routes,
        "a permanent neighbour": ip("neigh", "show", "dev", card, "nud", "permanent"),
        "a master": "master" in link,
        "an interface on top of it": any(
            other.get("link") == card and other["ifname"] != link.get("link") for other in links),
        "an XDP program": "xdp" in json.loads(ip("-j", "link", "show", "dev", card))[0],
        "a queueing discipline": any(qdisc["handle"] != "0:" for qdisc in qdiscs),
    }
    return next((use for use, found in uses.items() if found), "")


def features_of(card: str) -> dict[str, str]:
    """The offloads that can be set. Forwarding and XDP switch some off."""
    return dict(re.findall(r"^\s*([\w-]+): (on|off)$", must(["ethtool", "-k", card]), re.M))


def channels_of(card: str) -> dict[str, str]:
    """The kinds of receive queues of which the card has several."""
    try:
        current = must(["ethtool", "-l", card]).partition("Current")[2].lower()
    except RuntimeError:  # the driver cannot change them
        return {}
    return {kind: count for kind, count in re.findall(r"^(rx|combined):\s+(\d+)$", current, re.M)
            if int(count) > 1}


def sysctls_of(card: str) -> dict[str, str]:
    found = {}
    for path in sorted(glob.glob(f"/proc/sys/net/ipv[46]/*/{glob.escape(card)}/*")):
        with contextlib.suppress(OSError):  # stable_secret, while it is not set
            found[path] = Path(path).read_text(encoding="ascii")
    return found


def restore(card: str, features: dict[str, str], sysctls: dict[str, str], up: bool) -> None:
    changed = features.items() - features_of(card).items()
    if changed:
        must(["ethtool", "-K", card, *(word for feature in changed for word in feature)])
    for path, value in sysctls.items() - sysctls_of(card).items():
        Path(path).write_text(value, encoding="ascii")
    if up:
        ip("link", "set", "dev", card, "up")


@contextlib.contextmanager
def borrowed(host: Host, card: str) -> Iterator[str]:
    """Yields the name that <card> has in <host>. It is up there, and has one receive queue."""
    if use := use_of(card):
        raise RuntimeError(f"{card} has {use}; the benchmark needs a spare card")
    link = link_of(card)
    # A poll thread is found by its name, which it may keep from an earlier run.
    name = "b" + link["address"].replace(":", "")[-8:]
    with contextlib.ExitStack() as undo:
        undo.callback(restore, card, features_of(card), sysctls_of(card), "UP" in link["flags"])
        # One core would poll many queues with few packets each, which no busy host does.
        for kind, count in channels_of(card).items():
            undo.callback(must, ["ethtool", "-L", card, kind, count])
            must(["ethtool", "-L", card, kind, "1"])
        ip("link", "set", "dev", card, "netns", host.name(LB), "name", name)
        undo.callback(host.ip, "link", "set", "dev", name, "netns", str(os.getpid()), "name", card)
        host.ip("link", "set", "dev", name, "up")
        yield name


def await_links(host: Host) -> None:
    deadline = time.monotonic() + LINK_SECONDS
    while not all("LOWER_UP" in host.ip("link", "show", card) for card in host.cards):
        if time.monotonic() > deadline:
            raise RuntimeError(f"a card has no link after {LINK_SECONDS} s")
        time.sleep(0.05)


@contextlib.contextmanager
def host_with(cards: list[str], run_dir: str, tag: str) -> Iterator[Host]:
    """Yields a host with one card for both sides, or with one for each."""
    with Host(run_dir, tag) as host, contextlib.ExitStack() as undo:
        names = [undo.enter_context(borrowed(host, card)) for card in cards]
        host.cards = (names[0], names[-1])
        yield host
