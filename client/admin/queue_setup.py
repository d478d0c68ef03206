"""Gives a queue retry delays, whole dead letters and read_committed, where the brokers' defaults lack them.

Groups and processors get their topics of dead letters in the same way.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping
from typing import cast

from logeion.wire import apis, errors
from logeion.wire.letter_topics import (
    OFFSETS_KEPT,
    POLICY,
    RETENTION_UNITS_MS,
    TAKES_LETTERS,
    default_dead_letter_topic,
    letters_topic_configs,
)

from ..errors import ConnectError
from ..net.cluster import Cluster
from ..net.connection import API_VERSIONS
from .admin import Admin, ConfigValue
from .controller import Controller
from .operations import Operations
from .queues import DEAD_LETTER_TOPIC

log: logging.Logger = logging.getLogger("logeion.client")

RETRY_DELAY, COPIES = "share.retry.delay.ms", "errors.deadletterqueue.copy.record.enable"
SAFE = {
    RETRY_DELAY: "10000",
    COPIES: "true",
    "share.isolation.level": "read_committed",
}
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


async def has_safe_queue_defaults(cluster: Cluster) -> bool:
    """Whether queues need no setup. They do on Apache Kafka, and beside a node of 0.6.0. Raises LogeionError."""
    request = apis.ApiVersionsRequest(client_software_name="logeion", client_software_version="1")
    answer = await cluster.retrying(lambda: cluster.call(API_VERSIONS, request), what="the cluster's features")
    return cast(apis.ApiVersionsResponse, answer).has_safe_queues


class QueueSetup:
    """The settings of one queue, which need not exist yet. All methods raise LogeionError."""

    def __init__(self, cluster: Cluster, group: str) -> None:
        self._cluster, self._group = cluster, group
        self._admin = Admin(cluster)

    async def is_new_group(self) -> bool:
        """Whether the group does not exist yet."""
        try:
            await self._admin.queue(self._group)
        except errors.GroupIdNotFoundError:
            return True
        return False

    async def fetch_settings(self) -> list[ConfigValue]:
        """All settings, as the broker that takes changes knows them."""
        return await self._cluster.retrying(
            lambda: self._admin.queue_configs(self._group, node=Controller(self._cluster).target_node_id),
            what=f"the settings of queue {self._group!r}",
        )

    async def apply_safe_defaults(self, *, is_asked: bool = True) -> None:
        """Adds the safe settings that the queue lacks, and its dead-letter topic. ``is_asked``: somebody chose that."""
        found = await self.fetch_settings()
        known, own = {setting.name: setting.value for setting in found}, _group_overrides(found)
        if DEAD_LETTER_TOPIC not in known:
            reason = "this cluster has no dead letters, which need Logeion or Apache Kafka 4.4"
            way_out = "A worker with safe=False takes the queue as it is, which drops jobs that keep failing"
            raise errors.ConfigError(f"queue {self._group!r} cannot be made safe: {reason}. {way_out}")
        if RETRY_DELAY not in known:
            log.warning(
                "queue %r: this cluster has no %s, so failed jobs are retried at once", self._group, RETRY_DELAY
            )
        defaults = {DEAD_LETTER_TOPIC: known[DEAD_LETTER_TOPIC] or default_dead_letter_topic(self._group)} | SAFE
        wanted = {key: own.get(key, value) for key, value in defaults.items() if key in known}
        if await has_safe_queue_defaults(self._cluster):
            del wanted[RETRY_DELAY]
        if RETRY_DELAY in known and not is_asked:
            del wanted[COPIES]  # on Logeion, copies would shut out the workers that may only read
        if not await create_missing_letters_topic(self._cluster, topic := wanted[DEAD_LETTER_TOPIC]):
            await check_takes_letters(self._cluster, topic, f"queue {self._group!r}", from_broker=True)
        await self.add_missing_settings(wanted)

    async def add_missing_settings(self, defaults: Mapping[str, str]) -> None:
        """Sets those of the settings for which the queue has no value of its own."""
        own = _group_overrides(await self.fetch_settings())
        if missing := {key: value for key, value in defaults.items() if key not in own}:
            await self._admin.alter_queue(self._group, set_values=missing)
        # Another first worker may just have set them. A leader that has not heard of them would skip or drop jobs.
        if missing or await self.is_new_group():
            await self._cluster.retrying(
                lambda: self._check_settings_propagated(defaults), what=f"settings of queue {self._group!r}"
            )

    async def _check_settings_propagated(self, keys: Collection[str]) -> None:
        for node in list(self._cluster.metadata.brokers):
            with contextlib.suppress(ConnectError):
                if unknown := set(keys) - set(
                    _group_overrides(await self._admin.queue_configs(self._group, node=node))
                ):
                    raise errors.RequestTimedOutError(f"broker {node} has not heard of {min(unknown)} yet")


def _group_overrides(settings: list[ConfigValue]) -> dict[str, str]:
    values = {setting.name: (setting.value or "").strip() for setting in settings if setting.source == "group"}
    return {key: value for key, value in values.items() if value}
