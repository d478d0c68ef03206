"""Messages between the replicas of tiered topics and the Tiering process of their node.

Each replica dials one lane. A lane stands for one role, one leader epoch, one tier id and one history of the log: the
replica closes it before any of these changes, and forgets what it was told. So no message on a lane can be stale.
If only Tiering restarts, what it has told stays valid.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter

import msgspec

from .base import Message

# The name of the process's kind, and of its lane socket.
TIERING = "tiering"


class ClosedSegment(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A local segment that no longer grows. It has the offsets from ``base`` up to ``end``, in ``size`` bytes."""

    base: int
    end: int
    size: int


class LocalTier(Message, frozen=True, kw_only=True):
    """Partition or Replica to Tiering, unanswered: the state of its log. The first message of a lane.

    ``epoch`` is the partition's leader epoch. ``epochs`` are the log's pairs of leader epoch and start offset.

    Only a leader fills in ``segments``: the oldest closed segments that end above ``pending_from`` and not above
    ``last_stable``. ``pending_from`` is the remote end that it was last told, or its local start if that is higher.
    From there to its end the log has ``pending_bytes``. ``lag_bytes`` of them are in ``lag_segments`` closed segments.

    Only a follower fills in ``wanted_end``: its local retention waits for this remote end; -1 if it does not wait.
    ``announced_end`` is the remote end by its leader's word, or -1. It only says when to read the manifest.
    """

    topic_id: str
    partition: int
    tier_id: str
    directory: str
    leads: bool
    epoch: int
    epochs: list[tuple[int, int]]
    log_start: int
    local_start: int
    last_stable: int
    end: int
    size: int
    segments: list[ClosedSegment] = []
    pending_from: int = -1
    pending_bytes: int = 0
    lag_segments: int = 0
    lag_bytes: int = 0
    wanted_end: int = -1
    announced_end: int = -1


class RemoteTier(Message, frozen=True, kw_only=True):
    """Tiering to Partition or Replica, unanswered: the store has this log's records up to ``remote_end``.

    The replica may delete its local segments below that offset. ``size`` and ``youngest_ms`` are the bytes and the
    newest time of all remote segments.

    A leader moves its log start up to ``log_start``, durably, and then sends ``LocalTier``. That is how it adopts the
    manifest's log start, and how total retention begins. A follower takes its log start only from its leader.
    """

    log_start: int
    remote_end: int
    size: int = 0
    youngest_ms: int = -1
    # The end offset and the newest time of each of the manifest's spans.
    times: list[tuple[int, int]] = []
    # The retention.ms and retention.bytes that ask for ``log_start``; None if it is the manifest's.
    # The replica may hear of new settings later than Tiering.
    retention: tuple[int, int] | None = None

    def estimate_timestamp(self, offset: int) -> int:
        """The time of a remote record, as if its span had been filled evenly; -1 if there is no such record."""
        at = bisect_right(self.times, offset, key=itemgetter(0))
        if at == len(self.times):
            return -1
        (start, start_ms), (end, end_ms) = self.times[max(0, at - 1)], self.times[at]
        return start_ms + (end_ms - start_ms) * (offset - start) // (end - start) if at else end_ms


class FindRemoteState(Message, frozen=True, kw_only=True):
    """Replica to Tiering: read the log's state at the remote end, which must be at least ``offset``.

    It is refused unless the leader of ``epoch`` has claimed the manifest: an older one may have another history.
    """

    epoch: int
    offset: int


class RemoteStateFound(Message, frozen=True, kw_only=True):
    """Tiering to Replica: the producer snapshot at ``remote_end``, and the leader epochs that begin below it."""

    log_start: int
    remote_end: int
    epochs: list[tuple[int, int]]
    snapshot: bytes
    # The newest time of all remote segments. Without it the replica cannot apply ``retention.ms`` by itself.
    youngest_ms: int | None = None
    # How many bytes of the snapshot have come before, as ``SnapshotPart``.
    position: int = 0


class SnapshotPart(Message, frozen=True, kw_only=True):
    """Tiering to Replica, unanswered: a part of the snapshot of the ``RemoteStateFound`` that follows."""

    position: int
    data: bytes


AnyTieringMessage = LocalTier | RemoteTier | FindRemoteState | RemoteStateFound | SnapshotPart
