"""Finds further undecodable records among the fetched ones, so that their dead letters share one write.

docs/design/groups.md#letters-of-undecodable-records has the reasons for the limits.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable, Iterator
from itertools import islice
from typing import Any, cast

import msgspec

from logeion.wire.errors import LogeionError
from logeion.wire.records import Record as RawRecord

from .. import clock, telemetry
from ..finished_list import BITS_MAX, EPOCH_BITS
from ..positions import Position, TopicPartition
from ..registry.readers import Read
from ..topics import DecodeError, Record
from .tasks import cancel_and_wait, start_unlogged_task

# The most letters of one write.
LETTERS_MAX = 1000
# A look passes about as many good records as the program takes in this time, and at most so many.
AHEAD_S, AHEAD_MAX = 0.1, 12_000
# A finished list has room for this many offsets. Compaction and aborted transactions leave gaps between the records.
OFFSETS_MAX = BITS_MAX - 10 * EPOCH_BITS
# A look ends with the records that wait, and costs a write. So a read decodes up to so many further pieces for it.
FURTHER_PIECES = 3
# A look reaches at most so many times as far as the one before.
GROWTH_MAX = 16
# A stop waits this long for the write that is under way, so that the last commit lists its letters.
LAST_WRITE_S = 1.0
# How many stored letters are remembered. Those of a lost partition are never taken out.
STORED_MAX = 10 * LETTERS_MAX


class Parts(msgspec.Struct, gc=False):
    """A decoded key and value. Thousands wait at once, and as Records they would keep the garbage collector busy."""

    key: Any
    value: Any


# Undecodable records of one topic, in the order of their hand-out.
Dead = list[tuple[Position, DecodeError]]
# By offset, what a look has made of a partition's records.
Decoded = dict[int, Parts | Record[Any, Any] | DecodeError]
# What ``plain_decoders`` returns.
Decoders = tuple[Any, Any]
# The fetched records after an undecodable one.
Following = Iterable[tuple[Position, list[RawRecord]]]
# ``LetterWriter.write_together``, for one topic of letters.
WriteLetters = Callable[[list[DecodeError], list[DecodeError]], Coroutine[Any, Any, None]]


class LookAhead:
    """Remembers what it has decoded, and the records whose letters are stored."""

    def __init__(self, group: str) -> None:
        self._group = group
        self.decoded: dict[Position, Decoded] = {}  # until the hand-out takes them
        self._stored: dict[object, None] = {}  # the oldest first
        self.commits_list_letters: bool = False  # else a look passes only the records that the program has asked for
        self._has_looked = False
        self._reach = 1.0
        self._stored_at = self._look_s = 0.0  # of the last write, and how long the last look has taken

    @property
    def wanted_ready(self) -> int:
        """While fewer records wait, the next look could also cover a further piece."""
        return int(self._reach) * 3 // 4

    def find_dead_records(
        self, first: tuple[Position, DecodeError], following: Following, read: Read, decoders: Decoders, wanted: int
    ) -> Dead:
        """``first`` and the next records that need a letter. The program has asked for ``wanted`` good ones."""
        if not self._has_looked:
            self._has_looked = True
            return [first]  # an earlier process may have ended because this letter was refused
        began = clock.now()
        if self.commits_list_letters:
            took_s = max(self._look_s + began - self._stored_at, AHEAD_S / GROWTH_MAX)
            self._reach = max(1.0, min(self._reach * AHEAD_S / took_s, AHEAD_MAX))
        further = self._iter_dead_records(following, read, decoders, max(wanted, int(self._reach)))
        dead = [first, *islice(further, LETTERS_MAX - 1)]
        self._look_s = clock.now() - began
        return dead

    def _iter_dead_records(
        self, following: Following, read: Read, decoders: Decoders, good_left: int
    ) -> Iterator[tuple[Position, DecodeError]]:
        self.decoded = {position: found for position, found in self.decoded.items() if found and not position.gone}
        decode_key, decode_value = decoders
        for position, records in following:
            decoded, progress = self.decoded.setdefault(position, {}), position.progress
            reached = max(progress.start, progress.handed, progress.committable_offset)
            for raw in records:
                try:
                    if (offset := raw.offset) in decoded:
                        if isinstance(decoded[offset], DecodeError):
                            raise cast(DecodeError, decoded[offset])
                    elif decode_value is None or raw.value is None:
                        decoded[offset] = read(position.tp, raw)
                    else:
                        try:
                            key = None if raw.key is None else decode_key(raw.key)
                            decoded[offset] = Parts(key, decode_value(raw.value))
                        except ValueError:
                            decoded[offset] = read(position.tp, raw)
                except DecodeError as error:
                    decoded[offset] = error
                    if self.commits_list_letters and offset - reached >= OFFSETS_MAX:
                        return
                    if not progress.has_skipped(offset) and _identify(position.tp, raw) not in self._stored:
                        yield position, error
                except Exception:  # a missing schema or a validator's bug; the hand-out meets it at this record
                    return
                else:
                    if not (good_left := good_left - 1):
                        return

    async def store_letters(self, dead: Dead, write: WriteLetters) -> list[DecodeError]:
        """Returns the errors whose letters it has stored. Raises LogeionError unless the first letter is stored.

        A later letter that fails is tried again when the hand-out has reached its record.
        """
        first, stored = dead[0][1], list[DecodeError]()
        positions = {error: position for position, error in dead if error is first or not position.gone}
        del dead[1:]  # after a failure the first letter goes alone
        if _identify(first.where, first.raw) in self._stored:  # by a call that was cancelled
            return stored
        writing = start_unlogged_task(write([*positions], stored))
        try:
            await asyncio.wait([writing])
        except asyncio.CancelledError:
            with contextlib.suppress(TimeoutError):
                async with clock.timeout(LAST_WRITE_S):
                    await asyncio.wait([writing])
            raise
        finally:
            await cancel_and_wait(writing)
            self._remember_letters(stored, positions)
        if (error := writing.exception()) and not (isinstance(error, LogeionError) and first in stored):
            raise error
        return stored

    def _remember_letters(self, stored: list[DecodeError], positions: dict[DecodeError, Position]) -> None:
        epochs: dict[Position, dict[int, int]] = {}
        for error in stored:
            position, offset = positions[error], error.raw.offset
            epochs.setdefault(position, {})[offset] = position.epoch_before(offset + 1)
        for position, by_offset in epochs.items():
            position.progress.mark_lettered(by_offset)
        if stored:
            telemetry.DEAD_LETTERS.add(len(stored), self._group, stored[0].where.topic)
        self._stored |= {_identify(error.where, error.raw): None for error in stored}
        if len(self._stored) > STORED_MAX:
            self._stored = dict.fromkeys(list(self._stored)[-STORED_MAX // 2 :])
        self._stored_at = clock.now()

    def take_stored_letter(self, error: DecodeError) -> bool:
        """Whether this record's letter is stored. The caller then passes the record."""
        return bool(self._stored) and self._stored.pop(_identify(error.where, error.raw), True) is None


def _identify(tp: TopicPartition, raw: RawRecord) -> object:
    """The offset would not do: after a truncation, or in a recreated topic, it may have another record."""
    return tp, raw.offset, raw.timestamp, hash((raw.key, raw.value, *raw.headers))


def read_unless_decoded(decoded: Decoded | None, read: Read) -> Read:
    """``read``, which first looks into a partition's part of ``LookAhead.decoded``."""
    if not decoded:
        return read

    def read_once(tp: TopicPartition, raw: RawRecord) -> Record[Any, Any]:
        if isinstance(found := decoded.pop(raw.offset, None) or read(tp, raw), DecodeError):
            try:
                raise found
            finally:
                del found  # the error's traceback has this frame, and a cycle would keep whole batches
        if isinstance(found, Parts):
            return Record(*tp, raw.offset, raw.timestamp, found.key, found.value, raw.headers)
        return found

    return read_once
