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
_TRACEPARENT = re.compile(rb"00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}")
_DEFAULT_PROPAGATORS = [TraceContextTextMapPropagator, W3CBaggagePropagator]


def extract_context(headers: Headers) -> Context:
    """The context that the headers name; an empty one if they are malformed. Of repeated headers the last counts."""
    if not headers or (given := find_traceparent(headers)) == b"":
        return Context()
    if given is not None:
        return trace.set_span_in_context(trace.NonRecordingSpan(parse_traceparent(given, is_remote=True)), Context())
    texts = {
        name: value.decode() for name, value in headers if value and len(value) <= HEADER_BYTES_MAX and value.isascii()
    }
    return propagate.extract(texts, Context()) if texts else Context()


def inject_context(headers: Headers, context: Context, ids: trace.SpanContext | None = None) -> Headers:
    """The headers with this context in place of an earlier one. ``ids`` are those of its span, if known."""
    if len(context) == 1 and _has_default_propagators():  # so there is no baggage beside the span
        ids = ids or trace.get_current_span(context).get_span_context()
        if ids.is_valid and not ids.trace_state:
            return set_traceparent(headers, format_traceparent(ids.trace_id, ids.span_id, ids.trace_flags))
    added: dict[str, str] = {}
    propagate.inject(added, context)
    if any(name == "baggage" for name, _ in headers):
        added.pop("baggage", None)  # the program's own header of that name may be its data
    stale = {*added, "tracestate"} if "traceparent" in added else added.keys()
    kept = [header for header in headers if header[0] not in stale]
    return [*kept, *((name, value.encode()) for name, value in added.items())]


def find_traceparent(headers: Headers) -> bytes | None:
    """A valid ``traceparent`` that is the whole context; empty if there is no context. None: ask the propagators."""
    if not _has_default_propagators():
        return None
    found = b""
    for name, value in headers:
        if name in _W3C:
            if found or name != "traceparent" or not value or not _TRACEPARENT.fullmatch(value):
                return None
            found = value
    return found


def set_traceparent(headers: Headers, traceparent: bytes) -> Headers:
    """The headers with this span in place of an earlier one."""
    kept = [header for header in headers if header[0] not in ("traceparent", "tracestate")]
    kept.append(("traceparent", traceparent))
    return kept


def format_traceparent(trace_id: int, span_id: int, flags: int) -> bytes:
    """The header's value."""
    return b"00-%032x-%016x-%02x" % (trace_id, span_id, flags)


def parse_traceparent(traceparent: bytes, *, is_remote: bool) -> trace.SpanContext:
    """The ids in a valid header."""
    _, trace_id, span_id, flags = traceparent.split(b"-")
    return trace.SpanContext(int(trace_id, 16), int(span_id, 16), is_remote, trace.TraceFlags(int(flags, 16)))


def is_sampled_traceparent(traceparent: bytes) -> bool:
    """Whether the lowest flag of a valid header is set."""
    return traceparent[-1] in b"13579bdf"


def _has_default_propagators() -> bool:
    textmap = propagate.get_global_textmap()
    return type(textmap) is CompositePropagator and _is_default_composite(textmap)


@lru_cache(maxsize=1)
def _is_default_composite(textmap: CompositePropagator) -> bool:
    """The list is private to OpenTelemetry. If a release renames it, the propagators do all the work."""
    return [*map(type, getattr(textmap, "_propagators", ()))] == _DEFAULT_PROPAGATORS
