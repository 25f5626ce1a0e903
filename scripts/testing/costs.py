# SPDX-License-Identifier: MIT
"""
Reads and writes tests/costs.txt, which lists how long tests take on a machine with two cores. The
estimate of the remaining time, and the order and size of groups of tests are based on it.
No test's result depends on it.
"""
from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path

PATH = Path(__file__).resolve().parent.parent.parent / "tests/costs.txt"
UNKNOWN = 2.0  # seconds for a test whose file is not listed
UNKNOWN_CPU = 0.5  # its CPU seconds

HEAD = """\
# How long tests take, in seconds, on two cores; docs/internals/development.md says how to renew it.
# `pass` is the time of a pass, `test` the average time of a file's tests, `cpu` their CPU time.
"""


def read(kind: str) -> dict[str, float]:
    """Returns {name: seconds} of all lines that begin with <kind>: `pass`, `test` or `cpu`."""
    found: dict[str, float] = {}
    if PATH.exists():
        for line in PATH.read_text(encoding="utf-8").splitlines():
            words = line.split(maxsplit=2)
            if len(words) == 3 and words[0] == kind:
                found[words[2]] = float(words[1])
    return found


def file_of(test: str) -> str:
    """Returns the file of a test, spelled as in tests/costs.txt."""
    return test.partition("::")[0].removeprefix("tests/")


def of_test(known: dict[str, float], test: str) -> float:
    """Returns the seconds of one test, never 0. <known> comes from read("test")."""
    return max(known.get(file_of(test), UNKNOWN), 0.01)


def cpu_of_test(known: dict[str, float], test: str) -> float:
    """Returns the CPU seconds of one test. <known> comes from read("cpu")."""
    return known.get(file_of(test), UNKNOWN_CPU)


def record(times: Path | None, kind: str, name: str, seconds: float, cpu: float = 0) -> None:
    """Appends what a `pass` or `test` took to the file <times>, which several runs may share."""
    if times:
        entry = {"kind": kind, "name": name, "seconds": round(seconds, 2), "cpu": round(cpu, 2)}
        with times.open("a", encoding="utf-8") as file:
            file.write(json.dumps(entry) + "\n")


def renew(times: Path) -> str:
    """
    Replaces the figures of all that <times> has recorded, and drops those of deleted files. Returns
    a table with the sums of each file, the most CPU time first.
    """
    known = {kind: read(kind) for kind in ("pass", "test", "cpu")}
    files = defaultdict(list)
    for entry in map(json.loads, times.read_text(encoding="utf-8").splitlines()):
        if entry["kind"] == "pass":
            known["pass"][entry["name"]] = entry["seconds"]
        else:
            files[file_of(entry["name"])].append(entry)
    rows = [(sum(t["cpu"] for t in tests), sum(t["seconds"] for t in tests), len(tests), file)
            for file, tests in files.items()]
    for cpu, seconds, count, file in rows:
        known["test"][file], known["cpu"][file] = seconds / count, cpu / count
    PATH.write_text(HEAD + "".join(
        f"{kind} {seconds:.2f} {name}\n" for kind, figures in known.items()
        for name, seconds in sorted(figures.items())
        if kind == "pass" or (PATH.parent / name).exists()), encoding="utf-8")
    return "    CPU    time tests  file" + "".join(
        f"\n{cpu:5.0f} s {seconds:5.0f} s {count:5}  {file}"
        for cpu, seconds, count, file in sorted(rows, reverse=True))
