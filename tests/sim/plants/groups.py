"""The patches of ``planted`` for groups; two more are in ``cluster``."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors.coordinator import migration
from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.coordinator.consumer import ConsumerGroup
from logeion.actors.coordinator.group_service import GroupService
from logeion.actors.coordinator.offsets import Offsets
from logeion.actors.coordinator.step import Step
from logeion.actors.rules.consumer_protocol import Assignment, Subscription
from logeion.actors.storage.tail import Tail


def commit_after_fencing(patch: pytest.MonkeyPatch) -> None:
    """A member's commit is taken whatever member epoch it is of (KIP-848)."""
    patch.setattr(ConsumerGroup, "validate_offset_commit", lambda self, *_: 0)


def index_to_watermark(patch: pytest.MonkeyPatch) -> None:
    """A new leader's index answers from what is below the watermark, which the former one's acks were above of."""

    async def complete(self: Tail, timeout_s: float) -> None:
        await self.catch_up()

    patch.setattr(Tail, "read_all_committed", complete)


def loads_to_watermark(patch: pytest.MonkeyPatch) -> None:
    """A Coordinator does not wait until all that its predecessor had written is committed."""

    async def reach(self: Tail, end: int, timeout_s: float) -> None:
        await self.catch_up()

    patch.setattr(Tail, "read_until_offset", reach)


def given_early(patch: pytest.MonkeyPatch) -> None:
    """A member is given its target at once, though another one has not let go."""

    def reconcile(self: ConsumerGroup, member: Any, reported: object, now: object) -> None:
        member.owned = set(self.targets.get(member.member_id, set()))
        member.previous_epoch, member.epoch = member.epoch, self.assignment_epoch

    patch.setattr(ConsumerGroup, "_reconcile_assignment", reconcile)


def generation_kept_back(patch: pytest.MonkeyPatch) -> None:
    """A generation is logged only with its assignments, though its number was given out before."""
    honest = ClassicGroup._write_group_record

    def save(self: ClassicGroup, now: Any, step: Any) -> None:
        if self.state.value != "CompletingRebalance":
            honest(self, now, step)

    patch.setattr(ClassicGroup, "_write_group_record", save)


def answers_first(patch: pytest.MonkeyPatch) -> None:
    """A Coordinator answers before what it has decided is committed."""
    honest = GroupService.append_records_and_reply

    def follow(self: GroupService, step: Step) -> None:
        replies, step.replies = step.replies, []
        for token, reply in replies:
            self._send_reply(token, reply)
        honest(self, step)

    patch.setattr(GroupService, "append_records_and_reply", follow)


def commit_not_logged(patch: pytest.MonkeyPatch) -> None:
    """A commit is acknowledged without a record."""
    patch.setattr(Offsets, "commit", lambda self, offsets, now, pending: ([], [0 for _ in offsets]))


def assignments_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A group that changes its protocol forgets what its classic members hold."""
    patch.setattr(migration, "decode_assignment", lambda data: Assignment([]))
    patch.setattr(migration, "decode_subscription", lambda data: Subscription(0, ["t"]))
