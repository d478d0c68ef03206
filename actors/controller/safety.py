"""The records that keep the cluster's safety settings (see ``metadata.safety``), and what they do to partitions. Pure.

A node reports its file with each heartbeat, not only when it registers. In a rolling upgrade, nodes register with a
Controller of 0.6.0, which drops the report.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from msgspec.structs import replace

from logeion.log.config import TOPIC_CONFIGS, parse_topic_config_value
from logeion.wire import errors
from logeion.wording import format_nodes

from ..messages import FeatureChange
from ..metadata import safety
from ..metadata.image import ConfigChanged, MetadataImage, MetadataRecord, PartitionChanged
from ..metadata.safety import FLUSH, MIN_ISR, POLICY, REPORTED, RETENTIONS, SAFETY, SAFETY_VERSION, SHARED
from ..metadata.security import acls_missing_message
from . import configs, elections
from .features import UNSAFE_DOWNGRADE


def new_cluster_defaults(voters: int) -> list[ConfigChanged]:
    """The defaults of a new cluster."""
    defaults = {**safety.defaults_for_cluster_size(voters), SHARED: "true"}
    return [_cluster_record(key, value) for key, value in defaults.items()]


def _cluster_record(key: str, value: str | None) -> ConfigChanged:
    return ConfigChanged(resource=SAFETY, name="", key=key, value=value)


def check_node_file(image: MetadataImage, node: int, file: Mapping[str, str], lacks_acls: bool) -> None:
    """Raises ``InvalidConfigError`` if this starting node's file would weaken the cluster."""
    if lacks_acls and image.security.acl_count:
        raise errors.InvalidConfigError(acls_missing_message("the cluster"))
    if POLICY not in file or TOPIC_CONFIGS[POLICY].broker in image.config_overrides("broker", ""):
        return
    policy, known = safety.cleanup_policy(file), safety.cleanup_policies(image.node_files())
    # A node's own last value counts too. Else a cluster whose files differ since an upgrade could never start again.
    if policy not in known.values() and (others := [other for other in known if other != node]):
        raise errors.InvalidConfigError(
            f"node {node} has {POLICY}={policy}, but node {others[0]} last ran with {known[others[0]]}: give it the "
            f"same in topics.configs. To change all nodes, start them with the old value, and first run "
            f"`logeion cluster config --set {TOPIC_CONFIGS[POLICY].broker}={policy}`"
        )


def record_node_settings(image: MetadataImage, node: int, file: Mapping[str, str]) -> list[MetadataRecord]:
    """Note what this node's file says. An empty ``file`` removes the note. Raises ``InvalidConfigError``."""
    changes = _changed_setting_records(image, node, file)
    try:
        for change in changes:
            if change.value:
                parse_topic_config_value(change.key, change.value)
    except errors.ConfigError as error:
        raise errors.InvalidConfigError(f"node {node}: {error}") from error
    changes += _retention_records(image, node, file)
    return (
        [*changes, *configs.reelect_for_new_defaults(image, image.topic_defaults_after_changes(changes))]
        if changes
        else []
    )


def _retention_records(image: MetadataImage, node: int, file: Mapping[str, str]) -> Iterator[ConfigChanged]:
    """Neither an upgrade nor the removal of a node may shorten a retention."""
    cluster, known = image.config_overrides(SAFETY, ""), image.config_overrides(SAFETY, str(node))
    if file == known and SHARED in cluster:
        return
    files = {**image.node_files(), node: file}
    longest = {}
    for key in RETENTIONS:
        rank = partial(safety.retention_rank, key)
        values = filter(None, (cluster.get(key), *(other.get(key) for other in files.values())))
        longest[key] = max(values, key=rank, default="")
        if not file and known.get(key) and image.brokers:
            # Where nobody else has chosen, the default takes over. A shorter value of the node goes with it.
            if rank(known[key]) > rank(longest[key]):
                yield _cluster_record(key, known[key])
        elif key in cluster and key in known and file.get(key, known[key]) != known[key]:
            yield _cluster_record(key, None)  # the operator has chosen anew
    if SHARED in cluster:
        if file and POLICY not in file:
            yield _cluster_record(SHARED, None)  # the node is rolled back
    elif file and all(
        key in files.get(other, ())
        and safety.retention_rank(key, longest[key]) >= safety.retention_rank(key, files[other][key])
        for other in image.brokers
        for key in RETENTIONS
    ):
        yield _cluster_record(SHARED, "true")


def _changed_setting_records(image: MetadataImage, node: int, file: Mapping[str, str]) -> list[ConfigChanged]:
    known = image.config_overrides(SAFETY, str(node))
    return [
        ConfigChanged(resource=SAFETY, name=str(node), key=key, value=file.get(key))
        for key in REPORTED
        if file.get(key) != known.get(key)
    ]


def prepare_feature_change(image: MetadataImage, change: FeatureChange) -> list[MetadataRecord]:
    """The records that precede this change of a feature. Raises a ``KafkaError`` if the change would be unsafe."""
    if change.name != SAFETY_VERSION or change.level == image.features.get(SAFETY_VERSION, 0):
        return []
    if not change.level:
        if change.upgrade != UNSAFE_DOWNGRADE:
            _check_node_config_files(image)
        return [*configs.reelect_for_new_defaults(image, image.topic_defaults_after_changes((), shared=False))]
    known = set(image.node_files())
    if unknown := sorted(image.brokers.keys() - known):
        raise errors.FeatureUpdateFailedError(
            f"{SAFETY_VERSION} needs the settings of {format_nodes(unknown, ', ')}: start all nodes, then try again"
        )
    # A Controller of an older release leaves the note of a node that it unregisters.
    stale = [
        record for node in sorted(known - image.brokers.keys()) for record in _changed_setting_records(image, node, {})
    ]
    return [*stale, *_drop_unsafe_elr(image)]


def _check_node_config_files(image: MetadataImage) -> None:
    """Raises ``InvalidUpdateVersionError`` if a node would go back to a value that is not the cluster's."""
    for key, adopted in image.safety.items():
        if others := [node for node, value in image.safety_setting_by_node(key).items() if value != adopted.value]:
            command = "" if key == FLUSH else f", or run `logeion cluster config --set {key}={adopted.value}`"
            raise errors.InvalidUpdateVersionError(
                f"without {SAFETY_VERSION}, {format_nodes(others, ', ')} would no longer use {key}={adopted.value}: "
                f"put it into topics.configs there and restart{command}"
            )


def _drop_unsafe_elr(image: MetadataImage) -> Iterator[PartitionChanged]:
    """A leader with a lower ``min.insync.replicas`` than the Controller's may have acknowledged records that the ELR
    lacks. Only the ISR surely has them, or else the last leader."""
    needs = {node: int(value) for node, value in image.safety_setting_by_node(MIN_ISR).items()}
    lower = {node for node, value in needs.items() if value < max(needs.values())}
    for topic in image.topics.values():
        for state in topic.partitions.values() if MIN_ISR not in image.config_overrides("topic", topic.name) else ():
            sure = [] if state.isr else [node for node in state.elr if node in state.last_known] or state.elr
            if sure == state.elr or lower.isdisjoint(state.replicas):
                continue
            narrowed = replace(state, elr=sure, restarted=tuple(node for node in state.restarted if node in sure))
            rules = elections.Rules(max(needs.values()), unclean=False)
            yield elections.change_partition(image, narrowed, rules) or elections.bump_partition_epoch(narrowed)
