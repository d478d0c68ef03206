"""The settings of a target that ``topic copy`` creates: lenient ones while it is filled, and then the source's."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Mapping

from logeion.cli.backups.filling import FILLING, is_being_filled
from logeion.cli.kit.terminal import print_err
from logeion.client.admin.admin import Admin, ConfigValue
from logeion.client.admin.retention import is_unchosen
from logeion.client.net.cluster import Cluster
from logeion.errors import (
    InvalidConfigError,
    KafkaError,
    PolicyViolationError,
    RequestTimedOutError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from logeion.log.config import VALIDATION_CONFIGS, is_true
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wording import format_count

# The values that the lenient settings get at the end. None stands for the cluster's default.
type Due = dict[str, str | None]

TIME_TYPE, MESSAGE_BYTES = "message.timestamp.type", "max.message.bytes"
# These settings describe the source's own replicas, or its mirror.
_NOT_COPIED = {MARK, SOURCE_ID, "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"}
# Another cluster's defaults for these could delete or refuse records that the source keeps.
_KEEP_RECORDS = {"cleanup.policy", "retention.ms", "retention.bytes", MESSAGE_BYTES}
# The source's records were young when they were written, and are old now.
_OF_TIME = (TIME_TYPE, "message.timestamp.before.max.ms")
# Kafka before 4.0 has this limit of age, and no lenient value replaces it.
_OLD_AGE_LIMIT = "message.timestamp.difference.max.ms"
# These settings judge a record only when it is written. Set later, compaction would delete records without a key.
_OF_CONTENT = {"cleanup.policy", *VALIDATION_CONFIGS}
_REFUSALS = InvalidConfigError, PolicyViolationError


async def fetch_settings(cluster: Cluster, name: str) -> list[ConfigValue]:
    """The topic's settings; none if the user may not read them. Raises KafkaError."""

    async def describe() -> list[ConfigValue]:
        try:
            return await Admin(cluster).topic_configs(name)
        except UnknownTopicOrPartitionError as error:
            raise RequestTimedOutError(f"a broker does not know the topic {name} yet") from error

    try:
        return await cluster.retrying(describe, what=f"the settings of {name!r}")
    except TopicAuthorizationFailedError:
        return []


async def choose_settings(cluster: Cluster, name: str, own: Mapping[str, str], *, is_near: bool) -> dict[str, str]:
    """What a target takes over from the source ``name``. ``is_near``: both are in one cluster. Raises KafkaError."""
    settings = {}
    for row in await Admin(cluster).topic_configs(name):
        if row.value is None or row.name in _NOT_COPIED or row.name in own:
            continue
        if row.source != "topic" and (row.name not in _KEEP_RECORDS or is_near or is_unchosen(row)):
            continue
        if row.name == "min.insync.replicas" and not is_near:
            print_err("note: min.insync.replicas is left out, because the replicas are those of the other cluster")
        # The subjects of a validated topic are named after it, so the target's have no schemas yet.
        elif row.name == _OLD_AGE_LIMIT or (row.name.endswith(".schema.validation") and is_true(row.value)):
            print_err(f"note: {row.name}={row.value} is left out, because the target could refuse the records")
        else:
            settings[row.name] = row.value
    return settings


def choose_lenient_settings(own: Mapping[str, str]) -> dict[str, str]:
    """The target has its codec from the start, and the rules for its content that are the user's ``own``."""
    firm = {"compression.type", *_OF_CONTENT.intersection(own)}
    return {key: value for key, value in FILLING.items() if key not in firm}


def is_left_lenient(settings: Mapping[str, str], own: Mapping[str, str]) -> bool:
    """Whether a topic with these settings is as ``create_lenient_topic`` has made it."""
    return is_being_filled({key: settings[key] for key in choose_lenient_settings(own) if key in settings})


async def create_lenient_topic(
    cluster: Cluster, name: str, partitions: int, replicas: int, copied: Mapping[str, str], own: Mapping[str, str]
) -> Due:
    """Leaves out the ``copied`` settings that this cluster refuses. Raises KafkaError."""
    admin = Admin(cluster)

    async def create(settings: Mapping[str, str], *, validate_only: bool = True) -> None:
        await admin.create_topic(
            name, partitions=partitions, replication_factor=replicas, configs=settings, validate_only=validate_only
        )

    final = {**await _find_accepted(copied, lambda some: create({**some, **own}), _warn_of_refusal), **own}
    # A user who could not change them later gets only the lenient settings that keep the timestamps.
    may_alter = await _may_alter_settings(admin, name)
    wanted = choose_lenient_settings(own) if may_alter else {key: FILLING[key] for key in _OF_TIME if key not in own}
    lenient = await _find_accepted(wanted, lambda some: create(final | some), lambda *_: None)
    await create(final | lenient, validate_only=False)
    print_err(f"created topic {name} with {format_count(partitions, 'partition')}")
    if may_alter:
        return {key: final.get(key) for key in lenient}
    for key, value in lenient.items():
        if final.get(key, value) != value:
            print_err(f"note: {key}={final[key]} is left out: setting it after the copy needs AlterConfigs on {name}")
    return {}


async def _may_alter_settings(admin: Admin, name: str) -> bool:
    """Brokers check the permission first, so they also tell it for a topic that does not exist yet."""
    try:
        with contextlib.suppress(UnknownTopicOrPartitionError):
            await admin.alter_topic(name)
    except KafkaError:
        return False
    return True


async def _find_accepted(
    settings: Mapping[str, str],
    attempt: Callable[[dict[str, str]], Awaitable[None]],
    on_refusal: Callable[[str, str, Exception], None],
) -> dict[str, str]:
    """Those of the settings that ``attempt`` takes together."""
    with contextlib.suppress(*_REFUSALS):
        await attempt(dict(settings))
        return dict(settings)
    await attempt({})  # raises a refusal that has another cause
    taken: dict[str, str] = {}
    for key, value in sorted(settings.items()):
        try:
            await attempt(taken | {key: value})
            taken[key] = value
        except _REFUSALS as error:
            on_refusal(key, value, error)
    return taken


def _warn_of_refusal(key: str, value: str, error: Exception) -> None:
    print_err(f"warning: {key}={value} is left out: {error}")


async def find_strict_time_settings(cluster: Cluster, name: str) -> Due:
    """The settings by which the topic would replace or refuse old timestamps, if the user may change them."""
    rows = [row for row in await fetch_settings(cluster, name) if row.name in _OF_TIME]
    strict = {row.name: row.value if row.source == "topic" else None for row in rows if row.value != FILLING[row.name]}
    return strict if strict and await _may_alter_settings(Admin(cluster), name) else {}


async def loosen_settings(cluster: Cluster, name: str, due: Due) -> None:
    """Raises KafkaError."""
    await _alter_and_wait(cluster, name, {key: FILLING[key] for key in due})


async def tighten_settings(cluster: Cluster, name: str, due: Due) -> None:
    """Ends the lenient settings. One that somebody has changed meanwhile stays. Raises KafkaError."""
    now = {row.name: row.value for row in await fetch_settings(cluster, name)}
    due = {key: value for key, value in due.items() if now.get(key, FILLING[key]) == FILLING[key]}
    values = {key: value for key, value in due.items() if value is not None}

    async def alter(some: Mapping[str, str]) -> None:
        await _alter_and_wait(cluster, name, {key: some.get(key) for key in due if key in some or key not in values})

    # The values come first: a default in their place could delete records that they keep.
    taken = await _find_accepted(values, alter, _warn_of_refusal)
    if taken != values:
        await _alter_and_wait(cluster, name, dict.fromkeys(due.keys() - taken.keys()))


async def _alter_and_wait(cluster: Cluster, name: str, changes: Mapping[str, str | None]) -> None:
    """Returns when the topic's leaders know the changes."""
    admin = Admin(cluster)
    values = {key: value for key, value in changes.items() if value is not None}
    await admin.alter_topic(name, set_values=values, unset=changes.keys() - values.keys())

    async def check_leaders() -> None:
        for node in {partition.leader for partition in (await cluster.topic(name, fresh=True)).partitions} - {-1}:
            own = {row.name: row.value for row in await admin.topic_configs(name, node=node) if row.source == "topic"}
            # A broker may spell other values in its own way.
            if any(own.get(key) != value for key, value in changes.items() if value in (None, FILLING[key])):
                raise RequestTimedOutError(f"node {node} has not seen the new settings of {name}")

    await cluster.retrying(check_leaders, what=f"the settings of {name!r}")
