"""Orders become invoices exactly once, although the billing process is killed in the middle of a transaction.

Each transaction holds a batch of invoices and the offsets of their orders, so both count or neither does. The next
billing process has the same transactional id: its start aborts the open transaction of the dead one.

    python docs/examples/exactly_once.py [--bootstrap HOST:PORT] [--orders 2000]
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import secrets
import signal
from typing import Literal

import msgspec

import logeion
import logeion.testing

PRICE = 3


class Order(msgspec.Struct):
    number: int
    pieces: int


class Invoice(msgspec.Struct):
    order: int
    amount: int


def topics(run: str) -> tuple[logeion.Topic[bytes, Order], logeion.Topic[bytes, Invoice]]:
    """Each run has its own topics, so that the example can run again with the same broker."""
    return logeion.Topic(f"orders-{run}", value=Order), logeion.Topic(f"invoices-{run}", value=Invoice)


def bill(bootstrap: str, run: str, last: int, die_at: int | None = None) -> None:
    """Reads orders and writes invoices, up to order ``last``."""
    orders, invoices = topics(run)
    with (
        logeion.connect(bootstrap) as client,
        client.producer(transactional_id=f"billing-{run}") as producer,
        client.consume(
            orders,
            group=f"billing-{run}",
            group_instance_id="only",  # the next process takes this member's place without a wait
            enable_auto_commit=False,
        ) as consumer,
    ):
        for batch in consumer.batches(max_records=150):
            try:
                with producer.transaction(consumer):
                    for record in batch:
                        producer.send(invoices, Invoice(record.value.number, record.value.pieces * PRICE))
                        if record.value.number == die_at:
                            producer.flush()  # the worst moment: written, but not committed
                            os.kill(os.getpid(), signal.SIGKILL)
            except logeion.TransactionFailedError:
                continue  # aborted: the consumer hands out the same orders again
            if batch[-1].value.number == last:
                return


def billed(
    client: logeion.Client, run: str, level: Literal["read_committed", "read_uncommitted"], last: int
) -> list[int]:
    """The order of each invoice that a reader with this isolation level sees."""
    found = []
    with client.consume(topics(run)[1], isolation_level=level, auto_offset_reset="earliest") as invoices:
        for record in invoices:
            found.append(record.value.order)
            if record.value.order == last:
                break
    return found


def main() -> None:
    options = argparse.ArgumentParser(description="Bill each order exactly once, through a kill -9.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    options.add_argument("--orders", type=int, default=2000, help="how many orders are billed (default: 2000)")
    chosen = options.parse_args()
    if chosen.orders < 2:
        options.error("--orders must be at least 2")
    run, last = secrets.token_hex(4), chosen.orders
    with contextlib.ExitStack() as stack:
        bootstrap = chosen.bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        client = stack.enter_context(logeion.connect(bootstrap))
        orders, invoices = topics(run)
        for name in (orders.name, invoices.name):
            client.admin.create_topic(name, partitions=1)
            stack.callback(client.admin.delete_topic, name)
        with client.producer() as producer:
            for number in range(1, last + 1):
                producer.send(orders, Order(number, 1 + number % 5))

        first = multiprocessing.get_context("spawn").Process(target=bill, args=(bootstrap, run, last, last // 2))
        first.start()
        first.join()
        print(f"the first billing process ended with {first.exitcode} at order {last // 2}")
        bill(bootstrap, run, last)

        written, counted = billed(client, run, "read_uncommitted", last), billed(client, run, "read_committed", last)
        print(f"{len(written)} invoices were written, {len(written) - len(counted)} of them aborted")
        print(f"{len(counted)} invoices count for {last} orders")
        assert counted == list(range(1, last + 1)), "not exactly once"


if __name__ == "__main__":
    main()
