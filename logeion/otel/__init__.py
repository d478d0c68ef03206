"""Traces and metrics of clients and processors, by OpenTelemetry. Needs the extra "otel".

``opentelemetry-instrument`` turns them on, and so does ``LogeionInstrumentor().instrument()``.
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
            create(metric.name, [partial(_observe, metric)], metric.unit, metric.description)
        tracer = trace.get_tracer("logeion", tracer_provider=kwargs.get("tracer_provider"))
        telemetry.tracer = Tracer(tracer, meter)

    def _uninstrument(self, **kwargs: Any) -> None:
        telemetry.tracer = None


def _observe(metric: telemetry.Counter | telemetry.Gauge, options: object) -> Iterator[metrics.Observation]:
    if telemetry.tracer is None:
        return  # OpenTelemetry cannot remove an instrument
    fixed = {**SYSTEM, "messaging.operation.name": OPERATIONS[metric.name]} if metric.name in OPERATIONS else {}
    for labels, value in metric.read().items():
        named = {name: label for name, label in zip(metric.labels, labels, strict=True) if label}
        yield metrics.Observation(value, fixed | named)
