"""The seven levels of compatibility. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from .errors import SchemaError, SchemaLimitError, shorten_text
from .schema import Incompatibility, Roles, Schema

LEVELS = ("NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE")
REASONS_MAX = 20


def versions_to_compare[Version](level: str, versions: Sequence[Version]) -> Sequence[Version]:
    """Those of a subject's live versions, oldest first, that the level looks at. Only these need parsing."""
    if level not in LEVELS:
        raise SchemaError(f"unknown compatibility level '{shorten_text(level)}'; use one of {', '.join(LEVELS)}")
    if level == "NONE":
        return []
    return versions if level.endswith("_TRANSITIVE") else versions[-1:]


def find_incompatibilities(
    level: str, new: Schema, versions: Sequence[tuple[int, Schema]], *, lenient: bool = False
) -> list[Incompatibility]:
    """Why ``new`` may not follow these versions, oldest first. The reasons are those of the newest version that fails.

    ``lenient`` lets an object of JSON Schema gain and lose optional properties. Raises SchemaLimitError.
    """
    for version, old in reversed(versions_to_compare(level, versions)):
        if old.format != new.format:
            what = f"version {version} is of type {old.format}, and the new schema of type {new.format}"
            return [Incompatibility("", "SCHEMA_TYPE_CHANGED", what, "Use another subject, or the level NONE")]
        found = []
        if not level.startswith("FORWARD"):
            direction = f"The new schema cannot read the data of version {version}: "
            found += [
                replace(reason, direction=direction)
                for reason in _reader_incompatibilities(new, old, Roles(True), lenient)
            ]
        if not level.startswith("BACKWARD"):
            direction = f"Version {version} cannot read the data of the new schema: "
            found += [
                replace(reason, direction=direction)
                for reason in _reader_incompatibilities(old, new, Roles(False), lenient)
            ]
        if found:
            return found
    return []


def _reader_incompatibilities(reader: Schema, writer: Schema, roles: Roles, lenient: bool) -> list[Incompatibility]:
    try:
        return list(dict.fromkeys(reader.incompatibilities_with(writer, roles, lenient)))[:REASONS_MAX]
    except RecursionError:
        raise SchemaLimitError(
            "the types of the schemas refer to each other in too long a chain to be compared; make them flatter"
        ) from None
