"""Prepared lz4 batches for one compacted partition. A record has a key of 13 bytes and 100 bytes of JSON."""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence

from logeion.wire.compression import LZ4
from logeion.wire.records import Record, build_batch
from tests.harness.polling import until
from tests.harness.raw_client import RawClient

BATCH_RECORDS, IN_FLIGHT = 500, 5
# The records of a batch share timestamps, as those of a quick producer do.
RECORDS_A_MS = 100
VALUE = b'{"account":%d,"balance":%.2f,"branch":%d,"currency":"EUR","status":"open"}'


def build_batches(keys: Sequence[int], timestamp: int) -> list[bytes]:
    chance = random.Random(1)
    values = [
        (VALUE % (chance.randrange(10**9), chance.random() * 1e4, chance.randrange(1000))).ljust(100)
        for _ in range(min(len(keys), 5000))
    ]
    batches = []
    for start in range(0, len(keys), BATCH_RECORDS):
        records = [
            Record(index, timestamp + index // RECORDS_A_MS, b"key-%09d" % key, values[key % len(values)])
            for index, key in enumerate(keys[start : start + BATCH_RECORDS])
        ]
        batches.append(build_batch(records, codec=LZ4))
    return batches


def create_compacted(client: RawClient, topic: str, first: bytes, configs: Mapping[str, str] | None = None) -> None:
    """Creates the topic, and writes its first batch as soon as it has a leader."""
    client.create_topic(topic, 1, {"cleanup.policy": "compact", **(configs or {})})

    def write_first() -> bool:
        client.produce(topic, 0, first)
        return not client.produced(topic)

    until(write_first, 60.0, f"a leader of {topic}", pause_s=0.1)


def send_batches(client: RawClient, topic: str, batches: Iterable[bytes]) -> int:
    """Returns the number of batches, once all are acknowledged."""
    sent = 0
    for batch in batches:
        if sent >= IN_FLIGHT:
            client.must_be_acked(topic)
        client.produce(topic, 0, batch)
        sent += 1
    for _ in range(min(sent, IN_FLIGHT)):
        client.must_be_acked(topic)
    return sent
