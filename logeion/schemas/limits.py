"""The limits of schemas and payloads. Pure: work is counted in steps, so all nodes come to the same verdict."""

from __future__ import annotations

import json
import math
from typing import Any, NoReturn

from .errors import InvalidSchemaError, SchemaLimitError, shorten_text

SCHEMA_BYTES_MAX = 1 << 20
SCHEMA_DEPTH_MAX = 100  # nested objects and arrays of JSON, or nested braces of Protobuf
REFERENCES_MAX = 100  # with the references of the references
STEPS_MAX = 200_000  # to compare one pair of schemas
COMPILER_SECONDS_MAX = 5
PAYLOAD_DEPTH_MAX = 100
VALUES_WITHOUT_BYTES_MAX = 100_000  # Avro's null takes no byte, so a payload's size does not bound its values


class Budget:
    """The steps that one piece of work may still take."""

    def __init__(
        self,
        work: str = "the comparison of the schemas",
        remedy: str = "use fewer nested alternatives, or set the subject's compatibility to NONE",
    ) -> None:
        self._left = STEPS_MAX
        self._refusal = f"{work} takes more than {STEPS_MAX:,} steps; {remedy}"

    def spend(self, steps: int = 1) -> None:
        self._left -= steps
        if self._left < 0:
            raise SchemaLimitError(self._refusal)


def check_schema_size(text: str) -> None:
    try:
        size = len(text) if len(text) > SCHEMA_BYTES_MAX else len(text.encode())
    except UnicodeEncodeError as error:
        raise InvalidSchemaError(f"the schema has half a surrogate pair at character {error.start}") from None
    if size > SCHEMA_BYTES_MAX:
        raise SchemaLimitError(
            f"the schema has more than {SCHEMA_BYTES_MAX:,} bytes; move parts of it into schemas that it references"
        )


def too_deep_error() -> SchemaLimitError:
    return SchemaLimitError(f"the schema is nested more than {SCHEMA_DEPTH_MAX} levels deep; make it flatter")


def exceeds_depth(document: Any, depth_max: int) -> bool:
    """Whether objects and arrays are nested more than ``depth_max`` levels deep."""
    level = [document]
    for _ in range(depth_max + 1):
        containers = [value for value in level if isinstance(value, dict | list)]
        if not containers:
            return False
        level = [inner for value in containers for inner in (value.values() if isinstance(value, dict) else value)]
    return True


def load_json(text: str) -> Any:
    """The JSON document of a schema."""
    try:
        document = json.loads(text, parse_constant=_reject_non_finite, parse_float=_parse_finite_float)
        if exceeds_depth(document, SCHEMA_DEPTH_MAX):
            raise RecursionError
        dump_json(document).encode()
    except RecursionError:
        raise too_deep_error() from None
    except ValueError as error:
        raise InvalidSchemaError(f"the schema is not JSON: {error}") from None
    return document


def dump_json(document: Any, sort_keys: bool = False) -> str:
    return json.dumps(document, ensure_ascii=False, separators=(",", ":"), sort_keys=sort_keys)


def _reject_non_finite(word: str) -> NoReturn:
    raise ValueError(f"{shorten_text(word)} is no number that JSON can hold")


def _parse_finite_float(word: str) -> float:
    number = float(word)
    return number if math.isfinite(number) else _reject_non_finite(word)
