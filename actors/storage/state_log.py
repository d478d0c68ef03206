"""The shell of an actor whose state is the log of a partition, as for a consumer group or for transactions.

Such an actor takes four steps:

1. Fence. After ``fence_other_writers`` the partition refuses the appends of the earlier incarnations.
2. Replay. The actor reads all that they have written, once that is committed. Only then does the actor listen.
3. Append. The machine decides a request, and ``writer.append_records`` appends the records.
4. Answer at commit. ``writer.call_when_committed`` holds an answer back until the records before it are committed.

A partition that lacks in-sync replicas or disk space refuses a batch, and writes nothing. The writer holds that batch
and sends it again, before any later one. Meanwhile ``writer.refusal`` is the answer to requests that would write.

After any other failed append the content of the log is in doubt. So the actor ends, and the next one replays.

    class CounterShell(StateLogShell):
        async def start(self):
            self.machine = CounterMachine()
            await self.replay(await self.fence_other_writers("counter"), self.machine.load)
            self.listen("counter")

        @handles(Count)
        def count(self, lane, request, message):
            if self.writer.refusal is not None:
                return self.writer.refusal
            records, answer = self.machine.handle(message)
            self.writer.write(records)
            self.writer.call_when_committed(partial(lane.reply, request, answer))
"""

from __future__ import annotations

import dataclasses
import logging
from collections import deque
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from logeion.log.reading.view import Descriptors, LogView
from logeion.log.steps import Steps
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.errors import (
    CoordinatorNotAvailableError,
    InvalidProducerEpochError,
    InvalidTxnStateError,
    KafkaStorageError,
    NotEnoughReplicasError,
    RequestTimedOutError,
)
from logeion.wire.records import Record, build_batch

from ..backoff import Backoff
from ..component import Component
from ..lanes.lane import Lane, LaneError, OnReply, RefusedError
from ..lanes.suspicion import Suspicion
from ..messages import AnyMessage, Append, Appended, OpenWriter, Refused, Watch, WriterOpened
from ..messages.groups import InTransaction
from ..runtime.companion import START_S, CompanionShell
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from .tail import Tail

log: logging.Logger = logging.getLogger(__name__)

# Limit for the appends under way; what is decided meanwhile is the next batch.
APPENDS = 4
# Transactions cannot share a batch, so more of their appends may be under way.
TRANSACTIONAL_APPENDS = 64
APPEND_MS = 10_000
# A waiting batch takes in further decisions up to this size; one decision is never split.
BATCH_BYTES = 4 * 1024 * 1024
# With these codes the partition refuses a transactional batch, and writes nothing of it.
NOT_WRITTEN: tuple[int, ...] = (InvalidProducerEpochError.code, InvalidTxnStateError.code, NotEnoughReplicasError.code)
# With these codes it refuses any batch for now. A leader whose log is in doubt ends, and so ends this actor.
RETRIABLE: tuple[int, ...] = (NotEnoughReplicasError.code, KafkaStorageError.code)
# The first and the longest pause before a held batch is sent again.
RETRY_S, RETRY_MAX_S = 0.05, 2.0
# The most bytes that wait behind a held batch. With more the actor ends.
BEHIND_HELD_BYTES = 64 * 1024 * 1024
# The records that are encoded in one step.
STEP_RECORDS = 100


class StateLogShell(CompanionShell):
    """A subclass calls ``fence_other_writers``, ``replay_log`` and ``listen`` in its ``start``, in this order."""

    writer: StateWriter
    _partition: Lane

    async def fence_other_writers(self, name: str) -> int:
        """Become the only writer of this name, and make ``writer``. Returns the end of the log at that moment."""
        self._partition = await self.dial_partition_leader()
        session = OpenWriter(epoch=self.spec.epoch, writer=name, incarnation=self.spec.incarnation)
        opened = await self.request_or_exit(self._partition, session, WriterOpened)
        self.writer = StateWriter(self.system, self._partition, session, self.suspicion, self._on_append_failed)
        return opened.end

    async def replay_log(self, end: int, on_record: Callable[[bytes, bytes | None], None]) -> None:
        """Call ``on_record(key, value)`` for each record, until the log is committed and read up to ``end``."""
        spec = self.spec
        view = LogView(Path(spec.log_directory), descriptors=Descriptors(self.system.files))
        line = Line(self.system.pacer, self.loop)
        tail = Tail(
            self._partition, epoch=spec.epoch, view=view, line=line, on_record=on_record, suspicion=self.suspicion
        )
        try:
            await tail.read_until_offset(end, START_S)
        except (LaneError, RequestTimedOutError) as error:
            self.on_leader_lost(f"the log cannot be read: {error}", error)
        tail.close()

    def _on_append_failed(self, reply: AnyMessage | LaneError) -> None:
        name, seconds = f"{self.spec.topic}-{self.spec.partition}", APPEND_MS // 1000
        self.on_leader_lost(
            f"an append to {name} failed (its timeout is {seconds} s), so the log is read again: {reply}", reply
        )


def build_append_request(session: OpenWriter) -> Append:
    """The request for each append of this session. The partition refuses it once a later session is open."""
    return Append(
        epoch=session.epoch, acks=-1, timeout_ms=APPEND_MS, writer=session.writer, incarnation=session.incarnation
    )


class _Batch:
    """The records of one or more whole decisions."""

    def __init__(self, number: int, transaction: InTransaction | None, on_refused: Callable[[], None] | None) -> None:
        self.number = number
        self.transaction = transaction
        self.on_refused = on_refused
        self.records: list[Record] = []
        self.size = 0

    def encode_in_steps(self, timestamp: int) -> Steps[bytes]:
        part = self._encode_records_from(0, timestamp)
        if len(self.records) <= STEP_RECORDS:
            return part
        body = bytearray(part[HEADER_SIZE:])
        for first in range(STEP_RECORDS, len(self.records), STEP_RECORDS):
            yield None
            part = self._encode_records_from(first, timestamp)
            body += part[HEADER_SIZE:]
        return pack_batch(dataclasses.replace(read_header(part), count=len(self.records)), body)

    def _encode_records_from(self, first: int, timestamp: int) -> bytes:
        records = self.records[first : first + STEP_RECORDS]
        for offset, record in enumerate(records, first):
            record.offset, record.timestamp = offset, timestamp
        if self.transaction is None:
            return build_batch(records, base_offset=0)
        return build_batch(
            records,
            base_offset=0,
            producer_id=self.transaction.producer_id,
            producer_epoch=self.transaction.producer_epoch,
            base_sequence=0,
            transactional=True,
        )


class StateWriter(Component):
    """Appends in the ``session`` that is open on ``partition``. ``on_failed(reply)`` must end the actor.

    Records that are written in one turn of the loop are one batch and one append. The next append need not wait for it,
    because the partition keeps their order.
    """

    def __init__(
        self, system: System, partition: Lane, session: OpenWriter, suspicion: Suspicion, on_failed: OnReply
    ) -> None:
        super().__init__(system.loop)
        # Batches are numbered; ``made`` is the newest. All up to ``done`` are committed or refused.
        # These are not offsets. ``done <= made``, and they are equal when no batch is pending.
        self.made: int = 0
        self.done: int = 0
        # Batches are built and sent by the jobs of this line, in their order, large ones in steps.
        self.line: Line = Line(system.pacer, system.loop)
        # The answer to a request that would write, while a batch is held.
        self.refusal: Refused | None = None
        # The refused batches that must be sent again, by number.
        self._held: dict[int, _Batch] = {}
        self._backoff = Backoff(RETRY_S, RETRY_MAX_S)
        self._under_way = 0
        self._system = system
        self._partition = partition
        self._suspicion = suspicion
        self._on_failed = on_failed
        self._append = replace(build_append_request(session), attempt=1)
        # Whether the partition refuses the rest of this attempt. The next begins when all appends are answered.
        self._attempt_refused = False
        self._probe = Watch(epoch=session.epoch, offset=-1)
        self._unsent: deque[_Batch] = deque()
        self._flushing = False
        # A refusal may overtake the answers for earlier batches, and waits here.
        self._finished: set[int] = set()
        # The calls of ``call_when_committed``, each with the batch that it waits for, in order.
        self._waiting: deque[tuple[int, Callable[[], object], Callable[[Refused], object] | None]] = deque()

    @property
    def can_send_now(self) -> bool:
        """Whether a new batch could be sent at once."""
        return self.made - self.done < APPENDS

    def append_records(
        self,
        records: list[Record],
        transaction: InTransaction | None = None,
        on_refused: Callable[[], None] | None = None,
        *,
        at_once: bool = False,
    ) -> None:
        """Append these records atomically. They get offsets and timestamps.

        The batch waits one turn of the loop for further records, unless ``at_once``. It still waits for the pacer.

        The records of a producer's ``transaction`` are a batch of their own. If the partition refuses that batch and
        has written nothing, ``on_refused`` is called. The batch then holds back no answer.
        """
        if not records:
            return
        size = sum(map(_record_size, records))
        batch = self._unsent[-1] if self._unsent else None
        if batch is None or transaction or batch.transaction or batch.size + size > BATCH_BYTES:
            self.made += 1
            batch = _Batch(self.made, transaction, on_refused)
            self._unsent.append(batch)
        batch.records += records
        batch.size += size
        if at_once:
            self._send_pending_batches()
        elif not self._flushing:
            self._flushing = True
            self._system.loop.call_soon(self._send_pending_batches)

    def call_when_committed(
        self, call: Callable[[], object], if_held: Callable[[Refused], object] | None = None
    ) -> None:
        """Make this call once all that was written so far is committed. That may be now.

        If the call would wait for a held batch, ``if_held(refusal)`` is called in its place.
        """
        if self.made == self.done:
            call()
        elif self.refusal is not None and if_held is not None:
            if_held(self.refusal)
        else:
            self._waiting.append((self.made, call, if_held))

    def _send_pending_batches(self) -> None:
        self._flushing = False
        while self._unsent and not self._held and not self._attempt_refused:
            if self._unsent[0].number - self.done > (TRANSACTIONAL_APPENDS if self._unsent[0].transaction else APPENDS):
                return
            self._under_way += 1
            self.line.add_job(self._send_batch(self._unsent.popleft()))

    def _send_batch(self, batch: _Batch) -> Steps[None]:
        data = yield from batch.encode_in_steps(self._system.now_ms())
        append = replace(self._append, enlisted_at=batch.transaction.enlisted_at) if batch.transaction else self._append

        def on_reply(reply: AnyMessage | LaneError) -> None:
            self._under_way -= 1
            if isinstance(reply, RefusedError) and reply.code in RETRIABLE:
                self._attempt_refused = True
            if self._attempt_refused and not self._under_way:
                self._attempt_refused = False
                self._append = replace(self._append, attempt=self._append.attempt + 1)
            if isinstance(reply, Appended):
                if self._held and min(self._held) < batch.number:
                    self._on_failed(LaneError("a batch was written behind one that was refused"))
                    return
                self._finish_batch(batch.number)
            elif batch.on_refused and isinstance(reply, RefusedError) and reply.code in NOT_WRITTEN:
                batch.on_refused()
                self._finish_batch(batch.number)
            elif isinstance(reply, RefusedError) and reply.code in RETRIABLE and self._can_hold_for_retry():
                self._hold_for_retry(batch, reply.reason)
            else:
                self._on_failed(reply)
                return
            if self._held and not self._under_way:
                self.start_timer(self._backoff.next_delay_s(), self._retry_held_batch)

        timeout_s = APPEND_MS / 1000 + 1.0
        self._suspicion.call_with_hang_detection(
            self._partition, append, (data,), on_reply=on_reply, timeout_s=timeout_s, probe=self._probe
        )

    def _can_hold_for_retry(self) -> bool:
        return sum(batch.size for batch in self._unsent) <= BEHIND_HELD_BYTES

    def _hold_for_retry(self, batch: _Batch, reason: str) -> None:
        if not self._held:
            log.warning("the coordinator of %r refuses changes until it can write: %s", self._append.writer, reason)
        self._held[batch.number] = batch
        refusal = Refused(code=CoordinatorNotAvailableError.code, reason=f"the coordinator cannot write: {reason}")
        self.refusal = refusal
        waiting, self._waiting = self._waiting, deque()
        for number, call, if_held in waiting:
            if if_held is not None and number >= batch.number:
                if_held(refusal)
            else:
                self._waiting.append((number, call, if_held))

    def _retry_held_batch(self) -> None:
        """Held batches are sent one at a time, so that none can pass another."""
        self._under_way += 1
        self.line.add_job(self._send_batch(self._held[min(self._held)]))

    def _finish_batch(self, number: int) -> None:
        if self._held:
            self._held.pop(number, None)
            self._backoff.failures = 0
            if not self._held:
                self.refusal = None
                log.info("the coordinator of %r can write again", self._append.writer)
        self._finished.add(number)
        while self.done + 1 in self._finished:
            self.done += 1
            self._finished.remove(self.done)
        while self._waiting and self._waiting[0][0] <= self.done:
            self._waiting.popleft()[1]()
        self._send_pending_batches()


def _record_size(record: Record) -> int:
    size = len(record.key or b"") + len(record.value or b"")
    for _, value in record.headers:
        size += len(value or b"")
    return size
