"""The sample of finished list 1: two groups that have left records unfinished, in a topic with two leader epochs."""

from __future__ import annotations

from pathlib import Path

from tests.harness.finished import PREFIX, fetch_commit, finish_all_but, read_rest, send_numbers
from tests.released.nodes import running_nodes
from tests.released.topics import create_topic

RECORDS = 600
# The list of many unfinished records is a bitmap, and that of a few has their gaps.
LEFT = {"many": [number for number in range(5, RECORDS) if number % 7 in (0, 2, 3, 5)], "few": [0, 1, 290, 470]}


def write(folder: Path) -> None:
    with running_nodes(folder) as nodes:
        create_topic(nodes, "orders")
        send_numbers(nodes.bootstrap, "orders", range(RECORDS // 2))
    with running_nodes(folder) as nodes:
        send_numbers(nodes.bootstrap, "orders", range(RECORDS // 2, RECORDS))
        for group, left in LEFT.items():
            finish_all_but(nodes.bootstrap, "orders", group, left)
            assert fetch_commit(nodes.bootstrap, "orders", group).metadata.startswith(PREFIX)


def check(folder: Path) -> None:
    with running_nodes(folder) as nodes:
        send_numbers(nodes.bootstrap, "orders", [RECORDS])
        for group, left in LEFT.items():
            assert read_rest(nodes.bootstrap, "orders", group) == [*left, RECORDS]
