# SPDX-License-Identifier: MIT
"""Another agent's BPF program at an interface, attached as Cilium does (tcx, since Linux 6.6)."""
import contextlib
import ctypes
import errno
import os
import platform
import socket
import struct

# Verdicts: let the next program decide; hand the packet to the network stack, past all others.
NEXT, PASS = -1, 0
DROP = 2
_SYSCALL = {"x86_64": 321, "aarch64": 280}
_PROG_LOAD, _LINK_CREATE = 5, 28
_SCHED_CLS, _TCX_INGRESS, _TCX_EGRESS = 3, 46, 47
_BEFORE = 1 << 3
_libc = ctypes.CDLL(None, use_errno=True)


def bpf(command, attr):
    buffer = ctypes.create_string_buffer(attr, len(attr))
    number = ctypes.c_long(_SYSCALL[platform.machine()])
    fd = _libc.syscall(number, ctypes.c_long(command), buffer, ctypes.c_long(len(attr)))
    if fd < 0:
        raise OSError(ctypes.get_errno(), "bpf")
    return fd


def load(kind, attach_type, instructions):
    """Loads a program of <instructions>, [(opcode, registers, offset, immediate)]."""
    code = ctypes.create_string_buffer(b"".join(struct.pack("=BBhi", *i) for i in instructions))
    name, license_ = b"other_agent", ctypes.create_string_buffer(b"GPL")
    return bpf(_PROG_LOAD, struct.pack(
        "=IIQQIIQII16sII", kind, len(instructions), ctypes.addressof(code),
        ctypes.addressof(license_), 0, 0, 0, 0, 0, name, 0, attach_type))


def returns(verdict):
    """The instructions r0 = verdict; exit."""
    return [(0xb7, 0, 0, verdict), (0x95, 0, 0, 0)]


def link(program, target, attach_type, more=bytes(16), flags=0):
    """Attaches a program until the returned descriptor is closed."""
    return bpf(_LINK_CREATE, struct.pack("=IIII", program, target, attach_type, flags) + more)


@contextlib.contextmanager
def attached(net, side, devices, verdict, egress=False, first=False):
    """
    A program that returns <verdict> is attached while the context lasts; with <first>, before all
    others. OSError with ENOTSUP: this kernel has no tcx.
    """
    place = _TCX_EGRESS if egress else _TCX_INGRESS
    with contextlib.ExitStack() as links:
        program = load(_SCHED_CLS, place, returns(verdict))
        links.callback(os.close, program)
        for device in devices:
            def attach(device=device):
                return link(program, socket.if_nametoindex(device), place,
                            flags=_BEFORE if first else 0)
            try:
                links.callback(os.close, net.call(side, attach))
            except OSError as error:
                if error.errno == errno.EINVAL:
                    raise OSError(errno.ENOTSUP, "this kernel has no tcx") from None
                raise
        yield
