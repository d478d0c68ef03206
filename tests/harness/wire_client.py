"""One connection that speaks Kafka's protocol request by request: what clients hide of fetches is seen here."""

from __future__ import annotations

import time
from typing import Any

from logeion.wire import apis
from logeion.wire.codec import decode_response, encode_request
from tests.harness.raw_client import Connection, batch

PRODUCE, FETCH, LIST_OFFSETS, METADATA, CREATE_TOPICS, DELETE_TOPICS = 0, 1, 2, 3, 19, 20
LATEST = -1
WITHIN_S = 30.0


class WireClient(Connection):
    """Requests and answers, one after the other."""

    _number = 0

    def send(self, key: int, version: int, body: apis.Struct) -> None:
        self._number += 1
        self.socket.sendall(b"".join(encode_request(key, version, self._number, "wire", body)))

    def receive(self, key: int, version: int) -> Any:
        number, answer = decode_response(key, version, self.frame())
        assert number == self._number
        return answer

    def ask(self, key: int, version: int, body: apis.Struct) -> Any:
        self.send(key, version, body)
        return self.receive(key, version)

    # Topics

    def create(self, name: str, partitions: int, replicas: int = 1) -> str:
        """A topic whose partitions can all be written to; its id."""
        topic = apis.CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas)
        deadline = time.monotonic() + WITHIN_S
        while (
            code := self.ask(CREATE_TOPICS, 7, apis.CreateTopicsRequest(topics=[topic], timeout_ms=10_000))
            .topics[0]
            .error_code
        ):
            assert time.monotonic() < deadline, f"creating {name}: error {code}"
            time.sleep(0.05)
        while True:
            asked = apis.MetadataRequest(topics=[apis.MetadataRequestTopic(name=name)])
            told = self.ask(METADATA, 12, asked).topics[0]
            if len(told.partitions) == partitions and all(partition.leader_id >= 0 for partition in told.partitions):
                break
            assert time.monotonic() < deadline, f"{name} has no leaders"
            time.sleep(0.05)
        for number in range(partitions):
            while self.latest(name, number) != 0:
                assert time.monotonic() < deadline, f"{name}-{number} is not served"
                time.sleep(0.05)
        return str(told.topic_id)

    def delete(self, name: str) -> None:
        answer = self.ask(DELETE_TOPICS, 5, apis.DeleteTopicsRequest(topic_names=[name], timeout_ms=10_000))
        assert not answer.responses[0].error_code

    # Records

    def produce(self, topic: str, partition: int, *, acks: int = -1, count: int = 1) -> int:
        """Some records in one batch, acknowledged; the offset of the first."""
        data = apis.PartitionProduceData(index=partition, records=batch(count, b"a value"))
        body = apis.ProduceRequest(
            acks=acks, timeout_ms=10_000, topic_data=[apis.TopicProduceData(name=topic, partition_data=[data])]
        )
        result = self.ask(PRODUCE, 9, body).responses[0].partition_responses[0]
        assert not result.error_code
        return int(result.base_offset)

    def latest(self, topic: str, partition: int) -> int:
        """What ListOffsets calls latest; -1 for an error."""
        asked = apis.ListOffsetsPartition(partition_index=partition, timestamp=LATEST)
        body = apis.ListOffsetsRequest(topics=[apis.ListOffsetsTopic(name=topic, partitions=[asked])])
        return int(self.ask(LIST_OFFSETS, 7, body).topics[0].partitions[0].offset)

    def find(self, topic: str, partition: int, timestamp: int) -> Any:
        """The partition's answer to ListOffsets for a time, or for any special timestamp."""
        asked = apis.ListOffsetsPartition(partition_index=partition, timestamp=timestamp)
        body = apis.ListOffsetsRequest(topics=[apis.ListOffsetsTopic(name=topic, partitions=[asked])])
        return self.ask(LIST_OFFSETS, 11, body).topics[0].partitions[0]

    def fetch(
        self,
        positions: dict[tuple[str, int], int],
        *,
        version: int = 12,
        wait_ms: int = 100,
        min_bytes: int = 1,
        max_bytes: int = 1 << 20,
        session: tuple[int, int] = (0, -1),
        forget: list[tuple[str, int]] | None = None,
    ) -> Any:
        """One Fetch; from version 13 on topics are named by their ids. ``session`` is (id, epoch)."""
        by_id = version >= 13
        topics: dict[str, apis.FetchTopic] = {}
        for (name, partition), offset in positions.items():
            topic = topics.setdefault(name, apis.FetchTopic(**{"topic_id" if by_id else "topic": name}))
            topic.partitions = [
                *topic.partitions,
                apis.FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 20),
            ]
        forgotten = [
            apis.ForgottenTopic(**{"topic_id" if by_id else "topic": name}, partitions=[partition])
            for name, partition in forget or ()
        ]
        body = apis.FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=min_bytes,
            max_bytes=max_bytes,
            session_id=session[0],
            session_epoch=session[1],
            topics=list(topics.values()),
            forgotten_topics_data=forgotten,
        )
        return self.ask(FETCH, version, body)


def ask(bootstrap: str, key: int, version: int, request: apis.Struct, timeout_s: float = WITHIN_S) -> Any:
    """The answer to one request, on a connection of its own. Raises OSError."""
    with WireClient(bootstrap, timeout_s=timeout_s) as client:
        return client.ask(key, version, request)
