# SPDX-License-Identifier: MIT
"""
In CI, LB_AGAIN names a file to which failed tests are added. `scripts/test --again FILE` repeats
each of them alone, twice. If it passes both times, it is reported as unstable and does not fail the
run. More than UNSTABLE_MAX failures are not repeated.
"""
from __future__ import annotations

import json
import os
from dataclasses import asdict
from pathlib import Path

from . import options as command_line
from .programs import run_program
from .pytests import run_again
from .tally import Suspect, Tally

UNSTABLE_MAX = 3
TRIES = 2


def passes_alone(suspect: Suspect) -> bool:
    """Repeats a test while no other test runs. Returns whether it passed."""
    os.environ["LB_BUILD"] = suspect.folder
    options = command_line.parse(["--san"] if suspect.san else [], "")
    if suspect.suite in ("unit", "bpf"):
        again = run_program(suspect.suite, suspect.name, options)
        print("\n".join(again.reports), end="\n" if again.reports else "", flush=True)
        return not again.failed
    return run_again(suspect.suite, suspect.name, options)


def first_failure(suspect: Suspect) -> str:
    """Returns the lines of the first failure that name its cause."""
    lines = "\n".join(suspect.reports).splitlines()
    wrong = [line for line in lines if line.startswith(("E  ", "# "))] or lines[1:]
    return "\n".join(f"    {line}" for line in wrong[:12])


def run_all(total: Tally) -> None:
    """Repeats the failed tests of <total>. Unstable ones are then counted as passed."""
    if len(total.suspects) > UNSTABLE_MAX:
        print(f"\n{len(total.suspects)} tests failed, more than {UNSTABLE_MAX}: "
              "none of them is repeated", flush=True)
        return
    unstable: list[Suspect] = []
    for suspect in total.suspects:
        print(f"\nrepeated alone: {suspect.name}", flush=True)
        if all(passes_alone(suspect) for _ in range(TRIES)):
            unstable.append(suspect)
            total.failed -= len(suspect.reports)
            total.passed += len(suspect.reports)
            total.reports = [r for r in total.reports if r not in suspect.reports]
    if unstable:
        print(f"\nUnstable: failed while other tests ran, passed {TRIES} times alone. The test or "
              "the product\nhas a fault that needs a fix.")
    for suspect in unstable:
        print(f"UNSTABLE {suspect.name}\n{first_failure(suspect)}")


def keep(total: Tally, later: str) -> None:
    """Moves the failed tests of <total> into the file <later>."""
    with open(later, "a", encoding="utf-8") as file:
        for suspect in total.suspects:
            print(f"failed, will be repeated later: {suspect.name}")
            file.write(json.dumps(asdict(suspect)) + "\n")
            total.failed -= len(suspect.reports)
            total.reports = [r for r in total.reports if r not in suspect.reports]


def kept(path: Path) -> Tally:
    """Reads the failed tests that earlier runs with LB_AGAIN added to a file."""
    total = Tally()
    for line in path.read_text(encoding="utf-8").splitlines():
        suspect = Suspect(**json.loads(line))
        total.suspects.append(suspect)
        for report in suspect.reports:
            total.fail(report)
    return total
