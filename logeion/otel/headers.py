"""Trace context in a record's headers, in the format of the program's propagators (default: W3C)."""

from __future__ import annotations

from opentelemetry import propagate
from opentelemetry.context import Context

from logeion.client.telemetry import Headers

# W3C's limit for baggage, the longest of its headers.
HEADER_BYTES_MAX = 8192


def extracted(headers: Headers) -> Context:
    """The context that the headers name; an empty one if they are malformed. Of repeated headers the last counts."""
    texts = {
        name: value.decode() for name, value in headers if value and len(value) <= HEADER_BYTES_MAX and value.isascii()
    }
    return propagate.extract(texts, Context()) if texts else Context()


def injected(headers: Headers, context: Context) -> Headers:
    """The headers with this context in place of an earlier one."""
    added: dict[str, str] = {}
    propagate.inject(added, context)
    if any(name == "baggage" for name, _ in headers):
        added.pop("baggage", None)  # the program's own header of that name may be its data
    stale = {*added, "tracestate"} if "traceparent" in added else added.keys()
    kept = [header for header in headers if header[0] not in stale]
    return [*kept, *((name, value.encode()) for name, value in added.items())]
