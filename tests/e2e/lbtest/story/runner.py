# SPDX-License-Identifier: MIT
"""Runs the stories of many files side by side, each in a process of its own."""
import asyncio
import contextlib
import ctypes
import multiprocessing
import os
import signal
import sys
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass, field

from ..compared import IMPORTER
from ..process import run
from . import judge
from .acts import Story
from .side import NICE, Side, set_priority

STARTS = 3  # programs that start at once: loading BPF programs is most of the work
_PR_SET_PDEATHSIG = 1
_starting = multiprocessing.Semaphore(STARTS)


@dataclass
class Result:
    name: str
    code: int  # of lb-import
    remarks: str
    differences: list = field(default_factory=list)  # texts
    report: str = ""


def write_file(plan, folder):
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / f"original{plan.suffix}"
    file.write_text(plan.text)
    return file


def import_file(file):
    """The tool sees the settings of a new namespace, as the programs do."""
    return run("unshare", "--net", IMPORTER, file, check=False)


async def tell(plan, file, imported, pem):
    with contextlib.ExitStack() as stack:
        with _starting:
            sides = [Side(stack, plan, file.parent, pem, tag) for tag in ("o", "i")]
            sides[1].start_daemon(imported)
            # Until they are ready, the servers answer checks as promptly as later.
            stack.callback(set_priority, 0, NICE // 2)
            set_priority(0, NICE)
            await asyncio.to_thread(sides[1].wait_listening, r"\bready\b")
            sides[0].start_original(file)
            await asyncio.to_thread(sides[0].wait_listening)
        acts = await Story(plan, sides).tell()
        for side in sides:
            assert side.process.alive(), f"{side.process.name} has ended:\n{side.process.stderr}"
        return acts


def compare(plan, folder, pem, codes):
    """The Result of one file, whose story runs if lb-import exits with one of the <codes>."""
    file = write_file(plan, folder)
    done = import_file(file)
    result = Result(plan.name, done.returncode, done.stderr)
    if done.returncode not in codes:
        return result
    try:
        acts = asyncio.run(tell(plan, file, done.stdout, pem))
    except AssertionError as error:
        result.differences = [f"cannot run: {error}"]
        result.report = f"{plan.text}\n{done.stdout}"
        return result
    result.differences = judge.differences(plan, acts)
    result.report = "\n".join([
        f"--- the original; {' '.join(plan.victims)} will fail", plan.text,
        f"--- the import{', on relay' if plan.relay else ''}", done.stdout,
        "--- the original's timeline", judge.timeline(acts, 0),
        "--- the import's timeline", judge.timeline(acts, 1), ""])
    (folder / "report.txt").write_text(result.report)
    return result


def _prepare_process():
    # A scheduler that groups tasks by session compares priorities only within one.
    os.setsid()
    set_priority(0, NICE // 2)
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)


def _end_once(*_):
    # Not SIG_IGN, which the programs that the cleanup starts would inherit.
    signal.signal(signal.SIGTERM, lambda *_: None)
    sys.exit(1)


def _call(function, item):
    """
    At SIGTERM, function() removes its namespaces and programs before the process ends. An idle
    process must have no handler: sem_wait() may go on waiting after a signal, without running it.
    """
    signal.signal(signal.SIGTERM, _end_once)
    try:
        return function(item)
    except SystemExit:
        # The pool would catch the exception, and wait for the next item.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
        raise
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def side_by_side(function, items, count):
    """
    Yields function(item) for all items as they finish, with <count> under way at once. Raises
    BrokenProcessPool if a process dies.
    """
    with ProcessPoolExecutor(min(count, len(items)), initializer=_prepare_process) as pool:
        try:
            for call in as_completed([pool.submit(_call, function, item) for item in items]):
                yield call.result()
        except BaseException:
            for process in multiprocessing.active_children():
                process.terminate()
            raise
