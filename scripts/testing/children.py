# SPDX-License-Identifier: MIT
"""
Runs child processes with a time limit, and ends all processes that they have started.
"""
from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path
from types import FrameType
from typing import IO

ROOT = Path(__file__).resolve().parent.parent.parent

# child -> whether it gets SIGINT before SIGKILL. interrupted() ends these children before this
# process ends.
RUNNING: dict[subprocess.Popen[str], bool] = {}


def end_group(child: subprocess.Popen[str], gently: bool) -> None:
    """
    Ends <child> and all processes that it started. With <gently>, the child first gets SIGINT and
    up to 30 s: pytest removes its network namespaces then.
    """
    if gently and child.poll() is None:
        child.send_signal(signal.SIGINT)
        try:
            child.wait(timeout=30)
        except subprocess.TimeoutExpired:
            pass
    try:
        os.killpg(child.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass


def run_bounded(command: list[str], seconds: float, env: dict[str, str], gently: bool = False,
                output: int | IO[str] | None = subprocess.PIPE) -> tuple[int | None, str]:
    """
    Runs <command> for at most <seconds>. Returns its exit code (None when time ran out), and its
    output if <output> is PIPE. All processes that it started have ended when this returns or
    raises.
    """
    child = subprocess.Popen(
        command, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, stdout=output,
        stderr=subprocess.STDOUT if output is not None else None, text=True, errors="replace",
        process_group=0)
    RUNNING[child] = gently
    code = None
    try:
        printed, _ = child.communicate(timeout=seconds)
        code = child.returncode
    except subprocess.TimeoutExpired:
        end_group(child, gently)
        printed, _ = child.communicate()
    finally:
        end_group(child, gently=False)
        del RUNNING[child]
    return code, printed or ""


def how_it_ended(code: int | None, seconds: float) -> str:
    """Returns the exit code in words."""
    if code is None:
        return f"did not end within {seconds:g} s"
    if code < 0:
        return f"died of {signal.Signals(-code).name}"
    return f"ended with exit code {code}"


def interrupted(number: int, _frame: FrameType | None) -> None:
    """Handles a signal: ends all children, then this process."""
    for child, gently in list(RUNNING.items()):
        end_group(child, gently)
    os._exit(128 + number)
