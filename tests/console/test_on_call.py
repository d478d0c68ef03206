"""What a person on call does, in the console and by the commands: both follow one rule."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime

import confluent_kafka
import httpx
import pytest
from playwright.sync_api import Page, expect

from logeion import Acl, TopicPartition
from logeion.progress.facts import Bounds, Member
from logeion.progress.findings import find_group_problems
from logeion.progress.verdict import History, assess_progress
from tests.cli.commands import as_json, logeion
from tests.client.queues import keep_dead_letters, next_job, wait_until_finished
from tests.console.pages import click, control, fill, open_token_link, row, submit, visit, watched
from tests.console.users import WITHIN_S, Users, whole, with_users
from tests.harness.browser import PHONE, address, chromium, token
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

PASTED = ("ada ", " ada", "ada\t", "ada\xa0", "a\u200bda", "\ufeffada")


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Users]:
    with with_users(tmp_path_factory.mktemp("on-call"), nodes=1) as started:
        yield started


@pytest.fixture(scope="module")
def http(users: Users) -> httpx.Client:
    return users.with_token()


@pytest.fixture(scope="module")
def page(users: Users) -> Iterator[Page]:
    """The browser is in another zone than the node. Chromium calls this zone by an old name."""
    with chromium() as browser, watched(browser, address(users.nodes), timezone_id="Asia/Kolkata") as opened:
        open_token_link(opened, token(users.nodes))
        yield opened


def run(users: Users, *arguments: str, given: str = "") -> tuple[int, str]:
    done = logeion(users.nodes.bootstrap, *arguments, given=given)
    return done.returncode, done.stdout + done.stderr


def refusal(http: httpx.Client, path: str, status: int = 400, **body: object) -> str:
    answer = http.post(f"/api/{path}", json=body)
    assert answer.status_code == status, answer.text
    return str(answer.json()["error"])


@pytest.mark.release
def test_the_header_and_top_tell_of_a_muted_error_and_a_groups_page_mutes(users: Users, page: Page) -> None:
    users.admin.create_topic("missed", partitions=1)
    for _ in range(2):
        users.nodes.produce("missed", b"unread")
    users.admin.delete_records("missed", 0, 2)
    users.admin.commit_group_offsets("late", {TopicPartition("missed", 0): 0})
    visit(page, "group?name=late")
    expect(page.locator("#health")).to_have_text("1 finding", timeout=WITHIN_S * 1000)
    click(page, "Mute")
    fill(page, {"Name": "laet", "How long": "1M"})
    submit(page)
    expect(page.locator("dialog .notice.bad")).to_contain_text("Write a duration such as")
    fill(page, {"How long": "1h30m"})
    submit(page)
    expect(page.locator("#done")).to_contain_text("no group 'laet' has a finding now; check the name")
    click(page, "Mute")
    submit(page)
    expect(page.locator("#done")).to_have_text("Muted group late.")
    expect(page.locator("#health")).to_have_text("1 muted error")
    mutes = users.with_token().get("/api/mutes").json()
    assert [round((mute["until_ms"] - mutes["at_ms"]) / 1_800_000) for mute in mutes["rows"]] == [3, 16]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LOGEION_ADMIN_TOKEN", token(users.nodes))
        assert "1 muted error: " in run(users, "top", "--once")[1]
        assert "no group 'late ' has a finding now" in run(users, "mute", "add", "group", "late ")[1]


def test_the_forms_take_the_units_of_their_commands(users: Users, http: httpx.Client) -> None:
    def retention() -> str | None:
        return next(config.value for config in users.admin.topic_configs("units") if config.name == "retention.ms")

    http.post("/api/topic/create", json={"name": "units", "settings": {"retention.ms": "2d"}}).raise_for_status()
    assert retention() == "172800000"
    http.post("/api/topic/configure", json={"name": "units", "set": {"retention.ms": "1w"}}).raise_for_status()
    assert retention() == "604800000"
    error = refusal(http, "topic/configure", name="units", set={"retention.ms": "6M"})
    assert error in run(users, "topic", "config", "units", "--set", "retention.ms=6M")[1]
    http.post("/api/quota/set", json={"user": "units", "values": {"producer_byte_rate": "10MB"}}).raise_for_status()
    assert [quota.values for quota in users.admin.quotas() if quota.user == "units"] == [{"producer_byte_rate": 1e7}]
    assert "write a number" in refusal(http, "quota/set", user="units", values={"producer_byte_rate": "much"})
    assert http.get("/api/time", params={"text": "1h", "zone": "../nowhere"}).status_code == 400


def test_a_form_reads_a_time_in_the_browsers_zone_and_takes_an_age(users: Users, page: Page) -> None:
    noon_ms = int(datetime(2026, 11, 1, 12, tzinfo=UTC).timestamp() * 1000)
    users.admin.create_topic("timed", partitions=1, configs={"retention.ms": "-1"})
    with users.root.producer() as producer:
        for ms in (noon_ms - 1, noon_ms, int(time.time() - 7200) * 1000, int(time.time()) * 1000):
            producer.send("timed", b"x", timestamp_ms=ms)
    visit(page, "topic?name=timed")
    click(page, "Trim")
    fill(page, {"Delete": "Records before a time", "Time": "2026-11-01 17:30", "Type timed to confirm": "timed"})
    expect(page.locator(".preview td")).to_have_text(["0", "0", "1", "1"])
    expect(page.locator("pre.command")).to_contain_text("--before-time 2026-11-01T12:00:00Z")
    fill(page, {"Time": "1M"})
    expect(page.locator(".meant")).to_contain_text("Write 2026-11-01T12:30, an age")
    expect(control(page, "Delete records")).to_be_disabled()
    plan = as_json(users.nodes.bootstrap, "topic", "trim", "timed", "--before-time", "1h", "--dry-run")
    assert plan["partitions"][0]["new_start"] == 3
    fill(page, {"Time": "1h"})
    submit(page)
    expect(page.locator("#done")).to_have_text("Trimmed timed by 3 offsets.")


def test_the_page_the_command_and_the_finding_name_a_members_instance(users: Users, page: Page) -> None:
    users.admin.create_topic("paid", partitions=1)
    with users.root.consume("paid", group="pay", group_instance_id="pay.web1.2") as consumer:
        until(lambda: consumer.poll(0.1) or consumer.assignment, WITHIN_S, "the member")
        visit(page, "group?name=pay")
        size = page.viewport_size
        page.set_viewport_size(PHONE)
        expect(row(page, "paid-0").get_by_text("pay.web1.2", exact=True).locator("visible=true")).to_have_count(1)
        expect(page.locator(".events")).to_contain_text("instance 'pay.web1.2' of client")
        page.set_viewport_size(size)
        assert as_json(users.nodes.bootstrap, "group", "describe", "pay")["partitions"][0]["instance"] == "pay.web1.2"
        assert "INSTANCE" in run(users, "group", "describe", "pay")[1]
        watch = users.with_token().get
        [member] = until(
            lambda: [
                verdict["member"]
                for group in watch("/api/progress").json()["rows"]
                for verdict in group["partitions"]
                if group["name"] == "pay" and verdict["member"]
            ],
            WITHIN_S,
        )
    history = History("standing", standstill_ms=600_000, assigned_ms=600_000)
    verdict = assess_progress("paid", 0, 1, Bounds(0, 9), Member(**member), history)
    [stuck] = find_group_problems("pay", [verdict], described=False)
    assert "Its consumer, instance 'pay.web1.2' of client" in stuck.detail


def test_a_name_that_only_looks_right_makes_no_acl_user_or_quota(users: Users, http: httpx.Client) -> None:
    before = users.admin.acls(), users.admin.users(), users.admin.quotas()
    good = {"principal": "ada", "operation": "all", "resource": "group", "name": "g", "deny": True}
    for name in PASTED:
        for odd in ({"principal": name}, {"principal": f"User:{name}"}, {"name": name}, {"host": name}):
            assert repr(name) in refusal(http, "acl/create", acls=[good | odd])
        assert repr(name) in refusal(http, "user/set", name=name, password="x")
        for kind in ("user", "client_id", "ip"):
            assert repr(name) in refusal(http, "quota/set", **{kind: name}, values={"producer_byte_rate": 1})
    for arguments, error in (
        (
            ("acl", "deny", "ada ", "all", "--group", "g"),
            refusal(http, "acl/create", acls=[good | {"principal": "ada "}]),
        ),
        (("acl", "deny", "ada", "all", "--group", "g-*"), refusal(http, "acl/create", acls=[good | {"name": "g-*"}])),
        (("acl", "deny", "team-*", "all", "--cluster"), "no user matches 'team-*'"),
        (("acl", "deny", "ada", "all", "--topic", "a,b"), "no topic matches 'a,b'"),
        (("user", "create", "ada "), refusal(http, "user/set", name="ada ", password="x")),
        (("quota", "set", "--user", "ada\xa0", "producer_byte_rate=1"), "invisible"),
    ):
        code, output = run(users, *arguments, given="a password\n" * (arguments[0] == "user"))
        assert code == 2 and error in output, output
    assert (users.admin.acls(), users.admin.users(), users.admin.quotas()) == before
    for name in ("Ada Lovelace", "CN=*.example.org,O=Shop", "علی\u200cرضا"):
        http.post("/api/acl/create", json={"acls": [good | {"principal": name}]}).raise_for_status()


def test_such_a_name_from_a_kafka_client_shows_and_can_be_deleted(users: Users, page: Page) -> None:
    for name in ("bob ", "bob\u200b"):
        users.admin.set_user(name, "x")
        users.admin.create_acls([Acl(name, "read", "group", "g ")])
        users.admin.set_quota({"producer_byte_rate": 1}, user=name)
    for noun, delete in (("user", ["bob "]), ("acl", ["bob "]), ("quota", ["--user", "bob "])):
        assert "bob '" in run(users, noun, "ls")[1]
        assert run(users, noun, "delete", *delete)[0] == 0
        visit(page, f"access?list={noun}s&match=bob")
        expect(page.locator("tbody tr")).to_have_count(1)
        row(page, "bob\\u200b'").get_by_role("button", name="Delete").click()
        if noun == "user":
            fill(page, {"Type 'bob\\u200b' to confirm": "'bob\\u200b'"})
        submit(page)
        expect(page.locator("#page")).to_contain_text("Nothing has this in its name.")


def test_a_reset_is_refused_while_a_consumer_assigns_and_commits_and_works_once_it_has_stopped(
    users: Users, http: httpx.Client
) -> None:
    users.admin.create_topic("own", partitions=1)
    users.nodes.produce("own", b"x")
    place, stop = TopicPartition("own", 0), threading.Event()

    def commit_until_stopped() -> None:
        with closing(confluent_kafka.Consumer({"bootstrap.servers": users.nodes.bootstrap, "group.id": "own"})) as own:
            own.assign([confluent_kafka.TopicPartition("own", 0, 1)])
            while not stop.wait(0.5):
                own.commit(offsets=[confluent_kafka.TopicPartition("own", 0, 1)], asynchronous=False)

    reset = ("group", "reset", "own", "--to-earliest", "--yes")
    with ThreadPoolExecutor() as threads:
        consumer = threads.submit(commit_until_stopped)
        try:
            until(lambda: users.admin.group_offsets("own") == {place: 1}, WITHIN_S, "a commit")
            command = threads.submit(run, users, *reset)
            error = refusal(http, "group/reset", 409, name="own", to="earliest")
            code, output = command.result()
        finally:
            stop.set()
        consumer.result()
    assert code == 1 and error in output and "stop it, and reset again" in error
    assert users.admin.group_offsets("own") == {place: 1}
    assert run(users, *reset)[0] == 0 and users.admin.group_offsets("own") == {place: 0}
    code, output = run(users, *reset)
    assert code == 0 and "waiting" not in output


def test_a_compacted_topic_gets_no_preview_of_a_trim_and_keeps_its_name(users: Users, page: Page) -> None:
    users.admin.create_topic("cmp", partitions=1, configs={"cleanup.policy": "compact"})
    users.nodes.produce("cmp", b"x", b"key")
    reason = "opic 'cmp' is only compacted, and a trim needs delete in its cleanup.policy"
    code, output = run(users, "topic", "trim", "cmp", "--all", "--dry-run")
    assert code == 1 and reason in output and "NEW START" not in output
    visit(page, "topic?name=cmp")
    click(page, "Trim")
    fill(page, {"Delete": "All records"})
    expect(page.locator("dialog .notice.bad")).to_have_text(f"T{reason}.")
    expect(page.locator(".preview td")).to_have_count(0)
    texts = ["cmp[0]: no", "retention.ms=6M is bad", "ada exists", "there is none"]
    shown = page.evaluate("async texts => texts.map((await import('./static/format.js')).sentence)", texts)
    assert shown == ["cmp[0]: no.", "retention.ms=6M is bad.", "ada exists.", "There is none."]


def test_the_deletion_of_a_topic_with_state_says_what_goes(users: Users, page: Page) -> None:
    users.admin.create_topic("_schemas", partitions=1, configs={"cleanup.policy": "compact"}, exist_ok=True)
    users.admin.create_topic("_job-orders.pay", partitions=1)
    visit(page, "topic?name=_schemas")
    click(page, "Delete")
    expect(page.locator("dialog .notice.bad")).to_contain_text("all schemas of the registry")
    code, output = run(users, "topic", "delete", "_job-orders.pay")
    assert code == 0 and "warning: the topic _job-orders.pay is special: it holds the orders" in output


def test_a_stale_redrive_says_so_its_group_is_not_listed_and_a_queues_page_mutes(
    users: Users, http: httpx.Client, page: Page
) -> None:
    users.admin.create_topic("mails", partitions=1)
    users.nodes.produce("mails", b"job")
    keep_dead_letters(users.root, "mails", copies=True)
    with users.root.queue("mails", group="mails") as queue:
        next_job(queue).reject(ValueError("no"))
    wait_until_finished(users.root, "mails")
    visit(page, "letters?name=mails")
    click(page, "Redrive")
    expect(control(page, "Send the jobs")).to_be_enabled()
    http.post("/api/queue/redrive", json={"name": "mails"}).raise_for_status()
    submit(page)
    expect(page.locator("dialog .notice.bad")).to_contain_text("Nothing is left to send")
    until(lambda: whole(http, "/api/groups?match=logeion-redrive").json()["total"] == 1, WITHIN_S, "the group")
    assert "logeion-redrive" not in whole(http, "/api/groups").text
    visit(page, "queue?name=mails")
    click(page, "Mute")
    submit(page)
    expect(page.locator("#done")).to_contain_text("Muted queue mails.")
