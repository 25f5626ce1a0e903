# SPDX-License-Identifier: MIT
"""
Makes a chosen call of the daemon fail, such as the 7th malloc(). The library preload/faults.c does
so inside the daemon; this module controls it through shared memory.
"""
import contextlib
import errno
import mmap
import os
import struct

from .process import BUILD, SAN

LIBRARY = BUILD / "tests/e2e/preload/faults.so"

# call -> (its number in faults.c, how it fails)
CALLS = {
    "malloc": (1, errno.ENOMEM),
    "accept4": (2, errno.EMFILE),
    "connect": (3, errno.EADDRNOTAVAIL),
    "epoll_ctl": (4, errno.ENOMEM),
    "bpf": (5, errno.ENOMEM),
    "setsockopt": (6, errno.ENOBUFS),
}
# Calls that are only counted: call -> its number in faults.c
_COUNTED = {"sendto": 7}
_LINGER, _GRAFT = 8, 9  # their numbers in faults.c
# Calls that the library sees: a sanitizer replaces malloc() by its own.
SEEN = [call for call in CALLS if not (SAN and call == "malloc")]

_CONTROL = struct.Struct("iiiiq")
_NEVER = 2 ** 31 - 1  # no test makes so many calls


class Faults:
    """Controls the faults of one daemon, which has to be started with Daemon(wrap=faults.wrap)."""

    def __init__(self, folder, number=0):
        path = folder / f"faults{number}"
        path.write_bytes(bytes(_CONTROL.size))
        with open(path, "r+b") as f:
            self.memory = mmap.mmap(f.fileno(), _CONTROL.size)
        # The library contains no sanitizer code, so it may be loaded before the sanitizer's.
        options = ":".join(filter(None, [os.environ.get("ASAN_OPTIONS"),
                                         "verify_asan_link_order=0"]))
        self.wrap = ["env", f"LB_FAULTS_FILE={path}", f"LD_PRELOAD={LIBRARY}",
                     *([f"ASAN_OPTIONS={options}"] if SAN else [])]

    def refuse(self, program):
        """The kernel seems to refuse the BPF program <program>. Call this before the start."""
        self.wrap.insert(1, f"LB_REFUSED_PROGRAM={program}")

    def slow_down(self, thread):
        """The thread with this name gets its events 0.15 s late. Call this before the start."""
        self.wrap.insert(1, f"LB_SLOW_THREAD={thread}")

    def _write_call(self, call):
        struct.pack_into("i", self.memory, 0, call)

    def _write(self, call, left, error):
        # The number of the call is written last: it switches the counting on.
        self._write_call(0)
        struct.pack_into("iii", self.memory, 4, left, error, 0)
        self._write_call(call)

    def arm(self, call, n):
        """The <n>-th <call> from now on fails, and only that one."""
        number, error = CALLS[call]
        self.call = call
        self.error = os.strerror(error)
        self._write(number, n, error)

    def hold_at_linger(self):
        """The next thread that sets SO_LINGER waits until disarm(), as if it had lost its CPU."""
        self._write(_LINGER, 1, 0)

    def hold_at_graft(self):
        """The thread that loads the program tc_graft waits until disarm()."""
        self._write(_GRAFT, 1, 0)

    def disarm(self):
        """Ends the injection. Whether the call has failed."""
        fired = self.fired
        self._write(0, 0, 0)
        return fired

    def count(self, call, action):
        """Runs action(), and returns how often the daemon has made <call> meanwhile."""
        self._write(_COUNTED.get(call) or CALLS[call][0], _NEVER, 0)
        action()
        self._write_call(0)
        return _NEVER - struct.unpack_from("i", self.memory, 4)[0]

    @property
    def fired(self):
        return bool(struct.unpack_from("i", self.memory, 12)[0])

    @property
    def blocks(self):
        """Heap blocks in use that were allocated since the program began."""
        return struct.unpack_from("q", self.memory, 16)[0]


@contextlib.contextmanager
def slow_start(d):
    """Starts the daemon <d>. It cannot finish loading its programs before the block ends."""
    faults, command = Faults(d.folder, d.name), d.command
    faults.hold_at_graft()
    d.command = [*faults.wrap, *command]
    try:
        yield d.spawn()
    finally:
        d.command = command
        faults.disarm()
