"""Topics and their configuration: what is allowed, and the records that make it so. Pure.

Each function looks at the image and returns records, or raises the ``KafkaError`` to answer with; none changes the
image. Names, counts and codes are Kafka's (KIP-4, KIP-195, KIP-339, KIP-516).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import msgspec

from logeion.wire.errors import (
    InvalidPartitionsError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    InvalidTopicError,
    TopicAlreadyExistsError,
    UnknownTopicIdError,
    UnknownTopicOrPartitionError,
)

from ..messages import GrowTopic, TopicToCreate
from ..metadata.image import (
    ConfigChanged,
    MetadataImage,
    MetadataRecord,
    PartitionChanged,
    TopicCreated,
    TopicDeleted,
)
from ..metadata.reach import unreachable_nodes
from ..rules.topic_names import INTERNAL_TOPICS, REPLICAS, validate_topic_name
from ..settings.group_settings import group_setting_ranges
from ..settings.sections import GroupsSection
from . import features, mirrors, tiers
from .configs import GroupLimits, validate_new_topic_configs
from .placement import place_replicas

# Programs match the words of Kafka's common errors. So the messages with a capital letter keep Kafka's spelling.
NOT_HOSTED = "This server does not host this topic-partition."


class Defaults(msgspec.Struct, frozen=True, kw_only=True):
    """What a new topic gets if the request does not say, and the limit for the cluster's partitions.

    The ``voters`` are known from the start, whether or not they have registered yet. ``ignores_case``: the disk
    cannot hold two topics whose names differ only in case.
    """

    partitions: int = 1
    replication_factor: int = 1
    partitions_max: int = 2_000
    voters: tuple[int, ...] = ()
    ignores_case: bool = False
    groups: GroupLimits = msgspec.field(default_factory=lambda: group_setting_ranges(GroupsSection()))


def _check_name_available(image: MetadataImage, name: str, internal: bool, ignores_case: bool) -> None:
    if name in INTERNAL_TOPICS and not internal:
        raise InvalidTopicError(f"{name} is internal: the cluster creates it when it is needed")
    if image.topic(name) is not None:
        raise TopicAlreadyExistsError(f"Topic {name!r} already exists.")
    same = image.colliding_topic_name(name)
    if same is not None:
        raise InvalidTopicError(f"Topic {name!r} collides with existing topic: {same}")
    for topic in image.topics.values() if ignores_case else ():
        if topic.name.lower() == name.lower():
            raise InvalidTopicError(
                f"topic {name!r} and the existing topic {topic.name!r} would be one directory: this disk ignores case"
            )


def create_topic(
    image: MetadataImage, defaults: Defaults, wanted: TopicToCreate, internal: bool, new_id: Callable[[], str]
) -> list[MetadataRecord]:
    """The records of a new topic: itself, its configuration, its partitions (all in leader epoch 0).

    A replication factor of 0 means three, or the number of nodes if that is smaller. Only internal topics and the
    configured default may use it. Nodes that are away and voters that have not started count, too: the factor never
    grows later.
    """
    validate_topic_name(wanted.name)
    _check_name_available(image, wanted.name, internal, defaults.ignores_case)
    configs = validate_new_topic_configs(image, wanted.configs)
    if wanted.assignments:
        replicas = _validate_assignments(image, wanted.assignments)
        _check_partition_limit(image, defaults, len(replicas))
    else:
        partitions = defaults.partitions if wanted.partitions == -1 else wanted.partitions
        if partitions < 1:
            raise InvalidPartitionsError("Number of partitions was set to an invalid non-positive value.")
        _check_partition_limit(image, defaults, partitions)
        factor = _replication_factor(defaults, wanted, internal)
        if factor is None:
            factor = min(REPLICAS, len(image.brokers) + len(_awaited_voters(image, defaults)))
        replicas = _place_replicas(image, defaults, partitions, factor)
    topic_id = new_id()
    set_on_it = [
        ConfigChanged(resource="topic", name=wanted.name, key=key, value=value) for key, value in configs.items()
    ]
    records: list[MetadataRecord] = [*features.required_feature_records(image, set_on_it)]
    mirrors.check_mirror_topic_configs(image, set_on_it)
    records += [TopicCreated(topic_id=topic_id, name=wanted.name, internal=internal), *set_on_it]
    records += tiers.tiering_switch_records(image, topic_id, set_on_it, new_id)
    return records + _new_partition_records(image, topic_id, 0, replicas)


def needs_more_nodes(image: MetadataImage, defaults: Defaults, wanted: TopicToCreate, internal: bool) -> bool:
    """Whether this topic would have replicas on voters that have not registered yet."""
    few = len(image.brokers) < REPLICAS and bool(_awaited_voters(image, defaults))
    automatic = not wanted.assignments and _replication_factor(defaults, wanted, internal) is None
    return few and automatic and image.topic(wanted.name) is None


def _awaited_voters(image: MetadataImage, defaults: Defaults) -> list[int]:
    """The voters that are not registered. The metadata log names the voters only once they have changed."""
    return sorted(set(image.voters or defaults.voters) - image.brokers.keys())


def _replication_factor(defaults: Defaults, wanted: TopicToCreate, internal: bool) -> int | None:
    """The replication factor, None if it depends on how many nodes there are."""
    factor = defaults.replication_factor if wanted.replication_factor == -1 else wanted.replication_factor
    return None if factor == 0 and (internal or wanted.replication_factor == -1) else factor


def delete_topic(image: MetadataImage, name: str, topic_id: str) -> list[MetadataRecord]:
    """The records that delete this topic, found by name, or by id if the name is empty."""
    topic = image.topic(name) if name else image.topic_by_id(topic_id)
    if topic is None:
        if name:
            raise UnknownTopicOrPartitionError(f"there is no topic {name!r}. {NOT_HOSTED}")
        raise UnknownTopicIdError(f"there is no topic with id {topic_id}")
    if topic.internal:
        raise InvalidTopicError(f"{topic.name} is internal: its records are the cluster's own, it cannot be deleted")
    return [TopicDeleted(topic_id=topic.topic_id), *tiers.tier_ended_records(image, topic)]


def add_partitions(image: MetadataImage, defaults: Defaults, wanted: GrowTopic) -> list[MetadataRecord]:
    """The records of the partitions above those that exist; the replication factor is that of partition 0."""
    topic = image.topic(wanted.name)
    if topic is None:
        raise UnknownTopicOrPartitionError(f"there is no topic {wanted.name!r}. {NOT_HOSTED}")
    if topic.internal:
        raise InvalidTopicError(f"{topic.name} is internal: its number of partitions is fixed")
    present = len(topic.partitions)
    if wanted.count == present:
        raise InvalidPartitionsError(f"Topic already has {present} partition(s).")
    if wanted.count < present:
        raise InvalidPartitionsError(
            f"The topic {topic.name} currently has {present} partition(s); {wanted.count} would not be an increase."
        )
    added = wanted.count - present
    _check_partition_limit(image, defaults, added)
    if wanted.assignments is not None:
        if len(wanted.assignments) != added:
            raise InvalidReplicaAssignmentError(
                f"{len(wanted.assignments)} assignments for {added} new partitions of {topic.name!r}"
            )
        replicas = _validate_assignments(image, dict(enumerate(wanted.assignments)))
    else:
        first = topic.partitions[0]
        replicas = _place_replicas(image, defaults, added, len(first.replicas) - len(first.removing))
    return _new_partition_records(image, topic.topic_id, present, replicas)


def _validate_assignments(image: MetadataImage, assignments: Mapping[int, Sequence[int]]) -> list[list[int]]:
    """The replicas by partition, from 0 without a gap, all of one replication factor and on registered brokers."""
    if sorted(assignments) != list(range(len(assignments))):
        raise InvalidReplicaAssignmentError("the assigned partitions must be numbered from 0 without a gap")
    found = [list(assignments[partition]) for partition in range(len(assignments))]
    for partition, replicas in enumerate(found):
        if not replicas:
            raise InvalidReplicaAssignmentError(f"partition {partition} is assigned to no broker")
        if len(set(replicas)) < len(replicas):
            raise InvalidReplicaAssignmentError(f"partition {partition} is assigned twice to one broker")
        if len(replicas) != len(found[0]):
            raise InvalidReplicaAssignmentError("all partitions of a topic need the same number of replicas")
        unknown = [broker for broker in replicas if broker not in image.brokers]
        if unknown:
            raise InvalidReplicaAssignmentError(f"partition {partition} is assigned to unknown broker {unknown[0]}")
        check_not_cordoned(image, replicas, f"partition {partition}")
    return found


def check_not_cordoned(image: MetadataImage, nodes: Sequence[int], where: str) -> None:
    """Raises ``InvalidReplicaAssignmentError`` if one of these nodes takes no new replicas."""
    for node in filter(image.is_cordoned, nodes):
        raise InvalidReplicaAssignmentError(f"{where}: {_format_drained_error(node)}")


def _format_drained_error(node: int) -> str:
    return f"broker {node} is drained, and takes no new replicas until `logeion cluster undrain {node}`"


def _place_replicas(image: MetadataImage, defaults: Defaults, partitions: int, factor: int) -> list[list[int]]:
    """Replicas on live nodes, and on others only if the factor needs them (they follow once they are back)."""
    awaited = _awaited_voters(image, defaults)[: max(0, factor - len(image.brokers))]
    _check_replication_factor(image, factor, len(awaited))
    takers = [node for node in image.brokers if not image.is_cordoned(node)] + awaited
    live = [node for node in takers if image.is_eligible_for_isr(node)]
    if factor > len(takers) or not live:
        drained = min(image.brokers.keys() - set(takers))
        raise InvalidReplicationFactorError(
            f"too few brokers for replication factor {factor}: {_format_drained_error(drained)}"
        )
    racks = {node: broker.rack for node, broker in image.brokers.items()}
    placed = image.partition_count
    replicas = place_replicas(live, partitions, min(factor, len(live)), placed, racks)
    if factor > len(live):
        away = sorted(set(takers) - set(live))
        for at, nodes in enumerate(replicas, placed):
            nodes += (away[at % len(away) :] + away[: at % len(away)])[: factor - len(live)]
    return replicas


def _check_replication_factor(image: MetadataImage, factor: int, awaited: int) -> None:
    if factor < 1 and any(map(image.is_eligible_for_isr, image.brokers)):
        raise InvalidReplicationFactorError("Replication factor must be larger than 0, or -1 to use the default value.")
    if factor > len(image.brokers) + awaited:
        raise InvalidReplicationFactorError(
            f"Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be "
            f"reached because only {len(image.brokers)} broker(s) are registered"
        )
    if not any(map(image.is_eligible_for_isr, image.brokers)):
        raise InvalidReplicationFactorError("no broker is there that could lead a partition")


def _check_partition_limit(image: MetadataImage, defaults: Defaults, added: int) -> None:
    placed = image.partition_count
    if placed + added > defaults.partitions_max:
        raise InvalidPartitionsError(
            f"{added} partitions on top of {placed} are more than limits.partitions = {defaults.partitions_max}: "
            "ask for fewer or raise the limit"
        )


def _new_partition_records(
    image: MetadataImage, topic_id: str, first: int, assigned: Sequence[list[int]]
) -> list[MetadataRecord]:
    records: list[MetadataRecord] = []
    unreachable = unreachable_nodes(image)
    for partition, replicas in enumerate(assigned, first):
        isr = [node for node in replicas if image.is_eligible_for_isr(node)]
        if not isr:
            raise InvalidReplicaAssignmentError(f"none of the brokers {replicas} of partition {partition} is there")
        records.append(
            PartitionChanged(
                topic_id=topic_id,
                partition=partition,
                replicas=replicas,
                isr=isr,
                leader=next((node for node in isr if node not in unreachable), isr[0]),
                leader_epoch=0,
                partition_epoch=0,
            )
        )
    return records
