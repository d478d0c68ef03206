"""Durations and sizes with units."""

import string
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.cli.kit.common import CliError, parse_setting_lists
from logeion.cli.kit.units import Duration
from logeion.units import convert_setting_units

seeded = settings(derandomize=True, max_examples=60, deadline=None, database=None)
MILLISECONDS = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
BYTES = {"B": 1, "kB": 10**3, "M": 10**6, "GB": 10**9, "TB": 10**12, "KiB": 2**10, "MiB/s": 2**20, "Gi": 2**30}


@seeded
@given(st.lists(st.tuples(st.integers(0, 10**18), st.sampled_from(list(MILLISECONDS))), min_size=1, max_size=3))
def test_a_duration_is_the_exact_sum_of_its_parts(parts):
    text = "".join(f"{number}{unit}" for number, unit in parts)
    assert convert_setting_units("retention.ms", text) == str(sum(n * MILLISECONDS[unit] for n, unit in parts))


@seeded
@given(st.integers(0, 10**18), st.sampled_from(list(BYTES)), st.sampled_from([str, str.lower, str.upper]))
def test_a_size_is_exact_and_a_fraction_of_a_byte_counts_as_one(tenths, unit, case):
    text = f"{tenths // 10}.{tenths % 10}{case(unit)}"
    assert convert_setting_units("retention.bytes", text) == str(-(-tenths * BYTES[unit] // 10))


@seeded
@given(st.text(string.digits + ".-+ _edhmsMkKiB/٣"), st.sampled_from(["segment.ms", "segment.bytes"]))
def test_any_text_stays_or_becomes_a_number_or_is_refused(text, name):
    with suppress(ValueError):
        assert (found := convert_setting_units(name, text)) == text or found.isdigit()
    assert convert_setting_units("errors.deadletterqueue.topic.name", text) == text


def test_the_name_of_a_setting_says_its_unit():
    typed = "retention.ms=1.5h,a.minutes=1d,a.seconds=2m,leader.replication.throttled.rate=1MB/s,b.ms=-1,c.bytes=10"
    assert list(parse_setting_lists([typed], "-c").values()) == ["5400000", "1440", "120", "1000000", "-1", "10"]


@pytest.mark.parametrize(
    "typed", ["retention.ms=6M", "retention.ms=1GB", "segment.bytes=7d", "a.minutes=90s", "a.ms=1,5h"]
)
def test_a_unit_that_does_not_fit_is_refused_by_name(typed):
    with pytest.raises(CliError, match=f"{typed} is not valid"):
        parse_setting_lists([typed], "-c")


def test_an_option_takes_the_same_durations_and_plain_seconds():
    assert [Duration().convert(text, None, None) for text in ("200ms", ".5", "5", "1m30s", 2.0)] == [0.2, 0.5, 5, 90, 2]
