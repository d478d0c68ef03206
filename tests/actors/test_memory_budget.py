"""Where a node's memory budget comes from, and its shares."""

from __future__ import annotations

import psutil
import pytest

from logeion import host
from logeion.actors.settings.config import Config
from logeion.actors.settings.memory import MIB, MemoryBudget
from logeion.actors.settings.sections import LimitsSection, NodeSection


@pytest.mark.parametrize("limit", [None, 600 * MIB, 2**55])
def test_the_budget_is_the_setting_or_the_limit_or_the_machine(monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    monkeypatch.setattr(host, "cpu_and_memory_limits", lambda: (2, limit))
    expected = limit if limit == 600 * MIB else psutil.virtual_memory().total
    assert Config().with_memory_budget(3).memory_budget().total == expected // 3
    assert Config(node=NodeSection(memory_bytes=2**33)).with_memory_budget(3).memory_budget().total == 2**33


@pytest.mark.parametrize(("mib", "gateways", "workers"), [(256, 1, 1), (512, 1, 2), (4096, 4, 16)])
def test_all_shares_take_less_than_half(mib: int, gateways: int, workers: int) -> None:
    budget = MemoryBudget(mib * MIB, gateways)
    gateway = (
        budget.max_in_flight_request_bytes
        + budget.loaded_fetch_bytes
        + budget.tail_cache_bytes
        + budget.free_buffer_bytes(workers)
    )
    worker = budget.compaction_map_bytes(workers) + budget.free_buffer_bytes(workers)
    assert gateways * gateway + workers * worker < budget.total / 2


def test_the_ceilings_are_reached_at_four_gib_for_each_gateway() -> None:
    budget = MemoryBudget(8192 * MIB, 2)
    shares = (
        budget.max_in_flight_request_bytes,
        budget.connection_request_bytes,
        budget.fetch_response_bytes,
        budget.tail_cache_bytes,
        budget.free_buffer_bytes(5),
    )
    assert [share // MIB for share in shares] == [512, 128, 55, 16, 32]


def test_the_operators_limit_of_a_connection_wins() -> None:
    for mib, requests in (1, 32), (100, 100):
        budget = Config(
            node=NodeSection(memory_bytes=256 * MIB), limits=LimitsSection(in_flight_bytes=mib * MIB)
        ).memory_budget()
        assert (budget.connection_request_bytes, budget.max_in_flight_request_bytes) == (mib * MIB, requests * MIB)
