"""The metadata with which a cluster goes on after most voters are lost. Pure.

The newest surviving metadata may lack the old quorum's last decisions. So the survivors' disks decide who leads, and
every number that must be unique leaps past those that the old quorum may have given out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from logeion.log.config import TIERED
from logeion.log.formats.epochs import EpochCache
from logeion.wire.errors import ConfigError

from ..metadata.features import TIERING_VERSION
from ..metadata.image import (
    ConfigChanged,
    FeatureLevelSet,
    Key,
    LogEnd,
    MetadataImage,
    PartitionChanged,
    ProducerIdsReserved,
    TopicCreated,
)
from ..metadata.leaps import EPOCH_LEAP, ID_LEAP
from ..metadata.safety import UNCLEAN
from ..metadata.tiers import TierStarted
from . import brokers, comparison, voters
from .elections import NOBODY


class Copy(msgspec.Struct, frozen=True):
    """A partition's log on a survivor's disk. ``epoch`` is the leader epoch of its last good batch, or -1.

    A ``failed`` log does not open, because a sync has failed. For the later fields see ``at_rest.Extent``.
    """

    topic: str
    topic_id: str
    partition: int
    start: int
    end: int
    epoch: int
    failed: bool = False
    damaged: bool = False
    readable_end: int = 0
    committed: int = 0
    epochs: list[tuple[int, int]] = []
    tier_id: str = ""


class SurvivorReport(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a stopped node has. ``metadata`` is the last term and the end of its metadata log, if it has that log."""

    node: int
    cluster_id: str
    generation: int
    metadata: tuple[int, int] | None
    copies: list[Copy]


class Findings(NamedTuple):
    """The partitions and topics that the operator has to look at, by name."""

    without_copy: list[str]
    out_of_sync: list[str]
    adopted: list[str]
    strays: list[str]
    damaged: list[str]
    unclean: list[str]


def choose_first_voter(reports: Sequence[SurvivorReport]) -> int:
    """The survivor with the newest metadata. Raises ``ConfigError``."""
    if len({report.cluster_id for report in reports}) > 1:
        raise ConfigError("the reports are from different clusters")
    if len({report.node for report in reports}) < len(reports):
        raise ConfigError("two reports are from the same node")
    ranked = [(report.metadata, -report.node) for report in reports if report.metadata is not None]
    if not ranked:
        raise ConfigError("no survivor has the metadata log: start a new cluster, and restore a backup")
    return -max(ranked)[1]


def rewrite_image_for_recovery(image: MetadataImage, reports: Sequence[SurvivorReport]) -> Findings:
    """Change the first voter's image into that of the recovered cluster."""
    copies: dict[Key, dict[int, Copy]] = defaultdict(dict)
    for report in reports:
        for copy in report.copies:
            copies[copy.topic_id, copy.partition][report.node] = copy
    findings = Findings([], [], [], [], [], [])
    # The old quorum may never have committed the last deletions in this image.
    image.deleted.clear()
    _adopt_unknown_partitions(image, copies, findings)
    _adopt_newer_tier_ids(image, copies, findings)
    image.tier_removals.clear()
    # One node's value becomes the cluster's when the lost nodes with a safer value are removed.
    on_a_node = "true" in image.safety_setting_by_node(UNCLEAN).values()
    for topic in image.topics.values():
        # Otherwise the first node to start would lead, even with an empty disk.
        if image.allows_unclean_election(topic.name) or (
            on_a_node and UNCLEAN not in image.config_overrides("topic", topic.name)
        ):
            findings.unclean.append(topic.name)
            image.apply(ConfigChanged(resource="topic", name=topic.name, key=UNCLEAN, value="false"))
    for state in list(image.partitions()):
        name = f"{image.topics[state.topic_id].name}-{state.partition}"
        held, in_sync = copies[state.topic_id, state.partition], {*state.isr, *state.elr}
        if not held:
            findings.without_copy.append(name)
        elif in_sync.isdisjoint(held):
            findings.out_of_sync.append(name)
        findings.damaged.extend(f"{name}@{node}" for node, copy in held.items() if copy.failed or copy.damaged)
        # A log without records is never synced, so an in-sync survivor may have no directory. A lost replica may
        # know better, so both stay eligible, and their logs are compared as after any restart (C8).
        eligible = _nodes_with_best_log(state, held) if held else in_sync
        image.apply(_leaderless_partition_state(state, held, eligible))
    image.apply_all(
        [brokers.broker_status_record(image, node, fenced=True, shutting_down=False) for node in image.brokers]
    )
    image.apply_all(voters.voter_change_records(image, [choose_first_voter(reports)]))
    image.apply(ProducerIdsReserved(next_id=image.next_producer_id + ID_LEAP))
    return findings


def _nodes_with_best_log(state: PartitionChanged, held: dict[int, Copy]) -> set[int]:
    """The nodes whose logs win the comparison of an election (docs/internals/replication.md, C8).

    A copy outside ISR and ELR takes part, because it may have joined them after the last surviving metadata.
    """
    ends = [LogEnd(node, copy.epoch, copy.start, copy.end) for node, copy in held.items()]
    compared = comparison.rank_by_log_end(ends, state.epoch_gap)
    ranks = {node: (not copy.failed, compared[node], not copy.damaged) for node, copy in held.items()}
    members = [node for node in (*state.isr, *state.elr) if node in held and not held[node].failed]
    if members:
        member = held[max(members, key=ranks.__getitem__)]
        ranks = {
            node: rank
            for node, rank in ranks.items()
            if node in members or not _has_diverged_from_member(held[node], member, state.leader_epoch)
        }
    return {node for node, rank in ranks.items() if rank == max(ranks.values())}


def _has_diverged_from_member(copy: Copy, member: Copy, leader_epoch: int) -> bool:
    """Whether the copy has uncommitted records of an earlier leader where a member of ISR or ELR has other records."""
    if not 0 <= member.epoch < copy.epoch < leader_epoch:
        return False
    _, shared_end = EpochCache(copy.epochs).end_offset_for(member.epoch, copy.end)
    return copy.committed <= shared_end < member.end


def _leaderless_partition_state(state: PartitionChanged, held: dict[int, Copy], eligible: set[int]) -> PartitionChanged:
    """The eligible nodes are the ELR. Every holder is a replica, or it would delete its copy."""
    replicas = list(dict.fromkeys([*state.replicas, *sorted(held)]))
    elr = [node for node in replicas if node in eligible]
    return PartitionChanged(
        topic_id=state.topic_id,
        partition=state.partition,
        replicas=replicas,
        isr=[],
        leader=NOBODY,
        leader_epoch=max([state.leader_epoch, *(copy.epoch for copy in held.values())]) + EPOCH_LEAP,
        partition_epoch=state.partition_epoch + EPOCH_LEAP,
        elr=elr,
        last_known=elr[:1] or state.last_known,
        epoch_gap=state.epoch_gap,
    )


def _adopt_unknown_partitions(image: MetadataImage, copies: dict[Key, dict[int, Copy]], findings: Findings) -> None:
    """Add the topics and partitions that are newer than the metadata."""
    for (topic_id, number), held in sorted(copies.items()):
        name = next(iter(held.values())).topic
        if topic_id not in image.topics:
            # An internal topic is useless without its exact number of partitions.
            if name.startswith("__") or image.topic(name) is not None:
                findings.strays.append(f"{name}-{number}")
                continue
            image.apply(TopicCreated(topic_id=topic_id, name=name))
            _disable_retention(image, name, findings)
        for index in range(len(image.topics[topic_id].partitions), number + 1):
            image.apply(
                PartitionChanged(
                    topic_id=topic_id, partition=index, replicas=sorted(held), isr=[], leader=NOBODY,
                    leader_epoch=0, partition_epoch=0,
                )
            )  # fmt: skip


def _adopt_newer_tier_ids(image: MetadataImage, copies: dict[Key, dict[int, Copy]], findings: Findings) -> None:
    """Add the tier ids that are newer than the metadata. Without its tier id, a log would give up its remote part."""
    ended = {"", *image.tier_removals, image.last_removed_tier.tier_id if image.last_removed_tier else ""}
    found: dict[str, set[str]] = defaultdict(set)
    for (topic_id, _), held in copies.items():
        # A copy that is behind may have missed the end of its tier id.
        newest = max((copy.epoch, copy.end) for copy in held.values())
        found[topic_id] |= {copy.tier_id for copy in held.values() if (copy.epoch, copy.end) == newest} - ended
    for topic_id, tier_ids in sorted(found.items()):
        if topic_id in image.topics and tier_ids and image.tier_id(topic_id) not in tier_ids:
            name = image.topics[topic_id].name
            image.apply(FeatureLevelSet(name=TIERING_VERSION, level=1))
            image.apply(TierStarted(topic_id=topic_id, tier_id=min(tier_ids)))
            image.apply(ConfigChanged(resource="topic", name=name, key=TIERED, value="true"))
            _disable_retention(image, name, findings)


def _disable_retention(image: MetadataImage, name: str, findings: Findings) -> None:
    """The topic's newest settings are lost, so it must delete nothing until the operator has set them again."""
    if name not in findings.adopted:
        findings.adopted.append(name)
    for key, value in (("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")):
        image.apply(ConfigChanged(resource="topic", name=name, key=key, value=value))
