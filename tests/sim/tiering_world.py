"""A tiered topic on a simulated cluster: short worlds of one to four nodes, with a slow, failing and damaging store.
It is full at times, and in some worlds throttled throughout.

Segments are uploaded and leave the disks, while transactions end, replicas are replaced, leaders change and the power
goes. Readers fetch and search in both tiers, also at followers. ``tiering_judge`` says what must hold.

    python -m tests.sim.tiering_world --seeds 1000 --start 0 [--jobs 2] [--trace]
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable, Coroutine
from functools import cached_property, partial
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.gateway.records import follower_rules
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.actors.storage import remote_view, tiers, upkeep
from logeion.actors.tiering import cache, context, machine
from logeion.actors.tiering.actor import TieringShell
from logeion.log.config import COPY_LAG, TIERED
from logeion.tiering import chunks, manifest, names, stores
from tests.sim.clients.clients import Producer, make_batch
from tests.sim.cluster_world import CALM_S, ClusterWorld, main
from tests.sim.tiering_clients import SlowProducer, Visitor
from tests.sim.tiering_faults import TieringFaults
from tests.sim.tiering_judge import TieredJudge, TieredUncleanJudge, TieringJudge
from tests.sim.transaction_world import Faulty, TransactionWorld
from tests.sim.transaction_world import drawn as cluster_of
from tests.sim.world.bucket import Bucket
from tests.sim.world.client_loop import ClientLoop
from tests.sim.world.configs import DATA
from tests.sim.world.engine import Stuck, Violated
from tests.sim.world.replicas import ReplicaProcess
from tests.sim.world.shells import spec_of
from tests.sim.world.world import TOPIC, Settings

if TYPE_CHECKING:
    from logeion.actors.runtime.specs import ActorSpec
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host
    from tests.sim.world.lanes import SimLane
    from tests.sim.world.process import Process

# Nodes, replicas and voters by the remainder of the seed. A larger world takes several times as long.
SHAPES = ((3, 3, 3), (1, 1, 1), (2, 2, 1), (1, 1, 1), (3, 2, 1), (1, 1, 1), (2, 2, 1), (3, 2, 1))
# With this remainder, the replicas are on the nodes without a vote, and are elected uncleanly.
UNCLEAN = 7
FAULTY_S, UNCLEAN_S = 2.0, 4.5
# How long a reader and a deletion may take while the store is full.
FULL_S = 10.0
# The ids of the idempotent producers, above those that coordinators give out.
BUSY, QUIET = 500_000, 700_000


class Plan(NamedTuple):
    """A world's topic, and what people do to it. Without ``local_bytes``, local retention goes by time."""

    transactions: bool = False
    local_bytes: int = 1
    retention_bytes: int = -1
    retention_ms: int = -1
    deletes: bool = False
    switches: bool = False
    drops_topic: bool = False
    # The store is throttled, also after the faults.
    throttled: bool = False
    # After the faults comes a time with a full store.
    fills: bool = False

    @property
    def configs(self) -> dict[str, str]:
        return {
            TIERED: "true",
            COPY_LAG: "500",
            "remote.log.delete.on.disable": "true",
            "retention.bytes": str(self.retention_bytes),
            "retention.ms": str(self.retention_ms),
            "file.delete.delay.ms": "0",
            **(
                {"local.retention.bytes": str(self.local_bytes)}
                if self.local_bytes >= 0
                else {"local.retention.ms": "200"}
            ),
        }


def planned(seed: int) -> Plan:
    chance = random.Random(seed * 7919 + 7)
    plans = [Plan(), Plan(deletes=True)]
    if seed % len(SHAPES) != UNCLEAN:
        plans += [Plan(retention_bytes=3000), Plan(retention_ms=1200), Plan(switches=True), Plan(drops_topic=True)]
        plans += [
            Plan(transactions=True),
            Plan(transactions=True),
            chance.choice(plans[1:5])._replace(transactions=True),
        ]
    plan = chance.choice(plans)._replace(local_bytes=chance.choice((-1, 1, 1, 1500)))
    return plan._replace(throttled=chance.random() < 0.2, fills=chance.random() < 0.3)


def drawn(seed: int) -> Settings:
    chance, cluster = random.Random(seed * 7919 + 8), cluster_of(seed, SHAPES)
    cluster = replace(cluster, tiering=True, partitions=1, segment_bytes=1024, lag_time_max_s=0.5)
    cluster.fetch_bytes, cluster.rest_s = chance.choice((16_384, 256)), chance.choice((0.0, 0.0, 0.1))
    if seed % len(SHAPES) == UNCLEAN:
        assigned, flush = chance.choice(([2, 3], [2, 3], [2, 3, 4])), chance.choice(("ack", "ack", "os"))
        return replace(
            cluster, unclean="on", nodes=assigned[-1], replicas=len(assigned), assigned=assigned, flush=flush
        )
    if cluster.nodes > 1:
        # A leader on the only voter's host could not be replaced.
        cluster.assigned = [2, *chance.sample((1, 3)[: cluster.nodes - 1], cluster.replicas - 1)]
        cluster.voters = chance.choice((1, 1, cluster.voters))
    if cluster.replicas == 2:
        cluster.min_isr = chance.choice((1, 2))
    # The judge of retention by size counts the batches of all logs.
    if cluster.nodes == 1 and planned(seed).retention_bytes < 0 and chance.random() < 0.1:
        cluster.partitions = 2
    return cluster


class TieringProcess(Faulty):
    shell_class, loop_class = TieringShell, ClientLoop

    def says(self, lane: SimLane, request: int, message: Any) -> None:
        if isinstance(message, m.RemoteStateFound):
            follower, chance = lane.port.other, self.engine.random
            self.world.count("start at the remote end")
            self.world.note(f"{follower.name} gets the state at {message.remote_end}")
            if self.world.is_faulty and follower.files is not None and chance.random() < 0.3:
                follower.files.kill_in = chance.randint(0, 30)
        super().says(lane, request, message)


class _Follower(Faulty, ReplicaProcess):
    pass


class TieringWorld(TransactionWorld):
    """One seed's life: boot, records and readers under faults, calm, a last reader."""

    kind = "tiering"
    faults: TieringFaults | None
    constants = (
        *ClusterWorld.constants,
        (chunks, "CHUNK_BYTES", 700),
        (manifest, "PAGE_SPANS", 2),
        (stores, "PAGE_MAX", 20),
        (machine, "RETRY_S", 0.04),
        (machine, "RETRY_MAX_S", 0.3),
        (machine, "GRACE_S", 0.5),
        (machine, "SWEEP_S", 1.5),
        (machine, "SETTLE_S", 1.3),
        (cache, "UNUSED_S", 0.2),
        (cache, "TRIM_S", 0.2),
        (remote_view, "AGAIN_S", 0.05),
        (tiers, "REDIAL_S", 0.2),
        (upkeep, "TIERS_CHECK_S", 0.2),
        (upkeep, "FAILED_S", 0.5),
        (context, "DAMAGE_MAX_S", 0.5),
        (follower_rules, "STAY_S", 0.3),
    )

    def __init__(self, seed: int, settings: Settings | None = None) -> None:
        super().__init__(seed, settings or drawn(seed))
        self.judge = (TieredUncleanJudge if self.settings.unclean else TieredJudge)(self)
        self.tiers = TieringJudge(self)
        self.bucket = Bucket(self.engine, self.tiers)

    @cached_property
    def plan(self) -> Plan:
        return planned(self.seed)

    @property
    def now_ms(self) -> int:
        return self.hosts[1].now_ms()

    def tiered(self) -> list[Truth]:
        return [truth for truth in self.partitions(TOPIC) if self.judge.image.tier_id(truth.key[0])]

    def first_segment(self, node: int, truth: Truth) -> int:
        """The offset at which this host's files of the partition begin."""
        held = self.hosts[node].disk.names.get(f"{DATA}/{truth.directory}", ())
        return min((int(name[:-4]) for name in held if name.endswith(".log")), default=0)

    def make_fixed(self, host: Host, fixed: str) -> Process:
        if fixed.startswith("tiering/"):
            return TieringProcess(self, host, spec_of(host, "tiering", fixed, host.incarnations[fixed]), host.number)
        return super().make_fixed(host, fixed)

    def make_actor(self, host: Host, spec: ActorSpec, pid: int) -> Process:
        return _Follower(self, host, spec, pid) if spec.kind == "replica" else super().make_actor(host, spec, pid)

    def create_topic(self, name: str) -> None:
        if self.plan.transactions:
            topic = m.TopicToCreate(name=TRANSACTIONS_TOPIC, partitions=1, replication_factor=self.settings.replicas)
            self._create(topic, internal=True)
        ClusterWorld.create_topic(self, name)

    def _create(self, topic: m.TopicToCreate, *, internal: bool = False) -> None:
        super()._create(topic if internal else replace(topic, configs=self.plan.configs), internal=internal)

    def all_led(self) -> bool:
        return len(self.judge.truths) == self.settings.partitions + self.plan.transactions and ClusterWorld.all_led(
            self
        )

    def batch(self, producer_id: int, sequence: int, count: int) -> bytes:
        """A few of them fill a segment. Their timestamps are out of order."""
        chance, self.values = self.engine.random, self.values + 1
        value = (b"%d" % self.values).ljust(chance.randint(50, 400) // count)
        return make_batch(producer_id, sequence, [value] * count, self.now_ms + chance.choice((0, 0, 0, -900, 300)))

    def committed(self, truth: Truth, host: int) -> None:
        if self.plan.transactions:
            super().committed(truth, host)

    def visit(self, truth: Truth, life: Callable[[Visitor], Coroutine[Any, Any, Any]], rack: int = 0) -> Visitor:
        """Start a client."""
        visitor = Visitor(self, truth.key, rack)
        visitor.begin(life(visitor))
        return visitor

    def boot(self) -> None:
        """Each partition begins with the only batch of a quiet producer, and with objects that are not its own."""
        super().boot()
        self.note(str(self.plan))
        self._quiet, image = self.batch(QUIET, 0, 1), self.judge.image
        for truth in self.partitions(TOPIC):
            self.visit(truth, lambda visitor: visitor.produce(self._quiet))
            where = TOPIC, truth.key[0], image.tier_id(truth.key[0]), truth.key[1]
            ours, theirs = (names.partition_prefix(cluster, *where) for cluster in (image.cluster_id, "other"))
            for key in (
                f"{ours}0-notes",
                ours + names.Stem(0, 1, 9, 0, 0).chunk_name(0),
                theirs + names.Stem(0, 1, 0, 0, 0).chunk_name(0),
            ):
                self.tiers.foreign.add(key)
                self.bucket.put(key, b"foreign")

    def _live(self) -> None:
        self.boot()
        chance, until = self.engine.random, self.engine.time + (UNCLEAN_S if self.settings.unclean else FAULTY_S)
        self.faults = faults = TieringFaults(self, until)
        faults.begin()
        if self.plan.throttled:
            self.count("throttled store")
            self.bucket.throttle = chance.choice((600, 3000)), chance.choice((0.05, 0.15))
        for truth in self.partitions(TOPIC):
            self.clients.append(
                Producer(self, BUSY + truth.key[1], truth.key, 0.3 if self.plan.transactions else 0.15, until)
            )
            self.visit(truth, Visitor.browse)
            if truth.newest is not None and self.settings.replicas > 1:
                self.visit(truth, Visitor.browse, rack=truth.newest.replicas[-1])
        for name in "ab" * self.plan.transactions:
            SlowProducer(self, name, 3)
        if self.plan.drops_topic:
            self.run(chance.uniform(until - 1.5, until))
            self.drop_topic()
        self.run(until)
        self.run(max(faults.busy_until, faults.stops_until))
        faults.heal()
        if self.plan.fills:
            self.use_full_store()
        self.last_judgement()

    def drop_topic(self) -> None:
        assert self.faults is not None
        self.note("the topic is to be deleted")
        for client in self.clients:
            client.kill()
        while truths := self.partitions(TOPIC):
            self.faults.ask_controller(m.DeleteTopics(topic_ids=[truths[0].key[0]]))
            self.run(self.engine.time + 0.2)

    def use_full_store(self) -> None:
        """The store takes no write, and new leaders or processes begin. All is readable, and a deletion makes room."""
        assert self.faults is not None
        self._settle()
        self.note("the store is full")
        self.bucket.full_until, chance = inf, self.engine.random
        for truth in self.tiered():
            assert truth.newest is not None
            self.faults.prefer(truth, chance.choice(truth.newest.replicas))
            self.hosts[truth.newest.leader].processes[f"tiering/{truth.newest.leader}"].kill()
            self.run(self.engine.time + 0.3)
            self._while_full(
                "a reader does not get its records", partial(_is_done, self.visit(truth, Visitor.read_all))
            )
            self.count("read from a full store")
            if chance.random() < 0.5 and self.tiers.chunks_below(truth, offset := chance.randint(0, truth.end)):
                self._delete_before(truth, offset)
                self._while_full("a deletion makes no room", partial(self.tiers.has_freed, truth, offset))
                self.count("room made in a full store")
        self.bucket.full_until = 0.0

    def _while_full(self, failure: str, done: Callable[[], bool]) -> None:
        limit = self.engine.time + FULL_S
        while not done():
            if self.engine.time > limit:
                raise Violated(f"S8: after {FULL_S} s with a full store, {failure}")
            self.run(self.engine.time + 0.05)

    def _delete_before(self, truth: Truth, offset: int) -> None:
        limit = self.engine.time + CALM_S
        while (leader := self.leader_of(truth)) is None or leader.log is None or leader.log.start_offset < offset:
            if self.engine.time > limit:
                raise Stuck(f"S7: after {CALM_S} s without faults, the records before {offset} are not deleted")
            self.visit(truth, lambda visitor: visitor.delete_before(offset))
            self.run(self.engine.time + 0.2)

    def last_judgement(self) -> None:
        """All is healed: the uploads catch up, a reader gets all records, and the quiet producer is still known."""
        self._settle()
        for truth in self.partitions(TOPIC):
            self.visit(truth, Visitor.read_all, rack=self.engine.random.randint(0, self.settings.nodes))
            if truth.key not in self.tiers.starts and self.plan.retention_ms < 0:
                self.visit(truth, lambda visitor: visitor.produce(self._quiet))
        self._settle()
        self.check_equal()

    def _settle(self) -> None:
        limit = self.engine.time + CALM_S
        self.run(self.bucket.busy_until)
        while waiting := self.tiers.unfinished() or ("" if self.settled() else "replicas or clients are not settled"):
            if self.engine.time > limit:
                raise Stuck(f"S7: after {CALM_S} s without faults, {waiting}")
            self.run(self.engine.time + 0.05)
        for truth in self.tiered():
            if offset := self.tiers.missed_deletion(truth):
                # As the manual says: the leader was away while a full store was emptied.
                self.count("deletion repeated")
                self._delete_before(truth, offset)
                self._settle()


def _is_done(visitor: Visitor) -> bool:
    return visitor.done


if __name__ == "__main__":
    sys.exit(main(worlds=TieringWorld))
