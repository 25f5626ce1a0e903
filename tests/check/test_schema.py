# SPDX-License-Identifier: MIT
"""
docs/lb.schema.json accepts what the program accepts, and finds the mistakes that editors should
show.
"""
import json
import re
from pathlib import Path

import pytest
import yaml
from jsonschema import Draft7Validator

ROOT = Path(__file__).parents[2]
SCHEMA = json.loads((ROOT / "docs/lb.schema.json").read_text())
CONFIG = ROOT / "tests/config"


class Loader(yaml.SafeLoader):
    """
    Reads YAML as version 1.2 and editors do: `off` is a string, and only `true` and `false` are
    booleans.
    """
    yaml_implicit_resolvers = {
        first: [(tag, pattern) for tag, pattern in found if tag in
                ("tag:yaml.org,2002:null", "tag:yaml.org,2002:float", "tag:yaml.org,2002:merge")]
        for first, found in yaml.SafeLoader.yaml_implicit_resolvers.items()}


Loader.add_implicit_resolver("tag:yaml.org,2002:bool", re.compile("true|false", re.I), "tTfF")
# The pattern does not match 1:30, which YAML 1.1 reads as the number 90.
Loader.add_implicit_resolver("tag:yaml.org,2002:int", re.compile(r"[-+]?\d+$"), "-+0123456789")


def complaints(path):
    config = yaml.load(path.read_text(), Loader)
    return [e.json_path + ": " + e.message for e in Draft7Validator(SCHEMA).iter_errors(config)]


def test_it_is_a_schema():
    Draft7Validator.check_schema(SCHEMA)


@pytest.mark.parametrize("path", [
    *sorted(p.with_suffix(".yaml") for p in CONFIG.glob("*.ok")),
    ROOT / "lb.yaml", ROOT / "lb_tls_test.yaml", ROOT / "systemd/lb.yaml",
    *sorted(ROOT.glob("samples/*.yaml"))],
    ids=lambda p: p.stem)
def test_what_loads_is_taken(path):
    assert complaints(path) == []


@pytest.mark.parametrize("name", ["30-unknown-keys", "31-wrong-types", "32-out-of-range",
                                  "33-missing", "46-hosts", "48-no-rules", "49-not-a-mapping",
                                  "30-keys-of-other-balancers", "31-two-meanings"])
def test_what_is_wrong_is_found(name):
    assert complaints(CONFIG / f"{name}.yaml")


def test_the_package_has_the_version_of_the_program():
    changelog = (ROOT / "debian/changelog").read_text()
    assert re.match(r"layer4-lb \(([^)]*)-\d+\)", changelog).group(1) == \
        (ROOT / "VERSION").read_text().strip()
