"""Requests of Gateways to the Controller on behalf of clients: topics, settings, elections, features and voters."""

from __future__ import annotations

import msgspec

from .base import Message


class TopicToCreate(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One topic of a CreateTopics: counts of -1 mean the default; ``assignments`` maps partition to replicas."""

    name: str
    partitions: int = -1
    replication_factor: int = -1
    assignments: dict[int, list[int]] = {}
    configs: dict[str, str | None] = {}


class TopicResult(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The result for one topic; ``code`` 0 is success."""

    name: str
    topic_id: str = ""
    code: int = 0
    reason: str = ""
    partitions: int = -1
    replication_factor: int = -1


class CreateTopics(Message, frozen=True, kw_only=True):
    """Gateway to Controller: CreateTopics (KIP-4), also for auto-creation. ``internal``: the cluster itself asks, and
    may create internal topics."""

    topics: list[TopicToCreate]
    validate_only: bool = False
    internal: bool = False


class DeleteTopics(Message, frozen=True, kw_only=True):
    """Gateway to Controller: delete topics by name or by id."""

    names: list[str] = []
    topic_ids: list[str] = []


class GrowTopic(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One topic of a CreatePartitions: the new total, never fewer than before (KIP-195)."""

    name: str
    count: int
    assignments: list[list[int]] | None = None


class CreatePartitions(Message, frozen=True, kw_only=True):
    """Gateway to Controller: grow these topics."""

    topics: list[GrowTopic]
    validate_only: bool = False


class TopicsChanged(Message, frozen=True, kw_only=True):
    """Controller to Gateway: a result for each topic, in the request's order; visible once ``committed`` is applied."""

    results: list[TopicResult]
    committed: int


class ConfigChange(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The change of one key: ``operation`` is ``set``, ``delete``, ``append`` or ``subtract`` (KIP-339)."""

    key: str
    operation: str
    value: str | None = None


class AlterConfigs(Message, frozen=True, kw_only=True):
    """Gateway to Controller: change one resource's configuration, all changes or none.

    ``resource`` is ``topic`` or ``broker``; ``replace`` drops every key that is not named (the old AlterConfigs).
    """

    resource: str
    name: str
    changes: list[ConfigChange]
    validate_only: bool = False
    replace: bool = False


class ConfigsAltered(Message, frozen=True, kw_only=True):
    """Controller to Gateway: the changes are made, and visible once ``committed`` is applied."""

    committed: int


class AllocateProducerIds(Message, frozen=True, kw_only=True):
    """Gateway to Controller: allocate a block of producer ids that were never used and belong to this Gateway alone."""

    node: int


class ProducerIdsAllocated(Message, frozen=True, kw_only=True):
    """Controller to Gateway: ``count`` ids from ``first``."""

    first: int
    count: int


class PartitionToElect(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One partition of an ElectLeaders."""

    topic: str
    partition: int


class PartitionResult(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The result for one partition; ``code`` 0 is success."""

    topic: str
    partition: int
    code: int = 0
    reason: str = ""


class ElectLeaders(Message, frozen=True, kw_only=True):
    """Gateway to Controller: ElectLeaders (KIP-183, KIP-460); no partitions means all of them."""

    partitions: list[PartitionToElect] | None = None
    unclean: bool = False


class PartitionToReassign(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One partition of an AlterPartitionReassignments; ``replicas`` None cancels the reassignment under way."""

    topic: str
    partition: int
    replicas: list[int] | None = None


class ReassignPartitions(Message, frozen=True, kw_only=True):
    """Gateway to Controller: AlterPartitionReassignments (KIP-455, KIP-860)."""

    partitions: list[PartitionToReassign]
    allow_factor_change: bool = True


class PartitionsDecided(Message, frozen=True, kw_only=True):
    """Controller to Gateway: one result for each partition; visible once ``committed`` is applied."""

    results: list[PartitionResult]
    committed: int


class FeatureChange(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One feature's new level; 0 removes it. ``upgrade`` is Kafka's type: 1 upgrade, 2 safe and 3 unsafe downgrade."""

    name: str
    level: int
    upgrade: int = 1


class UpdateFeatures(Message, frozen=True, kw_only=True):
    """Gateway to Controller: finalise feature levels (KIP-584), all or none."""

    changes: list[FeatureChange]
    validate_only: bool = False


class UnregisterNode(Message, frozen=True, kw_only=True):
    """Gateway to Controller: remove the registration of this node; a node that still runs registers again.

    ``forked``: a Controller asks, because the node's metadata contradicts the quorum's.
    """

    node: int
    forked: bool = False


class ChangeVoters(Message, frozen=True, kw_only=True):
    """Gateway to Controller: add or remove one voter (KIP-853); one change at a time."""

    add: int | None = None
    remove: int | None = None


class DescribeQuorum(Message, frozen=True, kw_only=True):
    """Gateway to Controller: describe the metadata quorum: its leader, and the end of each voter's log (KIP-595)."""


class VoterState(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One voter or observer, as the quorum's leader knows it.

    ``contact_ms`` is how long ago the leader last heard from it, -1 if never. A ``blank`` voter has lost its log, and
    does not count for a majority yet.
    """

    voter: int
    end: int
    contact_ms: int = -1
    blank: bool = False


class QuorumDescribed(Message, frozen=True, kw_only=True):
    """Controller to Gateway: the metadata quorum as its leader sees it."""

    leader: int
    term: int
    committed: int
    voters: list[VoterState]
    observers: list[VoterState] = []


AnyControllerRequest = (
    CreateTopics
    | DeleteTopics
    | CreatePartitions
    | TopicsChanged
    | AlterConfigs
    | ConfigsAltered
    | AllocateProducerIds
    | ProducerIdsAllocated
    | ElectLeaders
    | ReassignPartitions
    | PartitionsDecided
    | UpdateFeatures
    | UnregisterNode
    | ChangeVoters
    | DescribeQuorum
    | QuorumDescribed
)
