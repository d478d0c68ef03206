"""A topic's producers in the command and the console, on two nodes with two Gateways each."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Page, expect

import logeion
from logeion.testing.clusters import Cluster
from tests.cli import commands
from tests.console.pages import MARKUP, row
from tests.console.test_console import browser, page  # noqa: F401
from tests.harness.browser import address, running
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"node.gateways": "2", "controller.session_ms": "4000"}
    with running(tmp_path_factory.mktemp("producers"), nodes=2, settings=settings) as cluster:
        cluster.topic(2, name="orders", replication_factor=1)
        cluster.topic(1, name="quiet", replication_factor=1)
        for client_id, acks in [*[("shop", -1)] * 8, (MARKUP, 0), ("two\nlines", 1)]:
            with logeion.connect(cluster.bootstrap, client_id=client_id) as client, client.producer(acks=acks) as out:
                for number in range(6):
                    out.send("orders", b"order", partition=number % 2)
        yield cluster


def test_the_command_sums_all_gateways_of_all_nodes(nodes: Cluster) -> None:
    def count_records() -> dict[str, int]:
        listed = commands.as_json(nodes.bootstrap, "topic", "producers", "orders")
        return {producer["client_id"]: producer["records"] for producer in listed["rows"]}

    until(lambda: count_records() == {"shop": 48, MARKUP: 6, "two\nlines": 6}, 60, "all records")
    assert "two\\nlines " in commands.logeion(nodes.bootstrap, "topic", "producers", "orders").stdout
    assert "no producer" in commands.logeion(nodes.bootstrap, "topic", "producers", "quiet").stdout
    mistyped = commands.logeion(nodes.bootstrap, "topic", "producers", "order")
    assert mistyped.returncode == 3 and "did you mean 'orders'" in mistyped.stderr


def test_the_page_shows_a_client_id_as_text(page: Page) -> None:  # noqa: F811
    page.goto("/#/topic?name=orders")
    expect(row(page, MARKUP).locator("td")).to_contain_text([MARKUP, "ANONYMOUS", "127.0.0.1"])


def test_a_restored_topic_lists_only_the_restore(nodes: Cluster, tmp_path: Path) -> None:
    topic, backup = nodes.topic(1), str(tmp_path / "backup")
    nodes.produce(topic, "record")
    for words in (
        ("backup", "create", backup, topic),
        ("topic", "delete", topic, "--yes"),
        ("backup", "restore", backup),
    ):
        done = commands.logeion(nodes.bootstrap, *words)
        assert done.returncode == 0, done.stderr
    [producer] = commands.as_json(nodes.bootstrap, "topic", "producers", topic)["rows"]
    assert (producer["client_id"], producer["records"]) == ("logeion-cli", 1)


def test_a_silent_gateway_is_named_beside_the_producers_of_the_others(nodes: Cluster) -> None:
    pid = next(actor["pid"] for actor in nodes.actors() if actor["id"].startswith("gateway/1"))
    os.kill(pid, signal.SIGSTOP)
    try:
        listed = httpx.get(f"{address(nodes, 1)}/api/topic/producers?name=orders", trust_env=False, timeout=60).json()
    finally:
        with suppress(ProcessLookupError):  # its node may have ended it
            os.kill(pid, signal.SIGCONT)
    assert "a gateway of node 1 does not answer" in listed["problems"]
    assert "shop" in [producer["client_id"] for producer in listed["rows"]]
