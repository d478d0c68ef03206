"""Switching a topic's tiered storage on and off, and Kafka's rules for its settings (KIP-405, KIP-950). Pure.

Each function looks at the image and returns records, or raises the ``KafkaError`` to answer with.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from logeion.log.config import NO_COPIES, SAME_AS_TOTAL, TIERED, TOPIC_CONFIGS, is_true
from logeion.wire.errors import InvalidConfigError

from ..metadata.features import nodes_without_object_store
from ..metadata.image import ConfigChanged, MetadataImage, MetadataRecord, Topic
from ..metadata.tiers import TierEnded, TierRemoved, TierStarted

POLICY, MAY_DELETE = "cleanup.policy", "remote.log.delete.on.disable"
RETENTIONS = {"local.retention.bytes": "retention.bytes", "local.retention.ms": "retention.ms"}
_CHECKED = frozenset((TIERED, POLICY, NO_COPIES, *RETENTIONS, *RETENTIONS.values()))

# A snapshot must fit into one message of 16 MiB.
REMOVALS_MAX = 5_000


def tiering_switch_records(
    image: MetadataImage, topic_id: str, changes: Sequence[MetadataRecord], new_id: Callable[[], str]
) -> list[MetadataRecord]:
    """The record that starts or ends a tier id with these changes of one topic, if any. The topic may be new."""
    changed = {change.key: change.value for change in changes if isinstance(change, ConfigChanged)}
    # Changed defaults may contradict the topic's settings. That must not block the throttles of a reassignment.
    if _CHECKED.isdisjoint(changed):
        return []
    topic = image.topic_by_id(topic_id)
    before = image.config_overrides("topic", topic.name) if topic is not None else {}
    own = {key: value for key, value in {**before, **changed}.items() if value is not None}
    if is_true(own.get(TIERED)):
        _check_tiered_topic_configs({**image.defaults, **own})
        if topic_id in image.tiers:
            return []
        _check_nodes_have_store(image)
        return [TierStarted(topic_id=topic_id, tier_id=new_id())]
    if topic is None or topic_id not in image.tiers:
        return []
    if not is_true(own.get(MAY_DELETE)):
        raise InvalidConfigError(
            f"switching {TIERED} off deletes the remote records of {topic.name!r}: set {MAY_DELETE}=true on the topic "
            f"to confirm it, or set {NO_COPIES}=true to keep them and stop the uploads"
        )
    return tier_ended_records(image, topic)


def tier_ended_records(image: MetadataImage, topic: Topic) -> list[MetadataRecord]:
    """The pending removal of this topic's objects; none if it is not tiered."""
    tier_id = image.tier_id(topic.topic_id)
    if not tier_id:
        return []
    return [TierEnded(topic_id=topic.topic_id, tier_id=tier_id, name=topic.name)]


def tier_removed_records(image: MetadataImage, tier_id: str) -> list[MetadataRecord]:
    """The record that ends this removal; none if it is not pending."""
    return [TierRemoved(tier_id=tier_id)] if tier_id in image.tier_removals else []


def check_no_tiered_topic_compacted(image: MetadataImage, changes: Sequence[ConfigChanged]) -> None:
    """Raises ``InvalidConfigError`` if these settings of brokers would make a tiered topic a compacted one."""
    if any(change.key == TOPIC_CONFIGS[POLICY].broker and "compact" in (change.value or "") for change in changes):
        for name in (image.topics[topic_id].name for topic_id in image.tiers):
            if POLICY not in image.config_overrides("topic", name):
                raise InvalidConfigError(f"the tiered topic {name!r} cannot be compacted: set its {POLICY} first")


def _check_nodes_have_store(image: MetadataImage) -> None:
    if lacking := nodes_without_object_store(image):
        raise InvalidConfigError(
            f"{TIERED}=true needs a store on every node: set tiering.url on node {lacking[0]}, and restart it"
        )
    if len(image.tier_removals) >= REMOVALS_MAX:
        raise InvalidConfigError(
            f"the objects of {len(image.tier_removals)} earlier topics are not removed yet: "
            "see `logeion cluster health` for the store's last error"
        )


def _check_tiered_topic_configs(configs: Mapping[str, str]) -> None:
    if "compact" in configs.get(POLICY, ""):
        raise InvalidConfigError(f"a compacted topic cannot be tiered: {TIERED}=true needs {POLICY}=delete")
    for local_key, total_key in RETENTIONS.items():
        local, total = (int(configs.get(key, TOPIC_CONFIGS[key].default)) for key in (local_key, total_key))
        if local in (SAME_AS_TOTAL, total):
            continue
        # An unset limit keeps everything in the store.
        if total_key in configs and total >= 0 and not 0 <= local <= total:
            raise InvalidConfigError(
                f"{local_key}={local} keeps more than {total_key}={total}, which counts both tiers: change one of them"
            )
        if is_true(configs.get(NO_COPIES)):
            raise InvalidConfigError(
                f"with {NO_COPIES}=true no further segment can leave the disk early: set {local_key}={SAME_AS_TOTAL}"
            )
