"""Runs the client for a request of the console, turns its errors into statuses, and notes each change as an event.

The client has a thread and a loop of its own, so that a large answer does not hold up Node's heartbeats.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from typing import Annotated

import msgspec
from msgspec import Meta

from logeion.admin_api.access import Need
from logeion.client.admin.group_lock import GroupHeldError
from logeion.client.errors import ClientError
from logeion.client.net.cluster import Cluster
from logeion.client.net.retries import retry_advice
from logeion.console.routes import Call, HttpError
from logeion.wire import errors

from ... import messages as m
from ..monitor.routes.schemas_api import SchemasApi
from ..monitor.routes.user_rights import UserRights
from ..monitor.service import Monitor
from .connections import UserCluster

type Work[T] = Callable[[Cluster], Awaitable[T]]
Name = Annotated[str, Meta(min_length=1, max_length=1_000)]
Value = Annotated[str, Meta(max_length=4_096)]
Partition = Annotated[int, Meta(ge=0, lt=2**31)]

# The client's own deadline, and the further time after which its work is cancelled.
WITHIN_S, GRACE_S = 8.0, 2.0
# The requests under way: of all callers, and of one caller.
REQUESTS_MAX = (64, 8)

_STATUSES: dict[type[errors.LogeionError], int] = {
    errors.TopicAuthorizationFailedError: 403,
    errors.GroupAuthorizationFailedError: 403,
    errors.ClusterAuthorizationFailedError: 403,
    errors.UnknownTopicOrPartitionError: 404,
    errors.ResourceNotFoundError: 404,
    errors.TopicAlreadyExistsError: 409,
    errors.UnknownMemberIdError: 409,
    errors.NonEmptyGroupError: 409,
    GroupHeldError: 409,
}


class Body(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of all bodies."""


class Destroying(Body, frozen=True, kw_only=True):
    """A body whose act may destroy data of the thing with this name."""

    name: Name
    confirm: str = ""

    def check_confirmed(self, harm: str) -> None:
        """Raises ``HttpError`` unless the request has the name twice."""
        if self.confirm != self.name:
            raise HttpError(428, harm, f"to confirm, send the name {self.name!r} as `confirm`")


class Kafka:
    """The way from the routes to the Gateways."""

    def __init__(self, monitor: Monitor, users: UserRights, schemas: SchemasApi) -> None:
        self.monitor = monitor
        self.users = users
        self.schemas = schemas
        self._under_way: dict[str, Counter[tuple[str, bool, bool]]] = {}
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, name="console", daemon=True).start()

    @contextlib.contextmanager
    def open_client_as_caller(
        self, call: Call, kind: str = "requests", most: tuple[int, int] = REQUESTS_MAX, within_s: float = WITHIN_S
    ) -> Iterator[Cluster]:
        """The cluster for this caller, to be used in ``run``. ``most`` limits this kind. Raises ``HttpError``."""
        caller, under_way = call.caller, self._under_way.setdefault(kind, Counter())
        # Visitors without a token share one limit, and the admin token has one of its own.
        admin = caller.token and Need.WRITE in caller.needs
        who = (caller.user, caller.token, admin)
        if (under_way.total() >= most[0] and not admin) or under_way[who] >= most[1]:
            raise HttpError(503, f"this node is busy with other {kind}", "try again")
        client = m.ConsoleClient(principal=f"User:{caller.user}" if caller.user else None, host=caller.host)
        cluster = UserCluster(self.monitor.peers, client, within_s)
        under_way[who] += 1
        try:
            yield cluster
        finally:
            under_way -= Counter([who])
            asyncio.run_coroutine_threadsafe(cluster.close(), self._loop)

    async def run[T](self, cluster: Cluster, work: Work[T]) -> T:
        """The result of this work in the client's thread. Raises ``HttpError``."""

        async def run_with_timeout() -> T:
            async with asyncio.timeout(cluster.deadline_s + GRACE_S):
                if not cluster.metadata.brokers:
                    await cluster.retrying(cluster.start, what="this node's Gateway")
                return await work(cluster)

        try:
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(run_with_timeout(), self._loop))
        except TimeoutError as error:
            raise HttpError(503, "the cluster has not answered in time") from error
        except HttpError:
            raise
        except errors.LogeionError as error:
            raise _to_http_error(error) from error

    async def run_query[T](self, call: Call, work: Work[T]) -> T:
        """The result of work that changes nothing. Raises ``HttpError``."""
        with self.open_client_as_caller(call) as cluster:
            return await self.run(cluster, work)

    async def run_audited_change[T](
        self, call: Call, work: Work[T], kind: str, text: str, /, *, in_parts: bool = False, **fields: str
    ) -> T:
        """The result of a change, which becomes an event: "USER has ``text``". Raises ``HttpError``.

        A change ``in_parts`` takes several steps, so it may fail after some of them.
        """
        note, user, host = self.monitor.chronicle.record_user_action, call.caller.user, call.caller.host
        with self.open_client_as_caller(call) as cluster:
            # Nothing is in doubt if not even this node's Gateway answers.
            await self.run(cluster, lambda _: asyncio.sleep(0))
            try:
                result = await self.run(cluster, work)
            except HttpError as error:
                if error.status == 503 or (in_parts and error.status not in (403, 409)):
                    note("warning", kind, user, host, f"may have {text}, but the request has failed", **fields)
                    doubt = f"it is not known whether all of the change was made: {error}"
                    raise HttpError(error.status, doubt, "look before you send it again") from error
                raise
        note("info", kind, user, host, f"has {text}", **fields)
        return result


def _to_http_error(error: errors.LogeionError) -> HttpError:
    passing = retry_advice(error).retry or isinstance(error, ClientError)
    status = _STATUSES.get(type(error), 503 if passing else 400)
    return HttpError(status, str(error) or (type(error).__doc__ or "").strip())
