"""TransactionCoordinator: the one writer of a partition of ``__transaction_state``, beside that partition's leader."""

from __future__ import annotations

import logging
from functools import partial
from pathlib import Path
from typing import Any, cast

from logeion.log.steps import Steps
from logeion.log.view import Descriptors, LogView
from logeion.wire.errors import InvalidRequestError, RequestTimedOutError
from logeion.wire.records import Record, build_batch

from .. import messages as m
from ..lanes.lane import Lane, LaneError, LaneListener, socket_path
from ..lanes.stream import Frame
from ..rules.transactions_topic import transactions_socket
from ..runtime.companion import START_S, CompanionShell
from ..runtime.leader_lanes import LeaderLanes
from ..runtime.pacer import Line
from ..runtime.topics import Topics
from ..storage.tail import Tail
from . import records
from .machine import Answer, TransactionMachine
from .markers import Markers

log: logging.Logger = logging.getLogger(__name__)

WRITER = "transactions"
# The limits for the appends under way, for the time of one append, and for the size at which a batch is closed.
APPENDS, APPEND_MS, BATCH_BYTES, BATCH_RECORDS = 4, 10_000, 1_048_576, 250
# How often the machine is told the time: while it has deadlines, and otherwise.
TICK_S, IDLE_TICK_S = 0.1, 60.0


class TransactionShell(CompanionShell):
    """Loads the machine from the log, appends its records and carries out its effects.

    A record for which nothing waits is appended with the next record, or at the next tick. A busy producer thus pays
    no append for the record that completes its transaction.
    """

    machine: TransactionMachine
    _partition: Lane

    def __init__(self, *surroundings: Any) -> None:
        super().__init__(*surroundings)
        spec = self.spec
        assert spec.epoch is not None
        self._epoch = spec.epoch
        self._leaders = LeaderLanes(self.system, spec.node, spec.run_dir, m.leader_socket, self.suspicion)
        self._topics: Topics = Topics(self.system, spec.run_dir, lambda: self._leaders.follow(self._topics.image))
        self._markers = Markers(self.loop, self._topics, self._leaders, spec.epoch, self._marked)
        self._append = m.Append(
            epoch=spec.epoch, acks=-1, timeout_ms=APPEND_MS, writer=WRITER, incarnation=spec.incarnation
        )
        self._probe = m.Watch(epoch=spec.epoch, offset=-1)
        self._appends = 0
        self._flushing = self._ticking = False

    async def start(self) -> None:
        """Fence the earlier coordinators, read the log, finish the prepared transactions, listen."""
        spec, deadline = self.spec, self.loop.time() + START_S
        assert spec.topic_id is not None and spec.partition is not None
        self._topics.start()
        self._partition = await self._dial(m.leader_socket(spec.topic_id, spec.partition), deadline)
        opening = m.OpenWriter(epoch=self._epoch, writer=WRITER, incarnation=spec.incarnation)
        opened: m.WriterOpened = await self._ask(self._partition, opening, deadline)
        line = Line(self.system.pacer, self.loop)
        newest = await self._read(line, opened.end)
        self.machine = TransactionMachine(self.config.transactions, opened.end, self._epoch)
        await line.run(self._load(newest))
        path = socket_path(spec.run_dir, transactions_socket(spec.topic_id, spec.partition))
        self.listener: LaneListener | None = self.system.listen(path, self._on_lane)
        self._wake()

    def _load(self, newest: dict[bytes, bytes | None]) -> Steps[None]:
        while newest:
            if (stored := records.decode(*newest.popitem())) is not None:
                self.machine.load(*stored)
            yield None

    async def _read(self, line: Line, end: int) -> dict[bytes, bytes | None]:
        """The newest value of each key, once the log is committed up to ``end``."""
        newest: dict[bytes, bytes | None] = {}
        directory = Path(self.spec.data_dir) / f"{self.spec.topic}-{self.spec.partition}"
        view = LogView(directory, descriptors=Descriptors(self.system.files))
        tail = Tail(
            self._partition,
            epoch=self._epoch,
            view=view,
            line=line,
            on_record=newest.__setitem__,
            suspicion=self.suspicion,
        )
        try:
            await tail.reach(end, START_S)
        except (LaneError, RequestTimedOutError) as error:
            self.lost(f"the log cannot be read: {error}", error)
        tail.close()
        return newest

    # Events

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.Enlist):
            self._markers.metadata_needed = max(self._markers.metadata_needed, message.applied)
        if isinstance(message, (m.Enlist, m.EndTransaction, m.InitProducer)):
            self.machine.handle((lane, request), message, self.system.now_ms())
        elif isinstance(message, m.ListTransactions):
            self.machine.describe((lane, request), message)
        else:
            reason = f"a transaction coordinator does not answer {type(message).__name__}"
            lane.reply(request, m.Refused(code=InvalidRequestError.code, reason=reason))
        self._carry_out()

    def _marked(self, transactional_id: str) -> None:
        self.machine.marked(transactional_id, self.system.now_ms())
        self._carry_out()

    def _appended(self, end: int, suspected: int, reply: m.AnyMessage | LaneError) -> None:
        self.suspicion.end(suspected)
        if not isinstance(reply, m.Appended):
            self.lost(f"an append to {self.spec.topic}-{self.spec.partition} failed: {reply}", reply)
        self._appends -= 1
        self.machine.committed(end)
        self._carry_out()

    def _wake(self) -> None:
        self.loop.call_later(IDLE_TICK_S, self._wake)
        self._carry_out()

    def _tick(self) -> None:
        now_ms = self.system.now_ms()
        for name in self.machine.elapsed(now_ms):
            log.info("the transaction of %r has timed out and is aborted", name)
        self._flush()
        self._ticking = False
        if self.machine.effects or self.machine.records or self.machine.has_deadlines(now_ms + int(IDLE_TICK_S * 1000)):
            self._carry_out()

    # Effects

    def _carry_out(self) -> None:
        machine = self.machine
        while machine.effects:
            effect = machine.effects.popleft()
            if isinstance(effect, Answer):
                lane, request = cast("tuple[Lane, int]", effect.token)
                lane.reply(request, effect.message)
            else:
                self._markers.write(effect)
        if not self._flushing and machine.awaited > machine.made - len(machine.records):
            self._flushing = True
            self.loop.call_soon(self._flush)
        if not self._ticking:
            self._ticking = True
            self.loop.call_later(TICK_S, self._tick)

    def _flush(self) -> None:
        self._flushing = False
        waiting = self.machine.records
        while waiting and self._appends < APPENDS:
            batch: list[Record] = []
            size, now_ms = 0, self.system.now_ms()
            while waiting and size < BATCH_BYTES and len(batch) < BATCH_RECORDS:
                key, value = records.encode(*waiting.popleft())
                batch.append(Record(len(batch), now_ms, key, value))
                size += len(key) + len(value or b"")
            self._appends += 1
            suspected = self.suspicion.begin(self._partition, self._probe)
            on_reply = partial(self._appended, self.machine.made - len(waiting), suspected)
            self._partition.call(self._append, (build_batch(batch),), on_reply=on_reply, timeout_s=APPEND_MS / 1000 + 1)
