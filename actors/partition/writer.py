"""Appends all batches that wait at a partition's leader, by one write.

The leader's machine and the checks of each batch decide which batches may be appended.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

import msgspec

from logeion.log.log import AppendInfo, Log
from logeion.log.store import is_full
from logeion.wire.batch import BatchHeader, check_produced, read_header
from logeion.wire.errors import (
    CorruptMessageError,
    InvalidTxnStateError,
    KafkaError,
    KafkaStorageError,
    LogeionError,
    NotEnoughReplicasError,
    StorageError,
)

from ..lanes.stream import Frame
from ..refusals import Refusals
from .effects import Mail, Refuse, Written


class Batch(msgspec.Struct, gc=False):
    """One received batch: its frame is given back once it is written or refused."""

    frame: Frame


class Writer:
    """Appends batches to one log in one leader epoch."""

    def __init__(self, log: Log, epoch: int) -> None:
        self._log = log
        self._epoch = epoch
        self._new_batches = self._new_bytes = 0
        self._refusals = Refusals()

    def unsynced(self) -> tuple[int, int]:
        """How many batches and bytes were written since the last call."""
        found = (self._new_batches, self._new_bytes)
        self._new_batches = self._new_bytes = 0
        return found

    def refuse(self, effect: Refuse) -> None:
        """Release a refused batch, and remember the refusal if the producer must send again from this batch on."""
        batch = effect.mail.batch
        assert isinstance(batch, Batch)
        if effect.message.code == NotEnoughReplicasError.code:
            with contextlib.suppress(CorruptMessageError, KafkaError):
                header = read_header(batch.frame.view)
                # A duplicate is not remembered. Its producer may have the acknowledgement by another lane, and would
                # then never send the batch again.
                if header.producer_id >= 0 and self._log.producers.check(header) is None:
                    self._refusals.note((None, header.producer_id, header.producer_epoch), header.base_sequence)
        batch.frame.release()

    def _check_order(self, header: BatchHeader) -> None:
        """Raise ``NotEnoughReplicasError`` for a batch behind one that was refused when too few replicas were in
        sync."""
        producer = (None, header.producer_id, header.producer_epoch)
        if self._refusals.behind(producer, header.base_sequence):
            self._refusals.note(producer, header.base_sequence)
            raise NotEnoughReplicasError(
                f"a batch of producer {header.producer_id} before this one was refused when too few replicas were in "
                "sync: send that one first"
            )

    def write(self, mail: Sequence[Mail], now_ms: int) -> tuple[list[Written | KafkaError], StorageError | None]:
        """Append these batches. Returns what became of each, and the error after which this replica must end."""
        log = self._log
        limit = log.config.max_message_bytes
        results: list[KafkaError | None] = []
        batches: list[tuple[memoryview, BatchHeader]] = []
        for item in mail:
            view = item.batch.frame.view  # type: ignore[attr-defined]
            try:
                header = check_produced(view, limit)
                if header.is_transactional:
                    raise InvalidTxnStateError("transactions are not served")
                if self._refusals:
                    self._check_order(header)
            except KafkaError as error:
                results.append(error)
                continue
            results.append(None)
            batches.append((view, header))
            self._new_batches += 1
            self._new_bytes += len(view)
        infos = iter(log.append_many(batches, epoch=self._epoch, now_ms=now_ms)) if batches else iter(())
        broken: StorageError | None = None
        settled: list[Written | KafkaError] = []
        for result in results:
            if result is None:
                info = next(infos)
                if isinstance(info, AppendInfo):
                    settled.append(Written(info.first_offset, info.last_offset, info.append_time_ms))
                    continue
                if isinstance(info, StorageError) and (log.failed is not None or not is_full(info)):
                    broken = info
                result = as_kafka(info)
            settled.append(result)
        for item in mail:
            item.batch.frame.release()  # type: ignore[attr-defined]
        return settled, broken


def as_kafka(error: LogeionError) -> KafkaError:
    """What a producer is told of an append that failed."""
    if isinstance(error, KafkaError):
        return error
    if isinstance(error, StorageError):
        return KafkaStorageError(str(error))
    return CorruptMessageError(str(error))
