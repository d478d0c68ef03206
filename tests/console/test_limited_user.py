"""A user with few rights in Chromium: hidden figures, and publishing by a schema."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from logeion import TopicPartition
from logeion.schemas.framing import encode_schema_prefix
from tests.console.pages import click, fill, log_in, row, submit, visit, watched
from tests.console.users import PASSWORD, WITHIN_S, Users, whole, with_users
from tests.harness.browser import address, chromium
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    with with_users(tmp_path_factory.mktemp("limited"), 1, {"registry.port": "0"}) as users:
        users.add("root")
        users.add("ana", ("describe", "group", "*"), ("write", "topic", "ours", True))
        yield users


@pytest.fixture(scope="module")
def page(users: Users) -> Iterator[Page]:
    with chromium() as browser, watched(browser, address(users.nodes)) as page:
        page.goto("/")
        log_in(page, "ana", PASSWORD)
        yield page


def test_hidden_figures_are_unknown(users: Users, page: Page) -> None:
    for topic in ("ours", "secret"):
        users.nodes.produce(users.nodes.topic(1, name=topic), b"job")
    ours, secret = ({TopicPartition(topic, 0): 0} for topic in ("ours", "secret"))
    for name, offsets in (("open", ours), ("mixed", ours | secret), ("closed", secret)):
        users.admin.commit_group_offsets(f"{name}-group", offsets)
        users.admin.reset_queue(f"{name}-queue", offsets)
    http, tiles = users.log_in("ana"), page.locator(".tiles dd:not(.remark)")
    for kind, figure in (("group", "lag"), ("queue", "waiting")):
        expected = {f"open-{kind}": 1, f"mixed-{kind}": None, f"closed-{kind}": None}

        def listed(kind: str = kind, figure: str = figure) -> object:
            return {found["name"]: found[figure] for found in whole(http, f"/api/{kind}s").json()["rows"]}

        until(lambda expected=expected: listed() == expected, WITHIN_S, kind)
        visit(page, f"{kind}s")
        expect(row(page, "closed")).to_contain_text("unknown")
        visit(page, f"{kind}?name=mixed-{kind}")
        expect(tiles.first).to_have_text("\N{EN DASH}")
        expect(row(page, "ours-0").locator("b")).to_have_text("1")
    visit(page, "queue?name=closed-queue")
    expect(tiles).to_have_text(["\N{EN DASH}"] * 4)
    expect(page.locator("main")).to_contain_text("none of its partitions")
    with users.root.consume("secret", group="mixed-group", enable_auto_commit=False) as consumer:
        assert consumer.poll(WITHIN_S)
        visit(page, "group?name=mixed-group")
        expect(page.locator("main")).to_contain_text("You may not see the members.")
        expect(row(page, "ours-0")).to_contain_text("unknown")
    visit(page, "")
    expect(page.locator("main")).to_contain_text("only the topics that you may describe")
    assert http.get("/api/overview").json()["nodes"][0]["leads"] is None
    assert users.log_in("root").get("/api/overview").json()["nodes"][0]["leads"] > 0
    for place in ("topics", "groups", "queues", "schemas", "transactions", "jobs"):
        visit(page, f"{place}?match=secret")
        expect(page.locator("main")).to_contain_text("that you may see")


@pytest.mark.release
def test_the_form_and_its_command_publish_by_the_topics_schemas(users: Users, page: Page) -> None:
    topic, rest = users.nodes.topic(1, name="ours-avro"), users.registry()
    schema = json.dumps({"type": "record", "name": "R", "fields": [{"name": "count", "type": "long"}]})
    key = encode_schema_prefix(rest.register(f"{topic}-key", '"string"')["id"]) + b"\2k"
    value = encode_schema_prefix(rest.register(f"{topic}-value", schema)["id"]) + b"\x82" + b"\x80" * 7 + b"\x20"
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "LOGEION_REGISTRY": users.nodes.registry_url().replace("//", "//ana:a%20p%C3%A4ssword@"),
    }
    visit(page, f"topic?name={topic}")
    for fields, expected in (
        ({"Value": f'{{\n  "count": {2**60 + 1}\n}}'}, (key, value)),
        ({"No value (a tombstone)": True}, (key, None)),
        ({"Raw: send as typed, without a schema": True}, (b'"k"', b'{"count": "x"}')),
    ):
        click(page, "Publish")
        fill(page, {"Key": '"k"', "Value": '{"count": "x"}'})
        submit(page)
        expect(page.locator("dialog [role=alert]")).to_contain_text("field count")
        fill(page, fields)
        subprocess.run(["bash", "-c", page.locator("pre.command").inner_text()], env=environment, check=True)
        submit(page)
        expect(page.locator("dialog")).to_be_hidden()
        assert [(read.key, read.value) for read in users.nodes.records(topic)[-2:]] == [expected] * 2
    assert len(users.nodes.records(topic)) == 6


def test_publishing_obeys_the_rights_and_never_falls_back_to_the_text(users: Users) -> None:
    topic, rest, http = users.nodes.topic(1, name="ours-events"), users.registry(), users.log_in("ana")

    def publish(**body: object) -> int:
        return http.post("/api/record/publish", json={"topic": topic, "value": '{"n": 1}', **body}).status_code

    assert publish() == 200
    text = 'syntax = "proto3"; message A {} message B { int32 n = 1; }'
    proto = rest.register(f"{topic}-value", text, schemaType="PROTOBUF")["id"]
    other, _ = (rest.register(name, '{"required": ["n"]}', schemaType="JSON")["id"] for name in ("ours.N", "secret.N"))
    assert [publish(message=name) for name in (None, "C", "B")] == [400, 400, 200]
    assert [publish(subject=name) for name in ("secret.N", "secret.none", "ours.none", "ours.N")] == [
        403,
        403,
        404,
        200,
    ]
    assert {publish(subject="ours.N", **more) for more in ({"value": "{}"}, {"raw": True}, {"message": "B"})} == {400}
    pid = next(actor["pid"] for actor in users.nodes.actors() if actor["id"] == "registry/1")
    os.kill(pid, signal.SIGSTOP)
    try:
        # The signal must first reach the main thread. Until that one runs, the thread of the event loop still answers.
        threads = Path(f"/proc/{pid}/task")
        until(lambda: all("State:\tT" in file.read_text() for file in threads.glob("*/status")), WITHIN_S)
        assert (publish(), publish(value_base64="/w==")) == (503, 200)
    finally:
        with suppress(ProcessLookupError):  # its node may have ended it
            os.kill(pid, signal.SIGCONT)
    sent = [
        b'{"n": 1}',
        encode_schema_prefix(proto, [1]) + b"\x08\1",
        encode_schema_prefix(other) + b'{"n":1}',
        b"\xff",
    ]
    assert [read.value for read in users.nodes.records(topic)] == sent
