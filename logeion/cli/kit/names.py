"""Checks the names of topics and groups, and suggests the nearest existing name for a mistyped one."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

from logeion.cli.kit.common import NOT_FOUND, USAGE, CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err
from logeion.client.positions import TopicPartition
from logeion.errors import KafkaError, LogeionError, UnknownTopicOrPartitionError
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin
    from logeion.client.net.cluster import Cluster
    from logeion.client.net.metadata import TopicInfo

# How long to look for a topic: one that was just created may not be known to every broker yet.
NEW_TOPIC_S, AGAIN_S = 0.4, 0.1
# How many names are compared at most. More would take too long for a mere suggestion.
COMPARED = 20_000
# New topics often have names similar to existing ones, so only a very similar name counts as a typing error.
MISTYPED = 0.8
AUTO_CREATE = "auto.create.topics.enable"


def closest_name(name: str, names: Iterable[str], alike: float = 0.6) -> str | None:
    """The most similar of ``names``, if its similarity is at least ``alike`` (1 means equal)."""
    import difflib

    by_form = {other.casefold(): other for other in sorted(names)[:COMPARED]}
    close = difflib.get_close_matches(name.casefold(), by_form, 1, alike)
    return by_form[close[0]] if close else None


async def _fetch_topic_with_retries(cluster: Cluster, name: str) -> TopicInfo:
    """The topic. The command's timeout limits the wait for an answer, and ``NEW_TOPIC_S`` only the retries."""
    from logeion.client import clock

    if len(cluster.metadata.brokers) == 1:
        return await cluster.topic(name, fresh=True)  # the only broker knows every topic at once
    retry_until = 0.0
    while True:
        await cluster.retrying(lambda: cluster.refresh((name,)), what=f"topic {name!r}")
        retry_until = retry_until or clock.now() + NEW_TOPIC_S
        try:
            return cluster.metadata.topic(name)
        except KafkaError as error:
            if not error.retriable or clock.now() >= retry_until:
                raise
        await clock.sleep(AGAIN_S)


async def require_topic(cluster: Cluster, name: str) -> TopicInfo:
    """The topic. Raises a CliError with the nearest name if it does not exist, KafkaError for other errors."""
    try:
        return await _fetch_topic_with_retries(cluster, name)
    except UnknownTopicOrPartitionError:
        raise await topic_not_found_error(cluster, name) from None


async def find_similar_topic(cluster: Cluster, name: str, alike: float = 0.6) -> str | None:
    """The existing topic with the most similar name; None if none is similar or the topics cannot be listed."""
    from logeion.client.admin.admin import Admin

    try:
        return closest_name(name, [info.name for info in await Admin(cluster).topics() if not info.internal], alike)
    except LogeionError:
        return None  # the caller's error about the topic is more useful than this one


async def topic_not_found_error(cluster: Cluster, name: str) -> CliError:
    """The error for a topic that does not exist, with the nearest name."""
    near = await find_similar_topic(cluster, name)
    meant = f"; did you mean {near!r}?" if near else ""
    return CliError(
        f"there is no topic {name!r}{meant}", f"`{format_cli_command('topic ls')}` lists the topics", NOT_FOUND
    )


def has_wildcard(name: str) -> bool:
    """Whether the name has a wildcard. Kafka allows none of these characters in a topic's name."""
    return any(wildcard in name for wildcard in "*?[")


async def expand_topic_patterns(cluster: Cluster, names: Iterable[str]) -> tuple[str, ...]:
    """The names, each pattern replaced by its topics. Raises CliError for a pattern that matches no topic."""
    from logeion.client.admin.admin import Admin

    existing = sorted(info.name for info in await Admin(cluster).topics() if not info.internal)
    found = []
    for name in names:
        matches = (
            [candidate for candidate in existing if fnmatchcase(candidate, name)] if has_wildcard(name) else [name]
        )
        if not matches:
            raise CliError(
                f"no topic matches {name!r}", f"`{format_cli_command('topic ls')}` lists the topics", NOT_FOUND
            )
        found += matches
    return tuple(dict.fromkeys(found))


async def group_not_found_error(cluster: Cluster, name: str) -> CliError:
    """The error for a group that does not exist, with the nearest name."""
    from logeion.client.admin.groups import Groups

    try:
        kinds = {group.group: group.kind.lower() for group in await Groups(cluster).groups()}
    except LogeionError:
        kinds = {}
    if kinds.get(name) == "share":
        return CliError(f"{name!r} is a queue", f"`{format_cli_command('queue describe', name)}` shows it", NOT_FOUND)
    near = closest_name(name, kinds)
    meant = f"; did you mean {near!r}?" if near else ""
    return CliError(
        f"there is no group {name!r}{meant}", f"`{format_cli_command('group ls')}` lists the groups", NOT_FOUND
    )


async def queue_not_found_error(admin: Admin, name: str) -> CliError:
    """The error for a queue that does not exist, with the nearest name."""
    try:
        near = closest_name(name, [queue.group for queue in await admin.queues()])
    except LogeionError:
        near = None
    meant = f"; did you mean {near!r}?" if near else ""
    return CliError(
        f"there is no queue {name!r}{meant}", f"`{format_cli_command('queue ls')}` lists the queues", NOT_FOUND
    )


async def auto_create_topic(cluster: Cluster, name: str) -> bool:
    """Has the brokers create the topic if it does not exist, and says so, because the name may be mistyped.

    Returns whether it is new. Raises CliError if the brokers do not create topics automatically.
    """
    try:
        await _fetch_topic_with_retries(cluster, name)
        return False
    except UnknownTopicOrPartitionError:
        pass
    if await _fetch_auto_create_setting(cluster) == "false":
        missing = await topic_not_found_error(cluster, name)
        raise CliError(missing.message, f"`{format_cli_command('topic create', name)}` creates the topic", NOT_FOUND)
    near = await find_similar_topic(cluster, name, MISTYPED)
    info = await cluster.retrying(lambda: cluster.topic(name, auto_create=True, fresh=True), what=f"topic {name!r}")
    meant = f"; did you mean {near!r}?" if near else ""
    print_err(f"created topic {name} with {format_count(len(info.partitions), 'partition')}{meant}")
    return True


async def _fetch_auto_create_setting(cluster: Cluster) -> str | None:
    """The value of auto.create.topics.enable on a broker; None if the broker does not tell it."""
    from logeion.client.admin.admin import Admin

    try:
        for config in await Admin(cluster).broker_configs(min(cluster.metadata.brokers), [AUTO_CREATE]):
            return config.value
    except LogeionError:
        pass  # a client may be allowed to write, but not to read settings
    return None


async def resolve_partitions(cluster: Cluster, names: Iterable[str]) -> list[TopicPartition]:
    """The partitions that TOPIC (all of its partitions) and TOPIC:PARTITION name. Raises CliError."""
    found: list[TopicPartition] = []
    for name in names:
        topic, colon, number = name.partition(":")
        if colon and not (number.isascii() and number.isdigit()):
            raise CliError(
                f"{name!r} is not TOPIC:PARTITION", "write the partition as a number, such as orders:0", USAGE
            )
        indexes = [partition.index for partition in (await require_topic(cluster, topic)).partitions]
        if colon and int(number) not in indexes:
            raise CliError(
                f"topic {topic!r} has {format_count(len(indexes), 'partition')}, but no partition {int(number)}",
                f"`{format_cli_command(f'topic describe {topic}')}` shows the partitions",
                NOT_FOUND,
            )
        found += [TopicPartition(topic, index) for index in ([int(number)] if colon else indexes)]
    return found
