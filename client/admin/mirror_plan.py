"""Checks a new mirror against both clusters, and says what it would copy. Changes nothing."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Iterator, Mapping
from fnmatch import filter as filter_names
from fnmatch import fnmatchcase
from typing import cast

import msgspec

from logeion.wire import apis, errors
from logeion.wire.acls import Operation
from logeion.wire.copies import MARK
from logeion.wire.mirrors import MirrorDefinition

from ..consumer.group_offsets import GroupOffsets
from ..consumer.scan import for_each_concurrently
from ..errors import ClientError, said
from ..net.cluster import METADATA, Cluster
from ..positions import all_topic_ids_known
from . import mirror_reads as reads
from . import mirror_rules as rules
from .admin import Admin
from .mirror_rules import SCHEMAS_TOPIC, TopicState, format_first_names
from .queues import SHARE

# Any of these settings says that a topic has records in an object store.
TIERED = ("remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write")
# Kafka's default of delete.retention.ms.
TOMBSTONES_MS = 86_400_000
OLD_FORMATS = ("0.8", "0.9", "0.10")
MIN_ISR = "min.insync.replicas"
PARTITIONS_MAX = "logeion.limits.partitions"
# The topics that this cluster creates for its first group, queue and transaction, with the settings of their sizes.
STATE_TOPICS = {
    "__consumer_offsets": "logeion.groups.offsets_partitions",
    "__share_group_state": "logeion.groups.offsets_partitions",
    "__transaction_state": "logeion.transactions.state_partitions",
}


class PlannedTopic(msgspec.Struct, frozen=True):
    """A topic to copy. ``offsets`` is at least its number of records."""

    name: str
    partitions: int
    offsets: int
    settings: dict[str, str]


class Plan(msgspec.Struct):
    """What a mirror would copy now. ``warnings`` say what it would not, and ``obstacles`` forbid the mirror."""

    source_cluster_id: str
    topics: list[PlannedTopic] = []
    groups: list[str] = []
    acls: int = 0
    warnings: list[str] = []
    obstacles: list[str] = []


async def plan_mirror(definition: MirrorDefinition, source: Cluster, target: Cluster) -> Plan:
    """The plan. Raises LogeionError for a wrong address, password, permission or topic."""
    defaults = await reads.fetch_topic_defaults(target)
    with _label_source_errors(definition):
        plan = Plan(await _connect_and_get_cluster_id(definition, source, target))
        topics = await _fetch_readable_topics(definition, source)
        partitions = reads.all_topic_partitions(topics.values())
        starts = await reads.fetch_all_offsets(source, partitions, reads.START)
        ends = await reads.fetch_all_offsets(source, partitions, reads.END)
        for topic in topics.values():
            offsets = sum(ends[where] - starts[where] for where in reads.all_topic_partitions([topic]))
            plan.topics.append(
                PlannedTopic(topic.name, topic.partitions, offsets, rules.initial_copy_settings(topic, defaults))
            )
        plan.warnings += _topic_warnings(definition, topics, defaults)
        if SCHEMAS_TOPIC in source.metadata.topics and SCHEMAS_TOPIC not in topics:
            plan.warnings.append(f"the schemas are not copied: add the topic {SCHEMAS_TOPIC} if records need them")
        await _add_groups_to_plan(plan, source, topics)
        await _plan_acls_users_quotas(plan, definition, Admin(source), topics)
    await _check_target_cluster(plan, definition, target, topics, defaults)
    return plan


@contextlib.contextmanager
def _label_source_errors(definition: MirrorDefinition) -> Iterator[None]:
    """Makes an error say which of the two clusters it comes from."""
    try:
        yield
    except errors.LogeionError as error:
        error.args = (f"the source {definition.source.bootstrap_servers}: {said(error)}",)
        if isinstance(error, ClientError):
            error.message = error.args[0]
        raise


async def _connect_and_get_cluster_id(definition: MirrorDefinition, source: Cluster, target: Cluster) -> str:
    """Logs in at each broker of the source, and returns its cluster id. Raises LogeionError."""
    await source.start()
    if source.metadata.cluster_id == target.metadata.cluster_id:
        raise ClientError("it is this cluster itself", "name the cluster to copy from")
    if definition.source_cluster_id not in ("", source.metadata.cluster_id):
        raise ClientError("it is not the cluster that this mirror copies", "create a new mirror for another cluster")
    for node in list(source.metadata.brokers):
        await source.connection(node)
    return source.metadata.cluster_id or ""


async def _fetch_readable_topics(definition: MirrorDefinition, source: Cluster) -> dict[str, TopicState]:
    topics, failed = await reads.fetch_topic_states(source, definition)
    # The list of all topics hides those that the user may not describe. A question by name tells why one is missing.
    named = {name for name in definition.topics if not any(wildcard in name for wildcard in "*?[")}
    if excluded := [name for name in named if not definition.selects(name)]:
        raise ClientError(f"{format_first_names(excluded)} is both named and excluded", "leave it out of one list")
    request = apis.MetadataRequest(
        [apis.MetadataRequestTopic(name=name) for name in sorted({*named, *topics, *failed})],
        allow_auto_topic_creation=False,
        include_topic_authorized_operations=True,
    )
    described = cast(apis.MetadataResponse, await source.call(METADATA, request)).topics
    denied = errors.TopicAuthorizationFailedError
    # The operations are negative if the broker does not tell them.
    rights = {topic.name or "": topic.topic_authorized_operations for topic in described if not topic.error_code}
    lacking = {
        "Describe": [topic.name or "" for topic in described if topic.error_code == denied.code],
        "Read": [name for name, bits in rights.items() if bits >= 0 and not bits & 1 << Operation.READ],
        "DescribeConfigs": [name for name, error in failed.items() if isinstance(error, denied)],
    }
    if texts := [
        f"the {right} permission on the topics {format_first_names(names)}" for right, names in lacking.items() if names
    ]:
        raise denied(f"the mirror's user lacks {', and '.join(texts)}")
    if failed:
        raise failed[min(failed)]
    # A mirror that exists already outlives the topics that it names.
    if (missing := named - rights.keys()) and not definition.source_cluster_id:
        raise errors.UnknownTopicOrPartitionError(f"there is no topic {format_first_names(missing)}")
    if internal := named - missing - topics.keys():
        raise ClientError(
            f"{format_first_names(internal)} is internal", "leave it out: group offsets follow their topics"
        )
    return topics


def _topic_warnings(
    definition: MirrorDefinition, topics: Mapping[str, TopicState], defaults: Mapping[str, str]
) -> Iterator[str]:
    for pattern in definition.topics or ("*",):
        if any(fnmatchcase(name, pattern) for name in topics):
            continue
        if ".*" in pattern:
            yield f"no topic matches {pattern!r}: a pattern is not a regular expression, and * alone matches any text"
        else:
            yield f"no topic matches {pattern!r} yet, or the mirror's user lacks the Describe permission on such topics"
    unnamed = topics.keys() - set(definition.topics)
    if own := {pattern: names for pattern in rules.PLATFORMS_TOPICS if (names := filter_names(unnamed, pattern))}:
        yield (
            "the source's platform may keep writing its own topics "
            f"({format_first_names(set().union(*own.values()))}), and promote "
            f"then refuses: add {' '.join(f'--exclude {pattern!r}' for pattern in own)}"
        )
    found: dict[str, list[str]] = {}
    for topic in topics.values():
        texts = [f"Logeion has no setting {name}" for name in rules.unknown_settings(topic, defaults)]
        texts += _predict_copy_failures(topic)
        if any(topic.settings.get(name) == "true" for name in TIERED):
            texts.append(
                "tiered storage does not follow: all records need space on the nodes' disks, "
                "unless you create the empty topic here with remote.storage.enable=true"
            )
        if not all_topic_ids_known([topic.topic_id]):
            texts.append("the source has no topic ids, so a topic that is created again may go unnoticed")
        texts += [
            f"{name}={topic.settings[name]} is not copied; this cluster's value counts"
            for name in sorted(topic.own)
            if name.startswith(rules.OURS) and topic.settings[name] != defaults.get(name)
            if name not in rules.initial_copy_settings(topic, defaults) and not name.startswith((MARK, *TIERED))
        ]
        ours = int({**defaults, **rules.initial_copy_settings(topic, defaults)}.get(MIN_ISR, 1))
        if MIN_ISR not in topic.own and int(topic.settings.get(MIN_ISR, 1)) > ours:
            texts.append(
                f"the source's default {MIN_ISR}={topic.settings[MIN_ISR]} is not copied; this cluster's is {ours}"
            )
        for text in texts:
            found.setdefault(text, []).append(topic.name)
    yield from (f"{text} ({format_first_names(names)})" for text, names in found.items())


def _predict_copy_failures(topic: TopicState) -> Iterator[str]:
    kept_ms = topic.settings.get("delete.retention.ms", "")
    if "compact" in topic.settings.get("cleanup.policy", "") and kept_ms.isdecimal() and int(kept_ms) < TOMBSTONES_MS:
        yield (
            f"delete.retention.ms is only {kept_ms}, and a copy that is behind for longer may miss tombstones and "
            "stop: raise it at the source until the promotion"
        )
    if topic.settings.get("message.format.version", "").startswith(OLD_FORMATS):
        yield (
            "the copy stops at records in a format from before Kafka 0.11: raise message.format.version at the source "
            "and let the old records expire, or add --exclude"
        )


async def _add_groups_to_plan(plan: Plan, source: Cluster, topics: Mapping[str, TopicState]) -> None:
    groups, denied = await Admin(source).groups(), []
    found = await GroupOffsets(source).committed_for_groups(
        group.group for group in groups if group.kind.lower() != SHARE
    )

    async def add_queue_if_affected(queue: str) -> None:
        try:
            if any(where.topic in topics for where in await Admin(source).queue_backlog(queue)):
                plan.groups.append(queue)
        except errors.GroupAuthorizationFailedError:
            denied.append(queue)

    await for_each_concurrently([group.group for group in groups if group.kind.lower() == SHARE], add_queue_if_affected)
    for group, offsets in found.items():
        if isinstance(offsets, errors.GroupAuthorizationFailedError):
            denied.append(group)
        elif isinstance(offsets, errors.LogeionError):
            raise offsets
        elif any(where.topic in topics for where in offsets):
            plan.groups.append(group)
    if denied:
        raise errors.GroupAuthorizationFailedError(
            f"the mirror's user lacks the Describe permission on the groups {format_first_names(denied)}"
        )
    plan.groups.sort()
    if not groups:
        plan.warnings.append("the source has no groups, or the mirror's user lacks the Describe permission on them")
    if names := [group.group for group in groups if group.kind.lower() == "streams"]:
        plan.warnings.append(
            "Logeion has no Streams groups: start these programs here with group.protocol=classic "
            f"({format_first_names(names)})"
        )


async def _plan_acls_users_quotas(
    plan: Plan, definition: MirrorDefinition, source: Admin, topics: Mapping[str, TopicState]
) -> None:
    try:
        acls = await (source.acls() if definition.acls else _list_or_empty(source.acls()))
    except errors.ClusterAuthorizationFailedError as error:
        raise type(error)("the mirror's user lacks the Describe permission on the cluster, which ACLs need") from None
    followed = sum(rules.should_mirror_acl(acl, topics) for acl in acls)
    if definition.acls:
        plan.acls = followed
        wide = [acl for acl in acls if acl.resource != "topic" or acl.prefixed or acl.name not in topics]
        wide = [acl for acl in wide if rules.should_mirror_acl(acl, topics)]
        if names := {f"{acl.resource} {acl.name}{'*' if acl.prefixed else ''}" for acl in wide}:
            plan.warnings.append(
                f"some ACLs will also apply to this cluster's own topics and groups ({format_first_names(names)})"
            )
        if followed < len(acls):
            plan.warnings.append(f"ACLs on the cluster or on other topics are not copied ({len(acls) - followed})")
    elif followed:
        plan.warnings.append(f"ACLs are copied only with --acls ({followed})")
    if users := [user.name for user in await _list_or_empty(source.users())]:
        plan.warnings.append(f"users and passwords are not copied: create them here ({format_first_names(users)})")
    if quotas := await _list_or_empty(source.quotas()):
        plan.warnings.append(f"quotas are not copied ({len(quotas)})")


async def _list_or_empty[T](listing: Awaitable[list[T]]) -> list[T]:
    """A mirror works without these lists, so the source may refuse them. It may also have unknown kinds of entries."""
    with contextlib.suppress(errors.KafkaError, ValueError):
        return await listing
    return []


def _retention_warnings(
    topics: Mapping[str, TopicState], here: Mapping[str, TopicState], defaults: Mapping[str, str]
) -> list[str]:
    found: dict[str, list[str]] = {}
    for name, topic in topics.items():
        if name in here and rules.retention_overrides(here[name]):
            kept = rules.retention_to_keep(topic, here[name], defaults)
            texts = [rules.format_retention_note(setting, topic, kept) for setting in kept]
        else:
            shorter = rules.longer_retention_settings(rules.settings_to_mirror(topic, defaults), defaults)
            texts = [
                f"the source's {setting} replaces this cluster's default, {defaults[setting]}" for setting in shorter
            ]
        if note := rules.format_short_default_note(topic, here.get(name), defaults):
            texts.append(note)
        for text in texts:
            found.setdefault(text, []).append(name)
    return [f"{text} ({format_first_names(names)})" for text, names in found.items()]


async def _fetch_unselected_topics(target: Cluster, definition: MirrorDefinition) -> dict[str, TopicState]:
    """The topics here that the mirror does not select."""
    states, _ = await reads.fetch_topic_states(target, MirrorDefinition(name=definition.name, source=definition.source))
    return {name: topic for name, topic in states.items() if not definition.selects(name)}


async def _check_partition_limit(plan: Plan, target: Cluster, topics: Mapping[str, TopicState]) -> None:
    """A trial creation checks each topic by itself."""
    admin = Admin(target)
    sizes = {topic.name: len(topic.partitions) for topic in await admin.topics()}
    added = sum(max(topic.partitions - sizes.get(name, 0), 0) for name, topic in topics.items())
    keys = {PARTITIONS_MAX, *STATE_TOPICS.values()}
    described = await _list_or_empty(admin.broker_configs(min(target.metadata.brokers), sorted(keys)))
    settings = {config.name: int(config.value or 0) for config in described}
    if not added or not keys <= settings.keys():
        return
    taken = sum(sizes.values()) + sum(settings[key] for name, key in STATE_TOPICS.items() if name not in sizes)
    if taken + added > settings[PARTITIONS_MAX]:
        plan.obstacles.append(
            f"the copies need {added} more partitions, but this cluster needs {taken} of its limits.partitions = "
            f"{settings[PARTITIONS_MAX]} already: raise the limit, or copy fewer topics"
        )


async def _check_target_cluster(
    plan: Plan,
    definition: MirrorDefinition,
    target: Cluster,
    topics: Mapping[str, TopicState],
    defaults: Mapping[str, str],
) -> None:
    here, failed = await reads.fetch_topic_states(target, definition)
    reasons = {name: str(error) for name, error in failed.items() if name in topics}
    existing = [topic for topic in here.values() if topic.name in topics]
    ends = await reads.fetch_all_offsets(target, reads.all_topic_partitions(existing), reads.END)
    filled = {where.topic for where, end in ends.items() if end}
    for topic in existing:
        reasons[topic.name] = rules.topic_conflict_reason(
            definition.name, topics[topic.name], topic, has_records=topic.name in filled
        )
    new = [
        reads.build_creatable_topic(topic, rules.initial_copy_settings(topic, defaults)) for topic in topics.values()
    ]
    for result in await reads.create_topics(target, new, validate_only=True):
        if result.error_code not in (0, errors.TopicAlreadyExistsError.code):
            reasons[result.name] = result.error_message or str(errors.for_code(result.error_code)())
    plan.obstacles += [f"{name} cannot be copied: {reason}" for name, reason in sorted(reasons.items()) if reason]
    plan.warnings += _retention_warnings(topics, here, defaults)
    marked = [
        name
        for name, topic in (await _fetch_unselected_topics(target, definition)).items()
        if topic.settings.get(MARK) == definition.name
    ]
    if marked:
        plan.warnings.append(rules.format_unselected_note(definition.name, marked))
    await _check_partition_limit(plan, target, topics)
    if definition.acls:
        try:
            await Admin(target).acls(resource="cluster")
        except errors.SecurityDisabledError:
            plan.obstacles.append("this cluster has no authorizer: set acls.enabled, or leave out --acls")
