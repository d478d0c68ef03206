"""An instance of a stream processor as a process. It can be told to hold at a point of a commit or of a restore.

A line on the input is such a point, "go" to leave it, or "stop".
"""

from __future__ import annotations

import json
import logging
import queue
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec

from logeion import Topic, streams
from logeion.streams import machine
from logeion.streams.cluster import repartitioning
from logeion.streams.cluster.runtime import COMMIT_STEPS, Runtime
from logeion.streams.state.store import Store
from logeion.streams.task import exchange
from tests.harness.loads.common import say

# The instance does not wait at IN_COMMIT, so that the kill meets the request on its way.
IN_HANDLER, IN_COMMIT, IN_SAVE, IN_RESTORE = "in a handler", "in commit_transaction", "in save", "in a restore"
COMMIT_POINTS = (IN_HANDLER, *(f"after {step}" for step in COMMIT_STEPS), IN_COMMIT, IN_SAVE)
# A kill there shows the planted bug.
PLANTED_POINT = "after send_offsets"
# An order with such an amount makes a handler fail, after other handlers have written and sent.
BAD_AMOUNT = 13


class Order(msgspec.Struct):
    number: int
    amount: int


class FirstAccount(msgspec.Struct):
    count: int = 0
    total: int = 0


class Account(msgspec.Struct):
    """The class after the deploy: it has a new field, and another order."""

    currency: str = "EUR"
    total: int = 0
    count: int = 0


PRICES = Topic("prices", key=str, value=int)
USERS, RATES = Topic("users", key=str, value=str), Topic("rates", key=str, value=int)
ORDERS, PAYMENTS = Topic("orders", key=str, value=Order), Topic("payments", key=str, value=int)
OUTPUTS = ("bills", "reminders", "windows", "credits", "late", "dead")


def shop(
    name: str, on_order: Callable[[streams.Record[str, Order]], None] = lambda _: None, *, deployed: bool = True
) -> streams.Processor:
    """A processor with each kind of state. Each result depends on the state, and on the order of all inputs."""
    processor = streams.Processor(name, on_error=f"dead-letter:{name}-dead", idle=None)
    bills, reminders, windows, credited = (Topic(f"{name}-{output}", key=str, value=list) for output in OUTPUTS[:4])
    users, rates = processor.table_of(USERS), processor.table_of(RATES, everywhere=True)
    balances = processor.table("balances", key=str, value=int)
    recent = processor.table("recent", key=str, value=int, ttl=2 * streams.SECOND)

    @processor.timer("overdue", key=str)
    def overdue(key: str, task: streams.Task) -> None:
        task.send(reminders, [balances.pop(key, None), users.get(key), task.stream_time_ms], key)

    @processor.on(ORDERS)
    def ordered(order: streams.Record[str, Order], task: streams.Task) -> None:
        key, number = order.key, order.value.number
        balances[key] = balances.get(key, 0) + order.value.amount * rates[str(number % 3)]
        task.send(bills, [number, balances[key], users.get(key), recent.get(key)], key)
        recent[key] = number
        overdue.set(key, order.timestamp_ms + 3 * streams.SECOND)
        on_order(order)

    @processor.on(PAYMENTS)
    def paid(payment: streams.Record[str, int], task: streams.Task) -> None:
        balances[payment.key] = balances.get(payment.key, 0) - payment.value
        overdue.cancel(payment.key)

    account_class = Account if deployed else FirstAccount
    accounts = processor.table("accounts", key=str, value=account_class)
    prices = processor.table_of(processor.repartition(PRICES), history=5 * streams.SECOND)

    @processor.on(processor.repartition(PAYMENTS, by=lambda payment: f"user-{payment.value - 1}"))
    def received(payment: streams.Record[str, int], task: streams.Task) -> None:
        key, account = payment.key, accounts.get(payment.key, account_class())
        accounts[key] = account_class(count=account.count + 1, total=account.total + prices.get(key, 0))
        task.send(credited, [payment.partition, payment.offset, account.count, account.total, balances.get(key)], key)

    def closed(window: streams.Window[str, int], task: streams.Task) -> None:
        task.send(windows, [window.start_ms, window.end_ms, window.value], window.key)

    late = Topic(f"{name}-late", key=str, value=Order)
    for kind in streams.Tumbling(1000, grace=300), streams.Hopping(2000, 500, 0), streams.Session(700, grace=200):
        window = processor.window(type(kind).__name__, ORDERS, kind, start=0, to=closed, late=late, merge=int.__add__)
        window(lambda total, order: total + order.amount)

    @processor.on(ORDERS)
    def checked(order: streams.Record[str, Order], task: streams.Task) -> None:
        if order.value.amount == BAD_AMOUNT:
            raise ValueError("an unlucky amount")

    return processor


class Holds:
    """Wraps the steps of a commit. The test is told the ``counts`` of holds and commits, and each task's offset."""

    def __init__(self, point: str | None, pause_s: float) -> None:
        self.stop, self.counts = threading.Event(), Counter[str]()
        self._point, self._pause_s, self._saving = point, pause_s, False
        self._go: queue.Queue[None] = queue.Queue()
        self._offsets: dict[str, int] = {}
        for step in COMMIT_STEPS:
            self._wrap(Runtime, step, lambda step=step: self._before(step), lambda step=step: self._after(step))
        self._wrap(
            Store, "write_rows_and_offsets", lambda: None, lambda: self._reach(IN_SAVE if self._saving else IN_RESTORE)
        )
        threading.Thread(target=self._listen, daemon=True).start()

    def _wrap(self, kind: type, name: str, before: Callable[[], None], after: Callable[[], None]) -> None:
        method = getattr(kind, name)

        def wrapped(*arguments: Any) -> None:
            before()
            method(*arguments)
            after()

        setattr(kind, name, wrapped)

    def _listen(self) -> None:
        for line in map(str.strip, sys.stdin):
            if line == "go":
                self._go.put(None)
            elif line == "stop":
                break
            else:
                self._point = line
        self.stop.set()
        self._go.put(None)

    def on_order(self, order: streams.Record[str, Order]) -> None:
        self._offsets[f"offset {order.partition}"] = order.offset
        time.sleep(self._pause_s)
        self._reach(IN_HANDLER)

    def _before(self, step: str) -> None:
        self._saving = step == "save"
        self._reach(f"in {step}" if step == "commit_transaction" else "")

    def _after(self, step: str) -> None:
        if step == "save":
            self._saving = False
            self.counts["commits"] += 1
            say("counts", **self.counts, **self._offsets)
        self._reach(f"after {step}")

    def _reach(self, point: str) -> None:
        if point == self._point:
            self._point = None
            self.counts["holds"] += 1
            say("counts", **self.counts)
            if point != IN_COMMIT:
                self._go.get()


def save_before_the_commit() -> None:
    """A planted bug: the files get ahead of the changelogs."""
    send_offsets, save = Runtime.send_offsets, Runtime.save

    def send_and_save(runtime: Runtime) -> None:
        send_offsets(runtime)
        save(runtime)

    Runtime.send_offsets, Runtime.save = send_and_save, lambda _: None  # type: ignore[method-assign, assignment]


def main(options: dict[str, Any]) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    if options.get("planted"):
        save_before_the_commit()
    holds = Holds(options.get("point"), options.get("pause_s", 0.0))
    if options.get("pause_s"):  # so that most commits repartition some records, and kills meet the deletions
        machine.AHEAD_BYTES, exchange.BATCH_BYTES, repartitioning.DELETE_S = 30_000, 1000, 2.0
    processor = shop(options["name"], holds.on_order, deployed=options.get("deployed", True))
    streams.run(
        processor, options["bootstrap"], until=options.get("until"), state_dir=options["state"], stop=holds.stop
    )
    say("ended", **holds.counts)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
