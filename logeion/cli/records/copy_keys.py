"""Finds the keys whose tombstones ``topic copy`` has missed.

A removed tombstone leaves a gap like any other record. But its key then has a value in the target, and no record at all
in the source. Finding those keys reads both topics, so the copy does it only after a gap that is old enough.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator

from msgspec.structs import replace

from logeion.admin_api.selection import Selection
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.copy_ranges import NAMED_MAX, report_gaps
from logeion.cli.records.copy_target import Side, resolve_ranges
from logeion.cli.records.selected import Matcher
from logeion.cli.records.selection_options import Wanted
from logeion.client.admin.retention import parse_limit, parse_retention
from logeion.client.consumer.scan import Scan
from logeion.client.letters.redrive import decode_batch
from logeion.client.positions import Start, TopicPartition
from logeion.errors import TopicAuthorizationFailedError
from logeion.log.config import LogConfig
from logeion.wire.records import Record
from logeion.wording import format_count

_ALL_COMMITTED = Wanted(Start("start"), Start("end"), (), Selection(committed=True))


def may_have_lost_tombstones(source: Side, current_ms: int) -> bool:
    """Whether the source can have removed a tombstone that it has got since then."""
    kept_ms = parse_limit(source.settings.get("delete.retention.ms", str(LogConfig().delete_retention_ms)))
    return abs(time.time_ns() // 1_000_000 - current_ms) >= kept_ms


async def check_deleted_keys(
    source: Side, target: Side, matcher: Matcher, *, by_partition: bool, allowed: bool
) -> None:
    """Reports the keys that only the target still has. Raises CliError and KafkaError."""
    name, cause = target.topic.name, f"{source.topic.name} keeps tombstones only for its delete.retention.ms"
    print_err(f"note: comparing the keys of both topics, because {cause}")
    try:
        keys = await _find_deleted_keys(source, target, matcher, by_partition)
    except TopicAuthorizationFailedError:
        gap = f"{name} may keep deleted keys: {cause}, and comparing the keys needs Read on {name}"
        report_gaps([gap], "ask for that permission; --allow-gaps goes on without the comparison", allowed=allowed)
        return
    if keys:
        shown = [repr(key[:100])[1:] for key in keys[:NAMED_MAX]] + ["…"] * (len(keys) > NAMED_MAX)
        gap = f"{name} keeps {format_count(len(keys), 'key')} that the source has deleted ({', '.join(shown)})"
        hint = "erase them there with `logeion produce --tombstone`, or copy into a new topic; --allow-gaps keeps them"
        report_gaps([f"{gap}: {cause}"], hint, allowed=allowed)


async def _find_deleted_keys(source: Side, target: Side, matcher: Matcher, by_partition: bool) -> list[bytes]:
    # Retention also takes keys from a source that compacts and deletes. Those had no tombstone.
    age_ms = parse_retention(source.settings).age_ms
    oldest_ms = -1 if age_ms < 0 else time.time_ns() // 1_000_000 - age_ms
    tombstones: dict[tuple[int, bytes], Record] = {}
    async for number, records in _read_committed_records(target):
        for record in records:
            if record.key is not None and record.value is not None and record.timestamp >= oldest_ms:
                tombstones[number * by_partition, record.key] = replace(record, value=None)
            elif record.key is not None:
                tombstones.pop((number * by_partition, record.key), None)
    async for number, records in _read_committed_records(source):
        for record in records:
            if record.key is not None:
                tombstones.pop((number * by_partition, record.key), None)
    # The copy has not missed a tombstone that its selection leaves out.
    missed = await matcher.select_records(TopicPartition(source.topic.name, 0), list(tombstones.values()))
    return sorted({record.key for record in missed if record.key is not None})


async def _read_committed_records(side: Side) -> AsyncIterator[tuple[int, list[Record]]]:
    name = side.topic.name
    for number, (start, end) in (await resolve_ranges(side.cluster, name, _ALL_COMMITTED)).items():
        scan = Scan(side.cluster, TopicPartition(name, number), side.topic.topic_id, committed=True)
        async for header, batch, shown in scan.iter_batches(start, end):
            if shown:
                yield number, [record for record in decode_batch(batch, header) if record.offset >= start]
