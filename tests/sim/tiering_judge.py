"""What must hold of tiered storage (S1 to S8). The judge knows the disks, the bucket, and what readers were told.

S1  A segment leaves a disk only after a manifest has named its batches, or after the log start has passed them.
S2  A manifest names whole objects with the committed batches, without a hole. Its writer never gets older.
S3  A named object stays, until the log start has passed it or its tier id has ended. Other people's objects stay.
S4  The log start rises only as far as DeleteRecords, total retention or the end of a tier id allows.
S5  A reader is out of range only below the log start, and only a leader says so. A cut-off follower sends it back.
S6  A search by time finds the first such record of both tiers.
S7  In the end all is uploaded, both retentions are applied, and the bucket has no object that nothing names.
S8  A full store can be read, also by a new leader. A deletion of records makes room in it.

The judge of the replicas sees both tiers of a log as one. So I1 to I8, and T1 to T5, hold across the tiers.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from logeion.log.formats import names as files
from logeion.log.formats import tier_state
from logeion.log.formats.epochs import EpochCache
from logeion.tiering import names, objects
from logeion.tiering.chunks import Index
from logeion.tiering.manifest import Manifest, Span
from logeion.tiering.objects import Ref
from logeion.tiering.probe import PROBES
from tests.sim.transaction_judge import decision_of
from tests.sim.world.cluster_judge import Judge, Key, Replica, Truth
from tests.sim.world.configs import DATA
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch, LogView, parse
from tests.sim.world.unclean_judge import UncleanJudge

if TYPE_CHECKING:
    from tests.harness.disk import Inode
    from tests.sim.tiering_world import TieringWorld

EARLIEST, MAX_TIMESTAMP = -2, -3


def timestamp_of(batch: Batch) -> int:
    """All records of a simulated batch have the same."""
    return int.from_bytes(batch.body[19:27], signed=True)


def size_of(batch: Batch) -> int:
    return len(batch.body) + 16


class _BothTiers(LogView):
    def __init__(self, world: TieringWorld, host: int, truth: Truth, *, durable: bool) -> None:
        super().__init__(world.hosts[host].disk, f"{DATA}/{truth.directory}", world.judge.read, durable=durable)
        self._tiers, self._host, self._key = world.tiers, host, truth.key

    def below(self, names: dict[str, Inode], offset: int) -> list[Batch]:
        if files.TIER not in names:
            return []
        state, found = tier_state.decode(bytes(names[files.TIER].data)), []
        epochs = EpochCache(state.epochs)
        while offset > state.log_start and (uploads := self._tiers.uploaded.get((self._key, offset))):
            # After an unclean election an offset has had several batches. A full disk keeps an older state.
            batch = uploads.get(epochs.epoch_at(offset - 1) if offset <= state.floor else max(uploads))
            if batch is None:
                break
            found.append(batch)
            offset = batch.base
        if offset > state.log_start and not state.resetting and not self._tiers.may_start(self._key, offset):
            raise Violated(f"S1: {self.path} on {self._host} lacks offset {offset - 1}, which no manifest has named")
        return found[::-1]


class TieredJudge(Judge):
    """The judge of the replicas, for logs with two tiers."""

    world: TieringWorld

    def replica(self, host: int, truth: Truth) -> Replica:
        if (host, truth.key) not in self.replicas:
            views = (_BothTiers(self.world, host, truth, durable=durable) for durable in (False, True))
            self.replicas[host, truth.key] = Replica(*views)
        return self.replicas[host, truth.key]

    def started(self, host: int, truth: Truth, log_start: int) -> None:
        self.world.tiers.check_start(truth.key, log_start, f"{truth.directory} on {host}")
        super().started(host, truth, log_start)

    def trimming(self, host: int, truth: Truth, offset: int, high_watermark: int) -> None:
        self.world.tiers.check_start(truth.key, offset, f"{truth.directory} on {host}")
        super().trimming(host, truth, offset, high_watermark)


class TieredUncleanJudge(TieredJudge, UncleanJudge):
    pass


class TieringJudge:
    """Told by the bucket, by the judge of the replicas and by clients; raises ``Violated``."""

    def __init__(self, world: TieringWorld) -> None:
        self.world = world
        # By prefix: the newest manifest, and the end offset of each object that it names.
        self.manifests: dict[str, Manifest] = {}
        self.named: dict[str, dict[str, int]] = {}
        # By partition, end offset and epoch: each batch that a manifest has named.
        self.uploaded: dict[tuple[Key, int], dict[int, Batch]] = {}
        # By partition: the highest offset of a DeleteRecords, and the highest log start.
        self.ordered: dict[Key, int] = {}
        self.starts: dict[Key, int] = {}
        self.foreign: set[str] = set()
        # The chunks below the log start that were deleted while their manifest still named them.
        self._freed: dict[str, bytes] = {}
        self._remote_ends: dict[tuple[Key, str], int] = {}
        self._decoded: dict[Ref, Any] = {}

    def manifest(self, truth: Truth) -> Manifest | None:
        """The one of the partition's present tier id."""
        found = (manifest for manifest in self.manifests.values() if _key(manifest) == truth.key)
        return next(filter(self._is_current, found), None)

    def _is_current(self, manifest: Manifest) -> bool:
        return self.world.judge.image.tier_id(manifest.source.topic_id) == manifest.source.tier_id

    # The log start

    def check_start(self, key: Key, offset: int, who: str) -> None:
        if not self.may_start(key, offset):
            raise Violated(f"S4: {who} begins at {offset}, but only {self.starts.get(key, 0)} is known to be allowed")

    def may_start(self, key: Key, offset: int) -> bool:
        """Whether the log may begin there. If so, the judge of the replicas allows it too."""
        truth = self.world.judge.truths.get(key)
        if truth is None or offset <= self.starts.get(key, 0):
            return True
        if reason := self._reason(truth, offset):
            self.world.count(reason)
            self.starts[key] = offset
            truth.trimmed = max(truth.trimmed, min(offset, truth.end))
        return bool(reason)

    def _reason(self, truth: Truth, offset: int) -> str:
        world, tier_id = self.world, self.world.judge.image.tier_id(truth.key[0])
        if offset <= self.ordered.get(truth.key, 0):
            return "records deleted"
        if any(key == truth.key and old != tier_id and offset <= end for (key, old), end in self._remote_ends.items()):
            return "start moved by a switch"
        batches, oldest_ms = truth.batches.values(), world.now_ms - world.plan.retention_ms
        going = [batch for batch in batches if truth.trimmed < batch.next <= offset]
        if world.plan.retention_ms >= 0 and all(timestamp_of(batch) < oldest_ms for batch in going):
            return "retention by time"
        # A log counts its uncommitted batches too. They may have been cut off since.
        seen = {batch.body: batch for batch in world.judge.read.values() if batch.next > offset and batch.producer >= 0}
        if not 0 <= world.plan.retention_bytes <= sum(map(size_of, seen.values())):
            return ""
        if sum(size_of(batch) for batch in batches if batch.next > offset) < world.plan.retention_bytes:
            world.excuse("retention by size kept too little: uncommitted batches count")
        return "retention by size"

    # The bucket

    def writing(self, key: str, data: bytes) -> None:
        prefix, name = _split(key)
        if name == names.MANIFEST:
            self._recorded(prefix, objects.decode_object(data, Manifest, key))
        elif name in self.named.get(prefix, ()) and self.world.bucket.objects.get(key, data) != data:
            raise Violated(f"S3: {key} is overwritten")

    def deleting(self, key: str) -> None:
        prefix, name = _split(key)
        if key in self.foreign:
            raise Violated(f"S3: {key} is deleted, which this cluster has not written")
        if name in self.named.get(prefix, ()) and self._is_current(self.manifests[prefix]):
            if not (
                name.endswith(names.CHUNK) and self.may_start(_key(self.manifests[prefix]), self.named[prefix][name])
            ):
                raise Violated(f"S3: {key} is deleted, while the manifest names it")
            self._freed[key] = self.world.bucket.objects[key]
        self.world.count("object deleted")

    def _recorded(self, prefix: str, new: Manifest) -> None:
        key, old = _key(new), self.manifests.get(prefix, new)
        who = f"manifest {new.revision} of t-{key[1]} in epoch {new.epoch}"
        aside = [(entry.start, entry.end) for entry in new.set_aside]
        self.world.note(f"{who}: {new.log_start} to {new.remote_end_offset}, aside {aside}" + ", removed" * new.removed)
        self.manifests[prefix] = new
        ends = self._remote_ends
        ends[key, new.source.tier_id] = max(ends.get((key, new.source.tier_id), 0), new.remote_end_offset)
        if not self._is_current(new):
            return
        if new.generation_and_epoch < old.generation_and_epoch:
            raise Violated(f"S2: {who} replaces one of epoch {old.epoch}")
        if new.removed or (aside and not self.world.settings.unclean):
            raise Violated(f"S3: {who} gives up records without cause")
        if new.log_start < old.log_start and not self.world.settings.unclean:
            raise Violated(f"S4: {who} takes the log start back from {old.log_start} to {new.log_start}")
        if new.log_start < old.log_start:
            self.world.excuse("manifest's log start fell: unclean election")
        self.check_start(key, new.log_start, who)
        named = {names.MANIFEST: 0}
        self._check_batches(new, list(self._batches(prefix, new.spans, named)), who)
        for entry in new.set_aside:
            named[entry.ref.name] = entry.end
            list(self._batches(prefix, self._object(prefix, entry.ref, Manifest).spans, named))
            self.world.count("set aside")
        for name, end in self.named.get(prefix, {}).items():
            if name not in named and name.endswith(names.CHUNK) and end > self.starts.get(key, 0):
                raise Violated(f"S3: {who} drops {name}, which the log start has not passed")
        self.named[prefix] = named

    def _check_batches(self, manifest: Manifest, batches: list[Batch], who: str) -> None:
        truth, position = self.world.judge.truth_of(_key(manifest), manifest.epoch), manifest.log_start
        assert truth is not None
        for batch in batches:
            if batch.next > manifest.log_start:
                is_true = truth.batches.get(batch.base) == batch or batch.next <= truth.start
                if not batch.base <= position < batch.next or not (
                    is_true or (batch.base >= truth.end and self._was_true(truth, batch))
                ):
                    raise Violated(f"S2: at offset {position}, {who} does not have the committed batch")
                if not is_true:
                    self.world.excuse("uncommitted batch in a manifest: unclean election")
                self.uploaded.setdefault((truth.key, batch.next), {})[batch.epoch] = batch
                position = batch.next
        if position != manifest.remote_end_offset:
            raise Violated(f"S2: {who} ends at {manifest.remote_end_offset}, but its batches at {position}")

    def _was_true(self, truth: Truth, batch: Batch) -> bool:
        """A leader of an unclean election may hold an uploaded batch that it has not committed again yet."""
        return batch.epoch in self.uploaded.get((truth.key, batch.next), ())

    def _batches(self, prefix: str, spans: Sequence[Span], named: dict[str, int]) -> Iterator[Batch]:
        """The batches of these spans. Their objects are entered in ``named``."""
        for span in spans:
            named[span.ref.name] = span.end
            if span.level:
                yield from self._batches(prefix, self._object(prefix, span.ref, list[Span]), named)
                continue
            for chunk in self._object(prefix, span.ref, Index).chunks:
                named[chunk.ref.name] = chunk.end
                yield from (batch for batch in self._object(prefix, chunk.ref, None) if batch.base < span.end)

    def _object(self, prefix: str, ref: Ref, kind: Any) -> Any:
        data = self.world.bucket.objects.get(prefix + ref.name, self._freed.get(prefix + ref.name))
        if data is None or (len(data), objects.checksum(data)) != (ref.size, ref.checksum):
            raise Violated(f"S2: a manifest names {ref.name}, which is {'missing' if data is None else 'damaged'}")
        if ref not in self._decoded:
            self._decoded[ref] = objects.decode_object(data, kind, ref.name) if kind else parse(data)
            self.world.count(f"{ref.name.rpartition('.')[2]} recorded")
        return self._decoded[ref]

    def chunks_below(self, truth: Truth, offset: int) -> list[str]:
        """The keys of the chunks of the manifest's segments that end at this offset or before."""
        manifest = self.manifest(truth)
        assert manifest is not None
        prefix, named = manifest.source.key_prefix, dict[str, int]()
        list(self._batches(prefix, manifest.spans, named))
        stems = ((name, names.parse_stem(name)) for name in named if name.endswith(names.CHUNK))
        return [
            prefix + name
            for name, stem in stems
            if stem
            and stem.end <= offset
            and not any(aside.may_contain_objects_of(stem) for aside in manifest.set_aside)
        ]

    def has_freed(self, truth: Truth, offset: int) -> bool:
        return self.world.bucket.objects.keys().isdisjoint(self.chunks_below(truth, offset))

    def missed_deletion(self, truth: Truth) -> int:
        """Where the deleted chunks end that the manifest still names; 0 if there are none."""
        keys = self.chunks_below(truth, truth.end) if self._freed else []
        return max((self.named[_split(key)[0]][_split(key)[1]] for key in keys if key in self._freed), default=0)

    # Readers

    def out_of_range(self, truth: Truth, position: int, end: int, *, by_leader: bool) -> None:
        """A reader is told so. The partition was committed up to ``end`` when it asked."""
        if not by_leader:
            raise Violated(f"S5: a follower of {truth.directory} tells a reader at {position} that it is out of range")
        if self.starts.get(truth.key, 0) <= position < end:
            raise Violated(f"S5: a reader at {position} of {truth.describe()} is told that it is out of range")

    def found(self, truth: Truth, asked: int, offset: int, end: int) -> None:
        """The answer to a ListOffsets."""
        if asked == EARLIEST:
            self.check_start(truth.key, offset, f"for a reader, {truth.directory}")
            return
        start, batches = self.starts.get(truth.key, 0), truth.batches.values()
        certain = [batch for batch in batches if start < batch.next <= end and decision_of(batch) is None]
        wanted = max(map(timestamp_of, certain), default=0) if asked == MAX_TIMESTAMP else asked
        hits = [batch for batch in batches if timestamp_of(batch) >= wanted]
        first = next((max(batch.base, start) for batch in certain if timestamp_of(batch) >= wanted), -1)
        is_hit = any(batch.base <= offset < batch.next for batch in hits)
        if offset != first and not (is_hit and (first < 0 or offset < first or asked == MAX_TIMESTAMP)):
            raise Violated(f"S6: a search for {asked} in {truth.describe()} finds {offset}, not {first}")

    # The end

    def unfinished(self) -> str:
        """What S7 still waits for; "" for nothing."""
        world, expected = self.world, set(self.foreign)
        if world.judge.image.tier_removals:
            return "a removal is pending"
        for truth in world.tiered():
            manifest = self.manifest(truth)
            if manifest is None or manifest.remote_end_offset < truth.end:
                return f"{truth.describe()} is not uploaded"
            if late := self._late_retention(truth, manifest):
                return late
            expected |= {manifest.source.key_prefix + name for name in self.named[manifest.source.key_prefix]}
            # The failed attempts among set-aside segments go with these.
            stems = (
                (key, names.parse_stem(key.removeprefix(manifest.source.key_prefix))) for key in world.bucket.objects
            )
            expected |= {
                key
                for key, stem in stems
                for aside in manifest.set_aside
                if stem and aside.may_contain_objects_of(stem)
            }
        # A node that dies in its check of the store leaves one small object, which its next check replaces.
        left = sorted(key for key in world.bucket.objects.keys() - expected if PROBES not in key)
        if not left and world.bucket.objects.keys() - expected:
            world.excuse("object left in the store: a probe of a node that died")
        return f"nothing names {left}" if left else ""

    def _late_retention(self, truth: Truth, manifest: Manifest) -> str:
        world, plan, leader = self.world, self.world.plan, self.world.leader_of(truth)
        if leader is None or leader.log is None or leader.log.start_offset != manifest.log_start:
            return f"the manifest of {truth.directory} does not have its leader's log start"
        spare = 2 * world.settings.segment_bytes
        if 0 <= plan.retention_bytes < manifest.size - spare or (plan.retention_ms >= 0 and manifest.spans):
            return f"{truth.directory} keeps {manifest.size} bytes in the store"
        assert truth.newest is not None
        for node in truth.newest.replicas:
            held = world.hosts[node].disk.names.get(f"{DATA}/{truth.directory}", {})
            sizes = [len(held[name].data) for name in sorted(held) if name.endswith(".log")]
            if sum(sizes[1:]) > plan.local_bytes if plan.local_bytes >= 0 else any(sizes):
                return f"{truth.directory} keeps segments of {sizes} bytes on {node}"
        return ""


def _key(manifest: Manifest) -> Key:
    return manifest.source.topic_id, manifest.source.partition


def _split(key: str) -> tuple[str, str]:
    directory, _, name = key.rpartition("/")
    return f"{directory}/", name
