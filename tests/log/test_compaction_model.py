"""The cleaner keeps what a dictionary would keep. `make test-compiled` runs this on the compiled build too."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from logeion.log.cleaner.offset_map import MARKS_PER_KEY
from logeion.log.log import Log
from logeion.wire.records import Record, build_batch, decode_batch_records
from tests.log.test_transactions import COMPACTED, compact_all, end, leader, put
from tests.log.world import NOW, batches_of

BATCH_MAX, NO_PRODUCER = 5, -1
KEYS = st.sampled_from([b"", b"\0", b"a", b"a\0", b"12345678", b"12345678a", b"12345678b", b"k" * 300])
HEADERS = st.sampled_from([[], [("h", None), ("", b"x")]])
ROWS = st.tuples(st.sampled_from([NOW, NOW + 1, NOW - 10**6]), KEYS, st.sampled_from([None, b"", b"v" * 70]), HEADERS)
WRITES = st.tuples(
    st.just("write"),
    st.sampled_from([NO_PRODUCER, 1, 2]),
    st.integers(0, 4),
    st.lists(ROWS, min_size=1, max_size=BATCH_MAX),
)
ENDS = st.tuples(st.just("end"), st.sampled_from([1, 2]), st.booleans())
COMPACTIONS = st.tuples(st.just("compact"), st.sampled_from([0, 6, 11]))


@dataclass
class Model:
    """A log, and the records that it must have."""

    log: Log
    now: int = NOW
    records: dict[int, Record] = field(default_factory=dict)
    open: dict[int, list[int]] = field(default_factory=dict)
    aborted: set[int] = field(default_factory=set)
    horizons: dict[int, int] = field(default_factory=dict)
    clean_end: int = 0

    def write(self, producer: int, codec: int, rows: list[tuple]) -> None:
        records = [Record(index, *row) for index, row in enumerate(rows)]
        batch = build_batch(records, codec=codec, producer_id=producer, producer_epoch=0, transactional=producer >= 0)
        for offset, record in enumerate(records, put(self.log, batch)):
            self.records[offset] = replace(record, offset=offset)
            if producer != NO_PRODUCER:
                self.open.setdefault(producer, []).append(offset)

    def end(self, producer: int, commit: bool) -> None:
        if offsets := self.open.pop(producer, None):
            end(self.log, producer, commit)
            self.aborted.update(() if commit else offsets)

    def compact(self, later_ms: int) -> None:
        self.now += later_ms
        stable = min((offsets[0] for offsets in self.open.values()), default=self.log.end_offset)
        limit = max(base for base in (*self.log.segments, self.log.end_offset) if base <= stable)
        if limit > self.clean_end:
            self._drop_below(limit)
        compact_all(self.log, self.now)
        batches = [(data, header) for header, data in batches_of(self.log) if not header.is_control]
        found = [record for batch in batches for record in decode_batch_records(*batch, max_bytes=2**20)]
        assert found == list(self.records.values())

    def _drop_below(self, limit: int) -> None:
        self.clean_end = limit
        below = [record for record in self.records.values() if record.offset < limit]
        last = {record.key: record for record in below if record.offset not in self.aborted}
        for record in below:
            horizon = self.horizons.setdefault(record.offset, self.now + self.log.config.delete_retention_ms)
            if last.get(record.key) is not record or (record.value is None and self.now > horizon):
                del self.records[record.offset]


# More records in one round than a map with room for eight keys has marks.
BEYOND_THE_MARKS = [
    ("write", NO_PRODUCER, number % 5, [(NOW, b"%d" % (number // 40), None if number % 2 else b"v", [])] * 3)
    for number in range(8 * MARKS_PER_KEY)
]


@pytest.mark.second_tier
@example(BEYOND_THE_MARKS, 8, 2**20)
@given(
    st.lists(WRITES | ENDS | COMPACTIONS, min_size=8, max_size=30),
    st.sampled_from([BATCH_MAX, 8, 1000]),
    st.sampled_from([2500, 2**20]),
)
def test_the_cleaner_agrees_with_a_dictionary(steps: list[tuple], keys: int, segment_bytes: int) -> None:
    model = Model(leader(**COMPACTED, compaction_keys=keys, max_decoded_records=BATCH_MAX, segment_bytes=segment_bytes))
    for name, *arguments in steps:
        getattr(model, name)(*arguments)
    model.end(1, True)
    model.end(2, False)
    for _ in range(2):
        model.write(NO_PRODUCER, 0, [(NOW, b"last", b"", [])])
        model.compact(11)
    assert all(record.value is not None for record in model.records.values())
