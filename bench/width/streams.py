"""The rows of processors. Each run starts with an empty folder for its state."""

from __future__ import annotations

import time
from functools import partial

import logeion
from bench.figures.width import OURS
from bench.width.orders import CUSTOMERS, json_records, orders
from bench.width.programs import processors
from bench.width.programs.processors import MINUTE_MS
from bench.width.stage import Cost, Runs, Stage, calling, expect
from tests.harness.tools import TOOLS, require_file

QUIX = "Quix Streams"
ENGINES = OURS, QUIX


def run_job(stage: Stage, engine: str, job: str, source: str, name: str, count: int) -> Cost:
    """``name`` is the group and the output topic."""
    arguments = job, stage.bootstrap, source, name, str(stage.folder / stage.new_name()), count
    if engine == OURS:
        return stage.run_timed(calling(processors.with_logeion, *arguments))
    python = require_file(TOOLS / "quixstreams/bin/python", "make tools")
    return stage.run_timed(calling(processors.with_quix, *arguments, python=python))


def process(stage: Stage, count: int, *, job: str) -> Runs:
    """The records' times span 20 minutes."""
    first_ms = int(time.time() * 1000) - 30 * MINUTE_MS
    source = stage.fill(
        record | {"timestamp": first_ms + 20 * MINUTE_MS * number // count}
        for number, record in enumerate(json_records(orders(count)))
    )
    paid = sum(order["status"] == "paid" for order in orders(count))

    def run(engine: str) -> Cost:
        cost = run_job(stage, engine, job, source, name := stage.new_topic(), count)
        with logeion.connect(stage.bootstrap) as client:
            expect("committed input", sum(client.admin.group_offsets(name).values()), count)
        if job == "filter":
            expect("paid orders", stage.count(name), paid)
        elif job == "hopping":
            expect("whether windows were emitted", stage.count(name) > 0, count > CUSTOMERS or engine == OURS)
        return cost

    return {engine: partial(run, engine) for engine in ENGINES}


def restore(stage: Stage, count: int) -> Runs:
    """Each record has a key of its own. A run restores the table, and sends on what that has for the last key."""
    records = [record | {"key": b"order%d" % number} for number, record in enumerate(json_records(orders(count)))]

    def run(engine: str, source: str, name: str) -> Cost:
        stage.fill(records[-1:], source)
        before = stage.count(name)
        cost = run_job(stage, engine, "restore", source, name, 1)
        expect("values found in the table", stage.count(name) - before, 1)
        return cost

    runs: Runs = {}
    for engine in ENGINES:
        source, name = stage.fill(records), stage.new_topic()
        run_job(stage, engine, "table", source, name, count)
        runs[engine] = partial(run, engine, source, name)
    return runs
