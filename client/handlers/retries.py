"""When a failed record of ``run`` begins again, and when it becomes a dead letter. Pure.

A bad record fails while other records succeed. In an outage they fail too. So only some failures count as attempts:

    calls of the record     fail  fail         fail  fail  fail         fail
    calls of other records        fail   ok                       ok
    attempts                1     1            2     2     2            3: a dead letter

The reasons are in docs/design/groups.md#retries-and-outages.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator, Sequence
from heapq import heapify, heappop, heappush
from typing import NamedTuple

import msgspec

from .mailboxes import Entry, Window

# It is an outage if more than this many records fail, and more than one in this many records or keys.
FEW = 10
# Keys are down only if so many of their letters have a record behind them. One may be two bad records in a row.
UNHELPFUL_MIN = 3
# The time between two retries in an outage.
PACE_S = 0.1
# After this long without a call of another record, a failure counts without a further success.
QUIET_S = 2.5


class RetryPolicy(NamedTuple):
    """The settings ``max_attempts``, ``retry_delays_ms`` and ``until``."""

    max_attempts: int
    delays_s: Sequence[float]
    must_end: bool = False  # waits out no outage: each failure counts, and the last one ends ``run``


class Failing(msgspec.Struct):
    """What is known of a record that has failed."""

    since: float  # the end of its first call
    counted_at: float  # the end of the last call that has counted as an attempt
    calls: int = 1
    attempts: int = 1
    counts: bool = False  # whether the call that runs will count


def _key_of(entry: Entry) -> tuple[Window, bytes | int]:
    """A record without a key has one of its own."""
    return entry.window, entry.number if entry.key is None else entry.key


class Retries:
    """Learns how each call has ended. From its second failure on, a record waits here until ``pop_due`` returns it."""

    def __init__(self, policy: RetryPolicy) -> None:
        self.failing: dict[Entry, Failing] = {}  # the longest failing first
        self._policy = policy
        self._due: list[tuple[float, int, Entry]] = []  # a heap
        self._records = 0  # how many first calls have ended
        self._recent: OrderedDict[Entry, int] = OrderedDict()  # failing, or letters; with their places in that count
        # The key of each of the last letters, until that key succeeds.
        self._letter_keys: deque[tuple[Window, bytes | int]] = deque(maxlen=FEW)
        self._working_keys: set[object] = set()  # those that have succeeded while ``_letter_keys`` is full
        self._success_began = self._success_ended = self._new_failure_began = self._paced_at = -math.inf
        self._is_recovering = False  # the last paced retry has succeeded

    @property
    def is_outage(self) -> bool:
        """Whether too many records or keys fail to take them for bad ones."""
        return not self._policy.must_end and (self._count_recent_failures() > FEW or self._are_keys_down())

    def _count_recent_failures(self) -> int:
        """Those of the last 100 records, and older ones while they are over a tenth of all records since."""
        recent = self._recent
        while recent and self._records - next(iter(recent.values())) >= FEW * max(FEW, len(recent)):
            recent.popitem(last=False)
        return len(recent)

    def _are_keys_down(self) -> bool:
        """Letters have not helped their keys, and over a tenth of all keys fail. Each fails only its first record."""
        if len(self._letter_keys) < FEW or len(self._working_keys) >= (FEW - 1) * len(self.failing):
            return False
        return sum(key in window.newest for window, key in self._letter_keys) >= UNHELPFUL_MIN

    def _keep_letter_keys(self, is_kept: Callable[[Window, bytes | int], bool]) -> None:
        self._letter_keys = deque((key for key in self._letter_keys if is_kept(*key)), FEW)
        if len(self._letter_keys) < FEW:
            self._working_keys.clear()

    def undecided_since(self) -> float | None:
        """The first failure of the oldest record that has had ``max_attempts`` calls, and is still retried."""
        return next((its.since for its in self.failing.values() if its.calls >= self._policy.max_attempts), None)

    def on_success(self, entry: Entry, began: float, now: float) -> None:
        if began > self._success_began:
            self._success_began = began
        self._success_ended = now
        if entry.failing is None:
            self._records += 1
        else:
            self._is_recovering |= entry.failing.calls > 1
            self.forget(entry)
        if keys := self._letter_keys:
            if (key := _key_of(entry)) in keys:
                self._keep_letter_keys(lambda *other: other != key)
            elif len(keys) == FEW and len(self._working_keys) < FEW * len(self.failing):
                self._working_keys.add(key)

    def on_retry_begun(self, failing: Failing) -> None:
        """A success proves that an earlier outage is over. So only the calls after it have another cause to fail."""
        failing.counts = self._success_began > failing.counted_at and not self.is_outage

    def on_failure(self, entry: Entry, began: float, now: float, *, is_alone: bool) -> bool:
        """Returns whether the record is bad: then call ``on_letter``. ``is_alone``: no first call is running."""
        policy = self._policy
        if (failing := entry.failing) is None:
            if not self.failing and not self._count_recent_failures():  # keys that have not come again are forgotten
                self._keep_letter_keys(lambda window, key: key in window.newest)
            self.failing[entry] = entry.failing = Failing(now, now)
            self._records += 1
            self._recent[entry] = self._records
            self._new_failure_began = max(self._new_failure_began, began)
            return False
        self._is_recovering = False
        failing.calls += 1
        # No record may come for a long time. This one has failed before and after a success, and the newest is one.
        is_quiet = is_alone and failing.attempts > 1 and now - self._success_ended >= QUIET_S
        counts = failing.counts or (is_quiet and self._success_began >= self._new_failure_began)
        if policy.must_end or (counts and not self.is_outage):
            failing.attempts, failing.counted_at = failing.attempts + 1, now
            if failing.attempts >= policy.max_attempts:
                return True
        heappush(self._due, (now + policy.delays_s[min(failing.calls, len(policy.delays_s)) - 1], entry.number, entry))
        return False

    def needs_success(self, failing: Failing) -> bool:
        """Whether only the success of another record can make this one's next failure count."""
        return not self._policy.must_end and (self._success_began <= failing.counted_at or self.is_outage)

    def on_letter(self, entry: Entry) -> None:
        """The record was taken for a bad one. It stays a recent failure, because that may have been wrong."""
        del self.failing[entry]
        self._letter_keys.append(_key_of(entry))

    def forget(self, entry: Entry) -> None:
        """The record's failures say nothing about an outage any more."""
        self.failing.pop(entry, None)
        self._recent.pop(entry, None)

    def forget_removed_records(self) -> None:
        """Call this after ``Mailboxes.remove``. The partition's next reader counts from the start."""
        for entry in [entry for entry in self.failing if entry.record is None]:
            self.forget(entry)
        self._due = [row for row in self._due if row[2].record is not None]
        heapify(self._due)

    @property
    def due_at(self) -> float:
        """When ``pop_due`` has the next record."""
        if not self._due:
            return math.inf
        is_paced = not self._is_recovering and self.is_outage
        return max(self._due[0][0], self._paced_at + PACE_S) if is_paced else self._due[0][0]

    def pop_due(self, now: float) -> Iterator[Entry]:
        """The records whose wait is over."""
        while self.due_at <= now:
            self._paced_at = now
            yield heappop(self._due)[2]
