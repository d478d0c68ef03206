"""Trace context in a record's headers, in the format of the program's propagators (default: W3C)."""

from __future__ import annotations

import re
from functools import lru_cache

from opentelemetry import propagate, trace
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.context import Context
from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from logeion.client.telemetry import Headers

# W3C's limit for baggage, the longest of its headers.
HEADER_BYTES_MAX = 8192

# Most records have only a ``traceparent``. It is read and written here, because the propagators are slow.
_W3C = frozenset(("traceparent", "tracestate", "baggage"))
_TRACEPARENT = re.compile(rb"00-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})")
_DEFAULT_PROPAGATORS = [TraceContextTextMapPropagator, W3CBaggagePropagator]


def extract_context(headers: Headers) -> Context:
    """The context that the headers name; an empty one if they are malformed. Of repeated headers the last counts."""
    if not headers:
        return Context()
    if _has_default_propagators():
        given = [header for header in headers if header[0] in _W3C]
        if not given:
            return Context()
        if len(given) == 1 and given[0][0] == "traceparent" and (parts := _TRACEPARENT.fullmatch(given[0][1] or b"")):
            ids = trace.SpanContext(int(parts[1], 16), int(parts[2], 16), True, trace.TraceFlags(int(parts[3], 16)))
            return trace.set_span_in_context(trace.NonRecordingSpan(ids), Context())
    texts = {
        name: value.decode() for name, value in headers if value and len(value) <= HEADER_BYTES_MAX and value.isascii()
    }
    return propagate.extract(texts, Context()) if texts else Context()


def inject_context(headers: Headers, context: Context, ids: trace.SpanContext | None = None) -> Headers:
    """The headers with this context in place of an earlier one. ``ids`` are those of its span, if known."""
    if len(context) == 1 and _has_default_propagators():  # so there is no baggage beside the span
        ids = ids or trace.get_current_span(context).get_span_context()
        if ids.is_valid and not ids.trace_state:
            others = [header for header in headers if header[0] not in ("traceparent", "tracestate")]
            return [*others, ("traceparent", b"00-%032x-%016x-%02x" % (ids.trace_id, ids.span_id, ids.trace_flags))]
    added: dict[str, str] = {}
    propagate.inject(added, context)
    if any(name == "baggage" for name, _ in headers):
        added.pop("baggage", None)  # the program's own header of that name may be its data
    stale = {*added, "tracestate"} if "traceparent" in added else added.keys()
    kept = [header for header in headers if header[0] not in stale]
    return [*kept, *((name, value.encode()) for name, value in added.items())]


def _has_default_propagators() -> bool:
    textmap = propagate.get_global_textmap()
    return type(textmap) is CompositePropagator and _is_default_composite(textmap)


@lru_cache(maxsize=1)
def _is_default_composite(textmap: CompositePropagator) -> bool:
    """The list is private to OpenTelemetry. If a release renames it, the propagators do all the work."""
    return [*map(type, getattr(textmap, "_propagators", ()))] == _DEFAULT_PROPAGATORS
