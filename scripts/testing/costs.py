# SPDX-License-Identifier: MIT
"""
Reads and writes tests/costs.txt, which lists how long tests take on a machine with two cores. The
estimate of the remaining time, and the order and size of groups of tests are based on it.
No test's result depends on it.
"""
from __future__ import annotations

from pathlib import Path

PATH = Path(__file__).resolve().parent.parent.parent / "tests/costs.txt"
UNKNOWN = 2.0  # seconds for a test whose file is not listed

HEAD = """\
# How long tests take, in seconds, on two cores: `scripts/test --note-costs` and
# `scripts/test --core --note-costs` write what they measure. A pass is measured by the clock, a
# file's tests on average.
"""


def read(kind: str) -> dict[str, float]:
    """Returns {name: seconds} of all lines that begin with <kind>: `pass` or `test`."""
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


def write(passes: dict[str, float], tests: dict[str, float]) -> None:
    """Adds new figures to the file, and replaces old ones of the same name."""
    lines = [f"{kind} {seconds:.2f} {name}"
             for kind, new in (("pass", passes), ("test", tests))
             for name, seconds in sorted({**read(kind), **new}.items())]
    PATH.write_text(HEAD + "\n".join(lines) + "\n", encoding="utf-8")
