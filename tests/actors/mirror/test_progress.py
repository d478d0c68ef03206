"""What a copy stores of its progress, and when it skips the records that the source has deleted."""

from __future__ import annotations

import pytest

from logeion.actors.metadata.mirrors import CopyProgress
from logeion.wire import mirrors
from tests.actors.mirror.test_machine import DAY_MS, Log, Pair, batch


def store(pair):
    """As the metadata log does."""
    if record := pair.copy.unsaved_state():
        pair.assigned = pair.copy.assigned = pair.assigned._replace(stored=record.progress)


def caught_up(retention_ms=None, **changes):
    pair = Pair(batch(0, 9), retention_ms=retention_ms)
    pair.assigned = pair.assigned._replace(**changes)
    pair.restart()
    assert pair.run() == (mirrors.COPYING, 0, 10)
    return pair


@pytest.mark.parametrize(
    ("stores", "away_ms", "state"),
    [(True, DAY_MS, mirrors.COPYING), (True, DAY_MS + 1, mirrors.COMPACTED), (False, 1, mirrors.COMPACTED)],
)
def test_a_restarted_copy_of_a_quiet_compacted_topic_knows_how_long_it_was_away(stores, away_ms, state):
    pair = caught_up(DAY_MS)
    pair.now_ms = 10 * DAY_MS
    pair.run()
    if stores:
        store(pair)
    pair.restart()
    pair.now_ms += away_ms
    pair.source.batches.append(batch(15, 19, at_ms=pair.now_ms))
    assert pair.run() == (state, 0, 20 if state == mirrors.COPYING else 10)


@pytest.mark.parametrize(("retention_ms", "stored_at"), [(DAY_MS, [2, 4, 6]), (None, [])])
def test_only_a_compacted_copy_stores_its_time_and_not_after_each_fetch(retention_ms, stored_at):
    pair, hours = caught_up(retention_ms), []
    for hour in range(1, 7):
        pair.now_ms = hour * DAY_MS // 24
        pair.run()
        if pair.copy.unsaved_state():
            hours.append(hour)
        store(pair)
    assert hours == stored_at


def overtake(pair):
    """The source deletes the offsets below 20. Returns the deletion that the copy asks for."""
    pair.source = Log(batch(20, 29), start=20)
    pair.copy.on_offset_out_of_range()
    return pair.copy.on_source_bounds(20, 30)


@pytest.mark.parametrize("changes", [{"topic": "shop-repartition"}, {"follow_start": True}], ids=str)
def test_an_overtaken_copy_that_may_skip_empties_its_log_and_begins_again(changes):
    pair = caught_up(**changes)
    deletion = overtake(pair)
    assert (deletion.expected_end, deletion.trim_to) == (10, 10) and not deletion.records
    pair.target.start = deletion.trim_to
    assert pair.run() == (mirrors.COPYING, 20, 30)
    assert pair.copy.unsaved_state().progress == CopyProgress(skipped=(10, 20))


@pytest.mark.parametrize("topic", ["shop", "repartition", "shop-repartition-log"])
def test_any_other_overtaken_copy_stops_and_keeps_its_records(topic):
    pair = caught_up(topic=topic)
    assert overtake(pair) is None
    assert pair.run() == (mirrors.DELETED, 0, 10)
    assert "--follow-start" in pair.copy.status().error
