"""Where a backup ends in each partition, so that a transaction is in it as a whole or not at all.

A transaction counts if its commit marker lies before the end. The markers of one transaction reach their partitions at
different times. So the ends are read twice, and the coordinators are asked in between. The second ends are safe if no
commit marker came between the two readings and no commit was under way.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, field
from typing import cast

from logeion.actors.rules.schemas_topic import SCHEMAS_TOPIC
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.errors import error_from_code
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition, is_abort_marker
from logeion.wire import apis
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import OffsetOutOfRangeError, UnsupportedVersionError

from .source import END, START, SourceCluster

LIST_TRANSACTIONS = 66
SEARCH_S, AGAIN_S = 10.0, 0.02


@dataclass
class Tail:
    """A partition from its last stable offset to the backup's end. The broker reports no aborts for this part."""

    stable: int
    end: int
    # The first offset of each producer's open transaction.
    open: dict[int, int] = field(default_factory=dict)
    aborted: list[tuple[int, int]] = field(default_factory=list)
    last_commit: int = -1

    def track_transactions(self, header: BatchHeader, batch: memoryview) -> None:
        """Takes the tail's next batch."""
        if header.is_control:
            first = self.open.pop(header.producer_id, None)
            if not is_abort_marker(batch, header):
                self.last_commit = header.base_offset
            elif first is not None:
                self.aborted.append((header.producer_id, first))
        elif header.is_transactional:
            self.open.setdefault(header.producer_id, header.base_offset)


async def find_consistent_ends(source: SourceCluster) -> tuple[dict[TopicPartition, Tail], bool]:
    """The tails of all partitions, and whether their ends are safe. The search for safe ends has a deadline."""
    until = time.monotonic() + SEARCH_S
    while True:
        try:
            tails, safe = await _try_find_ends(source)
            if safe or time.monotonic() > until:
                return tails, safe
        except OffsetOutOfRangeError:
            # Retention has removed the start of a tail meanwhile.
            if time.monotonic() > until:
                raise
        await asyncio.sleep(AGAIN_S)


async def _try_find_ends(source: SourceCluster) -> tuple[dict[TopicPartition, Tail], bool]:
    partitions = source.partitions
    starts = await source.fetch_offsets(partitions, START)
    stable = await source.fetch_offsets(partitions, END, committed=True)
    before = await source.fetch_offsets(partitions, END)
    committing = await source.cluster.retrying(
        lambda: _committing_producer_ids(source.cluster), what="the list of transactions"
    )
    ends = await source.fetch_offsets(partitions, END)
    # The registry's log ends last, so it has the schema of every saved record.
    ends |= await source.fetch_offsets([tp for tp in partitions if tp.topic == SCHEMAS_TOPIC], END)
    tails = {tp: Tail(max(starts[tp], stable[tp]), ends[tp]) for tp in partitions}

    async def scan_tail(tp: TopicPartition) -> None:
        async for header, batch, _ in source.read_batches(tp, tails[tp].stable, ends[tp], committed=False):
            tails[tp].track_transactions(header, batch)

    await for_each_concurrently(partitions, scan_tail)
    return tails, all(tail.last_commit < before[tp] and committing.isdisjoint(tail.open) for tp, tail in tails.items())


async def _committing_producer_ids(cluster: Cluster) -> set[int]:
    """The ids of the producers whose commit markers are being written."""
    found: set[int] = set()

    async def list_committing_on_node(node: int) -> None:
        request = apis.ListTransactionsRequest(state_filters=["PrepareCommit"])
        answer = cast(apis.ListTransactionsResponse, await cluster.call(LIST_TRANSACTIONS, request, node=node))
        if answer.error_code:
            raise error_from_code(answer.error_code, f"the transactions of node {node}")
        found.update(state.producer_id for state in answer.transaction_states)

    with contextlib.suppress(UnsupportedVersionError):
        await for_each_concurrently(list(cluster.metadata.brokers), list_committing_on_node)
    return found
