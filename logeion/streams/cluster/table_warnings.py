"""Refuses a ``table_of`` that retention would make wrong, and warns of one that may be wrong."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from logeion.client.admin.retention import Retention
from logeion.client.positions import TopicPartition

from ..errors import StreamsError
from ..processor import Processor
from ..task.changelogs import format_state_reset_hint
from ..task.inputs import Fetched
from ..task.table_gaps import TombstoneWatch, retention_can_delete_rows
from .copies import log, wall_clock_ms
from .reader import Span


def table_source_topics(processor: Processor) -> list[str]:
    """The topics from which tables are filled."""
    return [lookup.topic.name for lookup in processor.everywhere] + [
        name
        for name, source in processor.sources.items()
        if name != processor.exchange and any(each.is_table for each in (source, *source.routes.values()))
    ]


class TableWarnings:
    """``retentions`` has each of the ``table_source_topics``. Each warning comes once for a topic.

    Raises StreamsError for a table that is ``everywhere``, as ``require_whole_topics`` does.
    """

    def __init__(self, processor: Processor, retentions: Mapping[str, Retention | None]) -> None:
        self.watches: dict[TopicPartition, TombstoneWatch] = {}
        self._processor = processor
        self._retentions = retentions
        self._everywhere = [lookup.topic.name for lookup in processor.everywhere]
        self._warned: set[tuple[str, str]] = set()
        self.require_whole_topics(self._everywhere)

    def require_whole_topics(self, topics: Iterable[str]) -> None:
        """Raises StreamsError if retention deletes records of one of these topics, from which tables are loaded."""
        for topic in topics:
            if retention_can_delete_rows(retention := self._retentions[topic]):
                is_minimum = retention is not None and retention.is_minimum and retention.size < 0
                when = " once a disk is over half full" if is_minimum else ""
                raise StreamsError(
                    f"{self._processor!r} cannot load a table of {topic}: the topic's retention deletes "
                    f"records{when}, so the table would lack their keys",
                    f"run `logeion topic config {topic} --set cleanup.policy=compact`, and start again; the state "
                    "stays. To keep each record, set retention.ms=-1 and retention.bytes=-1 instead. If the topic "
                    "must expire, copy its records to a compacted topic, and take the table of that one",
                )

    def watch_partition(self, tp: TopicPartition, span: Span, offset: int, complete_ms: int | None) -> None:
        """Begins to follow a partition, if it is a table's. ``complete_ms`` is None if the table is empty."""
        if tp.topic not in self._retentions:
            return
        self.watches[tp] = TombstoneWatch(offset, wall_clock_ms() if complete_ms is None else complete_ms)
        self.watches[tp].on_end_offset(span.end, wall_clock_ms())
        retention = self._retentions[tp.topic]
        if complete_ms is None and span.start > 0 and (retention is None or retention_can_delete_rows(retention)):
            self._warn_once(
                tp.topic,
                "may lack rows: retention or a trim has deleted the oldest records. To keep each key: "
                f"logeion topic config {tp.topic} --set cleanup.policy=compact",
            )

    def warn_of_missed_tombstones(self, tp: TopicPartition, fetched: Fetched) -> None:
        """Takes the news of a partition that is in ``watches``."""
        if self.watches[tp].detect_missed_tombstone(fetched, self._retentions[tp.topic], wall_clock_ms()):
            is_local = tp.topic in self._everywhere
            cure = (
                "stop the process, and delete its everywhere.sqlite"
                if is_local
                else format_state_reset_hint(self._processor)
            )
            self._warn_once(
                tp.topic,
                "may keep deleted keys: it was behind for longer than the topic's delete.retention.ms, and compaction "
                f"may have dropped tombstones. Set that above your longest pause. For an exact table, {cure}",
            )

    def _warn_once(self, topic: str, text: str) -> None:
        if (topic, text) not in self._warned:
            self._warned.add((topic, text))
            log.warning("the table of %s in %r %s", topic, self._processor, text)
