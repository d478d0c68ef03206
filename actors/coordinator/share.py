"""The members of one share group (KIP-932). Pure.

Each member is assigned all partitions of its topics (docs/design/queues.md#assignment-and-fetches). So a new member has
its assignment in the first answer, and no member waits for another. The locks on records are not here: they are beside
the partitions' leaders.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from logeion.wire import errors

from ..messages import ConsumerHeartbeatAnswered, DescribedMember, GroupDescribed, ShareHeartbeat, TopicPartitions
from ..settings.sections import GroupsSection
from .consumer import JOIN, LEAVE
from .records import GroupKey, GroupRecord, MemberKey, ShareMemberValue, ShareValue, convert_struct
from .step import Known, Now, Step

SHARE, ASSIGNOR = "share", "all"


class ShareGroup:
    """The group's state machine. ``known`` maps the names of all topics to (id, partition count)."""

    def __init__(self, group: str, settings: GroupsSection) -> None:
        self.group = group
        self.settings = settings
        self.group_epoch: int = 0
        """Grows when topics or subscriptions change. A member's next heartbeat raises its member epoch to this."""
        self.members: dict[str, ShareMemberValue] = {}
        self.topics: dict[str, tuple[str, int]] = {}
        """The topics in which the group may have state. A topic stays here after its last member has left."""
        self.deadline: float = math.inf
        self._expires: dict[str, float] = {}

    @property
    def state(self) -> str:
        """The group's state by Kafka's names."""
        return "Stable" if self.members else "Empty"

    def handle_heartbeat(
        self, request: ShareHeartbeat, known: Known, now: Now, step: Step
    ) -> ConsumerHeartbeatAnswered:
        """Answer a heartbeat that passed ``validate_heartbeat_request``. A ``KafkaError`` changes nothing."""
        member_id, epoch = request.member_id, request.member_epoch
        before = self._validate_member(request)
        if epoch == LEAVE:
            self._remove_member(member_id, step)
            return ConsumerHeartbeatAnswered(member_id=member_id, member_epoch=LEAVE)
        member = before or ShareMemberValue(client_id=request.client_id, client_host=request.client_host)
        if request.rack_id is not None:
            member = replace(member, rack_id=request.rack_id)
        if request.subscribed_topics is not None:
            member = replace(member, subscribed_topics=sorted(set(request.subscribed_topics)))
            changed = before is not None and before.subscribed_topics != member.subscribed_topics
            self.add_topics(member.subscribed_topics, known, step, new_epoch=changed)
        if member.member_epoch != self.group_epoch:
            member = replace(member, member_epoch=self.group_epoch, previous_epoch=epoch)
        if member != before:
            self.members[member_id] = member
            step.records.append(GroupRecord(MemberKey(self.group, member_id), member))
        self._renew_session(member_id, now)
        # A member that has missed an answer still sends its earlier epoch.
        news = epoch != member.member_epoch or request.subscribed_topics is not None
        return ConsumerHeartbeatAnswered(
            member_id=member_id,
            member_epoch=member.member_epoch,
            heartbeat_interval_ms=self.settings.share_heartbeat_interval_ms,
            assignment=self._topic_partitions(member.subscribed_topics) if news else None,
        )

    def _validate_member(self, request: ShareHeartbeat) -> ShareMemberValue | None:
        """The member that sent this heartbeat; None for a new one."""
        member, epoch = self.members.get(request.member_id), request.member_epoch
        if member is None and epoch != JOIN:
            raise errors.UnknownMemberIdError(f"{request.member_id} is not a member of {self.group}")
        if member is None and len(self.members) >= self.settings.share_max_size:
            raise errors.GroupMaxSizeReachedError(
                f"the group has {len(self.members)} members, and may not have more (groups.share_max_size)"
            )
        if member is not None and epoch not in (JOIN, LEAVE, member.member_epoch, member.previous_epoch):
            raise errors.FencedMemberEpochError(
                f"the request has member epoch {epoch}, but the member has {member.member_epoch}"
            )
        return member

    def _renew_session(self, member_id: str, now: Now) -> None:
        self._expires[member_id] = expires = now.mono + self.settings.share_session_timeout_ms / 1000
        self.deadline = min(self.deadline, expires)

    def _remove_member(self, member_id: str, step: Step) -> None:
        del self.members[member_id], self._expires[member_id]
        step.records.append(GroupRecord(MemberKey(self.group, member_id), None))

    # Topics

    def add_topics(self, names: Iterable[str], known: Known, step: Step, *, new_epoch: bool = False) -> None:
        """Make those of these topics that exist part of the group."""
        self._set_topics(self.topics | {name: known[name] for name in names if name in known}, step, new_epoch)

    def drop_topics(self, names: Collection[str], step: Step) -> None:
        """Forget topics in which the group has no state any more."""
        self._set_topics({name: topic for name, topic in self.topics.items() if name not in names}, step)

    def on_topics_changed(self, known: Known, now: Now, step: Step) -> None:
        """Follow the topics that were created, deleted or given more partitions."""
        names = {name for member in self.members.values() for name in member.subscribed_topics}
        names.update(name for name, (topic_id, _) in self.topics.items() if known.get(name, ("", 0))[0] == topic_id)
        self._set_topics({name: known[name] for name in sorted(names) if name in known}, step)

    def _set_topics(self, topics: dict[str, tuple[str, int]], step: Step, new_epoch: bool = False) -> None:
        if new_epoch or topics != self.topics or not self.group_epoch:
            self.topics = topics
            self.group_epoch += 1
            step.records.append(GroupRecord(GroupKey(self.group), ShareValue(self.group_epoch, topics)))

    def _topic_partitions(self, names: Iterable[str]) -> list[TopicPartitions]:
        return [
            TopicPartitions(topic_id=topic[0], partitions=list(range(topic[1])), name=name)
            for name in names
            if (topic := self.topics.get(name)) is not None
        ]

    # Timers, log

    def on_timer(self, now: Now, step: Step) -> None:
        """Remove the members whose session has lapsed."""
        for member_id in [member_id for member_id, expires in self._expires.items() if expires <= now.mono]:
            self._remove_member(member_id, step)
        self.deadline = min(self._expires.values(), default=math.inf)

    def on_loaded(self, now: Now) -> None:
        """Start the clocks after the log is read: each member has a whole session."""
        for member_id in self.members:
            self._renew_session(member_id, now)

    def describe(self) -> GroupDescribed:
        """The group's description for administrators."""
        return GroupDescribed(
            group=self.group,
            group_type=SHARE,
            state=self.state,
            protocol_type=SHARE,
            assignor=ASSIGNOR,
            group_epoch=self.group_epoch,
            assignment_epoch=self.group_epoch,
            topics=self._topic_partitions(sorted(self.topics)),
            members=[
                convert_struct(member, DescribedMember, member_id=member_id, instance_id=None)
                for member_id, member in self.members.items()
            ],
        )


def validate_heartbeat_request(request: ShareHeartbeat) -> None:
    """Raises ``InvalidRequestError`` for a heartbeat that no group could accept."""
    if not request.member_id:
        raise errors.InvalidRequestError("a member must give its own id")
    if request.rack_id == "":
        raise errors.InvalidRequestError("the rack id is empty; leave it out instead")
    if request.member_epoch < LEAVE:
        raise errors.InvalidRequestError(f"member epoch {request.member_epoch} is not valid")
    if request.member_epoch == JOIN and not request.subscribed_topics:
        raise errors.InvalidRequestError("a joining member must list its topics")
