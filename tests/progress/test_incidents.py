"""Incidents of confluent-kafka's consumers on three nodes. All are staged at once, because each takes half a minute.

With LOGEION_SCREENSHOTS=DIRECTORY, the pages are photographed.
"""

import contextlib
import os
import re
import threading
import time

import pytest
from confluent_kafka import Consumer, Producer
from playwright.sync_api import expect

from logeion import TopicPartition
from logeion.cli.generate import prometheus
from tests.console.pages import MARKUP, row, visit, watched
from tests.console.users import whole, with_users
from tests.harness.browser import PHONE, address, chromium, token
from tests.harness.polling import until
from tests.steering.conftest import Commands, eventually

pytestmark = pytest.mark.second_tier

TOPICS = {"orders": 2, "payments": 1, "clicks": 3, "mails": 1, "scans": 2, "audit": 1}
EXPECTED = {
    ("shipping", "stuck"),
    ("invoices", "stuck"),
    ("ledger", "blocked"),
    ("mailer", "deleted_unread"),
    ("senders", "deleted_jobs"),
    ("stats", "hot_partition"),
    ("search", "rebalancing"),
    ("newsletter", "deleted_unread"),
    ("newsletter", "skipped"),
    ("ocr", "stuck"),
    ("archive", "at_risk"),
    ("thumbnails", "jobs_die"),
    ("thumbnails", "dead_letters"),
}


class Stage:
    """Runs each client in a thread, until ``done``."""

    def __init__(self, bootstrap):
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.done = threading.Event()

    def join(self, group, topic, client, **more):
        own = {"group.id": group, "client.id": client, "auto.offset.reset": "earliest"}
        consumer = Consumer(self.settings | own | more)
        consumer.subscribe([topic])
        return contextlib.closing(consumer)

    def read(self, consumer, records=10**9, pause_s=0.0):
        while records and not self.done.wait(pause_s):
            records -= consumer.poll(0.3) is not None

    def write(self):
        producer = Producer(self.settings)
        bank = Producer(self.settings | {"transactional.id": "bank-1", "transaction.timeout.ms": 600_000})
        bank.init_transactions(60)
        for commits in (True, False):
            bank.begin_transaction()
            bank.produce("payments", b"5")
            bank.flush(60)
            if commits:
                bank.commit_transaction(60)
        while not self.done.wait(1):
            for topic, partition in [
                ("orders", 0),
                ("orders", 1),
                ("payments", 0),
                ("scans", 0),
                *[("clicks", 1)] * 20,
            ]:
                producer.produce(topic, b"{}", b"robot", partition=partition)

    def work(self):
        with self.join("billing", "orders", "billing-1") as consumer:
            self.read(consumer)

    def hang(self):
        with self.join("shipping", "orders", MARKUP, **{"group.protocol": "consumer"}) as consumer:
            self.read(consumer, 4)
            self.done.wait()

    def crash(self):
        for _ in range(5):
            with self.join("invoices", "mails", "invoices-1", **{"enable.auto.commit": False}) as consumer:
                self.read(consumer, 1)
            self.done.wait(3)

    def wait_for_transaction(self):
        with self.join("ledger", "payments", "ledger-1", **{"enable.auto.commit": False}) as consumer:
            consumer.commit(consumer.poll(120), asynchronous=False)
            self.read(consumer)

    def fall_behind(self):
        with self.join("stats", "clicks", "stats-1") as consumer:
            self.read(consumer, pause_s=1)

    def jump_to_the_end(self):
        with self.join("newsletter", "mails", "newsletter-1", **{"auto.offset.reset": "latest"}) as consumer:
            self.read(consumer)

    def hold_up_a_rebalance(self):
        """The member that hangs has the quiet partition: the assignor goes by the members' names."""
        with self.join("ocr", "scans", "ocr-b") as hung, self.join("ocr", "scans", "ocr-a") as healthy:
            until(
                lambda: [member.poll(0.2) for member in (hung, healthy)] and healthy.assignment() and hung.assignment(),
                60,
                "both members",
            )
            with self.join("ocr", "scans", "ocr-c") as third:
                while not self.done.is_set():
                    healthy.poll(0.3)
                    third.poll(0.3)
                hung.poll(1)

    def reject_jobs(self, client):
        with client.queue("clicks", group="thumbnails") as jobs:
            while not self.done.is_set():
                if job := jobs.poll(0.3):
                    job.reject()

    def drop_out(self):
        for records in (8, 8, 8, 10**9):
            with self.join("search", "orders", "indexer") as consumer:
                self.read(consumer, records)


def list_findings(http):
    return {(found["name"], found["kind"]) for found in whole(http, "/api/attention").json()["rows"]}


@pytest.fixture(scope="module")
def users(tmp_path_factory):
    # The group that crashes never commits, so it would be deleted when its idle coordinator ends.
    settings = {"controller.session_ms": "20000", "groups.idle_exit_ms": "3600000"}
    with with_users(tmp_path_factory.mktemp("incidents"), 3, settings) as users:
        for name, partitions in TOPICS.items():
            users.nodes.topic(partitions, name=name, configs={"retention.ms": "604800000"})
        with users.root.producer() as producer:
            for _ in range(50):
                producer.send("mails", b"hello")
        users.admin.commit_group_offsets("mailer", {TopicPartition("mails", 0): 10})
        users.admin.commit_group_offsets("newsletter", {TopicPartition("mails", 0): 35})
        users.admin.commit_group_offsets("archive", {TopicPartition("audit", 0): 0})
        with users.root.producer() as producer:
            producer.send("audit", b"old", timestamp_ms=int(time.time() - 6 * 86_400) * 1000)
        users.admin.reset_queue("senders", {TopicPartition("mails", 0): 0})
        users.admin.delete_records("mails", 0, 40)
        with users.root.queue("mails", group="senders") as jobs:
            next(iter(jobs))
        users.admin.reset_queue("thumbnails", {TopicPartition("clicks", 1): 0})
        stage = Stage(users.nodes.bootstrap)
        roles = "write work hang crash wait_for_transaction fall_behind jump_to_the_end hold_up_a_rebalance drop_out"
        threads = [threading.Thread(target=getattr(stage, role)) for role in roles.split()]
        threads.append(threading.Thread(target=stage.reject_jobs, args=(users.root,)))
        for thread in threads:
            thread.start()
        try:
            http = users.with_token()
            until(lambda: list_findings(http) >= EXPECTED, 120, lambda: list_findings(http), pause_s=2)
            yield users
        finally:
            stage.done.set()
            for thread in threads:
                thread.join()


@pytest.fixture
def run(users):
    return Commands(users.nodes.bootstrap)


def test_every_node_names_the_same_incidents_and_not_the_healthy_group(users):
    for node in users.nodes.nodes:
        http = users.with_token(node)
        eventually(
            lambda http=http: list_findings(http) - {("invoices", "rebalancing")} == EXPECTED,
            lambda http=http: list_findings(http) ^ EXPECTED,
        )


def test_top_begins_with_the_incidents_and_each_next_command_works(run):
    text = eventually(lambda: (text := run("top --once")).count("next:") >= len(EXPECTED) and text, "all findings")
    assert text.startswith("NEEDS ATTENTION\n")
    answers = "".join(map(run, re.findall(r"next: logeion (.*) -b ", text)))
    assert re.search(re.escape(f"{MARKUP!r} at 127.0.0.1, ") + "(stands at offset|has never committed)", answers)
    assert "in a row have stopped at offset 40 of mails-0" in answers and "30 deleted unread" in answers
    assert "client 'indexer' at 127.0.0.1 has left" in answers and "robot\n" * 20 in answers and "bank-1" in answers
    assert "A rebalance waits for client 'ocr-b'" in answers and "Group newsletter has skipped 10 records" in text
    assert text.splitlines()[1] == "! Group archive may lose unread records in 24 h"
    assert run.json("group describe invoices")["lag"] == 10
    assert run(re.search(r"next: logeion (consume mails .*) -b ", answers)[1]) == "hello\n"


def test_commands_console_and_metrics_give_the_same_states(users, run):
    http = users.with_token(2)
    expected = {"shipping": "stuck", "ledger": "blocked", "mailer": "no_consumer", "stats": "working"}.items()

    def read_metrics():
        found = r'^logeion_consumergroup_state\{consumergroup="(\w+)".*state="(\w+)"'
        return set(re.findall(found, http.get("/metrics/cluster").text, re.MULTILINE))

    for read in (
        lambda: {(line["group"], line["progress"]) for line in run.json("group lag") if line["lag_ms"]},
        lambda: {(line["name"], line["progress"]) for line in http.get("/api/groups").json()["rows"]},
        read_metrics,
    ):
        eventually(lambda read=read: expected <= read(), read)
    in_rules = set(re.findall(r"logeion_(?:consumergroup|queue)_\w+", prometheus.render_alert_rules()))
    # A metric that names no problem is left out, and these problems are not staged.
    in_rules = {
        name
        for name in in_rules
        if not re.search("absent|present|beyond|queue_(at_risk|fall|over|stand|retired)", name)
    }

    def list_missing_metrics():
        return in_rules - set(re.findall(r"\n(\w+)\{", http.get("/metrics/cluster").text))

    eventually(lambda: not list_missing_metrics(), list_missing_metrics)
    (event,) = whole(http, "/api/events?match=group.deleted_unread&group=mailer").json()["events"]
    assert event["fields"] == {"group": "mailer", "topic": "mails", "offsets": 30}


def test_a_command_that_the_admin_http_refuses_shows_what_the_protocol_gives(run, monkeypatch):
    monkeypatch.setenv("LOGEION_ADMIN_TOKEN", "not the token")
    lines = {line["group"]: line for line in run.json("group lag")}
    assert (lines["shipping"]["progress"], lines["shipping"]["lag_ms"]) == ("unknown", None)
    assert (lines["mailer"]["lag"], lines["mailer"]["deleted_unread"]) == (10, 30)


def test_a_restricted_user_learns_no_hidden_name(users):
    users.add("ana", ("describe", "group", "*"), ("read", "topic", "payments"))
    users.add("bob", ("describe", "topic", "*"))
    ana, bob = users.log_in("ana"), users.log_in("bob")
    eventually(lambda: list_findings(ana) == {("ledger", "blocked")}, lambda: list_findings(ana))
    assert not list_findings(bob) and bob.get("/api/progress").json()["rows"] == []
    paths = ["attention", "groups", "progress", *(f"group?name={name}" for name, _ in EXPECTED)]
    paths += ["overview", "events", "queues", "transactions", "history", "queue?name=senders", "queue?name=thumbnails"]
    paths += [f"history?kind={kind}&name={name}" for kind in ("group", "queue") for name, _ in EXPECTED]
    seen = "".join(ana.get(f"/api/{path}").text for path in paths)
    assert "ledger-1" in seen and not re.findall(
        "orders|clicks|mails|scans|bank-1|indexer|invoices-1|ocr-b|onerror", seen
    )


@pytest.mark.release
def test_one_click_on_the_overview_shows_the_member_and_its_offset(users):
    def photograph(name):
        if folder := os.environ.get("LOGEION_SCREENSHOTS"):
            page.screenshot(path=f"{folder}/{name}.png", full_page=True)

    with chromium() as browser, watched(browser, address(users.nodes)) as page:
        page.goto(f"/#token={token(users.nodes)}")
        expect(page.locator("#health")).to_have_text(re.compile(r"^\d+ findings?$"))
        finding = page.locator(".finding", has_text="Group shipping has been stuck")
        expect(finding.locator("code")).to_have_text("logeion group describe shipping")
        photograph("overview")
        finding.get_by_role("link").click()
        expect(row(page, "orders-0")).to_contain_text(re.compile(f"stuck for.*{re.escape(MARKUP)} at 127.0.0.1"))
        photograph("group")
        visit(page, "group?name=stats")
        expect(page.locator(".tiles")).to_contain_text(re.compile("More arrives than it reads.*Time left7 days"))
        expect(page.locator(".chart").last.locator(".legend")).to_have_text(
            [re.compile(r"arrived\d"), re.compile(r"committed\d")]
        )
        photograph("behind")
        visit(page, "groups?match=blocked")
        expect(page.locator("tbody td:first-child")).to_have_text(["ledger"])
        expect(page.locator("#health")).to_have_text(re.compile(r"^\d+ findings$"))
        visit(page, "groups")
        expect(row(page, "mailer")).to_contain_text("30 deleted unread")
        photograph("groups")
        page.set_viewport_size(PHONE)
        page.emulate_media(color_scheme="dark")
        photograph("phone-groups")
        visit(page, "")
        expect(finding).to_be_visible()
        photograph("phone")
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"]
