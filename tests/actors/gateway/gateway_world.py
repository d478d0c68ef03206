"""A gateway without processes: a real metadata image, and whoever the test puts behind the lanes."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from logeion.actors import messages as m
from logeion.actors.gateway.admin.metadata_cache import MetadataCache
from logeion.actors.gateway.groups.routing import Groups
from logeion.actors.gateway.port.refused_clients import RefusedClients
from logeion.actors.gateway.transactions.producer_ids import ProducerIds
from logeion.actors.gateway.transactions.routing import Transactions
from logeion.actors.lanes.lane import RefusedError
from logeion.actors.metadata import image as md
from logeion.actors.runtime.cluster.permissions import EVERYTHING
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection
from logeion.wire.apis import Struct
from tests.actors.wire_oracle import answered, received
from tests.harness.metadata_records import broker_record, partition_record

ORDERS, INTERNAL = "a" * 32, "b" * 32


def partition(topic_id: str, index: int, leader: int = 1, epoch: int = 3) -> md.PartitionChanged:
    """One partition of two replicas."""
    return partition_record(topic_id, index, [1, 2], isr=[1], leader=leader, leader_epoch=epoch, partition_epoch=1)


RECORDS: list[md.MetadataRecord] = [
    md.ClusterCreated(cluster_id="the-cluster"),
    broker_record(1, host="registered", rack="r1", admin="127.0.0.1:9644"),
    broker_record(2, host="other", port=9093),
    md.BrokerChanged(node=1, broker_epoch=1, fenced=False),
    md.BrokerChanged(node=2, broker_epoch=2, fenced=False),
    md.TopicCreated(topic_id=ORDERS, name="orders"),
    partition(ORDERS, 0),
    partition(ORDERS, 1, leader=2),
    partition(ORDERS, 2, leader=-1),
    md.TopicCreated(topic_id=INTERNAL, name="__consumer_offsets", internal=True),
    partition(INTERNAL, 0),
    md.ConfigChanged(resource="topic", name="orders", key="retention.ms", value="1000"),
]


class Client:
    """What handlers may know of who asks."""

    listener = Config().listeners
    sasl = None
    rights = EVERYTHING
    local = ("127.0.0.1", 9092)
    peer = ("127.0.0.1", 50000)
    client_id = "a client"
    principal = "User:ANONYMOUS"
    is_librdkafka = False

    def __init__(self, cluster: Any = None) -> None:
        self.cluster, self.missing_topics = cluster, {}
        self.clients = SimpleNamespace(refused=RefusedClients(time.monotonic))


class Certain:
    """A gateway that knows who leads."""

    is_confirmed = True

    async def wait_for_confirmation(self, timeout_s: float, *, began: float | None = None) -> bool:
        return self.is_confirmed


class World:
    """The parts of a Gateway that the administrative handlers use; it plays the view and the partitions itself."""

    def __init__(self, data_dir: Path = Path("/"), config: Config | None = None) -> None:
        self.cluster = self.partitions = self.clients = self
        self.node = self.controller_id = 1
        self.applied = 77
        self.config = config or Config(node=NodeSection(rack="r1"))
        self.data_dir = data_dir
        self.image = md.MetadataImage(self.config.topic_defaults(), 1)
        self.image.apply_all(RECORDS)
        self.system = SimpleNamespace(now_ms=lambda: time.time_ns() // 1_000_000)
        self.producer_ids = ProducerIds(self)  # type: ignore[arg-type]
        self.metadata_cache = MetadataCache()
        self.confirmation = Certain()
        self.suspicion = None
        self.transactions = Transactions(self, data_dir)  # type: ignore[arg-type]
        self.groups = Groups(self, data_dir)  # type: ignore[arg-type]
        self.given_up: set[tuple[str, int]] = set()
        self.controller: Callable[[m.Message], m.Message] = self.unexpected
        self.partition: Callable[[str, int, m.Message], m.Message] = self.unexpected
        self.replica: Callable[[str, int, m.Message], m.Message] = self.unexpected
        self.applied_waits: list[int] = []

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def tell_node(self, message: m.Message) -> None:
        m.encode(message)

    def spawn(self, work):
        return self.loop.create_task(work)

    def start_timer(self, seconds, callback, *arguments):
        return self.loop.call_later(seconds, callback, *arguments)

    @property
    def metadata_cache_key(self) -> tuple[int, int]:
        """What Metadata responses depend on."""
        return self.image.version, len(self.given_up)

    def unexpected(self, *message: Any) -> m.Message:
        """Nobody should be asked."""
        raise AssertionError(f"not expected: {message}")

    async def wait_for_metadata_offset(self, committed: int, timeout_s: float) -> bool:
        self.applied_waits.append(committed)
        return True

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        return condition()

    async def wait_leaders_running(self, topic_ids: Iterable[str], timeout_s: float) -> bool:
        return True

    async def call_controller(self, message: m.Message, timeout_s: float) -> m.Message:
        assert timeout_s > 0
        reply = m.decode(m.encode(self.controller(message)))
        if isinstance(reply, m.Refused):
            raise RefusedError(reply.code, reply.reason)
        return reply

    async def call_partition_leader(
        self, topic_id: str, partition: int, make: Callable[[int], m.Message], timeout_s: float, payload: object = ()
    ) -> m.Message:
        assert timeout_s > 0
        return self.partition(topic_id, partition, make(self.image.topics[topic_id].partitions[partition].leader_epoch))

    async def call_local_follower(
        self, topic_id: str, partition: int, message: m.Message, timeout_s: float
    ) -> m.Message:
        assert timeout_s > 0
        return self.replica(topic_id, partition, message)

    def is_leader_running(self, topic_id: str, partition: int) -> bool:
        return True

    def is_offline(self, topic_id: str, partition: int) -> bool:
        return (topic_id, partition) in self.given_up

    def leader_error_code(self, topic_id: str, partition: int) -> int:
        state = self.image.partition(topic_id, partition)
        if state is None:
            return 3
        return 0 if state.leader == self.node else 5 if state.leader < 0 else 6

    def advertised_address(self, local: tuple[str, int]) -> tuple[str, int]:
        return local

    async def ask(self, handler: Any, key: int, version: int, request: Struct) -> tuple[Any, Any]:
        """A client's request through codec and handler: our decoder's answer and kio's."""
        header, decoded = received(key, version, request)
        parts = [getattr(self, name) for name in list(inspect.signature(handler).parameters)[:-2]]
        return answered(header, await handler(*parts, SimpleNamespace(connection=Client(self), header=header), decoded))


def ask(world: World, handler: Any, key: int, version: int, request: Any) -> Any:
    """The answer as our decoder reads it."""
    ours, _ = asyncio.run(world.ask(handler, key, version, request))
    return ours
