"""One broker for all tests of processors: `logeion up`, or whatever KAFKA_BOOTSTRAP names (`make client-peer`)."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from tests.harness.broker import running_broker
from tests.streams.scene import Scene


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    if given := os.environ.get("KAFKA_BOOTSTRAP"):
        yield given
        return
    with running_broker(tmp_path_factory.mktemp("streams")) as broker:
        yield broker.bootstrap


@pytest.fixture
def scene(bootstrap: str, tmp_path: Path) -> Iterator[Scene]:
    with logeion.connect(bootstrap) as client, Scene(bootstrap, client, tmp_path) as made:
        yield made
