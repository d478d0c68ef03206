"""What happens around a mirror: the source's life and traps, and faults at the steps of a copy."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.actors import messages as m
from logeion.wire.copies import SOURCE_ID
from tests.sim.faults.transactions import StepFaults
from tests.sim.mirror_source import ABORT, BROKERS, COMMIT, IDEMPOTENT, TRANSACTIONAL, SourceLog
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.mirror_world import MirrorWorld
    from tests.sim.world.process import Process


class SourceLoad:
    """The source's clients and its cleaner. They work until they are stopped."""

    def __init__(self, world: MirrorWorld) -> None:
        self.world, self.source, self.plan, self.chance = world, world.source, world.plan, world.engine.random
        self.stopped = False
        self._pause_s = 0.3

    def begin(self) -> None:
        for _ in range(self.world.settings.partitions):
            log = self.source.grow(self.chance.choice((0, 0, 0, 40, 2**32)))
            self.burst(log, 30 if self.plan.trap == "retention" else self.chance.choice((0, 3, 10)))
            if self.chance.random() < 0.3:
                log.trim(self.chance.randint(log.history.start, log.history.end))
        self._go_on()

    def hurry(self) -> None:
        """Leave a backlog, and from now on no pause that a promotion could take for the end."""
        self._pause_s = 0.15
        self.burst(self.source.logs[0], self.chance.choice((0, 25)))
        self._go_on()

    def stop(self, *, in_order: bool) -> None:
        self.stopped = True
        for log in self.source.logs if in_order else ():
            for producer in log.open:
                log.end_transaction(producer, self.chance.choice((COMMIT, ABORT)))

    def _go_on(self) -> None:
        if not self.stopped:
            self.burst(self.chance.choice(self.source.logs), self.chance.choice((1, 1, 4)))
            self.world.engine.after(self.chance.uniform(0.0, self._pause_s), self._go_on)

    def burst(self, log: SourceLog, batches: int) -> None:
        chance = self.chance
        for _ in range(batches):
            producer = chance.choice((-1, IDEMPOTENT, *TRANSACTIONAL))
            if log.open and chance.random() < 0.45:
                log.end_transaction(chance.choice(list(log.open)), chance.choice((COMMIT, ABORT)))
            else:
                keys = bytes(chance.choices(b"aabcd", k=chance.choice((1, 1, 3))))
                log.write(keys, producer, tombstones=chance.random() < 0.2)
        if self.plan.compacted and chance.random() < 0.6:
            log.compact()
        if self.plan.group and chance.random() < 0.5:
            log.commit(chance.choice((log.history.end, chance.randint(log.history.start, log.history.end))))


class MirrorFaults(StepFaults):
    world: MirrorWorld
    steps = (m.AppendCopy, m.Appended, m.TrimLog, m.Append, m.Configure, m.PreparePromotion, m.PromotionPrepared)

    def __init__(self, world: MirrorWorld, until: float, load: SourceLoad) -> None:
        super().__init__(world, until)
        self.source, self.load, self.chance = world.source, load, world.engine.random
        own = [
            (3, self.kill_mirror),
            (1, self.freeze_mirror),
            (2, self.stall_mirror),
            (1, self.pause_mirror),
            (2, self.write_early),
            (1, self.restart_source),
            (2, self.elect_at_source),
            (1, self.trim_source),
            (0.5, self.grow_source),
        ]
        # A third of the faults are those of any cluster.
        scale = 2 * sum(self.weights) / sum(weight for weight, _ in own)
        self.kinds += own
        self.weights += [scale * weight for weight, _ in own]
        self.pace = 0.4
        if world.settings.replicas > 1:
            self._steps_to_failover = self.chance.randint(3, 40)

    def begin(self) -> None:
        super().begin()
        if self.world.plan.trap:
            self.engine.after(self.chance.uniform(0.3, 1.0), self._spring_trap)

    def _spring_trap(self) -> None:
        """Often the mirror is away meanwhile, and finds a source that has grown beyond the copy again."""
        trap, log, chance = self.world.plan.trap, self._log(), self.chance
        self.counts[trap] = 1
        if chance.random() < 0.4:
            self.kill_mirror()
        if trap == "truncation":
            log.truncate(chance.choice((1, 2, 5)))
        elif trap == "recreation":
            end = log.history.end
            self.source.recreate()
            # Only the topic's id then shows that the next batch does not continue the copy.
            for _ in range(end + 1 if end < 100 and chance.random() < 0.5 else 0):
                log.write()
        elif trap == "deletion":
            self.load.burst(log, 2)
            log.trim(log.history.end - chance.choice((0, 1)))
        elif trap == "retention":
            self._retain(log)
        else:
            self.source.stop()
            self.engine.after(chance.uniform(0.0, 1.0), self.source.start)
        self.load.burst(log, chance.choice((0, 2, 12)))

    def _retain(self, log: SourceLog) -> None:
        copied = self.world.mirror.ledgers[self.source.logs.index(log)].end
        log.trim(min(max(copied, log.history.start) + self.chance.choice((0, 1, 5, 15)), log.history.end))
        if not self.load.stopped:
            self.engine.after(self.chance.uniform(0.1, 0.6), self._retain, log)

    # The mirror

    def _mirror(self) -> Process | None:
        host = self.a_host()
        return host.processes.get(f"mirror/{host.number}") if host is not None else None

    def kill_mirror(self) -> None:
        self._kill(self._mirror())

    def freeze_mirror(self) -> None:
        if process := self._mirror():
            self._freeze(process, self.chance.random())

    def stall_mirror(self) -> None:
        """Its requests to this cluster arrive late, perhaps after those of its successor."""
        if process := self._mirror():
            self.world.note(f"the requests of {process.name} are late")
            self._delay(process, self.chance.uniform(0.2, 0.8))
            # A Gateway would drop a request whose connection ends right behind it.
            self.engine.after(0.2, self._delay, process, 0.8)
            self.engine.after(0.2, process.kill)

    def _delay(self, mirror: Process, seconds: float) -> None:
        for port in mirror.ports:
            if port.other.hello.kind == "gateway":
                port.delay(seconds)

    def pause_mirror(self) -> None:
        if (operator := self.world.operator).done and not self.world.mirror.is_promoted:
            operator.begin(operator.pause(self.chance.uniform(0.0, 0.3)))

    def write_early(self) -> None:
        if SOURCE_ID in self.world.judge.image.config_overrides("topic", TOPIC):
            application = self.world.application
            application.begin(application.intrude(self.chance.randrange(len(self.world.partitions(TOPIC)))))

    # The source

    def _log(self) -> SourceLog:
        return self.chance.choice(self.source.logs)

    def restart_source(self) -> None:
        self.source.stop(self.chance.sample(BROKERS, self.chance.choice((1, 2))))
        self.engine.after(self.chance.uniform(0.0, 0.4), self.source.start)

    def elect_at_source(self) -> None:
        self._log().elect(self.chance.choice((0.0, 0.3)))

    def trim_source(self) -> None:
        """Of records that are copied. That could hide a truncation, which is a documented limit."""
        if self.world.plan.trap not in ("truncation", "recreation"):
            index = self.chance.randrange(len(self.source.logs))
            self.source.logs[index].trim(self.world.mirror.ledgers[index].end - self.chance.choice((0, 1, 4)))

    def grow_source(self) -> None:
        if not self.load.stopped:
            self.source.grow()
