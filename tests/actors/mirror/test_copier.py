"""The Copier between two real nodes."""

from __future__ import annotations

import asyncio
import contextlib
import time
import tracemalloc
from functools import partial

import pytest

from logeion.actors.mirror import copier as copier_module
from logeion.actors.mirror.copier import Copier
from logeion.actors.mirror.machine import Assigned
from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.wire import mirrors
from logeion.wire.copies import MARK, RESTORE
from logeion.wire.fields import ZERO_UUID
from tests.harness.async_polling import until
from tests.harness.broker import running_broker
from tests.harness.raw_client import RawClient, batch
from tests.mirror.harness import WITHIN_S, assert_same

pytestmark = pytest.mark.second_tier
TOPIC = "t"


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    folder = tmp_path_factory.mktemp("copier")
    with running_broker(folder / "source") as source, running_broker(folder / "target") as target:
        yield source.bootstrap, target.bootstrap


class Sides:
    """One topic on both nodes."""

    def __init__(self, addresses, partitions=1):
        self.addresses, self.partitions = addresses, partitions
        self.source, self.target = map(Cluster, addresses)
        self.admin = Admin(self.source)

    async def __aenter__(self):
        await self.admin.create_topic(TOPIC, partitions=self.partitions)
        await Admin(self.target).create_topic(TOPIC, partitions=self.partitions, configs={MARK: RESTORE})
        self.source_id = (await self.source.topic(TOPIC)).topic_id
        return self

    async def __aexit__(self, *_):
        for cluster in (self.source, self.target):
            await Admin(cluster).delete_topic(TOPIC)
            await cluster.close()

    async def write(self, batches, value=b"v"):
        """Batches of ten records, for the partitions in turn."""
        for index in range(self.partitions):
            await self.admin.delete_records(TOPIC, index, 0)  # waits for the leader
        with RawClient(self.addresses[0]) as client:
            client.produce_many(TOPIC, self.partitions, batch(10, value), batches)

    @contextlib.asynccontextmanager
    async def copying(self, bytes_per_s=None):
        source, target = map(Cluster, self.addresses)
        topic_id = (await self.target.topic(TOPIC)).topic_id
        assigned = [Assigned(TOPIC, topic_id, index, self.source_id) for index in range(self.partitions)]

        def store():
            """As the metadata log does."""
            for record in (record for record in copier.unsaved_states() if record.progress):
                assigned[record.partition] = assigned[record.partition]._replace(stored=record.progress)
                copier.assign(assigned)

        on_news = partial(asyncio.get_running_loop().call_soon, store)
        copier = Copier(source, target, mirror=RESTORE, node=1, created_ms=0, now_ms=lambda: 0, on_news=on_news)
        copier.assign(assigned)
        copier.bytes_per_s = bytes_per_s
        try:
            async with asyncio.TaskGroup() as group:
                task = group.create_task(copier.run())
                yield copier
                task.cancel()
        finally:
            await source.close()
            await target.close()


async def reach(copier, end, state=mirrors.COPYING):
    await until(
        lambda: {(row.state, row.end) for row in copier.partition_statuses()} == {(state, end)},
        WITHIN_S,
        copier.partition_statuses,
    )


def test_two_copiers_at_once_store_each_record_once(addresses, monkeypatch):
    async def main():
        async with Sides(addresses, 3) as sides:
            await sides.write(30)
            await sides.admin.delete_records(TOPIC, 1, 25)
            async with sides.copying() as first, sides.copying() as second:
                await reach(first, 100)
                await sides.write(3)
                await reach(second, 110)
            assert_same(*addresses, [TOPIC])

    monkeypatch.setattr(copier_module, "FETCH_BYTES", 500)
    asyncio.run(main())


@pytest.mark.parametrize("batches", [1, 2, 3])
def test_other_records_at_a_source_without_topic_ids_stop_the_next_copier(addresses, batches):
    async def main():
        async with Sides(addresses) as sides:
            sides.source_id = ZERO_UUID
            await sides.write(2)
            async with sides.copying() as copier:
                await reach(copier, 20)
            await sides.admin.delete_topic(TOPIC)
            await sides.admin.create_topic(TOPIC, partitions=1)
            await sides.write(batches, b"w")
            async with sides.copying() as copier:
                await reach(copier, 20, mirrors.TRUNCATED)

    asyncio.run(main())


def test_a_deleted_topic_is_an_error_and_its_successor_a_stop(addresses):
    async def main():
        async with Sides(addresses) as sides, sides.copying() as copier:
            await sides.write(2)
            await reach(copier, 20)
            await sides.admin.delete_topic(TOPIC)
            await reach(copier, 20, mirrors.RETRYING)
            assert "at the source: topic 't'" in copier.partition_statuses()[0].error
            await sides.admin.create_topic(TOPIC, partitions=1)
            await sides.write(3)
            await reach(copier, 20, mirrors.RECREATED)

    asyncio.run(main())


def test_the_deletion_of_unread_records_stops_only_its_partition(addresses):
    async def main():
        async with Sides(addresses, 2) as sides:
            await sides.write(2)
            async with sides.copying() as copier:
                await reach(copier, 10)
            await sides.write(2)
            await sides.admin.delete_records(TOPIC, 0, 10)
            await sides.admin.delete_records(TOPIC, 1, 15)
            async with sides.copying() as copier:
                wanted = [(mirrors.COPYING, 20), (mirrors.DELETED, 10)]
                await until(
                    lambda: [(row.state, row.end) for row in copier.partition_statuses()] == wanted,
                    WITHIN_S,
                    copier.partition_statuses,
                )
                assert "offsets 10 to 14" in copier.partition_statuses()[1].error

    asyncio.run(main())


def test_the_limit_holds_and_all_partitions_share_it(addresses):
    async def main():
        async with Sides(addresses, 2) as sides:
            await sides.write(400, bytes(1000))
            began = time.monotonic()
            async with sides.copying(bytes_per_s=40_000) as copier:
                await until(
                    lambda: min(row.end for row in copier.partition_statuses()) >= 20,
                    WITHIN_S,
                    copier.partition_statuses,
                )
                copied = sum(row.end for row in copier.partition_statuses()) * 1000
                assert copied <= 40_000 * (time.monotonic() - began) + 10_000 and copied < 2_000_000
                copier.bytes_per_s = None
                await reach(copier, 2000)

    asyncio.run(main())


def test_a_backlog_is_not_held_in_memory(addresses, monkeypatch):
    async def main():
        async with Sides(addresses) as sides:
            await sides.write(300, bytes(10_000))
            tracemalloc.start()
            try:
                async with sides.copying() as copier:
                    await reach(copier, 3000)
                assert tracemalloc.get_traced_memory()[1] < 8_000_000
            finally:
                tracemalloc.stop()

    monkeypatch.setattr(copier_module, "FETCH_BYTES", 500_000)
    asyncio.run(main())
