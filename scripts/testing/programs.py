# SPDX-License-Identifier: MIT
"""
Runs the unit and BPF tests. Every tests/unit/**/*.c and tests/bpf/*.c is the source of a program
that must have been built, must run at least one case and must end by itself in time. Only a pass,
and a skip with a reason, are no failures: a crash, a hang, a missing program and a sanitizer's
report at exit are.
"""
from __future__ import annotations

import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from .children import ROOT, how_it_ended, run_bounded
from .options import Options
from .progress import Progress
from .tally import Tally, selected

SECONDS = {"unit": 120, "bpf": 300}  # time limit of one program
JOBS = 2 * len(os.sched_getaffinity(0)) - 1  # some programs mostly wait
ALONE = {"bpf/sk_verdict_memory"}  # changes net.ipv4.tcp_mem of the whole host


def read_tap(name: str, output: str, expression: str | None, tally: Tally) -> tuple[int, int]:
    """
    Counts the results in cmocka's TAP output. That output has no reason for a skip, so the reason
    is what the test printed before it. Returns the number of planned cases and of reported ones.
    """
    planned = reported = 0
    said: list[str] = []
    details: list[list[str]] = []
    detail: list[str] | None = None

    for line in output.splitlines():
        result = re.match(r"(not )?ok (\d+) (- |# SKIP )(\S+)(.*)", line)
        plan = re.match(r"1\.\.(\d+)$", line)
        if plan:
            planned += int(plan.group(1))
        elif result:
            reported += 1
            case = f"{name}:{result.group(4)}"
            detail = None
            if selected(expression, case):
                if result.group(3) == "# SKIP ":
                    tally.skips.append((case, " ".join(said) or "the test gave no reason"))
                elif result.group(1):
                    detail = [f"FAILED {case}{result.group(5)}", *said]
                    details.append(detail)
                else:
                    tally.passed += 1
            said = []
        elif re.match(r"# (not )?ok - |not ok 0 - ", line):
            detail = None
        elif detail is not None and line.startswith("#"):
            detail.append(line)
        else:
            said.append(line)
    for report in details:
        tally.fail("\n".join(report))
    return planned, reported


def run_program(suite: str, name: str, options: Options) -> Tally:
    """Runs the test program <name>, a path below tests/ without extension, and counts its cases."""
    seconds = SECONDS[suite] * options.patience
    tally = Tally()
    source = ROOT / "tests" / f"{name}.c"
    binary = options.build / "tests" / name

    if options.k and not selected(options.k, name):
        cases = re.findall(r"\b(\w+)\(void \*\*", source.read_text(errors="replace"))
        if not any(selected(options.k, f"{name}:{case}") for case in cases):
            return tally
    if not binary.exists():
        tally.fail(f"FAILED {name}: the program was not built")
        return tally

    env = dict(options.env, CMOCKA_MESSAGE_OUTPUT="tap")
    code, output = run_bounded([str(binary)], seconds, env)
    planned, reported = read_tap(name, output, options.k, tally)
    # cmocka's exit code is the number of failed cases. It is a failure of its own only when no
    # failed case explains it.
    if code is None or code < 0 or reported < planned or (code and not tally.failed):
        tally.fail(f"FAILED {name}: {how_it_ended(code, seconds)}, "
                   f"{reported} of {planned} cases reported\n{output}")
    elif not reported:
        tally.fail(f"FAILED {name}: not one case ran\n{output}")
    return tally


def names(suite: str) -> Iterator[str]:
    """Yields the programs of a suite, as paths below tests/ without extension."""
    folder = ROOT / "tests" / suite
    for source in sorted(folder.rglob("*.c") if suite == "unit" else folder.glob("*.c")):
        yield str(source.relative_to(ROOT / "tests").with_suffix(""))


def run_programs(suite: str, options: Options, progress: Progress) -> Tally:
    """Runs all programs of a suite."""
    total = Tally()
    wanted = [name for name in names(suite)
              if options.only in ("", "alone" if name in ALONE else "together")]
    progress.begin(suite, dict.fromkeys(wanted, 1.0))
    for alone in (False, True):
        some = [name for name in wanted if (name in ALONE) == alone]
        with ThreadPoolExecutor(1 if alone else min(JOBS, options.jobs)) as pool:
            for name, tally in zip(some, pool.map(lambda n: run_program(suite, n, options), some)):
                progress.ended(name, tally)
                total.add(tally)
    return total
