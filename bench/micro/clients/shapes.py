"""The shapes of work in which the clients are compared, and their records."""

from __future__ import annotations

import os
import random
from dataclasses import dataclass, replace
from functools import cache
from itertools import cycle, islice

import msgspec

PLAIN, COMPILED = "logeion", "compiled"
CONFLUENT, AIOKAFKA, KAFKA_PYTHON = "confluent-kafka", "aiokafka", "kafka-python"
ALL_PEERS = CONFLUENT, AIOKAFKA, KAFKA_PYTHON
CPU, LATENCY, TOTAL, STALL = "CPU µs a record", "ms a record", "ms in all", "longest stall of the loop, ms"
# The topic of all producers.
OUTPUT, OUTPUT_PARTITIONS = "output", 48
# The most records that a consumer takes in one call.
BATCH = 500
HEADERS = 3


class Event(msgspec.Struct):
    number: int
    user: str
    page: str
    amount: float


decode_event = msgspec.json.Decoder(Event).decode
# A value and its key.
Row = tuple[bytes, bytes]


@dataclass(frozen=True)
class Data:
    """How a topic is filled. ``page_bytes`` is the median size of the field that varies."""

    name: str
    partitions: int = 6
    page_bytes: int = 60
    batch_records: int = 2000
    compression: str = "none"
    headers: bool = False
    first_partition_only: bool = False


@dataclass(frozen=True)
class Shape:
    """``action`` names the function of each client's module. ``peers`` are the other clients that can do it."""

    title: str
    action: str
    records: int
    data: Data = Data("events")
    peers: tuple[str, ...] = (CONFLUENT, AIOKAFKA)
    figures: tuple[str, ...] = (CPU,)
    in_asyncio: bool = False
    typed: bool = False
    pause_s: float = 0.0
    unique_keys: bool = False
    threads: int = 1
    max_jobs: int = 1

    @property
    def topic(self) -> str:
        return f"{self.data.name}-{self.records}"

    @property
    def reads(self) -> bool:
        return not self.action.startswith("send")

    @property
    def writes(self) -> bool:
        return self.action.startswith(("send", "relay"))

    def scaled(self, factor: float) -> Shape:
        """A consumer would wait for the rest of its last batch, so large counts are whole batches."""
        records = max(round(self.records * factor), self.threads)
        return replace(self, records=records - records % BATCH or records)

    def rows(self) -> list[Row]:
        """Unique keys are new in each call, so that no client has them in a cache."""
        rows = islice(cycle(_pool(self.data.page_bytes)), self.records)
        return [(value, os.urandom(18).hex().encode()) for value, _ in rows] if self.unique_keys else list(rows)


@cache
def _pool(page_bytes: int) -> list[Row]:
    """JSON values with log-normal sizes, and 1,000 keys."""
    chance = random.Random(1)
    text = "".join(chance.choices(["/shop", "/cart", "/item", "/search", "/help", "?page=2"], k=10_000))
    rows = []
    for number in range(10_000):
        start, size = chance.randrange(10_000), round(page_bytes * chance.lognormvariate(0, 1))
        event = Event(number, f"user-{chance.randrange(1000)}", text[start : start + size], start / 100)
        rows.append((msgspec.json.encode(event), event.user.encode()))
    return rows


@cache
def checksum(shape: Shape) -> int:
    """What a loop over the shape's records must add up. Sizes vary enough that a lost or doubled record shows."""
    if shape.typed:
        return sum(len(key) * len(decode_event(value).page) for value, key in shape.rows())
    return sum(len(key) * len(value) + HEADERS * shape.data.headers for value, key in shape.rows())


JOBS = Data("jobs", partitions=1, batch_records=100)
SHAPES = {
    "for": Shape("`for` in a group", "read_each", 60_000, peers=ALL_PEERS),
    "poll": Shape("`poll`", "read_by_poll", 60_000, peers=(CONFLUENT,)),
    "typed": Shape("`for`, typed JSON", "read_each", 60_000, typed=True),
    "batches": Shape("batches", "read_batches", 90_000),
    "headers": Shape("batches, three headers", "read_batches", 36_000, Data("headers", headers=True)),
    "tiny": Shape("batches, written three at a time", "read_batches", 30_000, Data("tiny", 48, batch_records=3)),
    "kb": Shape("batches, values of 1 KB", "read_batches", 30_000, Data("kb", page_bytes=570)),
    "aio-for": Shape("asyncio: `async for`", "read_each", 60_000, peers=(AIOKAFKA,), in_asyncio=True),
    "aio-batches": Shape("asyncio: batches", "read_batches", 90_000, peers=(AIOKAFKA,), in_asyncio=True),
    "send": Shape("`send`", "send", 30_000, peers=ALL_PEERS),
    "send-keys": Shape("`send`, unique keys", "send", 24_000, unique_keys=True),
    "send-callbacks": Shape("`send` with callbacks", "send_with_callbacks", 12_000),
    "aio-send": Shape("asyncio: `send_nowait`", "send", 30_000, peers=(AIOKAFKA,), in_asyncio=True),
    "result": Shape("`send().result()`", "send_and_wait", 200, figures=(CPU, LATENCY)),
    "result-16": Shape("`send().result()` in 16 threads", "send_and_wait", 1000, threads=16),
    "queue": Shape("a queue's worker", "work", 200, JOBS, peers=()),
    "relay": Shape("read and send", "relay", 12_000, peers=()),
    "relay-run": Shape(
        "`run`, and a send for each record", "relay_in_handlers", 12_000, peers=(), figures=(CPU, TOTAL)
    ),
    "relay-queue": Shape("a queue's worker, and a send for each job", "relay_jobs", 200, JOBS, (), (CPU, TOTAL)),
    "relay-queue-500": Shape(
        "a send for each job, 500 at a time", "relay_jobs", 4000, JOBS, (), (CPU, TOTAL), max_jobs=500
    ),
    "idle-partition": Shape(
        "a backlog beside an idle partition",
        "read_batches",
        20_000,
        Data("uneven", partitions=2, page_bytes=570, first_partition_only=True),
        figures=(TOTAL,),
        pause_s=0.01,
    ),
    "compressed": Shape(
        "asyncio: a backlog with zstd",
        "read_batches",
        300_000,
        Data("zstd", partitions=12, compression="zstd"),
        peers=(AIOKAFKA,),
        figures=(CPU, STALL),
        in_asyncio=True,
    ),
}
# A client that is far quicker than the others gets more records, and a far slower one fewer: (client, action): factor.
FACTORS = {
    (CONFLUENT, "send_and_wait"): 2.0,
    (AIOKAFKA, "send"): 0.4,
    (KAFKA_PYTHON, "send"): 0.1,
}
