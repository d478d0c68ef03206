"""Between a Node and its workers: which old records go from a disk that is over half full.

See docs/design/storage.md#records-that-nobody-has-given-a-retention.
"""

from __future__ import annotations

import msgspec

from .base import Message


class MakeRoom(Message, frozen=True, kw_only=True):
    """Worker to Node: the disk may be over half full. Answer with Done once no more old records have to go."""


class ListOldSegments(Message, frozen=True, kw_only=True):
    """Node to a worker: measure the disk, and list the oldest segments that stay only while it has room."""


class PreviewOldSegments(Message, frozen=True, kw_only=True):
    """The same for a forecast: list the oldest segments up to these bytes, whatever the disk has. It frees nothing."""

    wanted_bytes: int


class OldSegment(msgspec.Struct, frozen=True, array_like=True):
    """A segment of this actor's log, which ends before the offset ``end``."""

    # The newest timestamp in the log up to ``end``.
    newest_ms: int
    actor: str
    end: int
    size: int
    # Whether a periodic check of the log has found it old already.
    is_overdue: bool = False
    # Whether the list lacks old segments that come after it.
    has_more: bool = False


class OldSegmentsListed(Message, frozen=True, kw_only=True):
    """The answer to ``ListOldSegments``. The disk's figures are those of ``df``, and 0 if it tells no size."""

    segments: list[OldSegment] = []
    # False if a log could not be asked: it is not open yet, or busy.
    is_complete: bool = True
    used_bytes: int = 0
    free_bytes: int = 0
    # Whether producers are refused, and whether a write has failed for lack of space that the figures do not show.
    is_low: bool = False
    has_hidden_limit: bool = False
    # The bytes of this worker's logs: of their records, and of the files that wait for ``file.delete.delay.ms``.
    live_bytes: int = 0
    deleted_bytes: int = 0


class DeleteOldSegments(Message, frozen=True, kw_only=True):
    """Node to a worker: delete the old segments of these actors up to these offsets, then answer with Done."""

    ends: dict[str, int]


AnyOldRecordsMessage = MakeRoom | ListOldSegments | PreviewOldSegments | OldSegmentsListed | DeleteOldSegments
