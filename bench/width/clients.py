"""The rows of the client's tracing, queues and scans."""

from __future__ import annotations

from functools import partial

import logeion
from bench.figures.width import OURS
from bench.width.orders import json_records, orders
from bench.width.programs import frames, traces, workers
from bench.width.stage import Cost, Runs, Stage, calling, expect


def tracing(stage: Stage, count: int) -> Runs:
    source = stage.fill(json_records(orders(count)))

    def forward(traced: bool) -> Cost:
        target = stage.new_topic()
        cost = stage.run_timed(calling(traces.forward, stage.bootstrap, source, target, traced))
        expect("forwarded records", stage.count(target), count)
        return cost

    return {OURS: partial(forward, True), "the same, untraced": partial(forward, False)}


def queue(stage: Stage, count: int) -> Runs:
    topic = stage.fill(json_records(orders(count)))

    def ours() -> Cost:
        return stage.run_timed(calling(workers.work, stage.bootstrap, topic, stage.new_name(), count))

    def share_consumer() -> Cost:
        with logeion.connect(stage.bootstrap) as client:
            client.admin.alter_queue(group := stage.new_name(), set_values={"share.auto.offset.reset": "earliest"})
        return stage.run_timed(calling(workers.work_with_confluent, stage.bootstrap, topic, group, count))

    return {OURS: ours, "`ShareConsumer`": share_consumer}


def scan(stage: Stage, count: int) -> Runs:
    arguments = stage.bootstrap, stage.fill(json_records(orders(count))), count
    return {
        OURS: partial(stage.run_timed, calling(frames.scan, *arguments)),
        "a loop with pyarrow": partial(stage.run_timed, calling(frames.scan_by_hand, *arguments)),
    }
