"""The filter for one field of a value in JSON. Pure."""

from __future__ import annotations

from decimal import Decimal, InvalidOperation

import msgspec

# Only the members on the way to the field are unpacked, and no container larger than this.
VALUE_MAX = 4 * 2**20
_CONTAINER: msgspec.json.Decoder[dict[str, msgspec.Raw] | list[msgspec.Raw]] = msgspec.json.Decoder(
    dict[str, msgspec.Raw] | list[msgspec.Raw]
)


def json_field_matches(value: bytes, path: str, equals: str | None) -> bool:
    """Whether the value is JSON with a field at this path, and whether that field is as ``equals`` says.

    >>> order = b'{"items": [{"sku": "a1", "price": 9.50}]}'
    >>> json_field_matches(order, "items.0.sku", "a1"), json_field_matches(order, "items.0.price", "9.5")
    (True, True)
    >>> json_field_matches(order, "id", None)
    False
    """
    if len(value) > VALUE_MAX:
        return False
    try:
        for name in path.split("."):
            inside = _CONTAINER.decode(value)
            value = bytes(inside[name] if isinstance(inside, dict) else inside[int(name)])
        if equals is None:
            return True
        if value.startswith(b'"'):
            return msgspec.json.decode(value, type=str) == equals
        return value.decode() == equals or Decimal(value.decode()) == Decimal(equals)
    except msgspec.DecodeError, LookupError, ValueError, RecursionError, InvalidOperation:
        return False
