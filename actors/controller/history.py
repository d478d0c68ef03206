"""Tells whether two nodes have committed different metadata at one offset (docs/internals/replication.md, Q8). Pure.

That is a *fork*. It takes a voter whose disk was rolled back. Such a voter also votes again in old terms, so terms do
not show a fork. Therefore each leader of the quorum begins its *part* of the log with a random id.
"""

from __future__ import annotations

import zlib
from functools import lru_cache

import msgspec

from ..metadata.image import HISTORY, ConfigChanged, MetadataImage

# The maximum number of leaders in a history. A fork is seen until one side has had that number of further leaders.
PARTS_MAX = 128


class History(msgspec.Struct, frozen=True, array_like=True):
    """The metadata is committed up to ``end``. ``parts`` are the first offsets and ids of its newest parts."""

    end: int = 0
    parts: tuple[tuple[int, int], ...] = ()

    def part_before(self, end: int) -> tuple[int, int] | None:
        """The part that has the record before this offset; None if that part is forgotten."""
        founding = (0, 0) if len(self.parts) < PARTS_MAX else None
        return next((part for part in reversed(self.parts) if part[0] < end), founding)

    def contradicts(self, other: History) -> bool:
        """Whether neither history continues the other."""
        end = min(self.end, other.end)
        mine, theirs = self.part_before(end), other.part_before(end)
        return mine is not None and theirs is not None and mine != theirs


def from_image(image: MetadataImage, end: int) -> History:
    """The history of an image that has the records before ``end``."""
    return History(
        end, tuple(sorted((int(start), int(id)) for start, id in image.config_overrides(HISTORY, "").items()))
    )


def next_part_records(image: MetadataImage, offset: int, new_id: str) -> list[ConfigChanged]:
    """The records that begin a part at this offset, and forget the oldest part."""
    begun = ConfigChanged(resource=HISTORY, name="", key=str(offset), value=str(zlib.crc32(new_id.encode())))
    old = from_image(image, offset).parts[: 1 - PARTS_MAX]
    return [begun, *(ConfigChanged(resource=HISTORY, name="", key=str(start)) for start, _ in old)]


@lru_cache(maxsize=8)
def decode_history(stamp: bytes) -> History:
    """The history that a message names. A new node names none, which contradicts nothing."""
    return msgspec.msgpack.decode(stamp, type=History) if stamp else History()
