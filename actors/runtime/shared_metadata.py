"""One image of the metadata for all actors of a worker. Each actor reads it through its own ``topics.Topics``.

The lane and the image belong to the process, so an actor that crashes or is paused holds up no other actor.

A topic that is missing in the image counts as deleted, and positions in it are removed. So an actor must not use the
image before it is certain that the image is not just old: this host's Controller may have started a moment ago, or be
cut off. The quorum's leader says how far the log is committed. It is asked anew for each actor that begins to read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import islice
from pathlib import Path

from logeion.log.steps import Steps

from ..lanes.lane import Lane, LaneError
from ..lanes.metadata_lane import MetadataLane, iter_commit_records
from ..messages import AnyMessage, Committed, DescribeQuorum, QuorumDescribed
from ..metadata.image import MetadataImage
from .loop.pacer import Line, Pacer

# The longest pause between two attempts to dial the Controller.
LONGEST_S = 0.2
# How long the leader of the quorum may take to say how far the log is committed, and when it is asked again.
COMMITTED_S, COMMITTED_AGAIN_S = 10.0, 0.2


@dataclass(slots=True, eq=False)
class _Reader:
    notify: Callable[[], None]
    # How far the log was committed after this reader began; None until the quorum's leader has said so.
    committed: int | None = None


class SharedMetadata:
    """Follows the Controller from its first reader on, on the loop of the process."""

    def __init__(self, loop: asyncio.AbstractEventLoop, pacer: Pacer, dial: Callable[..., Awaitable[Lane]]) -> None:
        self.image: MetadataImage = MetadataImage(indexed=False)
        self.applied: int = 0
        """The offset of the metadata log below which the image has all records."""
        # The offset after the last record received: ``applied <= _received``. Those in between wait in ``_line``.
        self._received = 0
        # The committed end that this node's Controller knew at the subscription. It may be above ``_received``.
        # A reader is notified only when ``applied`` has reached both this offset and the reader's ``committed``.
        self._known_end = 0
        self._loop = loop
        self._dial = dial
        self._line = Line(pacer, loop)
        self._lane: MetadataLane | None = None
        self._readers: dict[asyncio.AbstractEventLoop, list[_Reader]] = {}
        # The actors with a reader that waits for the quorum's leader. A start must not look at thousands of readers.
        self._unconfirmed: dict[asyncio.AbstractEventLoop, None] = {}
        self._asking = False

    @cached_property
    def topic_ids_and_partition_counts(self) -> dict[str, tuple[str, int]]:
        """Name to (id, number of partitions) of every topic that is not internal. No reader may change it."""
        return {
            topic.name: (topic.topic_id, len(topic.partitions))
            for topic in self.image.topics.values()
            if not topic.internal
        }

    def follow_controller(self, path: Path) -> None:
        """Begin to follow the Controller at this socket; the second time does nothing."""
        if self._lane is None:
            self._lane = MetadataLane(
                self._loop,
                partial(self._dial, path),
                image=lambda: self.image,
                applied=lambda: self._received,
                take=self._on_metadata_records,
                on_open=lambda lane: self._request_committed_offset(),
                longest_s=LONGEST_S,
                packed=True,
            )

    def add_reader(self, loop: asyncio.AbstractEventLoop, notify: Callable[[], None]) -> None:
        """Call ``notify`` once the image is known to be current for this loop's actor, and then after each change."""
        self._readers.setdefault(loop, []).append(_Reader(notify))
        self._unconfirmed[loop] = None
        self._loop.call_soon(self._request_committed_offset)

    def remove_readers(self, loop: asyncio.AbstractEventLoop) -> None:
        """The actor of this loop has ended: forget it."""
        self._readers.pop(loop, None)
        self._unconfirmed.pop(loop, None)

    def _all_readers(self) -> list[_Reader]:
        return [reader for readers in self._readers.values() for reader in readers]

    def _request_committed_offset(self) -> None:
        """Request the committed offset, one request at a time. The reply counts only for readers added before it."""
        lane = self._lane.lane if self._lane is not None else None
        if self._asking or lane is None or lane.closed:
            return
        # An actor's newest reader is the last to get its answer.
        self._unconfirmed = {loop: None for loop in self._unconfirmed if self._readers[loop][-1].committed is None}
        waiting = [reader for loop in self._unconfirmed for reader in self._readers[loop] if reader.committed is None]

        def on_reply(reply: AnyMessage | LaneError) -> None:
            self._asking = False
            if isinstance(reply, QuorumDescribed):
                for reader in waiting:
                    reader.committed = reply.committed
                self._line.add_with_backpressure(self._notify_readers(waiting))
                self._request_committed_offset()
            else:
                self._loop.call_later(COMMITTED_AGAIN_S, self._request_committed_offset)

        if waiting:
            self._asking = True
            lane.call(DescribeQuorum(), on_reply=on_reply, timeout_s=COMMITTED_S)

    def _on_metadata_records(self, message: Committed) -> None:
        self._received = max(self._received, message.next_offset)
        self._line.add_with_backpressure(self._apply_records(message))

    def _apply_records(self, message: Committed) -> Steps[None]:
        if message.known_end >= 0:
            self._known_end = message.known_end
        image = self.image.build_from_snapshot(()) if message.snapshot else self.image
        for record in islice(
            iter_commit_records(message), 0 if message.snapshot else self.applied - message.offset, None
        ):
            image.apply(record)
            yield None
        self.image = image
        self.applied = max(self.applied, message.next_offset)
        vars(self).pop("topic_ids_and_partition_counts", None)
        yield from self._notify_readers(self._all_readers())

    def _notify_readers(self, readers: list[_Reader]) -> Steps[None]:
        """A job of the line, so that the readers see the image between two commits."""
        for reader in readers:
            if reader.committed is not None and self.applied >= max(self._known_end, reader.committed):
                reader.notify()
                yield None
