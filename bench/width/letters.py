"""The rows of dead letters."""

from __future__ import annotations

import itertools

from bench.figures.width import OURS
from bench.width.orders import json_records, orders
from bench.width.programs import decoding
from bench.width.programs.confluent import read_batches
from bench.width.stage import Cost, Runs, Stage, calling, expect


def fill_with_bad_orders(stage: Stage, count: int, every: int) -> str:
    """The id of a bad order is no number."""
    return stage.fill(json_records(order if order["id"] % every else order | {"id": "x"} for order in orders(count)))


def set_aside(stage: Stage, count: int, *, every: int) -> Runs:
    topic, bad = fill_with_bad_orders(stage, count, every), len(range(0, count, every))

    def ours() -> Cost:
        group = stage.new_name()
        cost = stage.run_timed(calling(decoding.set_aside, stage.bootstrap, topic, group, count - bad))
        expect("dead letters", stage.count(f"dlq.{group}"), bad)
        return cost

    def by_hand() -> Cost:
        letters = stage.new_topic()
        cost = stage.run_timed(calling(decoding.set_aside_by_hand, stage.bootstrap, topic, letters, count))
        expect("dead letters", stage.count(letters), bad)
        return cost

    return {OURS: ours, "a loop": by_hand}


def redrive(stage: Stage, count: int) -> Runs:
    """A consumer makes up to 100 letters, and copies of them are the rest."""
    made = min(count, 100)

    def new_group_with_letters() -> tuple[str, str]:
        topic, group = fill_with_bad_orders(stage, made, 1), stage.new_name()
        stage.run(calling(decoding.set_aside, stage.bootstrap, topic, group, 0))
        letters = [
            {"key": letter.key(), "value": letter.value(), "headers": letter.headers()}
            for batch in read_batches(stage.bootstrap, f"dlq.{group}", made)
            for letter in batch
        ]
        stage.fill(itertools.islice(itertools.cycle(letters), count - made), f"dlq.{group}")
        return group, topic

    copied = f"dlq.{new_group_with_letters()[0]}"

    def ours() -> Cost:
        group, topic = new_group_with_letters()
        cost, _ = stage.run(stage.cli("group", "redrive", group, "--yes"))
        expect("redriven letters", stage.count(topic) - made, count)
        return cost

    def copy() -> Cost:
        target = stage.new_topic()
        cost, _ = stage.run(calling(decoding.copy_by_hand, stage.bootstrap, copied, target, count))
        expect("copied letters", stage.count(target), count)
        return cost

    return {OURS: ours, "a script that copies": copy}
