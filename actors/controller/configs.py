"""The configuration of topics, brokers, groups and client metrics: what may be set, and the records that set it. Pure.

Each function looks at the image and returns records, or raises the ``KafkaError`` to answer with; none changes the
image. Operations and codes are Kafka's (KIP-226, KIP-339, KIP-714, KIP-848).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

from logeion.findings.mutes import MUTE, MUTES_MAX
from logeion.log.config import LIST, MIRROR_CONFIGS, TOPIC_CONFIGS, TopicConfig
from logeion.wire.errors import (
    ConfigError,
    InvalidConfigError,
    InvalidRequestError,
    InvalidTopicError,
    KafkaError,
    UnknownTopicOrPartitionError,
)

from ..messages import AlterConfigs, ConfigChange
from ..metadata.image import CORDONED, THROTTLED, ConfigChanged, MetadataImage, MetadataRecord, PartitionChanged, Topic
from ..metadata.safety import MIN_ISR, POLICY, UNCLEAN, cleanup_policies
from ..settings import hints
from ..settings.loading import all_setting_keys
from ..settings.resources import BROKER, CLIENT_METRICS, GROUP, LOGGER, LOSSES, TABLES, TOPIC
from . import elections, features, losses, mirrors, tiers

LEAST_LAG, MOST_LAG = "min.compaction.lag.ms", "max.compaction.lag.ms"

# Limit for the length of the names of groups and client metrics. Their characters are free.
NAME_MAX = 32_767
# The most settings that one error names.
HINTS_MAX = 20

# The lowest and the highest value of a group's settings, by their keys.
GroupLimits = Mapping[str, tuple[int, int]]


def alter_configs(
    image: MetadataImage, request: AlterConfigs, limits: GroupLimits, new_id: Callable[[], str]
) -> list[MetadataRecord]:
    """The records of the keys whose value really changes, and of the partitions that this concerns."""
    match request.resource:
        case "topic":
            records = _alter_topic_configs(image, request)
        case "broker" if request.name == LOSSES:
            records = losses.acknowledge_losses(image, request)
        case "broker":
            records = _alter_broker_configs(image, request)
        case "broker-logger":
            records = [*_alter_log_levels(image, request)]
        case "group" | "client-metrics":
            records = [*_alter_group_or_metrics(image, request, limits)]
        case "mute":
            records = [*_alter_mutes(image, request)]
        case _:
            raise InvalidRequestError(f"resources of the kind {request.resource} cannot be altered here")
    levels = features.required_feature_records(image, records)
    mirrors.check_mirror_topic_configs(image, records)
    if request.resource == TOPIC and (topic := image.topic(request.name)) is not None:
        records += tiers.tiering_switch_records(image, topic.topic_id, records, new_id)
    return [*levels, *records]


def _alter_topic_configs(image: MetadataImage, request: AlterConfigs) -> list[MetadataRecord]:
    topic = image.topic(request.name)
    if topic is None:
        raise UnknownTopicOrPartitionError(f"there is no topic {request.name!r}")
    # The replication throttles of an internal topic may be set, too.
    throttles = not request.replace and all(change.key in THROTTLED for change in request.changes)
    if topic.internal and not throttles:
        raise InvalidTopicError(f"{topic.name} is internal: its configuration is the cluster's own")
    lookup = image.effective_topic_configs(topic.name)
    changes = _changed_config_records(image, request, lookup)
    after = _effective_configs_after(image.defaults, image.config_overrides(TOPIC, topic.name), changes)
    if any(change.key in (LEAST_LAG, MOST_LAG) for change in changes):
        _check_compaction_lags(after)
    return [*changes, *_reelect_for_new_configs(image, topic, after)]


def _check_broker_exists(image: MetadataImage, name: str) -> None:
    if name not in map(str, image.brokers):  # as text: a number may have more digits than Python converts
        raise InvalidRequestError(f"there is no broker {name!r}")


def _alter_broker_configs(image: MetadataImage, request: AlterConfigs) -> list[MetadataRecord]:
    """Change settings of one running broker, or of all of them (the name "")."""
    if request.name:
        _check_broker_exists(image, request.name)
    table = TABLES[BROKER]
    if fixed := [change for change in request.changes if change.key not in table and change.operation != "delete"]:
        raise _not_dynamic_error(fixed)
    if request.name and any(change.key == MIN_ISR for change in request.changes):
        raise InvalidConfigError(f"{MIN_ISR} is one for all brokers: leave out the broker's number")
    if not request.name and any(change.key == CORDONED for change in request.changes):
        raise InvalidConfigError(f"{CORDONED} is a setting of one broker: give the broker's number")
    changes = _changed_config_records(image, request, image.config_overrides(BROKER, request.name))
    tiers.check_no_tiered_topic_compacted(image, changes)
    if not request.name and any(change.key == f"log.{POLICY}" and change.value is None for change in changes):
        policies = cleanup_policies(image.node_files())
        if len(set(policies.values())) > 1:
            found = ", ".join(f"{policy} on node {node}" for node, policy in policies.items())
            raise InvalidConfigError(f"the nodes' files differ in {POLICY} ({found}): give them the same value first")
    return [*changes, *reelect_for_new_defaults(image, image.topic_defaults_after_changes(changes))]


def reelect_for_new_defaults(image: MetadataImage, defaults: Mapping[str, str]) -> list[PartitionChanged]:
    """The partitions that change when these become the defaults of topics."""
    records: list[PartitionChanged] = []
    if any(defaults.get(key) != image.defaults.get(key) for key in (MIN_ISR, UNCLEAN)):
        for topic in image.topics.values():
            records += _reelect_for_new_configs(image, topic, {**defaults, **image.config_overrides(TOPIC, topic.name)})
    return records


def _alter_log_levels(image: MetadataImage, request: AlterConfigs) -> list[ConfigChanged]:
    """Change the log levels of one broker. A DELETE restores its own configuration, also for the root logger."""
    _check_broker_exists(image, request.name)
    for change in request.changes:
        if request.replace or change.operation not in ("set", "delete"):
            raise InvalidRequestError(f"a logger's level is set or deleted one by one, not by {change.operation!r}")
        if change.key not in TABLES[LOGGER]:
            raise _unknown_config_error(LOGGER, change.key)
        if change.value is not None and change.value != change.value.strip():
            raise InvalidConfigError(f"{change.key}={change.value!r}: there are spaces around the level")
    return _changed_config_records(image, request, {})


def _alter_group_or_metrics(image: MetadataImage, request: AlterConfigs, limits: GroupLimits) -> list[ConfigChanged]:
    if not request.name:
        raise InvalidRequestError(f"a {request.resource} resource has a name; there is none for all of them")
    if len(request.name) > NAME_MAX:
        raise InvalidRequestError(f"a name of {len(request.name)} characters; {NAME_MAX} are allowed")
    changes = _changed_config_records(image, request, image.config_overrides(request.resource, request.name))
    for change in changes:
        if request.resource == GROUP and change.value is not None and change.key in limits:
            lowest, highest = limits[change.key]
            if not lowest <= int(change.value) <= highest:
                bound = f"at least {lowest}" if int(change.value) < lowest else f"at most {highest}"
                raise InvalidConfigError(f"{change.key}={change.value!r}: must be {bound}")
    return changes


def _alter_mutes(image: MetadataImage, request: AlterConfigs) -> list[ConfigChanged]:
    """Only a Node sends this resource, and it has checked the keys and values."""
    before, wanted = image.config_overrides(MUTE, ""), {change.key: change.value for change in request.changes}
    if sum(value is not None for value in {**before, **wanted}.values()) > MUTES_MAX:
        raise InvalidConfigError(f"a cluster can have {MUTES_MAX} mutes: remove some, or use a pattern")
    return [
        ConfigChanged(resource=MUTE, name="", key=key, value=value)
        for key, value in wanted.items()
        if value != before.get(key)
    ]


def _changed_config_records(
    image: MetadataImage, request: AlterConfigs, lookup: Mapping[str, str]
) -> list[ConfigChanged]:
    """The keys whose value changes. ``lookup`` has the lists that items are appended to and subtracted from."""
    before = image.config_overrides(request.resource, request.name)
    # A request that replaces all settings must not promote a copy by leaving its mark out.
    after = {key: value for key, value in before.items() if not request.replace or key in MIRROR_CONFIGS}
    named: set[str] = set()
    for change in request.changes:
        if change.key in named:
            raise InvalidRequestError(f"{change.key} is listed more than once")
        named.add(change.key)
        value = None if change.operation == "delete" else _resolve_new_value(request.resource, change, lookup)
        if value is None:
            after.pop(change.key, None)
        else:
            after[change.key] = value
    return [
        ConfigChanged(resource=request.resource, name=request.name, key=key, value=after.get(key))
        for key in sorted(before.keys() | after.keys())
        if before.get(key) != after.get(key)
    ]


def _resolve_new_value(resource: str, change: ConfigChange, lookup: Mapping[str, str]) -> str:
    """The key's new value."""
    if change.value is None:
        raise InvalidRequestError(f"{change.key}: no value to {change.operation}")
    row = TABLES[resource].get(change.key)
    if row is None:
        raise _unknown_config_error(resource, change.key, change.value)
    if change.operation == "set":
        return _validate_value(row, change.value, resource)
    if row.type != LIST:
        raise InvalidConfigError(f"{change.key} is no list, so nothing can be appended to or subtracted from it")
    items = _split_list_value(lookup.get(change.key, row.default))
    present, given = set(items), set(_split_list_value(change.value))
    if change.operation == "append":
        items += [item for item in _split_list_value(change.value) if item not in present]
    elif change.operation == "subtract":
        items = [item for item in items if item not in given]
    else:
        raise InvalidRequestError(f"{change.operation!r} is no operation on a configuration")
    return _validate_value(row, ",".join(items), resource)


def _not_dynamic_error(changes: Sequence[ConfigChange]) -> KafkaError:
    own = {f"{prefix}{section}.{key}" for section, key in all_setting_keys() for prefix in ("", "logeion.")}
    each = [
        f"{change.key} ({hints.dynamic_broker_config_hint(change.key, change.value, of_node=change.key in own)})"
        for change in changes[:HINTS_MAX]
    ]
    more = f" and {len(changes) - HINTS_MAX} more" if len(changes) > HINTS_MAX else ""
    return InvalidRequestError(f"Cannot update these configs dynamically: {', '.join(each)}{more}")


def _unknown_config_error(resource: str, key: str, value: str | None = None) -> KafkaError:
    if resource == TOPIC:
        return InvalidConfigError(hints.format_unknown_topic_config(key, value))
    reason = f"unknown {resource} config {key!r}; there are {', '.join(TABLES[resource])}"
    return InvalidRequestError(reason) if resource == CLIENT_METRICS else InvalidConfigError(reason)


def _validate_value(row: TopicConfig, value: str, resource: str) -> str:
    try:
        row.parse_new_value(value)
    except ConfigError as error:
        request = resource == BROKER or (resource, row.name) == (CLIENT_METRICS, "interval.ms")
        reason = str(error).removeprefix(f"{row.name}={value!r}").lstrip(": ")
        message = f"Invalid value {repr(value)[1:-1]} for configuration {row.name}: {reason}"
        raise (InvalidRequestError if request else InvalidConfigError)(message) from error
    return value


def _split_list_value(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]


def _effective_configs_after(
    defaults: Mapping[str, str], before: Mapping[str, str], changes: Iterable[ConfigChanged]
) -> dict[str, str]:
    """A topic's effective configuration once these changes are applied; keys that are absent have Kafka's default."""
    own: dict[str, str | None] = {**before, **{change.key: change.value for change in changes}}
    return {**defaults, **{key: value for key, value in own.items() if value is not None}}


def _check_compaction_lags(configs: Mapping[str, str]) -> None:
    """Raises ``InvalidConfigError`` if records would have to be compacted before they may be."""
    least, most = (int(configs.get(key, TOPIC_CONFIGS[key].default)) for key in (LEAST_LAG, MOST_LAG))
    if least > most:
        raise InvalidConfigError(f"{LEAST_LAG}={least} is above {MOST_LAG}={most}")


def _reelect_for_new_configs(
    image: MetadataImage, topic: Topic, configs: Mapping[str, str]
) -> Sequence[PartitionChanged]:
    """The partitions of this topic that change under its new effective configuration.

    A ``min.insync.replicas`` for which the ISR suffices clears the ELR: the high watermark may advance without those
    replicas (KIP-966). An election that is now allowed is held at once.
    """
    min_isr, unclean = (configs.get(key, TOPIC_CONFIGS[key].default) for key in (MIN_ISR, UNCLEAN))
    rules = elections.Rules(int(min_isr), unclean.strip().lower() == "true")
    before = elections.election_rules(image, topic.topic_id)
    found = []
    for state in topic.partitions.values():
        if state.leader == elections.NOBODY:
            if (rules.unclean and not before.unclean) or (state.needs_log_comparison and rules != before):
                found.append(elections.change_partition(image, state, rules))
        elif rules.min_isr != before.min_isr and (state.elr or state.last_known) and len(state.isr) >= rules.min_isr:
            found.append(elections.bump_partition_epoch(state, elr=[]))
    return [after for after in found if after is not None]


def validate_new_topic_configs(image: MetadataImage, configs: Mapping[str, str | None]) -> dict[str, str]:
    """The configuration of a new topic. Raises the error that Kafka answers if it is not valid."""
    found = {}
    for key, value in configs.items():
        if value is None:
            raise InvalidConfigError(f"{key}: a new topic's configuration has no value; leave it out for the default")
        row = TOPIC_CONFIGS.get(key)
        if row is None:
            raise _unknown_config_error(TOPIC, key, value)
        found[key] = _validate_value(row, value, TOPIC)
    if LEAST_LAG in found or MOST_LAG in found:
        _check_compaction_lags({**image.defaults, **found})
    return found
