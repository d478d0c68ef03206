"""A CSV export turned into events, for several readers.

A shop exports orders as a CSV file, again and again, and each export holds the old rows too. This program publishes
each row once: the log itself says which rows it has, in a header of each event, so there is no state file to lose.
Then three readers that know nothing of each other take from it what they need.

    python docs/examples/csv_events.py [--bootstrap HOST:PORT] [--encoding NAME] [--decimal MARK] [FILE.csv]
"""

from __future__ import annotations

import argparse
import codecs
import contextlib
import csv
import io
import math
import re
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path

import msgspec

import logeion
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


def text_of(file: Path, encoding: str | None) -> str:
    """The file's text. What is neither UTF-8 nor UTF-16 is read as Excel's plain "CSV", with a note."""
    try:
        data = file.expanduser().read_bytes()
        wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        return data.decode(encoding or ("utf-16" if wide else "utf-8")).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        if encoding is None and not wide:
            print(f"{file} is not UTF-8, and is read as Windows-1252; --encoding names another", file=sys.stderr)
            return text_of(file, "cp1252")
        line = data.count(b"\n", 0, error.start) + 1
        raise SystemExit(
            f'{file}, line {line}: this is not {encoding or error.encoding}; save the file as "CSV UTF-8", '
            "or name its encoding, such as --encoding cp1250"
        ) from error
    except (OSError, LookupError) as error:
        raise SystemExit(f"{file}: {error}") from error


def amount_of(text: str, decimal: str | None) -> float:
    """An amount such as 1234.5, 1,234.50, 1.234,50 or 12 €. Raises ValueError, also if it has two readings."""
    bare = re.sub(r"^(-?)[$€£]\s*|\s*[$€£]$", r"\1", text.replace("\N{MINUS SIGN}", "-"))
    readings = set()
    for mark in decimal or ".,":
        groups = rf"[\s'\u2019{'.,'.replace(mark, '')}]"
        whole = rf"\d*|[1-9]\d?\d?({groups}\d{{3}})+(?![eE])"
        if re.fullmatch(rf"[-+]?(?=.?\d)({whole})([{mark}]\d+)?([eE][-+]?\d+)?", bare):
            readings.add(float(re.sub(groups, "", bare).replace(mark, ".")))
    if len(readings) > 1:
        raise ValueError(f"the amount {text!r} has two readings; name the decimal mark by --decimal")
    if not readings or not math.isfinite(amount := readings.pop()):
        raise ValueError(f"the amount {text!r} is no number")
    return amount


def order_of(header: list[str], cells: list[str], decimal: str | None) -> Order:
    """One row, checked against its type. Raises ValueError and msgspec.ValidationError."""
    if any(cell and not name for name, cell in zip_longest(header[1:], cells[1:])):
        raise ValueError("a cell has no column; put quotes around a value with the separator")
    row = dict(zip(header, cells, strict=False))
    for name in Order.__struct_fields__:
        if header.count(name) > 1 or not row.get(name):
            raise ValueError(f"the row must have exactly one {name}")
    return msgspec.convert({**row, "amount": amount_of(row["amount"], decimal)}, Order, strict=False)


def rows(file: Path, encoding: str | None = None, decimal: str | None = None) -> Iterator[Order]:
    """The rows below the header, which also shows the separator. A bad row raises with its line's number."""
    text = text_of(file, encoding)
    for separator in ",;\t|":
        reader = csv.reader(io.StringIO(text, newline=None), delimiter=separator, skipinitialspace=True)
        header: list[str] = []
        try:
            for row in reader:
                cells = [cell.strip() for cell in row]
                if set(names := [cell.lower() for cell in cells]).issuperset(Order.__struct_fields__):
                    header = names
                elif header and any(cells):
                    yield order_of(header, cells, decimal)
        except (ValueError, msgspec.ValidationError, csv.Error) as error:
            raise SystemExit(f"{file}, line {reader.line_num}: {error}") from error
        if header:
            return
    raise SystemExit(f"{file}: no line names the columns {', '.join(Order.__struct_fields__)}")


def published(client: logeion.Client) -> set[int]:
    """The rows that earlier runs have published. All of them: a run that died may have left a gap in one partition."""
    found = set()
    with client.consume("orders", auto_offset_reset="earliest") as events:
        while (event := events.poll(1.0)) is not None:
            found.add(int(dict(event.headers)["row"] or b"0"))
    return found


def export(client: logeion.Client, orders: list[Order]) -> int:
    """Publishes the rows that are new; returns how many those were."""
    known = published(client)
    new = 0
    with client.producer() as producer:
        for number, order in enumerate(orders, 1):
            if number not in known:
                producer.send(ORDERS, order, order.customer, headers=[("row", b"%d" % number)])
                new += 1
        producer.flush()
    return new


def read(client: logeion.Client, group: str) -> Iterator[logeion.Record[str, Order]]:
    """What this reader has not seen yet; it counts as seen once the loop comes back for the next."""
    with client.consume(ORDERS, group=group, auto_offset_reset="earliest") as events:
        while (event := events.poll(2.0)) is not None:
            yield event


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
        orders = list(rows(file, chosen.encoding, chosen.decimal))  # a bad row stops the export before it begins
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
