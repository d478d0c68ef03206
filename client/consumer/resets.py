"""Offset resets: where a consumer continues when its position, or what it has read, is no longer in the log."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import cast

from logeion.wire import apis
from logeion.wire.errors import KafkaError, OffsetOutOfRangeError, UnsupportedVersionError, for_code
from logeion.wording import format_count

from ..net.cluster import Cluster
from ..net.retries import retry_advice
from ..permissions import add_missing_permission
from ..positions import Position, TopicPartition

OFFSET_FOR_LEADER_EPOCH = 23
LATEST, EARLIEST = -1, -2
log: logging.Logger = logging.getLogger("logeion.client")
Find = Callable[[str, Iterable[int], int], Awaitable[dict[int, int]]]


class Resets:
    """Resets positions by ``auto_offset_reset``. With "none" the position gets an error, which lasts until a seek.

    Without a policy, a position that retention has overtaken goes to the oldest record, and any other to the end.

    ``ready`` maps each such position to its replacement. The consumer replaces a position only after the program has
    finished the records handed out before.
    """

    def __init__(self, cluster: Cluster, policy: str | None, find: Find) -> None:
        self._cluster = cluster
        self._policy = policy
        self._find = find
        self.ready: dict[Position, Position] = {}

    def pop_ready_resets(self, is_busy: Callable[[Position], bool] | None) -> list[tuple[Position, Position]]:
        """Removes the (position, replacement) pairs from ``ready``, but for the positions that are busy."""
        return [(at, self.ready.pop(at)) for at in list(self.ready) if is_busy is None or not is_busy(at)]

    async def validate_positions(self, node: int, positions: Iterable[Position], purpose: str) -> None:
        """Finds out whether this leader's log holds what was read, and resets positions where it does not.

        Raises LogeionError if that is still unknown; then call it again.
        """
        doubtful = []
        for position in positions:
            if position.remade:
                await self._reset_for_recreated_topic(position)
            else:
                doubtful.append(position)
        if doubtful:
            await self._check_log_truncation(node, doubtful, purpose)

    async def _reset_for_recreated_topic(self, position: Position) -> None:
        tp = position.tp
        reason = f"{_format_partition(tp)}: the topic was deleted and created again"
        if position.next_record > 0 and self._policy == "none":
            position.error = OffsetOutOfRangeError(f"{reason}; offset {position.next_record} belongs to the old topic")
            return
        # From the start, even if the policy is "latest": all records of the new topic are new to the consumer.
        offset = (await self._find(tp.topic, [tp.partition], EARLIEST))[tp.partition]
        self._queue_reset(position, Position(tp, offset, _clamp_stop_offset(position.stop_at, offset)), reason)

    async def _check_log_truncation(self, node: int, positions: list[Position], purpose: str) -> None:
        asked = {position.tp: (position, position.next_fetch) for position in positions}
        topics: dict[str, list[apis.OffsetForLeaderPartition]] = {}
        for tp, (position, offset) in asked.items():
            entry = apis.OffsetForLeaderPartition(
                partition=tp.partition,
                current_leader_epoch=position.leader_epoch,
                leader_epoch=position.epoch_before(offset),
            )
            topics.setdefault(tp.topic, []).append(entry)
        request = apis.OffsetForLeaderEpochRequest(
            replica_id=-1,
            topics=[apis.OffsetForLeaderTopic(topic=name, partitions=rows) for name, rows in topics.items()],
        )
        try:
            answer = await self._cluster.call(OFFSET_FOR_LEADER_EPOCH, request, node=node, purpose=purpose)
        except UnsupportedVersionError:
            for position in positions:
                position.doubtful = False  # the broker is too old to be asked: assume that its log holds what was read
            return
        trouble: KafkaError | None = None
        for topic in cast(apis.OffsetForLeaderEpochResponse, answer).topics:
            for partition in topic.partitions:
                position, offset = asked[TopicPartition(topic.topic, partition.partition)]
                if position.gone or position.next_fetch != offset:
                    continue
                if partition.error_code:
                    error = add_missing_permission(
                        for_code(partition.error_code)(
                            f"{_format_partition(position.tp)}: "
                            "the leader cannot compare its log with the records that were read"
                        ),
                        "READ",
                        topic=position.tp.topic,
                    )
                    if retry_advice(error).retry:
                        trouble = error
                    else:
                        position.error = error
                    continue
                await self._on_epoch_end_offset(position, partition.end_offset if partition.leader_epoch >= 0 else -1)
        if trouble is not None:
            raise trouble

    async def _on_epoch_end_offset(self, position: Position, end: int) -> None:
        if position.validate_against_leader(end):
            return
        tp, read = position.tp, position.next_record
        reason = (
            f"{_format_partition(tp)}: the leader of epoch {position.leader_epoch} "
            f"lacks records read before offset {read}"
        )
        reason += f": its log differs from offset {end} on" if end >= 0 else ""
        if self._policy == "none":
            position.error = OffsetOutOfRangeError(reason)
            return
        # Retention also deletes what a leader knows of old epochs.
        if end < 0 and await self._skip_deleted_records(position, read - 1):
            return
        offset = end if end >= 0 else await self._offset_by_reset_policy(tp)
        anew = Position(tp, offset, _clamp_stop_offset(position.stop_at, offset))
        if end >= 0:
            anew.epochs = list(position.epochs)
        self._queue_reset(position, anew, reason)

    async def on_offset_out_of_range(self, position: Position, error: OffsetOutOfRangeError) -> None:
        """Resets a position whose offset the leader does not have. Raises LogeionError if it has to be tried again."""
        position.out_of_range = True
        if position.batches:
            return  # fetched records are handed out first; then the offset is fetched again
        if self._policy == "none":
            position.error = error
            return
        if await self._skip_deleted_records(position, position.next_fetch):
            return
        offset = await self._offset_by_reset_policy(position.tp)
        stop_at = position.stop_at if self._policy == "earliest" else _clamp_stop_offset(position.stop_at, offset)
        reason = f"{_format_partition(position.tp)}: offset {position.next_fetch} does not exist"
        self._queue_reset(position, Position(position.tp, offset, stop_at), reason)

    async def _skip_deleted_records(self, position: Position, needed: int) -> bool:
        """Resets the position if the log begins after the offset ``needed``. Returns whether it does."""
        tp, stop_at = position.tp, position.stop_at
        offset = first = (await self._find(tp.topic, [tp.partition], EARLIEST))[tp.partition]
        if first <= needed:
            return False
        if self._policy == "latest":
            offset = await self._offset_by_reset_policy(tp)
            stop_at = _clamp_stop_offset(stop_at, offset)
        missed = offset - position.next_fetch
        reason = (
            f"{_format_partition(tp)}: retention or a trim has deleted the records before offset {first}, "
            "so the consumer misses "
            f"{format_count(missed, 'offset')} from {position.next_fetch} on"
        )
        anew = Position(tp, offset, stop_at)
        anew.topic_id, anew.progress.ahead = position.topic_id, position.progress.ahead
        self._queue_reset(position, anew, reason)
        return True

    async def _offset_by_reset_policy(self, tp: TopicPartition) -> int:
        where = EARLIEST if self._policy == "earliest" else LATEST
        return (await self._find(tp.topic, [tp.partition], where))[tp.partition]

    def _queue_reset(self, position: Position, anew: Position, reason: str) -> None:
        if not position.gone:
            log.warning("%s; reading continues at offset %d", reason, anew.next_record)
            position.moving = True
            anew.progress.mark_finished(anew.next_record)
            self.ready[position] = anew


async def fetch_epoch_end_offset(cluster: Cluster, tp: TopicPartition, epoch: int, leader: int) -> tuple[int, int]:
    """The leader's newest epoch up to this one, and the offset at which it ends; -1 if unknown. Raises KafkaError."""
    row = apis.OffsetForLeaderPartition(partition=tp.partition, current_leader_epoch=-1, leader_epoch=epoch)
    request = apis.OffsetForLeaderEpochRequest(
        replica_id=-1, topics=[apis.OffsetForLeaderTopic(topic=tp.topic, partitions=[row])]
    )
    answer = cast(apis.OffsetForLeaderEpochResponse, await cluster.call(OFFSET_FOR_LEADER_EPOCH, request, node=leader))
    partition = answer.topics[0].partitions[0]
    if partition.error_code:
        refused = for_code(partition.error_code)(f"{tp.topic}-{tp.partition}: the leader cannot compare the two logs")
        raise add_missing_permission(refused, "DESCRIBE", topic=tp.topic)
    return partition.leader_epoch, partition.end_offset


def _format_partition(tp: TopicPartition) -> str:
    return f"{tp.topic}[{tp.partition}]"


def _clamp_stop_offset(stop_at: int | None, offset: int) -> int | None:
    """``stop_at`` of a position that is reset to ``offset``: no higher, since the records up to it are gone."""
    return None if stop_at is None else min(stop_at, offset)
