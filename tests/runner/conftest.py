from __future__ import annotations

from collections.abc import Iterator

import pytest

import logeion
from tests.harness.broker import Broker, running_broker


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with running_broker(tmp_path_factory.mktemp("broker")) as broker:
        yield broker


@pytest.fixture(scope="module")
def client(broker: Broker) -> Iterator[logeion.Client]:
    with logeion.connect(broker.bootstrap) as client:
        yield client
