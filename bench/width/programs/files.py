"""Scripts that do the work of `consume` and `produce` for one known shape of record."""

import csv
import io
import sys
from datetime import date

from msgspec.json import decode, encode

from bench.width.programs.confluent import new_producer, read_batches
from bench.width.programs.schemas import ORDER, SALE


def print_lines(lines: list[bytes]) -> None:
    sys.stdout.buffer.write(b"\n".join(lines) + b"\n")


def print_json(bootstrap: str, topic: str, count: int) -> None:
    for batch in read_batches(bootstrap, topic, count):
        lines = [
            encode(
                {
                    "topic": topic,
                    "partition": record.partition(),
                    "offset": record.offset(),
                    "timestamp": record.timestamp()[1],
                    "key": record.key().decode(),
                    "value": record.value().decode(),
                    "headers": record.headers() or [],
                }
            )
            for record in batch
        ]
        print_lines(lines)


def print_avro(bootstrap: str, topic: str, count: int) -> None:
    from fastavro import parse_schema, schemaless_reader

    schema = parse_schema(ORDER)
    for batch in read_batches(bootstrap, topic, count):
        print_lines([encode(schemaless_reader(io.BytesIO(record.value()[5:]), schema)) for record in batch])


def print_csv(bootstrap: str, topic: str, count: int) -> None:
    writer = csv.writer(sys.stdout)
    for batch in read_batches(bootstrap, topic, count):
        writer.writerows([decode(record.value()).values() for record in batch])


def publish_csv(bootstrap: str, topic: str, path: str, avro_prefix: bytes | None) -> None:
    """Without a prefix, the values are JSON."""
    producer, encode_sale = new_producer(bootstrap), encode
    if avro_prefix:
        from fastavro import parse_schema, schemaless_writer

        schema = parse_schema(SALE)

        def encode_sale(sale: object) -> bytes:
            body = io.BytesIO()
            schemaless_writer(body, schema, sale)
            return avro_prefix + body.getvalue()

    with open(path, encoding="utf-8", newline="") as file:
        for sale in csv.DictReader(file):
            sale["id"], sale["quantity"], sale["amount"] = int(sale["id"]), int(sale["quantity"]), float(sale["amount"])
            sale["day"], sale["paid"] = date.fromisoformat(sale["day"]), sale["paid"] == "True"
            producer.produce(topic, encode_sale(sale))
    producer.flush()
