"""A reader's view of the records below a partition's local start. The node's Tiering process brings them into files."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.log.reading.view import ByteRange, Descriptor
from logeion.wire.errors import KafkaStorageError

from .. import messages as m
from ..component import Component
from ..lanes.calls import OnReply, future_result_setter
from ..lanes.lane import LaneError, RefusedError, socket_path
from ..lanes.pool import LanePool
from ..runtime.system import System
from . import chunk_file
from .chunk_file import RemoteSlice

# A reader gets an error if Tiering has no answer by then. The download goes on.
ANSWER_S = 10.0
# The pause after a failure.
AGAIN_S = 0.25
# The limit on a reader's cached chunks, failures and pending requests, for one partition.
PLACES_MAX = 64


class RemoteReadError(KafkaStorageError):
    """Remote records cannot be read now. The local log is not damaged, and clients retry."""


def error_from_reply(reply: m.Message | LaneError) -> RemoteReadError:
    """The error for what came instead of Tiering's answer."""
    cause = reply.reason if isinstance(reply, RefusedError) else f"the tiering process does not answer ({reply})"
    return RemoteReadError(f"remote records cannot be read now: {cause}")


class RemoteReads(Component):
    """An actor's lane to its node's Tiering process, dialled when it is first needed."""

    def __init__(self, system: System, run_dir: Path) -> None:
        super().__init__(system.loop)
        self.system = system
        self.directory: str = chunk_file.cache_directory(run_dir)
        self._lanes: LanePool[str] = LanePool(system.loop, lambda name: system.dial(socket_path(run_dir, name)))

    def send_request(self, message: m.ReadRemote | m.SearchRemote, on_reply: OnReply) -> None:
        """Ask Tiering."""
        self._lanes.call(m.TIERING, message, on_reply, ANSWER_S)

    async def fetch_chunk(self, message: m.ReadRemote) -> m.ChunkCached:
        """Wait for one chunk. Raises ``RemoteReadError``."""
        answer: asyncio.Future[m.AnyMessage | LaneError] = self.loop.create_future()
        self.send_request(message, future_result_setter(answer))
        if not isinstance(reply := await answer, m.ChunkCached):
            raise error_from_reply(reply)
        return reply

    def read_slice(
        self, chunk: m.ChunkCached, offset: int, end: int, max_bytes: int, committed: bool
    ) -> RemoteSlice | None:
        """See ``chunk_file.read_slice``. Any thread may call this."""
        return chunk_file.read_slice(self.system.files, self.directory, chunk, offset, end, max_bytes, committed)

    def open_span(self, span: m.FileSpan) -> ByteRange | None:
        """The batches that another reader has found; None if their chunk has left the cache. Raises ``OSError``."""
        try:
            file = Descriptor(self.system.files, f"{self.directory}/{span.chunk}")
        except FileNotFoundError:
            return None
        return ByteRange(file, span.position, span.size, span.first_offset, span.segment)

    def close(self) -> None:
        """Close the lane."""
        self._lanes.close()


class RemoteView:
    """One partition in one leader epoch. It never waits: ``on_answer`` is called when a read is worth another try."""

    def __init__(self, reads: RemoteReads, key: tuple[str, int], epoch: int, on_answer: Callable[[], None]) -> None:
        # The leader epoch that this view was made for.
        self.epoch = epoch
        self._reads = reads
        self._key = key
        self._on_answer = on_answer
        self._chunks: deque[m.ChunkCached] = deque(maxlen=PLACES_MAX)
        self._asked: set[int] = set()
        # What came instead of the chunk when these offsets were last asked for.
        self._failures: dict[int, m.Message | LaneError] = {}

    @property
    def has_pending_requests(self) -> bool:
        """Whether ``on_answer`` will be called."""
        return bool(self._asked)

    def read_slice(self, offset: int, end: int, max_bytes: int, committed: bool) -> RemoteSlice | None:
        """As ``chunk_file.read_slice``; also None while the chunk is on its way.

        Raises ``RemoteReadError`` if the last attempt has failed. The next one is then under way.
        """
        if offset >= end:
            return None
        while chunk := next((chunk for chunk in self._chunks if chunk.start <= offset < chunk.end), None):
            try:
                return self._reads.read_slice(chunk, offset, end, max_bytes, committed)
            except FileNotFoundError:
                self._chunks.remove(chunk)
            except OSError as error:
                raise RemoteReadError(f"the cache {self._reads.directory} cannot be read: {error}") from error
        if offset not in self._asked and len(self._asked) < PLACES_MAX:
            self._asked.add(offset)
            request = m.ReadRemote(topic_id=self._key[0], partition=self._key[1], epoch=self.epoch, offset=offset)
            self._reads.send_request(request, partial(self._on_chunk_reply, offset))
        if offset in self._failures:
            raise error_from_reply(self._failures[offset])
        return None

    def _on_chunk_reply(self, offset: int, reply: m.Message | LaneError) -> None:
        if isinstance(reply, m.ChunkCached):
            self._failures.pop(offset, None)
            if reply not in self._chunks:
                self._chunks.appendleft(reply)
            self._finish_request(offset)
            return
        self._failures[offset] = reply
        if len(self._failures) > PLACES_MAX:
            del self._failures[next(iter(self._failures))]
        self._reads.start_timer(AGAIN_S, self._finish_request, offset)

    def _finish_request(self, offset: int) -> None:
        self._asked.remove(offset)
        self._on_answer()
