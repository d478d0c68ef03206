"""Histograms whose labels are looked up once. docs/design/streams.md#tracing says why.

This module reads private attributes of OpenTelemetry's SDK. If a release renames one, ``Histogram.record`` does all
the work. Either way the SDK's own aggregations get each value.
"""

from __future__ import annotations

import sys
from typing import Any

import msgspec
from opentelemetry import context, metrics, trace

Attributes = dict[str, str | int]

_SDK_INSTRUMENTS = "opentelemetry.sdk.metrics._internal.instrument"
# These take no exemplar outside a sampled span.
_KNOWN_FILTERS = ("TraceBasedExemplarFilter", "AlwaysOffExemplarFilter")


class _Measurement(msgspec.Struct, gc=False):
    """What an aggregation reads of a measurement that is no exemplar."""

    value: float


class Series:
    """A histogram with one set of labels. Any thread may record."""

    def __init__(self, histogram: metrics.Histogram, labels: Attributes) -> None:
        self.histogram: metrics.Histogram = histogram
        self.labels: Attributes = labels
        self._instrument: Any = None
        # Our key among the aggregations of each view. The aggregations and their containers are not kept: if the SDK
        # replaced one, the values would be lost without a sign.
        self._keys: dict[object, object] = {}
        self._may_bind = True
        self._unsampled: object = None  # the last context without a sampled span: the sends of a batch all end in one

    def record(self, value: float) -> None:
        """The same as ``histogram.record(value, labels)``, for a finite value."""
        try:
            if self._may_bind and value >= 0 and self._aggregate(value):
                return
        except AttributeError, LookupError, TypeError:
            self._may_bind = False
        self.histogram.record(value, self.labels)

    def _aggregate(self, value: float) -> bool:
        """Returns False if the SDK must see the value: for an exemplar, or to make an aggregation."""
        current = context.get_current()
        if current and current is not self._unsampled:
            if trace.get_current_span(current).get_span_context().trace_flags.sampled:
                return False
            self._unsampled = current
        if (instrument := self._instrument) is None:
            instrument = self._instrument = _find_instrument(self.histogram)
        if instrument is None or not instrument._is_enabled():
            return False
        found = []
        for storage in instrument._measurement_consumer._reader_storages.values():
            for match in storage._get_or_init_view_instrument_match(instrument):
                aggregation = match._attributes_aggregation.get(self._keys.get(match._view) or self._make_key(match))
                if aggregation is None:
                    return False
                found.append(aggregation)
        for aggregation in found:
            aggregation.aggregate(_Measurement(value), False)
        return True

    def _make_key(self, match: Any) -> object:
        names = match._view._attribute_keys
        kept = {name: label for name, label in self.labels.items() if names is None or name in names}
        key = self._keys[match._view] = sys.modules[type(match).__module__]._hash_attributes(kept)
        return key


def _find_instrument(histogram: metrics.Histogram) -> Any:
    """None if the histogram is not the SDK's, or if any value may become an exemplar."""
    # A proxy stands for the histogram of a global provider that is set after ``instrument``.
    instrument: Any = getattr(histogram, "_real_instrument", histogram)
    if type(instrument).__module__ != _SDK_INSTRUMENTS:
        return None
    exemplar_filter = instrument._measurement_consumer._sdk_config.exemplar_filter
    return instrument if type(exemplar_filter).__name__ in _KNOWN_FILTERS else None
