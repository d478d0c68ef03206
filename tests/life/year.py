"""The story of ``test_year.py``. It runs under libfaketime, with the clock file in the folder that it is given."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import logeion
from logeion import Topic, streams
from tests.harness.broker import Broker
from tests.harness.command import run_logeion
from tests.harness.hosts.clock import Clock
from tests.harness.polling import until
from tests.harness.ports import free_ports

DAY_S, WAIT_S = 86_400, 60
NIGHT, HOLIDAY, QUARTER = 0.5, 10, 94
# For each life of the node: the pauses in days through which all keeps running, and the days for which all is then off.
LIVES = [([NIGHT, HOLIDAY, QUARTER], QUARTER), ([QUARTER], HOLIDAY), ([QUARTER], 0)]
ROWS = 10
ORDERS = Topic("orders", key=str, value=dict)
NUMBERED, SALES = (Topic(name, key=str, value=int) for name in ("numbered", "sales"))
CLICKS, MAILS = Topic("clicks", value=int), Topic("mails", value=int)


def expect(what: str, found: object, wanted: object) -> None:
    assert found == wanted, f"{what}: {found}, but not {wanted}"


def make_processor() -> streams.Processor:
    processor = streams.Processor("shop")
    counts = processor.table("counts", key=str, value=int)
    processor.window("sales", ORDERS, streams.Session(streams.HOUR), start=0, merge=int.__add__, to=SALES)(
        lambda total, order: total + 1
    )

    @processor.on(ORDERS)
    def number_order(order: Any, task: streams.Task) -> None:
        counts[order.key] = counts.get(order.key, 0) + 1
        task.send(NUMBERED, counts[order.key], order.key)

    return processor


class Shop:
    """On each working day it imports a file of orders, and each part must handle exactly that day's numbers."""

    def __init__(self, folder: Path, bootstrap: str, clock: Clock) -> None:
        self._folder, self._bootstrap, self._clock = folder, bootstrap, clock
        self._days = 0
        self._unread_clicks: list[int] = []

    @contextlib.contextmanager
    def run_services(self) -> Iterator[None]:
        with logeion.connect(self._bootstrap) as self._client, ThreadPoolExecutor(1) as threads:
            if not self._days:
                for topic in (ORDERS, NUMBERED, SALES, CLICKS, MAILS):
                    configs = {} if topic is MAILS else {"retention.ms": "604800000" if topic is CLICKS else "-1"}
                    self._client.admin.create_topic(topic.name, partitions=1, configs=configs)
            self._till, stop = self._client.producer(transactional_id="till"), threading.Event()
            self._processor = threads.submit(
                streams.run, make_processor(), self._bootstrap, state_dir=self._folder / "state", stop=stop
            )
            try:
                yield
            finally:
                stop.set()
            self._processor.result(WAIT_S)

    def move_clock(self, seconds: float) -> None:
        wanted = time.time() + seconds
        self._clock.set(self._clock.offset_s + seconds)
        until(lambda: time.time() >= wanted, WAIT_S, "the new time")

    def await_expiry(self) -> None:
        """Lets time pass until the node's periodic checks have deleted what lasts a week."""

        def has_expired() -> bool:
            self.move_clock(11 * 60)
            names = [found.transactional_id for found in self._client.admin.transactions()]
            return "till" not in names and not self._read(CLICKS)

        until(has_expired, WAIT_S, "the expiry of the clicks and of the till's id")
        self._unread_clicks = []

    def work_a_day(self) -> None:
        print(f"day {self._clock.offset_s / DAY_S:.1f}", flush=True)
        numbers = list(range(self._days * ROWS + 1, (self._days + 1) * ROWS + 1))
        self._import_orders(numbers)
        expect("the report's orders", [int(order["number"]) for order in self._read(ORDERS, group="report")], numbers)
        with self._till.transaction():
            for number in numbers:
                self._till.send(MAILS, number)
                self._till.send(CLICKS, number)
        self._send_mails(numbers)
        self._read_clicks(numbers)
        self._check_output(NUMBERED, list(range(1, numbers[-1] + 1)))
        self._check_output(SALES, [ROWS] * self._days)
        self._days += 1

    def _import_orders(self, numbers: list[int]) -> None:
        (self._folder / f"{self._days}.csv").write_text("till,number\n" + "".join(f"a,{n}\n" for n in numbers))
        files = map(str, sorted(self._folder.glob("*.csv")))
        self._run_command("produce", ORDERS.name, *files, "--input", "csv", "--key-column", "till", "--transaction")
        self._check_output(ORDERS, list(range(1, numbers[-1] + 1)), "number")

    def _send_mails(self, numbers: list[int]) -> None:
        """The day's last job dies, and is redriven."""
        sent: list[int] = []

        def work(bad: int) -> None:
            with self._client.queue(MAILS, group="mail", safe=True, until="end") as queue:
                queue.run(lambda job: job.reject("no address") if job.value == bad else sent.append(job.value))

        until(lambda: numbers[-1] in self._read(MAILS), WAIT_S, "the jobs")
        work(bad=numbers[-1])
        until(lambda: numbers[-1] in self._read(Topic("dlq.mail", value=int)), WAIT_S, "the dead letter")
        self._run_command("queue", "redrive", "mail", "--yes")
        until(lambda: self._read(MAILS).count(numbers[-1]) > 1, WAIT_S, "the redriven job")
        work(bad=0)
        expect("the mails", sorted(sent), numbers)

    def _read_clicks(self, numbers: list[int]) -> None:
        """A service with the default policy. It leaves a click unread, so that retention overtakes it."""
        with self._client.consume(CLICKS, group="service") as clicks:
            for number in self._unread_clicks + numbers[:-1]:
                expect("the next click", (record := clicks.poll(timeout=WAIT_S)) and record.value, number)
            clicks.commit()
        self._unread_clicks = numbers[-1:]

    def _check_output(self, topic: Topic[Any, Any], wanted: list[int], field: str = "") -> None:
        until(lambda: self._processor.done() or len(self._read(topic)) >= len(wanted), WAIT_S, topic)
        if self._processor.done():
            self._processor.result()
        expect(topic.name, [int(value[field]) if field else value for value in self._read(topic)], wanted)

    def _read(self, topic: Topic[Any, Any], **options: Any) -> list[Any]:
        with self._client.consume(topic, until="end", isolation_level="read_committed", **options) as records:
            return [record.value for record in records]

    def _run_command(self, *arguments: str) -> None:
        done = run_logeion(*arguments, "-b", self._bootstrap)
        assert done.returncode == 0, done.stderr


def main(folder: Path) -> None:
    (port,), clock = free_ports(1), Clock(folder / "clock")
    # The node's monotonic clock moves too: for the node the time passes, and is not only set.
    node = Broker(folder / "node", "--port", str(port), environment={"FAKETIME_DONT_FAKE_MONOTONIC": "0"})
    shop = Shop(folder, f"127.0.0.1:{port}", clock)
    try:
        for life, (pauses, days_off) in enumerate(LIVES):
            node.start()
            with shop.run_services():
                if life:
                    shop.await_expiry()
                shop.work_a_day()
                for days in pauses:
                    shop.move_clock(days * DAY_S)
                    if days > 7:
                        shop.await_expiry()
                    shop.work_a_day()
            node.destroy() if life == 1 else node.stop()
            shop.move_clock(days_off * DAY_S)
        assert clock.offset_s > 396 * DAY_S
        node.must_have_no_traceback()
    finally:
        node.destroy()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
