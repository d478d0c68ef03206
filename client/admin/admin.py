"""The asyncio admin client. Topics and settings are here, and each other subject has a base class.

After a change of an operation's signature or docstring, ``make blocking-admin`` updates the blocking client.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, Self, Unpack, cast

import msgspec

from logeion.wire import apis, errors
from logeion.wire.fields import Struct

from ..arguments import with_argument_checks
from ..net.addresses import Address
from ..net.cluster import Cluster, build_standalone_cluster
from ..net.metadata import TopicInfo
from ..permissions import add_missing_permission, name_permission_on_denial
from ..settings import ClientSettings, validate_settings
from ..topics import TopicName, topic_name_of
from .access import Access
from .controller import REQUEST
from .mirrors import Mirrors
from .queues import DEAD_LETTER_TOPIC, Queues
from .topic_differences import compare_counts, compare_settings
from .transactions import Transactions

log: logging.Logger = logging.getLogger("logeion.client")

CREATE_TOPICS, DELETE_TOPICS, DELETE_RECORDS = 19, 20, 21
DESCRIBE_CONFIGS, CREATE_PARTITIONS, INCREMENTAL_ALTER_CONFIGS = 32, 37, 44
TOPIC_RESOURCE, BROKER_RESOURCE, LOGGER_RESOURCE, GROUP_RESOURCE = 2, 4, 8, 32
SET, DELETE = 0, 1
# Logeion shows its losses as the settings of a broker with this name.
LOSSES = "losses"
# Where a value comes from (Kafka's ConfigSource).
SOURCES = {
    1: "topic",
    2: "broker (dynamic)",
    3: "brokers (dynamic)",
    4: "broker",
    5: "default",
    6: "logger",
    8: "group",
}
SETTINGS_BY_NAME = "Admin takes its settings by name, as in Admin(bootstrap_servers=…), or else a client's connection"

# Settings by Kafka's names.
Configs = Mapping[str, str | int | float | bool]


class ConfigValue(msgspec.Struct, frozen=True):
    """One setting of a topic, a broker or a group."""

    name: str
    """Kafka's name of the setting."""
    value: str | None
    """The value as text; None if the broker hides it."""
    source: str
    """Where the value was set, such as "topic"."""
    read_only: bool = False
    """Whether changes at run time are refused."""
    sensitive: bool = False
    """Whether the value is a secret."""


class ClusterInfo(msgspec.Struct, frozen=True):
    """A cluster and its current brokers."""

    cluster_id: str | None
    """The cluster's id."""
    controller_id: int
    """The node that takes administrative requests."""
    brokers: dict[int, Address]
    """The brokers' addresses by node id."""


class _Answer(Protocol):
    error_code: int
    error_message: str | None


@with_argument_checks
class Admin(Queues, Access, Transactions, Mirrors):
    """Administrative calls. Each raises the broker's error as a KafkaError, or a ClientError."""

    def __init__(
        self,
        cluster: Cluster | None = None,
        *,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ClientSettings],
    ) -> None:
        """An admin client with its own connection, for ``async with``. Raises ConfigError.

        With ``cluster`` instead of settings it shares that connection, as ``Client.admin`` does.
        """
        self._owns_cluster = cluster is None
        if cluster is None:
            cluster = build_standalone_cluster(validate_settings(ClientSettings, settings, config))
        elif not isinstance(cluster, Cluster) or config or settings:
            raise TypeError(SETTINGS_BY_NAME)
        super().__init__(cluster)

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        """Internal: an admin client on a shared connection."""
        return cls(cluster)

    async def __aenter__(self) -> Self:
        if self._owns_cluster:
            await self._cluster.start()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Disconnects, unless the connection is shared."""
        if self._owns_cluster:
            await self._cluster.close()

    # Topics, settings and the cluster

    async def create_topic(
        self,
        name: TopicName,
        *,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Configs | None = None,
        validate_only: bool = False,
        exist_ok: bool = False,
    ) -> None:
        """Creates a topic and returns once all of its partitions have leaders.

        -1 stands for the broker's default (KIP-464). ``validate_only`` checks the request and creates nothing.
        Raises TopicAlreadyExistsError, unless ``exist_ok``: an existing topic then stays as it is. If it lacks the
        partitions, replicas or settings that are given here, a warning is logged.
        """
        name, existed = topic_name_of(name), False
        texts = {key: _format_config_value(value) for key, value in (configs or {}).items()}
        topic = apis.CreatableTopic(
            name=name,
            num_partitions=partitions,
            replication_factor=replication_factor,
            configs=[apis.CreatableTopicConfig(name=key, value=text) for key, text in texts.items()],
        )
        request = apis.CreateTopicsRequest(
            topics=[topic], timeout_ms=self._controller.timeout_ms, validate_only=validate_only
        )
        try:
            with name_permission_on_denial("CREATE", topic=name):
                await self._send_change_request(
                    CREATE_TOPICS,
                    request,
                    lambda answer: cast(apis.CreateTopicsResponse, answer).topics,
                    f"topic {name!r}",
                )
        except errors.TopicAlreadyExistsError:
            if not exist_ok:
                raise
            existed = True
        if not validate_only:
            # The right to create a topic does not include the right to describe it.
            with contextlib.suppress(errors.TopicAuthorizationFailedError):
                await self._cluster.retrying(lambda: self._require_partition_leaders(name), what=f"leaders of {name!r}")
        if existed and (warning := await describe_topic_differences(self, name, partitions, replication_factor, texts)):
            log.warning("%s", warning)

    async def delete_topic(self, name: TopicName) -> None:
        """Deletes a topic and its records. Raises UnknownTopicOrPartitionError."""
        name = topic_name_of(name)
        request = apis.DeleteTopicsRequest(
            topics=[apis.DeleteTopicState(name=name)], topic_names=[name], timeout_ms=self._controller.timeout_ms
        )
        with name_permission_on_denial("DELETE", topic=name):
            await self._send_change_request(
                DELETE_TOPICS,
                request,
                lambda answer: cast(apis.DeleteTopicsResponse, answer).responses,
                f"topic {name!r}",
            )
        self._cluster.metadata.topics.pop(name, None)

    async def grow_topic(self, name: TopicName, partitions: int) -> None:
        """Increases the topic's number of partitions to ``partitions``. Raises InvalidPartitionsError.

        New records of a key may then go to another partition than its old ones.
        """
        name = topic_name_of(name)
        topic = apis.CreatePartitionsTopic(name=name, count=partitions, assignments=None)
        request = apis.CreatePartitionsRequest(topics=[topic], timeout_ms=self._controller.timeout_ms)
        with name_permission_on_denial("ALTER", topic=name):
            await self._send_change_request(
                CREATE_PARTITIONS,
                request,
                lambda answer: cast(apis.CreatePartitionsResponse, answer).results,
                f"topic {name!r}",
            )

    async def topics(self) -> list[TopicInfo]:
        """All topics, sorted by name, including internal ones."""
        await self._cluster.retrying(self._cluster.refresh, what="the list of topics")
        return [info for _, info in sorted(self._cluster.metadata.topics.items())]

    async def topic(self, name: TopicName) -> TopicInfo:
        """One topic with its partitions.

        Raises UnknownTopicOrPartitionError at once, without retries: the name may be misspelled.
        """
        return await self._cluster.topic(topic_name_of(name), fresh=True)

    async def topic_configs(self, name: TopicName, *, node: int | None = None) -> list[ConfigValue]:
        """The topic's settings, sorted by name, as broker ``node`` or any broker knows them."""
        return await describe_configs(self._cluster, TOPIC_RESOURCE, topic_name_of(name), None, node)

    async def broker_configs(self, node: int, keys: Iterable[str] | None = None) -> list[ConfigValue]:
        """The settings of broker ``node``, sorted by name: those in ``keys``, or all. That broker itself is asked."""
        return await describe_configs(self._cluster, BROKER_RESOURCE, str(node), keys, node)

    async def losses(self) -> dict[str, str]:
        """The losses of data that no operator has acknowledged, by partition or node. Other brokers know of none."""
        try:
            found = await describe_configs(self._cluster, BROKER_RESOURCE, LOSSES, None)
        except errors.InvalidRequestError:
            return {}
        return {
            config.name: config.value for config in found if config.value and config.value.startswith(f"{config.name} ")
        }

    async def acknowledge_losses(self, subjects: Iterable[str]) -> None:
        """Takes these keys of ``losses`` out of the cluster's health and alerts."""
        await self._alter_configs(BROKER_RESOURCE, LOSSES, None, subjects, "the cluster's losses")

    async def alter_topic(
        self, name: TopicName, *, set_values: Configs | None = None, unset: Iterable[str] = ()
    ) -> None:
        """Sets some settings of a topic and resets others to their defaults (KIP-339). Raises InvalidConfigError."""
        name = topic_name_of(name)
        await self._alter_configs(TOPIC_RESOURCE, name, set_values, unset, f"topic {name!r}")

    async def delete_records(self, topic: TopicName, partition: int, before: int) -> int:
        """Deletes the records below offset ``before`` (-1: the high watermark). Returns the new log start offset."""
        topic = topic_name_of(topic)
        wanted = apis.DeleteRecordsTopic(
            name=topic, partitions=[apis.DeleteRecordsPartition(partition_index=partition, offset=before)]
        )
        request = apis.DeleteRecordsRequest(topics=[wanted], timeout_ms=self._controller.timeout_ms)

        async def request_delete_records() -> int:
            await self._cluster.topic(topic)
            node = self._cluster.metadata.leader_id(topic, partition)
            answer = cast(apis.DeleteRecordsResponse, await self._cluster.call(DELETE_RECORDS, request, node=node))
            entry = _single_result(_single_result(answer.topics).partitions)
            if entry.error_code:
                raise errors.for_code(entry.error_code)(
                    f"{topic}[{partition}]: records before {before} cannot be deleted"
                )
            return entry.low_watermark

        with name_permission_on_denial("DELETE", topic=topic):
            return await self._cluster.retrying(
                request_delete_records, what=f"deleting records of {topic}[{partition}]"
            )

    async def cluster(self) -> ClusterInfo:
        """The cluster's id, controller and current brokers."""
        await self._cluster.retrying(lambda: self._cluster.refresh(()), what="the list of brokers")
        known = self._cluster.metadata
        return ClusterInfo(known.cluster_id, known.controller_id, dict(known.brokers))

    async def call(self, api_key: int, request: Struct) -> Struct:
        """The answer to one request to the controller, or to any broker if no controller is known.

        Retries after a retriable error.
        """
        return await self._controller.call(api_key, request)

    # The settings of queues, and dead letters

    async def queue_configs(self, name: str, *, node: int | None = None) -> list[ConfigValue]:
        """The queue's settings, sorted by name, as broker ``node`` or any broker knows them."""
        return await describe_configs(self._cluster, GROUP_RESOURCE, name, None, node)

    async def alter_queue(self, name: str, *, set_values: Configs | None = None, unset: Iterable[str] = ()) -> None:
        """Sets some settings of a queue, which need not exist yet, and resets others. Raises InvalidConfigError."""
        await self._alter_configs(GROUP_RESOURCE, name, set_values, unset, f"queue {name!r}")

    # The requests about topics and settings

    async def _alter_configs(
        self, kind: int, name: str, set_values: Configs | None, unset: Iterable[str], about: str
    ) -> None:
        changes = [
            apis.IncrementalAlterableConfig(name=key, config_operation=SET, value=_format_config_value(value))
            for key, value in (set_values or {}).items()
        ]
        changes += [apis.IncrementalAlterableConfig(name=key, config_operation=DELETE, value=None) for key in unset]
        resource = apis.IncrementalAlterConfigsResource(resource_type=kind, resource_name=name, configs=changes)
        request = apis.IncrementalAlterConfigsRequest(resources=[resource])
        try:
            await self._send_change_request(
                INCREMENTAL_ALTER_CONFIGS,
                request,
                lambda answer: cast(apis.IncrementalAlterConfigsResponse, answer).responses,
                about,
            )
        except errors.KafkaError as error:
            raise add_config_permission_hint(error, resource) from None

    async def _require_partition_leaders(self, name: str) -> None:
        info = await self._cluster.topic(name, fresh=True)
        for partition in info.partitions:
            self._cluster.metadata.leader_id(name, partition.index)

    async def _send_change_request(
        self, api_key: int, request: Struct, entries: Callable[[Struct], Sequence[object]], about: str
    ) -> None:
        """Sends a change and raises the error of the answer's only entry.

        That error is retried only if the controller has moved or is busy.
        """

        async def request_once() -> errors.KafkaError | None:
            try:
                _raise_if_error(
                    _single_result(list(entries(await self._controller.call_once(api_key, request)))), about
                )
            except errors.NotControllerError, errors.ThrottlingQuotaExceededError:
                raise
            except errors.KafkaError as error:
                return error  # returned, so that ``retrying`` does not retry it even if it is retriable
            return None

        refused = await self._cluster.retrying(request_once, what=REQUEST)
        if refused is not None:
            raise refused


async def describe_topic_differences(
    admin: Admin, name: str, partitions: int, replication_factor: int, configs: Mapping[str, str]
) -> str | None:
    """A warning if the topic differs. What was not asked for (-1), or what the user may not see, is not compared."""
    differences = []
    with contextlib.suppress(errors.LogeionError):
        if partitions > 0 or replication_factor > 0:
            differences += compare_counts(await admin.topic(name), partitions, replication_factor)
        if configs:
            found = {config.name: config.value for config in await admin.topic_configs(name)}
            differences += compare_settings(found, configs)
    return f"topic {name!r} exists, and stays as it is: {'; '.join(differences)}" if differences else None


async def describe_configs(
    cluster: Cluster, kind: int, name: str, keys: Iterable[str] | None, node: int | None = None
) -> list[ConfigValue]:
    """The settings of one resource, sorted by name, as broker ``node`` or any broker knows them."""
    wanted = None if keys is None else list(keys)
    resource = apis.DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=wanted)
    request = apis.DescribeConfigsRequest(resources=[resource])
    # Not retried: a missing topic is reported, not waited for.
    answer = cast(apis.DescribeConfigsResponse, await cluster.call(DESCRIBE_CONFIGS, request, node=node))
    result = _single_result(answer.results)
    with name_permission_on_denial("DESCRIBE_CONFIGS", topic=name, group=name):
        _raise_if_error(result, f"configuration of {name!r}")
    return [
        ConfigValue(c.name, c.value, SOURCES.get(c.config_source, "unknown"), c.read_only, c.is_sensitive)
        for c in sorted(result.configs, key=lambda c: c.name)
    ]


def add_config_permission_hint(
    error: errors.KafkaError, resource: apis.IncrementalAlterConfigsResource
) -> errors.KafkaError:
    """``add_missing_permission`` for a change of settings. A queue's new dead-letter topic needs a permission too."""
    if resource.resource_type == GROUP_RESOURCE and isinstance(error, errors.TopicAuthorizationFailedError):
        topics = tuple(config.value for config in resource.configs if config.name == DEAD_LETTER_TOPIC and config.value)
        return add_missing_permission(error, "WRITE", topic=topics)
    return add_missing_permission(error, "ALTER_CONFIGS", topic=resource.resource_name, group=resource.resource_name)


def _format_config_value(value: object) -> str:
    """A setting's value as Kafka writes it."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return value if isinstance(value, str) else str(value).lower()


def _single_result[R](entries: list[R]) -> R:
    if len(entries) != 1:
        raise errors.UnknownServerError(f"the broker sent {len(entries)} results for 1 request")
    return entries[0]


def _raise_if_error(answer: object, about: str) -> None:
    entry = cast(_Answer, answer)
    if entry.error_code:
        kind: type[errors.KafkaError] = errors.for_code(entry.error_code)
        message = entry.error_message or (kind.__doc__ or "").strip()
        raise kind(message if about.partition(" ")[2] in message else f"{about}: {message}")
