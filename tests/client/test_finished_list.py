"""The list of finished records: its format, and seeded properties of its reader."""

from __future__ import annotations

import base64
import random
from types import SimpleNamespace

import msgspec
import pytest

from logeion.client import finished_list
from logeion.client.finished_list import (
    PREFIX,
    FinishedList,
    Subject,
    add_finished,
    count_bits,
    format_list,
    join_lists,
    parse_list,
)
from logeion.client.handlers.mailboxes import PROBE_SHARE, STEP_RECORDS, WINDOW_BITS
from logeion.client.positions import EPOCHS_MAX

SUBJECT = Subject("cluster", "billing", "id", 2, 1000)


def draw_list(draw, start, span, epochs=1):
    share = draw.choice([0.001, 0.05, 1 / 3, 0.5, 0.9, 0.999])
    unfinished = draw.sample(range(start, start + span - 1), min(int(span * share), 20_000, span - 1))
    firsts = [start, *sorted(draw.sample(range(start + 1, start + span), min(epochs, span) - 1))]
    return FinishedList(start + span, tuple(sorted(unfinished)), tuple((at, 2**30 + n) for n, at in enumerate(firsts)))


def skipped(listed, offsets, epoch_of):
    records = [SimpleNamespace(offset=offset) for offset in offsets]
    left = records if listed is None else listed.drop_finished(records, lambda after: epoch_of(after - 1))
    return set(offsets) - {record.offset for record in left}


@pytest.mark.parametrize("seed", range(12))
def test_20_000_offsets_of_any_pattern_fit_4_096_characters_and_are_read_back(seed):
    draw = random.Random(seed)
    subject = SUBJECT._replace(offset=draw.choice([0, 2**40]))
    listed = draw_list(draw, subject.offset, WINDOW_BITS + STEP_RECORDS, draw.choice([1, EPOCHS_MAX + 1]))
    metadata = format_list(listed, subject)
    assert len(metadata.encode()) <= 4096 and parse_list(metadata, subject) == listed


def test_a_window_with_all_its_probes_fits():
    listed = draw_list(random.Random(0), 1000, int(WINDOW_BITS * (1 + PROBE_SHARE)) + STEP_RECORDS, 20)
    assert parse_list(format_list(listed, SUBJECT), SUBJECT) == listed


def test_no_pattern_takes_more_than_a_bit_for_each_offset():
    draw = random.Random(0)
    for _ in range(5000):
        offsets = draw.randrange(1, 30_000)
        assert count_bits(draw.randint(1, offsets), offsets)[0] <= offsets


def test_one_unfinished_record_before_a_billion_finished_ones_takes_a_few_characters():
    listed = FinishedList(10**9, (1000,), ((1000, 3),))
    assert len(metadata := format_list(listed, SUBJECT)) < 60 and parse_list(metadata, SUBJECT) == listed


@pytest.mark.parametrize("seed", range(20))
def test_a_list_that_is_too_long_loses_its_end_and_claims_nothing_more(seed):
    draw = random.Random(seed)
    listed = draw_list(draw, 1000, draw.choice([40_000, 10**6, 10**12]), draw.choice([1, 5]))
    metadata = format_list(listed, SUBJECT)
    read = parse_list(metadata, SUBJECT)
    assert len(metadata) <= 4096 and read.end <= listed.end and read.epochs == listed.epochs
    assert read.unfinished == tuple(offset for offset in listed.unfinished if offset < read.end)


@pytest.mark.parametrize(
    "other", [{"cluster_id": "standby"}, {"group": "mail"}, {"topic_id": "new"}, {"partition": 3}, {"offset": 999}]
)
def test_a_list_counts_only_for_what_it_was_written_for(other):
    metadata = format_list(FinishedList(1010, (1000,), ((1000, 3),)), SUBJECT)
    assert parse_list(metadata, SUBJECT) and parse_list(metadata, SUBJECT._replace(**other)) is None


def test_only_records_of_the_listed_epochs_are_skipped():
    listed = FinishedList(10, (0, 4), ((0, 3), (5, 4)))
    assert skipped(listed, range(12), listed.epoch_at) == {1, 2, 3, 5, 6, 7, 8, 9}
    assert skipped(listed, range(12), lambda offset: 3 if offset < 3 else 5) == {1, 2}
    assert skipped(listed, range(12), lambda _: 3) == {1, 2, 3}  # a replica that has never seen epoch 4
    assert not skipped(FinishedList(10, (0,), ((0, -1),)), range(12), lambda _: -1)


@pytest.mark.parametrize("seed", range(30))
def test_parts_and_joins_of_lists_claim_exactly_what_their_sources_do(seed):
    draw = random.Random(seed)
    near, far = (draw_list(draw, 0, draw.randrange(2, 60), draw.randrange(1, 4)) for _ in range(2))
    start, end = sorted(draw.choices(range(70), k=2))
    for source in (near, far):
        claimed = [skipped(listed, range(70), source.epoch_at) for listed in (near, far)]
        assert skipped(near.between(start, end), range(70), source.epoch_at) == claimed[0] & set(range(start, end))
        beyond = {offset for offset in claimed[1] if offset >= near.end}
        assert skipped(join_lists(near, far), range(70), source.epoch_at) == claimed[0] | beyond


def test_a_list_gains_only_records_whose_epoch_is_the_same_and_skips_no_huge_gap():
    near, epochs = FinishedList(14, (10, 12), ((10, 1),)), [(0, 1), (16, 2)]
    finished = {9: 1, 12: 1, 15: 1, 17: 1, 18: 2, 10**12: 2}
    assert add_finished(near, 10, finished, epochs) == FinishedList(19, (10, 14, 16, 17), ((10, 1), (16, 2)))
    assert add_finished(None, 16, finished, epochs) == FinishedList(19, (16, 17), ((16, 2),))
    assert add_finished(near, 10, {}, epochs) == near and add_finished(None, 16, {17: 1}, epochs) is None


def damage(draw, text):
    at, other = draw.randrange(len(text)), chr(draw.choice([draw.randrange(128), draw.randrange(0x11000)]))
    return draw.choice(
        [
            text[:at],
            text[at:],
            text[:at] + text[at + 1 :],
            text[:at] + other + text[at:],
            text[:at] + other + text[at + 1 :],
            text + other,
            text.replace(":1:", ":2:"),
            text.swapcase(),
            PREFIX + base64.b85encode(draw.randbytes(draw.randrange(40))).decode(),
            base64.b64encode(draw.randbytes(20)).decode(),
            '{"host": "web-1"}',
        ]
    )


@pytest.mark.parametrize("seed", range(10))
def test_foreign_or_damaged_metadata_is_no_list_or_the_same_one(seed):
    draw = random.Random(seed)
    for _ in range(300):
        listed = draw_list(draw, 1000, draw.randrange(2, 300), draw.randrange(1, 4))
        assert parse_list(damage(draw, format_list(listed, SUBJECT)), SUBJECT) in (None, listed)


@pytest.mark.parametrize("seed", range(5))
def test_a_wrong_body_with_the_right_check_raises_nothing(seed):
    draw = random.Random(seed)
    for _ in range(500):
        parts = [-1, 0, 7, 64, 2**63, None, "x", [], [[0, 1]], [[5]], draw.randbytes(draw.randrange(9))]
        body = draw.choice([draw.randbytes(9), msgspec.msgpack.encode(draw.choices(parts, k=draw.choice([3, 4, 4])))])
        text = base64.b85encode(finished_list._compute_check(SUBJECT, body) + body).decode()
        assert isinstance(parse_list(PREFIX + text, SUBJECT), FinishedList | None)
