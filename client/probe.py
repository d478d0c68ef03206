"""Asks the leaders of partitions whether they could take records. Nothing is written."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import cast

from logeion.wire.apis import (
    PROBE_REPLICA_ID,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from logeion.wire.errors import KafkaStorageError, LogeionError, RequestTimedOutError, for_code

from . import clock
from .cluster import Cluster
from .consumer import LATEST, LIST_OFFSETS
from .health import Stalled
from .operations import Operations, PartitionState
from .positions import by_topic

# The probe ends when no further leader has answered for this long.
PATIENCE_S = 5.0
AGAIN_S = 0.2

Codes = dict[tuple[str, int], int]


async def stalled(cluster: Cluster, partitions: Sequence[PartitionState]) -> list[Stalled]:
    """Those of the partitions whose leader could take no record now.

    A leader that starts or moves is asked again. A partition that is deleted meanwhile is left out.
    """
    patience_s = min(PATIENCE_S, cluster.deadline_s)
    began = progress_at = clock.now()
    while True:
        led: dict[int, list[PartitionState]] = {}
        for one in partitions:
            led.setdefault(one.leader, []).append(one)
        answers = await asyncio.gather(*(_ask(cluster, node, some, patience_s) for node, some in led.items()))
        codes = {where: code for answer in answers for where, code in answer.items() if code}
        if len(codes) < len(partitions):
            progress_at = clock.now()
        is_late = clock.now() >= min(progress_at + patience_s, began + cluster.deadline_s)
        if is_late or all(code == KafkaStorageError.code for code in codes.values()):
            found = ((one, codes.get((one.topic, one.partition))) for one in partitions)
            return [Stalled(one, for_code(code).name) for one, code in found if code]
        await clock.sleep(AGAIN_S)
        partitions = [one for one in await Operations(cluster).partitions() if (one.topic, one.partition) in codes]


async def _ask(cluster: Cluster, node: int, partitions: Sequence[PartitionState], timeout_s: float) -> Codes:
    """The error code of each partition. Every Kafka tells the end of a log only while the log's leader serves."""
    codes = {(one.topic, one.partition): RequestTimedOutError.code for one in partitions}
    topics = [
        ListOffsetsTopic(name=name, partitions=[ListOffsetsPartition(partition_index=n, timestamp=LATEST) for n in of])
        for name, of in by_topic(codes).items()
    ]
    # The broker must give up first, because only its answer tells the silent leaders from the others.
    request = ListOffsetsRequest(replica_id=PROBE_REPLICA_ID, topics=topics, timeout_ms=int(timeout_s * 500))
    with suppress(LogeionError):
        answer = await cluster.call(LIST_OFFSETS, request, node=node, timeout_s=cluster.request_timeout_s + timeout_s)
        for topic in cast(ListOffsetsResponse, answer).topics:
            codes.update(((topic.name, one.partition_index), one.error_code) for one in topic.partitions)
    return codes
