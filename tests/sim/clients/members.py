"""Members of a consumer group, classic and KIP-848, as a client library would have them: join, own, commit, leave.

They know their group by what they ask its coordinator through ``Surroundings``, and nothing of how that is made.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from typing import Protocol

from logeion.actors import messages as m
from logeion.actors.rules import consumer_protocol
from logeion.client.consumer.assignors import Subscription, encode_subscription
from logeion.client.positions import TopicPartition
from logeion.wire import errors
from tests.sim.world.configs import Pace

NOT_COORDINATOR = errors.NotCoordinatorError.code


class Surroundings(Protocol):
    """One group's world, as its members see it."""

    group: str
    topic: str
    topic_id: str
    partitions: int
    pace: Pace
    cooperative: bool
    random: random.Random
    ids: Iterator[int]

    @property
    def time(self) -> float:
        """Seconds since the world began."""

    def at(self, when: float, what: Callable[[], None]) -> None:
        """Do this then."""

    def after(self, delay: float, what: Callable[[], None]) -> None:
        """Do this after ``delay`` seconds."""

    def note(self, line: str) -> None:
        """A line of the story."""

    def ask(
        self, sender: str, request: m.Message, on_answer: Callable[[m.Message | None], None], timeout: float = 4.0
    ) -> None:
        """Send to whoever coordinates; ``None`` is no answer."""

    def may_commit(self) -> bool:
        """Whether members still commit."""

    def label(self, member: MemberBase) -> str:
        """What to write beside the positions of a commit."""

    def committed(self, member: str, generation: int, positions: dict[int, int]) -> None:
        """A commit of this member was acknowledged."""

    def saw_generation(self, generation: int, members: frozenset[str]) -> None:
        """A leader was told who its generation is."""

    def check_exclusive(self, member: MemberBase, given: set[int]) -> None:
        """A member was given these by the server."""


class MemberBase:
    """What both kinds of member do: process, commit, crash, leave, pause."""

    def __init__(self, world: Surroundings, number: int, instance_id: str | None) -> None:
        self.world = world
        self.name = f"c{number}"
        self.instance_id = instance_id
        self.alive = True
        self.paused_until = 0.0
        self.member_id = ""
        self.epoch = -1
        self.owned: set[int] = set()
        self.positions: dict[int, int] = {}
        self.taken: dict[int, int] = {}
        self.round = 0

    def start(self) -> None:
        """Come into the group."""
        raise NotImplementedError

    def leave(self) -> None:
        """Go, and say so."""
        raise NotImplementedError

    def crash(self) -> None:
        self.world.note(f"{self.name} crashed")
        self.alive = False
        self.owned = set()

    def guarded(self, what: Callable[[], None]) -> Callable[[], None]:
        """``what``, unless the member crashed; later, if it is paused."""

        def run() -> None:
            if not self.alive:
                return
            if self.world.time < self.paused_until:
                self.world.at(self.paused_until, run)
            else:
                what()

        return run

    def asking(self, request: m.Message, on_answer: Callable[[m.Message | None], None], timeout: float = 0.0) -> None:
        self.world.ask(
            self.name,
            request,
            lambda answer: self.guarded(lambda: on_answer(answer))(),
            timeout or self.world.pace.answer_s,
        )

    def take(self, partitions: set[int], then: Callable[[], None]) -> None:
        """Own these partitions from their committed positions."""
        fresh = partitions - self.owned
        self.owned = set(partitions)
        for partition in fresh:
            # An answer to an earlier question about this partition must not count any more.
            self.taken[partition] = next(self.world.ids)
            self.positions.pop(partition, None)
        if not fresh:
            then()
            return

        numbers = {self.taken[partition] for partition in fresh}

        def fetched(answer: m.Message | None) -> None:
            found = getattr(answer, "offsets", None)
            if not found:
                if any(self.taken[p] in numbers for p in self.owned & fresh):
                    self.world.after(0.1, self.guarded(lambda: self.asking(question, fetched)))
                return
            for entry in found:
                if entry.partition in self.owned and self.taken[entry.partition] in numbers:
                    self.positions[entry.partition] = max(entry.offset, 0)
            then()

        question = m.FetchOffsets(group=self.world.group, partitions=[(self.world.topic, p) for p in sorted(fresh)])
        self.asking(question, fetched)

    def commit(self) -> None:
        world = self.world
        wanted = {}
        for partition in self.owned:
            if partition in self.positions:
                self.positions[partition] += world.random.randint(0, 3)
                wanted[partition] = self.positions[partition]
        if not wanted or not world.may_commit():
            return
        epoch, member_id, label = self.epoch, self.member_id, world.label(self)
        request = m.CommitOffsets(
            group=self.world.group,
            generation=epoch,
            member_id=member_id,
            instance_id=self.instance_id,
            offsets=[
                m.OffsetToCommit(topic=world.topic, partition=p, offset=o, metadata=label, topic_id=world.topic_id)
                for p, o in sorted(wanted.items())
            ],
        )

        def done(answer: m.Message | None) -> None:
            if isinstance(answer, m.OffsetsCommitted) and answer.code == 0:
                world.committed(self.instance_id or member_id, epoch, wanted)

        world.ask(self.name, request, done, world.pace.answer_s)


class ClassicMember(MemberBase):
    """Eager: it gives up all that it owns before it joins. Cooperative (KIP-429): it gives up what it is not given
    again, and then joins once more."""

    def start(self) -> None:
        self.join()

    def join(self) -> None:
        if not self.world.cooperative:
            self.owned = set()
        self.round += 1
        this = self.round
        claimed = set(self.owned)
        held = tuple(TopicPartition(self.world.topic, partition) for partition in sorted(self.owned))
        protocol = m.GroupProtocol(
            name="cooperative-sticky" if self.world.cooperative else "range",
            metadata=encode_subscription(Subscription((self.world.topic,), held, self.epoch)),
        )
        request = m.JoinGroup(
            group=self.world.group,
            member_id=self.member_id,
            instance_id=self.instance_id,
            client_id=self.name,
            client_host="h",
            protocol_type="consumer",
            protocols=[protocol],
            session_timeout_ms=self.world.pace.session_ms,
            rebalance_timeout_ms=self.world.pace.rebalance_ms,
            require_member_id=self.instance_id is None,
        )

        def joined(answer: m.Message | None) -> None:
            if this != self.round:
                return
            if not isinstance(answer, m.GroupJoined):
                self.world.after(0.1, self.guarded(self.join))
            elif answer.code == errors.MemberIdRequiredError.code:
                self.member_id = answer.member_id
                self.join()
            elif answer.code == errors.FencedInstanceIdError.code:
                self.crash()
            elif answer.code:
                if answer.code == errors.UnknownMemberIdError.code:
                    self.reset()
                self.world.after(0.1, self.guarded(self.join))
            else:
                if answer.generation > self.epoch + 1:
                    # It has missed a generation: others may have had since what it holds, and gone on from there.
                    self.owned = set()
                self.member_id, self.epoch = answer.member_id, answer.generation
                if answer.members:
                    self.world.saw_generation(answer.generation, frozenset(each.member_id for each in answer.members))
                self.sync(self.shares(answer.members), claimed)

        self.asking(request, joined, timeout=self.world.pace.joined_s)

    def shares(self, members: list[m.JoinedMember]) -> dict[str, bytes]:
        """What a leader gives to each: the partitions in turn, but none that another one still has to give up."""
        names = sorted(member.member_id for member in members)
        held: dict[int, tuple[int, str]] = {}
        for member in members:
            subscription = consumer_protocol.decode_subscription(member.metadata)
            for _, partition in subscription.owned:
                held[partition] = max(held.get(partition, (-1, "")), (subscription.generation, member.member_id))
        given: dict[str, list[tuple[str, int]]] = {name: [] for name in names}
        for partition in range(self.world.partitions if names else 0):
            owner = names[partition % len(names)]
            if held.get(partition, (-1, owner))[1] == owner:
                given[owner].append((self.world.topic, partition))
        return {name: consumer_protocol.encode_assignment(3, partitions) for name, partitions in given.items()}

    def reset(self) -> None:
        self.member_id, self.epoch, self.owned = "", -1, set()

    def sync(self, shares: dict[str, bytes], claimed: set[int]) -> None:
        """``claimed`` is what it said that it holds: the leader waits until it has given up the rest."""
        this = self.round
        request = m.SyncGroup(
            group=self.world.group,
            generation=self.epoch,
            member_id=self.member_id,
            instance_id=self.instance_id,
            assignments=shares,
        )

        def synced(answer: m.Message | None) -> None:
            if this != self.round:
                return
            if isinstance(answer, m.GroupSynced) and answer.code == 0:
                wanted = {
                    partition for _, partition in consumer_protocol.decode_assignment(answer.assignment).partitions
                }
                self.world.check_exclusive(self, wanted - self.owned)
                lost = claimed - wanted
                self.take(wanted, lambda: None)
                if lost:
                    self.join()
                else:
                    self.world.after(self.world.pace.beat_s, self.guarded(lambda: self.beat(this)))
            elif isinstance(answer, m.GroupSynced) and answer.code == errors.UnknownMemberIdError.code:
                self.reset()
                self.join()
            elif isinstance(answer, m.GroupSynced) and answer.code == errors.FencedInstanceIdError.code:
                self.crash()
            elif isinstance(answer, m.GroupSynced):
                self.join()
            else:
                self.world.after(0.1, self.guarded(self.join))

        self.asking(request, synced, timeout=self.world.pace.joined_s)

    def beat(self, this: int) -> None:
        if this != self.round:
            return
        self.commit()
        request = m.HeartbeatGroup(
            group=self.world.group, generation=self.epoch, member_id=self.member_id, instance_id=self.instance_id
        )

        def beaten(answer: m.Message | None) -> None:
            if this != self.round:
                return
            code = answer.code if isinstance(answer, m.GroupAnswered) else NOT_COORDINATOR
            if code in (0, NOT_COORDINATOR):
                self.world.after(self.world.pace.beat_s, self.guarded(lambda: self.beat(this)))
            elif code == errors.FencedInstanceIdError.code:
                self.crash()
            else:
                if code == errors.UnknownMemberIdError.code:
                    self.reset()
                elif code != errors.RebalanceInProgressError.code:
                    self.owned = set()
                self.join()

        self.asking(request, beaten)

    def leave(self) -> None:
        self.crash()
        self.world.ask(
            self.name,
            m.LeaveGroup(
                group=self.world.group,
                members=[m.LeavingMember(member_id=self.member_id, instance_id=self.instance_id)],
            ),
            lambda answer: None,
        )


class ConsumerMember(MemberBase):
    def start(self) -> None:
        self.member_id = f"{self.name}-{next(self.world.ids)}"
        self.epoch = 0
        self.round += 1
        self.beat(self.round)

    def beat(self, this: int) -> None:
        if this != self.round:
            return
        if self.epoch > 0:
            self.commit()
        joining = self.epoch == 0
        request = m.ConsumerHeartbeat(
            group=self.world.group,
            member_id=self.member_id,
            member_epoch=self.epoch,
            client_id=self.name,
            client_host="h",
            instance_id=self.instance_id,
            rebalance_timeout_ms=self.world.pace.rebalance_ms if joining else -1,
            subscribed_topics=[self.world.topic] if joining else None,
            owned=[m.TopicPartitions(topic_id=self.world.topic_id, partitions=sorted(self.owned))]
            if self.owned or not joining
            else [],
        )

        def beaten(answer: m.Message | None) -> None:
            if this != self.round:
                return
            if not isinstance(answer, m.ConsumerHeartbeatAnswered) or answer.code in (
                NOT_COORDINATOR,
                errors.UnreleasedInstanceIdError.code,
            ):
                self.world.after(0.2, self.guarded(lambda: self.beat(this)))
                return
            if answer.code == errors.FencedInstanceIdError.code:
                self.crash()
                return
            if answer.code:
                self.owned, self.epoch = set(), 0
                self.round += 1
                again = self.round
                self.world.after(0.1, self.guarded(lambda: self.beat(again)))
                return
            self.epoch = answer.member_epoch
            if answer.assignment is not None:
                wanted = {p for t in answer.assignment for p in t.partitions}
                self.world.check_exclusive(self, wanted - self.owned)
                self.take(wanted, lambda: None)
            self.world.after(self.world.pace.beat_s, self.guarded(lambda: self.beat(this)))

        self.asking(request, beaten)

    def leave(self) -> None:
        request = m.ConsumerHeartbeat(
            group=self.world.group,
            member_id=self.member_id,
            member_epoch=-1 if self.instance_id is None else -2,
            client_id=self.name,
            client_host="h",
            instance_id=self.instance_id,
        )
        self.crash()
        self.world.ask(self.name, request, lambda answer: None)
