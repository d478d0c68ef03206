"""Features and their finalised levels, for a cluster whose nodes are upgraded one by one. Pure.

A node registers with the levels it supports (KIP-584). A new cluster begins at this release's highest level. An older
cluster stays at its level until an administrator finalises the next one, which every registered node must support.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from logeion.wire import errors

from ..messages import FeatureChange, UpdateFeatures
from ..metadata.features import (
    MIRROR_VERSION,
    SECURITY,
    SETTINGS,
    SHARE_VERSION,
    SUPPORTED,
    TIERING_VERSION,
    TRANSACTION_VERSION,
    format_level,
    supports_feature_level,
)
from ..metadata.image import METADATA_VERSION, ConfigChanged, FeatureLevelSet, MetadataImage, MetadataRecord
from ..metadata.tiers import TierRemoved
from ..rules.queues_topic import QUEUES_TOPIC
from ..settings.resources import TABLES

UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE = 1, 2, 3


def check_node_supports_features(image: MetadataImage, node: int, features: Mapping[str, Sequence[int]]) -> None:
    """Raises ``UnsupportedVersionError`` if the node is too old or too new for what is finalised."""
    for name, level in image.features.items():
        if not supports_feature_level(features, name, level):
            known = features.get(name, (0, 0))
            raise errors.UnsupportedVersionError(
                f"node {node} supports {name} from {known[0]} to {known[1]}, the cluster has finalised {level}"
            )


def required_feature_records(image: MetadataImage, changes: Sequence[MetadataRecord]) -> list[FeatureLevelSet]:
    """The feature level that these changes need, to be finalised together with them; none if it is finalised.

    Raises ``InvalidConfigError`` as long as a registered node would not obey the changes.
    """
    configs = [change for change in changes if isinstance(change, ConfigChanged)]
    for change in configs:
        for name, level in _required_feature_levels(change).items():
            if name != SETTINGS and level > image.features.get(name, 0):
                raise errors.InvalidConfigError(
                    f"{change.key} cannot be set yet: upgrade all nodes, then finalise {name}={level}"
                )
    news = max(configs, key=lambda change: _required_feature_levels(change).get(SETTINGS, 0), default=None)
    if news is None or (level := _required_feature_levels(news).get(SETTINGS, 0)) <= image.features.get(SETTINGS, 0):
        return []
    for node, broker in sorted(image.brokers.items()):
        if not supports_feature_level(broker.features, SETTINGS, level):
            raise errors.InvalidConfigError(
                f"{news.key}={news.value!r} cannot be set yet: node {node} runs an older release that does not know it"
            )
    return [FeatureLevelSet(name=SETTINGS, level=level)]


def _required_feature_levels(change: ConfigChanged) -> dict[str, int]:
    """The level of each feature that this setting needs, as its row says."""
    row = TABLES.get(change.resource, {}).get(change.key)
    return {} if row is None or change.value is None else row.required_feature_levels(change.value)


def update_features(image: MetadataImage, request: UpdateFeatures) -> list[MetadataRecord]:
    """The records of all these changes. Raises the error that Kafka answers if one of them is not possible."""
    names = [change.name for change in request.changes]
    if len(set(names)) != len(names):
        raise errors.InvalidRequestError("a feature is listed more than once")
    records: list[MetadataRecord] = []
    for change in request.changes:
        _validate_feature_change(image, change)
        if change.name == TIERING_VERSION and not change.level:
            # This is the way out for a cluster whose store is gone for good. The objects stay.
            records += (TierRemoved(tier_id=tier_id) for tier_id in image.tier_removals)
        if change.level != image.features.get(change.name, 0):
            records.append(FeatureLevelSet(name=change.name, level=change.level))
    return records


def _validate_feature_change(image: MetadataImage, change: FeatureChange) -> None:
    name, level, present = change.name, change.level, image.features.get(change.name, 0)
    if change.upgrade not in (UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE):
        raise errors.InvalidRequestError(f"{name}: {change.upgrade} is no type of an upgrade")
    if name not in SUPPORTED:
        raise errors.InvalidUpdateVersionError(
            f"there is no feature {name!r} here, so nothing is changed; there are {', '.join(SUPPORTED)}"
        )
    lowest, highest = SUPPORTED[name]
    wanted, at = format_level(name, level), f"{name} is at {format_level(name, present)}"
    if not (lowest <= level <= highest) and not (level == 0 and name != METADATA_VERSION):
        between = f"{format_level(name, lowest)} and {format_level(name, highest)}"
        raise errors.InvalidUpdateVersionError(f"{name}: level {level} is not between {between}")
    if level < present and change.upgrade == UPGRADE:
        raise errors.InvalidUpdateVersionError(f"{at}: going down to {wanted} must be asked for as such")
    if level > present and change.upgrade != UPGRADE:
        raise errors.InvalidUpdateVersionError(f"{at}: level {wanted} is no downgrade")
    has_records = name == TRANSACTION_VERSION or (name == SHARE_VERSION and image.topic(QUEUES_TOPIC) is not None)
    if name == MIRROR_VERSION and level < present:
        if image.mirrors:
            raise errors.InvalidUpdateVersionError(f"{at}: mirror {min(image.mirrors)!r} needs that level")
        has_records = image.last_deleted_mirror is not None
    if name == TIERING_VERSION and level < present:
        if image.tiers:
            tiered = image.topics[min(image.tiers)].name
            raise errors.InvalidUpdateVersionError(f"{at}: the tiered topic {tiered!r} needs that level")
        has_records = bool(image.tier_removals) or image.last_removed_tier is not None
    loses = name in (METADATA_VERSION, SECURITY) or (has_records and not level)
    if loses and level < present and change.upgrade != UNSAFE_DOWNGRADE:
        raise errors.InvalidUpdateVersionError(
            f"{at}: what {wanted} does not know would be lost, so only an unsafe downgrade can do it"
        )
    if change.upgrade != UNSAFE_DOWNGRADE:
        news = next(
            (config for config in image.explicit_configs() if _required_feature_levels(config).get(name, 0) > level),
            None,
        )
        if news is not None:
            where = f"{news.resource} {news.name!r}" if news.name else "all brokers"
            raise errors.InvalidUpdateVersionError(
                f"{news.key} is set on {where}, which level {level} does not know: remove it first"
            )
    for node, broker in image.brokers.items():
        if not supports_feature_level(broker.features, name, level):
            raise errors.FeatureUpdateFailedError(f"node {node} does not support level {wanted} of {name}")
