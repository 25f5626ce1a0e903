# SPDX-License-Identifier: MIT
"""Every key of a rule, and another value for it, as docs/lb.schema.json describes them."""
import copy
import json
from pathlib import Path

SCHEMA = json.loads((Path(__file__).parents[3] / "docs/lb.schema.json").read_text())
_INHERITED = "Overrides the rule's key for this route."


class Key:
    """
    A key of a rule. <path> is `timeouts.idle_ms`, for example; `backends[].weight` is a key of the
    list's last item.
    """

    def __init__(self, path, schema):
        self.path, self.schema = path, schema

    @property
    def block(self):
        """The first part of the path: a key of the rule itself."""
        return self.path.split(".")[0].split("[")[0]

    def get(self, rule):
        at = rule
        for part in self.path.replace("[]", ".-1").split("."):
            if part == "-1":
                at = at[-1] if at else {}
            else:
                at = at.get(part) if isinstance(at, dict) else None
            if at is None:
                return self.schema.get("default")
        return at

    def set(self, rule, value):
        """A copy of <rule> with another value of the key; None: without the key."""
        rule = copy.deepcopy(rule)
        parts, at = self.path.replace("[]", ".-1").split("."), rule
        for part, following in zip(parts, parts[1:]):
            if part == "-1":
                at = at[-1]
            else:
                at = at.setdefault(part, [{}] if following == "-1" else {})
        at[parts[-1]] = value
        if value is None:
            del at[parts[-1]]
        return rule

    def usual(self):
        """The schema of the usual spelling, which is the first; for a list, the whole schema."""
        schema = self.schema
        while "anyOf" in schema and not any("items" in one for one in schema["anyOf"]):
            schema = schema["anyOf"][0]
        return schema

    def other(self, now):
        """A harmless value other than <now>; None: the schema allows none, or any text."""
        schema = self.usual()
        if "enum" in schema:
            # YAML's words for booleans are listed twice, as text and as booleans.
            words = [v for v in schema["enum"] if str(v).lower() != str(now).lower()]
            return words[-1] if words else None
        if schema.get("type") == "boolean":
            return not now
        if schema.get("type") == "integer":
            return schema["maximum"] if schema["maximum"] != now else schema["minimum"]
        return None

    def has_one_value(self):
        return len(self.usual().get("enum", (1, 2))) == 1


def _block(schema):
    """The keys of a mapping: {name: schema}. None: <schema> is no mapping."""
    for one in schema.get("anyOf", [schema]):
        # Where `enabled` is false, any value is allowed; the real schemas are in `else`.
        one = one.get("else", one)
        if "properties" in one:
            return one["properties"]
    return None


def _walk(prefix, properties):
    for name, schema in properties.items():
        path = prefix + name
        if schema.get("description") == _INHERITED:
            continue
        items = schema.get("items")
        if _block(schema):
            yield from _walk(path + ".", _block(schema))
        elif items and _block(items):
            yield from _walk(path + "[].", _block(items))
        else:
            yield Key(path, schema)


def of_rules():
    """
    All keys of a rule, those in its blocks included, but not those that its routes inherit. A key
    that `sni` and `routes` both have is listed for `sni`.
    """
    found = list(_walk("", _block(SCHEMA["properties"]["rules"]["items"])))
    twice = {key.path.replace("sni", "routes", 1) for key in found if key.block == "sni"}
    return [key for key in found if key.path not in twice]
