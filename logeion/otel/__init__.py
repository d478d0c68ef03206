"""Traces and metrics of clients and processors, by OpenTelemetry. Needs the extra "otel".

``opentelemetry-instrument`` turns them on, and so does ``LogeionInstrumentor().instrument()``.

A record without a valid ``traceparent`` begins a new trace. If you send a record with a valid one, it stays in that
trace. The header counts towards the record's size limit. Mirrors and backups copy it unchanged. A queue's dead letter
without a copy has no trace context, but a redrive sends the original record, which has one.

Traces cross to and from OpenTelemetry's instrumentation of confluent-kafka. Its consumer begins a new trace, with a
link to the record's ``send``.

With the SDK's parent-based samplers, a span whose parent is not sampled passes its parent's ids on.

A counter keeps 10,000 sets of labels. It counts further ones without their group and topic.

In a processor, the handlers of a record run in its ``process`` span, also after a repartition. Each ``task.send`` makes
a ``send`` span, which lasts until the commit. If the call or the commit fails, that span has the error ``uncommitted``.
Repeated work makes new spans in the same trace. Dead letters and late records stay in their trace. An output that is
too large for the header goes without it. Sampling does not remove the whole cost of the spans.

State keeps no trace context. So a timer or a closing window begins a new trace, with a ``process`` span that is named
after its changelog. The records of a ``table_of`` get no span.

In metrics, a processor's name is its group. Consumed, late and failed records count at their commit, so repeated work
counts once. The time in handlers includes decoding and lookups. Sent records and lag also cover the processor's own
topics.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any

try:
    from opentelemetry import metrics, trace
    from opentelemetry.instrumentation.instrumentor import BaseInstrumentor  # type: ignore[attr-defined]
except ModuleNotFoundError as _missing:
    raise ModuleNotFoundError(f"{_missing}: pip install 'logeion[otel]'", name=_missing.name) from None

from logeion.client import telemetry

from .spans import SYSTEM, Tracer

__all__ = ["LogeionInstrumentor"]

# The conventions for messaging require these metrics to name their operation.
OPERATIONS = {telemetry.SENT.name: "send", telemetry.CONSUMED.name: "poll"}


class LogeionInstrumentor(BaseInstrumentor):  # type: ignore[misc]  # its module is hidden from type checkers
    """``instrument()`` turns traces and metrics on for all clients of this process, and ``uninstrument()`` off.

    ``instrument`` takes ``tracer_provider`` and ``meter_provider``. The defaults are OpenTelemetry's global ones.
    """

    def instrumentation_dependencies(self) -> Collection[str]:
        """Internal: there are none, because the instrumentation is a part of its library."""
        return ()

    def _instrument(self, **kwargs: Any) -> None:
        meter = metrics.get_meter("logeion", meter_provider=kwargs.get("meter_provider"))
        for metric in telemetry.METRICS:
            counts = isinstance(metric, telemetry.Counter)
            create = meter.create_observable_counter if counts else meter.create_observable_gauge
            create(metric.name, [partial(_observe_metric, metric)], metric.unit, metric.description)
        tracer = trace.get_tracer("logeion", tracer_provider=kwargs.get("tracer_provider"))
        telemetry.tracer = Tracer(tracer, meter)

    def _uninstrument(self, **kwargs: Any) -> None:
        telemetry.tracer = None


def _observe_metric(metric: telemetry.Counter | telemetry.Gauge, options: object) -> Iterator[metrics.Observation]:
    if telemetry.tracer is None:
        return  # OpenTelemetry cannot remove an instrument
    fixed = {**SYSTEM, "messaging.operation.name": OPERATIONS[metric.name]} if metric.name in OPERATIONS else {}
    for labels, value in metric.read_samples().items():
        named = {name: label for name, label in zip(metric.labels, labels, strict=True) if label}
        yield metrics.Observation(value, fixed | named)
