"""Programs that make an Arrow table of a topic with JSON orders."""

import io
from datetime import datetime

import msgspec
import pyarrow
import pyarrow.json

from bench.width.programs.timing import timed


class Customer(msgspec.Struct):
    id: int
    email: str
    city: str


class Line(msgspec.Struct):
    sku: str
    quantity: int
    price: float


class Order(msgspec.Struct):
    id: int
    status: str
    note: str | None
    placed: datetime
    total: float
    customer: Customer
    lines: list[Line]


def finish_imports() -> None:
    """pyarrow imports pandas for its first array."""
    pyarrow.array([0])


def scan(bootstrap: str, topic: str, count: int) -> None:
    from logeion import Topic, connect

    finish_imports()
    with connect(bootstrap) as client, timed():
        assert len(pyarrow.table(client.scan(Topic(topic, key=str, value=Order)))) == count


def scan_by_hand(bootstrap: str, topic: str, count: int) -> None:
    from bench.width.programs.confluent import read_batches

    finish_imports()
    tables, options = [], pyarrow.json.ReadOptions(use_threads=False)
    with timed():
        for batch in read_batches(bootstrap, topic, count):
            table = pyarrow.json.read_json(io.BytesIO(b"\n".join([record.value() for record in batch])), options)
            tables.append(
                table.append_column("_partition", pyarrow.array([record.partition() for record in batch]))
                .append_column("_offset", pyarrow.array([record.offset() for record in batch]))
                .append_column("_timestamp", pyarrow.array([record.timestamp()[1] for record in batch]))
                .append_column("_key", pyarrow.array([record.key() for record in batch]))
            )
        assert len(pyarrow.concat_tables(tables, promote_options="default")) == count
