"""The loop of a process: follow the group, fetch, let the machines work, commit.

Handlers and SQLite run in the calling thread. The client runs on its own, so that heartbeats go on meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from logeion.client import clock, telemetry
from logeion.client.admin.retention import fetch_retention
from logeion.client.blocking.background import get_background_loop
from logeion.client.blocking.batch_sends import with_its_sends
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.errors import TransactionFailedError, said
from logeion.client.net.cluster import Cluster
from logeion.client.net.retries import backoff_s
from logeion.client.positions import Position, TopicPartition
from logeion.client.producer.deliveries import Delivery
from logeion.client.registry.readers import Readers, SchemaNeededError
from logeion.wire import errors

from ..deploys import checks
from ..draft import Output
from ..errors import DamagedError, ProcessingError, StreamsError
from ..machine import Counts, Machine
from ..notices import Notices, warn_of_open_windows, warn_of_overdue_timers
from ..processor import Processor
from ..state.clock_steps import ClockSteps
from ..state.store import Store
from ..state.stored_schemas import LOCAL, Schemas, Unframe
from ..task.changelogs import global_table_rows, latest_rows_by_key
from ..task.inputs import Fetched
from ..task.keys import KeyCheck
from . import layout, own_offsets
from .copies import Copy, log, wall_clock_ms
from .group import Group
from .late_letters import LateLetters
from .metrics import Metrics
from .reader import Reader, Span
from .repartitioning import Repartitioning
from .table_warnings import TableWarnings, table_source_topics
from .tails import Tails
from .tasks import OwnedTask
from .writer import Writer

COMMIT_STEPS = ("send_outputs", "send_changes", "send_offsets", "commit_transaction", "save")
COMMIT_S, COMMIT_BYTES = 0.1, 8 * 1024 * 1024
CACHE_BYTES = 32 * 1024 * 1024
# While the tasks that can work hold this many records, only those that hold some get more.
HELD_RECORDS = 30_000
# How long a turn waits for a record, and how long while it may be the end of a restore that it waits for.
WAIT_S, STARTING_WAIT_S = 0.1, 0.02
ABORTS_MAX = 8
# The refusals of a member whose session has ended. It has fenced itself if it has joined again meanwhile.
EXPELLED = (errors.IllegalGenerationError, errors.UnknownMemberIdError, errors.FencedInstanceIdError)
# A commit that is refused for one of these would be refused again.
FINAL = (
    errors.GroupAuthorizationFailedError,
    errors.InvalidRecordError,
    errors.InvalidTimestampError,
    errors.MessageTooLargeError,
    errors.RecordListTooLargeError,
    errors.TopicAuthorizationFailedError,
)


class Settings(msgspec.Struct, frozen=True):
    """The arguments of ``run``. A process that ``leaves`` hands its tasks on when it ends."""

    folder: Path
    instance_id: str
    leaves: bool
    to_end: bool
    session_timeout_ms: int
    transaction_timeout_ms: int


class Runtime:
    """One process of one processor. ``COMMIT_STEPS`` names the methods of a commit, in order."""

    def __init__(self, processor: Processor, cluster: Cluster, settings: Settings) -> None:
        self.counts: Counts = Counts()
        self._processor = processor
        self._cluster = cluster
        self._settings = settings
        self._background = get_background_loop()
        self._closing = contextlib.AsyncExitStack()
        self._tasks: dict[int, OwnedTask] = {}  # in the order in which they get to work
        self._everywhere: Copy | None = None
        self._ends: dict[TopicPartition, int] = {}  # of a run to the end
        self._busy = False
        self._aborts = 0  # since the last commit
        self._notices = Notices()
        self._late_letters = LateLetters(cluster, processor)
        self._clock_steps = ClockSteps(wall_clock_ms(), clock.now())
        self._metrics = Metrics(processor.name)
        self._keys: KeyCheck | None = None
        self._tails: Tails | None = None
        self._exchange_ends: dict[TopicPartition, int] | None = None
        self._committing: list[tuple[OwnedTask, Machine]] = []
        self._last_changes: dict[TopicPartition, Delivery] = {}

    def run(self, stopped: Callable[[], bool]) -> None:
        """Works until ``stopped`` says so between two commits, or until the end. Raises what ``streams.run`` raises."""
        try:
            self._run_blocking(self._connect())
            while not stopped():
                try:
                    if self._run_commit_cycle():
                        warn_of_overdue_timers(self._processor, self._running_machines(), wall_clock_ms())
                        warn_of_open_windows(self._processor, self._running_machines())
                        break
                    self._late_letters.report_unkept()
                except (DamagedError, errors.OffsetOutOfRangeError) as error:
                    # The start of a task rebuilds its file, or says why it cannot go on.
                    log.warning("%r takes its tasks up again: %s", self._processor, error)
                    self._drop_all_tasks()
            self._purge_repartition_topic(at_once=True)
        finally:
            self._late_letters.report_unkept(at_once=True)
            try:
                self._run_blocking(self._closing.aclose())
            finally:
                self._metrics.clear_gauges()
                for task in self._tasks.values():
                    task.close()
                if self._everywhere is not None:
                    self._everywhere.store.close()

    def _run_blocking[T](self, work: Coroutine[Any, Any, T]) -> T:
        return self._background.run_and_wait(work)

    def _call_soon_on_loop(self, function: Callable[..., object], *arguments: object) -> None:
        """Has the client's loop call ``function``, before anything that is asked of it later."""
        self._background.loop.call_soon_threadsafe(function, *arguments)

    async def _connect(self) -> None:
        cluster, processor, settings, closing = self._cluster, self._processor, self._settings, self._closing
        closing.push_async_callback(cluster.close)
        await cluster.start()
        self._topics = await layout.prepare_topics(cluster, processor)
        self._partitions = len(self._topics[processor.first_input].partitions)
        retentions = {topic: await fetch_retention(cluster, topic) for topic in table_source_topics(processor)}
        self._tables = TableWarnings(processor, retentions)
        self._offsets = GroupOffsets(cluster)
        self._schemas = Readers(cluster)
        closing.callback(self._schemas.close)
        self._unframe: Unframe = lambda codec, record, raw: self._schemas.payload_and_schema(codec, raw)
        topics = [source.topic for source in processor.sources.values()] + [
            source.topic for source in processor.everywhere
        ]
        self._reads = {topic.name: self._schemas.decoder_for_topic(topic) for topic in topics}
        self._reader = Reader(cluster)
        closing.push_async_callback(self._reader.close)
        closing.callback(asyncio.create_task(self._fail_on_topic_change()).cancel)
        self._repartitioning = Repartitioning(cluster, processor, self._partitions)
        closing.push_async_callback(self._repartitioning.close)
        if processor.check_keys and processor.states:
            self._keys = KeyCheck(processor, self._partitions)
            if self._partitions > 1:
                self._tails = Tails(cluster, self._schemas, processor, self._partitions)
                await self._tails.sample_newest_keys()
                closing.callback(asyncio.create_task(self._tails.sample_keys_forever()).cancel)
        self._group = Group(
            cluster, processor, settings.instance_id, settings.session_timeout_ms, self._reader.fail_next_poll
        )
        closing.push_async_callback(self._group.close)
        if settings.leaves:
            self._group.member.leave_at_close()
        letters = {processor.letters_topic, *(source.topic.dead_letters for source in processor.sources.values())}
        writer_id = f"{processor.name}.{settings.instance_id}"
        self._writer = Writer(cluster, writer_id, settings.transaction_timeout_ms, letters)
        closing.push_async_callback(self._writer.close)
        await self._writer.producer.init_transactions()  # ends the transaction of a killed predecessor
        await self._writer.prepare_topics(processor.changelogs)
        if settings.to_end:
            self._reader.limit_transaction_waits()
            inputs = [TopicPartition(name, task) for name in processor.sources for task in range(self._partitions)]
            spans = await self._reader.fetch_offset_ranges(inputs)
            self._ends = {
                tp: span.end for tp, span in spans.items() if span.end > span.start and tp.topic != processor.exchange
            }

    async def _fail_on_topic_change(self) -> None:
        self._reader.fail_next_poll(await layout.wait_for_topic_change(self._cluster, self._processor, self._topics))

    async def _adopt_new_partitions(self) -> None:
        self._topics = await layout.prepare_topics(self._cluster, self._processor)
        self._partitions = len(self._topics[self._processor.first_input].partitions)
        await self._writer.producer.prepare(self._processor.checkpoints)

    def _run_commit_cycle(self) -> bool:
        """All from one commit to the next. Returns whether a run to the end is over."""
        claims, assigned = self._run_blocking(self._group.current_assignment())
        if not self._processor.has_state and layout.have_inputs_grown(self._cluster, self._processor, self._partitions):
            self._drop_all_tasks()
            self._run_blocking(self._adopt_new_partitions())
        # The group may know of new partitions earlier than this process.
        self._apply_assignment({number: claim for number, claim in claims.items() if number < self._partitions})
        starting = not assigned or len(self._running_machines()) < len(self._tasks)
        self._fetch_and_dispatch(0 if self._busy else STARTING_WAIT_S if starting else WAIT_S)
        with with_its_sends():  # of handlers that use a producer of their own
            error = self._process_until_commit()
        if error is not None:
            telemetry.FAILED.add(1, self._processor.name, error.topic, telemetry.error_type_label(error.__cause__))
            self._commit_all_tasks()
            raise error
        if not self._commit_all_tasks():
            return False
        self._trim_caches()
        self._purge_repartition_topic()
        if self._tasks:
            first = next(iter(self._tasks))
            self._tasks[first] = self._tasks.pop(first)
        return self._settings.to_end and assigned and self._is_group_at_end()

    def _process_until_commit(self) -> ProcessingError | None:
        """Returns a handler's error. The work before it is still committed."""
        until = clock.now() + COMMIT_S
        try:
            while not self._process_tasks_until(until) and clock.now() < until and self._fetch_and_dispatch(0):
                pass
        except ProcessingError as error:
            return error
        return None

    def _running_machines(self) -> list[Machine]:
        return [task.machine for task in self._tasks.values() if task.machine is not None]

    # Tasks come and go

    def _apply_assignment(self, claims: dict[int, Position]) -> None:
        processor = self._processor
        for number in [number for number, task in self._tasks.items() if task.claim is not claims.get(number)]:
            self._drop_task(number)
        if self._everywhere is None:
            names = [lookup.topic.name for lookup in processor.everywhere]
            every = [
                TopicPartition(name, partition.index) for name in names for partition in self._topics[name].partitions
            ]
            spans = self._run_blocking(self._reader.fetch_offset_ranges(every))
            self._everywhere = self._open_store_copy("everywhere", names and [*names, LOCAL], spans, follow=True)
            for tp, place in self._everywhere.places.items():  # a file that may lack tombstones was just emptied
                self._tables.watch_partition(
                    tp, spans[tp], place.offset, wall_clock_ms() if tp in self._everywhere.continued else None
                )
            self._everywhere_schemas = Schemas(self._everywhere.store, LOCAL, self._unframe)
            checks.check_state_at_once(processor.everywhere, self._everywhere_schemas)
            self._everywhere_schemas.save_changed_schemas()
        new = [number for number in claims if number not in self._tasks]
        if not new:
            return
        inputs = [TopicPartition(name, number) for name in processor.sources for number in new]
        changelogs = [TopicPartition(name, number) for name in processor.changelogs for number in new]
        # In this order. Once the offsets are stable, no earlier owner can commit anything beyond the ends. If a later
        # owner commits meanwhile, no checkpoint is read that lies beyond the other ends.
        committed = self._run_blocking(self._offsets.fetch_offsets_with_metadata(processor.name, inputs, stable=True))
        spans = self._run_blocking(
            self._reader.fetch_offset_ranges(tp for tp in changelogs if tp.topic == processor.checkpoints)
        )
        spans |= self._run_blocking(
            self._reader.fetch_offset_ranges(tp for tp in inputs + changelogs if tp not in spans)
        )
        source_id = functools.cache(
            lambda topic: self._run_blocking(layout.fetch_mirror_source_id(self._cluster, topic))
        )
        for number in new:
            of_changelogs = {tp: spans[tp] for tp in changelogs if tp.partition == number}
            of_inputs = {tp: spans[tp] for tp in inputs if tp.partition == number}
            copy = self._open_store_copy(f"task-{number}", processor.changelogs, of_changelogs, follow=False)
            self._tasks[number] = OwnedTask(
                processor, claims[number], copy, of_inputs, committed, self._unframe, source_id
            )
        self._start_restored_tasks()
        self._metrics.update_gauges(self._tasks.values(), self._everywhere, {})

    def _open_store_copy(
        self, name: str, topics: list[str], spans: dict[TopicPartition, Span], *, follow: bool
    ) -> Copy:
        store = Store(self._settings.folder / f"{name}.sqlite" if topics else ":memory:", topics)
        try:
            copy = Copy(
                store, spans, lambda topic: self._run_blocking(layout.fetch_delete_retention_ms(self._cluster, topic))
            )
        except BaseException:
            store.close()
            raise
        for tp in spans if follow else copy.lagging_partitions:
            self._read_into_copy(copy, tp)
        return copy

    def _read_into_copy(self, copy: Copy, tp: TopicPartition) -> None:
        """Reads to the end of the span, or without an end once that is reached. An end limits a transaction's wait."""
        offset, span = copy.places[tp].offset, copy.spans[tp]
        stop_at = span.end if offset < span.end else None
        self._call_soon_on_loop(self._reader.assign_at_offset, tp, offset, span, stop_at)

    def _start_restored_tasks(self) -> None:
        if self._everywhere is None or self._everywhere.lagging_partitions:
            return
        waiting, until = [task for task in self._tasks.values() if task.machine is None], clock.now() + COMMIT_S
        checked = [
            task
            for task in waiting
            if not task.copy.lagging_partitions and task.advance_state_validation(lambda: clock.now() >= until)
        ]
        for task in checked:
            self._tables.require_whole_topics(task.inputs_of_new_tables)
        for task in checked:
            # If another task refuses this version, the earlier one must still fit all rows.
            if len(checked) == len(waiting) or not task.has_new_schemas:
                self._call_soon_on_loop(self._reader.unassign, task.copy.spans)
                complete_ms = {tp: task.last_caught_up_ms(tp.topic) for tp in task.inputs}
                for tp, offset in task.start(self._partitions, self._everywhere_schemas, self._reads).items():
                    self._tables.watch_partition(tp, task.inputs[tp], offset, complete_ms[tp])
                    stop_at = (
                        self._ends.get(tp, 0)
                        if self._settings.to_end and tp.topic != self._processor.exchange
                        else None
                    )
                    self._call_soon_on_loop(self._reader.assign_at_offset, tp, offset, task.inputs[tp], stop_at)
                self._configure_task_machine(task)

    def _configure_task_machine(self, task: OwnedTask) -> None:
        assert task.machine is not None
        task.machine.keys = self._keys
        if self._keys is not None and self._tails is not None:
            for tp in task.inputs:
                for offset, seen in self._tails.earlier.pop(tp, {}).items():
                    if offset >= task.sampling_start_offset(tp.topic):
                        self._keys.on_record_key(tp.topic, seen)
        if self._settings.to_end:
            task.machine.set_stop_offsets(self._ends)

    def _drop_task(self, number: int) -> None:
        task = self._tasks.pop(number)
        self._call_soon_on_loop(self._reader.unassign, [*task.inputs, *task.copy.spans])
        task.close()

    def _drop_all_tasks(self) -> None:
        """Drops all that is uncommitted. The next turn takes the tasks up again from their files."""
        for number in list(self._tasks):
            self._drop_task(number)
        if self._everywhere is not None:
            self._call_soon_on_loop(self._reader.unassign, self._everywhere.spans)
            self._everywhere.store.close()
            self._everywhere = None

    # Work

    def _fetch_and_dispatch(self, wait_s: float) -> bool:
        """Passes news of the partitions to the machines and files. Returns whether any record has come."""
        everywhere = self._everywhere
        assert everywhere is not None
        full = (
            sum(
                machine.buffered_record_count
                for machine in self._running_machines()
                if not machine.is_waiting_for_input
            )
            >= HELD_RECORDS
        )
        wanted = [[tp] for tp in everywhere.spans]
        for task in self._tasks.values():
            if task.machine is None:
                wanted += [[tp] for tp in task.copy.lagging_partitions]
            elif task.machine.buffered_record_count or not full:
                wanted.append(task.machine.inputs_needing_records)
        news = self._run_blocking(self._reader.poll(wanted, wait_s))
        self._dispatch_end_offsets(news)
        self._dispatch_sampled_keys()
        for tp, fetched in news.items():
            if tp in self._tables.watches:
                self._tables.warn_of_missed_tombstones(tp, fetched)
            if tp in everywhere.spans:
                self._update_global_table(everywhere, tp, fetched)
            elif (task := self._tasks[tp.partition]).machine is not None:
                task.machine.on_fetched(tp.topic, fetched)
            else:
                task.copy.write_fetched_rows(tp, latest_rows_by_key(fetched.records), fetched)
                self.counts.restored += len(fetched.records)
                telemetry.RESTORED.add(len(fetched.records), self._processor.name)
        self._start_restored_tasks()
        self._metrics.update_gauges(self._tasks.values(), everywhere, news)
        if arrived := any(fetched.records for fetched in news.values()):
            self._schemas.clear_unknown_schemas()
        return arrived

    def _dispatch_end_offsets(self, news: dict[TopicPartition, Fetched]) -> None:
        if self._processor.routes and not self._settings.to_end:
            needed = any(fetched.records for tp, fetched in news.items() if tp.topic in self._processor.sources)
            if ends := self._run_blocking(self._repartitioning.fetch_origin_end_offsets(needed=needed)):
                for machine in self._running_machines():
                    machine.on_end_offsets(ends, wall_clock_ms())

    def _dispatch_sampled_keys(self) -> None:
        while self._keys is not None and self._tails is not None and self._tails.found:
            tp, keys = self._tails.found.popitem()
            for seen in keys:
                self._keys.on_record_key(tp.topic, seen)

    def _purge_repartition_topic(self, *, at_once: bool = False) -> None:
        """Call it only while all is committed."""
        if self._processor.routes:
            offsets = {
                machine.partition: machine.resume_offsets[self._processor.exchange]
                for machine in self._running_machines()
            }
            self._run_blocking(self._repartitioning.delete_records_before(offsets, at_once=at_once))

    def _update_global_table(self, copy: Copy, tp: TopicPartition, fetched: Fetched) -> None:
        table = next(lookup for lookup in self._processor.everywhere if lookup.topic.name == tp.topic)
        schemas, read = self._everywhere_schemas, self._reads[tp.topic]
        rows = self._call_fetching_schemas(partial(global_table_rows, table, schemas, read, tp, fetched.records))
        before = copy.places[tp].offset
        copy.write_fetched_rows(tp, rows, fetched)
        if before < copy.spans[tp].end <= fetched.offset:
            self._read_into_copy(copy, tp)
        self._tables.watches[tp].on_processed_up_to(fetched.offset)

    def _call_fetching_schemas[T](self, work: Callable[[], T]) -> T:
        while True:
            try:
                return work()
            except SchemaNeededError as needed:
                self._run_blocking(self._schemas.fetch_schema(needed))

    def _process_tasks_until(self, until: float) -> bool:
        """Lets the machines work. Returns whether it is time to commit, though they have more to do."""
        machines, now = self._running_machines(), clock.now

        def process_task(machine: Machine) -> bool:
            at_ms = wall_clock_ms()
            machine.doubts_clock = self._clock_steps.check_for_clock_jump(at_ms, now())
            return machine.process_records_and_timers(
                at_ms, COMMIT_BYTES - sum(task.uncommitted_bytes for task in machines), lambda: now() >= until
            )

        began = now()
        self._busy = any(self._call_fetching_schemas(partial(process_task, machine)) for machine in machines)
        telemetry.HANDLER_TIME.add(now() - began, self._processor.name)
        self._notices.log_waits(self._processor, machines, now())
        return self._busy

    def _trim_caches(self) -> None:
        caches = [rows for machine in self._running_machines() for rows in machine.row_caches]
        if sum(rows.cached_bytes for rows in caches) > CACHE_BYTES:
            for rows in caches:
                rows.drop_cache()

    def _is_group_at_end(self) -> bool:
        """Whether the whole group has reached the ends. Till then this process may still have to take over a task."""
        if not all(task.machine is not None and task.machine.at_end for task in self._tasks.values()):
            return False
        if not self._has_committed_up_to(
            {tp: end for tp, end in self._ends.items() if tp.partition not in self._tasks}
        ):
            return False
        if not self._processor.routes:
            return True
        if self._exchange_ends is None:  # only now does that topic have all records
            self._exchange_ends = self._run_blocking(self._repartitioning.fetch_end_offsets(self._processor.exchange))
        return self._has_committed_up_to(self._exchange_ends)

    def _has_committed_up_to(self, ends: dict[TopicPartition, int]) -> bool:
        committed = (
            self._run_blocking(self._offsets.fetch_offsets_with_metadata(self._processor.name, list(ends)))
            if ends
            else {}
        )
        return all(tp in committed and committed[tp].offset >= end for tp, end in ends.items())

    # A commit

    def _commit_all_tasks(self) -> bool:
        """Commits all tasks in one transaction. Returns False if it was aborted."""
        for task in self._tasks.values():
            task.update_caught_up_times(self._tables.watches)
        self._committing = [
            (task, task.machine) for task in self._tasks.values() if task.machine and task.machine.has_uncommitted_work
        ]
        if not self._committing:
            return True
        try:
            self.send_outputs()
            self.send_changes()
            self.send_offsets()
            self.commit_transaction()
        except (TransactionFailedError, errors.IllegalGenerationError) as error:
            self._run_blocking(self._writer.producer.abort_transaction())
            cause = error.__cause__ or error
            telemetry.COMMITS.add(1, self._processor.name, telemetry.error_type_label(cause))
            if isinstance(cause, FINAL) and self._late_letters.refusal is None and self._has_late_letters():
                self._late_letters.on_refused(cause)  # if another output was the cause, the next commit fails again
            elif isinstance(cause, FINAL):
                hint = getattr(cause, "hint", "") or "fix the handler, or the topic's settings"
                raise StreamsError(f"{self._processor!r} cannot commit: {said(cause)}", hint) from error
            self._aborts += 1
            if self._aborts == ABORTS_MAX:
                if isinstance(cause, EXPELLED):
                    what = f"{self._processor!r} has lost its tasks before a commit, again and again"
                    raise TransactionFailedError(f"{what}; {self._group.member.session_timeout_hint}") from cause
                raise
            log.warning("%r repeats its work since the last commit: %s", self._processor, said(cause))
            self._drop_all_tasks()
            self._run_blocking(clock.sleep(backoff_s(self._aborts)))
            return False
        self._aborts = 0
        self.save()
        return True

    def _has_late_letters(self) -> bool:
        return any(machine.late_letters for _, machine in self._committing)

    def send_outputs(self) -> None:
        """Begins the transaction, and adds the outputs. Handlers have run before, so they cannot make it time out."""
        if self._has_late_letters():
            self._run_blocking(self._late_letters.prepare_topic())
        outputs: list[Output] = []
        for _, machine in self._committing:
            is_refused = machine.late_letters and self._late_letters.refusal is not None
            outputs += machine.outputs_without_late_letters if is_refused else machine.uncommitted_outputs

        async def begin_and_send_outputs() -> None:
            await self._writer.prepare_topics({output.topic for output in outputs})
            await self._writer.warn_if_past_retention(outputs, wall_clock_ms())
            await self._writer.producer.begin_transaction()
            await self._writer.send(outputs)

        self._run_blocking(begin_and_send_outputs())

    def send_changes(self) -> None:
        """Adds each changed key, and a checkpoint of each task."""
        changes = [change for _, machine in self._committing for change in machine.build_changelog_records()]
        self._last_changes = self._run_blocking(self._writer.send(changes))

    def send_offsets(self) -> None:
        """Adds the group's offsets, and waits until the brokers have all records.

        Unchanged offsets count too. By them the coordinator refuses an expelled member, and makes the next owner wait.
        """
        offsets = {
            TopicPartition(topic, machine.partition): own_offsets.tag_as_own_commit(offset)
            for machine in self._running_machines()
            for topic, offset in machine.resume_offsets.items()
        }
        claims = [task.claim for task in self._tasks.values()]

        async def send_offsets_and_flush() -> None:
            identity = self._group.identity_for_commit(claims)
            try:
                await self._writer.producer.send_offsets_to_transaction(offsets, identity)
            except TransactionFailedError as error:
                if isinstance(error.__cause__, errors.IllegalGenerationError | errors.UnknownMemberIdError):
                    self._group.mark_identity_stale(identity)
                raise
            await self._writer.producer.flush()

        self._run_blocking(send_offsets_and_flush())

    def commit_transaction(self) -> None:
        """Commits. An unknown result raises an error that ends the run: the next start finds the result in the log."""
        self._run_blocking(self._writer.producer.commit_transaction())

    def save(self) -> None:
        """Writes the committed rows to the files, which are therefore never ahead of the changelogs."""
        ends = {tp: last.result().offset + 1 for tp, last in self._last_changes.items()}
        self.counts.commits += 1
        telemetry.COMMITS.add(1, self._processor.name, "")
        for task, machine in self._committing:
            self._notices.log_commit_warnings(
                self._processor, machine, self.counts, clock.now(), has_letters=self._late_letters.refusal is None
            )
            self._late_letters.on_commit(machine)
            self._metrics.on_commit(machine)
            task.copy.write_committed_rows(machine.changed_rows, ends)
            machine.on_committed(self.counts)
