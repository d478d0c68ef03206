"""Groups of any age, written straight into the ``__consumer_offsets`` of a stopped node."""

from __future__ import annotations

import time
from collections.abc import Iterable
from itertools import islice
from pathlib import Path

from logeion.actors.coordinator.records import ClassicValue, GroupKey, GroupRecord, OffsetKey, OffsetValue
from logeion.actors.coordinator.stored import GroupStore, Stored
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.wire.records import build_batch

DAY_MS = 86_400_000


def days_ago(days: float) -> int:
    return int(time.time() * 1000 - days * DAY_MS)


def group_records(
    group: str, topic: str, topic_id: str, used_ms: int, *, runs: int = 1, offsets: int = 8
) -> list[Stored]:
    """What remains of a classic group after its runs. With no runs it has only committed. Each offset is 1."""
    value = OffsetValue(offset=1, commit_time_ms=used_ms, topic_id=topic_id)
    records = [GroupRecord(OffsetKey(group, topic, partition), value) for partition in range(offsets)]
    if runs:
        head = ClassicValue(generation=2 * runs, protocol_type="consumer", time_ms=used_ms)
        records.append(GroupRecord(GroupKey(group), head))
    store = GroupStore()
    store.migrate_to_kafka_format()
    return [stored for record in records for stored in store.encode_changes(record)]


def batch_of(records: list[Stored]) -> bytes:
    now_ms = days_ago(0)
    return build_batch([stored.to_record(offset, now_ms) for offset, stored in enumerate(records)], base_offset=0)


def append_batches(data: Path, batches: Iterable[bytes]) -> None:
    """Append to the first offsets partition in this data directory, as a follower would."""
    log = Log.open(data / "__consumer_offsets-0", LogConfig(segment_bytes=2**25), now_ms=days_ago(0), create=False)
    try:
        rest, offset, epoch = iter(batches), log.end_offset, log.leader_epoch_cache.latest_epoch.to_bytes(4)
        while some := list(islice(rest, 1_000)):
            placed = bytearray()
            for batch in some:
                placed += offset.to_bytes(8) + batch[8:12] + epoch + batch[16:]
                offset += int.from_bytes(batch[23:27]) + 1
            log.append_fetched(bytes(placed), now_ms=days_ago(0))
        log.sync()
        log.advance_high_watermark(log.end_offset)
    finally:
        log.close(clean=True)
