"""The group's own offsets, which only show its lag. Their metadata tells a member's commit from a reset.

See docs/design/databases.md#the-groups-offsets.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from logeion.wire.errors import KafkaError

from ..blocking.background import get_background_loop
from ..blocking.consumer import Consumer
from ..consumer.group_offsets import CommittedOffset, GroupOffsets
from ..net.cluster import Cluster
from ..positions import TopicPartition
from .sql import log


def format_offset_update(group: str, tp: TopicPartition, offset: int) -> str:
    """The statement that makes the group go on at this offset."""
    quoted = group.replace("'", "''")
    return (
        f"UPDATE logeion_offsets SET next_offset = {offset} "
        f"WHERE group_id = '{quoted}' AND topic = '{tp.topic}' AND partition_id = {tp.partition}"
    )


def _tag_as_own(offset: int) -> CommittedOffset:
    """The metadata repeats the offset, because a tool may keep it in a reset."""
    return CommittedOffset(offset, f"logeion.database {offset}")


def _is_reset(found: CommittedOffset) -> bool:
    """The commit of a plain consumer has the epoch of its last record."""
    return found.leader_epoch < 0 and found != _tag_as_own(found.offset)


class ShownOffsets:
    """The offsets that one member commits to its group."""

    def __init__(self, cluster: Cluster, consumer: Consumer[Any, Any], group: str) -> None:
        self._cluster, self._consumer, self._group = cluster, consumer, group
        self._shown: dict[TopicPartition, int] = {}

    def show(self, stored: Mapping[TopicPartition, int]) -> None:
        """Commits those of the stored offsets that have changed. A refused commit is left to the next call."""
        member = self._consumer.subscriber.member
        news = {tp: offset for tp, offset in stored.items() if self._shown.get(tp) != offset}

        async def commit() -> None:
            assert member is not None
            await member.commit_offsets({tp: _tag_as_own(offset) for tp, offset in news.items()})

        if news:
            with contextlib.suppress(KafkaError):
                get_background_loop().run_and_wait(commit())
                self._shown |= news

    def take_over(self, stored: Mapping[TopicPartition, int]) -> None:
        """Shows the offsets at which the member goes on, and warns if a reset has asked for others."""
        if not stored:
            return
        found = get_background_loop().run_and_wait(
            GroupOffsets(self._cluster).fetch_offsets_with_metadata(self._group, stored)
        )
        wanted = {tp: its.offset for tp, its in found.items() if _is_reset(its) and its.offset != stored[tp]}
        if wanted:
            log.warning(
                "the reset of group %r has no effect: run_consumer goes on at the offsets in its database (%s). To "
                "replay or skip records as the reset has asked, run: %s",
                self._group,
                ", ".join(f"{stored[tp]} in {tp.topic}[{tp.partition}]" for tp in wanted),
                " ".join(f"{format_offset_update(self._group, tp, offset)};" for tp, offset in wanted.items()),
            )
        self._shown = {}
        self.show(stored)
