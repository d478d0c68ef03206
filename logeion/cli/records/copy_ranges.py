"""Which offsets a run of ``topic copy`` reads, and which ones the source has lost."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.copy_receipt import Cursor
from logeion.cli.records.copy_target import Side, make_offsets_reader, resolve_ranges
from logeion.cli.records.selection_options import Wanted
from logeion.client.consumer.consumer import EARLIEST, LATEST
from logeion.client.consumer.resets import fetch_epoch_end_offset
from logeion.client.positions import TopicPartition
from logeion.errors import UnsupportedVersionError

# The most gaps that one message names.
NAMED_MAX = 10


class GapError(CliError):
    """The target cannot get all that was asked for. The same command fails again, until it has --allow-gaps."""


def report_gaps(gaps: Sequence[str], hint: str, *, allowed: bool) -> None:
    """Raises GapError, or warns if gaps are ``allowed``."""
    if allowed:
        for gap in gaps:
            print_err(f"warning: {gap}")
    elif gaps:
        more = [f"and {len(gaps) - NAMED_MAX:,} more gaps"] * (len(gaps) > NAMED_MAX)
        raise GapError("; ".join([*gaps[:NAMED_MAX], *more]), hint)


class Ranges:
    """Moves the ``cursors`` over what needs no reading. Each call raises CliError and KafkaError."""

    def __init__(self, source: Side, wanted: Wanted, cursors: Sequence[Cursor], *, allow_gaps: bool) -> None:
        self._cluster, self._name, self._wanted = source.cluster, source.topic.name, wanted
        self._cursors, self._allow_gaps = cursors, allow_gaps
        self._numbers = sorted(set(wanted.partitions)) or list(range(len(cursors)))
        self._lowest = wanted.start.value if wanted.start.kind == "offset" else 0

    async def place_first_cursors(self) -> None:
        """For the first run. Later runs go on from there, also after --from -N and --from end."""
        for number, (first, _) in (await resolve_ranges(self._cluster, self._name, self._wanted)).items():
            self._cursors[number].offset = first
            self._cursors[number].has_begun = self._wanted.start.kind != "time"

    async def plan(self) -> dict[int, int]:
        """The end of each partition that has offsets left. Waits for the open transactions before those."""
        wanted, name, numbers = self._wanted, self._name, self._numbers
        async with make_offsets_reader(self._cluster, committed=wanted.selection.committed) as reader:

            async def find_time(time_ms: int | None) -> dict[int, int]:
                return {} if time_ms is None else await reader.uncommitted_offsets(name, numbers, time_ms)

            # The ends come first, so that a record that arrives meanwhile is not passed.
            ends = await reader.uncommitted_offsets(name, numbers, LATEST)
            begins = await find_time(wanted.start.value if wanted.start.kind == "time" else None)
            sinces = await find_time(wanted.selection.since_ms)
            stops = await find_time(wanted.end.value if wanted.end.kind == "time" else None)
            # The gaps come last: a lookup by time would pass records that were deleted just before it.
            await self.check_gaps(numbers)
            left = {}
            for number in numbers:
                cursor, end = self._cursors[number], ends[number]
                firsts = [self._lowest, sinces.get(number, 0), 0 if cursor.has_begun else begins[number]]
                cursor.jump_to(max(cursor.offset, *(end if first < 0 else min(first, end) for first in firsts)))
                cursor.has_begun = cursor.has_begun or 0 <= begins[number] <= cursor.offset
                if cursor.stop < 0:
                    cursor.stop = stops.get(number, -1)
                if cursor.offset < (end := self._limit_to_stop(cursor, end)):
                    left[number] = end
            await reader.wait_for_transactions({TopicPartition(name, number): end for number, end in left.items()})
        return left

    def _limit_to_stop(self, cursor: Cursor, offset: int) -> int:
        stop = self._wanted.end.value if self._wanted.end.kind == "offset" else cursor.stop
        return offset if stop < 0 else min(offset, stop)

    async def check_gaps(self, numbers: Sequence[int]) -> dict[int, int]:
        """Reports what was deleted or truncated, and moves past it if gaps are allowed. Returns the logs' ends."""
        async with make_offsets_reader(self._cluster, committed=False) as reader:
            starts, ends = [await reader.offsets(self._name, numbers, time) for time in (EARLIEST, LATEST)]
        gaps, moves = [], {}
        for number in numbers:
            cursor, start, where = self._cursors[number], starts[number], f"{self._name}[{number}]"
            if cursor.cut < 0:
                cursor.cut = await self._find_truncation(number, start, ends[number])
            offset = cursor.offset
            if cursor.cut >= 0:
                offset = min(cursor.cut, ends[number])
                gaps.append(
                    f"{where} was truncated at offset {offset}, so the target may have records that it has lost"
                )
            first, after = max(offset, self._lowest), self._limit_to_stop(cursor, start)
            if first < after:
                gaps.append(f"offsets {first} to {after - 1} of {where} were deleted before they were copied")
            moves[number] = max(offset, start)
        hint = "--allow-gaps goes on with what the source has now; or copy into a new topic"
        report_gaps(gaps, hint, allowed=self._allow_gaps)
        for number, offset in moves.items():
            cursor = self._cursors[number]
            if cursor.cut >= 0:
                cursor.epoch, cursor.cut, cursor.stop = -1, -1, cursor.stop if cursor.stop < offset else -1
            cursor.jump_to(offset)
        return ends

    async def _find_truncation(self, number: int, start: int, end: int) -> int:
        """The offset from which the log lacks what the cursor has passed; -1 if it has all of that."""
        cluster, cursor, tp = self._cluster, self._cursors[number], TopicPartition(self._name, number)

        async def ask_leader() -> tuple[int, int]:
            await cluster.topic(tp.topic)
            return await fetch_epoch_end_offset(cluster, tp, cursor.epoch, cluster.metadata.leader_id(*tp))

        if cursor.epoch >= 0:
            with contextlib.suppress(UnsupportedVersionError):
                _, epoch_end = await cluster.retrying(ask_leader, what=f"the epochs of {tp.topic}[{number}]")
                if epoch_end >= 0:
                    end = min(end, epoch_end)
                elif start < cursor.offset:  # else retention has deleted what the leader knew of that epoch
                    return min(end, cursor.offset)
        return end if end < cursor.offset else -1
