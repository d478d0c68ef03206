"""Structs as the keys and values of Kafka's internal topics have them: no length and no header, only the fields."""

from __future__ import annotations

import struct
from functools import cache
from typing import cast

from .decoding import compile_decoder
from .encoding import compile_encoder
from .error_base import EncodeError, MalformedError, TruncatedError
from .fields import Struct

# How many array elements one key or value may have in all.
ELEMENTS_MAX = 16_000_000

_encoder, _decoder = cache(compile_encoder), cache(compile_decoder)


def encode_internal_topic_struct(body: Struct, version: int, flexible: bool) -> bytes:
    """The fields of ``body`` in this version. The caller puts the type or version in front. Raises ``EncodeError``."""
    try:
        return bytes(_encoder(type(body), version, flexible)(body, bytearray(), []))
    except (struct.error, ValueError) as cause:
        raise EncodeError(f"{type(body).__name__}: {cause}") from cause


def decode_internal_topic_struct[Body: Struct](
    kind: type[Body], data: bytes | memoryview, version: int, flexible: bool, at: int = 0
) -> Body:
    """The struct that begins at byte ``at``. Bytes after it are ignored, as in Kafka. Raises ``WireError``."""
    try:
        body, _ = _decoder(kind, version, flexible, ELEMENTS_MAX)(memoryview(data), at, len(data))
    except (struct.error, IndexError) as cause:
        raise TruncatedError(f"{kind.__name__} is cut short at {len(data)} bytes") from cause
    except UnicodeDecodeError as cause:
        raise MalformedError(f"a string of {kind.__name__} is not UTF-8: {cause.reason}") from cause
    return cast("Body", body)
