"""A ``Series`` gives the SDK's readers what ``Histogram.record`` would give them."""

from __future__ import annotations

import random
from typing import Any

import pytest
from opentelemetry.metrics._internal import _ProxyMeter
from opentelemetry.sdk import metrics
from opentelemetry.sdk.metrics._internal import measurement_consumer
from opentelemetry.sdk.metrics.export import AggregationTemporality, InMemoryMetricReader
from opentelemetry.sdk.metrics.view import DropAggregation, ExponentialBucketHistogramAggregation, SumAggregation, View

from logeion.otel import histograms
from logeion.otel.histograms import Series
from tests.otel.watching import Watch

LABELS: list[Any] = [{"topic": topic, "group": group} for topic in "aß" for group in "gh"]
VIEWS = {
    "default": [],
    "fewer labels": [View(instrument_name="time", attribute_keys={"topic"})],
    "dropped": [View(instrument_name="time", aggregation=DropAggregation())],
    "two": [
        View(instrument_name="time", aggregation=ExponentialBucketHistogramAggregation()),
        View(instrument_name="time", name="sum", aggregation=SumAggregation()),
    ],
}


def collect(reader: InMemoryMetricReader) -> list[Any]:
    """The points, without their times."""

    def drop_times(thing: Any) -> dict[str, Any]:
        fields = {name: value for name, value in vars(thing).items() if not name.endswith("time_unix_nano")}
        return fields | {"exemplars": len(thing.exemplars)}

    data = reader.get_metrics_data()
    found = data.resource_metrics[0].scope_metrics[0].metrics if data else []
    return [(metric.name, drop_times(point)) for metric in found for point in metric.data.data_points]


@pytest.mark.parametrize("exemplars", [metrics.TraceBasedExemplarFilter, metrics.AlwaysOnExemplarFilter])
@pytest.mark.parametrize("views", VIEWS)
def test_readers_get_the_same_points_as_from_the_sdk(views: str, exemplars: Any) -> None:
    def run(by_series: bool) -> list[Any]:
        chance, watch, collected = random.Random(5), Watch(), []
        readers = [InMemoryMetricReader({metrics.Histogram: AggregationTemporality.DELTA})]
        provider = metrics.MeterProvider(readers[:], None, exemplars(), False, VIEWS[views])
        histogram = provider.get_meter("test").create_histogram("time")
        every = [Series(histogram, labels) for labels in LABELS]

        def record() -> None:
            series, value = chance.choice(every), chance.lognormvariate(2, 2)
            series.record(value) if by_series else histogram.record(value, series.labels)

        for turn in range(4):
            for _ in range(50):
                record()
            with watch.span("sampled"):
                record()
            collected += map(collect, readers)
            if turn == 1:
                readers.append(InMemoryMetricReader())
                provider.add_metric_reader(readers[-1])
        return collected

    assert run(by_series=True) == run(by_series=False)


@pytest.fixture
def measured(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The values whose labels the SDK has looked up."""
    values: list[float] = []
    kind = measurement_consumer.SynchronousMeasurementConsumer
    consume = kind.consume_measurement
    monkeypatch.setattr(kind, "consume_measurement", lambda self, its: values.append(its.value) or consume(self, its))
    return values


def test_the_sdk_looks_the_labels_up_once_also_behind_a_proxy(measured: list[float]) -> None:
    """If this fails after an upgrade of the SDK, one of its private attributes has changed."""
    watch, proxy = Watch(), _ProxyMeter("test")
    series = Series(proxy.create_histogram("time"), LABELS[0])
    series.record(9)
    proxy.on_set_meter_provider(watch.meters)
    for value in (1, 2, 3):
        series.record(value)
    assert (measured, [point.sum for point in watch.points("time")]) == ([1], [6])


def test_an_sdk_with_other_insides_gets_each_value(measured: list[float], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(histograms, "_Measurement", lambda value: object())
    watch = Watch()
    series = Series(watch.meters.get_meter("test").create_histogram("time"), LABELS[0])
    for value in (1, 2, 3):
        series.record(value)
    assert (measured, [point.sum for point in watch.points("time")]) == ([1, 2, 3], [6])
