"""What must hold of a mirror (M1 to M7). The judge knows committed bytes, and all that the source has ever held.

M1  A copy is the beginning of one history of its source, with the same records at the same offsets. It lacks only a
    deleted beginning, and what compaction has removed without harm. Nothing is deleted from it, unless it follows
    the source's start, or is a first copy that the source's start has passed.
M2  No client writes before the promotion. Afterwards each batch of a new producer or of one of the source is stored,
    and nothing is copied behind it.
M3  No batch and no committed offset has a leader epoch of the source. No group's offset is beyond the copy.
M4  A partition stops only for the reason that its state names, and no first copy stops for deleted records. Any other
    one catches up once the faults end.
M5  Without force, a promotion finds a quiet source and no open transaction. All records and the group's offsets are
    here by then, and the deleted beginning is trimmed.
M6  After a promotion no transaction stays open, and a read_committed reader gets exactly the committed records.
    A forced promotion lists the transactions that it aborts.
M7  The source is only read.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from itertools import pairwise
from typing import TYPE_CHECKING

from logeion.actors.coordinator.records import OffsetValue
from logeion.actors.coordinator.stored import Stored, assemble_group_records
from logeion.actors.metadata.mirrors import MirrorStop
from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.wire import mirrors
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.records import Record
from tests.sim.mirror_source import ABORT, FIRST_EPOCH, Entry, History, outcomes
from tests.sim.transaction_judge import _FLAGS_AT, CONTROL, TRANSACTIONAL, records_of
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.mirror_world import MirrorWorld
    from tests.sim.world.cluster_judge import Truth

MIRROR = "move"
# The key of each record that a client writes here.
OWN_KEY = b"here"
# How long a promotion watches the source in these worlds.
QUIET_S = 0.2


def entry_of(batch: Batch) -> Entry:
    flags = batch.body[_FLAGS_AT]
    kind = bool(flags & TRANSACTIONAL), bool(flags & CONTROL)
    return Entry(batch.base, batch.next, records_of(batch), batch.producer, *kind)


def table_of(records: list[Record]) -> dict[bytes | None, Record]:
    """Each key's newest record, unless that is a tombstone."""
    newest = {record.key: record for record in records}
    return {key: record for key, record in newest.items() if record.value is not None}


@dataclass
class Ledger:
    """One partition here, as far as it is committed: the ``copied`` batches, and then its ``own``."""

    copied: list[Entry] = field(default_factory=list)
    own: list[Entry] = field(default_factory=list)
    position: int = -1
    trimmed: int = 0
    # Whether all its records are deleted, and the producers whose open transactions went with them.
    is_emptied: bool = False
    unended: set[int] = field(default_factory=set)

    @property
    def end(self) -> int:
        return self.copied[-1].next if self.copied else 0


def _origin(entry: Entry) -> tuple[int, bool, bool]:
    return entry.producer | COPIED_PRODUCER, entry.transactional, entry.control


def _by_offset(entries: list[Entry]) -> dict[int, tuple[Entry, Record]]:
    return {record.offset: (entry, record) for entry in entries for record in entry.records}


def difference(copied: list[Entry], history: History) -> str:
    """Why these batches are not the beginning of this history; empty if they are."""
    here = _by_offset(copied)
    end, first = copied[-1].next if copied else 0, min(here, default=history.start)
    if end > history.end:
        return f"ends at {end}, and the source at {history.end}"
    for offset, (entry, record) in _by_offset(history.entries).items():
        if offset in here:
            ours, copy = here.pop(offset)
            if (copy, _origin(ours)) != (record, _origin(entry)):
                return f"has another record at {offset} than the source"
        elif offset >= end or offset < min(first, history.start):
            continue
        elif offset not in history.compacted:
            return f"lacks the record at {offset}"
        elif offset in history.expired:
            committed, pending = outcomes(ours for ours in copied if ours.base < offset)
            if entry.control and entry.producer | COPIED_PRODUCER in pending:
                return f"lacks the marker at {offset}, but has its transaction"
            if record.key in table_of(committed):
                return f"lacks the tombstone at {offset}, but has its key"
    return f"has a record at {min(here)}, where the source had none" if here else ""


class MirrorJudge:
    """Told by the world and by its clients; raises ``Violated``."""

    def __init__(self, world: MirrorWorld) -> None:
        self.world, self.source = world, world.source
        self.ledgers: dict[int, Ledger] = defaultdict(Ledger)
        self.report = mirrors.PromotionReport()
        self._is_final = False
        self._read: dict[str, int] = defaultdict(int)
        # By directory and leader epoch. A forced promotion does not wait until these ends are committed.
        self._ends_before_promotion: dict[tuple[str, int], int] = {}

    @property
    def is_promoted(self) -> bool:
        mirror = self.world.judge.image.mirrors.get(MIRROR)
        return mirror is not None and mirror.state == mirrors.PROMOTED

    def is_first(self, index: int) -> bool:
        """Whether the metadata log has this partition as a first copy."""
        return any(progress.first for key, progress in self.world.judge.image.copy_progress.items() if key[1] == index)

    def shortfall(self, index: int) -> str:
        """Why this partition is no whole copy of the source as it is now; empty if it is one."""
        ledger, history = self.ledgers[index], self.source.logs[index].history
        behind = f"ends at {ledger.end} of {history.end}" if ledger.end < history.end else ""
        return difference(ledger.copied, history) or behind

    # Logs

    def on_appended(self, truth: Truth, last: Batch) -> None:
        """A leader's log ends with this batch."""
        if not self.is_promoted:
            self._ends_before_promotion[truth.directory, last.epoch] = last.next

    def committed(self, truth: Truth) -> None:
        while batch := truth.batches.get(self._read[truth.directory]):
            self._read[truth.directory] = batch.next
            if batch.epoch not in truth.states:
                raise Violated(f"M3: offset {batch.base} of {truth.directory} has the leader epoch {batch.epoch}")
            if truth.directory.startswith(OFFSETS_TOPIC):
                self._offsets(batch)
            else:
                end = self._ends_before_promotion.get((truth.directory, batch.epoch), 0)
                if self.is_promoted and batch.base < end:
                    self.world.excuse("copy committed after the promotion: it was appended before")
                self._enter(truth, entry_of(batch), after_promotion=self.is_promoted and batch.base >= end)

    def _enter(self, truth: Truth, entry: Entry, *, after_promotion: bool) -> None:
        ledger, where = self.ledgers[truth.key[1]], f"offset {entry.base} of {truth.directory}"
        if ledger.is_emptied and not ledger.own:
            entry = self._after_emptying(ledger, entry, self.source.logs[truth.key[1]].history, after_promotion)
        if entry.control:
            ledger.unended.discard(entry.producer)
        found = [difference([*ledger.copied, entry], history) for history in self.source.logs[truth.key[1]].histories]
        key = entry.records[0].key if entry.records else None
        if key == OWN_KEY or (key == ABORT and after_promotion and (ledger.own or all(found))):
            if not after_promotion:
                raise Violated(f"M2: a client has written {where} before the promotion")
            ledger.own.append(entry)
            self.world.count("aborted by the promotion" if entry.control else "written after the promotion")
        elif ledger.own:
            raise Violated(f"M2: {where} is copied behind a batch that was written here")
        elif all(found):
            raise Violated(f"M1: with {where}, the copy {'; or it '.join(found)}")
        else:
            ledger.copied.append(entry)
            self.world.count("padded" if not entry.records else "marker copied" if entry.control else "copied")

    def _after_emptying(self, ledger: Ledger, entry: Entry, history: History, after_promotion: bool) -> Entry:
        """An emptied copy may begin again behind a gap. Aborts of its open transactions count as padding there."""
        opened = ledger.unended | outcomes(ledger.copied)[1].keys()
        is_gone = entry.base < history.start or entry.base in history.compacted
        is_abort = entry.producer in opened and [record.key for record in entry.records] == [ABORT]
        if entry.records and not (is_abort and is_gone and not after_promotion):
            ledger.is_emptied = False
            return entry
        if opened and entry.producer < 0 and entry.base < history.start:
            raise Violated(f"M6: the gap at {entry.base} leaves the transactions of {sorted(opened)} open")
        ledger.copied, ledger.unended = [Entry(0, ledger.end, [])], opened - ({entry.producer} if is_abort else set())
        self.world.count("aborted in a gap" if is_abort else "padded behind deleted records")
        return Entry(entry.base, entry.next, [])

    def acknowledged(self, index: int, record: Record) -> None:
        """A client's record is acknowledged."""
        if not any(own.value == record.value for entry in self.ledgers[index].own for own in entry.records):
            raise Violated(f"M2: the acknowledged record {record.value!r} is not in partition {index}")

    def trimming(self, truth: Truth, offset: int) -> None:
        """By default only the first batch with records may lose some, which the source has deleted."""
        ledger = self.ledgers[truth.key[1]]
        copied, known, ledger.trimmed = ledger.copied, ledger.trimmed, max(ledger.trimmed, offset)
        ledger.is_emptied |= offset == ledger.end
        if self.world.plan.compacted:
            # Compaction here may have removed all other batches.
            newest = table_of(outcomes(copied)[0]).values()
            copied = [entry for entry in copied if any(record in newest for record in entry.records)]
        first = next((entry for entry in copied if entry.records and entry.next > known), None)
        deleted = max(history.start for history in self.source.logs[truth.key[1]].histories)
        skips = offset == ledger.end < deleted and self.is_first(truth.key[1])
        if offset <= known or skips or (offset <= deleted and self.world.plan.follow_start):
            self.world.count("first copy begun again" if skips else "start followed" if offset > known else "trimmed")
            return
        if offset > deleted or (first is not None and offset >= first.next):
            raise Violated(f"M1: {truth.directory} deletes copied records below {offset}")
        self.world.count("trimmed inside a batch" if first and offset > first.base else "trimmed")

    def _offsets(self, batch: Batch) -> None:
        for record in assemble_group_records(map(Stored.from_record, records_of(batch))):
            if isinstance(value := record.value, OffsetValue):
                index = record.key.partition
                ledger, positions = self.ledgers[index], self.source.logs[index].positions
                what = f"the group's offset {value.offset} in partition {index}"
                if value.leader_epoch >= FIRST_EPOCH:
                    raise Violated(f"M3: {what} has the source's leader epoch {value.leader_epoch}")
                if value.offset > min(ledger.end, max(positions)):
                    raise Violated(f"M3: {what} is beyond the copy's end {ledger.end}, or all of {sorted(positions)}")
                if self._is_final and value.offset < ledger.position:
                    raise Violated(f"M5: {what} replaces {ledger.position} after the promotion")
                ledger.position = value.offset
                self.world.note(f"{what} is committed")
                self.world.count("offset followed" if value.offset in positions else "offset capped")

    # The mirror

    def stopped(self, stop: MirrorStop) -> None:
        """The metadata log has got this stop."""
        log, ledger, trap = self.source.logs[stop.partition], self.ledgers[stop.partition], self.world.plan.trap
        reasons = {
            # A request that names the topic cannot tell a recreation from a truncation.
            mirrors.TRUNCATED: len(log.histories) > 1,
            mirrors.RECREATED: len(log.histories) > 1 and trap == "recreation",
            mirrors.DELETED: log.history.start > ledger.end >= log.level and not self.world.plan.follow_start,
            mirrors.COMPACTED: log.history.compacted and trap == "expiry",
        }
        self.world.note(f"partition {stop.partition} stops: {stop.reason}")
        if not reasons.get(stop.state):
            raise Violated(f"M4: partition {stop.partition} stops at {ledger.end} without cause: {stop.reason}")
        self.world.count(f"stopped: {stop.state}")

    def promoted(self, asked_at: float, ends: list[int]) -> None:
        """A promotion without force has succeeded. When it was asked for, the source had these ends."""
        for index, end in enumerate(ends):
            if self.ledgers[index].end < end:
                raise Violated(f"M5: partition {index} is promoted, but ends at {self.ledgers[index].end} of {end}")
        times = [asked_at, *(at for at in self.source.written_at if at > asked_at), self.world.engine.time]
        if max(later - earlier for earlier, later in pairwise(times)) < 0.9 * QUIET_S:
            raise Violated("M5: the mirror is promoted, but its source has not stood still")

    def promoted_in_order(self) -> None:
        """Moreover, the source has not changed since then."""
        for index, log in enumerate(self.source.logs):
            ledger, what = self.ledgers[index], f"M5: partition {index} is promoted without force, but"
            if shortfall := self.shortfall(index):
                raise Violated(f"{what} {shortfall}")
            if len(log.histories) == 1 and (start := self.world.partitions(TOPIC)[index].trimmed) < log.first_start:
                raise Violated(f"{what} starts at {start}, and the source has always at {log.first_start} or later")
            if log.stable < log.high_watermark:
                raise Violated(f"{what} a transaction is open from {log.stable}")
            if 0 <= min(log.position, ledger.end) != ledger.position:
                raise Violated(f"{what} the group is at {ledger.position}, and at the source at {log.position}")
        self._is_final = True
        self.world.count("promoted in order")

    def check_report(self) -> None:
        """A forced promotion lists each transaction that it aborts, or says that it cannot."""
        listed = [(found.partition, found.first_offset) for found in self.report.aborted]
        if not self.report.topics:
            return
        if any("not listed" in problem for problem in self.report.problems):
            self.world.excuse("aborts not listed: the promotion says that it cannot")
            return
        for index, ledger in self.ledgers.items():
            for producer, records in outcomes(ledger.copied)[1].items():
                if producer in ledger.unended or records[-1].offset < ledger.trimmed:
                    self.world.excuse("abort not listed: its records were deleted")
                    continue
                base = _by_offset(ledger.copied)[records[0].offset][0].base
                if (index, base) not in listed:
                    raise Violated(f"M6: the transaction at {base} of partition {index} is not in {self.report}")
                self.world.count("abort listed")

    def read(self, index: int, start: int, kept: list[Record]) -> None:
        """A read_committed reader has got these records after the promotion, and after the last write."""
        ledger = self.ledgers[index]
        committed, pending = outcomes(ledger.copied + ledger.own)
        # A restart may forget a transaction whose records are all deleted. If it hung, ``kept`` would lack records.
        for producer, records in pending.items():
            if records[-1].offset >= start:
                where = f"offset {records[0].offset} of partition {index}"
                raise Violated(f"M6: a transaction of {producer} hangs at {where}")
            self.world.excuse("transaction left open: its records were deleted")
        wanted = [record for record in committed if record.offset >= start]
        same = table_of(kept) == table_of(wanted) if self.world.plan.compacted else kept == wanted
        if not same or any(record not in wanted for record in kept):
            offsets = [[record.offset for record in records] for records in (kept, wanted)]
            raise Violated(f"M6: a reader of partition {index} gets {offsets[0]}, and not {offsets[1]}")
        self.world.count("read" if kept == wanted else "read after compaction here")
