"""Creates and checks the topics that keep the dead letters of groups, queues and processors."""

from __future__ import annotations

import asyncio
import contextlib

from logeion.wire import errors
from logeion.wire.letter_topics import OFFSETS_KEPT, POLICY, RETENTION_UNITS_MS, TAKES_LETTERS, letters_topic_configs

from ..admin.admin import Admin
from ..admin.operations import Operations
from ..net.cluster import Cluster

# How long the brokers may take to tell these settings.
ASK_S = 10.0


async def fetch_broker_retentions(cluster: Cluster, *, of_all: bool = True) -> list[dict[str, str]]:
    """Each running broker's settings about retention. Empty if one is silent, or with ``of_all`` if one is down."""
    admin, brokers = Admin(cluster), []
    try:
        async with asyncio.timeout(ASK_S):
            for broker in (await Operations(cluster).describe_cluster()).nodes:
                if not broker.fenced:
                    found = await admin.broker_configs(broker.node, [OFFSETS_KEPT, POLICY, *RETENTION_UNITS_MS])
                    brokers.append({setting.name: setting.value for setting in found if setting.value is not None})
                elif of_all:
                    return []
    except errors.LogeionError, TimeoutError:
        return []
    return brokers


async def create_missing_letters_topic(cluster: Cluster, name: str) -> bool:
    """Returns whether this call has created the topic. Raises LogeionError."""
    admin = Admin(cluster)
    with contextlib.suppress(errors.UnknownTopicOrPartitionError):
        await admin.topic(name)
        return False
    configs = letters_topic_configs(await fetch_broker_retentions(cluster))
    try:
        try:
            await admin.create_topic(name, configs=configs | {TAKES_LETTERS: "true"})
        except errors.InvalidConfigError:  # Apache Kafka before 4.4 lacks that setting, which only queues need
            await admin.create_topic(name, configs=configs)
    except errors.TopicAlreadyExistsError:
        return False
    return True


async def try_to_create_letters_topic(cluster: Cluster, name: str) -> None:
    """After a refusal the first letter may still create the topic, with the brokers' defaults. Raises LogeionError."""
    with contextlib.suppress(errors.KafkaError):
        await create_missing_letters_topic(cluster, name)


async def check_takes_letters(cluster: Cluster, name: str, owner: str, *, from_broker: bool) -> None:
    """Raises ConfigError if the topic would lose letters, or would refuse those that come ``from_broker``."""
    try:
        found = await cluster.retrying(lambda: Admin(cluster).topic_configs(name), what=f"settings of {name!r}")
    except errors.TopicAuthorizationFailedError:
        return  # a client needs only the right to write; a letter that the topic refuses waits
    values = {setting.name: (setting.value or "").lower() for setting in found}
    if "compact" in values.get("cleanup.policy", ""):
        repair = "cleanup.policy=delete"
    elif from_broker and values.get(TAKES_LETTERS) != "true":
        repair = f"{TAKES_LETTERS}=true"
    else:
        return
    raise errors.ConfigError(
        f"topic {name!r} exists, but cannot keep the dead letters of {owner}: "
        f"run `logeion topic config {name} --set {repair}`"
    )
