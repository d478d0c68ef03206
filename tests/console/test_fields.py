"""The filter for a field of a value."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.admin_api.fields import json_field_matches

NAMES = st.text('a0ä"\\ \n', max_size=3)


@settings(max_examples=40)
@given(st.lists(NAMES | st.integers(0, 2), min_size=1, max_size=4), st.none() | st.booleans() | st.integers() | NAMES)
def test_a_field_is_found_at_its_path_and_only_with_its_value(path: list[str | int], leaf: Any) -> None:
    value = leaf
    for name in reversed(path):
        value = {name: value} if isinstance(name, str) else [*[{}] * name, value]
    data, field = json.dumps(value, indent=1).encode(), ".".join(map(str, path))
    text = leaf if isinstance(leaf, str) else json.dumps(leaf)
    assert json_field_matches(data, field, text) and json_field_matches(data, field, None)
    assert not json_field_matches(data, field, f"{text}x") and not json_field_matches(data, f"{field}.more", None)


@pytest.mark.parametrize(
    "value", [b"", b"\xff", b'{"a":', b'{"a": "\xff"}', b"[" * 100_000, b'{"a": 1e9999999999999999999}']
)
def test_a_broken_value_has_no_field(value: bytes) -> None:
    assert not json_field_matches(value, "a", "1") and not json_field_matches(value, "0", "sNaN")


def test_long_numbers_are_compared_exactly() -> None:
    assert not json_field_matches(b'{"id": 9007199254740993}', "id", "9007199254740992")
    assert not json_field_matches(b'{"id": true}', "id", "1") and not json_field_matches(b'{"id": "7.0"}', "id", "7")
