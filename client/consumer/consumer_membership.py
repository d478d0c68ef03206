"""The state of one group member under KIP-848, where the coordinator assigns the partitions. Pure.

Heartbeats are the only requests. The coordinator answers with a target assignment. The member releases partitions that
are not in the target, and reports that in its next heartbeat. Only then do other members get these partitions. In the
same way this member gets a partition only after its old owner has released it. Member epoch 0 joins, -1 leaves, and -2
leaves as a static member, which may come back.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping

from logeion.wire import apis, errors

from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .classic_membership import Change

JOIN, LEAVE, LEAVE_STATIC = 0, -1, -2
# The broker does not tell its session timeout. Within Kafka's default bounds, it has room for this many heartbeats.
SESSION_HEARTBEATS = 3
SESSION_MIN_S = 6.0


class ConsumerMembership:
    """A member's state. ``owned`` are the partitions that it may read now.

    The client chooses ``member_id`` itself (a random UUID).
    """

    def __init__(
        self,
        group: str,
        topics: Collection[str],
        *,
        member_id: str,
        instance_id: str | None = None,
        rebalance_timeout_ms: int = 300_000,
        assignor: str | None = None,
    ) -> None:
        self.group = group
        self.topics: tuple[str, ...] = tuple(sorted(set(topics)))
        self.member_id: str = member_id
        self.instance_id = instance_id
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.assignor = assignor
        self.generation: int = JOIN
        self.heartbeat_s: float = 0.0
        self.owned: list[TopicPartition] = []
        self._ids: dict[str, str] = {}
        self._target: dict[str, frozenset[int]] | None = None
        # The owned partitions as last reported to the coordinator; None: report them again.
        self._reported: frozenset[TopicPartition] | None = None
        self._unreleased: set[TopicPartition] = set()  # the coordinator waits for their release
        self._release_due = math.inf
        self._resubscribed = False  # the topics have changed since the join
        self._announced = False  # a heartbeat to join was sent, so the coordinator may know this member

    @property
    def has_joined(self) -> bool:
        """Whether this member has joined, and so may commit."""
        return self.generation > JOIN

    @property
    def session_s(self) -> float:
        """How long the member relies on its session after a heartbeat."""
        return max(SESSION_HEARTBEATS * self.heartbeat_s, SESSION_MIN_S)

    def subscribe(self, topics: Iterable[str]) -> None:
        """Makes the next heartbeat ask for these topics."""
        self.topics, self._resubscribed, self._reported = tuple(sorted(set(topics))), True, None

    def build_heartbeat_request(self) -> apis.ConsumerGroupHeartbeatRequest:
        """The next heartbeat: complete when the member joins, later only with what has changed."""
        request = apis.ConsumerGroupHeartbeatRequest(
            group_id=self.group, member_id=self.member_id, member_epoch=self.generation
        )
        if self.generation == JOIN:
            request.instance_id = self.instance_id
            request.rebalance_timeout_ms = self.rebalance_timeout_ms
            request.subscribed_topic_names = list(self.topics)
            request.server_assignor = self.assignor
            request.topic_partitions = []
            self._reported, self._resubscribed, self._announced = frozenset(), False, True
        elif self._reported != frozenset(self.owned):
            request.instance_id = self.instance_id
            request.topic_partitions = self._owned_by_topic_id()
            request.subscribed_topic_names = list(self.topics) if self._resubscribed else None
            self._reported = frozenset(self.owned)
        return request

    def on_heartbeat_lost(self) -> None:
        """Notes that the last heartbeat may not have arrived: the next one reports the owned partitions again."""
        self._reported = None

    def build_leave_request(self, *, for_good: bool = False) -> apis.ConsumerGroupHeartbeatRequest | None:
        """The heartbeat that leaves the group; None for a member that never asked to join."""
        if not self._announced:
            return None
        return apis.ConsumerGroupHeartbeatRequest(
            group_id=self.group,
            member_id=self.member_id,
            instance_id=self.instance_id,
            member_epoch=LEAVE if self.instance_id is None or for_good else LEAVE_STATIC,
        )

    def on_heartbeat_response(self, answer: apis.ConsumerGroupHeartbeatResponse) -> None:
        """Takes in the answer to a heartbeat. Raises KafkaError (see ``on_coordinator_error``)."""
        if answer.error_code:
            kind = errors.for_code(answer.error_code)
            refused = kind(answer.error_message or f"heartbeat in group {self.group!r}")
            raise add_missing_permission(refused, "READ", topic=self.topics, group=self.group)
        self.member_id = answer.member_id or self.member_id
        self.generation = answer.member_epoch
        self.heartbeat_s = answer.heartbeat_interval_ms / 1000
        if answer.assignment is not None:
            target = {topic.topic_id: frozenset(topic.partitions) for topic in answer.assignment.topic_partitions}
            owned = {(self._ids.get(tp.topic), tp.partition) for tp in self.owned}
            gone = {(key, n) for key, had in (self._target or {}).items() for n in had.difference(target.get(key, ()))}
            if gone - owned:  # they came and went during a callback, and the coordinator waits for their release
                self._reported = None
            self._target = target

    def release_due(self, sent_at: float) -> float:
        """From when on the coordinator may remove this member for a late release. Call it after each answer."""
        target, known = self._target or {}, {*self.owned, *(self._reported or ())}
        unreleased = {tp for tp in known if tp.partition not in target.get(self._ids[tp.topic], ())}
        if not unreleased & self._unreleased:
            self._release_due = sent_at + self.rebalance_timeout_ms / 1000 if unreleased else math.inf
        self._unreleased = unreleased
        return self._release_due

    def has_unknown_topic_ids(self, names: Mapping[str, str]) -> bool:
        """Whether the target assignment has a topic id that is not in ``names`` (topic id -> name)."""
        return any(topic_id not in names for topic_id in self._target or ())

    def pending_assignment_change(self, names: Mapping[str, str]) -> Change:
        """The change from the owned partitions to the target, without topics whose ids are not in ``names``."""
        if self._target is None:
            return Change([], [], False)
        wanted = []
        for topic_id, partitions in self._target.items():
            name = names.get(topic_id)
            if name is not None:
                self._ids[name] = topic_id
                wanted += [TopicPartition(name, partition) for partition in sorted(partitions)]
        kept, target = set(self.owned), set(wanted)
        return Change([tp for tp in self.owned if tp not in target], [tp for tp in wanted if tp not in kept], False)

    def on_partitions_assigned(self, partitions: Collection[TopicPartition]) -> None:
        """Notes that this member now reads these partitions."""
        self.owned = sorted({*self.owned, *partitions})

    def on_partitions_released(self, partitions: Collection[TopicPartition]) -> None:
        """Notes that these partitions were released."""
        self.owned = [tp for tp in self.owned if tp not in partitions]

    def reset_membership(self) -> None:
        """Drops the state of this membership, so that the next heartbeat joins."""
        self.generation, self._announced = JOIN, False
        self.owned = []
        self._target = self._reported = None

    def on_coordinator_error(self, error: errors.KafkaError) -> str:
        """What to do after an error of the coordinator; see ``ClassicMembership.on_coordinator_error``.

        "lost" (other members have the partitions: join again), "behind" (get the new epoch by a heartbeat, then repeat
        the request), "elsewhere", "again" or "fatal".
        """
        if isinstance(error, errors.FencedMemberEpochError | errors.UnknownMemberIdError):
            self.reset_membership()
            return "lost"
        if isinstance(error, errors.StaleMemberEpochError):
            return "behind"
        if error.name in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE"):
            return "elsewhere"
        return "again" if error.retriable else "fatal"

    def _owned_by_topic_id(self) -> list[apis.ConsumerGroupHeartbeatTopicPartitions]:
        by_id: dict[str, list[int]] = {}
        for tp in self.owned:
            by_id.setdefault(self._ids[tp.topic], []).append(tp.partition)
        return [
            apis.ConsumerGroupHeartbeatTopicPartitions(topic_id=topic_id, partitions=partitions)
            for topic_id, partitions in by_id.items()
        ]
