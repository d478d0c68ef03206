"""A CSV export turned into events, for several readers.

A shop exports orders as a CSV file, again and again, and each export holds the old rows too. This program publishes
each order once. It knows a row by its order number, and the log says which it has, so there is no state file to lose.
Then three readers that know nothing of each other take from it what they need.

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


def published(client: logeion.Client) -> set[int]:
    """The orders that earlier runs have published. All: a run that died may have left a gap in one partition."""
    readable = logeion.Topic("orders", key=str, value=Order, on_decode_error="skip")
    with client.consume(readable, until="end") as events:
        return {event.value.order for event in events}


def export(client: logeion.Client, orders: list[Order]) -> int:
    """Publishes the orders that are new; returns how many those were."""
    known = published(client)
    with client.producer() as producer:
        sent = [producer.send(ORDERS, order, order.customer) for order in orders if order.order not in known]
        for future in sent:
            future.result()  # raises if the record was refused
    return len(sent)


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
        for topic in ("orders", "orders-unreadable"):
            with contextlib.suppress(logeion.errors.TopicAlreadyExistsError):
                client.admin.create_topic(topic, partitions=3 if topic == "orders" else 1)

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
