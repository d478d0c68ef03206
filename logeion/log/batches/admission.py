"""The topic's checks of a batch before it is written. Pure; most batches pass unchanged.

A batch is *inspected*, in steps, only for a forced ``compression.type``, a compacted topic (each record needs a key), a
limit on a record's age, or a header without the newest timestamp. The caller has already checked the CRC.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from logeion.wire.batch import (
    CODEC_MASK,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    BatchHeader,
    copy_with_append_time,
    pack_batch,
    read_header,
)
from logeion.wire.compression import CODECS
from logeion.wire.errors import (
    CorruptMessageError,
    InvalidRecordError,
    InvalidTimestampError,
    KafkaError,
    MessageTooLargeError,
)
from logeion.wire.record_walk import RecordWalk

from ..config import LONG_MAX, LogConfig
from ..disk.files import Data
from ..steps import Steps, finish
from .bodies import UNREADABLE, check_record_count, compress_body, with_decompressed_body

# An error lists at most ``NAMED_MAX`` bad records of a batch; its message shows the first ``SHOWN``.
NAMED_MAX, SHOWN = 1_000, 3


Inspected = tuple[Data, BatchHeader]
"""A batch that has passed ``inspect``."""


def validate_and_convert_batch(
    view: Data, header: BatchHeader, config: LogConfig, now_ms: int, *, inspected: bool
) -> tuple[Data, BatchHeader, int]:
    """Check the batch, and change it where the topic's configuration asks for it. Raises what ``inspect`` raises.

    Returns the batch as it will be written, except offset and epoch, and its time of append: -1 with CreateTime.
    """
    if not inspected and needs_record_inspection(header, config, now_ms):
        view, header = finish(inspect(view, header, config, now_ms))
    _check_header(header, config)
    if not (config.log_append_time or header.attributes & LOG_APPEND_TIME):
        return view, header, -1
    view = copy_with_append_time(view, now_ms if config.log_append_time else None)
    return view, read_header(view), now_ms if config.log_append_time else -1


def needs_record_inspection(header: BatchHeader, config: LogConfig, now_ms: int) -> bool:
    """Whether the batch's records must be read before the append."""
    if _may_break_topic_rules(header, config, now_ms) or _lacks_max_timestamp(header, config):
        return True
    return config.compression_type != "producer" and _target_codec(header, config) != header.compression_codec


def inspect(view: Data, header: BatchHeader, config: LogConfig, now_ms: int) -> Steps[Inspected]:
    """Check the batch's records, and give the batch the topic's codec and its newest timestamp.

    Raises ``MessageTooLargeError`` (also after recompression), ``InvalidTimestampError`` (KIP-937, or a client that
    claims LogAppendTime), ``InvalidRecordError`` (records that cannot be read, or without key on a compacted topic);
    the last two errors name the records.
    """
    _check_header(header, config)
    strict, codec = _may_break_topic_rules(header, config, now_ms), _target_codec(header, config)
    newest, body = header.max_timestamp, None
    if strict or _lacks_max_timestamp(header, config):
        try:
            check_record_count(header, config)
            newest = yield from with_decompressed_body(
                view, header, config, partial(_check_records, header, config, now_ms)
            )
        except UNREADABLE as error:
            if strict:
                raise InvalidRecordError(f"the records cannot be read: {error}") from error
    if codec != header.compression_codec:
        try:
            body = yield from with_decompressed_body(view, header, config, partial(_recompress_body, codec, config))
        except UNREADABLE as error:
            raise InvalidRecordError(f"the records cannot be recompressed: {error}") from error
    elif newest == header.max_timestamp:
        return view, header
    changed = replace(header, attributes=header.attributes & ~CODEC_MASK | codec, max_timestamp=newest)
    batch = pack_batch(changed, memoryview(view)[HEADER_SIZE : header.size] if body is None else body)
    return batch, read_header(batch)


def _may_break_topic_rules(header: BatchHeader, config: LogConfig, now_ms: int) -> bool:
    """Whether a record of the batch may break a rule of the topic."""
    if config.compact or config.log_append_time:
        return config.compact
    return config.timestamp_before_max_ms != LONG_MAX or header.max_timestamp > now_ms + config.timestamp_after_max_ms


def _lacks_max_timestamp(header: BatchHeader, config: LogConfig) -> bool:
    """Some clients, such as older releases of sarama, leave the newest timestamp to the broker."""
    return (header.max_timestamp < 0 or header.max_timestamp < header.base_timestamp) and not config.log_append_time


def _check_header(header: BatchHeader, config: LogConfig) -> None:
    _check_batch_size(header.size, config)
    if header.attributes & LOG_APPEND_TIME and config.log_append_time:
        claimed = InvalidTimestampError("a producer must not set the timestamp type to LogAppendTime")
        claimed.records = tuple((number, str(claimed)) for number in range(min(header.count, NAMED_MAX)))
        raise claimed


def _check_batch_size(size: int, config: LogConfig) -> None:
    limit = min(config.max_message_bytes, config.segment_bytes)
    if size > limit:
        raise MessageTooLargeError(
            f"batch of {size} bytes; the topic takes at most {limit} (max.message.bytes, segment.bytes)"
        )


def _check_records(header: BatchHeader, config: LogConfig, now_ms: int, body: memoryview) -> Steps[int]:
    """The newest timestamp. An error names the records that break a rule, up to ``NAMED_MAX`` of them."""
    low, high = max(now_ms - config.timestamp_before_max_ms, 0), now_ms + config.timestamp_after_max_ms
    if config.log_append_time:
        low, high = 0, LONG_MAX
    bad: list[tuple[int, str]] = []
    kind: type[KafkaError] = InvalidRecordError
    number, unnamed, newest = 0, 0, -1
    walk, needs_key = RecordWalk(body, header), config.compact
    while walk.next_page():
        while walk.next_record():
            timestamp = walk.timestamp
            if walk.offset_delta != number:
                raise CorruptMessageError(f"record {number} of the batch has offset delta {walk.offset_delta}")
            if walk.key_size < 0 and needs_key:
                bad.append((number, "a compacted topic takes no record without a key"))
            elif timestamp >= 0 and not low <= timestamp <= high:
                kind = InvalidTimestampError
                bad.append((number, f"its timestamp {timestamp} is not between {low} and {high}"))
            elif timestamp > newest:
                newest = timestamp
            number += 1
        unnamed += len(bad[NAMED_MAX:])
        del bad[NAMED_MAX:]
        yield None
    if bad:
        raise rejected_records_error(kind, bad, len(bad) + unnamed, number)
    if header.max_timestamp > high:
        raise InvalidTimestampError(f"the batch claims the timestamp {header.max_timestamp}, past {high}")
    return newest


def rejected_records_error(
    kind: type[KafkaError], named: list[tuple[int, str]], refused: int, count: int
) -> KafkaError:
    """The error for a batch of ``count`` records. ``named`` has the numbers and reasons of the first refused ones."""
    first = "; ".join(f"record {number}: {reason}" for number, reason in named[:SHOWN])
    more = f"; and {refused - SHOWN} more" if refused > SHOWN else ""
    error = kind(f"{refused} of {count} records in the batch are refused: {first}{more}")
    error.records = tuple(named)
    return error


def _target_codec(header: BatchHeader, config: LogConfig) -> int:
    """The codec in which the topic stores this batch."""
    if config.compression_type == "producer":
        return header.compression_codec
    return CODECS["none" if config.compression_type == "uncompressed" else config.compression_type]


def _recompress_body(codec: int, config: LogConfig, body: memoryview) -> Steps[Data]:
    packed = yield from compress_body(codec, body, config.compression_level())
    _check_batch_size(HEADER_SIZE + len(packed), config)
    return packed
