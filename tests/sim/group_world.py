"""One consumer group in one thread: its coordinator's machine, its log, its members, and what can go wrong.

A world is a seed. Time is virtual; requests and answers are delayed, lost and overtaken; coordinators die with appends
under way, members crash, pause and leave. The judges are in ``check``: they know nothing of how the machine works.

    python -m tests.sim.group_world --seeds 10000 --start 0       (prints the first seed that fails and its cause)
"""

from __future__ import annotations

import argparse
import heapq
import itertools
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator

import msgspec

from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.coordinator.consumer import ConsumerGroup
from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.records import GroupRecord, Key, OffsetKey, OffsetValue, decode, encode
from logeion.actors.coordinator.step import Now
from logeion.actors.messages import GroupAnswered, Message
from logeion.actors.settings.sections import GroupsSection
from tests.sim.clients.members import NOT_COORDINATOR, ClassicMember, ConsumerMember, MemberBase
from tests.sim.world.configs import Pace
from tests.sim.world.engine import Stuck, Violated
from tests.sim.world.invariants import check_group

TOPIC, TOPIC_ID, PARTITIONS = "t", "0" * 31 + "1", 6
PROTOCOLS = ("classic", "consumer", "both")


class OffsetsLog:
    """The offsets partition: batches in order, and the one writer session that may append."""

    def __init__(self) -> None:
        self.records: list[GroupRecord] = []
        # What a group index holds of them: an update keeps its key's place.
        self.newest: dict[Key, GroupRecord] = {}
        self.session = 0

    def open(self) -> int:
        self.session += 1
        return self.session

    def append(self, session: int, records: list[GroupRecord]) -> bool:
        if session != self.session:
            return False
        for record in [decode(*encode(record)) for record in records]:
            self.records.append(record)
            if record.value is None:
                self.newest.pop(record.key, None)
            else:
                self.newest[record.key] = record
        return True


class Host:
    """The shell of one coordinator: commits in order, answers after the commit, dies at any moment."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.session = world.log.open()
        self.machine = GroupMachine("g", world.settings)
        self.alive = True
        self.commit_at = 0.0
        for record in world.log.newest.values():
            self.machine.replay(record)
        self.machine.topics = {TOPIC: (TOPIC_ID, PARTITIONS)}
        self.machine.on_loaded(world.now())

    def handle(self, token: int, request: Message) -> None:
        fresh = f"member-{next(self.world.ids)}"
        before = self.machine.membership
        self._follow(self.machine.handle(token, request, self.world.now(), fresh), before)  # type: ignore[arg-type]

    def tick(self) -> None:
        if self.alive and self.world.time >= self.machine.deadline:
            before = self.machine.membership
            self._follow(self.machine.on_timer(self.world.now()), before)

    def _follow(self, step: object, before: ClassicGroup | ConsumerGroup | None) -> None:
        after = self.machine.membership
        check_group(after)
        if before is not None and type(after) is not type(before) and len(after.members) > 1:  # type: ignore[union-attr]
            self.world.changes += 1
        records, replies = step.records, step.replies  # type: ignore[attr-defined]
        delay = self.world.random.uniform(0.0, 0.02) if records else 0.0
        self.commit_at = max(self.commit_at, self.world.time + delay)

        def commit(late: bool = False) -> None:
            # A dead coordinator's append may still arrive, long after: refused once another one has opened.
            if records and not self.alive and not late and self.world.random.random() < 0.5:
                self.world.after(self.world.random.uniform(0.0, 3.0), lambda: commit(late=True))
                return
            if records:
                accepted = self.world.log.append(self.session, records)
                if accepted:
                    self.world.note_commit(self, records)
                elif self.alive:
                    self.alive = False
                    return
            if self.alive:
                for token, reply in replies:
                    self.world.answer(token, reply)

        self.world.at(self.commit_at, commit)


class World:
    group, topic, topic_id, partitions = "g", TOPIC, TOPIC_ID, PARTITIONS
    pace = Pace()

    def __init__(self, seed: int, *, protocol: str | None = None) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.time = 0.0
        self.events: list[tuple[float, int, Callable[[], None]]] = []
        self.order = itertools.count()
        self.ids: Iterator[int] = itertools.count(1)
        self.tokens = itertools.count(1)
        self.waiting: dict[int, Callable[[Message], None]] = {}
        self.log = OffsetsLog()
        # What was let pass though a rule forbids it.
        self.excuses: Counter[str] = Counter()
        self.settings = GroupsSection(
            initial_rebalance_delay_ms=self.random.choice([0, 300]),
            consumer_session_timeout_ms=6_000,
            consumer_heartbeat_interval_ms=500,
        )
        self.host: Host | None = Host(self)
        drawn = self.random.choice(PROTOCOLS)
        self.protocol = protocol or drawn
        self.cooperative = self.random.random() < 0.5
        # Of a group that changes its protocol: what members speak that come now.
        self.speaks = self.random.choice(PROTOCOLS[:2])
        self.loss = self.random.choice([0.0, 0.02, 0.1])
        self.faults_until = 40.0
        self.members: list[ClassicMember | ConsumerMember] = []
        self.generations: dict[int, frozenset[str]] = {}
        self.committers: dict[tuple[int, int], str] = {}
        self.acked: dict[int, int] = {}
        self.trace: list[str] = []
        self.arrivals: dict[str, float] = {}
        self.acks = 0
        self.changes = 0
        """How often the group changed its protocol while it had members."""

    # The loop ---------------------------------------------------------------------------------------------------------

    def now(self) -> Now:
        return Now(self.time, 1_700_000_000_000 + int(self.time * 1000))

    def at(self, when: float, what: Callable[[], None]) -> None:
        heapq.heappush(self.events, (max(when, self.time), next(self.order), what))

    def after(self, delay: float, what: Callable[[], None]) -> None:
        self.at(self.time + delay, what)

    def run(self) -> None:
        for _ in range(self.random.randint(1, 4)):
            self.after(self.random.uniform(0, 2), self.add_member)
        self.after(1.0, self.fault)
        self.after(0.05, self.tick)
        self.wait(lambda: self.time >= self.faults_until + 60.0)
        self.check_settled()

    def wait(self, condition: Callable[[], object]) -> None:
        while not condition():
            if self.time > self.faults_until + 60.0:
                raise Stuck("it did not come about")
            self.time, _, what = heapq.heappop(self.events)
            what()

    def tick(self) -> None:
        if self.host is not None:
            self.host.tick()
        self.after(0.05, self.tick)

    def note(self, line: str) -> None:
        self.trace.append(f"{self.time:9.3f} {line}")

    # Network ----------------------------------------------------------------------------------------------------------

    @property
    def calm(self) -> bool:
        return self.time >= self.faults_until

    def ask(
        self, sender: str, request: Message, on_answer: Callable[[Message | None], None], timeout: float = 4.0
    ) -> None:
        """Send to whoever coordinates; ``None`` is a lost question or answer, or no coordinator in time.

        One sender's requests arrive in order, as on its connection.
        """
        token = next(self.tokens)
        done = False

        def once(message: Message | None) -> None:
            nonlocal done
            if not done:
                done = True
                self.waiting.pop(token, None)
                on_answer(message)

        self.waiting[token] = once
        self.after(timeout, lambda: once(None))
        if not self.calm and self.random.random() < self.loss:
            return

        def arrive() -> None:
            if self.host is None:
                once(GroupAnswered(code=NOT_COORDINATOR))
            else:
                self.host.handle(token, request)

        arrival = max(self.time + self.random.uniform(0.001, 0.03), self.arrivals.get(sender, 0.0))
        self.arrivals[sender] = arrival
        self.at(arrival, arrive)

    def answer(self, token: int, reply: Message) -> None:
        if not self.calm and self.random.random() < self.loss:
            return
        waiting = self.waiting.get(token)
        if waiting is not None:
            self.after(self.random.uniform(0.001, 0.03), lambda: waiting(reply))

    # Faults -----------------------------------------------------------------------------------------------------------

    def add_member(self, static: str | None = None) -> None:
        speaks = self.speaks if self.protocol == "both" else self.protocol
        kind = ClassicMember if speaks == "classic" else ConsumerMember
        if static is None and self.random.random() < 0.2:
            static = f"i{self.random.randint(1, 3)}"
        if static is not None and any(m.instance_id == static and m.alive for m in self.members):
            static = None
        member = kind(self, len(self.members), static)
        self.members.append(member)
        member.start()

    def fault(self) -> None:
        if self.calm:
            if self.host is None:
                self.restart()
            for member in self.members:
                member.paused_until = 0.0
            return
        alive = [m for m in self.members if m.alive]
        what = self.random.random()
        if self.protocol == "both" and self.random.random() < 0.5:
            self.roll()
        elif what < 0.25:
            self.kill()
        elif what < 0.45 and len(alive) < 6:
            self.add_member()
        elif what < 0.6 and len(alive) > 1:
            self.random.choice(alive).leave()
        elif what < 0.75 and len(alive) > 1:
            self.random.choice(alive).crash()
        elif alive:
            self.random.choice(alive).paused_until = self.time + self.random.uniform(1, 12)
        self.after(self.random.expovariate(0.4), self.fault)

    def roll(self) -> None:
        """Restart one member with the other protocol; once all have been, the next ones go back."""
        kind = ClassicMember if self.speaks == "classic" else ConsumerMember
        old = [member for member in self.members if member.alive and not isinstance(member, kind)]
        if not old:
            self.speaks = PROTOCOLS[self.speaks == "classic"]
            self.note(f"from now on members that come speak {self.speaks}")
            return
        member = self.random.choice(old)
        if isinstance(member, ClassicMember) and member.instance_id is not None:
            member.crash()  # a static one does not say that it goes
        else:
            member.leave()
        self.add_member(member.instance_id)

    def kill(self) -> None:
        if self.host is not None:
            self.note("coordinator killed")
            self.host.alive = False
            self.host = None
            for waiting in list(self.waiting.values()):
                self.after(0.002, lambda waiting=waiting: waiting(GroupAnswered(code=NOT_COORDINATOR)))  # type: ignore[misc]
            self.after(self.random.uniform(0.01, 1.0), self.restart)

    def restart(self) -> None:
        if self.host is None:
            self.host = Host(self)
            self.note("coordinator started")
            self.check_recovered()

    # Judges -----------------------------------------------------------------------------------------------------------

    def saw_generation(self, generation: int, members: frozenset[str]) -> None:
        known = self.generations.setdefault(generation, members)
        if known != members:
            raise Violated(f"generation {generation} began twice: {sorted(known)} and {sorted(members)}")

    def note_commit(self, host: Host, records: list[GroupRecord]) -> None:
        if host.session != self.log.session:
            for record in records:
                if isinstance(record.key, OffsetKey):
                    raise Violated("a dead coordinator's late append was accepted after another one opened")

    def may_commit(self) -> bool:
        return True

    def label(self, member: MemberBase) -> str:
        return ""

    def committed(self, member: str, generation: int, positions: dict[int, int]) -> None:
        """An acknowledged commit of a member (its instance, if static: that outlives member ids)."""
        self.acks += 1
        for partition, offset in positions.items():
            owner = self.committers.setdefault((generation, partition), member)
            if owner != member and self.protocol == "classic":
                raise Violated(f"{owner} and {member} both committed {partition} in generation {generation}")
            self.acked[partition] = max(self.acked.get(partition, -1), offset)

    def check_recovered(self) -> None:
        """Every acknowledged position is in the log, and positions never went back."""
        highest: dict[int, int] = {}
        for record in self.log.records:
            if isinstance(record.key, OffsetKey) and isinstance(record.value, OffsetValue):
                before = highest.get(record.key.partition, -1)
                if record.value.offset < before:
                    raise Violated(f"the commit of {record.key.partition} went from {before} to {record.value.offset}")
                highest[record.key.partition] = record.value.offset
        for partition, offset in self.acked.items():
            if highest.get(partition, -1) < offset:
                raise Violated(f"the acknowledged commit {offset} of partition {partition} is not in the log")

    def check_exclusive(self, member: MemberBase, given: set[int]) -> None:
        """A partition is given only when no other member of the group still consumes it.

        A member that was expelled while it slept may still believe, be it the old owner or the new one that reads
        its answer late; its commits are refused (``committed``). So may a static member that slept through a classic
        rebalance: that one goes on without it (KIP-345), and its generation is over.
        """
        group = self.host.machine.membership if self.host is not None else None
        if not isinstance(group, ConsumerGroup) or member.member_id not in group.members:
            return
        for other in self.members:
            if other is member or not other.alive or not other.owned & given:
                continue
            known = group.members.get(other.member_id)
            over = isinstance(other, ClassicMember) and known is not None and other.epoch < known.epoch
            if known is not None and not (over and other.instance_id):
                raise Violated(f"{member.name} was given {sorted(given)} while {other.name} owns {sorted(other.owned)}")
            why = "one was expelled" if known is None else "a static member slept through a rebalance"
            self.excuses[f"partition has two owners: {why}"] += 1

    def check_settled(self) -> None:
        """After the calm: everybody alive is a member, and each partition has exactly one owner."""
        self.check_recovered()
        alive = [m for m in self.members if m.alive]
        owned = sorted(p for m in alive for p in m.owned)
        if alive and owned != list(range(PARTITIONS)):
            raise Stuck(f"after {self.time:.0f} s of which the last 60 calm, members own {owned}")


def run_seed(seed: int, *, protocol: str | None = None) -> World:
    """Run one world to its end; raises ``Violated`` with the seed and the command that repeats it."""
    world = World(seed, protocol=protocol)
    try:
        world.run()
    except Violated as violation:
        raise type(violation)(
            f"seed {seed} ({world.protocol}) at {world.time:.3f} s: {violation}\n"
            f"repeat: python -m tests.sim.group_world --seeds 1 --start {seed} --protocol {world.protocol}"
        ) from violation
    return world


class Report(msgspec.Struct):
    seeds: int
    seconds: float
    acks: int
    changes: int
    excuses: dict[str, int]


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0)
    parser.add_argument("--protocol", choices=PROTOCOLS)
    options = parser.parse_args(arguments)
    began = time.monotonic()
    acks = changes = 0
    excuses: Counter[str] = Counter()
    for seed in range(options.start, options.start + options.seeds):
        try:
            world = run_seed(seed, protocol=options.protocol)
        except Violated as violation:
            print(violation)
            return 1
        acks, changes = acks + world.acks, changes + world.changes
        excuses += world.excuses
    seconds = round(time.monotonic() - began, 1)
    report = Report(seeds=options.seeds, seconds=seconds, acks=acks, changes=changes, excuses=dict(excuses))
    print(msgspec.json.encode(report).decode())
    return 0


if __name__ == "__main__":
    sys.exit(main())
