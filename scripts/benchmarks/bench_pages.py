# SPDX-License-Identifier: MIT
"""
Writes tables, and puts them into the README and docs/benchmarks.md. A figure is never published
without its commit and its machine.
"""

import os
import platform
import subprocess
import time

from bench_net import ROOT

PUBLISHED = ("README.md", "docs/benchmarks.md")
README, PAGE = (os.path.join(ROOT, path) for path in PUBLISHED)


def commit(tree: str = ROOT) -> str:
    """Returns the commit of a tree. Figures that were published do not make it `-dirty`."""
    def git(*words: str) -> str:
        return subprocess.run(["env", "git", "-C", tree, *words], check=False, capture_output=True,
                              text=True).stdout.strip()  # with env, a missing git prints nothing

    changed = git("status", "--porcelain", "--untracked-files=no", "--", ".",
                  *(f":!{page}" for page in PUBLISHED))
    return (git("describe", "--always") or "unknown") + ("-dirty" if changed else "")


def origin() -> str:
    """Returns the sentence that says where figures come from."""
    with open("/proc/cpuinfo", encoding="utf-8") as info:
        text = info.read()
    model = next((line.partition(":")[2].strip() for line in text.splitlines()
                  if line.startswith("model name")), platform.machine())
    virtual = ", virtual machine" if " hypervisor" in text else ""
    return (f"Commit {commit()}, {time.strftime('%Y-%m-%d', time.gmtime())}; "
            f"{os.cpu_count()} cores, {model}{virtual}; "
            f"Linux {platform.release().split('-')[0]} {platform.machine()}.")


def markdown(rows: list[list[str]]) -> str:
    """Returns a table. The first row has the headings."""
    lines = [f"| {' | '.join(row)} |\n" for row in rows]
    lines.insert(1, "|---" + "|---:" * (len(rows[0]) - 1) + "|\n")
    return "".join(lines)


def around_marks(path: str, name: str) -> tuple[str, str]:
    """Returns a page up to `<!-- name: begin -->`, and from `<!-- name: end -->` on."""
    with open(path, encoding="utf-8") as page:
        before, begin, rest = page.read().partition(f"<!-- {name}: begin -->\n")
    _, end, after = rest.partition(f"<!-- {name}: end -->")
    if not end:
        raise RuntimeError(f"{path} has no marks for the table {name}")
    return before + begin, end + after


def publish(path: str, name: str, text: str) -> None:
    before, after = around_marks(path, name)
    with open(path, "w", encoding="utf-8") as page:
        page.write(before + text + after)
