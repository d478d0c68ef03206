"""Finds out whether a partition has lost records that a group has applied, as after the restore of a cluster.

New records then get offsets that the group has passed.
"""

from __future__ import annotations

import contextlib

from logeion.wire.errors import OffsetOutOfRangeError
from logeion.wire.records import decode_batch_records

from ..blocking.background import get_background_loop
from ..consumer.consumer import EARLIEST, LATEST, list_offsets
from ..consumer.scan import Scan
from ..errors import error_from_code
from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import RECORDS_BYTES_MAX, TopicPartition
from .applied import Applied, Event
from .outbox import now_ms
from .sql import PARAMETERS_MAX, Sql


def find_data_loss_evidence(
    cluster: Cluster, sql: Sql, group: str, tp: TopicPartition, committed: int, stored: int
) -> str | None:
    """The evidence of a loss before the ``stored`` offset, if there is any.

    A restore also sets the group's ``committed`` offset back, so only the records between the two are in doubt.
    """
    topic, applied, run = (
        cluster.metadata.topic(tp.topic),
        Applied(sql, group, tp),
        get_background_loop().run_and_wait,
    )
    if stored <= committed or not any(its.index == tp.partition and its.leader >= 0 for its in topic.partitions):
        return None

    def offset_for_timestamp(timestamp: int) -> int:
        async def list_offset_once() -> int:
            leader = cluster.metadata.leader_id(*tp)
            answer = (await list_offsets(cluster, leader, {tp.topic: [tp.partition]}, timestamp))[tp]
            if answer.error_code:
                raise add_missing_permission(
                    error_from_code(answer.error_code, f"{tp.topic}[{tp.partition}]"), "READ", topic=tp.topic
                )
            return answer.offset

        return run(cluster.retrying(list_offset_once, what=f"the offsets of {tp.topic}[{tp.partition}]"))

    async def read_events(start: int, end: int) -> list[Event]:
        found = []
        with contextlib.suppress(OffsetOutOfRangeError):  # retention has deleted them
            async for header, batch, shown in Scan(cluster, tp, topic.topic_id, committed=True).iter_batches(
                start, end
            ):
                for record in decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX) if shown else ():
                    if start <= record.offset < end and (
                        event := applied.event_from_headers(record.offset, record.headers)
                    ):
                        found.append(event)
        return found

    if (end := offset_for_timestamp(LATEST)) < stored:
        return f"the partition ends at offset {end}"
    with sql.transaction():
        newest = applied.newest_event()
    # An event may be skipped or rejected, and compaction may have removed one. Only both together are evidence.
    if newest is None or not committed <= newest.offset < stored:
        return None
    if newest.id in [event.id for event in run(read_events(newest.offset, newest.offset + 1))]:
        return None
    for start in range(max(committed, offset_for_timestamp(EARLIEST)), newest.offset + 1, PARAMETERS_MAX):
        some = run(read_events(start, min(start + PARAMETERS_MAX, stored)))
        with sql.transaction():
            if missing := applied.unapplied_events([event for event in some if event.deadline_ms > now_ms()]):
                return f"an applied event is gone, and the one at offset {missing[0].offset} was never applied"
    return None
