"""What gateways read of a leader's state: all that was committed, or nothing."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path

import pytest

from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.state import GatewayState
from logeion.actors.messages import Advanced
from logeion.actors.settings.config import Config
from logeion.actors.storage.leader_state import StateFile
from logeion.log.disk.files import Files
from tests.actors.gateway.gateway_world import ORDERS, RECORDS
from tests.actors.gateway.test_fetch import Leader, fetching, state
from tests.harness.fetch_fakes import Request
from tests.log.disk import MemoryDisk
from tests.log.world import append, open_log


def test_a_write_that_fails_leaves_nothing_that_a_gateway_takes_for_all_there_is(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, disk = (
            GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop()),
            MemoryDisk(),
        )
        gateway.partitions.sources.descriptors.files = disk
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        topic = gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        link = gateway.partitions.get_or_create_link(topic, 0)
        disk.mkdir(link.source.view.directory)
        told = StateFile(disk, link.source.view.directory)
        told.write(state(5))
        leader = await Leader.of(link, state(0))
        assert link.source.refresh_from_state_file() and link.source.state == state(5)
        disk.fail("write", "leader-state", errno.ENOSPC)
        with pytest.raises(OSError, match="leader-state"):
            told.write(state(6))
        assert not link.source.refresh_from_state_file() and not link.source.refresh_from_state_file()
        told.write(state(5))
        assert link.source.refresh_from_state_file()
        told.write(state(7))
        assert link.source.refresh_from_state_file() and link.source.state == state(7)
        told.close()
        gateway.close()
        leader.close()

    asyncio.run(run())


def test_who_waits_is_woken_by_old_news_if_another_reader_has_found_newer(tmp_path: Path) -> None:
    """At a busy partition the file is ahead of each notice: a reader would wait until nobody else reads."""

    async def run() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        topic = gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        link = gateway.partitions.get_or_create_link(topic, 0)
        log = open_log(None, Path(link.source.view.directory))
        log.become_leader(3)
        told = StateFile(Files(), link.source.view.directory)

        def now() -> Advanced:
            log.advance_high_watermark(log.end_offset)
            segment, position = log.watermark.file_position()
            end = log.end_offset
            return Advanced(
                epoch=3, epoch_start=0, log_start=0, high_watermark=end, end=end, segment=segment, position=position
            )

        told.write(now())
        leader = await Leader.of(link, now())
        reader = Request(gateway, handle_fetch, fetching(0))
        assert leader.lane.pending_request_count == 1 and not reader.answers
        append(log, b"first")
        first = now()
        append(log, b"second")
        told.write(now())
        assert link.source.refresh_from_state_file()
        leader.answer(first)
        await asyncio.sleep(0)
        assert reader.answers[0].responses[0].partitions[0].high_watermark == 2
        told.close()
        gateway.close()
        leader.close()
        log.close()

    asyncio.run(run())
