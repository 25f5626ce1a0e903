# SPDX-License-Identifier: MIT
"""A build of another version, whose folder LB_OLD_BUILD names."""
import os
from pathlib import Path

import pytest

from .daemon import PROGRAM

OLD = os.environ.get("LB_OLD_BUILD")
NEEDS_OLD = pytest.mark.skipif(not OLD, reason="LB_OLD_BUILD names no build of another version")


def with_version(d, old):
    """Lets <d> run the other version (old) or this one."""
    if old:
        d.command[d.command.index(PROGRAM)] = Path(OLD).resolve() / "layer4-lb"
    return d
