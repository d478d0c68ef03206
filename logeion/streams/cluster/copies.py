"""Brings a store up to the ends of its partitions: a task's changelogs, or the topics of ``everywhere`` tables."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping

from logeion.client.positions import TopicPartition

from ..state.store import Place, Row, Store
from ..task.inputs import Fetched
from .reader import Span

log: logging.Logger = logging.getLogger("logeion.streams")


def wall_clock_ms() -> int:
    """The time of day."""
    return time.time_ns() // 1_000_000


class Copy:
    """``places`` says where the store goes on in each partition. The methods raise StoreError."""

    def __init__(
        self, store: Store, spans: Mapping[TopicPartition, Span], tombstones_kept_ms: Callable[[str], int]
    ) -> None:
        """Empties a store that cannot be continued."""
        self.store: Store = store
        self.spans: Mapping[TopicPartition, Span] = spans
        known, now_ms = store.read_partition_positions(), wall_clock_ms()
        for tp, span in spans.items():
            if (place := known.get(tp)) is None:
                continue
            if place.topic_id != span.topic_id or place.offset > span.end:
                why = "is not the partition that it was copied from"
            elif place.offset < span.start:
                why = "has lost records that the file lacks, by retention or a trim"
            # One offset behind is the marker of the last commit.
            elif place.offset + 1 < span.end and abs(now_ms - place.complete_ms) >= tombstones_kept_ms(tp.topic):
                why = "may have lost tombstones since"
            else:
                continue
            log.warning("a file of state is rebuilt, because %s[%d] %s", *tp, why)
            store.clear()
            known = {}
            break
        self.continued: Mapping[TopicPartition, Place] = known  # the places that the file had
        self.places: dict[TopicPartition, Place] = {
            tp: known.get(tp) or Place(span.topic_id, span.start, now_ms) for tp, span in spans.items()
        }

    @property
    def lagging_partitions(self) -> list[TopicPartition]:
        """The partitions that are not copied up to the ends in ``spans``."""
        return [tp for tp, place in self.places.items() if place.offset < self.spans[tp].end]

    def write_fetched_rows(self, tp: TopicPartition, rows: Mapping[bytes, Row], fetched: Fetched) -> None:
        """Writes the rows of fetched records."""
        place = self.places[tp]
        if fetched.offset > place.offset:
            place = Place(place.topic_id, fetched.offset, place.complete_ms if fetched.lag else wall_clock_ms())
            self.store.write_rows_and_offsets({tp.topic: rows}, {tp: place})
            self.places[tp] = place

    def write_committed_rows(self, rows: Mapping[str, Mapping[bytes, Row]], ends: Mapping[TopicPartition, int]) -> None:
        """Writes the rows of the task's own commit, whose records lie before ``ends``."""
        now_ms = wall_clock_ms()
        # The broker may not name the offset of a repeated batch. The next start then reads some records again.
        self.places = {
            tp: Place(place.topic_id, max(place.offset, ends.get(tp, 0)), now_ms) for tp, place in self.places.items()
        }
        self.store.write_rows_and_offsets(rows, self.places)
