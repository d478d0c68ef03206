"""A client, and OpenTelemetry's SDK with exporters in memory."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import logeion
from logeion.client import telemetry
from logeion.otel import LogeionInstrumentor
from tests.client.conftest import bootstrap, broker  # noqa: F401
from tests.client.queues import jobs
from tests.otel.watching import Watch


@pytest.fixture
def client(bootstrap: str) -> Iterator[logeion.Client]:  # noqa: F811
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def topic(client: logeion.Client) -> str:
    """A new topic with one partition."""
    return jobs(client, [])


@pytest.fixture
def watch() -> Iterator[Watch]:
    for metric in telemetry.METRICS:
        metric.reset()  # earlier tests of this process may have filled a counter
    made = Watch()
    LogeionInstrumentor().instrument(tracer_provider=made.traces, meter_provider=made.meters)
    yield made
    LogeionInstrumentor().uninstrument()
