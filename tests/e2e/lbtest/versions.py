# SPDX-License-Identifier: MIT
"""
The daemons of other versions: those of tests/releases.txt, and the one in the folder LB_OLD_BUILD,
which is taken to have the features of the latest release.
"""
import os
from pathlib import Path

import pytest

from . import extras
from .daemon import PROGRAM
from .process import ROOT


def _versions():
    """Yields a pytest parameter and the features of each version."""
    features = set()
    for line in (ROOT / "tests/releases.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            commit, *added = line.split()
            features = features.union(added)
            program = extras.FOLDER / "releases" / commit / "layer4-lb"
            built = pytest.mark.skipif(not program.exists(), reason=(
                f"{commit} is not built: scripts/testing/build-releases builds it from git"))
            yield pytest.param(program, id=commit, marks=built), features
    if folder := os.environ.get("LB_OLD_BUILD"):
        yield pytest.param(Path(folder).resolve() / "layer4-lb", id="LB_OLD_BUILD"), features


def releases(*having, without=None):
    """Runs a test for each version with these features. The parameter `release` is its daemon."""
    chosen = [version for version, features in _versions()
              if features.issuperset(having) and without not in features]
    assert chosen, f"no release has {having} and lacks {without}"
    return pytest.mark.parametrize("release", chosen)


def has_feature(release, feature):
    return any(version.values == (release,) and feature in features
               for version, features in _versions())


def with_version(d, program):
    """Lets <d> run <program> from its next start on."""
    d.command = [program if isinstance(word, Path) and word.name in ("layer4-lb", PROGRAM.name)
                 else word for word in d.command]
    return d
