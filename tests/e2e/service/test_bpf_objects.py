# SPDX-License-Identifier: MIT
"""The built BPF objects, for faults that a small machine with an x86 processor never shows."""

import ctypes
import struct

from lbtest.process import BUILD

ATOMIC = (0xc3, 0xdb)  # BPF_STX | BPF_ATOMIC, of 32 and 64 bits
BPF_FETCH = 1
PER_CPU = (5, 6, 10, 21)  # BPF_MAP_TYPE_*: PERCPU_HASH, _ARRAY, LRU_PERCPU_HASH, _CGROUP_STORAGE


def string(table, offset):
    return table[offset:table.index(0, offset)].decode()


def sections_of(elf):
    start, size, count, names = struct.unpack_from("=40xQ10x3H", elf)
    headers = [struct.unpack_from("=I20x2Q", elf, start + i * size) for i in range(count)]
    return {string(elf, headers[names][1] + name): elf[offset:offset + length]
            for name, offset, length in headers}


def second_part(btf):
    """The strings of .BTF, or the line records of .BTF.ext: their headers are alike."""
    header, offset, length = struct.unpack_from("=4xI8x2I", btf)
    return btf[header + offset:][:length]


def atomics_of(path):
    """Yields whether each atomic instruction fetches, and its line of source."""
    sections = sections_of(path.read_bytes())
    strings = second_part(sections[".BTF"])
    records = second_part(sections[".BTF.ext"])[4:]
    while records:
        name, count = struct.unpack_from("=2I", records)
        lines = list(struct.iter_unpack("=4I", records[8:8 + 16 * count]))
        records = records[8 + 16 * count:]
        code = struct.iter_unpack("=B3xI", sections[string(strings, name)])
        for index, (opcode, operation) in enumerate(code):
            if opcode in ATOMIC:
                _, file, text, place = max(line for line in lines if line[0] <= 8 * index)
                yield (operation & BPF_FETCH,
                       f"{string(strings, file)}:{place >> 10}: {string(strings, text).strip()}")


def test_atomic_operations_are_barriers_on_arm64_unless_they_say_otherwise():
    found = [atomic for path in BUILD.glob("bpf/*.bpf.o") for atomic in atomics_of(path)]
    assert found
    unordered = {line for fetches, line in found if not fetches and "LB_ADD_UNORDERED" not in line}
    assert not unordered, "these need <lb/atomics.h>:\n" + "\n".join(sorted(unordered))


def per_cpu_maps_of(path):
    """Yields the name of each per-CPU map, and the bytes that it takes for each possible CPU."""
    libbpf = ctypes.CDLL("libbpf.so.1")

    def call(function, returns, *pointers):
        getattr(libbpf, function).restype = returns
        return getattr(libbpf, function)(*(ctypes.cast(p, ctypes.c_void_p) for p in pointers))
    opened, one = call("bpf_object__open_file", ctypes.c_void_p, bytes(path), None), None
    assert opened, path
    while one := call("bpf_object__next_map", ctypes.c_void_p, opened, one):
        # Of a map of maps, this counts one inner map.
        for m in filter(None, (one, call("bpf_map__inner_map", ctypes.c_void_p, one))):
            kind, size, entries = (call(f"bpf_map__{what}", ctypes.c_uint32, m)
                                   for what in ("type", "value_size", "max_entries"))
            if kind in PER_CPU:
                yield (call("bpf_map__name", ctypes.c_char_p, m).decode(),
                       entries * ((size + 7) // 8 * 8))
    call("bpf_object__close", None, opened)


def test_the_maps_take_little_memory_for_each_cpu():
    """docs/tuning.md has the limits. Objects share the maps that have the same name."""
    found = dict(m for path in BUILD.glob("bpf/*.bpf.o") for m in per_cpu_maps_of(path))
    of_xdp = sum(size for name, size in found.items() if name.startswith("lb_xdp_"))
    print(f"{sum(found.values()) - of_xdp} bytes, and {of_xdp} for XDP: {found}")
    assert {"lb_nat_scratch", "lb_admit_chunks.inner", "lb_xdp_sent"} <= found.keys()
    assert sum(found.values()) - of_xdp <= 12 << 10 and of_xdp <= 44 << 10, found
