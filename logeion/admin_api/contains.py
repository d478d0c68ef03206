"""The filter for a text in a key, a value or a header. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

_HEX = re.compile(r"[0-9a-f]{2}( [0-9a-f]{2})*")
# What follows the backslash of one character. A surrogate pair stays together.
_ESCAPE = rb'(?:u[dD][89abAB][0-9a-fA-F]{2}\\u[0-9a-fA-F]{4}|u[0-9a-fA-F]{4}|["\\/bfnrt])'
_SHORT_ESCAPES = dict(zip('"\\/\b\f\n\r\t', '"\\/bfnrt', strict=True))
# Escapes and the ASCII between them. A run is short, because no other thread runs while it is matched.
_ESCAPED_RUN = re.compile(rb"\\%b(?:\\%b|[ !#-\[\]-~]{1,200}){0,200}" % (_ESCAPE, _ESCAPE))


def has_text(data: bytes, text: str) -> bool:
    r"""Whether the bytes have this text, also with JSON's escapes, or without the space that follows a shown name.

    >>> city = rb'{"city":"K\u00f6ln"}'
    >>> has_text(city, "Köln"), has_text(city, '"city": "Kö'), has_text(city, "köln")
    (True, True, False)
    """
    spaced = text.encode()
    compact = spaced.replace(b'": ', b'":')
    if spaced in data or (compact != spaced and compact in data):
        return True
    if b"\\" not in data:
        return False
    plain = _ESCAPED_RUN.sub(_decode_json_escapes, data)
    return spaced in plain or compact in plain


def _decode_json_escapes(run: re.Match[bytes]) -> bytes:
    return str(json.loads(f'"{run[0].decode()}"')).encode(errors="replace")


def required_bytes(text: str, data: Sequence[bytes]) -> bytes | None:
    r"""Bytes without which no part of this data has the text. None if it may have the text in another spelling.

    >>> required_bytes('"city": "Bonn', [rb"K\u00f6ln"]), required_bytes("Köln", [rb"K\u00f6ln"])
    (b'"city"', None)
    """
    piece = max(re.split("[: ]", text), key=len)
    if is_hex_search(text) or not piece:
        return None
    if any(b"\\" in part for part in data):
        # An escape stands for half of a surrogate pair, and a lone half is shown as a question mark.
        units = re.findall("....", piece.encode("utf-16-be").hex()) + ["d[89a-f]"] * ("?" in piece)
        short = [re.escape(_SHORT_ESCAPES[char]) for char in piece if char in _SHORT_ESCAPES]
        escapes = re.compile(rf"\\(?:{'|'.join([f'u(?i:{unit})' for unit in units] + short)})".encode())
        if any(map(escapes.search, data)):
            return None
    return piece.encode()


def is_hex_search(text: str) -> bool:
    """Whether the text has the form in which the console shows binary data."""
    return _HEX.fullmatch(text) is not None


def matches_hex_search(data: bytes, text: str) -> bool:
    """Whether the console shows these bytes as hex, and the text is some of those pairs of digits."""
    if not is_hex_search(text) or bytes.fromhex(text) not in data:
        return False
    try:
        return "\0" in data.decode()
    except UnicodeDecodeError:
        return True
