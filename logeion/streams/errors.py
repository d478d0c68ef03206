"""The errors of processors."""

from __future__ import annotations

from logeion.client.errors import ClientError


class StreamsError(ClientError):
    """The processor cannot go on, and another start will not help. ``hint`` says what will.

    The usual causes:

    - Retention has deleted unread input, or a changelog was deleted.
    - A processor with state has more partitions, or its offsets were moved back.
    - A changed class does not fit the stored rows.
    - The type of a key, the settings of a window or the first input have changed.
    - A broker refuses an output, for example for lack of an ACL.
    """


class ProcessingError(StreamsError):
    """A record or a timer has failed, with ``on_error="stop"``. ``__cause__`` is the handler's or the codec's error.

    A run with ``until="end"`` also raises it for a RetryLaterError, whatever ``on_error`` says.

    For a timer or a closing window, ``topic`` is its changelog and ``offset`` is -1.
    """

    def __init__(self, topic: str, partition: int, offset: int, message: str, hint: str = "") -> None:
        super().__init__(
            message, hint or 'mend the handler, or go on with Processor(…, on_error="skip") or "dead-letter:<topic>"'
        )
        self.topic: str = topic
        self.partition: int = partition
        self.offset: int = offset


class StoreError(ClientError):
    """A file of state cannot be read or written. The changelogs have all that was committed."""


class DamagedError(StoreError):
    """A file of state was damaged, and is deleted."""
