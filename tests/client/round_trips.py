"""Writes values of generated classes with every codec: `python -m tests.client.round_trips --classes 10000`.

A value must come back equal or be refused. A usual value of a usual class must not be refused.
"""

from __future__ import annotations

import argparse
import random
import sys
import warnings
from collections import Counter
from collections.abc import Iterator
from typing import Any

from logeion import ConfigError, Topic
from tests.harness.classes import Classes, built, plain, value_of

VALUES = 6


def faults(seed: int, counts: Counter[str]) -> Iterator[str]:
    """What goes wrong with the class of this seed."""
    rng, is_odd = random.Random(seed), bool(seed % 3)
    spec = Classes(rng, odd=is_odd).spec()
    kind, is_typed = built(spec), not any(f"Leaf(name='{name}')" in repr(spec) for name in ("any", "dict"))
    values = [(odd, value_of(spec, rng, odd)) for odd in (0.0, 0.1, 0.4) * (VALUES // 3)]
    codecs: list[Any] = ["json", "avro", "json-schema"] + ["msgpack"] * (spec.family != "model")
    for codec in codecs:
        try:
            # Only this codec has another form for keys.
            topic = Topic("t", key=kind if codec == "json" else bytes, value=kind, codec=codec)
        except ConfigError as error:
            counts["classes that a codec refused"] += 1
            if not is_odd:
                yield f"seed {seed}, {codec}: {error}"
            continue
        if codec == "json" and spec.family == "model":
            yield from (f"seed {seed}: {fault}" for _, value in values for fault in _of_default_json(topic, value))
        for place, (encode_key, encode_value, decode) in (("topic", topic.coders), ("state", topic.state_coders)):
            for encode, read in [(encode_value, decode)] + [(encode_key, topic.decode_key)] * (codec == "json"):
                for odd, value in values:
                    where = f"seed {seed}, {codec}, {place}"
                    try:
                        data = encode(value)
                    except (TypeError, ValueError, OverflowError) as error:
                        counts["refused"] += 1
                        if not is_odd and not odd:
                            yield f"{where}: {value!r} is refused: {error}"
                        continue
                    try:
                        back = read(data)
                    except ValueError as error:
                        yield f"{where}: {value!r} cannot be read: {error}"
                        continue
                    is_equal = plain(back) == plain(value)
                    counts["equal" if is_equal else "changed"] += 1
                    if not is_equal and (is_typed or place == "state"):
                        yield f"{where}: {value!r} comes back as {back!r}"


def _of_default_json(topic: Topic[Any, Any], value: Any) -> Iterator[str]:
    """Earlier releases wrote a model's default JSON. What came back from that still does, and a key keeps it."""
    try:
        data = value.model_dump_json().encode()
        back = topic.types[0].model_validate_json(data)
        # A field that was not read has not come back, even if its default happens to be the value.
        if plain(back) != plain(value) or back.model_dump_json(exclude_unset=True) != back.model_dump_json():
            return
    except TypeError, ValueError, AttributeError:
        return
    try:
        if plain(topic.decode_value(data)) != plain(value) or topic.encode(None, value)[1] != data:
            yield f"{data!r} is read or written in another way"
    except (TypeError, ValueError) as error:
        yield f"{data!r} is no longer taken: {error}"


def run(seeds: range) -> tuple[list[str], Counter[str]]:
    """The faults, and the counts. A change is no fault in a topic whose class has an untyped field."""
    counts: Counter[str] = Counter()
    with warnings.catch_warnings(action="ignore"):  # pydantic warns of each wrong type
        return [fault for seed in seeds for fault in faults(seed, counts)], counts


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--classes", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first class")
    options = parser.parse_args()
    found, totals = run(range(options.seed, options.seed + options.classes))
    print(*found, f"{options.classes} classes, {len(found)} faults; {dict(totals)}", sep="\n")
    sys.exit(bool(found))
