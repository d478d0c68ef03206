"""Brings the dead letters of a Queue to their topic, however long that takes. Only then are the records archived.

A letter is written at least once: after a failure in doubt it is written again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from itertools import islice

from logeion.log.batches import bodies
from logeion.log.config import LogConfig
from logeion.wire.batch import BatchHeader, read_header, verify_crc
from logeion.wire.errors import (
    CorruptMessageError,
    InvalidTopicError,
    KafkaError,
    OffsetNotAvailableError,
    StorageError,
    UnknownTopicOrPartitionError,
)
from logeion.wire.letter_topics import DEAD_LETTER_PREFIX, LETTER_BYTES, TAKES_LETTERS

from .. import messages as m
from ..lanes.calls import future_result_setter
from ..lanes.lane import LaneError, RefusedError
from ..runtime.companion import CompanionShell
from ..runtime.loop.pacer import Line
from . import letters
from .batches import Batches
from .leaders import LeaderLane, Retries, find_leader, route_to_leader
from .letters import Letters
from .machine import QueueMachine
from .progress_writer import ProgressWriter
from .runs import Run

log: logging.Logger = logging.getLogger(__name__)

# The most letters of one append, and the letters that are made in one turn of the loop.
LETTERS_MAX, STEP_LETTERS = 1_000, 100
APPEND_MS = 10_000


class DeadLetters:
    """Writes the letters of the machine's archiving records. ``on_archived`` is called after each append."""

    def __init__(
        self,
        shell: CompanionShell,
        group: str,
        machine: QueueMachine,
        writer: ProgressWriter,
        batches: Batches,
        on_archived: Callable[[], None],
    ) -> None:
        self._shell = shell
        self._group = group
        self._machine = machine
        self._writer = writer
        self._batches = batches
        self._on_archived = on_archived
        self._line = Line(shell.system.pacer, shell.loop)
        self._target: LeaderLane | None = None

    async def write_pending_dead_letters(self) -> None:
        """Returns once no record is archiving."""
        machine = self._machine
        retries = Retries(partial(log.warning, "the dead letters of %s wait: %s", self._shell.spec.actor))
        while machine.archiving.all:
            offsets = ((offset, run) for run in machine.archiving.all for offset in range(run.first, run.last + 1))
            wanted = dict(islice(offsets, LETTERS_MAX))
            try:
                # Without this, a record could have a dead letter and still be accepted after a change of leader.
                if not await self._wait_until_stored():
                    continue
                written = await self._append_dead_letters(wanted)
            except (LaneError, KafkaError, StorageError) as error:
                self._disconnect()
                await retries.back_off(error)
                continue
            retries.failures = 0
            for offset in islice(wanted, written):
                machine.on_archived(offset, offset)
            self._on_archived()

    async def _wait_until_stored(self) -> bool:
        stored: asyncio.Future[bool] = self._shell.loop.create_future()
        self._writer.call_when_stored(future_result_setter(stored))
        self._writer.flush()
        return await stored

    def _disconnect(self) -> None:
        if self._target is not None:
            self._target.lane.close()
            self._target = None

    async def _append_dead_letters(self, wanted: dict[int, Run]) -> int:
        """Append the letters of the first of these offsets. Returns how many offsets are done."""
        settings, spec = self._machine.settings, self._shell.spec
        name = settings.dead_letter_topic
        if not name:
            log.warning("%s names no topic any more, so %d records get no dead letter", spec.actor, len(wanted))
            return len(wanted)
        if name == spec.topic:
            # The jobs are letters of this queue already. A further letter would be the next job, without end.
            return len(wanted)
        question = m.FindLeader(topic=name, number=spec.partition)
        found = await self._find_leader_or_create_topic(question)
        if not name.startswith(DEAD_LETTER_PREFIX) or found.configs.get(TAKES_LETTERS, "").lower() != "true":
            raise InvalidTopicError(f"{name} must begin with {DEAD_LETTER_PREFIX!r} and have {TAKES_LETTERS}=true")
        config = LogConfig.from_topic(found.configs)
        if config.subject_strategies:
            raise InvalidTopicError(f"{name} must not check schemas: it would refuse what no worker can read")
        max_bytes = min(config.max_message_bytes, config.segment_bytes, LETTER_BYTES)
        batch = Letters(self._group, spec.topic, spec.partition, max_bytes, settings.delivery_limit)
        done = await self._fill_batch(batch, wanted, config, copies=settings.copies_records)
        if batch.count:
            target = await self._connect_to_leader(question, found)
            append = m.Append(epoch=found.epoch, acks=-1, timeout_ms=APPEND_MS)
            await target.request(append, (batch.build_batch(self._shell.system.now_ms()),))
        return done

    async def _find_leader_or_create_topic(self, question: m.FindLeader) -> m.LeaderFound:
        """Raises ``LaneError`` until Node knows the topic."""
        try:
            return await find_leader(self._shell, question)
        except RefusedError as error:
            if error.code == UnknownTopicOrPartitionError.code and (node := self._shell.node_lane) is not None:
                await node.request(m.CreateLettersTopic(group=self._group), timeout_s=APPEND_MS / 1000)
            raise

    async def _connect_to_leader(self, question: m.FindLeader, found: m.LeaderFound) -> LeaderLane:
        target = self._target
        if target is None or target.lane.closed or route_to_leader(target.found) != route_to_leader(found):
            self._disconnect()
            target = self._target = await LeaderLane.dial(self._shell, question, found, m.leader_socket_name)
        return target

    async def _fill_batch(self, batch: Letters, wanted: dict[int, Run], config: LogConfig, *, copies: bool) -> int:
        header: BatchHeader | None = None
        records: dict[int, letters.Original] | None = {}
        self._batches.refresh_log_state(read_committed=self._machine.settings.is_read_committed)
        for done, (offset, run) in enumerate(wanted.items()):
            if offset >= self._batches.state.high_watermark:
                raise OffsetNotAvailableError(f"the new leader's watermark has not reached offset {offset} yet")
            reads = header is None or offset > header.last_offset
            if reads:
                data = await self._batches.read_batch_bytes(offset)
                header, records = read_header(data) if data else None, {}
                if header is not None and not header.is_control:
                    records = await self._extract_records(data, header, wanted, config)
            if reads or not done % STEP_LETTERS:
                await asyncio.sleep(0)
            if header is not None and header.is_control and offset == header.base_offset:
                continue
            record = records.get(offset) if records is not None else None
            omitted = "" if record or not copies else letters.UNREADABLE if records is None else letters.GONE
            copy, stamp = (record.data if copies else None, record.timestamp) if record else (None, None)
            if not batch.try_add_dead_letter(
                offset, run, copy, omitted, self._machine.reasons.by_offset.get(offset), stamp
            ):
                return done
        return len(wanted)

    async def _extract_records(
        self, data: bytes, header: BatchHeader, wanted: dict[int, Run], config: LogConfig
    ) -> dict[int, letters.Original] | None:
        """The wanted records of a batch; None if its producer has sent records that cannot be decoded."""
        try:
            verify_crc(data, header)
        except CorruptMessageError as error:
            # A repair may bring the batch back.
            raise StorageError(f"the batch at offset {header.base_offset} is damaged: {error}", "") from error
        try:
            find = partial(letters.find_records, header, wanted)
            return await self._line.run_job(bodies.with_decompressed_body(data, header, config, find))
        except bodies.UNREADABLE:
            return None
