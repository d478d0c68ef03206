"""The batch headers of a partition as the broker sends them, read with nothing but `struct`.

Clients decompress silently and hide producer ids; this shows what was really stored: a client that falls back to no
compression, or to a producer without id, is noticed here and nowhere else.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from tests.harness.raw_client import RawClient

CODEC_NAMES = ("none", "gzip", "snappy", "lz4", "zstd")
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")


@dataclass(frozen=True)
class Batch:
    base_offset: int
    magic: int
    codec: str
    producer_id: int
    base_sequence: int
    count: int


def batches(bootstrap: str, topic: str, partition: int) -> list[Batch]:
    """Fetch v4 from offset 0 with room for everything the tests write."""
    with RawClient(bootstrap) as client:
        records = client.fetch(topic, partition, 0, 64 << 20)
    found, at = [], 0
    while at + BATCH_HEADER.size <= len(records):
        header = BATCH_HEADER.unpack_from(records, at)
        base, length, _, magic, _, attributes, _, _, _, producer_id, _, sequence, count = header
        found.append(Batch(base, magic, CODEC_NAMES[attributes & 7], producer_id, sequence, count))
        at += 12 + length
    return found
