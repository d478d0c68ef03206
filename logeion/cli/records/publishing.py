"""Publishes records while their input is being read, and counts the results."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import IO

from logeion.cli.kit.common import CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import flush_stdout, print_err, print_out
from logeion.cli.records.feed import Feed, total_bytes
from logeion.cli.records.items import BadLineError, Items, ItemSource
from logeion.cli.records.named_partitions import count_needed_partitions, may_need_more_partitions, peek_chunks
from logeion.cli.records.outcome import Outcome
from logeion.cli.records.record_json import Item
from logeion.client.admin.admin import Admin
from logeion.client.admin.retention import DueRecords
from logeion.client.errors import BufferFullError, said
from logeion.client.net.cluster import Cluster
from logeion.client.producer.batches import OutgoingBatch
from logeion.client.producer.producer import Delivery, Producer
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.errors import KafkaError, UnknownTopicOrPartitionError
from logeion.wording import format_count

# The time after Ctrl-C, in seconds, for outstanding answers and for counting the rest of a file.
LAST_ANSWERS_S = 0.5
COUNTING_S = 0.3
# The producer needs several turns of the loop to deliver a batch. So reading yields after this time.
TURN_S = 0.01
# A note tells of lines that have waited this long for their encoding, as they may in a slow pipe.
HELD_S = 2.0
# The most partitions that the input may give a new topic. A higher number is more likely a mistake.
GROWN_MAX = 1000


class Publishing:
    """Publishes the records of some files. ``outcome`` has the counts, even if ``run`` was interrupted.

    ``items`` makes a reader for the files at some positions. ``each`` prints the place of each record.
    """

    _cluster: Cluster  # from ``run`` on

    def __init__(
        self,
        topic: str,
        sources: Sequence[IO[bytes]],
        names: Sequence[str],
        items: Callable[[Sequence[int]], ItemSource],
        each: bool,
    ) -> None:
        self.outcome: Outcome = Outcome()
        self.names: Sequence[str] = names
        self._positions: Sequence[int] = range(len(sources))
        self.items: ItemSource = items(self._positions)
        self._items_of = items
        self.on_read: Callable[[bytes], object] | None = None  # gets each piece of the input
        self.due_records: DueRecords | None = None
        self.names_partitions: bool = False  # whether a record may have a partition of its own
        self.is_topic_new: bool = False  # the command has created the topic, and so may grow it
        self.grown_to: int = 0
        self.has_tombstone_by_key: bool = False
        self._topic = topic
        self._sources = sources
        self._each = each
        self._total = total_bytes(sources)
        self._said: list[Delivery] = []
        self._held_timer: asyncio.TimerHandle | None = None
        self._warned = each  # with ``each`` every refused record is reported anyway

    def keep_only_files(self, positions: Sequence[int]) -> None:
        """Leaves out all other files. Call it before ``run``."""
        self._sources, self.names = [self._sources[at] for at in positions], [self.names[at] for at in positions]
        self._positions, self.items, self._total = positions, self._items_of(positions), total_bytes(self._sources)

    async def run(self, cluster: Cluster, producer: Producer) -> None:
        """Publishes until all input is read and answered.

        Raises BadLineError after the records before the bad line are answered. SIGTERM cancels ``run`` as Ctrl-C does,
        so that a service that is stopped does not lose the lines that it has read.
        """
        self._cluster = cluster
        producer.failures.muted = True  # ``outcome`` has them
        task = asyncio.current_task()
        assert task is not None
        with suppress(NotImplementedError, RuntimeError):  # signal handlers need Unix and the main thread
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        if self.names_partitions and self._total is not None:
            await self._look_ahead(producer, lambda: peek_chunks(self._sources))
        feed = Feed(self._sources)
        try:
            with ProgressBar(self._total) as progress:
                await self._publish_input_records(producer, feed, progress)
            await producer.flush()
        except BadLineError:
            await producer.flush()
            await self._count_unsent_records(feed)
            raise
        except asyncio.CancelledError:
            # A second Ctrl-C ends the wait too.
            with suppress(TimeoutError, asyncio.CancelledError):
                async with asyncio.timeout(LAST_ANSWERS_S):
                    await producer.flush()
            self.outcome.count_rest_as_unanswered()
            await self._count_unsent_records(feed)
            await producer.close(flush=False, told=True)
            raise
        finally:
            if self._held_timer is not None:
                self._held_timer.cancel()
            self.outcome.count_rest_as_unanswered()

    async def _publish_input_records(self, producer: Producer, feed: Feed, progress: ProgressBar) -> None:
        outcome, topic, place = self.outcome, self._topic, producer.place
        done, clock = 0, time.monotonic
        while (piece := await self._read_next_chunk(feed)) is not None:
            oldest = now = time.time_ns() // 1_000_000
            if self.on_read is not None:
                self.on_read(piece)
            if self.names_partitions and self._total is None and not done:
                await self._look_ahead(producer, [piece].copy)  # a pipe shows only its start
            outcome.unsent = 1  # the current record
            turn_at = clock() + TURN_S
            for item in self.items.parse_chunk(piece):
                if clock() > turn_at:
                    await asyncio.sleep(0)
                    turn_at = clock() + TURN_S
                value, key, headers, partition, stamp = item
                if value is None and partition is None and key is not None:
                    self.has_tombstone_by_key = True
                if stamp is None:
                    stamp = now
                elif 0 <= stamp < oldest:
                    oldest = stamp
                try:
                    batch, index = place(topic, value, key, headers, partition, stamp)
                except BufferFullError, UnknownTopicOrPartitionError:
                    batch, index = await self._wait_and_append_record(producer, item, stamp)
                outcome.track_record(batch, index)
                if self._each:
                    self._said.append(Delivery(batch, index, stamp))
            outcome.unsent = 0
            done += len(piece)
            if self._total is None and self._held_timer is None and self._holds_lines():
                self._held_timer = asyncio.get_running_loop().call_later(HELD_S, self._on_lines_held_long)
            if self.due_records is not None and (
                warning := await self.due_records.warning_if_past_retention(topic, now - oldest)
            ):
                print_err(f"warning: {warning}")
            if self._each:
                await producer.flush()
                self._print_delivery_reports()
            else:
                await asyncio.sleep(0)
            outcome.count_finished_batches()
            if producer.transaction_state is not None:
                producer.transaction_state.raise_if_failed()
            if outcome.first_error is not None and not self._warned:
                self._warned = True
                print_err(f"not published: {said(outcome.first_error)}; other records are still being published")
            progress.update(
                done, f"{outcome.published:,} records {'sent' if producer.transaction_state else 'published'}"
            )

    def _holds_lines(self) -> bool:
        return isinstance(self.items, Items) and self.items.count_held_lines() > 0

    def _on_lines_held_long(self) -> None:
        if self._holds_lines():
            print_err("note: the input is not plain UTF-8, so lines wait for more of it; with --encoding they do not")
        else:
            self._held_timer = None

    async def _read_next_chunk(self, feed: Feed) -> bytes | None:
        try:
            return await feed.next_chunk()
        except OSError as cause:
            raise BadLineError(
                f"after {self.items.input_location}: cannot read on: {cause.strerror}", "check the input"
            ) from cause

    async def _wait_and_append_record(self, producer: Producer, item: Item, stamp: int) -> tuple[OutgoingBatch, int]:
        """Places a record after waiting for room in the buffer or for metadata of its partition."""
        value, key, headers, partition, _ = item
        if producer.lacks(self._topic, partition):
            await producer.look_up(self._topic, partition)
        while True:
            try:
                return producer.place(self._topic, value, key, headers, partition, stamp)
            except BufferFullError:
                await producer.room(record_size_upper_bound(key, value, headers))
            except UnknownTopicOrPartitionError as cause:
                needed = (partition or 0) + 1
                if await self._grow_new_topic(producer, needed):
                    continue
                hint = self._format_grow_hint(needed)
                await producer.flush()
                self.outcome.count_finished_batches()
                if producer.transaction_state is None and self.outcome.published:
                    hint += (
                        ". A second run publishes the earlier records again, so leave them out; "
                        "--transaction publishes all or nothing"
                    )
                raise BadLineError(f"{self.items.input_location}: {cause}", hint) from cause

    async def _look_ahead(self, producer: Producer, chunks: Callable[[], Iterable[bytes]]) -> None:
        """Raises CliError if the topic lacks a partition that these chunks name. Nothing is sent yet."""
        partitions = len((await self._cluster.topic(self._topic)).partitions)
        if not await may_need_more_partitions(chunks(), partitions):
            return
        needed = await count_needed_partitions(chunks(), self._items_of(self._positions))
        if needed > partitions and not await self._grow_new_topic(producer, needed):
            raise CliError(
                f"the input names partition {needed - 1}, but topic {self._topic!r} has "
                f"{format_count(partitions, 'partition')}; nothing is published",
                self._format_grow_hint(needed),
            )

    async def _grow_new_topic(self, producer: Producer, partitions: int) -> bool:
        """Whether the topic has grown. Growing moves keys, so a topic that others may use stays as it is."""
        if not self.is_topic_new or not self.grown_to < partitions <= GROWN_MAX:
            return False
        try:
            await Admin(self._cluster).grow_topic(self._topic, partitions)
        except KafkaError:
            return False  # the user may lack the permission; the caller's error names the command
        self.grown_to = partitions

        async def require_partitions() -> None:
            if len((await self._cluster.topic(self._topic, fresh=True)).partitions) < partitions:
                raise UnknownTopicOrPartitionError("the broker does not know the new partitions yet")

        await self._cluster.retrying(require_partitions, what=f"the new partitions of {self._topic!r}")
        await producer.look_up(self._topic, partitions - 1)
        return True

    def _format_grow_hint(self, partitions: int) -> str:
        grow = format_cli_command(f"topic grow {self._topic} {partitions}")
        return f"`{grow}` adds the partition; or leave the partition out"

    def _print_delivery_reports(self) -> None:
        for delivery in self._said:
            if (error := delivery.exception()) is not None:
                print_err(f"not published: {said(error)}")
            else:
                where = delivery.result()
                print_out(f"-> {where.topic}[{where.partition}] @ {where.offset if where.offset >= 0 else '?'}")
        self._said.clear()
        flush_stdout()

    async def _count_unsent_records(self, feed: Feed) -> None:
        """Counts the records that were not sent.

        For a file these are all remaining lines, as far as COUNTING_S allows. For a pipe they are only the lines that
        were already read from it.
        """
        if not isinstance(self.items, Items):
            self.outcome.more = True  # rows of CSV cannot be counted without reading them
            return
        rest = self.items.discard_remaining_records()
        until = time.monotonic() + COUNTING_S
        while feed.has_chunk_ready or self._total is not None:
            try:
                data = await feed.next_chunk()
            except OSError:
                break  # only the first error is reported
            if data is None:
                break
            rest += self.items.discard_remaining_records(data)
            if time.monotonic() > until:
                self.outcome.more = True
                break
        self.outcome.unsent += rest + self.items.count_held_lines() + self.items.has_partial_record
