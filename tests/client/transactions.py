"""What the tests of transactions share."""

from __future__ import annotations

import asyncio
from typing import Any

import logeion
from logeion.client.consumer.consumer import LATEST


def committed(bootstrap: str, topic: str) -> list[bytes | None]:
    """The committed values by partition and offset, once all transactions in the topic have ended."""

    async def read() -> list[bytes | None]:
        async with (
            asyncio.timeout(30),
            logeion.aio.connect(bootstrap) as client,
            client.consumer(isolation_level="read_committed") as reader,
        ):
            partitions = range(len((await client.admin.topic(topic)).partitions))
            for number, end in (await client.consumer().offsets(topic, partitions, LATEST)).items():
                reader.place(logeion.TopicPartition(topic, number), 0, end)
            found = [(tp, record.offset, record.value) async for tp, record in reader]
        return [value for *_, value in sorted(found)]

    return asyncio.run(read())


def member(client: Any, topic: str, group: str, **settings: Any) -> Any:
    """A consumer whose offsets transactions commit."""
    fixed = {"enable_auto_commit": False, "isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    return client.consume(topic, group=group, **fixed, **settings)
