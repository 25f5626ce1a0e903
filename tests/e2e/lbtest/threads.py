# SPDX-License-Identifier: MIT
"""
Finds threads of the tests that wait on a descriptor which has been closed.

close() does not wake such a thread. When a signal interrupts it later, as SIGCHLD does on a busy
machine, the kernel restarts its call with the same number. The thread then takes a datagram or a
connection from whichever test has that number by now.
"""
import contextlib
import os
import platform
import sys
import threading
import traceback
from pathlib import Path

# The numbers of read, write, accept4, sendto, recvfrom, sendmsg and recvmsg.
_CALLS = {"x86_64": {0, 1, 288, 44, 45, 46, 47}, "aarch64": {63, 64, 242, 206, 207, 211, 212}}


def _waits_on_closed(thread: threading.Thread) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
        call, *arguments = Path(f"/proc/self/task/{thread.native_id}/syscall").read_text().split()
        if call.isdigit() and int(call) in _CALLS.get(platform.machine(), ()):
            return not os.path.lexists(f"/proc/self/fd/{int(arguments[0], 16)}")
    return False


def stranded() -> dict[threading.Thread, str]:
    """The threads that wait on a closed descriptor, each with its Python stack."""
    frames = sys._current_frames()  # pylint: disable=protected-access
    return {thread: "".join(traceback.format_stack(frames[thread.ident]))
            for thread in threading.enumerate()
            if thread is not threading.current_thread() and thread.ident in frames
            and _waits_on_closed(thread)}
