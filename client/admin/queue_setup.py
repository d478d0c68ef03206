"""Makes a queue safe: delays before retries, whole dead letters, and no jobs of aborted transactions.

Groups and processors get their topics of dead letters in the same way.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping, Sequence

from logeion.wire import errors

from ..errors import ConnectError
from ..net.cluster import Cluster
from .admin import Admin, ConfigValue
from .controller import Controller
from .letter_sources import default_dead_letter_topic as default_dead_letter_topic
from .operations import Operations
from .queues import DEAD_LETTER_TOPIC

log: logging.Logger = logging.getLogger("logeion.client")

RETRY_DELAY, TAKES_LETTERS = "share.retry.delay.ms", "errors.deadletterqueue.group.enable"
SAFE = {
    RETRY_DELAY: "10000",
    "errors.deadletterqueue.copy.record.enable": "true",
    "share.isolation.level": "read_committed",
}
# A letter is larger than its job, and is not compressed. A broker writes no letter above this size.
LETTER_BYTES = 16 * 2**20
LETTERS_KEPT_MS = 90 * 24 * 3600 * 1000
OFFSETS_KEPT, POLICY = "offsets.retention.minutes", "log.cleanup.policy"
# The first of these that a broker has is its default retention. Logeion always has the first.
RETENTION_UNITS_MS = {"log.retention.ms": 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
# How long the brokers may take to tell these settings.
ASK_S = 10.0


def choose_letters_retention_ms(brokers: Sequence[Mapping[str, str]]) -> int | None:
    """The ``retention.ms`` of a new topic of dead letters, by the brokers' settings. None: it takes their default.

    A topic's own value overrides the operator's default. So it gets one only if that is known to keep more.
    """
    if any("delete" not in broker.get(POLICY, "delete") for broker in brokers):
        return -1  # by default no record expires here, but a topic of letters must have the policy "delete"
    try:
        defaults_ms = [
            next(int(broker[key]) * unit for key, unit in RETENTION_UNITS_MS.items() if key in broker)
            for broker in brokers
        ]
        # A redrive's position is a group's offset. A letter that outlives it would be sent again.
        kept_ms = min(LETTERS_KEPT_MS, min(int(broker[OFFSETS_KEPT]) for broker in brokers) * 60_000)
    except (StopIteration, KeyError, ValueError):  # no broker has answered, or one hides a setting
        return None
    return kept_ms if all(0 <= default_ms < kept_ms for default_ms in defaults_ms) else None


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
    except (errors.LogeionError, TimeoutError):
        return []
    return brokers


async def create_missing_letters_topic(cluster: Cluster, name: str) -> bool:
    """Returns whether this call has created the topic. Raises LogeionError."""
    admin = Admin(cluster)
    with contextlib.suppress(errors.UnknownTopicOrPartitionError):
        await admin.topic(name)
        return False
    configs = {"cleanup.policy": "delete", "max.message.bytes": str(LETTER_BYTES)}
    if kept_ms := choose_letters_retention_ms(await fetch_broker_retentions(cluster)):
        configs["retention.ms"] = str(kept_ms)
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

    async def apply_safe_defaults(self) -> None:
        """Adds the safe settings that the queue lacks, and its dead-letter topic."""
        found = await self.fetch_settings()
        known, own = {setting.name for setting in found}, _group_overrides(found)
        if DEAD_LETTER_TOPIC not in known:
            reason = "this cluster has no dead letters, which need Logeion or Apache Kafka 4.4"
            way_out = "A worker with safe=False takes the queue as it is, which drops jobs that keep failing"
            raise errors.ConfigError(f"queue {self._group!r} cannot be made safe: {reason}. {way_out}")
        if RETRY_DELAY not in known:
            log.warning(
                "queue %r: this cluster has no %s, so failed jobs are retried at once", self._group, RETRY_DELAY
            )
        defaults = {DEAD_LETTER_TOPIC: default_dead_letter_topic(self._group)} | SAFE
        wanted = {key: own.get(key, value) for key, value in defaults.items() if key in known}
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
