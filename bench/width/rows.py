"""The rows of the table, and the rounds of one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from bench.figures.width import Sides, Use
from bench.harness.rounds import in_turn
from bench.width import clients, commands, database, letters, streams, surveys
from bench.width.stage import Runs, Stage, new_stage

# What the large size is divided by.
SIZES = {"small": 10, "large": 1}


class Row(NamedTuple):
    """``prepare`` makes the input of a size. ``with_servers`` is for a use whose sides load the servers differently."""

    title: str
    size: int
    prepare: Callable[[Stage, int], Runs]
    with_servers: bool = False


ROWS = {
    "consume-json": Row("`consume -o json`", 200_000, commands.consume_json),
    "consume-avro": Row("`consume` of Avro", 200_000, commands.consume_avro),
    "consume-csv": Row("`consume -o csv`", 200_000, commands.consume_csv),
    "produce-schema": Row("`produce` of CSV with a schema", 100_000, partial(commands.produce_csv, as_avro=True)),
    "produce-types": Row("`produce` of CSV with types", 100_000, partial(commands.produce_csv, as_avro=False)),
    "run-consumer": Row("`run_consumer` on PostgreSQL", 20_000, database.apply_events, True),
    "relay": Row("the outbox's relay on PostgreSQL", 20_000, database.relay_events, True),
    "all-bad": Row("dead letters: all records are bad", 3000, partial(letters.set_aside, every=1), True),
    "some-bad": Row("dead letters: one record in 50", 100_000, partial(letters.set_aside, every=50), True),
    "redrive": Row("`group redrive`", 100_000, letters.redrive),
    "tracing": Row("read and send, 1 % traced", 60_000, clients.tracing),
    "queue": Row("a queue's worker with `max_jobs=500`", 100_000, clients.queue),
    "scan": Row("`scan` of typed JSON", 200_000, clients.scan),
    "search": Row("the console's search for a text", 300_000, surveys.search, True),
    "lag": Row("`group lag` of all groups", 3000, surveys.lag, True),
    "start-command": Row("start: `produce` of one line", 1, partial(commands.send_one_record, by_command=True)),
    "start-connect": Row("start: `connect` and one send", 1, partial(commands.send_one_record, by_command=False)),
    "filter": Row("a processor's filter", 30_000, partial(streams.process, job="filter")),
    "hopping": Row("a processor's hopping window", 30_000, partial(streams.process, job="hopping")),
    "table": Row("a processor's table", 30_000, partial(streams.process, job="table")),
    "restore": Row("the restore of that table", 80_000, streams.restore),
}


def measure_size(row: Row, count: int, rounds: int) -> Sides:
    """The node is new, so the figures do not depend on what was measured before."""
    with new_stage() as stage:
        runs = row.prepare(stage, count)
        found = in_turn(runs, rounds, lambda side, _: runs[side]()._asdict())
    return {
        side: [round(cost["client_s"] + cost["servers_s"] * row.with_servers, 5) for cost in costs]
        for side, costs in found.items()
    }


def measure_row(row: Row, sizes: Sequence[str], rounds: int, scale: float) -> Use:
    if row.size == 1:
        large, counts = 1, {"large": 1}
    else:
        large = 10 * max(1, round(row.size * scale / 10))
        counts = {size: large // divisor for size, divisor in SIZES.items() if size in sizes}
    found = {size: measure_size(row, count, rounds) for size, count in counts.items()}
    return Use(row.title, large, row.with_servers, found)
