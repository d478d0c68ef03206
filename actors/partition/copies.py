"""A leader's writes to a topic that is a copy of another one, or has been.

While the topic is marked, only its mirror may move the log's end: any other batch would take a source record's offset.

See docs/design/mirrors.md#appending-at-given-offsets.
"""

from __future__ import annotations

from typing import NamedTuple

from logeion.log.batches.copies import adapt_copied_batches
from logeion.log.disk.store import is_disk_full
from logeion.log.log import Log
from logeion.wire import errors
from logeion.wire.batch import read_header
from logeion.wire.copies import COPIED_PRODUCER, MARK, RESTORE
from logeion.wire.markers import build_txn_marker_batch

from ..messages import AppendCopy, WriteMarker
from .effects import Mail, Written
from .writer import Batch, Writer, to_kafka_error

# The most batch headers that ``padding_end_offset`` reads.
HEADERS = 5_000


class Copy(NamedTuple):
    """The ``batch`` of a mail that is written at once, while ``records`` is valid."""

    message: AppendCopy
    records: memoryview


def check_mirror_may_write(log: Log, topic: str, mirror: str) -> None:
    """Raise ``PolicyViolationError`` unless this mirror may write."""
    if not mirror or log.config.mirror != mirror:
        raise errors.PolicyViolationError(
            f"the topic {topic} takes no copies from {mirror!r}: its {MARK} is {log.config.mirror!r}"
        )


def write_to_mirrored_log(
    log: Log, writer: Writer, topic: str, mail: list[Mail], now_ms: int
) -> tuple[list[Written | errors.KafkaError], errors.StorageError | None]:
    """``Writer.append_batches`` for a marked topic."""
    settled: list[Written | errors.KafkaError] = []
    broken = None
    for item in mail:
        batch = item.batch
        if isinstance(batch, Copy):
            try:
                settled.append(_append_copied_batches(log, writer, batch, now_ms))
            except (errors.KafkaError, errors.WireError, errors.StorageError) as error:
                settled.append(to_kafka_error(error))
                if isinstance(error, errors.StorageError) and (log.fatal_error is not None or not is_disk_full(error)):
                    broken = error
        elif isinstance(batch, WriteMarker) and batch.producer_id < COPIED_PRODUCER:
            known = log.producer_states.get(batch.producer_id)
            if known is None or known.transaction_start < 0:
                # The producer's batches were refused. Its transaction must end all the same, but take no offset.
                settled.append(Written(log.end_offset, log.end_offset - 1))
            else:
                results, failure = writer.append_batches([item], now_ms)
                settled += results
                broken = broken or failure
        else:
            settled.append(_read_only_error(topic, log.config.mirror))
            if isinstance(batch, Batch):
                batch.frame.release()
    return settled, broken


def _append_copied_batches(log: Log, writer: Writer, copy: Copy, now_ms: int) -> Written:
    message, end = copy.message, log.end_offset
    if message.expected_end == end and (copy.records or message.pad_to > end):
        newest = log.active_segment.max_timestamp_and_offset()[0]
        timestamp = newest if newest >= 0 else now_ms
        markers = _build_final_abort_markers(log, copy, timestamp)
        records = memoryview(markers + bytes(copy.records)) if markers else copy.records
        batches = adapt_copied_batches(
            records, end=end, pad_to=message.pad_to, epoch=message.epoch, timestamp=timestamp
        )
        writer.append_mirrored_batches(batches, now_ms)
    return Written(log.end_offset, log.end_offset - 1, differs=message.expected_end != end)


def _build_final_abort_markers(log: Log, copy: Copy, timestamp: int) -> bytes:
    """Aborts for the open transactions of a log whose records are all deleted, in the first offsets of a gap.

    Their own markers may have been in that gap. No record is lost by this: a transaction that goes on at the source
    begins anew with its next batch.
    """
    end = log.end_offset
    if log.start_offset < end or log.producer_states.first_open_txn_offset() is None:
        return b""
    gap = range(end, read_header(copy.records).base_offset if copy.records else copy.message.pad_to)
    opened = [
        (producer_id, state) for producer_id, state in log.producer_states.items() if state.transaction_start >= 0
    ]
    markers = []
    for offset, (producer_id, state) in zip(gap, opened, strict=False):
        epoch = max(state.coordinator_epoch, 0)
        marker = build_txn_marker_batch(
            producer_id, state.epoch, commit=False, coordinator_epoch=epoch, timestamp=timestamp
        )
        markers.append(offset.to_bytes(8, "big") + marker[8:])
    return b"".join(markers)


def _read_only_error(topic: str, mirror: str) -> errors.KafkaError:
    if mirror == RESTORE:
        return errors.PolicyViolationError(
            f"the topic {topic} is read-only while it is restored: "
            "let `logeion backup restore` or `logeion tiering restore` finish"
        )
    return errors.PolicyViolationError(
        f"the topic {topic} is a read-only copy of the mirror {mirror}: write to the source, "
        f"or run `logeion mirror promote {mirror}`"
    )


def pending_abort_markers(log: Log) -> list[WriteMarker]:
    """The markers that an unmarked log needs. No coordinator here knows a copied transaction, so none would end it."""
    if log.config.mirror or log.producer_states.first_open_txn_offset() is None:
        return []
    return [
        WriteMarker(
            epoch=log.leader_epoch,
            producer_id=producer_id,
            producer_epoch=state.epoch,
            commit=False,
            coordinator_epoch=max(state.coordinator_epoch, 0),
            timeout_ms=0,
        )
        for producer_id, state in log.producer_states.items()
        if producer_id >= COPIED_PRODUCER and state.transaction_start >= 0
    ]


def padding_end_offset(log: Log) -> int:
    """An offset below which the log has only empty batches. Raises ``StorageError``."""
    if log.local_start_offset > log.start_offset:
        return log.start_offset
    firsts = ((segment, segment.locate_batch(max(log.start_offset, segment.base))) for segment in log.segments.values())
    batches = (header for segment, first in firsts if first is not None for _, header in segment.walk_batches(first[0]))
    for number, header in enumerate(batches):
        if header.count or number == HEADERS:
            return max(header.base_offset, log.start_offset)
    return log.end_offset
