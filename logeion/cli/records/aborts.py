"""Notices when ``consume`` prints records of a transaction that is not committed.

A broker names aborted transactions only to readers of committed records. So this watch looks at the markers.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter

from logeion.cli.kit.terminal import print_err
from logeion.client.consumer.consumer import LATEST, Consumer
from logeion.client.consumer.scan import Scan
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition, is_abort_marker
from logeion.wire.batch import iter_headers
from logeion.wire.errors import LogeionError
from logeion.wire.records import Record


@dataclass(slots=True)
class Transaction:
    """One transaction in one partition. ``printed`` is the offset of one of its records that was printed."""

    tp: TopicPartition
    printed: int | None = None
    is_aborted: bool = False


class AbortWatch:
    """Prints one note at most."""

    def __init__(self) -> None:
        self._has_warned = False
        # The transactions whose markers are not fetched yet, by partition and producer.
        self._open: dict[tuple[TopicPartition, int], Transaction] = {}
        # The first offset, the end and the transaction of each batch that is fetched and not handed out.
        self._batches: dict[TopicPartition, deque[tuple[int, int, Transaction]]] = defaultdict(deque)

    def on_fetched(self, tp: TopicPartition, view: memoryview) -> None:
        """For ``Consumer.on_fetched``."""
        if self._has_warned:
            return
        batches = self._batches[tp]
        for at, header in iter_headers(view):
            if header.is_control:
                if ended := self._open.pop((tp, header.producer_id), None):
                    with contextlib.suppress(LogeionError):
                        ended.is_aborted = is_abort_marker(view[at : at + header.size], header)
                    self._warn_if_aborted(ended)
            elif header.is_transactional:
                while batches and batches[-1][0] >= header.base_offset:
                    batches.pop()  # the consumer fetches these offsets again
                transaction = self._open.setdefault((tp, header.producer_id), Transaction(tp))
                batches.append((header.base_offset, header.next_offset, transaction))

    def take_transactions(
        self, tp: TopicPartition, records: Sequence[Record], last: int
    ) -> list[tuple[range, Transaction]]:
        """The transactions of these records, with their places in ``records``. All up to ``last`` are handed out."""
        found, batches, offset_of = [], self._batches[tp], attrgetter("offset")
        while batches and batches[0][0] <= last:
            first, end, transaction = batches[0]
            if places := range(bisect_left(records, first, key=offset_of), bisect_left(records, end, key=offset_of)):
                found.append((places, transaction))
            if end > last + 1:
                break
            batches.popleft()
        return found

    def on_printed(self, printed: Iterable[tuple[Record, Transaction]]) -> None:
        for record, transaction in printed:
            transaction.printed = record.offset
            self._warn_if_aborted(transaction)

    async def check_unended(self, cluster: Cluster) -> None:
        """Asks about the printed transactions whose markers lie behind what was read. The output is complete anyway."""
        with contextlib.suppress(LogeionError):
            for transaction in list(self._open.values()):
                if (offset := transaction.printed) is None or self._has_warned:
                    continue
                tp = transaction.tp
                stable = await Consumer(cluster, isolation_level="read_committed").offsets(tp[0], [tp[1]], LATEST)
                if offset >= stable[tp.partition]:
                    self._warn(transaction, "that may still be aborted")
                    continue
                scan = Scan(cluster, tp, (await cluster.topic(tp.topic)).topic_id, committed=True)
                async for _, _, shown in scan.iter_batches(offset, offset + 1):
                    transaction.is_aborted = not shown
                self._warn_if_aborted(transaction)

    def _warn_if_aborted(self, transaction: Transaction) -> None:
        if transaction.is_aborted and transaction.printed is not None and not self._has_warned:
            self._warn(transaction, "that was aborted")

    def _warn(self, transaction: Transaction, fate: str) -> None:
        self._has_warned = True
        print_err(
            f"note: the output has records of a transaction {fate}, such as {transaction.tp.topic}"
            f"[{transaction.tp.partition}] at offset {transaction.printed}; --committed leaves them out"
        )
