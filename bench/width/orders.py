"""The input: nested orders of about 330 bytes as JSON, and flat sales of eight columns."""

from __future__ import annotations

import io
import json
import random
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any

import fastavro

from bench.width.programs.schemas import ORDER

CUSTOMERS = 20_000
CITIES = "Köln", "Lyon", "São Paulo", "Leeds", "Austin, TX", "Oslo"
STATUSES = "new", "paid", "sent"
Value = dict[str, Any]


def orders(count: int) -> Iterator[Value]:
    """The same ones in each call."""
    draw = random.Random(1).randrange
    for number in range(count):
        customer = draw(CUSTOMERS)
        lines = [
            {"sku": f"SKU-{draw(100_000):05}", "quantity": draw(1, 10), "price": draw(100, 9999) / 100}
            for _ in range(draw(1, 5))
        ]
        yield {
            "id": number,
            "status": STATUSES[draw(3)],
            "note": "leave at the door" if number % 3 == 0 else None,
            "placed": f"2026-03-{1 + number % 28:02}T10:{number % 60:02}:00Z",
            "total": round(sum(line["price"] for line in lines), 2),
            "customer": {"id": customer, "email": f"user{customer}@example.org", "city": CITIES[customer % 6]},
            "lines": lines,
        }


def sales(count: int) -> Iterator[Value]:
    for order in orders(count):
        customer, lines = order["customer"], order["lines"]
        yield {
            "id": order["id"],
            "customer": customer["email"],
            "city": customer["city"],
            "quantity": len(lines),
            "amount": order["total"],
            "day": order["placed"].partition("T")[0],
            "paid": order["status"] == "paid",
            "sku": lines[0]["sku"],
        }


def json_records(values: Iterable[Value]) -> Iterator[dict[str, Any]]:
    """The customers' keys take turns."""
    encode = json.JSONEncoder(ensure_ascii=False).encode
    for number, value in enumerate(values):
        yield {"key": b"user%d" % (number % CUSTOMERS), "value": encode(value).encode()}


def avro_records(count: int, prefix: bytes) -> Iterator[dict[str, Any]]:
    schema = fastavro.parse_schema(ORDER)
    for order in orders(count):
        order["placed"], body = datetime.fromisoformat(order["placed"]), io.BytesIO()
        fastavro.schemaless_writer(body, schema, order)
        yield {"key": b"user%d" % order["customer"]["id"], "value": prefix + body.getvalue()}
