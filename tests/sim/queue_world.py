"""Queues on a simulated cluster: short worlds of one to three nodes, with faults at the steps of queues.

Workers accept, release, postpone, reject, renew and die, while compaction, retention or deletions remove records,
transactions commit and abort, and leaders move. ``queue_judge`` says what must hold; other worlds' judges look on.

    python -m tests.sim.queue_world --seeds 1000 --start 0 [--jobs 2] [--trace]
"""

from __future__ import annotations

import random
import sys
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple
from unittest import mock

import msgspec

from logeion.actors import messages as m
from logeion.actors.queues import machine, store
from logeion.actors.queues.actor import QueueShell
from logeion.actors.rules.queue_settings import KEYS, QueueSettings
from logeion.actors.rules.queues_topic import QUEUES_CONFIGS, QUEUES_TOPIC
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.actors.runtime.resident import KILLED
from logeion.actors.storage import compaction, upkeep
from logeion.wire.apis import ACK_ACCEPT
from logeion.wire.letter_topics import TAKES_LETTERS
from logeion.wire.records import Record
from tests.sim.cluster_world import CALM_S, ClusterWorld, main
from tests.sim.faults.queues import QueueFaults
from tests.sim.queue_clients import Feeder, TransactionalFeeder, Worker
from tests.sim.queue_judge import LETTERS, HandOut, QueueJudge
from tests.sim.transaction_world import Faulty, FaultyLeader, TransactionWorld
from tests.sim.transaction_world import drawn as cluster_of
from tests.sim.world.cleaned_judge import CleanedJudge
from tests.sim.world.world import TOPIC, Settings

if TYPE_CHECKING:
    from logeion.actors.runtime.specs import ActorSpec
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host
    from tests.sim.world.lanes import SimLane
    from tests.sim.world.process import Process

# Nodes, replicas and voters by the remainder of the seed. A larger world takes several times as long.
SHAPES = ((3, 3, 3), (2, 1, 1), *((1, 1, 1), (2, 2, 1), (1, 1, 1), (1, 1, 1)) * 3, *((1, 1, 1),) * 4)
FAULTY_S = 2.5
SMALL_SEGMENTS = {"segment.bytes": "1024"}
CLEANING = {
    "compaction": {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"},
    "retention": {**SMALL_SEGMENTS, "retention.bytes": "1024"},
}


class Plan(NamedTuple):
    """The groups of a world, which all have the same settings, and what happens to their topic."""

    settings: QueueSettings
    groups: tuple[str, ...] = ("a",)
    # "compaction", "retention", "deletion" or nothing.
    cleaning: str = ""
    transactions: bool = False
    # The fields of ``settings`` that the groups do not set. With ``dead_letter_topic``, the broker creates the topic.
    unset: frozenset[str] = frozenset()
    # A partition's limit of unfinished records, and whether all jobs fail while there are faults.
    open_max: int = machine.OPEN_RECORDS_MAX
    outage: bool = False


def planned(seed: int) -> Plan:
    """What this seed's queues are like."""
    chance = random.Random(seed * 7919 + 3)
    transactions = chance.random() < 0.2
    settings = QueueSettings(
        offset_reset="latest" if chance.random() < 0.1 else "earliest",
        isolation_level="read_committed" if transactions and chance.random() < 0.8 else "read_uncommitted",
        lock_ms=chance.choice((200, 400)),
        delivery_limit=chance.choice((2, 3, 5)),
        locks_max=chance.choice((4, 100)),
        dead_letter_topic=LETTERS if chance.random() < 0.7 else "",
        copies_records=chance.random() < 0.8,
        retry_delay_ms=chance.choice((0, 0, 60)),
        overtake=chance.random() < 0.3,
    )
    groups = ("a", "b") if not transactions and chance.random() < 0.1 else ("a",)
    plan = Plan(settings, groups, chance.choice(("", "", "compaction", "retention", "deletion")), transactions)
    if chance.random() < 0.5:
        return plan
    # The default attempts take hours. So a world has either their number or their delays.
    own = chance.choice(({"delivery_limit": chance.choice((3, 4))}, {"retry_delay_ms": 5, "retry_delay_max_ms": 20}))
    own |= {"lock_ms": settings.lock_ms, "locks_max": settings.locks_max}
    return plan._replace(
        settings=QueueSettings(dead_letter_topic="dlq.GROUP", copies_records=True, **own),
        unset=frozenset(KEYS.keys() - own.keys()),
        open_max=chance.choice((3, 5, plan.open_max)),
        outage=chance.random() < 0.2,
    )


def drawn(seed: int) -> Settings:
    """What this seed's cluster is like."""
    chance = random.Random(seed * 7919 + 4)
    partitions = 2 if planned(seed).transactions or chance.random() < 0.1 else 1
    cluster = cluster_of(seed, SHAPES)
    return msgspec.structs.replace(cluster, partitions=partitions, gateways=chance.choice((1, 1, 1, 2)))


def _attempts(member: str, ranges: list[tuple[int, int, int]]) -> list[tuple[str, int, int]]:
    return [(member, offset, count) for first, last, count in ranges for offset in range(first, last + 1)]


class QueueProcess(Faulty):
    """The judge sees which records it sends to gateways."""

    shell_class = QueueShell
    world: QueueWorld
    was_killed = False

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._asked: dict[tuple[SimLane, int], tuple[str, float]] = {}
        self._acknowledging: dict[tuple[SimLane, int], m.Acknowledge] = {}
        # By member, offset and delivery count: the hand-outs that the member has not acknowledged or released.
        self._returnable: dict[tuple[str, int, int], HandOut] = {}

    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        if isinstance(message, m.Acknowledge):
            self._acknowledging[lane, request] = message
            if any(ACK_ACCEPT in types for _, _, types in message.ranges):
                self.world.queues.succeeding(self)
        if isinstance(message, m.Acquire):
            self._asked[lane, request] = message.member, self.engine.time
        elif isinstance(message, m.ReturnUnsent):
            self.world.count("returned unsent")
            for key in _attempts(message.member, message.ranges):
                if hand_out := self._returnable.pop(key, None):
                    self.world.queues.returned(hand_out, key[1])
        elif isinstance(message, m.Acknowledge | m.ReleaseLocks):
            ranges = message.ranges if isinstance(message, m.Acknowledge) else [(0, inf, b"")]
            for member, offset, count in list(self._returnable):
                if member == message.member and any(first <= offset <= last for first, last, _ in ranges):
                    del self._returnable[member, offset, count]
        super().hears(lane, request, message, payload)

    def says(self, lane: SimLane, request: int, message: Any) -> None:
        if isinstance(message, m.Acquired):
            member, asked_at = self._asked.pop((lane, request))
            # An empty answer with ``more`` tells the gateway only to ask again.
            if message.ranges or not message.more:
                hand_out = HandOut(self, lane.port, asked_at, self.engine.time)
                self._returnable |= dict.fromkeys(_attempts(member, message.ranges), hand_out)
                self.world.queues.handed_out(hand_out, member, message.ranges)
        elif isinstance(message, m.ProgressStored):
            acknowledged = self._acknowledging.pop((lane, request))
            self.world.queues.applied(self, acknowledged.member, acknowledged.ranges)
        super().says(lane, request, message)

    def die(self, status: int, *, power: bool = False) -> None:
        self.was_killed = status in (KILLED, -9)
        self.world.note(f"{self.name} of epoch {self.spec.epoch} ends with status {status}")
        super().die(status, power=power)


class _Store(Faulty):
    shell_class = store.StoreShell


class _StateLeader(FaultyLeader):
    world: QueueWorld

    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        if isinstance(message, m.TrimLog):
            self.world.queues.trimming(message.offset)
        super().hears(lane, request, message, payload)


class QueueWorld(TransactionWorld):
    """One seed's life: boot, jobs under faults, and a calm in which all jobs must end."""

    kind = "queue"
    faults: QueueFaults
    judge: CleanedJudge
    constants = (
        *ClusterWorld.constants,
        (store, "CHECKPOINT_BYTES", 500),
        (compaction, "CHECK_S", 0.25),
        (upkeep, "RETENTION_CHECK_S", 0.4),
    )

    def __init__(self, seed: int, settings: Settings | None = None) -> None:
        super().__init__(seed, settings or drawn(seed))
        self.judge = CleanedJudge(self)
        self.judge.topic = TOPIC if self.plan.cleaning in CLEANING else ""
        self.queues = QueueJudge(self)

    @cached_property
    def plan(self) -> Plan:
        return planned(self.seed)

    @cached_property
    def _topics(self) -> list[m.TopicToCreate]:
        wanted: dict[str, Any] = {QUEUES_TOPIC: QUEUES_CONFIGS | SMALL_SEGMENTS}
        wanted[TOPIC] = CLEANING.get(self.plan.cleaning, {})
        if self.plan.settings.dead_letter_topic == LETTERS:
            wanted[LETTERS] = {TAKES_LETTERS: "true"}
        if self.plan.transactions:
            wanted[TRANSACTIONS_TOPIC] = {}
        partitions, replicas = {TOPIC: self.settings.partitions}, self.settings.replicas
        return [
            m.TopicToCreate(name=name, partitions=partitions.get(name, 1), replication_factor=replicas, configs=configs)
            for name, configs in wanted.items()
        ]

    def make_actor(self, host: Host, spec: ActorSpec, pid: int) -> Process:
        if spec.kind == "partition" and spec.topic == QUEUES_TOPIC:
            return _StateLeader(self, host, spec, pid)
        if spec.kind in ("queue", "queuestore"):
            return (QueueProcess if spec.kind == "queue" else _Store)(self, host, spec, pid)
        return super().make_actor(host, spec, pid)

    def create_topic(self, name: str) -> None:
        """The groups' settings come first, so that every gateway that knows the topic has them."""
        values = [(key, getattr(self.plan.settings, name)) for name, key in KEYS.items() if name not in self.plan.unset]
        changes = [m.ConfigChange(key=key, operation="set", value=str(value).lower()) for key, value in values]
        for group in self.plan.groups:
            self.administer(m.AlterConfigs(resource="group", name=group, changes=changes))
        image = self.judge.image
        self.run_until(
            lambda: all(image.config_overrides("group", group) for group in self.plan.groups), 20.0, "no settings"
        )
        for topic in self._topics:
            self._create(topic, internal=topic.name.startswith("__"))

    def all_led(self) -> bool:
        return len(self.judge.truths) >= sum(topic.partitions for topic in self._topics) and ClusterWorld.all_led(self)

    def committed(self, truth: Truth, host: int) -> None:
        super().committed(truth, host)
        self.queues.committed(truth)

    def hire(self, queue: QueueProcess) -> Worker:
        worker = Worker(self, queue.spec.group, self.partitions(TOPIC)[queue.spec.partition])
        worker.begin(worker.work(self.settings.session_s))
        return worker

    def new_record(self, offset: int) -> Record:
        """A job that nobody else sends. Few keys make work for compaction."""
        self.values += 1
        chance, value = self.engine.random, b"job %d " % self.values
        key = b"%d" % chance.choice((0, 0, 1, 2, self.values))
        return Record(offset, 1_700_000_000_000, key, value * chance.choice((1, 25, 25)), [("own", value)])

    @property
    def is_producing(self) -> bool:
        return any(not isinstance(caller, Worker) and not caller.done for caller in self.callers)

    def settled(self) -> bool:
        return not self.is_producing and self.transactions.idle and ClusterWorld.settled(self)

    def _live(self) -> None:
        with mock.patch.object(machine, "OPEN_RECORDS_MAX", self.plan.open_max):
            self._work_under_faults()

    def _work_under_faults(self) -> None:
        self.boot()
        chance, partitions = self.engine.random, self.partitions(TOPIC)
        self.faults = faults = QueueFaults(self, self.engine.time + FAULTY_S, self.hire)
        faults.begin()
        if self.plan.transactions:
            TransactionalFeeder(self, "a", 2)
        for truth in partitions:
            feeder = Feeder(self, f"feeder {truth.directory}")
            feeder.begin(feeder.feed(truth, (8 if self.plan.cleaning in CLEANING else 5) // len(partitions)))
        # Compaction and retention need a backlog.
        late_s = chance.choice((0.0, 0.6)) if self.plan.cleaning else 0.0
        for group in self.plan.groups:
            for number in range(chance.choice((2, 2, 3))):
                worker = Worker(self, group, partitions[number % len(partitions)])
                worker.begin(worker.work(late_s + chance.uniform(0.0, 0.1)))
        self.run_until(lambda: not self.is_faulty or (not self.is_producing and self.queues.is_finished), 2 * FAULTY_S)
        faults.until = self.engine.time
        self.run(max(self.engine.time + 0.01, faults.busy_until))
        faults.heal()
        self.last_judgement()

    def last_judgement(self) -> None:
        """All is healed, and workers are at work: every record must end."""
        what = "Q1: without faults, and not all records are finished"
        self.run_until(lambda: self.queues.is_finished and self.settled(), CALM_S, what)
        self.check_equal([truth for truth in self.judge.truths.values() if not self.judge.is_cleaned(truth)])


if __name__ == "__main__":
    sys.exit(main(worlds=QueueWorld))
