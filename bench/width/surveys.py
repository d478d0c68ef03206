"""The rows in which an operator looks through everything: all records of a topic, and all groups."""

from __future__ import annotations

import itertools
import shlex
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

from bench.figures.width import OURS
from bench.harness.processes import Meter
from bench.width.orders import json_records, orders
from bench.width.programs import groups
from bench.width.stage import PARTITIONS, PATIENCE_S, Cost, Runs, Stage, calling, expect
from tests.harness.group_offsets import commit
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch
from tests.harness.registry import Rest

TEXT = "nowhere"


def search(stage: Stage, count: int) -> Runs:
    """Only the last record of each partition has the text. So grep's output shows that kcat has read them all."""
    matches = [{"value": TEXT, "partition": number} for number in range(PARTITIONS)]
    topic = stage.fill(matches, stage.fill(json_records(orders(count - PARTITIONS))))
    token = Path(stage.node.details["nodes"][0]["token_file"]).read_text().strip()
    console = Rest(f"http://{stage.node.admin}", {"Authorization": f"Bearer {token}"})

    def ours() -> Cost:
        meter, pages = Meter(*stage.servers), [{"more": True, "cursor": ""}]
        while pages[-1]["more"]:
            query = {"topic": topic, "contains": TEXT, "cursor": pages[-1]["cursor"]}
            pages.append(console.get(f"/api/records?{urlencode(query)}"))
        cost = Cost(0.0, meter.seconds())
        expect("searched records", sum(page["searched"] for page in pages[1:]), count)
        expect("found records", sum(len(page["records"]) for page in pages[1:]), PARTITIONS)
        return cost

    pipe = ["bash", "-o", "pipefail", "-c", f"{shlex.join(stage.kcat(topic))} | grep -F {TEXT}"]
    return {OURS: ours, "kcat and grep": partial(stage.run_printing, pipe, PARTITIONS)}


def is_served(client: RawClient, topic: str) -> bool:
    try:
        return client.end_offset(topic, 0) == 0
    except RuntimeError:
        return False


def lag(stage: Stage, count: int) -> Runs:
    """Each group has an offset in a topic of its own, with one partition and one unread record."""
    names = [f"lagging-{number}" for number in range(count)]
    with RawClient(stage.bootstrap) as client:
        for some in itertools.batched(names, 300, strict=False):
            client.create_topics(dict.fromkeys(some, 1))
        for name in names:
            until(partial(is_served, client, name), PATIENCE_S, f"{name} is served")
            client.produce(name, 0, batch(1, b"unread"))
            client.must_be_acked(name)
    commit(stage.bootstrap, ((name, name, 0) for name in names))

    def list_lags(command: list[str], column: int) -> Cost:
        cost, output = stage.run(command)
        rows = [line.split() for line in output.decode().splitlines() if line.startswith("lagging-")]
        expect("groups with a lag of 1", sum(row[column] == "1" for row in rows), count)
        return cost

    return {
        OURS: partial(list_lags, stage.cli("group", "lag"), 3),
        "a script with `AdminClient`": partial(list_lags, calling(groups.print_lags, stage.bootstrap), 1),
    }
