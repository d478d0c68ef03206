"""Which records of a refused batch were at fault (KIP-467): the numbers and codes that Apache Kafka answers."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest

from logeion.wire.apis import PartitionProduceData, ProduceRequest, TopicProduceData
from logeion.wire.records import Record, build_batch
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier

MakeTopic = Callable[..., str]

INVALID_TIMESTAMP, INVALID_RECORD = 32, 87
NO_LEADER_YET = (3, 5, 6)
DAY_MS = 24 * 3600 * 1000
PRODUCE, VERSION = 0, 8
FINE, KEYLESS, OLD, AHEAD = "fine", "keyless", "old", "ahead"


def produced(bootstrap: str, topic: str, kinds: list[str], codec: int, *, stamped: bool = False) -> Any:
    now = time.time_ns() // 1_000_000
    ages = {OLD: -2 * DAY_MS, AHEAD: 2 * DAY_MS}
    records = [
        Record(number, now + ages.get(kind, 0), None if kind == KEYLESS else b"key", b"value")
        for number, kind in enumerate(kinds)
    ]
    data = PartitionProduceData(
        index=0, records=build_batch(records, codec=codec, append_time_ms=now if stamped else None)
    )
    request = ProduceRequest(
        acks=-1, timeout_ms=10_000, topic_data=[TopicProduceData(name=topic, partition_data=[data])]
    )
    deadline = time.monotonic() + 20
    while True:
        found = ask(bootstrap, PRODUCE, VERSION, request).responses[0].partition_responses[0]
        if found.error_code not in NO_LEADER_YET:
            return found
        assert time.monotonic() < deadline


@pytest.mark.parametrize("codec", [0, 1], ids=["plain", "gzip"])
@pytest.mark.parametrize(
    ("kinds", "code", "numbers"),
    [
        ([FINE, KEYLESS, FINE, KEYLESS], INVALID_RECORD, [1, 3]),
        ([FINE, OLD, AHEAD], INVALID_TIMESTAMP, [1, 2]),
        ([KEYLESS, AHEAD, FINE], INVALID_TIMESTAMP, [0, 1]),
        ([FINE, FINE], 0, []),
    ],
)
def test_the_bad_records_of_a_batch_are_named(
    bootstrap: str, make_topic: MakeTopic, kinds: list[str], code: int, numbers: list[int], codec: int
) -> None:
    topic = make_topic(
        cleanup_policy="compact",
        message_timestamp_before_max_ms=str(DAY_MS),
        message_timestamp_after_max_ms=str(DAY_MS),
    )
    answer = produced(bootstrap, topic, kinds, codec)
    assert answer.error_code == code
    assert [error.batch_index for error in answer.record_errors] == numbers
    assert all(error.batch_index_error_message for error in answer.record_errors)
    assert bool(answer.error_message) == bool(code)


def test_a_producer_that_stamps_its_batch_itself_has_only_bad_records(bootstrap: str, make_topic: MakeTopic) -> None:
    topic = make_topic(message_timestamp_type="LogAppendTime")
    answer = produced(bootstrap, topic, [FINE, FINE], 0, stamped=True)
    assert (answer.error_code, [error.batch_index for error in answer.record_errors]) == (INVALID_TIMESTAMP, [0, 1])
