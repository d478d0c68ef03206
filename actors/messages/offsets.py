"""Messages by which a node learns the offsets of the whole cluster: those of the logs, and those of the groups."""

from __future__ import annotations

import msgspec

from logeion.admin_api.refusals import Refusal
from logeion.admin_api.shapes import ProducerList
from logeion.findings.finding import Finding
from logeion.progress.facts import Bounds, Fetch, Member, Schedule
from logeion.progress.verdict import History

from .base import Message


class DescribeLog(Message, frozen=True, kw_only=True):
    """Gateway or Node to Partition: describe the log in figures."""


class LogDescribed(Message, frozen=True, kw_only=True):
    """Partition or Replica to Gateway or Node: the log's size in bytes, its offsets and segments.

    Records below ``synced_end`` survive a power cut. A leader adds its committed ISR.
    It also tells of its open transactions: ``transaction_idle_ms`` is the longest time since one of them got a batch.

    ``size`` and ``segments`` count the local tier. Only a tiered log has a ``local_start``.
    """

    size: int
    segments: int
    log_start: int
    high_watermark: int
    end: int
    synced_end: int
    producers: int
    isr: list[int] = []
    last_stable: int = -1
    transaction_idle_ms: int = 0
    local_start: int = -1


class ListPositions(Message, frozen=True, kw_only=True):
    """Node to a group index: send the committed offsets of all groups, in the order of the groups' names.

    One answer has only a part of the groups: it begins behind the group ``after``, or at the first group for None.
    ``watched`` asks only for the groups that may need attention, and for the watched ones of ``also``. ``only`` asks
    for one group.
    """

    after: str | None = None
    watched: bool = False
    also: list[str] = []
    only: str | None = None


class Assignee(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A member and its partitions by topic id, or ``by_name`` of the topic as the classic protocol has them.

    A queue's worker has all partitions of its topics, and its lists are empty.
    """

    member: Member
    topics: dict[str, list[int]]
    by_name: bool = False
    # Its ``max.poll.interval.ms``.
    poll_ms: int = 300_000
    is_worker: bool = False


class GroupPositions(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One group: its number of members, and by topic id the (partition, committed offset) pairs."""

    group: str
    members: int
    topics: dict[str, list[tuple[int, int]]]
    # A share group has no committed offsets.
    share: bool = False
    # Empty while the members' partitions are not known.
    assignees: list[Assignee] = []
    # Only for a watched group: the history by topic id and partition.
    histories: list[tuple[str, int, History]] = []
    # How long a service has had no members.
    absent_ms: int = 0
    # Whether the group has had members for over a third of the time.
    usually_present: bool = False
    # By topic id: the group begins the partitions from this number on at their first record.
    first_partitions: dict[str, int] = {}
    # The time of its last commit.
    committed_ms: int = 0


class PositionsListed(Message, frozen=True, kw_only=True):
    """A group index to Node: the committed offsets of some groups; ``more``: other groups follow in the next answer.

    ``left_out`` counts the unused groups that this answer has passed over (docs/design/groups.md#idle-groups).
    """

    groups: list[GroupPositions]
    more: bool = False
    left_out: int = 0
    # False after a start, while the index knows only the groups in use.
    complete: bool = True


class DescribeLogs(Message, frozen=True, kw_only=True):
    """Node to the Node of another host, or to a worker or Gateway: send the figures of the logs that you lead.

    ``clients`` asks instead for the clients' traffic, and for the leaders that could take records. ``own`` also asks a
    process for its followers and usage. ``warnings`` asks a worker or Node only for its own ``findings``.
    ``producers_of`` asks instead for the recent producers of this topic id.

    One type asks all these questions, because a node of 0.6.0 closes its connection at a type that it does not know.
    """

    clients: bool = False
    own: bool = False
    warnings: bool = False
    producers_of: str = ""
    # Asks instead for the refused clients.
    refusals: bool = False
    # Asks instead for the consumers' fetches in ``topics``, and for the recent ones below the logs' starts.
    gaps: bool = False
    # Nobody looks: no log is opened, and no cold read is waited for.
    background: bool = False
    # Only the logs of the topics with these ids.
    topics: list[str] | None = None
    # Asks instead for the timestamps of the records at these topic ids, partitions and offsets.
    times_of: list[tuple[str, int, int]] = []


class GatherLogs(Message, frozen=True, kw_only=True):
    """A group index to its Node: send the figures of these topics' logs from all nodes, as ``LogsDescribed``."""

    topics: list[str]
    # As in ``DescribeLogs``.
    gaps: bool = False
    # Asks instead for the figures of these queues, as ``QueuesDescribed``.
    queues: list[str] = []
    # Asks instead for the first offsets from these times on, as ``LogsDescribed.offsets``.
    since: list[tuple[tuple[str, int], int]] = []


class FetchGap(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A client has asked for ``offset``, but the log began at ``start``. It went on at ``resumed``, if known."""

    topic_id: str
    partition: int
    client_id: str
    offset: int
    start: int
    resumed: int = -1
    age_s: float = 0.0


class OffsetsMissed(Message, frozen=True, kw_only=True):
    """A group index to its Node: this number of offsets was deleted unread, skipped or rewound, by its ``kind``."""

    group: str
    topic: str
    count: int
    kind: str = "deleted_unread"


class LogEnds(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One partition: first offset, high watermark, bytes, and the offsets that open transactions hold back.

    ``trailing`` counts the offsets just below the high watermark that are known to be markers or aborted records.
    """

    topic_id: str
    partition: int
    start: int
    end: int
    size: int = 0
    held_back: int = 0
    transaction_idle_ms: int = 0
    trailing: int = 0
    # The producer of the oldest open transaction, and ``trailing`` for the last stable offset.
    open_producer: int = -1
    stable_trailing: int = 0
    # As in ``Bounds``.
    retention_ms: int = -1
    capacity: int = -1
    compacted: bool = False
    schedule: Schedule | None = None

    @property
    def bounds(self) -> Bounds:
        """The figures that decide a lag and the time left."""
        return Bounds(
            self.start, self.end, self.trailing, self.retention_ms, self.capacity, self.compacted, self.schedule
        )

    def has_open_transaction_at(self, offset: int) -> bool:
        """Whether the next record from this offset on belongs to an open transaction."""
        stable = self.end - self.held_back
        return self.held_back > 0 and stable - self.stable_trailing <= max(offset, self.start) <= stable


class Traffic(msgspec.Struct, array_like=True, gc=False):
    """What clients have done with a topic since a Gateway's start."""

    records_in: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    produces: int = 0
    failed_produces: int = 0
    fetches: int = 0
    failed_fetches: int = 0


class Usage(msgspec.Struct, frozen=True, gc=False):
    """A process: its CPU time, the bytes that it has read from disks and written to them, and its open files."""

    pid: int
    cpu_s: float
    read: int
    written: int
    files: int


class LogsDescribed(Message, frozen=True, kw_only=True):
    """The answer to ``DescribeLogs``. ``closed`` are a worker's leaders that have not opened their logs yet.

    ``traffic`` is by topic id; a Node sends the sum under the empty id. ``connections`` are by listener.
    """

    logs: list[LogEnds]
    closed: list[str] = []
    findings: list[Finding] = []
    traffic: dict[str, Traffic] = {}
    connections: dict[str, int] = {}
    usage: Usage | None = None
    # A worker names its leaders that could take records. A Node names the other partitions that it should lead.
    able: list[tuple[str, int]] = []
    stalled: list[tuple[str, int]] = []
    # A Node has a sentence for each node that it cannot connect to.
    unreachable: list[str] = []
    # Since a Gateway's start: failed logins by listener, denials by ACLs, and pauses of connections for quotas.
    failed_logins: dict[str, int] = {}
    denials: int = 0
    throttled: int = 0
    # Only in the answer to ``producers_of``.
    producers: ProducerList | None = None
    refusals: list[Refusal] = []
    disk_full: bool = False
    timestamps: list[tuple[tuple[str, int, int], int]] = []
    gaps: list[FetchGap] = []
    fetches: list[tuple[tuple[str, int], list[Fetch]]] = []
    # In the order of ``GatherLogs.since``: -1 for no such record, and None if the leader does not answer.
    offsets: list[int | None] = []


class DescribeSyncs(Message, frozen=True, kw_only=True):
    """Gateway to its Node, or Node to a worker: tell how long syncs take."""


class SyncsDescribed(Message, frozen=True, kw_only=True):
    """The figures of ``SyncTimes``. Node tells only ``usual_s``, that of its slowest worker."""

    usual_s: float
    counts: list[int] = []
    total_s: float = 0.0


AnyOffsetMessage = (
    DescribeLog
    | LogDescribed
    | ListPositions
    | PositionsListed
    | DescribeLogs
    | GatherLogs
    | OffsetsMissed
    | LogsDescribed
    | DescribeSyncs
    | SyncsDescribed
)
