# SPDX-License-Identifier: MIT
"""Where rights are lacking, the tests that need the kernel skip with a reason and none fails."""
import os
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / os.environ.get("LB_BUILD", "build")
USERS = {
    # This user may read the tree even in root's home.
    "ordinary": ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups",
                 "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"],
    "root_of_a_user_namespace": ["unshare", "--map-root-user", "--net"],
    "root_without_bpf": ["setpriv", "--bounding-set=-bpf,-perfmon,-sys_admin", "--inh-caps=-all"],
}


@pytest.fixture(params=USERS)
def run(request):
    def as_user(*command):
        return subprocess.run([*USERS[request.param], *command], cwd=ROOT, text=True, timeout=120,
                              env={**os.environ, "CMOCKA_MESSAGE_OUTPUT": "stdout"},
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    tried = as_user("true")
    if tried.returncode:
        pytest.skip(f"cannot become this user: {tried.stdout}")
    return as_user


def test_each_program_passes_or_skips_with_a_reason(run):
    units = [source for source in ROOT.glob("tests/unit/**/*.c")
             if "sandbox_" in source.read_text()]
    wrong = []
    for source in [*ROOT.glob("tests/bpf/*.c"), *units]:
        done = run(BUILD / source.relative_to(ROOT).with_suffix(""))
        # A failed teardown of the group does not change the exit code.
        if done.returncode or re.search(r"\[  (FAILED|ERROR)|\[ RUN .*\n\[  SKIPPED", done.stdout):
            wrong.append(f"{source}:\n{done.stdout}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("suite", ["--bpf", "--e2e"])
def test_the_runner_skips_the_suite_with_a_reason(run, suite):
    done = run("scripts/test", "--built", suite)
    assert re.fullmatch(r"0 passed, 0 failed, [1-9]\d* skipped", done.stdout.splitlines()[-1])
    assert ": needs " in done.stdout and done.returncode == 0
