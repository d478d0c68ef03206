"""The decisions of one topic-partition's follower, across leader epochs. Pure: no I/O, clock or randomness.

One fetch is outstanding, and says how far this log is. The leader answers with the following batches or with the point
where the two logs diverge, or parks the fetch until there is news. The batches are appended as they came, and the next
fetch leaves at once. The sync runs meanwhile; ``Persisted`` reports its end. If the sync is short, the fetch waits for
it instead, and no ``Persisted`` is needed.

A follower may hold records of an old leader that the new leader lacks. It truncates them in these steps:

1. Each fetch has the log's end and its last leader epoch.
2. If the leader's log lacks that epoch, or has less of it, the leader sends no batches. It answers with its largest
   epoch that is not above the follower's, and with that epoch's end (``partition.progress``).
3. ``_truncate_diverged`` truncates to that end, or to the end of that epoch in this log, whichever is lower.
4. ``on_truncated`` fetches again. The steps repeat until the logs agree (KIP-279).

A truncation removes committed records only if the leader lacks them, as after an unclean election. The follower first
reports that loss (``_report_loss_before_truncating``), and keeps the records in a separate directory. But if this
follower is eligible to lead, the leader gives up instead (``partition.progress``).

The rules (F1 to F9 and F11 of docs/internals/replication.md):

- Messages of another *dial* (connection attempt) or another leader epoch are ignored (KAFKA-7786, KAFKA-13207).
- The watermark in an answer that reports divergence is ignored (KAFKA-14704).
- The log is never truncated to its own watermark, which may be behind the leader's (KIP-101).
- A log whose end lies outside the leader's log begins anew at the leader's log start (KAFKA-9491).
- A log that ends below the leader's local start begins anew at the remote end, with the state from the object store.
- A compacted log begins anew if it may have missed tombstones: it is left from an earlier assignment, or the leader
  has changed during its first copy.
- The watermark is the leader's, capped by this log's end, and falls only by a truncation.
- After a planned move an in-sync follower fetches from the old leader until that leader closes the lane (H2).
- With flush=ack the first fetch waits until the whole log is synced: the leader compares that fetch's durable end with
  the end that the last start had acknowledged.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, final

from logeion.log.formats.epochs import EpochCache, FirstCopy
from logeion.wire.errors import OffsetMovedToTieredStorageError, OffsetOutOfRangeError
from logeion.wire.native import mypyc_attr

from ..backoff import backoff_delay_s
from ..messages import FetchLog, FetchStands, LogFetched, LogReport, Peer, Persisted, Slice, Watermark
from ..metadata.image import LogEnd
from ..metadata.leaps import is_before_recovery
from ..storage.planned_moves import HANDOVER_S, handover_followers

# The pause between two dials, and before a refused fetch is repeated. The pause is REDIAL_S for the first second, in
# which a leader should come up on a live host. Then the pause doubles each time, up to REDIAL_MAX_S.
REDIAL_S = 0.015
REDIAL_SOON_S = 1.0
REDIAL_MAX_S = 0.5
# How long an answer may take beyond the fetch's own wait, before the lane is given up.
ANSWER_S: Final = 5.0
# How much a throttled follower may fetch at once, in seconds of its rate.
BURST_S = 0.5
# The first and the longest pause before the end of the log is reported again.
REPORT_S, REPORT_MAX_S = 0.1, 3.0
# The first and the longest pause before the store is asked again for the state at the remote end.
SKIP_S, SKIP_MAX_S = 0.05, 3.0


@dataclass
class Dial:
    """Open a lane to the partition's leader on this node; then call ``on_connected`` or ``on_disconnected``."""

    dial: int
    node: int
    host: str
    port: int


@dataclass
class Hangup:
    """Close this dial's lane, or give the dial up; nothing more is reported of it."""

    dial: int


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Fetch:
    """Send this fetch to the leader; the answer goes to ``on_fetch_response``."""

    dial: int
    message: FetchLog

    def __init__(self, dial: int, message: FetchLog) -> None:
        self.dial = dial
        self.message = message


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Append:
    """Append the payload of the answer that was just given; then call ``on_written`` or ``on_append_failed``."""

    dial: int

    def __init__(self, dial: int) -> None:
        self.dial = dial


@dataclass
class Truncate:
    """Remove the records from ``offset`` on, and the epochs that begin there; then call ``on_truncated``."""

    offset: int
    # Whether acknowledged records are lost; see ``ReplicaMachine.acknowledged_end``.
    below_watermark: bool


@dataclass
class Reset:
    """Empty the log and begin anew at ``offset``; then call ``on_truncated``. ``stale``: see F11; nothing is lost."""

    offset: int
    stale: bool = False


@dataclass
class Skip:
    """Ask the store for the state at its remote end, which must reach ``offset``.

    If ``is_current_connection`` is true after that, begin anew at the remote end and call ``on_truncated``, or call
    ``on_skip_failed``.
    """

    dial: int
    offset: int


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Sync:
    """Make all that is written durable, then call ``on_synced``; no other sync is asked for until then."""


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Commit:
    """Record this new high watermark."""

    high_watermark: int

    def __init__(self, high_watermark: int) -> None:
        self.high_watermark = high_watermark


@dataclass
class Trim:
    """The leader's log begins here: delete what lies before; then call ``on_trimmed``."""

    offset: int


@final
@dataclass(init=False)
class Report:
    """Tell the leader what is durable now."""

    dial: int
    message: Persisted

    def __init__(self, dial: int, message: Persisted) -> None:
        self.dial = dial
        self.message = message


@dataclass
class HandedOver:
    """The handover is over, and ``ReplicaMachine.slice`` is the newest slice."""


Effect = (
    Dial | Hangup | Fetch | Append | Truncate | Reset | Skip | Sync | Commit | Trim | Report | LogReport | HandedOver
)


class ReplicaMachine:
    """The follower. ``epochs`` is the log's own; ``end`` and the like are the log's at the start.

    ``durable``: an end counts once it is synced (flush=ack), else once it is written.

    Invariants: ``log_start <= high_watermark <= end`` and ``synced_end <= end``.
    """

    def __init__(
        self,
        *,
        node: int,
        incarnation: int,
        directory_id: str,
        slice: Slice,
        epochs: EpochCache,
        end: int,
        synced_end: int,
        high_watermark: int,
        log_start: int,
        durable: bool,
        wait_ms: int = 30_000,
        max_bytes: int = 4_194_304,
        compacted: bool = False,
        first_copy: FirstCopy | None = None,
    ) -> None:
        self.node = node
        self.incarnation = incarnation
        self.directory_id = directory_id
        # The partition's metadata. Its leader epoch never falls, and only answers of that epoch count.
        self.slice: Slice = slice
        # The first offset of each leader epoch in the log. The leader compares the last epoch with its own log.
        self.epochs = epochs
        # The offset of the next record, where the next fetch begins.
        self.end: int = end
        # The records below this offset are synced to disk. It may be on either side of the high watermark.
        self.synced_end: int = synced_end
        # The records below this offset are known to be committed.
        self.high_watermark: int = high_watermark
        # The first offset that is not deleted. The leader's log start and this log's own retention raise it.
        self.log_start: int = log_start
        self.durable: bool = durable
        self.wait_ms = wait_ms
        self.max_bytes = max_bytes
        self.compacted: bool = compacted
        # Whether the log may be left from an earlier assignment. False once a leader has continued it.
        self._may_be_stale: bool = slice.adding
        # Where a compacted log got its first records. A new value must be on disk before the next ``Append`` is done.
        self.first_copy: FirstCopy | None = first_copy
        # The number of the newest dial; messages of older dials are ignored.
        self.dial: int = 0
        self.connected_now: bool = False
        # The leader's watermark and log start as last received in this dial, or -1. Both may be above ``end``.
        self._leader_watermark = self._leader_start = -1
        self._dialling = False
        self._fetching = self._syncing = False
        # False while the next fetch waits until the whole log is synced.
        self._ready = not durable or synced_end >= end
        # The durable end that was last sent to the leader in this dial; -1 before the first fetch.
        self._reported_end = -1
        # The backoff between dials grows with ``_redials``. The first failure of a ``_healthy`` lane resets it.
        self._healthy = True
        self._redials = 1
        self._soon_until = 0.0
        self._reports = self._skips = 0
        self._redial_at: float | None = None
        self._fetch_at: float | None = None
        self._answer_by: float | None = None
        # The log's end and last epoch after the previous truncation; (-1, -1) once the logs agree.
        self._last_truncation: tuple[int, int] = (-1, -1)
        # When a throttled follower may fetch again.
        self._throttled_until = 0.0
        # During a handover: the newest slice, and when it replaces ``slice`` at the latest.
        self.next_slice: Slice | None = None
        self._handover_by: float | None = None
        # The epoch of the last leader that has answered. An open lane may still lead to its predecessor on that node.
        self._reached_epoch = -1

    @property
    def durable_end(self) -> int:
        """The end that counts for the leader's high watermark."""
        return self.synced_end if self.durable else self.end

    @property
    def deadline(self) -> float | None:
        """When ``on_timer`` is to be called, at the latest; None: nothing is awaited."""
        due = _earlier_deadline(_earlier_deadline(self._redial_at, self._fetch_at), self._answer_by)
        return due if self._handover_by is None else _earlier_deadline(due, self._handover_by)

    # Whom to follow -------------------------------------------------------------------------------------------------

    def start(self, now: float) -> list[Effect]:
        """The first effects."""
        effects: list[Effect] = []
        if self.durable:
            self._request_sync(effects)
        self._connect_to_leader(effects, now)
        return effects

    def on_slice_changed(self, slice: Slice, now: float) -> list[Effect]:
        """Node tells what the metadata log says of this partition now."""
        newest = self.next_slice or self.slice
        if slice.leader_epoch < newest.leader_epoch or slice.applied < newest.applied:
            return []
        effects: list[Effect] = []
        if self._awaits_old_leader(slice):
            if self.next_slice is None:
                self._handover_by = now + HANDOVER_S
                if not self.connected_now:
                    # One last attempt. An earlier dial may wait for a leader that its Node no longer names.
                    self._disconnect(effects)
                    self._connect_to_leader(effects, now)
            self.next_slice = slice
            if self._fetch_at is not None:
                # This replica has joined the ISR, so its throttle has ended.
                self._fetch_at = now
        elif self.next_slice is not None:
            self.next_slice = slice
            self._end_handover(effects, now)
        else:
            self._adopt_slice(effects, slice, now)
        return effects

    def _awaits_old_leader(self, slice: Slice) -> bool:
        """Whether to fetch the rest of the old leader's log before this slice counts (H2)."""
        old = self.slice
        if slice.leader_epoch == old.leader_epoch or self.node not in handover_followers(old, slice):
            return False
        if slice.leader == old.leader:
            # The leader starts again, because a replica is removed or because it has failed.
            return self.connected_now and slice.replicas != old.replicas
        if self.connected_now:
            return True
        # A leader that has only just started may have acknowledged records before this follower has reached it.
        peer = self._leader_peer()
        return self._reached_epoch != old.leader_epoch and peer is not None and peer.port != 0

    def _end_handover(self, effects: list[Effect], now: float) -> None:
        slice, self.next_slice, self._handover_by = self.next_slice, None, None
        if slice is not None:
            self._adopt_slice(effects, slice, now)
            effects.append(HandedOver())

    def _adopt_slice(self, effects: list[Effect], slice: Slice, now: float) -> None:
        old, before = self.slice, self._leader_peer()
        self.slice = slice
        if slice.adding != old.adding:
            self._may_be_stale = slice.adding
        if old.throttle and slice.throttle and self._throttled_until > now:
            # The bytes that were fetched ahead count at the new rate.
            self._throttled_until = now + (self._throttled_until - now) * old.throttle / slice.throttle
        moved = slice.leader_epoch != old.leader_epoch or self._peer_address(self._leader_peer()) != self._peer_address(
            before
        )
        # Under the old broker epoch this replica cannot be in the ISR, and its parked fetch carries that.
        if moved or slice.broker_epoch != old.broker_epoch or slice.report_end != old.report_end:
            self._disconnect(effects)
            self._healthy, self._reports = True, 0
            self._connect_to_leader(effects, now)
            return
        if self._fetch_at is not None:
            # The throttle may have changed.
            self._fetch_at = now
        if self._fetching and slice.partition_epoch > old.partition_epoch and self.node not in slice.isr:
            # A follower outside the ISR may join again only after it has reported the new partition epoch.
            self._send_durable_end(effects)

    def on_connected(self, dial: int, now: float) -> list[Effect]:
        """The lane of this dial is open."""
        if dial != self.dial or not self._dialling:
            return [Hangup(dial)]
        effects: list[Effect] = []
        self._dialling = False
        self.connected_now = True
        self._fetch_if_ready(effects, now)
        return effects

    def on_disconnected(self, dial: int, now: float, *, host_gone: bool = False) -> list[Effect]:
        """The lane of this dial is closed, or never opened; ``host_gone``: the host could not be reached."""
        effects: list[Effect] = []
        if dial == self.dial and (self._dialling or self.connected_now):
            self._schedule_redial(now, soon=not host_gone)
            self._end_handover(effects, now)
        return effects

    def on_timer(self, now: float) -> list[Effect]:
        """Do what is due; to be called at ``deadline``, and harmless at any other time."""
        effects: list[Effect] = []
        if self._handover_by is not None and self._handover_by <= now:
            self._end_handover(effects, now)
        if self._answer_by is not None and self._answer_by <= now:
            self._reconnect(effects, now)
        if self._redial_at is not None and self._redial_at <= now:
            self._connect_to_leader(effects, now)
        if self._fetch_at is not None and self._fetch_at <= now:
            self._fetch_if_ready(effects, now)
        return effects

    # What the leader says -------------------------------------------------------------------------------------------

    def on_fetch_response(self, dial: int, answer: LogFetched, size: int, now: float) -> list[Effect]:
        """The answer to the outstanding fetch, with a payload of ``size`` bytes."""
        if dial != self.dial or not self._fetching:
            return []
        self._fetching = False
        self._answer_by = None
        effects: list[Effect] = []
        self._reached_epoch = answer.epoch
        if answer.epoch != self.slice.leader_epoch:
            self._reconnect(effects, now)
        elif answer.code == OffsetOutOfRangeError.code:
            self._on_offset_out_of_range(effects, answer, now)
            self._report_loss_before_truncating(effects, now)
        elif answer.code == OffsetMovedToTieredStorageError.code:
            effects.append(Skip(dial, answer.local_start))
        elif answer.code:
            self._reconnect(effects, now)
        elif answer.diverging_epoch >= 0:
            self._truncate_diverged(effects, answer)
            self._report_loss_before_truncating(effects, now)
        elif (self._may_be_stale or self._is_copy_interrupted()) and self._may_lack_tombstones(answer):
            # An earlier leader may have deleted more than this one. The log start does not fall (I3).
            effects.append(Reset(max(answer.log_start, self.log_start), stale=True))
        else:
            self._may_be_stale = False
            self._last_truncation = (-1, -1)
            self._leader_watermark, self._leader_start = answer.high_watermark, answer.log_start
            if size:
                if self.compacted and self.log_start == self.end < answer.high_watermark:
                    self.first_copy = FirstCopy(answer.epoch, answer.end)
                self._charge_throttle(size, now)
                effects.append(Append(dial))
            else:
                self._healthy = True
                self._apply_leader_watermark(effects)
                self._fetch_if_ready(effects, now)
        return effects

    def on_leader_watermark(self, dial: int, message: Watermark, now: float) -> list[Effect]:
        """The leader's watermark or log start has moved while our fetch is parked there, so both logs agree."""
        effects: list[Effect] = []
        if dial == self.dial and message.epoch == self.slice.leader_epoch and self._fetching:
            self._leader_watermark, self._leader_start = message.high_watermark, message.log_start
            self._apply_leader_watermark(effects)
        return effects

    def on_fetch_parked(self, dial: int, message: FetchStands) -> None:
        """The leader keeps our fetch until it has records. If the leader or its host ends, the lane closes."""
        if dial == self.dial and message.epoch == self.slice.leader_epoch:
            self._answer_by, self._reached_epoch = None, message.epoch

    # What became of effects -----------------------------------------------------------------------------------------

    def on_written(self, end: int, now: float, *, short_sync: bool = False) -> list[Effect]:
        """The payload is appended, and the log ends here now. ``short_sync``: the next fetch may wait for the sync."""
        effects: list[Effect] = []
        if end <= self.end:
            # Not one whole batch: to ask for the same again at once would go on for ever.
            self._reconnect(effects, now)
            return effects
        self.end, self._healthy = end, True
        if short_sync and self.durable:
            self._ready = False
        moved: list[Effect] = []
        self._apply_leader_watermark(moved)
        # The fetch goes first, so that the leader can send more while the watermark is recorded.
        self._fetch_if_ready(effects, now)
        effects += moved
        if self.durable:
            self._request_sync(effects)
        return effects

    def on_append_failed(self, now: float) -> list[Effect]:
        """The payload was damaged or the disk is full; nothing of it was kept."""
        effects: list[Effect] = []
        # The leader's log start counts all the same: deleted records may be what fills the disk.
        self._apply_leader_watermark(effects)
        self._reconnect(effects, now)
        return effects

    def is_current_connection(self, dial: int) -> bool:
        """Whether the lane of this dial is still open."""
        return dial == self.dial and self.connected_now

    def on_skip_failed(self, now: float) -> None:
        """The store did not tell the state. The log is as before, and the leader is asked again after a pause."""
        self._skips += 1
        self._fetch_at = now + backoff_delay_s(self._skips, SKIP_S, SKIP_MAX_S)

    def on_truncated(self, end: int, high_watermark: int, log_start: int, now: float) -> list[Effect]:
        """The log was truncated or reset, and has these offsets now."""
        self.end, self.high_watermark, self.log_start = end, high_watermark, log_start
        self.synced_end = min(self.synced_end, end)
        self._skips = 0
        effects: list[Effect] = []
        if (end, self.epochs.latest_epoch) == self._last_truncation:
            # There was nothing to truncate, so the next answer would be the same.
            self._reconnect(effects, now)
        else:
            self._last_truncation = (end, self.epochs.latest_epoch)
            self._fetch_if_ready(effects, now)
        if self.durable:
            self._request_sync(effects)
        return effects

    def on_synced(self, end: int, now: float) -> list[Effect]:
        """A ``Sync`` is done: everything below ``end`` would survive a power cut."""
        self._syncing = False
        self.synced_end = min(max(self.synced_end, end), self.end)
        effects: list[Effect] = []
        if not self._ready and self.synced_end == self.end:
            self._ready = True
            self._fetch_if_ready(effects, now)
        self._report_durable_end(effects)
        if self.durable:
            self._request_sync(effects)
        return effects

    def on_trimmed(self, log_start: int) -> None:
        """The log begins here now, because of the leader's log start or this log's retention."""
        self.log_start = log_start
        self.high_watermark = max(self.high_watermark, log_start)

    def set_flush_on_ack(self, durable: bool, now: float) -> list[Effect]:
        """The topic's ``logeion.flush`` has changed."""
        self.durable = durable
        effects: list[Effect] = []
        if durable:
            self._request_sync(effects)
        elif not self._ready:
            self._ready = True
            self._fetch_if_ready(effects, now)
        self._report_durable_end(effects)
        return effects

    # Inside ---------------------------------------------------------------------------------------------------------

    def _leader_peer(self) -> Peer | None:
        return None if self.slice.leader == self.node else self.slice.peers.get(self.slice.leader)

    @staticmethod
    def _peer_address(peer: Peer | None) -> tuple[str, int] | None:
        return None if peer is None else (peer.host, peer.port)

    def _connect_to_leader(self, effects: list[Effect], now: float) -> None:
        self._redial_at = None
        if self.slice.report_end:
            effects.append(self._build_log_report())
            self._reports += 1
            self._redial_at = now + backoff_delay_s(self._reports, REPORT_S, REPORT_MAX_S)
        peer = self._leader_peer()
        if peer is None or not peer.port:
            return
        self.dial += 1
        self._dialling = True
        self._leader_watermark = self._leader_start = self._reported_end = -1
        effects.append(Dial(self.dial, self.slice.leader, peer.host, peer.port))

    def _disconnect(self, effects: list[Effect]) -> None:
        if self._dialling or self.connected_now:
            effects.append(Hangup(self.dial))
        self._dialling = self.connected_now = self._fetching = False
        self._redial_at = self._fetch_at = self._answer_by = None

    def _schedule_redial(self, now: float, *, soon: bool = True) -> None:
        self._dialling = self.connected_now = self._fetching = False
        self._fetch_at = self._answer_by = None
        if self._healthy:
            # This is the first failure in a row.
            self._healthy = False
            self._soon_until, self._redials = now + REDIAL_SOON_S, 1
        elif not soon or now >= self._soon_until:
            self._redials += 1
        self._redial_at = now + backoff_delay_s(self._redials, REDIAL_S, REDIAL_MAX_S)

    def _reconnect(self, effects: list[Effect], now: float) -> None:
        """Close the lane after an error, and dial again, a little later each time."""
        self._disconnect(effects)
        self._schedule_redial(now)
        self._end_handover(effects, now)

    def _fetch_if_ready(self, effects: list[Effect], now: float) -> None:
        self._fetch_at = None
        if not self.connected_now or self._fetching or not self._ready:
            return
        if self._throttle_rate and self._throttled_until > now:
            self._fetch_at = self._throttled_until
            return
        self._fetching = True
        self._answer_by = now + self.wait_ms / 1000 + ANSWER_S
        self._reported_end = self.durable_end
        message = FetchLog(
            epoch=self.slice.leader_epoch,
            node=self.node,
            broker_epoch=self.slice.broker_epoch,
            incarnation=self.incarnation,
            directory_id=self.directory_id,
            offset=self.end,
            last_epoch=self.epochs.latest_epoch,
            durable_end=self.durable_end,
            log_start=self.log_start,
            high_watermark=self.high_watermark,
            max_bytes=self._max_fetch_bytes(),
            wait_ms=self.wait_ms,
            partition_epoch=self.slice.partition_epoch,
            may_stand=True,
        )
        effects.append(Fetch(self.dial, message))

    def _truncate_diverged(self, effects: list[Effect], answer: LogFetched) -> None:
        """Truncate to the diverging epoch's end, or to that of this log's largest epoch not above it, if lower."""
        epoch, end = self.epochs.end_offset_for(answer.diverging_epoch, self.end)
        offset = min(answer.diverging_end, self.end, end if epoch >= 0 else self.end)
        if offset <= answer.log_start and answer.log_start > self.log_start:
            # The leader's epochs say nothing about deleted records. The leader's log start may also lie within a batch
            # where this log has other records.
            effects.append(Reset(answer.log_start))
            return
        effects.append(Truncate(offset, offset < self.acknowledged_end))

    def _is_copy_interrupted(self) -> bool:
        """Whether the leader epoch has changed before the first copy was complete (F11).

        The earlier leader may have sent a record whose tombstone or marker the present one has removed. No replica
        removes any while this one is out of sync, so those at ``first_copy.end`` and above are safe.
        """
        copy = self.first_copy
        return copy is not None and self.end < copy.end and copy.epoch != self.slice.leader_epoch

    def _may_lack_tombstones(self, answer: LogFetched) -> bool:
        """Whether the leader, whose log agrees with this one, may have compacted records above this log's end (F11).

        Its high watermark is then above that end. So the ISR has all of this log, and this replica is not joining it.
        """
        can_lead = self.node in self.slice.isr or self.node in self.slice.elr
        return self.compacted and not can_lead and self.log_start < self.end < answer.high_watermark

    def _on_offset_out_of_range(self, effects: list[Effect], answer: LogFetched, now: float) -> None:
        if self.end < answer.log_start or self.end > answer.end:
            effects.append(Reset(answer.log_start))
        else:
            self._reconnect(effects, now)

    @property
    def acknowledged_end(self) -> int:
        """A truncation below this offset loses acknowledged records.

        A leader that ``logeion recover`` has chosen may lack acknowledged records, and a power cut may have set this
        log's high watermark back. So all records from before the recovery count.
        """
        recovered = is_before_recovery(self.epochs.epoch_at(self.end - 1), self.slice.leader_epoch)
        return self.end if recovered else self.high_watermark

    def _report_loss_before_truncating(self, effects: list[Effect], now: float) -> None:
        """Replace a truncation of acknowledged records by a report, until the metadata log has the loss (F4)."""
        first = effects[0] if len(effects) == 1 else None
        if isinstance(first, (Truncate, Reset)) and first.offset < self.acknowledged_end and self.slice.report_loss:
            effects[0] = self._build_log_report(lost=(first.offset, max(first.offset, self.high_watermark)))
            self._reconnect(effects, now)

    def _build_log_report(self, lost: tuple[int, int] | None = None) -> LogReport:
        return LogReport(
            topic_id=self.slice.topic_id,
            partition=self.slice.partition,
            leader_epoch=self.slice.leader_epoch,
            broker_epoch=self.slice.broker_epoch,
            log=LogEnd(self.node, self.epochs.epoch_at(self.end - 1), self.log_start, self.end),
            lost=lost,
        )

    def _apply_leader_watermark(self, effects: list[Effect]) -> None:
        high_watermark = min(self._leader_watermark, self.end)
        if high_watermark > self.high_watermark:
            self.high_watermark = high_watermark
            effects.append(Commit(high_watermark))
        start = min(self._leader_start, self.high_watermark)
        if start > self.log_start:
            effects.append(Trim(start))

    def _request_sync(self, effects: list[Effect]) -> None:
        if not self._syncing and self.synced_end < self.end:
            self._syncing = True
            effects.append(Sync())

    def _report_durable_end(self, effects: list[Effect]) -> None:
        if self.connected_now and self.durable_end > self._reported_end >= 0:
            self._send_durable_end(effects)

    def _send_durable_end(self, effects: list[Effect]) -> None:
        self._reported_end = self.durable_end
        message = Persisted(
            epoch=self.slice.leader_epoch,
            incarnation=self.incarnation,
            durable_end=self.durable_end,
            partition_epoch=self.slice.partition_epoch,
        )
        effects.append(Report(self.dial, message))

    # The throttle ---------------------------------------------------------------------------------------------------

    @property
    def _throttle_rate(self) -> int:
        throttle = self.slice.throttle
        return throttle if throttle and self.node not in (self.next_slice or self.slice).isr else 0

    def _charge_throttle(self, size: int, now: float) -> None:
        rate = self._throttle_rate
        if rate:
            self._throttled_until = max(self._throttled_until, now - BURST_S) + size / rate

    def _max_fetch_bytes(self) -> int:
        rate = self._throttle_rate
        return min(self.max_bytes, max(int(rate * BURST_S), 1)) if rate else self.max_bytes


def _earlier_deadline(first: float | None, second: float | None) -> float | None:
    return second if first is None or (second is not None and second < first) else first
