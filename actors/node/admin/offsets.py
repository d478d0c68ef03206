"""Moves the start of a topic, or the committed offsets of a group. Both can first show what they would do."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from logeion.client.admin.admin import Admin
from logeion.client.admin.places import Place, Placed, resolve_target_offsets
from logeion.client.admin.resets import reset_offsets
from logeion.client.admin.trims import PREDICT_S, check_trimmable, delete_oldest_records, predict_trim_effects
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.console.routes import Call, HttpError
from logeion.wire.errors import UnknownMemberIdError

from ...runtime.cluster.permissions import DELETE, GROUP, READ, TOPIC
from ..monitor.routes.queries import LAST, Number
from .kafka import Body, Destroying, Kafka, Name, Partition

Partitions = Annotated[str, Meta(pattern=r"\A[^:]{1,1000}(:[0-9]{1,9})?\Z")]


class Trim(Destroying, frozen=True, kw_only=True):
    """Deletes the records before a place, in one partition or in all.

    ``cuts`` has the offsets of a preview, by partition. Nothing beyond them is deleted.
    """

    to: Literal["offset", "time", "latest"]
    partition: Partition | None = None
    offset: Number | None = None
    time_ms: Number | None = None
    cuts: dict[Partition, Number] | None = None
    dry_run: bool = False


class Reset(Body, frozen=True, kw_only=True):
    """Moves a group in ``topics``, each TOPIC or TOPIC:PARTITION; without any, in all its partitions."""

    name: Name
    to: Literal["earliest", "latest", "offset", "time", "shift"]
    topics: Annotated[list[Partitions], Meta(max_length=1_000)] = []
    offset: Number | None = None
    time_ms: Number | None = None
    shift: Annotated[int, Meta(ge=-LAST, le=LAST)] | None = None
    committed: bool = False
    dry_run: bool = False


def _parse_position(to: str, offset: int | None, time_ms: int | None, shift: int | None = None) -> Place:
    """The place that ``to`` names. A missing number must never mean the end of the log."""
    for word, field, number in (("offset", "offset", offset), ("time", "time_ms", time_ms), ("shift", "shift", shift)):
        if (to == word) != (number is not None):
            raise HttpError(400, f'`{field}` and "to": "{word}" belong together: send both or neither')
    return Place(to == "earliest", offset, time_ms, shift)


async def resolve_topic_partitions(cluster: Cluster, topic: str, partition: int | None) -> list[TopicPartition]:
    """This partition of the topic, or all of them. Raises ``HttpError`` and ``KafkaError``."""
    count = len((await cluster.topic(topic)).partitions)
    if partition is not None and partition >= count:
        raise HttpError(404, f"topic {topic} has the partitions 0 to {count - 1}")
    return [TopicPartition(topic, number) for number in (range(count) if partition is None else [partition])]


async def trim_topic(kafka: Kafka, call: Call) -> object:
    """``/api/topic/trim``."""
    asked = call.parse_body(Trim)
    place = _parse_position(asked.to, asked.offset, asked.time_ms)
    if place.time_ms is not None and place.time_ms > kafka.monitor.peers.system.unskewed_now_ms():
        raise HttpError(400, '`time_ms` is in the future; "to": "latest" deletes all records')
    if not asked.dry_run:
        asked.check_confirmed("this deletes records")
        kafka.users.require_permission(call, DELETE, TOPIC, asked.name)

    async def resolve_trim_offsets(cluster: Cluster) -> dict[TopicPartition, Placed]:
        partitions = await resolve_topic_partitions(cluster, asked.name, asked.partition)
        await check_trimmable(cluster, asked.name)
        return await resolve_target_offsets(cluster, partitions, place)

    found = await kafka.run_query(call, resolve_trim_offsets)
    for where, placed in found.items():
        # A digit too many must not empty a partition.
        if place.offset is not None and place.offset > placed.end:
            raise HttpError(400, f"partition {where.partition} ends at offset {placed.end}, before {place.offset}")
        if asked.cuts is not None:
            shown = max(asked.cuts.get(where.partition, 0), placed.start)
            found[where] = placed._replace(offset=min(placed.offset, shown))
    cuts = {where: placed.offset for where, placed in found.items() if placed.offset > placed.start}
    effects = await kafka.run_query(call, lambda cluster: predict_trim_effects(cluster, found, PREDICT_S))

    async def trim_partitions(cluster: Cluster) -> None:
        async def trim_partition(where: TopicPartition) -> None:
            await delete_oldest_records(cluster, where, cuts[where])

        await for_each_concurrently(cuts, trim_partition)

    if cuts and not asked.dry_run:
        count = sum(placed.offset - placed.start for placed in found.values())
        text = f"deleted the oldest {count} offsets of topic {asked.name!r}"
        await kafka.run_audited_change(
            call, trim_partitions, "topic_trimmed", text, in_parts=len(cuts) > 1, topic=asked.name
        )
    rows = [
        {"partition": where.partition, "start": placed.start, "new": placed.offset, "end": placed.end}
        for where, placed in found.items()
    ]
    return {"done": not asked.dry_run, "rows": rows, **effects.to_json_fields()}


async def reset_group_offsets(kafka: Kafka, call: Call) -> object:
    """``/api/group/reset``."""
    asked = call.parse_body(Reset)
    place = _parse_position(asked.to, asked.offset, asked.time_ms, asked.shift)

    async def plan_offset_reset(cluster: Cluster) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        old, wanted = await Admin(cluster).group_offsets(asked.name), set[TopicPartition]()
        for topic, _, number in (name.partition(":") for name in asked.topics):
            wanted.update(await resolve_topic_partitions(cluster, topic, int(number) if number else None))
        found = await resolve_target_offsets(cluster, wanted or old, place, old, committed=asked.committed)
        return old, {where: placed.offset for where, placed in found.items()}

    old, new = await kafka.run_query(call, plan_offset_reset)

    async def commit_offsets(cluster: Cluster) -> None:
        try:
            await reset_offsets(cluster, asked.name, new)
        except UnknownMemberIdError as error:
            raise HttpError(409, f"group {asked.name} has members", "stop the group's consumers first") from error

    if not asked.dry_run:
        # A Gateway would move the group in the allowed topics, and refuse the others.
        kafka.users.require_permission(call, READ, GROUP, asked.name)
        for topic in {where.topic for where in new}:
            kafka.users.require_permission(call, READ, TOPIC, topic)
        if not new:
            raise HttpError(404, f"group {asked.name} has no committed offsets", "name its topics")
        text = f"reset the offsets of group {asked.name!r}"
        await kafka.run_audited_change(
            call, commit_offsets, "group_reset", text, in_parts=len(new) > 1, group=asked.name
        )
    rows = [{**where._asdict(), "committed": old.get(where), "new": offset} for where, offset in new.items()]
    return {"done": not asked.dry_run, "rows": rows}
