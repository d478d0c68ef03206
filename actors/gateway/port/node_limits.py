"""Quotas and counts of the whole node. Each Gateway reports what its clients use to all others.

A Gateway's counts end with its lanes, as its connections end with its process. Its clients' debts stay with the other
Gateways, which pass them to its successor.

See docs/design/security.md#acls-and-quotas.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ... import messages as m
from ...component import Component, handles
from ...lanes.kept_lane import KeptLane
from ...lanes.lane import Lane, LaneError, LaneListener, socket_path
from ...runtime.cluster.cluster_view import ClusterView
from .quotas import Buckets

# The names of counts. The connections of one address are counted under that address.
CONNECTIONS, SHARE_SESSIONS = "connections", "share sessions"

# How long the use of quotas is collected. Counts are reported in the loop's next turn.
REPORT_S = 0.02
# The longest wait for another Gateway, and the longest pause between two attempts to dial it.
ANSWER_S, DIAL_S = 1.0, 0.05
# The maximum number of unreported connections of another Gateway: what it accepts in a few turns of its loop.
UNREPORTED = 256
# The most claims that wait. Further ones are refused.
CLAIMS_MAX = 1_024

Limits = dict[str, int]
"""The highest allowed value of some counts, by their names."""


class NodeLimits(Component):
    """One Gateway's view of what all clients of the node use."""

    def __init__(self, cluster: ClusterView) -> None:
        super().__init__(cluster.loop)
        self.buckets: Buckets = Buckets(self._record_quota_usage)
        # How often a connection of this Gateway has paused for a quota.
        self.throttled: int = 0
        # Answers another Gateway's request to a share session; the queues set it.
        self.continue_session: Callable[[m.ContinueShareSession], m.Message]
        self._cluster = cluster
        self._own: dict[str, int] = {}
        self._others: dict[Lane, dict[str, int]] = {}
        # The Gateways that have sent something since their lane opened, or since their last timeout.
        self._responsive: dict[Lane, None] = {}
        self._all_responsive = asyncio.Event()
        # What is not reported yet.
        self._changed: dict[str, int] = {}
        self._taken: dict[m.BucketId, float] = {}
        self._claims: deque[tuple[Limits, Callable[[bool], object]]] = deque()
        self._deciding = False
        self._ends: list[KeptLane | LaneListener] = []

    async def connect_to_other_gateways(self, number: int) -> None:
        """Connect this Gateway, counted from 1, to the others. Waits a short time for their first reports."""
        system = self._cluster.system
        self._ends.append(system.listen(self._gateway_socket_path(number), self._on_lane_opened))
        for lower in range(1, number):
            self._ends.append(
                KeptLane(
                    self.loop,
                    partial(system.dial, self._gateway_socket_path(lower)),
                    on_open=self._send_initial_usage,
                    on_message=self.on_message,
                    on_closed=self.on_lane_closed,
                    longest_s=DIAL_S,
                )
            )
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                await self._all_responsive.wait()

    def close(self) -> None:
        """Close the lanes, and refuse the claims that wait."""
        for end in self._ends:
            end.close()
        self.cancel_tasks()
        while self._claims:
            self._claims.popleft()[1](False)

    # Counts

    def node_wide_count(self, name: str) -> int:
        """The node's count, as far as it is reported."""
        # A lane may bring a report and close before ``KeptLane`` has taken it. Then ``on_lane_closed`` is not called.
        others = (counts.get(name, 0) for lane, counts in self._others.items() if not lane.closed)
        return self._own.get(name, 0) + sum(others)

    def adjust_count(self, name: str, amount: int) -> None:
        """Change this Gateway's part of a count."""
        count = self._own.get(name, 0) + amount
        _set_count(self._own, name, count)
        if self._others:
            if not self._changed:
                self.loop.call_soon(self._broadcast_usage)
            self._changed[name] = count

    def claim_slot(self, limits: Limits, done: Callable[[bool], object]) -> None:
        """Add one to each of these counts, if all stay within their limits. ``done`` is told whether, now or later."""
        room = self._free_slots(limits)
        if room > UNREPORTED * len(self._responsive):
            self._adjust_counts(limits, 1)
            done(True)
        elif room <= 0 or len(self._claims) >= CLAIMS_MAX:
            done(False)
        else:
            self._claims.append((limits, done))
            if not self._deciding:
                self._deciding = True
                self.spawn(self._grant_or_deny_slot_claims())

    def _free_slots(self, limits: Limits) -> int:
        return min(most - self.node_wide_count(name) for name, most in limits.items())

    def _adjust_counts(self, limits: Limits, amount: int) -> None:
        for name in limits:
            self.adjust_count(name, amount)

    async def _grant_or_deny_slot_claims(self) -> None:
        """Count first, then ask. Of two Gateways that claim the last place, at least one sees the other's count."""
        while self._claims:
            limits, done = self._claims[0]
            if granted := self._free_slots(limits) > 0:
                self._adjust_counts(limits, 1)
                self._broadcast_usage()
                await asyncio.gather(*map(self._sync_peer_counts, self._responsive))
                if not (granted := self._free_slots(limits) >= 0):
                    self._adjust_counts(limits, -1)
            self._claims.popleft()
            done(granted)
        self._deciding = False

    async def _sync_peer_counts(self, lane: Lane) -> None:
        """Wait until all that the other Gateway has counted by now is known here."""
        try:
            await lane.request(m.LimitsUsed(), timeout_s=ANSWER_S)
        except LaneError:
            self._responsive.pop(lane, None)

    # Reports

    def _record_quota_usage(self, bucket: m.BucketId, seconds: float) -> None:
        if self._others:
            if not self._taken:
                self.start_timer(REPORT_S, self._broadcast_usage)
            self._taken[bucket] = self._taken.get(bucket, 0.0) + seconds

    def _broadcast_usage(self) -> None:
        if not self._changed and not self._taken:
            return
        report = m.LimitsUsed(counts=self._changed, taken=list(self._taken.items()), at=self.loop.time())
        self._changed, self._taken = {}, {}
        for lane in list(self._others):
            if lane.congested:
                lane.close("the other gateway reads no reports")
            else:
                lane.tell(report)

    @handles(m.ContinueShareSession)
    def _on_continue_share_session(self, lane: Lane, request: int, message: m.ContinueShareSession) -> m.Message:
        return self.continue_session(message)

    @handles(m.LimitsUsed)
    def _on_usage_report(self, lane: Lane, request: int, report: m.LimitsUsed) -> None:
        counts = self._others.setdefault(lane, {})
        for name, count in report.counts.items():
            _set_count(counts, name, count)
        for bucket_id, free_at in report.free_at:
            bucket = self.buckets.get_or_create(bucket_id)
            bucket.free_at = max(bucket.free_at, free_at)
        for bucket_id, seconds in report.taken:
            bucket = self.buckets.get_or_create(bucket_id)
            bucket.consume(seconds * bucket.rate, report.at)
        self._responsive[lane] = None
        if len(self._responsive) + 1 >= self._cluster.config.node.gateways:
            self._all_responsive.set()
        if request:
            self._broadcast_usage()
            lane.reply(request, m.Done())

    # Lanes

    @property
    def peer_gateway_lanes(self) -> list[Lane]:
        """The lanes to the node's other Gateways."""
        return list(self._others)

    def _gateway_socket_path(self, number: int) -> Path:
        return socket_path(self._cluster.data_dir / "run", f"limits-{number}")

    def _on_lane_opened(self, lane: Lane) -> None:
        self.accept_lane(lane)
        self._send_initial_usage(lane)

    def _send_initial_usage(self, lane: Lane) -> None:
        # What is unreported is part of the first message, and must not count again after it.
        self._broadcast_usage()
        if not lane.closed:
            self._others.setdefault(lane, {})
            lane.tell(m.LimitsUsed(counts=dict(self._own), free_at=self.buckets.active_bucket_times(self.loop.time())))

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        self._others.pop(lane, None)
        self._responsive.pop(lane, None)


def _set_count(counts: dict[str, int], name: str, count: int) -> None:
    if count:
        counts[name] = count
    else:
        counts.pop(name, None)
