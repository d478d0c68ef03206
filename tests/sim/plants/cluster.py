"""The patches of ``planted``: one function a bug, each undone by its ``MonkeyPatch``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.controller import elections, isr, member
from logeion.actors.controller.member import Answer as MemberAnswer
from logeion.actors.controller.raft import follower as raft_follower
from logeion.actors.controller.raft import leader as raft_leader
from logeion.actors.controller.raft.effects import AppendLog, SaveVote, TruncateLog
from logeion.actors.controller.raft.log import RaftLog
from logeion.actors.controller.raft.machine import Raft
from logeion.actors.controller.raft.state import RaftSettings
from logeion.actors.controller.subscribers import Subscribers
from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.gateway.admin.metadata_cache import MetadataCache
from logeion.actors.gateway.records.fetch_sessions import FetchSession
from logeion.actors.gateway.records.links import Link
from logeion.actors.gateway.records.sources import FetchSource
from logeion.actors.gateway.records.tails import Tail
from logeion.actors.lanes.lane import LaneClosed
from logeion.actors.lanes.metadata_lane import MetadataLane
from logeion.actors.metadata.image import MetadataImage, PartitionChanged
from logeion.actors.node.machine.local import LEADER
from logeion.actors.node.machine.starts import Starts
from logeion.actors.partition.effects import Answer, Effect, Mail, Written
from logeion.actors.partition.isr import Isr
from logeion.actors.partition.machine import ACKS_NONE, Machine
from logeion.actors.partition.progress import FollowerTracker
from logeion.actors.partition.publisher import Publisher
from logeion.actors.replica.actor import ReplicaShell
from logeion.actors.replica.machine import Commit, Fetch, ReplicaMachine
from logeion.actors.runtime.cluster.confirmation import Confirmation
from logeion.actors.storage.bell import Ringer
from logeion.actors.storage.journal_syncs import JournalSyncs
from logeion.actors.storage.leader_state import StateReader
from logeion.log.cleaner.needed_batches import NeededBatches
from logeion.log.disk import redo
from logeion.log.disk.journal import Journal
from logeion.log.disk.sync import SyncHandle
from logeion.log.formats.epochs import EpochCache
from logeion.log.log import Log
from logeion.log.reading.view import LogView
from logeion.log.restart.recovery import Recovery
from logeion.log.writer.journal_links import JournalLinks
from tests.sim import raft_world

# The leader


def ack_early(patch: pytest.MonkeyPatch, acks: int = -1) -> None:
    """A batch with these acks is answered as soon as the leader itself has it."""
    honest = Machine.on_written

    def written(self: Machine, batches: Sequence[Mail], *rest: Any) -> list[Effect]:
        for item in batches:
            item.acks = ACKS_NONE if item.acks == acks else item.acks
        return honest(self, batches, *rest)

    patch.setattr(Machine, "on_written", written)


def acks_1_waits_for_no_follower(patch: pytest.MonkeyPatch) -> None:
    """The leader alone acknowledges acks=1, as in Kafka."""
    ack_early(patch, 1)


def watermark_unsynced(patch: pytest.MonkeyPatch) -> None:
    """The leader counts what it has written, synced or not."""
    patch.setattr(Machine, "_durable_end", lambda self: self.offsets.end)


def same_epoch(patch: pytest.MonkeyPatch) -> None:
    """A leader that died is started again in the epoch that it had."""
    honest = Starts.queue_start

    def want(self: Starts, key: tuple[str, int]) -> None:
        local, state = self._state.locals[key], self._state.image.partition(*key)
        if state is not None and local.role == LEADER:
            local.unused_epoch = state.leader_epoch
        honest(self, key)

    patch.setattr(Starts, "queue_start", want)


def epochs_from_batches(patch: pytest.MonkeyPatch) -> None:
    """Compaction removes the first batches of a leader epoch, and a copy learns its epochs only from the others."""
    patch.setattr(NeededBatches, "begins_epoch", lambda self, header: False)
    patch.setattr(EpochCache, "record_epochs_in_gap", lambda self, *gap: False)


def stale_reply(patch: pytest.MonkeyPatch) -> None:
    """The answer to a fetch is taken whoever gives it: neither the dial nor the leader epoch is looked at."""
    honest = ReplicaMachine.on_fetch_response

    def answered(self: ReplicaMachine, dial: int, answer: m.LogFetched, size: int, now: float) -> list[Any]:
        answer = msgspec.structs.replace(answer, epoch=self.slice.leader_epoch)
        return honest(self, self.dial, answer, size, now)

    patch.setattr(ReplicaMachine, "on_fetch_response", answered)


def stale_incarnation(patch: pytest.MonkeyPatch) -> None:
    """What an earlier start of a replica has acknowledged counts for the later one."""
    honest = Machine.on_follower_fetch

    def fetched(self: Machine, lane: Any, fetch: m.FetchLog, now: float) -> list[Effect]:
        follower = self.progress.followers.get(fetch.node)
        before = -1
        if follower is not None:
            before, follower.acknowledged, follower.lost = follower.end, -1, False
            follower.directory_id = fetch.directory_id
            follower.incarnation, follower.broker_epoch = fetch.incarnation, fetch.broker_epoch
        effects = honest(self, lane, fetch, now)
        if follower is not None and before > follower.end:
            follower.update_durable_end(before, self.offsets.end, now)
            if follower.node not in self.progress.isr.maximal:
                self.progress.propose_isr_if_needed(effects, now)
            self._commit_and_acknowledge(effects, now)
        return effects

    patch.setattr(Machine, "on_follower_fetch", fetched)


def expand_early(patch: pytest.MonkeyPatch) -> None:
    """Whoever has reached the watermark and keeps up joins the ISR, though a new leader's watermark is an old one."""
    honest = FollowerTracker.propose_isr_if_needed

    def review(self: FollowerTracker, effects: list[Effect], now: float) -> None:
        start, self._offsets.epoch_start = self._offsets.epoch_start, 0
        honest(self, effects, now)
        self._offsets.epoch_start = start

    patch.setattr(FollowerTracker, "propose_isr_if_needed", review)


def shrink_alone(patch: pytest.MonkeyPatch) -> None:
    """The leader drops who lags from its own ISR, and tells the controller when it gets round to it."""
    honest = Isr.propose

    def propose(self: Isr, wanted: frozenset[int]) -> int:
        number = honest(self, wanted)
        if wanted < self.committed:
            self.committed = self.maximal = wanted
        return number

    patch.setattr(Isr, "propose", propose)


def duplicate_early(patch: pytest.MonkeyPatch) -> None:
    """A batch that is there already is answered on sight."""
    honest = Machine.on_written

    def written(self: Machine, batches: Sequence[Mail], results: Sequence[Any], end: int, now: float) -> list[Effect]:
        kept, left, early = [], [], []
        for item, result in zip(batches, results, strict=True):
            if isinstance(result, Written) and result.last_offset < self.offsets.end:
                appended = m.Appended(base_offset=result.first_offset, log_start=self.offsets.log_start)
                early.append(Answer(item.ticket, appended))
            else:
                kept.append(item)
                left.append(result)
        return early + honest(self, kept, left, end, now)

    patch.setattr(Machine, "on_written", written)


# The follower


def truncate_to_watermark(patch: pytest.MonkeyPatch) -> None:
    """A start cuts the log to the watermark that it knows (KAFKA-1211)."""
    honest = ReplicaShell.open_log

    def open_log(self: ReplicaShell) -> Log:
        log = honest(self)
        log.truncate(log.high_watermark)
        return log

    patch.setattr(ReplicaShell, "open_log", open_log)


def watermark_first(patch: pytest.MonkeyPatch) -> None:
    """The watermark of a reply that says where the logs part is taken, then the log is cut (KAFKA-14704)."""
    honest = ReplicaMachine._truncate_diverged

    def diverged(self: ReplicaMachine, effects: list[Any], answer: m.LogFetched) -> None:
        watermark = min(answer.high_watermark, self.end)
        if watermark > self.high_watermark:
            self.high_watermark = watermark
            effects.append(Commit(watermark))
        honest(self, effects, answer)

    patch.setattr(ReplicaMachine, "_truncate_diverged", diverged)


def suffix_kept(patch: pytest.MonkeyPatch) -> None:
    """A follower does not cut what it knows to be committed: it waits until the leader's log is as long as its own, and
    goes on as if both agreed."""
    cut, fetch, out_of_range = (
        ReplicaMachine._truncate_diverged,
        ReplicaMachine._fetch_if_ready,
        ReplicaMachine._on_offset_out_of_range,
    )

    def diverged(self: ReplicaMachine, effects: list[Any], answer: m.LogFetched) -> None:
        found: list[Any] = []
        cut(self, found, answer)
        if found[0].below_watermark:
            vars(self)["kept"] = True
            found[0].offset = self.end
        effects += found

    def trusting(self: ReplicaMachine, effects: list[Any], now: float) -> None:
        fetch(self, effects, now)
        if "kept" in vars(self) and effects and isinstance(effects[-1], Fetch):
            message = msgspec.structs.replace(effects[-1].message, last_epoch=-1)
            effects[-1].message = message

    def waiting(self: ReplicaMachine, effects: list[Any], answer: m.LogFetched, now: float) -> None:
        if "kept" in vars(self):
            self._reconnect(effects, now)
        else:
            out_of_range(self, effects, answer, now)

    patch.setattr(ReplicaMachine, "_truncate_diverged", diverged)
    patch.setattr(ReplicaMachine, "_on_offset_out_of_range", waiting)
    patch.setattr(ReplicaMachine, "_fetch_if_ready", trusting)


def suffix_unseen(patch: pytest.MonkeyPatch) -> None:
    """A leader takes a follower's log for its own as long as it is not longer, whatever its epochs are."""
    patch.setattr(FollowerTracker, "_end_offset_for_epoch", lambda self, asked: (asked, self._offsets.end))


def watermark_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A start does not look at the watermark that was written down."""
    patch.setattr(Recovery, "_read_partition_state", lambda self: None)


def empties_log(patch: pytest.MonkeyPatch) -> None:
    """A follower's start empties its log up to the watermark that it knows."""
    honest = ReplicaShell.open_log

    def open_log(self: ReplicaShell) -> Log:
        log = honest(self)
        log.clear_and_start_at(log.high_watermark)
        return log

    patch.setattr(ReplicaShell, "open_log", open_log)


# The controller


def lower_partition_epoch(patch: pytest.MonkeyPatch) -> None:
    """A proposal that was made of an older state of the partition is taken."""
    honest = isr.alter_isr

    def alter(image: MetadataImage, request: m.AlterPartition) -> PartitionChanged | None:
        state = image.partition(request.topic_id, request.partition)
        if state is not None and request.partition_epoch < state.partition_epoch:
            request = msgspec.structs.replace(request, partition_epoch=state.partition_epoch)
        return honest(image, request)

    patch.setattr(isr, "alter_isr", alter)


def elect_anybody(patch: pytest.MonkeyPatch) -> None:
    """If nobody of ISR and ELR lives, anybody will do."""
    unclean_unasked(patch)
    honest = elections._elect_leader

    def elect(*given: Any) -> tuple[int, str]:
        leader, kind = honest(*given)
        return leader, "eligible" if kind == "unclean" else kind

    patch.setattr(elections, "_elect_leader", elect)


def unclean_unasked(patch: pytest.MonkeyPatch) -> None:
    """Unclean elections are held whatever the topic's configuration says."""
    patch.setattr(elections, "_unclean_candidates", lambda replicas, *_, ordered: replicas)


def eligible_passed_over(patch: pytest.MonkeyPatch) -> None:
    """Where an unclean election may be, it is held as soon as the ISR is empty, be there an ELR or not."""
    honest = elections._elect_leader

    def elect(image: MetadataImage, leader: int, *rest: Any) -> tuple[int, str]:
        isr, elr, barred, _preferred, last_resort = rest
        others = [node for node in last_resort if node not in (*elr, *barred) and image.is_eligible_for_isr(node)]
        return (others[0], "unclean") if others and not isr else honest(image, leader, *rest)

    patch.setattr(elections, "_elect_leader", elect)


def logs_not_compared(patch: pytest.MonkeyPatch) -> None:
    """The first member of the ELR that returns leads, although its node has started again."""
    patch.setattr(elections, "_elr_candidates", lambda image, rules, elr, *_: elr)


def act_uncommitted(patch: pytest.MonkeyPatch) -> None:
    """The controller answers what it has decided before a majority has it."""
    honest = member.Member._answer_or_relay_pending

    def settle(self: member.Member, now: float, acts: member.Acts) -> None:
        while self._machine is not None and self._pending:
            pending = self._pending.popleft()
            acts.answers.append(MemberAnswer(pending.ticket, pending.answer))
        honest(self, now, acts)

    patch.setattr(member.Member, "_answer_or_relay_pending", settle)


# The quorum


def vote_not_persisted(patch: pytest.MonkeyPatch) -> None:
    """A new term, and whom it was given, is not among what a step has to write."""
    honest = Raft.step

    def step(self: Raft, message: Any, now: float) -> Any:
        blank = self.blank
        out = honest(self, message, now)
        if self.blank == blank:
            out.writes[:] = [write for write in out.writes if not isinstance(write, SaveVote)]
        return out

    patch.setattr(Raft, "step", step)


def commit_by_count(patch: pytest.MonkeyPatch) -> None:
    """An entry of an earlier term counts as committed once a majority has it (the Raft paper's figure 8)."""

    def by_count(voter: Any, leader: Any) -> int:
        log = voter.log
        ends = [log.end_offset if peer == voter.me else leader.progress[peer].match for peer in log.voters]
        return sorted(ends, reverse=True)[len(ends) // 2]

    patch.setattr(raft_leader, "committable_offset", by_count)
    # One entry a message, so that there is a moment at which only the earlier term's has a majority.
    patch.setattr(raft_world, "SETTINGS", RaftSettings(append_bytes_max=1))


def truncate_committed(patch: pytest.MonkeyPatch) -> None:
    """A late, shorter message takes back what was acknowledged."""

    def cut(voter: Any, end: int, out: Any) -> None:
        voter.log.truncate(end)
        out.writes.append(TruncateLog(end))

    def trusting(voter: Any, entries: list[Any], out: Any) -> None:
        if entries and entries[0].offset < voter.log.end_offset:
            cut(voter, entries[0].offset, out)
        voter.log.append(entries)
        if entries:
            out.writes.append(AppendLog(entries))

    patch.setattr(raft_follower, "append_missing_entries", trusting)
    patch.setattr(raft_follower, "truncate_log", cut)


def snapshot_drops_tail(patch: pytest.MonkeyPatch) -> None:
    """A snapshot replaces the whole log, also what follows it."""

    def careless(self: RaftLog, snapshot: Any, *rest: Any, **named: Any) -> bool:
        self.__init__(snapshot)  # type: ignore[misc]
        return False

    patch.setattr(RaftLog, "install_snapshot", careless)


# The log


def producers_kept(patch: pytest.MonkeyPatch) -> None:
    """A truncation leaves the producers' state as it was."""
    honest = Log.truncate

    def truncate(self: Log, offset: int) -> None:
        before = self.producer_states
        honest(self, offset)
        self.producer_state.producers = before

    patch.setattr(Log, "truncate", truncate)


def sync_retried(patch: pytest.MonkeyPatch) -> None:
    """A sync that fails is tried again, succeeds (the pages are clean by now), and is believed."""

    def run(self: SyncHandle) -> None:
        try:
            for fd, _path in self._descriptors:
                try:
                    self._files.fdatasync(fd)
                except OSError:
                    continue
            for directory in self.names:
                try:
                    self._files.sync_dir(directory)
                except OSError:
                    pass
        finally:
            self.close_without_sync()

    patch.setattr(SyncHandle, "run", run)


def indexes_not_synced(patch: pytest.MonkeyPatch) -> None:
    """The recovery point passes a segment whose indexes are not on the device."""
    honest = SyncHandle.add_file

    def add_file(self: SyncHandle, path: str, fd: int = -1) -> None:
        if not path.endswith("index"):
            honest(self, path, fd)

    patch.setattr(SyncHandle, "add_file", add_file)


def torn_kept(patch: pytest.MonkeyPatch) -> None:
    """Recovery goes on after a batch that was cut short by a crash, instead of before it."""
    patch.setattr(Recovery, "_truncate_torn_tail", lambda self, segment, walk: None)


# The journal


def journal_not_applied(patch: pytest.MonkeyPatch) -> None:
    """A start takes no notice of the journal's entries."""
    patch.setattr(redo.Journals, "read_entries", lambda self, store, link: [])


def journal_not_synced(patch: pytest.MonkeyPatch) -> None:
    """An entry counts as soon as it is written."""
    patch.setattr(Journal, "sync", lambda self: None)


def second_entry_dropped(patch: pytest.MonkeyPatch) -> None:
    """Of the logs that share a sync, only the first gets its entry into the journal."""
    honest = Journal.append_entries
    patch.setattr(Journal, "append_entries", lambda self, entries: honest(self, entries[:1]))


def journal_failure_ignored(patch: pytest.MonkeyPatch) -> None:
    """A failed sync of the journal counts like one that has succeeded."""
    honest = JournalSyncs._sync_journal

    def sync(self: JournalSyncs, journal: Journal) -> None:
        honest(self, journal)

    patch.setattr(JournalSyncs, "_sync_journal", sync)


def link_removed_early(patch: pytest.MonkeyPatch) -> None:
    """A link goes when its journal is full, before the segment is synced. The kernel writes the directory."""
    honest = JournalLinks.switch_to_next_journal

    def switch(self: JournalLinks) -> bool:
        switched = honest(self)
        self.remove_retired_links(1 << 62)
        self._store.files.device.changes += 1
        self._store.files.device.sync_names(self._store.directory)
        return switched

    patch.setattr(JournalLinks, "switch_to_next_journal", switch)


def link_not_synced(patch: pytest.MonkeyPatch) -> None:
    """Entries are written for a link whose name is not on the device."""
    honest = JournalLinks.join

    def join(self: JournalLinks, journal: Journal, segment: int) -> None:
        dirty = self._store.names_dirty
        honest(self, journal, segment)
        self._store.names_dirty = dirty

    patch.setattr(JournalLinks, "join", join)


def entries_outlive_a_cut(patch: pytest.MonkeyPatch) -> None:
    """A truncation leaves the entries of the removed records in force."""
    patch.setattr(JournalLinks, "apply_and_remove_links", JournalLinks.leave_journal)


# Gateways


def older_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A Controller that has just started tells a gateway what it knows, and the gateway takes it for all there is."""
    honest_subscribe, honest_heard = Subscribers.subscribe, MetadataLane._receive_commit

    def subscribe(self: Subscribers, lane: Any, request: int, from_offset: int, packed: bool = False) -> bool:
        early = lane.peer is not None and lane.peer.kind == "gateway" and from_offset > self._end
        return honest_subscribe(self, lane, request, 0 if early else from_offset, packed)

    def heard(self: MetadataLane, message: m.Committed) -> None:
        with pytest.MonkeyPatch.context() as trusting:
            if self._packed:  # a gateway asks for that, and Node does not
                trusting.setattr(MetadataImage, "is_stale_snapshot", lambda *_: False)
            honest_heard(self, message)

    patch.setattr(Subscribers, "subscribe", subscribe)
    patch.setattr(MetadataLane, "_receive_commit", heard)


def success_without_answer(patch: pytest.MonkeyPatch) -> None:
    """A produce whose lane closes before the answer counts as done."""
    honest = Link.on_append_response

    def on_append(self: Link, held: Any, lane: Any, reply: Any) -> None:
        if isinstance(reply, LaneClosed) and (state := self.source.state) and self.held_batches.on_response(held):
            held.work.on_append_response(m.Appended(base_offset=state.end, log_start=state.log_start))
        honest(self, held, lane, reply)

    patch.setattr(Link, "on_append_response", on_append)


def read_to_the_end(patch: pytest.MonkeyPatch) -> None:
    """A fetch is answered with what the file has, also above the watermark."""
    honest = LogView.locate_batches

    def slice_(self: LogView, offset: int, max_bytes: int, **bounds: int) -> Any:
        return honest(self, offset, max_bytes, **{**bounds, "end_position": 1 << 40})

    patch.setattr(LogView, "locate_batches", slice_)


def never_confirmed(patch: pytest.MonkeyPatch) -> None:
    """A gateway tells where a log ends without finding out whether its host still leads."""

    async def confirm(self: Confirmation, timeout_s: float, *, began: float | None = None) -> bool:
        return True

    patch.setattr(Confirmation, "wait_for_confirmation", confirm)


def not_looked(patch: pytest.MonkeyPatch) -> None:
    """A gateway takes what it has heard of a log for all that there is."""
    patch.setattr(FetchSource, "refresh_from_state_file", lambda self: self.state is not None)


def tail_to_its_end(patch: pytest.MonkeyPatch) -> None:
    """A fetch is answered with all that the tail has, also above the watermark."""
    honest = Tail.read

    def read(self: Tail, epoch: int, offset: int, end: int, limit: int) -> bytes:
        return honest(self, epoch, offset, max(end, self.end), limit)

    patch.setattr(Tail, "read", read)


def duplicate_in_tail(patch: pytest.MonkeyPatch) -> None:
    """A gateway keeps its own copy of a batch that the log had already, perhaps from an earlier leader."""
    honest = Link.on_append_response

    def on_append(self: Link, held: Any, lane: Any, reply: Any) -> None:
        if isinstance(reply, m.Appended):
            reply = msgspec.structs.replace(reply, differs=False)
        honest(self, held, lane, reply)

    patch.setattr(Link, "on_append_response", on_append)


def never_rung(patch: pytest.MonkeyPatch) -> None:
    """A leader trusts that its notices arrive before any answer that it gives to others."""
    patch.setattr(Ringer, "notify_gateways", lambda self, stamp=0: True)


def deferred_believed(patch: pytest.MonkeyPatch) -> None:
    """A gateway takes a deferred state file for all that is committed."""
    patch.setattr(StateReader, "is_marked_outdated", False)


def deferred_for_two(patch: pytest.MonkeyPatch) -> None:
    """A leader goes on deferring its state file although a second lane has opened."""
    patch.setattr(Publisher, "write_deferred_state", lambda self, state: None)


def never_woken(patch: pytest.MonkeyPatch) -> None:
    """A partition that sleeps in a fetch session is not woken by its source."""
    honest = FetchSource.wake_all_waiters

    def wake_all(self: FetchSource) -> None:
        sessions = {
            waiter: self.waiters.pop(waiter) for waiter in list(self.waiters) if isinstance(waiter, FetchSession)
        }
        honest(self)
        self.waiters.update(sessions)

    patch.setattr(FetchSource, "wake_all_waiters", wake_all)


def end_unconfirmed(patch: pytest.MonkeyPatch) -> None:
    """A gateway tells a reader that there is no more without finding out whether its host still leads."""
    patch.setattr(Confirmation, "has_held_since", lambda self, began: True)


def lease_outlives_lanes(patch: pytest.MonkeyPatch) -> None:
    """A gateway keeps its lease although its node has lost the lanes to the others."""
    patch.setattr(Confirmation, "end_lease", lambda self: None)


def out_of_range_by_lease(patch: pytest.MonkeyPatch) -> None:
    """A gateway answers OFFSET_OUT_OF_RANGE without a new confirmation."""
    patch.setattr(Confirmation, "is_confirmed_since", Confirmation.has_held_since)


def stale_answers(patch: pytest.MonkeyPatch) -> None:
    """An answer to Metadata is kept though the image has changed."""
    honest = MetadataCache.get

    def find(self: MetadataCache, state: Any, asked: Any, correlation_id: int) -> Any:
        return honest(self, self._state, asked, correlation_id)

    patch.setattr(MetadataCache, "get", find)


# Groups


def late_append(patch: pytest.MonkeyPatch) -> None:
    """Whoever had a session once may append for ever."""
    honest = Machine._append_rejection_error

    def objection(self: Machine, item: Mail) -> Any:
        item.writer = ""
        return honest(self, item)

    patch.setattr(Machine, "_append_rejection_error", objection)


def old_generation(patch: pytest.MonkeyPatch) -> None:
    """A member's commit is taken whatever generation it is of."""
    patch.setattr(ClassicGroup, "validate_offset_commit", lambda self, *_: 0)


def no_handover(patch: pytest.MonkeyPatch) -> None:
    """After a planned move the followers leave the old leader at once."""
    patch.setattr(ReplicaMachine, "_awaits_old_leader", lambda *_: False)


def resigns_at_once(patch: pytest.MonkeyPatch) -> None:
    """After a planned move the old leader does not wait for its followers."""
    patch.setattr(FollowerTracker, "release_complete_followers", lambda *_: True)
