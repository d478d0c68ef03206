"""The registry's writer, with stand-ins for its node and for the partition."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec

from logeion.actors import messages as m
from logeion.actors.registry.changes import SetMode
from logeion.actors.registry.errors import Code
from logeion.actors.registry.sessions import Writer
from logeion.actors.runtime.cluster.leader_lanes import Route


def test_nothing_is_appended_if_the_topic_loses_its_compaction_while_the_writer_catches_up(tmp_path: Path) -> None:
    cluster = Mock(data_dir=tmp_path, wait_until=AsyncMock())
    cluster.loop.time.return_value = cluster.system.now_ms.return_value = 1
    cluster.config.registry.max_size = 200_000
    cluster.image.topic_by_id.return_value.partitions = [0]
    cluster.image.topic_config_value.return_value = "compact"
    asked = []

    async def request(question: object, *_: object, timeout_s: float) -> object:
        asked.append(type(question))
        cluster.image.topic_config_value.return_value = "delete"
        if isinstance(question, m.Append):
            return Mock(m.Appended, base_offset=0)
        return Mock(m.Advanced, high_watermark=0)

    writer = Writer(cluster, Route("id", 0, 1, 0))
    writer.lane = Mock(closed=False, request=request)
    answer = asyncio.run(writer.submit_change(msgspec.msgpack.encode(SetMode(None, "READONLY"))))
    assert asked == [m.Watch]
    assert answer.error_code == Code.STORE.value and "cleanup.policy=delete" in answer.reason
