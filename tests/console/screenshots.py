"""Photographs every page of the console, for a person to look at: `python -m tests.console.screenshots DIRECTORY`."""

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
from logeion.testing.clusters import Cluster
from tests.harness.browser import PHONE, address, chromium, running, token
from tests.harness.share_member import busy_queue

DESK = {"width": 1100, "height": 626}
PLACES = ["topics", "topic?name=orders", "records?topic=orders&limit=9", "groups", "group?name=billing"]
PLACES += ["queues", "queue?name=mail", "transactions", "actors", "events", "chaos", ""]


def trade(bootstrap: str, done: threading.Event) -> None:
    """Produces in waves. One group keeps up, and one does not. A transaction stays open."""
    with (
        logeion.connect(bootstrap) as client,
        client.producer() as producer,
        client.producer(transactional_id="bank-1", transaction_timeout_ms=600_000) as bank,
        bank.transaction(),
    ):
        bank.send("payments", b"ada 5")
        with client.consume("orders", group="shipping") as quick, client.consume("orders", group="billing") as slow:
            while not done.wait(0.2):
                for number in range(int(90 + 35 * math.sin(time.monotonic() / 2))):
                    order = {"item": number, "amount": number * 1.25, "currency": "EUR"}
                    producer.send("orders", json.dumps(order).encode(), b"customer-%d" % number)
                for consumer, most in ((quick, 1000), (slow, 50)):
                    if list(islice(iter(consumer.poll, None), most)):
                        consumer.commit()


def photograph(page: Page, cluster: Cluster, out: Path) -> None:
    def shoot(name: str, place: str = "", wait_s: float = 1.5) -> None:
        page.goto(f"/#/{place}")
        page.wait_for_timeout(wait_s * 1000)
        page.screenshot(path=out / f"{name}-{place.partition('?')[0] or 'overview'}.png")

    shoot("empty")
    for name, partitions in (("orders", 3), ("payments", 2), ("page-views", 6)):
        cluster.topic(partitions, name=name)
    with busy_queue(cluster, "mail"):
        shoot("working", "queue?name=mail")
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
        cluster.kill(3)
        page.emulate_media(color_scheme="dark")
        shoot("down", wait_s=5)
        shoot("down", PLACES[1])
        page.set_viewport_size(PHONE)
        for place in PLACES:
            shoot("phone", place, 1)
    finally:
        done.set()
        trader.join()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, running(Path(folder)) as nodes, chromium() as browser:
        opened = browser.new_page(base_url=address(nodes), viewport=DESK)
        opened.goto(f"/#token={token(nodes)}")
        photograph(opened, nodes, Path(sys.argv[1]))
