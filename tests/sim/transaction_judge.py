"""What must hold of transactions (T1 to T6). The judge knows committed bytes, and what clients asked and were told.

T1  A read_committed reader gets no aborted and no unfinished record, and no last stable offset beyond one.
T2  A transaction has one outcome: for its producer, in each partition, for each reader, and for its group's offsets.
T3  Each record of a committed transaction is read, once and in order.
T4  A transaction commits only if its producer asked for that before another producer took the transactional id.
T5  A marker follows its durable decision, and no record of the transaction follows the marker.
T6  In the end no transaction is open, and each replica's index names exactly the aborted transactions.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from logeion.actors.messages import WriteMarker
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.wire.records import Record, read_records
from tests.sim.world.configs import DATA
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.world import World

# Kafka's formats: producer id, epoch and state in a record of __transaction_state; an entry of a .txnindex.
_STATE = struct.Struct(">2xqh4xb")
_ABORTED = struct.Struct(">2xqqq8x")
ONGOING, PREPARE_COMMIT, PREPARE_ABORT = 1, 2, 3
_FLAGS_AT, TRANSACTIONAL, CONTROL = 6, 0x10, 0x20


def records_of(batch: Batch) -> list[Record]:
    whole = struct.pack(">qii", batch.base, len(batch.body) + 4, batch.epoch) + batch.body
    return read_records(whole, max_bytes=1 << 20, check_crc=False, control=True)


def is_transactional(batch: Batch) -> bool:
    return bool(batch.body[_FLAGS_AT] & TRANSACTIONAL)


def decision_of(batch: Batch) -> bool | None:
    """Whether this marker commits; None for a batch of records."""
    return records_of(batch)[0].key == b"\0\0\0\1" if batch.body[_FLAGS_AT] & CONTROL else None


def follows_forgotten_batch(truth: Truth, sent: Batch, leader: int) -> bool:
    """Whether this is its producer's next batch, and the refusing leader began between the last one and a marker.

    That leader knows the epoch but no sequence. Like Kafka, it accepts only sequence 0.
    """
    identity = sent.producer, sent.producer_epoch
    own = [batch for batch in truth.batches.values() if (batch.producer, batch.producer_epoch) == identity]
    last = max((batch for batch in own if decision_of(batch) is None), default=None)
    if last is None or sent.sequence != last.sequence + last.next - last.base:
        return False
    return last.next <= truth.blank_starts.get(leader, -1) <= max(own).base


@dataclass(eq=False)
class Transaction:
    """One transaction as its producer means it. ``batches`` are their bodies, by directory."""

    number: int
    transactional_id: str
    batches: dict[str, list[bytes]] = field(default_factory=dict)
    has_offset: bool = False
    # In the old protocol a late copy of AddPartitionsToTxn begins a transaction anew, and a late batch may join that.
    # No broker can tell. The batch must still be aborted (T2, T6).
    may_reopen: bool = False
    # Why it must not commit; empty once it may.
    forbidden: str = "its producer has not asked to commit"
    # The outcome and its first witness.
    commit: bool | None = None
    witness: str = ""
    # Whether a leader has got its commit marker.
    marked: bool = False

    def __str__(self) -> str:
        return f"transaction {self.number} of {self.transactional_id}"

    def ends(self, commit: bool, witness: str) -> None:
        """A witness knows the outcome."""
        if commit and self.forbidden:
            raise Violated(f"T4: {self} is committed for {witness}, but {self.forbidden}")
        if self.commit is None:
            self.commit, self.witness = commit, witness
        elif self.commit != commit:
            first, second = (witness, self.witness) if commit else (self.witness, witness)
            raise Violated(f"T2: {self} is committed for {first}, but aborted for {second}")


@dataclass
class Ledger:
    """One partition, as far as it is committed. ``open`` has the batches without a marker, by producer."""

    end: int = 0
    open: dict[int, list[Batch]] = field(default_factory=dict)
    ended: set[Transaction] = field(default_factory=set)
    aborted: list[tuple[int, int, int]] = field(default_factory=list)


class TransactionJudge:
    """Told by the world, by leaders and by clients; raises ``Violated``."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.transactions: list[Transaction] = []
        self._owners: dict[bytes, Transaction] = {}
        self._ledgers: dict[str, Ledger] = {}
        self._decided: set[tuple[int, int, int]] = set()
        self._states: dict[bytes | None, int] = {}

    def begin(self, transactional_id: str) -> Transaction:
        self.transactions.append(Transaction(len(self.transactions) + 1, transactional_id))
        return self.transactions[-1]

    def sends(self, transaction: Transaction, directory: str, batch: bytes) -> None:
        self._owners[batch[16:]] = transaction
        transaction.batches.setdefault(directory, []).append(batch[16:])

    def _ledger(self, truth: Truth) -> Ledger:
        return self._ledgers.setdefault(truth.directory, Ledger())

    def _owning(self, batches: list[Batch]) -> list[Transaction]:
        """A group's coordinator makes its own batches, which are judged by the offsets that they leave."""
        return [self._owners[batch.body] for batch in batches if batch.body in self._owners]

    # Logs

    def committed(self, truth: Truth) -> None:
        """More of this partition is committed."""
        ledger = self._ledger(truth)
        while ledger.end < truth.end:
            batch = truth.batches[ledger.end]
            ledger.end = batch.next
            if truth.directory.startswith(TRANSACTIONS_TOPIC):
                for record in records_of(batch):
                    self._decided.add(state := _STATE.unpack_from(record.value or b""))
                    self._states[record.key] = state[2]
            elif is_transactional(batch):
                self._enter(ledger, batch, f"offset {batch.base} of {truth.directory}")

    def _enter(self, ledger: Ledger, batch: Batch, where: str) -> None:
        commit = decision_of(batch)
        if commit is None:
            if self._owners.get(batch.body) in ledger.ended:
                if not self._owners[batch.body].may_reopen:
                    raise Violated(f"T5: {where} belongs to {self._owners[batch.body]}, whose marker came before")
                self.world.excuse("batch behind its marker: a late request of the old protocol")
            ledger.open.setdefault(batch.producer, []).append(batch)
            return
        batches = ledger.open.pop(batch.producer, [])
        if batches and not commit:
            ledger.aborted.append((batch.producer, batches[0].base, batch.base))
        for transaction in self._owning(batches):
            transaction.ends(commit, f"the marker at {where}")
            ledger.ended.add(transaction)

    def marking(self, truth: Truth, marker: WriteMarker) -> None:
        """A leader has got this marker."""
        state = PREPARE_COMMIT if marker.commit else PREPARE_ABORT
        if (marker.producer_id, marker.producer_epoch, state) not in self._decided:
            raise Violated(f"T5: {truth.directory} gets a marker whose decision is not durable: {marker}")
        for transaction in self._owning(self._ledger(truth).open.get(marker.producer_id, [])):
            transaction.marked |= marker.commit

    @property
    def idle(self) -> bool:
        """Whether the coordinators have finished all transactions."""
        return not {ONGOING, PREPARE_COMMIT, PREPARE_ABORT} & set(self._states.values())

    def is_aborted(self, truth: Truth, batch: Batch) -> bool:
        """Whether a committed marker aborts this batch."""
        aborted = self._ledger(truth).aborted
        return any(producer == batch.producer and first <= batch.base < marker for producer, first, marker in aborted)

    # Readers

    def stable(self, truth: Truth, offset: int) -> None:
        """A reader is told this last stable offset."""
        for first, *_ in self._ledger(truth).open.values():
            if first.base < offset and not (owner := self._owners[first.body]).marked:
                raise Violated(f"T1: {truth.directory} is stable to {offset}, but {owner} is open from {first.base}")

    def read(self, truth: Truth, batch: Batch, *, kept: bool) -> None:
        """A reader keeps this batch, or drops it as aborted."""
        transaction, reader = self._owners[batch.body], f"a reader of offset {batch.base} of {truth.directory}"
        if kept and (transaction.commit is False or not transaction.marked):
            raise Violated(f"T1: {reader} gets {transaction}, which is aborted or unfinished")
        transaction.ends(kept, reader)

    def read_all(self, truth: Truth, kept: list[bytes]) -> None:
        """These are all batches that a reader keeps in the end."""
        for transaction in self.transactions:
            sent = transaction.batches.get(truth.directory, [])
            if transaction.commit and [body for body in kept if body in sent] != sent:
                raise Violated(f"T3: {transaction} is committed, but is not read whole from {truth.directory}")

    def position(self, transactional_id: str, offset: int) -> None:
        """The id's group has this stable offset, while the id has no other producer at work."""
        own = [
            transaction
            for transaction in self.transactions
            if transaction.transactional_id == transactional_id and transaction.has_offset
        ]
        if offset >= 0:
            self.transactions[offset - 1].ends(True, "its group")
        for transaction in own:
            if transaction.number > offset:
                transaction.ends(False, "its group")

    # The end

    def check_closed(self, truth: Truth) -> None:
        """The coordinators are idle, and all replicas are in sync."""
        ledger = self._ledger(truth)
        for producer, batches in ledger.open.items():
            raise Violated(f"T6: a transaction of {producer} hangs at offset {batches[0].base} of {truth.directory}")
        assert truth.newest is not None
        for node in truth.newest.replicas:
            files = self.world.hosts[node].disk.names.get(f"{DATA}/{truth.directory}", {})
            data = b"".join(files[name].data for name in sorted(files) if name.endswith(".txnindex"))
            if (indexed := list(_ABORTED.iter_unpack(data))) != ledger.aborted:
                raise Violated(f"T6: {truth.directory} on {node} lists the aborts {indexed}, not {ledger.aborted}")
