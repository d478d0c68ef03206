"""The committed records of a group index, by group. Pure.

Most groups never change again. The records of such a group are compressed into one object, which takes about a tenth
of the memory. A replay does not even decode them, so that the groups in use are served sooner.
"""

from __future__ import annotations

import re
import zlib
from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping

import msgspec
from sortedcontainers import SortedList

from logeion.wire.batch import HEADER_SIZE, BatchHeader, read_header
from logeion.wire.compression import SNAPPY, compress, decompress
from logeion.wire.records import decode_batch_records

from ..coordinator.kafka_schemas import plain_commit_group
from ..coordinator.stored import UNREADABLE, Stored, validate_and_decode_key

# A new group is compressed when this number of newer groups has appeared.
NEW_GROUPS = 1_000
# The size of ``GroupTable.latest``.
LATEST_GROUPS = 1_000
# A group with more records is never compressed, because that would take milliseconds.
COMPRESSED_RECORDS_MAX = 2_000
# The most undecoded batches of a group, and the size of each.
DEFERRED_BATCHES, DEFERRED_BYTES = 16, 8_192

# A record up to the group in its key: length, attributes, timestamp, offset, the key's length, Kafka's type of key.
_BEFORE_GROUP = re.compile(rb"[\x80-\xff]*+.\0(?:[\x80-\xff]*+.){3}\0.", re.DOTALL)
_decoder: msgspec.msgpack.Decoder[list[Stored]] = msgspec.msgpack.Decoder(list[Stored])


class GroupTable(Mapping[str, Mapping[bytes, Stored]]):
    """Each group's newest record of each key, in the order of the groups' names.

    A compressed group that changes stays uncompressed until ``compress_group_records``. So a replay compresses each
    group once.
    """

    def __init__(self) -> None:
        self.skipped: deque[str] = deque(maxlen=100)
        """Messages about the unreadable records of deferred batches."""
        self.latest: OrderedDict[str, None] = OrderedDict()
        """The groups that have written last. They may have been deleted since."""
        # A group's records, or its compressed records, or its deferred batches.
        self._groups: dict[str, dict[bytes, Stored] | bytes | tuple[bytes, ...]] = {}
        self._names: SortedList[str] = SortedList()
        self._new: deque[str] = deque()

    def __len__(self) -> int:
        return len(self._groups)

    def __iter__(self) -> Iterator[str]:
        return self.names_after(None)

    def __contains__(self, group: object) -> bool:
        return group in self._groups

    def __getitem__(self, group: str) -> Mapping[bytes, Stored]:
        records = self._groups[group]
        return _decompress_records(records) if isinstance(records, bytes) else self.mutable_records(group)

    def names_after(self, group: str | None) -> Iterator[str]:
        """The names that follow this one; all for None."""
        names: Iterator[str] = self._names.irange(group, inclusive=(False, False))
        return names

    def mutable_records(self, group: str) -> dict[bytes, Stored]:
        """The group's records, which the caller may change until the next call. Adds an unknown group."""
        records = self._groups.get(group)
        if records is None or isinstance(records, tuple):
            if len(self._new) >= NEW_GROUPS:
                self.compress_group_records(self._new.popleft())
            self._new.append(group)
            if records is None:
                self._names.add(group)
            records = self._groups[group] = self._decode_batches(records or ())
        elif isinstance(records, bytes):
            records = self._groups[group] = _decompress_records(records)
        return records

    def mark_recently_written(self, group: str) -> None:
        """Make this group the newest of ``latest``."""
        self.latest[group] = None
        self.latest.move_to_end(group)
        if len(self.latest) > LATEST_GROUPS:
            self.latest.popitem(last=False)

    def defer_decoding(self, batch: memoryview, header: BatchHeader) -> bool:
        """Keep this batch of a replay undecoded until its group is read. False: the caller must apply the batch.

        The group may then turn out to have no records.
        """
        # Without attributes a batch is neither compressed, nor part of a transaction.
        if len(self._groups) < NEW_GROUPS or header.attributes or len(batch) > DEFERRED_BYTES:
            return False
        data = bytes(batch)
        if (group := _sole_group_in_batch(data, header.count)) is None:
            return False
        earlier = self._groups.get(group, ())
        if not isinstance(earlier, tuple) or len(earlier) >= DEFERRED_BATCHES:
            return False
        if not earlier:
            self._names.add(group)
        self._groups[group] = (*earlier, compress(SNAPPY, data))
        self.mark_recently_written(group)
        return True

    def _decode_batches(self, batches: tuple[bytes, ...]) -> dict[bytes, Stored]:
        records = {}
        for compressed in batches:
            batch = decompress(SNAPPY, compressed, DEFERRED_BYTES)
            for record in decode_batch_records(batch, read_header(batch), max_bytes=DEFERRED_BYTES):
                stored = Stored.from_record(record)
                try:
                    if plain_commit_group(stored.key, stored.value) is None:
                        validate_and_decode_key(stored)
                except UNREADABLE as error:
                    self.skipped.append(f"the record at offset {record.offset} is skipped: {error}")
                else:
                    records[stored.key] = stored
        return {key: stored for key, stored in records.items() if stored.value is not None}

    def compress_group_records(self, group: str) -> None:
        """Compress the group's records, if it exists."""
        records = self._groups.get(group)
        if isinstance(records, dict) and len(records) <= COMPRESSED_RECORDS_MAX:
            # A small window and fixed codes spare most of the set-up, which costs more than the work.
            deflater = zlib.compressobj(1, wbits=-11, memLevel=3, strategy=zlib.Z_FIXED)
            self._groups[group] = deflater.compress(msgspec.msgpack.encode(list(records.values()))) + deflater.flush()

    def remove(self, group: str) -> None:
        """Forget the group."""
        del self._groups[group]
        self._names.remove(group)


def _sole_group_in_batch(batch: bytes, records: int) -> str | None:
    """The group of the first key, if its name occurs once for each record. A Coordinator writes only its own group."""
    if (before := _BEFORE_GROUP.match(batch, HEADER_SIZE)) is None:
        return None
    at = before.end()
    name = batch[at : at + 2 + int.from_bytes(batch[at : at + 2])]
    return name[2:].decode() if name[2:].isascii() and batch.count(name, at) == records else None


def _decompress_records(data: bytes) -> dict[bytes, Stored]:
    return {record.key: record for record in _decoder.decode(zlib.decompress(data, wbits=-11))}
