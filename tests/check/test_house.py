# SPDX-License-Identifier: MIT
"""
check-house is silent for the good sample of each rule, and reports exactly the faults of
the bad one. house/<rule>/good and house/<rule>/bad are trees of files, and
house/<rule>/bad.expected has the output for the bad one.
"""
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
SCRIPT = HERE.parents[1] / "scripts/checks/check-house"


RULES = subprocess.run([SCRIPT, "--rules"], stdout=subprocess.PIPE, text=True,
                       check=True).stdout.split()


def check(tree):
    done = subprocess.run([SCRIPT, tree], stdout=subprocess.PIPE, text=True, timeout=30)
    return done.returncode, done.stdout


# The tests create two samples. One would be a long file, and the other has a path that must not be
# in this repository.
MADE = {
    "length": (
        "userspace/tcp/session/session.c", lambda bad: "int i;\n" * (999 + bad),
        "userspace/tcp/session/session.c:1001: length: 1001 lines, more than 1000: "
        "split it by subject\n",
    ),
    "path": (
        "docs/a.md", lambda bad: "text\n/etc/layer4-lb " + ("/home" if bad else "") + "/me/here\n",
        "docs/a.md:2: path: path of a home folder: /home" + "/me/\n",
    ),
}


def sample(rule, kind, tmp_path):
    """Returns the tree of a sample, and the output that check-house must print for it."""
    if rule in MADE:
        name, text, expected = MADE[rule]
        (tmp_path / name).parent.mkdir(parents=True)
        head = "/* SPDX-License-Identifier: MIT */\n" if name.endswith(".c") else ""
        (tmp_path / name).write_text(head + text(kind == "bad"))
        return tmp_path, expected if kind == "bad" else ""
    folder = HERE / "house" / rule
    return folder / kind, (folder / "bad.expected").read_text() if kind == "bad" else ""


@pytest.mark.parametrize("rule", RULES)
def test_good_sample_is_silent(rule, tmp_path):
    tree, expected = sample(rule, "good", tmp_path)
    assert any(tree.rglob("*.*"))
    assert check(tree) == (0, expected)


@pytest.mark.parametrize("rule", RULES)
def test_bad_sample_is_named_with_file_line_and_rule(rule, tmp_path):
    tree, expected = sample(rule, "bad", tmp_path)
    assert check(tree) == (1, expected)


def test_every_sample_belongs_to_a_rule():
    assert {p.name for p in (HERE / "house").iterdir()} | set(MADE) == set(RULES)
