"""When a failed record of ``run`` begins again, and when it becomes a dead letter. Pure.

A bad record fails while other records succeed. In an outage they fail too. So only some failures count as attempts:

    calls of the record     fail  fail         fail  fail  fail         fail
    calls of other records        fail   ok                       ok
    attempts                1     1            2     2     2            3: a dead letter

The reasons are in docs/design/groups.md#retries-and-outages.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from heapq import heapify, heappop, heappush
from typing import NamedTuple

import msgspec

from .mailboxes import Entry

# It is an outage while more than ``FAILED_MAX`` of the last ``SAMPLE`` records have failed, and not succeeded since.
SAMPLE, FAILED_MAX = 100, 10
# The time between two retries in an outage.
PACE_S = 0.1
# After this long without a call of another record, the evidence that there is must do.
QUIET_S = 2.5
# The time between two records that pass a full window, after a failure and after a success.
PROBE_S, PROBE_AFTER_SUCCESS_S = 1.0, 0.1
# A window is mostly unfinished from this share on. A handler that skips half of its records leaves more.
UNFINISHED_SHARE = 1 / 3


class RetryPolicy(NamedTuple):
    """The settings ``max_attempts``, ``retry_delays_ms`` and ``until``."""

    max_attempts: int
    delays_s: Sequence[float]
    must_end: bool = False  # waits out no outage: each failure counts, and the last one ends ``run``


class Failing(msgspec.Struct):
    """What is known of a record that has failed."""

    since: float  # the end of its first call
    counted_at: float  # the end of the last call that has counted as an attempt
    counted_call: int = 1  # the number of that call
    calls: int = 1
    attempts: int = 1
    counts: bool = False  # whether the call that runs will count


class Retries:
    """Learns how each call has ended. A failed record waits here until ``pop_due`` returns it."""

    def __init__(self, policy: RetryPolicy) -> None:
        self.failing: dict[Entry, Failing] = {}  # the longest failing first
        self._policy = policy
        self._due: list[tuple[float, int, Entry]] = []  # a heap
        self._records = 0  # how many first calls have ended
        self._sampled: dict[Entry, int] = {}  # the failed ones of the sample, with their places in that count
        # The records that follow a dead letter in its mailbox, with the number of letters in a row before them.
        self._after_letters: dict[Entry, int] = {}
        self._success_began = self._success_ended = -math.inf
        self._new_failure_began = self._new_failure_ended = -math.inf  # of first calls
        self._counted_at = self._paced_at = self._probed_at = -math.inf
        self._is_recovering = False  # the last retry has succeeded

    @property
    def is_outage(self) -> bool:
        """Whether too many of the recent records fail to take them for bad ones."""
        sampled = self._sampled
        while sampled and next(iter(sampled.values())) <= self._records - SAMPLE:
            del sampled[next(iter(sampled))]
        return len(sampled) > FAILED_MAX and not self._policy.must_end

    def undecided_since(self) -> float | None:
        """The first failure of the oldest record that has had ``max_attempts`` calls, and is still retried."""
        return next((its.since for its in self.failing.values() if its.calls >= self._policy.max_attempts), None)

    def on_success(self, entry: Entry, began: float, now: float) -> None:
        if began > self._success_began:
            self._success_began = began
        self._success_ended = now
        if self._after_letters:
            self._after_letters.pop(entry, None)
        if self.failing and self.failing.pop(entry, None) is not None:
            self._sampled.pop(entry, None)
            self._is_recovering = True
        else:
            self._records += 1

    def on_retry_begun(self, entry: Entry) -> None:
        """A success proves that an earlier outage is over. So only the calls after it have another cause to fail."""
        failing = self.failing[entry]
        failing.counts = self._success_began > failing.counted_at and not self.is_outage

    def on_failure(self, entry: Entry, began: float, now: float, *, is_alone: bool) -> bool:
        """Returns whether the record is bad: then call ``on_given_up``. ``is_alone``: no first call is running."""
        if (failing := self.failing.get(entry)) is None:
            failing = self.failing[entry] = Failing(now, now)
            self._records += 1
            self._sampled[entry] = self._records
            self._new_failure_began, self._new_failure_ended = max(self._new_failure_began, began), now
            self._counted_at = now
        else:
            failing.calls += 1
            self._is_recovering = False
            if failing.counts:
                failing.attempts += 1
                failing.counted_call, failing.counted_at = failing.calls, now
                self._counted_at = now
        if self._policy.must_end:
            if failing.calls >= self._policy.max_attempts:
                return True
        elif not self.is_outage and self._is_bad(failing, now, is_alone) and not self._may_be_skipping(entry):
            return True
        delays_s = self._policy.delays_s
        heappush(self._due, (now + delays_s[min(failing.calls, len(delays_s)) - 1], entry.number, entry))
        return False

    def _is_bad(self, failing: Failing, now: float, is_alone: bool) -> bool:
        if failing.attempts >= self._policy.max_attempts and self._success_ended >= self._new_failure_ended:
            return True
        # No record may come for a long time. The record has failed before and after a success, and the newest is one.
        is_quiet = is_alone and now - self._success_ended >= QUIET_S
        has_failed_enough = failing.attempts > 1 and failing.calls > failing.counted_call
        is_proven = has_failed_enough and self._success_began >= self._new_failure_began
        return is_quiet and is_proven and failing.calls >= self._policy.max_attempts

    def _may_be_skipping(self, entry: Entry) -> bool:
        """The sample has no records that wait behind failed ones. So it misleads if the handler skips by key."""
        window = entry.window
        is_mostly_unfinished = window.unfinished >= UNFINISHED_SHARE * len(window.entries)
        return is_mostly_unfinished and sum(self._after_letters.values()) >= FAILED_MAX

    def on_given_up(self, entry: Entry, *, is_rejected: bool = False) -> int:
        """Returns the number of the record's calls. A rejected record says nothing about an outage."""
        failing, letters = self.failing.pop(entry, None), self._after_letters.pop(entry, 0)
        if is_rejected:
            self._sampled.pop(entry, None)
        elif entry.following is not None:
            self._after_letters[entry.following] = letters + 1
        return (0 if failing is None else failing.calls) + is_rejected

    def forget_removed_records(self) -> None:
        """Call this after ``Mailboxes.remove``. The partition's next reader counts from the start."""
        for entry in [entry for entry in self.failing if entry.record is None]:
            del self.failing[entry]
            self._sampled.pop(entry, None)
        self._after_letters = {entry: count for entry, count in self._after_letters.items() if entry.record is not None}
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

    @property
    def probe_at(self) -> float:
        """When a record should pass a full window, because only its call can show that the handler works."""
        has_succeeded = self._success_ended >= self._new_failure_ended
        is_shown = has_succeeded and self._success_began > self._counted_at and not self.is_outage
        if not self.failing or is_shown or self._policy.must_end:
            return math.inf
        return self._probed_at + (PROBE_AFTER_SUCCESS_S if has_succeeded else PROBE_S)

    def on_probe(self, now: float) -> None:
        self._probed_at = now
