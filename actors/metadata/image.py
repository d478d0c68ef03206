"""The records of the metadata log, and the image they add up to.

The Controller commits the records, and every Node and Gateway applies them in order. All of them decide by the image
alone. Pure: no I/O, no clock, no randomness.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from types import MappingProxyType

import msgspec

from logeion.log.config import BROKER_NAMES, TOPIC_CONFIGS
from logeion.wire.copies import MARK
from logeion.wire.mirrors import PROMOTED

from .deleted import DeletedTopics
from .entry import MetadataEntry
from .mirrors import CopyProgress, MirrorChanged, MirrorDeleted, MirrorStop
from .safety import (
    SAFETY,
    SAFETY_VERSION,
    SHARED,
    Adopted,
    files_by_node,
    longest_retentions,
    safest_settings,
    values_by_node,
)
from .security import AclChanged, CredentialChanged, QuotaChanged, SecurityImage, SecurityRecord
from .tiers import TierEnded, TierRecord, TierRemoved, TierStarted

METADATA_VERSION = "metadata.version"
CORDONED = "cordoned.log.dirs"
QUORUM, ADDRESS = "quorum", "address"
LOSS, HISTORY, UNREACHABLE = "loss", "history", "unreachable"
# The topic configs that name its throttled replicas (KIP-73).
THROTTLED = frozenset(("leader.replication.throttled.replicas", "follower.replication.throttled.replicas"))


Key = tuple[str, int]
"""A partition: its topic's id, and its number."""


class ClusterCreated(MetadataEntry, frozen=True, kw_only=True):
    """The first record of a cluster."""

    cluster_id: str
    metadata_version: int = 1
    # The levels of the other features with which the cluster begins.
    features: dict[str, int] = {}


class BrokerRegistered(MetadataEntry, frozen=True, kw_only=True):
    """A node's registration; its broker epoch is this record's offset (KIP-631). It begins fenced.

    ``cluster_host`` and ``cluster_port`` are where the node accepts other hosts' lanes (port 0: nowhere). ``boot_id``
    tells a crash of the host from a crash of its processes, and ``mount_id`` a lost volume. ``features`` maps a
    feature to the [min, max] levels that the node's release supports.
    """

    node: int
    incarnation: str
    directory_id: str
    host: str
    port: int
    broker_epoch: int
    rack: str | None = None
    admin: str = ""
    cluster_host: str = ""
    cluster_port: int = 0
    boot_id: str = ""
    mount_id: str = ""
    features: dict[str, list[int]] = {}
    # The name of the listener at ``host`` and ``port``, and the addresses of the other listeners by their names.
    listener: str = "PLAINTEXT"
    more_listeners: dict[str, tuple[str, int]] = {}

    def listener_address(self, listener: str) -> tuple[str, int] | None:
        """Where clients reach the listener of this name; None if the node has no such listener."""
        return (self.host, self.port) if listener == self.listener else self.more_listeners.get(listener)


class BrokerChanged(MetadataEntry, frozen=True, kw_only=True):
    """Whether a registered node is fenced (leads nothing, is in no ISR), and whether it is shutting down (KIP-841).

    ``unregistered``: the node was removed. A release that does not know this field reads the node as fenced, which has
    the same effect.
    """

    node: int
    broker_epoch: int
    fenced: bool
    shutting_down: bool = False
    unregistered: bool = False


class FeatureLevelSet(MetadataEntry, frozen=True, kw_only=True):
    """A feature's finalised level (KIP-584), 0 for none; ``metadata.version`` is one of them."""

    name: str
    level: int


class TopicCreated(MetadataEntry, frozen=True, kw_only=True):
    """A topic, by an id that is never used again (KIP-516; 32 hex digits)."""

    topic_id: str
    name: str
    internal: bool = False


class TopicDeleted(MetadataEntry, frozen=True, kw_only=True):
    """The topic, its partitions and its configuration are gone."""

    topic_id: str


class LogEnd(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How far the log of a node's replica reaches. ``epoch`` is the leader epoch of its last record, or -1."""

    node: int
    epoch: int
    start: int
    end: int


class PartitionChanged(MetadataEntry, frozen=True, kw_only=True):
    """The whole state of one partition; it replaces the state before.

    ``leader`` is -1 where no replica leads. ``elr`` are replicas that may lead though they are out of the ISR, and
    ``last_known`` is the last leader once ISR and ELR are empty (KIP-966). ``recovering``: the leader was elected
    uncleanly, and is alone in the ISR until it reports that it serves. ``adding`` and ``removing`` are the replicas of
    a reassignment under way (KIP-455).

    The last three fields serve the comparison of logs (docs/internals/replication.md, C8 and L16). ``restarted`` are
    the members of the ELR whose nodes have started again. ``ends`` is what the replicas have reported since the last
    leader went. No member of ISR or ELR has a record of a leader epoch between the two of ``epoch_gap``.
    """

    topic_id: str
    partition: int
    replicas: list[int]
    isr: list[int]
    leader: int
    leader_epoch: int
    partition_epoch: int
    elr: list[int] = []
    last_known: list[int] = []
    recovering: bool = False
    adding: list[int] = []
    removing: list[int] = []
    restarted: tuple[int, ...] = ()
    ends: tuple[LogEnd, ...] = ()
    epoch_gap: tuple[int, int] | None = None

    @property
    def needs_log_comparison(self) -> bool:
        """Whether the next leader may have to be found by a comparison of logs."""
        return self.leader < 0 and bool(self.restarted)

    def has_reported_log_end(self, node: int) -> bool:
        """Whether the end of this node's log is known."""
        return any(end.node == node for end in self.ends)

    def is_under_min_isr(self, min_insync: int) -> bool:
        """Whether too few replicas are in sync for the leader to acknowledge records."""
        return len(self.isr) < needed_in_sync(min_insync, self.replicas, len(self.adding), self.elr)


def needed_in_sync(min_insync: int, replicas: Sequence[int], adding: int, elr: Sequence[int]) -> int:
    """How many replicas must be in sync for the high watermark to move (docs/internals/replication.md, L3).

    The ``adding`` replicas of a reassignment count only while there is an ELR, which must keep all committed records.
    """
    return min(min_insync, len(replicas) - (0 if elr else adding))


class ConfigChanged(MetadataEntry, frozen=True, kw_only=True):
    """One configuration key of a resource; without a value, the key returns to its default.

    The resources are ``topic``, ``group`` and ``client-metrics`` by name, and ``broker`` by id, or "" for all brokers.
    The resource ``quorum`` is not for clients: it holds the ``address`` (HOST:PORT) of each voter, by the voter's id. A
    release that does not know ``quorum`` keeps the record and ignores it, so it needs no level of metadata.version.
    The same holds for ``loss``, ``history`` and ``safety``: see the modules of these names in ``controller/``.
    It also holds for ``unreachable``: see ``reach``. And for ``mute``: see ``logeion.findings.mutes``.
    """

    resource: str
    name: str
    key: str
    value: str | None = None


class ProducerIdsReserved(MetadataEntry, frozen=True, kw_only=True):
    """The producer ids below ``next_id`` are taken, counted from the cluster's first id (``rules/producer_ids``)."""

    next_id: int


MetadataRecord = (
    ClusterCreated
    | BrokerRegistered
    | BrokerChanged
    | FeatureLevelSet
    | TopicCreated
    | TopicDeleted
    | PartitionChanged
    | ConfigChanged
    | ProducerIdsReserved
    | SecurityRecord
    | MirrorChanged
    | MirrorDeleted
    | MirrorStop
    | TierRecord
)

# The fields of a partition that are lists of nodes.
_LISTS = ("replicas", "isr", "elr", "last_known", "adding", "removing")
_NOTHING: Mapping[str, str] = MappingProxyType({})


class Topic(msgspec.Struct, kw_only=True):
    """One topic of the image. ``changed`` is the image's ``version`` at the topic's last change: a cached encoding of
    the topic is valid while ``changed`` stays the same."""

    topic_id: str
    name: str
    internal: bool = False
    partitions: dict[int, PartitionChanged] = {}
    changed: int = 0


class MetadataImage:
    """The state of the cluster after all records up to some offset. Its owner alone calls ``apply``; readers only read.

    ``version`` grows with each record, so anything derived from the whole image can be cached by it. ``defaults`` apply
    where a topic's configuration has no value, before Kafka's defaults. They are ``own_defaults``, from the node's
    configuration, then ``retentions``, then the settings made at run time for all brokers, and those for this ``node``.
    Over all of them stands ``safety``, the same on all nodes. Only an ``indexed`` image answers ``partitions_on_node``.
    """

    def __init__(
        self, defaults: Mapping[str, str] = _NOTHING, node: int | None = None, *, indexed: bool = True
    ) -> None:
        self.node = node
        self._indexed = indexed
        self.cluster_id: str = ""
        self.metadata_version: int = 0
        self.version: int = 0
        # The ``version`` at the last change of what Metadata responses show of brokers, like ``Topic.changed``.
        self.brokers_changed: int = 0
        self.brokers: dict[int, BrokerRegistered] = {}
        # The registered nodes that are fenced (every registration begins so), and those that are shutting down.
        self.fenced: set[int] = set()
        self.shutting_down: set[int] = set()
        self.features: dict[str, int] = {}
        self.topics: dict[str, Topic] = {}
        self.deleted: DeletedTopics = DeletedTopics(self.topics)
        # How many partitions all topics have together.
        self.partition_count: int = 0
        # The names of topics with throttled replicas. Mostly there are none, and then no replicas need counting.
        self.throttled: set[str] = set()
        # The voters of the metadata quorum and their addresses; empty until the set of voters is changed for the first
        # time.
        self.voters: dict[int, tuple[str, int]] = {}
        self.next_producer_id: int = 0
        self.security: SecurityImage = SecurityImage()
        self.mirrors: dict[str, MirrorChanged] = {}
        self.mirror_stops: dict[Key, MirrorStop] = {}
        self.copy_progress: dict[Key, CopyProgress] = {}
        # Snapshots keep this, because a voter's log may still have that mirror's records.
        self.last_deleted_mirror: MirrorDeleted | None = None
        # The tier ids by the ids of the tiered topics, and the pending removals by their tier ids.
        self.tiers: dict[str, str] = {}
        self.tier_removals: dict[str, TierEnded] = {}
        # Snapshots keep this, because a voter's log may still have the records of that tier id.
        self.last_removed_tier: TierRemoved | None = None
        self.own_defaults: dict[str, str] = dict(defaults)
        self.defaults: dict[str, str] = self.own_defaults
        # The cluster's safety settings; empty below ``safety.version`` 1.
        self.safety: dict[str, Adopted] = {}
        # The longest retentions that the nodes' files have chosen.
        self.retentions: dict[str, Adopted] = {}
        self._ids: dict[str, str] = {}
        # The topics' names by what metrics make of them.
        self._metric_names: dict[str, str] = {}
        # The partitions with a replica on each node, so that the failure of a node costs no scan of all partitions.
        self._by_node: dict[int, dict[tuple[str, int], None]] = {}
        self._configs: dict[tuple[str, str], dict[str, str]] = {}
        # The settings of groups are apart, because every queue has some, and they outlast it. Equal ones are shared.
        self._groups: dict[str, Mapping[str, str]] = {}
        # Each list of nodes that partitions have, once.
        self._nodes: dict[tuple[int, ...], list[int]] = {}

    def apply(self, record: MetadataRecord) -> None:
        """Apply the next committed record. A record about a deleted topic changes nothing."""
        if type(record) is PartitionChanged:
            self.intern_replica_lists(record)
            self.put_partition(record)
            return
        self.version += 1
        match record:
            case ClusterCreated():
                self.cluster_id = record.cluster_id
                self._set_feature_level(METADATA_VERSION, record.metadata_version)
                self.features.update(record.features)
            case BrokerRegistered():
                known = self.brokers.get(record.node)
                self.brokers[record.node] = record
                if known is None or known.broker_epoch != record.broker_epoch:
                    self.fenced.add(record.node)
                    self.shutting_down.discard(record.node)
                self.brokers_changed = self.version
            case BrokerChanged():
                broker = self.brokers.get(record.node)
                if broker is not None and broker.broker_epoch == record.broker_epoch:
                    _add_or_discard(self.fenced, record.node, record.fenced and not record.unregistered)
                    _add_or_discard(self.shutting_down, record.node, record.shutting_down)
                    if record.unregistered:
                        del self.brokers[record.node]
                    self.brokers_changed = self.version
            case FeatureLevelSet():
                self._set_feature_level(record.name, record.level)
            case TopicCreated():
                self.topics[record.topic_id] = Topic(
                    topic_id=record.topic_id,
                    name=record.name,
                    internal=record.internal,
                    partitions={},
                    changed=self.version,
                )
                self._ids[record.name] = record.topic_id
                self._metric_names[_metric_name(record.name)] = record.name
            case TopicDeleted():
                self.deleted.add(record.topic_id)
                self.tiers.pop(record.topic_id, None)
                gone = self.topics.pop(record.topic_id, None)
                if gone is not None:
                    self.partition_count -= len(gone.partitions)
                    for partition in gone.partitions if self.mirror_stops else ():
                        self.mirror_stops.pop((gone.topic_id, partition), None)
                    self._forget_copy_progress(gone)
                    for state in gone.partitions.values() if self._indexed else ():
                        self._update_node_index(state, state.replicas, [])
                if gone is not None and self._ids.get(gone.name) == gone.topic_id:
                    del self._ids[gone.name]
                    self._metric_names.pop(_metric_name(gone.name), None)
                    self._configs.pop(("topic", gone.name), None)
                    self.throttled.discard(gone.name)
            case ConfigChanged(resource="group"):
                self._apply_group_config(record)
            case ConfigChanged():
                self._apply_config(record)
            case ProducerIdsReserved():
                self.next_producer_id = record.next_id
            case AclChanged() | CredentialChanged() | QuotaChanged():
                self.security.apply(record)
            case MirrorChanged():
                self.mirrors[record.definition.name] = record
            case MirrorDeleted():
                self.mirrors.pop(record.name, None)
                self.last_deleted_mirror = record
            case MirrorStop(progress=CopyProgress() as progress):
                self.copy_progress[record.topic_id, record.partition] = progress
                if progress == CopyProgress():
                    del self.copy_progress[record.topic_id, record.partition]
            case MirrorStop(state=""):
                self.mirror_stops.pop((record.topic_id, record.partition), None)
            case MirrorStop():
                self.mirror_stops[record.topic_id, record.partition] = record
            case TierStarted() | TierEnded() | TierRemoved():
                self._apply_tier_record(record)

    def _apply_tier_record(self, record: TierRecord) -> None:
        match record:
            case TierStarted() if record.topic_id in self.topics:
                self.tiers[record.topic_id] = record.tier_id
            case TierEnded():
                self.tier_removals[record.tier_id] = record
                if self.tier_id(record.topic_id) == record.tier_id:
                    del self.tiers[record.topic_id]
            case TierRemoved():
                self.tier_removals.pop(record.tier_id, None)
                self.last_removed_tier = record

    def put_partition(self, state: PartitionChanged) -> PartitionChanged | None:
        """``apply`` without ``intern_replica_lists``, which takes most of the time. Returns the previous state."""
        self.version += 1
        topic = self.topics.get(state.topic_id)
        if topic is None:
            return None
        before = topic.partitions.get(state.partition)
        self.partition_count += before is None
        if self._indexed and (before is None or before.replicas != state.replicas):
            self._update_node_index(state, before.replicas if before is not None else [], state.replicas)
        topic.partitions[state.partition] = state
        topic.changed = self.version
        return before

    def intern_replica_lists(self, state: PartitionChanged) -> None:
        """Let partitions with equal replicas share the lists: else these are most of what a partition takes."""
        for field in _LISTS:
            nodes = getattr(state, field)
            known = self._nodes.setdefault(tuple(nodes), nodes)
            if known is not nodes:
                msgspec.structs.force_setattr(state, field, known)

    def _update_node_index(self, state: PartitionChanged, before: list[int], after: list[int]) -> None:
        key = (state.topic_id, state.partition)
        for node in before:
            if node not in after:
                del self._by_node[node][key]
        for node in after:
            self._by_node.setdefault(node, {})[key] = None

    def _set_feature_level(self, name: str, level: int) -> None:
        if level:
            self.features[name] = level
        else:
            self.features.pop(name, None)
        if name == METADATA_VERSION:
            self.metadata_version = level
        if name == SAFETY_VERSION:
            self._recompute_defaults()

    def _recompute_defaults(self) -> None:
        self.safety = safest_settings(self._configs) if SAFETY_VERSION in self.features else {}
        self.retentions = longest_retentions(self._configs, self.node, self.own_defaults)
        self.defaults = self.topic_defaults_after_changes(())

    def _apply_group_config(self, record: ConfigChanged) -> None:
        values = dict(self._groups.get(record.name, _NOTHING))
        _apply_config_change(values, record)
        if values:
            self._groups[record.name] = _intern_settings(tuple(values.items()))
        else:
            self._groups.pop(record.name, None)

    def _apply_config(self, record: ConfigChanged) -> None:
        where = (record.resource, record.name)
        values = self._configs.setdefault(where, {})
        _apply_config_change(values, record)
        if not values:
            del self._configs[where]
        if record.resource in ("broker", SAFETY):
            self._recompute_defaults()
        if record.resource == "topic" and record.key in THROTTLED:
            _add_or_discard(self.throttled, record.name, not THROTTLED.isdisjoint(values))
        if record.resource == QUORUM:
            host, _, port = values.get(ADDRESS, "").rpartition(":")
            if host and port.isdigit():
                self.voters[int(record.name)] = (host, int(port))
            else:
                self.voters.pop(int(record.name), None)
        topic = self.topic(record.name) if record.resource == "topic" else None
        if topic is not None:
            topic.changed = self.version
            if record.key == MARK and not record.value:
                self._forget_copy_progress(topic)

    def _forget_copy_progress(self, topic: Topic) -> None:
        for partition in topic.partitions if self.copy_progress else ():
            self.copy_progress.pop((topic.topic_id, partition), None)

    def apply_all(self, records: Iterable[MetadataRecord]) -> None:
        """``apply`` in order."""
        for record in records:
            self.apply(record)

    def build_from_snapshot(self, records: Iterable[MetadataRecord]) -> MetadataImage:
        """A new image from a snapshot, to replace this one. Its ``version`` counts on from this image's, so nothing
        that was cached from this image matches the new one."""
        image = MetadataImage(self.own_defaults, self.node, indexed=self._indexed)
        image.version = self.version
        image.apply_all(records)
        return image

    def is_stale_snapshot(self, applied: int, next_offset: int, records: Sequence[MetadataRecord]) -> bool:
        """Whether a snapshot is older than this image, which has all records below ``applied``, or of another cluster.

        A reader of such a snapshot would treat the topics that it lacks as deleted.
        """
        if next_offset < applied:
            return True
        first = records[0] if records else None
        same = isinstance(first, ClusterCreated) and first.cluster_id == self.cluster_id
        return bool(self.cluster_id) and not same

    def is_cordoned(self, node: int) -> bool:
        """Whether this node takes no new replicas."""
        return "*" in self.config_overrides("broker", str(node)).get(CORDONED, "")

    def is_eligible_for_isr(self, node: int) -> bool:
        """Whether this node may lead and be in an ISR: registered, not fenced, not shutting down."""
        return node in self.brokers and node not in self.fenced and node not in self.shutting_down

    def topic(self, name: str) -> Topic | None:
        """The topic of this name."""
        topic_id = self._ids.get(name)
        return None if topic_id is None else self.topics[topic_id]

    def colliding_topic_name(self, name: str) -> str | None:
        """The topic whose name is the same as this one in metrics, where '.' and '_' are one character."""
        return self._metric_names.get(_metric_name(name))

    def topic_by_id(self, topic_id: str) -> Topic | None:
        """The topic of this id (32 hex digits)."""
        return self.topics.get(topic_id)

    @property
    def uses_remote_storage(self) -> bool:
        """Whether there is a tiered topic or a pending removal."""
        return bool(self.tiers or self.tier_removals)

    @property
    def uses_mirrors(self) -> bool:
        """Whether there is a mirror that is not promoted yet."""
        return any(mirror.state != PROMOTED for mirror in self.mirrors.values())

    def tier_id(self, topic_id: str) -> str:
        """The id under which the topic's objects lie in the store; "" if the topic is not tiered."""
        return self.tiers.get(topic_id, "")

    def partition(self, topic_id: str, partition: int) -> PartitionChanged | None:
        """The current state of this partition."""
        topic = self.topics.get(topic_id)
        return None if topic is None else topic.partitions.get(partition)

    def partitions(self) -> Iterator[PartitionChanged]:
        """All partitions of all topics."""
        for topic in self.topics.values():
            yield from topic.partitions.values()

    def partitions_on_node(self, node: int) -> list[PartitionChanged]:
        """The partitions that have a replica on this node."""
        assert self._indexed
        topics = self.topics
        return [topics[topic_id].partitions[partition] for topic_id, partition in self._by_node.get(node, ())]

    def offline_partitions(self) -> list[PartitionChanged]:
        """The partitions without a leader."""
        return [state for state in self.partitions() if state.leader == -1]

    def under_replicated_partitions(self) -> list[PartitionChanged]:
        """The partitions with replicas out of the ISR, not counting replicas that a reassignment is still adding."""
        return [state for state in self.partitions() if len(state.isr) < len(state.replicas) - len(state.adding)]

    def under_min_isr_partitions(self) -> list[PartitionChanged]:
        """The partitions whose ISR is too small to acknowledge records."""
        found = []
        for topic in self.topics.values():
            least = self.min_isr(topic.name)
            found += [state for state in topic.partitions.values() if state.is_under_min_isr(least)]
        return found

    def reassigning_partitions(self) -> list[PartitionChanged]:
        """The partitions whose reassignment is under way."""
        return [state for state in self.partitions() if state.adding or state.removing]

    def config_overrides(self, resource: str, name: str) -> Mapping[str, str]:
        """What was set on this resource (``topic`` by name), without any default."""
        if resource == "group":
            return self._groups.get(name, _NOTHING)
        return self._configs.get((resource, name), _NOTHING)

    @property
    def unacknowledged_losses(self) -> Mapping[str, str]:
        """The losses that no operator has acknowledged: a sentence for each partition or node."""
        return self.config_overrides(LOSS, "")

    def topic_defaults_after_changes(self, changes: Iterable[ConfigChanged], *, shared: bool = True) -> dict[str, str]:
        """The ``defaults`` as they will be once these changes are applied; unless ``shared``, without ``safety``."""
        configs = {where: dict(values) for where, values in self._configs.items() if where[0] in ("broker", SAFETY)}
        for change in changes:
            _apply_config_change(configs.setdefault((change.resource, change.name), {}), change)
        found = dict(self.own_defaults)
        for key, setting in longest_retentions(configs, self.node, self.own_defaults).items():
            found[key] = setting.value
        for name in ("", str(self.node)):
            values = configs.get(("broker", name), {})
            found.update((BROKER_NAMES[key], value) for key, value in values.items() if key in BROKER_NAMES)
        for key, setting in safest_settings(configs).items() if shared and SAFETY_VERSION in self.features else ():
            if setting.value != found.get(key, TOPIC_CONFIGS[key].default):
                found[key] = setting.value
        return found

    def shared_settings(self) -> dict[str, Adopted]:
        """For operators: ``safety``, and the ``retentions`` that all nodes use. Empty below ``safety.version`` 1."""
        if SHARED not in self.config_overrides(SAFETY, ""):
            return self.safety
        used = {key: setting for key, setting in self.retentions.items() if setting.value == self.defaults[key]}
        return {**self.safety, **used} if self.safety else {}

    def node_files(self) -> dict[int, Mapping[str, str]]:
        """What each node has reported of its file."""
        return files_by_node(self._configs)

    def safety_setting_by_node(self, key: str) -> dict[int, str]:
        """The value of this safety setting that each node uses below ``safety.version`` 1."""
        return values_by_node(self._configs, key)

    def explicit_configs(self) -> Iterator[ConfigChanged]:
        """All configuration keys that are set on any resource."""
        for resource, name in (*self._configs, *(("group", name) for name in self._groups)):
            for key, value in self.config_overrides(resource, name).items():
                yield ConfigChanged(resource=resource, name=name, key=key, value=value)

    def configured_resource_names(self, resource: str) -> list[str]:
        """The names of the resources of this kind that have any key set."""
        return [*self._groups] if resource == "group" else [name for kind, name in self._configs if kind == resource]

    def dynamic_broker_config(self, key: str) -> str | None:
        """The value of this key that was set at run time for this node, or else for all brokers."""
        own, everywhere = self.config_overrides("broker", str(self.node)), self.config_overrides("broker", "")
        return own.get(key, everywhere.get(key))

    def effective_topic_configs(self, name: str) -> dict[str, str]:
        """The topic's effective configuration; keys that are absent have Kafka's default. Topics may share it."""
        own = self.config_overrides("topic", name)
        return {**self.defaults, **own} if own else self.defaults

    def topic_config_value(self, name: str, key: str) -> str:
        """One key of the topic's effective configuration, Kafka's default included."""
        value = self.config_overrides("topic", name).get(key, self.defaults.get(key))
        return TOPIC_CONFIGS[key].default if value is None else value

    def min_isr(self, name: str) -> int:
        """The topic's ``min.insync.replicas``. A partition with fewer replicas needs only as many as it has."""
        return int(self.topic_config_value(name, "min.insync.replicas"))

    def allows_unclean_election(self, name: str) -> bool:
        """Whether a replica that may lack records may lead if no other replica can."""
        return self.topic_config_value(name, "unclean.leader.election.enable").strip().lower() == "true"

    def snapshot_records(self) -> list[MetadataRecord]:
        """A snapshot: applied to an empty image with the same ``own_defaults``, these records make this image again."""
        found: list[MetadataRecord] = []
        if self.cluster_id:
            found.append(ClusterCreated(cluster_id=self.cluster_id, metadata_version=self.metadata_version))
        found += self.brokers.values()
        found += (
            BrokerChanged(
                node=node,
                broker_epoch=broker.broker_epoch,
                fenced=node in self.fenced,
                shutting_down=node in self.shutting_down,
            )
            for node, broker in self.brokers.items()
            if node not in self.fenced or node in self.shutting_down
        )
        found += (FeatureLevelSet(name=name, level=level) for name, level in self.features.items())
        for topic in self.topics.values():
            found.append(TopicCreated(topic_id=topic.topic_id, name=topic.name, internal=topic.internal))
            found += topic.partitions.values()
        found += (TopicDeleted(topic_id=topic_id) for topic_id in self.deleted)
        found += self.explicit_configs()
        found += self.security.snapshot_records()
        if self.last_deleted_mirror is not None:
            found.append(self.last_deleted_mirror)
        found += self.mirrors.values()
        for (topic_id, partition), progress in self.copy_progress.items():
            found.append(MirrorStop(topic_id=topic_id, partition=partition, progress=progress))
        found += self.mirror_stops.values()
        if self.last_removed_tier is not None:
            found.append(self.last_removed_tier)
        found += self.tier_removals.values()
        found += (TierStarted(topic_id=topic_id, tier_id=tier_id) for topic_id, tier_id in self.tiers.items())
        if self.next_producer_id:
            found.append(ProducerIdsReserved(next_id=self.next_producer_id))
        return found


def _apply_config_change(values: dict[str, str], change: ConfigChanged) -> None:
    if change.value is None:
        values.pop(change.key, None)
    else:
        values[change.key] = change.value


@lru_cache(maxsize=16)
def _intern_settings(settings: tuple[tuple[str, str], ...]) -> Mapping[str, str]:
    """The same mapping for equal settings; nobody may change it."""
    return {sys.intern(key): value for key, value in settings}


def _metric_name(name: str) -> str:
    return name.replace(".", "_")


def _add_or_discard[T](among: set[T], item: T, present: bool) -> None:
    if present:
        among.add(item)
    else:
        among.discard(item)
