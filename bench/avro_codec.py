"""Our Avro codec beside Confluent's Python serializer and deserializer: `python -m bench.avro_codec`.

Both get their schemas from one real registry first, write the same bytes, and read each other's records. Then they take
short turns, so that the machine's changing speed hits both alike. Our side converts between objects and bytes, as a
producer and a consumer do. Confluent's side has less to do: it takes and gives dicts. The run fails if we are slower.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import enum
import statistics
import sys
import timeit
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from time import thread_time
from typing import Any
from uuid import UUID

import msgspec
import pydantic
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import logeion
import logeion.testing
from bench.harness import report
from logeion.client.registry.readers import Readers, SchemaNeededError
from logeion.wire.records import Record

CALLS = 200


class Click(msgspec.Struct):
    user: int
    page: str
    seconds: float


class State(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@dataclasses.dataclass
class Line:
    article: str
    count: int
    weight: float


@dataclasses.dataclass
class Order:
    id: UUID
    customer: str
    placed: datetime
    total: Decimal
    state: State
    lines: list[Line]
    labels: dict[str, str]
    note: str | None = None


class User(pydantic.BaseModel):
    id: int
    name: str
    email: str | None
    joined: datetime
    roles: list[str]


class Series(msgspec.Struct):
    times: list[int]
    values: list[float]


NOW = datetime(2030, 1, 2, 3, 4, 5, 6, tzinfo=UTC)
SAMPLES: dict[str, Any] = {
    "Struct of 3 fields": Click(123_456, "/articles/teapots", 9.5),
    "nested dataclass": Order(
        UUID(int=7**40), "Ada Lovelace", NOW, Decimal("59.90"), State.PAID, [Line("teapot", 2, 1.5)] * 3, {"via": "app"}
    ),
    "pydantic model": User(id=123_456, name="Ada Lovelace", email="ada@a.example", joined=NOW, roles=["read", "write"]),
    "Struct of 200 numbers": Series([1_900_000_000 + n for n in range(100)], [n / 7 for n in range(100)]),
}


def compared(ours: Callable[[], object], theirs: Callable[[], object], turns: int) -> dict[str, float]:
    """The median µs of CPU for a call on each side, and the median of the turns' ratios."""
    pairs = [
        [timeit.timeit(call, timer=thread_time, number=CALLS) / CALLS * 1e6 for call in (ours, theirs)]
        for _ in range(turns)
    ]
    ours_us, theirs_us = (statistics.median(side) for side in zip(*pairs, strict=True))
    return {"ours_us": ours_us, "confluent_us": theirs_us, "ratio": statistics.median(b / a for a, b in pairs)}


async def measure(bootstrap: str, url: str, sample: Any, turns: int) -> dict[str, dict[str, float]]:
    topic: logeion.Topic[bytes, Any] = logeion.Topic(type(sample).__name__, value=type(sample), codec="avro")
    async with logeion.aio.connect(bootstrap) as client, client.producer() as producer:
        await producer.prepare(topic)
        _, data, _ = producer.encoded(topic, sample, None)
        readers = Readers(client.cluster)
        read, where, raw = readers.of(topic), logeion.TopicPartition(topic.name, 0), Record(0, 0, None, data, [])
        try:
            read(where, raw)
        except SchemaNeededError as needed:
            await readers.fetch(needed)
        registry, context = SchemaRegistryClient({"url": url}), SerializationContext(topic.name, MessageField.VALUE)
        serialize = AvroSerializer(registry, topic.schemas["value"].source.text)
        deserialize = AvroDeserializer(registry)
        as_dict = deserialize(data, context)
        assert serialize(as_dict, context) == data and read(where, raw).value == sample
        return {
            "write": compared(
                lambda: producer.encoded(topic, sample, None), lambda: serialize(as_dict, context), turns
            ),
            "read": compared(lambda: read(where, raw), lambda: deserialize(data, context), turns),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=100, help=f"of {CALLS} calls, for each side of each row")
    options = parser.parse_args()
    with logeion.testing.broker({"registry.port": "0"}) as broker:
        found = {
            name: asyncio.run(measure(broker.bootstrap, broker.registry_url(), sample, options.turns))
            for name, sample in SAMPLES.items()
        }
    rows = [[f"{name}: {work}", *figures.values()] for name, both in found.items() for work, figures in both.items()]
    print(report.heading("The Avro codec"))
    print(report.table(["record", "our µs", "Confluent's µs", "times as fast"], rows))
    if slower := [name for name, *_, ratio in rows if ratio < 1]:
        sys.exit(f"slower than Confluent's: {'; '.join(slower)}")


if __name__ == "__main__":
    main()
