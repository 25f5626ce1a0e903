# SPDX-License-Identifier: MIT
"""Child processes that end with the tests, and waits with a time limit."""
import contextlib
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


def wait_until(condition, seconds, what, every=0.01):
    """
    Waits until condition() is true and returns its value. After <seconds>, raises an AssertionError
    that says <what> did not happen: a text, or a function that returns one.
    """
    end = time.monotonic() + seconds * PATIENCE
    while True:
        # condition() itself may take long: the last call begins after the time is over.
        late = time.monotonic() > end
        value = condition()
        if value:
            return value
        if late:
            told = what() if callable(what) else what
            raise AssertionError(f"not within {seconds * PATIENCE} s: {told}")
        time.sleep(every)


def run(*command, check=True, seconds=20, stdin=None):
    """Runs a command to its end. Returns the CompletedProcess, with output as text."""
    words = [str(word) for word in command]
    program = words[3] if words[:3:2] == ["nsenter", "--"] else words[0]
    prefix = [] if os.path.basename(program) in _BRIEF else _DIE_WITH_PARENT
    done = subprocess.run(prefix + words, input=stdin, capture_output=True, text=True,
                          errors="replace", timeout=seconds * PATIENCE, check=False)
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
            self.popen = subprocess.Popen(_DIE_WITH_PARENT + self.command, stdin=subprocess.PIPE,
                                          stdout=out, stderr=err, env=env)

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
