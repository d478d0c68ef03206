"""TransactionCoordinator: the one writer of a partition of ``__transaction_state``, beside that partition's leader."""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from typing import cast

from logeion.log.steps import Steps
from logeion.wire.records import Record

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane
from ..rules.transactions_topic import transactions_socket_name
from ..runtime.cluster.leader_lanes import LeaderLanes
from ..runtime.cluster.topics import Topics
from ..runtime.loop.pacer import Line
from ..runtime.specs import CompanionSpec
from ..runtime.system import System
from ..storage.state_log import StateLogShell
from . import records
from .machine import IDS_LIMIT, Answer, Effect, Mark, TransactionMachine, Write
from .markers import Markers
from .states import Request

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
        self._leaders = LeaderLanes(self.system, spec.node, spec.run_dir, m.leader_socket_name, self.suspicion)
        self._topics: Topics = Topics(
            self.system, spec.run_dir, lambda: self._leaders.on_metadata_changed(self._topics.image)
        )
        self._markers = Markers(self.loop, self._topics, self._leaders, spec.epoch, self._on_markers_committed)
        self._unsent: deque[Write] = deque()
        self._flushing = self._ticking = False

    async def start(self) -> None:
        """Fence the earlier coordinators, read the log, finish the prepared transactions, listen."""
        spec = self.spec
        self._topics.start()
        end = await self.fence_other_writers(WRITER)
        newest: dict[bytes, bytes | None] = {}
        await self.replay_log(end, newest.__setitem__)
        self.machine = TransactionMachine(self.config.transactions, end, self._epoch)
        effects = await Line(self.system.pacer, self.loop).run_job(self._load_transactions(newest))
        self.machine.expiry_delay.begin(self.loop.time())
        self.listen(transactions_socket_name(spec.topic_id, spec.partition))
        self._apply_effects(effects)
        self.start_timer(IDLE_TICK_S, self._on_idle_timer)

    def _load_transactions(self, newest: dict[bytes, bytes | None]) -> Steps[list[Effect]]:
        effects: list[Effect] = []
        while newest:
            if (stored := records.decode(*newest.popitem())) is not None:
                effects += self.machine.load_transaction(*stored)
            yield None
        return effects

    # Events

    @handles(m.Enlist, m.EndTransaction, m.InitProducer)
    def _on_producer_request(self, lane: Lane, request: int, message: Request) -> None:
        if self.writer.refusal is not None:
            lane.reply(request, self.writer.refusal)
            return
        if isinstance(message, m.Enlist):
            self._markers.metadata_needed = max(self._markers.metadata_needed, message.applied)
        self._apply_effects(self.machine.handle_request((lane, request), message, self.system.now_ms()))

    @handles(m.ListTransactions)
    def _on_list_transactions(self, lane: Lane, request: int, message: m.ListTransactions) -> None:
        self._apply_effects(self.machine.describe_transactions((lane, request), message, self.writer.refusal))

    def _on_markers_committed(self, transactional_id: str) -> None:
        self._apply_effects(self.machine.on_markers_committed(transactional_id, self.system.now_ms()))

    def _on_records_committed(self, end: int) -> None:
        self._apply_effects(self.machine.on_records_committed(end))

    def _on_idle_timer(self) -> None:
        self.start_timer(IDLE_TICK_S, self._on_idle_timer)
        self._schedule_timeout_check()

    def _schedule_timeout_check(self) -> None:
        if not self._ticking:
            self._ticking = True
            self.start_timer(TICK_S, self._check_timeouts, self.loop.time() + TICK_S)

    def _check_timeouts(self, planned: float) -> None:
        """A late tick ends only what was due at its planned time: a commit may lie unread since then.

        A stall extends no timeout beyond the next tick, because consumers wait for each open transaction.
        """
        mono, now_ms = self.loop.time(), self.system.now_ms()
        self._apply_effects(self.machine.check_clock_jump(mono, now_ms))
        now_ms -= int((mono - planned) * 1000)
        self._apply_effects(self.machine.on_timer(now_ms))
        self._write_pending_records()
        self._ticking = False
        if self._unsent or self.machine.has_deadline_before(now_ms + int(IDLE_TICK_S * 1000)):
            self._schedule_timeout_check()

    # Effects

    def _apply_effects(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Write):
                self._unsent.append(effect)
            elif isinstance(effect, Answer):
                lane, request = cast("tuple[Lane, int]", effect.token)
                lane.reply(request, effect.message)
                if isinstance(effect.message, m.Refused) and effect.message.reason.endswith(f"({IDS_LIMIT})"):
                    self.limit_reports.report_refusal(IDS_LIMIT, "new transactional ids are refused")
            elif isinstance(effect, Mark):
                self._markers.start_writing_markers(effect)
            else:
                log.info("the transaction of %r has timed out and is aborted", effect.transactional_id)
        if not self._flushing and self.machine.awaited > self.machine.made - len(self._unsent):
            self._flushing = True
            self.loop.call_soon(self._write_pending_records)
        self._schedule_timeout_check()

    def _write_pending_records(self) -> None:
        self._flushing = False
        waiting = self._unsent
        while waiting and self.writer.can_send_now:
            batch: list[Record] = []
            size = 0
            while waiting and size < BATCH_BYTES and len(batch) < BATCH_RECORDS:
                key, value = records.encode(*waiting.popleft())
                batch.append(Record(key=key, value=value))
                size += len(key) + len(value or b"")
            self.writer.append_records(batch, at_once=True)
            self.writer.call_when_committed(partial(self._on_records_committed, self.machine.made - len(waiting)))
