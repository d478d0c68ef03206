"""A group's records as the log holds them: in Kafka's format, or in msgpack. Pure.

Compaction sees the two formats as different keys. So the batch that writes a record in Kafka's format also has the
tombstone of the msgpack key, and a tombstone deletes only the key of its own format
(docs/design/groups.md#the-records-of-groups).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

import msgspec

from logeion.wire.errors import EncodeError, WireError
from logeion.wire.records import Record

from . import kafka_schemas as kafka
from .kafka_records import Part, merge_kafka_records, owning_record_key, split_into_kafka_records, validate_part
from .records import GroupRecord, Key, OffsetKey, OffsetValue, decode, encode

# The record header for what Kafka's schemas have no field for.
HEADER = "logeion"
# ``first_partitions`` of a committed offset. 0.4.0 takes all of ``HEADER`` for the topic's id, and skips this header.
PARTITIONS_HEADER = "first"

# A group of more records than this is decoded in a thread.
LARGE_GROUP = 200

# What reading raises for bytes that no Coordinator of this release wrote.
UNREADABLE: tuple[type[Exception], ...] = (msgspec.DecodeError, WireError, ValueError)


class Stored(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One record of the log. ``value`` None is a tombstone. ``extra`` is the value of the header ``HEADER``."""

    key: bytes
    value: bytes | None
    extra: bytes = b""
    first_partitions: int = 0

    @classmethod
    def from_record(cls, record: Record) -> Stored:
        """A record that was read from a batch."""
        headers = dict(record.headers)
        first_partitions = int.from_bytes((headers.get(PARTITIONS_HEADER) or b"")[:4])
        return cls(record.key or b"", record.value, headers.get(HEADER) or b"", first_partitions)

    def to_record(self, offset: int = 0, timestamp: int = -1) -> Record:
        """The record for a batch."""
        headers: list[tuple[str, bytes | None]] = [(HEADER, self.extra)] if self.extra else []
        if self.first_partitions:
            headers.append((PARTITIONS_HEADER, self.first_partitions.to_bytes(4).lstrip(b"\0")))
        return Record(offset, timestamp, self.key, self.value, headers)

    @property
    def size(self) -> int:
        """The bytes of key, value and header."""
        return len(self.key) + len(self.value or b"") + len(self.extra)


def is_msgpack(key: bytes) -> bool:
    """Whether this key is msgpack. Such a key begins with an array's mark, and Kafka's key with a small number."""
    return key >= b"\x80"


def decode_owning_key(key: bytes) -> Key:
    """The key of the machine's record that a stored key belongs to. Raises one of ``UNREADABLE``."""
    return decode(key, None).key if is_msgpack(key) else owning_record_key(*kafka.decode_key(key))


def validate_and_decode_key(stored: Stored) -> Key:
    """As ``decode_owning_key``, but the value must be readable too."""
    if is_msgpack(stored.key):
        return decode(stored.key, stored.value).key
    kind, key = kafka.decode_key(stored.key)
    if stored.value is not None:
        validate_part(Part(key, kafka.decode_value(kind, stored.value), stored.extra))
    return owning_record_key(kind, key)


def stored_key_variants(key: OffsetKey) -> list[bytes]:
    """The keys under which the log may hold this position."""
    keys = [encode(GroupRecord(key, None))[0]]
    with contextlib.suppress(EncodeError):
        keys.append(kafka.encode_key(kafka.OFFSET_COMMIT, kafka.OfPartition(key.group, key.topic, key.partition)))
    return keys


def assemble_group_records(records: Iterable[Stored]) -> list[GroupRecord]:
    """The machine's records, from the newest stored record of each key. Raises one of ``UNREADABLE``.

    If both formats have a record, an older release wrote the msgpack one after an unsafe downgrade. That one counts.
    """
    whole: dict[Key, GroupRecord] = {}
    parts: dict[Key, list[Part]] = {}
    for stored in records:
        if stored.value is None:
            continue
        if is_msgpack(stored.key):
            record = decode(stored.key, stored.value)
            whole[record.key] = record
        else:
            kind, key = kafka.decode_key(stored.key)
            parts.setdefault(owning_record_key(kind, key), []).append(
                Part(key, kafka.decode_value(kind, stored.value), stored.extra, stored.first_partitions)
            )
    joined = [GroupRecord(key, merge_kafka_records(some)) for key, some in parts.items() if key not in whole]
    return [*(record for record in joined if record.value is not None), *whole.values()]


def decode_offsets(records: Iterable[Stored]) -> dict[tuple[str, int], OffsetValue]:
    """The positions among the results of ``assemble_group_records``, by topic and partition. This is quicker."""
    offsets, others = {}, []
    for stored in records:
        if (plain := kafka.decode_plain_commit(stored.key, stored.value)) is not None:
            topic, partition, offset, epoch, time_ms = plain
            offsets[topic, partition] = OffsetValue(
                offset=offset,
                commit_time_ms=time_ms,
                leader_epoch=epoch,
                topic_id=stored.extra.hex(),
                first_partitions=stored.first_partitions,
            )
        elif is_msgpack(stored.key) or kafka.is_commit_key(stored.key):
            others.append(stored)
    for record in assemble_group_records(others) if others else ():
        if isinstance(record.key, OffsetKey) and isinstance(record.value, OffsetValue):
            offsets[record.key.topic, record.key.partition] = record.value
    return offsets


class GroupStore:
    """Turns one group's records into stored records. ``held`` is what the log has of the group, pending or not."""

    def __init__(self, held: Iterable[Stored] = ()) -> None:
        self.kafka_format: bool = False
        self._held: dict[Key, dict[bytes, Stored]] = {}
        for stored in held:
            self._held.setdefault(decode_owning_key(stored.key), {})[stored.key] = stored

    @property
    def has_kafka_format_records(self) -> bool:
        """Whether any record of the group is in Kafka's format."""
        return any(not is_msgpack(key) for parts in self._held.values() for key in parts)

    def encode_changes(self, record: GroupRecord) -> list[Stored]:
        """What to append in one batch: tombstones for the keys that are no longer used, then the changed parts."""
        before = self._held.pop(record.key, {})
        after = {stored.key: stored for stored in self._encode_to_stored_records(record)}
        if after:
            self._held[record.key] = after
        tombstones = [Stored(key, None) for key in reversed(before) if key not in after]
        if type(record.key) is OffsetKey:
            # An equal position is written again, because the earlier one may belong to a transaction that aborts.
            return [*tombstones, *after.values()]
        return tombstones + [stored for key, stored in after.items() if before.get(key) != stored]

    def _encode_to_stored_records(self, record: GroupRecord) -> list[Stored]:
        if record.value is None:
            return []
        if self.kafka_format:
            try:
                return [
                    Stored(*kafka.encode_record(part.key, part.value), part.extra, part.first_partitions)
                    for part in split_into_kafka_records(record)
                ]
            except EncodeError:
                pass  # Kafka's format cannot hold an id of 32 KiB or more, so this record stays msgpack.
        return [Stored(*encode(record))]

    def migrate_to_kafka_format(self) -> list[list[Stored]]:
        """Write Kafka's format from now on. Returns the msgpack records, rewritten; no inner list may be split."""
        if self.kafka_format:
            return []
        self.kafka_format = True
        old = assemble_group_records(
            part for parts in self._held.values() for part in parts.values() if is_msgpack(part.key)
        )
        return [
            self.encode_changes(record)
            for record in old
            if not is_msgpack(self._encode_to_stored_records(record)[0].key)
        ]


_packed: msgspec.msgpack.Decoder[list[tuple[Stored, bool]]] = msgspec.msgpack.Decoder(list[tuple[Stored, bool]])


def pack_stored_records(records: list[tuple[Stored, bool]]) -> bytes:
    """Records on their way from a group index to a Coordinator, each with whether it is pending."""
    return msgspec.msgpack.encode(records)


def unpack_stored_records(data: bytes) -> list[tuple[Stored, bool]]:
    """What ``pack_stored_records`` packed."""
    return _packed.decode(data)
