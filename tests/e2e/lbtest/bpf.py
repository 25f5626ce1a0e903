# SPDX-License-Identifier: MIT
"""
BPF objects, each looked up by its key: ("prog", id) or ("map", id). bpftool would list those of
the whole host and scan all processes, which is too slow for every start of a daemon.
"""
import contextlib
import ctypes
import mmap
import os
import re
import struct
from pathlib import Path

_libc = ctypes.CDLL(None, use_errno=True)
_SYS_BPF = 321 if os.uname().machine == "x86_64" else 280

# From linux/bpf.h.
_NEXT_KEY, _GET_PIN, _GET_INFO = 4, 7, 15
_NEXT_ID = {"prog": 11, "map": 12}
_OPEN = {"prog": 13, "map": 14}
_INFO = {"prog": struct.Struct("I60x16s48xI"), "map": struct.Struct("I20x16s24xI")}
_MAP_TYPES = {1: "hash", 2: "array", 9: "lru_hash", 12: "array_of_maps", 15: "sockmap",
              18: "sockhash", 22: "queue", 27: "ringbuf"}
_KEY_MAX = 512


def _bpf(command, layout, *fields):
    """Calls bpf(2). Returns its result, and the fields as the kernel has left them."""
    attr = ctypes.create_string_buffer(struct.pack(layout, *fields))
    result = _libc.syscall(_SYS_BPF, command, attr, struct.calcsize(layout))
    if result < 0:
        raise OSError(ctypes.get_errno(), f"bpf({command})")
    return result, struct.unpack_from(layout, attr)


@contextlib.contextmanager
def _opened(kind, number):
    fd, _ = _bpf(_OPEN[kind], "I", number)
    try:
        yield fd
    finally:
        os.close(fd)


def _keys_of(pid):
    """
    The objects that a process has open, without arrays of programs. When such a map is opened at
    the moment of its end, the kernel may forget to free it: it counts a reference for work that is
    queued already (prog_array_map_clear() in kernel/bpf/arraymap.c).
    """
    found = set()
    for path in Path(f"/proc/{pid}/fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed in between
            text = path.read_text()
            if "map_type:\t3\n" not in text:
                found.update(re.findall(r"^(prog|map)_id:\s+(\d+)", text, re.M))
    return {(kind, int(number)) for kind, number in found}


def describe(kind, number):
    """Some of what `bpftool -j` shows of an object."""
    info = ctypes.create_string_buffer(_INFO[kind].size)
    with _opened(kind, number) as fd:
        _bpf(_GET_INFO, "IIQ", fd, len(info), ctypes.addressof(info))
        memory = re.search(r"memlock:\s+(\d+)", Path(f"/proc/self/fdinfo/{fd}").read_text())
    of_type, name, btf_id = _INFO[kind].unpack(info)
    return {"id": number, "name": name.rstrip(b"\0").decode(), "btf_id": btf_id,
            "type": _MAP_TYPES.get(of_type, of_type) if kind == "map" else of_type,
            "bytes_memlock": int(memory.group(1))}


def held(pid):
    """{key: description} of the objects that a process has open, in the order of their ids."""
    found = {}
    for key in sorted(_keys_of(pid)):
        with contextlib.suppress(FileNotFoundError):
            found[key] = describe(*key)
    return found


def existing(keys):
    """Those of <keys> that the kernel still has. This opens none of them."""
    found = set()
    for kind, number in keys:
        with contextlib.suppress(FileNotFoundError):
            _, (_, following) = _bpf(_NEXT_ID[kind], "II", number - 1, 0)
            if following == number:
                found.add((kind, number))
    return found


def holders(objects):
    """Which of these objects still exist, and which processes have them open: for a message."""
    told = [f"{key} {objects[key]['name']}" for key in existing(objects)]
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if _keys_of(process.name) & objects.keys():
                told.append(f"held by {process.name} {(process / 'comm').read_text().strip()}")
    return "; ".join(told)


def count_entries(number):
    """How many entries a hash map has."""
    key, seen = ctypes.create_string_buffer(_KEY_MAX), set()
    at = ctypes.addressof(key)
    with _opened("map", number) as fd, contextlib.suppress(FileNotFoundError):
        while True:
            _bpf(_NEXT_KEY, "IQQ", fd, at if seen else 0, at)
            seen.add(key.raw)
    return len(seen)


def read_array(pin):
    """The bytes of the array that is pinned at this path. It must have BPF_F_MMAPABLE."""
    path, info = ctypes.create_string_buffer(os.fsencode(pin)), ctypes.create_string_buffer(20)
    fd, _ = _bpf(_GET_PIN, "Q", ctypes.addressof(path))
    try:
        _bpf(_GET_INFO, "IIQ", fd, len(info), ctypes.addressof(info))
        value_size, entries = struct.unpack("12xII", info)
        with mmap.mmap(fd, value_size * entries, prot=mmap.PROT_READ) as memory:
            return memory[:]
    finally:
        os.close(fd)
