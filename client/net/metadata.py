"""The client's metadata: brokers, topics and leaders from Metadata responses. Pure."""

from __future__ import annotations

import msgspec

from logeion.wire import errors
from logeion.wire.apis import MetadataResponse

from ..errors import error_from_code
from ..permissions import add_missing_permission
from .addresses import Address


class PartitionInfo(msgspec.Struct, frozen=True):
    """One partition and its replicas."""

    index: int
    """The partition's number, from 0."""
    leader: int
    """The leader's node id; -1 without a leader."""
    epoch: int
    """The leader epoch; -1 if unknown."""
    replicas: tuple[int, ...]
    """The node ids of all replicas."""
    in_sync: tuple[int, ...]
    """The node ids of the in-sync replicas (ISR)."""
    error_code: int = 0
    """Kafka's error code for this partition; 0 for none."""


class TopicInfo(msgspec.Struct, frozen=True):
    """One topic with its partitions."""

    name: str
    """The topic's name."""
    topic_id: str
    """The topic's unique id; all zeros if the broker has no topic ids."""
    internal: bool
    """Whether it is one of the brokers' own topics."""
    partitions: tuple[PartitionInfo, ...]
    """The partitions, in order."""


class Metadata:
    """The latest known brokers, topics and leaders. An older leader epoch never replaces a newer one (KIP-320)."""

    def __init__(self) -> None:
        self.brokers: dict[int, Address] = {}
        self.racks: dict[int, str | None] = {}
        self.topics: dict[str, TopicInfo] = {}
        self.failed: dict[str, errors.KafkaError] = {}
        self.cluster_id: str | None = None
        self.controller_id: int = -1
        self.heard: int = 0  # the number of responses applied: a change means that there may be news

    def apply_response(self, response: MetadataResponse, *, everything: bool) -> None:
        """Applies a response. ``everything`` says that it lists all topics, so that topics not in it are removed."""
        self.heard += 1
        self.brokers = {broker.node_id: Address(broker.host, broker.port) for broker in response.brokers}
        self.racks = {broker.node_id: broker.rack for broker in response.brokers}
        self.cluster_id = response.cluster_id
        self.controller_id = response.controller_id
        if everything:
            listed = {topic.name for topic in response.topics}
            self.topics = {name: info for name, info in self.topics.items() if name in listed}
            self.failed = {}
        for topic in response.topics:
            name = topic.name or ""
            if topic.error_code:
                self.topics.pop(name, None)
                error = error_from_code(topic.error_code, f"topic {name!r}")
                self.failed[name] = add_missing_permission(error, "DESCRIBE", topic=name)
                continue
            self.failed.pop(name, None)
            known = self.topics.get(name)
            before = {}
            if known is not None and known.topic_id == topic.topic_id:
                before = {partition.index: partition for partition in known.partitions}
            partitions = []
            for entry in sorted(topic.partitions, key=lambda partition: partition.partition_index):
                old = before.get(entry.partition_index)
                if old is not None and 0 <= entry.leader_epoch < old.epoch:
                    partitions.append(old)
                    continue
                partitions.append(
                    PartitionInfo(
                        entry.partition_index,
                        entry.leader_id,
                        entry.leader_epoch,
                        tuple(entry.replica_nodes),
                        tuple(entry.isr_nodes),
                        entry.error_code,
                    )
                )
            self.topics[name] = TopicInfo(name, topic.topic_id, topic.is_internal, tuple(partitions))

    def topic(self, name: str) -> TopicInfo:
        """The topic of this name. Raises the broker's error about the topic, or UnknownTopicOrPartitionError."""
        info = self.topics.get(name)
        if info is not None:
            return info
        raise self.failed.get(name) or errors.UnknownTopicOrPartitionError(f"there is no metadata of topic {name!r}")

    def topic_still_has_id(self, topic: str, topic_id: str) -> bool:
        """Whether the topic still has this id, so was not deleted and created again. True if that is unknown."""
        info = self.topics.get(topic)
        if info is None:
            return not isinstance(self.failed.get(topic), errors.UnknownTopicOrPartitionError)
        return topic_id in ("", info.topic_id)

    def leader_id(self, topic: str, partition: int) -> int:
        """The node id of the partition's leader. Raises UnknownTopicOrPartitionError or LeaderNotAvailableError."""
        return self.leader_epoch_and_topic_id(topic, partition)[0]

    def leader_epoch_and_topic_id(self, topic: str, partition: int) -> tuple[int, int, str]:
        """(the leader's node id, its leader epoch, the topic's id). Raises what ``leader_id`` raises."""
        info = self.topic(topic)
        entry = info.partitions[partition] if 0 <= partition < len(info.partitions) else None
        if entry is None or entry.index != partition:  # a broker may leave partitions out
            entry = next((listed for listed in info.partitions if listed.index == partition), None)
        if entry is None:
            raise errors.UnknownTopicOrPartitionError(
                f"topic {topic!r} has partitions 0 to {len(info.partitions) - 1}, but no partition {partition}"
            )
        if entry.leader < 0 or entry.leader not in self.brokers:
            raise errors.LeaderNotAvailableError(f"{topic}[{partition}] has no leader at this moment")
        return entry.leader, entry.epoch, info.topic_id
