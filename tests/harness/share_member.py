"""A member of a share group, request by request, and the topic and settings of its group."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from logeion.testing.clusters import Cluster
from logeion.wire import apis
from tests.harness.polling import until
from tests.harness.wire_client import WITHIN_S, WireClient

GROUP_RESOURCE = 32
# (first, last, type, ...) for an acknowledgement, and (first, last, delivery count) for what is acquired.
Range = tuple[int, ...]
HOUR_MS = 3_600_000


def configure(client: WireClient, group: str, settings: Mapping[str, str]) -> int:
    """Kafka's code for setting these on a group."""
    changes = [apis.IncrementalAlterableConfig(name=name, value=value) for name, value in settings.items()]
    resource = apis.IncrementalAlterConfigsResource(GROUP_RESOURCE, group, changes)
    return int(client.ask(44, 1, apis.IncrementalAlterConfigsRequest([resource])).responses[0].error_code)


def new_queue(
    client: WireClient, batches: Iterable[int] = (), settings: Mapping[str, str] | None = None, partitions: int = 1
) -> tuple[str, str]:
    """The name and id of a topic with batches of these sizes. The group of that name begins at the first record."""
    name = f"jobs-{uuid.uuid4().hex[:12]}"
    topic_id = client.create(name, partitions)
    usual = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": str(HOUR_MS)}
    assert configure(client, name, {**usual, **(settings or {})}) == 0
    for size in batches:
        client.produce(name, 0, count=size)
    return name, topic_id


def acquired(answer: apis.ShareFetchResponse) -> dict[int, list[Range]]:
    """The acquired ranges by partition."""
    assert not answer.error_code, answer
    return {
        partition.partition_index: [
            (acquired.first_offset, acquired.last_offset, acquired.delivery_count) for acquired in ranges
        ]
        for topic in answer.responses
        for partition in topic.partitions
        if (ranges := partition.acquired_records)
    }


class Member(WireClient):
    """One connection with one share session. Acknowledgements are for the first of its ``partitions``."""

    def __init__(
        self, bootstrap: str, queue: tuple[str, str], partitions: Sequence[int] = (0,), name: str = ""
    ) -> None:
        super().__init__(bootstrap)
        self.group, self.topic_id = queue
        self.partitions, self.name = partitions, name or uuid.uuid4().hex
        self.epoch = 0

    def beat(self, epoch: int) -> Any:
        return self.ask(76, 1, apis.ShareGroupHeartbeatRequest(self.group, self.name, epoch, None, [self.group]))

    def _session(self, ranges: Sequence[Range], epoch: int | None) -> dict[str, Any]:
        if epoch is None:
            epoch, self.epoch = self.epoch, self.epoch + 1
        named = [apis.SharePartition(number) for number in self.partitions]
        for first, last, *types in ranges:
            named[0].acknowledgement_batches.append(apis.AcknowledgementBatch(first, last, types))
        topics = [apis.ShareTopic(self.topic_id, named)]
        return {"group_id": self.group, "member_id": self.name, "share_session_epoch": epoch, "topics": topics}

    def begin(self, *acks: Range, epoch: int | None = None, most: int = 500, wait_ms: int = 0, **more: Any) -> None:
        """Send a fetch."""
        limits = {"max_records": most, "batch_size": most, "max_wait_ms": wait_ms, "min_bytes": 1}
        self.send(78, 2, apis.ShareFetchRequest(**self._session(acks, epoch), **limits | more))

    def end(self) -> Any:
        """The response to the fetch."""
        return self.receive(78, 2)

    def get(self, *acks: Range, **more: Any) -> Any:
        """The response to a fetch that does not wait."""
        self.begin(*acks, **more)
        return self.end()

    def take(self, **more: Any) -> list[Range]:
        """The next ranges of the first partition, once there are any."""
        found = until(lambda: acquired(self.get(wait_ms=500, **more)), WITHIN_S, f"records of {self.group}")
        return list(found[self.partitions[0]])

    def ack(self, *ranges: Range, epoch: int | None = None, renews: bool = False) -> int:
        """Kafka's code for the whole request, or else for the partition."""
        answer = self.ask(79, 2, apis.ShareAcknowledgeRequest(**self._session(ranges, epoch), is_renew_ack=renews))
        return int(answer.error_code or (ranges and answer.responses[0].partitions[0].error_code) or 0)


@contextlib.contextmanager
def busy_queue(nodes: Cluster, name: str) -> Iterator[Member]:
    """A queue and a topic of this name, and the one worker.

    Offsets 0 to 4 are accepted, 5 to 7 locked, 8 accepted, 9 rejected, 10 and 11 delayed, and 12 to 15 waiting.
    """
    nodes.topic(1, name=name)
    hour = str(HOUR_MS)
    settings = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": hour}
    with WireClient(nodes.address(nodes.leader(name))) as wire:
        assert configure(wire, name, settings | {"share.retry.delay.ms": hour}) == 0
        wire.produce(name, 0, count=12)
        topic_id = wire.ask(3, 12, apis.MetadataRequest([apis.MetadataRequestTopic(name=name)])).topics[0].topic_id
        with Member(nodes.address(nodes.leader(name)), (name, topic_id)) as worker:
            assert worker.take() == [(0, 11, 1)]
            accept, release = apis.ACK_ACCEPT, apis.ACK_RELEASE
            assert worker.ack((0, 4, accept), (8, 11, accept, apis.ACK_REJECT, release, release)) == 0
            wire.produce(name, 0, count=4)
            found = wire.ask(10, 3, apis.FindCoordinatorRequest(name))
            with Member(f"{found.host}:{found.port}", (name, topic_id), name=worker.name) as joining:
                until(lambda: joining.beat(0).assignment, WITHIN_S, "an assignment")
            yield worker
