"""Which topics, settings, group offsets and ACLs follow a mirror's source. Pure.

The plan of a new mirror and the running mirror both decide by these rules.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import NamedTuple

from logeion.wire.acls import WILDCARD
from logeion.wire.copies import MARK, RESTORE, SOURCE_ID
from logeion.wire.fields import ZERO_UUID
from logeion.wire.mirrors import MirrorDefinition

from ..acls import Acl
from ..consumer.group_offsets import CommittedOffset
from ..net.metadata import TopicInfo
from ..positions import TopicPartition

SCHEMAS_TOPIC = "_schemas"
# The brokers' own topics. Not every broker flags them as internal.
BROKERS_TOPICS = (
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
    "__remote_log_metadata",
    "__amazon_msk_canary*",
    "_redpanda.*",
)
# The topics that a platform keeps writing for itself. They would make a promotion refuse.
PLATFORMS_TOPICS = (
    *("_confluent*", "confluent-audit-log-events", "__CruiseControlMetrics", "__KafkaCruiseControl*"),
    *("strimzi.cruisecontrol.*", "__strimzi*", "__amazon_msk_*", "__redpanda.*"),
    *("heartbeats", "*.heartbeats", "*.checkpoints.internal", "mm2-*.internal"),
)
# The beginnings of the settings that stay this cluster's: safety, placement, tiering, and the mirror's own.
OURS = (
    *("min.insync.replicas", "unclean.leader.election.enable", "flush.", "logeion.flush", "write.caching"),
    *("leader.replication.", "follower.replication.", "confluent.placement."),
    *("remote.", "logeion.remote.", "local.retention.", "confluent.tier.", "redpanda.remote."),
    MARK,
)
# The registry creates its topic with these settings.
SAFE_SCHEMAS = {"min.insync.replicas": "2", "unclean.leader.election.enable": "false"}


class TopicState(NamedTuple):
    """A topic of either cluster. ``settings`` has all values, and ``own`` the names of those set on the topic."""

    name: str
    topic_id: str
    partitions: int
    settings: Mapping[str, str]
    own: frozenset[str]


def is_selected(definition: MirrorDefinition, topic: TopicInfo) -> bool:
    """Whether the mirror is about this topic."""
    of_brokers = topic.internal or any(fnmatchcase(topic.name, pattern) for pattern in BROKERS_TOPICS)
    return not of_brokers and definition.selects(topic.name)


def is_copy(mirror: str, here: TopicState) -> bool:
    """Whether this mirror has taken over the topic completely."""
    return here.settings.get(MARK) == mirror and bool(here.settings.get(SOURCE_ID))


def obstacle(mirror: str, source: TopicState, here: TopicState, *, has_records: bool) -> str:
    """Why the existing topic cannot be this mirror's copy of ``source``; empty if it can."""
    mark = here.settings.get(MARK)
    if mark and mark != mirror:
        return "a restore is filling it" if mark == RESTORE else f"it belongs to the mirror {mark}"
    if is_copy(mirror, here):
        # A source that gains topic ids in an upgrade still has the same topics.
        if here.settings[SOURCE_ID] not in (source.topic_id, ZERO_UUID):
            return "it is the copy of another topic of this name; delete it here to copy the present one"
    elif has_records:
        unmark = f", or unset its {MARK} to make it writable" if mark else ""
        return f"it has records here, and a mirror overwrites nothing; delete it here{unmark}"
    if here.partitions > source.partitions:
        return f"it has {here.partitions} partitions here, but {source.partitions} at the source; delete it here"
    return ""


def followed_settings(source: TopicState, defaults: Mapping[str, str]) -> dict[str, str]:
    """What to set on the copy. ``defaults`` has each setting that this cluster knows.

    A default of the source counts too if ours differs: our shorter retention would delete the copied records.
    """
    return {
        name: value
        for name, value in source.settings.items()
        if name in defaults and not name.startswith(OURS) and (name in source.own or value != defaults[name])
    }


def first_settings(source: TopicState, defaults: Mapping[str, str]) -> dict[str, str]:
    """The settings of a new copy, without its marks."""
    return followed_settings(source, defaults) | (SAFE_SCHEMAS if source.name == SCHEMAS_TOPIC else {})


def setting_changes(
    source: TopicState, here: TopicState, defaults: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """What to set and what to unset on the copy. A setting that the source does not know is left alone."""
    wanted = followed_settings(source, defaults)
    return (
        {name: value for name, value in wanted.items() if not (name in here.own and _same(value, here.settings[name]))},
        sorted(
            name for name in here.own if name in source.settings and name not in wanted and not name.startswith(OURS)
        ),
    )


def _same(theirs: str, ours: str) -> bool:
    """Java writes the ratio 0.0001 as 1.0E-4."""
    try:
        return theirs == ours or ("." in theirs + ours and float(theirs) == float(ours))
    except ValueError:
        return False


def unknown_settings(source: TopicState, defaults: Mapping[str, str]) -> list[str]:
    """The source topic's own settings that Logeion does not have."""
    return sorted(name for name in source.own if name not in defaults and not name.startswith(OURS))


def followed_offsets(
    source: Mapping[TopicPartition, CommittedOffset],
    here: Mapping[TopicPartition, CommittedOffset],
    ends: Mapping[TopicPartition, int],
    *,
    had_members: bool,
) -> dict[TopicPartition, CommittedOffset]:
    """The offsets that a group shall have in the partitions of ``ends``. They have no leader epoch.

    A reset at the source is followed, but progress that consumers have made here is never undone.
    """
    wanted = {}
    for where, theirs in source.items():
        if where not in ends:
            continue
        # The metadata describes the source's offset, and would be wrong for a lower one.
        offset = min(theirs.offset, ends[where])
        ours = here.get(where)
        if ours is None or ours.offset <= offset or not (had_members or ours.leader_epoch >= 0):
            wanted[where] = CommittedOffset(offset, theirs.metadata if offset == theirs.offset else "")
    return wanted


def is_followed(acl: Acl, topics: Collection[str]) -> bool:
    """Whether this ACL follows a mirror of these topics. The source must not appoint this cluster's administrators."""
    if acl.resource != "topic":
        return acl.resource in ("group", "transactional_id")
    if acl.prefixed:
        return any(topic.startswith(acl.name) for topic in topics)
    return acl.name == WILDCARD or acl.name in topics


def some(names: Collection[str], most: int = 5) -> str:
    """``a, b, c and 4 more``."""
    return ", ".join(sorted(names)[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")
