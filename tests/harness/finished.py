"""Groups whose commits have a finished list. Records are numbers, and a topic has one partition."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterable
from typing import Any

import pytest

import logeion
import logeion.aio
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets

PREFIX = "logeion-finished:1:"


def send_numbers(bootstrap: str, topic: str, numbers: Iterable[int]) -> None:
    """Each number is its own key, so no record waits behind another."""
    with logeion.connect(bootstrap) as client, client.producer(raise_on_failure=True) as producer:
        for number in numbers:
            producer.send(topic, b"%d" % number, b"%d" % number)


def finish_all_but(bootstrap: str, topic: str, group: str, left: Container[int]) -> list[int]:
    """Runs to the end, and puts these numbers off. Returns the others that it has got."""
    finished = []

    def handle(record: Any) -> None:
        if int(record.value) in left:
            raise logeion.RetryLaterError(after=3600)
        finished.append(int(record.value))

    with logeion.connect(bootstrap) as client, client.consume(topic, group=group, until="end") as records:
        with pytest.raises(logeion.RetryLaterError):
            records.run(handle, concurrency=4)
    return sorted(finished)


def read_rest(bootstrap: str, topic: str, group: str, **settings: Any) -> list[int]:
    """What a plain loop gets as the group's next member."""
    with logeion.connect(bootstrap) as client, client.consume(topic, group=group, until="end", **settings) as records:
        return [int(record.value) for record in records]


def fetch_commit(bootstrap: str, topic: str, group: str) -> CommittedOffset:
    """Its offset is -1 if the group has none."""

    async def fetch() -> CommittedOffset:
        async with logeion.aio.connect(bootstrap) as client:
            found = await GroupOffsets(client.cluster).fetch_offsets_with_metadata(group)
        return found.get(logeion.TopicPartition(topic, 0), CommittedOffset(-1))

    return asyncio.run(fetch())


def store_commit(bootstrap: str, topic: str, group: str, commit: CommittedOffset) -> None:
    """As a tool does that copies offsets with their metadata."""

    async def store() -> None:
        tp = logeion.TopicPartition(topic, 0)
        async with logeion.aio.connect(bootstrap) as client:
            offsets = GroupOffsets(client.cluster)
            await offsets.commit(group, {tp: commit.offset}, {tp: commit.metadata}, {tp: commit.leader_epoch})

    asyncio.run(store())
