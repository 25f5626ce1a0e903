# SPDX-License-Identifier: MIT
"""The processes that run stories side by side always end, and clean up when they are stopped."""
import sys

from lbtest.process import ROOT, run

PRELUDE = """
import os, pathlib, signal, sys, time
from lbtest.story.runner import side_by_side
"""


def run_script(text, *arguments):
    return run("env", f"PYTHONPATH={ROOT}/tests/e2e", sys.executable, "-c", PRELUDE + text,
               *arguments, check=False, seconds=120)


def test_the_processes_end_after_the_last_item():
    done = run_script("""
def square(number):
    time.sleep(0.002 * number)
    return number * number
print({tuple(sorted(side_by_side(square, range(6), 6))) for _ in range(40)})
""")
    assert done.stdout == "{(0, 1, 4, 9, 16, 25)}\n", done.stderr


def test_a_killed_process_fails_the_run_and_the_others_clean_up(folder):
    done = run_script("""
mark = pathlib.Path(sys.argv[1])
def work(is_victim):
    while is_victim:
        if mark.exists():
            os.kill(os.getpid(), signal.SIGKILL)
        time.sleep(0.01)
    try:
        mark.touch()
        while True:
            time.sleep(0.01)
    finally:
        mark.unlink()
list(side_by_side(work, [False, True], 2))
""", folder / "mark")
    assert "BrokenProcessPool" in done.stderr
    assert not (folder / "mark").exists()
