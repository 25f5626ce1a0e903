# SPDX-License-Identifier: MIT
"""
Fixtures for the tests of what we ship, on real hosts: the package under systemd, the image under
Docker, and the manifests on a Kubernetes node. The run ends with a table of what clients noticed.
"""
import contextlib
import fcntl
import os
import shutil
import signal
import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[1] / "e2e"))
pytest.register_assert_rewrite("clients")

from clients import HELD, PLAIN, RULES, Traffic, backend, close, hold
from host import Host
from lbtest.process import BUILD, PATIENCE, ROOT, run
from visitors import Load

collect_ignore = [] if os.environ.get("LB_TWO_NODES") else [
    "test_two_nodes.py", "test_first_installation.py", "test_conformance.py"]

TABLES = {
    "row": (f"flows cut, of {HELD} on each path; and new clients",
            ["event", *RULES, "refused", "longest wait"]),
    "load": ("clients of Services", ["event", "served", "failed", "longest wait", "flows cut"]),
}


def pytest_configure():
    # SIGTERM ends the run like Ctrl-C, so that fixtures clean up. Only a main thread can say so.
    with contextlib.suppress(ValueError):
        signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_collection_modifyitems(items):
    """
    Long groups of tests begin early, or one worker would run them alone in the end. The third
    worker gets a test of the package first, so that the two clusters do not start at the same time.
    """
    early = [item for name, count in (("services", None), ("docker", None), ("package", 1),
                                      ("kubernetes", None))
             for item in [i for i in items if i.path.stem == f"test_{name}"][:count]]
    items[:] = early + [item for item in items if item not in early]


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    report = (yield).get_result()
    if report.failed:
        report.sections += [(f"log in {host.folder}", host.logs()) for host in Host.live]


def pytest_terminal_summary(terminalreporter):
    recorded = [entry for outcome in ("passed", "failed")
                for report in terminalreporter.getreports(outcome)
                for entry in report.user_properties]
    for table, (title, head) in TABLES.items():
        rows = [head, *sorted(row for key, row in recorded if key == table)]
        if len(rows) == 1:
            continue
        widths = [max(map(len, column)) for column in zip(*rows)]
        terminalreporter.section(title)
        for name, *cells in rows:
            padded = [name.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]
            terminalreporter.line("  ".join(padded))


@pytest.fixture(scope="session")
def boot(tmp_path_factory):
    @contextlib.contextmanager
    def booted(release):
        folder = tmp_path_factory.mktemp(f"debian{release}-")
        with contextlib.closing(Host(release, folder)) as host, backend(host.net):
            host.wait_booted()
            yield host
    return booted


@pytest.fixture(scope="session")
def pem():
    """A key and its certificate."""
    return run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - "
               "-subj /CN=host -addext subjectAltName=IP:127.0.0.1".split()).stdout


@pytest.fixture(scope="session")
def made_once(tmp_path_factory):
    """
    made_once(name, make) is a path that all workers of a run share. The first one that needs it
    calls make(path), which must create that file last.
    """
    folder = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        folder = folder.parent

    def shared(name, make):
        with (folder / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (folder / name).exists():
                make(folder / name)
        return folder / name
    return shared


@pytest.fixture(scope="session")
def package(made_once):
    """The Debian package with the programs of this build."""
    def pack(path):
        if os.environ.get("LB_PACKAGE"):
            shutil.copy(os.environ["LB_PACKAGE"], path)
        else:
            run(ROOT / "scripts/packaging/deb", "--built", "--out", path.parent, seconds=180)
            next(path.parent.glob("layer4-lb_*.deb")).rename(path)
    return made_once("new.deb", pack)


@pytest.fixture(scope="session")
def image_root(made_once):
    """A tar file with the contents of the image."""
    def make(tar):
        root = tar.with_suffix("")
        run("env", "-C", ROOT, "scripts/packaging/image-root", BUILD, root, seconds=180)
        run("tar", "-C", root, "--xattrs", "-cf", tar, ".")
    return made_once("root.tar", make)


@pytest.fixture
def event(record_property):
    """
    Runs a `with` block under traffic, and adds a row to the table. The flows of the rules <keeps>
    must survive. Unless there is a <gap> without a daemon, each new client must be served at once.
    """
    @contextlib.contextmanager
    def under_traffic(host, name, keeps=PLAIN, gap=False):
        traffic = Traffic(host)
        try:
            with traffic:
                yield traffic
            wait, rule = max(traffic.waits)
            record_property("row", [name, *(str(len(traffic.cut(r))) for r in RULES),
                                    str(len(traffic.failed)), f"{wait:.2f} s"])
            traffic.assert_kept(keeps)
            if not gap:
                assert not traffic.failed
                assert wait < 2 * PATIENCE, rule
            close(hold(host))
        finally:
            close(traffic.flows)
    return under_traffic


@pytest.fixture
def under_load(record_property):
    """Runs a `with` block under a Load, and adds a row to the table. No client may notice it."""
    @contextlib.contextmanager
    def loaded(name, net, targets, held=()):
        with Load(net, targets, held) as load:
            load.wait_for(10)
            yield load
            load.wait_for(10)
        record_property("load", [name, str(len(load.waits) - len(load.failed)),
                                 str(len(load.failed)), f"{max(load.waits):.2f} s",
                                 f"{len(load.cut)} of {len(held)}"])
        assert not load.failed, f"{load.failed[:5]} .. {load.failed[-1]}"
        assert not load.cut, str(load.cut)
    return loaded
