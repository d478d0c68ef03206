"""Subjects and decoded records in the console, in Chromium, against real nodes."""

from __future__ import annotations

import json
import os
import re
import signal
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import httpx
import pytest
from playwright.sync_api import Page, expect

import logeion
from logeion.schemas import parse_schema
from logeion.schemas.framing import VALUE_HEADER, encode_schema_prefix
from logeion.testing.clusters import Cluster
from tests.console.pages import MARKUP, click, row
from tests.console.test_console import browser, page  # noqa: F401
from tests.harness.browser import PHONE, address, running
from tests.harness.polling import until
from tests.harness.registry import Rest

pytestmark = pytest.mark.second_tier


def schema(*more: dict[str, object]) -> str:
    return json.dumps({"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}, *more]})


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running(tmp_path_factory.mktemp("schemas"), nodes=2, settings={"registry.port": "0"}) as cluster:
        rest, encode = Rest(cluster.registry_url(1)), parse_schema("AVRO", schema()).encode
        first = rest.register("orders-value", schema())
        rest.register("orders-value", schema({"name": "note", "type": "string", "default": MARKUP}))
        rest.register("orders-value", schema({"name": "gift", "type": "boolean", "default": False}))
        cluster.topic(2, name="orders")
        with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
            for partition in (0, 1):
                for item in (MARKUP, "long" * 500):
                    producer.send(
                        "orders",
                        encode_schema_prefix(first["id"]) + encode({"item": item}),
                        b"ada",
                        partition=partition,
                    )
            headers = [(VALUE_HEADER, encode_schema_prefix(first["guid"]))]
            producer.send("orders", encode({"item": "by header"}), headers=headers, partition=0)
            producer.send("orders", encode_schema_prefix(first["id"]) + b"\x7e", partition=0)
            producer.send("orders", bytes(8), partition=0)
        yield cluster


def test_the_records_of_all_leaders_are_decoded(nodes: Cluster) -> None:
    def listed() -> list[dict[str, object]]:
        records = httpx.get(f"{address(nodes)}/api/records?topic=orders", trust_env=False, timeout=60).json()["records"]
        records.sort(key=lambda record: (record["partition"], record["offset"]))
        return [record["value"] for record in records] if len(records) == 7 else []

    short, long, by_header, bad, plain, *others = until(listed, 60, "all records")
    assert others == [short, long] and nodes.leader("orders", 0) != nodes.leader("orders", 1)
    assert (json.loads(short["text"]), short["subject"], short["version"]) == ({"item": MARKUP}, "orders-value", 1)
    assert (len(long["text"]), long["cut"], by_header["text"]) == (256, True, '{"item": "by header"}')
    assert bad["hex"] and "field item" in bad["problem"]
    assert plain == {"text": "00 00 00 00 00 00 00 00", "size": 8, "hex": True, "cut": False}


@pytest.mark.parametrize(
    ("text", "places"),
    [
        ('"item": "long', [(0, 1), (1, 1)]),
        ('header"}', [(0, 2)]),
        ("00 00", [(0, 3), (0, 4)]),
        ("ada", [(0, 0), (0, 1), (1, 0), (1, 1)]),
        ("absent", []),
    ],
)
def test_search_and_download_match_the_shown_text(nodes: Cluster, text: str, places: list[tuple[int, int]]) -> None:
    query = {"topic": "orders", "contains": text}
    with httpx.Client(base_url=address(nodes), params=query, trust_env=False, timeout=60) as http:
        found = until(lambda: not (got := http.get("/api/records").json())["problems"] and got, 60, "all leaders")
        for records in found["records"], map(json.loads, http.get("/api/download").iter_lines()):
            assert sorted((record["partition"], record["offset"]) for record in records) == places


def test_a_search_goes_on_until_it_is_stopped_or_finds_something(page: Page, nodes: Cluster) -> None:  # noqa: F811
    topic, encode = nodes.topic(1), parse_schema("AVRO", schema()).encode
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        for item in ["wanted", *["x" * 700_000] * 33]:
            producer.send(topic, encode_schema_prefix(1) + encode({"item": item}))
    page.route(re.compile("cursor="), lambda route: None)
    page.goto(f'/#/records?topic={topic}&contains="wanted"')
    expect(page.locator("main")).to_contain_text("Searching")
    click(page, "Stop")
    expect(page.locator("main")).to_contain_text("Stopped")
    page.unroute_all()
    click(page, "Continue")
    expect(page.locator("td.value code")).to_have_text(['{"item": "wanted"}'])


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_the_rounds_and_pages_of_a_search_have_each_match_once(nodes: Cluster, order: str) -> None:
    topic, encode = nodes.topic(2), parse_schema("AVRO", schema()).encode
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        for number in range(60):
            item = "x" * 200_000 if number % 3 else f"tea {number}"
            producer.send(topic, encode_schema_prefix(1) + encode({"item": item}), partition=number % 2)
    query = {"topic": topic, "contains": '"tea', "order": order, "limit": 7}
    found, items = {"more": True, "cursor": ""}, []
    with httpx.Client(base_url=address(nodes), params=query, trust_env=False, timeout=60) as http:
        while found["more"]:
            found = http.get("/api/records", params={"cursor": found["cursor"]}).json()
            items += [json.loads(record["value"]["text"])["item"] for record in found["records"]]
    assert sorted(items) == sorted(f"tea {number}" for number in range(0, 60, 3))


def test_protobuf_without_a_path_is_the_first_message(nodes: Cluster) -> None:
    text = 'syntax = "proto3"; message Order { string item = 1; } message Other {}'
    start = encode_schema_prefix(
        Rest(nodes.registry_url(1)).register("pathless-value", text, schemaType="PROTOBUF")["id"]
    )
    nodes.topic(1, name="pathless")
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        producer.send("pathless", start + b"\x0a\6teapot")

    def values() -> list[dict[str, object]]:
        records = httpx.get(f"{address(nodes)}/api/records?topic=pathless", trust_env=False, timeout=60).json()
        return [record["value"] for record in records["records"] if "subject" in record["value"]]

    (value,) = until(values, 60, "the record, with its subject")
    assert value["text"] == '{"item": "teapot"}'


def test_a_part_past_the_limit_and_a_registry_that_hangs_leave_the_bytes(nodes: Cluster) -> None:
    def get(path: str) -> Any:
        return httpx.get(f"{address(nodes)}/{path}", trust_env=False, timeout=60).json()

    nodes.topic(4, name="large")
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        producer.send(
            "large",
            encode_schema_prefix(1) + parse_schema("AVRO", schema()).encode({"item": 600_000 * "a"}),
            partition=0,
        )
    (listed,) = until(lambda: get("api/records?topic=large")["records"], 60, "the record")
    assert "too large" in listed["value"]["problem"]
    unsearched = get("api/records?topic=large&contains=item")
    assert not unsearched["records"] and "choose this partition" in unsearched["problems"][0]
    assert get("api/records?topic=large&contains=item&partition=0")["records"]
    assert len(get("api/record?topic=large&partition=0&offset=0")["value"]["text"]) == 600_012

    def get_while_the_registry_hangs(path: str) -> Any:
        pid = next(actor["pid"] for actor in nodes.actors() if actor["id"] == "registry/1")
        os.kill(pid, signal.SIGSTOP)
        try:
            answer = get(path)
        finally:
            with suppress(ProcessLookupError):  # its node may have ended it
                os.kill(pid, signal.SIGCONT)
        until(lambda: "rows" in get("api/subjects"), 60, "the registry answers again")
        until(lambda: "subject" in get(first_record)["value"], 60, "a decoded record")
        return answer

    first_record = "api/record?topic=orders&partition=0&offset=0"
    value = get_while_the_registry_hangs(first_record)["value"]
    assert value["hex"] and "does not answer" in value["problem"]
    found = get_while_the_registry_hangs("api/records?topic=orders&partition=0&contains=long")
    assert [record["offset"] for record in found["records"]] == [1] and "only as raw bytes" in found["problems"][0]


def test_from_a_record_to_the_changes_of_its_schema(page: Page, nodes: Cluster) -> None:  # noqa: F811
    page.set_viewport_size(PHONE)
    page.goto("/#/records?topic=orders")
    expect(row(page, "not decoded")).to_be_visible()
    row(page, "longlong").locator("button").click()
    expect(page.locator("dialog pre").last).to_contain_text("long" * 500)
    click(page, "orders-value version 1")
    expect(page.locator("main")).to_contain_text("This is the first version.")
    page.get_by_label("New version").select_option("3")
    expect(page.locator(".lines .bad", has_text="onerror=alert(1)")).to_be_visible()
    expect(page.locator(".lines .good")).to_contain_text(["gift"])
    page.get_by_label("Old version").select_option("1")
    expect(page.locator(".lines .bad")).to_have_count(0)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    click(page, "Schemas")
    expect(row(page, "orders-value")).to_contain_text("Avro")
    rest = Rest(nodes.registry_url(1))
    rest.register("gone", '"int"')
    rest.ok("DELETE", "/subjects/gone")
    page.goto("/#/subject?name=gone&version=1")
    expect(page.locator(".lines")).to_contain_text('"int"')
    page.goto("/#/subject?name=nothing")
    expect(page.locator("#trouble")).to_contain_text("no subject 'nothing'")
