"""A group's offsets and members by partition, for the partitions that exist. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from logeion.progress.facts import Bounds, Member

from ...messages import Assignee, GroupPositions, LogEnds, QueueEntry
from ...metadata.image import Key, MetadataImage


def committed_offsets_by_partition(group: GroupPositions, image: MetadataImage) -> dict[Key, int]:
    """The committed offsets, and offset 0 in the partitions that a topic has gained since the group began it."""
    gained = {
        (topic_id, partition): 0
        for topic_id, first in group.first_partitions.items()
        if topic_id in image.topics
        for partition in range(first, len(image.topics[topic_id].partitions))
    }
    return gained | {
        (topic_id, partition): offset
        for topic_id, positions in group.topics.items()
        if topic_id in image.topics
        for partition, offset in positions
        if offset >= 0
    }


def members_by_partition(assignees: Iterable[Assignee], image: MetadataImage) -> dict[Key, Member]:
    """The member of each assigned partition."""
    owners: dict[Key, Member] = {}
    for assignee in assignees:
        for name, partitions in assignee.topics.items():
            if topic := image.topic(name) if assignee.by_name else image.topic_by_id(name):
                numbers = topic.partitions if assignee.is_worker else partitions
                owners |= {(topic.topic_id, n): assignee.member for n in numbers if n in topic.partitions}
    return owners


def queue_position(entry: QueueEntry, log: LogEnds | None) -> tuple[Bounds | None, int | None]:
    """A queue's partition as a group's: the log, and an offset whose lag is the jobs that wait or are locked.

    Postponed jobs that have just fallen due are left out: more workers would not finish them.
    """
    if log is None or min(entry.end, entry.waiting, entry.deleted) < 0:
        return None, None
    trailing = min(log.trailing, entry.waiting) if log.end == entry.end else 0
    done = entry.end - max(0, entry.waiting + entry.locked - entry.resumed)
    return replace(log.bounds, start=min(log.start, done), end=entry.end, trailing=trailing), done
