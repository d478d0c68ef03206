"""What a look at groups needs besides their offsets: the oldest unread records' times, and the transactions' names."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable

from logeion.console.time_slices import Recent, map_in_time_slices
from logeion.progress.verdict import STUCK_MS

from .... import messages as m
from ....metadata.image import PartitionChanged
from ....rules.transactions_topic import TRANSACTIONS_TOPIC, transactions_socket_name
from ..peers import Peers
from .verdicts import Offsets, assess_group_progress, assess_queue_progress

COORDINATOR_S = 1.0
# No further page of transactional ids is asked for once this number is known.
IDS_MAX = 10_000
# The most timestamps in one request, and in the cache.
ASKED_MAX, CACHED_MAX = 2_000, 50_000
# How long one look goes on asking a node for timestamps. The next look asks for the rest.
DATING_S = 1.0

Place = tuple[str, int, int]


class LagDetails:
    """``ask_node`` sends a request about logs to one node."""

    def __init__(
        self, peers: Peers, ask_node: Callable[[int, m.DescribeLogs], Awaitable[m.LogsDescribed | None]]
    ) -> None:
        self._peers, self._ask_node = peers, ask_node
        self._timestamps: dict[Place, int] = {}
        self.transactions: Recent[tuple[list[m.TransactionEntry], bool]] = Recent(self._list_transactions)

    async def add_timestamps_and_transactions(self, offsets: Offsets) -> Offsets:
        """Fill in the timestamps and the transactions, as far as they arrive in time."""
        if len(self._timestamps) > CACHED_MAX:
            self._timestamps = {}
        image, offsets.timestamps = self._peers.image(), self._timestamps
        producers: set[int] = set()
        readers = [*offsets.groups_to_detail(), *offsets.queues]

        def collect_needed_lookups(group: m.GroupPositions) -> None:
            (assess_queue_progress if group.share else assess_group_progress)(image, offsets, group)
            for topic_id, partition, history in group.histories:
                log = offsets.logs.get((topic_id, partition))
                if log and history.at_transaction and history.standstill_ms >= STUCK_MS:
                    producers.add(log.open_producer)

        # A reader that works near a deletion, or hours behind, then needs timestamps that depend on the first.
        for some in (readers, (group for group in readers if any(entry[2].pace for entry in group.histories))):
            await map_in_time_slices(collect_needed_lookups, some)
            await self._date_records(offsets)
        if producers:
            entries, _ = await self.transactions.get_or_refresh()
            blocking = (entry for entry in entries if entry.producer_id in producers)
            offsets.transactions = {entry.producer_id: entry.transactional_id for entry in blocking}
        return offsets

    async def _date_records(self, offsets: Offsets) -> None:
        image, wanted = self._peers.image(), defaultdict[int, list[Place]](list)
        for place in offsets.undated:
            if state := image.partition(*place[:2]):
                wanted[state.leader].append(place)
        offsets.undated = set()
        await asyncio.gather(*(self._date_at_leader(node, some, offsets.timestamps) for node, some in wanted.items()))

    async def _date_at_leader(self, node: int, places: list[Place], timestamps: dict[Place, int]) -> None:
        """A worker answers only what it finds in one time slice, so that its clients do not wait. So ask again."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + DATING_S
        while places and loop.time() < deadline:
            asked, places = places[:ASKED_MAX], places[ASKED_MAX:]
            if (answer := await self._ask_node(node, m.DescribeLogs(topics=[], times_of=asked))) is None:
                return
            timestamps.update(answer.timestamps)
            if answer.timestamps:
                places += [place for place in asked if place not in timestamps]

    async def _list_transactions(self) -> tuple[list[m.TransactionEntry], bool]:
        """The transactional ids with the oldest open transaction first, and whether these are all."""
        # The open ones have a list of their own, so that no number of finished ids hides them.
        (ongoing, _), (entries, whole) = await asyncio.gather(
            self._collect_transactions(ongoing=True), self._collect_transactions(ongoing=False)
        )
        by_id = {entry.transactional_id: entry for entry in (*entries, *ongoing)}
        return sorted(by_id.values(), key=_start_time_key), whole

    async def _collect_transactions(self, *, ongoing: bool) -> tuple[list[m.TransactionEntry], bool]:
        """The ids of all TransactionCoordinators, and whether these are all."""
        topic, entries = self._peers.image().topic(TRANSACTIONS_TOPIC), list[m.TransactionEntry]()

        async def add_pages(state: PartitionChanged) -> bool:
            name, after = transactions_socket_name(state.topic_id, state.partition), ""
            while len(entries) < IDS_MAX:
                question = m.ListTransactions(after=after, ongoing=ongoing)
                page = await self._peers.try_request(state.leader, name, question, m.TransactionsListed, COORDINATOR_S)
                if page is None:
                    return False
                entries.extend(page.entries)
                if not page.more:
                    return True
                after = page.entries[-1].transactional_id
            return False

        return entries, all(await asyncio.gather(*map(add_pages, topic.partitions.values() if topic else ())))


def _start_time_key(entry: m.TransactionEntry) -> tuple[int, str]:
    return entry.started_ms if entry.state.startswith(("Ongoing", "Prepare")) else 2**63, entry.transactional_id
