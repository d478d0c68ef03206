"""A process as a member of its processor's group. All of it runs on the client's loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from logeion.client.consumer.consumer import Consumer
from logeion.client.consumer.joining import create_member
from logeion.client.consumer.member import Member
from logeion.client.net.cluster import Cluster
from logeion.client.positions import Position, TopicPartition
from logeion.client.producer.transaction_offsets import GroupIdentity
from logeion.wire.errors import IllegalGenerationError, LogeionError

from ..processor import Processor

HEARTBEAT_MS = 500


class Group:
    """The group hands out the partitions of one input only: sticky assignors split those of two topics.

    A *claim* is the member's Position in such a partition. It is never read from. It is ``gone`` from the moment in
    which the member gives the partition up or loses it, and a new assignment makes a new one.
    """

    def __init__(
        self,
        cluster: Cluster,
        processor: Processor,
        instance_id: str,
        session_timeout_ms: int,
        fail: Callable[[LogeionError], None],
    ) -> None:
        """Joins the group, in the background. ``fail`` gets the error that ends the membership."""
        self._assigned = False
        self._outdated: GroupIdentity | None = None
        self._claims = Consumer(cluster)
        settings = {
            "group_instance_id": instance_id,
            "partition_assignment_strategy": ("cooperative-sticky",),
            "session_timeout_ms": session_timeout_ms,
            "heartbeat_interval_ms": min(HEARTBEAT_MS, session_timeout_ms // 3),
            "enable_auto_commit": False,
            "auto_offset_reset": "earliest",
        }
        callbacks = self._on_assigned, None, None
        self.member: Member = create_member(
            cluster, self._claims, processor.name, [processor.first_input], settings, callbacks, is_fenced=True
        )
        self.member.start()
        self._watching = asyncio.create_task(self._watch_for_errors(fail))

    def _on_assigned(self, partitions: list[TopicPartition]) -> None:
        for tp in partitions:
            self._claims.pause(tp, True)
        self._assigned = True

    async def _watch_for_errors(self, fail: Callable[[LogeionError], None]) -> None:
        try:
            await self._claims.getmany()
        except LogeionError as error:
            fail(error)

    async def current_assignment(self) -> tuple[dict[int, Position], bool]:
        """(the claims by task, whether the member has had an assignment yet).

        Call it only while all is committed: tasks are given up during the call.
        """
        with self.member.while_polling():
            await self.member.wait_until_readable()
        if self.identity_for_commit(()) == self._outdated:
            return {}, False
        return {position.tp.partition: position for position in self._claims.positions}, self._assigned

    def identity_for_commit(self, claims: Iterable[Position]) -> GroupIdentity:
        """Who commits the work of these claims. Raises IllegalGenerationError if one of them is gone.

        The coordinator cannot tell that, once the member has joined again.
        """
        if lost := [claim.tp.partition for claim in claims if claim.gone]:
            raise IllegalGenerationError(f"group {self.member.group!r} has taken the tasks {lost} from this process")
        return GroupIdentity(self.member.group, *self.member.membership_identity[:3])

    def mark_identity_stale(self, identity: GroupIdentity) -> None:
        """Notes that the coordinator has refused this identity. Work is in vain until a heartbeat has found out why."""
        self._outdated = identity

    async def close(self) -> None:
        """Ends the membership."""
        self._watching.cancel()
        try:
            await self.member.close()
        finally:
            await self._claims.close()
