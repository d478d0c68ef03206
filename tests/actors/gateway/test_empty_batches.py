"""Which batches without records each version of Fetch gets. kafka-go and KafkaJS cannot read them all."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from logeion.actors.gateway.records.empty_batches import NO_EMPTY_BATCHES_UNTIL, drop_empty_batches
from logeion.actors.metadata.image import ConfigChanged
from logeion.log.config import LogConfig
from logeion.log.disk import gaps
from logeion.log.log import Log
from logeion.wire.batch import HEADER_SIZE, iter_headers
from logeion.wire.codec import RequestHeader
from logeion.wire.records import Record, build_batch
from tests.actors.gateway.reading_world import NAME, TOPIC, Gateway, Node, on_node
from tests.harness import fetch_fakes

COMPACT = ConfigChanged(resource="topic", name=NAME, key="cleanup.policy", value="compact")


def batch_at(offset: int, mark: str) -> bytes:
    """``r`` has a record, and ``e`` is what a compaction has left of a producer's batch."""
    records = [Record(offset, 1_000, b"key", b"value")] if mark == "r" else []
    producer = {"producer_id": 7, "producer_epoch": 0, "base_sequence": offset}
    return bytes(build_batch(records, base_offset=offset, last_offset=offset, leader_epoch=0, **producer))


def write_log(folder: Path, segments: list[str]) -> str:
    """Returns the marks of all batches, by offset."""
    log = Log.open(folder / f"{NAME}-0", LogConfig(), now_ms=0, topic_id=TOPIC)
    for marks in segments:
        log.roll()
        batches = [batch_at(offset, mark) for offset, mark in enumerate(marks, log.end_offset)]
        log.append_fetched(b"".join(batches), now_ms=0)
    gaps.allow_gaps_below(log.store, log.end_offset, log.end_offset)
    log.advance_high_watermark(log.end_offset)
    log.close()
    return "".join(segments)


@pytest.fixture
def old_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_fakes, "RequestHeader", lambda *_: RequestHeader(1, NO_EMPTY_BATCHES_UNTIL, 1, "c", 0))


async def read_responses(gateway: Gateway, offset: int, end: int, **options: int) -> list[list[int]]:
    """The offsets of the batches of each response, for a reader that goes on to the end."""
    responses = []
    while offset < end:
        [row] = await gateway.fetch({0: offset}, **options).rows()
        responses.append([header.base_offset for _, header in iter_headers(row.records)])
        offset = responses[-1][-1] + 1
    return responses


@pytest.mark.usefixtures("old_version")
@pytest.mark.parametrize("seed", range(8))
def test_a_reader_gets_all_records_and_reaches_the_end_from_any_offset(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    marks = write_log(tmp_path, ["".join(chance.choices("reee", k=chance.randint(1, 6))) for _ in range(5)])

    async def body(node: Node, gateway: Gateway) -> None:
        gateway.apply(COMPACT)
        for start in range(len(marks)):
            options = {"max_bytes": chance.choice((1, 200, 1 << 20)), "isolation_level": chance.randint(0, 1)}
            responses = await read_responses(gateway, start, len(marks), **options)
            if marks[-1] == "e":
                assert responses.pop() == [len(marks) - 1]
            expected = [offset for offset in range(start, len(marks)) if marks[offset] == "r"]
            assert [offset for response in responses for offset in response] == expected

    on_node(tmp_path, body)


@pytest.mark.usefixtures("old_version")
def test_a_long_run_is_skipped_also_in_a_topic_that_is_no_longer_compacted(tmp_path: Path) -> None:
    marks = write_log(tmp_path, ["e" * 5000 + "reer", "ee", "r"])

    async def body(node: Node, gateway: Gateway) -> None:
        assert await read_responses(gateway, 0, len(marks), max_bytes=1) == [[5000], [5003], [5006]]

    on_node(tmp_path, body)


@pytest.mark.usefixtures("old_version")
def test_batches_with_records_still_leave_from_the_file(tmp_path: Path) -> None:
    write_log(tmp_path, ["rrr", "r"])

    async def body(node: Node, gateway: Gateway) -> None:
        gateway.apply(COMPACT)
        reader = gateway.fetch({0: 0})
        assert len((await reader.rows())[0].records) == 3 * len(batch_at(0, "r")) and reader.from_files

    on_node(tmp_path, body)


def test_the_version_of_kafkajs_gets_a_record_in_each_response(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_fakes, "RequestHeader", lambda *_: RequestHeader(1, 11, 1, "c", 0))
    write_log(tmp_path, ["eereee", "ee", "e", "r"])

    async def body(node: Node, gateway: Gateway) -> None:
        gateway.apply(COMPACT)
        assert await read_responses(gateway, 0, 10) == [[0, 1, 2, 3, 4, 5], [9]]
        assert await read_responses(gateway, 3, 10) == [[9]]

    on_node(tmp_path, body)


def test_a_newer_version_gets_each_batch_as_a_mirror_needs_it(tmp_path: Path) -> None:
    write_log(tmp_path, ["eereee", "ee", "r"])

    async def body(node: Node, gateway: Gateway) -> None:
        gateway.apply(COMPACT)
        assert await read_responses(gateway, 0, 9) == [[0, 1, 2, 3, 4, 5], [6, 7], [8]]

    on_node(tmp_path, body)


@pytest.mark.parametrize("seed", range(5))
def test_damaged_bytes_are_passed_on_and_no_record_before_them_is_dropped(seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(100):
        batches = [batch_at(offset, mark) for offset, mark in enumerate(["r", *chance.choices("re", k=6)])]
        rest = chance.randbytes(chance.randint(0, 200))
        kept = [batch for batch in batches if len(batch) > HEADER_SIZE]
        assert drop_empty_batches(b"".join(batches) + rest) == b"".join(kept) + rest
