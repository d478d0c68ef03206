"""Tiering's work on real logs, with a store in memory and a clock that skips each wait."""

from __future__ import annotations

import asyncio
import random
import selectors
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future
from itertools import pairwise
from types import SimpleNamespace
from typing import Any
from unittest import mock

from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.metadata.image import ClusterCreated, ConfigChanged, MetadataImage, TopicCreated
from logeion.actors.metadata.tiers import TierStarted
from logeion.actors.runtime.cluster.cluster_view import ClusterView
from logeion.actors.settings.config import Config
from logeion.actors.tiering.context import Context
from logeion.actors.tiering.partitions import Partitions
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.tiering import names, objects
from logeion.tiering.chunks import Index
from logeion.tiering.manifest import Manifest
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import ConflictError, Listed, MissingObjectError, Stored, StoreError, validate_object_key
from logeion.wire.batch import iter_headers
from logeion.wire.records import decode_batch_records
from tests.log.disk import MemoryDisk
from tests.log.world import DIRECTORY, NOW, TOPIC_ID, append, batches_of, settle

PREFIX = names.partition_prefix("c", "t", TOPIC_ID, "a", 0)
MANIFEST = PREFIX + names.MANIFEST


class _Skipping(selectors.DefaultSelector):
    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "nothing will ever happen"
        self.now += timeout + 1e-6
        return []


class _Inline(Executor):
    def submit(self, call: Callable[[], Any]) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)
        return future


class Bucket:
    """``fault`` gets each request's kind and key. It may return "refuse", "lose" the answer, or "damage" the bytes."""

    url = "memory://"

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self.objects: dict[str, bytes] = {}
        self.fault: Callable[[str, str], object] = lambda kind, key: None
        self.requests = self.replaced = 0
        # The conditions that it ignores: "If-Match", "If-None-Match".
        self.ignored: set[str] = set()
        self._times: dict[str, int] = {}
        self._now_ms = now_ms

    def _begin(self, kind: str, key: str) -> object:
        self.requests += 1
        if (fault := self.fault(kind, key)) == "refuse":
            raise StoreError("the store is down")
        return fault

    def _version(self, key: str) -> str | None:
        return str(hash(self.objects[key])) if key in self.objects else None

    async def get(self, key: str, *, bytes_max: int = 0) -> Stored:
        self._begin("get", key)
        if key not in self.objects:
            raise MissingObjectError(f"{key} is missing")
        return Stored(self.objects[key], self._version(key))

    async def put(self, key: str, data: bytes) -> None:
        fault = self._begin("put", validate_object_key(key))
        self.objects[key], self._times[key] = data[::-1] if fault == "damage" else data, self._now_ms()
        if fault == "lose":
            raise StoreError("no answer")

    async def put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        if version != self._version(key) and ("If-Match" if version else "If-None-Match") not in self.ignored:
            raise ConflictError("the object has changed")
        self.replaced += version is not None
        await self.put(key, data)
        return self._version(key)

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            self._begin("delete", key)
            self.objects.pop(key, None)

    async def list(self, prefix: str, *, after: str, limit: int) -> Sequence[Listed]:
        self._begin("list", prefix)
        keys = sorted(key for key in self.objects if key.startswith(prefix) and key > after)[:limit]
        return [Listed(key, len(self.objects[key]), self._times.get(key, 0)) for key in keys]


class Rig:
    """One partition, whose hosts share the metadata and the bucket."""

    def __init__(self) -> None:
        clock = _Skipping()
        self.loop = asyncio.SelectorEventLoop(clock)
        self.loop.time = lambda: clock.now
        self._failures: list[dict[str, Any]] = []
        self.loop.set_exception_handler(lambda loop, failure: self._failures.append(failure))
        self.bucket = Bucket(self.now_ms)
        self.remote = RemoteLog(self.bucket, PREFIX)
        self.hosts: list[Host] = []
        self.epoch = 0
        self.image = MetadataImage()
        self.image.apply(ClusterCreated(cluster_id="c"))
        self.image.apply(TopicCreated(topic_id=TOPIC_ID, name="t"))
        self.image.apply(TierStarted(topic_id=TOPIC_ID, tier_id="a"))

    def now_ms(self) -> int:
        return NOW + int(self.loop.time() * 1000)

    def configure(self, key: str, value: object) -> None:
        self.image.apply(ConfigChanged(resource="topic", name="t", key=key, value=str(value)))

    def run(self, seconds: float = 10.0) -> None:
        for host in self.hosts:
            host.report()
        self.loop.run_until_complete(asyncio.sleep(seconds))
        for failure in self._failures:
            raise failure["exception"]

    def close(self) -> None:
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.run(1)
        self.loop.close()

    @property
    def manifest(self) -> Manifest:
        return objects.decode_object(self.bucket.objects[MANIFEST], Manifest, MANIFEST)

    def indexes(self, manifest: Manifest | None = None) -> list[Index]:
        manifest, remote, wait = manifest or self.manifest, RemoteLog(self.bucket, PREFIX), self.loop.run_until_complete
        offset, found = manifest.log_start, []
        while segment := wait(remote.find_segment(manifest.spans, offset)):
            assert segment.start == offset or (not found and segment.start < offset)
            found.append(wait(remote.read_index(segment)))
            offset = segment.end
        return found

    def records(self, manifest: Manifest | None = None) -> dict[int, bytes | None]:
        """The values that the bucket has, by offset."""
        manifest, found = manifest or self.manifest, {}
        for chunk in (chunk for index in self.indexes(manifest) for chunk in index.chunks):
            data = memoryview(self.loop.run_until_complete(self.remote.read_verified_object(chunk.ref)))
            for at, header in iter_headers(data):
                for record in decode_batch_records(data[at : at + header.size], header, max_bytes=1 << 20):
                    assert record.offset not in found
                    found[record.offset] = record.value
            assert header.next_offset == chunk.end
        return {offset: value for offset, value in found.items() if offset >= manifest.log_start}

    def unnamed_chunks(self) -> set[str]:
        named = {PREFIX + chunk.ref.name for index in self.indexes() for chunk in index.chunks}
        return {key for key in self.bucket.objects if key.endswith(names.CHUNK)} - named


class Host:
    """A replica with its node's Tiering. It is also the lane between the two."""

    def __init__(self, rig: Rig, *, generation: int = 0, tier_id: str = "a") -> None:
        self.rig, self.disk = rig, MemoryDisk()
        settings = LogConfig(retention_ms=-1, local_retention_bytes=0, file_delete_delay_ms=0)
        self.log = Log.open(DIRECTORY, settings, files=self.disk, now_ms=NOW, topic_id=TOPIC_ID, tier_id=tier_id)
        system = SimpleNamespace(
            files=self.disk,
            chance=random.Random(len(rig.hosts)),
            unskewed_now_ms=rig.now_ms,
            create_executor=lambda *_: _Inline(),
        )
        config = replace(Config(), cluster=replace(Config().cluster, generation=generation))
        self.cluster = ClusterView(len(rig.hosts), config, DIRECTORY, rig.loop, system)
        self.cluster.image, self.cluster.confirmation.catch_up_metadata = rig.image, mock.AsyncMock(return_value=True)
        self.to_node: list[m.Message] = []
        self.context = Context(self.cluster, rig.bucket, self.to_node.append)
        self.partitions = Partitions(self.context)
        self.role, self.epoch, self.wanted_end = "", 0, -1
        self.announced_end = -1
        self.told: m.RemoteTier | None = None
        self.answer: m.Message | None = None
        rig.hosts.append(self)

    def become(self, role: str) -> Host:
        """``role`` is "leader", "follower", or empty for a host that is down."""
        self.partitions.remove_replica(self)
        self.log.tier.allow_local_delete_below(-1)
        if role == "leader":
            self.rig.epoch += 1
            self.log.become_leader(self.rig.epoch)
        self.role, self.epoch, self.told = role, self.rig.epoch, None
        return self

    def write(self, segments: int, records: int = 4, **options: Any) -> dict[int, bytes]:
        """Append closed segments; returns their values by offset."""
        written = {}
        for _ in range(segments):
            for offset in range(self.log.end_offset, self.log.end_offset + records):
                written[offset] = b"%03d in epoch %d" % (offset, self.log.leader_epoch)
                append(self.log, written[offset], **options)
            settle(self.log)
        return written

    def copy(self, leader: Host, *ends: int) -> Host:
        """Fetch the leader's records into segments with these ends."""
        for end in ends:
            for header, data in batches_of(leader.log):
                if header.base_offset == self.log.end_offset < end:
                    self.log.append_fetched(data, now_ms=NOW)
            settle(self.log)
        return self

    def free_disk(self) -> int:
        """Delete what is permitted; returns the local start."""
        self.log.apply_retention(NOW)
        return self.log.local_start_offset

    @property
    def status(self) -> m.TierStatus:
        return self.partitions.leader_statuses()[0]

    def report(self) -> None:
        log = self.log
        first = max(self.told.remote_end if self.told else 0, log.local_start_offset)
        closed = [m.ClosedSegment(base, end, log.segments[base].size) for base, end in pairwise(log.segments)]
        closed = [segment for segment in closed if segment.end > first]
        local = m.LocalTier(
            topic_id=TOPIC_ID,
            partition=0,
            tier_id="a",
            directory=str(DIRECTORY),
            leads=self.role == "leader",
            epoch=self.epoch,
            epochs=list(log.leader_epoch_cache.entries),
            log_start=log.start_offset,
            local_start=log.local_start_offset,
            last_stable=log.last_stable_offset,
            end=log.end_offset,
            size=log.size,
            segments=closed,
            pending_from=first,
            pending_bytes=sum(segment.size for segment in closed) + log.active_segment.size,
            lag_segments=len(closed),
            wanted_end=self.wanted_end,
            announced_end=self.announced_end,
        )
        if self.role:
            self.partitions.on_replica_report(self, local)

    def tell(self, message: m.RemoteTier) -> None:
        self.told = message
        self.log.tier.allow_local_delete_below(message.remote_end)
        if self.role == "leader":
            self.log.delete_records_before(message.log_start)
        self.rig.loop.call_later(0.1, self.report)

    def reply(self, request: int, message: m.Message) -> None:
        self.answer = message
