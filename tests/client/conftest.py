"""A broker for each file, and what Apache Kafka's protocol has and Tansu lacks.

Tests marked ``not_on_tansu(why)`` are skipped there.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator

import pytest

import logeion
from tests.client.brokers import some_broker
from tests.harness.broker import Broker


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "not_on_tansu(why): what Tansu does not do")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if os.environ.get("KAFKA_PEER") != "tansu":
        return
    for item in items:
        for mark in item.iter_markers("not_on_tansu"):
            item.add_marker(pytest.mark.skip(reason=f"Tansu: {mark.args[0]}"))


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, Broker | None]]:
    with some_broker(tmp_path_factory) as found:
        yield found


@pytest.fixture(scope="module")
def bootstrap(broker: tuple[str, Broker | None]) -> str:
    return broker[0]


@pytest.fixture
def topic(bootstrap: str) -> str:
    """A new topic with two partitions."""
    name = f"topic-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(name, partitions=2)
    return name
