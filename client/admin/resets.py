"""Resets a group's offsets for the command and the console, unless a consumer would overwrite them."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from logeion.wire.errors import NonEmptyGroupError

from .. import clock
from ..consumer.group_offsets import GroupOffsets
from ..net.cluster import Cluster
from ..positions import TopicPartition

# A consumer counts as stopped after this time without a commit. Clients commit every five seconds by default.
QUIET_S = 7.0
# Brokers count whole milliseconds.
_MARGIN_S = 0.1
_PAUSE_S = 0.25


async def reset_offsets(
    cluster: Cluster, group: str, offsets: Mapping[TopicPartition, int], on_wait: Callable[[], object] = lambda: None
) -> None:
    """Commits the offsets once no consumer without membership commits in their partitions. Kafka cannot tell that.

    Raises NonEmptyGroupError if such a consumer goes on, and UnknownMemberIdError if the group has members.
    """
    calls, give_up_at = GroupOffsets(cluster), None
    while True:
        asked_at = clock.now()
        try:
            await calls.commit(group, offsets, quiet_ms=round(QUIET_S * 1000))
        except NonEmptyGroupError:
            if give_up_at is None:
                give_up_at = clock.now() + QUIET_S + _MARGIN_S
                on_wait()
            elif asked_at >= give_up_at:
                raise NonEmptyGroupError(
                    f"a consumer that assigns its own partitions keeps committing for group {group!r}, and would "
                    "overwrite the reset; stop it, and reset again"
                ) from None
        else:
            return
        await clock.sleep(_PAUSE_S)
