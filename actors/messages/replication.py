"""Messages between the leader of a partition, its followers and the Controller.

Offsets are ends: ``end`` 10 means that records 0 to 9 are there. A message that can arrive late carries the number by
which its receiver knows it as stale: leader epoch, partition epoch, broker epoch or the incarnation of a start.
"""

from __future__ import annotations

import msgspec

from .base import Message

# The name under which Node answers ``FindLeaders``.
LEADERS = "leaders"


class Peer(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The node of another replica: where its cluster port is, and whether it may be in the ISR.

    ``eligible``: registered with ``broker_epoch``, not fenced, not shutting down.
    """

    host: str
    port: int
    broker_epoch: int
    eligible: bool


class Slice(Message, frozen=True, kw_only=True):
    """Node to a Partition or Replica: the state of its partition in the metadata log, at metadata offset ``applied``.

    An equal ``leader_epoch`` with a newer ``partition_epoch`` changes the ISR and the assignment only (KAFKA-13790).
    ``peers`` holds the nodes of the other replicas; ``broker_epoch`` is this node's own. ``throttle`` limits a replica
    outside the ISR, in bytes a second; 0: no limit. ``recovering``: the leader was elected uncleanly, and has not yet
    reported that it serves. ``report_end``: the Controller waits for this replica's ``LogReport``. ``report_loss``:
    the Controller must hear of it before this replica cuts committed records. ``epoch_gap``: see ``PartitionChanged``.
    ``journal``: the log may use its worker's journal. ``tier_id`` is empty unless the topic is tiered.
    ``adding``: a reassignment is adding this replica. ``stopping``: the replicas whose nodes are shutting down, and are
    not fenced. ``adding_count``: how many of ``replicas`` a reassignment is adding.
    """

    topic_id: str
    partition: int
    leader: int
    leader_epoch: int
    partition_epoch: int
    replicas: list[int]
    isr: list[int]
    broker_epoch: int
    peers: dict[int, Peer] = {}
    applied: int = 0
    throttle: int = 0
    recovering: bool = False
    elr: list[int] = []
    report_end: bool = False
    report_loss: bool = False
    epoch_gap: tuple[int, int] | None = None
    journal: bool = False
    tier_id: str = ""
    adding: bool = False
    stopping: tuple[int, ...] = ()
    adding_count: int = 0


class WantedLeader(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The leader of a partition in one leader epoch."""

    topic_id: str
    partition: int
    epoch: int


class FindLeaders(Message, frozen=True, kw_only=True):
    """A worker to the Node of another host: in which processes do these leaders run?"""

    leaders: list[WantedLeader]


class LeadersFound(Message, frozen=True, kw_only=True):
    """Node to that worker: a pid for each leader, 0 if the leader does not run. No pids: Node cannot tell."""

    pids: list[int]


class FetchLog(Message, frozen=True, kw_only=True):
    """Replica to Partition: send what follows ``offset``, the end of the follower's log. Its last record has
    ``last_epoch``.

    Records below ``durable_end`` survive a power cut (with flush=os: are written); the leader counts only these. A
    follower has one fetch outstanding. The leader parks it for at most ``wait_ms`` while it has nothing newer.
    ``may_stand``: after that time the leader may say ``FetchStands`` instead of an empty answer.
    ``partition_epoch`` is that of the follower's ``Slice``. A replica that has left the ISR may join again only once it
    knows the epoch at which it left: late fetches of a process that died because its log was lost never do.
    ``no_room``: as a leader, this replica would refuse producers for lack of space.
    """

    epoch: int
    node: int
    broker_epoch: int
    incarnation: int
    directory_id: str
    offset: int
    last_epoch: int
    durable_end: int
    log_start: int
    high_watermark: int
    max_bytes: int
    wait_ms: int
    partition_epoch: int = -1
    may_stand: bool = False
    no_room: bool = False


class FetchStands(Message, frozen=True, kw_only=True):
    """Partition to a Replica whose fetch is parked, unanswered: the fetch stays parked until there are new records."""

    epoch: int


class LogFetched(Message, frozen=True, kw_only=True):
    """Partition to Replica: whole batches from the asked offset on as the payload, or why there are none.

    ``diverging_epoch`` >= 0: the two logs diverge at or before (``diverging_epoch``, ``diverging_end``). The follower
    truncates and ignores the rest of this answer. ``code`` 1 (OFFSET_OUT_OF_RANGE): the follower's end is not in
    ``log_start``..``end``. ``code`` 109 (OFFSET_MOVED_TO_TIERED_STORAGE): it is below the leader's ``local_start``.
    ``remote_end`` is how far a tiered log is uploaded, or -1. ``gap_epochs`` (epoch, start offset) and
    ``expired_producers`` say what compaction has removed from these batches (L18).
    """

    epoch: int
    log_start: int
    high_watermark: int
    end: int
    diverging_epoch: int = -1
    diverging_end: int = -1
    code: int = 0
    local_start: int = -1
    remote_end: int = -1
    gap_epochs: tuple[tuple[int, int], ...] = ()
    expired_producers: tuple[int, ...] = ()


class Persisted(Message, frozen=True, kw_only=True):
    """Replica to Partition, unanswered: in this epoch and incarnation, the follower holds everything below
    ``durable_end`` durably, and knows ``partition_epoch``."""

    epoch: int
    incarnation: int
    durable_end: int
    partition_epoch: int = -1


class Watermark(Message, frozen=True, kw_only=True):
    """Partition to a Replica whose fetch is parked, unanswered: the watermark, log start or remote end has moved."""

    epoch: int
    high_watermark: int
    log_start: int
    remote_end: int = -1


# What a follower and its leader say to each other.
FetchPart = FetchLog | Persisted | LogFetched | Watermark | FetchStands


class AlterPartition(Message, frozen=True, kw_only=True):
    """Partition to Node to Controller: the ISR that the leader proposes (KIP-497).

    ``isr_epochs`` are the broker epochs that the followers' fetches carried (KIP-903; -1 where none is known). Node
    fills in ``node`` and ``broker_epoch``. A leader proposes only once it serves, so this message also reports that a
    leader which was elected uncleanly has recovered (KIP-704). ``epoch_gap``: see ``PartitionChanged``.
    """

    topic_id: str
    partition: int
    leader_epoch: int
    partition_epoch: int
    isr: list[int]
    isr_epochs: list[int]
    node: int = -1
    broker_epoch: int = -1
    epoch_gap: tuple[int, int] | None = None


class PartitionAltered(Message, frozen=True, kw_only=True):
    """Controller to Node to Partition: the proposal is committed, and this is the partition's new state. ``min_insync``
    is the topic's ``min.insync.replicas`` by which the Controller decided which replicas remain eligible to lead."""

    leader: int
    leader_epoch: int
    partition_epoch: int
    isr: list[int]
    min_insync: int = 1


AnyReplicationMessage = (
    Slice
    | FindLeaders
    | LeadersFound
    | FetchLog
    | FetchStands
    | LogFetched
    | Persisted
    | Watermark
    | AlterPartition
    | PartitionAltered
)
