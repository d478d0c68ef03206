"""The transactional load (``transaction_load.py``) as a process.

A number on its input asks it to say when that number of further transactions have committed. Any other line stops it.
"""

from __future__ import annotations

import asyncio
import json
import sys
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

import logeion.aio
from tests.checker.history import Op
from tests.harness import async_polling
from tests.harness.loads.common import say
from tests.harness.loads.transaction_load import PAUSE_S, Load

until = partial(async_polling.until, seconds=90, pause_s=0.02)


async def all_commit(load: Load) -> None:
    before = load.commits.copy()
    await until(lambda: all(load.commits[group] > before[group] for group in load.groups), what="all commit")


async def work(options: dict[str, Any], history: BinaryIO) -> None:
    def record(op: Op) -> None:
        history.write(msgspec.json.encode(op) + b"\n")

    record(Op("config", value={"transactions": True}))
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    async with (
        logeion.aio.connect(options["bootstrap"], **options.get("client", {})) as client,
        asyncio.TaskGroup() as tasks,
    ):
        load = Load(client, options["seed"], record, options.get("prefix", ""), options.get("pause_s", PAUSE_S))
        running = tasks.create_task(load.run(3, options.get("topic", {})))
        await all_commit(load)
        say("running")
        while (order := (await orders.readline()).strip()).isdigit():
            wanted = load.commits.total() + int(order)
            await until(lambda wanted=wanted: load.commits.total() >= wanted, what="commits after a fault")
            say("committed")
        await all_commit(load)
        load.stopping = True
        await running
        assert await client.admin.hanging_transactions(older_than_s=0) == []
    say("figures", commits=load.commits, fatal_errors=dict(sorted(load.fatal.items())))
    say("ended", **load.outcomes)


if __name__ == "__main__":
    wanted = json.loads(sys.argv[1])
    with Path(wanted["history"]).open("wb", buffering=0) as file:
        asyncio.run(work(wanted, file))
