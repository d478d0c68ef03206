"""Schemas for people: laid out in lines, the difference between two of them, and the values that they decode. Pure."""

from __future__ import annotations

import json
import re
from difflib import SequenceMatcher
from typing import Any

import msgspec

WIDTH = 100
# The unchanged lines that are shown around a change.
CONTEXT = 3

_encode = msgspec.json.Encoder().encode
# All digits become one, so that the pattern below begins with a fixed text. That is much faster to find.
_SIMPLIFIED = bytes.maketrans(b"123456789-]}", b"0000000000,,")
_find_exponent = re.compile(rb"0e0+(?:,|\Z)").search
_find_tiny_number = re.compile(rb"0\.00000*[1-9]").search


def format_decoded_json(value: Any) -> str:
    """A decoded key or value, as the commands and the console show it and search it. It has no NaN and no infinity."""
    text = _encode(value)
    if _find_tiny_number(text) or _find_exponent(text.translate(_SIMPLIFIED)):
        # msgspec is much faster, but it writes 1e16 and 0.00001 for Python's 1e+16 and 1e-05.
        return json.dumps(value, ensure_ascii=False)
    return msgspec.json.format(text, indent=0).decode()


def format_schema_lines(format: str, text: str) -> list[str]:
    """The lines of a schema. In JSON, a part that fits into one line has one, so an Avro field is mostly a line."""
    try:
        return (text if format == "PROTOBUF" else _pretty_print_json(json.loads(text), "")).rstrip().split("\n")
    except ValueError, RecursionError:
        return text.rstrip().split("\n")


def _pretty_print_json(value: Any, indent: str, spread: bool = True) -> str:
    flat = json.dumps(value, ensure_ascii=False)
    if not value or not isinstance(value, dict | list) or (not spread and len(indent + flat) <= WIDTH - 20):
        return flat
    inner = indent + "  "
    if isinstance(value, list):
        parts = [_pretty_print_json(item, inner, False) for item in value]
    else:
        parts = [
            f"{json.dumps(key, ensure_ascii=False)}: {_pretty_print_json(item, inner, key in ('fields', 'properties'))}"
            for key, item in value.items()
        ]
    return f"{flat[0]}\n{inner}" + f",\n{inner}".join(parts) + f"\n{indent}{flat[-1]}"


def diff_lines(old: list[str], new: list[str]) -> list[str]:
    """The changes with some lines around them, as in a unified diff; empty if there are none.

    Each line begins with "-", "+" or a space. "@@" begins a place. A comma at the end of a line is no change.
    """
    before, after = ([line.removesuffix(",") for line in lines] for lines in (old, new))
    matcher = SequenceMatcher(None, before, after)
    shown = []
    for place in matcher.get_grouped_opcodes(CONTEXT):
        shown.append(f"@@ line {place[0][3] + 1} @@")
        for change, old_from, old_to, new_from, new_to in place:
            if change != "equal":
                shown += ["-" + line for line in old[old_from:old_to]]
            shown += [(" " if change == "equal" else "+") + line for line in new[new_from:new_to]]
    return shown
