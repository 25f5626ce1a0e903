# SPDX-License-Identifier: MIT
"""The instructions of the built BPF objects, for faults that an x86 processor never shows."""

import struct

from lbtest.process import BUILD

ATOMIC = (0xc3, 0xdb)  # BPF_STX | BPF_ATOMIC, of 32 and 64 bits
BPF_FETCH = 1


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
