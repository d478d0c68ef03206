"""A leader's record of each follower in its epoch: how far the follower is, and whether it keeps up. Pure.

A follower is *current* while it has an open lane and holds the leader's whole log durably. A current follower is caught
up by definition. The lag of any other follower counts from the last moment at which the follower is known to have been
caught up. Under a steady load a follower is never current, so a *mark* is set at the leader's end. A follower that
reaches the mark counts as caught up at the time when the mark was set. Then the next mark is set.

The time from a mark until the follower reaches it is its catch-up time, or *round*. A member of the ISR whose rounds
are long is slow, not dead, and may lag for longer. Producers with acks=all wait, so an overloaded cluster slows down.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, final

from ..messages import FetchLog

NEVER: Final = float("-inf")
# The allowed lag is this multiple of the shorter of two consecutive rounds, so one pause does not extend it.
ROUNDS: Final = 10.0
# It is at most ``GROWTH`` times the configured lag, and at most ``LONGEST_S``. It holds for up to ``HOLD_S``.
GROWTH: Final = 6.0
LONGEST_S: Final = 9.0
HOLD_S: Final = 15.0


@final
class Follower:
    """One follower in one leader epoch.

    - ``offset``: the follower's log end at its last fetch on ``lane`` that agreed with the leader's log; -1 before.
    - ``end``: the follower's durable end; -1 if unknown.
    - ``start``: the follower's log start at that fetch, which is on its disk; -1 before.
    - ``acknowledged``: the highest durable end that the follower's directory has had in this epoch.
    - ``lost``: the follower came back with less than ``acknowledged``, and gets nothing until it has left the ISR.
    - ``broker_epoch``, ``incarnation``: which registration of the node, and which start of its Replica, fetches.
    - ``member``: whether the follower is in the committed ISR.
    - ``partition_epoch``: the newest partition epoch that the follower has heard of.
    - ``left_at``: the partition epoch at which the follower left the ISR, or was first seen outside. A Replica that
      ended with a lost log has never heard of that epoch, so its late messages cannot bring it back.

    Invariants: ``end <= acknowledged``. ``offset``, ``acknowledged`` and ``mark_end`` are at most the leader's end.
    ``left_at <= Isr.partition_epoch``.
    """

    def __init__(self, node: int, caught_up_at: float = NEVER, left_at: int = -1, member: bool = False) -> None:
        self.node = node
        self.caught_up_at: float = caught_up_at
        self.broker_epoch: int = -1
        self.incarnation: int = -1
        self.directory_id: str = ""
        self.lane: Hashable = None
        self.offset: int = -1
        self.end: int = -1
        self.start: int = -1
        self.acknowledged: int = -1
        self.lost: bool = False
        self.partition_epoch: int = -1
        self.left_at: int = left_at
        self.member: bool = member
        # The fetch that waits for new records.
        self.parked: FetchLog | None = None
        # None: the parked fetch has no timeout.
        self.parked_until: float | None = None
        # The watermark, log start and remote end that the follower was last told.
        self.high_watermark: int = -1
        self.log_start: int = -1
        self.remote_end: int = -1
        # The mark: the leader's end at the time ``mark_at``.
        self.mark_end: int = -1
        self.mark_at: float = NEVER
        # The last catch-up time, and when it was measured.
        self.round_s: float = 0.0
        self.round_at: float = NEVER
        # The slowest recent catch-up time, and when it was measured. It extends the allowed lag.
        self.slow_s: float = 0.0
        self.slow_at: float = NEVER

    def is_stale_fetch(self, fetch: FetchLog) -> bool:
        """Whether this fetch comes from an earlier start of the replica than the one that is known."""
        return (fetch.broker_epoch, fetch.incarnation) < (self.broker_epoch, self.incarnation)

    def on_connected(self, lane: Hashable, fetch: FetchLog, leader_end: int, now: float) -> None:
        """The follower has a new lane. From now on its fetches on that lane say what it holds."""
        if fetch.incarnation != self.incarnation or fetch.broker_epoch != self.broker_epoch:
            self.end = self.partition_epoch = -1
        self.lane = lane
        self.broker_epoch, self.incarnation = fetch.broker_epoch, fetch.incarnation
        self.offset = self.remote_end = -1
        self.parked = None
        self.mark_end, self.mark_at = leader_end, now

    def update_partition_epoch(self, partition_epoch: int) -> bool:
        """Note that the follower has heard of this partition epoch. Returns whether that is news."""
        if partition_epoch <= self.partition_epoch:
            return False
        self.partition_epoch = partition_epoch
        return True

    def set_isr_membership(self, member: bool, partition_epoch: int) -> None:
        """Note whether the follower is in the ISR as of this partition epoch."""
        if self.member and not member:
            self.left_at = partition_epoch
        self.member = member

    def is_caught_up(self, leader_end: int) -> bool:
        """Whether the follower has an open lane and holds the leader's whole log."""
        return self.lane is not None and self.end >= leader_end

    def lag_s(self, leader_end: int, now: float) -> float:
        """The seconds since the follower was last caught up; 0 for a current follower."""
        return 0.0 if self.is_caught_up(leader_end) else now - self.caught_up_at

    def allowed_lag_s(self, lag_time_max_s: float, now: float) -> float:
        """How long this member of the ISR may lag."""
        if self.lane is None or now > self.slow_at + HOLD_S:
            return lag_time_max_s
        return max(lag_time_max_s, min(ROUNDS * self.slow_s, GROWTH * lag_time_max_s, LONGEST_S))

    def update_durable_end(self, end: int, leader_end: int, now: float) -> None:
        """Note that the follower holds everything below ``end`` durably."""
        if self.member and self.end < self.mark_end <= end:
            round_s = now - self.mark_at
            shorter = min(round_s, self.round_s) if self.mark_at <= self.round_at + HOLD_S else 0.0
            self.round_s, self.round_at = round_s, now
            if shorter >= self.slow_s or now > self.slow_at + HOLD_S / 2:
                self.slow_s, self.slow_at = shorter, now
        self.end = end
        self.acknowledged = max(self.acknowledged, end)
        if end >= leader_end:
            self.caught_up_at = now
        elif end >= self.mark_end:
            self.caught_up_at = max(self.caught_up_at, self.mark_at)
        else:
            return
        self.mark_end, self.mark_at = leader_end, now

    def on_leader_log_grown(self, old_end: int, new_end: int, now: float) -> None:
        """The leader's log has grown: the clock of a current follower begins to run."""
        if self.is_caught_up(old_end):
            self.caught_up_at = now
            self.mark_end, self.mark_at = new_end, now

    def on_disconnected(self, leader_end: int, now: float) -> None:
        """The follower's lane has closed. The follower's durable end stays valid."""
        if self.is_caught_up(leader_end):
            self.caught_up_at = now
        self.lane = None
        self.parked = None
