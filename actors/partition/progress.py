"""What a leader knows of its followers: their fetches, their progress, the ISR. Pure.

Numbers such as L16, F4 and D9 name rules of docs/internals/replication.md.

- A fetch at offset X with last epoch E counts as "I have everything below X" only if the leader's log has epoch E up to
  X at least. Otherwise the follower is only told where the two logs diverge (KIP-101, KIP-279, KIP-320).
- The ELR are the eligible leader replicas: out of the ISR, but with all committed records (KIP-966). If a member of ISR
  or ELR has committed records that the leader lacks, the leader gives up, and that follower does not truncate.
- A fetch at the log's end is *parked*: it waits here for new records.
- Written batches may be sent at once, also during their sync: this epoch belongs to this start alone.
- Only a follower's durable end counts. Each start of a follower is a new incarnation, whose end is unknown before its
  first fetch. A follower that comes back with less than its directory had acknowledged in this epoch has lost its
  storage. That follower gets nothing until the controller has taken it out of the ISR.
- A follower joins the ISR if it has reached the watermark and the start of this epoch, keeps up, and is eligible
  (registered with the broker epoch of its fetches, not fenced, not shutting down). A follower leaves if it lags for too
  long or is not eligible. Both changes go through the controller; see ``isr``.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, final

from msgspec.structs import replace

from logeion.log.formats.epochs import EpochCache
from logeion.wire.errors import (
    FencedLeaderEpochError,
    NotLeaderOrFollowerError,
    OffsetMovedToTieredStorageError,
    OffsetOutOfRangeError,
    ReplicaNotAvailableError,
    StaleBrokerEpochError,
    UnknownLeaderEpochError,
)

from ..messages import (
    AlterPartition,
    FetchLog,
    FetchStands,
    LogFetched,
    PartitionAltered,
    Persisted,
    Slice,
    Watermark,
)
from ..metadata.image import needed_in_sync
from .effects import Drop, Effect, GiveUp, ProposeIsr, SendLog, Tell
from .followers import NEVER, Follower
from .isr import Isr

# How often clients' timeouts and followers' lags are checked while there are any.
CHECK_S: Final = 0.1
# A tick this late means that the leader itself was held up. That time does not count as the followers' lag.
STALL_S = 0.5
# How soon a parked follower hears of a watermark that moved without a reason to answer its fetch.
WATERMARK_S: Final = 0.05
# How long a follower in the ISR may be without a lane while no record waits for it.
ABSENT_S = 30.0


@final
class Offsets:
    """The offsets of a leader's log. ``Machine`` moves them, and ``FollowerTracker`` only reads them.

    Invariants: ``log_start <= high_watermark <= end`` and ``epoch_start <= end``.
    """

    def __init__(self, epoch_start: int, log_start: int, high_watermark: int, end: int) -> None:
        # The log's end when this leader epoch began. A new leader's high watermark may still be below it.
        self.epoch_start = epoch_start
        # The first offset that is not deleted. Retention and DeleteRecords stop at the high watermark.
        self.log_start = log_start
        # The records below this offset are committed, and consumers may read them. It never falls.
        self.high_watermark = high_watermark
        # The offset of the next record. It never falls: a leader does not truncate.
        self.end = end
        # The first offset on the local disk, if older records are only in tiered storage.
        # Invariant: local_start == -1 or log_start < local_start <= end.
        self.local_start: int = -1
        # How far a tiered log is uploaded; -1 if unknown. Followers read the manifest only when this has moved.
        self.remote_end: int = -1


class FollowerTracker:
    """The followers of one leader in one epoch. ``Machine`` hands each event over, and then moves the watermark."""

    def __init__(
        self, offsets: Offsets, epochs: EpochCache, slice: Slice, min_insync: int, lag_time_max_s: float, now: float
    ) -> None:
        self._offsets = offsets
        self.node: int = slice.leader
        self.epoch: int = slice.leader_epoch
        # The first offset of each leader epoch in the log. Each fetch is compared with it.
        self.epochs = epochs
        self.slice: Slice = slice
        self.lag_time_max_s = lag_time_max_s
        # Another leader epoch has begun.
        self.resigned: bool = False
        self.followers: dict[int, Follower] = {}
        self.isr: Isr = Isr(frozenset(slice.isr), slice.partition_epoch)
        # The broker epoch of each member of the pending ISR proposal.
        self._proposed_epochs: dict[int, int] = {}
        # The epoch of the last inherited record and this leader epoch, if other epochs lie between them. It is set once
        # the ISR has all inherited records. ``_gap_known``: the controller has it. See ``may_commit_earlier_epochs``.
        self._gap: tuple[int, int] | None = None
        self._proposed_gap: tuple[int, int] | None = None
        self._gap_known = False
        self._min_insync = min_insync
        # How many replicas must be in sync for an acknowledgement, and for the watermark to move.
        self.min_isr: int = 1
        # When the machine's ``tick`` is due; None: nothing is awaited.
        self.deadline: float | None = None
        self._watermark_at: float | None = None
        self._add_followers(now)

    # Fetches --------------------------------------------------------------------------------------------------------

    def on_follower_fetch(self, effects: list[Effect], lane: Hashable, fetch: FetchLog, now: float) -> Follower | None:
        """See ``Machine.on_follower_fetch``.

        Returns the follower if its log agrees with the leader's. Then ``serve_fetch`` must follow.
        """
        code = self._fetch_error_code(fetch)
        if code:
            effects.append(Tell(lane, self._fetch_response_header(code=code)))
            return None
        follower = self.followers[fetch.node]
        if follower.lane != lane:
            if follower.is_stale_fetch(fetch):
                effects.append(Drop(lane, "a later start of this replica has fetched already"))
                return None
            if follower.lane is not None:
                effects.append(Drop(follower.lane, "this replica fetches on another lane now"))
            if follower.incarnation < 0 and self._may_still_connect(follower, now):
                follower.caught_up_at = now
            follower.on_connected(lane, fetch, self._offsets.end, now)
        follower.parked = None
        follower.update_partition_epoch(fetch.partition_epoch)
        other_directory = follower.directory_id not in ("", fetch.directory_id)
        if follower.lost or other_directory or fetch.offset < follower.acknowledged:
            if fetch.node in self.isr.maximal:
                follower.lost = True
                follower.end = -1
                self._park_fetch(follower, fetch, now)
                self.propose_isr_if_needed(effects, now)
                return None
            follower.acknowledged = follower.end = -1
        agrees = self._record_fetch(effects, follower, fetch, now)
        if follower.member and follower.end < self._offsets.end:
            self.schedule_tick_by(now + CHECK_S)
        return follower if agrees else None

    def _record_fetch(self, effects: list[Effect], follower: Follower, fetch: FetchLog, now: float) -> bool:
        """Count the fetch of a follower that has lost nothing. Returns False if the fetch is refused instead."""
        lane, follower.directory_id = follower.lane, fetch.directory_id
        if fetch.offset < self._offsets.log_start:
            effects.append(Tell(lane, self._fetch_response_header(code=OffsetOutOfRangeError.code)))
            return False
        if fetch.last_epoch >= 0:
            epoch, end = self._end_offset_for_epoch(fetch.last_epoch)
            if epoch < fetch.last_epoch or end < fetch.offset or self._cannot_check_divergence(fetch):
                follower.offset = -1
                effects.append(
                    self._request_truncation(
                        lane, fetch, end, self._fetch_response_header(diverging_epoch=epoch, diverging_end=end)
                    )
                )
                return False
        if fetch.offset > self._offsets.end:
            effects.append(
                self._request_truncation(
                    lane, fetch, self._offsets.end, self._fetch_response_header(code=OffsetOutOfRangeError.code)
                )
            )
            return False
        if fetch.offset < self._offsets.local_start:
            # This comes after the comparison, so that a follower keeps diverging committed records (F4).
            moved = self._fetch_response_header(code=OffsetMovedToTieredStorageError.code)
            effects.append(Tell(lane, replace(moved, local_start=self._offsets.local_start)))
            return False
        follower.offset, follower.start = fetch.offset, fetch.log_start
        follower.high_watermark, follower.log_start = fetch.high_watermark, fetch.log_start
        follower.update_durable_end(min(fetch.durable_end, fetch.offset), self._offsets.end, now)
        if follower.node not in self.isr.maximal:
            self.propose_isr_if_needed(effects, now)
        return True

    def serve_fetch(self, effects: list[Effect], follower: Follower, fetch: FetchLog, now: float) -> None:
        """Answer or park a fetch that has been counted. The answer has the watermark that this fetch has moved."""
        if fetch.offset < self._offsets.end:
            self._send_records(effects, follower, fetch)
        else:
            self._park_fetch(follower, fetch, now)
            if self._has_stale_offsets(follower):
                self.on_watermark_moved(now)

    def _request_truncation(self, lane: Hashable, fetch: FetchLog, end: int, answer: LogFetched) -> Effect:
        """Have the follower truncate to ``end``, unless it would lose committed records and can lead instead (D9).

        An unclean election leaves no other replica in ISR or ELR, so its followers do truncate.
        """
        can_lead = fetch.node in self.isr.committed or fetch.node in self.slice.elr
        if can_lead and fetch.high_watermark > max(end, self._offsets.high_watermark):
            lost = f"the committed offsets {end} to {fetch.high_watermark - 1}"
            return GiveUp(f"{lost} are lost here; node {fetch.node} has them, so this replica is copied anew")
        return Tell(lane, answer)

    def _fetch_error_code(self, fetch: FetchLog) -> int:
        if self.resigned:
            return NotLeaderOrFollowerError.code
        if fetch.epoch != self.epoch:
            return FencedLeaderEpochError.code if fetch.epoch < self.epoch else UnknownLeaderEpochError.code
        if fetch.node not in self.followers:
            return ReplicaNotAvailableError.code
        peer = self.slice.peers.get(fetch.node)
        if peer is not None and fetch.broker_epoch < peer.broker_epoch:
            return StaleBrokerEpochError.code
        return 0

    def _cannot_check_divergence(self, fetch: FetchLog) -> bool:
        """Whether the follower's last records are deleted here, and may differ from those that this log had.

        The follower then begins anew. Records below its own watermark are committed, and so are those of the ISR.
        """
        start = self._offsets.log_start
        ends_at_start = fetch.high_watermark < fetch.offset == start and fetch.last_epoch < self.epochs.epoch_at(start)
        return ends_at_start and fetch.node not in self.isr.maximal

    def _end_offset_for_epoch(self, asked: int) -> tuple[int, int]:
        """The largest epoch not above the one asked, and where it ends in our log."""
        epoch, end = self.epochs.end_offset_for(asked, self._offsets.end)
        # The asked epoch is above all epochs of this log, so the whole log belongs to lower epochs.
        return (epoch, end) if epoch >= 0 else (max(self.epochs.latest_epoch, 0), self._offsets.end)

    def _fetch_response_header(
        self, *, code: int = 0, diverging_epoch: int = -1, diverging_end: int = -1
    ) -> LogFetched:
        return LogFetched(
            epoch=self.epoch,
            log_start=self._offsets.log_start,
            high_watermark=self._offsets.high_watermark,
            end=self._offsets.end,
            diverging_epoch=diverging_epoch,
            diverging_end=diverging_end,
            code=code,
            remote_end=self._offsets.remote_end,
        )

    def _send_records(self, effects: list[Effect], follower: Follower, fetch: FetchLog) -> None:
        follower.parked = None
        follower.high_watermark, follower.log_start = self._offsets.high_watermark, self._offsets.log_start
        follower.remote_end = self._offsets.remote_end
        effects.append(SendLog(follower.lane, fetch.offset, fetch.max_bytes, self._fetch_response_header()))

    def _park_fetch(self, follower: Follower, fetch: FetchLog, now: float) -> None:
        follower.parked = fetch
        follower.parked_until = now + fetch.wait_ms / 1000
        self.schedule_tick_by(follower.parked_until)

    # Ends -----------------------------------------------------------------------------------------------------------

    def on_follower_persisted(self, effects: list[Effect], lane: Hashable, message: Persisted, now: float) -> bool:
        """Take a follower's durable end. Returns whether that end has risen.

        The end counts only up to the follower's last fetch that agreed with this log: later records may be of another
        history.
        """
        for follower in self.followers.values():
            if follower.lane == lane:
                break
        else:
            return False
        if message.epoch != self.epoch or message.incarnation != follower.incarnation or follower.lost:
            return False
        news = follower.update_partition_epoch(message.partition_epoch)
        end = min(message.durable_end, follower.offset)
        risen = end > follower.end
        if risen:
            follower.update_durable_end(end, self._offsets.end, now)
        may_join = risen and follower.node not in self.isr.maximal
        if may_join or (news and not risen):
            self.propose_isr_if_needed(effects, now)
        return risen

    def on_log_grown(self, effects: list[Effect], before: int, now: float) -> None:
        """The log has grown: answer the parked fetches."""
        for follower in self.followers.values():
            if follower.incarnation < 0 and self._may_still_connect(follower, now, before):
                # The follower has not fetched in this epoch yet, and was not missed until now.
                follower.caught_up_at = now
            follower.on_leader_log_grown(before, self._offsets.end, now)
            if follower.parked is not None and not follower.lost:
                self._send_records(effects, follower, follower.parked)
        self.schedule_tick_by(now + CHECK_S)

    def lowest_replicated_end_offset(self, lowest: int, now: float) -> int:
        """The lowest durable end in the maximal ISR and among followers about to join, which must not be outrun."""
        maximal, followers = self.isr.maximal, self.followers
        for node in maximal:
            if node != self.node:
                follower = followers.get(node)
                lowest = min(lowest, -1 if follower is None else follower.end)
        for node, follower in followers.items():
            if node not in maximal and follower.end < lowest and self._can_join_isr(follower, now):
                lowest = follower.end
        return lowest

    def check_log_starts(self, effects: list[Effect], offset: int) -> bool:
        """Whether each follower in the maximal ISR has deleted the records below ``offset`` (L19).

        Only a fetch reports a follower's log start, so the parked fetches of the others are answered.
        """
        behind = [each for each in self.followers.values() if each.node in self.isr.maximal and each.start < offset]
        for follower in behind:
            if follower.parked is not None and not follower.lost:
                follower.parked = None
                effects.append(Tell(follower.lane, self._fetch_response_header()))
        return not behind

    def may_commit_earlier_epochs(self, effects: list[Effect], lowest: int, now: float) -> bool:
        """Whether records of earlier epochs may be committed without a record of this epoch (L16).

        A leader in between may have written other records at their offsets. A disk that is rolled back to those would
        win a comparison by its newer epoch. So the controller first notes that the epochs in between are void.
        """
        if self.min_isr < 2 or self._gap_known:
            return True
        if self.epochs.epoch_at(lowest - 1) == self.epoch - 1:
            return True
        if lowest == self._offsets.epoch_start and self._gap is None:
            self._gap = (self.epochs.epoch_at(lowest - 1), self.epoch)
            self.propose_isr_if_needed(effects, now)
        return False

    def on_lane_closed(self, lane: Hashable, now: float) -> None:
        """A lane is closed, perhaps a follower's."""
        for follower in self.followers.values():
            if follower.lane == lane:
                follower.on_disconnected(self._offsets.end, now)
        self.schedule_tick(now)

    # The ISR --------------------------------------------------------------------------------------------------------

    def on_slice_changed(self, effects: list[Effect], slice: Slice, now: float) -> None:
        """Take a newer state of the partition, in this leader epoch."""
        self.slice = slice
        self.isr.on_slice_changed(slice, now)
        self._gap_known |= self._gap is not None and slice.epoch_gap == self._gap
        for node in [node for node in self.followers if node not in slice.replicas]:
            gone = self.followers.pop(node)
            if gone.lane is not None:
                effects.append(Drop(gone.lane, "not a replica of this partition any more"))
        self._add_followers(now)

    def on_isr_response(self, number: int, result: PartitionAltered | int, now: float) -> None:
        """Take the controller's answer to a proposal, in this leader epoch."""
        if isinstance(result, PartitionAltered) and number == self.isr.number and self._proposed_gap is not None:
            self._gap_known = True
        self.isr.on_proposal_response(number, result, now)
        self._update_min_isr()

    def set_min_insync(self, min_insync: int) -> None:
        """The topic's ``min.insync.replicas`` has changed."""
        self._min_insync = min_insync
        self._update_min_isr()

    def _update_min_isr(self) -> None:
        slice = self.slice
        # An answer that has overtaken its slice does not tell the ELR.
        adding = slice.adding_count if slice.partition_epoch >= self.isr.partition_epoch else 0
        self.min_isr = needed_in_sync(max(self._min_insync, self.isr.min_insync), slice.replicas, adding, slice.elr)

    def _add_followers(self, now: float) -> None:
        slice = self.slice
        self._update_min_isr()
        for node in slice.replicas:
            if node != self.node and node not in self.followers:
                member = node in self.isr.committed
                self.followers[node] = Follower(
                    node, now if member else NEVER, member=member, left_at=-1 if member else self.isr.partition_epoch
                )

    def on_isr_changed(self, effects: list[Effect], follower: Follower, now: float) -> FetchLog | None:
        """Update this follower's ISR membership. Returns a fetch that counts only now: ``serve_fetch`` must follow."""
        follower.set_isr_membership(follower.node in self.isr.committed, self.isr.partition_epoch)
        if not follower.lost or follower.node in self.isr.maximal:
            return None
        # The follower is out of the ISR, so it may go on from the records that it still has.
        follower.lost = False
        follower.acknowledged = follower.end = -1
        follower.caught_up_at = NEVER
        fetch, follower.parked = follower.parked, None
        return fetch if fetch is not None and self._record_fetch(effects, follower, fetch, now) else None

    def propose_isr_if_needed(self, effects: list[Effect], now: float) -> None:
        """Propose the ISR as it should be, if that differs from the committed ISR and no proposal is pending."""
        isr = self.isr
        if isr.must_resend_proposal(now):
            assert isr.proposed is not None
            self._propose_isr(effects, isr.proposed, self._proposed_epochs)
        elif isr.may_propose(now):
            wanted, needed = {self.node}, max(self._offsets.high_watermark, self._offsets.epoch_start)
            for node, follower in self.followers.items():
                if node in isr.committed:
                    if not self._must_leave_isr(follower, now):
                        wanted.add(node)
                elif follower.end >= needed and self._can_join_isr(follower, now):
                    wanted.add(node)
            if (
                wanted != isr.committed
                or self._must_report_recovery()
                or (self._gap is not None and not self._gap_known)
            ):
                self._proposed_gap = self._gap
                self._propose_isr(effects, frozenset(wanted), {node: self._broker_epoch(node) for node in wanted})
        if isr.next_at is not None and isr.next_at > now:
            self.schedule_tick_by(isr.next_at)

    def _must_report_recovery(self) -> bool:
        """Whether we were elected uncleanly, and the controller does not know yet that we have recovered (KIP-704)."""
        return self.slice.recovering and self.slice.partition_epoch >= self.isr.partition_epoch

    def _propose_isr(self, effects: list[Effect], wanted: frozenset[int], epochs: dict[int, int]) -> None:
        """Propose these members, each with the broker epoch in which it has qualified.

        A node that has registered again since then may have lost records, so a repeated proposal must not vouch for
        that node.
        """
        self._proposed_epochs = epochs
        number = self.isr.propose(wanted)
        members = sorted(wanted)
        message = AlterPartition(
            topic_id=self.slice.topic_id,
            partition=self.slice.partition,
            leader_epoch=self.epoch,
            partition_epoch=self.isr.partition_epoch,
            isr=members,
            isr_epochs=[epochs[node] for node in members],
            epoch_gap=self._proposed_gap,
        )
        effects.append(ProposeIsr(number, message))

    def _broker_epoch(self, node: int) -> int:
        """The broker epoch of this node's fetches; -1 before the first fetch."""
        if node == self.node:
            return self.slice.broker_epoch
        follower = self.followers.get(node)
        return -1 if follower is None else follower.broker_epoch

    def _must_leave_isr(self, follower: Follower, now: float) -> bool:
        peer = self.slice.peers.get(follower.node)
        if peer is None or not peer.eligible or follower.lost:
            return True
        if 0 <= follower.broker_epoch < peer.broker_epoch:
            # The follower's node has registered again, so the known end comes from a Replica that is gone.
            return True
        lags = follower.lag_s(self._offsets.end, now) > follower.allowed_lag_s(self.lag_time_max_s, now)
        return lags and not self._may_still_connect(follower, now)

    def _may_still_connect(self, follower: Follower, now: float, end: int | None = None) -> bool:
        """Whether this member of the ISR has no lane, but still time to dial: its node may start thousands of replicas.

        That holds only while all records up to ``end``, by default the log's end, are committed.
        """
        if follower.lane is not None or not follower.member or now >= follower.caught_up_at + ABSENT_S:
            return False
        return self._offsets.high_watermark >= (self._offsets.end if end is None else end)

    def _can_join_isr(self, follower: Follower, now: float) -> bool:
        """Whether a follower outside the ISR is eligible and close enough to join."""
        peer = self.slice.peers.get(follower.node)
        if follower.lane is None or follower.lost or peer is None or not peer.eligible:
            return False
        # The follower must know the newest partition epoch. Otherwise it may be the very Replica whose loss that epoch
        # records.
        if follower.partition_epoch < max(follower.left_at, self.isr.partition_epoch):
            return False
        lag_s = follower.lag_s(self._offsets.end, now)
        return peer.broker_epoch == follower.broker_epoch and lag_s <= self.lag_time_max_s

    def resign(self, effects: list[Effect]) -> None:
        """Another leader epoch has begun: disconnect the followers."""
        self.resigned = True
        self.deadline = None
        for follower in self.followers.values():
            self._disconnect_follower(effects, follower)
        self.followers.clear()

    def release_complete_followers(self, effects: list[Effect], nodes: list[int], now: float) -> bool:
        """Disconnect each of these followers once it has the whole log (H1). Returns whether none is awaited any more.

        A follower whose lane has closed is not awaited: it has failed.
        """
        end, is_done = self._offsets.end, True
        for node in nodes:
            follower = self.followers.get(node)
            if follower is None:
                continue
            if follower.end >= end or follower.lost:
                self._disconnect_follower(effects, follower)
                follower.on_disconnected(end, now)
            elif follower.lane is not None or follower.incarnation < 0:
                is_done = False
        return is_done or self._offsets.high_watermark >= end

    def _disconnect_follower(self, effects: list[Effect], follower: Follower) -> None:
        if follower.lane is not None:
            effects.append(Tell(follower.lane, self._fetch_response_header(code=NotLeaderOrFollowerError.code)))
            effects.append(Drop(follower.lane, f"the leader of epoch {self.epoch} has resigned"))

    # Time -----------------------------------------------------------------------------------------------------------

    def schedule_tick_by(self, at: float) -> None:
        """Ask for a tick at this time at the latest."""
        if self.deadline is None or at < self.deadline:
            self.deadline = at

    def begin_tick(self, now: float) -> None:
        """A tick begins. Time in which the leader or its host was stopped does not count as the followers' lag."""
        late_s, self.deadline = 0.0 if self.deadline is None else now - self.deadline, None
        if late_s > STALL_S:
            for follower in self.followers.values():
                follower.caught_up_at = min(now, follower.caught_up_at + late_s)
                follower.mark_at = min(now, follower.mark_at + late_s)

    def on_watermark_moved(self, now: float) -> None:
        """Parked followers will be told of the watermark (or the log's start), together with all that follows soon."""
        if self._watermark_at is None:
            self._watermark_at = now + WATERMARK_S
            self.schedule_tick_by(self._watermark_at)

    def complete_parked_fetches(self, effects: list[Effect], now: float) -> None:
        """Answer fetches that were parked long enough, tell of the watermark, and plan the next tick."""
        news = self._watermark_at is not None and self._watermark_at <= now
        if news:
            self._watermark_at = None
        for follower in self.followers.values():
            if follower.parked is None:
                continue
            over = follower.parked_until is not None and follower.parked_until <= now
            if over and follower.parked.may_stand and not follower.lost:
                follower.parked_until = None
                self._send_watermark(effects, follower)
                effects.append(Tell(follower.lane, FetchStands(epoch=self.epoch)))
            elif over:
                follower.parked = None
                # The log of a follower that has lost records was not compared with the leader's log, so that follower
                # must not take the watermark.
                code = ReplicaNotAvailableError.code if follower.lost else 0
                effects.append(Tell(follower.lane, self._fetch_response_header(code=code)))
            elif news and not follower.lost:
                self._send_watermark(effects, follower)
        self.schedule_tick(now)

    def _has_stale_offsets(self, follower: Follower) -> bool:
        offsets = self._offsets
        is_behind = follower.high_watermark < offsets.high_watermark or follower.log_start < offsets.log_start
        return is_behind or follower.remote_end < offsets.remote_end

    def _send_watermark(self, effects: list[Effect], follower: Follower) -> None:
        watermark, start, remote_end = self._offsets.high_watermark, self._offsets.log_start, self._offsets.remote_end
        if self._has_stale_offsets(follower):
            follower.high_watermark, follower.log_start, follower.remote_end = watermark, start, remote_end
            news = Watermark(epoch=self.epoch, high_watermark=watermark, log_start=start, remote_end=remote_end)
            effects.append(Tell(follower.lane, news))

    def schedule_tick(self, now: float) -> None:
        """Plan the next tick."""
        if self._watermark_at is not None:
            self.schedule_tick_by(self._watermark_at)
        for follower in self.followers.values():
            if follower.parked is not None and follower.parked_until is not None:
                self.schedule_tick_by(follower.parked_until)
            if self._may_still_connect(follower, now):
                self.schedule_tick_by(follower.caught_up_at + ABSENT_S)
            elif not follower.is_caught_up(self._offsets.end) and (
                follower.node in self.isr.maximal or self._can_join_isr(follower, now)
            ):
                self.schedule_tick_by(now + CHECK_S)
