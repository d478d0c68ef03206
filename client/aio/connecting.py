"""``connect`` and the asyncio ``Client`` that it returns."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Unpack, overload

from logeion.wire.errors import ConfigError

from ..arguments import with_argument_checks
from ..consumer.closing import run_to_completion
from ..consumer.consumer import Consumer
from ..consumer.member import Callback
from ..letters.admin import Admin
from ..net.cluster import Cluster
from ..profiles import merge_with_profile
from ..settings import (
    ClientSettings,
    ConsumerSettings,
    FetchSettings,
    ProducerSettings,
    QueueSettings,
    reject_settings_dict,
    to_cluster_arguments,
    validate_settings,
)
from ..topics import Topic
from .clients import Consumer as GroupConsumer
from .clients import OpenClients, Producer
from .queue import Queue


@with_argument_checks
class Client:
    """A connection to a cluster, shared by the producers, consumers and admin calls made from it.

    Leaving its ``async with`` closes its consumers, and the producers that have no ``async with`` of their own.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.admin: Admin = Admin(cluster)
        """The admin client on this connection."""
        self._open_clients = OpenClients()

    async def __aenter__(self) -> Client:
        try:
            await self.cluster.start()
        except BaseException:
            await self.cluster.close()
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        try:
            # After a cancellation, closing must not wait for a flush.
            await self._open_clients.close(flush=kind is None or issubclass(kind, Exception), raising=kind is None)
        finally:
            await run_to_completion(self.cluster.close)

    def producer(self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[ProducerSettings]) -> Producer:
        """A producer on this client's connection; see ``ProducerSettings`` for the settings.

        ``config`` takes settings by Kafka's dotted names. Raises ConfigError.
        """
        return Producer.of(self.cluster, self._open_clients, validate_settings(ProducerSettings, settings, config))

    def consumer(self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[FetchSettings]) -> Consumer:
        """A consumer without a group, for partitions that you ``assign``; see ``Consumer`` for the settings.

        Raises ConfigError.
        """
        return Consumer(self.cluster, **validate_settings(FetchSettings, settings, config))

    @overload
    def consume[K, V](
        self,
        *topics: Topic[K, V] | Iterable[Topic[K, V]],
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> GroupConsumer[K, V]: ...

    @overload
    def consume(
        self,
        *topics: str | Iterable[str],
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> GroupConsumer[bytes, bytes]: ...

    def consume(
        self,
        *topics: Any,
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> GroupConsumer[Any, Any]:
        """A consumer of these topics: a member of ``group``, or without a group the reader of every partition.

        Raises ConfigError.
        """
        if group is not None:
            settings["group_id"] = group
        taken = validate_settings(ConsumerSettings, settings, config)
        return GroupConsumer.of(self.cluster, self._open_clients, topics, (on_assigned, on_revoked, on_lost), taken)

    @overload
    def queue[K, V](
        self,
        *topics: Topic[K, V],
        group: str,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[QueueSettings],
    ) -> Queue[K, V]: ...

    @overload
    def queue(
        self, *topics: str, group: str, config: Mapping[str, Any] | None = None, **settings: Unpack[QueueSettings]
    ) -> Queue[bytes, bytes]: ...

    def queue(
        self, *topics: Any, group: str, config: Mapping[str, Any] | None = None, **settings: Unpack[QueueSettings]
    ) -> Queue[Any, Any]:
        """A worker of the share group ``group``, whose workers share the records of these topics one by one.

        See ``QueueSettings`` for the settings. Raises ConfigError.
        """
        return Queue(
            self.cluster, topics, group, validate_settings(QueueSettings, settings, config), left=self._open_clients
        )


@with_argument_checks
def connect(
    bootstrap: str | Sequence[str] | None = None,
    *,
    config: Mapping[str, Any] | None = None,
    **settings: Unpack[ClientSettings],
) -> Client:
    """A client of the cluster that the ``bootstrap`` brokers (``host:port,…``, or a list) belong to.

    Without an address here or in the settings, it uses ``LOGEION_BOOTSTRAP``, or else localhost:9092.
    The client connects at ``async with``, which raises ConnectError if no broker answers. Raises ConfigError.
    """
    return Client(build_cluster(bootstrap, config, settings))


def build_cluster(
    bootstrap: str | Sequence[str] | None, config: Mapping[str, Any] | None, settings: Mapping[str, Any]
) -> Cluster:
    """A cluster from a client's arguments, not connected yet. Raises ConfigError."""
    if isinstance(bootstrap, list):  # the check of arguments has made a list of a dict's keys
        reject_settings_dict("connect(config={…})", dict.fromkeys(bootstrap))
    taken = validate_settings(ClientSettings, settings, config)
    if bootstrap is not None:
        if "bootstrap_servers" in taken:
            raise ConfigError(
                "the brokers are given twice, as the first argument and as bootstrap_servers: leave one out"
            )
        taken["bootstrap_servers"] = bootstrap
    addresses, options = to_cluster_arguments(merge_with_profile(taken))
    return Cluster(addresses, **options)
