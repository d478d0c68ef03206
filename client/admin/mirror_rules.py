"""Which topics, settings, group offsets and ACLs follow a mirror's source. Pure.

The plan of a new mirror and the running mirror both decide by these rules.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import NamedTuple

from msgspec.structs import replace

from logeion.wire.acls import WILDCARD
from logeion.wire.copies import MARK, RESTORE, SOURCE_ID
from logeion.wire.fields import ZERO_UUID
from logeion.wire.mirrors import MirrorDefinition

from ..acls import Acl
from ..consumer.group_offsets import CommittedOffset
from ..net.metadata import TopicInfo
from ..positions import TopicPartition
from .retention import looks_unchosen

SCHEMAS_TOPIC = "_schemas"
EVERYBODY = "User:*"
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
# The settings that say which records a topic keeps.
POLICY = "cleanup.policy"
RETENTION = ("retention.ms", "retention.bytes", POLICY)
# The registry creates its topic with these settings.
SAFE_SCHEMAS = {"min.insync.replicas": "2", "unclean.leader.election.enable": "false"}


class TopicState(NamedTuple):
    """A topic of either cluster. ``settings`` has all values, and ``own`` the names of those set on the topic.

    ``unchosen`` has ``retention.ms`` if nobody has set that, not even for the whole cluster.
    """

    name: str
    topic_id: str
    partitions: int
    settings: Mapping[str, str]
    own: frozenset[str]
    unchosen: frozenset[str] = frozenset()


def should_mirror_topic(definition: MirrorDefinition, topic: TopicInfo) -> bool:
    """Whether the mirror is about this topic."""
    of_brokers = topic.internal or any(fnmatchcase(topic.name, pattern) for pattern in BROKERS_TOPICS)
    return not of_brokers and definition.selects(topic.name)


def is_mirrored_topic(mirror: str, here: TopicState) -> bool:
    """Whether this mirror has taken over the topic completely."""
    return here.settings.get(MARK) == mirror and bool(here.settings.get(SOURCE_ID))


def topic_conflict_reason(mirror: str, source: TopicState, here: TopicState, *, has_records: bool) -> str:
    """Why the existing topic cannot be this mirror's copy of ``source``; empty if it can."""
    mark = here.settings.get(MARK)
    if mark and mark != mirror:
        return "a restore is filling it" if mark == RESTORE else f"it belongs to the mirror {mark}"
    if is_mirrored_topic(mirror, here):
        # A source that gains topic ids in an upgrade still has the same topics.
        if here.settings[SOURCE_ID] not in (source.topic_id, ZERO_UUID):
            return "it is the copy of another topic of this name; delete it here to copy the present one"
    elif has_records:
        unmark = f", or unset its {MARK} to make it writable" if mark else ""
        return f"it has records here, and a mirror overwrites nothing; delete it here{unmark}"
    if here.partitions > source.partitions:
        return f"it has {here.partitions} partitions here, but {source.partitions} at the source; delete it here"
    return ""


def settings_to_mirror(source: TopicState, defaults: Mapping[str, str]) -> dict[str, str]:
    """What to set on the copy. ``defaults`` has each setting that this cluster knows.

    A default of the source counts too if ours differs: our shorter retention would delete the copied records. But a
    retention that nobody has chosen stays unchosen, and a chosen one stays chosen.
    """
    return {
        name: value
        for name, value in source.settings.items()
        if name in defaults and not name.startswith(OURS) and name not in source.unchosen
        if name in source.own or value != defaults[name] or looks_unchosen(name, value)
    }


def initial_copy_settings(source: TopicState, defaults: Mapping[str, str]) -> dict[str, str]:
    """The settings of a new copy, without its marks."""
    return settings_to_mirror(source, defaults) | (SAFE_SCHEMAS if source.name == SCHEMAS_TOPIC else {})


def setting_changes(
    source: TopicState, here: TopicState, defaults: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """What to set and what to unset on the copy. A setting that the source does not know is left alone."""
    wanted = settings_to_mirror(source, defaults)
    return (
        {
            name: value
            for name, value in wanted.items()
            if not (name in here.own and _config_values_equal(value, here.settings[name]))
        },
        sorted(
            name for name in here.own if name in source.settings and name not in wanted and not name.startswith(OURS)
        ),
    )


def retention_overrides(topic: TopicState) -> dict[str, str]:
    """Those of ``RETENTION`` that are set on the topic."""
    return {name: topic.settings[name] for name in RETENTION if name in topic.own}


def longer_retention_settings(source: Mapping[str, str], here: Mapping[str, str]) -> dict[str, str]:
    """The values that replace the source's, so that the copy deletes no record that either side keeps."""
    kept = {}
    for name in RETENTION:
        if name not in source or name not in here:
            continue
        if name == POLICY:
            theirs, ours = ({*side[name].replace(",", " ").split()} for side in (source, here))
            if theirs - ours:
                kept[name] = ",".join(sorted(theirs & ours))
        elif _parse_retention_limit(source[name]) < _parse_retention_limit(here[name]):
            kept[name] = here[name]
    return kept


def retention_to_keep(source: TopicState, here: TopicState, defaults: Mapping[str, str]) -> dict[str, str]:
    """``longer_retention_settings`` for a copy with an operator's retention.

    An unchosen retention is not copied, so the copy would get this cluster's default. Its own value gives way only to
    a longer one.
    """
    kept = longer_retention_settings(source.settings, here.settings)
    for name in source.unchosen & defaults.keys():
        kept.pop(name, None)
        if name in here.own and _parse_retention_limit(here.settings[name]) >= _parse_retention_limit(defaults[name]):
            kept[name] = here.settings[name]
    return kept


def format_short_default_note(source: TopicState, here: TopicState | None, defaults: Mapping[str, str]) -> str:
    """A warning for a copy without a retention of its own, if this cluster's default is shorter than the source's."""
    if "delete" not in source.settings.get(POLICY, "delete"):
        return ""
    for name in (source.unchosen & defaults.keys()).difference(here.own if here else ()):
        if _parse_retention_limit(defaults[name]) < _parse_retention_limit(source.settings[name]):
            return (
                f"this cluster's default {name}={defaults[name]} deletes records that the source keeps; "
                f"set {name} on the copy to keep them"
            )
    return ""


def _parse_retention_limit(value: str) -> float:
    return math.inf if int(value) < 0 else int(value)


def with_settings(topic: TopicState, values: Mapping[str, str]) -> TopicState:
    """The topic as if these were set on it."""
    own, unchosen = topic.own.union(values), topic.unchosen.difference(values)
    return topic._replace(settings={**topic.settings, **values}, own=own, unchosen=unchosen)


def format_retention_note(name: str, source: TopicState, kept: Mapping[str, str]) -> str:
    """Says that one value of ``longer_retention_settings`` stays."""
    ours = f"{name}={kept[name]}" if kept[name] else f"an empty {name}"
    if name in source.unchosen:
        return f"the copy keeps {ours}, because the source has no retention of its own"
    text = f"the copy has {ours}, because the source's {name}={source.settings[name]} would delete more"
    if name == POLICY and kept[name] == "delete":
        text += "; its first copy can miss tombstones if it takes longer than delete.retention.ms"
    return text


def _config_values_equal(theirs: str, ours: str) -> bool:
    """Java writes the ratio 0.0001 as 1.0E-4."""
    try:
        return theirs == ours or ("." in theirs + ours and float(theirs) == float(ours))
    except ValueError:
        return False


def unknown_settings(source: TopicState, defaults: Mapping[str, str]) -> list[str]:
    """The source topic's own settings that Logeion does not have."""
    return sorted(name for name in source.own if name not in defaults and not name.startswith(OURS))


def group_offsets_to_mirror(
    source: Mapping[TopicPartition, CommittedOffset],
    here: Mapping[TopicPartition, CommittedOffset],
    ends: Mapping[TopicPartition, int],
    *,
    had_members: bool,
) -> dict[TopicPartition, CommittedOffset]:
    """The offsets that a group shall have in the partitions of ``ends``. They have no leader epoch.

    A reset at the source is followed, but progress that consumers have made here is never undone. Their commits in a
    copy have a leader epoch. An older node may have stored a member's commit without one, hence ``had_members``.
    """
    wanted = {}
    for where, theirs in source.items():
        if where not in ends:
            continue
        # The metadata describes the source's offset, and would be wrong for a lower one.
        offset = min(theirs.offset, ends[where])
        ours = here.get(where)
        if (
            ours is None
            or ours.offset < offset
            or (ours.leader_epoch < 0 and (ours.offset == offset or not had_members))
        ):
            wanted[where] = CommittedOffset(offset, theirs.metadata if offset == theirs.offset else "")
    return wanted


def find_offset_mismatch(
    source: Mapping[TopicPartition, CommittedOffset],
    here: Mapping[TopicPartition, CommittedOffset],
    ends: Mapping[TopicPartition, int],
) -> str:
    """The first place where a group with the offsets ``here`` would skip or repeat records; empty if there is none."""
    for where, theirs in source.items():
        if where not in ends:
            continue
        offset, ours = min(theirs.offset, ends[where]), here.get(where)
        if ours is None or ours.offset < offset or (ours.offset > offset and ours.leader_epoch < 0):
            at = "no offset" if ours is None else f"the offset {ours.offset}"
            return f"{at} in {where.topic}-{where.partition} here, but {theirs.offset} at the source"
    return ""


def should_mirror_acl(acl: Acl, topics: Collection[str]) -> bool:
    """Whether this ACL follows a mirror of these topics. The source must not appoint this cluster's administrators."""
    if acl.resource != "topic":
        return acl.resource in ("group", "transactional_id")
    if acl.prefixed:
        return any(topic.startswith(acl.name) for topic in topics)
    return acl.name == WILDCARD or acl.name in topics


def acls_of_migrated_apps(
    theirs: set[Acl], ours: set[Acl], promoted: Collection[str], topics: Collection[str]
) -> set[Acl]:
    """The ACLs of applications which have moved here, so that a mirror of ``topics`` may not change them.

    These are the ACLs that apply to a promoted topic, and those of the same users on groups and transactional ids.
    Nothing tells that a user has moved once both clusters have revoked its permissions on topics. So only the users of
    ``topics`` get new permissions on groups and transactional ids.
    """
    if not promoted:
        return set()
    acls = theirs | ours
    of_topics = {acl for acl in acls if acl.resource == "topic" and should_mirror_acl(acl, promoted)}
    moved = {acl.principal for acl in of_topics if not acl.deny}
    staying = {
        acl.principal for acl in theirs if acl.resource == "topic" and not acl.deny and should_mirror_acl(acl, topics)
    }
    return of_topics | {
        acl
        for acl in acls
        if acl.resource != "topic"
        and (_applies_to_users(acl, moved) or not (acl.deny or acl in ours or _applies_to_users(acl, staying)))
    }


def _applies_to_users(acl: Acl, users: Collection[str]) -> bool:
    return acl.principal in users or EVERYBODY in users or (acl.principal == EVERYBODY and bool(users))


def desired_target_acls(theirs: set[Acl], ours: set[Acl], handed: set[Acl], topics: Collection[str]) -> set[Acl]:
    """The ACLs that a mirror of these topics wants here.

    An ACL that is ``handed`` over may cover a copy too, by a prefix or *. If it is missing here, the copy gets its own.
    """
    followed = {acl for acl in theirs if should_mirror_acl(acl, topics)}
    return (followed - handed) | {
        replace(acl, name=topic, prefixed=False)
        for acl in (followed & handed) - ours
        if acl.resource == "topic"
        for topic in topics
        if should_mirror_acl(acl, (topic,))
    }


def format_unselected_note(mirror: str, topics: Collection[str]) -> str:
    """Says what becomes of the copies of a deleted mirror that its successor does not select."""
    return (
        f"topics of an earlier mirror stay read-only, until a later mirror named {mirror} selects them "
        f"({format_first_names(topics)})"
    )


def format_first_names(names: Collection[str], most: int = 5) -> str:
    """``a, b, c and 4 more``."""
    return ", ".join(sorted(names)[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")
