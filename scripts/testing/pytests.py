# SPDX-License-Identifier: MIT
"""
Runs the suites that use pytest: the house tests, the end-to-end tests and those of what we ship.
"""
from __future__ import annotations

import json
import os
import tempfile
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from . import costs
from .children import ROOT, how_it_ended, run_bounded
from .options import Options
from .progress import Progress
from .tally import Tally

SECONDS = {"house": 900, "e2e": 7200, "shipped": 1800}  # time limit of one start of pytest
FOLDERS = {"house": "tests/check", "e2e": "tests/e2e", "shipped": "tests/shipped"}
NOTHING_COLLECTED = 5  # pytest's exit code when no test was selected
TEXT_MAX = 20000  # characters of one failure


@dataclass
class Pass:
    """One start of pytest."""
    suite: str
    name: str
    arguments: list[str]


def passes(suite: str, options: Options) -> list[Pass]:
    """
    Returns how often and with which arguments pytest starts for a suite. Most end-to-end tests run
    at the same time. After them run the tests that need the machine for themselves. Tests that the
    user has chosen by name run one by one with all their parameters, unless a part is named too.
    """
    chosen = ["-k", options.k] if options.k else []
    if suite == "shipped":
        # Tests that share a host are a group.
        return [Pass(suite, suite, ["-n", str(min(options.jobs, 3)), "--dist", "loadgroup",
                                    *chosen, *options.pytest])]
    if suite != "e2e":
        return [Pass(suite, suite, chosen)]
    if not options.whole and not options.part:
        return [Pass(suite, suite, [*chosen, *options.pytest])]
    part = options.part or "thin"
    common = ["-p", "testing.selection", f"--part={part}", *chosen, *options.pytest]
    share = ["-n", str(options.jobs), "--dist", "loadgroup"] if options.jobs > 1 else []
    found = {"together": [*common, *share, "-m", "not alone"], "alone": [*common, "-m", "alone"]}
    return [Pass(suite, f"e2e {part} {name}", arguments) for name, arguments in found.items()
            if options.only in ("", name)]


class Follower(threading.Thread):
    """Reads the events that events.py writes while pytest runs, and counts the results."""

    def __init__(self, run: Pass, path: Path, progress: Progress, options: Options) -> None:
        super().__init__(daemon=True)
        self.run_of = run
        self.options = options
        self.path = path
        self.progress = progress
        self.tally = Tally()
        self.over = threading.Event()

    def run(self) -> None:
        with self.path.open(encoding="utf-8") as file:
            while not self.over.wait(0.2):
                self.read(file)
            self.read(file)

    def read(self, file: TextIO) -> None:
        """Handles all complete lines."""
        while True:
            begin = file.tell()
            line = file.readline()
            if not line.endswith("\n"):
                file.seek(begin)
                return
            event = json.loads(line)
            if "tests" in event:
                known = costs.read("test")
                self.progress.begin(self.run_of.name, {
                    name: costs.of_test(known, name) for name in event["tests"]})
            else:
                self.count(event["test"], event["outcome"], event["text"])
                costs.record(self.options.times, "test", event["test"], event["seconds"],
                             event["cpu"])

    def count(self, name: str, outcome: str, text: str) -> None:
        """Counts a test that has ended."""
        result = Tally()
        if outcome == "passed":
            result.passed = 1
        elif outcome == "skipped":
            result.skips = [(name, text)]
        else:
            result.fail(f"FAILED {name}\n{text[:TEXT_MAX]}")
        self.tally.add(result)
        # When the user has chosen tests, pytest's own output is visible and shows the failures.
        self.progress.ended(name, result, quiet=not self.options.whole)


def new_events(options: Options) -> Path:
    """
    Creates an empty file for the events of one start of pytest. The name is unique, because another
    run may use the same build folder.
    """
    results = options.build / "results"
    results.mkdir(parents=True, exist_ok=True)
    handle, name = tempfile.mkstemp(".events", dir=results)
    os.close(handle)
    return Path(name)


def run_pass(run: Pass, options: Options, progress: Progress) -> Tally:
    """
    Runs pytest once. Its output is visible when the user has chosen tests. Otherwise it goes to a
    log file in the build folder.
    """
    results = options.build / "results"
    stem = run.name.replace(" ", "-")
    events, log = new_events(options), results / f"{stem}.log"
    progress.begin(run.name, {})
    follower = Follower(run, events, progress, options)
    follower.start()
    seconds = SECONDS[run.suite] * options.patience
    try:
        if "-n" in run.arguments:
            # Fills the cache of compiled tests, or each process would compile them all.
            run_bounded(command(run.suite, [*run.arguments, "--collect-only"]), seconds,
                        environment(options, Path(os.devnull)))
        with log.open("w", encoding="utf-8") as output:
            code, _ = run_bounded(command(run.suite, run.arguments), seconds,
                                  environment(options, events), gently=True,
                                  output=output if options.whole else None)
    finally:
        follower.over.set()
        follower.join()
        events.unlink()
    tally = follower.tally
    may_be_empty = options.k or run.name.endswith(" alone")
    if code not in (0, 1, NOTHING_COLLECTED) or (code == 1 and not tally.failed) or \
            (code == NOTHING_COLLECTED and not may_be_empty):
        said = log.read_text(encoding="utf-8", errors="replace")[-TEXT_MAX:]
        tally.fail(f"FAILED {run.name}: pytest {how_it_ended(code, seconds)}\n{said}")
        print(tally.reports[-1], flush=True)
    return tally


def command(suite: str, arguments: list[str]) -> list[str]:
    """Returns the command line of pytest."""
    return ["/usr/bin/python3", "-m", "pytest", FOLDERS[suite], "-q", "-p", "no:cacheprovider",
            "-p", "testing.events", *arguments]


def environment(options: Options, events: Path) -> dict[str, str]:
    """Returns the environment of pytest, in which Python finds the plugins of this folder."""
    path = os.pathsep.join(filter(None, (str(ROOT / "scripts"), options.env.get("PYTHONPATH"))))
    return {**options.env, "PYTHONPATH": path, "LB_TEST_EVENTS": str(events)}
