"""The format string of ``consume``."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.cli.records.record_format import printer_for_format
from logeion.client.positions import TopicPartition
from logeion.wire.records import Record

WHERE = TopicPartition("orders", 2)


def test_each_letter_prints_its_field():
    record = Record(7, 1000, None, b"tea", [("a", b"1"), ("b", None)])
    printed = printer_for_format(r"%t %p %o %T %d [%k] %K %v %s %V %S %h %% \x25v\n", False)(WHERE, [record])
    assert printed == b"orders 2 7 1000 1970-01-01T00:00:01.000+00:00 [] -1 tea tea 3 3 a=1,b= % %v\n"


def test_the_format_may_act_on_a_terminal_but_a_record_may_not():
    assert printer_for_format(r"\x1b[1m%v", True)(WHERE, [Record(value=b"\x1b[2J")]) == b"\x1b[1m\\x1b[2J"


@pytest.mark.parametrize("text", ["%", "%v %", "%q", "%\n"])
def test_an_unknown_field_is_refused(text):
    with pytest.raises(ValueError, match="is not a field"):
        printer_for_format(text, False)


@given(st.text(), st.binary())
def test_escaped_text_and_any_value_are_printed_unchanged(text, value):
    escaped = text.replace("\\", "\\\\").replace("%", "%%")
    assert printer_for_format(escaped + "%v", False)(WHERE, [Record(value=value)]) == text.encode() + value
