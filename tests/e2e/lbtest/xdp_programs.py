# SPDX-License-Identifier: MIT
"""The XDP programs at the load balancer's interfaces, and a firewall that libxdp attaches there."""
import contextlib
import ctypes
import json
import os
import socket
import struct

import pytest

from . import machine
from .net import LB
from .process import run

_RTMGRP_LINK, _RTM_NEWLINK, _IFLA_XDP, _IFLA_XDP_PROG_ID = 1, 16, 43, 4
_NATIVE = 1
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


class _OpenOptions(ctypes.Structure):
    """The beginning of struct bpf_object_open_opts."""
    _fields_ = [("sz", ctypes.c_size_t), ("object_name", ctypes.c_char_p),
                ("relaxed_maps", ctypes.c_bool), ("pin_root_path", ctypes.c_char_p)]


@contextlib.contextmanager
def firewall(daemon, drops, priority=50, name="lb0"):
    """
    While the context lasts, libxdp runs the TCP filter of xdp-tools at the interface. It <drops>
    every segment, or none. 50 is libxdp's default priority.
    """
    net, libxdp = daemon.net, ctypes.CDLL("libxdp.so.1")
    pins = machine.BPFFS / f"{daemon.instance}-firewall{priority}"
    options = _OpenOptions(sz=ctypes.sizeof(_OpenOptions), pin_root_path=bytes(pins))
    libxdp.xdp_program__find_file.restype = ctypes.c_void_p
    program = ctypes.c_void_p(libxdp.xdp_program__find_file(
        b"xdpfilt_dny_tcp.o" if drops else b"xdpfilt_alw_tcp.o", None, ctypes.byref(options)))
    if libxdp.libxdp_get_error(program):
        pytest.skip("libxdp comes without the programs of xdp-filter here")
    where = program, link(net, name)["ifindex"], _NATIVE, 0
    try:
        assert libxdp.xdp_program__set_run_prio(program, priority) == 0
        assert net.call(LB, libxdp.xdp_program__attach, *where) == 0
        try:
            yield
        finally:
            detached = net.call(LB, libxdp.xdp_program__detach, *where)
        assert detached == 0
    finally:
        libxdp.xdp_program__close(program)
        run("rm", "-rf", pins)


def has_dispatcher(daemon):
    """Whether root's daemon attaches through libxdp here. Call it before <daemon> starts."""
    if os.stat("/proc/self/ns/pid").st_ino != _HOST_PID_NAMESPACE:
        return False
    if not _dispatcher_works:
        with firewall(daemon, drops=False):
            _dispatcher_works.append(bool(chain(daemon.net)))
    return _dispatcher_works[0]
