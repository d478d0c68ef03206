"""The page of records, its download and its command, in Chromium, against real nodes."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Page, Route, expect

import logeion
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from logeion.testing.clusters import Cluster
from tests.console.pages import click, control, submit
from tests.console.test_console import browser, page  # noqa: F401
from tests.harness.browser import address, running
from tests.harness.cluster import PATIENT
from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.harness.registry import Rest

pytestmark = pytest.mark.second_tier

NOON_MS = 1_767_268_800_000  # 2026-01-01T12:00Z
KEEP = {"retention.ms": "-1"}
KEY = json.dumps({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "int"}]})
VALUE = 'syntax = "proto3"; message Order { string item = 1; int64 cents = 2; }'


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with pytest.MonkeyPatch.context() as patch:
        for name, value in PATIENT.items():
            patch.setenv(name, value)
        with running(tmp_path_factory.mktemp("records"), nodes=2, settings={"registry.port": "0"}) as cluster:
            yield cluster


@pytest.fixture(scope="module")
def client(nodes: Cluster) -> Iterator[logeion.Client]:
    with logeion.connect(nodes.bootstrap) as connected:
        yield connected


def search(page: Page, **fields: str) -> None:  # noqa: F811
    for name, text in fields.items():
        (page.select_option if name in ("from", "committed") else page.fill)(f"[name={name}]", text)
    click(page, "Search")


def save_and_compare(page: Page, folder: Path, count: int) -> list[Any]:  # noqa: F811
    """Downloads the page's search into `saved`, and compares that with the rows and with the form's command."""
    expect(page.locator(".pager")).to_contain_text(re.compile(f"^{count} records? shown"))
    rows = [row.split("\t") for row in page.locator("tbody tr:has(td.value code)").all_inner_texts()]
    click(page, "Download")
    command = page.locator("pre.command").text_content() or ""
    with page.expect_download() as saved:
        submit(page)
    saved.value.save_as(folder / "saved")
    expect(page.locator("#done")).to_contain_text(f"Saved {count} record")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    subprocess.run(["bash", "-c", command], cwd=folder, env=os.environ | {"PATH": path}, check=True)
    lines = (folder / "saved").read_bytes().splitlines(keepends=True)
    assert sorted(lines) == sorted((folder / saved.value.suggested_filename).read_bytes().splitlines(keepends=True))
    records = [json.loads(line) for line in lines]
    listed = {(int(row[0]), int(row[1])): row[4] for row in rows}
    assert sorted(listed) == [(record["partition"], record["offset"]) for record in records]
    for record in records:
        value = json.dumps(record["value"], ensure_ascii=False) if "value_schema_id" in record else record["value"]
        assert listed[record["partition"], record["offset"]].endswith(value)
    return records


@pytest.mark.release
def test_a_range_of_time_with_a_field_is_saved_as_it_is_listed(page, nodes, client, tmp_path) -> None:  # noqa: F811
    topic = nodes.topic(3, configs=KEEP)
    with client.producer() as producer:
        for minute in range(300):
            value = json.dumps({"minute": minute, "shop": minute % 2}).encode()
            producer.send(topic, value, partition=minute % 3, timestamp_ms=NOON_MS + 60_000 * minute)
    page.goto(f"/#/records?topic={topic}")
    search(page, **{"from": "time"}, time="2026-01-01T13:00", until="2026-01-01T14:26", field="shop", equals="1")
    minutes = [json.loads(record["value"])["minute"] for record in save_and_compare(page, tmp_path, 43)]
    assert sorted(minutes) == list(range(61, 146, 2))


def test_aborted_records_are_listed_and_saved_only_on_request(page, nodes, client, tmp_path) -> None:  # noqa: F811
    topic = nodes.topic(1)
    with client.producer(transactional_id=topic) as producer:
        for word in (b"dropped", b"kept"):
            with suppress(KeyError), producer.transaction():
                for _ in range(9):
                    producer.send(topic, word).result()
                if word == b"dropped":
                    raise KeyError
    until(lambda: len(nodes.records(topic)) == 9, 30, "the marker")
    page.goto(f"/#/records?topic={topic}")
    assert {record["value"] for record in save_and_compare(page, tmp_path, 9)} == {"kept"}
    search(page, committed="false")
    assert {record["value"] for record in save_and_compare(page, tmp_path, 18)} == {"kept", "dropped"}


def test_a_key_with_a_schema_is_found_and_its_file_loads_again(page, nodes, client, tmp_path) -> None:  # noqa: F811
    topic, copy, rest = nodes.topic(2), nodes.topic(2), Rest(nodes.registry_url(1))
    of_key = encode_schema_prefix(rest.register(f"{topic}-key", KEY)["id"])
    of_value = encode_schema_prefix(rest.register(f"{topic}-value", VALUE, schemaType="PROTOBUF")["id"], [0])
    key, value = parse_schema("AVRO", KEY).encode, parse_schema("PROTOBUF", VALUE).encode
    with client.producer() as producer:
        for number in range(12):
            order = of_value + value({"item": "Tee für Zwei", "cents": 2**60 + number})
            producer.send(
                topic, order, of_key + key({"id": number % 3}), headers=[("a", b"\xff")], partition=number % 2
            )
    page.goto(f"/#/records?topic={topic}")
    search(page, key=page.locator("td.key code", has_text='"id": 2').first.inner_text())
    assert [record["key"] for record in save_and_compare(page, tmp_path, 4)] == [{"id": 2}] * 4
    loaded = run_logeion("produce", copy, str(tmp_path / "saved"), "--input", "json", "-b", nodes.bootstrap)
    assert loaded.returncode == 0, loaded.stderr
    wanted = [read for read in nodes.records(topic) if read.key == of_key + key({"id": 2})]
    assert [(read.partition, *read[3:]) for read in nodes.records(copy)] == [
        (read.partition, *read[3:]) for read in wanted
    ]


@pytest.mark.release
def test_an_open_transaction_is_named_until_it_ends(page, nodes, client) -> None:  # noqa: F811
    topic = nodes.topic(1)
    nodes.produce(topic, "before")
    with client.producer(transactional_id="slow") as slow, client.producer(transactional_id="quick") as quick:
        for producer, word in ((slow, b"slow"), (quick, b"quick")):
            producer.begin_transaction()
            producer.send(topic, word).result()
        page.goto(f"/#/records?topic={topic}")
        expect(page.locator("main .notice")).to_contain_text("open transaction at offset 1")
        click(page, "Download")
        with page.expect_download() as saved:
            submit(page)
        assert saved.value.suggested_filename == f"{topic}.incomplete.jsonl"
        expect(page.locator("dialog")).to_contain_text(re.compile("Saved 1 record.*offset 1 .transactional id 'slow'"))
        click(page, "Close", "Show uncommitted")
        expect(page.locator("td.value")).to_have_text(["unstablequick", "unstableslow", "before"])
        quick.abort_transaction()
        expect(page.locator("td.value")).to_have_text(["abortedquick", "unstableslow", "before"])
        page.goto(f"/#/record?topic={topic}&partition=0&offset=1")
        expect(page.locator("main .badge")).to_have_text("unstable")
        slow.abort_transaction()
        expect(page.locator("main .badge")).to_have_text("aborted")


@pytest.mark.parametrize(
    "end", [b"", b'{"topic": "t", "par', b'{"records": 1, "problems": [], "error": "no leader"}\n']
)
def test_a_download_that_is_cut_short_saves_no_file(page, nodes, end) -> None:  # noqa: F811
    topic, saved = nodes.topic(1), []
    nodes.produce(topic, "first")

    def cut_short(route: Route) -> None:
        route.fulfill(body=route.fetch().body().splitlines(keepends=True)[0] + end)

    page.on("download", lambda download: saved.append(download))
    page.route("**/api/download?*", cut_short)
    page.goto(f"/#/records?topic={topic}")
    click(page, "Download")
    submit(page)
    reason = "after 1 record: no leader" if b"error" in end else "has broken off"
    expect(page.locator("dialog .notice.bad")).to_contain_text(reason)
    assert not saved


def test_no_old_row_stays_under_a_new_search(page, nodes) -> None:  # noqa: F811
    topic, rows, held = nodes.topic(1), page.locator("td.value"), []
    nodes.produce(topic, "old")
    page.goto(f"/#/records?topic={topic}")
    for fields, said in (({"partition": "7"}, "partitions 0 to 0"), ({"equals": "old"}, "Equals needs a field")):
        expect(rows).to_have_count(1)
        search(page, **fields)
        expect(page.locator("main")).to_contain_text(said)
        expect(rows.or_(control(page, "Download"))).to_have_count(0)
        search(page, **dict.fromkeys(fields, ""))
    expect(rows).to_have_count(1)
    page.route("**/api/records?*", lambda route: held.append(route), times=1)
    search(page, contains="ol")
    expect(page.locator("#page")).to_have_text("Searching…")
    until(lambda: page.evaluate("true") and held, 30, "the request")[0].continue_()
    expect(rows).to_have_text(["old"])


@pytest.mark.parametrize("partitions", [300, pytest.param(1_000, marks=pytest.mark.release)])
def test_a_search_covers_all_partitions(page, nodes, client, partitions) -> None:  # noqa: F811
    topic = nodes.topic(partitions, replication_factor=1, configs=KEEP)
    with client.producer(raise_on_failure=True) as producer:
        for number in range(partitions):
            producer.send(
                topic, b"%d" % number, b"k%d" % (number % 100), partition=number, timestamp_ms=NOON_MS + number
            )
    page.goto(f"/#/records?topic={topic}&key=k99")
    expect(page.locator("td.value")).to_have_count(partitions // 100)
    search(page, key="", limit="200")
    seen = []
    # The cursor is too long for an address.
    while len(seen) < partitions:
        expect(page.locator("td.value")).to_have_count(min(200, partitions - len(seen)))
        seen += map(int, page.locator("td.value").all_inner_texts())
        if len(seen) < partitions:
            click(page, "Continue")
    assert sorted(seen) == list(range(partitions))
    saved = httpx.get(f"{address(nodes)}/api/download?topic={topic}&committed=true", trust_env=False, timeout=120)
    assert [int(json.loads(line)["value"]) for line in saved.iter_lines()] == list(range(partitions))
