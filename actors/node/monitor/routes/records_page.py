"""One page of ``/api/records``: the first records of all partitions, and the cursor behind them. Pure."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import islice

from logeion.admin_api.shapes import ShownRecord

from .... import messages as m
from .queries import LAST


class Page:
    """It takes the results of a few partitions at a time, and never keeps more than ``limit`` records.

    The cursor loses no record: it stays before each one that the page has no room for.
    """

    def __init__(self, partitions: Iterable[int], limit: int, cursor: str, since: str, *, backward: bool) -> None:
        self.backward: bool = backward
        self.records: list[ShownRecord] = []
        # Whether the next request would differ from this one.
        self.has_advanced: bool = False
        self._limit = limit
        self._cursor, self._ends = _parse_offsets(cursor), _parse_offsets(since)
        self._unasked = set(partitions)
        self._searched, self._more = 0, False
        self._problems: dict[str, None] = {}
        self._open: dict[int, int] = {}

    def list_partitions(self) -> list[int]:
        """The partitions to search. Those that no earlier request has reached come first."""
        return sorted(self._unasked, key=lambda number: (self._was_reached(number), number))

    def _was_reached(self, number: int) -> bool:
        return number in self._cursor or number in self._ends

    def offsets_left(self, number: int) -> tuple[int, int]:
        """The offsets of a partition that are still to be searched: from the first to before the second."""
        since = self._ends.get(number, 0)
        if self.backward:
            return since, self._cursor.get(number, LAST)
        return max(since, self._cursor.get(number, 0)), LAST

    def add_problem(self, problem: str) -> None:
        """Note why records may be missing."""
        self._problems[problem] = None

    def add_results(self, asked: Iterable[int], answers: Mapping[int, m.LogSearched], stable_until: int) -> None:
        """Merge the answers by time. A transaction that is open below ``stable_until`` holds records back."""
        self._unasked.difference_update(asked)
        for number, answer in answers.items():
            found = answer.found
            self.has_advanced |= bool(found.searched) or not self._was_reached(number)
            self._searched += found.searched
            self._more |= found.low < found.high
            self._cursor[number] = found.high if self.backward else found.low
            # A new leader's high watermark may be lower for a moment.
            self._ends[number] = max(answer.end, self._ends.get(number, 0))
            if answer.open_from is not None and 0 <= answer.open_from < stable_until:
                self._open[number] = answer.open_from
        lists = [self.records, *(answer.found.records for answer in answers.values())]
        merged = heapq.merge(*lists, key=lambda record: record.timestamp, reverse=self.backward)
        self.records = list(islice(merged, self._limit))
        kept = Counter(record.partition for record in self.records)
        for record in (record for records in lists for record in records):
            kept[record.partition] -= 1
            if kept[record.partition] == -1:
                self._cursor[record.partition] = record.offset + self.backward
                self._more = True

    def describe(self) -> dict[str, object]:
        """The fields of the answer, but for the records."""
        return {
            "searched": self._searched,
            "more": self._more or bool(self._unasked),
            "cursor": _format_offsets(self._cursor),
            "ends": _format_offsets(self._ends),
            "unsearched_partitions": sum(not self._was_reached(number) for number in self._unasked),
            "open_transactions": [{"partition": number, "offset": at} for number, at in sorted(self._open.items())],
            "problems": list(self._problems),
        }


def _parse_offsets(text: str) -> dict[int, int]:
    return {
        int(number): int(offset) for number, offset in (pair.split(":") for pair in text.strip().split(",") if pair)
    }


def _format_offsets(offsets: dict[int, int]) -> str:
    return ",".join(f"{number}:{offset}" for number, offset in offsets.items())
