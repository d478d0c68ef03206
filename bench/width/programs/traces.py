"""A program that sends on each record, with and without OpenTelemetry. It exports nothing."""

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.sampling import ParentBasedTraceIdRatio

import logeion
from bench.width.programs.timing import timed


def forward(bootstrap: str, source: str, target: str, traced: bool) -> None:
    metrics = InMemoryMetricReader()
    if traced:
        from logeion.otel import LogeionInstrumentor

        tracers = TracerProvider(ParentBasedTraceIdRatio(0.01))
        LogeionInstrumentor().instrument(tracer_provider=tracers, meter_provider=MeterProvider([metrics]))
    with logeion.connect(bootstrap) as client, timed():
        with client.producer() as producer, client.consume(source, group=target, until="end") as consumer:
            for record in consumer:
                producer.send(target, record.value, key=record.key)
        # Work that is put off until the metrics are collected counts too.
        assert not traced or metrics.get_metrics_data()
