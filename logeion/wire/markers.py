"""The marker that ends a transaction in one partition: a control batch with one record (KIP-98).

The record's key is a version (i16) and a type (i16: 0 abort, 1 commit). Its value is a version (i16) and the
coordinator epoch (i32).
"""

from __future__ import annotations

import re
import struct
from typing import NamedTuple

from .batch import BatchHeader, Bytes
from .errors import CorruptMessageError
from .records import Record, build_batch, decode_batch_records

ABORT, COMMIT = 0, 1

_KEY = struct.Struct(">hh")
_VALUE = struct.Struct(">hi")
# A control batch with the length of a marker: offset, length, leader epoch, magic, CRC, attributes, the rest.
# Compaction's delete horizon makes the record's timestamp up to nine bytes longer.
_MARKER = rb".{8}\0\0\0(?=.{5}\x02.{5}[\x30\x38\x70\x78])(?:%b)" % b"|".join(
    rb"%c.{%d}" % (length, length) for length in range(66, 76)
)
_MARKERS = re.compile(b"(%b){1,2000}" % _MARKER, re.DOTALL)


class Marker(NamedTuple):
    """How a transaction ended, and the epoch of the coordinator that says so."""

    commit: bool
    coordinator_epoch: int


def build_txn_marker_batch(
    producer_id: int, producer_epoch: int, *, commit: bool, coordinator_epoch: int, timestamp: int
) -> bytes:
    """The control batch that ends this producer's transaction, with base offset 0."""
    record = Record(0, timestamp, _KEY.pack(0, COMMIT if commit else ABORT), _VALUE.pack(0, coordinator_epoch))
    return build_batch(
        [record], producer_id=producer_id, producer_epoch=producer_epoch, transactional=True, control=True
    )


def read_txn_marker(batch: Bytes, header: BatchHeader) -> Marker | None:
    """The marker in a whole control batch. None for another type of control batch, and for one that Kafka's compaction
    has emptied. Raises ``CorruptMessageError``."""
    if header.count != 1 or header.compression_codec:
        return None
    (record,) = decode_batch_records(memoryview(batch), header, max_bytes=header.size)
    try:
        kind = _KEY.unpack_from(record.key or b"")[1]
        if kind not in (ABORT, COMMIT):
            return None
        return Marker(kind == COMMIT, _VALUE.unpack_from(record.value or b"")[1])
    except struct.error:
        raise CorruptMessageError(f"the control record at offset {header.base_offset} is cut short") from None


def skip_to_last_marker(data: Bytes, at: int) -> int:
    """The position of the last marker of the run that begins at ``at``; without a marker there, ``at``.

    The caller reads that last one, and so learns the offset. A run has at most 2,000 markers.
    """
    run = _MARKERS.match(data, at)
    return at if run is None else run.start(1)
