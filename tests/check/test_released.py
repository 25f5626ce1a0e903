# SPDX-License-Identifier: MIT
"""
The names of the latest release are still there. Git has that release's tables, so no list needs
care.
"""
import json
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
RELEASE = re.findall(r"^[0-9a-f]+", (ROOT / "tests/releases.txt").read_text(), re.M)[-1]
# The file, and a pattern whose groups have to stay.
TABLES = {
    "metrics": ("userspace/admin/metrics.def", r'^LB_METRIC\(\w+, (\w+), (\w+), "(.*?)"'),
    "commands": ("userspace/admin/commands.def", r"^LB_(?:COMMAND|REQUEST)\(\w+, (\w+)"),
    "options of lbctl": ("userspace/admin/commands.def", r'^LB_OPTION\(\w+, (\w+), "(.*?)"'),
    "annotations": ("userspace/tools/lb-kube/annotations.c", r'^\t\{"(.*?)", (\S+), "(\w+)"'),
    "annotations of leases": ("userspace/tools/lb-kube/store.h", r'LB_KUBE_PREFIX "(.*?)"'),
}


def then_and_now(path):
    shown = subprocess.run(f"git show {RELEASE}:{path}", shell=True, cwd=ROOT, text=True,
                           capture_output=True, check=False)
    if shown.returncode:
        pytest.skip(f"git cannot show {path} of {RELEASE}")
    return shown.stdout, (ROOT / path).read_text()


@pytest.mark.parametrize("table", TABLES)
def test_released_names_stay(table):
    path, pattern = TABLES[table]
    then, now = (set(re.findall(pattern, text, re.M)) for text in then_and_now(path))
    assert then and not then - now


def facts(root, node, path=""):
    """Yields each key of a JSON schema, its default, and each word that it takes."""
    if not isinstance(node, dict):
        return
    if "$ref" in node:
        target = root
        for step in node["$ref"].split("/")[1:]:
            target = target[int(step) if isinstance(target, list) else step]
        yield from facts(root, target, path)
    yield path
    if "default" in node:
        yield f"{path} is {node['default']} by default"
    yield from (f"{path} takes {word}" for word in node.get("enum", ()))
    for key, child in node.get("properties", {}).items():
        yield from facts(root, child, f"{path}.{key}")
    for child in node.get("items"), node.get("then"), node.get("else"), \
            *node.get("anyOf", ()), *node.get("allOf", ()):
        yield from facts(root, child, path)


def test_released_keys_stay_with_their_defaults_and_words():
    then, now = (set(facts(schema, schema))
                 for schema in map(json.loads, then_and_now("docs/lb.schema.json")))
    assert ".rules.acceleration takes nat" in then and not then - now
