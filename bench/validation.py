"""Measures what it costs that a topic refuses records, and how long a quiet partition waits beside hostile batches.

`python -m bench.validation` runs one node with one worker. It fails if a record of the quiet partition waits more than
100 ms, or if an actor is restarted.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import psutil

from bench.harness import report
from bench.large_work import BODY, LIMITS, WAIT_MS, WITHIN_S
from bench.loads.load import quantile
from bench.loads.numbered import Numbered
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from logeion.wire.batch import pack_batch, read_header
from logeion.wire.compression import GZIP, ZSTD, compress
from logeion.wire.errors import InvalidRecordError
from logeion.wire.records import Record, build_batch
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, varint
from tests.harness.registry import Rest

RECORDS_EACH = 100
ORDER = {"id": 123456789, "customer": "c" * 30, "street": "s" * 40, "total": 99.5, "paid": True}
TYPES = {
    "AVRO": ("long", "string", "string", "double", "boolean"),
    "JSON": ("integer", "string", "string", "number", "boolean"),
    "PROTOBUF": ("int64", "string", "string", "double", "bool"),
}
PLAIN = {"logeion.flush": "os"}
BY_ID = PLAIN | {"confluent.value.schema.validation": "true"}
BY_PAYLOAD = PLAIN | {"logeion.value.payload.validation": "true"}


def order_schema(format: str) -> str:
    fields = list(zip(ORDER, TYPES[format], strict=True))
    if format == "AVRO":
        return json.dumps({"type": "record", "name": "O", "fields": [{"name": n, "type": kind} for n, kind in fields]})
    if format == "JSON":
        return json.dumps({"properties": {name: {"type": kind} for name, kind in fields}, "required": list(ORDER)})
    lines = "".join(f"{kind} {name} = {number}; " for number, (name, kind) in enumerate(fields, 1))
    return f'syntax = "proto3"; message O {{ {lines}}}'


def batch_of(values: list[bytes], codec: int = 0) -> bytes:
    records = [Record(at, 1, None, value) for at, value in enumerate(values)]
    return build_batch(records, codec=codec, level=9 if codec else None)


class Node:
    def __init__(self, cluster: Cluster, client: RawClient) -> None:
        self.cluster, self.client = cluster, client
        self._rest = Rest(cluster.details[1]["registry"])

    def topic(self, name: str, configs: dict[str, str], format: str, schema: str) -> bytes:
        """Creates the topic and its subject, and returns how its values begin."""
        self.client.create_topic(name, 1, configs)
        until(lambda: self.taken(name, build_batch([Record(0, 1)])), WITHIN_S, name)
        schema_id = self._rest.register(f"{name}-value", schema, schemaType=format)["id"]
        return encode_schema_prefix(schema_id, (0,) if format == "PROTOBUF" else None)

    def taken(self, topic: str, batch: bytes) -> bool:
        self.client.produce(topic, 0, batch)
        return self.client.produced(topic) == 0

    def cpu_s(self) -> float:
        processes = psutil.Process(self.cluster.root()).children(recursive=True)
        return sum(sum(process.cpu_times()[:2]) for process in processes)


def costs(node: Node, batches: int) -> Iterator[list[Any]]:
    cases = [("nothing", PLAIN, "AVRO"), ("the id", BY_ID, "AVRO")]
    cases += [(f"the payload, {format}", BY_PAYLOAD, format) for format in TYPES]
    for number, (name, configs, format) in enumerate(cases):
        topic, schema = f"cost-{number}", order_schema(format)
        value = node.topic(topic, configs, format, schema) + parse_schema(format, schema).encode(ORDER)
        batch = batch_of([value] * RECORDS_EACH)
        node.client.produce_many(topic, 1, batch, 20)
        began, used = time.monotonic(), node.cpu_s()
        node.client.produce_many(topic, 1, batch, batches)
        records = batches * RECORDS_EACH
        yield [name, len(value), round(records / (time.monotonic() - began)), (node.cpu_s() - used) / records * 1e6]


def hostile_batches(node: Node, headers: int) -> dict[str, tuple[str, bytes, bool]]:
    """For each kind of work its topic, its batch, and whether the batch is taken."""
    nulls = json.dumps({"type": "array", "items": "null"})
    twice = [{"items": {"$ref": "#"}, "contains": {"$ref": "#"}, "minItems": least} for least in (0, 1)]
    by_id, avro = node.topic("id", BY_ID, "AVRO", nulls), node.topic("avro", BY_PAYLOAD, "AVRO", nulls)
    pattern = node.topic("pattern", BY_PAYLOAD, "JSON", json.dumps({"items": {"not": {"pattern": r"^(a+)+\1b$"}}}))
    tree = node.topic("tree", BY_PAYLOAD, "JSON", json.dumps({"type": "array", "anyOf": twice}))
    most = LIMITS.max_decoded_records
    record = b"\0\0\0\1" + varint(len(by_id)) + by_id + varint(headers) + bytes(2 * headers)
    packed = replace(read_header(build_batch([Record(0, 1)])), attributes=GZIP)
    many_ids = [encode_schema_prefix(10_000 + at % 250) for at in range(most)]
    words = json.dumps(["a" * 40] * 100_000).encode()

    small = partial(batch_of, codec=ZSTD)
    return {
        f"takes the ids of {most:,} records": ("id", small([by_id] * most), True),
        f"refuses {most:,} unknown ids": ("id", small(many_ids), False),
        f"searches {headers:,} headers": ("id", pack_batch(packed, compress(GZIP, varint(len(record)) + record)), True),
        "refuses a payload of 64 MiB": ("avro", small([avro + bytes(BODY)]), False),
        "refuses 1,000 times 100,000 nulls": ("avro", small([avro + varint(99_000) + b"\0"] * 1000), False),
        "refuses a pattern that backtracks": ("pattern", small([pattern + words] * 10), False),
        "refuses a schema that doubles its work": ("tree", small([tree + b"[" * 90 + b"1" + b"]" * 90]), False),
    }


def waits(node: Node, headers: int) -> Iterator[list[Any]]:
    work, spans = hostile_batches(node, headers), {}
    node.client.create_topic("quiet", 1, PLAIN)
    with Numbered(node.cluster.bootstrap, "quiet", 1, 100) as load:
        until(lambda: load.waits, WITHIN_S, "the start of the quiet producer")
        for name, (topic, batch, taken) in work.items():
            began = time.monotonic()
            node.client.produce(topic, 0, batch)
            if (code := node.client.produced(topic)) != (0 if taken else InvalidRecordError.code):
                raise RuntimeError(f"the node that {name} has answered the code {code}")
            spans[name] = (began, time.monotonic())
    load.check()
    for name, (begin, end) in spans.items():
        quiet = load.waits_between(begin, end) or [0.0]
        yield [name, end - begin, quantile(quiet, 0.99), max(quiet)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--batches", type=int, default=2_000, help=f"batches of {RECORDS_EACH} records for each cost")
    parser.add_argument("--headers", type=int, default=3_000_000, help="the headers of the one hostile record")
    options = parser.parse_args()
    environment = {"LOGEION_NODE__WORKERS": "1"}
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        running_cluster(Path(scratch), 1, "--registry-port", "0", environment=environment) as cluster,
        RawClient(cluster.bootstrap, timeout_s=WITHIN_S) as client,
    ):
        node = Node(cluster, client)
        cost_rows, wait_rows = list(costs(node, options.batches)), list(waits(node, options.headers))
        restarts = sum(row["restarts"] for row in cluster.rows(1))
    print(report.heading("What a topic pays for checking its records"))
    print(report.table(["the topic checks", "bytes a value", "records/s", "node's CPU µs a record"], cost_rows))
    print(report.heading("A quiet partition beside hostile batches"))
    print(report.table(["the node", "s", "p99 ms", "longest ms"], wait_rows))
    print(f"restarts: {restarts}")
    if restarts or any(row[-1] > WAIT_MS for row in wait_rows):
        sys.exit(f"the limits are {WAIT_MS} ms and no restart")


if __name__ == "__main__":
    main()
