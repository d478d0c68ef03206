"""How a companion reads its partition's log: from the files, up to the high watermark that the leader reports.

Only committed records are read. Without requests the log is read a few times a second at most, so that a busy offsets
partition does not pay for an index that is not used.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from logeion.log.reading.view import LogView
from logeion.log.steps import Steps
from logeion.wire.batch import BatchHeader, iter_headers
from logeion.wire.errors import RequestTimedOutError, UnknownServerError
from logeion.wire.records import decode_batch_records
from logeion.wire.spans import split_batch_by_page

from ..lanes.lane import Lane, LaneTimeout
from ..lanes.suspicion import Suspicion
from ..messages import Advanced, Message, Watch
from ..runtime.loop.pacer import Line

READ_BYTES = 1_048_576
BATCH_BYTES_MAX = 128 * 1024 * 1024
# Pause between two reads of a log that grows.
FOLLOW_S = 0.25
# A watch is asked again after this long without news.
WATCH_S = 300.0
STATE_S = 10.0


class Tail:
    """Calls ``on_record(key, value)`` for every record, in order. Raises ``LaneError`` when the leader is gone.

    A reader that needs markers or record headers gives ``on_batch(batch, header)`` instead. A large batch comes in
    parts. The calls are jobs of ``line``, so no other job of that line sees half a batch.

    ``skip_batches(data, at)`` may pass over batches that the reader does not need. It returns the position of a batch.
    """

    def __init__(
        self,
        lane: Lane,
        *,
        epoch: int,
        view: LogView,
        line: Line,
        on_record: Callable[[bytes, bytes | None], None] | None = None,
        on_batch: Callable[[memoryview, BatchHeader], None] | None = None,
        skip_batches: Callable[[memoryview, int], int] = lambda data, at: at,
        suspicion: Suspicion,
    ) -> None:
        # The next offset to read. It only grows, and all records below it are committed.
        self.read_to: int = 0
        self._lane = lane
        # The leader epoch that each request names. A new leader needs a new Tail.
        self._epoch = epoch
        self._view = view
        self._line = line
        self._on_record = on_record
        self._on_batch = on_batch or self._deliver_records
        self._skip_batches = skip_batches
        self._suspicion = suspicion
        # One reader at a time. A reader that had to wait finds most of its records read already.
        self._reading = asyncio.Lock()

    async def catch_up(self) -> Advanced:
        """Read all that the leader knows to be committed at this moment."""
        async with self._reading:
            state = await self._request_leader_state(-1, STATE_S)
            await self._read_to_high_watermark(state)
            return state

    async def read_all_committed(self, timeout_s: float) -> None:
        """Read everything that any client knows to be committed by this moment. Raises ``RequestTimedOutError``.

        A new leader's high watermark may be lower than what the old leader has acknowledged. But that never reaches
        past the offset at which the new leader epoch begins. Until the high watermark has come there, an answer could
        lack positions whose commit was acknowledged.
        """
        state = await self.catch_up()
        if state.high_watermark < state.epoch_start:
            await self.read_until_offset(state.epoch_start, timeout_s)

    async def read_until_offset(self, end: int, timeout_s: float) -> None:
        """Read up to ``end`` once that is committed; raises ``RequestTimedOutError``.

        Only the wait for the leader counts against ``timeout_s``. Reading a long log may take much longer.
        """
        left = timeout_s
        async with self._reading:
            if self.read_to < end:
                await self._read_to_high_watermark(await self._request_leader_state(-1, STATE_S))
            while self.read_to < end:
                asked = self._lane.loop.time()
                try:
                    # The leader answers only once the offset is committed, so a missing answer does not mean that the
                    # leader is gone.
                    state = await self._request_leader_state(end - 1, left) if left > 0 else None
                except LaneTimeout:
                    state = None
                if state is None:
                    raise RequestTimedOutError(f"offset {end} of the partition is not committed in time")
                left -= self._lane.loop.time() - asked
                await self._read_to_high_watermark(state)

    async def follow(self) -> None:
        """Keep reading new records, for as long as the lane is open."""
        while True:
            try:
                state = await self._request_leader_state(self.read_to, WATCH_S)
            except LaneTimeout:
                continue
            async with self._reading:
                await self._read_to_high_watermark(state)
            await asyncio.sleep(FOLLOW_S)

    async def _request_leader_state(self, offset: int, timeout_s: float) -> Advanced:
        message = Watch(epoch=self._epoch, offset=offset)
        reply: Message
        if offset < 0:
            reply = await self._suspicion.request_with_hang_detection(self._lane, message, timeout_s=timeout_s)
        else:
            reply = await self._lane.request(message, timeout_s=timeout_s)
        if not isinstance(reply, Advanced):
            raise UnknownServerError(f"{type(reply).__name__} came where the partition's state was due")
        return reply

    async def _read_to_high_watermark(self, state: Advanced) -> None:
        self.read_to = max(self.read_to, state.log_start)
        while self.read_to < state.high_watermark:
            found = self._view.locate_batches(
                self.read_to,
                READ_BYTES,
                end_offset=state.high_watermark,
                end_segment=state.segment,
                end_position=state.position,
                log_start=state.log_start,
            )
            if found is None:
                # Compaction has removed the last records before the high watermark.
                self.read_to = state.high_watermark
                return
            try:
                data = found.read()
            finally:
                found.release()
            await self._line.run_job(self._process_batches(memoryview(data)))
            # The first read of a long log must not keep pings waiting.
            await asyncio.sleep(0)

    def _process_batches(self, data: memoryview) -> Steps[None]:
        at = 0
        while found := next(iter_headers(data, self._skip_batches(data, at)), None):
            at, header = found
            if header.last_offset >= self.read_to:
                for part in split_batch_by_page(data[at : at + header.size], header):
                    self._on_batch(*part)
                    yield None
            self.read_to = max(self.read_to, header.next_offset)
            at += header.size

    def _deliver_records(self, batch: memoryview, header: BatchHeader) -> None:
        if self._on_record is not None and not header.is_control:
            for record in decode_batch_records(batch, header, max_bytes=BATCH_BYTES_MAX):
                if record.offset >= self.read_to and record.key is not None:
                    self._on_record(record.key, record.value)

    def close(self) -> None:
        """Close the log's files."""
        self._view.close()
