"""Deploys generated changes of generated classes on a Driver: ``python -m tests.streams.class_changes 10000``.

Each deploy must be refused at its start, or read every row as it was written. The judge knows only the values.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import enum
import random
import warnings
from dataclasses import replace
from typing import Any

from logeion import Topic, streams
from logeion.errors import ConfigError
from tests.harness.classes import LEAVES, USUAL, Box, Class, Classes, Leaf, Member, Spec, built, plain, value_of

STEPS = 5
PLACES = ("table", "table", "key", "window", "session", "timer", "json", "msgpack", "avro", "avro key", "json-schema")
OPTIONS = {"struct": ["camel", "array_like", "omit_defaults", "tag"], "model": ["camel", "by name", "forbid", "strip"]}
CHANGING = ("strip", "doubled", "post_init")
IN = Topic("in", key=str, value=int)


def changed(spec: Spec, rng: random.Random, renamed: dict[str, str]) -> Spec:
    """One change, at any depth. ``renamed`` gets the first name of each renamed field."""
    if isinstance(spec, Leaf):
        other = Leaf(rng.choice(USUAL if rng.random() < 0.8 else list(LEAVES)))
        return rng.choice([other, other, Box("optional", (spec,)), Box("union", (other, spec)), Box("list", (spec,))])
    if isinstance(spec, Box):
        parts, at = list(spec.parts), rng.randrange(len(spec.parts))
        if rng.random() < 0.3:
            return rng.choice([parts[at], Box(rng.choice(["list", "set", "tuple"]), (parts[at],))])
        parts[at] = changed(parts[at], rng, renamed)
        return replace(spec, parts=tuple(parts))
    members, at = list(spec.members), rng.randrange(len(spec.members))
    member, fresh = members[at], f"new_{rng.randrange(10**9)}"
    match rng.choice(
        ["inner"] * 5 + ["add", "add", "remove", "order", "rename", "alias", "default", "option", "class"]
    ):
        case "inner":
            members[at] = replace(member, spec=changed(member.spec, rng, renamed))
        case "add":
            members.insert(rng.randint(0, len(members)), Member(fresh, member.spec, rng.choice([None, 1, 2, 3])))
        case "remove" if len(members) > 1:
            del members[at]
        case "order":
            members.reverse()
        case "rename":
            renamed[fresh] = renamed.get(member.name, member.name)
            members[at] = replace(member, name=fresh, alias=rng.choice([None, member.alias or member.name]), default=1)
        case "alias":
            members[at - 1] = replace(members[at - 1], alias=member.alias or member.name)
            members[at] = replace(member, alias=rng.choice([fresh, spec.members[at - 1].name]))
        case "option" if spec.family in OPTIONS:
            return replace(spec, options=spec.options ^ {rng.choice(OPTIONS[spec.family])})
        case "class":
            families = [replace(spec, family=other, options=frozenset()) for other in ("struct", "dataclass", "model")]
            return rng.choice([replace(spec, name=fresh), *families])
        case _:
            members[at] = replace(member, default=rng.choice([None, rng.randrange(1000)]))
    return replace(spec, members=tuple(members))


def fields(value: Any, renamed: dict[str, str]) -> dict[str, Any] | None:
    marks = ("__struct_fields__", "__dataclass_fields__", "__pydantic_fields__")
    names = next(filter(None, (getattr(type(value), mark, None) for mark in marks)), None)
    return names and {renamed.get(name, name): getattr(value, name) for name in names}


def is_kept(written: Any, read: Any, renamed: dict[str, str]) -> bool:
    """Fields may come and go, a list may become a tuple, and an Enum its value."""
    if old := fields(written, renamed):
        new = fields(read, renamed)
        return bool(new) and all(is_kept(old[name], new[name], renamed) for name in old.keys() & new.keys())
    if isinstance(written, dict):
        return isinstance(read, dict) and is_kept(list(written.items()), list(read.items()), renamed)
    if isinstance(written, list | tuple | set):
        if not isinstance(read, list | tuple | set) or len(read) != len(written):
            return False
        if isinstance(written, set) or isinstance(read, set):
            return all(any(is_kept(item, other, renamed) for other in read) for item in written)
        return all(is_kept(*pair, renamed) for pair in zip(written, read, strict=True))
    return plain(written) == plain(read) or (isinstance(written, enum.Enum) and written.value == read)


class Version:
    """A processor that keeps objects of one class in one place, each under a number."""

    def __init__(self, place: str, kind: Any) -> None:
        self.processor = processor = streams.Processor("p", idle=None, check_keys=False)
        self.place, self.given, self.call = place, None, lambda: None
        self.source: Topic[Any, Any] = Topic("source", key=str, value=int)
        processor.on(IN)(lambda record, task: self.call())
        if place in ("table", "key"):
            key, value = (str, kind) if place == "table" else (kind, int)
            self.state: Any = processor.table("t", key=key, value=value)
        elif place == "timer":
            self.state = processor.timer("t", key=kind, clock="wall")(lambda key, task: None)
        elif place in ("window", "session"):
            span = streams.Tumbling(10, grace=0) if place == "window" else streams.Session(10, grace=0)
            processor.window("t", self.source, span, start=[], value=list[kind], to=print, merge=max)(self._add)
            self.state = processor.states[0]
        else:
            key, value = (kind, int) if place == "avro key" else (str, kind)
            self.source = Topic("source", key=key, value=value, codec=place.split()[0])
            self.state = processor.table_of(self.source)
        self.is_key = place in ("key", "timer", "avro key")

    def _add(self, total: list[Any], _: int) -> list[Any]:
        return total or [self.given]

    def _in_handler(self, driver: streams.Driver, call: Any) -> Any:
        results = []
        self.call = lambda: results.append(call())
        driver.send(IN, 0, "", timestamp_ms=0)
        return results[0]

    def check_writable(self, value: Any) -> None:
        if self.is_key:  # 3 in place of 3.0 is another key
            encoded = self.state.encoded_key(value)
            if self.state.encoded_key(self.state.topic.decode_key(encoded)) != encoded:
                raise ValueError(encoded)
        else:
            self.state.encoded_value([value] if self.place in ("window", "session") else value)

    def write(self, driver: streams.Driver, number: int, value: Any) -> None:
        self.given = value
        key, value = (value, number) if self.is_key else (str(number), value)
        if self.place == "timer":
            self._in_handler(driver, lambda: self.state.set(key, driver.now_ms + 1 + number))
        elif self.place in ("table", "key"):
            self._in_handler(driver, lambda: self.state.__setitem__(key, value))
        else:
            driver.send(self.source, 0 if self.place in ("window", "session") else value, key, timestamp_ms=0)

    def read(self, driver: streams.Driver) -> dict[int, Any]:
        """By number. A key counts only if a look-up finds it. Windows are read without a write."""
        state = self.state
        rows = [state.parts(*row) for row in driver._stores[0].items(state.topic.name)]
        keys = [state.topic.decode_key(key) for key, _ in rows]
        if self.place in ("window", "session"):
            return {
                int(key): state._decode_aggregate(totals[0])[0] for key, (_, totals) in zip(keys, rows, strict=True)
            }
        values = self._in_handler(driver, lambda: [state.get(key) for key in keys])
        if self.place == "timer":
            values = [at_ms - driver.now_ms - 1 for at_ms in values]
        return dict(zip(values, keys, strict=True) if self.is_key else zip(map(int, keys), values, strict=True))


def _usable(place: str, spec: Spec, rng: random.Random) -> tuple[Version, list[Any]] | None:
    if place in ("json", "msgpack", "json-schema", "avro") and any(f"'{rule}'" in repr(spec) for rule in CHANGING):
        return None  # a table_of applies them as a consumer does, so they may change a value
    with contextlib.suppress(ConfigError, TypeError, ValueError, RuntimeError):
        version, values = Version(place, built(spec)), [value_of(spec, rng) for _ in range(2)]
        for value in values:
            version.check_writable(value)
        return version, values
    return None


def deploy_in_a_row(seed: int, counts: collections.Counter[str]) -> None:
    """Changes and rollbacks of one class. Each version that starts adds rows. Raises AssertionError."""
    rng, renamed, written = random.Random(seed), {}, []
    place = rng.choice(PLACES)
    specs: list[Class] = [Classes(rng, odd=rng.random() < 0.25).spec()]
    if (usable := _usable(place, specs[0], rng)) is None:
        return
    version, values = usable
    with streams.Driver(version.processor) as driver:
        for _ in range(STEPS):
            for value in values:
                version.write(driver, len(written), value)
                written.append(value)
            numbers, values = version.read(driver).keys(), []
            spec = rng.choice(specs) if len(specs) > 1 and rng.random() < 0.2 else changed(specs[-1], rng, renamed)
            if spec == specs[-1] or (usable := _usable(place, spec, rng)) is None:
                continue
            try:
                driver.processor = usable[0].processor
                driver.crash()
                version, values = usable
                specs.append(spec)
                counts["read"] += 1
            except streams.StreamsError:
                driver.processor = version.processor
                driver.crash()
                counts["refused"] += 1
            found = version.read(driver)
            assert found.keys() == numbers, f"seed {seed}, {place}: rows are lost"
            for number, read in found.items():
                assert is_kept(written[number], read, renamed), f"seed {seed}, {place}: {written[number]!r} is {read!r}"


def run(changes: int, seed: int = 0) -> collections.Counter[str]:
    counts: collections.Counter[str] = collections.Counter()
    with warnings.catch_warnings(action="ignore"):  # pydantic's, about odd classes
        while counts.total() < changes:
            deploy_in_a_row(seed := seed + 1, counts)
    return counts


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("changes", type=int)
    parser.add_argument("--seed", type=int, default=0)
    print(f"no silent difference: {dict(run(**vars(parser.parse_args())))}")
