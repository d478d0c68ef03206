"""The one message in which the small messages of many lanes travel together."""

from __future__ import annotations

from .base import Message
from .partition import Advanced, Append, Appended
from .queues import Acknowledge, Acquire, Acquired, ProgressStored, StoreProgress
from .replication import FetchPart

# What a gateway and a leader say to each other for each batch. They are bundled only within a host: a part that the
# other release does not know would close the connection.
ProducePart = Append | Appended | Advanced
# The same for each fetch of a share group.
QueuePart = Acquire | Acquired | Acknowledge | StoreProgress | ProgressStored


class Bundle(Message, frozen=True, kw_only=True, tag="SharedFetch"):
    """A process to another: the batches, answers, watermarks and fetches of one turn of its event loop.

    Each part has a number, a message, and its count of bytes in the payload. The number is that of a frame, with its
    halves exchanged: the lane is in the lower half. It is negative for an answer. A request has None for its message
    if that is the one of the part before.
    """

    parts: list[tuple[int, FetchPart | ProducePart | QueuePart | None, int]]
