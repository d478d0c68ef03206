"""A Coordinator's service for one group: its machine decides, the records are committed, then the answers are sent.

Records made in one turn of the loop are one batch and one append. The next append need not wait for it, because the
partition keeps their order. An answer waits for every record made before it (``Step``).

The positions of a transaction are a batch of their own. The group index answers fetches of such positions.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from logeion.log.steps import Steps, aside
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    InvalidProducerEpochError,
    InvalidRequestError,
    InvalidTxnStateError,
    NotCoordinatorError,
    NotEnoughReplicasError,
)
from logeion.wire.records import build_batch

from ..lanes.lane import Lane, LaneError, RefusedError
from ..lanes.suspicion import Suspicion
from ..messages import (
    AnyMessage,
    Append,
    Appended,
    CommitOffsets,
    ConsumerHeartbeat,
    DeleteGroup,
    DeleteOffsets,
    DescribeGroup,
    FetchOffsets,
    GroupsListed,
    HeartbeatGroup,
    JoinGroup,
    LeaveGroup,
    ListGroups,
    Message,
    OffsetsCommitted,
    OffsetsFetched,
    Refused,
    SyncGroup,
    Watch,
)
from ..runtime.pacer import Line
from ..runtime.system import System
from .machine import MANY, GroupMachine, Request
from .records import ConsumerValue, GroupRecord, MemberValue, OffsetKey, OffsetValue
from .step import Now, PendingRecords, Step, Token
from .stored import GroupStore, Stored

REQUESTS = (
    HeartbeatGroup,
    CommitOffsets,
    FetchOffsets,
    JoinGroup,
    SyncGroup,
    LeaveGroup,
    ConsumerHeartbeat,
    DescribeGroup,
    DeleteGroup,
    DeleteOffsets,
)

# Limit for the appends under way; what is decided meanwhile is the next batch.
APPENDS = 4
# Transactions cannot share a batch, so more of their appends may be under way.
PENDING_APPENDS = 64
APPEND_S = 10.0
# A waiting batch takes in further decisions up to this size; one decision is never split.
BATCH_BYTES = 4 * 1024 * 1024
# With these codes the partition refuses a transactional batch, and writes nothing of it.
NOT_WRITTEN: tuple[int, ...] = (InvalidProducerEpochError.code, InvalidTxnStateError.code, NotEnoughReplicasError.code)
# The records that are encoded in one step.
STEP_RECORDS = 100
# The most requests that wait while a thread decides an earlier one.
WAITING_MAX = 100_000
INDEX_S = 10.0
# How often the index is asked about positions in doubt, so that they can expire.
SETTLE_S = 60.0


class _Batch:
    """Stored records of one or more whole decisions."""

    def __init__(self, number: int, pending: PendingRecords | None) -> None:
        self.number = number
        self.pending = pending
        self.records: list[Stored] = []
        self.size = 0

    def build(self, timestamp: int) -> Steps[bytes]:
        part = self._part(0, timestamp)
        if len(self.records) <= STEP_RECORDS:
            return part
        body = bytearray(part[HEADER_SIZE:])
        for first in range(STEP_RECORDS, len(self.records), STEP_RECORDS):
            yield None
            part = self._part(first, timestamp)
            body += part[HEADER_SIZE:]
        return pack_batch(replace(read_header(part), count=len(self.records)), body)

    def _part(self, first: int, timestamp: int) -> bytes:
        some = self.records[first : first + STEP_RECORDS]
        records = [stored_record.record(offset, timestamp) for offset, stored_record in enumerate(some, first)]
        if self.pending is None:
            return build_batch(records, base_offset=0)
        of = self.pending.transaction
        return build_batch(
            records,
            base_offset=0,
            producer_id=of.producer_id,
            producer_epoch=of.producer_epoch,
            base_sequence=0,
            transactional=True,
        )


class GroupService:
    """One group. ``writer`` and ``incarnation`` name the session that ``OpenWriter`` opened on ``partition``.

    ``fatal(reason, cause)`` ends the process: after a failed or doubtful append the content of the log is unknown.
    ``went_idle()`` is called once, when the group needs no process any more. By then requests are refused, so that
    gateways ask the next Coordinator.
    """

    def __init__(
        self,
        system: System,
        partition: Lane,
        machine: GroupMachine,
        *,
        store: GroupStore,
        index: Lane,
        epoch: int,
        writer: str,
        incarnation: int,
        idle_s: float,
        fatal: Callable[[str, object], None],
        went_idle: Callable[[], None],
        suspicion: Suspicion,
    ) -> None:
        self.machine = machine
        self.leaving: bool = False
        # Is told each new state of the group.
        self.on_state: Callable[[str], None] = lambda state: None
        self._state = machine.entry().state if machine.exists else "Empty"
        self._system = system
        self._loop: asyncio.AbstractEventLoop = system.loop
        self._partition, self._index, self._store = partition, index, store
        self._epoch, self._writer, self._incarnation = epoch, writer, incarnation
        self._fatal, self._went_idle = fatal, went_idle
        self._suspicion = suspicion
        self._probe = Watch(epoch=epoch, offset=-1)
        # Only the jobs of this line touch the machine, because a long decision runs in a thread.
        self._deciding = Line(system.pacer, system.loop)
        # Decisions are carried out in their order, large ones in steps. The machine may be ahead meanwhile.
        self._line = Line(system.pacer, system.loop)
        self._tokens = itertools.count(1)
        self._waiting: dict[Token, tuple[Lane, int]] = {}
        # Fetches that the index must answer, and commits that the partition has refused.
        self._referred: dict[Token, FetchOffsets] = {}
        self._refused: set[Token] = set()
        # Batches are numbered; ``_made`` is the newest. All up to ``_done`` are committed or refused. A refusal may
        # overtake the answers for earlier batches, and waits in ``_finished``.
        self._finished: set[int] = set()
        self._unsent: deque[_Batch] = deque()
        self._made = self._done = 0
        self._flushing = False
        # Answers, each with the batch it waits for, in order.
        self._replies: deque[tuple[int, Token, Message]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self._settling = self._topics_due = False
        self._idle_s = idle_s
        self._touched = self._loop.time()

    def now(self) -> Now:
        """The loop's clock and the wall's."""
        return Now(self._loop.time(), self._system.now_ms())

    def start(self, *, upkeep: bool = False) -> None:
        """Start the clocks of the loaded group; requests may come now. With ``upkeep`` it ends once it is idle."""
        self.machine.loaded(self.now())
        self._arm()
        self._settle_later()
        if upkeep:
            self._touched = -math.inf
        self._loop.call_later(0.0 if upkeep else self._idle_s, self._deciding.call, self._look_idle)

    # Requests

    def on_message(self, lane: Lane, request: int, message: AnyMessage) -> None:
        """Take a request from a gateway."""
        if self._deciding.jobs >= WAITING_MAX:
            reason = f"{WAITING_MAX} requests wait at this coordinator; ask again later"
            lane.reply(request, Refused(code=CoordinatorLoadInProgressError.code, reason=reason))
        else:
            self._deciding.add(self._take(lane, request, message))

    def _take(self, lane: Lane, request: int, message: AnyMessage) -> Steps[None]:
        if self.leaving:
            reason = "this coordinator is idle and about to end; ask for the next one"
            lane.reply(request, Refused(code=NotCoordinatorError.code, reason=reason))
        elif isinstance(message, REQUESTS):
            yield from self._handle(lane, request, message)
        elif isinstance(message, ListGroups):
            lane.reply(request, GroupsListed(groups=[self.machine.entry()] if self.machine.exists else []))
        else:
            refusal = f"a coordinator does not answer {type(message).__name__}"
            lane.reply(request, Refused(code=InvalidRequestError.code, reason=refusal))

    def _handle(self, lane: Lane, request: int, message: Request) -> Steps[None]:
        """Let the machine decide a request, and carry out the decision."""
        if isinstance(message, ConsumerHeartbeat) and message.subscribed_regex:
            yield from self.machine.match_ahead(self.machine.topics, message.subscribed_regex)
        token = next(self._tokens)
        self._waiting[token] = (lane, request)
        now = self.now()
        self._touched = now.mono
        if isinstance(message, FetchOffsets) and self.machine.offsets.doubts(message.partitions):
            self._referred[token] = message
        decide = partial(self.machine.handle, token, message, now, self._fresh_id(message))
        self.follow((yield from aside(decide, long=self.machine.takes_long(message))))
        if isinstance(message, (JoinGroup, LeaveGroup)):
            self._note_state()
        if isinstance(message, DeleteGroup) and not self.machine.exists:
            # Deleting many groups must not leave as many processes waiting to be idle.
            self._touched = -math.inf
            self._look_idle()

    def topics_changed(self, newest: Callable[[], Mapping[str, tuple[str, int]]]) -> None:
        """Take over the topics that ``newest`` returns when the earlier decisions are made."""
        if not self._topics_due:
            self._topics_due = True
            self._deciding.add(self._take_topics(newest))

    def _take_topics(self, newest: Callable[[], Mapping[str, tuple[str, int]]]) -> Steps[None]:
        self._topics_due = False
        topics = newest()
        yield from self.machine.match_ahead(topics)
        decide = partial(self.machine.topics_changed, topics, self.now())
        self.follow((yield from aside(decide, long=self.machine.takes_long())))

    def topics_gone(self, topic_ids: list[str]) -> None:
        """Drop the positions in these deleted topics."""
        self._deciding.add(self._drop_positions(topic_ids))

    def _drop_positions(self, topic_ids: list[str]) -> Steps[None]:
        decide = partial(self.machine.topics_gone, set(topic_ids))
        self.follow((yield from aside(decide, long=len(self.machine.offsets.committed) > MANY)))

    def _note_state(self, *, written: bool = False) -> None:
        state = self.machine.entry().state
        if state != self._state and (self.machine.exists or written):
            self._state = state
            self.on_state(state)

    def _fresh_id(self, message: Request) -> str:
        """An unused member id, as Kafka makes it: the instance's or the client's name, and a random part."""
        if isinstance(message, JoinGroup):
            return f"{message.instance_id or message.client_id}-{self._system.new_id()}"
        return self._system.new_id() if isinstance(message, ConsumerHeartbeat) else ""

    def follow(self, step: Step) -> None:
        """Append the records of this step, and send its answers once they are committed."""
        if step.records and type(step.records[-1].key) is not OffsetKey:
            self._note_state(written=True)
        self._line.add(self._carry_out(step))
        if step.pending is not None:
            self._settle_later()
        self._arm()

    def _carry_out(self, step: Step) -> Steps[None]:
        if step.records:
            self._queue((yield from self._stored(step.records)))
        if step.pending is not None:
            # A transaction shows that the feature is finalised. No tombstone of the migration may abort with it.
            yield from self._migrate()
            self._queue((yield from self._stored(step.pending.records)), step.pending)
        for token, reply in step.replies:
            if self._made == self._done:
                self._answer(token, reply)
            else:
                self._replies.append((self._made, token, reply))

    def _answer(self, token: Token, reply: Message) -> None:
        fetch = self._referred.pop(token, None)
        if fetch is not None and isinstance(reply, OffsetsFetched) and not reply.code:
            self._ask_index(fetch, lambda found: self._answer(token, found))
            return
        if token in self._refused:
            self._refused.remove(token)
            reply = OffsetsCommitted(code=InvalidTxnStateError.code)
        lane, request = self._waiting.pop(token)
        lane.reply(request, reply)

    # Positions in doubt

    def _ask_index(self, fetch: FetchOffsets, then: Callable[[OffsetsFetched], None]) -> None:
        def on_reply(reply: AnyMessage | LaneError) -> None:
            again = OffsetsFetched(code=CoordinatorLoadInProgressError.code)
            then(reply if isinstance(reply, OffsetsFetched) else again)

        self._index.call(fetch, on_reply=on_reply, timeout_s=INDEX_S)

    def _settle_later(self) -> None:
        if self.machine.offsets.in_doubt and not self._settling:
            self._settling = True
            self._line.add(self._plan_settling(dict(self.machine.offsets.in_doubt)))

    def _plan_settling(self, asked: dict[tuple[str, int], OffsetValue]) -> Steps[None]:
        """A job behind those that put these writes into batches."""
        yield None
        self._loop.call_later(SETTLE_S, self._deciding.call, partial(self._settle, asked, self._made))

    def _settle(self, asked: dict[tuple[str, int], OffsetValue], made: int) -> None:
        """Ask the index about these writes, which are in the batches up to ``made``."""
        if self._done >= made:
            fetch = FetchOffsets(group=self.machine.group, partitions=list(asked), require_stable=True)
            settle = self.machine.offsets.settle
            self._ask_index(fetch, lambda found: self._deciding.call(partial(settle, asked, found.offsets)))
        self._settling = False
        self._settle_later()

    # The log

    def migrate(self) -> None:
        """Rewrite the group's msgpack records, and write Kafka's format from now on. A second call does nothing."""
        self._line.add(self._migrate())

    def _migrate(self) -> Steps[None]:
        for stored in self._store.migrate():
            self._queue(stored)
            yield None

    def _stored(self, records: list[GroupRecord]) -> Steps[list[Stored]]:
        stored: list[Stored] = []
        for number, record in enumerate(records, 1):
            if self.machine.partitions > MANY and isinstance(record.value, (ConsumerValue, MemberValue)):
                stored += yield from aside(partial(self._store.write, record))
            else:
                stored += self._store.write(record)
            if not number % STEP_RECORDS:
                yield None
        return stored

    def _queue(self, stored: list[Stored], pending: PendingRecords | None = None) -> None:
        if not stored:
            return
        size = sum(stored_record.size for stored_record in stored)
        batch = self._unsent[-1] if self._unsent else None
        if batch is None or pending or batch.pending or batch.size + size > BATCH_BYTES:
            self._made += 1
            batch = _Batch(self._made, pending)
            self._unsent.append(batch)
        batch.records += stored
        batch.size += size
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flushing = False
        while self._unsent:
            if self._unsent[0].number - self._done > (PENDING_APPENDS if self._unsent[0].pending else APPENDS):
                return
            self._line.add(self._send(self._unsent.popleft()))

    def _send(self, batch: _Batch) -> Steps[None]:
        data, pending = (yield from batch.build(self._system.now_ms())), batch.pending
        message = Append(
            epoch=self._epoch,
            acks=-1,
            timeout_ms=int(APPEND_S * 1000),
            writer=self._writer,
            incarnation=self._incarnation,
            enlisted_at=pending.transaction.enlisted_at if pending else -1,
        )

        number = self._suspicion.begin(self._partition, self._probe)

        def on_reply(reply: AnyMessage | LaneError) -> None:
            self._suspicion.end(number)
            if isinstance(reply, Appended):
                self._finish(batch.number)
            elif pending and isinstance(reply, RefusedError) and reply.code in NOT_WRITTEN:
                self._refused.add(pending.token)
                self._finish(batch.number)
            else:
                self._fatal(f"an append to the offsets partition failed: {reply}", reply)

        self._partition.call(message, (data,), on_reply=on_reply, timeout_s=APPEND_S + 1.0)

    def _finish(self, number: int) -> None:
        self._finished.add(number)
        while self._done + 1 in self._finished:
            self._done += 1
            self._finished.remove(self._done)
        while self._replies and self._replies[0][0] <= self._done:
            _, token, reply = self._replies.popleft()
            self._answer(token, reply)
        self._flush()

    # Time

    def _arm(self) -> None:
        deadline = self.machine.deadline
        if deadline == self._timer_at:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._timer_at = deadline
        if deadline < math.inf:
            self._timer = self._loop.call_at(deadline, self._ring)

    def _ring(self) -> None:
        self._timer, self._timer_at = None, math.inf
        self._deciding.add(self._elapsed(self.now()))

    def _elapsed(self, now: Now) -> Steps[None]:
        """``now`` is when the timer went off: heartbeats that have come since then still wait in the line."""
        self.follow((yield from aside(partial(self.machine.elapsed, now), long=self.machine.takes_long())))

    def _look_idle(self) -> None:
        """End this service when the group has been idle for a while, after dropping what is past its retention."""
        if self.leaving:
            return
        rest = self._touched + self._idle_s - self._loop.time()
        if rest > 0 or not self.machine.idle:
            self._loop.call_later(max(rest, self._idle_s / 4), self._deciding.call, self._look_idle)
            return
        self.leaving = True
        self.follow(self.machine.expire(self.now()))
        self._leave()

    def _leave(self) -> None:
        if self._done == self._made and not self._waiting and not self._line.jobs:
            self._went_idle()
        else:
            self._loop.call_later(0.01, self._leave)
