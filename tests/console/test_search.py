"""The search for records in segment files, also in files with the gaps that compaction leaves."""

from __future__ import annotations

import json
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from logeion.admin_api.contains import has_text
from logeion.admin_api.shapes import Found, Search, Shown
from logeion.console.search import format_bytes_preview, search_records
from logeion.log.reading.view import LogView
from logeion.wire.records import Record, build_batch


def pages(data: bytes, wanted: Search) -> list[Found]:
    """The results of searches that continue each other in a log with this content."""
    found = []
    with tempfile.TemporaryDirectory() as folder, closing(LogView(folder)) as view:
        Path(folder, f"{0:020}.log").write_bytes(data)
        batch_at = partial(
            view.locate_batches, max_bytes=0, end_offset=wanted.high, end_segment=0, end_position=len(data)
        )
        while wanted.low < wanted.high:
            found.append(search_records(batch_at, lambda batch, header: "", wanted))
            assert found[-1].high - found[-1].low < wanted.high - wanted.low
            wanted = replace(wanted, low=found[-1].low, high=found[-1].high)
    return found


def batch_of(*offsets: int) -> bytes:
    return build_batch([Record(offset, 0, None, b"%d" % offset) for offset in offsets])


@pytest.mark.second_tier
@given(
    offsets=st.sets(st.integers(0, 60)).map(sorted),
    size=st.integers(1, 5),
    wanted=st.builds(
        Search,
        partition=st.just(0),
        low=st.integers(0, 30),
        high=st.integers(20, 90),
        backward=st.booleans(),
        contains=st.sampled_from(["", "1"]),
        limit=st.integers(1, 9),
        cut=st.just(9),
        share=st.sampled_from([1e-9, 1.0]),
    ),
)
def test_searches_that_continue_each_other_find_each_match_once(offsets: list[int], size: int, wanted: Search) -> None:
    found = pages(b"".join(batch_of(*offsets[at : at + size]) for at in range(0, len(offsets), size)), wanted)
    matches = [offset for offset in offsets if wanted.low <= offset < wanted.high and wanted.contains in str(offset)]
    assert [record.offset for page in found for record in page.records] == sorted(matches, reverse=wanted.backward)
    assert all(len(page.records) <= wanted.limit and (wanted.share == 1 or page.searched <= size) for page in found)


@pytest.mark.parametrize("backward", [False, True])
def test_each_record_counts_as_searched_once_also_if_it_lacks_the_text(backward: bool) -> None:
    data = batch_of(*range(20)) + batch_of(*range(20, 40))
    found = pages(data, Search(partition=0, low=3, high=32, backward=backward, contains="7", limit=1))
    assert [page.searched for page in found] == [5, 10, 10, 4]


@pytest.mark.parametrize("backward", [False, True])
def test_a_search_by_field_ends_before_a_value_that_it_has_no_room_to_send_whole(backward: bool) -> None:
    batch = build_batch([Record(offset, 0, None, bytes(10)) for offset in range(5)])
    found = pages(batch, Search(partition=0, high=5, backward=backward, field="id", whole_bytes=25))
    assert [len(page.records) for page in found] == [2, 2, 1]
    sent = [record.offset for page in found for record in page.records if record.value and record.value.whole]
    assert sent == sorted(range(5), reverse=backward)


def test_a_damaged_batch_and_a_huge_one_are_named_and_passed() -> None:
    huge = build_batch([Record(2, 0, None, bytes(33 * 2**20))], codec=4)
    found = pages(batch_of(0, 1)[:-1] + b"\7" + huge + batch_of(3), Search(partition=0, high=4))
    notes = [record.note.partition(":")[0] for page in found for record in page.records]
    assert notes == ["offsets 0 to 1 cannot be shown", "offsets 2 to 2 cannot be shown", ""]


def test_text_that_is_cut_inside_a_character_stays_text() -> None:
    assert format_bytes_preview("aä".encode(), 2) == Shown("a", 3, False, True)
    assert format_bytes_preview(b"a\xc3", 2) == Shown("61 c3", 2, True, False)


@given(st.text(), st.text(min_size=1), st.booleans())
def test_a_text_is_found_however_json_has_escaped_it(before: str, text: str, ascii_only: bool) -> None:
    assert has_text(json.dumps([before + text], ensure_ascii=ascii_only).encode(), text)


@pytest.mark.parametrize(
    ("text", "offsets"),
    [("Ö/<", [0]), ("ö", []), ('"id": 7', [0]), ("ff 01", [1]), ("69 64", []), ("trace: abc", [1]), (".*", [])],
)
def test_a_search_matches_what_is_shown(text: str, offsets: list[int]) -> None:
    escaped = Record(offset=0, timestamp=0, value=rb'{"id":7,"to":"\u00D6\/\u003c"}')
    binary = Record(offset=1, timestamp=0, value=b"\xff\1", headers=[("trace", b"abc")])
    [found] = pages(build_batch([escaped, binary]), Search(partition=0, high=2, contains=text))
    assert [record.offset for record in found.records] == offsets


@pytest.mark.parametrize("backward", [False, True])
@pytest.mark.parametrize("undecided_max", [0, 1, 9])
def test_records_that_may_name_a_schema_go_whole_to_a_node_that_asks_for_them(
    backward: bool, undecided_max: int
) -> None:
    values = [bytes(10), bytes(10), bytes(10), b"tea", bytes(99), b"coffee", bytes(10)]
    batch = build_batch([Record(offset=offset, timestamp=0, value=value) for offset, value in enumerate(values)])
    wanted = Search(partition=0, high=7, backward=backward, contains="tea", whole_bytes=25, undecided_max=undecided_max)
    found = pages(batch, wanted)
    assert [record.offset for page in found for record in page.records if not record.value.whole] == [3]
    assert sorted(offset for page in found for offset in page.undecided) == ([0, 1, 2, 6] if undecided_max else [])
    assert sum(page.too_large for page in found) == bool(undecided_max)
    assert max(len(page.undecided) for page in found) <= undecided_max
