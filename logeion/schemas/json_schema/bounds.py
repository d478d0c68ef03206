"""The keywords of JSON Schema that have no subschema: does a reader's keyword let all values of a shape pass? Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator
from fractions import Fraction
from functools import lru_cache
from typing import Any

import jsonschema_rs

from ..limits import dump_json
from .shapes import Shape

# A pattern with a look-around or a back reference may take this many steps back. Others take linear time.
PATTERNS = jsonschema_rs.FancyRegexOptions(backtrack_limit=100_000)

_NUMBERS = ("minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum", "multipleOf")
_KEYWORDS = {
    "integer": _NUMBERS,
    "fraction": _NUMBERS,
    "string": ("minLength", "maxLength", "pattern"),
    "array": ("minItems", "maxItems", "uniqueItems"),
    "object": ("minProperties", "maxProperties"),
}


def stricter_keywords(keywords: dict[str, Any], shape: Shape) -> Iterator[str]:
    """Those of the reader's keywords that may refuse a value of the shape."""
    for keyword in _KEYWORDS.get(shape.kind, ()):
        if keyword in keywords and not _keyword_accepts_shape(keyword, keywords[keyword], shape):
            yield keyword


def matches_pattern(pattern: str, name: str) -> bool:
    return _compile_validator(dump_json({"pattern": pattern})).is_valid(name)


@lru_cache(maxsize=64)
def _compile_validator(schema: str) -> jsonschema_rs.Validator:
    return jsonschema_rs.Draft7Validator(schema, pattern_options=PATTERNS)


def _keyword_accepts_shape(keyword: str, limit: Any, shape: Shape) -> bool:
    if limit in shape.keyword_values(keyword):
        return True
    if shape.only:
        return _compile_validator(dump_json({keyword: limit})).is_valid(shape.only[0])
    if keyword == "pattern":
        return False
    if keyword == "uniqueItems":
        return not limit
    if keyword == "multipleOf":
        steps = shape.keyword_values(keyword) + [1] * (shape.kind == "integer")
        return any(Fraction(str(step)) % Fraction(str(limit)) == 0 for step in steps)
    if keyword in _NUMBERS:
        sign = 1 if keyword.endswith("inimum") else -1
        return _lower_bound(shape, sign) >= (sign * limit, keyword.startswith("exclusive"))
    return bool(
        shape.strictest_bound(keyword) >= limit
        if keyword.startswith("min")
        else shape.strictest_bound(keyword) <= limit
    )


def _lower_bound(shape: Shape, sign: int) -> tuple[float, bool]:
    """The shape's lower bound, and whether the bound is exclusive. The sign -1 mirrors the upper bound."""
    inclusive, exclusive = _NUMBERS[:2] if sign > 0 else _NUMBERS[2:4]
    found = [
        (sign * limit, keyword == exclusive)
        for keyword in (inclusive, exclusive)
        for limit in shape.keyword_values(keyword)
    ]
    if shape.kind == "integer":
        found = [(math.floor(limit) + 1 if excluded else math.ceil(limit), False) for limit, excluded in found]
    return max(found, default=(-math.inf, False))
