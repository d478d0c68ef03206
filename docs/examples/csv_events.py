"""A CSV export turned into events, for several readers.

A shop exports orders as a CSV file, again and again, and each export holds the old rows too. This program publishes
each order once. It knows a row by its order number, and the log says which it has, so there is no state file to lose.
So the topic must keep its records for ever. A corrected row is not published again: the program only names it.

Then three readers that know nothing of each other take from the topic what they need. Each must run before its offsets
expire, or it begins again. That takes 400 days with Logeion, and seven with Apache Kafka.

    python docs/examples/csv_events.py [--bootstrap HOST:PORT] [--encoding NAME] [--decimal MARK] [FILE.csv]
"""

from __future__ import annotations

import argparse
import contextlib
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

import msgspec

import logeion
import logeion.csv
import logeion.testing

SAMPLE = """order,customer,product,amount
1,ada,compass,31.50
2,bob,map,12.00
3,ada,lamp,8.25
4,cem,compass,31.50
5,bob,lamp,8.25
"""


class Order(msgspec.Struct):
    """One row of the export."""

    order: int
    customer: str
    product: str
    amount: float


# The customer is the key: one customer's orders keep their order. One that cannot be read is kept for a person to see.
ORDERS = logeion.Topic("orders", key=str, value=Order, on_decode_error="dead-letter:orders-unreadable")


def rows(file: Path, encoding: str | None = None, decimal: Literal[".", ","] | None = None) -> list[Order]:
    """The file's orders. A bad row stops the export before it begins."""
    orders: dict[int, Order] = {}
    try:
        options = logeion.csv.Options(
            types={"order": "integer", "customer": "text", "product": "text", "amount": "number"},
            key_column="order",
            encoding=encoding,
            decimal=decimal,
        )
        with file.expanduser().open("rb") as data:
            for row in logeion.csv.read(data, options, on_note=lambda note: print(note, file=sys.stderr)):
                if empty := [name for name in options.types if row.cells[name] in (None, "")]:
                    raise ValueError(f"{row.where}: the {empty[0]} is empty")
                order = Order(row.key, row.cells["customer"], row.cells["product"], float(row.cells["amount"]))
                if orders.setdefault(row.key, order) != order:
                    raise ValueError(f"{row.where}: an earlier row has the order {row.key} too")
    except (OSError, ValueError) as error:
        raise SystemExit(f"{file}: {error}") from error
    return list(orders.values())


def create_topics(client: logeion.Client) -> None:
    """The default retention would delete an order after a week, and the next export would publish it again."""
    for_ever = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
    client.admin.create_topic(ORDERS, partitions=3, configs=for_ever, exist_ok=True)
    client.admin.create_topic("orders-unreadable", partitions=1, configs=for_ever, exist_ok=True)
    for setting in client.admin.topic_configs(ORDERS):
        if (wanted := for_ever.get(setting.name, setting.value)) != setting.value:
            print(
                f"orders will be forgotten: logeion topic config orders --set {setting.name}={wanted}", file=sys.stderr
            )


def published(client: logeion.Client) -> dict[int, Order]:
    """The orders that earlier runs have published."""
    readable = logeion.Topic("orders", key=str, value=Order, on_decode_error="skip")
    with client.consume(readable, until="end") as events:
        for partition in client.admin.topic(ORDERS).partitions:
            if events.position(logeion.TopicPartition("orders", partition.index)) > 0:
                raise SystemExit("the topic orders has lost records, so it cannot say which orders are new")
        return {event.value.order: event.value for event in events}


def export(client: logeion.Client, orders: list[Order]) -> int:
    """Publishes the orders that are new; returns how many those were."""
    with client.producer(transactional_id="orders-export") as producer:
        # From here on, an earlier run that is still at work can publish nothing more.
        producer.init_transactions()
        known = published(client)
        for order in orders:
            if known.get(order.order, order) != order:
                print(f"the order {order.order} has changed, and is not published again", file=sys.stderr)
        new = [order for order in orders if order.order not in known]
        for first in range(0, len(new), 10_000):  # a transaction has a time limit
            with producer.transaction():
                for order in new[first : first + 10_000]:
                    producer.send(ORDERS, order, order.customer)
    return len(new)


def read(client: logeion.Client, group: str) -> Iterator[logeion.Record[str, Order]]:
    """What this reader has not seen yet; it counts as seen once the loop comes back for the next."""
    with client.consume(ORDERS, group=group, until="end") as events:
        yield from events


def main() -> None:
    options = argparse.ArgumentParser(description="Turn a CSV export into events.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    options.add_argument("file", nargs="?", type=Path, help="a CSV file with order,customer,product,amount")
    options.add_argument("--encoding", help="the file's encoding, if it is neither UTF-8 nor UTF-16")
    options.add_argument("--decimal", choices=[".", ","], metavar="MARK", help="the decimal mark: . or ,")
    chosen = options.parse_args()
    with contextlib.ExitStack() as stack:
        file = chosen.file
        if file is None:
            file = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "orders.csv"
            file.write_text(SAMPLE, encoding="utf-8")
        orders = rows(file, chosen.encoding, chosen.decimal)
        bootstrap = chosen.bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        client = stack.enter_context(logeion.connect(bootstrap))
        create_topics(client)

        print(f"exported {export(client, orders)} new orders")
        print(f"exported {export(client, orders)} new orders the second time")

        spent: Counter[str] = Counter()
        for event in read(client, "billing"):
            spent[event.value.customer] += round(event.value.amount * 100)
        print("billing:  ", ", ".join(f"{name} owes {cents / 100:.2f}" for name, cents in sorted(spent.items())))

        sold = Counter(event.value.product for event in read(client, "stock"))
        print("stock:    ", ", ".join(f"{count} x {product}" for product, count in sorted(sold.items())))

        for event in read(client, "shipping"):
            print("shipping: ", f"{event.value.product} to {event.value.customer}, order {event.value.order}")


if __name__ == "__main__":
    main()
