# SPDX-License-Identifier: MIT
"""
A pytest plugin that reports which tests will run and how each one ended. It writes each event as
one line of JSON to the file that LB_TEST_EVENTS names. pytests.py reads the file while pytest runs.
"""
from __future__ import annotations

import json
import os
from collections.abc import Generator
from typing import Any

import pytest

PHASES = ("setup", "call", "teardown")
CPU_BEFORE = pytest.StashKey[float]()


def plain(nodeid: str) -> str:
    """Returns a test's name without the `@group` that xdist appends to it."""
    return nodeid[:nodeid.rindex("@")] if nodeid.rfind("@") > nodeid.rfind("]") else nodeid


class Events:
    """The events of one run of pytest."""

    def __init__(self, path: str) -> None:
        self.file = open(path, "a", encoding="utf-8")  # pylint: disable=consider-using-with
        self.tests: dict[str, dict[str, str | float]] = {}
        self.collected = False

    def write(self, **event: object) -> None:
        """Writes one event and flushes it, so that pytests.py can read it at once."""
        self.file.write(json.dumps(event) + "\n")
        self.file.flush()

    def note_collected(self, names: list[str]) -> None:
        """
        Writes the names of all tests that will run. Every worker of xdist reports the same names,
        so only the first report is written.
        """
        if not self.collected:
            self.collected = True
            self.write(tests=[plain(name) for name in names])

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Gets the names of the tests when pytest runs without xdist."""
        if session.items:
            self.note_collected([item.nodeid for item in session.items])

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        """Gets the names of the tests when pytest runs with xdist."""
        self.note_collected(ids)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Counts a file whose tests cannot be collected as a failed test."""
        if report.failed:
            self.write(test=f"{report.nodeid} (collection)", outcome="failed", seconds=0.0, cpu=0.0,
                       text=report.longreprtext)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """
        Gets the reports of a test's set-up, call and teardown. A test has failed if one of them
        has.
        """
        name = plain(report.nodeid)
        test = self.tests.setdefault(name, {"outcome": "passed", "seconds": 0.0, "text": ""})
        test["cpu"] = getattr(report, "cpu", 0.0)
        test["seconds"] = float(test["seconds"]) + getattr(report, "duration", 0.0)
        if report.failed:
            sections = "".join(f"\n--- {title} ---\n{text}" for title, text in report.sections)
            test["outcome"] = "failed"
            test["text"] = f"{test['text']}{report.longreprtext}{sections}\n"
        elif report.skipped and test["outcome"] == "passed":
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else ""
            test["outcome"], test["text"] = "skipped", reason.removeprefix("Skipped: ")
        # When a worker has died, xdist reports its current test as failed, with `when` set to none
        # of the phases.
        if report.when == "teardown" or report.when not in PHASES:
            self.write(test=name, **self.tests.pop(name))


def cpu_seconds() -> float:
    """Returns the CPU time of this process, and of its children that have ended."""
    return sum(os.times()[:4])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    """Notes the CPU time before a test."""
    item.stash[CPU_BEFORE] = cpu_seconds()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the test's CPU time so far to each report, which xdist sends to the main process."""
    report = (yield).get_result()
    report.cpu = cpu_seconds() - item.stash[CPU_BEFORE]


def pytest_configure(config: pytest.Config) -> None:
    """Registers the plugin, but not in workers of xdist: pytest's main process gets all reports."""
    path = os.environ.get("LB_TEST_EVENTS")
    if path and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Events(path), "layer4-lb-events")
