"""Backoff for brokers and partitions that are unavailable: when to connect or ask again. Pure but for chance."""

from __future__ import annotations

import random
from collections.abc import Callable, Hashable
from typing import NamedTuple

from ..errors import ConnectError
from .addresses import Address

# An address that cannot be reached is tried 50 ms after the first failure, then after twice that, up to once a second.
FIRST_S, LONGEST_S = 0.05, 1.0
# Up to this share of the wait is left out at random: clients that lost a broker must not all return at the same moment.
JITTER = 0.2
# An address that was not tried for this long starts again with the shortest wait.
FORGOTTEN_S = 60.0
# A shorter outage, such as a broker's restart, gets no warning.
WARN_AFTER_S = 10.0
# Limit for the warnings of one outage. The text of a cause may differ each time.
CAUSES_MAX = 5


class _Failure(NamedTuple):
    row: int  # the number of failures in a row
    at: float
    next_at: float
    error: ConnectError
    since: float
    warned_causes: set[str]


class Backoff:
    """When to connect to each address. Times are in seconds of the caller's clock."""

    def __init__(self, chance: Callable[[], float] = random.random) -> None:
        self._chance = chance
        self._failures: dict[Address, _Failure] = {}
        self._reached: set[Address] = set()

    def seconds_until_retry(self, address: Address, now: float) -> float:
        """How many seconds to wait before connecting to this address."""
        known = self._failures.get(address)
        return 0.0 if known is None else max(known.next_at - now, 0.0)

    def last_error(self, address: Address) -> ConnectError | None:
        """The error of the last attempt; None if it succeeded, or there was none."""
        known = self._failures.get(address)
        return None if known is None else known.error

    def has_reached(self, address: Address) -> bool:
        """Whether a broker has answered at this address before."""
        return address in self._reached

    def on_connect_failed(self, address: Address, now: float, error: ConnectError) -> None:
        """Notes that this address could not be reached. Parallel attempts count as one."""
        self._failures = {other: known for other, known in self._failures.items() if now - known.at < FORGOTTEN_S}
        last = self._failures.get(address)
        if last is not None and now < last.next_at:
            return
        row = 1 if last is None else last.row + 1
        wait_s = min(FIRST_S * 2.0 ** min(row - 1, 10), LONGEST_S)
        since, warned = (now, set[str]()) if last is None else (last.since, last.warned_causes)
        self._failures[address] = _Failure(row, now, now + wait_s * (1 - JITTER * self._chance()), error, since, warned)

    def pop_outage_warning(self, address: Address) -> ConnectError | None:
        """The error to warn of after ``on_connect_failed``: once for each cause of a lasting outage.

        None for a client that has never reached a broker, because its first call raises the error.
        """
        known = self._failures[address]
        if not self._reached or known.at - known.since < WARN_AFTER_S:
            return None
        if known.error.cause in known.warned_causes or len(known.warned_causes) >= CAUSES_MAX:
            return None
        known.warned_causes.add(known.error.cause)
        return known.error

    def on_connected(self, address: Address) -> None:
        """Notes that a broker answers at this address."""
        self._reached.add(address)
        self._failures.pop(address, None)


# A trouble that was not asked about for this long is over.
OVER_S = 3.0


class Troubles:
    """When to ask the brokers again about a trouble: a partition without a leader, or a node that is down.

    Each wait is a quarter of the time that the trouble has lasted, from 20 ms up to 1 s. So the end of a trouble is
    noticed after at most a quarter of its length, and a long trouble costs few requests.
    """

    def __init__(self) -> None:
        self._known: dict[Hashable, tuple[float, float]] = {}  # (its start, when it was last asked about)
        self._tidied = 0.0

    def retry_delay_s(self, what: Hashable, now: float) -> float:
        """How many seconds to wait before asking about this trouble again."""
        if now - self._tidied >= OVER_S:
            self._tidied = now
            self._known = {known: times for known, times in self._known.items() if now - times[1] < OVER_S}
        since, last = self._known.get(what, (now, now))
        if now - last >= OVER_S:
            since = now
        self._known[what] = since, now
        return min(max((now - since) / 4, 0.02), LONGEST_S)
