"""A mirror on a simulated cluster: short worlds of one to three nodes, from ``create`` to the first writes after it.

The mirror process and its client are the product's own. The source is a model, which compacts, trims and changes its
leaders, and may spring one trap. ``mirror_judge`` says what must hold; the judge of the replicas looks on.

    python -m tests.sim.mirror_world --seeds 1000 --start 0 [--jobs 2] [--trace]
"""

from __future__ import annotations

import asyncio
import random
import sys
from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from logeion.actors.metadata.image import MetadataRecord
from logeion.actors.mirror import copier, local, promotion, service, sync
from logeion.actors.mirror.actor import MirrorShell
from logeion.actors.node.admin.connections import UserCluster
from logeion.actors.storage import compaction
from logeion.client.net.addresses import Address
from logeion.client.net.connection import Connection
from logeion.wire import mirrors
from logeion.wire.errors import LogeionError
from tests.sim.cluster_world import CALM_S, ClusterWorld, main
from tests.sim.mirror_clients import Application, Operator
from tests.sim.mirror_faults import MirrorFaults, SourceLoad
from tests.sim.mirror_judge import QUIET_S, MirrorJudge
from tests.sim.mirror_source import SourceCluster
from tests.sim.transaction_world import Faulty, TransactionWorld
from tests.sim.transaction_world import drawn as cluster_of
from tests.sim.world.cleaned_judge import CleanedJudge
from tests.sim.world.client_loop import CLIENT_CONSTANTS, ClientLoop
from tests.sim.world.engine import Violated
from tests.sim.world.shells import spec_of
from tests.sim.world.world import TOPIC, Settings

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host
    from tests.sim.world.process import Process

# Nodes, replicas and voters by the remainder of the seed. A larger world takes several times as long.
SHAPES = ((3, 3, 3), (1, 1, 1), (2, 2, 1), (1, 1, 1), (1, 1, 1), (2, 2, 1), (1, 1, 1), (1, 1, 1))
LOAD_S, FAULTY_S = 1.6, 2.2


class Plan(NamedTuple):
    """What a world's source is like, and what its operator does."""

    # "truncation", "recreation", "deletion" of unread records, "expiry" of unread tombstones and markers, or nothing.
    # "retention" deletes unread records again and again during a slow first copy.
    trap: str = ""
    compacted: bool = False
    group: bool = False
    fetches_by_id: bool = True
    # The topic exists here before the mirror, and is empty.
    adopts: bool = False
    bytes_per_s: int = 0
    # The promotion comes in the "calm", or among the faults: "hasty" without force, or "forced".
    ending: str = "calm"
    # The source's idempotent producer goes on here after the promotion.
    survivor: bool = False
    follow_start: bool = False

    @property
    def delete_retention_ms(self) -> int:
        return 200 if self.trap == "expiry" else 3_600_000


def planned(seed: int) -> Plan:
    chance = random.Random(seed * 7919 + 5)
    trap = chance.choice(("", "", "", "", "truncation", "truncation", "recreation", "deletion", "expiry", "retention"))
    return Plan(
        trap=trap,
        # Compaction can hide a truncation, which is a documented limit.
        compacted=trap == "expiry" or (trap != "truncation" and chance.random() < 0.4),
        group=chance.random() < 0.3,
        fetches_by_id=chance.random() < 0.5,
        adopts=chance.random() < 0.15,
        bytes_per_s=chance.choice((2000, 4000) if trap == "retention" else (0, 0, 0, 4000)),
        ending=chance.choice(("calm", "calm", "hasty", "forced")),
        survivor=chance.random() < 0.5,
        follow_start=chance.random() < 0.2,
    )


def drawn(seed: int) -> Settings:
    partitions = random.Random(seed * 7919 + 6).choice((1, 1, 2))
    return msgspec.structs.replace(cluster_of(seed, SHAPES), partitions=partitions)


class _Target(UserCluster):
    async def _connect_after_backoff(self, address: Address, learned_from: str) -> Connection:
        """Simulated Gateways have no socket for consoles, and ask for no password."""
        there = Address(f"host-{address.port}", 9092)
        return await Connection.open(
            there, client_id=self.client_id, timeout_s=self.connect_timeout_s, learned_from=learned_from
        )


class _LocalMirror(local.LocalMirror):
    async def _run_with_restarts(self, what: str, job: Callable[[], Awaitable[None]]) -> None:
        """The product survives a bug in a job. The seed must fail all the same."""

        async def watched() -> None:
            try:
                await job()
            except Exception as error:
                process = asyncio.get_running_loop().process  # type: ignore[attr-defined]
                if not isinstance(error, LogeionError):
                    process.soon(process.failed, error)
                raise

        await super()._run_with_restarts(what, watched)


class MirrorProcess(Faulty):
    shell_class, loop_class = MirrorShell, ClientLoop

    def began(self) -> None:
        self.shell.serves = True


class _Judge(CleanedJudge):
    """Tells the mirror's judge of stops, appends and trims."""

    world: MirrorWorld

    def _apply(self, record: MetadataRecord) -> None:
        known = set(self.image.mirror_stops)
        super()._apply(record)
        for key, stop in self.image.mirror_stops.items():
            if key not in known:
                self.world.mirror.stopped(stop)

    def logged(self, host: int, truth: Truth, *, leader: str, epoch: int, alive: bool = True) -> None:
        super().logged(host, truth, leader=leader, epoch=epoch, alive=alive)
        if leader and (batches := self.replica(host, truth).here.batches):
            self.world.mirror.on_appended(truth, batches[-1])

    def trimming(self, host: int, truth: Truth, offset: int, high_watermark: int) -> None:
        super().trimming(host, truth, offset, high_watermark)
        self.world.mirror.trimming(truth, offset)


class MirrorWorld(TransactionWorld):
    """One seed's life: boot, a copy under faults, its promotion, a new producer, a last reader."""

    kind = "mirror"
    judge: _Judge
    constants = (
        *ClusterWorld.constants,
        *CLIENT_CONSTANTS,
        (local, "UserCluster", _Target),
        (service, "LocalMirror", _LocalMirror),
        (local, "REQUEST_S", 3.0),
        (copier, "APPEND_S", 1.0),
        (copier, "METADATA_S", 2.0),
        (sync, "ROUND_S", 0.5),
        (sync, "ROUND_MAX_S", 1.0),
        (promotion, "QUIET_S", QUIET_S),
        (compaction, "CHECK_S", 0.4),
    )

    def __init__(self, seed: int, settings: Settings | None = None) -> None:
        super().__init__(seed, settings or drawn(seed))
        self.judge = _Judge(self)
        self.judge.topic = TOPIC if self.plan.compacted else ""
        self.source = SourceCluster(self)
        self.mirror = MirrorJudge(self)
        with self.patched():  # or their clients' backoff would draw from a generator without a seed
            self.operator, self.application = Operator(self), Application(self)

    @cached_property
    def plan(self) -> Plan:
        return planned(self.seed)

    def make_fixed(self, host: Host, fixed: str) -> Process:
        if fixed.startswith("mirror/"):
            return MirrorProcess(self, host, spec_of(host, "mirror", fixed, host.incarnations[fixed]), host.number)
        return super().make_fixed(host, fixed)

    def a_gateway(self, number: int) -> Any:
        return super().a_gateway(number) if number in self.hosts else self.source.brokers.get(number)

    def create_topic(self, name: str) -> None:
        if self.plan.adopts:
            ClusterWorld.create_topic(self, name)

    def all_led(self) -> bool:
        return not self.plan.adopts or ClusterWorld.all_led(self)

    def committed(self, truth: Truth, host: int) -> None:
        self.mirror.committed(truth)

    def settled(self) -> bool:
        return self.operator.done and self.application.done and ClusterWorld.settled(self)

    def _live(self) -> None:
        self.boot()
        self.note(str(self.plan))
        operator, ending, chance = self.operator, self.plan.ending, self.engine.random
        load = SourceLoad(self)
        load.begin()
        operator.do(operator.create())
        self.faults = faults = MirrorFaults(self, self.engine.time + FAULTY_S, load)
        faults.begin()
        self.run(self.engine.time + LOAD_S)
        if ending == "hasty":
            load.hurry()
        if ending == "calm" or chance.random() < 0.7:
            load.stop(in_order=ending != "forced" and chance.random() < 0.8)
        if ending != "calm" and operator.done:
            if ending == "forced" and chance.random() < 0.5:
                self.source.stop()
            operator.begin(operator.promote(force=ending == "forced"))
        self.run(faults.until)
        load.stop(in_order=False)
        self.run(max(faults.busy_until, faults.stops_until))
        faults.heal()
        self.last_judgement()

    def last_judgement(self) -> None:
        """All is healed: the mirror catches up and is promoted, and its topic is an ordinary one."""
        self._settle()
        if not self.mirror.is_promoted:
            self.source.start()
            self._promote()
            self._settle()
        if self.partitions(TOPIC):
            self.application.do(self.application.write())
            self.application.do(self.application.read())
            self.mirror.check_report()
        self.run_until(lambda: not self.mirror_processes(), CALM_S, "a mirror process outlives the promotion")
        self._settle()
        if uncleaned := [truth for truth in self.judge.truths.values() if not self.judge.is_cleaned(truth)]:
            self.check_equal(uncleaned)

    def _promote(self) -> None:
        operator = self.operator
        # A late effect of the faults may be in the way of the first attempts.
        for _ in range(5):
            stopped = set(operator.do(operator.catch_up())) != {mirrors.COPYING}
            if operator.do(operator.promote()) is not None:
                return
            unended = any(ledger.unended for ledger in self.mirror.ledgers.values())
            if stopped or unended or any(log.open for log in self.source.logs):
                operator.do(operator.promote(force=True))
                return
        raise Violated("M5: all is copied, but the promotion is refused")

    def _settle(self) -> None:
        self.run_until(self.settled, CALM_S, "without faults, and not settled")

    def mirror_processes(self) -> list[MirrorProcess]:
        return [process for process in self.made if isinstance(process, MirrorProcess) and process.alive]


if __name__ == "__main__":
    sys.exit(main(worlds=MirrorWorld))
