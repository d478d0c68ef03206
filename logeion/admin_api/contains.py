"""The filter for a text in a key, a value or a header. Pure."""

from __future__ import annotations

import json
import re

_HEX = re.compile(r"[0-9a-f]{2}( [0-9a-f]{2})*")
# What follows the backslash of one character. A surrogate pair stays together.
_ESCAPE = rb'(?:u[dD][89abAB][0-9a-fA-F]{2}\\u[0-9a-fA-F]{4}|u[0-9a-fA-F]{4}|["\\/bfnrt])'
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


def matches_hex_search(data: bytes, text: str) -> bool:
    """Whether the console shows these bytes as hex, and the text is some of those pairs of digits."""
    if not _HEX.fullmatch(text) or bytes.fromhex(text) not in data:
        return False
    try:
        return "\0" in data.decode()
    except UnicodeDecodeError:
        return True
