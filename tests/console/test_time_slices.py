"""Requests leave Node's event loop to its heartbeats, and share their questions to the cluster."""

from __future__ import annotations

import asyncio

import pytest

from logeion.console import time_slices


def test_many_requests_do_one_piece_of_work_in_a_turn() -> None:
    async def most_in_a_turn() -> int:
        made, most = list[int](), 0
        requests = asyncio.gather(*(time_slices.map_in_time_slices(made.append, range(1000)) for _ in range(50)))
        while not requests.done():
            made.clear()
            await asyncio.sleep(0)
            most = max(most, len(made))
        return most

    assert asyncio.run(most_in_a_turn()) == time_slices.PIECE


def test_consoles_share_a_question_and_do_not_wait_for_a_silent_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_slices, "REST_MAX_S", 0)

    async def run() -> None:
        answers = asyncio.Queue[str]()
        recent = time_slices.Recent(answers.get)
        answers.put_nowait("first")
        assert await asyncio.gather(recent.get_or_refresh(), recent.get_or_refresh()) == ["first", "first"]
        assert await recent.get_or_refresh() == "first"
        answers.put_nowait("second")
        assert await recent.get_or_refresh() == "second"

    asyncio.run(run())
