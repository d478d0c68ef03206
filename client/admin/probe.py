"""Asks the leaders of partitions whether they could take records, and where their records end. Nothing is written."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from logeion.wire.apis import PROBE_REPLICA_ID, RECORDS_END_REPLICA_ID, ListOffsetsPartitionResponse
from logeion.wire.errors import KafkaStorageError, LogeionError, RequestTimedOutError, for_code

from .. import clock
from ..consumer.consumer import LATEST, list_offsets
from ..net.cluster import Cluster
from ..positions import partitions_by_topic
from .health import Stalled
from .operations import Operations, PartitionState

# The probe ends when no further leader has answered for this long.
PATIENCE_S = 5.0
AGAIN_S = 0.2


async def find_stalled_partitions(cluster: Cluster, partitions: Sequence[PartitionState]) -> list[Stalled]:
    """Those of the partitions whose leader could take no record now.

    A leader that starts or moves is asked again. A partition that is deleted meanwhile is left out.
    """
    patience_s = min(PATIENCE_S, cluster.deadline_s)
    began = progress_at = clock.now()
    while True:
        leaders = {(partition.topic, partition.partition): partition.leader for partition in partitions}
        answers = await _list_latest_offsets(cluster, leaders, PROBE_REPLICA_ID)
        codes = {where: answer.error_code for where, answer in answers.items() if answer.error_code}
        if len(codes) < len(partitions):
            progress_at = clock.now()
        is_late = clock.now() >= min(progress_at + patience_s, began + cluster.deadline_s)
        if is_late or all(code == KafkaStorageError.code for code in codes.values()):
            found = ((partition, codes.get((partition.topic, partition.partition))) for partition in partitions)
            return [Stalled(partition, for_code(code).name) for partition, code in found if code]
        await clock.sleep(AGAIN_S)
        partitions = [
            partition
            for partition in await Operations(cluster).describe_partitions()
            if (partition.topic, partition.partition) in codes
        ]


async def find_unwritable_partitions(cluster: Cluster, leader: int, topic: str, partitions: Iterable[int]) -> set[int]:
    """Those of a leader's partitions whose disk is full, fails or hangs. The leader is asked once."""
    answers = await _list_latest_offsets(cluster, {(topic, number): leader for number in partitions}, PROBE_REPLICA_ID)
    return {number for (_, number), answer in answers.items() if answer.error_code == KafkaStorageError.code}


async def fetch_record_end_offsets(
    cluster: Cluster, partitions: Iterable[tuple[str, int]]
) -> dict[tuple[str, int], int]:
    """The offset behind the last record that is not aborted, for the partitions whose leaders answer.

    Other brokers than Logeion tell the end of the log.
    """
    leaders = {}
    for where in partitions:
        with suppress(LogeionError):
            leaders[where] = cluster.metadata.leader_id(*where)
    answers = await _list_latest_offsets(cluster, leaders, RECORDS_END_REPLICA_ID)
    return {where: answer.offset for where, answer in answers.items() if not answer.error_code}


async def _list_latest_offsets(
    cluster: Cluster, leaders: Mapping[tuple[str, int], int], replica_id: int
) -> dict[tuple[str, int], ListOffsetsPartitionResponse]:
    """Each leader's answer to ListOffsets, by one request a node. Without an answer, the error is a time-out."""
    found = dict.fromkeys(leaders, ListOffsetsPartitionResponse(error_code=RequestTimedOutError.code))
    # The broker must give up first, because only its answer tells the silent leaders from the others.
    timeout_ms = int(min(PATIENCE_S, cluster.deadline_s) * 500)

    async def query_leader(node: int) -> None:
        led = partitions_by_topic(where for where, leader in leaders.items() if leader == node)
        wait_s = cluster.request_timeout_s + 1
        with suppress(LogeionError):
            answer = await list_offsets(
                cluster, node, led, LATEST, replica_id=replica_id, timeout_ms=timeout_ms, wait_s=wait_s
            )
            found.update(answer.items())

    await asyncio.gather(*map(query_leader, set(leaders.values())))
    return found
