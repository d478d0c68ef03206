"""The features of a cluster, the levels that this release supports, and Kafka's numbers for them. Pure.

The metadata log, the nodes and Logeion's client use Logeion's levels of ``metadata.version``, which all releases read.
Kafka's tools use other numbers. These begin far above Logeion's, so a number alone shows which kind is meant.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from logeion.wire.copies import MIRROR_VERSION as MIRROR_VERSION
from logeion.wording import format_nodes

from .image import METADATA_VERSION, MetadataImage
from .safety import SAFETY_VERSION

# Levels of metadata.version: one node alone; several nodes that replicate.
ALONE, REPLICATED = 1, 2

# Level 1: settings may be used that nodes of 0.1.0 would ignore, or could not even read.
# Level 2: a topic may refuse records that do not fit a schema.
SETTINGS, VALIDATION = "settings.version", 2

# Level 1: a consumer group can change its protocol while it has members.
GROUP_VERSION, MIGRATING = "group.version", 1

# Level 1: the metadata log may hold SCRAM credentials, ACLs and quotas. The first of them finalises the level.
SECURITY = "security.version"

# Level 1: transactions are served. Level 2: clients may take a new epoch for each transaction (KIP-890).
TRANSACTION_VERSION, EPOCH_PER_TRANSACTION = "transaction.version", 2

# Level 1: workers make small appends durable in a journal, which is data format 3.
JOURNAL = "journal.version"

# Level 1: share groups are served, and logs may hold their records. Level 2: dead letters (KIP-1191).
SHARE_VERSION, QUEUES, DEAD_LETTERS = "share.version", 1, 2

# Level 1: topics may be tiered, which is data format 6.
TIERING_VERSION = "tiering.version"

# A rolling upgrade begins at this release. Older nodes are refused.
PREVIOUS_RELEASE = "0.6.0"
WAY_TO_UPGRADE = (
    f"upgrade all nodes to {PREVIOUS_RELEASE} first, with the command of {PREVIOUS_RELEASE}; "
    "or stop all nodes, and then start them with the new release"
)

# What this release supports, each from the lowest to the highest level.
SUPPORTED: dict[str, list[int]] = {
    METADATA_VERSION: [ALONE, REPLICATED],
    SETTINGS: [0, VALIDATION],
    SECURITY: [0, 1],
    GROUP_VERSION: [0, MIGRATING],
    TRANSACTION_VERSION: [0, EPOCH_PER_TRANSACTION],
    JOURNAL: [0, 1],
    SHARE_VERSION: [0, DEAD_LETTERS],
    SAFETY_VERSION: [0, 1],
    MIRROR_VERSION: [0, 1],
    TIERING_VERSION: [0, 1],
}

# A node of 0.6.0 reports the ends of its logs, and takes a mirror's newer options, only while all nodes offer these.
LOG_REPORTS, MIRROR_OPTIONS = "log.reports", "mirror.options"
# A node's queues begin at the oldest job, delay their retries and keep dead letters by default. This is never
# finalised: it is used while all nodes offer it.
QUEUE_DEFAULTS = "queue.defaults"
OFFERED: dict[str, list[int]] = {**SUPPORTED, LOG_REPORTS: [0, 1], MIRROR_OPTIONS: [0, 1], QUEUE_DEFAULTS: [0, 1]}

# A node with ``tiering.url`` offers this. An older Controller records a new feature, but would drop a new field.
STORE = "tiering.store"
OFFERED_WITH_STORE: dict[str, list[int]] = {**OFFERED, STORE: [0, 1]}

# No operator needs to finalise these features. They work as soon as every node supports them.
ON_DEMAND = frozenset((SETTINGS, SECURITY, GROUP_VERSION))

# Kafka's numbers by Logeion's level of metadata.version: 4.2-IV1 and 4.3-IV0.
KAFKAS = {1: 29, 2: 30}
_OURS = {kafkas: level for level, kafkas in KAFKAS.items()}


def to_kafka_level(feature: str, level: int) -> int:
    """Kafka's number for Logeion's level; levels beyond the table count on from its newest one."""
    if feature != METADATA_VERSION or not level:
        return level
    newest = max(KAFKAS)
    return KAFKAS.get(level, KAFKAS[newest] + level - newest)


def to_logeion_level(feature: str, level: int) -> int:
    """Logeion's level for the number that a client sent, be it Kafka's or Logeion's own."""
    return _OURS.get(level, level) if feature == METADATA_VERSION else level


def format_level(feature: str, level: int) -> str:
    """The level as it is shown to people, with Kafka's number where there is one."""
    return f"{level} (Kafka's {KAFKAS[level]})" if feature == METADATA_VERSION and level in KAFKAS else str(level)


def format_too_old(nodes: Collection[int]) -> str:
    """Why a rolling upgrade cannot include these nodes."""
    subject = f"{format_nodes(sorted(nodes), ', ')} {'runs' if len(nodes) == 1 else 'run'}"
    return f"{subject} a release before {PREVIOUS_RELEASE}, which is too old for a rolling upgrade"


def supports_feature_level(features: Mapping[str, Sequence[int]], name: str, level: int) -> bool:
    """Whether a node with these ``features`` supports this level of the feature ``name``; level 0 means without it."""
    if not level:
        return True
    lowest, highest = features.get(name, (0, 0))
    return lowest <= level <= highest


def writes_offsets_in_kafka_format(image: MetadataImage) -> bool:
    """Whether ``__consumer_offsets`` gets Kafka's records. Every node that supports transactions can read them."""
    return image.features.get(TRANSACTION_VERSION, 0) > 0


def nodes_without_object_store(image: MetadataImage) -> list[int]:
    """The registered nodes that have no ``tiering.url``."""
    return sorted(node for node, broker in image.brokers.items() if STORE not in broker.features)


def all_nodes_support_level(image: MetadataImage, name: str, level: int) -> bool:
    """Whether every registered node supports this level, finalised or not."""
    return all(supports_feature_level(broker.features, name, level) for broker in image.brokers.values())
