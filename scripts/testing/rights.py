# SPDX-License-Identifier: MIT
"""The rights that suites need."""
from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

# Bit numbers from linux/capability.h.
NUMBERS = {"NET_ADMIN": 12, "SYS_ADMIN": 21, "PERFMON": 38, "BPF": 39}
NEEDS = {"bpf": ("BPF", "NET_ADMIN", "PERFMON"), "e2e": tuple(NUMBERS), "shipped": tuple(NUMBERS)}


def bpf_is_refused() -> bool:
    """Asks the kernel for a map that does not exist. It checks the caller's rights first."""
    bpftool = shutil.which("/usr/sbin/bpftool") or "bpftool"
    done = subprocess.run([bpftool, "map", "show", "id", str(2**31 - 1)],
                          capture_output=True, text=True, check=False)
    return bool(re.search("not permitted|Permission denied|not implemented", done.stderr))


def missing(suite: str) -> str | None:
    """Returns why this process cannot run <suite>, or None when it can."""
    status = Path("/proc/self/status").read_text(encoding="ascii", errors="replace")
    found = re.search(r"^CapEff:\s*(\w+)", status, re.M)
    effective = int(found.group(1), 16) if found else 0
    lacking = [c for c in NEEDS.get(suite, ()) if not effective >> NUMBERS[c] & 1]
    if lacking:
        return f"needs CAP_{', CAP_'.join(lacking)} (run as root)"
    if suite in NEEDS and bpf_is_refused():
        return "needs bpf(2), which is refused here (run as root of the host, not of a container)"
    return None
