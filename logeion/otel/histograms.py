"""Histograms whose labels are looked up once. docs/design/streams.md#tracing says why.

This module reads private attributes of OpenTelemetry's SDK. If a release renames one, ``Histogram.record`` does all
the work. Either way the SDK's own aggregations get each value.
"""

from __future__ import annotations

import sys
from typing import Any, NamedTuple

import msgspec
from opentelemetry import context, metrics, trace

Attributes = dict[str, str | int]

_SDK_INSTRUMENTS = "opentelemetry.sdk.metrics._internal.instrument"
# These take no exemplar outside a sampled span.
_KNOWN_FILTERS = ("TraceBasedExemplarFilter", "AlwaysOffExemplarFilter")


class _Measurement(msgspec.Struct, gc=False):
    """What an aggregation reads of a measurement that is no exemplar."""

    value: float


class _Binding(NamedTuple):
    """Where the SDK keeps the aggregations of one set of labels."""

    instrument: Any
    storages: object  # the SDK replaces this mapping when a reader comes or goes
    places: list[tuple[dict[object, Any], object]]  # for each view of each reader: its aggregations, and our key


class Series:
    """A histogram with one set of labels. Any thread may record."""

    def __init__(self, histogram: metrics.Histogram, labels: Attributes) -> None:
        self.histogram: metrics.Histogram = histogram
        self.labels: Attributes = labels
        self._binding: _Binding | None = None
        self._may_bind = True

    def record(self, value: float) -> None:
        """The same as ``histogram.record(value, labels)``, for a finite value."""
        try:
            if self._may_bind and value >= 0 and self._aggregate(value):
                return
        except AttributeError, TypeError:
            self._may_bind = False
        self.histogram.record(value, self.labels)

    def _aggregate(self, value: float) -> bool:
        """Returns False if the SDK must see the value: for an exemplar, or to make an aggregation."""
        current = context.get_current()
        if current and trace.get_current_span(current).get_span_context().trace_flags.sampled:
            return False
        binding = self._binding
        if binding is None or binding.storages is not binding.instrument._measurement_consumer._reader_storages:
            if (binding := _bind_labels(self.histogram, self.labels)) is None:
                return False
            self._binding = binding
        found: list[Any] = [aggregations.get(key) for aggregations, key in binding.places]
        if None in found or not binding.instrument._is_enabled():
            return False
        for aggregation in found:
            aggregation.aggregate(_Measurement(value), False)
        return True


def _bind_labels(histogram: metrics.Histogram, labels: Attributes) -> _Binding | None:
    """None if the histogram is not the SDK's, or if any value may become an exemplar."""
    # A proxy stands for the histogram of a global provider that is set after ``instrument``.
    instrument: Any = getattr(histogram, "_real_instrument", histogram)
    if type(instrument).__module__ != _SDK_INSTRUMENTS:
        return None
    consumer = instrument._measurement_consumer
    if type(consumer._sdk_config.exemplar_filter).__name__ not in _KNOWN_FILTERS:
        return None
    storages, places = consumer._reader_storages, []
    for storage in storages.values():
        for match in storage._get_or_init_view_instrument_match(instrument):
            names = match._view._attribute_keys
            kept = {name: label for name, label in labels.items() if names is None or name in names}
            places.append((match._attributes_aggregation, sys.modules[type(match).__module__]._hash_attributes(kept)))
    return _Binding(instrument, storages, places)
