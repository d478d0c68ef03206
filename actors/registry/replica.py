"""A node's copy of the registry: it follows the leader of ``_schemas``, and passes changes on to the writer."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from logeion.wire import errors
from logeion.wire.copies import MARK

from .. import messages as m
from ..backoff import Backoff
from ..component import Component
from ..gateway.core.requests import Deadline, call_controller_with_retry, wait_until_applied
from ..lanes.lane import LaneError, RefusedError
from ..rules.schemas_topic import SCHEMAS_TOPIC
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.cluster.leader_lanes import Route
from .changes import Change
from .errors import Code, RegistryError
from .machine import decide_change
from .sessions import Follower, RegistrySession, Writer, retriable_refusal
from .store import Store

log: logging.Logger = logging.getLogger(__name__)


# How long a request waits for a writer. A failover takes a second or two.
WRITER_S = 10.0
# How long a read waits for the writer before the copy answers.
FRESH_S = 3.0
# The pauses between two sessions.
AGAIN_S, AGAIN_MAX_S = 0.02, 0.5
CONFIGS: dict[str, str | None] = {
    "cleanup.policy": "compact",
    "min.insync.replicas": "2",
    "unclean.leader.election.enable": "false",
    "max.message.bytes": str(8 * 1024 * 1024),
}


class Replica(Component):
    """``store`` is the newest whole copy. It stays in use while the next session loads."""

    def __init__(self, cluster: ClusterView) -> None:
        super().__init__(cluster.loop)
        self.store: Store = Store()
        self._cluster = cluster
        self._is_whole = False
        # None while there is no topic.
        self._route: Route | None = None
        self._mirror = ""
        self._task: asyncio.Task[None] | None = None
        # The session of ``_route``, once it has loaded the log.
        self._session: RegistrySession | None = None
        self._trouble = f"{SCHEMAS_TOPIC} is being read"
        # Once a read has missed the writer, this task waits for the writer in place of the later reads.
        self._search: asyncio.Task[None] | None = None
        self._missed = False

    @property
    def cluster_id(self) -> str:
        return self._cluster.image.cluster_id

    # Sessions

    def on_metadata_changed(self) -> None:
        """The metadata has changed: begin a new session if the leader epoch has, or if a copy is promoted."""
        topic = self._cluster.image.topic(SCHEMAS_TOPIC)
        state = topic and self._cluster.image.partition(topic.topic_id, 0)
        route = Route(state.topic_id, state.partition, state.leader, state.leader_epoch) if state else None
        was, self._mirror = self._mirror, self._cluster.image.topic_config_value(SCHEMAS_TOPIC, MARK)
        if route == self._route and was == self._mirror:
            return
        if self._route is not None and (route is None or route.topic_id != self._route.topic_id):
            log.warning("%s was deleted, and with it all schemas", SCHEMAS_TOPIC)
            self.store, self._is_whole = Store(), False
        if self._task is not None:
            self._task.cancel()
        self._route, self._task, self._session = route, None, None
        if route is not None:
            self._task = self.spawn(self._run_session_with_retries(route))

    async def _run_session_with_retries(self, route: Route) -> None:
        cluster, backoff = self._cluster, Backoff(AGAIN_S, AGAIN_MAX_S)
        while True:
            pause_s = backoff.next_delay_s()
            session = Writer(cluster, route) if route.leader == cluster.node else Follower(cluster, route)
            try:
                await session.run(self._make_loaded_callback(session))
            except (OSError, LaneError, errors.LogeionError) as error:
                trouble = str(error) or "no answer in time"
                if pause_s == AGAIN_MAX_S and trouble != self._trouble:
                    log.warning("the schemas cannot be read: %s", trouble)
                if pause_s == AGAIN_MAX_S or self._session is session:
                    self._trouble = trouble
                if self._session is session:
                    backoff.reset()
                    self._session, pause_s = None, backoff.next_delay_s()
            finally:
                # Requests that wait for this session's records give up.
                cluster.notify_changed()
            await asyncio.sleep(pause_s)

    def _make_loaded_callback(self, session: RegistrySession) -> Callable[[], None]:
        began = self.loop.time()

        def on_loaded() -> None:
            store = session.store
            self._session, self.store, self._is_whole = session, store, True
            took = self.loop.time() - began
            log.info("read %d subjects in %.2f s; node %d writes", len(store.subjects), took, session.route.leader)
            if store.skipped:
                log.warning("%d records of %s are unreadable or of other contexts", store.skipped, SCHEMAS_TOPIC)
            self._cluster.notify_changed()

        return on_loaded

    def require_writer(self, topic_id: str, epoch: int) -> Writer:
        """This node's writer, for the request of another registry. Raises ``RefusedError``."""
        session = self._session
        if not isinstance(session, Writer) or (session.route.topic_id, session.route.epoch) != (topic_id, epoch):
            raise retriable_refusal(
                f"the registry of node {self._cluster.node} is not ready to write in leader epoch {epoch}"
            )
        return session

    async def _wait_for_session(self, deadline: Deadline) -> RegistrySession | None:
        """The session of the newest leader epoch; None if there is no topic. Raises ``RegistryError``.

        A node that is cut off may follow a writer that was replaced. So the quorum confirms the metadata first.
        """
        cluster = self._cluster
        if not await cluster.confirmation.wait_for_confirmation(deadline.remaining_s, began=cluster.loop.time()):
            raise _no_writer_error("the metadata quorum has no leader")
        # A loop, because the session may have ended again before this task goes on.
        while self._route is not None and self._session is None:
            if not await cluster.wait_until(
                lambda: self._route is None or self._session is not None, deadline.remaining_s
            ):
                raise _no_writer_error(self._trouble)
        return self._session

    # Reading

    async def catch_up_with_writer(self, timeout_s: float = WRITER_S) -> None:
        """Wait until ``store`` has every change that any node has answered so far. Raises ``RegistryError``."""
        deadline = Deadline(timeout_s)
        while (session := await self._wait_for_session(deadline)) is not None:
            with contextlib.suppress(RefusedError, TimeoutError):
                async with asyncio.timeout(deadline.remaining_s):
                    reply = await session.submit_change(b"")
                if not reply.error_code and await session.wait_for_offset(reply.end, deadline.remaining_s):
                    break
            await self._wait_before_retry(deadline, f"the writer on node {session.route.leader} does not answer")
        self._missed = False

    async def query_latest_store[T](self, look_up: Callable[[Store], Awaitable[T]]) -> T:
        """The result of this look-up in the newest store.

        Without a writer the copy answers, unless the look-up raises ``RegistryError``: only the writer can confirm that
        something does not exist.
        """
        if not await self._try_catch_up():
            if self._is_whole:
                with contextlib.suppress(RegistryError):
                    return await look_up(self.store)
            await self.catch_up_with_writer()
        return await look_up(self.store)

    async def _try_catch_up(self) -> bool:
        if not self._missed:
            with contextlib.suppress(RegistryError):
                await self.catch_up_with_writer(FRESH_S)
                return True
        self._missed = True
        if self._search is None or self._search.done():
            self._search = self.spawn(self._retry_until_caught_up())
        return False

    async def _retry_until_caught_up(self) -> None:
        while self._missed:
            with contextlib.suppress(RegistryError):
                await self.catch_up_with_writer()

    # Writing

    async def submit_change(self, change: Change) -> Any:
        """The writer's answer. Raises ``RegistryError``."""
        deadline, data = Deadline(WRITER_S), msgspec.msgpack.encode(change)
        while True:
            session = await self._wait_for_session(deadline)
            if session is None:
                # A change that would be refused must not create the topic.
                decide_change(Store(), change, self._cluster.config.registry.max_size)
                await self._create_schemas_topic(deadline)
                continue
            try:
                reply = await session.submit_change(data)
            except RefusedError as error:
                await self._wait_before_retry(deadline, error.reason)
                continue
            if not reply.error_code:
                # The client's next read must show this change.
                self._missed = False
                return msgspec.json.decode(reply.result)
            again = reply.error_code == Code.NO_WRITER or (reply.error_code == Code.TIMED_OUT and change.repeatable)
            if not again or deadline.remaining_s < AGAIN_S:
                raise RegistryError(Code(reply.error_code), reply.reason)
            await asyncio.sleep(AGAIN_S)

    async def _wait_before_retry(self, deadline: Deadline, cause: str) -> None:
        if deadline.remaining_s < AGAIN_S:
            raise _no_writer_error(cause)
        await asyncio.sleep(AGAIN_S)

    async def _create_schemas_topic(self, deadline: Deadline) -> None:
        """Only the first change creates the topic. Until then a backup or another registry's log can take the name."""
        wanted = m.TopicToCreate(name=SCHEMAS_TOPIC, partitions=1, replication_factor=-1, configs=CONFIGS)
        try:
            reply, _ = await call_controller_with_retry(
                self._cluster, m.CreateTopics(topics=[wanted]), m.TopicsChanged, deadline
            )
            if (result := reply.results[0]).code not in (0, errors.TopicAlreadyExistsError.code):
                raise errors.for_code(result.code)(result.reason)
            await wait_until_applied(self._cluster, reply.committed, deadline)
        except errors.KafkaError as error:
            raise RegistryError(Code.STORE, f"{SCHEMAS_TOPIC} cannot be created: {error}") from error


def _no_writer_error(cause: str) -> RegistryError:
    return RegistryError(Code.NO_WRITER, f"the registry has no writer now: {cause}")
