"""What OpenTelemetry's SDK has collected."""

from __future__ import annotations

from typing import Any

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from tests.harness.polling import until


class Watch:
    def __init__(self) -> None:
        self._spans, self._reader = InMemorySpanExporter(), InMemoryMetricReader()
        self.traces = TracerProvider(shutdown_on_exit=False)
        self.traces.add_span_processor(SimpleSpanProcessor(self._spans))
        self.meters = MeterProvider([self._reader], shutdown_on_exit=False)
        self.span = self.traces.get_tracer("program").start_as_current_span

    def ended(self, name: str, count: int) -> list[Any]:
        """Waits for exactly ``count`` spans of this name."""

        def named() -> list[Any]:
            return [span for span in self._spans.get_finished_spans() if span.name == name]

        until(lambda: len(named()) == count, 20, named)
        return named()

    def points(self, name: str, *labels: str) -> list[Any]:
        """The metric's data points that have all these values among their labels."""
        data = self._reader.get_metrics_data()
        scopes = data.resource_metrics[0].scope_metrics if data else []
        found = [metric for scope in scopes for metric in scope.metrics if metric.name == name]
        return [p for metric in found for p in metric.data.data_points if {*labels} <= {*p.attributes.values()}]

    def total(self, name: str, *labels: str) -> float:
        return sum(point.value for point in self.points(name, *labels))

    def text(self) -> str:
        """All spans and metrics."""
        return "".join(item.to_json() for item in (*self._spans.get_finished_spans(), self._reader.get_metrics_data()))
