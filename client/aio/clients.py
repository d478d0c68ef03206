"""The public asyncio producer and consumer: made directly or from a client, and started at their first use."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from typing import Any, Protocol, Unpack, overload

from ..arguments import with_argument_checks
from ..asyncio_exit import flush_after_sigterm
from ..consumer.forgotten import Collectable, Finalizer
from ..consumer.member import Callback
from ..errors import ClosedError
from ..net.cluster import Cluster, build_standalone_cluster
from ..producer.producer import Producer as CoreProducer
from ..producer.transaction_offsets import GroupIdentity, Offsets
from ..settings import StandaloneConsumerSettings, StandaloneProducerSettings, reject_settings_dict, validate_settings
from ..topics import Topic
from .subscriber import Subscriber, to_topic_objects, transaction_source_for


class Closable(Protocol):
    """A producer or consumer that was started by its first use, so that no ``async with`` closes it."""

    async def close(self) -> None: ...


class OpenClients:
    """The open consumers of a client, and its producers without an ``async with``: it closes them at its end."""

    def __init__(self) -> None:
        self._all: set[Closable] = set()

    def add(self, client: Closable) -> None:
        """Adds a producer or consumer that was started by its first use."""
        self._all.add(client)

    def discard(self, client: Closable) -> None:
        """Removes a producer or consumer that is closed, or has its own ``async with``."""
        self._all.discard(client)

    async def close(self, *, flush: bool, raising: bool = True) -> None:
        """Closes all of them, even if one of them raises. Without ``raising``, failed records are only logged.

        The producers come last: handlers and callbacks may still send.
        """
        async with contextlib.AsyncExitStack() as ends:
            for client in sorted(self._all, key=lambda client: not isinstance(client, CoreProducer)):
                if isinstance(client, CoreProducer):
                    client.failures.raises &= raising
                    ends.push_async_callback(client.close, flush=flush)
                else:
                    ends.push_async_callback(client.close)


class Producer(CoreProducer):
    """Publishes records. It starts at ``async with``, which flushes at the end, or at the first ``send``.

    By default the producer is idempotent, with acks="all". Retries and failovers then neither lose nor duplicate a
    record, and they keep the order within a partition. A record that is not acknowledged within ``delivery_timeout_ms``
    fails. Create the producer inside a running event loop.
    """

    _own_cluster: Cluster | None
    _open_clients: OpenClients | None
    _traced = True

    def __init__(
        self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[StandaloneProducerSettings]
    ) -> None:
        """A producer with its own connection; ``Client.producer`` shares the client's. Raises ConfigError."""
        taken = validate_settings(StandaloneProducerSettings, settings, config)
        cluster = build_standalone_cluster(taken)
        super().__init__(cluster, **taken)
        self._own_cluster, self._open_clients = cluster, None

    @classmethod
    def of(cls, cluster: Cluster, left: OpenClients, settings: Mapping[str, Any]) -> Producer:
        """Internal: a producer on a shared connection, from settings that are already validated. Raises
        ConfigError."""
        self = cls.__new__(cls)
        CoreProducer.__init__(self, cluster, **settings)
        self._own_cluster, self._open_clients = None, left
        return self

    async def __aenter__(self) -> Producer:
        await self._start()
        if self.transaction_state is not None:
            try:
                await self.init_transactions()
            except BaseException:
                await self.close(flush=False)
                raise
        return self

    async def _start(self) -> None:
        if self._closed:
            raise ClosedError("the producer was closed", "create another producer")
        if self._own_cluster is not None:
            try:
                await self._own_cluster.start()
            except BaseException:
                await self._own_cluster.close()
                raise
        if not self._sender.started:
            await super().__aenter__()
            flush_after_sigterm(self)

    async def _start_on_first_use(self) -> None:
        if not self._sender.started:
            await self._start()
            if self._open_clients is not None:
                self._open_clients.add(self)

    @with_argument_checks
    async def prepare(self, topic: str | Topic[Any, Any], *, auto_create: bool = True) -> int:
        """Fetches the topic's metadata and registers its schemas, as ``send_nowait`` needs.

        Returns the number of partitions. Raises KafkaError, RegistryError.
        """
        await self._start_on_first_use()  # no record can be placed before ``prepare``, so the sender is started in time
        return await super().prepare(topic, auto_create=auto_create)

    @contextlib.asynccontextmanager
    async def transaction(self, *consumers: Subscriber[Any, Any]) -> AsyncIterator[None]:
        """A block whose records are committed together at its end. An exception aborts them all.

        The transaction also commits the offsets of all records that ``consumers`` have handed out. After an abort the
        consumers hand out these records again. Raises TransactionFailedError (aborted: repeat the work),
        TransactionPendingError (call ``commit_transaction``) and TransactionFatalError (close the producer).
        """
        await self.begin_transaction(*consumers)
        try:
            yield
            await self.commit_transaction()
        except BaseException as error:
            await self.transactions.abort_after_error(error)
            raise

    async def init_transactions(self) -> None:
        """Fences earlier producers with this ``transactional_id``, and ends their open transaction.

        The producer's own ``with`` and its first transaction do this, too. Raises TransactionError.
        """
        await self._start_on_first_use()
        await self.transactions.init_transactions()

    async def begin_transaction(self, *consumers: Subscriber[Any, Any]) -> None:
        """Opens a transaction; see ``transaction`` for ``consumers``. Raises TransactionError, ConfigError."""
        await self._start_on_first_use()
        sources = [transaction_source_for(consumer) for consumer in consumers]
        await self.transactions.begin(sources)

    @with_argument_checks
    async def send_offsets_to_transaction(self, offsets: Offsets, group: str | GroupIdentity) -> None:
        """Commits these offsets of ``group`` with the open transaction. Raises TransactionError.

        For programs that assign partitions themselves. Pass a member of a group to ``transaction`` instead.
        """
        await self.transactions.send_offsets(offsets, group)

    async def commit_transaction(self) -> None:
        """Sends the remaining records and commits the transaction. Raises TransactionError."""
        await self.transactions.commit()

    async def abort_transaction(self) -> None:
        """Aborts the transaction, if one is open. Raises TransactionError."""
        await self.transactions.abort()

    @with_argument_checks
    async def close(self, *, flush: bool = True, told: bool = False) -> None:
        """Closes the producer. Records that are not flushed fail with ClosedError.

        A warning with their number is logged, unless ``told`` says that the caller has logged one. The call then
        raises as ``flush`` does.
        """
        try:
            await super().close(flush=flush, told=told)
        finally:
            if self._open_clients is not None:
                self._open_clients.discard(self)
            if self._own_cluster is not None:
                await self._own_cluster.close()


class Consumer[K, V](Subscriber[K, V], Collectable):
    """Reads records: iterate over the consumer, or over its ``batches()``.

    A record counts as finished when the loop asks for the next one. The consumer starts when it is first asked for a
    record. Leaving its ``async with``, calling ``close`` or closing its client commits the finished records and leaves
    the group. So does garbage collection, while the event loop runs. See ``Subscriber`` for groups and commits.
    """

    _finalizer: Finalizer[Consumer[K, V]] | None = None
    _own_cluster: Cluster | None
    _open_clients: OpenClients | None

    @overload
    def __init__(
        self,
        *topics: Topic[K, V] | Iterable[Topic[K, V]],
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None: ...

    @overload
    def __init__(
        self: Consumer[bytes, bytes],
        *topics: str | Iterable[str],
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None: ...

    @with_argument_checks
    def __init__(
        self,
        *topics: Any,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None:
        """A consumer with its own connection; ``Client.consume`` shares the client's. Raises ConfigError."""
        reject_settings_dict("Consumer(topic, config={…})", *topics)
        taken = validate_settings(StandaloneConsumerSettings, settings, config)
        cluster = build_standalone_cluster(taken)
        taken.pop("request_timeout_ms", None)
        super().__init__(
            cluster, to_topic_objects(topics), on_assigned=on_assigned, on_revoked=on_revoked, on_lost=on_lost, **taken
        )
        self._own_cluster, self._open_clients = cluster, None

    @classmethod
    def of(
        cls,
        cluster: Cluster,
        left: OpenClients,
        topics: Sequence[Any],
        told: tuple[Callback | None, Callback | None, Callback | None],
        settings: Mapping[str, Any],
    ) -> Consumer[Any, Any]:
        """Internal: a consumer on a shared connection, from settings that are already validated. Raises
        ConfigError."""
        self = cls.__new__(cls)
        assigned, revoked, lost = told
        Subscriber.__init__(
            self, cluster, to_topic_objects(topics), on_assigned=assigned, on_revoked=revoked, on_lost=lost, **settings
        )
        self._own_cluster, self._open_clients = None, left
        return self

    async def __aenter__(self) -> Consumer[K, V]:
        await super().__aenter__()
        return self

    async def _start(self) -> None:
        if self._started:
            return
        if self._own_cluster is not None:
            try:
                await self._own_cluster.start()
            except BaseException:
                await self._own_cluster.close()
                raise
        if self.member is not None and self._finalizer is None:
            self._finalizer = Finalizer(self, Consumer.close, asyncio.get_running_loop())
            self._finalizer.watch_consumer(self)
            self._finalizer.watch_member(self.member)
        await super()._start()
        if self._open_clients is not None:
            self._open_clients.add(self._self_or_finalizer_proxy)

    @property
    def _self_or_finalizer_proxy(self) -> Consumer[K, V]:
        return self if self._finalizer is None else self._finalizer.stand_in

    async def _disconnect(self) -> None:
        try:
            await super()._disconnect()
        finally:
            if self._finalizer is not None:
                self._finalizer.cancel()
            if self._open_clients is not None:
                self._open_clients.discard(self._self_or_finalizer_proxy)
            if self._own_cluster is not None:
                await self._own_cluster.close()
