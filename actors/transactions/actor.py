"""TransactionCoordinator: the one writer of a partition of ``__transaction_state``, beside that partition's leader."""

from __future__ import annotations

import logging
from functools import partial
from typing import cast

from logeion.log.steps import Steps
from logeion.wire.errors import InvalidRequestError
from logeion.wire.records import Record

from .. import messages as m
from ..lanes.lane import Lane
from ..lanes.stream import Frame
from ..rules.transactions_topic import transactions_socket
from ..runtime.leader_lanes import LeaderLanes
from ..runtime.pacer import Line
from ..runtime.specs import CompanionSpec
from ..runtime.system import System
from ..runtime.topics import Topics
from ..storage.state_log import StateLogShell
from . import records
from .machine import Answer, TransactionMachine
from .markers import Markers

log: logging.Logger = logging.getLogger(__name__)

WRITER = "transactions"
# A batch is closed at this size, or at this number of records.
BATCH_BYTES, BATCH_RECORDS = 1_048_576, 250
# How often the machine is told the time: while it has deadlines, and otherwise.
TICK_S, IDLE_TICK_S = 0.1, 60.0


class TransactionShell(StateLogShell):
    """Loads the machine from the log, appends its records and carries out its effects.

    The machine holds each effect back itself, so that an id waits only for its own records.

    A record for which nothing waits is appended with the next record, or at the next tick. A busy producer thus pays
    no append for the record that completes its transaction.
    """

    machine: TransactionMachine

    def __init__(self, spec: CompanionSpec, system: System) -> None:
        super().__init__(spec, system)
        self._epoch = spec.epoch
        self._leaders = LeaderLanes(self.system, spec.node, spec.run_dir, m.leader_socket, self.suspicion)
        self._topics: Topics = Topics(self.system, spec.run_dir, lambda: self._leaders.follow(self._topics.image))
        self._markers = Markers(self.loop, self._topics, self._leaders, spec.epoch, self._marked)
        self._flushing = self._ticking = False

    async def start(self) -> None:
        """Fence the earlier coordinators, read the log, finish the prepared transactions, listen."""
        spec = self.spec
        self._topics.start()
        end = await self.fence(WRITER)
        newest: dict[bytes, bytes | None] = {}
        await self.replay(end, newest.__setitem__)
        self.machine = TransactionMachine(self.config.transactions, end, self._epoch)
        await Line(self.system.pacer, self.loop).run(self._load(newest))
        self.listen(transactions_socket(spec.topic_id, spec.partition))
        self._wake()

    def _load(self, newest: dict[bytes, bytes | None]) -> Steps[None]:
        while newest:
            if (stored := records.decode(*newest.popitem())) is not None:
                self.machine.load(*stored)
            yield None

    # Events

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """Take a request from a gateway."""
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

    def _committed(self, end: int) -> None:
        self.machine.committed(end)
        self._carry_out()

    def _wake(self) -> None:
        self.loop.call_later(IDLE_TICK_S, self._wake)
        self._carry_out()

    def _tick(self, planned: float) -> None:
        """A late tick ends only what was due at its planned time: a commit may lie unread since then.

        A stall extends no timeout beyond the next tick, because consumers wait for each open transaction.
        """
        now_ms = self.system.now_ms() - int((self.loop.time() - planned) * 1000)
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
            self.loop.call_later(TICK_S, self._tick, self.loop.time() + TICK_S)

    def _flush(self) -> None:
        self._flushing = False
        waiting = self.machine.records
        while waiting and self.writer.has_room:
            batch: list[Record] = []
            size = 0
            while waiting and size < BATCH_BYTES and len(batch) < BATCH_RECORDS:
                key, value = records.encode(*waiting.popleft())
                batch.append(Record(key=key, value=value))
                size += len(key) + len(value or b"")
            self.writer.write(batch, at_once=True)
            self.writer.when_committed(partial(self._committed, self.machine.made - len(waiting)))
