"""Rendering of metrics in Prometheus' text format."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import islice

from .view import Metric

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


# Samples written in one turn of the event loop; they take about a millisecond.
PIECE = 500
LABELS_KEPT = 8_192


def gauge(name: str, doc: str, value: float) -> Metric:
    """A gauge without labels."""
    return Metric(name, "gauge", doc, [({}, value)])


def counter(name: str, doc: str, value: float) -> Metric:
    """A counter without labels."""
    return Metric(name, "counter", doc, [({}, value)])


def by_label(name: str, doc: str, label: str, values: Mapping[str, float]) -> Metric:
    """A metric with one label. It is a counter if its name ends in ``_total``."""
    samples = [({label: key}, value) for key, value in values.items()]
    return Metric(name, "counter" if name.endswith("_total") else "gauge", doc, samples)


def render(metrics: Iterable[Metric]) -> str:
    """The whole page; a metric without samples is left out."""
    return "".join(pieces(metrics))


def pieces(metrics: Iterable[Metric]) -> Iterator[str]:
    """The page in pieces of at most ``PIECE`` samples."""
    # Most metrics of a page have the same sets of labels.
    written = lru_cache(LABELS_KEPT)(_labels)
    for metric in metrics:
        head = f"# HELP {metric.name} {_escaped(metric.doc)}\n# TYPE {metric.name} {metric.kind}\n"
        samples = iter(metric.samples)
        while part := list(islice(samples, PIECE)):
            yield head + "".join([f"{metric.name}{written(**labels)} {_number(value)}\n" for labels, value in part])
            head = ""


def _labels(**labels: str) -> str:
    suffix = labels.pop("", "")
    if not labels:
        return suffix
    return suffix + "{" + ",".join(f'{name}="{_escaped(value, quote=True)}"' for name, value in labels.items()) + "}"


def _escaped(text: str, *, quote: bool = False) -> str:
    text = text.replace("\\", "\\\\").replace("\n", "\\n")
    return text.replace('"', '\\"') if quote else text


def _number(value: float) -> str:
    return str(int(value)) if value == int(value) else repr(value)
