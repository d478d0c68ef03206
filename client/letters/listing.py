"""Lists the newest dead letters of a queue, a group or a processor, each with its reason."""

from __future__ import annotations

import contextlib
from collections import deque

import msgspec

from logeion.wire.errors import GroupAuthorizationFailedError, OffsetOutOfRangeError
from logeion.wire.reasons import to_printable_line
from logeion.wire.records import Record

from ..consumer.group_offsets import GroupOffsets
from ..consumer.scan import Scan, for_each_concurrently
from ..net.cluster import Cluster
from ..positions import TopicPartition
from .headers import Origin, format_place
from .redrive import Unpack, decode_batch, fetch_offset_ranges, parse_dead_letter, progress_group_id
from .sources import LetterSource

# Groups may share a topic. The search in a partition ends after ``OTHERS_MAX`` offsets without a letter of this group.
OTHERS_MAX = 10_000


class DeadLetter(msgspec.Struct, frozen=True, kw_only=True):
    """Where a dead record or job was, and why it died. Each text is one line.

    A letter of a group, of a processor or of ``on_decode_error`` has the record's key, value and headers. The headers
    ``logeion.dead-letter.topic``, ``.partition``, ``.offset``, ``.timestamp`` and ``.error`` follow. So do ``.group``,
    ``.exception`` and ``.attempts``, if they are known, and ``.partitioner`` if murmur2 has placed the record. If the
    letter's topic refuses the record's size, the letter has no copy, and has ``.omitted``.

    A queue's dead letter has the headers ``__dlq.errors.topic``, ``.partition``, ``.offset``, ``.group``,
    ``.delivery.count``, ``.message``, ``.exception``, ``.reason`` and ``.reason.delivery.count``. Without a copy
    it also has the record's ``.timestamp``. It is timestamped when it is written, so it stays for the whole
    ``retention.ms`` of its topic.

    A reason's text can hold the record's data, so only a dead letter that copies the record has it. The text is left
    out if the dead letter would be too large with it.

    Until the dead letter is written, the reason is only in the broker's memory. It is lost if the queue's actor ends or
    the partition's leader moves; the job is not. A queue keeps the reasons of 2,000 retried jobs in each partition, and
    of 10,000 jobs in all. A node that is not upgraded yet drops the reason.
    """

    topic: str
    """The job's topic."""
    partition: int
    """The job's partition."""
    offset: int
    """The job's offset; -1 if a processor's timer or window has failed. A redrive leaves such a letter out."""
    timestamp_ms: int
    """When the letter was written, in milliseconds since 1970."""
    delivery_count: int | None
    """The number of attempts."""
    message: str
    """The broker's words: the job was rejected, or its attempts were used up. Empty if a client wrote the letter."""
    exception: str
    """The class of the exception that a worker gave as the last reason; else empty."""
    reason: str
    """The text of the last reason. A queue's letter has it only if it copies the record."""
    reason_delivery_count: int | None
    """The attempt that gave the last reason. Later attempts gave none, as when a worker is killed."""
    redriven: bool | None
    """Whether a redrive has passed the letter; None without permission to describe the redrive's group."""
    letter_topic: str
    """The letter's own topic."""
    letter_partition: int
    """The letter's own partition."""
    letter_offset: int
    """The letter's own offset."""


async def newest_dead_letters(
    cluster: Cluster, source: LetterSource, limit: int, unpack: Unpack = decode_batch, *, wait: bool = True
) -> list[DeadLetter]:
    """At most ``limit`` letters, the newest first. Raises LogeionError."""
    if not source.has_topic:
        return []
    topic = source.topic
    logs, done = await fetch_offset_ranges(cluster, topic, wait=wait), None
    with contextlib.suppress(GroupAuthorizationFailedError):
        done = await GroupOffsets(cluster).fetch_offsets(progress_group_id(source.name))
    found: list[DeadLetter] = []

    async def scan_partition(where: TopicPartition) -> None:
        scan = Scan(cluster, where, (await cluster.topic(topic)).topic_id, committed=True)
        start, _, end = logs[where]
        sent_below = None if done is None else done.get(where, 0) if done.get(where, 0) <= end else 0
        lacking, window, oldest = limit, limit, end
        with contextlib.suppress(OffsetOutOfRangeError):  # retention has removed the older letters meanwhile
            while lacking and max(start, oldest - OTHERS_MAX) < end:
                first, some = max(start, end - window), deque[DeadLetter](maxlen=lacking)
                async for header, batch, shown in scan.iter_batches(first, end):
                    for record in unpack(batch, header) if shown else ():
                        if first <= record.offset < end and (
                            letter := _parse_dead_letter(record, source, where, sent_below)
                        ):
                            some.append(letter)
                found.extend(some)
                found.sort(key=lambda letter: (-letter.timestamp_ms, letter.letter_partition, -letter.letter_offset))
                del found[limit:]
                oldest = some[0].letter_offset if some else oldest
                lacking, end, window = lacking - len(some), first, min(4 * window, OTHERS_MAX)

    await for_each_concurrently(logs, scan_partition)
    return found


def _to_queue_notes(origin: Origin) -> dict[str, bytes]:
    """The notes of a client's letter, under the names that a queue's letter has for them."""
    notes = origin.notes
    reason = notes.get("error", b"").removeprefix(format_place(origin.place, origin.offset).encode())
    exception, attempts = notes.get("exception", b""), notes.get("attempts", b"")
    return {
        "exception": exception,
        "reason": b"" if reason == exception else reason.removeprefix(exception + b": "),
        "delivery.count": attempts,
        "reason.delivery.count": attempts,
    }


def _parse_dead_letter(
    record: Record, source: LetterSource, where: TopicPartition, sent_below: int | None
) -> DeadLetter | None:
    if (letter := parse_dead_letter(record, source)) is None:
        return None
    notes = letter.origin.notes if letter.origin.is_of_queue else _to_queue_notes(letter.origin)

    def header_text(name: str) -> str:
        return to_printable_line(notes.get(name, b"").decode(errors="replace"))

    def header_int(name: str) -> int | None:
        return int(header_text(name)) if header_text(name).isdecimal() else None

    return DeadLetter(
        topic=to_printable_line(letter.place.topic),
        partition=letter.place.partition,
        offset=letter.offset,
        timestamp_ms=record.timestamp,
        delivery_count=header_int("delivery.count"),
        message=header_text("message"),
        exception=header_text("exception"),
        reason=header_text("reason"),
        reason_delivery_count=header_int("reason.delivery.count"),
        redriven=None if sent_below is None else record.offset < sent_below and letter.offset >= 0,
        letter_topic=where.topic,
        letter_partition=where.partition,
        letter_offset=record.offset,
    )
