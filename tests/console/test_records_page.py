"""The pages of a search that reaches only some partitions with each request."""

from __future__ import annotations

import random

import pytest

from logeion.actors import messages as m
from logeion.actors.node.monitor.routes.records_page import Page
from logeion.admin_api.shapes import Found, ShownRecord


def search(log: list[ShownRecord], low: int, high: int, most: int, *, backward: bool) -> m.LogSearched:
    left = log[low:high]
    some = (left[::-1] if backward else left)[:most]
    high = min(high, len(log))
    low, high = (low, high - len(some)) if backward else (low + len(some), high)
    return m.LogSearched(found=Found(low=low, high=high, records=some, searched=len(some)), end=len(log))


@pytest.mark.parametrize("backward", [False, True])
@pytest.mark.parametrize("seed", range(20))
def test_pages_have_each_record_once_wherever_their_requests_stop(seed: int, backward: bool) -> None:
    chance = random.Random(seed)
    logs = [
        [ShownRecord(partition=number, offset=at, timestamp=chance.randrange(9)) for at in range(chance.randrange(8))]
        for number in range(12)
    ]
    seen, answer, limit = [], {"more": True, "cursor": ""}, chance.randint(1, 9)
    while answer["more"]:
        page = Page(range(12), limit, answer["cursor"], "", backward=backward)
        for number in page.list_partitions():
            found = search(logs[number], *page.offsets_left(number), chance.randint(1, 5), backward=backward)
            page.add_results([number], {number: found}, 0)
            if page.has_advanced and chance.random() < 0.3:
                break
        answer = page.describe()
        assert len(page.records) <= limit
        seen += page.records
    for number, log in enumerate(logs):
        assert [record for record in seen if record.partition == number] == (log[::-1] if backward else log)
