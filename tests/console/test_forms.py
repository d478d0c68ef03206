"""Logins and acts in Chromium, against a node with TLS, passwords and ACLs. A Kafka client checks each result."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import httpx
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from playwright.sync_api import Browser, Page, Route, expect

import logeion
from logeion import Acl
from logeion.certificates import LOOPBACK, Authority
from logeion.cli.admin.acl import OPERATIONS
from logeion.client.blocking.admin import Admin
from logeion.client.positions import TopicPartition
from logeion.testing.secured import MECHANISM, SecuredBroker, secured_broker
from tests.client.queues import keep_dead_letters, next_job, wait_until_finished
from tests.console.pages import MARKUP, click, control, fill, log_in, row, submit, visit, watched
from tests.harness.browser import PHONE, address, chromium
from tests.harness.polling import until
from tests.harness.tools import require_tool

pytestmark = pytest.mark.second_tier

# A name of 127.0.0.1 that the browser takes for another site, and for a host across the network.
OTHER_HOST = "other.test"
PRIVATE = {"http.private": "true", "http.hosts": OTHER_HOST}
PASSWORD = "it's a $ecret"
# The text also tries to leave a shell's quotes.
HOSTILE = f"{MARKUP} '; touch owned; $(touch owned) `touch owned` \\n é"
LOOKS = ("describe", "describe_configs")
RIGHTS = [
    *(Acl("editor", "all", kind, "shop-", prefixed=True) for kind in ("topic", "group")),
    Acl("editor", "all", "cluster"),
    Acl("editor", "read", "group", "logeion-redrive-shop-", prefixed=True),
    *(Acl(user, "read", "topic", "dlq.shop-", prefixed=True) for user in ("editor", "viewer")),
    Acl("viewer", "describe_configs", "group", "shop-", prefixed=True),
    *(Acl("viewer", word, "topic", "shop-", prefixed=True) for word in (*LOOKS, "read")),
    *(Acl("viewer", word, "cluster") for word in LOOKS),
    Acl("viewer", "describe", "group", "shop-", prefixed=True),
    Acl("viewer", "read", "topic", "shop-private", deny=True),
]
HEADERS = [("trace", b"\xff"), ("empty", None)]


class Shop:
    """The node, and a Kafka client of its super user."""

    def __init__(self, broker: SecuredBroker, admin: Admin) -> None:
        self.broker, self.admin = broker, admin

    def topic(self, name: str) -> None:
        """A topic with three records in the first of its two partitions."""
        self.broker.topic(2, name=name, configs={"segment.ms": "7200000"})
        for number in range(3):
            self.broker.produce(name, b'{"n": %d}' % number, b"\xfe%d" % number, headers=HEADERS, partition=0)

    def group(self, name: str) -> None:
        """Such a topic, and a group of the same name that has read it."""
        self.topic(name)
        self.admin.commit_group_offsets(name, {TopicPartition(name, 0): 3})

    def queue(self, name: str) -> None:
        """A topic with one job, which has died in the queue of the same name."""
        self.broker.topic(name=name)
        self.broker.produce(name, b"job")
        with logeion.connect(**self.broker.admin) as client:
            keep_dead_letters(client, name, copies=True)
            with client.queue(name, group=name) as queue:
                next_job(queue).reject(ValueError(HOSTILE))
            wait_until_finished(client, name)

    def partitions(self, name: str) -> int:
        return sum(len(topic.partitions) for topic in self.admin.topics() if topic.name == name)

    def setting(self, name: str, key: str) -> str | None:
        return next(config.value for config in self.admin.topic_configs(name) if config.name == key)

    def added(self, name: str) -> list[tuple[object, ...]]:
        """The records behind the first three."""
        return [(read.partition, read.key, read.value, read.headers) for read in self.broker.records(name)[3:]]

    def takes_password(self, name: str) -> bool:
        credentials = self.broker.admin | {"sasl_plain_username": name, "sasl_plain_password": PASSWORD}
        try:
            with logeion.connect(**credentials) as client:
                return bool(client.admin.cluster())
        except logeion.errors.SaslAuthenticationFailedError:
            return False

    def acls(self, name: str) -> list[tuple[object, ...]]:
        found = self.admin.acls(principal=name)
        return [(acl.operation, acl.resource, acl.name, acl.prefixed, acl.deny, acl.host) for acl in found]

    def quotas(self, name: str) -> list[tuple[object, ...]]:
        return [(quota.client_id, quota.values) for quota in self.admin.quotas() if quota.user == name]

    def run(self, command: str, folder: Path, given: str = "") -> None:
        """Runs a form's command in a shell, as the editor."""
        require_tool("jq", "apt-get install jq")
        profile = folder / "editor.properties"
        profile.touch(0o600)
        profile.write_text(
            f"security.protocol=SASL_SSL\nssl.ca.location={self.broker.ca_file}\nsasl.mechanism={MECHANISM}\n"
            f"sasl.username=editor\nsasl.password={PASSWORD}\n"
        )
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        environment = os.environ | {"LOGEION_PROFILE": str(profile), "PATH": path}
        shell = ["bash", "-o", "pipefail", "-c", command]
        done = subprocess.run(shell, cwd=folder, env=environment, input=given, capture_output=True, text=True)
        assert done.returncode == 0 and not (folder / "owned").exists(), (command, done.stderr)


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    with secured_broker(PRIVATE) as broker, logeion.connect(**broker.admin) as client:
        for user in ("editor", "viewer", "stranger"):
            client.admin.set_user(user, PASSWORD)
        client.admin.create_acls(RIGHTS)
        made = Shop(broker, client.admin)
        made.group("shop-orders")
        for name in ("shop-private", "salaries"):
            broker.topic(name=name)
        yield made


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium(loopback_name=OTHER_HOST) as started:
        yield started


def page_of(browser: Browser, shop: Shop, user: str = "") -> Iterator[Page]:
    with watched(browser, address(shop.broker)) as page:
        page.goto("/")
        if user:
            log_in(page, user, PASSWORD)
        yield page


@pytest.fixture(scope="module")
def editor(browser: Browser, shop: Shop) -> Iterator[Page]:
    yield from page_of(browser, shop, "editor")


@pytest.fixture(scope="module")
def viewer(browser: Browser, shop: Shop) -> Iterator[Page]:
    yield from page_of(browser, shop, "viewer")


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    yield from page_of(browser, shop)


def token_of(page: Page) -> str:
    return str(page.evaluate("sessionStorage.token"))


def shown_command(page: Page) -> str:
    return page.locator("pre.command").text_content() or ""


class Act(NamedTuple):
    """A form. In its texts, NAME stands for the name that ``prepare`` and ``state`` get."""

    prepare: Callable[[Shop, str], object]
    place: str
    button: str
    fields: dict[str, str | bool]
    state: Callable[[Shop, str], object]
    result: object


TOPIC, CONFIRM = "topic?name=NAME", {"Type NAME to confirm": "NAME"}
USERS, ACLS, QUOTAS = (f"access?list={kind}&match=NAME" for kind in ("users", "acls", "quotas"))
TYPED_HEADERS = "a=b=c\nbare\nvia: x=y\nno: null"
RATES = {"producer_byte_rate": 1000.0, "request_percentage": 20.0}


def nothing(shop: Shop, name: str) -> None:
    pass


def a_user(shop: Shop, name: str) -> None:
    shop.admin.set_user(name, "the old password")


def two_acls(shop: Shop, name: str) -> None:
    shop.admin.create_acls([Acl(name, "describe_configs", "group", HOSTILE, deny=deny) for deny in (False, True)])


def a_quota(shop: Shop, name: str) -> None:
    shop.admin.set_quota(RATES, user=name)


ACTS = {
    "create": Act(
        nothing, "topics", "Create topic",
        {"Name": "NAME", "Partitions": "2", "Settings": "cleanup.policy=compact,delete\nsegment.ms = 7200000"},
        lambda shop, name: shop.partitions(name) == 2 and shop.setting(name, "cleanup.policy"), "compact,delete",
    ),
    "configure": Act(
        Shop.topic, TOPIC, "Change: retention.ms", {"Value": "86400000"},
        lambda shop, name: shop.setting(name, "retention.ms"), "86400000",
    ),
    "inherit": Act(
        Shop.topic, TOPIC, "Change: segment.ms", {"Use the inherited value: 604800000": True},
        lambda shop, name: shop.setting(name, "segment.ms"), "604800000",
    ),
    "grow": Act(Shop.topic, TOPIC, "Grow", {"Partitions in all": "3"}, Shop.partitions, 3),
    "trim": Act(
        Shop.topic, TOPIC, "Trim", {"Offset": "2", "Partition": "0", **CONFIRM},
        lambda shop, name: [read.offset for read in shop.broker.records(name)], [2],
    ),
    "delete": Act(Shop.topic, TOPIC, "Delete", CONFIRM, Shop.partitions, 0),
    "publish": Act(
        Shop.topic, TOPIC, "Publish", {"Key": "-k", "Partition": "1", "Value": HOSTILE, "Headers": TYPED_HEADERS},
        Shop.added, [(1, b"-k", HOSTILE.encode(), [("a", b"b=c"), ("bare", None), ("via", b"x=y"), ("no", None)])],
    ),
    "tombstone": Act(
        Shop.topic, "records?topic=NAME", "Publish", {"Key": HOSTILE, "Partition": "1", "No value (a tombstone)": True},
        Shop.added, [(1, HOSTILE.encode(), None, [])],
    ),
    "crc32": Act(
        Shop.topic, TOPIC, "Publish",
        {"Key": "ada", "Place the key as confluent-kafka and kcat do (crc32)": True, "Value": "x"},
        Shop.added, [(0, b"ada", b"x", [])],
    ),
    "resend": Act(
        Shop.topic, "record?topic=NAME&partition=0&offset=1", "Send again", {},
        Shop.added, [(0, b"\xfe1", b'{"n": 1}', HEADERS)],
    ),
    "reset": Act(
        Shop.group, "group?name=NAME", "Reset offsets", {"Move to": "Some records on or back", "Records": "-2"},
        lambda shop, name: list(shop.admin.group_offsets(name).values()), [1],
    ),
    "redrive": Act(
        Shop.queue, "letters?name=NAME", "Redrive", {"At most": "5"},
        lambda shop, name: [read.value for read in shop.broker.records(name)], [b"job", b"job"],
    ),
    "user": Act(
        nothing, USERS, "Create user", {"Name": "NAME", "Password": PASSWORD, "Password again": PASSWORD},
        Shop.takes_password, True,
    ),
    "password": Act(
        a_user, USERS, "Password: NAME", {"Password": PASSWORD, "Password again": PASSWORD}, Shop.takes_password, True
    ),
    "no-user": Act(
        a_user, USERS, "Delete: NAME", CONFIRM, lambda shop, name: name in [u.name for u in shop.admin.users()], False
    ),
    "acl": Act(
        nothing, ACLS, "Add ACL",
        {"User": "NAME", "Permission": "Deny", "Resource": "Group", "Name": HOSTILE, "read": True,
         "describe-configs": True, "All names that begin like this (--prefixed)": True, "From address": "127.0.0.2"},
        Shop.acls, [(word, "group", HOSTILE, True, True, "127.0.0.2") for word in ("describe_configs", "read")],
    ),
    "no-acl": Act(
        two_acls, ACLS, f"Delete: User:NAME deny describe-configs {HOSTILE}", {},
        Shop.acls, [("describe_configs", "group", HOSTILE, False, False, "*")],
    ),
    "quota": Act(
        nothing, QUOTAS, "Add quota",
        {"For": "Both together", "User": "NAME", "Client id": "<default>", "Fetched bytes a second": "5000"},
        Shop.quotas, [("<default>", {"consumer_byte_rate": 5000.0})],
    ),
    "other-quota": Act(
        a_quota, QUOTAS, "Change: user NAME", {"Produced bytes a second": "", "Percent of the Gateway's core": "2.5"},
        Shop.quotas, [(None, {"request_percentage": 2.5})],
    ),
    "no-quota": Act(a_quota, QUOTAS, "Delete: user NAME", {}, Shop.quotas, []),
}  # fmt: skip
# CI submits each of these forms in another case or test. test_rights.py checks the permissions of their routes.
FOR_RELEASE = {"create", "inherit", "trim", "tombstone", "crc32", "redrive", "password", "quota", "other-quota"}


@pytest.mark.parametrize(
    "case", [pytest.param(case, marks=pytest.mark.release) if case in FOR_RELEASE else case for case in ACTS]
)
def test_an_act_needs_its_right_and_its_command_does_the_same(
    case: str, shop: Shop, editor: Page, viewer: Page, tmp_path: Path
) -> None:
    act = ACTS[case]

    def open_form(name: str) -> None:
        visit(editor, act.place.replace("NAME", name))
        click(editor, act.button.replace("NAME", name))
        fields = json.loads(json.dumps(act.fields).replace("NAME", name))
        if fields.pop(confirmation := f"Type {name} to confirm", None):
            fill(editor, fields | {confirmation: name[:-1]})
            expect(editor.locator("dialog .danger")).to_be_disabled()
            fields = {confirmation: name}
        fill(editor, fields)
        expect(editor.locator("dialog .buttons button").last).to_be_enabled()

    def is_done(name: str) -> None:
        until(lambda: act.state(shop, name) == act.result, 30, lambda: act.state(shop, name))

    name = f"shop-{case}-form"
    act.prepare(shop, name)
    before = act.state(shop, name)
    assert before != act.result

    visit(viewer, act.place.replace("NAME", name))
    expect(viewer.locator("#page .setting" if act.place == TOPIC else "#page .card").first).to_be_visible()
    expect(control(viewer, act.button.replace("NAME", name))).to_have_count(0)

    # The filled form is sent with the viewer's login first.
    open_form(name)
    own = token_of(editor)
    editor.evaluate("token => sessionStorage.token = token", token_of(viewer))
    try:
        with editor.expect_response(lambda response: response.request.method == "POST") as answer:
            submit(editor)
        expect(editor.locator("dialog .notice.bad")).to_contain_text(answer.value.json()["error"][1:])
    finally:
        editor.evaluate("token => sessionStorage.token = token", own)
    assert answer.value.status == 403 and act.state(shop, name) == before
    submit(editor)
    expect(editor.locator("dialog")).to_be_hidden()
    is_done(name)

    name = f"shop-{case}-command"
    act.prepare(shop, name)
    open_form(name)
    command = shown_command(editor)
    click(editor, "Cancel")
    assert "ecret" not in command
    shop.run(command + (" --yes" if case in ("trim", "reset", "redrive") else ""), tmp_path, PASSWORD)
    is_done(name)
    expect(editor.locator("body script, main img, dialog img")).to_have_count(0)


def test_a_tombstone_needs_its_partition_and_the_command_finds_that(shop: Shop, editor: Page, tmp_path: Path) -> None:
    shop.topic(name := "shop-erased")
    for partition in (0, 1):
        shop.broker.produce(name, b"value", b"ada", partition=partition)
    before = shop.added(name)
    visit(editor, f"topic?name={name}")
    click(editor, "Publish")
    fill(editor, {"Key": "ada", "No value (a tombstone)": True})
    submit(editor)
    expect(editor.locator("dialog [role=alert]")).to_contain_text("Name the partition that has the key")
    command = shown_command(editor)
    click(editor, "Cancel")
    assert shop.added(name) == before
    shop.run(command, tmp_path, PASSWORD)
    assert [row for row in shop.added(name) if row not in before] == [(0, b"ada", None, []), (1, b"ada", None, [])]


@pytest.mark.release
def test_only_a_reader_of_the_letters_sees_their_reasons_and_a_harmful_redrive_needs_force(
    shop: Shop, editor: Page, viewer: Page
) -> None:
    name = "shop-mail"
    shop.admin.create_acls([Acl("viewer", "read", "topic", f"dlq.{name}", deny=True)])
    shop.queue(name)
    shop.admin.commit_group_offsets("shop-audit", {TopicPartition(name, 0): 1})
    visit(viewer, f"queue?name={name}")
    expect(row(viewer, name)).to_be_visible()
    expect(control(viewer, "Dead letters")).to_have_count(0)
    visit(viewer, f"letters?name={name}")
    expect(viewer.locator("#trouble")).to_contain_text(f"dlq.{name}")
    expect(viewer.locator("body")).not_to_contain_text("ValueError")

    visit(editor, f"queue?name={name}")
    click(editor, "Dead letters")
    expect(row(editor, name)).to_contain_text(f"ValueError: {HOSTILE}")
    click(editor, "Redrive")
    expect(editor.locator("dialog .notice.bad")).to_contain_text("a second time (shop-audit)")
    fill(editor, {"To topic": "salaries"})
    expect(editor.locator("dialog .notice.bad")).to_contain_text("salaries")
    fill(editor, {"To topic": "", "Force: also if other groups read the topic, or it is compacted": True})
    expect(editor.locator(".preview td")).to_have_text([name, "1"])
    submit(editor)
    expect(row(editor, name)).to_contain_text("redriven")
    click(editor, f"{name}-0 at 0")
    expect(editor.locator("#page")).to_contain_text("__dlq.errors.exception: ValueError")


@pytest.mark.parametrize("letters", ["dlq.shop-sums", "shop-set-aside"])
def test_the_letters_of_a_group_are_listed_and_redriven(shop: Shop, editor: Page, letters: str) -> None:
    name = "shop-sums" if letters.startswith("dlq.") else "shop-counts"
    shop.broker.topic(name=name)
    shop.broker.produce(name, b"12,00")
    numbers = logeion.Topic(name, value=int, on_decode_error=f"dead-letter:{letters}")
    with logeion.connect(**shop.broker.admin) as client, client.consume(numbers, group=name, until="end") as records:
        assert not list(records)
    visit(editor, f"group?name={name}")
    click(editor, "Dead letters")
    if not letters.startswith("dlq."):
        expect(editor.locator("#trouble")).to_contain_text(f"no dead letters in dlq.{name}")
        editor.get_by_label("The letters' topic").fill(letters)
        editor.keyboard.press("Enter")
    expect(row(editor, name)).to_contain_text("the value cannot be decoded")
    click(editor, "Redrive")
    expect(editor.locator(".preview td")).to_have_text([name, "1"])
    expect(editor.locator("dialog")).to_contain_text(f"logeion group redrive {name}")
    submit(editor)
    expect(editor.locator("#done")).to_have_text("Sent 1 record.")
    expect(row(editor, name)).to_contain_text("redriven")


def test_the_forms_show_the_nodes_warnings(shop: Shop, editor: Page) -> None:
    visit(editor, "access?list=acls")
    click(editor, "Add ACL")
    fill(editor, {"User": "admin", "Permission": "Deny", "Name": "shop-warned", "read": True})
    submit(editor)
    expect(editor.locator("#done")).to_contain_text("Added 1 ACL. Warning: a denial has no effect on the super user")

    # A real warning needs a reader that has been idle for a week.
    def add_warning(route: Route) -> None:
        route.fulfill(json={"rows": [{"topic": "shop-warned", "jobs": 1}], "warnings": [MARKUP]})

    shop.queue("shop-warned")
    visit(editor, "letters?name=shop-warned")
    editor.route("**/api/queue/redrive", add_warning, times=1)
    click(editor, "Redrive")
    expect(editor.locator(".preview td")).to_have_text(["shop-warned", "1", f"Warning: {MARKUP}", "–"])
    submit(editor)
    expect(editor.locator("#done")).to_have_text("Sent 1 job.")


def test_a_setting_that_deletes_records_needs_the_name_of_the_topic(shop: Shop, editor: Page) -> None:
    shop.topic("shop-short")
    visit(editor, "topic?name=shop-short")
    expect(editor.locator(".pager", has_text="Retention: at least 7 days")).to_be_visible()
    click(editor, "Change: retention.ms")
    fill(editor, {"Value": "1"})
    submit(editor)
    expect(editor.locator("dialog .notice.warn")).to_contain_text("offsets, which are older than 1 millisecond.")
    expect(control(editor, "Delete records")).to_be_disabled()
    assert shop.setting("shop-short", "retention.ms") == "604800000"
    fill(editor, {"Type shop-short to confirm": "shop-short"})
    submit(editor)
    expect(editor.locator("#done")).to_have_text("Changed retention.ms of shop-short.")
    assert shop.setting("shop-short", "retention.ms") == "1"


def test_a_preview_follows_the_fields_and_changes_nothing(shop: Shop, editor: Page) -> None:
    cells = editor.locator(".preview td")
    visit(editor, "group?name=shop-orders")
    click(editor, "Reset offsets")
    expect(cells).to_have_text(["shop-orders-0", "3", "0", "3 back"])
    fill(editor, {"Move to": "A time", "Time": "2100-01-01T00:00", "Topics": "shop-orders:1"})
    expect(cells).to_have_text(["shop-orders-1", "–", "0", "–"])
    assert "-t shop-orders:1 --to-time 2100-01-01T00:00:00Z" in shown_command(editor)
    fill(editor, {"Topics": "salaries"})
    expect(editor.locator("dialog .notice.bad")).to_contain_text("salaries")
    expect(control(editor, "Reset")).to_be_disabled()
    visit(editor, "topic?name=shop-orders")
    click(editor, "Trim")
    fill(editor, {"Delete": "All records"})
    expect(cells).to_have_text(["0", "0", "3", "3", "1", "0", "0", "0"])
    assert "topic trim shop-orders --all" in shown_command(editor)
    assert len(shop.broker.records("shop-orders")) == 3
    assert list(shop.admin.group_offsets("shop-orders").values()) == [3]


def test_a_trim_spares_the_records_that_came_after_its_preview(shop: Shop, editor: Page) -> None:
    shop.topic("shop-late")
    shop.admin.commit_group_offsets("shop-<b>late", {("shop-late", 0): 1})
    visit(editor, "topic?name=shop-late")
    click(editor, "Trim")
    fill(editor, {"Delete": "All records", "Type shop-late to confirm": "shop-late"})
    expect(control(editor, "Delete records")).to_be_enabled()
    expect(editor.locator(".preview")).to_contain_text("lose unread offsets: shop-<b>late (2).")
    expect(editor.locator(".preview")).to_contain_text("This frees 0 B")
    shop.broker.produce("shop-late", "late", partition=0)
    submit(editor)
    expect(editor.locator("#done")).to_have_text("Trimmed shop-late by 3 offsets.")
    assert [read.value for read in shop.broker.records("shop-late")] == [b"late"]


def test_a_refusal_is_shown_even_if_its_form_has_been_closed(editor: Page) -> None:
    held: list[Route] = []
    visit(editor, "topics")
    click(editor, "Create topic")
    fill(editor, {"Name": "not-of-the-shop!"})
    editor.route("**/topic/create", lambda route: held.append(route), times=1)
    submit(editor)
    click(editor, "Cancel", "Create topic")
    expect(editor.get_by_label("Name", exact=True)).to_have_value("")
    until(lambda: editor.evaluate("true") and held, 30, "the request")[0].continue_()
    expect(editor.locator("dialog .notice.bad")).to_contain_text("Create a topic: ")


def test_the_keyboard_alone_creates_a_topic_after_a_refusal(shop: Shop, editor: Page) -> None:
    visit(editor, "topics")
    control(editor, "Create topic").press("Enter")
    expect(editor.get_by_label("Name", exact=True)).to_be_focused()
    editor.keyboard.type("shop-orders\n")
    expect(editor.locator("dialog .notice.bad")).to_contain_text("exists")
    editor.keyboard.type("-2")
    editor.keyboard.press("Tab")
    editor.keyboard.type("3\n")
    expect(editor.locator("h1")).to_have_text("Topics / shop-orders-2")
    expect(editor.locator("#done")).to_have_text("Created shop-orders-2.")
    assert shop.partitions("shop-orders-2") == 3
    visit(editor, "events?match=shop-orders-2")
    expect(editor.locator("li", has_text="editor")).to_be_visible()


@pytest.mark.release
def test_a_download_is_what_its_command_writes(shop: Shop, viewer: Page, tmp_path: Path) -> None:
    def downloaded(place: str) -> tuple[list[Any], str]:
        visit(viewer, place)
        click(viewer, "Download")
        command = viewer.locator(".same :is(pre, p)").first.text_content() or ""
        with viewer.expect_download() as saved:
            submit(viewer)
        saved.value.save_as(tmp_path / "saved")
        return [json.loads(line) for line in (tmp_path / "saved").read_text().splitlines()], command

    lines, command = downloaded("records?topic=shop-orders&field=n&equals=2")
    assert [line["offset"] for line in lines] == [2]
    shop.run(command, tmp_path)
    assert lines == [json.loads((tmp_path / "shop-orders.jsonl").read_text())]
    lines, command = downloaded("records?topic=shop-orders&partition=0&from=offset&offset=1&before=2")
    shop.run(command, tmp_path)
    assert lines == [json.loads((tmp_path / "shop-orders.jsonl").read_text())]
    shop.broker.topic(name="shop-copy")
    shop.run(f"logeion produce shop-copy --input json saved -b {shop.broker.bootstrap}", tmp_path)
    assert [read[2:] for read in shop.broker.records("shop-copy")] == [shop.broker.records("shop-orders")[1][2:]]

    visit(viewer, "topic?name=shop-private")
    expect(row(viewer, "Partition 0")).to_be_visible()
    expect(control(viewer, "Browse records")).to_have_count(0)
    visit(viewer, "records?topic=shop-private")
    expect(viewer.locator("#trouble")).to_contain_text("User:viewer lacks the READ permission")
    expect(control(viewer, "Download")).to_have_count(0)


def test_sending_again_and_its_command_both_refuse_a_missing_topic(shop: Shop, editor: Page, tmp_path: Path) -> None:
    visit(editor, "record?topic=shop-orders&partition=0&offset=1")
    click(editor, "Send again")
    fill(editor, {"To topic": "shop-mistyped"})
    submit(editor)
    expect(editor.locator("dialog .notice.bad")).to_contain_text("shop-mistyped")
    shop.run(f"! ({shown_command(editor)})", tmp_path)
    assert shop.partitions("shop-mistyped") == 0
    shop.broker.topic(name="shop-mistyped")
    shop.run(shown_command(editor), tmp_path)
    assert [read.value for read in shop.broker.records("shop-mistyped")] == [b'{"n": 1}']


def test_a_field_finds_a_record_whose_row_opens_it_and_whose_link_shows_it(shop: Shop, viewer: Page) -> None:
    shop.topic("shop-ids")
    shop.broker.produce("shop-ids", '{"who":{"id":9007199254740993},"name":"\\u00e9","price":1.10}', partition=1)
    indented = '{\n  "who": {\n    "id": 9007199254740993\n  },\n  "name": "\\u00e9",\n  "price": 1.10\n}'
    visit(viewer, "records?topic=shop-ids")
    viewer.get_by_label("Field of the value").fill("who.id")
    viewer.get_by_label("Equals").fill("9007199254740993")
    click(viewer, "Search")
    expect(viewer.locator("td.value")).to_have_count(1)
    viewer.locator("td.value").click()
    assert viewer.locator("dialog pre").text_content() == indented
    viewer.context.grant_permissions(["clipboard-read", "clipboard-write"])
    click(viewer, "Copy link")
    expect(control(viewer, "Copied")).to_be_visible()
    link = viewer.evaluate("navigator.clipboard.readText()")
    viewer.goto("about:blank")
    viewer.goto(link)
    assert viewer.locator("main pre").text_content() == indented


def test_the_search_takes_a_key_an_end_and_only_committed_records(shop: Shop, viewer: Page) -> None:
    shop.topic("shop-keys")
    with logeion.connect(**shop.broker.admin) as client, client.producer(transactional_id="shop-keys") as producer:
        with pytest.raises(ZeroDivisionError), producer.transaction():
            producer.send("shop-keys", b"x", b"\xfe1", partition=0).result()
            raise ZeroDivisionError
    visit(viewer, "records?topic=shop-keys")
    viewer.get_by_label("Key", exact=True).fill("fe 31")
    viewer.get_by_label("Transactions").select_option(label="All")
    expect(viewer.locator("td.value")).to_contain_text(["aborted", '{"n": 1}'])
    viewer.get_by_label("Transactions").select_option(label="Committed")
    click(viewer, "Search")
    expect(viewer.locator("td.value")).to_have_text(['{"n": 1}'])
    viewer.get_by_label("Until").fill("2020-01-01T00:00")
    click(viewer, "Search")
    expect(viewer.locator("#page")).to_contain_text("No records.")


def test_settings_show_their_source_and_nodes_their_disks(shop: Shop, viewer: Page) -> None:
    visit(viewer, "topic?name=shop-orders")
    expect(row(viewer, "retention.ms")).to_contain_text("604800000 (7 days)")
    expect(row(viewer, "segment.ms").locator("td")).to_contain_text(["segment.ms", "instead of 604800000", "topic"])
    viewer.get_by_role("button", name="Show all").click()
    expect(viewer.locator("td.setting")).to_have_count(len(shop.admin.topic_configs("shop-orders")))
    click(viewer, "Nodes")
    assert 0 < float(viewer.get_by_label("Used").get_attribute("value") or 0) < 1
    expect(viewer.locator("main")).to_contain_text("No partition is being moved.")
    click(viewer, "Settings")
    viewer.get_by_label("Filter settings").fill("num.partitions")
    (config,) = shop.admin.broker_configs(1, ["num.partitions"])
    expect(row(viewer, "num.partitions").locator("td").nth(1)).to_have_text(str(config.value))


def test_names_stay_text_and_the_new_pages_fit_a_phone(shop: Shop, page: Page) -> None:
    shop.admin.set_user(MARKUP, PASSWORD)
    shop.admin.create_acls([Acl(MARKUP, "all", "cluster"), Acl(MARKUP, "read", "group", MARKUP)])
    shop.admin.set_quota(RATES, client_id=MARKUP)
    page.set_viewport_size(PHONE)
    log_in(page, MARKUP, PASSWORD)
    for kind in ("users", "acls", "quotas"):
        visit(page, f"access?{urlencode({'list': kind, 'match': 'onerror'})}")
        row(page, MARKUP).get_by_role("button", name="Delete").click()
        expect(page.locator("dialog :is(h2, p)", has_text=MARKUP).first).to_be_visible()
        expect(page.locator("body script, main img, dialog img")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"], kind
        assert page.locator("dialog").evaluate("dialog => dialog.scrollWidth <= dialog.clientWidth"), kind
    for place in ("nodes", "node?node=1"):
        visit(page, place)
        expect(page.locator("tbody tr").first).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"], place


def test_a_user_without_rights_sees_nothing_and_logs_out(shop: Shop, page: Page) -> None:
    control(page.locator("#trouble"), "Log in").click()
    fill(page, {"User": "stranger", "Password": "a guess"})
    submit(page)
    expect(page.locator("dialog .notice.bad")).to_contain_text("password")
    fill(page, {"Password": PASSWORD})
    submit(page)
    expect(page.locator("header .user")).to_have_text("stranger")
    expect(page.locator("input[type=password]")).to_have_count(0)
    for name in ("Nodes", "Access", "Actors", "Chaos"):
        expect(control(page.locator("nav"), name)).to_have_count(0)
    click(page, "Topics")
    expect(page.locator("main")).to_contain_text("no topics")
    for place in ("nodes", "access", "actors", "topic?name=salaries"):
        visit(page, place)
        expect(page.locator("#trouble")).to_contain_text(re.compile("permission|needs a token"))
        expect(page.locator("#page")).to_be_empty()
    headers = {"logeion-token": token_of(page)}
    click(page, "Log out")
    expect(page.locator("#health")).to_have_text("Locked")
    assert httpx.get(f"{address(shop.broker)}/api/topics", headers=headers, timeout=60).status_code == 401


def test_a_form_outlives_the_end_of_its_login(shop: Shop, page: Page) -> None:
    shop.broker.topic(name="shop-letters")
    log_in(page, "editor", PASSWORD)
    visit(page, "records?topic=shop-letters")
    click(page, "Publish")
    fill(page, {"Value": "two\nlines"})
    httpx.post(f"{address(shop.broker)}/api/logout", json={}, headers={"logeion-token": token_of(page)}, timeout=60)
    expect(page.locator("#trouble")).to_contain_text("login has ended")
    expect(page.locator("#page")).to_be_empty()
    submit(page)
    control(page.locator("dialog"), "Log in").click()
    fill(page, {"User": "editor", "Password": PASSWORD})
    submit(page)
    expect(page.get_by_label("Value", exact=True)).to_have_value("two\nlines")
    submit(page)
    expect(page.locator("td.value")).to_have_text("two lines")
    assert [read.value for read in shop.broker.records("shop-letters")] == [b"two\nlines"]


def test_no_password_is_asked_for_without_tls(shop: Shop, browser: Browser) -> None:
    with watched(browser, address(shop.broker).replace("127.0.0.1", OTHER_HOST)) as page:
        # The second time the node believes in TLS, as behind a proxy that hides a plain hop.
        for headers in ({}, {"x-forwarded-proto": "https"}):
            page.set_extra_http_headers(headers)
            page.goto("/")
            assert page.evaluate("fetch('api/access').then((answer) => answer.json())")["login"] == bool(headers)
            control(page.locator("header"), "Token").click()
            expect(page.locator("dialog .notice")).to_contain_text("needs HTTPS")
            expect(page.locator("dialog label")).to_have_text(["Token"])


@pytest.mark.release
def test_a_login_over_https_expires(browser: Browser, tmp_path: Path) -> None:
    cert_file, key_file = Authority(tmp_path).issue_certificate("console", hosts=[*LOOPBACK, OTHER_HOST])
    https = {"http.cert_file": str(cert_file), "http.key_file": str(key_file), "http.login_ms": "1000"}
    with (
        secured_broker(https) as broker,
        watched(browser, address(broker).replace("127.0.0.1", OTHER_HOST), ignore_https_errors=True) as page,
    ):
        page.goto("/")
        control(page.locator("header"), "Log in").click()
        fill(page, {"User": "admin", "Password": broker.admin["sasl_plain_password"]})
        submit(page)
        expect(page.locator("#trouble")).to_contain_text("login has ended")
        expect(page.locator("#page")).to_be_empty()
        expect(page.locator("header .user")).to_have_count(0)


ANOTHER_SITE = """async ([node, token, password]) => {
  const body = JSON.stringify({ name: "shop-orders", confirm: "shop-orders" });
  const json = { "content-type": "application/json" };
  const read = (path, options) => fetch(`${node}/api/${path}`, { credentials: "include", ...options })
    .then((answer) => answer.text(), () => "");
  const texts = await Promise.all([
    read("access"),
    read("records?topic=shop-orders", { headers: { "logeion-token": token } }),
    read("topic/delete", { method: "POST", body, mode: "no-cors" }),
    read("topic/delete", { method: "POST", body, headers: { ...json, "logeion-token": token } }),
    read("login", { method: "POST", body: JSON.stringify({ user: "editor", password }), headers: json }),
    read("logout", { method: "POST", body: "{}", mode: "no-cors" }),
  ]);
  return texts.join("");
}"""
# With the encoding text/plain, this field's name and value together are JSON.
FORM = """<body><form method=post enctype=text/plain action="{}/api/topic/delete">
<input name='{{"confirm": "' value='", "name": "shop-orders", "confirm": "shop-orders"}}'><button>Win</button></form>"""


@pytest.mark.parametrize("host", [pytest.param(OTHER_HOST, marks=pytest.mark.release), "127.0.0.1"])
def test_another_site_cannot_use_a_login(shop: Shop, browser: Browser, tmp_path: Path, host: str) -> None:
    """test_other_sites.py tries every route without a login."""
    node = address(shop.broker)
    (tmp_path / "index.html").write_text(FORM.format(node))
    handler = partial(SimpleHTTPRequestHandler, directory=str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as site, browser.new_context() as context:
        threading.Thread(target=site.serve_forever, args=(0.05,)).start()
        try:
            page = context.new_page()
            page.goto(node)
            log_in(page, "editor", PASSWORD)
            token = token_of(page)
            # The same tab goes to the other site, which even knows the token and the password.
            page.goto(f"http://{host}:{site.server_port}/")
            assert page.evaluate(ANOTHER_SITE, [node, token, PASSWORD]) == ""
            with page.expect_response(lambda response: response.request.method == "POST") as answer:
                click(page, "Win")
            assert answer.value.status == 401
            page.wait_for_url("**/delete")
            page.goto(f"{node}/#token=nonsense")
            expect(page.locator("header .user")).to_have_text("editor")
            # Nor does a link log a visitor in under another name.
            page = context.new_page()
            page.goto(f"{node}/#token={token}")
            expect(page.locator("#health")).to_have_text("Locked")
        finally:
            site.shutdown()
    assert shop.partitions("shop-orders") == 2


def call(page: Page, module: str, expression: str, argument: object = None) -> Any:
    script = f"async given => {{ const module = await import('/static/{module}.js'); return {expression}; }}"
    return page.evaluate(script, argument)


WORDS = st.text(st.sampled_from("'\"\\$`!*~=#%- \n\x1b\u202ea1") | st.characters(codec="utf-8", min_codepoint=1))
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | WORDS,
    lambda inner: st.lists(inner) | st.dictionaries(WORDS | st.sampled_from(["{ }", "a, b: c"]), inner),
)


@settings(max_examples=25)
@given(words=st.lists(WORDS, min_size=1))
def test_a_shell_reads_each_quoted_word_as_it_was(editor: Page, words: list[str]) -> None:
    quoted = call(editor, "shell", "given.map(module.quote).join(' ')", words)
    printed = subprocess.run(["bash", "-c", f"printf '%s\\0' {quoted}"], capture_output=True, check=True).stdout
    assert printed.decode().split("\0")[:-1] == words and not set(quoted) & set("\n\x1b\u202e")


@settings(max_examples=25)
@given(value=VALUES, escapes=st.booleans())
def test_indenting_changes_only_white_space(editor: Page, value: object, escapes: bool) -> None:
    text = json.dumps(value, ensure_ascii=escapes, separators=(" ,\t", " :"))
    results = call(editor, "format", "given.map(module.indented)", [text, f"{text},"])
    assert results == [json.dumps(value, ensure_ascii=escapes, indent=2), f"{text},"]


def test_commands_take_names_with_a_dash_and_offer_the_operations_of_the_command_line(editor: Page) -> None:
    command = call(editor, "shell", "module.commandsFor('a:1')('topic grow', ['-x', 2], {'-p': 0, '-r': null})")
    assert command == "logeion topic grow -p 0 -b a:1 -- -x 2"
    assert call(editor, "access_acts", "module.OPERATIONS") == {kind: list(words) for kind, words in OPERATIONS.items()}
