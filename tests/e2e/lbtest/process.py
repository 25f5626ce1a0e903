# SPDX-License-Identifier: MIT
"""Child processes that end with the tests, and waits with a time limit."""
import contextlib
import ctypes
import os
import signal
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SAN = os.environ.get("LB_SAN") == "1"
BUILD = ROOT / (os.environ.get("LB_BUILD") or ("build/san" if SAN else "build"))
# How much longer everything may take under sanitizers, and on a machine that says it is slow.
PATIENCE = (4 if SAN else 1) * int(os.environ.get("LB_PATIENCE", "1"))

# The parent is the thread that started the process, so start processes from the main thread only.
# With a preexec_fn in place of this prefix, each start would copy the memory map of pytest.
_DIE_WITH_PARENT = ["/usr/bin/setpriv", "--pdeathsig=KILL", "--"]
# These programs end by themselves at once, so they save the start of setpriv.
_BRIEF = {"bpftool", "conntrack", "ethtool", "ip", "lbctl", "nft", "ss", "sysctl", "tc"}

_libc = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNET = 0x40000000


def wait_until(condition, seconds, what, every=None):
    """
    Waits until condition() is true and returns its value. After <seconds>, raises an AssertionError
    that says <what> did not happen: a text, or a function that returns one. Unless <every> names
    the pause between two calls, it grows from 10 ms to 50 ms within the first second.
    """
    began = time.monotonic()
    end = began + seconds * PATIENCE
    while True:
        # condition() itself may take long: the last call begins after the time is over.
        late = time.monotonic() > end
        value = condition()
        if value:
            return value
        if late:
            told = what() if callable(what) else what
            raise AssertionError(f"not within {seconds * PATIENCE} s: {told}")
        growing = min(max(0.01, (time.monotonic() - began) / 20), 0.05)
        time.sleep(growing if every is None else every)


def enter(namespace):
    """Moves this thread into the network namespace of an open file."""
    if _libc.setns(namespace.fileno(), _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


def _start(words, awaited=False, **options):
    """Starts a command. If it begins with `nsenter --net=FILE --`, this thread does that part."""
    with contextlib.ExitStack() as stack:
        if words[:3:2] == ["nsenter", "--"] and words[1].startswith("--net="):
            with contextlib.suppress(FileNotFoundError), open(words[1][6:], "rb") as namespace:
                stack.callback(enter, stack.enter_context(open("/proc/thread-self/ns/net", "rb")))
                enter(namespace)
                words = words[3:]
        brief = awaited and os.path.basename(words[0]) in _BRIEF
        return subprocess.Popen(words if brief else _DIE_WITH_PARENT + words, **options)


def run(*command, check=True, seconds=20, stdin=None):
    """Runs a command to its end. Returns the CompletedProcess, with output as text."""
    words = [str(word) for word in command]
    with _start(words, awaited=True, stdin=None if stdin is None else subprocess.PIPE, text=True,
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, errors="replace") as child:
        try:
            output = child.communicate(stdin, seconds * PATIENCE)
        except BaseException:
            child.kill()
            raise
    done = subprocess.CompletedProcess(words, child.returncode, *output)
    if check and done.returncode:
        raise AssertionError(f"{' '.join(words)}: exit code {done.returncode}\n"
                             f"{done.stdout}{done.stderr}")
    return done


def thread_states(pid: int) -> set[str]:
    """The states of a process's threads, as the letters that `ps` shows."""
    states = set()
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                states.add((task / "stat").read_text().rpartition(") ")[2][0])
    return states


class Process:
    """A process in the background. Its output goes to files in <folder>, kept by pytest."""

    def __init__(self, name, command, folder, env=None):
        self.name = name
        self.command = [str(c) for c in command]
        self.out_path = Path(folder) / f"{name}.out"
        self.err_path = Path(folder) / f"{name}.err"
        with open(self.out_path, "wb") as out, open(self.err_path, "wb") as err:
            self.popen = _start(self.command, stdin=subprocess.PIPE, stdout=out, stderr=err,
                                env=env)

    @property
    def pid(self):
        return self.popen.pid

    @property
    def stdout(self):
        return self.out_path.read_text(errors="replace")

    @property
    def stderr(self):
        return self.err_path.read_text(errors="replace")

    def alive(self):
        return self.popen.poll() is None

    def close_stdin(self):
        """Closes standard input: the peer program waits for that while it holds connections."""
        if not self.popen.stdin.closed:
            self.popen.stdin.close()

    def signal(self, number):
        self.popen.send_signal(number)
        if number == signal.SIGSTOP:
            self.wait_frozen()

    def wait_frozen(self):
        """After SIGSTOP, all threads run on until the one that has got the signal is scheduled."""
        wait_until(lambda: thread_states(self.pid) <= set("TZ"), 20, f"{self.name} is stopped",
                   every=0.001)

    def wait(self, seconds):
        """Waits for the exit code. AssertionError: the process did not end in time."""
        try:
            return self.popen.wait(seconds * PATIENCE)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name} did not end within {seconds * PATIENCE} s\n"
                                 f"{self.stderr[-3000:]}") from None

    def kill(self):
        if self.alive():
            self.popen.kill()
        self.popen.wait()
        self.close_stdin()
