"""A group's offsets and members by partition, for the partitions that exist. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from logeion.console.progress import Member

from ...messages import Assignee, GroupPositions
from ...metadata.image import Key, MetadataImage


def committed_offsets_by_partition(group: GroupPositions, image: MetadataImage) -> dict[Key, int]:
    """The committed offsets."""
    return {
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
                owners |= {(topic.topic_id, n): assignee.member for n in partitions if n in topic.partitions}
    return owners
