"""A fetch may pass a gap at the end of a log only if that gap is meant."""

from msgspec.structs import replace

from logeion.actors.gateway.records.slices import trailing_gap_batch
from logeion.log.disk import gaps
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from logeion.log.reading.view import LogView
from logeion.wire.batch import read_header
from tests.actors.gateway.test_fetch import state


def test_only_an_allowed_gap_is_passed_and_no_open_transaction(tmp_path):
    view, at_end = LogView(str(tmp_path)), replace(state(5), segment=5)
    assert not trailing_gap_batch(view, at_end, 2, False), "a missing segment"
    gaps.allow_gaps_below(Store(Files(), str(tmp_path)), 9, 9)
    assert read_header(trailing_gap_batch(view, at_end, 2, False)).next_offset == 5
    assert not trailing_gap_batch(view, state(5), 2, False), "a short segment"
    held = replace(state(9), segment=5, unstable_from=5, stable_segment=5)
    assert read_header(trailing_gap_batch(view, held, 2, True)).next_offset == 5
    assert not trailing_gap_batch(view, held, 5, True)
