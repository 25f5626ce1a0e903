# SPDX-License-Identifier: MIT
"""
The command line of `scripts/test`, and the settings that follow from it.
"""
from __future__ import annotations

import argparse
import os
from dataclasses import dataclass
from pathlib import Path

from .children import ROOT

SUITES = ("house", "unit", "bpf", "e2e")
ON_REQUEST = ("shipped",)
SANITIZER_FACTOR = 4
# End-to-end tests wait for most of their time. More processes would only make each one slower.
JOBS = min(4 * len(os.sched_getaffinity(0)), 16)

PARTS = """
By default every test function runs, with each value of its parameters at least once.
tests/core.txt lists the end-to-end tests of --core. The suite --shipped runs only when named.
"""


@dataclass
class Options:
    """What to run, where it was built and how much time it has."""
    suites: tuple[str, ...]
    part: str  # "core", "rest", "thin" (both of these), "all", or "" if the user named none
    only: str  # "together", "alone" or "" for both
    san: bool
    built: bool
    k: str | None
    jobs: int
    note_costs: bool
    costs_from: Path | None
    times: Path | None  # the file for costs.record()
    pytest: list[str]
    folder: str  # build folder, spelled as make gets it: it is part of the compiler flags
    build: Path
    listed_skips: bool  # a skip fails unless tests/skips.txt has it
    patience: int  # factor for all time limits
    env: dict[str, str]

    @property
    def whole(self) -> bool:
        """Whether complete suites run, and not tests that the user has chosen and wants to see."""
        return not self.k and not self.pytest and self.suites != ON_REQUEST


def parse(argv: list[str], description: str) -> Options:
    """Reads the command line; ends the process with a message when it is wrong."""
    parser = argparse.ArgumentParser(prog="scripts/test", description=description, epilog=PARTS,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    for suite in SUITES + ON_REQUEST:
        parser.add_argument(f"--{suite}", action="append_const", const=suite, dest="suites",
                            help=f"run the {suite} tests; suites that are not named do not run")
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--core", action="store_const", const="core", dest="part", default="",
                      help="each promise to users once: what `make test` runs")
    part.add_argument("--rest", action="store_const", const="rest", dest="part",
                      help="the other test functions and values")
    part.add_argument("--thin", action="store_const", const="thin", dest="part",
                      help="both of these; the default, except with -k")
    part.add_argument("--all", "--long", action="store_const", const="all", dest="part",
                      help="all combinations of parameters: what `make test-all` runs")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--together", action="store_const", const="together", dest="only", default="",
                      help="only tests that can run at the same time as others")
    only.add_argument("--alone", action="store_const", const="alone", dest="only",
                      help="only tests that need the machine for themselves")
    parser.add_argument("--san", action="store_true", default=os.environ.get("LB_SAN") == "1",
                        help="test the build with AddressSanitizer and UBSan")
    parser.add_argument("--built", action="store_true", help="do not run make first")
    parser.add_argument("-k", metavar="EXPR", help="only tests whose names match, as in pytest")
    parser.add_argument("--jobs", type=int, default=JOBS, metavar="N",
                        help="at most so many tests run at the same time")
    parser.add_argument("--note-costs", action="store_true",
                        help="write to tests/costs.txt how long the tests took")
    parser.add_argument("--costs-from", type=Path, metavar="FILE",
                        help="do only that, for earlier runs with LB_TIMES=FILE")
    parser.add_argument("pytest", nargs="*",
                        help="after `--`: further arguments for the pytest of end-to-end tests")
    given = parser.parse_args(argv)

    # --core leaves out the house tests, which check the build and the scripts and not a promise to
    # users. --rest leaves out the unit and BPF tests, because --core runs all of them.
    default = SUITES[1:] if given.part == "core" else \
        ("house", "e2e") if given.part == "rest" else SUITES
    folder = os.environ.get("LB_BUILD") or ("build/san" if given.san else "build")
    build = (ROOT / folder).resolve()
    env = dict(os.environ, LB_BUILD=str(build))
    # Tests start make, too, and it must not inherit the variables of a make that runs the tests.
    # Without __pycache__, each process of pytest would compile all tests again.
    for name in ("MAKEFLAGS", "MFLAGS", "MAKELEVEL", "LB_SAN", "PYTHONDONTWRITEBYTECODE"):
        env.pop(name, None)
    listed_skips = env.pop("LB_LISTED_SKIPS", "") == "1"
    times = env.pop("LB_TIMES", "")
    if given.san:
        env["LB_SAN"] = "1"
        env.setdefault("ASAN_OPTIONS", "detect_stack_use_after_return=1")
        env.setdefault("UBSAN_OPTIONS", "print_stacktrace=1:halt_on_error=1")
    patience = (SANITIZER_FACTOR if given.san else 1) * int(os.environ.get("LB_PATIENCE", "1"))
    return Options(
        suites=tuple(s for s in SUITES + ON_REQUEST if s in (given.suites or default)),
        part=given.part, only=given.only, san=given.san, built=given.built, k=given.k,
        jobs=given.jobs, note_costs=given.note_costs, costs_from=given.costs_from,
        times=Path(times) if times and not given.san else None, pytest=given.pytest,
        folder=folder, build=build, listed_skips=listed_skips, patience=patience, env=env)
