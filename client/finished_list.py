"""The list of the records that are finished beyond a committed offset, and its form in the commit's metadata. Pure.

    logeion-finished:1:<base85 of the check and the body>

    check   8 bytes of BLAKE2b, of the cluster's id, the group, the topic's id, the partition, the offset and the body
    body    msgpack of [end, [[first offset, leader epoch], …], width, gaps]. Offsets count from the committed one
    gaps    a 1 bit, then for each unfinished record the number of offsets since the last one, as a Rice code:
            ``gap >> width`` zeros, a 1, and the gap's low ``width`` bits. With width 0 that is a bitmap

The reasons are in docs/design/groups.md#the-finished-list.
"""

from __future__ import annotations

import base64
import hashlib
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Annotated, Any, NamedTuple

import msgspec

NAME = "logeion-finished:"
PREFIX = NAME + "1:"
CHECK_BYTES = 8
# Kafka's 4,096 characters have room for this many bits of gaps and epochs. Each epoch takes up to ``EPOCH_BITS``.
BITS_MAX, EPOCH_BITS = 25_800, 72
_Count = Annotated[int, msgspec.Meta(ge=0)]
_BODY = msgspec.msgpack.Decoder(
    tuple[_Count, list[tuple[_Count, int]], Annotated[int, msgspec.Meta(ge=0, le=63)], bytes]
)


class Subject(NamedTuple):
    """What a list was written for. It counts for nothing else."""

    cluster_id: str | None
    group: str
    topic_id: str
    partition: int
    offset: int


class FinishedList(msgspec.Struct, frozen=True):
    """The records before ``end`` are finished, but for ``unfinished``.

    That holds only for records of these leader epochs. After a truncation, other records have the same offsets.
    """

    end: int
    unfinished: tuple[int, ...]  # ascending
    epochs: tuple[tuple[int, int], ...]  # (first offset, leader epoch); a later entry overrules earlier ones

    def epoch_at(self, offset: int) -> int:
        """-1 if it is unknown."""
        return next((epoch for first, epoch in reversed(self.epochs) if first <= offset), -1)

    def between(self, start: int, end: int) -> FinishedList | None:
        """The part from ``start`` on that ends with the last finished offset before ``end``; None if there is none."""
        end, offsets = min(end, self.end), self.unfinished
        low, high = bisect_left(offsets, start), bisect_left(offsets, end)
        while high > low and offsets[high - 1] == end - 1:
            high, end = high - 1, end - 1
        if end <= start:
            return None
        epochs = [(start, self.epoch_at(start))]
        for first in sorted(first for first, _ in self.epochs if start < first < end):
            if (epoch := self.epoch_at(first)) != epochs[-1][1]:
                epochs.append((first, epoch))
        return FinishedList(end, offsets[low:high], tuple(epochs))

    def drop_finished(self, records: list[Any], epoch_before: Callable[[int], int]) -> list[Any]:
        """The records that remain to be done. ``epoch_before`` tells the epochs with which they were fetched."""
        end, left = self.end, set(self.unfinished)
        return [
            record
            for record in records
            if (at := record.offset) >= end or at in left or not 0 <= self.epoch_at(at) == epoch_before(at + 1)
        ]


def join_lists(near: FinishedList | None, far: FinishedList | None) -> FinishedList | None:
    """``near``, and beyond its end what ``far`` says."""
    if near is None or far is None or (rest := far.between(near.end, far.end)) is None:
        return near or far
    return FinishedList(rest.end, near.unfinished + rest.unfinished, near.epochs + rest.epochs)


def add_finished(
    listed: FinishedList | None, start: int, finished: Mapping[int, int], epochs: Sequence[tuple[int, int]]
) -> FinishedList | None:
    """A list from ``start`` on that also has these records, given as leader epochs by offset.

    ``epochs`` are those of the fetched records. A record that a truncation has replaced is left out.
    """
    if (last := max(finished, default=-1)) < start:
        return listed
    near = listed or FinishedList(start, (), ())
    end = max(near.end, min(last + 1, near.end + BITS_MAX))  # a compacted topic may have huge gaps
    far = FinishedList(end, (), tuple(epochs)).between(near.end, end)
    whole = FinishedList(end, (*near.unfinished, *range(near.end, end)), near.epochs + (far.epochs if far else ()))
    left = (at for at in whole.unfinished if at not in finished or finished[at] != whole.epoch_at(at))
    return FinishedList(end, tuple(left), whole.epochs).between(start, end)


def count_bits(unfinished: int, offsets: int) -> tuple[int, int]:
    """(the most bits that the gaps take, their width) if so many of so many offsets are unfinished."""
    width = max((offsets - unfinished) // max(unfinished, 1), 1).bit_length() - 1
    return unfinished * (width + 1) + (offsets - unfinished >> width), width


def format_list(listed: FinishedList, subject: Subject) -> str:
    """The metadata for a list that begins at the subject's offset. What does not fit is left out, and so repeated."""
    start, offsets, end = subject.offset, listed.unfinished, listed.end
    room = BITS_MAX - EPOCH_BITS * len(listed.epochs)
    if count_bits(len(offsets), end - start)[0] > room:
        count = bisect_right(range(len(offsets)), room, key=lambda n: count_bits(n, offsets[n] - start)[0]) - 1
        if count < 0:
            return ""
        offsets, end = offsets[:count], offsets[count]
    width = count_bits(len(offsets), end - start)[1]
    gaps, top = (after - before - 1 for before, after in pairwise((start - 1, *offsets))), 1 << width
    bits = "1" + "".join("0" * (gap >> width) + f"{top | gap % top:b}" for gap in gaps)
    epochs = [(first - start, epoch) for first, epoch in listed.epochs]
    body = msgspec.msgpack.encode((end - start, epochs, width, int(bits, 2).to_bytes((len(bits) + 7) // 8)))
    return PREFIX + base64.b85encode(_compute_check(subject, body) + body).decode()


def parse_list(metadata: str, subject: Subject) -> FinishedList | None:
    """None unless the metadata is an undamaged list that was written for this subject."""
    if not metadata.startswith(PREFIX):
        return None
    try:
        data = base64.b85decode(metadata.removeprefix(PREFIX))
        if data[:CHECK_BYTES] != _compute_check(subject, body := data[CHECK_BYTES:]):
            return None
        span, epochs, width, packed = _BODY.decode(body)
    except ValueError:
        return None
    start, codes = subject.offset, re.findall(f"(0*)1(.{{{width}}})", f"{int.from_bytes(packed):b}"[1:])
    steps = ((len(zeros) << width) + int(low or "0", 2) + 1 for zeros, low in codes)
    offsets = tuple(accumulate(steps, initial=start - 1))[1:]
    return FinishedList(start + span, offsets, tuple((start + first, epoch) for first, epoch in epochs))


def _compute_check(subject: Subject, body: bytes) -> bytes:
    return hashlib.blake2b(msgspec.msgpack.encode(subject) + body, digest_size=CHECK_BYTES).digest()
