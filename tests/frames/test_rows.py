"""Arrow's batches of random nested values, beside what pyarrow makes of the same values. No broker."""

from __future__ import annotations

import random
from typing import Any

import pytest

from logeion.client.errors import RegistryError
from logeion.client.frames import kinds
from logeion.client.frames.kinds import Kind, collection_column_type
from logeion.client.frames.parts import Part
from logeion.client.topics import DecodeError
from logeion.wire.records import Record

SAMPLES = {
    "null": [None],
    "bool": [False, True],
    "int": [0, -(2**63), 2**63 - 1],
    "uint": [0, 2**64 - 1],
    "float": [-0.5, 3, 1e300],
    "text": ["", "Köln 😀"],
    "bytes": [b"", b"\xff"],
}


def random_kind(chance: random.Random, depth: int) -> Kind:
    name = chance.choice(["struct", "struct", "list", "map", ""]) if depth else ""
    if name == "struct":
        return Kind(name, {field: random_kind(chance, depth - 1) for field in "abc"[: chance.randint(1, 3)]})
    return collection_column_type(name, random_kind(chance, depth - 1)) if name else Kind(chance.choice([*SAMPLES]))


def random_value(chance: random.Random, kind: Kind, nulls: float) -> Any:
    if chance.random() < nulls:
        return None
    if kind.name == "struct":
        return {name: random_value(chance, part, nulls) for name, part in kind.parts.items()}
    if not kind.parts:
        return chance.choice(SAMPLES[kind.name])
    items = {f"key{n}": random_value(chance, kind.parts[""], nulls) for n in range(chance.randrange(3))}
    return items if kind.name == "map" else [*items.values()]


@pytest.mark.parametrize("policy", ["skip", "keep"])
def test_a_batch_has_what_pyarrow_makes_of_its_good_values(policy: str) -> None:
    import pyarrow

    from logeion.client.frames.rows import Rows

    values: list[Any] = []
    for seed in range(150):
        chance = random.Random(seed)
        kind = Kind("struct", {"random": random_kind(chance, 3), "count": kinds.INT})
        nulls, counts = chance.choice([0, 0.3, 1]), chance.choices([1, 1, 1, 0.5], k=chance.randrange(9))
        values[:] = [{"random": random_value(chance, kind.parts["random"], nulls), "count": n} for n in counts]
        key, value = Part(kinds.BYTES, lambda data, _: data), Part(kind, lambda data, _: values[int(data)])
        records = [Record(n, value=b"%d" % n) for n in range(len(values))]
        batch, undecoded = Rows("t", key, value, policy, misfits_raise=False).build_record_batch(0, records)
        batch.validate(full=True)
        offsets = [n for n, count in enumerate(counts) if count == 1 or policy == "keep"]
        expected = [values[n]["random"] if counts[n] == 1 else None for n in offsets]
        assert (batch["_offset"].to_pylist(), undecoded) == (offsets, counts.count(0.5)), seed
        assert batch["random"].to_pylist() == pyarrow.array(expected, batch["random"].type).to_pylist(), seed


@pytest.mark.parametrize(
    ("policy", "pairs", "error", "text"),
    [
        ("raise", ["1 bad", "away 1"], DecodeError, "the value cannot be decoded"),
        ("raise", ["1 0.5", "1 away"], DecodeError, "the value cannot be decoded: 0.5 does not fit"),
        ("raise", ["0.5 away"], DecodeError, "the key cannot be decoded: 0.5 does not fit"),
        ("raise", ["1 away", "bad 1"], RegistryError, "it is away"),
        ("keep", ["1 bad", "away 1"], RegistryError, "it is away"),
        ("skip", ["bad away", "1 0.5", "1 away"], DecodeError, "0.5 does not fit"),
    ],
)
def test_the_first_record_that_ends_a_scan_gives_the_error(
    policy: str, pairs: list[str], error: type[Exception], text: str
) -> None:
    from logeion.client.frames.rows import Rows

    def read(data: bytes, headers: object) -> float:
        if data == b"away":
            raise RegistryError("it is away")
        return float(data)

    part = Part(kinds.INT, read)
    split = [pair.encode().split() for pair in pairs]
    records = [Record(offset, key=key, value=value) for offset, (key, value) in enumerate(split)]
    with pytest.raises(error, match=text):
        Rows("t", part, part, policy, misfits_raise=policy == "skip").build_record_batch(0, records)
