# SPDX-License-Identifier: MIT
"""
Results of tests: counts, and the texts of failures.
"""
from __future__ import annotations

import re
from dataclasses import dataclass, field


@dataclass
class Tally:
    """Results of some tests."""
    passed: int = 0
    failed: int = 0
    skips: list[tuple[str, str]] = field(default_factory=list)  # (name, reason)
    reports: list[str] = field(default_factory=list)  # texts of failures

    def fail(self, report: str) -> None:
        """Counts one failure and keeps its text."""
        self.failed += 1
        self.reports.append(report.rstrip())

    def add(self, other: Tally) -> None:
        """Adds the results of <other>."""
        self.passed += other.passed
        self.failed += other.failed
        self.skips += other.skips
        self.reports += other.reports

    def line(self) -> str:
        """Returns the closing line of the output. Other programs parse it."""
        return f"{self.passed} passed, {self.failed} failed, {len(self.skips)} skipped"


def selected(expression: str | None, name: str) -> bool:
    """
    Returns whether the `-k` expression selects <name>. As in pytest, it consists of words that
    occur in the name, joined by and, or, not, ( ).
    """

    def truth(match: re.Match[str]) -> str:
        word = match.group(0)
        return word if word in ("and", "or", "not") else str(word.lower() in name.lower())

    words = re.sub(r"[^\s()]+", truth, expression) if expression else "True"
    return bool(eval(words, {"__builtins__": {}}))  # pylint: disable=eval-used
