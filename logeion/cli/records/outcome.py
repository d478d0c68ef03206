"""Counts published and failed records for ``produce``. It counts by batch, so that a million records cost little."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.producer.batches import OutgoingBatch


class Outcome:
    """The counts of one run. ``published`` and ``failed`` are up to date after ``count_finished_batches``."""

    def __init__(self) -> None:
        self.published: int = 0
        self.failed: int = 0
        self.first_error: Exception | None = None
        self.unsent: int = 0  # read, but not given to the producer
        self.unanswered: int = 0  # sent without an answer: the brokers may have stored them
        self.more: bool = False  # there are more unsent records than were counted
        self._counts: dict[OutgoingBatch, int] = {}

    def track_record(self, batch: OutgoingBatch, index: int) -> None:
        """Records that the producer has put a record into this batch, at this index."""
        self._counts[batch] = index + 1

    def count_finished_batches(self) -> None:
        """Counts the records of the batches that were answered."""
        left = {}
        for whole, all_of_it in self._counts.items():
            for batch, records in _sub_batches_with_counts(whole, all_of_it):
                if not batch.done:
                    left[batch] = records
                elif batch.error is None:
                    self.published += records
                else:
                    self.failed += records
                    self.first_error = self.first_error or batch.error
        self._counts = left

    def count_rest_as_unanswered(self) -> None:
        """Counts all records that have no answer yet as unanswered."""
        self.count_finished_batches()
        self.unanswered += sum(self._counts.values())
        self._counts.clear()

    def set_total_records(self, records: int) -> None:
        """Takes the number of all records of the input, which gives the exact number of unsent ones."""
        self.unsent, self.more = max(0, records - self.published - self.failed - self.unanswered), False

    def format_summary(self) -> str:
        """A text with the number of published and of other records."""
        lost = self.failed + self.unanswered + self.unsent
        text = f"{format_count(self.published, 'record')} published, {'at least ' if self.more else ''}{lost} not"
        if self.unanswered:
            text += f" ({self.unanswered} without an answer: the brokers may have stored them)"
        return text


def _sub_batches_with_counts(batch: OutgoingBatch, records: int) -> Iterator[tuple[OutgoingBatch, int]]:
    """The batches that now hold these records, with their counts: the producer splits batches that are too large."""
    if not batch.parts:
        yield batch, records
        return
    ends = [start for start, _ in batch.parts[1:]] + [records]
    for (start, part), end in zip(batch.parts, ends, strict=True):
        yield from _sub_batches_with_counts(part, end - start)
