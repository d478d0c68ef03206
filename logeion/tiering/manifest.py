"""The manifest: the record of what one partition has in the store. Pure.

Its spans are the roots of a tree. ``PAGE_SPANS`` spans of one level move into a page, which is one span of the next
level. So a manifest with a million segments has a few hundred spans at most.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from . import names
from .objects import Ref

PAGE_SPANS = 64
BYTES_MAX = 64 << 20


class Span(msgspec.Struct, frozen=True, gc=False):
    """The offsets from ``start`` up to ``end``, in ``size`` bytes of batches.

    At level 0 it is one remote segment, and ``ref`` is its index. Otherwise ``ref`` is a page: a list of spans.
    Retention counts from ``youngest_ms``: the largest timestamp, or the last write of a segment without one.
    """

    start: int
    end: int
    size: int
    max_timestamp: int
    youngest_ms: int
    ref: Ref
    level: int = 0
    segments: int = 1
    # The CRC of the last batch; None if it is unknown, or if replicas may have compacted that batch differently.
    last_crc: int | None = None


class SetAside(msgspec.Struct, frozen=True):
    """Remote segments that a new leader's log did not have. ``ref`` is a manifest that has just these."""

    start: int
    end: int
    size: int
    # The generation and the leader epoch of the manifest that they were cut from.
    writer: tuple[int, int]
    ref: Ref

    def may_contain_objects_of(self, stem: names.Stem) -> bool:
        """Whether the objects of this stem may belong to it."""
        inside = stem.generation_and_epoch <= self.writer and self.start <= stem.start and stem.end <= self.end
        return inside or stem == names.parse_stem(self.ref.name)


class TieredPartition(msgspec.Struct, frozen=True, kw_only=True):
    """The partition that a manifest belongs to. ``settings`` are those that are set on the topic."""

    cluster_id: str
    topic: str
    topic_id: str
    tier_id: str
    partition: int
    partitions: int
    settings: dict[str, str] = {}

    @property
    def key_prefix(self) -> str:
        return names.partition_prefix(self.cluster_id, self.topic, self.topic_id, self.tier_id, self.partition)


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """Each span begins where the span before it ends. The first one holds ``log_start``."""

    source: TieredPartition
    generation: int
    epoch: int
    # Grows with each write, so that no version tag comes back.
    revision: int = 0
    written_ms: int = 0
    log_start: int = 0
    # The highest log start that the partition has had. An unclean election may lower ``log_start``.
    highest_start: int = 0
    # The pairs of leader epoch and start offset, for the records of the spans.
    epochs: list[tuple[int, int]] = []
    spans: list[Span] = []
    set_aside: list[SetAside] = []
    # Whether the tier id has ended, and its objects are being deleted.
    removed: bool = False

    @property
    def generation_and_epoch(self) -> tuple[int, int]:
        """Of two writers, the newer one is the greater."""
        return self.generation, self.epoch

    @property
    def remote_end_offset(self) -> int:
        """Where the next upload begins."""
        return self.spans[-1].end if self.spans else self.log_start

    @property
    def size(self) -> int:
        """The bytes of all batches."""
        return sum(span.size for span in self.spans)

    @property
    def retention_timestamp_ms(self) -> int:
        return max((span.youngest_ms for span in self.spans), default=-1)


def spans_filling_page(spans: Sequence[Span]) -> Sequence[Span]:
    """The last spans, if they fill a page. The first span stays out, because retention would unpack it again."""
    last = spans[1:][-PAGE_SPANS:]
    return last if len(last) == PAGE_SPANS and all(span.level == last[0].level for span in last) else ()


def build_page_span(spans: Sequence[Span], ref: Ref) -> Span:
    """The span of the page that holds these spans."""
    return Span(
        spans[0].start,
        spans[-1].end,
        sum(span.size for span in spans),
        max(span.max_timestamp for span in spans),
        max(span.youngest_ms for span in spans),
        ref,
        spans[0].level + 1,
        sum(span.segments for span in spans),
        spans[-1].last_crc,
    )
