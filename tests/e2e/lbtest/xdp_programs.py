# SPDX-License-Identifier: MIT
"""The XDP programs at the load balancer's interfaces, and a firewall that libxdp attaches there."""
import contextlib
import errno
import json
import os
import socket
import struct
import sys
from pathlib import Path

import pytest

from . import machine
from .net import LB
from .process import run

_RTMGRP_LINK, _RTM_NEWLINK, _IFLA_XDP, _IFLA_XDP_PROG_ID = 1, 16, 43, 4
_HOST_PID_NAMESPACE = 0xeffffffc
_dispatcher_works = []  # the answer, once it is known


def link(net, name):
    return json.loads(net.ip(LB, f"-j link show {name}").stdout)[0]


def attached(net, name="lb0"):
    """{"id", "name", "mode"} of the program at the interface, or None."""
    xdp = link(net, name).get("xdp")
    if not xdp:
        return None
    number = xdp["prog"]["id"]
    shown = json.loads(run("bpftool", "-j", "prog", "show", "id", number).stdout)
    return {"id": number, "name": shown["name"], "mode": {1: "native", 2: "generic"}[xdp["mode"]]}


def _dispatcher_pins(net, name):
    at = attached(net, name)
    return machine.BPFFS / f"xdp/dispatch-{link(net, name)['ifindex']}-{at and at['id']}"


def chain(net, name="lb0"):
    """The names of the programs that libxdp's dispatcher runs at the interface, in their order."""
    return [json.loads(run("bpftool", "-j", "prog", "show", "pinned", pin).stdout)["name"]
            for pin in sorted(_dispatcher_pins(net, name).glob("prog*-prog"))]


def remove(daemon, name="lb0"):
    """Removes whatever the interface has, as an administrator would."""
    pin = daemon.pin_dir / f"xdp/link{link(daemon.net, name)['ifindex']}"
    if pin.exists():
        run("bpftool", "link", "detach", "pinned", pin)
        return
    pins = _dispatcher_pins(daemon.net, name)
    daemon.net.ip(LB, f"link set {name} xdp off")
    run("rm", "-r", pins)


def _attributes(data):
    while len(data) >= 4:
        size, kind = struct.unpack_from("=HH", data)
        yield kind & 0x3fff, data[4:size]
        data = data[(size + 3) & ~3:]


def _reported(events):
    """(ifindex, id of its program) of each notification that the netlink socket has."""
    with contextlib.suppress(BlockingIOError):
        while True:
            message = events.recv(65536, socket.MSG_DONTWAIT)
            if struct.unpack_from("=H", message, 4)[0] == _RTM_NEWLINK:
                xdp = dict(_attributes(dict(_attributes(message[32:])).get(_IFLA_XDP, b"")))
                yield (struct.unpack_from("=I", message, 20)[0],
                       struct.unpack("=I", xdp.get(_IFLA_XDP_PROG_ID, bytes(4)))[0])


@contextlib.contextmanager
def untouched(net, names=("lb0", "lb1")):
    """The interfaces have programs, and keep them for as long as the context lasts."""
    def programs():
        return {link(net, n)["ifindex"]: attached(net, n)["id"] for n in names}
    with net.call(LB, socket.socket, socket.AF_NETLINK, socket.SOCK_RAW) as events:
        events.bind((0, _RTMGRP_LINK))
        before = programs()
        yield
        assert programs() == before
        assert not [(i, number) for i, number in _reported(events)
                    if before.get(i, number) != number]


def _libxdp(net, *words):
    """libxdp 1.3 keeps open every program that it looks at, so it gets a process of its own."""
    script = Path(__file__).with_name("xdp_filter.py")
    return run(*net.inside(LB), sys.executable, "-BIS", script, *words, check=False)


@contextlib.contextmanager
def firewall(daemon, drops, priority=50, name="lb0"):
    """
    While the context lasts, libxdp runs the TCP filter of xdp-tools at the interface. It <drops>
    every segment, or none. 50 is libxdp's default priority.
    """
    net, program = daemon.net, "xdpfilt_dny_tcp" if drops else "xdpfilt_alw_tcp"
    pins, index = machine.BPFFS / f"{daemon.instance}-firewall", link(net, name)["ifindex"]
    try:
        done = _libxdp(net, "attach", index, pins, program, priority)
        if done.returncode == errno.ENOENT:
            pytest.skip("libxdp comes without the programs of xdp-filter here")
        assert done.returncode == 0, done.stderr
        try:
            yield
        finally:
            done = _libxdp(net, "detach", index, pins)
        assert done.returncode == 0, done.stderr
    finally:
        run("rm", "-rf", pins)


def has_dispatcher(daemon):
    """Whether root's daemon attaches through libxdp here. Call it before <daemon> starts."""
    if os.stat("/proc/self/ns/pid").st_ino != _HOST_PID_NAMESPACE:
        return False
    if not _dispatcher_works:
        with firewall(daemon, drops=False):
            _dispatcher_works.append(bool(chain(daemon.net)) and _takes_tail_calls(daemon.net))
    return _dispatcher_works[0]


def _takes_tail_calls(net):
    """
    Newer kernels let a program with tail calls replace only a function that may move the packet.
    The functions of libxdp's dispatcher say so from version 1.5.5 on, by a call of a helper.
    """
    code = run("bpftool", "prog", "dump", "xlated", "id", attached(net)["id"]).stdout
    return "bpf_xdp_adjust_tail" in code or \
        b"\0changes_pkt_data\0" not in Path("/sys/kernel/btf/vmlinux").read_bytes()
