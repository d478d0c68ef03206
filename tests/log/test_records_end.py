"""The end of a log's records, below the markers and aborted records at the log's end."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.log.reading.records_end import HEADERS, RecordsEnd
from tests.log.test_transactions import COMPACTED, compact_all, end, leader, settle, write

STEPS = st.tuples(
    st.sampled_from(["write", "write", "write", "abort", "abort", "commit", "plain", "compact"]), st.integers(1, 2)
)


@pytest.mark.second_tier
@given(st.lists(STEPS, min_size=10, max_size=50))
def test_the_records_end_behind_the_last_one_that_is_not_aborted(steps):
    log = leader(**COMPACTED)
    search, records, undecided = RecordsEnd(log), {-1}, {1: set(), 2: set()}
    for verb, producer in steps:
        if verb == "write":
            undecided[producer].add(write(log, producer, b"%d" % log.end_offset))
        elif verb == "plain":
            records.add(write(log, -1, b"%d" % log.end_offset))
        elif verb == "compact":
            compact_all(log)
            search = RecordsEnd(log)
        else:
            end(log, producer, verb == "commit")
            records |= undecided[producer] if verb == "commit" else set()
            undecided[producer] = set()
        settle(log)
        expected = max(records.union(*undecided.values())) + 1
        assert search.offset >= expected
        assert search.search_backwards(0) == expected and search.is_exact


def test_a_long_aborted_transaction_takes_several_calls_and_counts_until_its_marker_is_committed():
    log = leader(segment_bytes=50_000, index_interval_bytes=4096)
    search = RecordsEnd(log)
    for producer in (-1, *[1] * HEADERS):
        write(log, producer)
    settle(log)
    end(log, 1, False)
    assert search.search_backwards(0) == HEADERS + 1
    settle(log)
    assert 1 < search.search_backwards(0) < HEADERS and not search.is_exact
    assert search.search_backwards(0) == 1


def test_a_search_without_an_index_gives_up_on_the_safe_side():
    log = leader(segment_bytes=10**6, index_interval_bytes=10**6)
    for _ in range(HEADERS + 5):
        write(log, 1)
    end(log, 1, True)
    settle(log)
    assert RecordsEnd(log).search_backwards(0) == log.high_watermark
