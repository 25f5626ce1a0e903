# SPDX-License-Identifier: MIT
"""Each key of a rule has a row, and the same effect on every path."""
from lbtest import keys
from lbtest.rows.keys import KEYS, files, table  # files is a fixture

test_a_key_has_the_same_effect = table.test()


def paths_in(value, path=""):
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from paths_in(inner, f"{path}.{name}" if path else name)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        for item in value:
            yield from paths_in(item, path + "[]")
    else:
        yield path


def test_every_key_of_a_rule_has_a_row():
    # The rows are TCP. The files test_udp_*.py run the keys for datagrams on each path.
    of_udp = {"udp.answers", "udp.per_datagram", "udp.rest_ms", "health_check.allow_silence",
              "health_check.dns_name", "health_check.dns_type", "health_check.expect_rcode"}
    covered = {"acceleration", *of_udp,
               *(path for rule in KEYS.values() for path in paths_in(rule))}
    assert not [key.path for key in keys.of_rules() if key.path not in covered]


def test_every_balancing_method_has_a_row():
    methods, = (key.usual()["enum"] for key in keys.of_rules() if key.path == "balance")
    assert {rule["balance"] for rule in KEYS.values() if "balance" in rule} == set(methods)
