"""What a partition's actor is told of the metadata log, and whose slice has to be made again. Pure."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from ... import messages as m
from ...metadata.features import JOURNAL
from ...metadata.image import (
    LOSS,
    BrokerChanged,
    BrokerRegistered,
    ConfigChanged,
    FeatureLevelSet,
    Key,
    MetadataImage,
    MetadataRecord,
    PartitionChanged,
)
from ...metadata.tiers import TierEnded, TierStarted
from .throttles import FOLLOWER_RATE, FOLLOWERS, LEADER_RATE, LEADERS, Shares, replica_throttle_rate

_THROTTLES = frozenset((LEADERS, LEADER_RATE, FOLLOWERS, FOLLOWER_RATE))


class SlicePeers:
    """The nodes of the other replicas, as slices name them. Partitions on the same nodes share one mapping."""

    def __init__(self, node: int) -> None:
        self.node = node
        self._changed = -1
        self._known: dict[tuple[int, ...], dict[int, m.Peer]] = {}

    def peers_for(self, image: MetadataImage, replicas: list[int]) -> dict[int, m.Peer]:
        """The peers of a partition with these replicas."""
        if self._changed != image.brokers_changed:
            self._changed = image.brokers_changed
            self._known.clear()
        found = self._known.get(tuple(replicas))
        if found is None:
            found = self._known[tuple(replicas)] = {
                peer: m.Peer(
                    host=broker.cluster_host,
                    port=broker.cluster_port,
                    broker_epoch=broker.broker_epoch,
                    eligible=image.is_eligible_for_isr(peer),
                )
                for peer in replicas
                if peer != self.node and (broker := image.brokers.get(peer)) is not None
            }
        return found


def build_partition_metadata_slice(
    image: MetadataImage, peers: SlicePeers, broker_epoch: int, applied: int, state: PartitionChanged, among: Shares
) -> m.Slice:
    """The slice of one partition, as this node's actor needs it."""
    topic = image.topic_by_id(state.topic_id)
    return m.Slice(
        topic_id=state.topic_id,
        partition=state.partition,
        leader=state.leader,
        leader_epoch=state.leader_epoch,
        partition_epoch=state.partition_epoch,
        replicas=state.replicas,
        isr=state.isr,
        broker_epoch=broker_epoch,
        peers=peers.peers_for(image, state.replicas),
        applied=applied,
        throttle=0 if topic is None else replica_throttle_rate(image, topic, state, peers.node, among),
        recovering=state.recovering,
        elr=state.elr,
        report_end=state.needs_log_comparison and not state.has_reported_log_end(peers.node),
        report_loss=topic is not None and f"{topic.name}-{state.partition}" not in image.unacknowledged_losses,
        epoch_gap=state.epoch_gap,
        journal=bool(image.features.get(JOURNAL)),
        tier_id=image.tier_id(state.topic_id),
        adding=peers.node in state.adding,
        stopping=tuple(node for node in state.replicas if node in image.shutting_down and node not in image.fenced),
        adding_count=len(state.adding),
    )


def is_same_slice(previous: m.Slice | None, other: m.Slice) -> bool:
    """Whether two slices are equal apart from ``applied``."""
    return previous is not None and msgspec.structs.replace(previous, applied=other.applied) == other


class Dirty:
    """Which slices may have changed since they were last looked at: a broker's change is one pass, not one a record."""

    def __init__(self) -> None:
        self.everything: bool = False
        self._keys: dict[Key, None] = {}
        self._brokers: set[int] = set()
        self._losses: list[str] = []
        self._topics: list[str] = []

    def mark_affected_slices(self, record: MetadataRecord) -> None:
        """This record has been applied."""
        match record:
            case PartitionChanged():
                self._keys[record.topic_id, record.partition] = None
            case BrokerRegistered() | BrokerChanged():
                self._brokers.add(record.node)
            case ConfigChanged() if record.resource == LOSS:
                self._losses.append(record.key)
            case ConfigChanged() if record.key in _THROTTLES:
                self.everything = True
            case FeatureLevelSet() if record.name == JOURNAL:
                self.everything = True
            case TierStarted() | TierEnded():
                self._topics.append(record.topic_id)
            case _:
                pass

    def pop_dirty_keys(self, keys: Iterable[Key], image: MetadataImage) -> list[Key]:
        """The keys whose slices may have changed. These keys count as clean from now on."""
        while self._losses:
            name, _, partition = self._losses.pop().rpartition("-")
            if (topic := image.topic(name)) is not None:
                self._keys[topic.topic_id, int(partition)] = None
        while self._topics:
            if (topic := image.topic_by_id(self._topics.pop())) is not None:
                self._keys.update(((topic.topic_id, number), None) for number in topic.partitions)
        found = list(self._keys)
        if self.everything:
            found = list(keys)
        elif self._brokers:
            for key in keys:
                state = image.partition(*key)
                if key not in self._keys and state is not None and not self._brokers.isdisjoint(state.replicas):
                    found.append(key)
        self._keys.clear()
        self._brokers.clear()
        self.everything = False
        return found
