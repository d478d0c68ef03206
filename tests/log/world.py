"""What the log's tests share: batches, a log on a disk of one's choice, and its contents as a reader finds them."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

from logeion.log.cleaner.compaction import compaction
from logeion.log.cleaner.needed_batches import NeededBatches
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import AppendInfo, Log
from logeion.log.reading.lookup import Found, find_offset_by_timestamp
from logeion.log.steps import Steps, finish
from logeion.wire.batch import BatchHeader, check_produced, read_header, verify_crc
from logeion.wire.errors import LogeionError
from logeion.wire.records import Record, build_batch, decode_batch_records

NOW = 1_700_000_000_000
TOPIC_ID = "00112233445566778899aabbccddeeff"
DIRECTORY = Path("/data/orders-0")


def batch(
    *values: bytes | None,
    key: bytes | None = b"k",
    timestamp: int = NOW,
    codec: int = 0,
    producer: tuple[int, int, int] = (-1, -1, -1),
) -> tuple[memoryview, BatchHeader]:
    """A batch as a client sends it, one record a value; ``producer`` is (id, epoch, first sequence)."""
    records = [Record(number, timestamp + number, key, value) for number, value in enumerate(values)]
    data = build_batch(
        records, codec=codec, producer_id=producer[0], producer_epoch=producer[1], base_sequence=producer[2]
    )
    return memoryview(data), check_produced(data, 1 << 24)


def open_log(files: Files | None, directory: Path = DIRECTORY, **changes: object) -> Log:
    """A log with small segments; ``changes`` are fields of LogConfig."""
    config = LogConfig(**{"segment_bytes": 600, "index_interval_bytes": 150, **changes})  # type: ignore[arg-type]
    return Log.open(directory, config, files=files, now_ms=NOW, topic_id=TOPIC_ID)


def append(log: Log, *values: bytes | None, **options: object) -> AppendInfo:
    """Append one batch in the log's epoch."""
    view, header = batch(*values, **options)  # type: ignore[arg-type]
    return log.append(view, header, epoch=log.leader_epoch, now_ms=NOW)


def append_all(log: Log, *batches: tuple[memoryview, BatchHeader]) -> list[AppendInfo | LogeionError]:
    """Append a mailbox."""
    return log.append_many(list(batches), epoch=log.leader_epoch, now_ms=NOW)


def settle(log: Log) -> None:
    log.roll()
    log.sync()
    log.advance_high_watermark(log.end_offset)


def compact(log: Log, now_ms: int) -> int:
    """A whole compaction; returns the bytes saved."""
    before = log.size
    finish(compaction(log, now_ms))
    return before - log.size


def compact_as_0_4_0(log: Log) -> None:
    """Of the batches without records, that release kept only a known producer's last one. Needs ``plain_build``."""

    def is_last(needed: NeededBatches, header: BatchHeader) -> Steps[bool]:
        yield None
        state = log.producer_states.get(header.producer_id)
        return state is not None and header.last_offset in [batch.last_offset for batch in state.batches[-1:]]

    with mock.patch.multiple(NeededBatches, begins_epoch=lambda needed, header: False, is_needed_for_producer=is_last):
        compact(log, NOW)


def find_offset(log: Log, timestamp: int) -> Found | None:
    """A whole search by time."""
    return finish(find_offset_by_timestamp(log, timestamp))


def batches_of(log: Log) -> list[tuple[BatchHeader, memoryview]]:
    """Every batch from the log start to the end, read from the files, CRC checked."""
    found = []
    for segment in log.segments.values():
        for position, header in segment.walk_batches(0):
            data = memoryview(segment.read(position, header.size))
            verify_crc(data, read_header(data))
            if header.last_offset >= log.start_offset:
                found.append((header, data))
    return found


def records_of(log: Log) -> dict[int, bytes | None]:
    """Offset to value, from the log start on."""
    return {
        record.offset: record.value
        for header, data in batches_of(log)
        for record in decode_batch_records(data, header, max_bytes=1 << 24)
        if record.offset >= log.start_offset
    }
