"""The judge of a compacted topic: a replica may lack a committed record only if its key has a newer one."""

from __future__ import annotations

import struct
from bisect import bisect_left
from typing import TYPE_CHECKING

from logeion.wire.batch import read_header
from logeion.wire.records import decode_batch_records
from tests.sim.world.cleaned_judge import CleanedJudge
from tests.sim.world.cluster_judge import Truth
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch, LogView

if TYPE_CHECKING:
    from logeion.log.log import Log
    from tests.sim.world.world import World

# Key and value by offset.
Records = dict[int, tuple[bytes | None, bytes | None]]


class CompactedJudge(CleanedJudge):
    """For a world whose ``topic`` has one partition."""

    def __init__(self, world: World, topic: str) -> None:
        super().__init__(world)
        self.topic = topic
        self._decoded: dict[Batch, Records] = {}
        # All committed records below ``_known_end``, and the offset of each key's newest one.
        self._committed: Records = {}
        self._newest: dict[bytes | None, int] = {}
        self._known_end = 0

    def _records_of(self, batch: Batch) -> Records:
        if batch not in self._decoded:
            whole = struct.pack(">qii", batch.base, len(batch.body) + 4, batch.epoch) + batch.body
            records = decode_batch_records(memoryview(whole), read_header(whole), max_bytes=1 << 20)
            self._decoded[batch] = {record.offset: (record.key, record.value) for record in records}
        return self._decoded[batch]

    def _find_fault(self, truth: Truth, after: int, batch: Batch) -> str:
        """What is wrong with this batch, and with the gap from offset ``after`` up to it; "" for nothing."""
        while self._known_end < truth.end:
            committed = truth.batches[self._known_end]
            self._committed |= self._records_of(committed)
            self._newest |= {key: offset for offset, (key, _) in self._records_of(committed).items()}
            self._known_end = committed.next
        known, held = truth.batches.get(batch.base), self._records_of(batch)
        if known is None or (known.next, known.epoch) != (batch.next, batch.epoch):
            return f"holds at offset {batch.base} a batch of epoch {batch.epoch} that is not committed"
        for offset in range(max(after, truth.trimmed), batch.next):
            record = self._committed[offset]
            if offset in held and held[offset] != record:
                return f"holds at offset {offset} {held[offset]}, not the committed {record}"
            if offset not in held and self._newest[record[0]] == offset:
                return f"lacks offset {offset}, the newest record of the key {record[0]!r}"
        return ""

    def _compare(self, view: LogView, truth: Truth, end: int, what: str, host: int) -> None:
        for batch in view.batches[bisect_left(view.bases, view.compared) :]:
            if batch.base >= end:
                return
            if batch.next > truth.start and (wrong := self._find_fault(truth, view.compared, batch)):
                raise Violated(f"{what.format(host, truth.directory)} {wrong}")
            view.compared = batch.next

    def consumed(self, truth: Truth, position: int, batches: list[Batch]) -> int:
        for batch in batches:
            if batch.next > position:
                if wrong := self._find_fault(truth, position, batch):
                    raise Violated(f"I6: the log that a consumer of {truth.describe()} reads {wrong}")
                position = batch.next
        return position

    def check_replicas(self, truth: Truth, logs: dict[int, Log]) -> None:
        """At rest, all replicas have the committed values and leader epochs, and know the same of each producer."""
        batches = [batch for batch in truth.batches.values() if batch.next > truth.trimmed]
        for host, log in logs.items():
            view = self.replica(host, truth).here
            view.refresh()
            view.compared = 0
            self._compare(view, truth, truth.end, "split replica: {} of {}", host)
            if view.compared < truth.end > truth.trimmed:
                raise Violated(f"split replica: {truth.describe()} on {host} ends at {view.compared}")
            for batch in batches:
                if (epoch := log.leader_epoch_cache.epoch_at(max(batch.base, truth.trimmed))) != batch.epoch:
                    raise Violated(
                        f"split replica: {truth.describe()} on {host} has leader epoch {epoch} at offset {batch.base}, "
                        f"not {batch.epoch}"
                    )
        states = {
            host: {producer: state.batches for producer, state in log.producer_states.items()}
            for host, log in logs.items()
        }
        # A replica that began after deleted records does not know their producers.
        if not truth.trimmed and any(state != next(iter(states.values())) for state in states.values()):
            raise Violated(f"split replica: the replicas of {truth.describe()} know other producers: {states}")
