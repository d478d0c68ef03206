"""A short run of `make client-kills`."""

from pathlib import Path

import pytest

from tests.soak import client_kills

pytestmark = pytest.mark.second_tier


def test_busy_clients_survive_a_kill_a_return_and_an_election(tmp_path: Path) -> None:
    acked = client_kills.run(tmp_path, ["kafka-python", "aiokafka", "confluent-kafka"], kills=1)
    assert min(acked.values()) > 0
