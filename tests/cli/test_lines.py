"""Lines of text as people save it, however it arrives; and the records in them."""

from __future__ import annotations

import codecs
import json
from collections.abc import Sequence

import hypothesis.strategies as st
import pytest
from hypothesis import given, seed, settings

from logeion.cli.records.items import BadLineError, Form, Items
from logeion.cli.records.lines import Lines, unescape_separator
from logeion.cli.records.objects import Objects
from logeion.cli.records.record_json import Item
from logeion.transcoding import UnreadableError

MARKED = {
    "utf-8": codecs.BOM_UTF8,
    "utf-16-le": codecs.BOM_UTF16_LE,
    "utf-16-be": codecs.BOM_UTF16_BE,
    "utf-32-le": codecs.BOM_UTF32_LE,
    "utf-32-be": codecs.BOM_UTF32_BE,
}


def pieces_of(data: bytes, cuts: Sequence[int]) -> list[bytes]:
    ends = sorted(cut % (len(data) + 1) for cut in cuts)
    found = [data[start:end] for start, end in zip([0, *ends], [*ends, len(data)], strict=True)]
    return [piece for piece in found if piece]


def lines_of(data: bytes, cuts: Sequence[int] = (), encoding: str | None = None) -> list[bytes]:
    items = Items([""], Form(encoding=encoding))
    return [item.value or b"" for piece in (*pieces_of(data, cuts), b"") for item in items.parse_chunk(piece)]


CUTS = st.lists(st.integers(0, 200), max_size=6)


@pytest.mark.second_tier
@seed(1)
@settings(max_examples=300, deadline=None, database=None)
@given(
    st.lists(st.text(st.characters(exclude_characters="\n\r\0", exclude_categories=["Cs"]), max_size=8), max_size=6),
    st.sampled_from(["\n", "\r\n"]),
    st.sampled_from(sorted(MARKED)),
    st.booleans(),
    CUTS,
)
def test_however_it_was_saved_the_lines_are_the_same(
    texts: list[str], end: str, encoding: str, ended: bool, cuts: list[int]
) -> None:
    text = end.join(texts) + (end if ended else "")
    expected = [line.encode() for line in texts]
    if not ended and expected and not expected[-1]:
        expected.pop()  # nothing stands behind the last line's end
    if ended and not texts:
        expected = [b""]
    assert lines_of(MARKED[encoding] + text.encode(encoding), cuts) == expected


@pytest.mark.second_tier
@seed(1)
@settings(max_examples=200, deadline=None, database=None)
@given(st.binary(max_size=60), CUTS)
def test_other_bytes_stay_as_they_are_however_they_arrive(data: bytes, cuts: list[int]) -> None:
    data = b"\x01" + data
    whole = data.split(b"\n")
    expected = [line.removesuffix(b"\r") for line in whole[:-1]] + [line for line in whole[-1:] if line]
    assert lines_of(data, cuts, "utf-8") == expected
    try:
        assert lines_of(data, cuts) == expected
    except BadLineError as error:  # some bytes are also text in UTF-16 or UTF-32
        assert b"\0" in data and "--encoding utf-8" in error.hint


def test_each_line_is_there_as_soon_as_it_has_ended() -> None:
    lines = Lines()
    assert lines.feed(b"one\ntw") == [b"one"]
    assert lines.feed(b"o\n") == [b"two"]
    assert lines.feed(b"\n") == [b""]
    assert lines.flush() == []


def test_a_line_without_end_is_refused_before_memory_is() -> None:
    lines = Lines(line_bytes_max=1000)
    with pytest.raises(UnreadableError, match="longer than"):
        for _ in range(11):
            lines.feed(b"x" * 100)


def test_a_mark_that_does_not_fit_is_named() -> None:
    with pytest.raises(BadLineError, match="line 1 is not utf-16"):
        lines_of(codecs.BOM_UTF16_LE + b"odd")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("\\t", b"\t"),
        (":", b":"),
        ("||", b"||"),
        ("±", "±".encode()),
        ("\\x1f", b"\x1f"),
        ("\\\\t", b"\\t"),
        ("\\", b"\\"),
        ("\\d", b"\\d"),
        ("\\x1", b"\\x1"),
    ],
)
def test_a_separator_may_be_written_as_in_other_tools(text: str, meant: bytes) -> None:
    assert unescape_separator(text) == meant


def items_of(data: bytes, form: Form) -> tuple[list[Item], list[str]]:
    items = Items(["some.txt"], form)
    found = [*items.parse_chunk(data), *items.parse_chunk(b"")]
    return found, items.notes


def test_lines_are_values_or_keys_and_values() -> None:
    assert items_of(b"a\nb", Form(key=b"k", partition=2))[0] == [Item(b"a", b"k", (), 2), Item(b"b", b"k", (), 2)]
    assert items_of(b"k\tv\t1\n \n\n", Form(separator=b"\t"))[0] == [Item(b"v\t1", b"k")]
    assert items_of(b'{"value": "a"}\n\n', Form(json=True, partition=3))[0] == [Item(b"a", None, (), 3)]


def test_headers_are_added_to_the_records_of_every_form() -> None:
    added = [("source", b"shop")]
    assert items_of(b"a", Form(headers=added))[0] == [Item(b"a", None, added)]
    assert items_of(b"k:a", Form(separator=b":", headers=added))[0] == [Item(b"a", b"k", added)]
    assert items_of(b'{"headers": {"a": null}}', Form(json=True, headers=added))[0][0].headers == [("a", None), *added]


@settings(max_examples=30)
@given(st.lists(st.tuples(st.text(max_size=8), st.sampled_from([None, 2])), max_size=4), st.integers(1, 40))
def test_objects_may_be_indented_as_by_rpk_however_they_arrive(
    records: list[tuple[str, int | None]], size: int
) -> None:
    headers = [{"key": "h", "value": "}"}]
    objects = [json.dumps({"key": text, "value": [text], "headers": headers}, indent=how) for text, how in records]
    data = "\n".join(objects).replace("\n", "\r\n").encode()
    items = Items([""], Form(json=True))
    found = [item for at in range(0, len(data) + size, size) for item in items.parse_chunk(data[at : at + size])]
    assert found == [Item(json.dumps([text]).encode(), text.encode(), [("h", b"}")]) for text, _ in records]


def test_an_object_without_its_end_is_refused_and_whole_objects_are_counted() -> None:
    with pytest.raises(BadLineError, match="truncated"):
        items_of(b'{\n  "value": "a"\n', Form(json=True))
    assert (
        Items([""], Form(json=True)).discard_remaining_records(b'{\n  "key": "a",\n  "value": "b"\n}\n{"value": "c"}\n')
        == 2
    )
    with pytest.raises(UnreadableError, match="an object is longer"):
        Objects(10).join_multiline_objects([b"{", b'"value": "long"'])


def test_what_is_unusual_about_a_file_is_said() -> None:
    assert items_of("a\nb\n".encode("utf-16"), Form())[1] == ["some.txt is UTF-16; published as UTF-8: 2 lines"]
    found, notes = items_of(b"a\n\n", Form())
    assert [item.value for item in found] == [b"a", b""] and "last line of some.txt is empty" in notes[0]
    assert "carriage return" in items_of(b"a\rb\r", Form())[1][0]
    assert items_of(b"a\r\nb\r\n", Form())[1] == items_of(b"\n", Form())[1] == []


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ('{"value": "é caf\udce9"}', "--encoding"),
        ('[\n{"value": "a"}\n]', "jq -c ."),
        ('[{"value": "a"}]', "jq -c '.[]'"),
        ('{"value": "a"}\r{"value": "b"}', "tr '\\r'"),
        ('{"id": 1}', "without --input json"),
        ('"text"', "without --input json"),
        ('{"value": {"é": "caf\udce9"}}', "--encoding"),
        ('{"value": {}, "value_schema_id": 1}', "--subject"),
        ('{"partition": "0"}', 'write {"value"'),
    ],
)
def test_json_of_another_kind_gets_the_hint_that_helps(text: str, hint: str) -> None:
    with pytest.raises(BadLineError, match=r"line 1 of some[.]txt") as caught:
        items_of(text.encode("utf-8", "surrogateescape"), Form(json=True))
    assert hint in caught.value.hint


def test_a_bad_line_names_itself_and_the_records_before_it_are_there() -> None:
    items = Items(["one", "two"], Form(separator=b":"))
    assert len([*items.parse_chunk(b"a:1\nb:2"), *items.parse_chunk(b"")]) == 2
    reading = items.parse_chunk(b"c:3\nd\ne:5\n\n")
    assert next(reading).key == b"c"
    with pytest.raises(BadLineError, match="line 2 of two has no ':'"):
        next(reading)
    assert (
        items.discard_remaining_records() == 1
        and items.discard_remaining_records(b"f:6\ng:7") == 1
        and items.discard_remaining_records(b"") == 1
    )
