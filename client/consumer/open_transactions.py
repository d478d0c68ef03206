"""Open transactions that hold up a reader of committed records: names them, and limits the wait for them.

A broker sends such a reader nothing from the oldest open transaction on, although committed records may follow it. So a
read to the end takes the high watermark as its end, and waits for the transactions below it. Later transactions begin
above that end, so a steady stream of them cannot keep the reader.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterable
from dataclasses import dataclass
from typing import cast

from logeion.wire import apis
from logeion.wire.errors import LogeionError

from .. import clock
from ..errors import OpenTransactionError
from ..net.cluster import Cluster
from ..positions import TopicPartition, partitions_by_topic

log: logging.Logger = logging.getLogger("logeion.client")
DESCRIBE_PRODUCERS, LIST_TRANSACTIONS = 61, 66
# How long a reader waits before it logs the transaction: one that reads to an end, and one that has no end.
TELL_AFTER_S, LIVE_TELL_AFTER_S = 2.0, 10.0
# How long the brokers get to say whose transaction it is.
NAMING_S = 3.0
HINT = "let its producer commit or abort it first, or allow more time; `logeion transaction ls --open` shows it"


@dataclass(slots=True)
class _Wait:
    """A reader's wait for the transaction at ``offset``. ``end`` is None for a live reader."""

    offset: int
    end: int | None
    began: float
    seen_at: float  # when a broker last showed that the transaction is open
    owner: str | None = None  # None until the wait is logged


class TransactionWatch:
    """The waits of one reader. ``limit_s`` is how long it may wait in a partition that it reads to an end."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.limit_s: float = cluster.deadline_s
        self.open_from: dict[TopicPartition, int] = {}
        self.waits: dict[TopicPartition, _Wait] = {}

    def on_stable_offset(self, tp: TopicPartition, stable: int, end: int) -> None:
        """Notes a partition's last stable offset (-1: unknown). A transaction is open if that is below ``end``."""
        if 0 <= stable < end:
            self.open_from[tp] = stable
        elif stable >= 0 and self.open_from.pop(tp, None) is not None:
            self.end_wait(tp)

    def on_reader_at(self, tp: TopicPartition, offset: int, end: int | None) -> None:
        """Notes that the reader has just asked for ``offset``, on its way to ``end``."""
        stable, wait, now = self.open_from.get(tp), self.waits.get(tp), clock.now()
        if stable is None or offset < stable or (end is not None and offset >= end):
            self.end_wait(tp)
        elif wait is not None and (wait.offset, wait.end) == (stable, end):
            wait.seen_at = now
        else:
            # All transactions below one end were open at the start, so they share the time limit.
            began = wait.began if wait is not None and end is not None and wait.end == end else now
            self.waits[tp] = _Wait(stable, end, began, now)

    def end_wait(self, tp: TopicPartition) -> None:
        """Notes that the reader does not wait in this partition now."""
        self.waits.pop(tp, None)

    def is_confirmed_since(self, tp: TopicPartition, time_s: float) -> bool:
        """Whether a broker has shown since then that the reader waits for a transaction. In an outage none does."""
        return tp in self.waits and self.waits[tp].seen_at >= time_s

    @property
    def has_news(self) -> bool:
        """Whether ``log_long_waits`` has something to log."""
        return any(map(self._is_news, self.waits.values()))

    def _is_news(self, wait: _Wait) -> bool:
        after_s = LIVE_TELL_AFTER_S if wait.end is None else TELL_AFTER_S
        return wait.owner is None and wait.seen_at - wait.began >= min(after_s, self.limit_s / 2)

    async def log_long_waits(self) -> None:
        """Logs each long wait once. One line stands for all partitions of a transaction."""
        if not (due := {tp: wait for tp, wait in sorted(self.waits.items()) if self._is_news(wait)}):
            return
        owners = await name_owners(self._cluster, {tp: wait.offset for tp, wait in due.items()})
        told = {wait.owner for wait in self.waits.values() if wait.owner}
        for tp, wait in due.items():
            wait.owner = owner = owners.get(tp, "")
            if owner not in told and self.waits.get(tp) is wait:
                told.add(owner)
                log.warning("%s; waiting for its end", describe_transaction(tp, wait.offset, owner))

    def find_overdue_error(self, partitions: Iterable[TopicPartition]) -> OpenTransactionError | None:
        """The error for the first of these partitions whose time is over, once its wait is logged."""
        for tp in partitions:
            wait = self.waits.get(tp)
            if wait is None or wait.end is None or wait.owner is None or wait.seen_at - wait.began < self.limit_s:
                continue
            wait.seen_at = wait.began  # a program that reads on gets the error again only if a broker confirms it
            what = describe_transaction(tp, wait.offset, wait.owner)
            return OpenTransactionError(f"{what}, which has not ended within {self.limit_s:g} s", HINT)
        return None

    async def check_waits(self) -> None:
        """Logs the long waits. Raises OpenTransactionError for one whose time is over."""
        await self.log_long_waits()
        if (error := self.find_overdue_error(self.waits)) is not None:
            raise error


def describe_transaction(tp: TopicPartition, offset: int, owner: str) -> str:
    """The words for an open transaction in messages. ``owner`` is from ``name_owners``, or empty."""
    return f"{tp.topic}[{tp.partition}] has an open transaction at offset {offset}" + (f" ({owner})" if owner else "")


async def name_owners(cluster: Cluster, offsets: dict[TopicPartition, int]) -> dict[TopicPartition, str]:
    """Whose transactions begin at these offsets, as far as the brokers tell. Does not raise.

    Read on the topic gives the producer id. Brokers list a transactional id only to users who may describe it.
    """
    producers: dict[TopicPartition, int] = {}
    names: dict[int, str] = {}

    async def ask_leader(node: int, partitions: list[TopicPartition]) -> None:
        topics = [apis.DescribeProducersTopic(name, some) for name, some in partitions_by_topic(partitions).items()]
        answer = await cluster.call(DESCRIBE_PRODUCERS, apis.DescribeProducersRequest(topics=topics), node=node)
        for topic in cast(apis.DescribeProducersResponse, answer).topics:
            for entry in topic.partitions:
                tp = TopicPartition(topic.name, entry.partition_index)
                for producer in entry.active_producers:
                    if producer.current_txn_start_offset == offsets.get(tp):
                        producers[tp] = producer.producer_id

    async def ask_coordinator(node: int) -> None:
        request = apis.ListTransactionsRequest(producer_id_filters=sorted(set(producers.values())))
        with contextlib.suppress(LogeionError):  # another broker may have the id
            answer = cast(apis.ListTransactionsResponse, await cluster.call(LIST_TRANSACTIONS, request, node=node))
            names.update((state.producer_id, state.transactional_id) for state in answer.transaction_states)

    with contextlib.suppress(LogeionError, TimeoutError):
        async with clock.timeout(min(NAMING_S, cluster.deadline_s)):
            by_leader: dict[int, list[TopicPartition]] = {}
            for tp in offsets:
                by_leader.setdefault(cluster.metadata.leader_id(*tp), []).append(tp)
            for node, partitions in by_leader.items():
                await ask_leader(node, partitions)
            if producers:
                await asyncio.gather(*map(ask_coordinator, list(cluster.metadata.brokers)))
    return {
        tp: f"transactional id {names[producer]!r}" if producer in names else f"producer id {producer}"
        for tp, producer in producers.items()
    }
