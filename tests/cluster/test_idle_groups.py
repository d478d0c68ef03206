"""A real node with more idle groups than one message or one round of a mirror takes."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from logeion import TopicPartition, connect
from logeion.cli.admin.idle_groups import delete_if_idle
from logeion.client.letters.redrive import progress_group_id
from logeion.client.net.cluster import Cluster
from logeion.testing import broker
from logeion.wire import apis
from logeion.wire.receipts import receipt_group_name
from tests.harness.broker import running_broker
from tests.harness.group_offsets import commit
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.stored_groups import append_batches, batch_of, days_ago, group_records
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

WITHIN_S = 60
FIRST = TopicPartition("t", 0)
IDLE = [f"run-{number:03}" for number in range(130)]


def fetch_offsets(bootstrap: str, groups: list[str]) -> list[list[int]]:
    request = apis.OffsetFetchRequest(
        groups=[apis.OffsetFetchRequestGroup(group_id=name, topics=None) for name in groups]
    )
    with WireClient(bootstrap) as wire:
        rows = wire.ask(9, 8, request).groups
    return [[each.committed_offset for topic in row.topics for each in topic.partitions] for row in rows]


async def delete_listed_as_idle(bootstrap: str, names: list[str]) -> list[str]:
    cluster = Cluster(bootstrap)
    try:
        return list(await delete_if_idle(cluster, names))
    finally:
        await cluster.close()


def test_idle_groups_are_read_together_mirrored_and_deleted(tmp_path: Path) -> None:
    with running_broker(tmp_path / "node") as source, broker() as standby:
        with WireClient(source.bootstrap) as wire:
            topic_id = wire.create("t", 3)
        with connect(source.bootstrap) as client, client.producer() as producer:
            for partition in (0, 0, 1, 2):
                producer.send("t", b"", partition=partition)
        commit(source.bootstrap, [("live", "t", 1)])
        source.stop()
        spared = [receipt_group_name(b"", "t", topic_id), progress_group_id("jobs")]
        names = IDLE + spared
        stored = (group_records(name, "t", topic_id, days_ago(30), offsets=at % 3 + 1) for at, name in enumerate(names))
        append_batches(source.data, map(batch_of, stored))
        source.start()
        expected = [[1] * (at % 3 + 1) for at in range(len(names))]
        assert fetch_offsets(source.bootstrap, ["unknown", *names, "live"]) == [[], *expected, [1]]
        with WireClient(source.bootstrap) as wire:
            rows = wire.ask(15, 5, apis.DescribeGroupsRequest(groups=["unknown", *IDLE])).groups
        assert [row.group_state for row in rows] == ["Dead"] + ["Empty"] * len(IDLE)

        run("mirror", "create", "main", "--from", source.bootstrap, "-b", standby.bootstrap)
        until(lambda: fetch_offsets(standby.bootstrap, names) == expected, WITHIN_S, "the idle groups", pause_s=0.5)
        commit(source.bootstrap, [(IDLE[0], "t", 2), ("live", "t", 2)])
        until(lambda: fetch_offsets(standby.bootstrap, [IDLE[0], "live"]) == [[2], [2]], WITHIN_S, "new commits")

        assert asyncio.run(delete_listed_as_idle(source.bootstrap, IDLE[:2])) == [IDLE[1]]
        assert "add --yes" in run("group", "delete", "--idle", "-b", source.bootstrap, code=2)
        assert "either" in run("group", "delete", "live", "--idle", "-b", source.bootstrap, code=2)
        assert "deleted 128 idle groups" in run("group", "delete", "--idle", "--yes", "-b", source.bootstrap)
        assert json.loads(run("group", "delete", "--idle", "-o", "json", "-b", source.bootstrap)) == []
        with connect(source.bootstrap) as client:
            assert {group.group for group in client.admin.groups()} == {"live", IDLE[0], *spared}
            assert client.admin.group_offsets(IDLE[0]) == {FIRST: 2}
