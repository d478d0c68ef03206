"""Processors for the tests. As a program with BOOTSTRAP NAME FOLDER STEP: a counter that dies after that step."""

from __future__ import annotations

import os
import signal
import sys

import msgspec

from logeion import Topic, streams
from logeion.streams import Record, Task
from logeion.streams.cluster.runtime import Runtime

PAY_MS = 900_000


class Counter:
    """Sends a key's new count for each record. The value "bad" fails after all writes."""

    def __init__(self, name: str = "count", **options: object) -> None:
        self.source = Topic(f"{name}-in", key=str, value=str)
        self.sink = Topic(f"{name}-out", key=str, value=int)
        self.processor = streams.Processor(name, **options)
        self.counts = self.processor.table("counts", key=str, value=int)
        self.calls = 0
        self.processor.on(self.source)(self.count)

    def count(self, record: Record[str, str], task: Task) -> None:
        self.calls += 1
        self.counts[record.key] = total = self.counts.get(record.key, 0) + 1
        task.send(self.sink, total, record.key)
        if record.value == "bad":
            raise ValueError("a bad record")


class Order(msgspec.Struct):
    amount: float


class Shop:
    """Two streams that meet by a table and a timer, a look-up, and a window."""

    def __init__(self, name: str = "shop", *, idle: float | None = None, everywhere: bool = False) -> None:
        self.orders = Topic(f"{name}-orders", key=str, value=Order)
        self.payments = Topic(f"{name}-payments", key=str, value=float)
        self.users = Topic(f"{name}-users", key=str, value=str)
        self.reminders = Topic(f"{name}-reminders", key=str, value=str)
        self.sales = Topic(f"{name}-sales", key=str, value=float)
        self.topics = [self.orders, self.payments, self.users, self.reminders, self.sales]
        self.processor = shop = streams.Processor(name, idle=idle)
        users = shop.table_of(self.users, everywhere=everywhere)
        self.unpaid = unpaid = shop.table("unpaid", key=str, value=Order)

        @shop.on(self.orders)
        def ordered(order: Record[str, Order], task: Task) -> None:
            unpaid[order.key] = order.value
            overdue.set(order.key, order.timestamp_ms + PAY_MS)

        @shop.on(self.payments)
        def paid(payment: Record[str, float], task: Task) -> None:
            unpaid.pop(payment.key, None)
            overdue.cancel(payment.key)

        @shop.timer("overdue", key=str)
        def overdue(key: str, task: Task) -> None:
            task.send(self.reminders, f"{users.get(key, 'nobody')} owes {unpaid.pop(key).amount}", key)

        @shop.window("sales", self.orders, streams.Tumbling(streams.MINUTE, grace=5000), start=0.0, to=self.sales)
        def add(total: float, order: Order) -> float:
            return total + order.amount


if __name__ == "__main__":
    bootstrap, name, folder, step = sys.argv[1:]
    unwrapped = getattr(Runtime, step)

    def deadly(runtime: Runtime) -> None:
        unwrapped(runtime)
        if any(machine.uncommitted_outputs for machine in runtime._running_machines()) or runtime.counts.records:
            os.kill(os.getpid(), signal.SIGKILL)

    setattr(Runtime, step, deadly)
    streams.run(Counter(name).processor, bootstrap, state_dir=folder)
