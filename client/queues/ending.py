"""Ends a worker with ``until="end"``, once no job waits that was there at its start.

An empty fetch does not show that: a leader may be away, or the queue may still be loading. So the queue's backlog
decides. For a partition that never runs dry, newer jobs show the same: a broker hands out the lowest offsets first, at
least in every second fetch. In the others, first attempts may overtake retries. Postponed jobs may come back for ever,
but they take turns with the others. So two fetches in a row that bring only them show the end too.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from logeion.wire.apis import ACK_RELEASE
from logeion.wire.errors import UnknownTopicOrPartitionError

from .. import clock
from ..admin.admin import Admin
from ..admin.queues import Backlog
from ..consumer.consumer import list_offsets
from ..consumer.open_transactions import TransactionWatch
from ..errors import error_from_code
from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .locks import Lock
from .machine import ROUND_MS
from .member import log
from .worker import Worker

LATEST = -1
# The time between two requests for the backlog.
CHECK_S = ROUND_MS / 1000
# A job's partition, offset and delivery count. A postponed job comes back as the same attempt.
Attempt = tuple[TopicPartition, int, int]


class Ending:
    """Takes a worker's jobs, and stops the worker at the end."""

    def __init__(self, cluster: Cluster, worker: Worker, group: str, topics: Sequence[str]) -> None:
        self._cluster, self._worker, self._group, self._topics = cluster, worker, group, topics
        self._ends: dict[TopicPartition, int] | None = None
        self._newer: Counter[TopicPartition] = Counter()  # the jobs in a row that were newer than the start
        self._returned: Counter[TopicPartition] = Counter()  # the jobs in a row that this worker had postponed before
        self._postponed: set[Attempt] = set()  # of the older jobs that have left ``_open``
        self._passed: set[TopicPartition] = set()  # they had more of either than one fetch brings
        self._open: dict[Attempt, Lock] = {}  # the older jobs whose outcomes the brokers may lack
        self._check_at = math.inf
        self._transactions = TransactionWatch(cluster)
        # Nobody may fetch during a check: the backlog would count that job as taken, and the stop would release it.
        self._turn = asyncio.Lock()

    async def take_job(self, until: float | None) -> Lock | None:
        """As ``Worker.take_job``."""
        try:
            async with clock.timeout_at(until if self._turn.locked() else None):
                await self._turn.acquire()
        except TimeoutError:
            return None
        try:
            return await self._take_job_or_stop(math.inf if until is None else until)
        finally:
            self._turn.release()

    async def _take_job_or_stop(self, until: float) -> Lock | None:
        worker = self._worker
        if self._ends is None:
            self._ends = await self._fetch_end_offsets()
        while not worker.stopped:
            if self._passed:
                await self._stop_if_drained(self._ends)
            if worker.joined:
                self._check_at = min(self._check_at, clock.now() + CHECK_S)
            if (lock := await worker.take_job(min(until, clock.now() + CHECK_S))) is not None:
                self._count_job(lock, self._ends)
                return lock
            await self._stop_if_drained(self._ends, is_dry=until > clock.now())
            if clock.now() >= until:
                break
        return None

    def _count_job(self, lock: Lock, ends: dict[TopicPartition, int]) -> None:
        tp, max_jobs = lock.source.tp, self._worker.machine.max_jobs
        attempt = tp, lock.first, lock.delivery_count
        if lock.first >= ends.get(tp, 0):
            row = self._newer
            del self._returned[tp]
        elif attempt in self._postponed or (attempt in self._open and self._open[attempt].postponed_ms):
            row = self._returned
        else:
            self._passed.discard(tp)
            del self._newer[tp], self._returned[tp]
            self._open[attempt] = lock
            if len(self._open) > 2 * max_jobs:
                self._forget_settled_jobs()
            return
        row[tp] += 1
        if row[tp] > max_jobs:
            self._passed.add(tp)

    def _forget_settled_jobs(self) -> None:
        self._postponed.update(attempt for attempt, lock in self._open.items() if lock.postponed_ms)
        self._open = {attempt: lock for attempt, lock in self._open.items() if not lock.settled}

    async def _stop_if_drained(self, ends: dict[TopicPartition, int], *, is_dry: bool = False) -> None:
        """``is_dry``: the worker has just waited for a job in vain."""
        if clock.now() < self._check_at or self._worker.stopped or self._worker.machine.expects_jobs:
            return
        # A running job may come back for a retry. But a program may keep jobs outside a ``with`` until its loop ends.
        if any(not lock.settled and (lock.entered or lock.outcome is not None) for lock in self._open.values()):
            return
        self._passed -= {lock.source.tp for lock in self._open.values() if lock.outcome == ACK_RELEASE or lock.error}
        self._forget_settled_jobs()
        held = self._worker.machine.held.count_by_partition()
        # The backlog does not count the jobs in and behind an open transaction.
        latest, stable = await self._fetch_end_offsets(), await self._fetch_end_offsets(committed=True)
        backlogs = await Admin(self._cluster).queue_backlog(self._group) if ends else {}
        self._check_at = clock.now() + CHECK_S
        for tp, first_end in ends.items():
            end = min(first_end, latest.get(tp, 0))  # the topic may be deleted
            backlog = backlogs.get(tp, Backlog(None, None))
            # Apache Kafka does not count waiting jobs, and its stored start can stay before finished ones.
            # It also withholds the jobs that are far behind a held one.
            is_left = backlog.lag == held[tp] or (is_dry and tp in held)
            none_waits, open_from = backlog.waiting == (backlog.withheld or 0) or is_left, stable.get(tp, 0)
            drained = (none_waits and open_from >= end) or (backlog.start_offset or 0) >= end
            if end and not drained and tp not in self._passed:
                if none_waits or (backlog.start_offset or 0) >= open_from:
                    self._transactions.on_stable_offset(tp, open_from, end)
                    self._transactions.on_reader_at(tp, open_from, end)
                    await self._transactions.check_waits()
                return
        if delayed := held.total() + sum(backlog.delayed or 0 for tp, backlog in backlogs.items() if tp in ends):
            log.warning("queue %r: jobs that wait for a retry are left for the next run: %d", self._group, delayed)
        if withheld := sum(backlog.withheld or 0 for tp, backlog in backlogs.items() if tp in ends):
            log.warning("queue %r: jobs behind postponed ones are left for the next run: %d", self._group, withheld)
        self._worker.stop()

    async def _fetch_end_offsets(self, *, committed: bool = False) -> dict[TopicPartition, int]:
        ends: dict[TopicPartition, int] = {}
        for topic in self._topics:
            ends |= await self._cluster.retrying(
                partial(self._fetch_topic_end_offsets, topic, committed), what=f"the end of {topic!r}"
            )
        return ends

    async def _fetch_topic_end_offsets(self, topic: str, committed: bool) -> dict[TopicPartition, int]:
        led: dict[int, list[int]] = {}
        partitions = 0
        with suppress(UnknownTopicOrPartitionError):  # the worker warns of it
            partitions = len((await self._cluster.topic(topic, fresh=True)).partitions)
        for partition in range(partitions):
            led.setdefault(self._cluster.metadata.leader_id(topic, partition), []).append(partition)
        ends = {}
        for node, numbers in led.items():
            rows = await list_offsets(self._cluster, node, {topic: numbers}, LATEST, isolation=int(committed))
            for tp, row in rows.items():
                if row.error_code:
                    raise add_missing_permission(
                        error_from_code(row.error_code, f"{topic}[{tp.partition}]"), "READ", topic=topic
                    )
                ends[tp] = row.offset
        return ends
