"""How ``produce`` counts what became of its records."""

from __future__ import annotations

from logeion.cli.records.outcome import Outcome
from logeion.client.producer.batches import OutgoingBatch
from logeion.errors import MessageTooLargeError


def batch_of(outcome: Outcome, records: int) -> OutgoingBatch:
    batch = OutgoingBatch("t", 0, 0.0, (1, 0))
    for index in range(records):
        batch.entries.append((0, None, b"x" * 10, ()))
        outcome.track_record(batch, index)
    return batch


def test_each_record_is_published_refused_or_unanswered() -> None:
    outcome = Outcome()
    written, refused, unanswered = (batch_of(outcome, records) for records in (3, 2, 4))
    assert outcome.format_summary() == "0 records published, 0 not"
    written.done = refused.done = True
    refused.error = MessageTooLargeError("too large")
    outcome.count_finished_batches()
    outcome.count_finished_batches()
    assert (outcome.published, outcome.failed, outcome.first_error) == (3, 2, refused.error)
    outcome.unsent = 1
    outcome.count_rest_as_unanswered()
    unanswered.done = True
    outcome.count_finished_batches()
    assert (
        outcome.format_summary() == "3 records published, 7 not (4 without an answer: the brokers may have stored them)"
    )


def test_a_batch_that_was_cut_is_counted_by_its_parts() -> None:
    outcome = Outcome()
    parts = batch_of(outcome, 5).split(150)
    assert len(parts) > 1
    parts[0].done = True
    first = len(parts[0].entries)
    outcome.count_finished_batches()
    assert outcome.published == first
    for part in parts[1:]:
        part.done, part.error = True, MessageTooLargeError("too large")
    outcome.count_finished_batches()
    assert (outcome.published, outcome.failed) == (first, 5 - first)
