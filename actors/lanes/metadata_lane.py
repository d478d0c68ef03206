"""How an actor follows the metadata log: at a Controller, in order, and never back to an older state."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

import msgspec

from ..messages import AnyMessage, Committed, Subscribe
from ..metadata.image import MetadataImage, MetadataRecord
from .kept_lane import FIRST_S, Dial, KeptLane
from .lane import Lane, LaneError
from .stream import Frame
from .suspicion import Suspicion

log: logging.Logger = logging.getLogger(__name__)

SUBSCRIBE_S = 30.0
# The records of a large commit that are decoded at once.
PACKED_RECORDS = 500

_piece: msgspec.msgpack.Decoder[list[MetadataRecord]] = msgspec.msgpack.Decoder(list[MetadataRecord])


def pack_records(message: Committed) -> Committed:
    """The same commit with all but its first records packed, so that its receiver can decode them in steps."""
    first, *more = (
        message.records[at : at + PACKED_RECORDS] for at in range(0, len(message.records) or 1, PACKED_RECORDS)
    )
    return msgspec.structs.replace(message, records=first, packed=list(map(msgspec.msgpack.encode, more)))


def iter_commit_records(message: Committed) -> Iterator[MetadataRecord]:
    """All records of a commit that may be packed."""
    yield from message.records
    for piece in message.packed:
        yield from _piece.decode(piece)


class MetadataLane:
    """Keeps a lane to a Controller, and calls ``take`` with the records that continue the follower's state.

    ``applied`` gives the offset below which the follower has everything, ``image`` the resulting image. Where records
    are missing, or a snapshot would lead back, the lane is closed and dialled again: the next answer to ``Subscribe``
    fits. With ``suspicion`` a Controller that does not answer is reported to Node. ``origin`` gives the cluster id and
    the history for ``Subscribe``. With ``packed``, ``take`` must read the records by ``iter_commit_records``.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dial: Dial,
        *,
        image: Callable[[], MetadataImage],
        applied: Callable[[], int],
        take: Callable[[Committed], None],
        on_open: Callable[[Lane], None] = lambda lane: None,
        on_closed: Callable[[], None] = lambda: None,
        origin: Callable[[], tuple[str, bytes]] = lambda: ("", b""),
        first_s: float = FIRST_S,
        longest_s: float,
        has_next_peer: Callable[[], bool] = lambda: False,
        subscribe_s: float = SUBSCRIBE_S,
        suspicion: Suspicion | None = None,
        packed: bool = False,
    ) -> None:
        self._image = image
        self._applied = applied
        self._take = take
        self._origin = origin
        self._opened = on_open
        self._gone = on_closed
        self._subscribe_s = subscribe_s
        self._suspicion = suspicion
        self._packed = packed
        self._kept = KeptLane(
            loop,
            dial,
            on_open=self._on_open,
            on_message=self._on_message,
            on_closed=self._on_closed,
            first_s=first_s,
            longest_s=longest_s,
            has_next_peer=has_next_peer,
        )

    @property
    def lane(self) -> Lane | None:
        """The lane, None while there is none."""
        return self._kept.lane

    def close(self, reason: str = "closed here") -> None:
        """Stop following the metadata log."""
        self._kept.close(reason)

    def _on_open(self, lane: Lane) -> None:
        # By callback: the records after the answer may come in the same read, and must be taken after it.
        cluster, history = self._origin()
        message = Subscribe(from_offset=self._applied(), cluster=cluster, history=history, packed=self._packed)
        if self._suspicion is None:
            lane.call(message, on_reply=self._on_subscribed, timeout_s=self._subscribe_s)
        else:
            self._suspicion.call_with_hang_detection(
                lane, message, on_reply=self._on_subscribed, timeout_s=self._subscribe_s
            )
        self._opened(lane)

    def _on_subscribed(self, reply: AnyMessage | LaneError) -> None:
        if isinstance(reply, Committed):
            self._receive_commit(reply)
        elif self.lane is not None:
            self.lane.close(f"cannot follow the metadata log: {reply}")

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if isinstance(message, Committed):
            self._receive_commit(message)

    def _receive_commit(self, committed: Committed) -> None:
        lane, applied = self.lane, self._applied()
        if lane is None or lane.closed:
            return
        if committed.snapshot:
            if self._image().is_stale_snapshot(applied, committed.next_offset, committed.records):
                log.error("a snapshot of the metadata log up to %d goes back, and is not taken", committed.next_offset)
                lane.close(f"a snapshot of the metadata log up to {committed.next_offset}, but {applied} is applied")
                return
        elif committed.offset > applied:
            lane.close(f"metadata from {committed.offset} on, but only {applied} is applied")
            return
        self._take(committed)

    def _on_closed(self, lane: Lane, reason: str) -> None:
        log.info("the lane to the controller closed: %s", reason)
        self._gone()
