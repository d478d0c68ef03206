"""Random Avro schemas, changed copies of them, and values that fit."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from random import Random
from typing import Any

from logeion.schemas import InvalidSchemaError, parse_schema
from logeion.schemas.avro.types import PRIMITIVES, Type

LOGICAL = (
    {"type": "int", "logicalType": "date"},
    {"type": "long", "logicalType": "timestamp-micros"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    {"type": "string", "logicalType": "uuid"},
)
DEFAULTS = {
    "null": None,
    "boolean": True,
    "int": 1,
    "long": 2,
    "float": 0.5,
    "double": 1.5,
    "bytes": "b",
    "string": "s",
}


class Maker:
    def __init__(self, chance: Random) -> None:
        self.chance = chance
        self.names: list[str] = []

    def type(self, depth: int) -> Any:
        chance = self.chance
        kind = chance.choice(
            ["plain"] * 4 + ["logical", "enum", "fixed", "known"] + ["record", "union", "array", "map"] * depth
        )
        if kind == "record":
            return self.record(depth)
        if kind == "union":
            branches = [self.type(depth - 1) for _ in range(chance.randrange(4))]
            return ["null"] * chance.randrange(2) + [branch for branch in branches if not isinstance(branch, list)]
        if kind in ("array", "map"):
            return {"type": kind, "items" if kind == "array" else "values": self.type(depth - 1)}
        if kind == "enum":
            return self.named(kind) | {"symbols": chance.sample("ABCDE", chance.randint(1, 4))}
        if kind == "fixed":
            return self.named(kind) | {"size": chance.randint(1, 3)}
        if kind == "known" and self.names:
            return chance.choice(self.names)
        return dict(chance.choice(LOGICAL)) if kind == "logical" else chance.choice(PRIMITIVES)

    def named(self, kind: str) -> dict[str, Any]:
        name, space = f"T{self.chance.randrange(30)}", self.chance.choice(["a", "a", "a.b", ""])
        self.names += [f"{space}.{name}"] if space else []
        return {"type": kind, "name": name, "namespace": space}

    def record(self, depth: int) -> dict[str, Any]:
        return self.named("record") | {"fields": [self.field(depth - 1) for _ in range(self.chance.randint(1, 3))]}

    def field(self, depth: int) -> dict[str, Any]:
        field = {"name": f"f{self.chance.randrange(20)}", "type": self.type(depth)}
        first = field["type"][0] if isinstance(field["type"], list) and field["type"] else field["type"]
        if first in PRIMITIVES and self.chance.random() < 0.5:
            field["default"] = DEFAULTS[first]
        return field | ({"doc": "some words", "owner": "x"} if self.chance.random() < 0.1 else {})

    def change(self, document: Any) -> None:
        """Changes one part of the schema."""
        chance = self.chance
        holder, key = chance.choice(list(places(document)))
        node = holder[key]
        kind = node["type"] if isinstance(node, dict) else ""
        if kind in ("record", "enum", "fixed") and chance.random() < 0.3:
            self.rename(node)
        elif kind == "record":
            self.change_fields(node["fields"])
        elif kind == "enum":
            node["symbols"] = chance.sample("ABCDE", chance.randint(1, 5))
            node |= {"default": node["symbols"][0]} if chance.random() < 0.3 else {}
        elif kind == "fixed":
            node["size"] = chance.randint(1, 3)
        elif isinstance(node, list):
            holder[key] = chance.choice([node[1:], node[::-1], [*node, self.type(1)], *node[:1]])
        else:
            wider = chance.choice(["long", "float", "double", "bytes", "string"])
            holder[key] = chance.choice([wider, wider, ["null", node], [node, wider], self.type(1)])

    def rename(self, node: dict[str, Any]) -> None:
        short, full = node["name"], f"{node['namespace']}.{node['name']}"
        node |= self.chance.choice([{"name": "Other"}, {"namespace": "c"}, {"name": "Other", "namespace": "c"}])
        node |= self.chance.choice([{}, {"aliases": [short]}, {"aliases": [full, "x.Y"]}])

    def change_fields(self, fields: list[Any]) -> None:
        how = self.chance.choice(["add", "remove", "shuffle", "rename", "alias", "alias", "second alias"])
        if how == "add" or not fields:
            fields.append(self.field(1))
        elif how == "remove":
            fields.pop(self.chance.randrange(len(fields)))
        elif how == "shuffle":
            self.chance.shuffle(fields)
        elif how == "second alias":
            fields[0]["aliases"] = [fields.pop()["name"] if len(fields) > 1 else "unused"]
        else:
            fields[-1] |= {"name": "renamed"} | ({"aliases": [fields[-1]["name"]]} if how == "alias" else {})


def places(holder: Any, key: Any = 0) -> Iterator[tuple[Any, Any]]:
    """Where the types within ``holder[key]`` stand."""
    yield holder, key
    node = holder[key]
    if isinstance(node, list):
        for at in range(len(node)):
            yield from places(node, at)
    elif isinstance(node, dict):
        for field in node.get("fields", ()):
            yield from places(field, "type")
        for inner in node.keys() & {"items", "values"}:
            yield from places(node, inner)


def pair(seed: int) -> tuple[str, str]:
    """A reader's and a writer's schema. Both are valid, and they differ."""
    chance = Random(seed)
    while True:
        maker = Maker(chance)
        old = [maker.record(3) if chance.random() < 0.8 else maker.type(2)]
        new = copy.deepcopy(old)
        for _ in range(chance.choice([1, 1, 1, 1, 2, 3])):
            maker.change(new)
        first, second = [json.dumps(new[0]), json.dumps(old[0])][:: chance.choice([1, 1, 1, -1])]
        try:
            if parse_schema("AVRO", first).text != parse_schema("AVRO", second).text:
                return first, second
        except InvalidSchemaError:
            continue


def value_of(node: Type, chance: Random, depth: int = 0) -> Any:
    """A value as ``decode`` gives it. Raises LookupError if it finds none: some types have no finite value."""
    if depth > 8:
        raise LookupError
    if node.kind == "record":
        return {name: value_of(field.type, chance, depth + 1) for name, field in node.fields.items()}
    if node.kind in ("array", "map"):
        items = [value_of(node.inner[0], chance, depth + 1) for _ in range(chance.randrange(3))]
        return items if node.kind == "array" else {f"k{at}": item for at, item in enumerate(items)}
    if node.kind == "union":
        branch = chance.choice(node.inner)
        value = value_of(branch, chance, depth + 1)
        bare = branch.kind == "null" or sum(other.kind != "null" for other in node.inner) == 1
        return value if bare else {branch.branch_name: value}
    choices: dict[str, list[Any]] = {
        "null": [None],
        "boolean": [False, True],
        "int": [0, -1, 64, 2**31 - 1, -(2**31)],
        "long": [0, 300, 2**63 - 1, -(2**63)],
        "float": [0.1, -2.5, "NaN"],
        "double": [0.1, 1e300, "-Infinity"],
        "bytes": ["", "\0\xff"],
        "string": ["", "zwölf ✓"],
        "enum": list(node.symbols),
        "fixed": ["\xe9" * node.size],
        "date": ["1969-12-31", "2030-02-28"],
        "timestamp-micros": ["1970-01-01T00:00:00Z", "1901-05-06T07:08:09.000001Z"],
        "decimal": ["0.00", "-1.28", "1.28", "9999999.99"],
        "uuid": ["12345678-1234-5678-1234-567812345678"],
    }
    return chance.choice(choices[node.properties.get("logicalType", node.kind)])
