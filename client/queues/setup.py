"""Gives a queue retry delays, whole dead letters and read_committed, where the brokers' defaults lack them."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Collection, Mapping
from typing import cast

from logeion.wire import apis, errors
from logeion.wire.letter_topics import (
    default_dead_letter_topic,
)

from ..admin.admin import Admin, ConfigValue
from ..admin.controller import Controller
from ..admin.queues import DEAD_LETTER_TOPIC
from ..errors import ConnectError
from ..letters.topics import check_takes_letters, create_missing_letters_topic
from ..net.cluster import Cluster
from ..net.connection import API_VERSIONS

log: logging.Logger = logging.getLogger("logeion.client")

RETRY_DELAY, COPIES = "share.retry.delay.ms", "errors.deadletterqueue.copy.record.enable"
SAFE = {
    RETRY_DELAY: "10000",
    COPIES: "true",
    "share.isolation.level": "read_committed",
}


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
