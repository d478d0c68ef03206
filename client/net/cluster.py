"""The client's view of a cluster: a connection to each broker, the metadata, and the retry loop."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import Any, cast

from logeion.wire.apis import MetadataRequest, MetadataRequestTopic, MetadataResponse
from logeion.wire.errors import ConfigError, LogeionError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError
from logeion.wire.fields import Struct

from .. import clock, figures
from ..errors import ClosedError, ConnectError, ConnectionLostError, DeadlineError
from ..forks import not_picklable_error, register_for_fork, used_after_fork_error, warn_close_after_fork
from ..permissions import add_missing_permission
from ..profiles import merge_with_profile
from ..security import PLAINTEXT, Security
from ..settings import ClientSettings, to_cluster_arguments
from .addresses import Address, parse_bootstrap
from .backoff import Backoff
from .connection import BROKER_IS_GONE, Connection
from .metadata import Metadata, TopicInfo
from .retries import backoff_s, retry_advice

log: logging.Logger = logging.getLogger("logeion.client")

METADATA = 3
# A broker that is silent for this long may hang: the other brokers are asked whether it is still in the cluster.
PATIENCE_S = 1.0
# After this many such questions they are asked only every SELDOM_S: the broker may just be slow, or told to wait.
ASKED_OFTEN, SELDOM_S = 30, 10.0
# The pause before a request for metadata is repeated, if connections are lost again and again.
REDIAL_PAUSE_S = 0.1
# A call waits at most this long for the next attempt to connect to a broker that is down; then it fails.
TOLD_S = 0.1
ONE_LOOP = "create a new client in each event loop"
# A bootstrap address, or a broker and what the connection is for.
Key = Address | tuple[int, Address, str]


class Cluster:
    """The connections and metadata that a client's producers, consumers and admin calls share.

    Use it in one event loop. ``request_timeout_s`` limits one request and ``connect_timeout_s`` one attempt to connect.
    ``deadline_s`` limits a whole call with its retries, unless the call has its own deadline.
    """

    def __init__(
        self,
        bootstrap: str,
        *,
        client_id: str = "logeion",
        request_timeout_s: float = 30.0,
        connect_timeout_s: float = 5.0,
        deadline_s: float = 60.0,
        security: Security = PLAINTEXT,
        settings: Mapping[str, Any] | None = None,
        variable: str = "",
    ) -> None:
        """``variable`` is the environment variable that ``bootstrap`` comes from, if any. Errors name it."""
        try:
            self.bootstrap: list[Address] = parse_bootstrap(bootstrap, security.protocol)
        except ConfigError as error:
            raise ConfigError(f"{variable}: {error}" if variable else str(error)) from None
        self._variable = variable
        self.security = security
        self.settings: Mapping[str, Any] = settings or {}  # for the client of a schema registry
        self.client_id = client_id
        self.request_timeout_s = request_timeout_s
        self.connect_timeout_s = connect_timeout_s
        self.deadline_s = deadline_s
        self.metadata: Metadata = Metadata()
        self._connections: dict[Key, Connection] = {}
        self._opening: dict[Key, asyncio.Task[Connection]] = {}
        self._backoff = Backoff()
        self._trying: dict[Address, asyncio.Task[Connection]] = {}
        self._refreshing: dict[frozenset[str] | None, asyncio.Task[None]] = {}
        self._closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self.elsewhere: bool = False  # True in a forked child: the cluster belongs to the parent process
        self._purposes = 0
        self._watch: clock.Timer | None = None
        self._watched = 0
        register_for_fork(self)
        figures.start_reporting()

    def forked(self) -> None:
        """Internal: makes every call in a forked child raise ClosedError: the tasks that it would wait for run in the
        parent."""
        self.elsewhere = self._closed = True
        self._connections, self._opening, self._trying, self._refreshing = {}, {}, {}, {}
        self._watch = None

    def check_here(self) -> None:
        """Internal: raises ClosedError in a forked child, and after the end of the event loop in which the cluster was
        used.

        In both cases the tasks that a call waits for no longer run.
        """
        if self.elsewhere:
            raise used_after_fork_error()
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        elif self._loop.is_closed():
            raise ClosedError("the event loop in which this client was used has ended", ONE_LOOP)

    def __reduce__(self) -> tuple[Any, ...]:
        raise not_picklable_error()

    async def start(self) -> None:
        """Connects to one broker and learns the others from it. Raises ConnectError at once if no address answers."""
        try:
            await self.refresh(())
        except ConnectError as error:
            if not self._variable:
                raise
            hint = f"{error.hint}; {self._variable} in the environment names this address"
            raise ConnectError(error.address, error.learned_from, error.cause, hint) from error.__cause__

    async def close(self) -> None:
        """Closes every connection."""
        if self.elsewhere:
            warn_close_after_fork()
            return
        self._closed = True
        if self._loop is not None and self._loop.is_closed():
            return  # connections and tasks ended with the loop
        if self._watch is not None:
            self._watch.cancel()
        tasks = [*self._opening.values(), *self._refreshing.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        connections = list(self._connections.values())
        self._connections.clear()
        for connection in connections:
            connection.close()
        for connection in connections:
            await connection.wait_closed()

    def own_purpose(self, kind: str) -> str:
        """Internal: a new ``purpose`` for connections that are not shared (see ``call``); ``release`` them at the
        end."""
        self._purposes += 1
        return f"{kind} {self._purposes}"

    def release(self, purpose: str) -> None:
        """Internal: closes the connections of this purpose."""
        for key in [key for key in self._connections if len(key) == 3 and key[2] == purpose]:
            self._connections.pop(key).close()

    async def retrying[T](
        self, attempt: Callable[[], Awaitable[T]], *, what: str, deadline_s: float | None = None
    ) -> T:
        """Internal: runs ``attempt`` until it succeeds, fails for good (see ``retries.retry_advice``), or the deadline
        passes.

        Raises the last attempt's error, or DeadlineError if the first attempt was still running.
        """
        limit = self.deadline_s if deadline_s is None else deadline_s
        until = clock.now() + limit
        tries = 0
        last: LogeionError | None = None
        while True:
            tries += 1
            try:
                async with clock.timeout_at(until):
                    return await attempt()
            except TimeoutError:
                if last is not None:
                    raise last from None
                raise DeadlineError(f"{what}: no result within {limit:g} s", "allow more time") from None
            except LogeionError as error:
                last = error
                advice = retry_advice(error)
                wait = backoff_s(tries)
                if not advice.retry or clock.now() + wait >= until:
                    raise
                await clock.sleep(wait)
                if advice.refresh:
                    # If the refresh fails, the next attempt meets the same error.
                    with contextlib.suppress(LogeionError, TimeoutError):
                        async with clock.timeout_at(until):
                            await self.refresh(tuple(self.metadata.topics))

    async def call(
        self,
        api_key: int,
        body: Struct,
        *,
        node: int | None = None,
        timeout_s: float | None = None,
        purpose: str = "",
        by_id: bool = False,
    ) -> Struct:
        """Internal: the answer to one request to this node, or to any node that answers. Does not retry.

        A request that the broker may answer late (a waiting fetch, a join) names its ``purpose`` and gets its own
        connection. Brokers answer each connection in order, so a produce request would have to wait behind it. See
        ``Connection.request`` for ``by_id`` and for what is raised.
        """
        connection = await (self.any_connection() if node is None else self.connection(node, purpose))
        return await connection.request(api_key, body, timeout_s=timeout_s or self.request_timeout_s, by_id=by_id)

    async def refresh(self, topics: Iterable[str] | None = None, *, auto_create: bool = False) -> None:
        """Refreshes the metadata of the brokers and these topics (None: all). Equal concurrent calls share a request.

        Raises ConnectError, ConnectionLostError, DeadlineError.
        """
        self.check_here()
        key = None if topics is None else frozenset(topics)
        task = self._refreshing.get(key)
        if task is None or auto_create:
            task = asyncio.create_task(self._refresh_metadata(key, auto_create))
            self._refreshing[key] = task
            task.add_done_callback(lambda done: self._on_refresh_done(key, done))
        await _await_shared_task(task)
        if auto_create and key:
            await self._add_writer_permission_hints(key)

    async def _add_writer_permission_hints(self, names: frozenset[str]) -> None:
        """Only writers create topics. A refused creation has the code of a hidden topic, so this asks without one."""
        refused = [name for name in names if isinstance(self.metadata.failed.get(name), TopicAuthorizationFailedError)]
        if not refused:
            return
        topics, missing = [MetadataRequestTopic(name=name) for name in sorted(refused)], []
        with contextlib.suppress(LogeionError):
            request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
            answer = cast(MetadataResponse, await self.call(METADATA, request))
            missing = [topic.name for topic in answer.topics if topic.error_code == UnknownTopicOrPartitionError.code]
        for name in refused:
            # Another refresh may have brought a newer result meanwhile.
            if error := self.metadata.failed.get(name):
                self.metadata.failed[name] = add_missing_permission(error, "CREATE" if name in missing else "WRITE")

    def _on_refresh_done(self, key: frozenset[str] | None, done: asyncio.Task[None]) -> None:
        if self._refreshing.get(key) is done:
            del self._refreshing[key]
        if not done.cancelled():
            done.exception()

    async def _refresh_metadata(self, names: frozenset[str] | None, auto_create: bool) -> None:
        wanted = None if names is None else [MetadataRequestTopic(name=name) for name in sorted(names)]
        request = MetadataRequest(topics=wanted, allow_auto_topic_creation=auto_create)
        asked: dict[asyncio.Future[Struct], Connection] = {}
        failures: Counter[Address] = Counter()
        # The connection to a broker that has just died still looks open, and another broker can answer.
        retries = len(self.metadata.brokers) or len(self.bootstrap) - 1
        # Without a deadline, two brokers that fail would take turns for ever. A request that is sent keeps its timeout.
        deadline = clock.now() + self.request_timeout_s + PATIENCE_S * retries
        while True:
            # If a broker stays silent, the next one is asked too, and the first answer counts.
            patience_s: float | None = None
            try:
                if not asked or clock.now() < deadline:
                    connection = await self.any_connection(set(asked.values()), failures)
                    asked[connection.send(METADATA, request, timeout_s=self.request_timeout_s)] = connection
                    patience_s = PATIENCE_S
            except ConnectError:
                if not asked:
                    raise
            done, _ = await clock.wait_first_done(asked, patience_s)
            for answer in done:
                failures[asked.pop(answer).address] += 1
                is_lost = isinstance(answer.exception(), ConnectionLostError)
                if retries and is_lost:
                    retries -= 1
                elif answer.exception() is None or not asked:
                    self.metadata.apply_response(cast(MetadataResponse, answer.result()), everything=names is None)
                    return
                elif is_lost:
                    await clock.sleep(REDIAL_PAUSE_S)

    async def topic(self, name: str, *, auto_create: bool = False, fresh: bool = False) -> TopicInfo:
        """The topic, from known metadata unless ``fresh``. Raises the broker's error (see ``Metadata.topic``)."""
        if fresh or name not in self.metadata.topics:
            await self.refresh((name,), auto_create=auto_create)
        return self.metadata.topic(name)

    async def connection(self, node: int, purpose: str = "") -> Connection:
        """Internal: the connection to this broker; opens it if necessary. Raises ConnectError."""
        self.check_here()
        address = self.metadata.brokers.get(node)
        if address is None:
            raise ConnectError(f"broker {node}", "metadata", "no live broker has this id", "check that the broker runs")
        return await self._get_or_open_connection((node, address, purpose), address, "metadata")

    def open_connection(self, node: int) -> Connection | None:
        """Internal: the connection to this broker if it is already open, else None."""
        address = self.metadata.brokers.get(node)
        connection = None if address is None else self._connections.get((node, address, ""))
        return None if connection is None or connection.closed else connection

    async def any_connection(
        self, but: Collection[Connection] = (), failures: Counter[Address] | None = None
    ) -> Connection:
        """Internal: a connection to any broker, except those in ``but``. Raises ConnectError.

        Prefers an open connection whose broker answers. Otherwise connects to the first broker that can be reached,
        those with the fewest ``failures`` first, and bootstrap addresses last. If there is none, returns an open
        connection whose broker is silent.
        """
        self.check_here()
        shared = [
            (key, connection)
            for key, connection in self._connections.items()
            if not connection.closed and not (len(key) == 3 and key[2]) and connection not in but
        ]
        shared.sort(key=lambda entry: entry[1].oldest_request_age_s)
        if shared and shared[0][1].oldest_request_age_s < PATIENCE_S:
            return shared[0][1]
        had = {key for key, connection in self._connections.items() if not connection.closed}
        wanted: list[tuple[Key, Address, str]] = [
            ((node, address, ""), address, "metadata") for node, address in self.metadata.brokers.items()
        ]
        named = {address for _, address, _ in wanted}
        wanted += [(address, address, "bootstrap") for address in self.bootstrap if address not in named]
        now = clock.now()
        wanted = [broker for broker in wanted if broker[0] not in had]
        failed = failures or Counter()
        wanted.sort(key=lambda broker: (self._backoff.seconds_until_retry(broker[1], now), failed[broker[1]]))
        try:
            return await self._connect_to_first_reachable(wanted)
        except ConnectError:
            if shared:
                return shared[0][1]
            raise

    async def _connect_to_first_reachable(self, wanted: list[tuple[Key, Address, str]]) -> Connection:
        """The first connection that can be made. Tries the next address after a failure, or after PATIENCE_S."""
        left = list(reversed(wanted))
        trying: set[asyncio.Task[Connection]] = set()
        failures: dict[str, ConnectError] = {}
        try:
            while left or trying:
                if left:
                    trying.add(asyncio.create_task(self._get_or_open_connection(*left.pop())))
                done, trying = await clock.wait_first_done(trying, PATIENCE_S if left else None)
                reached = None
                # All errors are read before one is raised, because asyncio logs those that nobody has read.
                for task, error in [(task, task.exception()) for task in done]:
                    if error is None:
                        reached = task.result()
                    elif isinstance(error, ConnectError):
                        failures.setdefault(error.address, error)
                    else:
                        raise error
                if reached is not None:
                    return reached
        finally:
            for task in trying:
                task.cancel()
        raise combine_connect_errors(list(failures.values()))

    async def _get_or_open_connection(self, key: Key, address: Address, learned_from: str) -> Connection:
        if self.elsewhere:
            raise used_after_fork_error()
        if self._closed:
            raise ClosedError("the client was closed")
        connection = self._connections.get(key)
        if connection is not None:
            if not connection.closed:
                return connection
            del self._connections[key]
        task = self._opening.get(key)
        if task is None:
            task = asyncio.create_task(self._connect_after_backoff(address, learned_from))
            self._opening[key] = task
            task.add_done_callback(lambda done: self._on_connect_done(key, done))
        return await _await_shared_task(task)

    async def _connect_after_backoff(self, address: Address, learned_from: str) -> Connection:
        """Connects to an address, with one attempt. Raises ConnectError.

        If the last attempt failed, only one caller tries again, when ``Backoff`` allows it; the other callers share its
        error. If that time is more than TOLD_S away, the call fails after TOLD_S, so that the caller can ask whether
        another broker has taken over.
        """
        while (trouble := self._backoff.last_error(address)) is not None:
            first = self._trying.get(address)
            if first is not None:
                await asyncio.wait([first])
                if not first.cancelled() and isinstance(error := first.exception(), ConnectError):
                    raise _with_address_origin(error, learned_from)
                continue
            self._trying[address] = cast("asyncio.Task[Connection]", asyncio.current_task())
            try:
                wait_s = self._backoff.seconds_until_retry(address, clock.now())
                await clock.sleep(min(wait_s, TOLD_S))
                if wait_s > TOLD_S:
                    raise _with_address_origin(trouble, learned_from)
                return await self._connect_once(address, learned_from)
            finally:
                self._trying.pop(address, None)
        return await self._connect_once(address, learned_from)

    async def _connect_once(self, address: Address, learned_from: str) -> Connection:
        try:
            connection = await Connection.open(
                address,
                client_id=self.client_id,
                timeout_s=self.connect_timeout_s,
                learned_from=learned_from,
                security=self.security,
            )
        except ConnectError as error:
            if isinstance(error.__cause__, ConnectionRefusedError) and self._backoff.has_reached(address):
                error.hint = BROKER_IS_GONE
            self._backoff.on_connect_failed(address, clock.now(), _with_address_origin(error, learned_from))
            if lasting := self._backoff.pop_outage_warning(address):
                log.warning("%s", lasting)
            raise
        self._backoff.on_connected(address)
        return connection

    def _on_connect_done(self, key: Key, done: asyncio.Task[Connection]) -> None:
        self._opening.pop(key, None)
        if done.cancelled() or done.exception() is not None:
            return
        if self._closed:
            done.result().close()
        else:
            self._connections[key] = done.result()
            if self._watch is None:
                self._schedule_silence_check(PATIENCE_S)

    # A broker that hangs keeps its connections open. Once the other brokers no longer list it, its connections are
    # closed here. Its requests are then retried elsewhere, long before their own deadlines.

    def _schedule_silence_check(self, after_s: float) -> None:
        self._watch = clock.call_later(after_s, self._check_silent_connections)

    def _check_silent_connections(self) -> None:
        self._connections = {key: connection for key, connection in self._connections.items() if not connection.closed}
        self._watch = None
        if not self._connections:
            return
        if all(connection.oldest_request_age_s < PATIENCE_S for connection in self._connections.values()):
            self._watched = 0
            self._schedule_silence_check(PATIENCE_S)
            return
        self._watched += 1
        self._schedule_silence_check(PATIENCE_S if self._watched < ASKED_OFTEN else SELDOM_S)
        key: frozenset[str] = frozenset()
        if key not in self._refreshing:
            task = self._refreshing[key] = asyncio.create_task(self._refresh_metadata(key, False))
            task.add_done_callback(self._close_unlisted_brokers)

    def _close_unlisted_brokers(self, done: asyncio.Task[None]) -> None:
        self._on_refresh_done(frozenset(), done)
        if done.cancelled() or done.exception() is not None or self._closed:
            return
        for key, connection in list(self._connections.items()):
            if (
                len(key) == 3
                and connection.oldest_request_age_s >= PATIENCE_S
                and self.metadata.brokers.get(key[0]) != key[1]
            ):
                connection.close(f"{connection.address} does not answer, and the other brokers do not list it any more")


async def _await_shared_task[T](task: asyncio.Task[T]) -> T:
    """Like ``asyncio.shield``, which logs the task's error if one of its callers was cancelled."""
    await asyncio.wait([task])
    if task.cancelled():  # by ``close``, which must not cancel the callers too
        raise ClosedError("the client was closed")
    return task.result()


def _with_address_origin(error: ConnectError, learned_from: str) -> ConnectError:
    return ConnectError(error.address, learned_from, error.cause, error.hint)


def combine_connect_errors(failures: list[ConnectError]) -> ConnectError:
    """One error for all addresses that were tried. It names each address, its source and the system's error."""
    if not failures:
        return ConnectError("any broker", "metadata", "no broker answers", "check that the brokers run")
    if len(failures) == 1:
        return failures[0]
    causes = (f"{failure.address} (known from {failure.learned_from}): {failure.cause}" for failure in failures)
    origins = " and ".join(dict.fromkeys(failure.learned_from for failure in failures))
    hints = "; ".join(dict.fromkeys(failure.hint for failure in failures))
    return ConnectError(", ".join(failure.address for failure in failures), origins, "; ".join(causes), hints)


def build_standalone_cluster(settings: dict[str, Any]) -> Cluster:
    """A cluster, not connected yet, for a producer, consumer or admin client with its own connection.

    Removes the cluster's own settings from ``settings``, which are already validated. Raises ConfigError.
    """
    bootstrap, options = to_cluster_arguments(merge_with_profile(settings))
    cluster = Cluster(bootstrap, **options)
    for name in ClientSettings.__annotations__:
        if name != "request_timeout_ms":
            settings.pop(name, None)
    return cluster
