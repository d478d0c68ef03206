"""Members of share groups and their topics, request by request, for the tests of the actors of queues."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from logeion.wire import apis
from logeion.wire.records import Record, build_batch, read_records
from tests.harness.cluster import Cluster
from tests.harness.command import READY_S
from tests.harness.polling import until
from tests.harness.wire_client import CREATE_TOPICS, PRODUCE, WireClient, ask

ALTER_CONFIGS, SHARE_FETCH, SHARE_ACKNOWLEDGE = 44, 78, 79
GROUP_RESOURCE = 32
ACCEPT, RELEASE, REJECT = apis.ACK_ACCEPT, apis.ACK_RELEASE, apis.ACK_REJECT


class Topic:
    """A topic of one partition. The first of ``replicas`` leads it at first."""

    def __init__(self, cluster: Cluster, name: str, replicas: list[int], configs: dict[str, str] | None = None) -> None:
        self.cluster, self.name, self.key = cluster, name, f"{name}-0"
        self.group = name
        wanted = apis.CreatableTopic(
            name=name,
            num_partitions=-1,
            replication_factor=-1,
            assignments=[apis.CreatableReplicaAssignment(0, replicas)],
            configs=[apis.CreatableTopicConfig(*config) for config in (configs or {}).items()],
        )
        request = apis.CreateTopicsRequest(topics=[wanted], timeout_ms=30_000)
        created = ask(cluster.listener(replicas[0]), CREATE_TOPICS, 7, request).topics[0]
        assert not created.error_code, created
        self.id: str = created.topic_id

    @property
    def leader(self) -> int:
        return self.cluster.leader(self.key).node

    def send(self, *records: Record, codec: int = 0) -> None:
        """Append these records as one batch."""
        for offset, record in enumerate(records):
            record.offset, record.timestamp = offset, max(record.timestamp, 1)
        data = apis.PartitionProduceData(index=0, records=build_batch(records, codec=codec))
        request = apis.ProduceRequest(
            acks=-1, timeout_ms=30_000, topic_data=[apis.TopicProduceData(name=self.name, partition_data=[data])]
        )
        answer = ask(self.cluster.listener(self.leader), PRODUCE, 9, request)
        assert not answer.responses[0].partition_responses[0].error_code, answer

    def fill(self, *sizes: int) -> None:
        for size in sizes:
            self.send(*(Record(value=b"job") for _ in range(size)))

    def records(self) -> list[Record]:
        """What one Fetch from offset 0 finds."""
        with WireClient(self.cluster.listener(self.leader)) as client:
            data = client.fetch({(self.name, 0): 0}).responses[0].partitions[0].records
        return read_records(data or b"", max_bytes=1 << 24)

    def set_group(self, settings: dict[str, str] | None = None) -> None:
        """Set up the topic's group, which begins at the first record. Returns once all nodes know that."""
        wanted = {"share.auto.offset.reset": "earliest"} | (settings or {})
        changes = [apis.IncrementalAlterableConfig(name=name, value=value) for name, value in wanted.items()]
        request = apis.IncrementalAlterConfigsRequest(
            [apis.IncrementalAlterConfigsResource(GROUP_RESOURCE, self.group, changes)]
        )
        for node in self.cluster.nodes:
            answer = ask(self.cluster.listener(node), ALTER_CONFIGS, 1, request).responses[0]
            assert not answer.error_code, answer

    @contextlib.contextmanager
    def member(self, name: str, node: int = 0) -> Iterator[Member]:
        """A member of the topic's group, at this node or at the leader."""
        with WireClient(self.cluster.listener(node or self.leader)) as client:
            yield Member(client, self, name)


class Member:
    """One share session. ``records`` are those of the last fetch."""

    def __init__(self, client: WireClient, topic: Topic, name: str) -> None:
        self.client, self.topic, self.name = client, topic, name
        self.epoch = -1
        self.records: list[Record] = []

    def _request(self, ranges: tuple[tuple[int, ...], ...] = ()) -> dict[str, Any]:
        self.epoch += 1
        batches = [apis.AcknowledgementBatch(first, last, list(types)) for first, last, *types in ranges]
        topics = [apis.ShareTopic(self.topic.id, [apis.SharePartition(0, batches)])]
        return {
            "group_id": self.topic.group,
            "member_id": self.name,
            "share_session_epoch": self.epoch,
            "topics": topics,
        }

    def begin_fetch(self, most: int = 500, wait_ms: int = 0) -> None:
        """Ask for up to ``most`` records."""
        limits = {"max_records": most, "batch_size": most, "share_acquire_mode": apis.RECORD_LIMIT}
        request = apis.ShareFetchRequest(**self._request(), **limits, max_wait_ms=wait_ms, min_bytes=1)
        self.client.send(SHARE_FETCH, 2, request)

    def end_fetch(self) -> list[tuple[int, int, int]]:
        """The acquired ranges, each with its delivery count."""
        answer = self.client.receive(SHARE_FETCH, 2)
        assert not answer.error_code, answer
        if not answer.responses:
            return []
        partition = answer.responses[0].partitions[0]
        self.records = read_records(partition.records or b"", max_bytes=1 << 24)
        return [(held.first_offset, held.last_offset, held.delivery_count) for held in partition.acquired_records]

    def take(self, most: int = 500) -> list[tuple[int, int, int]]:
        """The next ranges, once there are any."""

        def fetch() -> list[tuple[int, int, int]]:
            self.begin_fetch(most, 500)
            return self.end_fetch()

        ranges: list[tuple[int, int, int]] = until(fetch, READY_S, f"records of {self.topic.name}")
        return ranges

    def ack(self, *ranges: tuple[int, ...]) -> int:
        """Kafka's code for these (first, last, type, ...)."""
        answer = self.client.ask(SHARE_ACKNOWLEDGE, 2, apis.ShareAcknowledgeRequest(**self._request(ranges)))
        return int(answer.error_code or answer.responses[0].partitions[0].error_code)
