"""Rendering of metrics in Prometheus' text format."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

from logeion.admin_api.view import Metric, Sample

from .metric_table import METRICS

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


# Samples written in one turn of the event loop; they take about a millisecond.
PIECE = 500


def make_labelled_metric(name: str, samples: Iterable[Sample]) -> Metric:
    """The metric of this name in ``metric_table``, with its samples."""
    row = METRICS[name]
    return Metric(name, row.metric_type, row.doc, samples)


def unlabelled_metric(name: str, value: float) -> Metric:
    """A metric without labels."""
    return make_labelled_metric(name, [({}, value)])


def one_label_metric(name: str, values: Mapping[str, float]) -> Metric:
    """A metric with one label."""
    return make_labelled_metric(name, [({METRICS[name].labels: key}, value) for key, value in values.items()])


def render_in_chunks(metrics: Iterable[Metric]) -> Iterator[str]:
    """The page in pieces of at most ``PIECE`` samples. A metric without samples is left out."""
    for metric in metrics:
        name, samples = metric.name, iter(metric.samples)
        head = f"# HELP {name} {_escape_text(metric.doc)}\n# TYPE {name} {metric.kind}\n"
        while lines := [
            f"{name}{labels if isinstance(labels, str) else format_labels(labels)} "
            f"{+value if isinstance(value, int) else _format_number(value)}\n"
            for labels, value in islice(samples, PIECE)
        ]:
            yield head + "".join(lines)
            head = ""


def format_labels(labels: dict[str, str]) -> str:
    """Labels as text."""
    return (
        "{" + ",".join([f"{name}={quote_label_value(value)}" for name, value in labels.items()]) + "}" if labels else ""
    )


def format_partition_labels(topic: str, partition: int) -> str:
    """The labels of a partition as text. A topic's name has no character that needs an escape."""
    return f'{{topic="{topic}",partition="{partition}"}}'


def quote_label_value(value: str) -> str:
    """The value of a label as text."""
    return f'"{_escape_text(value, quote=True)}"'


def _escape_text(text: str, *, quote: bool = False) -> str:
    text = text.replace("\\", "\\\\").replace("\n", "\\n")
    return text.replace('"', '\\"') if quote else text


def _format_number(value: float) -> str:
    return str(int(value)) if value == int(value) else repr(value)
