"""Real gateways and real leaders of one node in one loop. A test can hold back what a leader tells a gateway."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from logeion.actors.gateway.dialler import Dialler
from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.records.produce import handle_produce
from logeion.actors.gateway.records.sources import FetchSource
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes import lane_table as processes
from logeion.actors.lanes.lane import socket_path
from logeion.actors.messages import Hello, PartitionRunning, leader_socket_name
from logeion.actors.metadata.image import MetadataRecord, TopicCreated
from logeion.actors.partition.leader import LeaderService
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import AclsSection, NodeSection
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.actors.gateway.gateway_world import RECORDS, partition
from tests.actors.lanes.lane_table_world import until
from tests.harness import waiting_clock
from tests.harness.fetch_fakes import Request
from tests.harness.worker_parts import syncs_of

TOPIC, NAME, EPOCH = "c" * 32, "tail", 3
HOUR_MS = 3_600_000


def batch(value: bytes = b"a record", **header: Any) -> bytes:
    return bytes(build_batch([Record(0, 1_000, b"key", value, [])], **header))


class CountedFiles(Files):
    """Notes the name of each method that is called."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[str] = []

    def __getattribute__(self, name: str) -> Any:
        found = super().__getattribute__(name)
        if not callable(found):
            return found
        return lambda *given, **named: self.calls.append(name) or found(*given, **named)


class Named(System):
    """The system of one actor, whose lanes say who it is."""

    def __init__(self, config: Config, process: processes.LaneTable, hello: Hello) -> None:
        super().__init__(asyncio.get_running_loop(), config, process)
        self.process, self.hello = process, hello

    def listen(self, path: Path, on_lane: Any) -> Any:
        return self.process.listen(path, on_lane, hello=self.hello)

    async def dial(self, path: Path, **handlers: Any) -> Any:
        return await self.process.dial(path, hello=self.hello, **handlers)


class Client(Request):
    async def rows(self) -> list[apis.PartitionData]:
        await until(lambda: self.answers)
        return [row for topic in self.answers[0].responses for row in topic.partitions]


class Gateway:
    """A gateway, and what its clients do."""

    def __init__(self, node: Node, number: int) -> None:
        loop = asyncio.get_running_loop()
        self.process = processes.LaneTable(loop, socket_path(node.run_dir, f"gateway-{number}"))
        hello = Hello(actor=f"gateway/1.{number}", kind="gateway", node=1, pid=os.getpid())
        system = Named(node.config, self.process, hello)
        self.files = system.files = CountedFiles()
        self.state = GatewayState(node=1, config=node.config, data_dir=node.folder, loop=loop, system=system)
        self.apply(
            *RECORDS, TopicCreated(topic_id=TOPIC, name=NAME), *(partition(TOPIC, leader) for leader in node.leaders)
        )
        self.dialler = Dialler(self.state, node.run_dir)
        for leader in node.leaders:
            self.dialler.on_node_message(PartitionRunning(topic_id=TOPIC, partition=leader, epoch=EPOCH))

    def apply(self, *records: MetadataRecord) -> None:
        self.state.apply_metadata(
            self.state.cluster.applied, self.state.cluster.applied + len(records), list(records), False
        )

    def source(self, index: int = 0) -> FetchSource:
        return self.state.partitions.get_or_create_link(self.state.cluster.image.topics[TOPIC], index).source

    async def watch(self, *indexes: int) -> None:
        """Let a reader come and go, so that these sources are live."""
        for index in indexes or (0,):
            source = self.source(index)
            reader = self.fetch({index: source.state.high_watermark if source.state else 0}, wait_ms=HOUR_MS)
            await until(lambda source=source: source.live)
            reader.leave()

    def hold_notices(self, index: int = 0) -> None:
        """From now on nothing arrives that this leader tells unasked."""
        lane = self.source(index).link.lane
        assert lane is not None
        lane.on_message = lambda *_: None

    async def produce(self, records: bytes = batch(), index: int = 0) -> int:
        """The offset that is acknowledged."""
        data = apis.PartitionProduceData(index=index, records=records)
        topics = [apis.TopicProduceData(name=NAME, partition_data=[data])]
        client = Client(self.state, handle_produce, apis.ProduceRequest(acks=-1, timeout_ms=HOUR_MS, topic_data=topics))
        await until(lambda: client.answers)
        [row] = client.answers[0].responses[0].partition_responses  # type: ignore[attr-defined]
        assert row.error_code == 0, row
        return int(row.base_offset)

    def fetch(
        self,
        offsets: dict[int, int],
        *,
        wait_ms: int = 0,
        session: tuple[int, int] = (0, -1),
        small: bool = True,
        connection: Any = None,
        **options: Any,
    ) -> Client:
        asked = [
            apis.FetchPartition(partition=offset, fetch_offset=at, partition_max_bytes=1 << 20)
            for offset, at in offsets.items()
        ]
        request = apis.FetchRequest(
            max_wait_ms=wait_ms,
            session_id=session[0],
            session_epoch=session[1],
            topics=[apis.FetchTopic(topic=NAME, partitions=asked)] if asked else [],
            **{"min_bytes": 1, "max_bytes": 1 << 20} | options,
        )
        return Client(self.state, handle_fetch, request, small=small, connection=connection)

    async def end(self, offset: int, index: int = 0) -> int:
        """The high watermark that a fetch at this offset is told."""
        [row] = await self.fetch({index: offset}).rows()
        return row.high_watermark


class Node:
    """One worker with the leaders of one topic, and gateways."""

    def __init__(
        self, folder: Path, gateways: int, partitions: int, configs: dict[str, str], acls: AclsSection | None = None
    ) -> None:
        self.folder, self.run_dir = folder, folder / "run"
        self.run_dir.mkdir()
        self.config = Config(node=NodeSection(gateways=gateways), acls=acls or AclsSection())
        self.log_config = LogConfig.from_topic({"logeion.flush": "os"} | configs)
        self.worker = processes.LaneTable(asyncio.get_running_loop(), socket_path(self.run_dir, "worker"))
        self.leaders = {index: self.lead(index, EPOCH) for index in range(partitions)}
        self.gateways = [Gateway(self, number) for number in range(gateways)]

    def lead(self, index: int, epoch: int) -> LeaderService:
        hello = Hello(
            actor="partition", kind="partition", node=1, pid=os.getpid(), topic_id=TOPIC, partition=index, epoch=epoch
        )
        log = Log.open(self.folder / f"{NAME}-{index}", self.log_config, now_ms=0, topic_id=TOPIC)
        path = socket_path(self.run_dir, leader_socket_name(TOPIC, index))
        system = Named(self.config, self.worker, hello)
        return LeaderService(system, log=log, hello=hello, path=path, fatal=_raise, syncs=syncs_of(system))

    def written(self, index: int = 0) -> bytes:
        """The bytes of this partition's log."""
        return b"".join(path.read_bytes() for path in sorted((self.folder / f"{NAME}-{index}").glob("*.log")))

    def close(self) -> None:
        for gateway in self.gateways:
            gateway.dialler.close()
            gateway.state.close()
            gateway.process.close()
        for leader in self.leaders.values():
            leader.close()
        self.worker.close()


def _raise(error: Exception) -> None:
    raise error


def on_node(
    folder: Path,
    body: Callable[..., Awaitable[None]],
    *,
    gateways: int = 1,
    partitions: int = 1,
    configs: dict[str, str] | None = None,
    acls: AclsSection | None = None,
) -> None:
    """Run ``body(node, *gateways)``. No callback of the loop may fail."""

    async def run() -> None:
        failures: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        node = Node(folder, gateways, partitions, configs or {}, acls)
        try:
            await body(node, *node.gateways)
        finally:
            node.close()
            assert not failures

    waiting_clock.run(run(), 120)
