"""Commands in this process, and what topics hold."""

from __future__ import annotations

import asyncio

from click.testing import CliRunner

import logeion
from logeion.cli.main import cli
from logeion.wire.records import Record


def run(*arguments: object, code: int = 0) -> str:
    """All that the command prints."""
    done = CliRunner().invoke(cli, list(map(str, arguments)), catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.output


def records(bootstrap: str, topic: str, partition: int = 0) -> list[Record]:
    """The partition's records, committed or not."""

    async def read() -> list[Record]:
        async with (
            asyncio.timeout(40),
            logeion.aio.connect(bootstrap) as client,
            client.consumer(isolation_level="read_uncommitted") as reader,
        ):
            start, end = [(await reader.offsets(topic, [partition], which))[partition] for which in (-2, -1)]
            reader.place(logeion.TopicPartition(topic, partition), start, end)
            return [record async for _, record in reader]

    return asyncio.run(read())


def values(bootstrap: str, topic: str, partition: int = 0) -> list[bytes | None]:
    return [record.value for record in records(bootstrap, topic, partition)]
