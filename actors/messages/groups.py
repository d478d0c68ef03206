"""Messages about consumer groups, between Gateways, Coordinators, group indexes, their partition and Node.

One class serves all versions of an API; ``code`` 0 is success. Times are milliseconds. Member metadata and assignments
are opaque bytes of the clients' embedded protocol.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from .base import Message

# The cause that a Coordinator gives when it stops because its group is idle.
IDLE = "idle"

# The setting in a Coordinator's spec that makes it remove expired offsets and then stop.
UPKEEP = "upkeep"

# The setting in a Coordinator's spec that says: the node runs many, so end soon if the group is idle.
CROWDED = "crowded"

# The setting in the spec of a Coordinator or group index that says: the cluster writes Kafka's record format.
KAFKA_FORMAT = "kafka-format"

# The most characters that an event keeps of a client's id or reason. Java's client cuts its reasons there, too.
TEXT_MAX = 255

Cause = Literal[
    "joined", "left", "expired", "late", "resubscribed", "rejoined", "abandoned", "topics", "fenced", "refused"
]

# Gateway and Coordinator


class GroupProtocol(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One assignor a member supports, with its subscription, in the member's order of preference."""

    name: str
    metadata: bytes


class JoinGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: a client joins the next generation; the answer waits until that generation is complete.

    ``require_member_id``: an unknown member is first given its id, and must join again with it (KIP-394).
    """

    group: str
    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    protocol_type: str
    protocols: list[GroupProtocol]
    session_timeout_ms: int
    rebalance_timeout_ms: int
    require_member_id: bool
    can_skip_assignment: bool = False
    reason: str = ""


class JoinedMember(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One member, as the Coordinator shows it to the group's leader."""

    member_id: str
    instance_id: str | None
    metadata: bytes


class GroupJoined(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: the new generation, and for the group's leader also its members."""

    code: int = 0
    generation: int = -1
    protocol_type: str | None = None
    protocol: str | None = None
    leader: str = ""
    member_id: str = ""
    skip_assignment: bool = False
    members: list[JoinedMember] = []


class SyncGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: a member asks for its assignment; the group's leader brings those of all members."""

    group: str
    generation: int
    member_id: str
    instance_id: str | None = None
    protocol_type: str | None = None
    protocol: str | None = None
    assignments: dict[str, bytes] = {}


class GroupSynced(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: the member's assignment in this generation."""

    code: int = 0
    protocol_type: str | None = None
    protocol: str | None = None
    assignment: bytes = b""


class HeartbeatGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: this member, which uses the classic protocol, lives."""

    group: str
    generation: int
    member_id: str
    instance_id: str | None = None


class GroupAnswered(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: a code and nothing else."""

    code: int = 0


class LeavingMember(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One member that leaves; a static one may be named by its instance alone (KIP-345)."""

    member_id: str
    instance_id: str | None = None
    code: int = 0
    reason: str = ""


class LeaveGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: remove these members at once."""

    group: str
    members: list[LeavingMember]


class GroupLeft(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: one code for each member, in the order of the request."""

    code: int = 0
    members: list[LeavingMember] = []


class OffsetToCommit(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The committed offset of one partition; ``leader_epoch`` -1 means unknown."""

    topic: str
    partition: int
    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    topic_id: str = ""
    code: int = 0
    """Only in the answer to a fetch: why this partition has no offset."""
    topic_partitions: int = 0
    """Only in a commit: how many partitions the topic has."""


class InTransaction(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The transaction that a commit belongs to. The Coordinator passes ``enlisted_at`` on in its ``Append``."""

    producer_id: int
    producer_epoch: int
    enlisted_at: int


class CommitOffsets(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: commit all of these offsets or none.

    ``generation`` holds the member epoch in a consumer group. It is -1, without a member id, for a client that is not a
    member. ``quiet_ms`` is as in ``OffsetCommitRequest``.
    """

    group: str
    generation: int
    member_id: str
    offsets: list[OffsetToCommit]
    instance_id: str | None = None
    transaction: InTransaction | None = None
    quiet_ms: int = -1


class OffsetsCommitted(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: ``code`` for the whole request, or one code for each offset, in the request's order."""

    code: int = 0
    codes: list[int] = []


class FetchOffsets(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: committed offsets of these partitions, or of all when ``partitions`` is None.

    Requests of members are checked against the member epoch (KIP-848). Admin clients send no member id and epoch -1.
    """

    group: str
    partitions: list[tuple[str, int]] | None = None
    member_id: str | None = None
    member_epoch: int = -1
    require_stable: bool = False


class OffsetsFetched(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: the committed offsets; -1 for a partition without one."""

    code: int = 0
    offsets: list[OffsetToCommit] = []
    first_partitions: dict[str, int] = {}
    """By topic id: how many partitions the topic had at the group's first commit in it."""


class DescribeGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: describe the group and its members."""

    group: str


class DescribedMember(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One member. In a classic group it has ``metadata`` and ``assignment``; in a consumer group (KIP-848), epochs and
    partitions."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    metadata: bytes = b""
    assignment: bytes = b""
    rack_id: str | None = None
    member_epoch: int = -1
    subscribed_topics: list[str] = []
    subscribed_regex: str | None = None
    owned: list[TopicPartitions] = []
    target: list[TopicPartitions] = []
    classic: bool = False
    """Whether the member uses the classic protocol in a consumer group."""
    awaited: bool = False
    """Whether a rebalance waits for this member."""


class GroupDescribed(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: the group. ``state`` and ``group_type`` are Kafka's words."""

    code: int = 0
    group: str = ""
    group_type: str = "classic"
    state: str = "Dead"
    protocol_type: str = ""
    protocol: str = ""
    members: list[DescribedMember] = []
    group_epoch: int = -1
    assignment_epoch: int = -1
    assignor: str = ""
    topics: list[TopicPartitions] = []
    """Only for a share group: the topics in which it may have state. A member has all partitions of its topics."""


class TopicPartitions(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Partitions of one topic, by the topic's id (32 hex digits); ``name`` is set where a person will read it."""

    topic_id: str
    partitions: list[int]
    name: str = ""


class ConsumerHeartbeat(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: ConsumerGroupHeartbeat (KIP-848); a field that is None has not changed since the last."""

    group: str
    member_id: str
    member_epoch: int
    client_id: str
    client_host: str
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    subscribed_topics: list[str] | None = None
    subscribed_regex: str | None = None
    assignor: str | None = None
    owned: list[TopicPartitions] | None = None
    principal: str = ""
    """The member's user, if the node has an authorizer."""


class ConsumerHeartbeatAnswered(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: the member's epoch, and its assignment if that has changed."""

    code: int = 0
    reason: str | None = None
    member_id: str | None = None
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    assignment: list[TopicPartitions] | None = None


class ShareHeartbeat(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: ShareGroupHeartbeat (KIP-932). The answer is ``ConsumerHeartbeatAnswered``."""

    group: str
    member_id: str
    member_epoch: int
    client_id: str
    client_host: str
    rack_id: str | None = None
    subscribed_topics: list[str] | None = None


class ChangeShareTopics(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: a share group without members gets or loses state in the topics of these names.

    With ``add`` a missing group is created. The answer is ``GroupAnswered``.
    """

    group: str
    add: list[str] = []
    drop: list[str] = []


class DeleteGroup(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: delete an empty group and its offsets. With ``only_idle`` a group in use refuses."""

    group: str
    only_idle: bool = False


class DeleteOffsets(Message, frozen=True, kw_only=True):
    """Gateway to Coordinator: OffsetDelete (KIP-496); refused for topics the group subscribes to."""

    group: str
    partitions: list[tuple[str, int]]


class OffsetsDeleted(Message, frozen=True, kw_only=True):
    """Coordinator to Gateway: ``code`` for the whole request, or one code for each partition."""

    code: int = 0
    codes: list[int] = []


class ListGroups(Message, frozen=True, kw_only=True):
    """Gateway to a group index or a Coordinator: list the groups that you know, behind the name ``after``.

    A group index lists only the groups ``among`` these, and with ``omit_idle`` no idle ones.
    """

    after: str | None = None
    among: list[str] | None = None
    omit_idle: bool = False


class GroupEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One group as lists show it, in Kafka's words."""

    group: str
    group_type: str = "classic"
    state: str = "Empty"
    protocol_type: str = ""
    idle: bool = False


class GroupsListed(Message, frozen=True, kw_only=True):
    """A group index to Gateway: the groups that have records. A Coordinator to Gateway: its own, if it exists."""

    groups: list[GroupEntry]
    more: bool = False
    last: str = ""
    """With ``more``: the ``after`` of the next request."""


class QueryGroups(Message, frozen=True, kw_only=True):
    """Gateway to a group index: describe these groups, or with ``offsets`` send all their committed offsets."""

    groups: list[str]
    offsets: bool = False


class GroupsQueried(Message, frozen=True, kw_only=True):
    """A group index to Gateway: a reply for each group. None: it is large or in a transaction, so ask for it alone."""

    replies: list[GroupDescribed | OffsetsFetched | None]


# Coordinator and its offsets partition


class OpenWriter(Message, frozen=True, kw_only=True):
    """Coordinator to Partition: from now on refuse appends of older incarnations of this writer."""

    epoch: int
    writer: str
    incarnation: int


class WriterOpened(Message, frozen=True, kw_only=True):
    """Partition to Coordinator: no records of an older incarnation will appear at or after ``end``."""

    end: int


# Coordinator and group index


class ReadGroup(Message, frozen=True, kw_only=True):
    """Coordinator to group index: send the group's records from number ``at`` on, once you have read the log up to
    ``end``."""

    group: str
    end: int
    at: int = 0


class GroupRead(Message, frozen=True, kw_only=True):
    """Group index to Coordinator: the newest record of each group key (``coordinator.stored.pack_stored_records``).

    ``next`` is the ``at`` of the next request, -1 if there are no more records. ``gone`` are the ids of deleted topics
    for which the group still has committed offsets. No offset may expire in the next ``keep_s`` seconds.
    With ``surplus_since_ms`` the group exceeds ``groups.idle_max``, and must go if that is still its last use.
    """

    records: bytes
    next: int = -1
    gone: list[str] = []
    keep_s: float = 0.0
    surplus_since_ms: int | None = None


class UseKafkaFormat(Message, frozen=True, kw_only=True):
    """Group index to its Coordinators: the cluster writes Kafka's record format now."""


class TopicsGone(Message, frozen=True, kw_only=True):
    """Group index to the Coordinators that have read their group from it: these topics were deleted."""

    topic_ids: list[str]


# Coordinator and Node


class RebalanceCaused(Message, frozen=True, kw_only=True):
    """Coordinator to Node: this ends the group's ``generation``, or group epoch. A rebalance may have several causes.

    ``reason`` has the client's own words (KIP-800). ``topics`` are the member's; None if they are many or unknown.

    With the causes ``fenced`` and ``refused`` the group has refused the client, and goes on. ``detail`` says why.
    """

    group: str
    generation: int
    cause: Cause
    member_id: str = ""
    instance_id: str = ""
    client_id: str = ""
    host: str = ""
    timeout_ms: int = 0
    reason: str = ""
    topics: list[str] | None = []
    detail: str = ""


# Node, Gateways and group indexes, about which Coordinators and indexes run


class EnsureCoordinator(Message, frozen=True, kw_only=True):
    """Gateway or group index to Node: start this group's Coordinator if it does not run. Repeated until it runs.

    ``upkeep``: no client waits for it. The Coordinator removes what is past its retention and then stops.
    """

    group: str
    topic_id: str
    partition: int
    upkeep: bool = False


class CoordinatorRunning(Message, frozen=True, kw_only=True):
    """Node to Gateway: this group's Coordinator serves on its socket."""

    group: str
    topic_id: str
    partition: int
    epoch: int
    incarnation: int


class CoordinatorStopped(Message, frozen=True, kw_only=True):
    """Node to Gateway: this incarnation of the group's Coordinator has ended or is ending. ``cause`` is set if the
    Coordinator has failed again and again."""

    group: str
    incarnation: int
    cause: str = ""


class IndexRunning(Message, frozen=True, kw_only=True):
    """Node to Gateway: the group index of this offsets partition serves on its socket."""

    topic_id: str
    partition: int
    epoch: int
    incarnation: int


class IndexStopped(Message, frozen=True, kw_only=True):
    """Node to Gateway: this incarnation of the group index has ended."""

    topic_id: str
    partition: int
    incarnation: int


AnyGroupMessage = (
    JoinGroup
    | GroupJoined
    | SyncGroup
    | GroupSynced
    | HeartbeatGroup
    | GroupAnswered
    | LeaveGroup
    | GroupLeft
    | CommitOffsets
    | OffsetsCommitted
    | FetchOffsets
    | OffsetsFetched
    | DescribeGroup
    | GroupDescribed
    | ConsumerHeartbeat
    | ConsumerHeartbeatAnswered
    | ShareHeartbeat
    | ChangeShareTopics
    | DeleteGroup
    | DeleteOffsets
    | OffsetsDeleted
    | ListGroups
    | GroupsListed
    | QueryGroups
    | GroupsQueried
    | OpenWriter
    | WriterOpened
    | ReadGroup
    | GroupRead
    | UseKafkaFormat
    | TopicsGone
    | RebalanceCaused
    | EnsureCoordinator
    | CoordinatorRunning
    | CoordinatorStopped
    | IndexRunning
    | IndexStopped
)
