"""The sample of data formats 3 and 4: a crashed node with a journal, a queue, schemas, a processor and an export.

Samples after 0.5.0 also have the receipt of a ``topic copy``. That of fb8e8aed has format 1.

The processor was written against commit c6cf3d73. Do not change it: the samples hold its state.
"""

from __future__ import annotations

import os
import re
from decimal import Decimal
from pathlib import Path

import msgspec
import pyarrow.parquet

import logeion
from logeion import Topic, streams
from tests.harness.polling import until
from tests.released.nodes import WAIT_S, Nodes, running_nodes
from tests.released.topics import create_topic

BEGIN, JOURNALED = 1_700_000_040_000, 60
COPY = "topic", "copy", "jobs", "copied", "--from", "2", "--since", "1h", "--yes"


class Sale(msgspec.Struct):
    amount: int
    price: Decimal = Decimal("1.5")


sales, totals = Topic("sales", key=str, value=Sale, codec="avro"), Topic("totals", key=str, value=int)
jobs, checkpoints = Topic("jobs", value=int), Topic("shop-checkpoints")
shop = streams.Processor("shop", idle=None)
counts = shop.table("counts", key=str, value=int)


@shop.on(sales)
def count(sale, task):
    counts[sale.key] = counts.get(sale.key, 0) + 1
    later.set(sale.key, sale.timestamp_ms + 2 * streams.MINUTE)


@shop.timer("later", key=str)
def later(key, task):
    task.send(totals, -counts[key], key=key)


@shop.window("minutes", sales, streams.Tumbling(streams.MINUTE), start=0, to=totals)
def add(total, sale):
    return total + sale.amount


def process_sales(client: logeion.Client, nodes: Nodes, *rows: tuple[str, int, int]) -> None:
    with client.producer() as producer:
        for key, amount, second in rows:
            producer.send(sales, Sale(amount), key=key, timestamp_ms=BEGIN + 1000 * second)
    streams.run(shop, nodes.bootstrap, until="end", state_dir=nodes.folder / "state")
    nodes.run("export", "sales", nodes.folder / "export")


def write(folder: Path) -> None:
    """Leaves a window open, a timer set, the odd jobs unfinished, and small appends in the journal."""
    with running_nodes(folder, "--registry-port", "0", crash=True) as nodes, logeion.connect(nodes.bootstrap) as client:
        for name in ("sales", "totals", "jobs", "journaled"):
            create_topic(nodes, name)
        process_sales(client, nodes, ("ada", 1, 0), ("ada", 2, 1))
        with client.producer() as producer:
            for number in range(10):
                producer.send(jobs, number).result()
            with client.queue(jobs, group="mail", max_jobs=10, safe=False) as queue:
                for job in [queue.poll(WAIT_S) for _ in range(10)]:
                    if job.value % 2 == 0:
                        job.accept().result()
            nodes.run("backup", "create", folder / "backup")
            nodes.run(*COPY)
            (folder / "has-copy").touch()
            for number in range(JOURNALED):
                producer.send("journaled", b"%d" % number).result()
    # As in a power cut, the segment loses its second half, which only the journal had made durable.
    (journal,) = nodes.data.glob("journaled-0/*.journal")
    (segment,) = journal.parent.glob("*.log")
    os.truncate(segment, segment.stat().st_size // 2)


def check(folder: Path) -> None:
    def read_values(topic: Topic) -> list[object]:
        with client.consume(topic, auto_offset_reset="earliest", until="end") as consumer:
            return [record.value for record in consumer]

    with running_nodes(folder, "--registry-port", "0") as nodes, logeion.connect(nodes.bootstrap) as client:
        assert read_values(Topic("journaled", value=int)) == list(range(JOURNALED))
        process_sales(client, nodes, ("ada", 4, 2), ("bob", 8, 600))
        assert read_values(sales) == [Sale(1), Sale(2), Sale(4), Sale(8)]
        assert read_values(totals) == [7, -3], "the window and the timer"
        graces = {grace for value in read_values(checkpoints) for grace in re.findall(rb"grace=\d+", value or b"")}
        assert len(graces) == 1, "the window keeps its stored grace, so the release can take its state back"
        assert sorted(pyarrow.parquet.read_table(folder / "export")["amount"].to_pylist()) == [1, 2, 4, 8]
        unfinished = []
        with client.queue(jobs, group="mail", until="end") as queue:
            queue.run(lambda job: unfinished.append(job.value))
        assert sorted(unfinished) == [1, 3, 5, 7, 9]
        nodes.run("backup", "restore", folder / "backup", "jobs=restored", "--skip", "groups")
        assert read_values(Topic("restored", value=int)) == list(range(10))
        if (folder / "has-copy").exists():
            with client.producer() as producer:
                producer.send(jobs, 10).result()
            assert "continues an earlier copy" in nodes.run(*COPY)
            until(lambda: 10 in read_values(Topic("copied", value=int)), WAIT_S, "the copy's last commit")
            assert read_values(Topic("copied", value=int)) == list(range(2, 11))
