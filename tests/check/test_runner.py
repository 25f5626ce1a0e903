# SPDX-License-Identifier: MIT
"""
scripts/test counts every way in which a test program can end. Each test creates a project of its
own.
"""
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

HEAD = """
#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <cmocka.h>
static void good(void **state) { (void)state; }
static void other(void **state) { (void)state; %s }
int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(good), cmocka_unit_test(other)};
	return cmocka_run_group_tests(tests, NULL, NULL)%s;
}
"""


def clean_environment():
    """
    Returns the environment without the variables of the runner that runs these tests, because they
    name another build.
    """
    return {k: v for k, v in os.environ.items() if not k.startswith("LB_")}


@pytest.fixture
def tree(tmp_path):
    """A project with the test runner, and functions to add test programs and to run it."""
    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/test", tmp_path / "scripts/test")
    shutil.copytree(ROOT / "scripts/testing", tmp_path / "scripts/testing",
                    ignore=shutil.ignore_patterns("__pycache__"))

    def add(name, body="", ending="", binary=True):
        source = tmp_path / "tests/unit" / f"{name}.c"
        source.parent.mkdir(parents=True, exist_ok=True)
        source.write_text(HEAD % (body, ending))
        if binary:
            out = tmp_path / "build/tests/unit" / name
            out.parent.mkdir(parents=True, exist_ok=True)
            subprocess.run(["gcc", "-o", out, source, "-lcmocka"], check=True)

    def run(*args, **env):
        done = subprocess.run([tmp_path / "scripts/test", "--built", *args], text=True,
                              env={**clean_environment(), **env}, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=60)
        return done.returncode, done.stdout, done.stdout.splitlines()[-1]

    return add, run


def test_passes_are_counted_and_exit_is_zero(tree):
    add, run = tree
    add("flow/a")
    add("b")
    assert run()[::2] == (0, "4 passed, 0 failed, 0 skipped")


def test_a_failure_is_reported_with_its_place(tree):
    add, run = tree
    add("a", 'printf("seen: 7\\n"); assert_int_equal(1, 2);')
    code, text, last = run()
    assert (code, last) == (1, "1 passed, 1 failed, 0 skipped")
    assert "FAILED unit/a:other" in text and "seen: 7" in text and "a.c:11: error" in text


def test_a_skip_is_reported_with_its_reason_and_does_not_fail(tree):
    add, run = tree
    add("a", 'print_message("no such kernel\\n"); skip();')
    code, text, last = run()
    assert (code, last) == (0, "1 passed, 0 failed, 1 skipped")
    assert "unit/a:other: no such kernel" in text


@pytest.mark.parametrize("body, ending, said", [
    ("abort();", "", "died of SIGABRT, 1 of 2 cases"),
    ("exit(0);", "", "ended with exit code 0, 1 of 2 cases"),
    ("", " + 23", "ended with exit code 23, 2 of 2 cases"),
])
def test_an_abnormal_exit_is_a_failure(tree, body, ending, said):
    add, run = tree
    add("a", body, ending)
    code, text, last = run()
    assert code == 1 and last.endswith(" 1 failed, 0 skipped")
    assert said in text


def test_a_program_that_hangs_fails_after_its_time_limit(tree, tmp_path):
    add, run = tree
    add("a", "pause();")
    script = tmp_path / "scripts/testing/programs.py"
    text = script.read_text()
    assert '"unit": 120' in text
    script.write_text(text.replace('"unit": 120', '"unit": 2'))
    code, text, last = run()
    assert (code, last) == (1, "1 passed, 1 failed, 0 skipped")
    assert "did not end within 2 s, 1 of 2 cases" in text


def test_a_failed_test_is_not_repeated(tree, tmp_path):
    add, run = tree
    add("a", 'FILE *f = fopen("runs", "a"); fputs("x", f); fclose(f); assert_true(0);')
    assert run()[::2] == (1, "1 passed, 1 failed, 0 skipped")
    assert (tmp_path / "runs").read_text() == "x"


@pytest.mark.parametrize("line, last", [
    ("unit/a:other no such kernel", "1 passed, 0 failed, 1 skipped"),
    ("unit/a:other no such program", "1 passed, 1 failed, 0 skipped"),
    ("unit/b:other no such kernel", "1 passed, 1 failed, 0 skipped"),
])
def test_in_ci_a_skip_must_be_listed_with_its_reason(tree, tmp_path, line, last):
    add, run = tree
    add("a", 'print_message("no such kernel\\n"); skip();')
    (tmp_path / "tests/skips.txt").write_text(f"# why\n\n{line}\n")
    assert run(LB_LISTED_SKIPS="1")[::2] == (int("1 failed" in last), last)


def test_failures_of_programs_and_of_pytest_add_up(tree, tmp_path):
    add, run = tree
    add("a", "assert_true(0);")
    tests = tmp_path / "tests/check"
    tests.mkdir()
    (tests / "test_b.py").write_text("def test_good():\n    pass\n"
                                     "def test_bad():\n    assert 'this' == 'that'\n")
    code, text, last = run()
    assert (code, last) == (1, "2 passed, 2 failed, 0 skipped")
    assert "FAILED tests/check/test_b.py::test_bad" in text and "'this' == 'that'" in text


def test_the_times_of_a_run_renew_the_costs_later(tree, tmp_path):
    _add, run = tree
    (tmp_path / "tests/check").mkdir(parents=True)
    (tmp_path / "tests/check/test_b.py").write_text(
        "from time import process_time as now\n"
        "def test_busy():\n    end = now() + 0.15\n    while now() < end: pass\n")
    costs, times = tmp_path / "tests/costs.txt", tmp_path / "times"
    costs.write_text("pass 7 unit\ntest 1 check/test_deleted.py\n")
    assert run("--house", LB_TIMES=str(times))[0] == 0
    assert "test_b" not in costs.read_text()
    assert run("--costs-from", times)[2].endswith(" 1  check/test_b.py")
    lines = [line.split() for line in costs.read_text().splitlines() if line[0] != "#"]
    assert [(kind, name) for kind, seconds, name in lines if float(seconds) > 0.1] == [
        ("pass", "house"), ("pass", "unit"), ("test", "check/test_b.py"),
        ("cpu", "check/test_b.py")]


def is_alive(stat):
    try:
        return stat.read_text().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_a_signal_to_the_runner_also_ends_its_programs(tree, tmp_path):
    add, _run = tree
    add("a", 'FILE *f = fopen("pid", "w"); fprintf(f, "%d\\n", getpid()); fclose(f); pause();')
    runner = subprocess.Popen([tmp_path / "scripts/test", "--built"], stdout=subprocess.PIPE,
                              env=clean_environment())
    told = tmp_path / "pid"
    deadline = time.monotonic() + 60
    while not (told.exists() and told.read_text().endswith("\n")):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    runner.terminate()
    assert runner.wait(timeout=60) == 143
    # A killed process needs a moment to end, and only its parent could wait for it.
    stat = Path("/proc") / told.read_text().strip() / "stat"
    while is_alive(stat):
        assert time.monotonic() < deadline, stat.read_text()
        time.sleep(0.02)


def test_a_program_that_was_not_built_is_a_failure(tree):
    add, run = tree
    add("a")
    add("forgotten", binary=False)
    code, text, last = run()
    assert (code, last) == (1, "2 passed, 1 failed, 0 skipped")
    assert "FAILED unit/forgotten: the program was not built" in text


def test_k_selects_cases_by_their_names(tree):
    add, run = tree
    add("flow/a")
    add("b", "abort();")
    assert run("-k", "flow and not other")[::2] == (0, "1 passed, 0 failed, 0 skipped")


def test_without_capabilities_bpf_tests_are_skipped_with_the_reason(tree, tmp_path):
    add, run = tree
    add("../bpf/a", "abort();")
    if os.geteuid() != 0:
        pytest.skip("needs root to take rights away")
    done = subprocess.run(["setpriv", "--bounding-set=-bpf,-perfmon,-net_admin", "--inh-caps=-all",
                           tmp_path / "scripts/test", "--built", "--bpf"], text=True,
                          stdout=subprocess.PIPE, timeout=60)
    assert done.stdout.splitlines()[-1] == "0 passed, 0 failed, 1 skipped"
    assert "needs CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON" in done.stdout
    assert done.returncode == 0
