"""The parameters that the console's routes share. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from logeion.admin_api.selection import DEPTH_MAX, Selection
from logeion.console.routes import HttpError

from ....metadata.image import MetadataImage, Topic

LAST = 10**18 - 1
# The rows in the field ``largest`` of a list.
LARGEST = 5
# Each field of ``sort``, and each part of its path, costs one pass over the rows.
SORT_PARTS_MAX = 4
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

    def sort_rows[Row](self, rows: Sequence[Row]) -> Sequence[Row]:
        """All rows in the asked order. Those with unknown values come last. Raises ``HttpError``."""
        fields, descending = self.sort.removeprefix("-"), self.sort.startswith("-")
        if fields in ("", "rank"):
            return rows[::-1] if descending else rows
        if fields.count(",") + fields.count(".") >= SORT_PARTS_MAX:
            raise HttpError(400, f"bad query: `sort` must name at most {SORT_PARTS_MAX} fields")
        order = list(range(len(rows)))
        for field in reversed(fields.split(",")):
            values = _read_column(rows, field)
            known = sorted([at for at in order if values[at] is not None], key=values.__getitem__, reverse=descending)
            order = known + [at for at in order if values[at] is None]
        return [rows[at] for at in order]

    def without_order(self) -> Listing:
        """The query, for a list of which the node knows only one page. Raises ``HttpError``."""
        if self.sort:
            raise HttpError(400, "bad query: this list takes no `sort`")
        return self

    def page_of[Row](self, rows: Sequence[Row]) -> Sequence[Row]:
        """The asked part of these rows, which are in the asked order."""
        return rows[self.skip : self.skip + self.limit]

    def paginate(self, rows: Sequence[object]) -> dict[str, object]:
        """The asked part of these rows, and the number of all."""
        return {"total": len(rows), "rows": self.page_of(self.sort_rows(rows))}


def _words(text: str) -> str:
    return f" {' '.join(text.lower().replace('_', ' ').replace('-', ' ').split())} "


def _read_column(rows: Sequence[Any], field: str) -> Sequence[Any]:
    """Each row's value, as a key for sorting. No function is called for each row, because a list may be long."""
    for name in field.split("."):
        attribute = "" if name.startswith("_") else name
        rows = [
            row if row is None else row.get(name, ...) if type(row) is dict else getattr(row, attribute, ...)
            for row in rows
        ]
    kinds = set(map(type, rows)) - {type(None)}
    if kinds == {str}:
        return [value and value.lower() for value in rows]
    if not kinds <= {int, float, bool}:
        raise HttpError(400, f"bad query: `sort` must name a text or a number of the rows, and not {field!r}")
    return rows


class Named(Listing, frozen=True, kw_only=True):
    """One topic or group, with a page of its partitions."""

    name: str


class Filter(Query, frozen=True, kw_only=True):
    """The records of a topic from an offset on, until before another one, that pass the filters of ``Selection``."""

    topic: str
    partition: Number | None = None
    offset: Number = 0
    end_offset: Number = LAST
    time_ms: Number | None = None
    end_time_ms: Number | None = None
    committed: bool = False
    key: Text | None = None
    contains: Text = ""
    field: Text = ""
    equals: Text | None = None

    def __post_init__(self) -> None:
        if self.equals is not None and not self.field:
            raise ValueError("`equals` needs `field`")
        if self.field.count(".") >= DEPTH_MAX:
            raise ValueError(f"`field` has more than {DEPTH_MAX} parts")

    @property
    def selection(self) -> Selection:
        return Selection(
            since_ms=self.time_ms or None,
            until_ms=self.end_time_ms,
            key=self.key,
            contains=self.contains,
            field=self.field,
            equals=self.equals,
            committed=self.committed,
        )

    def consume_options(self, *, decodes: bool) -> dict[str, str | bool]:
        """The options with which ``logeion consume`` prints these records as a download has them."""
        options: dict[str, int | str | bool | None] = {
            "-p": self.partition,
            "--from": self.offset or None,
            "--to": None if self.end_offset == LAST else self.end_offset,
            "--since": _format_time(self.time_ms),
            "--until": _format_time(self.end_time_ms),
            "--key": self.key,
            "--contains": self.contains or None,
            "--field": self.field or None,
            "--equals": self.equals,
            "--uncommitted": None if self.committed else True,
            "--raw": None if decodes else True,
            "-o": "json",
        }
        # JavaScript would round a large number.
        return {name: value if value is True else str(value) for name, value in options.items() if value is not None}


def _format_time(ms: int | None) -> str | None:
    """A time for a command. It names its zone, because the command may run in another one."""
    if ms is None:
        return None
    try:
        moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=ms)
    except OverflowError:
        return str(ms)
    return moment.isoformat(timespec="milliseconds" if ms % 1000 else "seconds").replace("+00:00", "Z")


def require_topic(image: MetadataImage, name: str, partition: int | None = None) -> Topic:
    """The topic, which must have this partition. Raises ``HttpError``."""
    topic = image.topic(name)
    if topic is None:
        raise HttpError(404, f"there is no topic {name}")
    if partition is not None and partition not in topic.partitions:
        raise HttpError(404, f"topic {name} has the partitions 0 to {len(topic.partitions) - 1}")
    return topic
