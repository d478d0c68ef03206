"""Mutes: their patterns and ends, who may set and see them, and the console's forms."""

import fnmatch
import random
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from logeion import TopicPartition
from logeion.actors.controller.configs import alter_configs
from logeion.actors.messages import AlterConfigs, ConfigChange
from logeion.actors.metadata.image import ConfigChanged
from logeion.findings.mutes import MUTE, MUTES_MAX, MUTES_OF_A_TEAM, Mutes
from logeion.wire.errors import InvalidConfigError
from tests.console.users import WITHIN_S, whole, with_users
from tests.findings.samples import build_image
from tests.harness.browser import address, chromium, token
from tests.harness.polling import until

HOSTILE = "ours-<img src=x onerror=alert(1)>:\x1b[2J"


def test_a_star_stands_for_any_text_and_nothing_else_is_special():
    draw = random.Random(1)
    for _ in range(5_000):
        pattern, name = ("".join(draw.choices(letters, k=draw.randrange(6))) for letters in ("ab:*", "ab:"))
        mutes = Mutes({f"group:{pattern}": "0"}, 0)
        assert mutes.covers("group", name) == fnmatch.fnmatchcase(name, pattern), (pattern, name)
        assert not mutes.covers("queue", name)
    assert not Mutes({"group:[a]?.*": "0"}, 0).covers("group", "ab.c")


def test_a_mute_ends_at_its_time():
    assert [Mutes({"node:3": "1000"}, now_ms).covers("node", "3") for now_ms in (999, 1000)] == [True, False]


def test_the_controller_limits_the_mutes_but_lets_one_replace_another():
    image = build_image(*(ConfigChanged(resource=MUTE, name="", key=f"node:{n}", value="0") for n in range(MUTES_MAX)))
    new, gone = ConfigChange(key="group:g", operation="set", value="0"), ConfigChange(key="node:0", operation="delete")
    with pytest.raises(InvalidConfigError, match="use a pattern"):
        alter_configs(image, AlterConfigs(resource=MUTE, name="", changes=[new]), {}, str)
    assert len(alter_configs(image, AlterConfigs(resource=MUTE, name="", changes=[gone, new]), {}, str)) == 2


@pytest.fixture(scope="module")
def users(tmp_path_factory):
    """Three groups have missed records."""
    with with_users(tmp_path_factory.mktemp("mutes")) as users:
        reads = [("describe", "topic", "ours"), ("read", "group", "ours-", True)]
        users.add("reader", *reads)
        alters = [("alter_configs", "group", "ours-", True), ("all", "group", "ours-x-boss", False, True)]
        users.add("team", *reads, *alters)
        users.add("operator", ("describe", "cluster"), ("alter_configs", "cluster"))
        users.admin.create_topic("ours", partitions=1)
        for _ in range(2):
            users.nodes.produce("ours", b"unread")
        users.admin.delete_records("ours", 0, 2)
        for group in ("ours-a-1", HOSTILE, "secret"):
            users.admin.commit_group_offsets(group, {TopicPartition("ours", 0): 0})
        http = users.with_token()
        until(lambda: len(list_groups(http)) == 3, WITHIN_S, "the findings")
        yield users


@pytest.fixture
def admin(users):
    yield (http := users.with_token())
    for row in http.get("/api/mutes").json()["rows"]:
        assert change(http, "remove", row["subject"], row["name"]) == 200


def list_groups(http, query=""):
    return {row["name"] for row in whole(http, f"/api/attention?subject=group&{query}").json()["rows"]}


def change(http, verb, subject, name, **more):
    return http.post(f"/api/mute/{verb}", json={"subject": subject, "name": name, **more}).status_code


@pytest.mark.second_tier
def test_a_pattern_holds_at_every_node_for_the_list_the_groups_page_and_the_alerts_until_its_time_is_over(users, admin):
    other = users.with_token(2)
    assert change(other, "add", "group", "ours-*-1") == 200
    assert list_groups(other) == {HOSTILE, "secret"} and list_groups(other, "muted=true") == {"ours-a-1"}
    until(lambda: list_groups(admin) == {HOSTILE, "secret"}, WITHIN_S, "the other node")
    group = admin.get("/api/group?name=ours-a-1").json()
    assert (group["attention"], [row["kind"] for row in group["muted"]]) == ([], ["deleted_unread"])

    def read_metrics():
        page = admin.get("/metrics/cluster").text
        counts = re.findall(r'kind="deleted_unread",level="error"} (\d+)', page)
        return counts, re.findall(r'^logeion_muted{consumergroup="(.*?)"', page, re.MULTILINE)

    until(lambda: read_metrics() == (["2"], ["ours-a-1"]), WITHIN_S, read_metrics)
    assert change(admin, "add", "group", "ours-*-1", for_ms=1) == 200
    until(lambda: "ours-a-1" in list_groups(admin), WITHIN_S, "the end")
    assert change(admin, "remove", "group", "ours-*-1") == 404


@pytest.mark.second_tier
def test_a_team_cannot_take_the_mutes_of_others(users, admin):
    users.add("rival", ("all", "group", "theirs-", True))
    team, rival = users.log_in("team"), users.log_in("rival")
    assert change(admin, "add", "group", "ours-a-1") == 200
    assert [change(team, verb, "group", "ours-a-1") for verb in ("add", "remove")] == [403, 403]
    assert [row["may_mute"] for row in team.get("/api/mutes").json()["rows"]] == [False]
    with ThreadPoolExecutor(8) as threads:
        statuses = threads.map(lambda n: change(team, "add", "group", f"ours-{n}"), range(MUTES_OF_A_TEAM + 8))
        assert Counter(statuses) == {200: MUTES_OF_A_TEAM, 409: 8}
        assert (
            change(team, "add", "group", "ours-0", for_ms=3_600_000) == change(rival, "add", "group", "theirs-1") == 200
        )
        others = range(MUTES_MAX - 2 * MUTES_OF_A_TEAM - 2)
        assert set(threads.map(lambda n: change(admin, "add", "node", str(n)), others)) == {200}
    assert change(rival, "add", "group", "theirs-2") == 409
    assert change(users.log_in("operator"), "add", "cluster", "") == change(team, "remove", "group", "ours-0") == 200


@pytest.mark.second_tier
def test_a_user_mutes_only_what_it_may_alter_and_learns_no_other_name(users, admin):
    logins = {user: users.log_in(user) for user in ("reader", "team", "operator")}
    allowed = {
        ("group", "ours-a-1"): {"team"},
        ("queue", "ours-a-*"): {"team"},
        ("group", "ours-x-boss"): set(),
        ("group", "ours-x*"): set(),
        ("group", "ours*"): set(),
        ("group", "*"): set(),
        ("group", "secret"): set(),
        ("topic", "ours"): set(),
        ("node", "1"): {"operator"},
        ("client", "app"): {"operator"},
        ("cluster", ""): {"operator"},
    }
    for subject, who in allowed.items():
        statuses = {user: 200 if user in who else 403 for user in logins}
        assert {user: change(http, "add", *subject) for user, http in logins.items()} == statuses, subject
        assert change(admin, "add", *subject) == 200
        assert all(change(logins[user], "remove", *subject) == 403 for user in logins.keys() - who)
    assert change(users.http(), "add", "group", "ours-a-1") == 401
    assert list_groups(logins["team"], "muted=true") == {"ours-a-1", HOSTILE}
    for user, http in logins.items():
        told = "".join(
            whole(http, f"/api/{path}").text for path in ("mutes", "attention?muted=true", "events?match=mute")
        )
        assert "secret" not in told and ("boss" in told) == (user == "reader")


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "body",
    [
        {"subject": "group"},
        {"subject": "cluster", "name": "x"},
        {"subject": "node", "name": "three"},
        {"subject": "disk", "name": "x"},
        {"subject": "group", "name": "x" * 1001},
        {"subject": "group", "name": "x", "for_ms": 0},
    ],
)
def test_a_bad_mute_is_refused(admin, body):
    assert admin.post("/api/mute/add", json=body).status_code == 400


@pytest.mark.release
def test_a_finding_is_muted_in_the_console_and_stays_one_click_away(users, admin):
    from playwright.sync_api import expect

    from tests.console.pages import click, fill, open_token_link, submit, watched

    with chromium() as browser, watched(browser, address(users.nodes)) as page:
        open_token_link(page, token(users.nodes))
        finding = page.locator(".finding", has_text="ours-<img")
        finding.get_by_role("button", name="Mute").click()
        fill(page, {"How long": ""})
        submit(page)
        expect(finding).to_have_count(0)
        assert [(row["name"], row["until_ms"]) for row in admin.get("/api/mutes").json()["rows"]] == [(HOSTILE, None)]
        click(page, "Show 1 muted finding")
        expect(finding).to_have_count(1)
        page.get_by_role("button", name="Unmute").click()
        submit(page)
        expect(page.locator("main")).to_contain_text("Nothing is muted.")
