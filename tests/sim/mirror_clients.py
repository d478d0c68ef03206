"""The people around a simulated mirror. They use the product's client."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.wire import apis, errors, mirrors
from logeion.wire.records import Record, build_batch
from tests.sim.mirror_judge import MIRROR, OWN_KEY, entry_of
from tests.sim.mirror_source import BROKERS, IDEMPOTENT
from tests.sim.transaction_clients import FETCH, INIT, PRODUCE
from tests.sim.world.client_loop import ClientLoop
from tests.sim.world.engine import Violated
from tests.sim.world.logview import parse
from tests.sim.world.virtual_loop import AsyncProcess
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.mirror_world import MirrorWorld

# Without faults, a mirror that has not caught up by then never will. A rate limit adds its own time.
CATCH_UP_S = 20.0


class Person(AsyncProcess):
    world: MirrorWorld
    loop_class = ClientLoop

    def __init__(self, world: MirrorWorld, name: str, host: int) -> None:
        super().__init__(world, name, host=host)
        self.judge, self.source = world.mirror, world.source
        bootstrap = ",".join(f"host-{number}:9092" for number in world.hosts)
        self.cluster = Cluster(bootstrap, request_timeout_s=4.0, deadline_s=30.0)
        self._tasks: list[asyncio.Task[Any]] = []

    @property
    def done(self) -> bool:
        return all(task.done() for task in self._tasks)

    def begin(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.append(task := self.loop.create_task(work))
        task.add_done_callback(asyncio.Task.result)
        return task

    def do(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Let the world run until this is done."""
        task = self.begin(work)
        self.world.run_until(task.done, 2 * CATCH_UP_S, f"{work.__qualname__} does not end", every=1)
        return task.result()


class Operator(Person):
    def __init__(self, world: MirrorWorld) -> None:
        super().__init__(world, "operator", 100)
        self.admin = Admin(self.cluster)

    async def create(self) -> None:
        source = mirrors.Source(",".join(f"host-{number}:9092" for number in BROKERS))
        definition = mirrors.MirrorDefinition(
            name=MIRROR,
            source=source,
            source_cluster_id="source",
            bytes_per_second=self.world.plan.bytes_per_s,
            follow_start=self.world.plan.follow_start,
        )
        # ``create_mirror`` would draw an id that the seed does not decide.
        await self.admin._send_command(mirrors.Create(self.world.fresh_id(), definition, mirrors.Secrets()))

    async def pause(self, seconds: float) -> None:
        await self.admin.pause_mirror(MIRROR)
        await asyncio.sleep(seconds)
        await self.admin.resume_mirror(MIRROR)

    def rate_limit_seconds(self) -> float:
        """How long the rate limit can delay the copy. Each partition has an equal share of it."""
        rate, logs = self.world.plan.bytes_per_s, self.source.logs
        if not rate or not logs:
            return 0.0
        return max(sum(len(entry.encode()) for entry in log.entries) for log in logs) * len(logs) / rate

    async def catch_up(self) -> list[str]:
        """Wait until each partition is whole or has stopped, and is shown so. Returns their states."""
        until, stops = self.now + CATCH_UP_S + self.rate_limit_seconds(), self.world.judge.image.mirror_stops
        while True:
            await asyncio.sleep(0.05)
            stopped = {index: stop.state for (_, index), stop in stops.items()}
            # A recreated topic's new partitions do not follow.
            indexes = range(len(self.world.partitions(TOPIC) if stopped else self.source.logs))
            late = {index: why for index in indexes if index not in stopped and (why := self.judge.shortfall(index))}
            late |= {
                index: "is a first copy" for index in indexes if index not in stopped and self.judge.is_first(index)
            }
            if late and self.now < until:
                continue
            shown = await self.admin.describe_mirror(MIRROR)
            states = [row.state for row in shown.partitions]
            if not late and states == [stopped.get(index, mirrors.COPYING) for index in indexes]:
                return states
            if shown.state == mirrors.PAUSED:
                # A request that had timed out has arrived after all.
                await self.admin.resume_mirror(MIRROR)
                until = self.now + CATCH_UP_S / 2 + self.rate_limit_seconds()
            if self.now >= until:
                raise Violated(f"M4: neither whole nor stopped: {late}, shown as {shown.partitions} {shown.problems}")

    async def promote(self, *, force: bool = False) -> mirrors.PromotionReport | None:
        """None if it is refused."""
        changes, asked_at, ends = self.source.changes, self.now, [log.history.end for log in self.source.logs]
        self.world.note(f"the operator promotes, {force=}")
        try:
            report = await self.admin.promote_mirror(MIRROR, force=force)
        except errors.PolicyViolationError as error:
            self.world.note(str(error))
            self.world.count("promotion refused")
            return None
        self.world.note(f"promoted: {report}")
        if force:
            self.judge.report = report
            self.world.count("promoted by force")
            return report
        self.judge.promoted(asked_at, ends)
        if changes == self.source.changes:
            self.judge.promoted_in_order()
        return report


class Application(Person):
    """A client that has moved to this cluster, perhaps too early."""

    def __init__(self, world: MirrorWorld) -> None:
        super().__init__(world, "application", 101)

    async def _ask(self, index: int, key: int, request: Any, pick: Any) -> Any:
        async def attempt() -> Any:
            await self.cluster.topic(TOPIC)
            result = pick(await self.cluster.call(key, request, node=self.cluster.metadata.leader_id(TOPIC, index)))
            if result.error_code:
                raise errors.for_code(result.error_code)(f"partition {index}")
            return result

        return await self.cluster.retrying(attempt, what=apis.APIS[key].name)

    async def _produce(self, index: int, **producer: int) -> None:
        record = Record(0, self.source.now_ms, OWN_KEY, b"%d" % next(self.source.numbers))
        data = apis.PartitionProduceData(index=index, records=build_batch([record], **producer))
        topic = apis.TopicProduceData(name=TOPIC, partition_data=[data])
        request = apis.ProduceRequest(acks=-1, timeout_ms=900, topic_data=[topic])
        await self._ask(index, PRODUCE, request, lambda answer: answer.responses[0].partition_responses[0])
        self.judge.acknowledged(index, record)

    async def intrude(self, index: int) -> None:
        with contextlib.suppress(errors.PolicyViolationError):
            return await self._produce(index)
        self.world.count("write refused")

    async def write(self) -> None:
        """A new idempotent producer's first batches, and perhaps the next one of the source's producer."""
        granted = await self._ask(0, INIT, apis.InitProducerIdRequest(transactional_id=None), lambda answer: answer)
        producer = {"producer_id": granted.producer_id, "producer_epoch": granted.producer_epoch}
        for index in range(len(self.world.partitions(TOPIC))):
            entries = self.source.logs[index].history.entries
            sent = sum(len(entry.records) for entry in entries if entry.producer == IDEMPOTENT)
            try:
                # Under one id, the survivor's batch would pass for a repeat of the new producer's last one.
                for sequence in range(sent + 1 if self.world.plan.survivor and sent < 8 else 1):
                    await self._produce(index, base_sequence=sequence, **producer)
                if self.world.plan.survivor:
                    await self._produce(index, base_sequence=sent, producer_id=IDEMPOTENT, producer_epoch=0)
                    self.world.count("producer outlives the failover")
            except errors.KafkaError as error:
                raise Violated(f"M2: a producer gets {error.name} after the promotion") from error

    async def read(self) -> None:
        """All partitions, as a read_committed consumer does."""
        for index, truth in enumerate(self.world.partitions(TOPIC)):
            position, kept = truth.trimmed, list[Record]()
            while position < truth.end:
                topic = apis.FetchTopic(TOPIC, partitions=[apis.FetchPartition(index, -1, position, -1, -1, 10_000)])
                request = apis.FetchRequest(max_wait_ms=2000, min_bytes=1, isolation_level=1, topics=[topic])
                result = await self._ask(index, FETCH, request, lambda answer: answer.responses[0].partitions[0])
                if not result.records and result.high_watermark == truth.end:
                    break
                listed = deque(sorted(result.aborted_transactions or (), key=lambda aborted: aborted.first_offset))
                dropping = set()
                for entry in map(entry_of, parse(bytes(result.records or b""))):
                    while listed and listed[0].first_offset < entry.next:
                        dropping.add(listed.popleft().producer_id)
                    if entry.control:
                        # As in Kafka's clients, a marker that compaction has emptied ends nothing.
                        if entry.records:
                            dropping.discard(entry.producer)
                    elif entry.producer not in dropping:
                        kept += [record for record in entry.records if record.offset >= position]
                    position = entry.next
            self.judge.read(index, truth.trimmed, kept)
