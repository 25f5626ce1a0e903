# SPDX-License-Identifier: MIT
"""
The tests of this folder share one API server, because its start is expensive. Each test has its own
daemon and lb-kube. scripts/testing/selection.py gives all of them to one process.
"""
import contextlib

import pytest

from lbtest.kube import Cluster, Kube

_running = []


@pytest.fixture
def kube(ready_to_test, tmp_path_factory, folder):
    if not _running:
        _running.append(Cluster(tmp_path_factory.mktemp("kubernetes")))
    with contextlib.closing(Kube(_running[0], folder)) as made:
        yield made
        made.finish()


def pytest_unconfigure():
    while _running:
        _running.pop().close()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item, nextitem):
    """A fixture of the session would keep the API server running beside all later tests."""
    yield
    if nextitem is None or nextitem.path.parent != item.path.parent:
        pytest_unconfigure()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.failed and "kube" in (item.funcargs or {}):
        for node in item.funcargs["kube"].nodes:
            report.sections += [(f"{node.name}: {process.name}", process.stderr[-4000:])
                                for process in node.processes + node.others]
            if node.output.is_file():
                report.sections.append((f"{node.name}: output", node.output.read_text()[:4000]))
