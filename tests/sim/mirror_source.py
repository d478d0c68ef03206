"""The source of a simulated mirror: a model of two Kafka brokers with one topic and one group.

It shares only the wire codec with Logeion, and can do what a healthy Logeion never does, such as losing records.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple

from logeion.wire import apis, errors
from logeion.wire.codec import decode_request, encode_response, parse_header
from logeion.wire.fields import ZERO_UUID
from logeion.wire.records import Record, build_batch
from tests.sim.world.engine import Violated
from tests.sim.world.lanes import BYTES
from tests.sim.world.virtual_loop import AsyncProcess
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.mirror_world import MirrorWorld
    from tests.sim.world.network import Port

# The brokers' ids are also the numbers of their hosts.
BROKERS = (51, 52)
GROUP = "readers"
# No leader of the simulated cluster reaches this epoch.
FIRST_EPOCH = 1000
# The producer ids are those that a new cluster gives out first.
IDEMPOTENT, TRANSACTIONAL = 0, (1, 2)
ABORT, COMMIT = b"\0\0\0\0", b"\0\0\0\1"


class Entry(NamedTuple):
    """One batch. After ``horizon_ms`` compaction may remove its tombstones, or its marker."""

    base: int
    next: int
    records: list[Record]
    producer: int = -1
    transactional: bool = False
    control: bool = False
    sequence: int = -1
    epoch: int = -1
    horizon_ms: int | None = None

    def encode(self) -> bytes:
        return build_batch(
            self.records,
            base_offset=self.base,
            last_offset=self.next - 1,
            leader_epoch=self.epoch,
            producer_id=self.producer,
            producer_epoch=min(self.producer, 0),
            base_sequence=self.sequence,
            transactional=self.transactional,
            control=self.control,
            delete_horizon_ms=self.horizon_ms,
        )


def outcomes(entries: Iterable[Entry]) -> tuple[list[Record], dict[int, list[Record]]]:
    """The records that are committed or need no commit, and by producer those of open transactions."""
    committed: list[Record] = []
    pending: dict[int, list[Record]] = {}
    for entry in entries:
        if entry.control and entry.records:
            ended = pending.pop(entry.producer, [])
            committed += ended if entry.records[0].key == COMMIT else []
        elif entry.records:
            (pending.setdefault(entry.producer, []) if entry.transactional else committed).extend(entry.records)
    return sorted(committed, key=lambda record: record.offset), pending


class History:
    """All that a log has ever held. A truncation or a recreation begins another history."""

    def __init__(self, start: int, entries: Sequence[Entry] = ()) -> None:
        self.start = start
        self.entries = list(entries)
        # The offsets that compaction has removed, and the tombstones and markers among them whose time was over.
        self.compacted: set[int] = set()
        self.expired: set[int] = set()

    @property
    def end(self) -> int:
        return self.entries[-1].next if self.entries else self.start


class SourceLog:
    """One partition. ``entries`` are the batches that it still has."""

    def __init__(self, source: SourceCluster, start: int) -> None:
        self.source, self.engine = source, source.engine
        self.name = f"the source's {TOPIC}-{len(source.logs)}"
        self.first_start = start
        self.histories = [History(start)]
        self.entries: list[Entry] = []
        self.leader, self.epoch = self.engine.random.choice(BROKERS), FIRST_EPOCH
        # Until this time a new leader knows only this older high watermark.
        self._lags_until, self._known = 0.0, 0
        # The group's offset, and all that it has had.
        self.position = -1
        self.positions: set[int] = set()
        # The lowest high watermark that an answer has reached. A copy below it has never caught up.
        self.level: float = math.inf

    @property
    def history(self) -> History:
        return self.histories[-1]

    @property
    def lags(self) -> bool:
        return self.engine.time < self._lags_until

    @property
    def high_watermark(self) -> int:
        return max(self._known, self.history.start) if self.lags else self.history.end

    @property
    def open(self) -> dict[int, list[Record]]:
        return outcomes(self.history.entries)[1]

    @property
    def stable(self) -> int:
        firsts = [max(records[0].offset, self.history.start) for records in self.open.values()]
        return min([self.high_watermark, *firsts])

    def write(self, keys: bytes = b"a", producer: int = -1, *, tombstones: bool = False) -> None:
        """One batch with a record for each letter. No other record has its header."""
        base, records = self.history.end, []
        for offset, key in enumerate(keys, base):
            own = b"%d " % next(self.source.numbers)
            value = None if tombstones else own * self.engine.random.choice((1, 60))
            records.append(Record(offset, self.source.now_ms, bytes([key]), value, [("own", own)]))
        sent = (entry for entry in self.history.entries if entry.producer == producer and not entry.control)
        sequence = sum(len(entry.records) for entry in sent) if producer >= 0 else -1
        self._append(Entry(base, base + len(keys), records, producer, producer in TRANSACTIONAL, sequence=sequence))

    def end_transaction(self, producer: int, outcome: bytes) -> None:
        marker = Record(self.history.end, self.source.now_ms, outcome, b"\0\0\0\0\0\7")
        self._append(Entry(marker.offset, marker.offset + 1, [marker], producer, transactional=True, control=True))

    def _append(self, entry: Entry) -> None:
        self.history.entries.append(entry)
        self.entries.append(entry._replace(epoch=self.epoch))
        self.source.written_at.append(self.engine.time)
        what = "a marker" if entry.control else "records"
        self.source.changed(f"{self.name} gets {what} of {entry.producer} from {entry.base} to {entry.next}")

    def commit(self, offset: int) -> None:
        self.position = offset
        self.positions.add(offset)
        self.source.changed(f"the group commits {offset} in {self.name}")

    def elect(self, lag_s: float = 0.0) -> None:
        chance = self.engine.random
        self.leader, self.epoch = chance.choice(BROKERS), self.epoch + 1
        self._known = chance.choice([self.history.start, *(entry.base for entry in self.entries[-3:])])
        self._lags_until = self.engine.time + lag_s
        self.source.wake(f"{self.name} is led by {self.leader} in epoch {self.epoch}, and lags for {lag_s} s")

    def trim(self, offset: int) -> None:
        self.history.start = max(self.history.start, offset)
        self.entries = [entry for entry in self.entries if entry.next > offset]
        self.source.wake(f"{self.name} is trimmed to {offset}")

    def truncate(self, batches: int) -> None:
        """An unclean election loses the last batches."""
        start = self.history.start
        end = min((entry.base for entry in self.entries[-batches:] if entry.base >= start), default=self.history.end)
        self.histories.append(History(start, [entry for entry in self.history.entries if entry.base < end]))
        self.entries = [entry for entry in self.entries if entry.base < end]
        self.elect()
        self.source.changed(f"{self.name} is truncated to {end}")

    def begin_anew(self) -> None:
        self.histories.append(History(0))
        self.entries, self.epoch, self.position, self._lags_until = [], FIRST_EPOCH, -1, 0.0

    def compact(self) -> None:
        """One pass over the stable batches, except the last one of the log."""
        now_ms, history, stable = self.source.now_ms, self.history, self.stable
        old = [entry for entry in self.entries[:-1] if entry.next <= stable]
        below = old[-1].next if old else 0
        newest = {record.key: record.offset for record in outcomes(self.entries)[0] if record.offset < below}
        cleaned, with_records = [], set()
        for entry in old:
            if entry.control:
                kept, deletions = entry.records, [] if entry.producer in with_records else entry.records
                with_records.discard(entry.producer)
            else:
                kept = [record for record in entry.records if newest.get(record.key) == record.offset]
                deletions = [record for record in kept if record.value is None]
                with_records |= {entry.producer} if kept else set()
            horizon_ms = entry.horizon_ms or (now_ms + self.source.retention_ms if deletions else None)
            if horizon_ms is not None and horizon_ms < now_ms:
                history.expired |= {record.offset for record in deletions}
                kept = [record for record in kept if record not in deletions]
            history.compacted |= {record.offset for record in entry.records if record not in kept}
            # Kafka keeps some emptied batches, for their producers' sequences.
            if kept or self.engine.random.random() < 0.2:
                cleaned.append(entry._replace(records=kept, horizon_ms=horizon_ms))
        self.entries[: len(old)] = cleaned
        self.source.wake(f"{self.name} is compacted: it lacks {sorted(history.compacted)}")


class SourceCluster:
    """What the brokers share. ``changes`` counts all that a promotion must not miss."""

    def __init__(self, world: MirrorWorld) -> None:
        self.world, self.engine = world, world.engine
        self.numbers = count(1)
        self.topic_id = f"{next(self.numbers):032x}"
        self.retention_ms = world.plan.delete_retention_ms
        self.changes = 0
        self.written_at: list[float] = []
        self.logs: list[SourceLog] = []
        self.brokers = {number: Broker(self, number) for number in BROKERS}

    @property
    def now_ms(self) -> int:
        return 1_700_000_000_000 + int(self.engine.time * 1000)

    def grow(self, start: int = 0) -> SourceLog:
        self.logs.append(log := SourceLog(self, start))
        self.changed(f"{log.name} begins at {start}")
        return log

    def recreate(self) -> None:
        self.topic_id = f"{next(self.numbers):032x}"
        for log in self.logs:
            log.begin_anew()
        self.changed("the source's topic is recreated")

    def stop(self, numbers: Iterable[int] = BROKERS) -> None:
        for number in numbers:
            self.world.note(f"the source's broker {number} stops")
            self.brokers[number].kill()

    def start(self) -> None:
        self.brokers |= {number: Broker(self, number) for number in BROKERS if not self.brokers[number].alive}

    def changed(self, line: str) -> None:
        self.changes += 1
        self.wake(line)

    def wake(self, line: str) -> None:
        self.world.note(line)
        for broker in self.brokers.values():
            broker.news.set()


class Broker(AsyncProcess):
    """Answers only requests that read. Any other one breaks M7."""

    world: MirrorWorld

    def __init__(self, source: SourceCluster, number: int) -> None:
        super().__init__(source.world, f"source {number}", host=number)
        self.source = source
        self.news = asyncio.Event()
        # By API key: the newest version, and the handler. Fetch names topics by id from version 13 on.
        self._apis: dict[int, tuple[int, Any]] = {
            1: (13 if self.world.plan.fetches_by_id else 12, self._fetch),
            2: (7, self._list_offsets),
            3: (12, self._metadata),
            9: (7, self._offset_fetch),
            10: (3, lambda _: apis.FindCoordinatorResponse(node_id=number, host=f"host-{number}", port=9092)),
            16: (4, self._list_groups),
            18: (4, self._api_versions),
            32: (4, self._describe_configs),
        }

    def accepted(self, port: Port) -> None:
        frames: asyncio.Queue[bytes] = asyncio.Queue()
        serving = self.loop.create_task(self._serve(port, frames))
        serving.add_done_callback(lambda _: serving.cancelled() or serving.result())
        port.on_message = lambda _port, _request, _message, payload: frames.put_nowait(payload[4:])
        port.on_closed = lambda _: serving.cancel()

    async def _serve(self, port: Port, frames: asyncio.Queue[bytes]) -> None:
        while True:
            header = parse_header(frame := await frames.get())
            if header.api_key not in self._apis:
                raise Violated(f"M7: {port.other.name} sends {apis.APIS[header.api_key].name} to the source")
            answer = self._apis[header.api_key][1](decode_request(header, frame))
            port.tell(BYTES, encode_response(header, await answer if asyncio.iscoroutine(answer) else answer))

    def _api_versions(self, request: Any) -> Any:
        newest = {key: self._apis[key][0] if key in self._apis else api.max_version for key, api in apis.APIS.items()}
        return apis.ApiVersionsResponse(api_keys=[apis.ApiVersion(key, 0, newest[key]) for key in newest if key < 45])

    def _metadata(self, request: Any) -> Any:
        if request.allow_auto_topic_creation:
            raise Violated("M7: a request for metadata may create topics at the source")
        source, live = self.source, [number for number in BROKERS if self.source.brokers[number].alive]
        partitions = [
            apis.MetadataResponsePartition(0, index, log.leader if log.leader in live else -1, log.epoch, live, live)
            for index, log in enumerate(source.logs)
        ]
        topic = apis.MetadataResponseTopic(0, TOPIC, source.topic_id, partitions=partitions)
        brokers = [apis.MetadataResponseBroker(number, f"host-{number}", 9092) for number in live]
        return apis.MetadataResponse(0, brokers, "source", self.host, [] if request.topics == [] else [topic])

    def _describe_configs(self, request: Any) -> Any:
        # If the settings for safety followed, the judge of the replicas would object.
        values = {"min.insync.replicas": "1", "logeion.flush": "os", "min.cleanable.dirty.ratio": "0.01"}
        if self.world.plan.compacted:
            values |= {"cleanup.policy": "compact", "delete.retention.ms": str(self.source.retention_ms)}
        configs = [apis.DescribeConfigsResourceResult(*setting, config_source=1) for setting in values.items()]
        return apis.DescribeConfigsResponse(results=[apis.DescribeConfigsResult(0, None, 2, TOPIC, configs)])

    def _list_groups(self, request: Any) -> Any:
        exists = any(log.position >= 0 for log in self.source.logs)
        return apis.ListGroupsResponse(groups=[apis.ListedGroup(GROUP, "consumer", "Empty")] if exists else [])

    def _offset_fetch(self, request: Any) -> Any:
        logs = enumerate(self.source.logs)
        rows = [apis.OffsetFetchResponsePartition(index, log.position, log.epoch, "") for index, log in logs]
        return apis.OffsetFetchResponse(topics=[apis.OffsetFetchResponseTopic(TOPIC, rows)])

    def _refusal(self, log: SourceLog, epoch: int) -> int:
        if 0 <= epoch != log.epoch:
            return (errors.FencedLeaderEpochError if epoch < log.epoch else errors.UnknownLeaderEpochError).code
        return 0 if log.leader == self.host else errors.NotLeaderOrFollowerError.code

    def _list_offsets(self, request: Any) -> Any:
        rows = []
        for asked in request.topics[0].partitions:
            log = self.source.logs[asked.partition_index]
            code, offset = self._refusal(log, asked.current_leader_epoch), log.history.start
            if asked.timestamp == -1:
                code = code or (errors.OffsetNotAvailableError.code if log.lags else 0)
                offset = log.stable if request.isolation_level else log.high_watermark
            rows.append(apis.ListOffsetsPartitionResponse(asked.partition_index, code, -1, -1 if code else offset))
        return apis.ListOffsetsResponse(topics=[apis.ListOffsetsTopicResponse(TOPIC, rows)])

    async def _fetch(self, request: Any) -> Any:
        (topic,), until = request.topics, self.now + request.max_wait_ms / 1000
        timer = self.loop.call_at(until, self.news.set)
        while True:
            rows = [self._read(topic.topic_id, asked) for asked in topic.partitions]
            if self.now >= until or any(row.error_code or row.records for row in rows):
                timer.cancel()
                return apis.FetchResponse(responses=[apis.FetchableTopicResponse(TOPIC, topic.topic_id, rows)])
            self.news.clear()
            await self.news.wait()

    def _read(self, topic_id: str, asked: Any) -> Any:
        """A few batches, and often a part of the next one."""
        log, chance = self.source.logs[asked.partition], self.engine.random
        code = self._refusal(log, asked.current_leader_epoch)
        if topic_id not in (ZERO_UUID, self.source.topic_id):
            code = errors.UnknownTopicIdError.code
        if code or not log.history.start <= asked.fetch_offset <= log.history.end:
            return apis.PartitionData(asked.partition, code or errors.OffsetOutOfRangeError.code, -1)
        end, whole = log.high_watermark, chance.choice((1, 3, 20))
        found = [entry for entry in log.entries if asked.fetch_offset < entry.next <= end]
        if len(found) <= whole:
            log.level = min(log.level, end)
        data = [entry.encode() for entry in found[: whole + 1]]
        data[whole:] = [batch[: chance.randrange(len(batch))] for batch in data[whole:]]
        return apis.PartitionData(asked.partition, 0, end, log.stable, log.history.start, records=b"".join(data))
