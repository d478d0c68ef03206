"""Times as people type them: the parser, and each command's options."""

import math
import string
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import click
import pytest
from click.testing import CliRunner
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.cli.kit.units import Duration, parse_time_option
from logeion.cli.main import cli
from logeion.units import parse_time_ms

seeded = settings(derandomize=True, max_examples=200, deadline=None, database=None)
EPOCH, MS = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)
BERLIN, SANTIAGO = ZoneInfo("Europe/Berlin"), ZoneInfo("America/Santiago")
NOW = 1_793_536_200_000  # 2026-11-01T12:30Z
zones = st.sampled_from([UTC, BERLIN, SANTIAGO, ZoneInfo("Asia/Calcutta"), ZoneInfo("Australia/Lord_Howe")])
moments = st.integers(10**9, 4 * 10**12)


@seeded
@given(moments, zones, zones, st.sampled_from("T "))
def test_a_time_with_an_offset_and_its_number_mean_the_same_in_each_zone(ms, written_in, read_in, separator):
    text = (EPOCH + ms * MS).astimezone(written_in).isoformat(separator)
    assert parse_time_ms(text, NOW, read_in) == parse_time_ms(str(ms), NOW, read_in) == ms


@seeded
@given(moments | st.integers(1_792_882_000_000, 1_792_900_000_000), zones)
def test_a_local_time_is_exact_or_refused_because_it_occurs_twice(ms, zone):
    local = (EPOCH + ms * MS).astimezone(zone)
    text = local.replace(tzinfo=None).isoformat()
    if local.replace(fold=0).utcoffset() == local.replace(fold=1).utcoffset():
        assert parse_time_ms(text, NOW, zone) == ms
    else:
        with pytest.raises(ValueError, match="occurs twice"):
            parse_time_ms(text, NOW, zone)


@seeded
@given(moments, zones)
def test_today_and_yesterday_begin_at_the_first_moment_of_their_local_day(now, zone):
    def day_of(ms):
        return (EPOCH + ms * MS).astimezone(zone).date()

    for back, word in enumerate(("today", "yesterday")):
        start = parse_time_ms(word, now, zone)
        assert day_of(start - 1) < day_of(start) == day_of(now) - timedelta(days=back)


@seeded
@given(st.integers(0, 10**6), st.integers(0, 59), st.sampled_from(["", "-", "@", " "]))
def test_an_age_counts_back_from_now_and_ends_in_1970(hours, minutes, before):
    assert parse_time_ms(f"{before}{hours}h{minutes}m", NOW) == max(0, NOW - (60 * hours + minutes) * 60_000)


@seeded
@given(st.text(string.digits + "-+:. TZWhdm@٣") | st.text() | st.datetimes().map(datetime.isoformat), zones)
def test_any_text_is_a_timestamp_of_the_protocol_or_is_refused_with_advice(text, zone):
    try:
        assert 0 <= parse_time_ms(text, NOW, zone) < 2**63
    except ValueError as error:
        assert any(words in str(error) for words in ("write 2026", "too large", "add its offset"))


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("now", "2026-11-01T12:30"),
        ("90s", "2026-11-01T12:28:30"),
        ("1h30m", "2026-11-01T11:00"),
        ("7d", "2026-10-25T12:30"),
        ("Yesterday", "2026-10-30T23:00"),
        ("2026-11-01", "2026-10-31T23:00"),
        ("20261101", "2026-10-31T23:00"),
        ("2026-11-01T12:30", "2026-11-01T11:30"),
        ("2026-11-01T24:00", "2026-11-01T23:00"),
        ("2026-10-25T02:30+01:00", "2026-10-25T01:30"),
        ("1500", "1970-01-01T00:00:01.500"),
        ("0001-01-01", "1970-01-01"),
        ("2026-11-01_12:30", "2026-11-01T11:30"),
    ],
)
def test_a_spelling_has_its_meaning(text, meant):
    assert EPOCH + parse_time_ms(text, NOW, BERLIN) * MS == datetime.fromisoformat(meant).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    "text",
    ["", "1M", "1y", "1h30", "+1h", "-1", "1,5h", "12:30", "01/02/2026", "2026-11-01+02:00", "2026-03-29T02:30"],
)
def test_an_ambiguous_spelling_is_refused(text):
    with pytest.raises(ValueError, match=r"write 2026|does not exist"):
        parse_time_ms(text, NOW, BERLIN)


def test_a_day_whose_midnight_is_skipped_begins_at_one():
    start = datetime(2026, 9, 6, 1, tzinfo=timezone(timedelta(hours=-3)))
    assert EPOCH + parse_time_ms("2026-09-06", NOW, SANTIAGO) * MS == start


def test_the_calendars_last_day_is_a_time_in_the_local_zone_too():
    assert (EPOCH + parse_time_ms("9999-12-31", NOW) * MS).date() == datetime.max.date()


def test_only_an_unlikely_number_gets_a_warning(capsys):
    for text in ("1800000000", "1971-01-01", "5000w", "1800000000000"):
        parse_time_option("--since", text)
    assert capsys.readouterr().err.count("warning") == 1


def list_options(command=cli, path=()):
    yield from ((" ".join(path), option) for option in command.params if isinstance(option, click.Option))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from list_options(command.get_command(context, name), (*path, name))


def test_each_option_of_a_time_takes_the_same_spellings_and_gives_the_same_error(tmp_path, monkeypatch):
    class ParsedError(Exception):
        pass

    def parse_and_stop(text, now_ms):
        raise ParsedError(parse_time_ms(text, NOW))

    monkeypatch.setattr("logeion.units.parse_time_ms", parse_and_stop)
    names = {"topic copy": ["a", "b"], "export": ["a", str(tmp_path)]}
    options = [(path, option) for path, option in list_options() if "TIME" in (option.metavar or "")]
    assert {"consume", "export", "group reset", "queue reset", "topic copy", "topic trim"} <= dict(options).keys()
    for path, option in options:
        at, name = "@" * ("@" in option.metavar), option.opts[0]
        command = [*path.split(), *names.get(path, ["a"]), name]
        for text in ("1h", "7d", "now", "yesterday", "2026-11-01", "2026-11-01T12:30Z", "1800000000000"):
            ended = CliRunner().invoke(cli, [*command, at + text]).exception
            assert isinstance(ended, ParsedError) and ended.args == (parse_time_ms(text, NOW),), (command, text)
        refused = CliRunner().invoke(cli, [*command, at + "1M"])
        assert refused.exit_code == 2 and f"{name} '{at}1M': write 2026-11-01T12:30, an age" in refused.output


def test_each_option_of_a_duration_takes_units():
    options = [
        (path, option)
        for path, option in list_options()
        if option.metavar == "SECONDS" or option.name.endswith(("_s", "seconds", "timeout"))
    ]
    assert options and [(path, option.name) for path, option in options if not isinstance(option.type, Duration)] == []
    assert Duration(0, math.inf).convert("2w", None, None) == 1_209_600
