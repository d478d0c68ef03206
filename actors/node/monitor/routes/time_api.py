"""``/api/time``: the moment that a person means by a text in a form."""

from __future__ import annotations

from datetime import UTC, tzinfo
from zoneinfo import ZoneInfo

from logeion.console.routes import Call, HttpError, refuse_bad_values
from logeion.units import parse_time_ms

from ..service import Monitor
from .queries import Query, Text


class TypedTime(Query, frozen=True):
    """``zone`` is the person's, which may differ from the node's."""

    text: Text
    zone: Text = "UTC"


def _load_zone(name: str) -> tzinfo:
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise HttpError(400, f"this node knows no time zone {name!r}") from None


async def resolve_time(monitor: Monitor, call: Call) -> object:
    """The route."""
    asked = call.parse_query(TypedTime)
    zone = _load_zone(asked.zone)
    with refuse_bad_values():
        return {"time_ms": parse_time_ms(asked.text, monitor.peers.system.unskewed_now_ms(), zone)}
