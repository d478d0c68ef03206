"""Scenarios of the metadata quorum's Raft alone, under the judge of ``raft_world``."""

from __future__ import annotations

from logeion.actors.messages.quorum import AppendEntries, AskVote, Compact, Proposal, Propose, Resign, Told
from tests.sim.raft_world import Host, World
from tests.sim.stage import SEED


class RaftStage(World):
    """Three voters that have committed one proposal. Nothing goes wrong by itself."""

    def __init__(self) -> None:
        super().__init__(SEED, voters=3)
        self.faults_until = self.compacts = 0.0
        self.sent: list[tuple[int, Told]] = []
        self.never_stands: Host | None = None
        self.hosts = {number: self.hosts[number] for number in self.voters}
        for host in self.hosts.values():
            host.start()
        self.wait(lambda: self.judge.end and not any(host.disk.blank for host in self.hosts.values()))
        [self.leader] = self.leaders()
        self.followers = [host for host in self.hosts.values() if host is not self.leader]
        self.commit()

    def send(self, sender: int, to: int, message: Told) -> None:
        self.sent.append((to, message))
        if not (isinstance(message, AskVote) and self.hosts[sender] is self.never_stands):
            super().send(sender, to, message)

    def cut_off(self, host: Host) -> None:
        self.cut = {pair for number in self.voters for pair in ((host.number, number), (number, host.number))}

    def commit(self) -> None:
        """Propose something, and wait until all voters have applied it."""
        end = self.leader.raft.log.end_offset + 1
        self.leader.take(Propose([Proposal(1, b"x")]))
        self.wait(lambda: all(host.applied >= end for host in self.hosts.values()))

    def tell(self, host: Host, message: Told | Compact) -> None:
        """Hand the voter this message, and wait until its writes are synced."""
        host.take(message)
        self.wait(lambda: not host.busy)


def test_a_voter_remembers_its_vote_after_a_crash() -> None:
    stage = RaftStage()
    (voter, other), raft = stage.followers, stage.leader.raft
    stage.cut = {(voter.number, number) for number in stage.voters}
    term = raft.term + 1
    for candidate in (stage.leader, other):
        ask = AskVote(
            term=term, voter=candidate.number, transfer=True, end=raft.log.end_offset, last_term=raft.log.last_term
        )
        stage.tell(voter, ask)
        voter.crash()
        voter.start()
    assert stage.judge.votes[term, voter.number] == stage.leader.number


def test_an_entry_of_an_earlier_term_is_committed_only_with_one_of_the_new_term() -> None:
    """The Raft paper's figure 8. Only the old leader has the entry, so only it can be elected."""
    stage = RaftStage()
    stage.cut = {(stage.leader.number, number) for number in stage.voters}
    stage.tell(stage.leader, Propose([Proposal(1, b"alone")]))
    for host in stage.hosts.values():
        host.crash()
    stage.cut = set()
    stage.leader.start()
    stage.followers[0].start()
    stage.wait(lambda: any(entry.data == b"alone" for entry in stage.judge.history))


def test_a_late_copy_of_an_append_takes_nothing_back() -> None:
    stage = RaftStage()
    follower = stage.followers[0]
    appends = [sent for to, sent in stage.sent if to == follower.number and isinstance(sent, AppendEntries)]
    stage.commit()
    stage.tell(follower, [append for append in appends if append.entries][-1])
    assert follower.raft.log.end_offset == stage.judge.end


def test_a_snapshot_keeps_the_entries_behind_it() -> None:
    stage = RaftStage()
    follower = stage.followers[0]
    compact = Compact(follower.applied, follower.digest.to_bytes(8, "big"), follower.applied)
    stage.commit()
    stage.tell(follower, compact)
    assert (follower.raft.log.start_offset, follower.raft.log.end_offset) == (compact.end, stage.judge.end)


def test_a_voter_that_lacks_a_committed_entry_is_not_elected_even_by_one_that_has_lost_its_disk() -> None:
    stage = RaftStage()
    behind, other = stage.followers
    stage.cut_off(behind)
    stage.tell(stage.leader, Propose([Proposal(1, b"missed")]))
    stage.wait(lambda: stage.judge.history[-1].data == b"missed")
    stage.cut_off(stage.leader)
    stage.never_stands, began = other, stage.time
    stage.wait(lambda: stage.time > began + 5)
    stage.replace_disk(other.number, stage.leader)
    stage.wait(lambda: stage.time > began + 12)
    assert other.disk.blank and not stage.leaders()


def test_the_lease_of_a_leader_that_resigns_or_hangs_is_over_before_the_next_one_leads() -> None:
    stage = RaftStage()
    stage.cut = {(follower.number, stage.leader.number) for follower in stage.followers}
    stage.tell(stage.leader, Resign())
    stage.wait(lambda: stage.judge.last_term > stage.leader.raft.term)
    [stage.leader], stage.cut = stage.leaders(), set()
    stage.commit()
    stage.leader.busy = True
    stage.wait(lambda: stage.judge.last_term > stage.leader.raft.term)


def test_a_false_verdict_cuts_a_lease_short_and_no_read_relies_on_it() -> None:
    stage = RaftStage()
    stage.commit()
    stage.declare_killed(stage.leader, [follower.number for follower in stage.followers])
    stage.pause(3.0)
    assert stage.newest_leader() in stage.followers
    assert stage.judge.replaced_within_lease
