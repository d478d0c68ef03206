"""One controller as a whole, pure: the committed metadata, this node's part in the quorum, and a leader's decisions.

One class has three roles. A *leader* decides with a ``ControllerMachine``, on an image of its own that is ahead of what
is committed. It begins to decide once its term's first entry is committed, and answers a request once the decision is
committed, too. A *follower* relays requests to the leader. An *observer* has no vote: it learns from a voter what is
committed.

``step(event, now)`` returns what the shell must do, in this order: ``raft`` as ``raft.effects`` says, then ``publish``,
``answers``, ``relays``. One step here takes at most one step of Raft, so the next step may come only when all of that
is done; it is due at ``deadline``. A shell that cannot carry out what ``raft`` writes must begin again with a new
member.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

import msgspec

from logeion.wire.errors import (
    KafkaError,
    NotControllerError,
    PolicyViolationError,
    RequestTimedOutError,
    ThrottlingQuotaExceededError,
)

from .. import messages as m
from ..messages.quorum import (
    AddVoter,
    Compact,
    Elapsed,
    Entry,
    Input,
    Proposal,
    Propose,
    RemoveVoter,
    Resign,
    Snapshot,
    VoterId,
)
from ..metadata.image import BrokerRegistered, MetadataImage, MetadataRecord
from . import voters
from .entries import Commit, read_records, unpack_records
from .events import (
    Acts,
    Answer,
    Ask,
    Asks,
    Compacted,
    Event,
    HostSeen,
    Learned,
    NotRelayed,
    Relay,
    Relayed,
)
from .machine import ControllerMachine
from .quorum_description import describe_quorum
from .raft.effects import Effects
from .raft.machine import Raft
from .raft.roles import LONG_AGO, Follower, Leader
from .raft.state import RaftSettings, Stored
from .reach import should_quorum_leader_resign

# Limit for the requests that are decided together, and so share one write and one sync.
DECIDED_AT_ONCE = 1_000
# Requests that wait here for a leader, for its answer or for a majority; more are refused.
ASKED_MAX = 5_000
# How long a request waits for a leader, and how soon it is relayed again after it did not reach one.
LEADERLESS_S, AGAIN_S = 5.0, 0.05
# For how long a report that a node does not run still counts when this controller is elected.
GONE_KEPT_S = 3.0
# When an unreachable leader resigns again, if no other voter has led meanwhile: its successor may have died.
RESIGN_AGAIN_S = 3.0
# An entry travels in one message, whose length is bounded.
ENTRY_BYTES_MAX = 8 * 1024 * 1024
NOWHERE = float("inf")


class Surroundings(msgspec.Struct, frozen=True, kw_only=True):
    """What a member needs from outside.

    ``machine`` makes a controller's machine for an image. ``reachable`` tells whether a node's address is known.
    ``pack`` and ``pack_image`` make the bytes of an entry and of a snapshot. ``cluster_id`` names a new cluster. A
    snapshot is due after ``snapshot_bytes`` of entries at the latest.
    """

    machine: Callable[[MetadataImage], ControllerMachine]
    reachable: Callable[[VoterId], bool]
    cluster_id: Callable[[], str]
    pack: Callable[[Sequence[MetadataRecord]], bytes]
    pack_image: Callable[[Sequence[MetadataRecord]], bytes]
    snapshot_bytes: int


class _Waiting(msgspec.Struct):
    """A request that is not decided yet. It may be relayed from ``again`` on, and is refused at ``until``."""

    ask: Ask
    came: float
    until: float
    again: float = LONG_AGO


class _Pending(msgspec.Struct, frozen=True):
    """An answer that may be sent once the log is committed up to ``end``."""

    end: int
    ticket: int
    answer: m.Message


class _Change(msgspec.Struct, frozen=True, gc=False):
    """The change of voters under way."""

    ticket: int
    voter: VoterId
    adding: bool


class Member:
    """One controller (see the module). ``image`` is the committed metadata up to the offset ``applied``."""

    def __init__(
        self, me: VoterId, image: MetadataImage, around: Surroundings, closed: m.Refused | None = None
    ) -> None:
        self.me = me
        self.image: MetadataImage = image
        self.applied: int = 0
        self.raft: Raft | None = None
        # Until ``join_quorum``: the refusal for requests while no other node is known to lead.
        self.closed = closed
        self._around = around
        self._now = LONG_AGO
        self._machine: ControllerMachine | None = None
        self._term = 0
        self._learned_leader = -1
        # Addresses of nodes from entries that are perhaps not committed, and the offset up to which the log was read
        # for them.
        self._registered: dict[int, tuple[str, int]] = {}
        self._read_to = 0
        # Since when this voter knows of no leader.
        self._leaderless_since = NOWHERE
        # The last leader that this voter followed, and when it was last heard.
        self._followed: tuple[int | None, float] = (None, LONG_AGO)
        self._waiting: deque[_Waiting] = deque()
        self._relayed: dict[int, tuple[VoterId, _Waiting]] = {}
        self._pending: deque[_Pending] = deque()
        self._reads: list[_Waiting] = []
        self._change: _Change | None = None
        # Nodes that were found not to run, and when.
        self._gone: dict[int, float] = {}
        self._resigned_at = LONG_AGO
        self._since_snapshot = 0
        self._snapshot_before = 0

    # What the shell looks at -----------------------------------------------------------------------------------------

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter, as far as it knows."""
        return (
            self.raft is not None and self.me in self.raft.log.voters and not self._is_leaderless_and_behind(self.raft)
        )

    @property
    def should_observe(self) -> bool:
        """Whether to learn from a voter what is committed: this node has no vote, or has known of no leader for long.

        A voter that was removed while it was away still finds itself among the voters of its log, but no leader will
        ever send it anything.
        """
        raft = self.raft
        return not self.is_voter or (
            raft is not None and self._now >= self._leaderless_since + leaderless_timeout_s(raft.settings)
        )

    def cluster_port_address(self, node: int) -> tuple[str, int] | None:
        """The address of this node's cluster port according to the log. It need not be committed, because it is only
        tried.

        After a start nothing is known to be committed until a leader is elected. For the election the voters must find
        each other, and the addresses of voters that were added after this node was configured are only in the log.
        """
        broker = self.image.brokers.get(node)
        if broker is None:
            self._scan_uncommitted_addresses()
            return self._registered.get(node)
        return (broker.cluster_host, broker.cluster_port) if broker.cluster_port else None

    def _scan_uncommitted_addresses(self) -> None:
        raft = self.raft
        if raft is None or self._read_to == raft.log.end_offset:
            return
        since = raft.committed if self._read_to > raft.log.end_offset else max(raft.committed, self._read_to)
        for entry in raft.log.read_entries(since, raft.log.end_offset):
            for record in unpack_records(entry.data):
                if isinstance(record, BrokerRegistered) and record.cluster_port:
                    self._registered[record.node] = (record.cluster_host, record.cluster_port)
        self._read_to = raft.log.end_offset

    @property
    def leader(self) -> int:
        """The leader of the quorum, as far as this node knows; -1 if it knows of none."""
        if self.raft is not None and self.is_voter:
            return -1 if self.raft.leader is None else self.raft.leader
        return self._learned_leader

    def term_under_leader(self, node: int) -> int | None:
        """The term in which this voter follows ``node`` as its leader; None if it does not."""
        raft = self.raft
        if raft is None or not isinstance(raft.role, Follower) or raft.role.leader != node:
            return None
        return raft.term

    @property
    def is_active_controller(self) -> bool:
        """Whether this is the leader and knows all that is committed."""
        return self._machine is not None

    @property
    def deadline(self) -> float:
        """When ``step(Elapsed(), now)`` is due; ``LONG_AGO`` if it is due at once."""
        due = NOWHERE
        if self.raft is not None:
            due = LONG_AGO if self._can_become_active_controller() else self.raft.deadline
        if self._machine is not None:
            if (self._waiting or self._has_unrecorded_voters()) and self._can_propose_more():
                return LONG_AGO
            due = min(due, self._machine.deadline(self._now))
        elif self._waiting:
            leads = self.leader not in (-1, self.me)
            due = min(due, *(min(each.until, each.again) if leads else each.until for each in self._waiting))
        return due

    def _is_leaderless_and_behind(self, raft: Raft) -> bool:
        """Whether this voter knows of no leader, and has learned of committed entries that its log lacks.

        The voter was removed while it was away, or its log has an addition of this node that was never committed, or it
        is only cut off from the leader. In each case it lacks committed entries and could win no election, so it counts
        as a node without a vote.
        """
        return raft.leader is None and self.applied > raft.log.end_offset

    # Steps -----------------------------------------------------------------------------------------------------------

    def join_quorum(self, stored: Stored, settings: RaftSettings, seed: int, now: float) -> list[Commit]:
        """Start Raft from what the disk holds. Returns what the disk knows to be committed beyond ``applied``."""
        self.closed = None
        self.raft = Raft(self.me, stored, settings, seed, now)
        self._since_snapshot = 0
        self._snapshot_before = stored.snapshot.end
        if stored.snapshot.end <= self.applied:
            return []
        return [self._restore_snapshot(read_records(stored.snapshot.data), stored.snapshot.end)]

    def step(self, event: Event, now: float) -> Acts:
        """Take one event. The shell must carry out the returned acts before the next step."""
        self._now = now
        acts = Acts(Effects())
        match event:
            case Asks():
                self._queue_requests(event.asks, now, acts)
                if self._machine is not None:
                    self._decide_and_propose(now, acts)
            case Elapsed():
                self._on_timer(now, acts)
            case Relayed():
                found = self._relayed.pop(event.ticket, None)
                if found is not None:
                    acts.answers.append(
                        Answer(event.ticket, event.answer or _unknown_outcome_refusal("it went away over the request"))
                    )
            case NotRelayed():
                found = self._relayed.pop(event.ticket, None)
                if found is not None:
                    found[1].again = now + AGAIN_S
                    self._waiting.append(found[1])
            case Learned():
                self._apply_observed_commit(event.committed, acts)
            case Compacted():
                self._compact_log(event.snapshot, now, acts)
            case HostSeen():
                self._record_node_liveness(event.node, event.running, now)
            case _:
                if self.raft is not None:
                    self._step_raft(event, now, acts)
        self._answer_or_relay_pending(now, acts)
        return acts

    def _on_timer(self, now: float, acts: Acts) -> None:
        raft = self.raft
        if raft is not None and self._should_resign(raft, now):
            self._resigned_at = now
            self._step_raft(Resign(), now, acts)
        elif raft is not None and raft.deadline <= now:
            self._step_raft(Elapsed(), now, acts)
        elif self._can_become_active_controller():
            self._become_active_controller(now, acts)
        elif self._machine is not None:
            self._decide_and_propose(now, acts)

    def _should_resign(self, raft: Raft, now: float) -> bool:
        if self._machine is None or now < max(self._resigned_at + RESIGN_AGAIN_S, self._machine.handovers.settled_at):
            return False
        return should_quorum_leader_resign(self.image, self.me, raft.log.voters, self._machine.handovers)

    def _step_raft(self, message: Input, now: float, acts: Acts) -> None:
        """Take the one step of Raft, and apply what it commits."""
        raft = self.raft
        assert raft is not None
        acts.raft = raft.step(message, now)
        if isinstance(raft.role, Follower) and raft.role.leader is not None:
            self._followed, self._resigned_at = (raft.role.leader, raft.role.heard), LONG_AGO
        for what in acts.raft.committed:
            if isinstance(what, Snapshot):
                if what.end > self.applied:
                    acts.publish.append(self._restore_snapshot(read_records(what.data), what.end))
                self._since_snapshot = 0
                self._snapshot_before = what.end
            else:
                self._since_snapshot += len(what.data)
                if what.end > self.applied:
                    acts.publish.append(self._apply_entry(what))

    def _apply_entry(self, entry: Entry) -> Commit:
        assert entry.offset == self.applied, f"{entry.offset} follows {self.applied}"
        records = unpack_records(entry.data)
        self.image.apply_all(records)
        self.applied = entry.end
        return Commit(entry.offset, records, entry.end)

    def _restore_snapshot(self, records: list[MetadataRecord], end: int) -> Commit:
        self.image = self.image.build_from_snapshot(records)
        self.applied = end
        return Commit(0, records, end, snapshot=True)

    def _apply_observed_commit(self, committed: m.Committed, acts: Acts) -> None:
        """Apply what a voter reports as committed. The report may be older than what this node knows already."""
        self._learned_leader = committed.leader
        if committed.next_offset and self.raft is not None:
            self.raft.mark_cluster_founded(self._now)
        if committed.snapshot:
            if committed.next_offset > self.applied:
                acts.publish.append(self._restore_snapshot(committed.records, committed.next_offset))
            return
        assert committed.offset <= self.applied, f"records {self.applied} to {committed.offset} are missing"
        if committed.next_offset > self.applied:
            commit = Commit(self.applied, committed.records[self.applied - committed.offset :], committed.next_offset)
            self.image.apply_all(commit.records)
            self.applied = commit.next_offset
            acts.publish.append(commit)

    def _record_node_liveness(self, node: int, running: bool, now: float) -> None:
        """Note whether a node runs. If not, this controller fences it when it leads, now or within a moment."""
        if running:
            self._gone.pop(node, None)
        else:
            self._gone[node] = now
            if self._machine is not None:
                self._machine.end_session(node)

    # Being asked -----------------------------------------------------------------------------------------------------

    def _queue_requests(self, asks: list[Ask], now: float, acts: Acts) -> None:
        for ask in asks:
            if self.closed is not None and self.leader in (-1, self.me):
                acts.answers.append(Answer(ask.ticket, self.closed))
            elif ask.relayed and self.leader != self.me:
                refusal = m.Refused(code=NotControllerError.code, reason=f"node {self.me} does not lead the quorum")
                acts.answers.append(Answer(ask.ticket, refusal))
            elif len(self._waiting) + len(self._relayed) + len(self._pending) >= ASKED_MAX:
                refusal = m.Refused(
                    code=ThrottlingQuotaExceededError.code, reason=f"{ASKED_MAX} requests wait for the controller"
                )
                acts.answers.append(Answer(ask.ticket, refusal))
            else:
                self._waiting.append(_Waiting(ask, now, now + LEADERLESS_S))

    def _answer_or_relay_pending(self, now: float, acts: Acts) -> None:
        """Send the answers that have become true, and relay or refuse the requests that this node cannot decide."""
        raft = self.raft
        if raft is None or raft.leader is not None:
            self._leaderless_since = NOWHERE
        else:
            self._leaderless_since = min(self._leaderless_since, now)
        if self._machine is not None and (raft is None or not isinstance(raft.role, Leader) or raft.term != self._term):
            self._step_down(_unknown_outcome_refusal("another one leads by now"), acts)
        if raft is not None and self._machine is not None:
            while self._pending and self._pending[0].end <= raft.committed:
                pending = self._pending.popleft()
                acts.answers.append(Answer(pending.ticket, pending.answer))
            self._answer_voter_change(raft, acts)
            if self._reads:
                self._answer_confirmed_reads(raft, self._machine, now, acts)
            # A slow leader may lead on without a lease, and its reads must not pile up.
            while self._reads and now >= self._reads[0].until:
                refusal = m.Refused(code=NotControllerError.code, reason="most voters answer their leader too slowly")
                acts.answers.append(Answer(self._reads.pop(0).ask.ticket, refusal))
            return
        if not self._relayed and not self._waiting:
            return
        leader = self.leader
        if leader != -1:
            for ticket, (to, _) in list(self._relayed.items()):
                if to != leader:
                    del self._relayed[ticket]
                    acts.answers.append(Answer(ticket, _unknown_outcome_refusal("another one leads by now")))
        self._relay_waiting_requests(leader, now, acts)

    def _answer_confirmed_reads(self, raft: Raft, machine: ControllerMachine, now: float, acts: Acts) -> None:
        """Answer the reads after whose arrival a majority has confirmed this leader."""
        confirmed_at = raft.confirm_reads(max(read.came for read in self._reads), now)
        if ready := [read for read in self._reads if read.came <= confirmed_at]:
            quorum = describe_quorum(raft, self.image.brokers, machine.followed, now)
            acts.answers += [Answer(read.ask.ticket, quorum) for read in ready]
            self._reads = [read for read in self._reads if read.came > confirmed_at]

    def _relay_waiting_requests(self, leader: int, now: float, acts: Acts) -> None:
        """Relay the waiting requests to the leader, and refuse those that have waited too long."""
        waiting, self._waiting = self._waiting, deque()
        for each in waiting:
            ask = each.ask
            if now >= each.until or (ask.relayed and leader != self.me):
                refusal = m.Refused(code=NotControllerError.code, reason="nobody leads the metadata quorum")
                acts.answers.append(Answer(ask.ticket, refusal))
            elif leader not in (-1, self.me) and now >= each.again:
                self._relayed[ask.ticket] = (leader, each)
                acts.relays.append(Relay(leader, ask.ticket, ask.question))
            else:
                self._waiting.append(each)

    # Leading ---------------------------------------------------------------------------------------------------------

    def _can_become_active_controller(self) -> bool:
        raft = self.raft
        return (
            self._machine is None
            and raft is not None
            and isinstance(raft.role, Leader)
            and raft.committed >= raft.role.term_end
        )

    def _become_active_controller(self, now: float, acts: Acts) -> None:
        """Begin to decide, on an image of everything that is committed: the log has no other entries yet."""
        raft = self.raft
        assert raft is not None and raft.log.end_offset == raft.committed == self.applied
        machine = self._machine = self._around.machine(self.image.build_from_snapshot(self.image.snapshot_records()))
        self._term = raft.term
        machine.next_offset = raft.log.end_offset
        (old, heard), self._followed = self._followed, (None, LONG_AGO)
        # After a long time without a leader, the trouble was more than one lost host.
        machine.begin_leading(
            now, old if raft.settings.election_min_s <= now - heard < leaderless_timeout_s(raft.settings) else None
        )
        for node, seen in self._gone.items():
            if now - seen < GONE_KEPT_S:
                machine.end_session(node)
        founding = machine.make_initial_records(self._around.cluster_id())
        if founding:
            self._step_raft(Propose([Proposal(len(founding), self._around.pack(founding))]), now, acts)

    def _step_down(self, lost: m.Refused, acts: Acts) -> None:
        """Stop deciding. Requests committed in this very step are answered; the outcome of the others is unknown."""
        raft = self.raft
        for pending in self._pending:
            sure = raft is not None and pending.end <= raft.committed and raft.log.term_at(pending.end) == self._term
            acts.answers.append(Answer(pending.ticket, pending.answer if sure else lost))
        self._pending.clear()
        if self._change is not None:
            if raft is not None:
                self._answer_voter_change(raft, acts)
            if self._change is not None:
                acts.answers.append(Answer(self._change.ticket, lost))
                self._change = None
        self._waiting += self._reads
        self._reads.clear()
        self._machine = None

    def _has_unrecorded_voters(self) -> bool:
        """Whether the metadata log still lacks the present voters. It need not name the first voters: their nodes are
        those of ``cluster.voters``."""
        raft, machine = self.raft, self._machine
        if (
            raft is None
            or machine is None
            or not (0 < raft.log.voters_entry_end_offset <= raft.committed or machine.image.voters)
        ):
            return False
        return raft.committed >= raft.log.voters_entry_end_offset and bool(
            voters.voter_change_records(machine.image, raft.log.voters)
        )

    def _can_propose_more(self) -> bool:
        raft = self.raft
        if raft is None:
            return False
        undecided = (
            len(raft.log.read_entries(raft.committed, raft.log.end_offset))
            if raft.log.end_offset > raft.committed
            else 0
        )
        return undecided + DECIDED_AT_ONCE <= raft.settings.undecided_max

    def _decide_and_propose(self, now: float, acts: Acts) -> None:
        """Decide the waiting requests and what is due by the clock, and propose all of it to Raft at once."""
        raft, machine = self.raft, self._machine
        assert raft is not None and machine is not None
        if not self._can_propose_more():
            return
        machine.next_offset = end = raft.log.end_offset
        if self._has_unrecorded_voters():
            # Before anything else is decided: when a voter is removed, the observers that follow it must know the other
            # voters.
            records = machine.record_voters(raft.log.voters)
            self._step_raft(Propose([Proposal(len(records), self._around.pack(records))]), now, acts)
            return
        proposals: list[Proposal] = []
        while self._waiting and len(proposals) < DECIDED_AT_ONCE - 1:
            waiting = self._waiting[0]
            question = waiting.ask.question
            if isinstance(question, m.ChangeVoters) and proposals:
                break  # its own step, with the log as it is then
            self._waiting.popleft()
            if isinstance(question, m.ChangeVoters):
                self._change_voters(waiting.ask.ticket, question, now, acts)
                return
            if isinstance(question, m.DescribeQuorum):
                self._reads.append(waiting)
                continue
            decision = machine.handle(question, now)
            if decision.records:
                data = self._around.pack(decision.records)
                if len(data) > ENTRY_BYTES_MAX:
                    acts.answers.append(Answer(waiting.ask.ticket, _TOO_LARGE))
                    self._undo_last_decision(proposals)
                    continue
                proposals.append(Proposal(len(decision.records), data))
                end += len(decision.records)
                assert end == machine.next_offset, "the controller's machine and its log disagree"
            self._pending.append(_Pending(end, waiting.ask.ticket, decision.reply))
        if machine.deadline(now) <= now:
            records = machine.tick(now, raft.timeout_slack_s(now))
            if records:
                proposals.append(Proposal(len(records), self._around.pack(records)))
        if proposals:
            self._step_raft(Propose(proposals), now, acts)

    def _undo_last_decision(self, proposals: list[Proposal]) -> None:
        """Undo the machine's last decision, which will not be proposed."""
        raft, machine = self.raft, self._machine
        assert raft is not None and machine is not None
        image = self.image.build_from_snapshot(self.image.snapshot_records())
        for entry in raft.log.read_entries(raft.committed, raft.log.end_offset):
            image.apply_all(unpack_records(entry.data))
        for proposal in proposals:
            image.apply_all(unpack_records(proposal.data))
        machine.reset_to_image(image, raft.log.end_offset + sum(proposal.count for proposal in proposals))

    def _change_voters(self, ticket: int, wish: m.ChangeVoters, now: float, acts: Acts) -> None:
        voter = wish.add if wish.add is not None else wish.remove
        try:
            if voter is None or (wish.add is not None and wish.remove is not None):
                raise PolicyViolationError("name one voter to add or one to remove")
            if wish.add is not None and not self._around.reachable(voter):
                raise PolicyViolationError(f"node {voter} has not registered the address of its cluster port")
            if self._change is not None:
                raise RequestTimedOutError("another change of the metadata quorum is under way: try again")
            self._step_raft(AddVoter(voter) if wish.add is not None else RemoveVoter(voter), now, acts)
        except KafkaError as error:
            acts.answers.append(Answer(ticket, m.Refused(code=error.code, reason=str(error))))
        else:
            self._change = _Change(ticket, voter, wish.add is not None)

    def _answer_voter_change(self, raft: Raft, acts: Acts) -> None:
        """Answer the request for a change of voters, once the change is committed or has failed."""
        change = self._change
        if change is None:
            return
        there = change.voter in raft.log.voters
        answer: m.Message | None = None
        if there == change.adding:
            if raft.committed >= raft.log.voters_entry_end_offset:
                answer = m.Recorded(committed=raft.committed)
        elif isinstance(raft.role, Leader) and raft.role.joining != change.voter:
            answer = m.Refused(
                code=RequestTimedOutError.code, reason=f"node {change.voter} did not get the metadata log in time"
            )
        if answer is not None:
            acts.answers.append(Answer(change.ticket, answer))
            self._change = None

    # Snapshots -------------------------------------------------------------------------------------------------------

    def make_snapshot_if_due(self) -> Snapshot | None:
        """A new snapshot, if one is due. The shell stores it and then sends ``Compacted``.

        If the shell cannot store it, the next one is due only after as many entries again.
        """
        raft = self.raft
        if raft is None or self.applied != raft.committed:
            return None
        due = snapshot_threshold_bytes(
            len(raft.log.snapshot.data), self.image.partition_count, self._around.snapshot_bytes
        )
        if self._since_snapshot < due:
            return None
        self._since_snapshot = 0
        end = self.applied
        term = raft.log.term_at(end)
        if term is None or end <= raft.log.snapshot.end:
            return None
        if not raft.log.voters_at(end):
            # A voter that joined by receiving the log does not know who voted before the first change. A node that
            # received a snapshot without voters could no longer stand for election.
            return None
        return Snapshot(end, term, raft.log.voters_at(end), self._around.pack_image(self.image.snapshot_records()))

    def _compact_log(self, snapshot: Snapshot, now: float, acts: Acts) -> None:
        """Shorten the log to this snapshot, but keep the last stretch for voters that are a little behind."""
        raft = self.raft
        if raft is None or snapshot.end <= raft.log.snapshot.end:
            return
        tail = snapshot.end if not raft.peers else self._snapshot_before
        self._snapshot_before = snapshot.end
        self._step_raft(Compact(snapshot.end, snapshot.data, tail), now, acts)


def snapshot_threshold_bytes(last_size: int, partitions: int, most: int) -> int:
    """After how many bytes of entries a snapshot is due. Entries stay in memory, so a small cluster keeps few.

    A failover rewrites the state of many partitions, so there is room for that about eight times. The rest of a
    snapshot seldom changes and counts once: deleted topics, for example.
    """
    return min(most, max(64 * 1024, last_size, min(8 * last_size, 1_500 * partitions)))


def leaderless_timeout_s(settings: RaftSettings) -> float:
    """After how long without a leader a voter also follows others, like an observer: the time of several elections."""
    return 3 * settings.election_max_s


_TOO_LARGE = m.Refused(
    code=PolicyViolationError.code, reason=f"the change is larger than {ENTRY_BYTES_MAX} bytes: split it into several"
)


def _unknown_outcome_refusal(why: str) -> m.Refused:
    return m.Refused(code=RequestTimedOutError.code, reason=f"the controller cannot tell whether this was done: {why}")
