"""The state of one member of a classic group: its next request to the coordinator, and what an answer means. Pure.

The phases are "out" (join next) -> "syncing" -> "stable", and back to "out" when the group rebalances. Under an eager
protocol the member releases all partitions before it joins again. Under a cooperative one (KIP-429) it keeps them.
After the sync it releases only the partitions that have moved, and then joins once more.

An incremental member does the same under the eager protocol "range", as long as it can rely on the group's leader.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from logeion.wire import apis, errors

from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .assignors import (
    ALL_INCREMENTAL,
    ASSIGNORS,
    WITHHELD,
    Subscription,
    decode_assignment,
    decode_assignment_user_data,
    decode_subscription,
    encode_assignments,
    encode_subscription,
)


class Change(NamedTuple):
    """The changes by a new assignment. ``again``: the member must join once more after releasing ``revoked``."""

    revoked: list[TopicPartition]
    added: list[TopicPartition]
    again: bool


class ClassicMembership:
    """A member's state. ``owned`` are the partitions that it may read now."""

    def __init__(
        self,
        group: str,
        topics: Collection[str],
        *,
        assignors: Sequence[str] = ("range", "cooperative-sticky"),
        instance_id: str | None = None,
        session_timeout_ms: int = 45_000,
        rebalance_timeout_ms: int = 300_000,
        is_incremental: bool = False,
    ) -> None:
        """Raises ConfigError."""
        unknown = [name for name in assignors if name not in ASSIGNORS]
        if unknown or not assignors:
            raise errors.ConfigError(
                f"partition_assignment_strategy={list(assignors)}: must be from {', '.join(ASSIGNORS)}"
            )
        self.group = group
        self.topics: tuple[str, ...] = tuple(sorted(set(topics)))
        self.assignors: tuple[str, ...] = tuple(assignors)
        self.instance_id = instance_id
        self.session_timeout_ms = session_timeout_ms
        self.rebalance_timeout_ms = rebalance_timeout_ms
        # Cooperative only if every strategy is, as in Java: a group that changes its strategy lists both kinds.
        self.cooperative: bool = all(name == "cooperative-sticky" for name in assignors)
        self._is_incremental = is_incremental
        self._leaders_note = b""  # the user data of the last assignment
        self._is_assigned_by_broker = False  # the group has moved to KIP-848
        self.phase: str = "out"
        self.member_id: str = ""
        self.generation: int = -1
        self.protocol: str = ""
        self.leader: bool = False
        self.owned: list[TopicPartition] = []
        self.resubscribed: bool = False  # the topics have changed since the last join

    @property
    def has_joined(self) -> bool:
        """Whether this is a member of the current generation, which may commit."""
        return self.phase == "stable"

    @property
    def session_s(self) -> float:
        """How long the coordinator keeps the member after a heartbeat."""
        return self.session_timeout_ms / 1000

    def subscribe(self, topics: Iterable[str]) -> None:
        """Makes the next join ask for these topics."""
        self.topics, self.resubscribed = tuple(sorted(set(topics))), True

    def partitions_to_revoke(self) -> list[TopicPartition]:
        """The partitions to release before joining again."""
        # The next leader is this member, or most likely one of those that are all incremental.
        keeps = self.cooperative or (self._is_incremental and (self.leader or self._leaders_note == ALL_INCREMENTAL))
        return [] if keeps else list(self.owned)

    @property
    def may_need_second_round(self) -> bool:
        """Whether the last assignment may have left out partitions that their owners must release first."""
        if self._is_incremental and self.protocol == "range":
            return self._leaders_note in (ALL_INCREMENTAL, WITHHELD)
        return self.cooperative or self._is_incremental

    @property
    def has_leader_ignored_owners(self) -> bool:
        """Whether other members may read already what the last assignment has taken from this one."""
        return self._is_incremental and not self.may_need_second_round and not self._is_assigned_by_broker

    def on_partitions_released(self, partitions: Collection[TopicPartition]) -> None:
        """Notes that these partitions were released."""
        self.owned = [tp for tp in self.owned if tp not in partitions]

    def request_rejoin(self) -> None:
        """Makes the member join again next, with its member id."""
        self.phase = "out"

    def reset_membership(self) -> None:
        """Makes the member join next as a new one."""
        self.phase = "out"
        self.member_id = ""
        self.generation = -1
        self.owned = []

    def build_join_request(self, reason: str = "") -> apis.JoinGroupRequest:
        """The request to join, or to join again."""
        self.phase, self.resubscribed = "out", False
        own = Subscription(self.topics, tuple(self.owned), self.generation)
        # The user data of other protocols has a meaning to other clients.
        data = {name: own._replace(is_incremental=self._is_incremental and name == "range") for name in self.assignors}
        return apis.JoinGroupRequest(
            group_id=self.group,
            session_timeout_ms=self.session_timeout_ms,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type="consumer",
            protocols=[
                apis.JoinGroupRequestProtocol(name=name, metadata=encode_subscription(data[name]))
                for name in self.assignors
            ],
            reason=reason or None,
        )

    def on_join_response(self, answer: apis.JoinGroupResponse) -> bool:
        """Returns True to sync next, or False to join again. Raises KafkaError (see ``on_coordinator_error``)."""
        if answer.error_code:
            if errors.for_code(answer.error_code) is errors.MemberIdRequiredError:
                self.member_id = answer.member_id
                return False
            refused = errors.for_code(answer.error_code)(f"joining group {self.group!r}")
            raise add_missing_permission(refused, "READ", group=self.group)
        self.member_id = answer.member_id
        self.generation = answer.generation_id
        self.protocol = answer.protocol_name or ""
        self.leader = answer.leader == answer.member_id
        self._is_assigned_by_broker = not answer.leader
        self.phase = "syncing"
        return True

    def topics_to_assign(self, answer: apis.JoinGroupResponse) -> set[str]:
        """The topics whose partition counts ``build_sync_request`` needs: all members' for the leader, else none."""
        if not self.leader:
            return set()
        return {topic for member in self._decode_subscriptions(answer).values() for topic in member.topics}

    def build_sync_request(self, answer: apis.JoinGroupResponse, counts: Mapping[str, int]) -> apis.SyncGroupRequest:
        """The request for this member's assignment. The group's leader sends everyone's in it. Raises WireError."""
        given = []
        if self.leader and not answer.skip_assignment:
            shares = encode_assignments(self.protocol, self._decode_subscriptions(answer), counts)
            given = [apis.SyncGroupRequestAssignment(member_id=name, assignment=data) for name, data in shares.items()]
        return apis.SyncGroupRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type="consumer",
            protocol_name=self.protocol,
            assignments=given,
        )

    def _decode_subscriptions(self, answer: apis.JoinGroupResponse) -> dict[str, Subscription]:
        return {
            member.member_id: decode_subscription(bytes(member.metadata), member.group_instance_id)
            for member in answer.members
        }

    def on_sync_response(self, answer: apis.SyncGroupResponse) -> Change:
        """Takes in the new assignment and returns what it changes. Raises KafkaError, WireError."""
        if answer.error_code:
            refused = errors.for_code(answer.error_code)(f"the assignment in group {self.group!r}")
            raise add_missing_permission(refused, "READ", group=self.group)
        now = decode_assignment(bytes(answer.assignment))
        self._leaders_note = decode_assignment_user_data(bytes(answer.assignment)) if self._is_incremental else b""
        before = set(self.owned)
        revoked = [tp for tp in self.owned if tp not in set(now)]
        added = [tp for tp in now if tp not in before]
        self.owned = now
        self.phase = "stable"
        return Change(revoked, added, bool(revoked) and (self.cooperative or self._is_incremental))

    def build_heartbeat_request(self) -> apis.HeartbeatRequest:
        """The heartbeat for each interval while stable. Pass an error in its response to ``on_coordinator_error``."""
        return apis.HeartbeatRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )

    def build_leave_request(self, *, for_good: bool = False, reason: str = "") -> apis.LeaveGroupRequest | None:
        """The request to leave; None for a member that never joined, and for a static one that may come back."""
        if (self.instance_id is not None and not for_good) or not self.member_id:
            return None
        return apis.LeaveGroupRequest(
            group_id=self.group,
            member_id=self.member_id,
            members=[
                apis.MemberIdentity(
                    member_id=self.member_id,
                    group_instance_id=self.instance_id,
                    reason=reason or "the consumer was closed",
                )
            ],
        )

    def on_coordinator_error(self, error: errors.KafkaError) -> str:
        """What to do after an error of the coordinator.

        "rejoin", "lost" (other members have the partitions: join again), "elsewhere" (look up the coordinator and
        repeat the request), "again" (repeat the request) or "fatal".
        """
        if isinstance(error, errors.RebalanceInProgressError):
            self.phase = "out"
            return "rejoin"
        if isinstance(error, errors.UnknownMemberIdError | errors.IllegalGenerationError):
            self.phase = "out"
            self.generation = -1
            self.owned = []
            if isinstance(error, errors.UnknownMemberIdError):
                self.member_id = ""
            return "lost"
        if error.name in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE"):
            return "elsewhere"
        return "again" if error.retriable else "fatal"
