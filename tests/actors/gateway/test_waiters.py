"""Who waits in a gateway for topics, partitions and the metadata log, and what a change costs for those that go on
waiting."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from logeion.actors.gateway.state import GatewayState
from logeion.actors.metadata.image import Key, MetadataRecord, TopicCreated, TopicDeleted
from logeion.actors.runtime.cluster.waiters import Waiters
from logeion.actors.settings.config import Config
from tests.actors.gateway.gateway_world import partition
from tests.harness.operations import operations

TOPIC, OTHER = "1" * 32, "2" * 32


def run(folder: Path, work: Callable[[GatewayState], Awaitable[None]]) -> None:
    async def main() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=folder, loop=asyncio.get_running_loop())
        records: list[MetadataRecord] = [TopicCreated(topic_id=TOPIC, name="t"), TopicCreated(topic_id=OTHER, name="o")]
        records += [partition(TOPIC, 0), partition(TOPIC, 1), partition(TOPIC, 2, leader=2), partition(OTHER, 0)]
        gateway.apply_metadata(0, len(records), records, False)
        await work(gateway)
        gateway.close()

    asyncio.run(asyncio.wait_for(main(), 10))


async def turn() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


def test_a_cancellation_that_comes_with_the_change_is_not_lost(tmp_path):
    async def work(gateway):
        cluster = gateway.cluster
        before = cluster.changes
        waiting = asyncio.ensure_future(cluster.wait_until(lambda: cluster.changes > before, 5))
        await turn()
        waiting.cancel()
        cluster.notify_changed()
        await turn()
        assert waiting.cancelled()

    run(tmp_path, work)


def test_a_topic_runs_once_each_of_its_leaders_here_has_run(tmp_path: Path) -> None:
    async def work(gateway: GatewayState) -> None:
        running: set[Key] = set()
        gateway.cluster.is_leader_running = lambda topic_id, index: (topic_id, index) in running  # type: ignore[method-assign]
        waiting = asyncio.ensure_future(gateway.cluster.wait_leaders_running([TOPIC], 5))
        for key in ((OTHER, 0), (TOPIC, 0)):
            await turn()
            assert not waiting.done()
            running.add(key)
            gateway.partitions.notify_changed([key])
        await turn()
        assert not waiting.done()
        running.add((TOPIC, 1))
        gateway.partitions.notify_changed([(TOPIC, 1)])
        assert await waiting

    run(tmp_path, work)


def test_a_topic_that_is_deleted_is_not_waited_for(tmp_path: Path) -> None:
    async def work(gateway: GatewayState) -> None:
        waiting = asyncio.ensure_future(gateway.cluster.wait_leaders_running([TOPIC], 5))
        await turn()
        gateway.apply_metadata(
            gateway.cluster.applied, gateway.cluster.applied + 1, [TopicDeleted(topic_id=TOPIC)], False
        )
        assert await waiting
        waiting = asyncio.ensure_future(gateway.cluster.wait_leaders_running([OTHER], 5))
        await turn()
        gateway.apply_metadata(0, gateway.cluster.applied + 1, [], True)
        assert await waiting, "a snapshot without it"

    run(tmp_path, work)


def test_cached_metadata_stays_right_while_leaders_come_and_go(tmp_path: Path) -> None:
    async def work(gateway: GatewayState) -> None:
        shown = gateway.cluster.metadata_cache_key
        gateway.partitions.notify_changed([(TOPIC, 0)])
        assert gateway.cluster.metadata_cache_key == shown
        gateway.partitions.on_partition_offline(TOPIC, 0, "its disk failed", 56)
        offline = gateway.cluster.metadata_cache_key
        gateway.partitions.on_partition_offline(TOPIC, 0, "its disk failed", 56)
        assert shown != gateway.cluster.metadata_cache_key == offline
        gateway.partitions.links[TOPIC, 0].offline = None
        gateway.partitions.notify_changed([(TOPIC, 0)])
        assert gateway.cluster.metadata_cache_key not in (shown, offline)

    run(tmp_path, work)


def test_the_metadata_log_is_waited_for_up_to_an_offset(tmp_path: Path) -> None:
    async def work(gateway: GatewayState) -> None:
        first = gateway.cluster.applied
        waiting = {
            ahead: asyncio.ensure_future(gateway.cluster.wait_for_metadata_offset(first + ahead, 5))
            for ahead in (3, 1, 2)
        }
        for at in range(3):
            await turn()
            assert [ahead for ahead, task in sorted(waiting.items()) if task.done()] == list(range(1, at + 1))
            gateway.apply_metadata(first + at, first + at + 1, [partition(OTHER, 0, epoch=9 + at)], False)
        assert all(await asyncio.gather(*waiting.values()))
        assert not await gateway.cluster.wait_for_metadata_offset(gateway.cluster.applied + 1, 0.01)

    run(tmp_path, work)


def test_a_change_costs_nothing_for_those_that_wait_for_another() -> None:
    async def main() -> None:
        taken = []
        for many in (1, 100):
            waiters = Waiters(asyncio.get_running_loop())
            tasks = [asyncio.ensure_future(waiters.wait(lambda at=at: at, 5)) for at in range(many)]  # type: ignore[misc]
            await turn()
            taken.append(operations(lambda waiters=waiters: waiters.notify_changed([0])))  # type: ignore[misc]
            for task in tasks:
                task.cancel()
        assert taken[0] == taken[1]

    asyncio.run(main())


def test_who_comes_first_goes_on_first() -> None:
    async def main() -> None:
        waiters = Waiters(asyncio.get_running_loop())
        lacks: dict[int, str | None] = {3: "b", 1: "a", 2: "b"}
        went: list[int] = []

        async def wait(number: int) -> None:
            assert await waiters.wait(lambda: lacks[number], 5)
            went.append(number)

        tasks = [asyncio.ensure_future(wait(number)) for number in lacks]
        await turn()
        lacks[1] = "b"
        waiters.notify_changed(["a"])
        lacks.update(dict.fromkeys(lacks))
        waiters.notify_changed(["a"])
        await turn()
        assert not went
        waiters.notify_changed(["b", "a"])
        await asyncio.gather(*tasks)
        assert went == [3, 1, 2]

    asyncio.run(asyncio.wait_for(main(), 10))
