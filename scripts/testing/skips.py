# SPDX-License-Identifier: MIT
"""Holds skipped tests against tests/skips.txt, which lists the skips that CI accepts."""
from __future__ import annotations

from .children import ROOT
from .tally import Tally

PATH = ROOT / "tests/skips.txt"


def listed() -> list[tuple[str, str]]:
    """Returns (part of a test's name, beginning of its reason) for each line of the list."""
    lines = PATH.read_text(encoding="utf-8").splitlines()
    words = (line.split(maxsplit=1) for line in lines if line and not line.startswith("#"))
    return [(test, reason) for test, reason in words]


def fail_unlisted(tally: Tally) -> None:
    """Turns each skip into a failure, unless the list has its test with its reason."""
    accepted = listed()
    skipped, tally.skips = tally.skips, []
    for name, reason in skipped:
        if any(test in name and reason.startswith(why) for test, why in accepted):
            tally.skips.append((name, reason))
        else:
            tally.fail(f"FAILED {name}: skipped, but not in tests/skips.txt: {reason}")
            print(tally.reports[-1], flush=True)
