"""The parameters that the console's routes share. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, TypeVar

import msgspec
from msgspec import Meta

from logeion.console.routes import HttpError

from ...metadata.image import MetadataImage, Topic

Row = TypeVar("Row")

LAST = 10**18 - 1
# The rows in the field ``largest`` of a list.
LARGEST = 5
# Each part of a field's path costs one pass over the value.
DEPTH_MAX = 16
Number = Annotated[int, Meta(ge=0, le=LAST)]
Text = Annotated[str, Meta(max_length=1000)]
Limit = Annotated[int, Meta(ge=1, le=1000)]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base of all queries."""


class Listing(Query, frozen=True):
    """A page of the rows whose names contain ``match``; with ``states`` also of those whose state has these words.

    ``sort`` names fields of the rows, with commas between them. ``rank`` is the list's own order, and ``-`` reverses.
    """

    match: Text = ""
    skip: Number = 0
    limit: Limit = 100
    sort: Annotated[str, Meta(max_length=100)] = ""
    states: bool = False

    def matches(self, name: str, *states: str) -> bool:
        """Whether the row with this name and these states is asked for."""
        return self.match.lower() in name.lower() or self.matches_state(*states)

    def matches_state(self, *states: str) -> bool:
        """Only whole words count, so that the filter "work" finds the workers and not all that is working."""
        return self.states and any(_words(self.match) in _words(state) for state in states if state)

    def sort_rows(self, rows: Sequence[Row]) -> Sequence[Row]:
        """All rows in the asked order. Those with unknown values come last. Raises ``HttpError``."""
        fields, descending = self.sort.removeprefix("-"), self.sort.startswith("-")
        if fields in ("", "rank"):
            return rows[::-1] if descending else rows
        paths = [field.split(".") for field in fields.split(",")]
        keyed = [([_sort_value(row, path) for path in paths], row) for row in rows]
        known = sorted((pair for pair in keyed if None not in pair[0]), key=lambda pair: pair[0], reverse=descending)
        return [row for _, row in known] + [row for key, row in keyed if None in key]

    def without_order(self) -> Listing:
        """The query, for a list of which the node knows only one page. Raises ``HttpError``."""
        if self.sort:
            raise HttpError(400, "bad query: this list takes no `sort`")
        return self

    def page_of(self, rows: Sequence[Row]) -> Sequence[Row]:
        """The asked part of these rows, which are in the asked order."""
        return rows[self.skip : self.skip + self.limit]

    def paginate(self, rows: Sequence[object]) -> dict[str, object]:
        """The asked part of these rows, and the number of all."""
        return {"total": len(rows), "rows": self.page_of(self.sort_rows(rows))}


def _words(text: str) -> str:
    return f" {' '.join(text.lower().replace('_', ' ').replace('-', ' ').split())} "


def _sort_value(value: Any, path: list[str]) -> Any:
    for name in path:
        if isinstance(value, dict):
            value = value.get(name, ...)
        elif value is not None:
            value = ... if name.startswith("_") else getattr(value, name, ...)
    if not isinstance(value, str | int | float | None):
        raise HttpError(400, f"bad query: `sort` must name a text or a number of the rows, and not {'.'.join(path)!r}")
    return value.lower() if isinstance(value, str) else value


class Named(Listing, frozen=True, kw_only=True):
    """One topic or group, with a page of its partitions."""

    name: str


class Filter(Query, frozen=True, kw_only=True):
    """The records of a topic that contain a text, and whose values have a field (see ``json_field_matches``)."""

    topic: str
    partition: Number | None = None
    contains: Text = ""
    field: Text = ""
    equals: Text | None = None

    def __post_init__(self) -> None:
        if self.equals is not None and not self.field:
            raise ValueError("`equals` needs `field`")
        if self.field.count(".") >= DEPTH_MAX:
            raise ValueError(f"`field` has more than {DEPTH_MAX} parts")


def require_topic(image: MetadataImage, name: str, partition: int | None = None) -> Topic:
    """The topic, which must have this partition. Raises ``HttpError``."""
    topic = image.topic(name)
    if topic is None:
        raise HttpError(404, f"there is no topic {name}")
    if partition is not None and partition not in topic.partitions:
        raise HttpError(404, f"topic {name} has the partitions 0 to {len(topic.partitions) - 1}")
    return topic
