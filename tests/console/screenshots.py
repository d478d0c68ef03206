"""Photographs every page and form of the console, for a person to look at.

python -m tests.console.screenshots DIRECTORY [cluster|forms]
"""

from __future__ import annotations

import json
import math
import sys
import tempfile
import threading
import time
from itertools import islice
from pathlib import Path

from playwright.sync_api import Page

import logeion
from logeion import Acl
from logeion.client.positions import TopicPartition
from logeion.testing.secured import SecuredBroker, secured_broker
from tests.console.pages import click, fill, log_in, slow_move, submit, visit, watched
from tests.harness.browser import PHONE, address, chromium, token
from tests.harness.mirror_pairs import Pair, paired
from tests.harness.share_member import busy_queue

DESK = {"width": 1100, "height": 626}
PLACES = ["topics", "topic?name=orders", "records?topic=orders&limit=9", "groups", "group?name=billing"]
PLACES += [
    "queues",
    "queue?name=mail",
    "transactions",
    "jobs",
    "mirrors",
    "mirror?name=legacy",
    "actors",
    "events",
    "chaos",
    "",
]
LISTS = USERS, ACL_LIST, QUOTAS = [f"access?list={kind}" for kind in ("users", "acls", "quotas")]
SECURED_PLACES = {
    "topic": "topic?name=orders",
    "records": "records?topic=orders&field=customer.id&equals=3",
    "record": "record?topic=orders&partition=0&offset=1",
    "nodes": "nodes",
    "node": "node?node=1",
    "no-node": "node?node=7",
}
ACLS = [
    Acl("shop", "write", "topic", "orders"),
    Acl("billing", "read", "topic", "order", prefixed=True),
    Acl("billing", "read", "group", "*"),
    Acl("*", "describe_configs", "cluster", deny=True, host="10.0.0.7"),
]
TOPIC = SECURED_PLACES["topic"]
# The node refuses the last form.
FORMS: list[tuple[str, str, dict[str, str | bool]]] = [
    (TOPIC, "Change: retention.ms", {"Value": "3600000"}),
    (TOPIC, "Grow", {}),
    (TOPIC, "Trim", {"Offset": "2", "Type orders to confirm": "orders"}),
    (TOPIC, "Delete", {}),
    (TOPIC, "Publish", {"Key": "customer-1", "Value": '{"item": "teapot"}', "Headers": "source=console"}),
    (SECURED_PLACES["record"], "Send again", {}),
    (SECURED_PLACES["records"], "Download", {}),
    ("group?name=billing", "Reset offsets", {}),
    (USERS, "Create user", {"Name": "ada"}),
    (ACL_LIST, "Add ACL", {"User": "shop", "Name": "orders", "write": True}),
    (QUOTAS, "Add quota", {"User": "billing", "Fetched bytes a second": "5000000"}),
    ("topics", "Create topic", {"Name": "payments", "Replicas": "3"}),
]


def trade(bootstrap: str, done: threading.Event) -> None:
    """Produces in waves. One group keeps up, and one does not. A transaction stays open."""
    with (
        logeion.connect(bootstrap) as client,
        client.producer() as producer,
        client.producer(transactional_id="bank-1", transaction_timeout_ms=600_000) as bank,
        bank.transaction(),
    ):
        bank.send("payments", b"ada 5")
        with (
            client.consume("orders", group="shipping", auto_offset_reset="latest") as quick,
            client.consume("orders", group="billing", auto_offset_reset="latest") as slow,
        ):
            while not done.wait(0.2):
                for number in range(int(90 + 35 * math.sin(time.monotonic() / 2))):
                    order = {"item": number, "amount": number * 1.25, "currency": "EUR"}
                    producer.send("orders", json.dumps(order).encode(), b"customer-%d" % number)
                for consumer, most in ((quick, 1000), (slow, 50)):
                    if list(islice(iter(consumer.poll, None), most)):
                        consumer.commit()


def photograph(page: Page, pair: Pair, out: Path) -> None:
    cluster = pair.target

    def shoot(name: str, place: str = "", wait_s: float = 1.5) -> None:
        page.goto(f"/#/{place}")
        page.wait_for_timeout(wait_s * 1000)
        page.screenshot(path=out / f"{name}-{place.partition('?')[0] or 'overview'}.png")

    shoot("empty")
    for name, partitions in (("orders", 3), ("payments", 2), ("page-views", 6)):
        cluster.topic(partitions, name=name)
    with busy_queue(cluster, "mail"):
        shoot("working", "queue?name=mail")
    pair.mirrored("legacy", 3, bytes_per_second=50_000_000)
    done = threading.Event()
    trader = threading.Thread(target=trade, args=(cluster.bootstrap, done))
    trader.start()
    try:
        shoot("healthy", wait_s=25)
        page.request.post(
            "/api/chaos",
            data={"verb": "kill", "targets": ["partition/orders-0"]},
            headers={"authorization": f"Bearer {token(cluster)}"},
        )
        for place in PLACES[:-1]:
            shoot("healthy", place, 3)
        shoot("healthy", PLACES[2])
        page.locator("tbody button").first.click()
        page.locator("dialog pre").first.wait_for()
        page.screenshot(path=out / "healthy-record.png")
        pair.stop("legacy")
        for place in ("", "mirrors", "mirror?name=legacy"):
            shoot("stopped", place, 2)
        with slow_move(cluster, "archive"):
            shoot("moving", "nodes", 7)
            page.set_viewport_size(PHONE)
            shoot("phone", "nodes", 0)
            page.set_viewport_size(DESK)
        cluster.kill(3)
        page.emulate_media(color_scheme="dark")
        shoot("down", wait_s=5)
        shoot("down", PLACES[1])
        shoot("down", "nodes", 4)
        page.set_viewport_size(PHONE)
        for place in PLACES:
            shoot("phone", place, 1)
    finally:
        done.set()
        trader.join()


def photograph_forms(page: Page, broker: SecuredBroker, out: Path) -> None:
    def shoot(name: str, *looks: str) -> None:
        page.wait_for_timeout(900)
        for look in ("desk", *looks):
            page.set_viewport_size(PHONE if look == "phone" else {**DESK, "height": 760})
            page.emulate_media(color_scheme="light" if look == "desk" else "dark")
            page.screenshot(path=out / f"{look}-{name}.png")
        page.set_viewport_size(DESK)

    shoot("locked")
    click(page, "Log in")
    fill(page, {"User": "admin", "Password": "a guess"})
    submit(page)
    shoot("login-refused", "phone")
    click(page, "Cancel")
    log_in(page, "admin", broker.admin["sasl_plain_password"])
    for place in LISTS:
        visit(page, place)
        shoot(f"empty-{place.rpartition('=')[2]}")
    furnish(broker)
    for name, place in (*((place.rpartition("=")[2], place) for place in LISTS), *SECURED_PLACES.items()):
        visit(page, place)
        shoot(name, "phone")
    visit(page, SECURED_PLACES["topic"])
    page.locator(".setting").last.scroll_into_view_if_needed()
    shoot("topic-settings", "phone", "dark")
    for place, button, fields in FORMS:
        visit(page, place)
        click(page, button)
        fill(page, fields)
        shoot(f"form-{button.partition(':')[0].lower().replace(' ', '-')}", "phone")
    submit(page)
    shoot("form-refused", "dark")
    visit(page, TOPIC)
    click(page, "Change: retention.ms")
    fill(page, {"Value": "1"})
    submit(page)
    shoot("form-deletes", "phone")


def furnish(broker: SecuredBroker) -> None:
    broker.topic(3, name="orders", configs={"segment.ms": "86400000"})
    for number in range(30):
        order = {"id": 2**60 + number, "customer": {"id": number % 7, "name": "Zoë"}, "items": ["teapot"]}
        broker.produce("orders", json.dumps(order), f"customer-{number % 7}", headers=[("source", b"shop")])
    with logeion.connect(**broker.admin) as client:
        client.admin.commit_group_offsets("billing", {TopicPartition("orders", number): 4 for number in range(3)})
        for user in ("billing", "shop", "ada.lovelace@example.org"):
            client.admin.set_user(user, "a password")
        client.admin.create_acls(ACLS)
        client.admin.set_quota({"producer_byte_rate": 1e7, "request_percentage": 20}, user="shop")
        client.admin.set_quota({"connection_creation_rate": 50}, ip="<default>")


def main(out: Path, only: str = "") -> None:
    with tempfile.TemporaryDirectory() as folder, chromium() as browser:
        if only != "forms":
            with paired(Path(folder), 3) as pair, watched(browser, address(pair.target), viewport=DESK) as page:
                page.goto(f"/#token={token(pair.target)}")
                photograph(page, pair, out)
        if only != "cluster":
            with secured_broker({"http.private": "true"}) as broker, watched(browser, address(broker)) as page:
                page.goto("/")
                photograph_forms(page, broker, out)


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
