"""The headers of dead letters: those that a client writes, and how to read them and a queue's. Pure.

A client writes the letters of groups, processors and ``on_decode_error``. A broker writes those of a queue (KIP-1191).
In both, the headers that tell the origin follow the record's own, and begin with the topic.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

import msgspec

from logeion.wire.letter_topics import CLIENT_PREFIX, QUEUE_PREFIX
from logeion.wire.records import Record

from ..partitioner import by_murmur2
from ..positions import TopicPartition

Headers = list[tuple[str, bytes | None]]

ERROR_TEXT_MAX = 1000
TOO_LARGE = "The record is too large for this topic."
_OFFSET, _TIMESTAMP, _ERROR = (CLIENT_PREFIX + name for name in ("offset", "timestamp", "error"))
# By the first header of an origin: its prefix, and the names of its partition, offset and group.
_NAMES_BY_FIRST = {
    prefix + "topic": (prefix, prefix + "partition", prefix + "offset", prefix + "group")
    for prefix in (CLIENT_PREFIX, QUEUE_PREFIX)
}


class Death(NamedTuple):
    """Who gave a record up, and why. ``partitions`` is the size of the record's topic, or 0 if that is unknown."""

    group: str | None
    error: str
    exception: str = ""
    attempts: int | None = None
    partitions: int = 0


def iter_letter_forms(where: TopicPartition, raw: Record, death: Death) -> Iterator[Record]:
    """The record's letter, and then smaller ones for a topic that refuses it. The last has no copy of the record.

    The error's text never costs a letter its copy.
    """
    gave_up, error, exception, attempts, partitions = death
    is_by_key = raw.key is not None and partitions > 0 and by_murmur2(raw.key, partitions) == where.partition
    place, group, details = _encode_shared_notes(where, gave_up, exception, attempts, is_by_key)
    origin = [*place, (_OFFSET, b"%d" % raw.offset), (_TIMESTAMP, b"%d" % raw.timestamp)]
    whole = [*origin, (_ERROR, _encode_text(error[:ERROR_TEXT_MAX])), *group, *details]
    yield Record(key=raw.key, value=raw.value, headers=[*raw.headers, *whole])
    yield Record(key=raw.key, value=raw.value, headers=[*raw.headers, *origin, *_encode_note("error", ""), *group])
    yield Record(headers=[*whole, *_encode_note("omitted", TOO_LARGE)])


@lru_cache(maxsize=64)
def _encode_shared_notes(
    where: TopicPartition, group: str | None, exception: str, attempts: int | None, is_by_key: bool
) -> tuple[Headers, Headers, Headers]:
    """The place, the group and the details, which many letters have in common."""
    notes = {"exception": exception or None, "attempts": attempts, "partitioner": "murmur2" if is_by_key else None}
    place = _encode_note("topic", where.topic) + _encode_note("partition", where.partition)
    details = [header for name, note in notes.items() for header in _encode_note(name, note)]
    return place, _encode_note("group", group), details


def _encode_note(name: str, note: object) -> Headers:
    return [] if note is None else [(CLIENT_PREFIX + name, _encode_text(str(note)))]


def _encode_text(text: str) -> bytes:
    return text.encode("utf-8", "backslashreplace")


def format_place(where: TopicPartition, offset: int) -> str:
    """How the text of a letter's error begins."""
    return f"{where.topic}[{where.partition}] offset {offset}: "


class Origin(msgspec.Struct, frozen=True):
    """What the headers of a dead letter tell. ``told`` has them by name, and ``own`` has the record's.

    ``group`` is None if a client without a group wrote the letter, or one of Logeion 0.5.0 or before.
    ``offset`` is negative if a processor's timer or window has failed. Such a letter has no record.
    """

    place: TopicPartition
    offset: int
    group: str | None
    prefix: str
    told: dict[str, bytes | None]
    own: Headers

    @property
    def is_of_queue(self) -> bool:
        """Whether a broker has written the letter."""
        return self.prefix == QUEUE_PREFIX

    @property
    def notes(self) -> dict[str, bytes]:
        """The letter's headers without their prefix."""
        prefix = self.prefix
        return {name.removeprefix(prefix): note or b"" for name, note in self.told.items() if name.startswith(prefix)}

    @property
    def home_partition(self) -> int | None:
        """The partition to which the record returns; None if its key decides, as it did the first time.

        So the record follows its key if the topic has grown, or if a person has corrected the key.
        """
        return None if self.told.get(self.prefix + "partitioner") == b"murmur2" else self.place.partition


def parse_origin(headers: Sequence[tuple[str, bytes | None]]) -> Origin | None:
    """None if these are not the headers of a dead letter. If a record has died twice, the last set counts."""
    for start in range(len(headers) - 1, -1, -1):
        if (topic_name := headers[start][0]) in _NAMES_BY_FIRST:
            break
    else:
        return None
    prefix, partition_name, offset_name, group_name = _NAMES_BY_FIRST[topic_name]
    told = dict(headers[start:])
    if (is_of_queue := prefix == QUEUE_PREFIX) and group_name not in told:  # KIP-1191 does not fix the order
        told = dict(headers)
    try:
        place = TopicPartition((told[topic_name] or b"").decode(), int(told[partition_name] or b""))
        offset = int(told[offset_name] or b"")
        group = (told[group_name] or b"").decode() if is_of_queue or group_name in told else None
    except KeyError, ValueError:
        return None
    # A tracer may add a header after those of a client's letter.
    own = [header for header in (headers if is_of_queue else headers[:start]) if not header[0].startswith(prefix)]
    return Origin(place, offset, group, prefix, told, own) if place.partition >= 0 else None
