"""Appends all batches that wait at a partition's leader, by one write.

The leader's machine and the checks of each batch decide which batches may be appended.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace
from typing import final

from logeion.log.batches.admission import Inspected
from logeion.log.disk.files import Data
from logeion.log.disk.store import is_disk_full
from logeion.log.log import AppendInfo, Log
from logeion.wire import errors
from logeion.wire.batch import TRANSACTIONAL, BatchHeader, check_produced, read_header
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.native import mypyc_attr

from ..lanes.stream import Frame
from ..messages import WriteMarker
from ..rules.refused_batches import Refusals
from ..runtime.loop.actor_scope import do_nothing
from ..storage.room import Room
from .effects import Mail, Refuse, Written
from .transactions import Transactions


@mypyc_attr(acyclic=True, free_list_len=1)
@final
class Batch:
    """One received batch: its frame is given back once it is written or refused. See ``Append``."""

    def __init__(
        self, frame: Frame, header: BatchHeader | errors.KafkaError, enlisted_at: int = -1, from_zero: bool = False
    ) -> None:
        self.frame = frame
        # What ``validate_batch`` has found.
        self.header = header
        self.enlisted_at = enlisted_at
        self.from_zero = from_zero
        # The result of its inspection; None if the batch needed none.
        self.inspected: Inspected | errors.KafkaError | None = None


class Writer:
    """Appends to one log in one leader epoch. The ``batch`` of each mail is a ``Batch`` or a ``WriteMarker``."""

    def __init__(self, log: Log, epoch: int, room: Room, on_full: Callable[[], object]) -> None:
        self._room = room
        self._log = log
        self._on_full = on_full
        self._epoch = epoch
        self._new_batches = self._new_bytes = 0
        self._refusals = Refusals()
        self.transactions: Transactions = Transactions(log.producer_states, log.end_offset)

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._on_full = do_nothing

    def pop_unsynced_counts(self) -> tuple[int, int]:
        """How many batches and bytes were written since the last call."""
        found = (self._new_batches, self._new_bytes)
        self._new_batches = self._new_bytes = 0
        return found

    def release_refused_batch(self, effect: Refuse) -> None:
        """Release a refused batch, and remember the refusal if the producer must send again from this batch on."""
        batch = effect.mail.batch
        if not isinstance(batch, Batch):
            return
        if effect.message.code == errors.NotEnoughReplicasError.code:
            self._remember_refusal(effect.mail)
        batch.frame.release()

    def _remember_refusal(self, mail: Mail) -> None:
        """Let no later batch of its producer pass this refused one."""
        if not isinstance(mail.batch, Batch) or mail.writer:
            return
        with contextlib.suppress(errors.CorruptMessageError, errors.KafkaError):
            header = read_header(mail.batch.frame.view)
            # A duplicate is not remembered. Its producer may have the acknowledgement by another lane, and would
            # then never send the batch again.
            if header.producer_id >= 0 and self._log.producer_states.check_epoch_and_sequence(header) is None:
                self._refusals.record_refusal((None, header.producer_id, header.producer_epoch), header.base_sequence)

    def remember_early_refusal(self, mail: Mail) -> None:
        """The same for a batch that is refused while earlier ones wait, so that the log cannot judge its sequence."""
        assert isinstance(mail.batch, Batch)
        with contextlib.suppress(errors.CorruptMessageError):
            header = read_header(mail.batch.frame.view)
            if header.producer_id >= 0:
                self._refusals.record_refusal((None, header.producer_id, header.producer_epoch), header.base_sequence)

    def _check_disk_space(self, mail: Mail, header: BatchHeader) -> None:
        """Producers have no room. Raise ``KafkaStorageError``, except for a duplicate or a coordinator with room."""
        if mail.writer:
            if self._room.free_bytes_for_coordinators > 0:
                return
        elif header.producer_id >= 0:
            with contextlib.suppress(errors.KafkaError):
                if self._log.producer_states.check_epoch_and_sequence(header) is not None:
                    return
            self._refusals.record_refusal((None, header.producer_id, header.producer_epoch), header.base_sequence)
        self._on_full()
        raise errors.KafkaStorageError(self._room.format_disk_full_error(self._log.config))

    def _check_no_earlier_refusal(self, header: BatchHeader) -> None:
        """Raise ``NotEnoughReplicasError`` for a batch behind one that was refused for lack of replicas or room."""
        producer = (None, header.producer_id, header.producer_epoch)
        if self._refusals.must_refuse(producer, header.base_sequence):
            self._refusals.record_refusal(producer, header.base_sequence)
            raise errors.NotEnoughReplicasError(
                f"a batch of producer {header.producer_id} before this one was refused when too few replicas were in "
                "sync, or the disk or a queue was full: send that one first"
            )

    def append_batches(
        self, mail: list[Mail], now_ms: int
    ) -> tuple[list[Written | errors.KafkaError], errors.StorageError | None]:
        """Append these batches. Returns what became of each, and the error after which this replica must end."""
        log = self._log
        # None stands for a batch that goes to the log.
        results: list[Written | errors.KafkaError | None] = []
        batches: list[tuple[Data, BatchHeader]] = []
        view: Data
        room = self._room.measure_for_write()
        for item in mail:
            batch = item.batch
            try:
                if isinstance(batch, Batch):
                    view, header = batch.frame.data, batch.header
                    if not isinstance(header, BatchHeader):
                        results.append(header)
                        continue
                    if room <= 0:
                        self._check_disk_space(item, header)
                    room -= len(view)
                    if self._refusals:
                        self._check_no_earlier_refusal(header)
                    if header.attributes & TRANSACTIONAL:
                        self._check_transactional_batch(header, batch)
                    if batch.inspected is None:
                        batches.append((view, header))
                    elif isinstance(batch.inspected, errors.KafkaError):
                        results.append(batch.inspected)
                        continue
                    else:
                        batches.append(batch.inspected)
                else:
                    assert isinstance(batch, WriteMarker)
                    original = self.transactions.check_marker(batch)
                    if original is not None:
                        results.append(Written(original, original))
                        continue
                    view, header = _build_control_batch(batch, now_ms)
                    batches.append((view, header))
            except errors.KafkaError as error:
                results.append(error)
                continue
            results.append(None)
            self._new_batches += 1
            self._new_bytes += len(view)
        infos = log.append_many(batches, epoch=self._epoch, now_ms=now_ms, inspected=True) if batches else []
        infos.reverse()
        broken: errors.StorageError | None = None
        settled: list[Written | errors.KafkaError] = []
        for at, item in enumerate(mail):
            batch, result = item.batch, results[at]
            if result is None:
                info = infos.pop()
                if isinstance(info, AppendInfo):
                    differs = (
                        info.duplicate or info.changed or (isinstance(batch, Batch) and batch.inspected is not None)
                    )
                    result = Written(info.first_offset, info.last_offset, info.append_time_ms, differs)
                    if type(batch) is WriteMarker:
                        self.transactions.record_marker(batch, info.first_offset)
                else:
                    if isinstance(info, errors.StorageError) and (
                        log.fatal_error is not None or not is_disk_full(info)
                    ):
                        broken = info
                    elif isinstance(info, errors.StorageError):
                        self._remember_refusal(item)
                        self._room.on_write_found_no_space()
                        self._on_full()
                    result = to_kafka_error(info)
            settled.append(result)
            if isinstance(batch, Batch):
                batch.frame.release()
        return settled, broken

    def append_mirrored_batches(self, batches: Data, now_ms: int) -> None:
        """Append batches that have their offsets. Raises ``KafkaStorageError``, and what ``append_fetched`` raises."""
        if self._room.measure_unless_plenty().free_bytes_for_producers <= 0:
            self._on_full()
            raise errors.KafkaStorageError(self._room.format_disk_full_error(self._log.config))
        self._new_batches += 1
        self._new_bytes += len(batches)
        try:
            self._log.append_fetched(batches, now_ms=now_ms)
        except errors.StorageError as error:
            if is_disk_full(error):
                self._room.on_write_found_no_space()
                self._on_full()
            raise

    def _check_transactional_batch(self, header: BatchHeader, batch: Batch) -> None:
        error = self.transactions.append_rejection_error(header, batch.enlisted_at, batch.from_zero)
        if error is not None:
            raise error


def validate_batch(view: Data, limit: int, writer: str) -> BatchHeader | errors.KafkaError:
    """What ``check_produced`` returns or raises. A group writes a transaction's offsets without a sequence."""
    try:
        header = check_produced(view, limit, sequenced=not writer)
    except errors.KafkaError as error:
        return error.with_traceback(None)
    return replace(header, base_sequence=-1) if writer and header.is_transactional else header


def _build_control_batch(marker: WriteMarker, now_ms: int) -> tuple[bytes, BatchHeader]:
    batch = build_txn_marker_batch(
        marker.producer_id,
        marker.producer_epoch,
        commit=marker.commit,
        coordinator_epoch=marker.coordinator_epoch,
        timestamp=now_ms,
    )
    return batch, read_header(batch)


def to_kafka_error(error: errors.LogeionError) -> errors.KafkaError:
    """What a producer is told of an append that failed."""
    if isinstance(error, errors.KafkaError):
        return error
    if isinstance(error, errors.StorageError):
        return errors.KafkaStorageError(str(error))
    return errors.CorruptMessageError(str(error))
