"""Runs a processor without a broker, for tests. Lists stand for the topics, and the test moves the clock. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from logeion.client.codecs import SchemaCodec, SchemaDefinition
from logeion.client.partitioner import by_murmur2
from logeion.client.positions import TopicPartition
from logeion.client.producer.record_bytes import GivenHeaders, validate_headers, validate_timestamp
from logeion.client.topics import ReadPart, Record, Topic
from logeion.wire.errors import ConfigError
from logeion.wire.records import Record as RawRecord

from .deploys.checks import check_state_at_once
from .draft import EVERY_PARTITION, Output
from .errors import ProcessingError
from .machine import Counts, Machine
from .notices import Notices
from .processor import Processor
from .state.rows import NEVER
from .state.store import Store
from .state.stored_schemas import LOCAL, Schemas
from .tables import Lookup, merge_task_items
from .task.changelogs import global_table_rows, latest_rows_by_key, load_checkpoint
from .task.inputs import Fetched
from .task.keys import KeyCheck

# The first of January 2100: no real event time is ahead of this clock.
START_MS = 4_102_444_800_000


class Driver:
    """The tasks of a processor, on topics of ``partitions`` partitions. ``now_ms`` is their wall clock.

    Each call processes and commits all that it makes possible, and raises what ``run`` would raise.
    """

    def __init__(self, processor: Processor, partitions: int = 1, *, now_ms: int = START_MS) -> None:
        if partitions < 1:
            raise ConfigError(f"partitions={partitions}: must be 1 or more")
        self.processor: Processor = processor
        """The processor under test."""
        self.now_ms: int = now_ms
        """The wall clock, in milliseconds since 1970."""
        self.counts: Counts = Counts()
        """What was committed so far."""
        self._partitions = partitions
        self._notices = Notices()
        self._logs: defaultdict[TopicPartition, list[RawRecord]] = defaultdict(list)
        self._outputs: defaultdict[str, list[tuple[TopicPartition, RawRecord]]] = defaultdict(list)
        self._stores: list[Store] = []  # by task, and then that of the ``everywhere`` tables
        self._schemas: list[Schemas] = []  # of each store
        # In place of a registry: by topic, partition and offset, the codecs that have written an Avro record.
        self._writers: dict[tuple[str, int, int], dict[str, SchemaCodec]] = {}
        self._decoders: dict[tuple[SchemaCodec, SchemaDefinition], Callable[[bytes], Any]] = {}
        self._machines: list[Machine] = []
        self._read: dict[TopicPartition, int] = {}
        self.crash()

    def __enter__(self) -> Driver:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self._close_stores()

    def __del__(self) -> None:
        self._close_stores()

    def send[K, V](
        self,
        topic: Topic[K, V],
        value: V | None = None,
        key: K | None = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> None:
        """Adds a record to an input. Its timestamp is ``now_ms`` by default."""
        if topic.name not in (
            *self.processor.sources,
            *self.processor.routes,
            *(lookup.topic.name for lookup in self.processor.everywhere),
        ):
            raise ConfigError(f"{self.processor!r} does not read {topic!r}")
        stamp = self.now_ms if timestamp_ms is None else validate_timestamp(timestamp_ms)
        self._append_output(Output(topic, *topic.encode(value, key), validate_headers(headers), partition, stamp))
        self._process_until_idle()

    def advance(self, milliseconds: int) -> None:
        """Moves the wall clock, while no record arrives."""
        self.now_ms += milliseconds
        self._process_until_idle()

    def output[K, V](self, topic: Topic[K, V]) -> list[Record[K, V]]:
        """All records of this topic so far, in the order of their commits."""
        return [self._decode_record(topic, where, raw) for where, raw in self._outputs[topic.name]]

    def table[K, V](self, table: Lookup[K, V]) -> dict[K, V]:
        """The keys and values of all tasks. Raises StreamsError for a key that two tasks have."""
        topic = table.topic
        tasks = self._schemas[-1:] if table in self.processor.everywhere else self._schemas[:-1]
        items = [[(key, table.value_in(task, value)) for key, value in task.store.items(topic.name)] for task in tasks]
        return {topic.decode_key(key): value for key, value in merge_task_items(table, items)}

    def crash(self) -> None:
        """Loses all but the topics, and starts again. Set ``processor`` before, to try a new version on old state."""
        self._close_stores()
        processor, tasks = self.processor, range(self._partitions)
        self._stores = [Store(":memory:", processor.changelogs) for _ in tasks]
        self._stores.append(Store(":memory:", [LOCAL, *(lookup.topic.name for lookup in processor.everywhere)]))
        self._schemas = [
            Schemas(store, processor.checkpoints, self._payload_and_writer_schema) for store in self._stores[:-1]
        ]
        self._schemas.append(Schemas(self._stores[-1], LOCAL, self._payload_and_writer_schema))
        self._machines, self._read = [], {}
        keys = KeyCheck(processor, self._partitions) if processor.check_keys and processor.states else None
        for task in tasks:
            store = self._stores[task]
            logs = {topic: self._logs[TopicPartition(topic, task)] for topic in processor.changelogs}
            store.write_rows_and_offsets({topic: latest_rows_by_key(log) for topic, log in logs.items()}, {})
            self.counts.restored += sum(map(len, logs.values()))
            checkpoint = load_checkpoint(processor, store)
            check_state_at_once(processor.states, self._schemas[task])
            starts = {
                name: (checkpoint.offsets.get(name, 0), partial(self._decode_record, source.topic))
                for name, source in processor.sources.items()
            }
            self._read |= {TopicPartition(name, task): offset for name, (offset, _) in starts.items()}
            schemas = self._schemas[task], self._schemas[-1]
            self._machines.append(Machine(processor, task, self._partitions, schemas, checkpoint, starts))
            self._machines[-1].keys = keys
        self._process_until_idle()

    def _process_until_idle(self) -> None:
        commits = -1
        while commits != self.counts.commits:  # an output may be an input
            commits = self.counts.commits
            for lookup in self.processor.everywhere:
                for task in range(self._partitions):
                    where = TopicPartition(lookup.topic.name, task)
                    read = partial(self._decode_record, lookup.topic)
                    rows = global_table_rows(
                        lookup, self._schemas[-1], read, where, self._fetch_unread_records(where).records
                    )
                    self._stores[-1].write_rows_and_offsets({where.topic: rows}, {})
            for machine in self._machines:
                if self.processor.routes:
                    machine.on_end_offsets({where: len(log) for where, log in self._logs.items()}, self.now_ms)
                for topic in self.processor.sources:
                    machine.on_fetched(topic, self._fetch_unread_records(TopicPartition(topic, machine.partition)))
                try:
                    machine.process_records_and_timers(self.now_ms, NEVER, lambda: False)
                except ProcessingError:
                    self._commit_task(machine)
                    raise
                self._commit_task(machine)
        self._notices.log_waits(self.processor, self._machines, self.now_ms / 1000)

    def _decode_record[K, V](self, topic: Topic[K, V], where: TopicPartition, raw: RawRecord) -> Record[K, V]:
        if topic.types[2] != "avro":
            return topic.read(where, raw)
        writers = self._writers.get((*where, raw.offset), {})

        def make_part_decoder(part: str) -> ReadPart | None:
            if part not in topic.schemas or part not in writers:
                return None
            codec, writer = topic.schemas[part], writers[part].source
            if (codec, writer) not in self._decoders:
                self._decoders[codec, writer] = codec.build_decoder(writer)
            return lambda data, headers: self._decoders[codec, writer](data)

        return topic.read_by(make_part_decoder("key"), make_part_decoder("value"), where, raw)

    def _payload_and_writer_schema(
        self, codec: SchemaCodec, record: Record[Any, Any], raw: RawRecord
    ) -> tuple[bytes, SchemaDefinition]:
        writers = self._writers.get((record.topic, record.partition, record.offset), {})
        return raw.value or b"", writers.get("value", codec).source

    def _fetch_unread_records(self, where: TopicPartition) -> Fetched:
        log, offset = self._logs[where], self._read.get(where, 0)
        self._read[where] = len(log)
        return Fetched(log[offset:], len(log), 0, True)

    def _commit_task(self, machine: Machine) -> None:
        if machine.has_uncommitted_work:
            for output in (*machine.uncommitted_outputs, *machine.build_changelog_records()):
                if output.partition != EVERY_PARTITION:  # marks are for another processor
                    self._append_output(output)
            self._stores[machine.partition].write_rows_and_offsets(machine.changed_rows, {})
            self._notices.log_commit_warnings(self.processor, machine, self.counts, self.now_ms / 1000)
            machine.on_committed(self.counts)
            self.counts.commits += 1

    def _append_output(self, output: Output) -> None:
        topic: Any = output.topic
        partition = output.partition
        if partition is None:
            partition = 0 if output.key is None else by_murmur2(output.key, self._partitions)
        elif not 0 <= partition < self._partitions:
            raise ConfigError(f"partition={partition}: the Driver's topics have {self._partitions} partitions")
        where = TopicPartition(topic if isinstance(topic, str) else topic.name, partition)
        raw = RawRecord(len(self._logs[where]), output.timestamp_ms, output.key, output.value, list(output.headers))
        self._logs[where].append(raw)
        if isinstance(topic, Topic) and topic.types[2] == "avro":
            self._writers[*where, raw.offset] = topic.schemas
        self._outputs[where.topic].append((where, raw))

    def _close_stores(self) -> None:
        for store in getattr(self, "_stores", ()):
            store.close()
