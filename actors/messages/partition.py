"""Messages between Gateway and Partition: appends, the state of the log, and the search for offsets."""

from __future__ import annotations

from typing import Final

from .base import Message

LEADER_SOCKETS = "partition-"
# The timestamp by which ``FindOffset`` asks where the padding at the start of a copied log ends.
PADDED_TO = -102
# The number of notices that ends a standing watch. It limits the notices for a gateway that hangs or has no readers.
WATCH_NOTICES: Final = 256


def leader_socket_name(topic_id: str, partition: int) -> str:
    """The name under which the leader of this partition listens."""
    return f"{LEADER_SOCKETS}{topic_id}-{partition}"


class Append(Message, frozen=True, kw_only=True):
    """Gateway to Partition: append the payload, one record batch, in this epoch. Any ``acks`` but 0 means all.

    A ``writer`` is refused unless its ``incarnation`` is the one that last sent ``OpenWriter``. Once its batch is
    refused for lack of replicas or disk space, so are its later batches with the same ``attempt``, unless that is 0.

    ``enlisted_at`` is an offset that the log had reached before the TransactionCoordinator confirmed this partition. A
    batch opens a transaction only if its producer has no marker from that offset on (KIP-890). ``from_zero``: each
    transaction of this producer begins at sequence 0, as with transaction version 2.
    """

    epoch: int
    acks: int
    timeout_ms: int
    writer: str = ""
    incarnation: int = 0
    enlisted_at: int = -1
    from_zero: bool = False
    attempt: int = 0


class Appended(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the batch is appended at ``base_offset``, and committed unless ``acks`` is 0.

    ``differs``: the log may have other bytes there than those sent, apart from their offset and epoch.
    """

    base_offset: int
    log_start: int
    append_time_ms: int = -1
    differs: bool = False


class AppendCopy(Message, frozen=True, kw_only=True):
    """Gateway to Partition: append the payload's batches at their own offsets, if the log ends at ``expected_end``.

    The answer is ``Appended``, once the whole log is committed. Its ``base_offset`` is the log's end. It ``differs`` if
    another end was expected.
    """

    epoch: int
    mirror: str
    expected_end: int
    timeout_ms: int
    pad_to: int = 0


class VerifyTransaction(Message, frozen=True, kw_only=True):
    """Partition to the Gateway whose batch would open a transaction: ask the coordinator. Answer Done or Refused.

    ``epoch_reused``: the producer had another transaction in this epoch, so no earlier answer may be used.
    """

    producer_id: int
    producer_epoch: int
    epoch_reused: bool = False
    # The coordinator epoch of the producer's last marker in this partition.
    marked_by: int = -1


class HoldAppends(Message, frozen=True, kw_only=True):
    """Partition to a Gateway of its host: keep new batches for the next leader. Answer Done when none is under way."""


class ResumeAppends(Message, frozen=True, kw_only=True):
    """Partition to a Gateway after ``HoldAppends``: this leader stays; send it the held batches."""


class Watch(Message, frozen=True, kw_only=True):
    """Gateway to Partition: answer as soon as the high watermark is above ``offset``.

    Each lane has one ``Watch`` outstanding; a new one replaces it. ``offset`` -1 asks for the current state.

    A ``standing`` watch asks for the current state too. After the answer the Partition tells each new state, until
    ``WatchEnded``.

    A Replica answers at any change of its log's offsets, and has no standing watches (``replica/readers.py``).
    """

    epoch: int
    offset: int
    standing: bool = False


class WatchEnded(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the standing watch is over."""


class Advanced(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the log's state. The high watermark lies in segment ``segment`` at byte ``position``.

    ``epoch_start`` is the first offset of this leader epoch. Until the high watermark has reached it, the "latest"
    offset is unknown. A compaction moves batches without a new state, so only ``LogView`` may trust a position.

    A transaction may hold the last stable offset below the high watermark. Then ``unstable_from`` is that offset, and
    lies in ``stable_segment`` at ``stable_position``. ``last_abort`` is the offset of the newest abort marker.

    The records from ``log_start`` up to ``local_start`` are only in the store; -1 if there are no such records.
    """

    epoch: int
    epoch_start: int
    log_start: int
    high_watermark: int
    end: int
    segment: int
    position: int
    unstable_from: int = -1
    stable_segment: int = -1
    stable_position: int = -1
    last_abort: int = -1
    local_start: int = -1

    @property
    def last_stable(self) -> int:
        """The last stable offset, at which ``read_committed`` readers stop."""
        return self.high_watermark if self.unstable_from < 0 else self.unstable_from


class FindOffset(Message, frozen=True, kw_only=True):
    """Gateway to Partition: ListOffsets; ``timestamp`` is milliseconds or a special value (-1 … -6).

    A ``probe`` is refused while the leader could take no records. ``trim_offset`` asks for ``freed_bytes``.
    """

    epoch: int
    timestamp: int
    read_committed: bool = False
    probe: bool = False
    trim_offset: int = -1


class OffsetFound(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the offset that was searched, -1 if there is none."""

    offset: int
    timestamp: int = -1
    leader_epoch: int = -1
    freed_bytes: int = -1


class FindEpochEnd(Message, frozen=True, kw_only=True):
    """Gateway or Replica to Partition: where does this leader epoch end in your log (KIP-101, KIP-279)?"""

    epoch: int
    asked_epoch: int


class EpochEndFound(Message, frozen=True, kw_only=True):
    """Partition to Gateway or Replica: the largest epoch not above the asked one, and the offset after its last record;
    -1: unknown."""

    leader_epoch: int
    end_offset: int


class TrimLog(Message, frozen=True, kw_only=True):
    """Gateway to Partition: delete the records below ``offset``, -1 for the high watermark (DeleteRecords, KIP-107)."""

    epoch: int
    offset: int


class CheckTrim(Message, frozen=True, kw_only=True):
    """Gateway to Partition: have all in-sync replicas deleted the records below ``offset``?"""

    epoch: int
    offset: int


class LogTrimmed(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the new start of the log, which is on the leader's disk.

    ``replicated``: the trim is on the disks of all in-sync replicas too.
    """

    low_watermark: int
    replicated: bool = True


AnyPartitionMessage = (
    Append
    | Appended
    | AppendCopy
    | VerifyTransaction
    | HoldAppends
    | ResumeAppends
    | Watch
    | WatchEnded
    | Advanced
    | FindOffset
    | OffsetFound
    | FindEpochEnd
    | EpochEndFound
    | TrimLog
    | CheckTrim
    | LogTrimmed
)
