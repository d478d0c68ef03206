"""Tells which spans the SDK's parent-based samplers drop, so that such a span costs little more than its header."""

from __future__ import annotations

import copy
from typing import Any, cast

from opentelemetry import trace

from .headers import format_traceparent, is_sampled_traceparent

_SDK_TRACERS, _SDK_SAMPLERS = "opentelemetry.sdk.trace", "opentelemetry.sdk.trace.sampling"
_RANDOM_TRACE_ID = 2  # a flag of W3C's trace context


class Sample:
    """What a tracer's sampler is sure to decide. Of another sampler or tracer than the SDK's, it knows nothing."""

    def __init__(self, tracer: trace.Tracer) -> None:
        self.tracer: trace.Tracer = tracer
        # The last sampler seen, whether it follows parents, and its sampler for roots if that looks only at the id.
        self._known: tuple[object, bool, Any] = None, False, None

    def drops_children(self, ids: trace.SpanContext) -> bool:
        """Whether the sampler is sure to drop a child of this span. Such a child keeps its parent's ids."""
        return not ids.trace_flags.sampled and ids.is_valid and self._study_sampler()[1]

    def decide(self, parent: bytes | None) -> bytes | trace.Tracer:
        """The ``traceparent`` of a span that is dropped, or else the tracer that must begin the span.

        ``parent`` is a result of ``find_traceparent``.
        """
        _, follows_parents, by_id = self._study_sampler()
        tracer: Any = self.tracer
        if parent:
            return parent if follows_parents and not is_sampled_traceparent(parent) else self.tracer
        if parent is None or by_id is None or not tracer._is_enabled():
            return self.tracer
        ids = tracer.id_generator
        trace_id = ids.generate_trace_id()
        if trace_id & by_id.TRACE_ID_LIMIT < by_id.bound:
            # With another id, the sampler would decide a second time.
            chosen = copy.copy(tracer)
            chosen.id_generator = _ChosenTraceId(ids, trace_id)
            return cast(trace.Tracer, chosen)
        return format_traceparent(trace_id, ids.generate_span_id(), _RANDOM_TRACE_ID if ids.is_trace_id_random() else 0)

    def _study_sampler(self) -> tuple[object, bool, Any]:
        if type(self.tracer) is trace.ProxyTracer:  # a global provider may be set after ``instrument``
            self.tracer = trace.get_tracer("logeion")
        sampler = getattr(self.tracer, "sampler", None)
        if sampler is not self._known[0]:
            follows_parents = _is_parent_based_sampler(sampler)
            self._known = sampler, follows_parents, _find_ratio_sampler(self.tracer) if follows_parents else None
        return self._known


class _ChosenTraceId:
    """A generator of ids whose trace id is already drawn."""

    def __init__(self, ids: Any, trace_id: int) -> None:
        self._ids, self._trace_id = ids, trace_id

    def generate_trace_id(self) -> int:
        return self._trace_id

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ids, name)


def _is_parent_based_sampler(sampler: Any) -> bool:
    """Whether this is a sampler of the SDK itself that drops each span whose parent is not sampled."""
    return type(sampler).__module__ == _SDK_SAMPLERS and bool(
        sampler.get_description().endswith(
            "remoteParentNotSampled:AlwaysOffSampler,localParentSampled:AlwaysOnSampler,"
            "localParentNotSampled:AlwaysOffSampler}"
        )
    )


def _find_ratio_sampler(tracer: Any) -> Any:
    """The sampler of roots, if it keeps a share of the trace ids. None also for an SDK without these attributes."""
    root = getattr(tracer.sampler, "_root", None)
    is_ratio = (type(root).__module__, type(root).__name__) == (_SDK_SAMPLERS, "TraceIdRatioBased")
    is_known = type(tracer).__module__ == _SDK_TRACERS and hasattr(tracer, "_is_enabled")
    return root if is_ratio and is_known and hasattr(tracer.id_generator, "is_trace_id_random") else None
