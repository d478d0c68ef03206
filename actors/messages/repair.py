"""Messages about damaged logs."""

from __future__ import annotations

from .base import Message

# The socket at which Node answers other Nodes.
REPAIR = "repair"


class ReadFailed(Message, frozen=True, kw_only=True):
    """Gateway to Node: the log may be damaged at this offset."""

    topic_id: str
    partition: int
    offset: int


class ReadCopy(Message, frozen=True, kw_only=True):
    """Node to the Node of another replica: send sound batches from ``offset`` on, even if your log is damaged too."""

    topic_id: str
    partition: int
    offset: int
    end: int


class CopyRead(Message, frozen=True, kw_only=True):
    """Node to Node: some batches or none, the replica's high watermark, and whether compaction has been there.

    The batches are a field, because they go from one thread to another.
    """

    batches: bytes = b""
    committed: int = 0
    compacted: bool = False


class CheckCopy(Message, frozen=True, kw_only=True):
    """Node to the Node of a leader: scrub your whole log now."""

    topic_id: str
    partition: int


class CopyChecked(Message, frozen=True, kw_only=True):
    """Node to Node: whether the log is sound. None means that the scrub goes on: ask again."""

    sound: bool | None


AnyRepairMessage = ReadFailed | ReadCopy | CopyRead | CheckCopy | CopyChecked
