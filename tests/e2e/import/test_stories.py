# SPDX-License-Identifier: MIT
"""
Exit code 0 of lb-import is true for files that are composed from a seed: original and import show
the same while servers fail and return. lbtest/story/ has the story; `make stories` runs more seeds.
"""
import re
import shutil
import sys

import pytest

from lbtest.compared import STREAM_MODULE
from lbtest.process import ROOT, run

SEEDS = (13, 15, 21, 26, 29, 48)


def stories(folder, *arguments):
    """Returns for how many files lb-import has exited with 0."""
    done = run("env", f"PYTHONPATH={ROOT}/tests/e2e", sys.executable, "-m", "lbtest.story",
               "--folder", folder, *arguments, seconds=600)
    return int(re.search(r"(\d+) with exit 0", done.stdout).group(1))


def test_four_of_five_composed_files_import_with_exit_code_0(folder):
    assert stories(folder, "--import-only", "1-100") >= 80


@pytest.mark.skipif(not (shutil.which("haproxy") and STREAM_MODULE.exists()),
                    reason="haproxy or the stream module of nginx is not installed")
@pytest.mark.alone  # it compares when two programs notice a failure
def test_composed_files_and_their_imports_behave_alike_while_servers_fail(folder):
    assert stories(folder, *SEEDS) == len(SEEDS)
