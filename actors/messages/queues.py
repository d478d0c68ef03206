"""Messages about queues, which are Kafka's share groups.

A *Queue* is the actor that has the locks of one group in one partition, beside that partition's leader. A *QueueStore*
writes one partition of ``__share_group_state``, which has the progress of all Queues of some groups.
"""

from __future__ import annotations

import msgspec

from logeion.wire.reasons import Reason

from .base import Message

# Kafka's numbers for the states of a record. An acquired record is stored as available.
AVAILABLE, FINISHED, ARCHIVING = 0, 2, 3


class StoredRange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Offsets in one state, which were delivered ``count`` times.

    Available records are held back until ``due_ms``, a time of day. Archiving records wait for their dead letters: a
    worker has ``rejected`` them, or their attempts are used up. In available records, that flag says that a worker has
    postponed them.
    """

    first: int
    last: int
    state: int
    count: int = 0
    due_ms: int = 0
    rejected: bool = False


# A record keeps failing from so many attempts on, if its waits between them add up to this time.
FAILING_ATTEMPTS, FAILING_MS = 3, 20_000


class QueueProgress(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How far a group has come in a partition. Each record below ``end`` is finished, unless ``ranges`` has it.

    ``dead`` counts the records that were rejected or exhausted. ``deleted`` counts the unfinished offsets that the
    log's start has passed.
    """

    end: int
    ranges: list[StoredRange] = []
    dead: int = 0
    deleted: int = 0


# Gateway and Node


class EnsureQueue(Message, frozen=True, kw_only=True):
    """Gateway to Node: have this Queue run, if this node leads the partition. The only answer is QueueRefused."""

    group: str
    topic_id: str
    partition: int


class QueueRefused(Message, frozen=True, kw_only=True):
    """Node to the Gateway that sent EnsureQueue: the Queue cannot run now."""

    group: str
    topic_id: str
    partition: int
    cause: str


# Gateway and Queue


class Acquire(Message, frozen=True, kw_only=True):
    """Gateway to Queue: lock available records for this member. The answer is Acquired, and waits for no record.

    ``configs`` is what was set on the group, with the defaults of its dead letters. Whole batches are acquired, which
    may be more than ``max_records``, unless that limit is ``exact`` (KIP-1206). The first batch may be larger than
    ``max_bytes``.
    """

    member: str
    max_records: int
    max_bytes: int
    exact: bool = False
    configs: dict[str, str] = {}


class FileSpan(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Whole batches in the file of a segment. ``identity`` tells that file from a compacted one of the same name.

    Remote batches are in the file ``chunk`` of the cache instead. A span of a single batch may tell its number of
    ``offsets``. If it is ``sparse``, few of them are acquired, and the Gateway tries to send only those.
    """

    segment: int
    identity: tuple[int, int]
    position: int
    size: int
    first_offset: int
    chunk: str = ""
    offsets: int = 0
    sparse: bool = False


class Acquired(Message, frozen=True, kw_only=True):
    """Queue to Gateway: the locked ranges as (first, last, delivery count), and the batches that hold them, in order.

    Without ``more`` nothing is left now, and the lane will get one RecordsAvailable when that changes.
    """

    ranges: list[tuple[int, int, int]] = []
    spans: list[FileSpan] = []
    more: bool = False


class RecordsAvailable(Message, frozen=True, kw_only=True):
    """Queue to Gateway: an Acquire may find records again."""


class ReturnUnsent(Message, frozen=True, kw_only=True):
    """Gateway to Queue: the member never got these ranges of an Acquired, so the attempt does not count. No answer."""

    member: str
    ranges: list[tuple[int, int, int]]


class Acknowledge(Message, frozen=True, kw_only=True):
    """Gateway to Queue: apply all of these (first, last, types), or none. The answer is ProgressStored.

    ``types`` has Kafka's numbers: one for the range, or one for each offset. Only with ``renews`` may it renew locks.
    ``reasons`` are by the first offset of their range. So are the ``unstarted`` ranges, whose release is no attempt,
    and the delays in ``postponed_ms``, which also make a release no attempt.
    """

    member: str
    ranges: list[tuple[int, int, bytes]]
    renews: bool = False
    configs: dict[str, str] = {}
    reasons: dict[int, Reason] = {}
    unstarted: set[int] = set()
    postponed_ms: dict[int, int] = {}


class ReleaseLocks(Message, frozen=True, kw_only=True):
    """Gateway to Queue: release what the member has acquired on this lane. The attempts count. No answer."""

    member: str


# Gateway and QueueStore


class DescribeQueues(Message, frozen=True, kw_only=True):
    """An actor of any host to QueueStore: describe this group's partitions, or those of all groups of the store.

    ``with_progress`` asks for all that is stored, for a backup. With ``among``, only those groups are described.
    """

    group: str | None = None
    among: set[str] | None = None
    with_progress: bool = False


class QueueEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One partition of a group. ``lag`` and ``waiting`` are -1 if the partition's leader has not told its end.
    ``waiting`` and ``locked`` are -1 if the Queue has not counted its locks in time.

    The lag is the sum of ``waiting``, ``locked``, ``delayed`` and ``archiving``. The last are the records whose dead
    letters are not written yet. ``dead`` counts all records that were ever rejected or exhausted. ``deleted``
    counts the offsets that were deleted undone, and is -1 if that is not known now.
    """

    group: str
    topic_id: str
    partition: int
    start: int
    leader_epoch: int
    lag: int
    waiting: int
    locked: int
    delayed: int
    archiving: int
    dead: int
    deleted: int = -1
    progress: QueueProgress | None = None
    # The end of the readable records, and the oldest one that waits or is locked; -1 if that is not known.
    end: int = -1
    oldest: int = -1
    # The part of ``waiting`` that no worker gets until postponed records are finished.
    withheld: int = 0
    # The part of ``waiting`` and ``locked`` that was postponed until a moment ago. ``oldest`` leaves it out.
    resumed: int = 0
    # The unfinished records that keep failing, and the reason that one of them has.
    failing: int = 0
    reason: Reason | None = None


class QueuesDescribed(Message, frozen=True, kw_only=True):
    """QueueStore to the asker: the partitions that a group has fetched from, or was reset in."""

    entries: list[QueueEntry]


class ResetQueues(Message, frozen=True, kw_only=True):
    """Gateway of any host to QueueStore: replace the group's progress in these (topic id, partition). Answer Done.

    ``applied`` says how far the gateway has read the metadata log, so that a new topic is not taken for a deleted one.
    """

    group: str
    partitions: list[tuple[str, int, QueueProgress]]
    applied: int = 0


class DeleteQueues(Message, frozen=True, kw_only=True):
    """An actor of any host to QueueStore: forget the group's progress in these topics, or in all. Answer Done."""

    group: str
    topic_ids: list[str] | None = None


# Queue and Node


class JobsDeleted(Message, frozen=True, kw_only=True):
    """Queue to Node: the log's start has passed this number of unfinished offsets. No answer."""

    group: str
    topic: str
    partition: int
    offsets: int


class FindLeader(Message, frozen=True, kw_only=True):
    """Queue to Node: who leads the partition ``number``, modulo the partitions of this topic? Answer LeaderFound."""

    topic: str
    number: int


class CreateLettersTopic(Message, frozen=True, kw_only=True):
    """Queue to Node: have the group's default topic of dead letters created, if it is missing. Answer Done."""

    group: str


class LeaderFound(Message, frozen=True, kw_only=True):
    """Node to Queue: a partition's leader, its cluster port, and the topic's effective configuration.

    ``applied`` says how far Node has read the metadata log.
    """

    topic_id: str
    partition: int
    leader: int
    epoch: int
    host: str
    port: int
    configs: dict[str, str]
    applied: int


# Queue and QueueStore


class OpenProgress(Message, frozen=True, kw_only=True):
    """Queue to QueueStore: make this lane the only writer of the Queue's progress. The answer is ProgressOpened.

    The lane's ``Hello`` names the partition, its leader epoch and the Queue's incarnation. A Queue that has read its
    progress before names the ``state_epoch``, and is refused if the progress was reset or deleted since.
    """

    group: str
    state_epoch: int = -1
    applied: int = 0


class ProgressOpened(Message, frozen=True, kw_only=True):
    """QueueStore to Queue: the stored progress; None if the group has not begun in this partition.

    ``written_in`` is the leader epoch of the Queue that wrote last; -1 after a reset. ``moved``: a Queue on another
    node may still hand out records, until its lease ends.
    """

    state_epoch: int
    progress: QueueProgress | None = None
    written_in: int = -1
    moved: bool = False


class StoreProgress(Message, frozen=True, kw_only=True):
    """Queue to QueueStore: store the ``whole`` progress, or only its changed ranges. The answer is ProgressStored.

    Changes apply in their order. Records between the earlier end and the new one are available, unless they changed.
    """

    progress: QueueProgress
    whole: bool = False


class ProgressStored(Message, frozen=True, kw_only=True):
    """QueueStore to Queue, and Queue to Gateway: the changes are durable."""


class CountLocks(Message, frozen=True, kw_only=True):
    """QueueStore to Queue: how many records are locked? The answer is LocksCounted."""


class LocksCounted(Message, frozen=True, kw_only=True):
    """Queue to QueueStore: the locked records, whether new ones wait for postponed ones, and ``QueueEntry.reason``."""

    locked: int
    is_full: bool = False
    reason: Reason | None = None


AnyQueueMessage = (
    EnsureQueue
    | QueueRefused
    | Acquire
    | Acquired
    | RecordsAvailable
    | ReturnUnsent
    | Acknowledge
    | ReleaseLocks
    | DescribeQueues
    | QueuesDescribed
    | ResetQueues
    | DeleteQueues
    | JobsDeleted
    | FindLeader
    | CreateLettersTopic
    | LeaderFound
    | OpenProgress
    | ProgressOpened
    | StoreProgress
    | ProgressStored
    | CountLocks
    | LocksCounted
)
