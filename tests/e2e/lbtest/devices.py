# SPDX-License-Identifier: MIT
"""Other interfaces between the load balancer and its peers than a plain veth pair."""
import contextlib
import fcntl
import os
import select
import struct
import threading

import pytest

from .net import BACKEND, CLIENT, LB, LB_ADDR
from .process import run

NUMBER = {CLIENT: 0, BACKEND: 1}  # of the peer's network, and of our interface there
_TUNSETIFF, _TUNSETOFFLOAD = 0x400454ca, 0x400454d0
_TAP_WITH_VNET_HEADER, _CHECKSUMS_AND_TSO = 0x5002, 7
_GSO_TYPE, _GSO_SIZE = 1, slice(4, 6)  # in struct virtio_net_hdr


def _add(net, side, text):
    done = run("ip", "-n", net.names[side], "link", "add", *text.split(), check=False)
    if "Unknown device type" in done.stderr:
        pytest.skip(f"this kernel cannot add {text}")
    assert not done.returncode, done.stderr


def stack_up(net, kind):
    """Moves our addresses from lb0 to `upper`, a new interface of <kind> on top of it."""
    net.ip(LB, "addr flush dev lb0")
    run(*net.inside(LB), "sysctl", "-qw", "net.ipv4.conf.all.arp_ignore=1")
    if kind in ("bridge", "bond"):
        _add(net, LB, f"upper address 02:00:00:00:07:01 type {kind}")
        for change in "down", "master upper", "up":
            net.ip(LB, f"link set lb0 {change}")
        run(*net.inside(LB), "sysctl", "-eqw", "net.bridge.bridge-nf-call-iptables=0",
            "net.bridge.bridge-nf-call-ip6tables=0")
    else:
        _add(net, LB, f"upper link lb0 type {kind}")
    net.address(LB, "upper", 0, 1)
    if kind.startswith("vlan"):
        _add(net, CLIENT, f"upper link eth0 up type {kind}")
        for ours in LB_ADDR.values():
            net.ip(CLIENT, f"route add {ours} dev upper")


def mac_of(net, device):
    return net.ip(LB, f"-br link show {device}").stdout.split()[2]


def send_to(net, mac):
    """Clients address their frames for the load balancer to <mac>."""
    for ours in LB_ADDR.values():
        net.ip(CLIENT, f"neigh replace {ours} lladdr {mac} dev eth0")


@contextlib.contextmanager
def joining_card(net, side, gso_size=0):
    """
    Replaces the veth pair to <side> by two taps. Ours shows no feature, but delivers each large
    frame of the peer whole, with this <gso_size>.
    """
    def open_tap(name):
        fd = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _TAP_WITH_VNET_HEADER))
        fcntl.ioctl(fd, _TUNSETOFFLOAD, _CHECKSUMS_AND_TSO)
        return fd

    def carry():
        while not done.is_set():
            for fd in select.select([ours, theirs], [], [], 0.05)[0]:
                with contextlib.suppress(OSError):
                    frame = bytearray(os.read(fd, 1 << 17))
                    if fd == theirs and frame[_GSO_TYPE]:
                        frame[_GSO_SIZE] = struct.pack("H", gso_size)
                        frame[_GSO_TYPE] *= bool(gso_size)
                    os.write(ours if fd == theirs else theirs, frame)
    if not os.path.exists("/dev/net/tun"):
        pytest.skip("this kernel has no tun")
    card, done = f"lb{NUMBER[side]}", threading.Event()
    net.ip(LB, f"link del {card}")
    ours, theirs = net.call(LB, open_tap, card), net.call(side, open_tap, "eth0")
    thread = threading.Thread(target=carry)
    thread.start()
    try:
        net.address(LB, card, NUMBER[side], 1)
        net.address(side, "eth0", NUMBER[side], 2)
        yield card
    finally:
        done.set()
        thread.join()
        os.close(ours)
        os.close(theirs)
