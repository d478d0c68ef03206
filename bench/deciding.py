"""Measures what it costs to decide about many partitions: `python -m bench.deciding` compares 1,000 and 10,000 of them.

It runs the pure machines of Controller and Node, and the metadata image of a Gateway, without processes, sockets and
disks. Each figure is CPU time in microseconds for each partition. A figure that grows with the number of partitions
shows work that is done for all of them at each single event.
"""

from __future__ import annotations

import argparse
import gc
import tempfile
import time
import tracemalloc
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from bench.harness import report
from logeion.actors import messages as m
from logeion.actors.controller.entries import pack_records, pack_snapshot, read_records, unpack_records
from logeion.actors.controller.machine import ControllerMachine, Request
from logeion.actors.controller.topics import Defaults
from logeion.actors.gateway.admin.topics_metadata import _described as described
from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.metadata.image import MetadataImage, MetadataRecord
from logeion.actors.node.machine import events
from logeion.actors.node.machine.machine import NodeMachine
from logeion.actors.settings.config import Config, LimitsSection

NODE = 1
GATEWAY = m.Hello(actor="gateway/1", kind="gateway", node=NODE, pid=9)
PARTITIONS_A_TOPIC = 10


class Meter:
    """CPU seconds by the name of what was done."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}

    @contextmanager
    def measures(self, name: str) -> Iterator[None]:
        began = time.process_time()
        yield
        self.seconds[name] = self.seconds.get(name, 0.0) + time.process_time() - began


class Cluster:
    """The Controller's machine of one node, and the log of what it has decided: one list of records for each commit."""

    def __init__(self, meter: Meter) -> None:
        ids = (f"{number:032x}" for number in count(100))
        self.meter = meter
        self.machine = ControllerMachine(Defaults(partitions_max=1_000_000), lambda: next(ids), MetadataImage())
        self.commits: deque[tuple[int, list[MetadataRecord]]] = deque()
        self.now = 0.0
        self.machine.lead(self.now)
        self._commit(self.machine.found("measured"))

    @property
    def end(self) -> int:
        return self.machine.next_offset

    def _commit(self, records: list[MetadataRecord]) -> None:
        if records:
            self.commits.append((self.end - len(records), unpack_records(pack_records(records, 0))))

    def ask(self, what: str, request: Request) -> m.Message:
        with self.meter.measures(f"controller: {what}"):
            decision = self.machine.handle(request, self.now)
            self.machine.deadline(self.now)
        self._commit(decision.records)
        return decision.reply

    def register(self) -> m.Message:
        return self.ask(
            "register",
            m.RegisterNode(node=NODE, incarnation="a", directory_id="d", host="h", port=9092, features=SUPPORTED),
        )


class Host:
    """The Node's machine, and everything around it that answers at once. Only the machine's own work is measured."""

    def __init__(self, cluster: Cluster, meter: Meter, starts_max: int) -> None:
        self.cluster, self.meter, self.starts_max = cluster, meter, starts_max
        self.phase = "start"
        self.running: dict[str, events.Start] = {}
        self.incarnations = count(1)
        self.events: deque[events.AnyEvent] = deque()
        self.boot()

    def boot(self) -> None:
        self.ready = False
        self.node = NodeMachine(
            NODE,
            starts_max=self.starts_max,
            first_incarnation=next(self.incarnations) * 1_000_000_000,
            image=MetadataImage(),
        )

    def connect(self) -> None:
        """What a fresh Node is told first."""
        self.events += (
            self.cluster.register(),  # type: ignore[arg-type]
            m.ActorsListed(actors=[self._entry(process) for process in self.running.values()]),
            events.Greeted(hello=GATEWAY),
            events.Bound(actor=GATEWAY.actor, addresses=["127.0.0.1:9092"]),
        )
        for start in self.running.values():
            self._comes_up(start)
        self.settle()

    @staticmethod
    def _entry(start: events.Start) -> m.ActorEntry:
        return m.ActorEntry(actor=start.actor, kind=start.kind, incarnation=start.incarnation, pid=1)

    def settle(self) -> None:
        """Everything that is under way comes to its end."""
        while True:
            if self.cluster.commits:
                offset, records = self.cluster.commits.popleft()
                self.step(m.Committed(offset=offset, next_offset=offset + len(records), records=records))
            elif self.events:
                self.step(self.events.popleft())
            elif self.deadline is not None and self.deadline <= self.cluster.now:
                self.step(events.Elapsed())
            else:
                return

    def elapse(self, seconds: float) -> None:
        end = self.cluster.now + seconds
        while self.deadline is not None and self.deadline <= end:
            self.cluster.now = max(self.cluster.now, self.deadline)
            self.settle()
        self.cluster.now = end

    def step(self, event: events.AnyEvent) -> None:
        with self.meter.measures(f"node: {self.phase}"):
            effects = self.node.step(event, self.cluster.now)
            self.deadline = self.node.deadline
            # As the shell does: it asks until the node is ready.
            self.ready = self.ready or self.node.readiness.ready
        for effect in effects:
            match effect:
                case events.Start():
                    self.running[effect.actor] = effect
                    self.events.append(m.ActorStarted(actor=effect.actor, incarnation=effect.incarnation, pid=1))
                    self._comes_up(effect)
                case events.Stop():
                    self.kill(effect.actor)
                case events.Ask():
                    self.events.append(self.cluster.ask("grant epochs", effect.message))  # type: ignore[arg-type]
                case events.Register():
                    self.events.append(self.cluster.register())  # type: ignore[arg-type]
                case events.Beat():
                    self.cluster.ask("heartbeats", effect.message)
                    self.events.append(events.BeatAnswered(attempt=effect.attempt))
                case events.SendPing():
                    self.events.append(events.Ponged(actor=effect.actor, incarnation=effect.incarnation))
                case events.RemoveDirectory():
                    self.events.append(events.DirectoryRemoved(topic_id=effect.topic_id, partition=effect.partition))
                case _:
                    pass

    def _comes_up(self, start: events.Start) -> None:
        hello = m.Hello(
            actor=start.actor,
            kind=start.kind,
            node=NODE,
            pid=1,
            incarnation=start.incarnation,
            topic_id=start.topic_id,
            partition=start.partition,
            epoch=start.epoch,
        )
        change = m.StateChanged(state="running", epoch=start.epoch)
        self.events += (
            events.Greeted(hello=hello),
            events.Reported(actor=start.actor, incarnation=start.incarnation, change=change),
        )

    def kill(self, actor: str) -> None:
        start = self.running.pop(actor, None)
        if start is not None:
            self.events.append(m.ActorExited(actor=actor, incarnation=start.incarnation, status=-9))

    def check(self, partitions: int) -> None:
        """Whether the machine has come to the end that it was measured for."""
        assert len(self.running) == partitions == len(self.node.state.locals), (
            len(self.running),
            len(self.node.state.locals),
        )
        assert not partitions or self.node.readiness.ready, self.node.readiness.reasons()[:3]


def gateway(log: list[tuple[int, list[MetadataRecord]]], meter: Meter) -> None:
    """A Gateway follows the log while clients wait for a hundred topics, and describes all topics once."""
    import asyncio

    async def follow(folder: str) -> None:
        config = Config(limits=LimitsSection(partitions=1_000_000))
        state = GatewayState(node=NODE, config=config, data_dir=Path(folder), loop=asyncio.get_running_loop())
        waiting = [asyncio.create_task(state.cluster.wait_applied(2**60, 600.0)) for _ in range(100)]
        await asyncio.sleep(0)
        with meter.measures("gateway: follow the log"):
            for offset, records in log:
                state.apply(offset, offset + len(records), records, snapshot=False)
        with meter.measures("gateway: describe all topics"):
            for topic in state.cluster.image.topics.values():
                await described(state.cluster, topic)
        for task in waiting:
            task.cancel()
        state.close()

    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(follow(folder))


def creations(topics: int, prefix: str = "t") -> list[m.TopicToCreate]:
    return [m.TopicToCreate(name=f"{prefix}{number}", partitions=PARTITIONS_A_TOPIC) for number in range(topics)]


def measure(partitions: int, starts_max: int, show: Callable[[str], None]) -> dict[str, float]:
    """CPU microseconds for each partition, by what was done."""
    topics = partitions // PARTITIONS_A_TOPIC
    meter = Meter()

    cluster = Cluster(meter)
    host = Host(cluster, meter, starts_max)
    host.connect()
    cluster.ask("create, one request", m.CreateTopics(topics=creations(topics)))
    host.phase = "create, one request"
    host.settle()
    host.check(partitions)
    show(host.phase)

    host.phase = "idle for 10 s"
    host.elapse(10.0)

    host.phase = "all actors die"
    for actor in list(host.running):
        host.kill(actor)
    host.settle()
    host.elapse(1.0)
    host.check(partitions)
    show(host.phase)

    host.phase = "restart, actors live on"
    host.boot()
    snapshot = cluster.machine.image.records()
    host.step(m.Committed(offset=0, next_offset=cluster.end, records=snapshot, snapshot=True))
    host.connect()
    host.check(partitions)
    show(host.phase)

    host.phase = "restart after kill -9"
    host.boot()
    host.running.clear()
    host.step(m.Committed(offset=0, next_offset=cluster.end, records=snapshot, snapshot=True))
    host.connect()
    host.check(partitions)
    show(host.phase)

    with meter.measures("image: snapshot, packed"):
        packed = pack_snapshot(cluster.machine.image.records(), 0)
    with meter.measures("image: restored"):
        cluster.machine.image.restored(read_records(packed))

    host.phase = "delete, one request"
    names = [topic.name for topic in cluster.machine.image.topics.values()]
    cluster.ask("delete, one request", m.DeleteTopics(names=names))
    host.settle()
    host.check(0)
    show(host.phase)

    host.phase = "create, single requests"
    log = []
    for topic in creations(topics, "single"):
        cluster.ask("create, single requests", m.CreateTopics(topics=[topic]))
        log.append(cluster.commits[-1])
        host.settle()
    host.check(partitions)
    show(host.phase)

    first = log[0][0]
    gateway([(offset - first, records) for offset, records in log], meter)
    host.phase = "delete, single requests"
    for topic in list(cluster.machine.image.topics.values()):
        cluster.ask("delete, single requests", m.DeleteTopics(names=[topic.name]))
        host.settle()
    host.check(0)
    return {name: seconds / partitions * 1e6 for name, seconds in meter.seconds.items()}


def bytes_a_partition(partitions: int, starts_max: int) -> dict[str, float]:
    """What each partition adds to the memory of the machines, by tracemalloc."""
    meter = Meter()
    cluster = Cluster(meter)
    host = Host(cluster, meter, starts_max)
    host.connect()
    gc.collect()
    tracemalloc.start()
    cluster.ask("", m.CreateTopics(topics=creations(partitions // PARTITIONS_A_TOPIC)))
    commits = [(offset, pack_records(records, 0)) for offset, records in cluster.commits]
    cluster.commits.clear()
    gc.collect()
    image = tracemalloc.get_traced_memory()[0] - sum(len(data) for _, data in commits)
    for offset, data in commits:
        cluster.commits.append((offset, unpack_records(data)))
    del commits
    host.settle()
    host.check(partitions)
    host.running.clear()
    gc.collect()
    everything = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    return {"controller: memory": image / partitions, "node: memory": (everything - image) / partitions}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--partitions", type=int, nargs="+", default=[1_000, 10_000])
    parser.add_argument("--starts", type=int, default=64, help="how many actors may be starting at once (default 64)")
    options = parser.parse_args()
    found = []
    for partitions in options.partitions:
        began = time.monotonic()

        def show(what: str, partitions: int = partitions, began: float = began) -> None:
            print(f"{partitions} partitions, {time.monotonic() - began:.1f} s: {what}", flush=True)

        figures = measure(partitions, options.starts, show)
        found.append((figures, bytes_a_partition(partitions, options.starts)))
    report.append("deciding", dict(vars(options)), found)
    print(report.heading("Deciding about many partitions"))
    for at, unit in enumerate(("CPU us/partition", "bytes/partition")):
        rows = [[name, *(item[at][name] for item in found)] for name in found[0][at]]
        print(report.table([unit, *map(str, options.partitions)], rows), end="\n\n")


if __name__ == "__main__":
    main()
