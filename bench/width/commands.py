"""The rows of `consume`, `produce` and the start. Each side counts as a whole process."""

from __future__ import annotations

import csv
import sys
from collections.abc import Callable
from functools import partial

from bench.figures.width import OURS
from bench.width.orders import avro_records, json_records, orders, sales
from bench.width.programs import files
from bench.width.programs.schemas import ORDER, SALE
from bench.width.stage import Cost, Runs, Stage, calling, expect

TYPES = "id=integer", "quantity=integer", "amount=number", "day=date", "paid=boolean"
SEND_WITH_LOGEION = """
import sys, logeion
with logeion.connect(sys.argv[1]) as client, client.producer() as producer:
    producer.send(sys.argv[2], b"1").result()
"""
SEND_WITH_CONFLUENT = """
import sys, confluent_kafka
producer = confluent_kafka.Producer({"bootstrap.servers": sys.argv[1]})
producer.produce(sys.argv[2], b"1")
producer.flush()
"""


def consume_json(stage: Stage, count: int) -> Runs:
    topic = stage.fill(json_records(orders(count)))
    sides = {
        OURS: stage.cli("consume", topic, "-o", "json"),
        "`kcat -J`": [*stage.kcat(topic), "-J"],
        "a script": calling(files.print_json, stage.bootstrap, topic, count),
    }
    return {side: partial(stage.run_printing, command, count) for side, command in sides.items()}


def consume_avro(stage: Stage, count: int) -> Runs:
    topic = stage.new_topic()
    stage.fill(avro_records(count, stage.register(f"{topic}-value", ORDER)), topic)
    script = calling(files.print_avro, stage.bootstrap, topic, count)
    return {
        OURS: partial(stage.run_printing, stage.cli("consume", topic), count),
        "a script with fastavro": partial(stage.run_printing, script, count),
    }


def consume_csv(stage: Stage, count: int) -> Runs:
    topic = stage.fill(json_records(sales(count)))
    return {
        # The command also prints the names of the columns.
        OURS: partial(stage.run_printing, stage.cli("consume", topic, "-o", "csv"), count + 1),
        "a script": partial(stage.run_printing, calling(files.print_csv, stage.bootstrap, topic, count), count),
    }


def produce_csv(stage: Stage, count: int, *, as_avro: bool) -> Runs:
    path, rows = stage.folder / "sales.csv", list(sales(count))
    with path.open("w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, rows[0])
        writer.writeheader()
        writer.writerows(rows)
    prefix = stage.register("sale", SALE) if as_avro else None
    flags = ["--subject", "sale"] if as_avro else [f"--type={column}" for column in TYPES]

    def publish(command_for: Callable[[str], list[str]]) -> Cost:
        cost, _ = stage.run(command_for(topic := stage.new_topic()))
        expect("published rows", stage.count(topic), count)
        return cost

    return {
        OURS: partial(publish, lambda topic: stage.cli("produce", topic, str(path), "--input", "csv", *flags)),
        "a script" + " with fastavro" * as_avro: partial(
            publish, lambda topic: calling(files.publish_csv, stage.bootstrap, topic, str(path), prefix)
        ),
    }


def send_one_record(stage: Stage, _: int, *, by_command: bool) -> Runs:
    topic = stage.fill(json_records(orders(20_000)), stage.new_topic(partitions=12))
    (line := stage.folder / "line").write_text("one line\n")

    def send(command: list[str]) -> Cost:
        before = stage.count(topic)
        cost, _ = stage.run(command, stdin=line)
        expect("sent records", stage.count(topic) - before, 1)
        return cost

    ours, peer = (
        [sys.executable, "-c", program, stage.bootstrap, topic] for program in (SEND_WITH_LOGEION, SEND_WITH_CONFLUENT)
    )
    return {OURS: partial(send, stage.cli("produce", topic) if by_command else ours), "a script": partial(send, peer)}
