"""All tests of this folder that need a broker share the session's broker with a registry."""

from __future__ import annotations

import uuid
from collections.abc import Iterator

import pytest

import logeion
from logeion.testing.running import Registry


@pytest.fixture
def client(logeion_registry: Registry) -> Iterator[logeion.Client]:
    with logeion.connect(logeion_registry.bootstrap) as connected:
        yield connected


@pytest.fixture
def name(client: logeion.Client) -> Iterator[str]:
    """A new topic with two partitions."""
    made = f"orders-{uuid.uuid4().hex[:8]}"
    client.admin.create_topic(made, partitions=2)
    yield made
    client.admin.delete_topic(made)
