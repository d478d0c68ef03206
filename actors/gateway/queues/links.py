"""A gateway's links to the Queues of this node: one lane for each group and partition that a session uses.

A Queue answers an Acquire at once. When the Queue has nothing left, the link is *dry* until the Queue reports records.
Fetches wait at the link, so idle workers cause no messages. They are woken in the order of their arrival.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import NamedTuple, Protocol

from logeion.wire.buffers import Buffer
from logeion.wire.errors import KafkaError
from logeion.wire.reasons import Reason

from ... import messages as m
from ...backoff import Backoff
from ...lanes.lane import Lane, LaneClosed, LaneError, OnReply, refuse_unknown_message
from ...lanes.pool import LanePool
from ...lanes.stream import Frame
from ...metadata.image import Key
from ...rules.queues_topic import queue_socket_name
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.leader_lanes import UNANSWERED_MAX, Route, dial_leader
from ...runtime.output.log_limit import LogLimit
from ..core.requests import Deadline
from .cutter import BatchCutter

log: logging.Logger = logging.getLogger(__name__)

# How long a Queue may take to start, and to answer.
START_S, ANSWER_S = 5.0, 10.0
# The pause between two dials grows from the first to the longest. After ``REMIND_S`` Node is asked again, because
# Node drops the request while it knows less of the metadata than this gateway.
FIRST_PAUSE_S, LONGEST_PAUSE_S, REMIND_S = 0.004, 0.1, 0.05
# How many waiting fetches are woken by each answer that promises more records.
WOKEN_BY_MORE = 2

_PROBE = m.Ping()


class Ranges(NamedTuple):
    """The acknowledgements for one partition, as in ``Acknowledge``."""

    typed: list[tuple[int, int, bytes]]
    reasons: dict[int, Reason]
    unstarted: set[int]
    postponed_ms: dict[int, int]


class Waiter(Protocol):
    """A fetch that waits at links. Each of these calls takes it out of all of them."""

    def on_records_available(self, link: QueueLink) -> bool:
        """The link may have records. Returns whether the fetch has asked for them."""

    def on_link_changed(self, link: QueueLink, failure: LaneError | None) -> None:
        """The link's Queue has started or ended, or could not start."""


class QueueLink:
    """The link to the Queue of one group in one partition."""

    def __init__(self, links: QueueLinks, group: str, key: Key) -> None:
        self.group = group
        self.key = key
        self.lane: Lane | None = None
        self.dry: bool = False
        self.waiters: dict[Waiter, None] = {}
        # The sessions and the acknowledgements that need the lane. A lane that closes loses its locks.
        self.users: int = 0
        # Why Node does not start the Queue.
        self.refusal: str = ""
        # The small batches that were read last. Members that take single records get the same batch again and again.
        self.recent: tuple[list[m.FileSpan], list[Buffer]] | None = None
        self.cutter: BatchCutter = links.cutter
        self._links = links
        self._suspicion = links.cluster.suspicion
        self._configs: dict[str, str] = {}
        self._starting = False

    def apply_group_configs(self, configs: Mapping[str, str]) -> None:
        """Take over the group's settings. The Queue learns them from the next request, and may then have records."""
        if configs != self._configs:
            self._configs, self.dry = dict(configs), False

    def ensure_queue_started(self) -> bool:
        """Whether the Queue serves. If it does not, it is started."""
        if not self._starting and (self.lane is None or self.lane.closed):
            self._starting = True
            self._links.pool.run_when_connected(self, self._request_progress_load, self.on_lane_lost)
        return not self._starting

    def _request_progress_load(self, lane: Lane) -> None:
        """A Queue loads its progress at its first Acquire, and a new group then fixes its start.

        So every Queue gets an Acquire of no records at once, and the Queues of a session load at the same time.
        """

        def on_progress_loaded(reply: m.AnyMessage | LaneError) -> None:
            if isinstance(reply, LaneError):
                self.on_lane_lost(None if isinstance(reply, LaneClosed) else reply)
                return
            self.lane, self.dry, self._starting = lane, False, False
            for waiter in list(self.waiters):
                waiter.on_link_changed(self, None)

        message = m.Acquire(member="", max_records=0, max_bytes=0, configs=self._configs)
        self._suspicion.call_with_hang_detection(
            lane, message, on_reply=on_progress_loaded, timeout_s=ANSWER_S, probe=_PROBE
        )

    def on_lane_lost(self, failure: LaneError | None = None) -> None:
        """The lane has closed, or the Queue could not start."""
        self.lane, self.recent, self._starting = None, None, False
        for waiter in list(self.waiters):
            waiter.on_link_changed(self, failure)

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """Take the Queue's word that it has records again."""
        if type(message) is m.RecordsAvailable:
            self.dry = False
            self._wake_waiters(1)
        else:
            refuse_unknown_message(lane, request, message)

    def _wake_waiters(self, count: int) -> None:
        while count and self.waiters:
            count -= next(iter(self.waiters)).on_records_available(self)

    def acquire_records(self, member: str, max_records: int, max_bytes: int, exact: bool, on_reply: OnReply) -> None:
        """Ask for records. The lane must be open."""
        lane = self.lane
        assert lane is not None

        def on_response(reply: m.AnyMessage | LaneError) -> None:
            self._suspicion.unwatch_request(watch)
            self.dry = type(reply) is m.Acquired and not reply.more
            on_reply(reply)
            if self.waiters and not self.dry:
                self._wake_waiters(WOKEN_BY_MORE)

        watch = self._suspicion.watch_request(lane, _PROBE)
        message = m.Acquire(
            member=member, max_records=max_records, max_bytes=max_bytes, exact=exact, configs=self._configs
        )
        lane.call(message, on_reply=on_response, timeout_s=ANSWER_S)

    def send_acknowledgements(self, member: str, ranges: Ranges, renews: bool, on_reply: OnReply) -> None:
        """Send acknowledgements, after a dial if need be."""

        def on_response(reply: m.AnyMessage | LaneError) -> None:
            on_reply(reply)
            self._links.release_link(self)

        self.users += 1
        message = m.Acknowledge(
            member=member,
            ranges=ranges.typed,
            renews=renews,
            configs=self._configs,
            reasons=ranges.reasons,
            unstarted=ranges.unstarted,
            postponed_ms=ranges.postponed_ms,
        )
        if self.lane is not None:
            self.lane.call(message, on_reply=on_response, timeout_s=ANSWER_S)
        else:
            self._links.pool.call(self, message, on_response, ANSWER_S)


class QueueLinks:
    """All links of a gateway. ``prepare`` makes sure of the topic that Queues write to; it raises ``KafkaError``."""

    def __init__(self, cluster: ClusterView, prepare: Callable[[Deadline], Awaitable[object]]) -> None:
        self.cluster = cluster
        self.pool: LanePool[QueueLink] = LanePool(
            cluster.loop, self._start_and_dial_queue, on_closed=QueueLink.on_lane_lost
        )
        self.cutter: BatchCutter = BatchCutter(
            cluster.config.memory_budget().job_batch_cache_bytes, cluster.start_timer
        )
        self._prepare = prepare
        self._links: dict[tuple[str, Key], QueueLink] = {}
        self._log_limit = LogLimit(cluster.loop.time)

    def acquire_link(self, group: str, key: Key) -> QueueLink:
        """The link, with one more user."""
        link = self._links.get((group, key))
        if link is None:
            link = self._links[group, key] = QueueLink(self, group, key)
        link.users += 1
        return link

    def release_link(self, link: QueueLink) -> None:
        """The link has one user fewer. The last one closes the lane, so that the Queue can end."""
        link.users -= 1
        if not link.users:
            del self._links[link.group, link.key]
            self.pool.close_when_drained(link, "no session uses this queue")

    def on_queue_refused(self, message: m.QueueRefused) -> None:
        """Node does not start a Queue."""
        if (link := self._links.get((message.group, (message.topic_id, message.partition)))) is not None:
            link.refusal = message.cause

    async def _start_and_dial_queue(self, link: QueueLink) -> Lane:
        cluster, (topic_id, partition), deadline = self.cluster, link.key, Deadline(START_S)
        try:
            await self._prepare(deadline)
        except KafkaError as error:
            raise LaneClosed(str(error)) from error
        name, run_dir = queue_socket_name(link.group, topic_id, partition), cluster.data_dir / "run"
        link.refusal, backoff, remind_at = "", Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S, growth=1.5), 0.0
        while deadline.remaining_s and not link.refusal:
            state = cluster.image.partition(topic_id, partition)
            if state is None or state.leader != cluster.node:
                raise LaneClosed("this node does not lead the partition any more")
            route = Route(topic_id, partition, state.leader, state.leader_epoch)
            with suppress(LaneClosed):  # the Queue does not run yet
                lane = await dial_leader(
                    cluster.system, route, name, run_dir, link.on_message, timeout_s=deadline.remaining_s
                )
                lane.requests_max = UNANSWERED_MAX
                return lane
            if cluster.loop.time() >= remind_at:
                remind_at = cluster.loop.time() + REMIND_S
                cluster.tell_node(m.EnsureQueue(group=link.group, topic_id=topic_id, partition=partition))
            await asyncio.sleep(backoff.next_delay_s())
        cause = link.refusal or f"it did not answer within {START_S:.0f} s"
        if self._log_limit.should_log("queues", cause):
            log.warning("the queue of group %r cannot start: %s", link.group[:200], cause)
        raise LaneClosed(f"the queue cannot start: {cause}")
